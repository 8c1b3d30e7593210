//! Two clusters that are connected only through their gateways.

use peat_mesh::{CheckName, Discovery};
use peat_mesh_core::sync::PeerView;
use peat_mesh_testing::cluster::{Cluster, slice};
use peat_mesh_testing::until_async;
use serde_json::json;

use crate::rig::{PATIENCE, TestNode, builder, secret, settings};

/// Two pods of a cluster that find each other through its API server. The first one is the gateway.
struct Site {
    pods: [TestNode; 2],
    _cluster: Cluster,
}

impl Site {
    /// Starts the pods. Only the gateway gets the static peers.
    async fn start(name: &str, peers: &[String], scopes: &str) -> Self {
        let cluster = Cluster::start().await;
        let mut pods = Vec::new();
        for number in 0..2 {
            let folder = tempfile::tempdir().unwrap();
            let peers = if number == 0 { peers } else { &[] };
            let builder = builder(secret(1), &format!("{name}/peat-mesh-{number}"), folder.path(), peers);
            let builder = builder.discovery([Discovery::Kubernetes(settings(&cluster))]).sync_scopes(scopes);
            pods.push(TestNode::with(folder, builder).await);
        }
        for (number, pod) in pods.iter().enumerate() {
            let host = format!("peat-mesh-{number}");
            cluster.put(slice(&format!("of-{host}"), &[(&host, "127.0.0.1")], pod.address().port()));
        }
        let Ok(pods) = <[TestNode; 2]>::try_from(pods) else { unreachable!() };
        Self { pods, _cluster: cluster }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_sync_between_all_pods_of_two_clusters() {
    let alpha = Site::start("alpha", &[], "").await;
    let bravo = Site::start("bravo", &[alpha.pods[0].entry()], "").await;
    // Both clusters have pods of the same names, and only the gateways know each other.
    alpha.pods[0].until_connected_to(&["alpha/peat-mesh-1", "bravo/peat-mesh-0"]).await;
    bravo.pods[0].until_connected_to(&["alpha/peat-mesh-0", "bravo/peat-mesh-1"]).await;
    alpha.pods[1].until_connected_to(&["alpha/peat-mesh-0"]).await;
    alpha.pods[1].put("c/from-alpha", json!({"n": 1})).await;
    bravo.pods[1].put("c/from-bravo", json!({"n": 2})).await;
    bravo.pods[1].until_equal("c/from-alpha", json!({"n": 1})).await;
    alpha.pods[1].until_equal("c/from-bravo", json!({"n": 2})).await;
    // The other cluster edits the same document.
    bravo.pods[1].put("c/from-alpha", json!({"n": 1, "seen": true})).await;
    alpha.pods[1].until_equal("c/from-alpha", json!({"n": 1, "seen": true})).await;
    alpha.pods[0].delete("c/from-bravo").await;
    bravo.pods[1].until("c/from-bravo", |now| now.is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scope_at_one_gateway_limits_both_directions() {
    let alpha = Site::start("alpha", &[], "bravo/*: send=tracks receive=orders").await;
    let bravo = Site::start("bravo", &[alpha.pods[0].entry()], "").await;
    for collection in ["private", "orders", "tracks"] {
        alpha.pods[1].put(&format!("{collection}/a"), json!({"from": "alpha"})).await;
        alpha.pods[0].until_equal(&format!("{collection}/a"), json!({"from": "alpha"})).await;
    }
    for collection in ["private", "tracks", "orders"] {
        bravo.pods[1].put(&format!("{collection}/b"), json!({"from": "bravo"})).await;
    }
    bravo.pods[1].until_equal("tracks/a", json!({"from": "alpha"})).await;
    alpha.pods[1].until_equal("orders/b", json!({"from": "bravo"})).await;
    // When these later changes have arrived, the earlier ones had enough time to arrive.
    alpha.pods[0].put("tracks/last", json!({"n": 1})).await;
    bravo.pods[0].until_equal("tracks/last", json!({"n": 1})).await;
    bravo.pods[0].put("orders/last", json!({"n": 1})).await;
    alpha.pods[0].until_equal("orders/last", json!({"n": 1})).await;
    for (gateway, kept) in [(&bravo.pods[0], "a"), (&alpha.pods[0], "b")] {
        let wrong = if kept == "a" { ["private", "orders"] } else { ["private", "tracks"] };
        for collection in wrong {
            assert_eq!(gateway.get(&format!("{collection}/{kept}")), None, "{collection}");
        }
    }
    // The driver publishes the state of the peers at intervals, so the state can be older than the documents.
    let mut peers = alpha.pods[0].watch_peers();
    let agreed = |views: &[PeerView]| {
        views.iter().any(|view| view.scope.as_deref() == Some("send=tracks receive=orders"))
    };
    let waited = tokio::time::timeout(PATIENCE, peers.wait_for(|views| agreed(views))).await;
    assert!(waited.is_ok(), "timeout: {:?}", alpha.pods[0].node.peers());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clusters_without_names_report_the_missing_variable() {
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [first, second, third] = folders;
    let one = TestNode::start_in(first, secret(1), "peat-mesh-1", &[]).await;
    let gateway = TestNode::start_in(second, secret(1), "peat-mesh-0", &[&one]).await;
    one.until_connected_to(&["peat-mesh-0"]).await;
    // The other cluster's pod of the same name dials the same gateway.
    let twin = crate::rig::builder(secret(1), "peat-mesh-1", third.path(), &[gateway.entry()]);
    let other = TestNode::with(third, twin).await;
    let reported = |node: &TestNode| {
        let checks = node.node.status().checks;
        checks
            .into_iter()
            .find(|check| check.name == CheckName::Identity && !check.ok)
            .map(|check| check.detail)
    };
    let detail =
        until_async("a report of the duplicate name", async || reported(&one).or_else(|| reported(&other)))
            .await;
    assert!(detail.contains("give each cluster its own PEAT_CLUSTER (here not set)"), "{detail}");
    assert!(detail.contains("HOSTNAME (here peat-mesh-1)"), "{detail}");
}
