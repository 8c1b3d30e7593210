//! Purge markers after a change of the secret.

use std::fs;

use peat_mesh_testing::{Process, Setup, secret_text};
use serde_json::json;

use super::{Fleet, command, in_sync, put};

const SECRET: &str = "PEAT_FORMATION_SECRET";
const ERASED: &str = "orders/truck:erased";
const CUT: &str = "orders/truck:cut";

/// Gives a truck a marker for each document, after a backup of the hub. Returns the path of the backup, and the hub with a new secret.
fn before_the_change(fleet: &Fleet) -> (String, Setup) {
    let (setup, backup) = (fleet.hub("hub"), fleet.0.path().join("backup.tar").display().to_string());
    let hub = setup.serve();
    for doc in [ERASED, CUT] {
        put(&hub, doc, &json!({"pin": 1}));
    }
    command(&hub, &format!("backup {backup}"));
    put(&hub, CUT, &json!({"state": "open"}));
    command(&hub, &format!("erase {ERASED} --yes"));
    command(&hub, &format!("erase {CUT} --keep-current --yes"));
    let truck = truck(fleet, &hub);
    truck.until_document(CUT, &json!({"state": "open"}));
    in_sync(&truck);
    truck.stop();
    hub.stop();
    (backup, setup.set(SECRET, &secret_text(2)))
}

/// Does not wait until the truck is ready: that takes long while the hub refuses a document.
fn truck(fleet: &Fleet, hub: &Process) -> Process {
    fleet.invite("truck", "--own orders", &[hub]).listen()
}

fn with_empty_disk(fleet: &Fleet, hub: &Setup) -> Process {
    fs::remove_dir_all(fleet.0.path().join("hub")).unwrap();
    hub.serve()
}

/// Checks that the edits of the cut order cross in both directions.
fn check_edits(truck: &Process, hub: &Process) {
    for (from, to, state) in [(truck, hub, "done"), (hub, truck, "billed"), (truck, hub, "paid")] {
        put(from, CUT, &json!({ "state": state }));
        to.until_document(CUT, &json!({ "state": state }));
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn truck_erases_again_at_a_hub_that_was_restored_with_a_new_secret() {
    let fleet = Fleet::new();
    let (backup, setup) = before_the_change(&fleet);
    let hub = with_empty_disk(&fleet, &setup);
    command(&hub, &format!("restore {backup} --with-history"));
    assert!(hub.document(ERASED).is_some());
    let truck = truck(&fleet, &hub);
    hub.until("the erasure", |hub| hub.document(ERASED).is_none());
    check_edits(&truck, &hub);
    in_sync(&truck);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn hub_without_the_former_key_gets_the_writes_after_its_markers() {
    let fleet = Fleet::new();
    let hub = with_empty_disk(&fleet, &before_the_change(&fleet).1);
    let truck = truck(&fleet, &hub);
    hub.until_document(CUT, &json!({"state": "open"}));
    check_edits(&truck, &hub);
    in_sync(&truck);
    assert_eq!([&hub, &truck].map(|node| node.document(ERASED)), [None, None]);
    assert_eq!(hub.get("/api/v1/former-keys").1["former"], json!([]));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn marker_of_a_removed_secret_erases_nothing_and_holds_back_no_write() {
    let fleet = Fleet::new();
    let (backup, setup) = before_the_change(&fleet);
    let hub = with_empty_disk(&fleet, &setup);
    command(&hub, &format!("restore {backup} --with-history"));
    command(&hub, "secret remove --all");
    assert!(command(&hub, "secret list").contains("removed"));
    let truck = truck(&fleet, &hub);
    hub.until_document(CUT, &json!({"state": "open"}));
    check_edits(&truck, &hub);
    hub.until_answer("/api/v1/sync", |sync| sync["quarantined"].to_string().contains("truck:erased"));
    assert_eq!([&hub, &truck].map(|node| node.document(ERASED).is_some()), [true, false]);

    command(&hub, &format!("erase {ERASED} --yes"));
    hub.until_answer("/api/v1/sync", |sync| sync["quarantined"] == json!([]));
    in_sync(&truck);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn new_van_takes_the_markers_of_a_former_secret_from_another_van() {
    let fleet = Fleet::new();
    let hub = before_the_change(&fleet).1.serve();
    let first = fleet.device("first", "--read orders --write orders", &[&hub]);
    first.until_document(CUT, &json!({"state": "open"}));
    first.until_answer("/api/v1/former-keys", |keys| keys["former"].as_array().unwrap().len() == 1);
    let second = fleet.invite("second", "--read orders", &[&hub, &first]);
    // A limited van passes on no settings. So the second one gets the list from the hub, but no order.
    let without_orders = second.clone().set("PEAT_TAKE", "other").serve();
    without_orders.until_answer("/api/v1/former-keys", |keys| keys["former"].as_array().unwrap().len() == 1);
    without_orders.stop();
    hub.stop();
    second.listen().until_document(CUT, &json!({"state": "open"}));
}
