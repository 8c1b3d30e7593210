//! Two nodes in one process that find each other and merge edits that were made at the same time.
//!
//!     cargo run --example two_nodes

use std::time::Duration;

use peat_mesh::{FormationSecret, Node};
use serde_json::{Value, json};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = std::env::temp_dir().join(format!("two-nodes-{}", std::process::id()));
    let secret = FormationSecret::generate();
    let loopback = [127, 0, 0, 1].into();
    let alice =
        Node::builder("alice", secret.clone()).data_dir(folder.join("alice")).bind(loopback).discovery([]);
    let alice = alice.start().await?;
    let bob = Node::builder("bob", secret).data_dir(folder.join("bob")).bind(loopback).discovery([]);
    let bob = bob.peers(&format!("alice@{}", alice.addresses()[0])).start().await?;

    // While Bob is offline, both create the same document with different fields. No edit is lost.
    bob.set_online(false);
    alice.collection("trucks")?.put("7", &json!({ "driver": "Ann" })).await?;
    bob.collection("trucks")?.put("7", &json!({ "cargo": "water" })).await?;
    bob.set_online(true);

    // Without a connected peer, a node counts as in sync.
    bob.wait_for_peer().await?;
    bob.wait_in_sync(Duration::from_secs(10)).await?;
    for node in [&alice, &bob] {
        let truck = node.collection::<Value>("trucks")?.get("7").await?;
        println!("{}: {}", node.name(), truck.ok_or("the document is missing")?.into_value());
    }
    alice.shutdown().await;
    bob.shutdown().await;
    std::fs::remove_dir_all(folder)?;
    Ok(())
}
