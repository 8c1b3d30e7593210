//! A new node that someone takes off the network as soon as it is in sync.

use std::fs;

use serde_json::json;

use super::{Fleet, command, in_sync, put};
use crate::latest::check;

#[test]
fn new_node_is_in_sync_only_once_it_has_applied_its_file() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    put(&hub, "orders/1", &json!({}));
    let file = fleet.0.path().join("mesh.yaml");
    fs::write(&file, "collections: {orders: {histroy: full}}").unwrap();
    let new = fleet.hub("new").peers(&[hub.entry()]).set("PEAT_APPLY_FILE", file.to_str().unwrap()).listen();
    new.line_with("Initial sync complete");
    let sync = new.until_answer("/api/v1/sync", |sync| sync["peers"][0]["in_sync"] == true);
    assert_eq!(sync["in_sync"], false, "{sync}");
    new.until_answer("/api/v1/sync", |sync| sync["summary"].to_string().contains("not ready yet"));

    fs::write(&file, "collections: {orders: {history: full}}").unwrap();
    in_sync(&new);
    check(&new, "GET ready", "", 200);
}

#[test]
fn new_device_that_is_in_sync_serves_offline_even_after_a_restart() {
    // With a rule, the device has a document. Without one, it remains empty.
    for has_rule in [false, true] {
        let fleet = Fleet::new();
        let hub = fleet.hub("hub").serve();
        if has_rule {
            command(&hub, "rule set receipts --write !has(doc)");
        }
        let setup = fleet.invite("box", "--own receipts", &[&hub]);
        let device = setup.listen();
        in_sync(&device);
        check(&device, "GET ready", "", 200);
        device.stop();
        hub.stop();

        let device = setup.listen();
        device.until_ready();
        put(&device, "receipts/box:1", &json!({}));
    }
}
