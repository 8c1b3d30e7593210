//! Documents without history: in the stored data of the releases, and beside nodes of version 0.7.

use std::path::Path;
use std::time::{Duration, Instant};

use peat_mesh_testing::{
    FakeClock, Process, Setup, released_program, reserve_port, unset_offset, until_within,
};
use serde_json::{Value, json};

use crate::api::{command, needs_attention, put, send, until_in_sync};
use crate::files::{Case, FIRST, SEVENTH, SIXTH, node};
use crate::formation::Formation;

const ACKS: &str = "acks=2&timeout_ms=30000";
const BULKY_BYTES: usize = 200_000;
const MERGE_PATCH: &str = "application/merge-patch+json";

fn keep_latest(node: &Process) {
    send(node, "PUT", "/collections/p", "application/json", br#"{"history":"latest"}"#);
}

/// Until a node has the setting, its writes have a history.
fn until_latest(node: &Process) {
    node.until_answer("/api/v1/collections/p", |page| page["history"] == "latest");
}

fn hub(folder: &Path) -> Setup {
    node("hub", &folder.join("hub")).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string())
}

/// Returns a device that a running hub has invited with these options.
fn device(hub: &Process, folder: &Path, name: &str, options: &[&str]) -> Setup {
    let (invite, entry) =
        (Setup::empty().set("PEAT_BROKER_PORT", &hub.broker().port().to_string()), hub.entry());
    let invitation = invite.arguments(&[&["invite", name, "--peer", &entry], options].concat()).run().out;
    let device = node(name, &folder.join(name)).set("PEAT_FORMATION_SECRET", &invitation);
    device.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
}

