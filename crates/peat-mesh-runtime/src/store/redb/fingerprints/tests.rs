use std::fs;
use std::path::Path;

use peat_mesh_core::latest::CLOCK_MS_MIN;
use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteRequest};
use tempfile::TempDir;

use super::super::super::{checked_file, file, log};
use super::*;

const FILES: [&str; 4] = [file::FILE, log::FILE, checked_file::FILE, FILE];

fn put(store: &RedbStore, doc: &str) {
    let work = WriteOp::Put(serde_json::Map::new());
    let request = WriteRequest::of_client(doc.parse().unwrap(), work);
    let outcomes = DocumentWriter::new(store, [1; 16]).unwrap().run(store, [request], CLOCK_MS_MIN);
    assert!(outcomes[0].result.is_ok());
}

fn evict(store: &RedbStore, doc: &str) {
    DocumentWriter::new(store, [1; 16]).unwrap().remove(store, vec![doc.parse().unwrap()]).unwrap();
}

/// Returns a folder with each of [`FILES`] from its own source, if that has it.
fn mix(sources: [&Path; 4]) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for (name, source) in FILES.iter().zip(sources).filter(|(name, source)| source.join(name).exists()) {
        fs::copy(source.join(name), copy.path().join(name)).unwrap();
    }
    copy
}

/// Runs a node on a copy of a folder, and stops it.
fn run(before: &TempDir, work: impl FnOnce(&RedbStore)) -> TempDir {
    let folder = mix([before.path(); 4]);
    let store = RedbStore::open(folder.path()).unwrap();
    store.take_fingerprints(&[]).unwrap();
    work(&store);
    store.keep_fingerprints(Fingerprints::load(&store, &[]).unwrap());
    folder
}

/// Returns an empty folder, and one with three rows. Their store remembers a sync checkpoint.
fn three_rows() -> (TempDir, TempDir) {
    let empty = tempfile::tempdir().unwrap();
    let full = run(&empty, |store| {
        ["p~/a", "p~/b", "q~/a"].into_iter().for_each(|doc| put(store, doc));
        ["p~", "q~"].into_iter().for_each(|keyspace| store.remember(keyspace, b"met").unwrap());
    });
    (empty, full)
}

#[test]
fn saved_fingerprints_are_used_once() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    put(&store, "p~/a");
    // These show where the result comes from.
    store.keep_fingerprints(Fingerprints::default());
    drop(store);
    let store = RedbStore::open(folder.path()).unwrap();
    assert_eq!([(); 2].map(|()| store.take_fingerprints(&[]).unwrap().len()), [0, 1]);
}

#[test]
fn every_mix_of_the_files_of_several_copies_has_the_fingerprints_of_its_documents() {
    let (empty, full) = three_rows();
    let [without_a, without_b] = ["p~/a", "p~/b"].map(|doc| run(&full, |store| evict(store, doc)));
    let longer = run(&full, |store| put(store, "p~/c"));
    let copies = [&empty, &full, &without_a, &without_b, &longer].map(TempDir::path);
    let mut opened_count = 0;
    for number in 0..copies.len().pow(3) {
        let [database, log, saved] = [1, 5, 25].map(|unit| copies[number / unit % copies.len()]);
        let folder = mix([database, log, saved, saved]);
        // A log of another database is refused.
        let Ok(store) = RedbStore::open(folder.path()) else { continue };
        let real = Fingerprints::load(&store, &[]).unwrap();
        assert_eq!(store.take_fingerprints(&[]).unwrap().summary(), real.summary(), "mix {number}");
        opened_count += 1;
    }
    assert!(opened_count > 100, "{opened_count}");
}

#[test]
fn fingerprints_do_not_count_for_a_file_that_was_put_back_while_the_node_ran() {
    let (_, full) = three_rows();
    let folder = run(&full, |store| {
        evict(store, "p~/a");
        fs::rename(full.path().join(file::FILE), store.path()).unwrap();
    });
    assert_eq!(RedbStore::open(folder.path()).unwrap().take_fingerprints(&[]).unwrap().len(), 3);
}

#[test]
fn checkpoints_for_rows_that_only_the_file_of_version_0_2_has_are_forgotten() {
    let store_folder = three_rows().1;
    let store = RedbStore::open(store_folder.path()).unwrap();
    let last = store.changes_since(2, 1).unwrap().remove(0);
    let mut content =
        [&MAGIC_0_2[..], &store.id.to_le_bytes(), &3u64.to_le_bytes(), b"q~/a", &last.version.to_bytes()]
            .concat();
    Fingerprints::load(&store, &[]).unwrap().pack(&mut |piece| content.extend(piece));
    evict(&store, "p~/a");
    store.remember("p~", b"met").unwrap();
    saved_copy::save(&store.folder().join(FILE), content).unwrap();
    assert_eq!(store.take_fingerprints(&[]).unwrap().len(), 2);
    assert_eq!(store.sync_checkpoints().unwrap(), [("q~".to_owned(), b"met".to_vec())]);
}
