use std::sync::atomic::Ordering;

use bytes::Bytes;
use serde_json::{Value, json};

use super::test_disk::TestDisk;
use super::*;
use crate::id::{ConnId, NodeName};
use crate::latest::REMOVED_FIELDS_COUNT_MAX;
use crate::store::MemoryStore;

fn doc(text: &str) -> DocId {
    text.parse().unwrap()
}

fn put(address: &str, value: Value) -> WriteRequest {
    WriteRequest::of_client(doc(address), WriteOp::Put(value.as_object().unwrap().clone()))
}

fn delete(address: &str) -> WriteRequest {
    WriteRequest::of_client(doc(address), WriteOp::Delete)
}

fn merge(address: &str, chunks: Bytes) -> WriteRequest {
    let source = Source::Peer {
        conn: ConnId(1),
        name: NodeName::new("peer").unwrap(),
        audience: [].into(),
        repair: false,
        met: Default::default(),
        is_authority: false,
    };
    WriteRequest::new(doc(address), WriteOp::Merge(chunks), source)
}

struct Rig {
    store: MemoryStore,
    writer: DocumentWriter,
}

impl Rig {
    fn new(actor: u8) -> Self {
        let store = MemoryStore::default();
        let writer = DocumentWriter::new(&store, [actor; 16]).unwrap();
        Self { store, writer }
    }

    fn run(&mut self, requests: Vec<WriteRequest>) -> Vec<Result<Committed, WriteError>> {
        self.writer.run(&self.store, requests, 1_000).into_iter().map(|outcome| outcome.result).collect()
    }

    fn one(&mut self, request: WriteRequest) -> Result<Committed, WriteError> {
        self.run(vec![request]).remove(0)
    }

    /// Makes a request after a pause in which no document stays busy.
    fn after_pause(&mut self, request: WriteRequest) {
        let now_ms = (self.writer.last_seq() + 1) * 2 * limits::BUSY_PAUSE_MS_MAX;
        assert!(self.writer.run(&self.store, [request], now_ms)[0].result.is_ok());
    }

    fn json(&self, address: &str) -> Option<Value> {
        let stored = self.store.document(&doc(address)).unwrap()?;
        Some(serde_json::from_str(&stored.json).unwrap())
    }
}

#[test]
fn a_write_reports_whether_the_document_is_new() {
    let mut rig = Rig::new(1);
    let first = rig.one(put("c/x", json!({"n": 1}))).unwrap();
    assert!(first.created && first.seq == Some(1) && !first.new.is_empty());
    let second = rig.one(put("c/x", json!({"n": 2}))).unwrap();
    assert!(!second.created && second.seq == Some(2) && second.heads != first.heads);
    assert_eq!(rig.json("c/x"), Some(json!({"n": 2})));
}

/// A merged row forgets its oldest removed fields. If late copies set and removed them again, nodes would pass those on without end.
#[test]
fn a_late_copy_of_a_write_does_not_change_a_row_that_has_seen_it() {
    let set_and_remove = |actor: u8| {
        let names = (0..REMOVED_FIELDS_COUNT_MAX).map(|number| format!("{actor}-{number}"));
        let mut rig = Rig::new(actor);
        [names.map(|name| (name, 0)).collect(), json!({})].map(|it| rig.one(put("p~/x", it)).unwrap().new)
    };
    let (first, second) = (set_and_remove(1), set_and_remove(2));
    let mut rig = Rig::new(3);
    for row in first.iter().chain(&second) {
        rig.one(merge("p~/x", row.clone())).unwrap();
    }
    assert_eq!(rig.json("p~/x"), Some(json!({})));
    let late = rig.one(merge("p~/x", first[0].clone())).unwrap();
    assert_eq!((late.seq, rig.json("p~/x")), (None, Some(json!({}))));
    assert!(late.missing, "the row that the peer stores decides");
    assert_eq!(late.fate, WriteFate::RowIgnored);
}

#[test]
fn an_equal_put_writes_nothing() {
    let mut rig = Rig::new(1);
    let first = rig.one(put("c/x", json!({"n": 1}))).unwrap();
    let again = rig.one(put("c/x", json!({"n": 1}))).unwrap();
    assert_eq!((again.seq, again.heads), (None, first.heads));
    assert_eq!(rig.writer.last_seq(), 1);
}

