//! Nodes in one process that sync over QUIC on loopback.

use futures_util::FutureExt as _;
use peat_mesh::{ReadError, WriteError};
use serde_json::{Value, json};

use crate::rig::{TestNode, builder, secret};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_sync_in_both_directions() {
    let alice = TestNode::start(secret(1), "alice", &[]).await;
    let bob = TestNode::start(secret(1), "bob", &[&alice]).await;
    alice.until_connected_to(&["bob"]).await;
    bob.until_connected_to(&["alice"]).await;
    alice.put("c/x", json!({"from": "alice"})).await;
    bob.until_equal("c/x", json!({"from": "alice"})).await;
    bob.put("c/x", json!({"from": "bob", "n": 1})).await;
    alice.until_equal("c/x", json!({"from": "bob", "n": 1})).await;
    bob.delete("c/x").await;
    alice.until("c/x", |now| now.is_none()).await;
    alice.stop().await;
    bob.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_merge_documents_from_before_they_connected() {
    let alice = TestNode::start(secret(1), "alice", &[]).await;
    for number in 0..300 {
        alice.put(&format!("c/a{number}"), json!({"n": number})).await;
    }
    alice.put("c/both", json!({"a": {"x": 1}, "only_alice": true})).await;
    let folder = {
        let bob = TestNode::start(secret(1), "bob", &[]).await;
        bob.put("c/both", json!({"a": {"y": 2}, "only_bob": true})).await;
        bob.put("c/b", json!({"n": 1})).await;
        bob.stop().await
    };
    let bob = TestNode::start_in(folder, secret(1), "bob", &[&alice]).await;
    bob.until_equal("c/a299", json!({"n": 299})).await;
    alice.until_equal("c/b", json!({"n": 1})).await;
    let merged = json!({"a": {"x": 1, "y": 2}, "only_alice": true, "only_bob": true});
    alice.until_equal("c/both", merged.clone()).await;
    bob.until_equal("c/both", merged).await;
    for number in 0..300 {
        bob.until_equal(&format!("c/a{number}"), json!({"n": number})).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_find_each_other_through_a_node_between_them() {
    let middle = TestNode::start(secret(1), "middle", &[]).await;
    let left = TestNode::start(secret(1), "left", &[&middle]).await;
    let right = TestNode::start(secret(1), "right", &[&middle]).await;
    middle.until_connected_to(&["left", "right"]).await;
    left.put("c/l", json!({"n": 1})).await;
    right.put("c/r", json!({"n": 2})).await;
    right.until_equal("c/l", json!({"n": 1})).await;
    left.until_equal("c/r", json!({"n": 2})).await;
    left.until_connected_to(&["middle", "right"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_peer_reconnects_after_restart() {
    let alice = TestNode::start(secret(1), "alice", &[]).await;
    let bob = TestNode::start(secret(1), "bob", &[&alice]).await;
    alice.until_connected_to(&["bob"]).await;
    let folder = bob.stop().await;
    alice.until_connected_to(&[]).await;
    let last_error = alice.node.peers()[0].last_error.clone();
    assert_eq!(last_error.as_deref(), Some("graceful disconnect"));
    alice.put("c/x", json!({"while": "away"})).await;
    let bob = TestNode::start_in(folder, secret(1), "bob", &[&alice]).await;
    bob.until_equal("c/x", json!({"while": "away"})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_is_free_after_a_shutdown_even_a_canceled_one() {
    let folder = tempfile::tempdir().unwrap();
    let start = || builder(secret(1), "alice", folder.path(), &[]).start();
    let first = start().await.unwrap();
    let notes = first.collection::<Value>("notes").unwrap();
    notes.put("1", &json!({"n": 1})).await.unwrap();
    // The caller gives up at once. The node stops all the same.
    assert!(first.shutdown().now_or_never().is_none());
    first.shutdown().await;
    assert!(matches!(notes.put("2", &json!({})).await, Err(WriteError::Stopped)));
    assert!(matches!(notes.get("1").await, Err(ReadError::Stopped)));
    // `first` still exists.
    let second = start().await.unwrap();
    let found = second.collection::<Value>("notes").unwrap().get("1").await.unwrap();
    assert_eq!(found.unwrap().into_value(), json!({"n": 1}));
    second.shutdown().await;
    drop(first);
}
