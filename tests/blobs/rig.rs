//! Helpers for the tests of blobs.

use std::fs;
use std::path::Path;

use iroh_blobs::Hash;
use peat_mesh_testing::{Answer, Process};
use serde_json::Value;

pub use peat_mesh_testing::content;

/// Returns the expected hash of this content.
pub fn hash(content: &[u8]) -> String {
    Hash::new(content).to_hex()
}

pub fn ask(node: &Process, method: &str, path: &str, lines: &str) -> Answer {
    node.http().exchange(method, &format!("/api/v1/blobs{path}"), lines, b"").unwrap()
}

pub fn get(node: &Process, hash: &str) -> Answer {
    ask(node, "GET", &format!("/{hash}"), "")
}

pub fn send(node: &Process, content: &[u8]) -> Answer {
    node.http().exchange("POST", "/api/v1/blobs", "", content).unwrap()
}

/// Uploads a new blob, and returns its hash.
pub fn add(node: &Process, content: &[u8]) -> String {
    let answer = send(node, content);
    assert_eq!(answer.status, 201, "{answer:?}");
    let hash = hash(content);
    assert_eq!(answer.json(), serde_json::json!({"hash": hash, "size": content.len()}));
    hash
}

pub fn status(node: &Process, hash: &str) -> Value {
    let answer = ask(node, "GET", &format!("/{hash}/status"), "");
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.json()
}

pub fn state(node: &Process, hash: &str) -> String {
    status(node, hash)["state"].as_str().unwrap().to_owned()
}

/// Returns the names of the files in a folder.
pub fn files(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect()
}
