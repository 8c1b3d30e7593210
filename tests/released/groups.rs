//! A fleet from one image changes its rights, its hub and its secret. Nodes of version 0.7 share groups with those of today.

use std::time::Duration;

use peat_mesh_testing::{Process, Setup, released_program, reserve_port, secret_text, until_within};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::needs_attention;
use crate::files::SEVENTH;

const SECRET: &str = "PEAT_FORMATION_SECRET";
const PORT: &str = "PEAT_IROH_BIND_PORT";
const DEVICES_COUNT: usize = 20;
/// How many of them are off during all changes.
const OFF_COUNT: usize = 5;
/// A leaf that a hub has refused four times waits for up to 85 s before its next dial.
const RETURN_MAX: Duration = Duration::from_secs(120);

struct Site(TempDir);

impl Site {
    fn hub(&self, name: &str) -> Setup {
        Setup::node(name, &self.0.path().join(name)).set(PORT, &reserve_port().to_string())
    }

    /// All devices have the same variables, apart from their folders.
    fn device(&self, folder: &str, line: &str) -> Setup {
        let setup = Setup::node("raspberrypi", &self.0.path().join(folder)).set(SECRET, line);
        setup.unset("HOSTNAME").unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
    }
}

fn entry(hub: &Setup) -> String {
    format!("{}@127.0.0.1:{}", hub.variables["HOSTNAME"], hub.variables[PORT])
}

fn command(hub: &Process, words: &str) -> String {
    crate::api::command(&Setup::empty(), hub, words)
}

/// A request of a device that restarts can lose its connection.
fn ask(node: &Process, method: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
    node.http().request(method, &format!("/api/v1/{path}"), body).unwrap_or_default()
}

fn name_of(device: &Process) -> String {
    until_within(RETURN_MAX, "the name", || {
        ask(device, "GET", "node", None).1["node_id"].as_str().map(str::to_owned)
    })
}

fn write(node: &Process, doc: &str) {
    until_within(RETURN_MAX, doc, || match ask(node, "PUT", &format!("documents/{doc}"), Some(&json!({}))) {
        (200 | 201, _) => Ok(()),
        (_, refused) => Err(refused),
    });
}

fn until_has(node: &Process, doc: &str) {
    until_within(RETURN_MAX, doc, || match ask(node, "GET", &format!("documents/{doc}"), None) {
        (200, _) => Ok(()),
        (_, answer) => Err(format!(
            "{answer} {}\n{}{}",
            ask(node, "GET", "peers", None).1,
            node.out.text(),
            node.err.text()
        )),
    });
}

/// Waits until a hub calls exactly this many devices outdated.
fn until_outdated(hub: &Process, count: usize) {
    until_within(RETURN_MAX, "renewed devices", || {
        let fleet = hub.get("/api/v1/fleet?limit=100").1;
        let is_outdated = |device: &&Value| {
            device["warnings"].as_array().is_some_and(|all| all.contains(&json!("outdated")))
        };
        let outdated = fleet["devices"].as_array().unwrap().iter().filter(is_outdated).count();
        if outdated == count { Ok(()) } else { Err(fleet) }
    });
}

