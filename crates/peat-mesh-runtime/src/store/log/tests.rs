use std::fs;

use ::redb::ReadableTable;
use peat_mesh_core::NodeName;
use peat_mesh_core::heads::ChangeHash;
use peat_mesh_core::store::{ChunkWrite, CommitSize, IndexChanges, IndexKey, Origin, Store};
use tempfile::TempDir;

use super::super::RedbStore;
use super::super::redb::tests::{fail_log, fill_disk, killed, many, opened, put};
use super::*;

/// The number of small commits after which a checkpoint is due.
const DUE_COUNT: u64 = (FILE_BYTES / BLOCK_BYTES - 2) as u64;

/// Opens a store, and makes a small commit for each of these numbers.
fn with(folder: &TempDir, seqs: std::ops::Range<u64>) -> RedbStore {
    let store = RedbStore::open(folder.path()).unwrap();
    one_by_one(&store, seqs);
    store
}

fn one_by_one(store: &RedbStore, seqs: std::ops::Range<u64>) {
    for seq in seqs {
        store.commit(&many(seq..seq + 1)).unwrap();
    }
}

/// Copies the files as a killed process leaves them, and changes the log.
fn with_log(store: &RedbStore, change: impl FnOnce(&mut Vec<u8>)) -> TempDir {
    let folder = killed(store);
    let path = folder.path().join(FILE);
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(&path, bytes).unwrap();
    folder
}

/// Expects that the store is refused because of its log, and that no file is changed.
fn refused(folder: &TempDir) -> OpenError {
    let read = || [FILE, file::FILE].map(|name| fs::read(folder.path().join(name)).unwrap());
    let before = read();
    let error = RedbStore::open(folder.path()).unwrap_err();
    assert!(read() == before, "a file was changed");
    assert!(error.to_string().contains("documents.wal"), "{error}");
    error
}

/// Returns the last sequence number without the log.
fn without_log(store: &RedbStore) -> u64 {
    let folder = killed(store);
    fs::remove_file(folder.path().join(FILE)).unwrap();
    RedbStore::open(folder.path()).unwrap().last_seq().unwrap()
}

#[test]
fn a_killed_store_opens_with_all_small_commits() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    for seq in 1..=600 {
        one_by_one(&store, seq..seq + 1);
        if seq % 37 == 0 {
            let copy = killed(&store);
            for _ in 0..2 {
                // The next run is killed before it writes.
                let reopened = RedbStore::open(copy.path()).unwrap();
                assert_eq!(reopened.last_seq().unwrap(), seq);
                assert_eq!(reopened.list("things", None, 0).unwrap().count, seq);
                let again = killed(&reopened);
                assert_eq!(RedbStore::open(again.path()).unwrap().last_seq().unwrap(), seq);
            }
            let reopened = RedbStore::open(copy.path()).unwrap();
            one_by_one(&reopened, seq + 1..seq + 4);
            let again = RedbStore::open(killed(&reopened).path()).unwrap();
            assert_eq!(again.changes_since(0, 1000).unwrap().len() as u64, seq + 3);
        }
        if seq % DUE_COUNT == 0 {
            store.checkpoint().unwrap();
            assert_eq!(without_log(&store), seq);
        }
    }
}

#[test]
fn a_checkpoint_needs_enough_records() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..DUE_COUNT);
    store.checkpoint().unwrap();
    assert_eq!(without_log(&store), 0);
    one_by_one(&store, DUE_COUNT..DUE_COUNT + 1);
    store.checkpoint().unwrap();
    assert_eq!(without_log(&store), DUE_COUNT);
}

#[test]
fn larger_records_fill_the_log_before_a_checkpoint() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..1);
    let log_bytes = || opened(&store).log().bytes();
    for first in (1..).step_by(100) {
        let before_bytes = log_bytes();
        store.commit(&many(first..first + 100)).unwrap();
        let is_due = log_bytes() + 2 * (log_bytes() - before_bytes) >= FILE_BYTES as u64;
        store.checkpoint().unwrap();
        assert_eq!(log_bytes() == 0, is_due, "after {first}");
        if is_due {
            return assert_eq!(without_log(&store), first + 99);
        }
    }
}

