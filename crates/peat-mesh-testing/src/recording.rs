//! Records the requests of clients and the events of nodes as a history that can be checked. Clients look up how to
//! reach a node for each request, so nodes can restart.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use peat_mesh_history::{Recorder, Summary, check};
use serde_json::{Map, Value};

use crate::{Http, PATIENCE};

/// Time limit of a single wait. Killed nodes must restart and reconnect in this time, even on a slow machine.
const WAIT_MAX: Duration = PATIENCE.saturating_mul(2);

/// Connects to the HTTP server of a node.
pub type Connect = dyn Fn() -> io::Result<Http> + Send + Sync;

/// Most violations that are printed. The file has the whole history.
const SHOWN_MAX: usize = 20;

#[derive(Default)]
struct State {
    /// For each node: the number of its current run, and how to connect to it. `None` while it is down.
    doors: BTreeMap<String, (u64, Option<Arc<Connect>>)>,
    /// For each node: the sequence number of the last change that its follower has read.
    followed: BTreeMap<String, u64>,
    answered: usize,
    /// Number of changes that all followers have read.
    told: usize,
    ended: bool,
}

/// A history that grows while clients and followers run.
#[derive(Default)]
pub struct Recording {
    pub recorder: Recorder,
    state: Mutex<State>,
    changed: Condvar,
}

