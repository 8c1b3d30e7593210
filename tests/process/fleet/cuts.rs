//! `erase --keep-current` beside writes that are under way, hubs that are behind, and devices that only write.

use std::time::Duration;

use peat_mesh_testing::{PATIENCE, Process, Setup, until};
use serde_json::json;

use super::{ACKS, Fleet, in_sync, put};
use crate::latest::check;

/// How long a node waits for other hubs before it refuses.
const HUBS_WAIT: Duration = Duration::from_secs(30);

fn set_online(node: &Process, is_online: bool) {
    check(node, "PUT network", &json!({ "online": is_online }).to_string(), 200);
    node.until_answer("/api/v1/sync", |sync| sync["connected"] == u8::from(is_online));
}

#[test]
fn write_that_crosses_a_cut_gets_409_and_a_device_that_only_writes_keeps_its_document() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let pump = fleet.device("pump", "--read config --write status/pump", &[&hub]);
    let path = format!("status/pump{ACKS}");
    put(&pump, &path, &json!({"alarm": "overheat", "state": "stopped"}));
    set_online(&pump, false);
    check(&hub, "POST documents/status/pump/erase?keep=current", "", 200);
    let running = json!({"state": "running"});
    let (status, answer) = std::thread::scope(|scope| {
        let write = scope.spawn(|| pump.put(&path, &running));
        until("the write", || pump.document("status/pump").as_ref() == Some(&running));
        set_online(&pump, true);
        write.join().unwrap()
    });
    assert!(status == 409 && answer["error"].as_str().unwrap().contains("erasure"), "{status} {answer}");
    put(&pump, &path, &running);
    assert_eq!(hub.document("status/pump"), Some(running));
    check(&pump, &format!("DELETE documents/{path}"), "", 200);
    assert_eq!(hub.document("status/pump"), None);
}

#[test]
#[ignore = "extended: waits 30 s for a hub"]
fn hub_that_has_met_no_other_since_its_start_refuses_a_cut_and_one_that_has_only_warns() {
    let fleet = Fleet::new();
    // No source lists the other hub here: it dials.
    let setup = fleet.hub("stale");
    let stale = setup.serve();
    let other = fleet.hub("other").peers(&[stale.entry()]);
    let fresh = other.serve();
    put(&fresh, &format!("orders/1{ACKS}"), &json!({"note": "hunter2"}));
    fresh.until_answer("/api/v1/collections/orders/sync", |sync| sync["complete"] == true);
    stale.stop();
    put(&fresh, "orders/1", &json!({"note": "call back"}));
    put(&fresh, "orders/2", &json!({}));
    fresh.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    let cut = check(&fresh, "POST documents/orders/2/erase?keep=current", "", 200);
    assert_eq!(cut["absent_hubs"], json!(["stale"]));
    fresh.stop();

    let stale = setup.serve();
    put(&stale, "orders/3", &json!({}));
    check(&stale, "POST documents/orders/3/erase?keep=current&force=true", "", 200);
    let erase = Setup::empty().set("PEAT_BROKER_PORT", &stale.broker().port().to_string());
    let erase = erase.arguments(&["erase", "orders/1", "--keep-current", "--yes"]).start();
    let ended = erase.ended_within(HUBS_WAIT + PATIENCE);
    let is_refused = ended.err.contains("no other hub since its start, such as other");
    assert!(ended.status.code() == Some(1) && is_refused, "{}", ended.all());
    let fresh = other.listen();
    check(&stale, "POST documents/orders/1/erase?keep=current", "", 200);
    in_sync(&stale);
    assert_eq!(fresh.document("orders/1"), Some(json!({"note": "call back"})));
}
