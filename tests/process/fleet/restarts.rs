//! The restart of a renewed leaf on a fixed port: after unanswered dials, when it fails, and on a full disk.

use std::fs;
use std::net::UdpSocket;

use peat_mesh_testing::{PATIENCE, Process, Setup, reserve_port, secret_text, skip, until, within};
use serde_json::json;

use super::managing::{SECRET, until_has, with_line};
use super::{Fleet, command, put};
use crate::disk::{DISK, can_have_a_disk, fill};

fn invite_van(fleet: &Fleet, hub: &Process, peers: &str) -> Setup {
    command(hub, &format!("group set vans --own orders --peer {peers}"));
    let invitation = command(hub, "invite van --group vans");
    with_line(fleet, "van", "van", &invitation).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string())
}

fn let_read(hub: &Process, collection: &str) {
    put(hub, &format!("{collection}/1"), &json!({}));
    command(hub, &format!("group set vans --read {collection} --yes"));
}

#[test]
fn leaf_restarts_at_its_first_attempt_after_an_unanswered_dial() {
    let (fleet, silent) = (Fleet::new(), UdpSocket::bind("127.0.0.1:0").unwrap());
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    let van = invite_van(&fleet, &hub, &format!("{},off@{}", hub.entry(), silent.local_addr().unwrap()));
    let_read(&hub, "prices");
    hub.stop();
    let van = van.set("PEAT_SITE", "road").listen();
    silent.set_read_timeout(Some(PATIENCE)).unwrap();
    until("a dial", || silent.recv_from(&mut [0; 2048]).unwrap().1 == van.quic());
    let _hub = setup.serve();
    until_has(&van, "prices/1");
    let log = van.stop().all();
    assert!(!log.contains("Cannot restart") && !log.contains("ERROR"), "{log}");
}

#[test]
fn failed_restart_is_repeated_while_health_and_signals_work() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let [app, members] = ["app", "van/members"].map(|name| fleet.0.path().join(name));
    fs::create_dir(&app).unwrap();
    let van = invite_van(&fleet, &hub, &hub.entry()).set("PEAT_HTTP_FILES", app.to_str().unwrap()).listen();
    van.until_ready();

    fs::create_dir(&members).unwrap();
    let_read(&hub, "prices");
    van.line_with("Cannot restart the node, retrying: the file `members`");
    van.until_answer("/api/v1/health", |health| health["reason"].to_string().contains("has failed"));
    assert_eq!(van.get("/api/v1/health?starting=ok").0, 200);
    fs::remove_dir(&members).unwrap();
    until_has(&van, "prices/1");

    let lines_count = van.lines_count();
    fs::remove_dir(&app).unwrap();
    let_read(&hub, "depots");
    van.line_after(lines_count, |line| line.contains("Cannot restart"));
    van.stop();
}

#[test]
fn leaf_that_cannot_create_its_file_is_renewed_again_and_again() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let setup = invite_van(&fleet, &hub, &hub.entry());
    fs::create_dir_all(fleet.0.path().join("van/membership.new")).unwrap();
    let van = setup.listen();
    for collection in ["prices", "depots"] {
        let_read(&hub, collection);
        until_has(&van, &format!("{collection}/1"));
    }
    van.kill();
    hub.stop();
    assert!(setup.listen().document("depots/1").is_some());
}

#[test]
#[ignore = "extended: needs root"]
fn leaf_with_a_full_disk_follows_changes_of_the_secret_and_delivers() {
    let fleet = Fleet::new();
    let disk = fleet.0.path().join("van");
    fs::create_dir(&disk).unwrap();
    if let Err(reason) = can_have_a_disk(&disk) {
        return skip(&format!("cannot mount: {reason}"));
    }
    // This process keeps the disk while the leaf is off.
    let mount =
        fleet.hub("mount").wrapper(&["unshare", "-m", "sh", "-c", DISK, disk.to_str().unwrap()]).serve();
    let hub_setup = fleet.hub("hub");
    let mut hub = hub_setup.serve();
    let setup =
        invite_van(&fleet, &hub, &hub.entry()).wrapper(&["nsenter", "-m", "-t", &mount.pid().to_string()]);
    hub.freeze();
    let mut van = setup.listen();
    put(&van, "orders/van:1", &json!({}));
    van.kill();
    let mut retired = String::new();
    for number in 2..6 {
        hub.kill();
        let new = secret_text(number);
        hub = hub_setup
            .clone()
            .set(SECRET, &format!("{new}\nprevious:{}\n{retired}", secret_text(number - 1)))
            .serve();
        let old = hub.get("/api/v1/members").1["secrets"][1].take();
        retired += &format!("{}\n", command(&hub, &format!("secret retire {} --yes", old.as_str().unwrap())));
        hub.stop();
        fill(&mount, &disk);
        van = setup.listen();
        fill(&mount, &disk);
        let stored = || fs::read(within(&mount, &disk.join("membership"))).ok();
        let before = stored();
        hub = hub_setup.clone().set(SECRET, &format!("{new}\n{retired}")).serve();
        van.connected_to("hub");
        hub.until_document("orders/van:1", &json!({}));
        van.kill();
        assert!(stored() != before);
    }
}
