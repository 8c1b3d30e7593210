//! What a leaf does with files when the hub that it has used so far is down.

use peat_mesh_testing::{Setup, until};

use super::devices::{attach, depot, device};
use super::leaves::delivered;
use super::{has, references};
use crate::rig::{content, get};

const PHOTO_BYTES: usize = 100_000;

fn check_files_with_second_hub(sync_interval: &str) {
    let folder = tempfile::tempdir().unwrap();
    // Without a policy, each hub would copy the photos of the other.
    let lazy = |setup: Setup| setup.set("PEAT_BLOB_POLICY", "*=lazy");
    let one = lazy(depot(folder.path())).serve();
    let two = lazy(Setup::node("second", &folder.path().join("second"))).peers(&[one.entry()]).serve();
    two.until_ready();
    let truck = device(folder.path(), &one, "truck", &["--own", "orders", "--peer", &two.entry()])
        .set("PEAT_BLOB_MAX_BYTES", "390KB")
        .set("PEAT_SYNC_INTERVAL", sync_interval)
        .listen();
    let photo = |seed| attach(&truck, &format!("orders/truck:{seed}"), &content(seed, PHOTO_BYTES));
    let old = [1, 2, 3].map(photo);
    assert_eq!(delivered(&truck), [0; 3]);
    let (first, second) = if has(&one, &old[0]) { (one, two) } else { (two, one) };
    until("the documents are here", || old.iter().all(|hash| references(&second, hash) == 1));
    second.until_answer("/api/v1/sync", |sync| sync["blobs"]["missing_count"] == 0);
    if sync_interval != "off" {
        truck.until_answer("/api/v1/sync", |sync| sync["schedule"]["asleep"] == true);
    }
    first.kill();

    // The truck is full, and may only drop a photo that the second hub has.
    let new = photo(4);
    assert_eq!(old.each_ref().map(|hash| has(&truck, hash)), [false, true, true]);
    assert!(has(&second, &old[0]));
    assert_eq!(delivered(&truck), [0; 3]);
    assert!(has(&second, &new));
    assert_eq!(get(&truck, &old[0]).body, content(1, PHOTO_BYTES));
}

#[test]
#[ignore = "extended: faults of processes"]
fn connected_leaf_drops_uploads_and_downloads_with_its_second_hub() {
    check_files_with_second_hub("off");
}

#[test]
#[ignore = "extended: faults of processes"]
fn sleeping_leaf_drops_uploads_and_downloads_with_its_second_hub() {
    check_files_with_second_hub("1h");
}