#[test]
fn large_commits_and_a_full_log_lead_to_a_checkpoint() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    store.commit(&many(6..1_000)).unwrap();
    assert_eq!(without_log(&store), 999);
    let full = 1_000 + (FILE_BYTES / BLOCK_BYTES) as u64;
    one_by_one(&store, 1_000..full);
    assert_eq!(without_log(&store), 999);
    one_by_one(&store, full..full + 1);
    assert_eq!(without_log(&store), full);
    one_by_one(&store, full + 1..full + 3);
    assert_eq!(RedbStore::open(killed(&store).path()).unwrap().last_seq().unwrap(), full + 2);
}

#[test]
fn an_incomplete_last_record_is_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    let last = 4 * BLOCK_BYTES;
    for at in [last, last + 5, last + 20, last + 30, last + 200, last + 500] {
        let copy = with_log(&store, |bytes| bytes[at] ^= 0x10);
        let reopened = RedbStore::open(copy.path()).unwrap();
        assert_eq!(reopened.last_seq().unwrap(), 4, "a bit at {at}");
        one_by_one(&reopened, 5..9);
        assert_eq!(RedbStore::open(killed(&reopened).path()).unwrap().last_seq().unwrap(), 8);
    }
}

#[test]
fn a_corrupt_record_before_others_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    for block in 0..4 {
        for at in [0, 5, 20, 30, 200, 500] {
            let copy = with_log(&store, |bytes| bytes[block * BLOCK_BYTES + at] ^= 0x10);
            let error = refused(&copy);
            assert!(matches!(error, OpenError::LogCorrupt { .. }), "{error:?}");
            assert!(error.to_string().contains(&format!("byte {}", block * BLOCK_BYTES)), "{error}");
        }
    }
    let swapped = with_log(&store, |bytes| {
        let first = bytes[..BLOCK_BYTES].to_vec();
        bytes.copy_within(BLOCK_BYTES..2 * BLOCK_BYTES, 0);
        bytes[BLOCK_BYTES..2 * BLOCK_BYTES].copy_from_slice(&first);
    });
    assert!(matches!(refused(&swapped), OpenError::LogCorrupt { .. }));
}

#[test]
fn a_truncated_log_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    for len in [0, 1, BLOCK_BYTES, 5 * BLOCK_BYTES, FILE_BYTES - 1] {
        let copy = with_log(&store, |bytes| bytes.truncate(len));
        assert!(matches!(refused(&copy), OpenError::LogCorrupt { .. }));
    }
}

#[test]
fn a_log_without_its_database_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    let before = killed(&store);
    one_by_one(&store, 6..DUE_COUNT + 1);
    store.checkpoint().unwrap();
    assert_eq!(without_log(&store), DUE_COUNT);
    one_by_one(&store, DUE_COUNT + 1..DUE_COUNT + 3);

    let other = tempfile::tempdir().unwrap();
    drop(with(&other, 1..6));
    for database in [&before, &other] {
        let mixed = killed(&store);
        fs::copy(database.path().join(file::FILE), mixed.path().join(file::FILE)).unwrap();
        assert!(matches!(refused(&mixed), OpenError::LogOfAnother { .. }));
    }
    let empty = killed(&store);
    fs::remove_file(empty.path().join(file::FILE)).unwrap();
    let error = RedbStore::open(empty.path()).unwrap_err();
    assert!(matches!(error, OpenError::LogOfAnother { .. }), "{error:?}");
    fs::remove_file(empty.path().join(FILE)).unwrap();
    assert_eq!(RedbStore::open(empty.path()).unwrap().last_seq().unwrap(), 0);
}

#[test]
fn commits_go_to_the_database_if_the_log_fails() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    fail_log(&store);
    one_by_one(&store, 6..9);
    assert_eq!(without_log(&store), 8);
}

#[test]
fn a_full_disk_loses_no_commit_of_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    for _ in 0..3 {
        fill_disk(&store);
        let error = store.commit(&many(6..7)).unwrap_err();
        assert!(error.to_string().contains("disk is full"), "{error}");
        assert_eq!(store.list("things", None, 0).unwrap().count, 5);
    }
    one_by_one(&store, 6..9);
    assert_eq!(RedbStore::open(killed(&store).path()).unwrap().last_seq().unwrap(), 8);
}