#[test]
fn requests_of_one_batch_see_each_other() {
    let mut rig = Rig::new(1);
    let results = rig.run(vec![
        put("c/x", json!({"n": 1})),
        put("c/x", json!({"n": 1, "m": 2})),
        delete("c/x"),
        delete("c/x"),
        put("c/x", json!({"back": true})),
    ]);
    let seqs: Vec<_> = results.iter().map(|result| result.as_ref().ok().and_then(|done| done.seq)).collect();
    assert_eq!(seqs, [Some(1), Some(2), Some(3), None, Some(4)]);
    assert!(matches!(results[3], Err(WriteError::NotFound { .. })));
    assert!(results[4].as_ref().unwrap().created, "it was deleted before");
    assert_eq!(rig.json("c/x"), Some(json!({"back": true})));
}

#[test]
fn a_failed_commit_leaves_nothing_in_memory() {
    let mut rig = Rig::new(1);
    rig.one(put("c/x", json!({"n": 1}))).unwrap();
    rig.store.fail_next_commit("the disk is full");
    let results = rig.run(vec![put("c/x", json!({"n": 2})), put("c/y", json!({"n": 2}))]);
    assert!(results.iter().all(|result| matches!(result, Err(WriteError::Store(_)))));
    assert_eq!((rig.json("c/x"), rig.json("c/y")), (Some(json!({"n": 1})), None));
    let next = rig.one(put("c/x", json!({"n": 1, "later": true}))).unwrap();
    assert_eq!(next.seq, Some(2));
    assert_eq!(rig.json("c/x"), Some(json!({"n": 1, "later": true})));
}

#[test]
fn changes_that_are_stored_after_an_error_are_returned_once() {
    let mut rig = Rig::new(1);
    rig.one(put("c/x", json!({"n": 1}))).unwrap();
    rig.store.fail_next_commit("the disk is full");
    rig.one(put("c/y", json!({"n": 1}))).unwrap_err();
    assert_eq!(rig.writer.take_unreported(&rig.store).unwrap(), []);
    rig.store.fail_after_next_commit("the disk does not answer");
    rig.one(put("c/y", json!({"n": 1}))).unwrap_err();
    let found = rig.writer.take_unreported(&rig.store).unwrap();
    assert_eq!(rig.one(put("c/y", json!({"n": 1}))).unwrap().seq, None, "a retry has nothing to write");
    let [(change, heads)] = &found[..] else { panic!("{found:?}") };
    assert_eq!((change.doc.as_str(), change.seq, heads.version()), ("c/y", 2, change.version.clone()));
    assert_eq!(rig.writer.take_unreported(&rig.store).unwrap(), []);
}

#[test]
fn changes_after_a_failed_commit_fit_those_that_peers_have() {
    let (mut rig, mut peer) = (Rig::new(1), Rig::new(2));
    let first = rig.one(put("c/x", json!({"n": 1}))).unwrap().new;
    rig.store.fail_next_commit("the disk is full");
    let mut sent = Default::default();
    rig.writer.run_with(&rig.store, [put("c/x", json!({"n": 2}))].into_iter(), 1_000, |outcomes| {
        sent = outcomes[0].result.clone().unwrap().new;
    });
    let next = rig.one(put("c/x", json!({"n": 1, "m": 3}))).unwrap().new;
    for change in [&first, &sent, &next] {
        assert!(!peer.one(merge("c/x", change.clone())).unwrap().missing);
    }
    assert!(!rig.one(merge("c/x", sent)).unwrap().missing);
    assert_eq!(rig.json("c/x"), Some(json!({"n": 2, "m": 3})));
    assert_eq!(peer.json("c/x"), rig.json("c/x"));
}

#[test]
fn known_changes_of_a_peer_write_nothing() {
    let (mut alice, mut bob) = (Rig::new(1), Rig::new(2));
    let made = alice.one(put("c/x", json!({"n": 1}))).unwrap();
    let taken = bob.one(merge("c/x", made.new.clone())).unwrap();
    assert_eq!(taken.heads, made.heads);
    assert!(taken.created && !taken.missing);
    let again = bob.one(merge("c/x", made.new)).unwrap();
    assert_eq!(again.seq, None);
    assert_eq!(bob.json("c/x"), Some(json!({"n": 1})));
}

