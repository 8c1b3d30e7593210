//! Writes that take long, prepared beside the writer.

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;
use crate::document::Patch;
use crate::store::MemoryStore;

struct Rig {
    store: MemoryStore,
    writer: DocumentWriter,
}

impl Rig {
    fn new() -> Self {
        let store = MemoryStore::default();
        let writer = DocumentWriter::new(&store, [1; 16]).unwrap().deferring();
        Self { store, writer }
    }

    fn run(&mut self, requests: Vec<WriteRequest>) -> Vec<WriteOutcome> {
        self.writer.run(&self.store, requests, 0)
    }

    /// Prepares and commits all requests that the last run has deferred.
    fn finish(&mut self) -> Vec<WriteOutcome> {
        let deferred = self.writer.take_deferred();
        let mut writes = self.writer.begin_deferred(deferred, false);
        loop {
            match self.writer.commit_prepared(&self.store, writes.prepare(&self.store, 0)) {
                Ok(outcomes) => return outcomes,
                Err(again) => writes = *again,
            }
        }
    }

    fn write(&mut self, request: WriteRequest) -> WriteOutcome {
        let outcome = self.run(vec![request]).remove(0);
        if is_deferred(&outcome) { self.finish().remove(0) } else { outcome }
    }

    fn get(&self, id: &str) -> Option<Value> {
        let document = self.store.document(&doc(id)).unwrap()?;
        Some(serde_json::from_str(&document.json).unwrap())
    }
}

fn doc(id: &str) -> DocId {
    DocId::new("c", id).unwrap()
}

fn request(id: &str, work: WriteOp) -> WriteRequest {
    WriteRequest { doc: doc(id), work, source: Source::Client }
}

fn put(id: &str, value: &Value) -> WriteRequest {
    request(id, WriteOp::Put(value.as_object().unwrap().clone()))
}

fn put_text(id: &str, value: &Value) -> WriteRequest {
    request(id, WriteOp::PutText(Bytes::from(value.to_string())))
}

fn patch(id: &str, patch: Value) -> WriteRequest {
    request(id, WriteOp::Patch(Patch::merge(patch.to_string().as_bytes()).unwrap()))
}

fn is_deferred(outcome: &WriteOutcome) -> bool {
    matches!(outcome.result, Err(WriteError::Deferred { .. }))
}

/// A document that takes long to load, because it has many changed list items.
fn list(count: usize, factor: usize) -> Value {
    json!({ "items": (0..count).map(|n| json!({ "n": n, "price": n * factor })).collect::<Vec<_>>() })
}

#[test]
fn other_documents_are_written_while_a_large_one_is_prepared() {
    let mut rig = Rig::new();
    let outcomes = rig.run(vec![put_text("large", &list(10, 1)), put("small", &json!({ "n": 1 }))]);
    assert!(is_deferred(&outcomes[0]) && outcomes[1].result.is_ok(), "{outcomes:?}");
    let deferred = rig.writer.take_deferred();
    let prepared = rig.writer.begin_deferred(deferred, false).prepare(&rig.store, 0);
    assert!(rig.run(vec![put("small", &json!({ "n": 2 }))])[0].result.is_ok());
    assert_eq!(rig.get("large"), None);
    let outcomes = rig.writer.commit_prepared(&rig.store, prepared).unwrap();
    assert_eq!(outcomes[0].result.as_ref().unwrap().seq, Some(3));
    assert_eq!(rig.get("large"), Some(list(10, 1)));
    // The store checks the order of all numbers.
    assert!(rig.run(vec![put("small", &json!({ "n": 3 }))])[0].result.is_ok());
}

