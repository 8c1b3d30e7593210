use std::fs;

use peat_mesh_core::heads::ChangeHash;
use peat_mesh_core::store::{ChunkWrite, IndexChanges, MemoryStore, Origin, check_conformance};
use tempfile::TempDir;

use super::super::log;
use super::*;

/// Returns a write of a document with about 200 bytes of JSON.
pub(in crate::store) fn put(text: &str, seq: u64) -> DocWrite {
    let mut hash = [1; 32];
    hash[..8].copy_from_slice(&seq.to_be_bytes());
    DocWrite {
        doc: text.parse().unwrap(),
        seq,
        heads: Heads::new(vec![ChangeHash(hash)]),
        json: Some(format!(r#"{{"seq":{seq},"text":"{}"}}"#, "x".repeat(180))),
        chunk: ChunkWrite::Replace(vec![7; 277].into()),
        origin: Origin::Local,
        changed_ms: seq,
        index: IndexChanges::default(),
        plain: None,
    }
}

pub(in crate::store) fn many(range: std::ops::Range<u64>) -> Vec<DocWrite> {
    range.map(|seq| put(&format!("things/{seq:08}"), seq)).collect()
}

/// Drops the database as after a failure. The next call opens the files again.
pub(in crate::store) fn drop_database(store: &RedbStore) {
    *store.current() = Current::Dropped(Weak::new());
}

/// Copies the files as a killed process leaves them.
pub(in crate::store) fn killed(store: &RedbStore) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for name in [file::FILE, log::FILE] {
        fs::copy(store.path().with_file_name(name), copy.path().join(name)).unwrap();
    }
    copy
}

#[test]
fn the_store_conforms_to_the_contract() {
    let mut folders: Vec<TempDir> = Vec::new();
    check_conformance(&mut || {
        let folder = tempfile::tempdir().unwrap();
        let store = RedbStore::open(folder.path()).unwrap();
        folders.push(folder);
        Box::new(store)
    });
}

#[test]
fn a_closed_store_opens_with_all_documents() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("data/node-1");
    let store = RedbStore::open(&folder).unwrap();
    store.commit(&many(1..100)).unwrap();
    let page = store.list("things", None, 200).unwrap();
    drop(store);
    let mut names: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["documents.redb", "documents.sums", "documents.wal"]);
    // The log of a closed store is empty.
    fs::remove_file(folder.join("documents.wal")).unwrap();

    let store = RedbStore::open(&folder).unwrap();
    assert_eq!(store.list("things", None, 200).unwrap(), page);
    assert_eq!(store.last_seq().unwrap(), 99);
    store.commit(&many(100..101)).unwrap();
    assert_eq!(store.list("things", None, 0).unwrap().count, 100);
}

#[test]
fn a_copy_of_an_open_store_has_all_commits() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    for round in 0..20 {
        let from = round * 50 + 1;
        store.commit(&many(from..from + 50)).unwrap();
        let crashed = killed(&store);
        let reopened = RedbStore::open(crashed.path()).unwrap();
        assert_eq!(reopened.last_seq().unwrap(), from + 49);
        assert_eq!(reopened.collections().unwrap(), store.collections().unwrap());
        reopened.commit(&many(from + 50..from + 60)).unwrap();
    }
}

#[test]
fn reads_continue_during_a_commit() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..10)).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..50 {
                    // A page and its count come from one moment.
                    let page = store.list("things", None, 10_000).unwrap();
                    assert_eq!(page.count, page.documents.len() as u64);
                }
            });
        }
        for round in 1..20 {
            store.commit(&many(round * 10..round * 10 + 10)).unwrap();
        }
    });
    assert_eq!(store.last_seq().unwrap(), 199);
}

#[test]
fn the_heads_of_a_hundred_thousand_documents_are_visited() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..100_001)).unwrap();
    let mut seen = 0;
    store.for_each_heads(&mut |_, heads| seen += heads.as_slice().len()).unwrap();
    assert_eq!(seen, 100_000);
    assert_eq!(store.collections().unwrap(), [("things".to_owned(), 100_000)]);
}

pub(in crate::store) fn opened(store: &RedbStore) -> Arc<Opened> {
    match &*store.current() {
        Current::Open(opened) => Arc::clone(opened),
        other => panic!("the store is {other:?}"),
    }
}

pub(in crate::store) fn fill_disk(store: &RedbStore) {
    opened(store).staged.fail_writes(true);
    fail_log(store);
}

pub(in crate::store) fn fail_log(store: &RedbStore) {
    opened(store).log().fail_writes();
}

#[test]
fn the_store_works_again_after_a_full_disk() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..100)).unwrap();
    fill_disk(&store);
    let error = store.commit(&many(100..1_000)).unwrap_err();
    assert!(
        matches!(&error, StoreError::Full { operation, .. } if operation == "commit 900 documents"),
        "{error:?}"
    );

    // The next calls open the file again, on a disk that has space by then.
    assert_eq!(store.last_seq().unwrap(), 99);
    assert_eq!(store.list("things", None, 0).unwrap().count, 99);
    store.commit(&many(100..1_000)).unwrap();
    assert_eq!(store.list("things", None, 0).unwrap().count, 999);
}

#[test]
fn the_first_read_after_a_failure_finds_the_commits_of_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let before = opened(&store);
    let database = before.database().unwrap();
    store.commit(&many(1..6)).unwrap();
    fill_disk(&store);
    database.begin_write().unwrap().commit().unwrap_err();
    drop(before);
    assert_eq!(store.list("things", None, 0).unwrap().count, 5);
}