#[test]
fn decoded_writes_equal_the_encoded_ones() {
    let key = |text: &str| IndexKey { index: "words".into(), key: text.as_bytes().into() };
    let mut peer = put("c/peer", 7);
    peer.index = IndexChanges { added: vec![key("new"), key("")], removed: vec![key("old")] };
    peer.origin = Origin::Peer(NodeName::new("cluster/node").unwrap());
    peer.heads = peat_mesh_core::Heads::new((0..40).map(|byte| ChangeHash([byte; 32])).collect());
    let mut gone = put("c/gone", 8);
    gone.json = None;
    gone.index.removed = vec![key("gone")];
    gone.chunk = peat_mesh_core::store::ChunkWrite::Append(vec![1, 2, 3].into());
    let writes = vec![put("c/a", 6), peer, gone];
    let bytes = record::encode(&writes, RECORD_BYTES_MAX).unwrap();
    assert_eq!(record::decode(&bytes).unwrap(), writes);
    assert_eq!(record::encode(&writes, bytes.len() - 1), None);
    for end in 0..bytes.len() {
        // A cut between two writes is one write less.
        if let Some(found) = record::decode(&bytes[..end]) {
            assert!(found.len() < writes.len() && writes.starts_with(&found), "cut at {end}");
        }
    }
}

#[test]
fn records_have_the_bytes_that_are_drawn() {
    let mut write = DocWrite {
        doc: "c/a".parse().unwrap(),
        seq: 9,
        heads: peat_mesh_core::Heads::new(vec![ChangeHash([5; 32])]),
        json: Some("{}".to_owned()),
        chunk: peat_mesh_core::store::ChunkWrite::Replace(vec![7, 7].into()),
        origin: Origin::Peer(NodeName::new("bob").unwrap()),
        changed_ms: 0x0102,
        index: IndexChanges::default(),
        plain: None,
    };
    let mut golden = vec![9, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 3];
    golden.extend(b"\x03\0\0\0c/a\x03\0\0\0bob\x20\0\0\0");
    golden.extend([5; 32]);
    golden.extend(b"\x02\0\0\0\x07\x07\x02\0\0\0{}");
    assert_eq!(record::encode(std::slice::from_ref(&write), RECORD_BYTES_MAX).unwrap(), golden);
    write.index.added = vec![IndexKey { index: "i".into(), key: [8, 9].into() }];
    golden[16] |= 4;
    golden.extend(b"\0\0\0\0\x01\0\0\0\x01\0\0\0i\x02\0\0\0\x08\x09");
    assert_eq!(record::encode(&[write], RECORD_BYTES_MAX).unwrap(), golden);
}

#[test]
fn a_log_that_was_moved_away_is_refused_later() {
    let folder = tempfile::tempdir().unwrap();
    drop(with(&folder, 1..6));
    let crashed = killed(&with(&folder, 6..10));
    let aside = tempfile::tempdir().unwrap();
    fs::rename(crashed.path().join(FILE), aside.path().join(FILE)).unwrap();
    let store = RedbStore::open(crashed.path()).unwrap();
    store.commit(&[put("other/a", 6)]).unwrap();
    drop(store);
    fs::copy(aside.path().join(FILE), crashed.path().join(FILE)).unwrap();
    assert!(matches!(refused(&crashed), OpenError::LogOfAnother { .. }));
}

#[test]
fn a_corrupt_log_of_another_store_is_refused() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    drop(with(&one, 1..6));
    let log = with_log(&with(&two, 1..20), |bytes| bytes[5] ^= 1);
    fs::copy(log.path().join(FILE), one.path().join(FILE)).unwrap();
    assert!(matches!(refused(&one), OpenError::LogOfAnother { .. }));
}

#[test]
fn a_log_deleted_from_an_open_store_is_not_created() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..6);
    fs::remove_file(folder.path().join(FILE)).unwrap();
    fill_disk(&store);
    let error = store.commit(&many(6..7)).unwrap_err().to_string();
    assert!(error.contains("documents.wal was deleted"), "{error}");
    drop(store);
    assert!(!folder.path().join(FILE).exists());
}

const ANCHORS: &str = "p~/anchors";

fn anchors(folder: &TempDir) -> Option<Vec<u8>> {
    let all = RedbStore::open(folder.path()).unwrap().sync_checkpoints().unwrap();
    all.into_iter().find(|(key, _)| key == ANCHORS).map(|(_, value)| value)
}

