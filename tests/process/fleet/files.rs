//! What hubs and leaves know about each other's files.

use peat_mesh_testing::{Process, content};
use serde_json::{Value, json};

use super::{Fleet, command, in_sync, put};

fn upload(node: &Process, content: &[u8]) -> String {
    let answer = node.http().exchange("POST", "/api/v1/blobs", "", content).unwrap().json();
    answer["hash"].as_str().unwrap().to_owned()
}

/// Waits until the only device has this state, and returns the fleet.
fn until_device(hub: &Process, state: &str, are_files_missing: bool) -> Value {
    hub.until_answer("/api/v1/fleet", |fleet| {
        fleet["devices"][0]["state"] == state && fleet["devices"][0]["files_missing"] == are_files_missing
    })
}

#[test]
fn no_hub_calls_a_device_up_to_date_until_its_file_has_arrived() {
    let fleet = Fleet::new();
    let other = fleet.hub("other").serve();
    let hub = fleet.hub("hub").peers(&[other.entry()]).serve();
    let truck = fleet.device("truck", "--own orders", &[&hub]);
    let photo = content(1, 20_000);
    put(&truck, "orders/truck:1", &json!({"photo": {"$blob": blake3::hash(&photo).to_hex().as_str()}}));
    in_sync(&truck);
    for hub in [&hub, &other] {
        let listed = until_device(hub, "in_sync", true);
        assert_eq!([&listed["in_sync"], &listed["up_to_date"], &listed["files_missing"]], [1, 0, 1]);
        for words in ["fleet files_missing", "device truck"] {
            let printed = command(hub, words);
            assert!(printed.contains("files missing") && !printed.contains("in sync"), "{printed}");
        }
    }

    upload(&truck, &photo);
    for hub in [&hub, &other] {
        assert_eq!(until_device(hub, "in_sync", false)["up_to_date"], 1);
    }
}

#[test]
fn missing_file_of_a_sleeping_leaf_outlasts_a_restart_of_the_hub_and_ends_with_its_document() {
    let fleet = Fleet::new();
    let other = fleet.hub("other").serve();
    let setup = fleet.hub("hub").peers(&[other.entry()]).set("PEAT_LEAF_BLOB_MAX_BYTES", "1MB");
    let hub = setup.serve();
    let truck = fleet.invite("truck", "--own orders", &[&hub]).set("PEAT_SYNC_INTERVAL", "1h").listen();
    put(&truck, "orders/truck:1", &json!({"video": {"$blob": upload(&truck, &content(1, 2_000_000))}}));
    in_sync(&truck);
    until_device(&other, "asleep", true);
    hub.stop();
    let hub = setup.serve();
    until_device(&hub, "asleep", true);

    put(&other, "orders/truck:1", &json!({}));
    for hub in [&hub, &other] {
        until_device(hub, "asleep", false);
    }
}
