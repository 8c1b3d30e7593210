use std::fs;

use ::redb::{Database, ReadableDatabase, ReadableTableMetadata};
use peat_mesh_core::index::Indexes;
use peat_mesh_core::store::Store;
use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteRequest};
use serde_json::json;

use super::super::RedbStore;
use super::super::redb::tests::killed;
use super::super::tables::INDEX_CHANGES;

/// Puts or deletes one of a few documents, each of which references two of a few blobs.
fn request(number: usize) -> WriteRequest {
    let blob = |number: usize| json!({ "$blob": format!("{:064x}", number % 7) });
    let object = json!({ "number": number, "files": [blob(number), blob(number / 3)] });
    let work = match number % 5 {
        0 => WriteOp::Delete,
        _ => WriteOp::Put(object.as_object().unwrap().clone()),
    };
    let doc = format!("c{}/{}", number % 2, number % 11).parse().unwrap();
    WriteRequest::of_client(doc, work)
}

#[test]
fn index_matches_the_documents_after_a_kill_before_the_checkpoint() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    for number in 1..=60 {
        writer.run(&store, [request(number)], 0);
        Indexes::default().check(&store).unwrap();
        if number % 4 == 0 {
            let copy = killed(&store);
            let reopened = RedbStore::open(copy.path()).unwrap();
            assert_eq!(reopened.last_seq().unwrap(), writer.last_seq());
            Indexes::default().check(&reopened).unwrap();
            // The next run continues with the keys of the log.
            let mut next = DocumentWriter::new(&reopened, [2; 16]).unwrap();
            next.run(&reopened, (number + 1..number + 9).map(request), 0);
            Indexes::default().check(&reopened).unwrap();
        }
    }
    let without_log = killed(&store);
    fs::remove_file(without_log.path().join("documents.wal")).unwrap();
    assert_eq!(
        RedbStore::open(without_log.path()).unwrap().last_seq().unwrap(),
        0,
        "there was no checkpoint"
    );
}

#[test]
fn index_of_a_killed_store_is_rebuilt_without_old_rows() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    for number in 1..=30 {
        writer.run(&store, [request(number)], 0);
    }
    let copy = killed(&store);
    let reopened = RedbStore::open(copy.path()).unwrap();
    // A version of the program without indexes, and then this one again.
    Indexes::new(Vec::new()).build(&reopened).unwrap();
    assert!(Indexes::default().check(&reopened).is_err());
    drop(reopened);
    let reopened = RedbStore::open(copy.path()).unwrap();
    Indexes::default().build(&reopened).unwrap();
    Indexes::default().check(&reopened).unwrap();
    assert_eq!(reopened.last_seq().unwrap(), writer.last_seq());
}

#[test]
fn journal_keeps_only_changes_that_the_table_lacks() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    for number in 1..=1_000 {
        writer.run(&store, [request(number)], 0);
    }
    Indexes::default().check(&store).unwrap();
    drop(store);
    let database = Database::open(folder.path().join("documents.redb")).unwrap();
    let journal = database.begin_read().unwrap().open_table(INDEX_CHANGES).unwrap();
    assert!((1..100).contains(&journal.len().unwrap()), "{:?}", journal.len());
}
