//! Follows a live query, also across restarts of its node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use peat_mesh_testing::Http;
use serde_json::Value;

use super::mesh::encoded;

/// The result of a live query, as a client computes it from the events.
pub struct Live {
    path: String,
    stream: Http,
    /// The position after the last event.
    id: String,
    event: String,
    pub documents: BTreeMap<String, Value>,
}

impl Live {
    pub fn open(address: SocketAddr, collection: &str, filter: &str) -> Self {
        let path = format!("/api/v1/events?collection={collection}&snapshot=true&filter={}", encoded(filter));
        let stream = Self::connect(address, &path, "");
        Self { path, stream, id: String::new(), event: String::new(), documents: BTreeMap::new() }
    }

    fn connect(address: SocketAddr, path: &str, lines: &str) -> Http {
        let mut http = Http::connect(address).unwrap();
        http.send_head("GET", path, lines).unwrap();
        assert_eq!(http.answer_head().unwrap().0, 200);
        http
    }

    /// Reads the events that are left after the node has ended.
    pub fn finish(&mut self) {
        while self.read() {}
    }

    /// Continues at the restarted node.
    pub fn resume(&mut self, address: SocketAddr) {
        self.stream = Self::connect(address, &self.path, &format!("last-event-id: {}\r\n", self.id));
    }

    /// Reads events until a document has this content.
    pub fn until(&mut self, id: &str, document: &Value) {
        while self.documents.get(id) != Some(document) {
            assert!(self.read(), "the stream ended before {id} = {document}");
        }
    }

    /// Reads a line. Returns false at the end of the stream.
    fn read(&mut self) -> bool {
        let Ok(line) = self.stream.line() else { return false };
        if line.is_empty() {
            self.event.clear();
        } else if let Some(id) = line.strip_prefix("id: ") {
            id.clone_into(&mut self.id);
        } else if let Some(event) = line.strip_prefix("event: ") {
            event.clone_into(&mut self.event);
        } else if let Some(data) = line.strip_prefix("data: ") {
            let mut data: Value = serde_json::from_str(data).unwrap();
            println!("  live: {data}");
            let id = data["id"].as_str().unwrap_or_default().to_owned();
            match data["action"].as_str().unwrap() {
                "enter" | "update" => _ = self.documents.insert(id, data["document"].take()),
                "leave" => _ = self.documents.remove(&id),
                "reset" => self.documents.clear(),
                action => assert_eq!((action, &*self.event), ("live", "live")),
            }
        }
        true
    }
}
