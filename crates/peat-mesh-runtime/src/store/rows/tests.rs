//! Rows in a real store, through the writer.

use peat_mesh_core::document::Patch;
use peat_mesh_core::latest::{CLOCK_MS_MIN, HORIZON_MS, RowExpiry, heads_of};
use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::write::{
    Committed, DocumentWriter, WriteError, WriteOp, WriteOptions, WriteRequest, prepare,
};
use serde_json::Map;

use crate::store::RedbStore;
use crate::store::redb::tests::{killed, opened};

type Work = (WriteOp, Option<RowExpiry>);

fn put(number: u64) -> Work {
    (WriteOp::Put(Map::from_iter([("n".to_owned(), number.into())])), None)
}

fn expiring(ms: u64) -> Work {
    (put(0).0, Some(RowExpiry::After(ms)))
}

/// Starts a writer, lets time do its work, and writes.
fn write(store: &RedbStore, doc: &str, (work, expiry): Work, now_ms: u64) -> Result<Committed, WriteError> {
    let mut writer = DocumentWriter::new(store, rand::random()).unwrap();
    writer.expire_rows(store, now_ms).unwrap();
    writer.end_rows(store, now_ms).unwrap();
    let request = WriteRequest::of_client(doc.parse().unwrap(), work)
        .with(WriteOptions { expiry, ..WriteOptions::default() });
    writer.run(store, [request], now_ms).remove(0).result
}

fn addresses(store: &RedbStore, after: &str) -> Vec<String> {
    let mut found = Vec::new();
    let visited = store.for_each_chunks(after, &mut |doc, chunks| {
        assert!(!doc.is_row() || store.record(&doc).unwrap().unwrap().heads == heads_of(&chunks[0]));
        found.push(doc.as_str().to_owned());
        true
    });
    visited.map(|()| found).unwrap()
}

#[test]
fn rows_survive_a_crash_and_leave_at_their_end() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let all = ["p/1", "p~/deleted", "p~/expiring", "p~/stays", "q/1"];
    write(&store, all[1], put(1), CLOCK_MS_MIN).unwrap();
    store.remember("p~", b"met").unwrap();
    for (doc, work) in all.into_iter().zip([put(1), (WriteOp::Delete, None), expiring(1_000), put(1), put(1)])
    {
        write(&store, doc, work, CLOCK_MS_MIN).unwrap();
    }
    let copy = killed(&store);
    let store = RedbStore::open(copy.path()).unwrap();
    assert_eq!(store.sync_checkpoints().unwrap(), [("p~".to_owned(), b"met".to_vec())]);
    assert_eq!(addresses(&store, ""), all);
    assert_eq!(addresses(&store, all[1]), all[2..]);
    for (after_ms, listed_count, stored_count) in
        [(999, 2, 5), (1_000, 1, 5), (HORIZON_MS, 1, 4), (HORIZON_MS + 10_000, 1, 3)]
    {
        write(&store, "q/1", put(1), CLOCK_MS_MIN + after_ms).unwrap();
        assert_eq!(
            (store.list("p~", None, 0).unwrap().count, addresses(&store, "").len()),
            (listed_count, stored_count)
        );
    }
    assert!(store.changes_since(0, 9).unwrap()[4].is_expired());
    assert_eq!(store.removed_seq(None).unwrap(), 0);
    store.for_each_due(false, &mut |_, doc| panic!("{doc} has ended")).unwrap();
}

#[test]
fn ended_rows_need_no_checkpoint_and_a_crash_removes_no_later_row_with_their_id() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    for doc in ["p~/again", "p~/gone"] {
        write(&store, doc, expiring(1), CLOCK_MS_MIN).unwrap();
    }
    let (mut writer, later_ms) = (DocumentWriter::new(&store, [1; 16]).unwrap(), CLOCK_MS_MIN + 20_000);
    writer.expire_rows(&store, later_ms).unwrap();
    let logged_bytes = opened(&store).log().bytes();
    assert_eq!(writer.end_rows(&store, later_ms).unwrap().len(), 2);
    assert_eq!(opened(&store).log().bytes(), logged_bytes + 4096);
    let again = WriteRequest::of_client("p~/again".parse().unwrap(), put(2).0);
    writer.run(&store, [again], later_ms).remove(0).result.unwrap();
    let copy = killed(&store);
    assert_eq!(addresses(&RedbStore::open(copy.path()).unwrap(), ""), ["p~/again"]);
}

#[test]
fn bytes_of_one_kind_are_refused_for_the_other() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    for (from, to) in [("p~/a", "p/b"), ("p/a", "p~/b")] {
        let chunks = write(&store, from, put(1), CLOCK_MS_MIN).unwrap().new;
        for work in [
            WriteOp::Merge(chunks.clone()),
            WriteOp::MergeParsed { prepared: prepare(&chunks).unwrap(), chunks },
        ] {
            assert!(matches!(write(&store, to, (work, None), CLOCK_MS_MIN), Err(WriteError::Refused { .. })));
        }
    }
}

#[test]
fn concurrent_patch_does_not_undo_a_new_deadline() {
    for (renewal, deadline_ms) in [(put(1), None), (expiring(9_000), Some(CLOCK_MS_MIN + 9_001))] {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [alice, bob] = folders.each_ref().map(|folder| RedbStore::open(folder.path()).unwrap());
        let first = write(&alice, "p~/a", expiring(1_000), CLOCK_MS_MIN).unwrap().new;
        write(&bob, "p~/a", (WriteOp::Merge(first), None), CLOCK_MS_MIN).unwrap();
        let renewed = write(&alice, "p~/a", renewal, CLOCK_MS_MIN + 1).unwrap();
        let patch = WriteOp::Patch(Patch::merge(br#"{"m":2}"#).unwrap());
        let patched = write(&bob, "p~/a", (patch, None), CLOCK_MS_MIN + 2).unwrap();
        assert_eq!(patched.deadline_ms, Some(CLOCK_MS_MIN + 1_000));
        let [at_alice, at_bob] = [(&alice, patched.new), (&bob, renewed.new)]
            .map(|(store, row)| write(store, "p~/a", (WriteOp::Merge(row), None), CLOCK_MS_MIN + 3).unwrap());
        assert_eq!((at_alice.deadline_ms, at_alice.heads), (deadline_ms, at_bob.heads));
    }
}

#[test]
fn expired_rows_count_for_the_limit_and_a_full_store_still_expires() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap().with_bytes_max(Some(4 << 20));
    let large = |expiry| {
        let object = Map::from_iter([("text".to_owned(), "x".repeat(100_000).into())]);
        (WriteOp::Put(object), Some(expiry))
    };
    write(&store, "p~/live", large(RowExpiry::After(1)), CLOCK_MS_MIN).unwrap();
    let expired =
        |number| write(&store, &format!("p~/{number}"), large(RowExpiry::At(1)), CLOCK_MS_MIN).err();
    assert!(matches!((0..60).find_map(expired), Some(WriteError::Store(StoreError::Limit { .. }))));
    DocumentWriter::new(&store, [1; 16]).unwrap().expire_rows(&store, CLOCK_MS_MIN + 1).unwrap();
    assert_eq!(store.list("p~", None, 0).unwrap().count, 0);
}