#[test]
fn anchors_need_no_checkpoint_and_survive_two_kills() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..4);
    store.remember(ANCHORS, b"old").unwrap();
    one_by_one(&store, 4..6);
    store.remember(ANCHORS, b"new").unwrap();
    assert_eq!(without_log(&store), 0);
    let copy = killed(&store);
    let reopened = RedbStore::open(copy.path()).unwrap();
    assert_eq!(anchors(&killed(&reopened)).unwrap(), b"new");
    // The older values are still in the file.
    reopened.remember(ANCHORS, b"newest").unwrap();
    assert_eq!(anchors(&killed(&reopened)).unwrap(), b"newest");
    reopened.remember(ANCHORS, b"").unwrap();
    assert_eq!(anchors(&killed(&reopened)), None);
}

#[test]
fn anchors_that_follow_a_lost_commit_are_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..3);
    store.remember(ANCHORS, b"before").unwrap();
    one_by_one(&store, 3..4);
    store.remember(ANCHORS, b"after").unwrap();
    assert_eq!(anchors(&with_log(&store, |bytes| bytes[2 * BLOCK_BYTES + 50] ^= 1)).unwrap(), b"before");
}

#[test]
fn anchors_of_a_lost_commit_do_not_describe_another_one_with_its_number() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..4);
    store.remember(ANCHORS, b"lost").unwrap();
    let copy = with_log(&store, |bytes| bytes[2 * BLOCK_BYTES + 50] ^= 1);
    drop(with(&copy, 3..4));
    assert_eq!(anchors(&copy), None);
}

#[test]
fn commits_and_amendments_share_a_log_that_fills_up() {
    let folder = tempfile::tempdir().unwrap();
    let store = with(&folder, 1..1);
    for seq in 1..=140_u64 {
        one_by_one(&store, seq..seq + 1);
        store.remember(ANCHORS, &seq.to_le_bytes()).unwrap();
        if seq > 125 {
            let copy = killed(&store);
            assert_eq!(anchors(&copy).unwrap(), seq.to_le_bytes());
            assert_eq!(RedbStore::open(copy.path()).unwrap().last_seq().unwrap(), seq);
        }
    }
}

#[test]
fn decoded_amendments_equal_the_encoded_ones() {
    let ended = Amendment::Ended(vec![("p~/a".parse().unwrap(), 7), ("p~/b".parse().unwrap(), 9)]);
    for amendment in [ended, Amendment::Checkpoints { key: ANCHORS.to_owned(), value: vec![0, 255] }] {
        let bytes = amendment.encode(5).unwrap();
        assert_eq!((Amendment::number(&bytes), Amendment::decode(&bytes)), (Some(5), Some(amendment)));
    }
}

#[test]
fn small_commits_of_peers_and_anchors_change_no_page_before_a_read_needs_them() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let origin = Origin::Peer(NodeName::new("van").unwrap());
    for first in (1..400).step_by(10) {
        let writes = (first..first + 10).map(|seq| DocWrite { origin: origin.clone(), ..put("a/1", seq) });
        store.commit(&Vec::from_iter(writes)).unwrap();
        store.remember(ANCHORS, &first.to_le_bytes()).unwrap();
    }
    let is_in_tables = || opened(&store).tables().unwrap().json.get("a/1").unwrap().is_some();
    assert!(!is_in_tables());
    assert_eq!(store.sync_checkpoints().unwrap(), [(ANCHORS.to_owned(), 391_u64.to_le_bytes().to_vec())]);
    assert!(is_in_tables());
}

#[test]
fn writer_knows_how_many_blocks_a_commit_of_rows_takes() {
    let mut write = put("readings~/truck-1:1790000000", 1);
    write.origin = Origin::Peer(NodeName::new("truck-1").unwrap());
    let json = write.json.clone().unwrap();
    for stamps_bytes in 1_600..1_800 {
        let row = [&vec![7; stamps_bytes], json.as_bytes()].concat();
        let size =
            (0..2).fold(CommitSize::default(), |size, _| size.with_row(&write.doc, &write.origin, row.len()));
        write.chunk = ChunkWrite::Replace(row.into());
        let body = record::encode(&[write.clone(), write.clone()], RECORD_BYTES_MAX).unwrap();
        assert_eq!(size.blocks_count() * BLOCK_BYTES, blocks_bytes(&body), "{stamps_bytes}");
    }
}
