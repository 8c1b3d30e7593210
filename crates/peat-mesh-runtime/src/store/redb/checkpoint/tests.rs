use peat_mesh_core::store::{DocWrite, Store};

use super::*;
use crate::process_memory;
use crate::store::cache::{self, CacheSize};
use crate::store::redb::tests::{killed, many, opened};

fn cache_bytes(store: &RedbStore) -> usize {
    opened(store).cache.bytes
}

/// Makes small commits until the idle writer has made a checkpoint.
fn fill_log(store: &RedbStore, written: &mut Vec<DocWrite>) {
    loop {
        let seq = written.len() as u64 + 1;
        written.extend(many(seq..seq + 1));
        store.commit(&written[written.len() - 1..]).unwrap();
        store.checkpoint().unwrap();
        if opened(store).log().bytes() == 0 {
            return;
        }
    }
}

#[test]
fn growing_store_gets_its_larger_cache_once_no_read_is_running_and_loses_nothing() {
    let large = CacheSize::new(cache::LARGE_STORE_BYTES_MIN, process_memory::allowed_bytes());
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let mut written = Vec::new();
    fill_log(&store, &mut written);
    assert_eq!(cache_bytes(&store), cache::BYTES_MIN);

    let first = written.len();
    written.extend(many(first as u64 + 1..first as u64 + 81));
    for write in &mut written[first..] {
        write.json = Some(format!(r#"{{"text":"{}"}}"#, "x".repeat(1_000_000)));
    }
    store.commit(&written[first..]).unwrap();
    let reading = opened(&store);
    fill_log(&store, &mut written);
    assert!(Arc::ptr_eq(&reading, &opened(&store)));
    drop(reading);
    fill_log(&store, &mut written);
    assert_eq!(cache_bytes(&store), large.bytes);
    assert!(!store.health.has_failed(), "a stop would not save its fingerprints");

    let seq = written.len() as u64 + 1;
    written.extend(many(seq..seq + 1));
    store.commit(&written[written.len() - 1..]).unwrap();
    let copy = killed(&store);
    let after_crash = RedbStore::open(copy.path()).unwrap();
    // This makes the restored commit durable, so the next start does without the log.
    after_crash.checkpoint().unwrap();
    let without_log = killed(&after_crash);
    std::fs::remove_file(without_log.path().join(crate::store::log::FILE)).unwrap();
    for store in [store, after_crash, RedbStore::open(without_log.path()).unwrap()] {
        assert_eq!(cache_bytes(&store), large.bytes);
        for write in &written {
            assert_eq!(store.document(&write.doc).unwrap().map(|stored| stored.json), write.json);
        }
    }
}
