//! Reads everything that a node has of its documents.

use std::collections::BTreeMap;

use peat_mesh_testing::{Answer, Process};
use serde_json::Value;

/// Documents by `collection/id`.
pub type Documents = BTreeMap<String, Value>;

/// Returns the content of every document.
pub fn documents(node: &Process) -> Documents {
    let (status, answer) = node.get("/api/v1/documents");
    assert_eq!(status, 200, "{answer}");
    let mut all = Documents::new();
    for collection in answer["collections"].as_array().unwrap() {
        let name = collection["collection"].as_str().unwrap();
        all.extend(node.collection(name).into_iter().map(|(id, value)| (format!("{name}/{id}"), value)));
    }
    all
}

/// Returns the changes of a document, the newest first, each as its version and the changed fields.
pub fn history(node: &Process, doc: &str) -> Vec<(Value, Value)> {
    let (mut changes, mut before) = (Vec::new(), String::new());
    loop {
        let (status, page) = node.get(&format!("/api/v1/documents/{doc}/history?limit=100{before}"));
        assert_eq!(status, 200, "{doc}: {page}");
        let new = page["changes"].as_array().unwrap().iter();
        changes.extend(new.map(|change| (change["version"].clone(), change["fields"].clone())));
        match page["next"].as_str() {
            Some(next) => before = format!("&before={next}"),
            None => return changes,
        }
    }
}

/// Sends a request with a JSON body, and checks that it succeeds.
pub fn send(node: &Process, method: &str, path: &str, kind: &str, body: &[u8]) -> Answer {
    let line = format!("content-type: {kind}\r\n");
    let answer = node.http().exchange(method, &format!("/api/v1{path}"), &line, body).unwrap();
    let text = String::from_utf8_lossy(&answer.body);
    assert!((200..300).contains(&answer.status), "{method} {path}: {} {text}", answer.status);
    answer
}

/// Stores a file and returns its hash.
pub fn add_file(node: &Process, bytes: &[u8]) -> String {
    let answer = send(node, "POST", "/blobs", "application/octet-stream", bytes).json();
    answer["hash"].as_str().unwrap().to_owned()
}

/// Returns a file, which the node fetches if only a peer has it.
pub fn file(node: &Process, hash: &str) -> Vec<u8> {
    send(node, "GET", &format!("/blobs/{hash}"), "application/json", b"").body
}

/// Returns the first difference between an earlier answer and one of today. New fields are no difference, and neither is the name of
/// a node that this one has not seen since its start.
pub fn difference(earlier: &Value, today: &Value) -> Option<String> {
    let within = |place: String, inner: Option<String>| inner.map(|inner| format!("{place}{inner}"));
    match (earlier, today) {
        (Value::Object(earlier), Value::Object(today)) => earlier.iter().find_map(|(key, value)| {
            if key == "node" && today[key].is_null() {
                return None;
            }
            within(format!(".{key}"), difference(value, today.get(key).unwrap_or(&Value::Null)))
        }),
        (Value::Array(earlier), Value::Array(today)) if earlier.len() == today.len() => {
            let mut pairs = earlier.iter().zip(today).enumerate();
            pairs.find_map(|(at, (earlier, today))| within(format!("[{at}]"), difference(earlier, today)))
        }
        _ if earlier == today => None,
        _ => Some(format!(": {earlier} was answered, and now {today}")),
    }
}