#[test]
#[ignore = "extended: needs released programs"]
fn rows_are_confirmed_in_both_directions_even_if_the_nodes_are_in_sync() {
    let Some(program) = released_program(SEVENTH) else { return };
    let formation = Formation::new(&[Some(&program), None]);
    let nodes = [formation.nodes[0].listen(), formation.nodes[1].serve()];
    keep_latest(&nodes[1]);
    until_latest(&nodes[0]);
    for (writer, reader) in [(&nodes[0], &nodes[1]), (&nodes[1], &nodes[0])] {
        let (doc, content) = (format!("p/{}", writer.name), json!({"n": 1}));
        put(writer, &format!("{doc}?{ACKS}"), &content);
        assert_eq!(reader.document(&doc), Some(content.clone()));
        until_in_sync(writer);
        // This write changes nothing, so no change goes before its request for an ack.
        put(writer, &format!("{doc}?{ACKS}"), &content);
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_hub_confirms_the_row_of_a_write_only_device_that_it_has_edited() {
    let Some(program) = released_program(SEVENTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let hub = hub(folder.path()).program(&program).serve();
    keep_latest(&hub);
    let sensor = device(&hub, folder.path(), "sensor", &["--write", "p/sensor"]).serve();
    until_latest(&sensor);
    put(&sensor, &format!("p/sensor:1?{ACKS}"), &json!({"alarm": true}));
    send(&hub, "PATCH", "/documents/p/sensor:1", MERGE_PATCH, br#"{"seen":true}"#);
    until_in_sync(&sensor);
    let path = format!("/documents/p/sensor:1?{ACKS}");
    send(&sensor, "PATCH", &path, MERGE_PATCH, br#"{"alarm":false}"#);
    assert_eq!(hub.document("p/sensor:1"), Some(json!({"alarm": false, "seen": true})));
}

/// A document that is larger than all other traffic of a test, so that the sent bytes tell how often it has crossed.
fn bulky() -> Value {
    json!({"text": "x".repeat(BULKY_BYTES)})
}

/// Waits until a node has sent its bulky document this often, and then has not repeated it for two reconciliations.
fn until_repeats_pause(node: &Process, count_min: u64) {
    const REST: Duration = Duration::from_secs(12);
    let mut last = (0, Instant::now());
    until_within(10 * REST, "a pause between the repeats", || {
        let status = node.get("/api/v1/sync").1;
        let peers = status["peers"].as_array().unwrap().iter();
        let sent = peers.filter_map(|peer| peer["reconciliation"]["bytes_sent"].as_u64());
        let count = sent.sum::<u64>() / BULKY_BYTES as u64;
        if count != last.0 {
            last = (count, Instant::now());
        }
        count >= count_min && last.1.elapsed() > REST
    });
}

/// A display ignores a write that is 30 days older than its own copy, so each reconciliation finds the same difference.
#[test]
#[ignore = "extended: needs released programs"]
fn row_that_a_released_device_ignores_causes_no_loop_and_holds_up_nothing() {
    let (Some(program), Some(clock)) = (released_program(SEVENTH), FakeClock::new("-40d")) else { return };
    let folder = tempfile::tempdir().unwrap();
    let laptop_setup = node("laptop", &folder.path().join("laptop"));
    let laptop = clock.given(laptop_setup.clone()).serve();
    keep_latest(&laptop);
    put(&laptop, "p/hall", &bulky());
    laptop.stop();

    let hub = hub(folder.path()).serve();
    keep_latest(&hub);
    put(&hub, "p/hall", &json!({"lunch": "soup"}));
    let display =
        device(&hub, folder.path(), "display", &["--read", "p", "--mesh"]).program(&program).serve();
    display.until_document("p/hall", &json!({"lunch": "soup"}));
    hub.stop();

    let laptop = laptop_setup.peers(&[display.entry()]).listen();
    until_repeats_pause(&laptop, 1);
    put(&laptop, &format!("p/door?{ACKS}"), &json!({}));
    assert_eq!(display.document("p/hall"), Some(json!({"lunch": "soup"})));
    assert!(!display.stop().all().contains("without progress"));
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn copy_of_a_device_without_a_clock_from_the_sixth_release_does_not_undo_a_correction() {
    let Some(clock) = FakeClock::new(&unset_offset()) else { return };
    let [case, copy] = [(); 2].map(|()| Case::unpack("unset-clock", SIXTH));
    let hub = case.node("hub").serve();
    let scale = clock.given(case.node("scale")).peers(&[hub.entry()]).listen();
    hub.until_document("p/scale:1", &json!({"kg": 4000}));
    put(&hub, "p/scale:1", &json!({"kg": 400}));
    scale.until_document("p/scale:1", &json!({"kg": 400}));
    scale.stop();

    // The hub's clock cannot be moved, so this is the only way to make the restore later than the correction.
    std::thread::sleep(Duration::from_secs(5));
    clock.set(&unset_offset());
    let scale = clock.given(copy.node("scale")).peers(&[hub.entry()]).serve();
    put(&scale, &format!("p/scale:2?{ACKS}"), &json!({}));
    until_in_sync(&scale);
    for node in [&hub, &scale] {
        assert_eq!(node.document("p/scale:1"), Some(json!({"kg": 400})), "{}", node.name);
    }
}

/// The hub has stored other kinds of checkpoints for its peer of version 0.2 and its leaf of version 0.3.
#[test]
fn checkpoints_with_older_peers_lose_neither_deletes_nor_unsent_rows() {
    let case = Case::unpack("older-peers", SEVENTH);
    let hub = case.node("hub").serve();
    let [depot, van] = ["depot", "van"].map(|name| case.node(name).peers(&[hub.entry()]).serve());
    let all = ["depot:kept", "depot:unsent", "van:kept", "van:unsent"];
    for (node, ids) in [(&hub, &all[..]), (&depot, &all[..]), (&van, &all[2..])] {
        node.until("the deletes and the unsent rows", |node| node.collection("positions").keys().eq(ids));
        until_in_sync(node);
    }
}

/// Version 0.1 wrote documents with history to every collection.
#[test]
fn node_of_the_first_release_adopts_its_hidden_documents_after_its_upgrade() {
    let case = Case::unpack("hidden-documents", FIRST);
    let hub = case.node("hub").serve();
    let _depot = case.node("depot").peers(&[hub.entry()]).serve();
    hub.until_document("p/only", &json!({"by": "depot"}));
}

#[test]
fn hub_can_adopt_the_hidden_documents_that_it_got_from_the_first_release() {
    let case = Case::unpack("hidden-documents", FIRST);
    let hub = case.node("hub").serve();
    assert_eq!(json!(hub.collection("p")), json!({"both": {"by": "hub"}}));
    let report: Value = serde_json::from_str(&command(&Setup::empty(), &hub, "adopt p -o ndjson")).unwrap();
    assert_eq!(report, json!({"adopted": 1, "skipped": 1, "refused": 1}));
    assert_eq!(hub.document("p/only"), Some(json!({"by": "depot"})));
}

/// Version 0.6 did not note whether a later write had replaced the expired one.
#[test]
fn expired_write_of_the_sixth_release_needs_attention_after_the_upgrade() {
    let case = Case::unpack("expired-write", SIXTH);
    let hub = case.node("hub").serve();
    let _van = case.node("van").peers(&[hub.entry()]).listen();
    hub.until_document("positions/van", &json!({}));
    hub.until_answer("/api/v1/fleet/devices/van", |page| needs_attention(page, "reports:expired_writes"));
}
