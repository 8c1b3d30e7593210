//! A program that starts its node again on the same port.

use std::net::UdpSocket;
use std::time::Duration;

use peat_mesh::{Denial, FormationSecret, GroupChange, MemberRights, NodeName, WriteError};
use peat_mesh_testing::{PATIENCE, reserve_port};
use serde_json::json;
use tokio::time::timeout;

use crate::rig::{TestNode, builder, secret};

/// Half of the time for which QUIC keeps the unanswered dial of a leaf.
const SHUTDOWN_MAX: Duration = Duration::from_secs(11);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_frees_the_port_while_a_handle_remains() {
    let (alice, port) = (TestNode::start(secret(1), "alice", &[]).await, reserve_port());
    let (folder, mut handles) = (tempfile::tempdir().unwrap(), Vec::new());
    for _ in 0..3 {
        let bob =
            builder(secret(1), "bob", folder.path(), &[alice.entry()]).port(port).start().await.unwrap();
        alice.until_connected_to(&["bob"]).await;
        // Opens a connection for blobs.
        let _ = bob.blobs().providers("07".repeat(32).parse().unwrap()).await;
        bob.shutdown().await;
        UdpSocket::bind(("127.0.0.1", port)).unwrap();
        handles.push(bob);
    }
    alice.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_of_a_leaf_frees_the_port_during_an_unanswered_dial() {
    let hub = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (name, peer) = (NodeName::new("van").unwrap(), format!("hub@{}", hub.local_addr().unwrap()));
    let rights = MemberRights::new("", "orders").unwrap().leaf(true);
    let invitation = secret(1).invite(&name, rights, &peer, &[]).unwrap().to_text();
    let (folder, port) = (tempfile::tempdir().unwrap(), reserve_port());
    let van = builder(FormationSecret::parse(&invitation).unwrap(), "van", folder.path(), &[]);
    let van = van.site("road").port(port).start().await.unwrap();
    // Knocks come from other ports.
    let dialed = async { while hub.recv_from(&mut [0; 2048]).await.unwrap().1.port() != port {} };
    timeout(PATIENCE, dialed).await.unwrap();
    timeout(SHUTDOWN_MAX, van.shutdown()).await.unwrap();
    UdpSocket::bind(("127.0.0.1", port)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewed_leaf_rejects_a_refused_write_before_its_restart() {
    let (hub, folder) = (TestNode::start(secret(1), "hub", &[]).await, tempfile::tempdir().unwrap());
    let group = GroupChange::default().own("orders,sensors,notes").peers(hub.entry());
    hub.node.set_group("vans", group).await.unwrap();
    let invitation = hub.node.invite_into(&NodeName::new("van").unwrap(), "vans").await.unwrap().to_text();
    let van = builder(FormationSecret::parse(&invitation).unwrap(), "van", folder.path(), &[]);
    let van = van.start().await.unwrap();
    let narrower = GroupChange::default().own("orders").refuse("sensors").force(true).confirm(true);
    hub.node.set_group("vans", narrower).await.unwrap();
    timeout(PATIENCE, van.renewed()).await.unwrap();

    let put = async |name| van.collection(name).unwrap().put("van:1", &json!({})).await;
    let refused = put("sensors").await;
    assert!(matches!(refused, Err(WriteError::Denied(Denial::Invitation { .. }))), "{refused:?}");
    assert_eq!(van.writable_prefixes("sensors"), Some(Vec::new()));
    // The hubs still accept these.
    put("orders").await.unwrap();
    put("notes").await.unwrap();
    van.shutdown().await;
    hub.stop().await;
}