#[test]
fn a_change_without_its_dependencies_is_left_out_and_reported() {
    let (mut alice, mut bob) = (Rig::new(1), Rig::new(2));
    alice.one(put("c/x", json!({"n": 1}))).unwrap();
    let second = alice.one(put("c/x", json!({"n": 2}))).unwrap();
    let taken = bob.one(merge("c/x", second.new)).unwrap();
    assert!(taken.missing && taken.seq.is_none());
    assert_eq!(bob.json("c/x"), None);
    assert!(bob.store.record(&doc("c/x")).unwrap().is_none());
}

#[test]
fn invalid_chunks_of_a_peer_are_refused() {
    let mut rig = Rig::new(1);
    rig.one(put("c/x", json!({"n": 1}))).unwrap();
    let results = rig.run(vec![
        merge("c/x", Bytes::from_static(b"not a chunk")),
        put("c/x", json!({"n": 2})),
        merge("c/y", Bytes::from_static(&[0x85, 0x6f, 0x4a, 0x83])),
    ]);
    assert!(matches!(results[0], Err(WriteError::Refused { .. })));
    assert!(results[1].is_ok());
    assert!(matches!(results[2], Err(WriteError::Refused { .. })));
    assert_eq!((rig.json("c/x"), rig.json("c/y")), (Some(json!({"n": 2})), None));
}

#[test]
fn increments_are_folded_when_they_outgrow_the_snapshot() {
    let mut rig = Rig::new(1);
    let mut counts = Vec::new();
    for n in 0..200 {
        rig.after_pause(put("c/x", json!({"n": n})));
        counts.push(rig.store.record(&doc("c/x")).unwrap().unwrap().increments_count);
    }
    let folds = counts.windows(2).filter(|pair| pair[1] < pair[0]).count();
    assert!((2..=12).contains(&folds), "{folds} folds in 200 changes: {counts:?}");
    let mut reopened = Rig { writer: DocumentWriter::new(&rig.store, [9; 16]).unwrap(), store: rig.store };
    let after = reopened.one(put("c/x", json!({"n": 199, "m": 1}))).unwrap();
    assert_eq!(after.seq, Some(201));
    assert_eq!(reopened.json("c/x"), Some(json!({"n": 199, "m": 1})));
}

#[test]
fn busy_document_is_folded_at_its_limit_or_after_a_pause() {
    let mut rig = Rig::new(1);
    let record = |rig: &Rig| rig.store.record(&doc("c/x")).unwrap().unwrap();
    let mut sizes = Vec::new();
    while sizes.len() < 400 || record(&rig).increments_count < 50 {
        rig.one(put("c/x", json!({"n": sizes.len()}))).unwrap();
        sizes.push(record(&rig).increments_bytes);
    }
    let bytes_max = Thresholds::DEFAULT.busy_increments_bytes;
    let folded: Vec<u64> = sizes.windows(2).filter(|pair| pair[1] < pair[0]).map(|pair| pair[0]).collect();
    assert!(folded.len() >= 2, "{sizes:?}");
    assert!(folded.iter().all(|bytes| (bytes_max - 200..=bytes_max).contains(bytes)), "{folded:?}");
    rig.writer = DocumentWriter::new(&rig.store, [2; 16]).unwrap();
    rig.after_pause(put("c/x", json!({"n": "last"})));
    assert_eq!(record(&rig).increments_count, 0);
}

#[test]
fn a_delete_never_writes_the_history_again() {
    for updates_count in 1..40 {
        let mut rig = Rig::new(1);
        (0..updates_count).for_each(|n| rig.after_pause(put("c/x", json!({"n": n}))));
        let before = rig.store.record(&doc("c/x")).unwrap().unwrap();
        rig.after_pause(delete("c/x"));
        let after = rig.store.record(&doc("c/x")).unwrap().unwrap();
        assert_eq!(after.increments_count, before.increments_count + 1, "after {updates_count} updates");
    }
}

#[test]
fn a_concurrent_edit_wins_against_a_delete() {
    let (mut alice, mut bob) = (Rig::new(1), Rig::new(2));
    let made = alice.one(put("c/x", json!({"a": 1}))).unwrap();
    bob.one(merge("c/x", made.new)).unwrap();
    let deleted = alice.one(delete("c/x")).unwrap();
    let edited = bob.one(put("c/x", json!({"a": 1, "b": 2}))).unwrap();
    let on_alice = alice.one(merge("c/x", edited.new)).unwrap();
    let on_bob = bob.one(merge("c/x", deleted.new)).unwrap();
    assert_eq!(on_alice.heads, on_bob.heads);
    assert!(on_alice.created, "it is there again");
    assert_eq!(
        (alice.json("c/x"), bob.json("c/x")),
        (Some(json!({"a": 1, "b": 2})), Some(json!({"a": 1, "b": 2})))
    );
}