#[test]
fn a_store_that_could_not_be_opened_waits_before_the_next_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..100)).unwrap();
    let (at, reason) = (Instant::now() + Duration::from_secs(3_600), "too many open files".to_owned());
    *store.current() = Current::Failed { at, is_full: false, reason };
    assert!(store.last_seq().unwrap_err().to_string().contains("too many open files"));
    drop_database(&store);
    assert_eq!((store.last_seq().unwrap(), store.failure()), (99, None));
}

/// Returns a store that opens although the JSON of document 500 has changed on the disk, and the places of the change.
fn with_changed_byte(folder: &Path) -> (RedbStore, Vec<u64>) {
    RedbStore::open(folder).unwrap().commit(&many(1..2_000)).unwrap();
    let path = folder.join(file::FILE);
    let (mut bytes, marker) = (fs::read(&path).unwrap(), br#"{"seq":500,"#);
    let places: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(marker)).collect();
    places.iter().for_each(|at| bytes[*at] = b'[');
    fs::write(&path, bytes).unwrap();
    (RedbStore::open(folder).unwrap(), places.into_iter().map(|at| at as u64).collect())
}

#[test]
fn corruption_is_a_failure_at_once_whoever_finds_it() {
    let finders: [fn(&RedbStore); 5] = [
        |store| _ = store.document(&put("things/00000500", 1).doc),
        |store| _ = store.list("things", None, 10_000),
        |store| _ = store.for_each_saved(&mut |_| true),
        |store| {
            let again = |seq| put(&format!("things/{:08}", seq - 2_000), seq);
            let _ = store.commit(&(2_001..3_000).map(again).collect::<Vec<_>>());
        },
        |store| {
            opened(store).tally.set_free_bytes(u64::MAX / 2);
            while store.shrink() == Some(Duration::ZERO) {}
        },
    ];
    for (number, find) in finders.into_iter().enumerate() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = with_changed_byte(folder.path());
        assert_eq!(store.failure(), None);
        find(&store);
        // A check of the file holds this lock.
        let _checking = store.current();
        assert!(store.failure().is_some_and(|reason| reason.contains("corrupt")), "finder {number}");
    }
}

#[test]
fn a_page_that_was_read_wrongly_once_is_no_lasting_failure() {
    use std::os::unix::fs::FileExt;

    let folder = tempfile::tempdir().unwrap();
    let (store, places) = with_changed_byte(folder.path());
    let other_read = store.with_log(&String::new, |_| {
        assert!(store.document(&put("things/00000500", 1).doc).is_err() && store.failure().is_some());
        let file = fs::File::options().write(true).open(store.path()).unwrap();
        places.iter().for_each(|at| file.write_all_at(b"{", *at).unwrap());
        Ok(())
    });
    assert!(other_read.is_ok());
    assert_eq!(store.failure(), None, "the last read has checked the file");
}

#[test]
fn reads_of_corrupt_pages_return_errors() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..2_000)).unwrap();
    let path = store.path().to_owned();
    drop(store);

    // All pages but the first, in which the header is, one at a time.
    let whole = fs::read(&path).unwrap();
    let mut refused = 0;
    for page in (1..whole.len() / 4096).step_by(7) {
        let mut bytes = whole.clone();
        bytes[page * 4096..(page + 1) * 4096].fill(0xa5);
        fs::write(&path, &bytes).unwrap();
        match RedbStore::open(folder.path()) {
            Ok(store) => {
                let read = store.for_each_heads(&mut |_, _| {});
                let listed = store.list("things", None, 10_000);
                let changes = store.changes_since(0, 10_000);
                refused += usize::from(read.is_err() || listed.is_err() || changes.is_err());
            }
            Err(OpenError::Corrupt { .. }) => {
                refused += 1;
                assert!(fs::read(&path).unwrap() == bytes, "page {page}: the file was changed");
            }
            Err(other) => panic!("page {page}: {other}"),
        }
    }
    assert!(refused > 0);
}

#[test]
#[should_panic(expected = "the visitor's own")]
fn a_panic_of_a_visitor_reaches_the_caller() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..3)).unwrap();
    let _ = store.for_each_heads(&mut |_, _| panic!("the visitor's own"));
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(24))]

    #[test]
    fn runs_of_ascending_and_equal_documents_are_stored_as_in_memory(
        runs in proptest::collection::vec((0u64..600, 1u64..90, 1usize..4, 2u64..9), 1..12),
    ) {
        let folder = tempfile::tempdir().unwrap();
        let (store, model) = (RedbStore::open(folder.path()).unwrap(), MemoryStore::new());
        let (mut writes, mut seq) = (Vec::new(), 0);
        for (first, count, step, every) in runs {
            let times = |number: u64| if number.is_multiple_of(3 * every) { every as usize } else { 1 };
            for number in (first..first + count).step_by(step).flat_map(|n| std::iter::repeat_n(n, times(n))) {
                seq += 1;
                let mut write = put(&format!("c{}/{number:03}", number / 200), seq);
                write.json.take_if(|_| seq % every == 0);
                if seq % every == 1 {
                    write.chunk = ChunkWrite::Append(vec![8; 40].into());
                }
                writes.push(write);
            }
        }
        for writes in writes.chunks(150) {
            store.commit(writes).unwrap();
            model.commit(writes).unwrap();
        }
        let all = |store: &dyn Store| (store.changes_since(0, usize::MAX).unwrap(), store.collections().unwrap());
        assert_eq!(all(&store), all(&model));
        for DocWrite { doc, .. } in &writes {
            let stored = |store: &dyn Store| {
                (store.record(doc).unwrap(), store.document(doc).unwrap(), store.chunks(doc).unwrap())
            };
            assert_eq!(stored(&store), stored(&model), "{doc}");
        }
    }
}
