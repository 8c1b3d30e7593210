//! Records a history from several threads.

use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::{Map, Value};

use super::{Answer, Event, History, Invoke, Record, Request};

/// Records a [`History`]. Call it before sending a request, and after reading the response.
#[derive(Debug, Default)]
pub struct Recorder {
    growing: Mutex<Growing>,
}

#[derive(Debug, Default)]
struct Growing {
    records: Vec<Record>,
    given_out: u64,
}

impl Growing {
    fn number(&mut self) -> u64 {
        self.given_out += 1;
        self.given_out
    }
}

impl Recorder {
    /// Creates a recorder without records.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn growing(&self) -> MutexGuard<'_, Growing> {
        self.growing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, record: Record) {
        self.growing().records.push(record);
    }

    fn invoke(&self, client: &str, node: &str, doc: &str, request: Request) -> u64 {
        let mut growing = self.growing();
        let op = growing.number();
        let (client, node, doc) = (client.to_owned(), node.to_owned(), doc.to_owned());
        growing.records.push(Record::Invoke(Invoke { op, client, node, doc, request }));
        op
    }

    /// Records a put. Returns the number of the request.
    pub fn put(&self, client: &str, node: &str, doc: &str, value: Map<String, Value>) -> u64 {
        self.invoke(client, node, doc, Request::Put { value })
    }

    /// Records a delete. Returns the number of the request.
    pub fn delete(&self, client: &str, node: &str, doc: &str) -> u64 {
        self.invoke(client, node, doc, Request::Delete)
    }

    /// Records a read. Returns the number of the request.
    pub fn get(&self, client: &str, node: &str, doc: &str) -> u64 {
        self.invoke(client, node, doc, Request::Get)
    }

    /// Records the success of a put or delete. `over` is the replaced document, if known.
    pub fn done(&self, op: u64, version: Option<String>, over: Option<Map<String, Value>>) {
        self.note(Record::Ok(Answer { op, version, over, ..Answer::default() }));
    }

    /// Records the response to a read: version and document, or `None` if it does not exist.
    pub fn read(&self, op: u64, found: Option<(String, Map<String, Value>)>) {
        let (version, value) = found.unzip();
        self.note(Record::Ok(Answer { op, version, value, ..Answer::default() }));
    }

    /// Records that a request failed without effect.
    pub fn fail(&self, op: u64, why: &str) {
        self.note(Record::Fail { op, why: why.to_owned() });
    }

    /// Records an unknown outcome, for example after a timeout.
    pub fn unknown(&self, op: u64, why: &str, over: Option<Map<String, Value>>) {
        self.note(Record::Unknown { op, why: why.to_owned(), over });
    }

    /// Records the start of a change stream. Returns the number of the stream.
    pub fn stream(&self, node: &str, since: Option<u64>) -> u64 {
        let mut growing = self.growing();
        let stream = growing.number();
        growing.records.push(Record::Stream { stream, node: node.to_owned(), since });
        stream
    }

    /// Records a change that a client received.
    pub fn event(&self, stream: u64, seq: u64, doc: &str, action: &str, version: &str) {
        let (doc, action, version) = (doc.to_owned(), action.to_owned(), version.to_owned());
        self.note(Record::Event(Event { stream, seq, doc, action, version }));
    }

    /// Records that a stream restarts after `since`, and may skip replaced changes.
    pub fn resync(&self, stream: u64, since: u64) {
        self.note(Record::Resync { stream, since });
    }

    /// Records that the disk of a node was replaced.
    pub fn lost(&self, node: &str) {
        self.note(Record::Lost { node: node.to_owned() });
    }

    /// Records a note for readers of the history.
    pub fn remark(&self, text: &str) {
        self.note(Record::Remark { text: text.to_owned() });
    }

    /// Records that all nodes are idle, so that reads must return the final state.
    pub fn quiet(&self) {
        self.note(Record::Quiet);
    }

    /// Returns a copy of the history so far.
    #[must_use]
    pub fn history(&self) -> History {
        History { records: self.growing().records.clone() }
    }
}
