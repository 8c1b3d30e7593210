//! Nodes that find each other only through an API server.

use std::net::SocketAddr;
use std::time::Duration;

use peat_mesh::{CheckName, Discovery, HttpAccess, HttpServer, ReadinessCheck};
use peat_mesh_testing::cluster::{Cluster, slice};
use peat_mesh_testing::until_async;
use serde_json::json;
use tempfile::TempDir;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::name;
use crate::rig::{PATIENCE, TestNode, builder, secret, settings};

async fn start(cluster: &Cluster, name: &str) -> TestNode {
    start_in(tempfile::tempdir().unwrap(), cluster, name).await
}

async fn start_in(folder: TempDir, cluster: &Cluster, name: &str) -> TestNode {
    let builder = builder(secret(1), name, folder.path(), &[]);
    TestNode::with(folder, builder.discovery([Discovery::Kubernetes(settings(cluster))])).await
}

/// Adds a node to the EndpointSlices of a cluster, as the pod with this name.
fn enter(cluster: &Cluster, pod: &str, node: &TestNode) {
    cluster.put(slice(&format!("slice-of-{pod}"), &[(pod, "127.0.0.1")], node.address().port()));
}

/// Returns the check of discovery.
fn check(node: &TestNode) -> ReadinessCheck {
    node.node.status().checks.iter().find(|check| check.name == CheckName::Discovery).unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_connect_to_the_pods_in_endpoint_slices() {
    let cluster = Cluster::start().await;
    let (alice, bob) = (start(&cluster, "alice").await, start(&cluster, "bob").await);
    enter(&cluster, "alice", &alice);
    enter(&cluster, "bob", &bob);
    alice.until_connected_to(&["bob"]).await;
    alice.put("c/x", json!({"from": "alice"})).await;
    bob.until_equal("c/x", json!({"from": "alice"})).await;

    // Carol watches another cluster, which is empty. So the other nodes must dial carol.
    let nowhere = Cluster::start().await;
    let carol = start(&nowhere, "carol").await;
    enter(&cluster, "carol", &carol);
    carol.until_connected_to(&["alice", "bob"]).await;
    carol.until_equal("c/x", json!({"from": "alice"})).await;
    for node in [alice, bob, carol] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discovered_pods_have_the_cluster_in_their_names() {
    let cluster = Cluster::start().await;
    let (alice, bob) = (start(&cluster, "alpha/pod-0").await, start(&cluster, "alpha/pod-1").await);
    enter(&cluster, "pod-0", &alice);
    enter(&cluster, "pod-1", &bob);
    alice.until_connected_to(&["alpha/pod-1"]).await;
    bob.until_connected_to(&["alpha/pod-0"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_and_readiness_survive_a_failing_api_server() {
    let cluster = Cluster::start().await;
    let (alice, bob) = (start(&cluster, "alice").await, start(&cluster, "bob").await);
    enter(&cluster, "alice", &alice);
    enter(&cluster, "bob", &bob);
    alice.until_connected_to(&["bob"]).await;
    assert!(check(&alice).ok);
    cluster.demand("another token");
    // Each node has been refused more than twice, so both report the failure.
    let before = cluster.requests().len();
    cluster.until_asked("tried again", |requests| requests.len() >= before + 8).await;
    let found = check(&alice);
    assert!(found.ok && found.detail.contains("kubernetes is not running: "), "{found:?}");
    assert!(found.detail.contains("does not accept the token"), "{found:?}");
    alice.put("c/x", json!({"n": 1})).await;
    bob.until_equal("c/x", json!({"n": 1})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_list_permission_is_not_ready_but_serves() {
    let cluster = Cluster::start().await;
    cluster.forbid(Some("list"));
    let alice = start(&cluster, "alice").await;
    // With the second request, the node has handled the first refusal.
    cluster.until_asked("tried again", |requests| requests.len() >= 2).await;
    let found = check(&alice);
    assert!(!found.ok && found.detail.contains("not allowed to list endpointslices"), "{found:?}");
    alice.put("c/x", json!({"n": 1})).await;
    assert_eq!(alice.get("c/x"), Some(json!({"n": 1})));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slice_annotations_appear_in_the_list_of_peers() {
    let cluster = Cluster::start().await;
    let mut annotated = slice("one", &[("bob", "127.0.0.1")], 9);
    annotated["metadata"]["annotations"] =
        json!({"peat.site": "harbor", "peat.relay_url": "https://relay.example", "other": "x"});
    cluster.put(annotated.clone());
    let alice = start(&cluster, "alice").await;
    let http = HttpServer::bind(([127, 0, 0, 1], 0)).unwrap().access(HttpAccess::local()).serve(&alice.node);
    let mut peers = alice.watch_peers();
    timeout(PATIENCE, peers.wait_for(|peers| !peers.is_empty())).await.unwrap().unwrap();
    let peer = alice.node.peers().swap_remove(0);
    assert_eq!(peer.name, Some(name("bob")));
    for path in ["/api/v1/peers/bob", "/api/v1/peers"] {
        let answer = get(http.address(), path).await;
        let peer = if answer["peers"].is_array() { &answer["peers"][0] } else { &answer };
        assert_eq!(peer["metadata"], json!({"site": "harbor"}), "{answer}");
        assert_eq!(peer["relay_url"], "https://relay.example");
    }
    alice.stop().await;
}

/// Waits until a check of a node has these words. Checks have no events.
async fn until_check(node: &TestNode, name: CheckName, words: &str) {
    until_async(words, async || {
        let checks = node.node.status().checks;
        let has = checks.iter().any(|check| check.name == name && check.detail.contains(words));
        has.then_some(()).ok_or_else(|| format!("{checks:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_pod_is_not_ready_before_the_slices_have_it_and_its_gateway() {
    let cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    let pod = builder(secret(1), "b/pod-1", folder.path(), &["a/pod-0@127.0.0.1:9".to_owned()]);
    let pod = pod.gateways(["pod-0"]).discovery([Discovery::Kubernetes(settings(&cluster))]);
    let pod = TestNode::with(folder, pod).await;
    until_check(&pod, CheckName::Discovery, "waiting until they list this pod").await;
    until_check(&pod, CheckName::Sync, "has not listed its peers yet").await;
    enter(&cluster, "pod-1", &pod);
    until_check(&pod, CheckName::Discovery, "waiting until they list the gateway pod-0").await;
    until_check(&pod, CheckName::Sync, "has not listed its peers yet").await;

    // The gateway starts with the document. Otherwise, the pod could find it empty and receive the document as a new write.
    let gateway = TestNode::start(secret(1), "b/pod-0", &[]).await;
    gateway.put("c/x", json!({"n": 1})).await;
    let gateway = start_in(gateway.stop().await, &cluster, "b/pod-0").await;
    enter(&cluster, "pod-0", &gateway);
    until_check(&pod, CheckName::Sync, "caught up with 1 peer").await;
    assert_eq!(pod.get("c/x"), Some(json!({"n": 1})));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_pod_is_in_sync_when_kubernetes_has_removed_the_others() {
    let cluster = Cluster::start().await;
    let (alice, bob) = (start(&cluster, "alice").await, start(&cluster, "bob").await);
    enter(&cluster, "alice", &alice);
    enter(&cluster, "bob", &bob);
    until_check(&alice, CheckName::Sync, "at the start").await;
    bob.stop().await;
    alice.until_connected_to(&[]).await;
    assert!(alice.node.wait_in_sync(Duration::ZERO).await.is_err(), "bob is still listed");
    cluster.delete("slice-of-bob");
    alice.node.wait_in_sync(PATIENCE).await.unwrap();
    let http = HttpServer::bind(([127, 0, 0, 1], 0)).unwrap().access(HttpAccess::local()).serve(&alice.node);
    let answer = get(http.address(), "/api/v1/sync").await;
    assert_eq!((&answer["in_sync"], &answer["summary"]), (&json!(true), &json!("all other pods have left")));
}

/// Forwards like a NodePort whose rule comes after the first packet: nothing of the flow of that packet ever arrives.
async fn late_node_port(port: UdpSocket, to: SocketAddr) {
    let (mut packet, mut stale, mut last) = ([0; 2_048], None, to);
    loop {
        let (length, from) = port.recv_from(&mut packet).await.unwrap();
        if from == to {
            port.send_to(&packet[..length], last).await.unwrap();
        } else if *stale.get_or_insert(from) != from {
            last = from;
            port.send_to(&packet[..length], to).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_gateway_connects_through_a_node_port_whose_rule_comes_late() {
    let cluster = Cluster::start().await;
    let other = TestNode::start(secret(1), "a/pod-0", &[]).await;
    let port = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let entry = format!("a/pod-0@{}", port.local_addr().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let gateway = builder(secret(1), "b/pod-0", folder.path(), &[entry]);
    let gateway =
        TestNode::with(folder, gateway.discovery([Discovery::Kubernetes(settings(&cluster))])).await;
    tokio::select! {
        () = late_node_port(port, other.address()) => {}
        () = gateway.until_connected_to(&["a/pod-0"]) => {}
    }
}

async fn get(address: SocketAddr, path: &str) -> serde_json::Value {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
}
