//! Erasures that end early.

use peat_mesh::CollectionSettings;
use serde_json::{Value, json};

use crate::rig::{TestNode, secret};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_of_a_row_that_ends_with_its_commit_is_still_scrubbed() {
    let hub = TestNode::start(secret(1), "hub", &[]).await;
    let rows = hub.node.collection::<Value>("rows").unwrap();
    rows.configure(CollectionSettings::latest()).await.unwrap();
    hub.put("rows/a", json!({"name": "Ada"})).await;
    let mut changes = rows.changes().await.unwrap();
    // As in a crash, nothing of the erasure runs after its commit.
    tokio::select! {
        biased;
        change = changes.next() => assert!(change.unwrap().is_some()),
        erased = rows.erase("a").into_future() => drop(erased.unwrap()),
    }
    drop((rows, changes));
    let hub = TestNode::start_in(hub.stop().await, secret(1), "hub", &[]).await;
    assert_eq!(hub.node.collection::<Value>("rows").unwrap().get_json("a").await.unwrap(), None);
    assert!(hub.node.is_scrub_pending());
}
