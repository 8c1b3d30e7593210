//! Nodes that know only the names of their peers and connect over a relay, all on loopback.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use bytes::Bytes;
use futures_util::StreamExt;
use peat_mesh::{
    CheckName, FormationSecret, MemberRights, MemberSelection, Node, NodeName, Relay, RelaySettings,
};
use peat_mesh_testing::{reserve_port, skip, until_async};
use serde_json::json;

use crate::rig::{PATIENCE, TestNode, secret};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

async fn relay(secret: FormationSecret, port: u16, tls: bool) -> (Relay, String) {
    let relay = Relay::start(RelaySettings { keys: secret.relay_keys(), bind: Some(LOOPBACK), port, tls })
        .await
        .unwrap();
    let url = relay.url_of(LOOPBACK);
    (relay, url)
}

/// Starts a node with one relay. It accepts QUIC only at `bind` and knows only the names of these peers.
async fn node(secret: FormationSecret, name: &str, bind: IpAddr, relay: &str, peers: &[&str]) -> TestNode {
    let folder = tempfile::tempdir().unwrap();
    let peers: Vec<String> = peers.iter().map(|peer| format!("{peer}@relay")).collect();
    let builder =
        Node::builder(name, secret).data_dir(folder.path()).discovery([]).bind(bind).port(reserve_port());
    TestNode::with(folder, builder.peers(&peers.join(",")).relay(relay)).await
}

/// Returns the detail of the readiness check `relay`.
fn standing(node: &TestNode) -> String {
    let checks = node.node.status().checks;
    let check = checks.into_iter().find(|check| check.name == CheckName::Relay).unwrap();
    assert!(check.ok, "a missing relay must not make a node unready");
    check.detail
}

/// Returns the address of the direct path to the only peer, or `None` while the relay is used.
fn direct(node: &TestNode) -> Option<SocketAddr> {
    node.node.peers()[0].path.as_ref()?.measure.address
}

async fn check_they_exchange(alice: &TestNode, bob: &TestNode) {
    alice.until_connected_to(&["bob"]).await;
    bob.until_connected_to(&["alice"]).await;
    alice.put("c/a", json!({"from": "alice"})).await;
    bob.put("c/b", json!({"from": "bob"})).await;
    bob.until_equal("c/a", json!({"from": "alice"})).await;
    alice.until_equal("c/b", json!({"from": "bob"})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_move_from_relay_to_direct_path() {
    for tls in [true, false] {
        let (relay, url) = relay(secret(1), reserve_port(), tls).await;
        let alice = node(secret(1), "alice", LOOPBACK, &url, &[]).await;
        let bob = node(secret(1), "bob", LOOPBACK, &url, &["alice"]).await;
        check_they_exchange(&alice, &bob).await;
        until_async("a direct path", async || direct(&alice).is_some() && direct(&bob).is_some()).await;
        assert!(standing(&alice).contains(&format!("connected to {url}")), "{}", standing(&alice));
        // With a direct path, the nodes do not need the relay.
        relay.shutdown().await;
        alice.put("c/x", json!({"relay": "gone"})).await;
        bob.until_equal("c/x", json!({"relay": "gone"})).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_without_a_direct_path_stay_on_the_relay() {
    let v6 = IpAddr::V6(Ipv6Addr::LOCALHOST);
    if UdpSocket::bind((v6, 0)).is_err() {
        return skip("this machine has no IPv6");
    }
    let (_relay, url) = relay(secret(1), reserve_port(), true).await;
    // One node has only IPv4, the other one only IPv6.
    let alice = node(secret(1), "alice", LOOPBACK, &url, &[]).await;
    let bob = node(secret(1), "bob", v6, &url, &["alice"]).await;
    check_they_exchange(&alice, &bob).await;
    assert_eq!((direct(&alice), direct(&bob)), (None, None));
    for number in 0..100 {
        alice.put(&format!("c/{number}"), json!({"n": number})).await;
    }
    bob.until_equal("c/99", json!({"n": 99})).await;
    // Blobs use the relay too.
    let (content, taken) = tokio::sync::mpsc::channel(1);
    content.send(Ok(Bytes::from(vec![7; 300_000]))).await.unwrap();
    drop(content);
    let (blob, _) = alice.node.blobs().add(taken, None).await.unwrap();
    let opened = tokio::time::timeout(PATIENCE, bob.node.blobs().open(blob.hash)).await;
    let reading = opened.unwrap().unwrap();
    assert_eq!(reading.blob.size, 300_000);
    let content: Vec<_> = (reading.content)(0..300_000).collect().await;
    assert_eq!(content.iter().map(|piece| piece.as_ref().unwrap().len()).sum::<usize>(), 300_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_of_another_formation_is_not_used() {
    let (_relay, url) = relay(secret(2), reserve_port(), true).await;
    let alice = node(secret(1), "alice", LOOPBACK, &url, &[]).await;
    assert!(standing(&alice).contains("no answer from https://127.0.0.1"), "{}", standing(&alice));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relay_refuses_nodes_of_another_formation_with_the_reason() {
    let (_relay, url) = relay(secret(2), reserve_port(), false).await;
    let alice = node(secret(1), "alice", LOOPBACK, &url, &[]).await;
    until_async("the refusal", async || standing(&alice).contains("refuses this node")).await;
    assert!(standing(&alice).contains("another formation secret"), "{}", standing(&alice));
}

/// QUIC closes the UDP port in a task of its own, so this needs several threads and many rounds.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn both_ports_are_free_when_shutdown_returns() {
    let port = reserve_port();
    for round in 0..200 {
        relay(secret(1), port, true).await.0.shutdown().await;
        assert!(UdpSocket::bind((LOOPBACK, port)).is_ok(), "UDP, round {round}");
        assert!(TcpListener::bind((LOOPBACK, port)).is_ok(), "TCP, round {round}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_reconnect_to_a_restarted_relay() {
    let v6 = IpAddr::V6(Ipv6Addr::LOCALHOST);
    if UdpSocket::bind((v6, 0)).is_err() {
        return skip("this machine has no IPv6");
    }
    let port = reserve_port();
    let (first, url) = relay(secret(1), port, true).await;
    let alice = node(secret(1), "alice", LOOPBACK, &url, &[]).await;
    let bob = node(secret(1), "bob", v6, &url, &["alice"]).await;
    check_they_exchange(&alice, &bob).await;
    first.shutdown().await;
    until_async("the loss", async || standing(&alice).contains("not connected")).await;
    alice.put("c/while", json!({"relay": "away"})).await;
    let (_relay, _) = relay(secret(1), port, true).await;
    bob.until_equal("c/while", json!({"relay": "away"})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_and_new_invitations_use_the_relay_until_revoked() {
    let both: FormationSecret =
        format!("{}\nprevious:{}", *secret(2).to_text(), *secret(1).to_text()).parse().unwrap();
    let (_relay, url) = relay(both.clone(), reserve_port(), true).await;
    let alice = node(both.clone(), "alice", LOOPBACK, &url, &[]).await;
    for signer in [secret(1), both] {
        let invitation =
            signer.invite(&NodeName::new("bob").unwrap(), MemberRights::ALL, "alice@relay", &[]).unwrap();
        let bob = node(invitation.to_text().parse().unwrap(), "bob", LOOPBACK, &url, &[]).await;
        check_they_exchange(&alice, &bob).await;
        alice.node.revoke(MemberSelection { name: Some("bob"), key: None }).await.unwrap();
        alice.until_connected_to(&[]).await;
        bob.until_connected_to(&[]).await;
    }
}
