//! A node that goes back to the released version, and then to the one of today again, keeps all changes.
//!
//! The released version does not know tables that were added later, so it changes documents without their rows there. The
//! documents here are of the kinds for which such tables can exist: large ones, and ones with a long history.

use std::collections::BTreeMap;
use std::path::Path;

use peat_mesh_testing::{Process, content, released_program, reserve_port};
use serde_json::{Value, json};

use crate::api::{Documents, documents, history, send};
use crate::files::{FIFTH, FIRST, FOURTH, SECOND, SIXTH, Stored, THIRD, node};
use crate::stored::{check_deletions, check_documents, check_features, listed};

/// Number of changes of a document with a long history.
const LONG_HISTORY: usize = 500;
/// Documents with a long history. The released version does something different to each of them.
const LONG: [&str; 6] = ["appended", "folded", "deleted", "back", "replaced", "merged"];
/// Documents that were created with a list, text or counter. The released version shows such a write as several changes.
const IN_PARTS: [&str; 4] = ["kinds/text", "kinds/list", "kinds/small", "kinds/count"];
/// Documents that were written after a delete. The released version does not name all fields that came back.
const CAME_BACK: [&str; 2] = ["kinds/gone", "kinds/back"];

/// What the node must have.
struct Model {
    /// The release that has written the first data.
    release: &'static str,
    documents: Documents,
    /// The newest change is first.
    histories: BTreeMap<String, Vec<(Value, Value)>>,
}

impl Model {
    fn put(&mut self, node: &Process, doc: &str, value: Value) {
        let (status, answer) = node.put(doc, &value);
        assert!(matches!(status, 200 | 201), "{doc}: {status} {answer}");
        self.documents.insert(doc.to_owned(), value);
    }

    /// Sends a JSON patch. `change` does the same to the expected content.
    fn patch(&mut self, node: &Process, doc: &str, steps: &Value, change: impl FnOnce(&mut Value)) {
        let path = format!("/documents/{doc}");
        send(node, "PATCH", &path, "application/json-patch+json", steps.to_string().as_bytes());
        change(self.documents.get_mut(doc).unwrap());
    }