/// Restarts the hubs one by one.
fn with_secret(lines: &str, setups: &mut [Setup], hubs: &mut Vec<Process>) {
    for setup in setups {
        hubs.remove(0).stop();
        *setup = setup.clone().set(SECRET, lines);
        hubs.push(setup.serve());
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn twenty_devices_of_one_image_follow_a_new_collection_hub_and_secret() {
    let site = Site(tempfile::tempdir().unwrap());
    let staying = site.hub("hub-1");
    let mut setups = vec![site.hub("hub-0").peers(&[entry(&staying)]), staying];
    let mut hubs = Vec::from_iter(setups.iter().map(Setup::listen));
    hubs.iter().for_each(Process::until_ready);
    let peers = format!("{},{}", entry(&setups[0]), entry(&setups[1]));
    command(
        &hubs[1],
        &format!("group set vans --own orders --read wages --write scans --peer {peers} --yes"),
    );
    let line = command(&hubs[1], &format!("enroll vans --max {DEVICES_COUNT}"));
    write(&hubs[1], "wages/1");

    let images =
        Vec::from_iter((0..DEVICES_COUNT).map(|number| site.device(&format!("van-{number}"), &line)));
    let mut devices = Vec::from_iter(images.iter().map(Setup::listen));
    let names = Vec::from_iter(devices.iter().map(name_of));
    for (device, name) in devices.iter().zip(&names) {
        write(device, &format!("orders/{name}:first"));
        until_has(device, "wages/1");
    }
    until_outdated(&hubs[1], 0);

    // These writes have reached no hub, and their right is about to end.
    hubs.iter().for_each(Process::freeze);
    for (device, name) in devices.drain(..OFF_COUNT).zip(&names) {
        write(&device, &format!("scans/{name}"));
        device.kill();
    }
    hubs.drain(..).for_each(Process::kill);
    hubs.extend(setups.iter().map(Setup::listen));
    hubs.iter().for_each(Process::until_ready);
    assert!(hubs.iter().all(|hub| hub.collection("scans").is_empty()));

    setups[0] = setups[0].clone().set(PORT, &reserve_port().to_string());
    let peers = format!("{},{}", entry(&setups[0]), entry(&setups[1]));
    let edit = format!("group set vans --read depots --write notes --peer {peers} --yes");
    command(&hubs[1], &edit);
    write(&hubs[1], "depots/1");
    write(&hubs[1], "wages/2");
    until_outdated(&hubs[1], OFF_COUNT);
    devices.iter().for_each(|device| until_has(device, "depots/1"));

    let (old, new) = (secret_text(1), secret_text(2));
    with_secret(&format!("{new}\nprevious:{old}"), &mut setups, &mut hubs);
    let waiting = |warning: &str| hubs[1].get("/api/v1/fleet").1["warnings"][warning].as_u64();
    until_within(RETURN_MAX, "renewals", || waiting("not_renewed") == Some(OFF_COUNT as u64));
    let old_id = hubs[1].get("/api/v1/members").1["secrets"][1].take();
    let retired = command(&hubs[1], &format!("secret retire {} --yes", old_id.as_str().unwrap()));
    with_secret(&format!("{new}\n{retired}"), &mut setups, &mut hubs);

    devices.splice(0..0, images[..OFF_COUNT].iter().map(Setup::listen));
    until_outdated(&hubs[1], 0);
    // Only the new address is left.
    hubs.remove(1).stop();
    write(&hubs[0], "depots/2");
    for (device, name) in devices.iter().zip(&names) {
        assert_eq!(name_of(device), *name);
        write(device, &format!("notes/{name}"));
        until_has(device, "depots/2");
        assert_eq!(ask(device, "PUT", "documents/scans/new", Some(&json!({}))).0, 403);
    }
    for name in &names {
        until_has(&hubs[0], &format!("orders/{name}:first"));
        until_has(&hubs[0], &format!("notes/{name}"));
    }
    names[..OFF_COUNT].iter().for_each(|name| until_has(&hubs[0], &format!("scans/{name}")));
}

#[test]
#[ignore = "extended: needs released programs"]
fn hubs_and_leaves_of_both_versions_share_a_group_with_a_budget() {
    let Some(released) = released_program(SEVENTH) else { return };
    let site = Site(tempfile::tempdir().unwrap());
    let setup = site.hub("new");
    let old_setup = site.hub("old").program(&released).peers(&[entry(&setup)]);
    let (hub, old) = (setup.serve(), old_setup.serve());
    let settings = "--own orders --sync-interval 10s --data-budget 1kB --silence-limit 1h";
    command(&hub, &format!("group set vans {settings} --peer {}", entry(&setup)));
    let [old_van, van] = ["old-van", "van"]
        .map(|name| site.device(name, &command(&hub, &format!("invite {name} --group vans"))));
    let leaves = [old_van.program(&released).listen(), van.listen()];
    for (node, name) in [(&hub, "van"), (&hub, "old-van"), (&old, "van"), (&old, "old-van")] {
        node.until_answer(&format!("/api/v1/fleet/devices/{name}"), |page| {
            needs_attention(page, "over_budget")
        });
    }

    // The released hub edits the group, and becomes the hub of both leaves.
    command(&old, &format!("group set vans --read depots --peer {} --yes", entry(&old_setup)));
    write(&old, "depots/1");
    leaves.iter().for_each(|leaf| until_has(leaf, "depots/1"));
    let group = hub.until_answer("/api/v1/groups/vans", |it| it["read"] == json!(["depots"]));
    assert_eq!(
        [&group["data_budget"], &group["sync_interval"], &group["silence_limit"]],
        ["1kB", "10s", "1h"]
    );
}
