//! A store whose files are deleted, replaced or overwritten while it is open.

use std::collections::BTreeMap;
use std::fs;

use super::super::{dense_copy, log};
use super::tests::{drop_database, killed, many};
use super::*;

fn files(folder: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let paths = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), blake3::hash(&fs::read(path).unwrap()))).collect()
}

fn is_lost<T>(result: Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::FolderLost { .. }))
}

/// What an operator does to a folder, with an earlier copy of it.
type Mishap = fn(&Path, &Path);

#[test]
fn store_without_its_files_rejects_commits_keeps_its_documents_and_changes_nothing() {
    let mishaps: [Mishap; 6] = [
        |folder, _| fs::remove_dir_all(folder).unwrap(),
        |folder, _| fs::remove_file(folder.join(file::FILE)).unwrap(),
        |folder, _| fs::remove_file(folder.join(log::FILE)).unwrap(),
        |folder, copy| fs::rename(copy.join(file::FILE), folder.join(file::FILE)).unwrap(),
        |folder, copy| fs::rename(copy.join(log::FILE), folder.join(log::FILE)).unwrap(),
        |folder, copy| {
            fs::rename(folder, folder.with_extension("old")).unwrap();
            fs::rename(copy, folder).unwrap();
        },
    ];
    // The small commit goes to the log, and the large one to the database.
    for (mishap, end) in mishaps.into_iter().flat_map(|mishap| [(mishap, 13), (mishap, 600)]) {
        let top = tempfile::tempdir().unwrap();
        let folder = top.path().join("store");
        let store = RedbStore::open(&folder).unwrap();
        let copy = killed(&store);
        store.commit(&many(1..12)).unwrap();
        mishap(&folder, copy.path());
        assert!(is_lost(store.commit(&many(12..end))));

        let before = files(&folder);
        assert!(is_lost(store.commit(&many(700..701))) && is_lost(store.set_note("note", "text")));
        assert!(is_lost(store.recover()) && is_lost(store.copy_next()));
        assert!(store.failure().unwrap().contains("backup"));
        store.refill_from_free_pages();
        assert_eq!(store.list("things", None, 100).unwrap().documents.len(), 11);
        drop(store);
        assert_eq!(files(&folder), before);
    }
}

#[test]
fn copy_that_is_written_over_the_open_files_stays_intact() {
    for is_checkpointed in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let store = RedbStore::open(folder.path()).unwrap();
        store.commit(&many(1..4)).unwrap();
        let copy = killed(&store);
        store.commit(&many(4..if is_checkpointed { 600 } else { 8 })).unwrap();
        for name in [file::FILE, log::FILE] {
            fs::copy(copy.path().join(name), folder.path().join(name)).unwrap();
            // As `cp -a` does. It also keeps a coarse clock from giving both writes the same time.
            let file = fs::File::open(folder.path().join(name)).unwrap();
            file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        }
        let before = files(folder.path());
        assert!(is_lost(store.commit(&many(700..701))));
        drop(store);
        assert_eq!(files(folder.path()), before);
        assert_eq!(RedbStore::open(folder.path()).unwrap().last_seq().unwrap(), 3);
    }
}

#[test]
fn compaction_under_way_does_not_replace_the_operators_file() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let copy = killed(&store);
    store.commit(&many(1..600)).unwrap();
    while store.copy_next().unwrap().is_some() {}
    store.commit(&many(600..601)).expect("the store's own compaction is no loss");
    assert!(store.copy_next().unwrap().is_some());
    fs::rename(copy.path().join(file::FILE), store.path()).unwrap();
    let before = files(folder.path());
    assert!(before.contains_key(&folder.path().join(dense_copy::FILE)));
    assert!(is_lost(store.copy_next()));
    drop(store);
    assert_eq!(files(folder.path()), before);
}

#[test]
fn failed_store_does_not_open_a_copy_in_the_place_of_its_file() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let copy = killed(&store);
    store.commit(&many(1..1_000)).unwrap();
    drop_database(&store);
    for name in [file::FILE, log::FILE] {
        fs::rename(copy.path().join(name), folder.path().join(name)).unwrap();
    }
    let before = files(folder.path());
    assert!(is_lost(store.last_seq()) && store.failure().is_some());
    drop(store);
    assert_eq!(files(folder.path()), before);
    assert_eq!(RedbStore::open(folder.path()).unwrap().last_seq().unwrap(), 0);
}
