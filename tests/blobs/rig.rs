//! Helpers for the tests of blobs.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use iroh_blobs::Hash;
use peat_mesh_testing::{Answer, Http, Process};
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

pub fn metric(node: &Process, name: &str) -> u64 {
    let answer = node.http().exchange("GET", "/metrics", "", b"").unwrap();
    let text = String::from_utf8(answer.body).unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).parse::<f64>().unwrap() as u64
}

/// A resumable upload, by its id.
pub struct Resumable(pub String);

impl Resumable {
    const LINES: &str = "tus-resumable: 1.0.0\r\ncontent-type: application/offset+octet-stream\r\n";

    pub fn ask_for(node: &Process, size: usize) -> Answer {
        node.http()
            .exchange("POST", "/api/v1/uploads", &format!("{}upload-length: {size}\r\n", Self::LINES), b"")
            .unwrap()
    }

    /// Starts an upload, and sends its first bytes.
    pub fn start(node: &Process, size: usize, first: &[u8]) -> Self {
        let upload = Self(Self::ask_for(node, size).json()["id"].as_str().unwrap().to_owned());
        assert_eq!(upload.append(node, 0, first).status, 204);
        upload
    }

    /// Sends the head of a request for `length` bytes.
    pub fn open(&self, node: &Process, offset: usize, length: usize) -> Http {
        let lines = format!("{}upload-offset: {offset}\r\ncontent-length: {length}\r\n", Self::LINES);
        let mut http = node.http();
        http.send_head("PATCH", &format!("/api/v1/uploads/{}", self.0), &lines).unwrap();
        http
    }

    pub fn append(&self, node: &Process, offset: usize, bytes: &[u8]) -> Answer {
        let mut http = self.open(node, offset, bytes.len());
        // After a refusal, the node stops reading.
        let _ = http.send(bytes);
        http.answer("PATCH").unwrap()
    }

    /// Returns `None` if the node has removed the upload.
    pub fn offset(&self, node: &Process) -> Option<u64> {
        node.get(&format!("/api/v1/uploads/{}", self.0)).1["offset"].as_u64()
    }

    /// Dates back the last byte, in the data folder of a stopped node.
    pub fn age(&self, data: &Path, minutes: u64) {
        let part = fs::File::open(data.join("blobs/uploads").join(&self.0)).unwrap();
        part.set_modified(SystemTime::now() - Duration::from_secs(minutes * 60)).unwrap();
    }
}

/// Returns the names of the files in a folder.
pub fn files(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect()
}
