//! The delivery of the blobs of a leaf to its hubs.

use std::fs;

use peat_mesh_testing::{Process, Setup, until};
use serde_json::{Value, json};

use super::devices::{attach, depot, device};
use super::{delete, forgetful, naming, references, without_history};
use crate::rig::{add, content, get, hash, state, status};

const OWN: &[&str] = &["--own", "orders"];

fn counts(sync: &Value) -> [u64; 3] {
    ["pending", "refused", "unwanted"].map(|kind| sync["undelivered_blobs"][kind].as_u64().unwrap())
}

/// Waits for the delivery, and returns what is left.
pub(super) fn delivered(leaf: &Process) -> [u64; 3] {
    let (status, sync) = leaf.get("/api/v1/sync?wait_ms=25000");
    assert_eq!(status, 200, "{sync}");
    counts(&sync)
}

#[test]
fn leaf_keeps_a_photo_whose_reference_has_moved_until_the_hub_has_it() {
    let folder = tempfile::tempdir().unwrap();
    let hub_setup = depot(folder.path());
    let hub = hub_setup.serve();
    without_history(&hub, "orders");
    let setup = forgetful(&device(folder.path(), &hub, "truck", OWN));
    let truck = setup.serve();
    truck.until_answer("/api/v1/collections/orders", |settings| settings["history"] == "latest");
    let earlier = attach(&truck, "orders/truck:1", b"delivered");
    assert_eq!(delivered(&truck), [0; 3]);
    assert_eq!(hub.put("archive/2", &naming(&[&hash(b"moved")])).0, 201);
    hub.stop();

    let photo = attach(&truck, "orders/truck:2", b"moved");
    let stray = add(&truck, b"without a document");
    delete(&truck, "orders/truck:2");
    truck.stop();
    let truck = setup.listen();
    delete(&truck, "orders/truck:1");
    until("a grace period is over", || state(&truck, &earlier) == "absent");
    assert_eq!(counts(&truck.get("/api/v1/sync").1), [2, 0, 0]);
    assert_eq!(status(&truck, &photo)["deleted_after"], json!(null));

    let hub = hub_setup.serve();
    delivered(&truck);
    assert_eq!(state(&hub, &photo), "complete");
    until("the leaf deletes both", || [&photo, &stray].iter().all(|hash| state(&truck, hash) == "absent"));
    assert_eq!(state(&hub, &stray), "absent");
    assert_eq!(get(&truck, &photo).status, 404, "an offer gives no right to read");
}

#[test]
fn wait_covers_pending_blobs_but_not_refused_or_unwanted_ones() {
    let folder = tempfile::tempdir().unwrap();
    let hub =
        depot(folder.path()).set("PEAT_BLOB_MAX_BYTES", "5MB").set("PEAT_LEAF_BLOB_MAX_BYTES", "1GB").serve();
    let truck = device(folder.path(), &hub, "truck", OWN).set("PEAT_BLOB_BANDWIDTH", "100KB").serve();
    attach(&truck, "orders/truck:1", &content(1, 6_000_000));
    add(&truck, b"without a document");
    assert_eq!(delivered(&truck), [0, 1, 1]);

    attach(&truck, "orders/truck:2", &content(2, 4_000_000));
    let (status, sync) = truck.get("/api/v1/sync?wait_ms=2000");
    assert_eq!((status, counts(&sync)[0]), (504, 1), "{sync}");
    truck.until_answer("/api/v1/sync", |sync| sync["in_sync"] == true && counts(sync) == [1, 1, 1]);
    assert_eq!(hub.get("/api/v1/sync").1.get("undelivered_blobs"), None);
}

#[test]
#[ignore = "extended: faults of processes"]
fn photos_are_sent_again_after_a_new_disk_but_not_after_a_failover() {
    let folder = tempfile::tempdir().unwrap();
    let first_setup = depot(folder.path());
    let first = first_setup.serve();
    let second_setup = Setup::node("second", &folder.path().join("second")).peers(&[first.entry()]);
    let second = second_setup.set("PEAT_BLOB_POLICY", "*=lazy").serve();
    let truck = device(folder.path(), &first, "truck", OWN).serve();
    let photos = Vec::from_iter((0..20).map(|n| attach(&truck, &format!("orders/truck:{n}"), &[n])));
    let all_are = |hub: &Process, wanted: &str| photos.iter().all(|hash| state(hub, hash) == wanted);
    assert_eq!(delivered(&truck), [0; 3]);
    assert!(all_are(&first, "complete"));
    until("the documents are here", || photos.iter().all(|hash| references(&second, hash) == 1));
    second.until_answer("/api/v1/sync", |sync| sync["blobs"]["missing_count"] == 0);

    truck.stop();
    first.stop();
    let truck = device(folder.path(), &second, "truck", OWN).serve();
    assert_eq!(delivered(&truck), [0; 3]);
    assert!(all_are(&second, "absent"));

    fs::remove_dir_all(folder.path().join("depot")).unwrap();
    let first = first_setup.peers(&[second.entry()]).serve();
    until("a hub has them again", || all_are(&second, "complete") || all_are(&first, "complete"));
}
