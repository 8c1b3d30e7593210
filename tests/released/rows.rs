//! Acks for rows, corrected clocks and the guard against sync loops, beside released nodes.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use peat_mesh_testing::{
    FakeClock, Process, Setup, released_program, reserve_port, unset_offset, until_within,
};
use serde_json::{Value, json};

use crate::api::send;
use crate::files::{SECOND, SIXTH, node};
use crate::formation::{Formation, put};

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

fn until_in_sync(node: &Process) {
    assert_eq!(node.get("/api/v1/sync?wait_ms=25000").0, 200, "{}", node.name);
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

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn rows_are_confirmed_in_both_directions_even_if_the_nodes_are_in_sync() {
    let Some(program) = released_program(SIXTH) else { return };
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
fn hub_of_0_6_confirms_the_row_of_a_write_only_device_that_it_has_edited() {
    let Some(program) = released_program(SIXTH) else { return };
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

#[test]
#[ignore = "extended: needs released programs"]
fn restored_device_without_a_clock_does_not_undo_a_correction_at_a_hub_of_0_6() {
    let Some(program) = released_program(SIXTH) else { return };
    // The copy can also be from before the upgrade of the device.
    for is_copy_old in [false, true] {
        let Some(clock) = FakeClock::new(&unset_offset()) else { return };
        let folder = tempfile::tempdir().unwrap();
        let (hub_setup, [card, copy]) =
            (hub(folder.path()).program(&program), ["scale", "copy"].map(|name| folder.path().join(name)));
        let hub = hub_setup.serve();
        keep_latest(&hub);
        let setup = clock.given(device(&hub, folder.path(), "scale", &["--own", "p"]));
        let first = if is_copy_old { setup.clone().program(&program) } else { setup.clone() };
        let scale = first.serve();
        until_latest(&scale);
        put(&scale, &format!("p/scale:0?{ACKS}"), &json!({}));
        scale.stop();
        hub.stop();

        let scale = first.listen();
        put(&scale, "p/scale:1", &json!({"kg": 4000}));
        scale.stop();
        copy_folder(&card, &copy);

        let (hub, scale) = (hub_setup.serve(), setup.listen());
        hub.until_document("p/scale:1", &json!({"kg": 4000}));
        put(&hub, "p/scale:1", &json!({"kg": 400}));
        scale.until_document("p/scale:1", &json!({"kg": 400}));
        scale.stop();

        // The hub's clock cannot be moved, so this is the only way to make the restore later than the correction.
        std::thread::sleep(Duration::from_secs(5));
        fs::remove_dir_all(&card).unwrap();
        fs::rename(&copy, &card).unwrap();
        clock.set(&unset_offset());
        let scale = setup.serve();
        put(&scale, &format!("p/scale:2?{ACKS}"), &json!({}));
        until_in_sync(&scale);
        assert_eq!(
            [&hub, &scale].map(|node| node.document("p/scale:1")),
            [(); 2].map(|()| Some(json!({"kg": 400})))
        );
    }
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
fn row_that_a_device_of_0_6_ignores_causes_no_loop_and_holds_up_nothing() {
    let (Some(program), Some(clock)) = (released_program(SIXTH), FakeClock::new("-40d")) else { return };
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

/// Version 0.2 doesn't say by which time it removes rows, and requests one that has ended there in each reconciliation.
#[test]
#[ignore = "extended: needs released programs"]
fn row_that_has_ended_on_a_node_of_0_2_is_sent_less_and_less_often() {
    let (Some(program), Some(clock)) = (released_program(SECOND), FakeClock::new("+40d")) else { return };
    let formation = Formation::new(&[Some(&program), None]);
    let (old, new) = (clock.given(formation.nodes[0].clone()).listen(), formation.nodes[1].serve());
    keep_latest(&new);
    until_latest(&old);
    put(&new, "p/passing?ttl=1h", &bulky());
    until_repeats_pause(&new, 3);
    put(&new, "p/lasting", &json!({"n": 1}));
    old.until_document("p/lasting", &json!({"n": 1}));
    assert_eq!((old.document("p/passing"), new.document("p/passing")), (None, Some(bulky())));
}
