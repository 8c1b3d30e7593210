//! A node remembers its peers across a restart, and is not in sync while none of them is connected.

use std::net::{TcpListener, TcpStream};
use std::path::Path;

use peat_mesh_testing::{Ended, Process, Setup, reserve_port, secret_text, until};
use serde_json::{Value, json};

/// Runs a command that has the secret.
fn command(node: &Process, words: &[&str]) -> Ended {
    let setup = Setup::empty().set("PEAT_FORMATION_SECRET", &secret_text(1));
    setup.set("PEAT_BROKER_PORT", &node.broker().port().to_string()).arguments(words).run()
}

#[track_caller]
pub fn succeed(node: &Process, words: &[&str]) -> Ended {
    let ended = command(node, words);
    assert!(ended.status.success(), "{}", ended.all());
    ended
}

/// Returns the status of a short wait for sync, and the names of the absent peers.
pub fn verdict(node: &Process) -> (u16, Vec<String>) {
    let (status, sync) = node.get("/api/v1/sync?wait_ms=300");
    let name = |peer: &Value| peer["name"].as_str().unwrap().to_owned();
    (status, sync["absent_peers"].as_array().into_iter().flatten().map(name).collect())
}

/// Starts `follow` for the collection `reports`, and waits until it sends the first document to its server.
pub fn following(node: &Process, command: Setup, folder: &Path) -> (Process, TcpStream) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let (url, state) = (format!("http://{}", server.local_addr().unwrap()), folder.join("follow.json"));
    let command = command.set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let follow =
        command.arguments(&["follow", "reports", "--to", &url, "--state", state.to_str().unwrap()]).start();
    (follow, until("follow sends a request", || server.accept()).0)
}

/// Prepares a node that lists no peer, and keeps its port.
fn depot(data: &Path) -> Setup {
    Setup::node("depot", &data.join("depot")).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string())
}

fn until_in_sync(node: &Process) {
    node.until_answer("/api/v1/sync?wait_ms=5000", |sync| sync["in_sync"] == true && sync["connected"] != 0);
}

#[test]
fn restarted_node_is_not_in_sync_until_its_peer_returns_or_is_forgotten() {
    let folder = tempfile::tempdir().unwrap();
    let setup = depot(folder.path());
    let depot = setup.serve();
    let truck_setup = Setup::node("truck", &folder.path().join("truck"))
        .set("PEAT_CLUSTER", "yard")
        .peers(&[depot.entry()]);
    let truck = truck_setup.serve();
    until_in_sync(&depot);
    assert!(command(&depot, &["forget", "yard/truck"]).err.contains("because it is connected"));
    depot.stop();
    truck.line_with("Peer disconnected");
    assert!(command(&truck, &["forget", "depot"]).err.contains("discovery still lists it"));
    truck.stop();

    // Being ready is part of this start.
    let depot = setup.serve();
    assert_eq!(depot.put("reports/today", &json!({})).0, 201);
    assert_eq!(verdict(&depot), (504, vec!["yard/truck".to_owned()]));
    let sync = depot.get("/api/v1/sync").1;
    let summary = "no peer is connected; yard/truck has not connected since this node started; if yard/truck is gone \
                   permanently, run `peat-mesh-node forget yard/truck`";
    assert_eq!(
        (&sync["in_sync"], &sync["summary"], &sync["peers"]),
        (&json!(false), &json!(summary), &json!([]))
    );
    let last_sync = sync["absent_peers"][0]["last_sync"].as_str().unwrap();
    let status = succeed(&depot, &["status"]).out;
    let is_its_row = |line: &str| line.starts_with("yard/truck ") && line.contains(&last_sync[..16]);
    assert!(status.lines().any(|line| is_its_row(line) && line.ends_with(" ago")), "{status}");
    // What `backup`, `follow` and `apply` ask does not change.
    let backup = succeed(&depot, &["backup", folder.path().join("backup.tar").to_str().unwrap()]);
    assert!(!backup.all().contains("caught up"), "{}", backup.all());
    assert_eq!(depot.get("/api/v1/collections/reports/sync").1["complete"], true);
    drop(following(&depot, Setup::empty(), folder.path()));

    assert!(command(&depot, &["forget", "truck"]).err.contains("no peer has the name"));
    succeed(&depot, &["forget", "yard/truck"]);
    assert_eq!(verdict(&depot), (200, vec![]));
    depot.kill();
    let depot = setup.serve();
    assert_eq!(verdict(&depot), (200, vec![]));

    // A forgotten peer can return, and can also be forgotten without a restart.
    let truck = truck_setup.serve();
    truck.until_document("reports/today", &json!({}));
    until_in_sync(&depot);
    truck.stop();
    let sync = depot.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    assert!(sync["absent_peers"][0]["last_in_sync_secs"].is_u64(), "{sync}");
    succeed(&depot, &["forget", sync["absent_peers"][0]["endpoint_id"].as_str().unwrap()]);
    assert_eq!(verdict(&depot), (200, vec![]));
    assert_eq!(depot.get("/api/v1/peers").1["count"], 0);
}

#[test]
fn crash_keeps_the_peers_but_not_leaves_or_revoked_devices() {
    let folder = tempfile::tempdir().unwrap();
    let setup = depot(folder.path());
    let depot = setup.serve();
    let devices = [("van", "--leaf"), ("stolen", "--mesh"), ("laptop", "--mesh")].map(|(name, kind)| {
        let line = succeed(&depot, &["invite", name, kind, "--peer", &depot.entry()]).out;
        let device = Setup::node(name, &folder.path().join(name)).set("PEAT_FORMATION_SECRET", &line);
        let device = device.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS").serve();
        depot.connected_to(name);
        device
    });
    depot.line(|line| line.contains("Saved the list of peers") && line.contains("peers=2"));
    succeed(&depot, &["revoke", "stolen"]);
    depot.kill();
    drop(devices);
    assert_eq!(verdict(&setup.serve()), (504, vec!["laptop".to_owned()]));
}

#[test]
fn static_peer_has_its_last_sync_after_a_restart_and_does_not_count_once_it_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let depot = depot(folder.path()).serve();
    let alone = Setup::node("truck", &folder.path().join("truck"));
    let listing = alone.clone().peers(&[depot.entry()]);
    let truck = listing.serve();
    until_in_sync(&truck);
    depot.stop();
    truck.stop();
    let truck = listing.serve();
    let sync = truck.until_answer("/api/v1/sync", |sync| sync["absent_peers"][0]["name"] == "depot");
    assert!(
        sync["absent_peers"][0]["last_sync"].is_string() && sync["absent_peers"][0]["listed"] == true,
        "{sync}"
    );
    truck.stop();
    assert_eq!(verdict(&alone.serve()), (200, vec![]));
}

#[test]
fn stop_right_after_the_first_sync_keeps_its_time() {
    let folder = tempfile::tempdir().unwrap();
    let setup = depot(folder.path());
    let depot = setup.serve();
    let truck = Setup::node("truck", &folder.path().join("truck")).peers(&[depot.entry()]).start();
    depot.connected_to("truck");
    until_in_sync(&depot);
    depot.stop();
    drop(truck);
    let sync = setup.serve().get("/api/v1/sync").1;
    assert!(sync["absent_peers"][0]["last_sync"].is_string(), "{sync}");
}
