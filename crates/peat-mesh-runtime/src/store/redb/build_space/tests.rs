use std::path::Path;

use peat_mesh_core::index::{Index, IndexedDocument, Indexes, Keys};
use peat_mesh_core::store::{BuildProgress, IndexRange, Store};

use super::super::RedbStore;
use super::super::tests::{killed, many, put};

const DOCUMENTS_COUNT: u64 = 1_000;

/// Gives each document of `things` this many scattered keys of 200 bytes, which differ between versions.
#[derive(Debug)]
struct Scattered {
    version: u32,
    keys_count: u8,
}

impl Index for Scattered {
    fn name(&self) -> &str {
        "scattered"
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn collection(&self) -> Option<&str> {
        Some("things")
    }

    fn add_keys(&self, document: &IndexedDocument<'_>, keys: &mut Keys) {
        for number in 0..self.keys_count {
            let (mut key, mut hasher) = ([0; 200], blake3::Hasher::new());
            hasher.update(&[self.version as u8, number]).update(document.doc.as_str().as_bytes());
            hasher.finalize_xof().fill(&mut key);
            keys.add(&key);
        }
    }
}

fn indexes(version: u32, keys_count: u8) -> Indexes {
    Indexes::new(vec![Box::new(Scattered { version, keys_count })])
}

/// Returns a store with version 1 of the index, and the space that it takes.
fn indexed(folder: &Path, is_compacted: bool) -> (RedbStore, u64) {
    let store = RedbStore::open(folder).unwrap();
    store.commit(&many(1..DOCUMENTS_COUNT + 1)).unwrap();
    indexes(1, 6).build(&store).unwrap();
    let end = store.journal_end().unwrap();
    while is_compacted && !store.drain_journal(end).unwrap() {}
    while store.copy_next().unwrap().is_some() {}
    let bytes = store.file_bytes() + crate::store::log::FILE_BYTES as u64;
    (store, bytes)
}

/// Builds in the background, with some writes in between. Checks that the store stays within its limit.
fn build_among_writes(store: &RedbStore, indexes: &Indexes) {
    let bytes_max = store.space_use().bytes_max.unwrap();
    indexes.begin(store).unwrap();
    let mut steps_count = 0_u64;
    while indexes.build_step(store).unwrap() {
        steps_count += 1;
        if steps_count.is_multiple_of(25) {
            let seq = store.last_seq().unwrap() + 1;
            let writes = [put(&format!("reports/{}", seq % 20), seq)];
            store.admit(&writes, 0).and_then(|_| store.commit(&writes)).unwrap();
        }
        store.shrink();
        assert!(store.used_bytes() <= bytes_max, "{} of {bytes_max}", store.used_bytes());
    }
}

fn progress(store: &RedbStore) -> BuildProgress {
    store.index_states().unwrap().remove(0).progress
}

#[test]
fn rebuild_in_a_nearly_full_store_completes_and_rejects_no_write() {
    for is_compacted in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let (store, bytes) = indexed(folder.path(), is_compacted);
        let store = store.with_bytes_max(Some(bytes * 8 / 5));
        build_among_writes(&store, &indexes(2, 6));
        assert_eq!(progress(&store), BuildProgress::Complete);
        indexes(2, 6).check(&RedbStore::open(killed(&store).path()).unwrap()).unwrap();
    }
}

#[test]
#[ignore = "extended: three builds in small steps"]
fn index_that_cannot_fit_gives_its_space_back_and_waits_for_more() {
    let folder = tempfile::tempdir().unwrap();
    let (store, bytes) = indexed(folder.path(), true);
    let (store, larger) = (store.with_bytes_max(Some(bytes * 8 / 5)), indexes(2, 15));
    build_among_writes(&store, &larger);
    assert_eq!(progress(&store), BuildProgress::Indexing(None, 0));
    assert_eq!(store.index_rows("scattered", &IndexRange::all(), 1).unwrap(), []);
    assert!(store.build_problem("scattered", 2).unwrap().contains("PEAT_STORE_MAX_BYTES"));

    let store = store.with_bytes_max(Some(bytes * 30));
    build_among_writes(&store, &larger);
    assert_eq!((progress(&store), store.build_problem("scattered", 2)), (BuildProgress::Complete, None));
    larger.check(&store).unwrap();
}

#[test]
fn kill_at_any_step_of_a_rebuild_brings_no_old_row_back() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..400)).unwrap();
    let (old, new) = (indexes(1, 4), indexes(2, 1));
    while old.build_step(&store).unwrap() {}
    new.begin(&store).unwrap();
    while new.build_step(&store).unwrap() {
        let copy = killed(&store);
        let reopened = RedbStore::open(copy.path()).unwrap();
        while new.build_step(&reopened).unwrap() {}
        new.check(&reopened).unwrap();
    }
    new.check(&store).unwrap();
}