impl Recording {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let done = change(&mut self.state.lock().unwrap());
        self.changed.notify_all();
        done
    }

    fn wait(&self, what: &str, waits: impl Fn(&State) -> bool) {
        let state = self.state.lock().unwrap();
        let waited = self.changed.wait_timeout_while(state, WAIT_MAX, |state| waits(state)).unwrap().1;
        assert!(!waited.timed_out(), "timeout: {what}");
    }

    /// Waits until a condition on the nodes holds. Checks it again after each change that a follower reads.
    pub fn until(&self, what: &str, holds: impl Fn() -> bool) {
        loop {
            let told = self.state.lock().unwrap().told;
            if holds() {
                return;
            }
            self.wait(what, |state| state.told == told);
        }
    }

    /// Records that the node runs, and how to connect to it.
    pub fn opens(&self, node: &str, connect: impl Fn() -> io::Result<Http> + Send + Sync + 'static) {
        self.recorder.remark(&format!("{node} runs"));
        self.change(|state| {
            let door = state.doors.entry(node.to_owned()).or_default();
            *door = (door.0 + 1, Some(Arc::new(connect)));
        });
    }

    /// Records that the node is about to be killed.
    pub fn closes(&self, node: &str) {
        self.recorder.remark(&format!("{node} is killed"));
        self.change(|state| state.doors.entry(node.to_owned()).or_default().1 = None);
    }

    fn door(&self, node: &str) -> Option<(u64, Arc<Connect>)> {
        let (run, connect) = self.state.lock().unwrap().doors.get(node).cloned()?;
        Some((run, connect?))
    }

    /// Returns the number of finished requests, including failed ones.
    pub fn answered(&self) -> usize {
        self.state.lock().unwrap().answered
    }

    /// Waits until enough requests have finished. Checks this after each request and when a client is dropped.
    pub fn until_answered(&self, is_enough: impl Fn(usize) -> bool) {
        self.wait("enough finished requests", |state| !is_enough(state.answered));
    }

    pub fn client(self: &Arc<Self>, name: &str) -> Client {
        Client { name: name.to_owned(), recording: Arc::clone(self), open: BTreeMap::new() }
    }

    /// Follows the changes of a node from the first one on, also after restarts. Reads each document that changed on
    /// another node, so that the history has the content of many versions.
    pub fn follow(self: &Arc<Self>, node: &str) -> JoinHandle<()> {
        let (recording, node) = (Arc::clone(self), node.to_owned());
        thread::spawn(move || {
            let mut reader = recording.client("reader");
            let mut seen = 0;
            loop {
                // Runs up to `seen` have ended: connecting to them has failed.
                let next = recording.door(&node).filter(|(run, _)| *run > seen);
                let Some((run, connect)) = next else {
                    let state = recording.state.lock().unwrap();
                    let waits = |state: &mut State| {
                        let is_new = |(run, door): &(u64, Option<_>)| *run > seen && door.is_some();
                        !state.ended && !state.doors.get(&node).is_some_and(is_new)
                    };
                    if recording.changed.wait_while(state, waits).unwrap().ended {
                        return;
                    }
                    continue;
                };
                match connect() {
                    Ok(mut http) => _ = recording.read_events(&node, &mut http, &mut reader),
                    Err(_) => seen = run,
                }
            }
        })
    }

    fn read_events(&self, node: &str, http: &mut Http, reader: &mut Client) -> io::Result<()> {
        let mut at = self.change(|state| *state.followed.entry(node.to_owned()).or_default());
        let stream = self.recorder.stream(node, Some(at));
        http.send_head("GET", &format!("/api/v1/events?since={at}"), "")?;
        let (status, _) = http.answer_head()?;
        if status != 200 {
            return Err(io::Error::other(status.to_string()));
        }
        let mut kind = String::new();
        loop {
            let line = http.line()?;
            if line.is_empty() {
                kind.clear();
            }
            if let Some(name) = line.strip_prefix("event: ") {
                name.clone_into(&mut kind);
            }
            let Some(data) = line.strip_prefix("data: ") else { continue };
            let data: Value = serde_json::from_str(data)?;
            let text = |key: &str| data[key].as_str().unwrap_or_default();
            if kind == "resync" {
                at = data["since"].as_u64().unwrap();
                self.recorder.resync(stream, at);
            }
            // Only events without a name are changes of documents.
            if !kind.is_empty() {
                continue;
            }
            let doc = format!("{}/{}", text("collection"), text("id"));
            at = data["seq"].as_u64().unwrap();
            self.recorder.event(stream, at, &doc, text("action"), text("version"));
            self.change(|state| {
                state.followed.insert(node.to_owned(), at);
                state.told += 1;
            });
            if text("origin") != "local" {
                reader.get(node, &doc);
            }
        }
    }

    /// Waits until the follower of the node has read all changes that the node has now.
    pub fn until_followed(&self, node: &str) {
        let (_, connect) = self.door(node).unwrap();
        let mut http = connect().unwrap();
        http.send_head("GET", "/api/v1/events", "").unwrap();
        http.answer_head().unwrap();
        let last: u64 = loop {
            if let Some(id) = http.line().unwrap().strip_prefix("id:") {
                break id.rsplit_once('-').unwrap().1.trim().parse().unwrap();
            }
        };
        let is_behind = |state: &State| state.followed.get(node).is_none_or(|at| *at < last);
        self.wait(&format!("all {last} changes of {node} read"), is_behind);
    }

    /// Reads each document at each node for the last time. The caller makes sure that no node changes any more.
    pub fn read_all(self: &Arc<Self>, nodes: &[&str], docs: &[String]) {
        self.recorder.quiet();
        let mut reader = self.client("last reader");
        for node in nodes {
            for doc in docs {
                assert!(reader.get(node, doc).is_some(), "no answer from {node}");
            }
        }
    }

    /// Ends the followers. Each returns when its node is gone.
    pub fn end(&self) {
        self.change(|state| state.ended = true);
    }

    /// Checks the history against the consistency model. Writes it to a file if it violates the model.
    #[track_caller]
    pub fn check(&self, seed: u64) -> Summary {
        let history = self.recorder.history();
        check(&history).unwrap_or_else(|violations| {
            let file = std::env::temp_dir().join(format!("peat-mesh-history-{seed}.jsonl"));
            std::fs::write(&file, history.to_string()).unwrap();
            let shown: Vec<String> =
                violations.iter().take(SHOWN_MAX).map(|violation| violation.to_string()).collect();
            panic!(
                "SEED={seed}: {} violations of docs/consistency.md; the history is in {}, look at it with\n\
                 target/debug/sim check {}\n{}",
                violations.len(),
                file.display(),
                file.display(),
                shown.join("\n"),
            )
        })
    }
}