    /// Creates a document of each kind.
    fn create(&mut self, node: &Process) {
        self.put(node, "kinds/small", json!({"n": 0, "name": "small", "deep": {"a": 1, "b": [1, 2]}}));
        self.put(node, "kinds/text", json!({"n": 0, "text": {"$text": "some words ".repeat(15_000)}}));
        let items: Vec<_> = (0..12_000).map(|item| json!({"item": item, "price": 5})).collect();
        self.put(node, "kinds/list", json!({"n": 0, "list": items}));
        self.put(node, "kinds/large", json!({"n": 0, "text": "0123456789abcdef".repeat(60_000)}));
        let fields: BTreeMap<_, _> =
            (0..2_000).map(|field| (format!("field-{field}"), json!(field))).collect();
        self.put(node, "kinds/wide", json!({"n": 0, "fields": fields}));
        self.put(node, "kinds/count", json!({"n": 0, "count": {"$counter": 0}}));
        self.put(node, "kinds/gone", json!({"n": 0}));
        for id in LONG {
            let doc = format!("kinds/{id}");
            self.put(node, &doc, json!({"n": 0, "at": 0, "by": "today", "deep": {"at": 0}}));
            self.change_often(node, &doc, LONG_HISTORY);
        }
        send(node, "PUT", "/indexes/kinds/by-n", "application/json", br#"{"fields": ["doc.n"]}"#);
        node.until_answer("/api/v1/indexes/kinds/by-n", |index| index["complete"] == true);
    }

    /// Makes this many changes of a document, which are one commit.
    fn change_often(&mut self, node: &Process, doc: &str, count: usize) {
        let (collection, id) = doc.split_once('/').unwrap();
        let value = self.documents.get_mut(doc).unwrap();
        let before = value["at"].as_u64().unwrap() as usize;
        let patch = |at| json!({"at": at, "deep": {"at": at}});
        let operation = |at| json!({"op": "patch", "collection": collection, "id": id, "patch": patch(at)});
        let operations: Vec<_> = (before + 1..=before + count).map(operation).collect();
        let body = json!({"operations": operations}).to_string();
        send(node, "POST", "/batch", "application/json", body.as_bytes());
        value["at"] = json!(before + count);
        value["deep"]["at"] = json!(before + count);
    }

    /// Writes a text that cannot be compressed much.
    fn fill(&mut self, node: &Process, doc: &str, bytes: usize) {
        let text: String = content(1, bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        let steps = json!([{"op": "add", "path": "/filler", "value": text}]);
        self.patch(node, doc, &steps, |value| value["filler"] = json!(text));
    }

    /// Does everything to documents with a long history after which a copy of their present fields is wrong.
    fn change_long(&mut self, node: &Process) {
        // The store replaces the increments by a new snapshot when there are more than 16, and they are larger than the old snapshot.
        // So the last change leaves no increments.
        self.fill(node, "kinds/folded", 20_000);
        self.change_often(node, "kinds/folded", 34);
        self.fill(node, "kinds/folded", 30_000);
        for id in ["deleted", "back"] {
            send(node, "DELETE", &format!("/documents/kinds/{id}"), "application/json", b"");
            self.documents.remove(&format!("kinds/{id}")).unwrap();
        }
        self.put(node, "kinds/back", json!({"n": 2, "by": "released"}));
        self.put(node, "kinds/replaced", json!({"n": 2, "deep": "no object"}));
        // A client that was offline edits the version before the last 50 changes.
        let (version, _) = history(node, "kinds/merged").swap_remove(50);
        let version = version.as_str().unwrap();
        let (_, mut old) = node.get(&format!("/api/v1/documents/kinds/merged?version={version}"));
        old["document"]["offline"] = json!(true);
        let path = format!("/documents/kinds/merged?based_on={version}");
        send(node, "PUT", &path, "application/json", old["document"].to_string().as_bytes());
        self.documents.get_mut("kinds/merged").unwrap()["offline"] = json!(true);
        self.histories = self.read_histories(node);
    }

    /// Changes a small part of each document.
    fn change(&mut self, node: &Process, round: usize) {
        let kinds = self.documents.keys().filter(|doc| doc.starts_with("kinds/"));
        for doc in kinds.cloned().collect::<Vec<_>>() {
            let steps = json!([{"op": "replace", "path": "/n", "value": round}]);
            self.patch(node, &doc, &steps, |value| value["n"] = json!(round));
        }
        let steps = json!([{"op": "splice", "path": "/text", "at": round, "remove": 1, "insert": "#"}]);
        self.patch(node, "kinds/text", &steps, |value| {
            let mut text = value["text"]["$text"].as_str().unwrap().to_owned();
            text.replace_range(round..=round, "#");
            value["text"] = json!({"$text": text});
        });
        let price = json!([{"op": "replace", "path": format!("/list/{round}/price"), "value": 6}]);
        self.patch(node, "kinds/list", &price, |value| value["list"][round]["price"] = json!(6));
        let field = format!("/fields/field-{round}");
        let steps = json!([{"op": "remove", "path": field}]);
        self.patch(node, "kinds/wide", &steps, |value| {
            value["fields"].as_object_mut().unwrap().remove(&field[8..]).unwrap();
        });
        let steps = json!([{"op": "inc", "path": "/count", "by": round}]);
        self.patch(node, "kinds/count", &steps, |value| {
            let count = value["count"]["$counter"].as_u64().unwrap();
            value["count"] = json!({"$counter": count + round as u64});
        });
        // The document is deleted in one round and created in the next one.
        if self.documents.remove("kinds/gone").is_some() {
            send(node, "DELETE", "/documents/kinds/gone", "application/json", b"");
        } else {
            self.put(node, "kinds/gone", json!({"n": round, "back": true}));
        }
        self.put(node, &format!("new/{round}"), json!({"round": round}));
        // The data of the first release lacks this collection, which keeps no history.
        if self.documents.remove(&format!("positions/truck-{round}")).is_some() {
            send(node, "DELETE", &format!("/documents/positions/truck-{round}"), "application/json", b"");
            self.put(node, "positions/truck-0", json!({"speed": round}));
            self.put(node, &format!("positions/new-{round}"), json!({"speed": round}));
        }
        self.histories = self.read_histories(node);
    }

    fn read_histories(&self, node: &Process) -> BTreeMap<String, Vec<(Value, Value)>> {
        let with_history = ["kinds/", "new/", "notes/", "tracks/"];
        let docs = self.documents.keys().map(String::as_str).chain(["kinds/gone", "kinds/deleted"]);
        docs.filter(|doc| with_history.iter().any(|collection| doc.starts_with(collection)))
            .map(|doc| (doc.to_owned(), history(node, doc)))
            .collect()
    }

    /// Checks that the node has everything, and nothing else.
    fn check(&self, node: &Process) {
        check_documents(node, &self.documents);
        check_deletions(node);
        check_features(node, self.release);
        let found = self.read_histories(node);
        for (doc, wanted) in &self.histories {
            let found = &found[doc];
            let is_same = if IN_PARTS.contains(&doc.as_str()) {
                let (less, more) = if found.len() < wanted.len() { (found, wanted) } else { (wanted, found) };
                less.iter().all(|(version, _)| more.iter().any(|(other, _)| other == version))
            } else if CAME_BACK.contains(&doc.as_str()) {
                found.iter().map(|(version, _)| version).eq(wanted.iter().map(|(version, _)| version))
            } else {
                found == wanted
            };
            assert!(is_same, "{doc}: {found:.1000?}\ninstead of {wanted:.1000?}");
        }
        assert!(found["kinds/deleted"].len() > LONG_HISTORY);
        let round = &self.documents["kinds/small"]["n"];
        let (_, page) = node.get(&format!("/api/v1/documents/kinds?filter=doc.n=={round}&explain=true"));
        let ids = page["documents"].as_array().unwrap().iter().map(|found| found["id"].as_str().unwrap());
        let wanted =
            self.documents.iter().filter(|(doc, value)| doc.starts_with("kinds/") && value["n"] == *round);
        assert!(ids.eq(wanted.map(|(doc, _)| &doc["kinds/".len()..])), "{page:.500}");
        assert_eq!(page["explain"]["index"], "by-n", "{}", page["explain"]);
    }
}

/// Checks that another node, which gets only the changes, computes the same documents.
fn check_with_peer(stored: &Stored, model: &Model, released: &Path) {
    let ports = [reserve_port(), reserve_port()];
    let folder = tempfile::tempdir().unwrap();
    let setup = |setup: peat_mesh_testing::Setup, own: usize, peer: &str| {
        let peers = [format!("{peer}@127.0.0.1:{}", ports[1 - own])];
        setup.set("PEAT_IROH_BIND_PORT", &ports[own].to_string()).peers(&peers)
    };
    let first = setup(stored.node(), 0, "peer").serve();
    let peer = setup(node("peer", folder.path()), 1, "released-0").program(released).serve();
    peer.until("all documents", |peer| documents(peer) == model.documents);
    for doc in model.documents.keys().filter(|doc| doc.starts_with("kinds/")) {
        let version = |node: &Process| node.get(&format!("/api/v1/documents/{doc}")).1["version"].take();
        assert_eq!(version(&peer), version(&first), "{doc}");
    }
}

fn upgrade_go_back_and_upgrade(release: &'static str, end: &str, stop: impl Fn(Process)) {
    let stored = Stored::unpack(release, end);
    let Some(released) = released_program(release) else { return };
    let mut model = Model { release, documents: listed(&stored), histories: BTreeMap::new() };
    let node = stored.node().serve();
    model.create(&node);
    model.change(&node, 1);
    // The other runs go back with commits that only the log has.
    if end == "stopped" {
        assert_eq!(node.http().request("POST", "/api/v1/compact", None).unwrap().0, 200);
    }
    stop(node);

    let node = stored.node().program(&released).serve();
    model.check(&node);
    model.change(&node, 2);
    model.change_long(&node);
    stop(node);

    let node = stored.node().serve();
    model.check(&node);
    model.change(&node, 3);
    model.check(&node);
    stop(node);
    check_with_peer(&stored, &model, &released);
}

#[test]
#[ignore = "extended: needs released programs"]
fn versions_can_alternate_after_each_stop() {
    upgrade_go_back_and_upgrade(FIRST, "stopped", |node| drop(node.stop()));
}

#[test]
#[ignore = "extended: needs released programs"]
fn versions_can_alternate_after_each_kill_9() {
    upgrade_go_back_and_upgrade(FIRST, "crashed", Process::kill);
}

#[test]
#[ignore = "extended: needs released programs"]
fn second_release_can_alternate_after_each_stop() {
    upgrade_go_back_and_upgrade(SECOND, "stopped", |node| drop(node.stop()));
}

#[test]
#[ignore = "extended: needs released programs"]
fn second_release_can_alternate_after_each_kill_9() {
    upgrade_go_back_and_upgrade(SECOND, "crashed", Process::kill);
}

#[test]
#[ignore = "extended: needs released programs"]
fn third_release_can_alternate_after_each_stop() {
    upgrade_go_back_and_upgrade(THIRD, "stopped", |node| drop(node.stop()));
}

#[test]
#[ignore = "extended: needs released programs"]
fn third_release_can_alternate_after_each_kill_9() {
    upgrade_go_back_and_upgrade(THIRD, "crashed", Process::kill);
}

#[test]
#[ignore = "extended: needs released programs"]
fn fourth_release_can_alternate_after_each_stop() {
    upgrade_go_back_and_upgrade(FOURTH, "stopped", |node| drop(node.stop()));
}

#[test]
#[ignore = "extended: needs released programs"]
fn fourth_release_can_alternate_after_each_kill_9() {
    upgrade_go_back_and_upgrade(FOURTH, "crashed", Process::kill);
}

#[test]
#[ignore = "extended: needs released programs"]
fn fifth_release_can_alternate_after_each_stop() {
    upgrade_go_back_and_upgrade(FIFTH, "stopped", |node| drop(node.stop()));
}

#[test]
#[ignore = "extended: needs released programs"]
fn fifth_release_can_alternate_after_each_kill_9() {
    upgrade_go_back_and_upgrade(FIFTH, "crashed", Process::kill);
}

#[test]
#[ignore = "extended: needs released programs"]
fn sixth_release_can_alternate_after_each_stop() {
    upgrade_go_back_and_upgrade(SIXTH, "stopped", |node| drop(node.stop()));
}

#[test]
#[ignore = "extended: needs released programs"]
fn sixth_release_can_alternate_after_each_kill_9() {
    upgrade_go_back_and_upgrade(SIXTH, "crashed", Process::kill);
}
