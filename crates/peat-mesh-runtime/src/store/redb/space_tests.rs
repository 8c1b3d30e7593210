//! The limit of the store, and the file that shrinks.

use std::ops::Range;

use peat_mesh_core::store::{ChunkWrite, IndexChanges, IndexKey, MemoryStore, Origin};

use super::super::dense_copy;
use super::super::file::disk_bytes;
use super::super::log;
#[cfg(target_os = "linux")]
use super::super::space::taken_bytes;
use super::tests::{drop_database, killed, many, put};
use super::*;

fn keys(number: u64) -> Vec<IndexKey> {
    vec![IndexKey { index: "i".into(), key: number.to_le_bytes().into() }]
}

/// Returns a write of about 4 KB, with a key in an index.
fn large(number: u64, seq: u64) -> DocWrite {
    let index = IndexChanges { added: keys(number), removed: Vec::new() };
    let chunk = ChunkWrite::Replace(vec![seq as u8; 3_500].into());
    DocWrite { chunk, index, ..put(&format!("a/{number:04}"), seq) }
}

fn removals(numbers: Range<u64>) -> Vec<Removal> {
    let index = |number| IndexChanges { added: Vec::new(), removed: keys(number) };
    numbers.map(|number| Removal { doc: large(number, 0).doc, index: index(number) }).collect()
}

fn admit_and_commit(store: &RedbStore, write: DocWrite) -> Result<(), StoreError> {
    let writes = [write];
    store.admit(&writes, 0).and_then(|_| store.commit(&writes))
}

pub(super) fn content(store: &dyn Store) -> impl PartialEq + use<> {
    let mut saved = Vec::new();
    store
        .for_each_saved(&mut |document| {
            saved.push((store.record(&document.doc).unwrap(), document));
            true
        })
        .unwrap();
    let rows = store.index_rows("i", &IndexRange::all(), usize::MAX).unwrap();
    let seqs = (store.last_seq().unwrap(), store.removed_seq(None).unwrap());
    (saved, rows, seqs, store.changes_since(0, usize::MAX).unwrap(), store.collections().unwrap())
}

#[test]
fn file_shrinks_between_writes_and_survives_kills() {
    let folder = tempfile::tempdir().unwrap();
    let (store, model) = (RedbStore::open(folder.path()).unwrap(), MemoryStore::new());
    for store in [&store as &dyn Store, &model] {
        store.commit(&(1..1_000).map(|number| large(number, number)).collect::<Vec<_>>()).unwrap();
        assert_eq!(store.shrink(), None);
        store.remove(&removals(100..950)).unwrap();
    }
    drop(store);
    let store = RedbStore::open(folder.path()).unwrap();
    let (before_bytes, mut seq) = (disk_bytes(store.path()), 1_000);
    while let Some(wait) = store.shrink() {
        assert_eq!(wait, Duration::ZERO);
        seq += 2;
        let appended = DocWrite { chunk: ChunkWrite::Append("more".into()), ..large(seq * 7 % 99, seq + 1) };
        for store in [&store as &dyn Store, &model] {
            store.remove(&removals(seq * 5 % 97..seq * 5 % 97 + 1)).unwrap();
            store.commit(&[large(seq * 13 % 1_100, seq), appended.clone()]).unwrap();
        }
        if seq == 1_010 {
            drop_database(&store);
        }
        if seq % 40 == 10 {
            assert!(content(&RedbStore::open(killed(&store).path()).unwrap()) == content(&model));
            assert!(content(&store) == content(&model));
        }
    }
    assert!(seq > 1_040, "the copy takes many steps");
    assert!(disk_bytes(store.path()) < before_bytes / 2 && !folder.path().join(dense_copy::FILE).exists());
    assert!(content(&RedbStore::open(killed(&store).path()).unwrap()) == content(&model));
    drop_database(&store);
    assert!(content(&store) == content(&model));
}

#[test]
#[cfg(target_os = "linux")]
fn free_pages_go_back_to_the_file_system_and_all_others_stay() {
    let folder = tempfile::tempdir().unwrap();
    let (store, model) = (RedbStore::open(folder.path()).unwrap(), MemoryStore::new());
    for round in 0..3 {
        let first = round * 1_000 + 1;
        let chunk = ChunkWrite::Replace(vec![9; 300_000].into());
        for store in [&store as &dyn Store, &model] {
            store.commit(&Vec::from_iter((first..first + 900).map(|number| large(number, number)))).unwrap();
            store.commit(&[DocWrite { chunk: chunk.clone(), ..large(first + 900, first + 900) }]).unwrap();
            store.remove(&removals(first + 20..first + 880)).unwrap();
            // Only the log has this one.
            store.commit(&[large(first + 901, first + 901)]).unwrap();
        }
        let before_bytes = taken_bytes(store.path());
        store.give_back_free_pages();
        assert!(taken_bytes(store.path()) + 2_000_000 < before_bytes);
        assert!(content(&store) == content(&model));
        assert!(content(&RedbStore::open(killed(&store).path()).unwrap()) == content(&model));
    }
    drop(store);
    // With saved checksums, a start reads too little to know the free pages.
    let store = RedbStore::open(folder.path()).unwrap();
    store.if_open().unwrap().give_back_free_pages(store.path()).unwrap();
    assert!(content(&store) == content(&model));
}

