//! Transfers between a leaf and its hub that fail again and again.

use std::os::unix::fs::symlink;

use peat_mesh_testing::until;

use super::devices::{attach, depot, device};
use crate::rig::{content, hash, state};

#[test]
#[ignore = "extended: real timeouts"]
fn leaf_sleeps_while_its_hub_fails_to_store_a_file_and_delivers_it_later() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).serve();
    let bytes = content(1, 200_000);
    // Not even root can open a symlink to itself.
    let obstacle = folder.path().join(format!("depot/blobs/data/{}.data", hash(&bytes)));
    symlink(&obstacle, &obstacle).unwrap();
    let setup = device(folder.path(), &hub, "truck", &["--own", "orders"]).set("PEAT_SYNC_INTERVAL", "10s");
    let truck = setup.listen();
    let photo = attach(&truck, "orders/truck:1", &bytes);
    truck.until_answer("/api/v1/sync", |sync| {
        sync["schedule"]["asleep"] == true && sync["undelivered_blobs"]["refused"] == 1
    });

    std::fs::remove_file(obstacle).unwrap();
    until("the photo arrives", || state(&hub, &photo) == "complete");
}
