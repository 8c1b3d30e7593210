//! A formation with more nodes than each node connects to.

use std::time::Duration;

use peat_mesh_core::sync::{PeerState, PeerView};
use serde_json::json;

use crate::rig::{PATIENCE, TestNode, builder, secret};

const MAX_PEERS: usize = 3;

/// Starts nodes. Each has all earlier ones as static peers.
async fn formation(count: usize) -> Vec<TestNode> {
    let mut nodes: Vec<TestNode> = Vec::new();
    for number in 0..count {
        let folder = tempfile::tempdir().unwrap();
        let peers: Vec<String> = nodes.iter().map(TestNode::entry).collect();
        let builder = builder(secret(1), &format!("node-{number}"), folder.path(), &peers);
        nodes.push(TestNode::with(folder, builder.max_peers(MAX_PEERS)).await);
    }
    nodes
}

async fn until(node: &TestNode, what: &str, is_so: impl FnMut(&std::sync::Arc<Vec<PeerView>>) -> bool) {
    let mut peers = node.watch_peers();
    // Closing all unneeded connections takes some time.
    let waited = tokio::time::timeout(PATIENCE * 4, peers.wait_for(is_so)).await;
    assert!(waited.is_ok(), "{what}: {:#?}", node.node.peers());
}

fn connected(views: &[PeerView]) -> usize {
    views.iter().filter(|view| view.state == PeerState::Connected).count()
}

async fn write_and_read_everywhere(nodes: &[TestNode], key: &str) {
    for (number, node) in nodes.iter().enumerate() {
        node.put(&format!("d/{key}-{number}"), json!({ "n": number })).await;
    }
    for node in nodes {
        for number in 0..nodes.len() {
            node.until_equal(&format!("d/{key}-{number}"), json!({ "n": number })).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extended: real timeouts"]
async fn large_formation_syncs_after_two_nodes_are_killed() {
    let mut nodes = formation(8).await;
    write_and_read_everywhere(&nodes, "first").await;
    for node in &nodes {
        until(node, "few neighbors", |views| (1..=MAX_PEERS).contains(&connected(views))).await;
    }
    let known = nodes[7].node.peers().iter().filter(|peer| peer.state == PeerState::Idle).count();
    assert!(known > 0, "the last node must know more peers than it is connected to");
    write_and_read_everywhere(&nodes, "second").await;

    // No graceful disconnect. Node 0 is also the only one that is a static peer of all others.
    drop(nodes.remove(5));
    drop(nodes.remove(0));
    write_and_read_everywhere(&nodes, "third").await;
    for node in &nodes {
        until(node, "a neighbor", |views| connected(views) > 0).await;
    }
    for node in nodes {
        tokio::time::timeout(Duration::from_secs(60), node.stop()).await.unwrap();
    }
}