enum Asked {
    Answered(u16, Value),
    /// The request was not sent. The text is the reason.
    NotSent(String),
    Unanswered(String),
}

/// A client that can send requests to all nodes.
pub struct Client {
    name: String,
    recording: Arc<Recording>,
    /// Open connections by node, with the number of the run to which each leads.
    open: BTreeMap<String, (u64, Http)>,
}

impl Drop for Client {
    fn drop(&mut self) {
        // After taking the lock, no thread is between checking its condition and waiting for a notification.
        drop(self.recording.state.lock());
        self.recording.changed.notify_all();
    }
}

impl Client {
    /// Returns whether the node is recorded as running.
    pub fn reaches(&self, node: &str) -> bool {
        self.recording.door(node).is_some()
    }

    fn ask(&mut self, node: &str, method: &str, doc: &str, body: Option<&Value>) -> Asked {
        let Some((run, connect)) = self.recording.door(node) else {
            return Asked::NotSent("the node is down".to_owned());
        };
        let kept = self.open.remove(node).filter(|(of, _)| *of == run);
        let mut http = match kept.map_or_else(|| connect(), |(_, http)| Ok(http)) {
            Ok(http) => http,
            Err(error) => return Asked::NotSent(error.to_string()),
        };
        let answer = http.request(method, &format!("/api/v1/documents/{doc}"), body);
        self.recording.change(|state| state.answered += 1);
        match answer {
            Ok((status, value)) => {
                self.open.insert(node.to_owned(), (run, http));
                Asked::Answered(status, value)
            }
            Err(error) => Asked::Unanswered(error.to_string()),
        }
    }

    /// Writes a document. Returns whether the write was acknowledged.
    pub fn put(&mut self, node: &str, doc: &str, value: Map<String, Value>) -> bool {
        let body = Value::Object(value.clone());
        let op = self.recording.recorder.put(&self.name, node, doc, value);
        let asked = self.ask(node, "PUT", doc, Some(&body));
        self.written(op, asked)
    }

    /// Deletes a document. Returns whether the write was acknowledged.
    pub fn delete(&mut self, node: &str, doc: &str) -> bool {
        let op = self.recording.recorder.delete(&self.name, node, doc);
        let asked = self.ask(node, "DELETE", doc, None);
        self.written(op, asked)
    }

    fn written(&self, op: u64, asked: Asked) -> bool {
        let recorder = &self.recording.recorder;
        match asked {
            Asked::Answered(200..300, answer) => {
                recorder.done(op, answer["version"].as_str().map(str::to_owned), None);
                return true;
            }
            Asked::Answered(status @ 400..500, answer) => recorder.fail(op, &format!("{status} {answer}")),
            Asked::Answered(status, answer) => recorder.unknown(op, &format!("{status} {answer}"), None),
            Asked::NotSent(reason) => recorder.fail(op, &reason),
            Asked::Unanswered(reason) => recorder.unknown(op, &reason, None),
        }
        false
    }

    /// Reads a document. Returns `Some(None)` if the document does not exist, and `None` if the request failed.
    pub fn get(&mut self, node: &str, doc: &str) -> Option<Option<Map<String, Value>>> {
        let op = self.recording.recorder.get(&self.name, node, doc);
        let found = match self.ask(node, "GET", doc, None) {
            Asked::Answered(200, mut answer) => {
                let version = answer["version"].as_str().unwrap().to_owned();
                Some((version, serde_json::from_value(answer["document"].take()).unwrap()))
            }
            Asked::Answered(404, _) => None,
            Asked::Answered(status, answer) => {
                self.recording.recorder.fail(op, &format!("{status} {answer}"));
                return None;
            }
            Asked::NotSent(reason) | Asked::Unanswered(reason) => {
                self.recording.recorder.fail(op, &reason);
                return None;
            }
        };
        self.recording.recorder.read(op, found.clone());
        Some(found.map(|(_, document)| document))
    }
}
