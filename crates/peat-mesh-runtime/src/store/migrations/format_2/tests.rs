use std::cell::RefCell;
use std::env;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use ::redb::WriteTransaction;
use peat_mesh_core::store::{ChunkWrite, DocumentChange, DocumentMeta, SavedDocument, Store};
use tempfile::TempDir;

use super::*;
use crate::store::RedbStore;
use crate::store::log as today;
use crate::store::redb::tests::{killed, many, put};
use crate::store::tables::{INDEX_CHANGES, INDEX_ROWS, INDEXES};

/// Copies of a folder, as a kill after each step leaves it.
type Kills = Vec<(&'static str, TempDir)>;

thread_local! {
    static KILLS: RefCell<Option<(PathBuf, Kills)>> = const { RefCell::new(None) };
}

/// The variable with the folder of a process that is killed while it copies a store.
const KILLED_FOLDER: &str = "KILLED_FOLDER";

/// Copies the folder that this thread watches. A process that will be killed prints the step.
pub(super) fn passed(step: &'static str) {
    if env::var_os(KILLED_FOLDER).is_some() {
        println!("{step}");
    }
    KILLS.with_borrow_mut(|watched| {
        if let Some((folder, kills)) = watched {
            kills.push((step, copy_of(folder)));
        }
    });
}

fn copy_of(folder: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    copy
}

/// Opens a store and returns the steps of its copy.
fn open_watched(folder: &Path) -> (RedbStore, Kills) {
    KILLS.set(Some((folder.to_owned(), Kills::new())));
    let store = RedbStore::open(folder).unwrap();
    (store, KILLS.take().unwrap().1)
}

/// Everything that a store has of its documents.
type Content = (Vec<(SavedDocument, DocumentMeta)>, Vec<DocumentChange>, Vec<(String, u64)>);

fn content(store: &RedbStore) -> Content {
    let mut documents = Vec::new();
    store
        .for_each_saved(&mut |saved| {
            documents.push(saved);
            true
        })
        .unwrap();
    let with_record = |saved: SavedDocument| {
        let record = store.record(&saved.doc).unwrap().unwrap();
        (saved, record)
    };
    let documents = documents.into_iter().map(with_record).collect();
    (documents, store.changes_since(0, usize::MAX).unwrap(), store.collections().unwrap())
}

/// Creates a store of format 2, and returns it with its content. The last commits are only in the log.
fn old_store(documents_count: u64) -> (TempDir, Content) {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..documents_count)).unwrap();
    let mut deleted = put("things/00000002", documents_count);
    (deleted.json, deleted.chunk) = (None, ChunkWrite::Append(vec![8; 90].into()));
    store.commit(&[deleted]).unwrap();
    drop(store);
    let store = RedbStore::open(folder.path()).unwrap();
    for seq in documents_count + 1..documents_count + 5 {
        let mut write = put(&format!("things/{:08}", seq % 3 + 1), seq);
        write.chunk = ChunkWrite::Append(vec![9; 50].into());
        store.commit(&[write]).unwrap();
    }
    let old = killed(&store);
    make_old(old.path());
    (old, content(&store))
}

/// Changes a store without open transactions to format 2.
fn make_old(folder: &Path) {
    let database = Database::open(folder.join(file::FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    with_old_versions(&transaction, JSON, 0);
    with_old_versions(&transaction, CHANGES, CHANGE_FIXED_BYTES);
    transaction.delete_table(INDEX_ROWS).unwrap();
    transaction.delete_table(INDEX_CHANGES).unwrap();
    transaction.delete_table(INDEXES).unwrap();
    super::super::set_format(&transaction, FORMAT_2).unwrap();
    transaction.commit().unwrap();

    let path = folder.join(today::FILE);
    let mut bytes = today::load(&path).unwrap();
    for at in (0..bytes.len()).step_by(today::BLOCK_BYTES) {
        let record = &mut bytes[at..];
        if record.starts_with(today::MAGIC) {
            let body_bytes = u32::from_le_bytes(record[4..8].try_into().unwrap()) as usize;
            let body = &record[today::HEADER_BYTES..][..body_bytes];
            let old = log::digest(at, &record[..today::DIGEST_AT], body);
            record[today::DIGEST_AT..today::HEADER_BYTES].copy_from_slice(&old);
        }
    }
    fs::write(path, bytes).unwrap();
}

/// Replaces the versions in a table, which are at this place in each value, by those of format 2.
fn with_old_versions<K: Key + 'static>(
    transaction: &WriteTransaction,
    table: TableDefinition<'static, K, &'static [u8]>,
    at: usize,
) {
    let mut table = transaction.open_table(table).unwrap();
    let mut rows = Vec::new();
    for row in table.iter().unwrap() {
        let (key, packed) = row.unwrap();
        let (before, rest) = packed.value().split_at(at);
        let old = [before, &[5; VERSION_BYTES], &rest[1 + 8 * usize::from(rest[0])..]].concat();
        rows.push((K::as_bytes(&key.value()).as_ref().to_vec(), old));
    }
    for (key, old) in rows {
        table.insert(K::from_bytes(&key), &*old).unwrap();
    }
}

#[test]
fn a_store_of_format_2_opens_with_everything() {
    let (folder, wanted) = old_store(300);
    let store = RedbStore::open(folder.path()).unwrap();
    assert!(content(&store) == wanted);
    store.commit(&[put("things/new", 1_000)]).unwrap();
    drop(store);
    assert_eq!(RedbStore::open(folder.path()).unwrap().last_seq().unwrap(), 1_000);
    let mut names: Vec<_> =
        fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["documents.redb", "documents.sums", "documents.wal"]);
}