#[test]
#[cfg(target_os = "linux")]
fn copy_begins_only_if_it_fits_beside_the_pages_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&Vec::from_iter((1..1_000).map(|number| large(number, number)))).unwrap();
    let bytes_max = taken_bytes(folder.path()) + 100_000;
    let store = store.with_copy_limit(folder.path(), Some(bytes_max));
    let refusal = store.make_room_for_copy().unwrap_err();
    assert!(refusal.is_full() && refusal.to_string().contains("PEAT_COMPACTION_MAX_BYTES"), "{refusal}");
    store.remove(&removals(200..1_000)).unwrap();
    store.make_room_for_copy().unwrap();
    store.set_compacting(true);
    while store.copy_next().unwrap().is_some() {
        assert!(taken_bytes(folder.path()) <= bytes_max);
    }
    assert_eq!(store.collections().unwrap(), [("a".to_owned(), 199)]);
}

#[test]
fn backup_reads_on_while_the_file_is_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&(1..400).map(|number| large(number, number)).collect::<Vec<_>>()).unwrap();
    store.remove(&removals(11..400)).unwrap();
    let (before_bytes, mut count) = (disk_bytes(store.path()), 0);
    store
        .for_each_saved(&mut |_| {
            while store.shrink() == Some(Duration::ZERO) {}
            count += 1;
            store.commit(&[large(500 + count, 500 + count)]).is_ok()
        })
        .unwrap();
    assert!(count == 10 && disk_bytes(store.path()) < before_bytes / 2);
    drop_database(&store);
    assert_eq!(store.collections().unwrap(), [("a".to_owned(), 20)]);
}

#[test]
fn limit_refuses_growth_until_documents_are_removed() {
    const BYTES_MAX: u64 = 4 << 20;
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap().with_bytes_max(Some(BYTES_MAX));
    let is_refused =
        |seq: &u64| matches!(admit_and_commit(&store, large(*seq, *seq)), Err(StoreError::Limit { .. }));
    let full = (100..2_000).find(is_refused).unwrap();
    assert!(full > 400 && is_refused(&full), "{full}");
    admit_and_commit(&store, large(100, full)).expect("a replaced document needs no more space");
    admit_and_commit(&store, DocWrite { json: None, ..put("a/0101", full + 1) }).unwrap();
    admit_and_commit(&store, put("_tokens/a", full + 2)).unwrap();
    store.remove(&removals(102..122)).unwrap();
    let full_again = (full + 3..2_000).find(is_refused).unwrap();
    assert!((full + 20..full + 30).contains(&full_again), "{full} {full_again}");
    let files = std::fs::read_dir(folder.path()).unwrap();
    assert!(files.map(|file| disk_bytes(&file.unwrap().path())).sum::<u64>() <= BYTES_MAX);
}

#[test]
fn new_documents_beside_a_large_one_do_not_copy_it() {
    for address in ["a/large", "z/large"] {
        let folder = tempfile::tempdir().unwrap();
        let store = RedbStore::open(folder.path()).unwrap();
        let chunk = ChunkWrite::Replace(vec![1; 3 << 20].into());
        store.commit(&[DocWrite { chunk, ..put(address, 1) }]).unwrap();
        let before_bytes = disk_bytes(store.path());
        store.commit(&many(2..400)).unwrap();
        let added_bytes = disk_bytes(store.path()) - before_bytes;
        assert!((100_000..2_000_000).contains(&added_bytes), "{address}: {added_bytes}");
    }
}

#[test]
fn updates_of_documents_that_lie_far_apart_stay_within_the_limit() {
    const BYTES_MAX: u64 = 8 << 20;
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap().with_bytes_max(Some(BYTES_MAX));
    let commit = |round: u64, number: &dyn Fn(u64) -> u64| {
        let write = |seq| DocWrite { json: put("a/a", 1).json, ..put(&format!("a/{:05}", number(seq)), seq) };
        let writes = Vec::from_iter((round * 8..round * 8 + 8).map(write));
        store.admit(&writes, 0).and_then(|_| store.commit(&writes)).and_then(|()| store.checkpoint())
    };
    let full = (200..5_000).find(|round| commit(*round, &|seq| seq).is_err()).unwrap();
    for round in full..full + 200 {
        commit(round, &|seq| 1_600 + seq * 7_919 % (full * 8 - 1_600)).unwrap();
    }
    let bytes = disk_bytes(store.path()) + log::FILE_BYTES as u64;
    assert!(bytes <= BYTES_MAX, "{bytes}");
}

#[test]
fn histories_of_deleted_documents_of_a_peer_take_only_half_of_the_reserve() {
    const BYTES_MAX: u64 = 4 << 20;
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap().with_bytes_max(Some(BYTES_MAX));
    let is_refused = |write| matches!(admit_and_commit(&store, write), Err(StoreError::Limit { .. }));
    let full = (100..2_000).find(|seq| is_refused(large(*seq, *seq))).unwrap();
    let origin = Origin::Peer(peat_mesh_core::NodeName::new("peer").unwrap());
    let deleted = |write| DocWrite { json: None, origin: origin.clone(), ..write };
    let last = (full..2_000).find(|seq| is_refused(deleted(large(*seq, *seq)))).unwrap();
    assert!(last > full && disk_bytes(store.path()) + log::FILE_BYTES as u64 <= BYTES_MAX, "{full} {last}");
    let delete = DocWrite { chunk: ChunkWrite::Append(vec![0; 600].into()), ..put("a/0100", last) };
    admit_and_commit(&store, deleted(delete)).expect("the delete of a stored document works");
}
