//! Writes that take long, prepared beside the writer.

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;
use crate::document::{Document, Patch};
use crate::store::MemoryStore;

struct Rig {
    store: MemoryStore,
    writer: DocumentWriter,
    deferred: Vec<WriteRequest>,
}

impl Rig {
    fn new() -> Self {
        let store = MemoryStore::default();
        let writer = DocumentWriter::new(&store, [1; 16]).unwrap().deferring();
        Self { store, writer, deferred: Vec::new() }
    }

    fn run(&mut self, requests: Vec<WriteRequest>) -> Vec<WriteOutcome> {
        let outcomes = self.writer.run(&self.store, requests.clone(), 0);
        self.keep_deferred(requests, outcomes)
    }

    fn run_group(&mut self, requests: Vec<WriteRequest>, is_atomic: bool) -> Vec<WriteOutcome> {
        let outcomes = self.writer.run_group(&self.store, &requests, 0, is_atomic, |_| {});
        self.keep_deferred(requests, outcomes)
    }

    fn keep_deferred(
        &mut self,
        requests: Vec<WriteRequest>,
        outcomes: Vec<WriteOutcome>,
    ) -> Vec<WriteOutcome> {
        let deferred = requests.into_iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_deferred());
        self.deferred.extend(deferred.map(|(request, _)| request));
        outcomes
    }

    fn take_deferred(&mut self) -> Vec<WriteRequest> {
        std::mem::take(&mut self.deferred)
    }

    fn commit(&mut self, prepared: PreparedWrites) -> Result<Vec<WriteOutcome>, Box<DeferredWrites>> {
        self.writer.commit_prepared(&self.store, prepared, |_, _| {})
    }

    /// Prepares and commits all requests that the last run has deferred.
    fn finish(&mut self) -> Vec<WriteOutcome> {
        let deferred = self.take_deferred();
        let mut writes = self.writer.begin_deferred(deferred, false);
        loop {
            match self.commit(writes.prepare(&self.store, 0)) {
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
    WriteRequest::of_client(doc(id), work)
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
    outcome.is_deferred()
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
    let deferred = rig.take_deferred();
    let prepared = rig.writer.begin_deferred(deferred, false).prepare(&rig.store, 0);
    assert!(rig.run(vec![put("small", &json!({ "n": 2 }))])[0].result.is_ok());
    assert_eq!(rig.get("large"), None);
    let outcomes = rig.commit(prepared).unwrap();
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
    let first = rig.take_deferred();
    assert!(rig.run(vec![patch("a", json!({ "y": 2 }))]).iter().all(is_deferred));
    let last = rig.take_deferred();
    let writes = rig.writer.begin_deferred([first, last].concat(), false).prepare(&rig.store, 0);
    let outcomes = rig.commit(writes).unwrap();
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
fn writes_that_take_long_together_are_deferred() {
    let mut rig = Rig::new();
    let note = |n: usize| json!({"note": {"$text": "a".repeat(2_000 + n)}});
    let same = (0..100).map(|n| put("a", &note(n)));
    let outcomes = rig.run(same.chain([put("b", &note(0))]).collect());
    let done_count = outcomes.iter().position(is_deferred).unwrap();
    assert!((2..50).contains(&done_count) && outcomes[done_count..100].iter().all(is_deferred));
    assert!(outcomes[100].result.is_ok(), "another document needs no commit of its own");
    assert!(rig.finish().iter().all(|outcome| outcome.result.is_ok()));
    assert_eq!(rig.get("a"), Some(note(99)));

    let setting = |n| WriteRequest { doc: "_settings/a".parse().unwrap(), ..put("a", &note(n)) };
    assert!(!rig.run((0..100).map(setting).collect()).iter().any(is_deferred));

    for (length, count, is_long) in [(0, 20, false), (1, 2, false), (2, 20, true)] {
        let group = (0..count).map(|n| put(&n.to_string(), &note(length))).collect();
        let outcomes = rig.run_group(group, true);
        assert!(outcomes.iter().all(|outcome| is_deferred(outcome) == is_long), "{count} writes");
    }
    assert_eq!(rig.get("2"), Some(note(0)));
    rig.finish();
    assert_eq!(rig.get("2"), Some(note(2)));
}

#[test]
fn a_deferred_group_writes_only_taken_collections() {
    let mut rig = Rig::new();
    rig.writer.take(&rig.store, "c".parse().unwrap(), false).unwrap();
    let other = WriteRequest { doc: "other/a".parse().unwrap(), ..put("a", &json!({})) };
    rig.run_group(vec![put_text("a", &json!({})), other], false);
    let outcomes = rig.finish();
    assert!(outcomes[0].result.is_ok() && matches!(outcomes[1].result, Err(WriteError::NotTaken { .. })));
}

#[test]
fn a_large_parsed_document_gets_a_commit_of_its_own() {
    let (mut sender, mut rig) = (Rig::new(), Rig::new());
    let contents = [("large", list(20_000, 1)), ("small", list(1, 1))];
    let received = contents.iter().map(|(id, content)| {
        let chunks = sender.write(put(id, content)).result.unwrap().new;
        request(id, WriteOp::MergeParsed { prepared: prepare(&chunks).unwrap(), chunks })
    });
    let outcomes = rig.run(received.collect());
    assert!(is_deferred(&outcomes[0]) && outcomes[1].result.is_ok(), "{outcomes:?}");
    assert!(rig.finish()[0].result.is_ok());
    assert_eq!(rig.get("large"), Some(list(20_000, 1)));
}

#[test]
fn a_new_document_of_a_peer_with_many_bytes_is_deferred() {
    let digits = (0..60_000_u64).map(|n| format!("{:x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let (mut rig, content) = (Rig::new(), json!({ "text": digits.collect::<String>() }));
    let chunks = Rig::new().write(put("large", &content)).result.unwrap().new;
    assert!(is_deferred(&rig.run(vec![request("large", WriteOp::Merge(chunks))])[0]));
    assert!(rig.finish()[0].result.is_ok());
    assert_eq!(rig.get("large"), Some(content));
}

#[test]
fn a_second_copy_of_a_long_history_is_not_read() {
    let mut rig = Rig::new();
    let store = MemoryStore::default();
    let update =
        |at: u64| request("a", WriteOp::Put(json!({ "lat": at, "lon": at }).as_object().unwrap().clone()));
    let outcomes = DocumentWriter::new(&store, [2; 16]).unwrap().run(&store, (0..20_000).map(update), 0);
    let changes: Vec<Bytes> = outcomes.into_iter().map(|outcome| outcome.result.unwrap().new).collect();
    let saved = Document::fold(&changes).unwrap().unwrap();
    let mut merge = |chunks: &Bytes| rig.write(request("a", WriteOp::Merge(chunks.clone()))).result.unwrap();
    assert!(merge(&changes[0]).seq.is_some() && merge(&saved).seq.is_some());
    // Too little to read it.
    crate::memory::TEST_BYTES_MAX.set(Some(1 << 20));
    assert_eq!(merge(&saved).seq, None);
}

#[test]
fn a_group_with_a_large_document_is_deferred_as_a_whole() {
    let mut rig = Rig::new();
    let group = vec![put("a", &json!({ "n": 1 })), put_text("b", &json!({ "n": 1 }))];
    let outcomes = rig.run_group(group, true);
    assert!(outcomes.iter().all(is_deferred), "{outcomes:?}");
    assert_eq!(rig.get("a"), None);
    let mut deferred = rig.take_deferred();
    deferred.push(patch("missing", json!({})));
    let prepared = rig.writer.begin_deferred(deferred, true).prepare(&rig.store, 0);
    let outcomes = rig.commit(prepared).unwrap();
    assert!(matches!(outcomes[0].result, Err(WriteError::Group { failed: 2 })), "{outcomes:?}");
    assert_eq!((rig.get("a"), rig.get("b")), (None, None));
    assert!(rig.run(vec![put("a", &json!({ "n": 2 }))])[0].result.is_ok());
}

#[test]
fn writes_are_prepared_again_after_a_new_index() {
    let mut rig = Rig::new();
    rig.run(vec![put_text("a", &json!({ "n": 1 }))]);
    let deferred = rig.take_deferred();
    let prepared = rig.writer.begin_deferred(deferred, false).prepare(&rig.store, 0);
    let definition =
        crate::query::definition::Definition::new("c", "by_n", &json!({ "fields": ["doc.n"] })).unwrap();
    let address = crate::query::definition::Definition::address("c", "by_n").unwrap();
    let define = WriteRequest::of_client(address, WriteOp::Put(definition.to_document()));
    assert!(rig.run(vec![define])[0].result.is_ok());
    let again = rig.commit(prepared).expect_err("the keys are missing");
    let outcomes = rig.commit(again.prepare(&rig.store, 0)).unwrap();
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

#[test]
fn a_large_history_is_written_merged_and_deleted_without_automerge() {
    // With this memory, Automerge can load one such list, but not two.
    crate::memory::TEST_BYTES_MAX.set(Some(16 << 20));
    let list = |first: u64| json!({"list": (first..first + 75_000).collect::<Vec<_>>()});
    let (mut rig, mut peer) = (Rig::new(), Rig::new());
    peer.writer = DocumentWriter::new(&peer.store, [2; 16]).unwrap().deferring();
    let send = |to: &mut Rig, outcome: WriteOutcome| {
        to.write(request("d", WriteOp::Merge(outcome.result.unwrap().new))).result.unwrap();
    };
    send(&mut peer, rig.write(put_text("d", &list(0))));
    send(&mut peer, rig.write(put_text("d", &json!({"new": list(7)}))));

    let theirs = peer.write(patch("d", json!({"b": 2})));
    let outcomes = rig.run(vec![patch("d", json!({"a": 0})), patch("d", json!({"a": 1}))]);
    assert!(outcomes.iter().all(is_deferred));
    rig.finish().into_iter().for_each(|outcome| send(&mut peer, outcome));
    send(&mut rig, theirs);
    let merged = Some(json!({"a": 1, "b": 2, "new": list(7)}));
    assert!(rig.get("d") == merged && peer.get("d") == merged);

    let stored = Bytes::from(rig.store.chunks(&doc("d")).unwrap().concat());
    assert!(
        prepare(&stored).unwrap().json == Some(rig.store.document(&doc("d")).unwrap().unwrap().json),
        "a node joins"
    );

    let refused = rig.write(put_text("d", &list(9))).result.unwrap_err();
    assert!(refused.to_string().contains("needs a node with"), "{refused}");
    send(&mut peer, rig.write(request("d", WriteOp::Delete)));
    assert!(rig.get("d").is_none() && peer.get("d").is_none());
    assert!(matches!(rig.write(request("d", WriteOp::Delete)).result, Err(WriteError::NotFound { .. })));
}

#[test]
fn a_refused_large_write_leaves_the_earlier_writes_of_its_batch() {
    let mut rig = Rig::new();
    let large = |count: usize| json!({"body": {"$text": "a".repeat(count)}});
    let theirs = Rig::new().write(put("e", &json!({}))).result.unwrap().new;
    rig.writer = DocumentWriter::new(&rig.store, [2; 16]).unwrap();
    crate::memory::TEST_BYTES_MAX.set(Some(8 << 20));
    let outcomes = rig.run(vec![
        put("d", &json!({"n": 1})),
        put("d", &large(200_000)),
        request("d", WriteOp::Merge(theirs)),
    ]);
    assert_eq!(
        outcomes.iter().map(|outcome| outcome.result.is_ok()).collect::<Vec<_>>(),
        [true, false, true]
    );
    assert_eq!(rig.get("d"), Some(json!({"n": 1})));
    // The last of these changes the cached table.
    for count in [40_000, 200_000, 40_001, 40_002] {
        assert_eq!(rig.write(put("d", &large(count))).result.is_ok(), count < 200_000);
    }
    let chunks = rig.store.chunks(&doc("d")).unwrap();
    let stored = Document::load(chunks.iter().map(|chunk| &chunk[..]), &[0; 16].into()).unwrap();
    assert!(serde_json::from_str::<Value>(&stored.to_json().unwrap()).unwrap() == large(40_002));
}

#[test]
fn little_content_with_a_large_history_becomes_plain_again() {
    let state = |round: u64| Value::Object((0..500).map(|key| (key.to_string(), round.into())).collect());
    let (mut rig, mut peer) = (Rig::new(), Rig::new());
    peer.writer = DocumentWriter::new(&peer.store, [2; 16]).unwrap().deferring();
    (0..70).for_each(|round| _ = rig.write(put("d", &state(round))).result.unwrap());
    let stored = Bytes::from(rig.store.chunks(&doc("d")).unwrap().concat());
    assert!(prepare(&stored).unwrap().plain.is_some());
    peer.write(request("d", WriteOp::Merge(stored))).result.unwrap();

    let theirs = peer.run(vec![patch("d", json!({"b": 2}))]).remove(0).result.unwrap().new;
    rig.write(patch("d", json!({"a": 1}))).result.unwrap();
    rig.write(request("d", WriteOp::Merge(theirs))).result.unwrap();
    rig.write(patch("d", json!({"c": 3}))).result.unwrap();
    assert!(rig.run(vec![patch("d", json!({"d": 4}))])[0].result.is_ok(), "the writer needs no history");
    let read = rig.get("d").unwrap();
    assert_eq!(["a", "b", "c", "d", "7"].map(|key| read[key].as_u64().unwrap()), [1, 2, 3, 4, 69]);
}

#[test]
fn write_that_can_read_earlier_versions_reserves_the_memory_of_such_a_read() {
    let mut rig = Rig::new();
    let keys = std::sync::Arc::new(crate::membership::Keyring::of_secret(&[1; 32]));
    rig.writer = rig.writer.with_marker_authority(keys);
    for id in ["whole", "cut"] {
        rig.write(put(id, &json!({"n": 0}))).result.unwrap();
    }
    rig.write(request("cut", WriteOp::Purge(crate::document::MarkerKind::Cut))).result.unwrap();
    for id in ["whole", "cut"] {
        rig.write(put(id, &json!({"n": Vec::from_iter(0..1_000)}))).result.unwrap();
        rig.write(put(id, &json!({"n": 1}))).result.unwrap();
        let version = rig.store.record(&doc(id)).unwrap().unwrap().heads.version();
        let based = |base| put(id, &json!({"n": 2})).with(WriteOptions { base, ..WriteOptions::default() });
        let past_bytes = crate::document::past_bytes(&rig.store.chunks(&doc(id)).unwrap());
        for (request, reads_past) in [
            (based(None), false),
            (based(Some(EditBase::Json("{}".into()))), id == "cut"),
            (based(Some(EditBase::Version(version.clone()))), true),
            (request(id, WriteOp::Restore(version)), true),
        ] {
            let writes = rig.writer.begin_deferred(vec![request.clone()], false);
            assert_eq!(writes.work_bytes(&rig.store) >= past_bytes, reads_past, "{request:?}");
        }
    }
}
