//! Requests and commands that several tests send.

use std::collections::BTreeMap;

use peat_mesh_testing::{Answer, Process, Setup};
use serde_json::{Value, json};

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

pub fn put(node: &Process, doc: &str, value: &Value) {
    let (status, answer) = node.put(doc, value);
    assert!(matches!(status, 200 | 201), "{}: {doc}: {status} {answer}", node.name);
}

/// Runs a command of the program of a running node for this node. Returns its output.
pub fn command(setup: &Setup, running: &Process, words: &str) -> String {
    let words: Vec<&str> = words.split(' ').collect();
    let port = running.broker().port().to_string();
    let ended = setup.clone().set("PEAT_BROKER_PORT", &port).arguments(&words).run();
    assert!(ended.status.success(), "{words:?}: {}", ended.all());
    ended.out
}

#[track_caller]
pub fn until_in_sync(node: &Process) {
    let (status, sync) = node.get("/api/v1/sync?wait_ms=25000");
    assert_eq!(status, 200, "{}: {sync}", node.name);
}

/// Returns the number of expiries in a stream of events, and its last event.
pub fn count_expiries(hub: &Process, query: &str, is_last: impl Fn(&Value) -> bool) -> (usize, Value) {
    let (mut stream, mut count) = (hub.http(), 0);
    stream.send_head("GET", &format!("/api/v1/events?{query}"), "").unwrap();
    assert_eq!(stream.answer_head().unwrap().0, 200);
    loop {
        let event: Value =
            serde_json::from_str(stream.line().unwrap().strip_prefix("data:").unwrap_or("0")).unwrap();
        count += usize::from(event["expired"] == true);
        if is_last(&event) {
            return (count, event);
        }
    }
}

/// Returns whether a device of the fleet view needs attention for this reason.
pub fn needs_attention(device: &Value, reason: &str) -> bool {
    device["attention"].as_array().is_some_and(|reasons| reasons.contains(&json!(reason)))
}

/// A client with a token.
pub struct Client(pub String);

impl Client {
    pub fn new(node: &Process, name: &str, rights: &str) -> Self {
        let token = json!({"name": name, "rights": rights}).to_string();
        let created = send(node, "POST", "/tokens", "application/json", token.as_bytes());
        Self::with_token(created.json()["token"].as_str().unwrap())
    }

    pub fn with_token(token: &str) -> Self {
        Self(format!("authorization: Bearer {}\r\ncontent-type: application/json\r\n", token.trim()))
    }

    /// Returns the status and the body of a response, and whether the client can try again.
    pub fn send(&self, node: &Process, method: &str, path: &str, body: &str) -> (u16, Value, bool) {
        let path = format!("/api/v1/documents/{path}");
        let answer = node.http().exchange(method, &path, &self.0, body.as_bytes()).unwrap();
        (answer.status, answer.json(), answer.headers.contains_key("retry-after"))
    }
}
