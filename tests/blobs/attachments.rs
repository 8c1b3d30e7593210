//! Blobs that documents reference: when a node fetches them, how long it keeps them, and when it deletes them.

mod acks;
mod between;
mod devices;
mod failures;
mod far_copies;
mod keeping;
mod leaf_space;
mod leaves;
mod many;
mod near_copies;
mod races;
mod replicas;
mod risks;
mod second_hub;
mod unclaimed;
mod versions;

use peat_mesh_testing::{Process, Setup, until};
use serde_json::{Value, json};

use crate::rig::{state, status};

/// Sets a grace period of 1 second.
fn forgetful(setup: &Setup) -> Setup {
    setup.clone().set("PEAT_BLOB_GRACE_SECS", "1")
}

/// Returns a document that references these blobs, in a nested list.
fn naming(hashes: &[&str]) -> Value {
    let attachment = |hash: &&str| json!({"$blob": hash, "size": 3, "name": "map.bin", "type": "x/y"});
    json!({"title": "a map", "parts": [{"files": hashes.iter().map(attachment).collect::<Vec<_>>()}]})
}

/// Makes a collection keep no earlier versions, which would keep their blobs.
fn without_history(node: &Process, collection: &str) {
    let path = format!("/api/v1/collections/{collection}");
    assert!(node.http().request("PUT", &path, Some(&json!({"history": "latest"}))).unwrap().0 < 300);
}

fn has(node: &Process, hash: &str) -> bool {
    state(node, hash) == "complete"
}

#[track_caller]
fn until_here(node: &Process, hash: &str) {
    until("the blob is here", || has(node, hash));
}

fn delete(node: &Process, doc: &str) {
    let path = format!("/api/v1/documents/{doc}");
    assert_eq!(node.http().request("DELETE", &path, None).unwrap().0, 204, "{doc}");
}

fn references(node: &Process, hash: &str) -> u64 {
    status(node, hash)["references"].as_u64().unwrap()
}
