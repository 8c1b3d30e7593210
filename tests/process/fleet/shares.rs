//! What an operator sees and does when a leaf has used up its share of a hub's store.

use serde_json::json;

use super::{ACKS, Fleet, command, in_sync, put};
use crate::latest::{check, send};

#[test]
fn erased_documents_leave_the_share_at_once_and_stay_out_after_a_restart() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub").set("PEAT_LEAF_STORE_MAX_BYTES", "10KB");
    let mut hub = setup.serve();
    let truck = fleet.device("truck", "--own logs", &[&hub]);
    for day in 0..6 {
        for number in 0..15 {
            put(&truck, &format!("logs/truck:{day}-{number}{ACKS}"), &json!({"celsius": 4}));
        }
        command(&hub, "collection drop logs --yes");
        if day == 3 {
            hub.stop();
            hub = setup.serve();
        }
    }
}

#[test]
fn only_leaf_gets_three_quarters_until_a_second_one_may_write() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").set("PEAT_STORE_MAX_BYTES", "8MB").serve();
    check(&hub, "PUT collections/logs", r#"{"history":"latest"}"#, 201);
    let only = fleet.device("only", "--own logs", &[&hub]);
    for number in 0..31 {
        put(&only, &format!("logs/only:{number}{ACKS}"), &json!({"text": "x".repeat(100_000)}));
    }
    let second = fleet.device("second", "--own logs", &[&hub]);
    put(&second, &format!("logs/second{ACKS}"), &json!({}));
    hub.line_with("have used up its share of 3000000 bytes");
}

#[test]
fn documents_beyond_the_share_wait_across_a_restart_until_it_is_raised() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub").set("PEAT_STORE_MAX_BYTES", "8MB");
    let hub = setup.serve();
    check(&hub, "PUT collections/logs", r#"{"history":"latest"}"#, 201);
    let [wild, good, _third] = ["wild", "good", "yard"].map(|name| fleet.device(name, "--own logs", &[&hub]));
    let log = json!({"text": "x".repeat(100_000)});
    for number in 0..24 {
        put(&wild, &format!("logs/wild:{number}"), &log);
    }
    hub.until_answer("/api/v1/fleet", |fleet| fleet["devices"][1]["warnings"] == json!(["over_share"]));
    let metrics = hub.http().exchange("GET", "/metrics", "", b"").unwrap();
    assert!(String::from_utf8_lossy(&metrics.body).contains("peat_fleet_over_share{device=\"wild\"} 1"));
    hub.stop();

    let hub = setup.serve();
    hub.line_with("have used up its share of 2000000 bytes");
    put(&good, &format!("logs/good{ACKS}"), &log);
    wild.until_answer("/api/v1/sync", |sync| sync["summary"].to_string().contains("share of the hub"));
    check(&wild, "PUT documents/logs/wild:24?acks=2&timeout_ms=500", "{}", 504);
    let stored = hub.collection("logs");
    assert_eq!(stored.len(), 21);
    let last = stored.keys().next_back().unwrap();
    assert!(send(&wild, &format!("DELETE documents/logs/{last}{ACKS}"), "", "").status < 300);
    hub.stop();

    let hub = setup.set("PEAT_LEAF_STORE_MAX_BYTES", "3MB").serve();
    hub.until_document("logs/wild:24", &json!({}));
    in_sync(&wild);
    assert_eq!(hub.collection("logs").len(), 25);
    hub.until_answer("/api/v1/fleet?search=over_share", |fleet| fleet["matches"] == 0);
}