#[test]
fn a_store_of_format_2_without_its_log_opens() {
    let (folder, _) = old_store(30);
    fs::remove_file(folder.path().join(today::FILE)).unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    assert_eq!(store.last_seq().unwrap(), 30);
}

#[test]
fn a_copy_continues_after_a_kill_at_each_step() {
    let (folder, wanted) = old_store(300);
    let (store, kills) = open_watched(folder.path());
    assert!(content(&store) == wanted);
    let pieces = |kills: &Kills| kills.iter().filter(|(step, _)| *step == "a piece is copied").count();
    let all = pieces(&kills);
    assert!(all > 10, "{all}");
    let mut done = 0;
    for (number, (step, folder)) in kills.iter().enumerate() {
        let (store, rest) = open_watched(folder.path());
        assert!(content(&store) == wanted, "killed after step {number}, {step}");
        match *step {
            "a piece is copied" => {
                done += 1;
                assert_eq!(pieces(&rest), all - done, "killed after piece {done}");
            }
            "the copy has its name" => assert!(rest.is_empty()),
            _ => {}
        }
    }
}

#[test]
fn a_copy_gets_complete_although_kill_9_ends_each_process() {
    if let Some(folder) = env::var_os(KILLED_FOLDER) {
        return drop(RedbStore::open(Path::new(&folder)).unwrap());
    }
    let name = "store::migrations::format_2::tests::a_copy_gets_complete_although_kill_9_ends_each_process";
    let (folder, wanted) = old_store(1_000);
    let mut kills_count = 0;
    loop {
        let mut process = Command::new(env::current_exe().unwrap())
            .args(["--exact", name, "--nocapture"])
            .env(KILLED_FOLDER, folder.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // Each process copies a few pieces, and is killed while it copies the next one.
        let lines = BufReader::new(process.stdout.take().unwrap()).lines().map(Result::unwrap);
        let pieces = lines.filter(|line| line.ends_with("a piece is copied")).take(3).count();
        process.kill().unwrap();
        process.wait().unwrap();
        if pieces < 3 {
            break;
        }
        kills_count += 1;
        assert!(kills_count < 100, "the copy does not continue");
    }
    assert!(kills_count > 5, "{kills_count}");
    assert!(content(&RedbStore::open(folder.path()).unwrap()) == wanted);
}

#[test]
fn a_copy_of_another_state_is_not_continued() {
    let (folder, _) = old_store(300);
    let (_, kills) = open_watched(folder.path());
    let (_, interrupted) = &kills[kills.len() / 2];
    let (other, wanted) = old_store(200);
    for name in [file::FILE, today::FILE] {
        fs::copy(other.path().join(name), interrupted.path().join(name)).unwrap();
    }
    assert!(content(&RedbStore::open(interrupted.path()).unwrap()) == wanted);
}

#[test]
fn a_corrupt_store_of_format_2_stays_as_it_is() {
    for name in [file::FILE, today::FILE] {
        let (folder, _) = old_store(300);
        let path = folder.path().join(name);
        let mut bytes = fs::read(&path).unwrap();
        let at = if name == file::FILE { bytes.len() / 2 } else { 100 };
        bytes[at..at + 3_000].fill(0x5a);
        fs::write(&path, &bytes).unwrap();
        let error = RedbStore::open(folder.path()).unwrap_err();
        assert!(error.to_string().contains(&format!("{name} is corrupt")), "{error}");
        assert!(fs::read(&path).unwrap() == bytes, "the file was changed");
        assert!(!folder.path().join(file::NEW_FILE).exists());
    }
}