#[test]
fn a_repeated_write_in_a_failed_commit_fails_too() {
    let mut rig = Rig::new(1);
    rig.one(put("c/there", json!({"n": 1}))).unwrap();
    rig.store.fill_before_next_commit();
    let results = rig.run(vec![
        put("c/x", json!({"n": 1})),
        put("c/x", json!({"n": 1})),
        delete("c/there"),
        delete("c/there"),
    ]);
    assert!(results.iter().all(|result| matches!(result, Err(WriteError::Store(_)))), "{results:?}");
    assert_eq!((rig.json("c/x"), rig.json("c/there")), (None, Some(json!({"n": 1}))));
}

#[test]
#[ignore = "extended: much data"]
fn a_large_history_stays_in_increments() {
    let mut rig = Rig::new(1);
    let megabytes = "x".repeat(limits::DOCUMENT_JSON_BYTES_MAX);
    let writes = limits::CHUNK_INFLATED_BYTES_MAX as usize / megabytes.len() + 2;
    for turn in 0..writes {
        rig.one(put("c/x", json!({ "text": format!("{turn}{megabytes}") }))).unwrap();
    }
    assert!(writes > limits::INCREMENTS_COUNT_MIN as usize);
    assert_eq!(rig.store.chunks(&doc("c/x")).unwrap().len(), writes);
    // The next start can load them.
    let mut again = DocumentWriter::new(&rig.store, [2; 16]).unwrap();
    let last = again.run(&rig.store, [put("c/x", json!({ "text": "short" }))], 0).remove(0);
    assert!(last.result.is_ok());
    assert_eq!(rig.json("c/x"), Some(json!({ "text": "short" })));
}

#[test]
fn writes_continue_after_a_failed_commit_that_took_effect() {
    let mut rig = Rig::new(1);
    let disk = TestDisk::new(rig.store.clone());
    disk.lies.store(true, Ordering::Relaxed);
    let failed = rig.writer.run(&disk, vec![put("c/x", json!({"n": 1}))], 0).remove(0);
    assert!(matches!(failed.result, Err(WriteError::Store(_))));
    let next = rig.one(put("c/x", json!({"n": 1, "m": 2}))).unwrap();
    assert_eq!(next.seq, Some(2));
    assert_eq!(rig.json("c/x"), Some(json!({"n": 1, "m": 2})));
}

#[test]
fn write_beyond_the_limit_fails_alone_and_later_requests_do_not_see_it() {
    let (mut rig, mut peer) = (Rig::new(1), Rig::new(2));
    rig.run(vec![put("c/a", json!({"n": 1})), put("c/b", json!({"n": 1}))]);
    let from_peer = peer.one(put("c/peer", json!({}))).unwrap().new;
    rig.store.set_at_limit(true);
    let results = rig.run(vec![
        put("c/a", json!({"n": 2})),
        delete("c/a"),
        put("c/a", json!({"n": 3})),
        delete("c/a"),
        merge("c/peer", from_peer),
        delete("c/peer"),
        put("c/b", json!({"n": 2})),
        put("c/b", json!({"n": 1})),
    ]);
    let told = results.iter().map(|result| match result {
        Ok(written) => format!("{:?}", written.seq),
        Err(WriteError::Store(StoreError::Limit { .. })) => "full".to_owned(),
        Err(WriteError::NotFound { .. }) => "missing".to_owned(),
        Err(error) => error.to_string(),
    });
    assert_eq!(
        told.collect::<Vec<_>>(),
        ["full", "Some(3)", "full", "missing", "full", "missing", "full", "None"]
    );
    assert_eq!((rig.writer.details.contents.len(), rig.writer.has_failed_commit()), (1, false));
    let deleted = peer.one(merge("c/a", rig.store.chunks(&doc("c/a")).unwrap().concat().into())).unwrap();
    assert!(!deleted.missing && deleted.heads == results[1].as_ref().unwrap().heads);

    let group =
        rig.writer.run_group(&rig.store, &[delete("c/b"), put("c/new", json!({}))], 1_000, true, |_| {});
    assert!(group.iter().all(WriteOutcome::is_lost));
    assert_eq!((rig.json("c/a"), rig.json("c/b")), (None, Some(json!({"n": 1}))));
}