#[test]
fn later_writes_of_a_deferred_document_wait_for_it() {
    let mut rig = Rig::new();
    let outcomes = rig.run(vec![put_text("a", &json!({ "x": 1, "y": 1 })), patch("a", json!({ "x": 2 }))]);
    assert!(outcomes.iter().all(is_deferred), "{outcomes:?}");
    let first = rig.writer.take_deferred();
    assert!(rig.run(vec![patch("a", json!({ "y": 2 }))]).iter().all(is_deferred));
    let last = rig.writer.take_deferred();
    let writes = rig.writer.begin_deferred([first, last].concat(), false).prepare(&rig.store, 0);
    let outcomes = rig.writer.commit_prepared(&rig.store, writes).unwrap();
    assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()), "{outcomes:?}");
    assert_eq!(rig.get("a"), Some(json!({ "x": 2, "y": 2 })));
    assert!(rig.run(vec![patch("a", json!({ "x": 3 }))])[0].result.is_ok(), "nothing is held any more");
}

#[test]
fn stored_documents_that_take_long_to_load_are_deferred() {
    let mut rig = Rig::new();
    rig.run(vec![put_text("a", &list(20_000, 1))]);
    assert!(rig.finish()[0].result.is_ok());
    for factor in 2..4 {
        assert!(rig.run(vec![patch("a", json!({ "factor": factor }))]).iter().all(is_deferred));
        assert!(rig.finish()[0].result.is_ok());
        assert_eq!(rig.get("a").unwrap()["factor"], factor);
    }
}

#[test]
fn a_group_with_a_large_document_is_deferred_as_a_whole() {
    let mut rig = Rig::new();
    let group = vec![put("a", &json!({ "n": 1 })), put_text("b", &json!({ "n": 1 }))];
    let outcomes = rig.writer.run_group(&rig.store, group, 0, true);
    assert!(outcomes.iter().all(is_deferred), "{outcomes:?}");
    assert_eq!(rig.get("a"), None);
    let mut deferred = rig.writer.take_deferred();
    deferred.push(patch("missing", json!({})));
    let prepared = rig.writer.begin_deferred(deferred, true).prepare(&rig.store, 0);
    let outcomes = rig.writer.commit_prepared(&rig.store, prepared).unwrap();
    assert!(matches!(outcomes[0].result, Err(WriteError::Group { failed: 2 })), "{outcomes:?}");
    assert_eq!((rig.get("a"), rig.get("b")), (None, None));
    assert!(rig.run(vec![put("a", &json!({ "n": 2 }))])[0].result.is_ok());
}

#[test]
fn writes_are_prepared_again_after_a_new_index() {
    let mut rig = Rig::new();
    rig.run(vec![put_text("a", &json!({ "n": 1 }))]);
    let deferred = rig.writer.take_deferred();
    let prepared = rig.writer.begin_deferred(deferred, false).prepare(&rig.store, 0);
    let definition =
        crate::query::definition::Definition::new("c", "by_n", &json!({ "fields": ["doc.n"] })).unwrap();
    let address = crate::query::definition::Definition::address("c", "by_n").unwrap();
    let define =
        WriteRequest { doc: address, work: WriteOp::Put(definition.to_document()), source: Source::Client };
    assert!(rig.run(vec![define])[0].result.is_ok());
    let again = rig.writer.commit_prepared(&rig.store, prepared).expect_err("the keys are missing");
    let outcomes = rig.writer.commit_prepared(&rig.store, again.prepare(&rig.store, 0)).unwrap();
    assert!(outcomes[0].result.is_ok());
    while rig.writer.build_indexes(&rig.store).unwrap() {}
    rig.writer.indexes.check(&rig.store).unwrap();
}

#[test]
fn a_patch_cannot_make_a_document_too_large() {
    let mut rig = Rig::new();
    let half = "x".repeat(limits::DOCUMENT_JSON_BYTES_MAX / 2);
    for (field, works) in [("a", true), ("b", false), ("c", false)] {
        let write = match field {
            "a" => put("d", &json!({ "a": half })),
            _ => patch("d", json!({ field: half })),
        };
        let outcome = rig.write(write);
        assert_eq!(outcome.result.is_ok(), works, "{field}: {outcome:?}");
    }
    assert_eq!(rig.get("d"), Some(json!({ "a": half })));
}
