//! The store in a redb file.
//!
//! Any thread can read, and does not wait for the disk to write. A commit costs one fsync: of the log if the commit is small,
//! else of the database. The caller gathers waiting writes into one commit.
//!
//! After a failed write, redb refuses all calls until the file is opened again. So a failure drops the database, and the
//! next call opens the file, see `durable`. A node with a full disk can read at once, and write as soon as there is space.

mod build_space;
mod calls;
mod checkpoint;
mod copy_space;
mod expiries;
mod fingerprints;
mod fold;
#[cfg(test)]
mod folder_tests;
mod footprint;
mod full_disk;
mod health;
mod limit;
mod reopen;
mod saved;
mod scrub;
mod shrink;
#[cfg(test)]
mod space_tests;
mod unverified;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use ::redb::{ReadableDatabase, ReadableTable};
use bytes::Bytes;
use peat_mesh_core::heads::Heads;
use peat_mesh_core::id::DocId;
use peat_mesh_core::index::{blob_refs, conflict_files};
use peat_mesh_core::limits;
use peat_mesh_core::store::{
    BatchSize, BuildAdmission, BuildStep, Direction, DocWrite, DocumentChange, DocumentMeta, ErasedBlob,
    IdRange, IndexRange, IndexRow, IndexState, Purge, Removal, SavedDocument, Store, StoreError, StoreSizes,
    StoredBatch, StoredDocument, StoredPage, StoredPlain, StoredRow,
};

pub(crate) use self::footprint::StoreFootprint;
use self::health::corrupt;
use super::checked_file;
use super::durable::Durable;
use super::error::OpenError;
use super::fault::Fault;
use super::file;
use super::index;
use super::lock::StoreLock;
use super::open;
use super::opened::Opened;
use super::progress::StartupProgress;
use super::ranges;
use super::replaced::ReplacedFile;
use super::reserve::{CommitPurpose, Reserve};
use super::rows;
use super::sizes;
use super::tables::{self, CHANGES, DOCUMENTS, JSON, META};
use super::view::ViewDepth;
use crate::files::guard::FolderGuard;

/// A store of documents in a redb file.
#[derive(Debug)]
pub struct RedbStore {
    path: PathBuf,
    guard: Arc<FolderGuard>,
    lock: StoreLock,
    id: u64,
    current: Mutex<Current>,
    /// Notified when the last read of a failed database has ended.
    unused: Condvar,
    /// Replaced together with the file.
    durable: Mutex<Arc<Durable>>,
    health: Arc<health::StoreHealth>,
    saved: saved::SavedFiles,
    reserve: Reserve,
    full_disk: full_disk::FullDisk,
    copy_limit: Option<copy_space::FolderLimit>,
    index_growth: footprint::IndexGrowth,
    replaced: Mutex<ReplacedFile>,
    limit: Option<limit::SizeLimit>,
    builds: Mutex<build_space::IndexBuilds>,
    /// Other threads than the writer hold this while they write, so that the copy misses nothing.
    shrinking: Mutex<shrink::Shrinking>,
    has_erased: tokio::sync::watch::Sender<bool>,
    /// At least the blobs of all pending erasures. In memory, so that other blobs are served after the database has failed.
    erased_hashes: Mutex<BTreeSet<[u8; 32]>>,
    /// Whether the file was replaced, and its folder is not synced yet.
    is_renamed: AtomicBool,
    /// Whether the last process has not closed the store, and the writer has not been idle since the start.
    is_after_crash: AtomicBool,
}

#[derive(Debug)]
enum Current {
    Open(Arc<Opened>),
    /// The database has failed. The next call opens the file again, when no read uses the database any more.
    Dropped(Weak<Opened>),
    Closed,
    /// The file could not be opened again.
    Failed {
        at: Instant,
        is_full: bool,
        reason: String,
    },
}

impl RedbStore {
    /// Opens the store in `folder`. Creates the folder and an empty store if they are missing.
    ///
    /// After a crash, checks the checksum of every page in use. Otherwise, each page is checked when it is read.
    ///
    /// # Errors
    /// When the file is in use, corrupt or newer than this program, or the disk fails. A refused file stays as it is.
    pub fn open(folder: &Path) -> Result<Self, OpenError> {
        Self::open_with(folder, FolderGuard::new(folder), None)
    }

    /// Works like [`RedbStore::open`], and reports each read of the file until the start has ended. `guard` is
    /// that of the data folder around the store.
    pub(crate) fn open_with(
        folder: &Path,
        guard: Arc<FolderGuard>,
        progress: Option<&StartupProgress>,
    ) -> Result<Self, OpenError> {
        let lock = open::claim(folder)?;
        // redb changes the file when it opens it.
        let state = checked_file::state_in(folder);
        let is_after_crash = AtomicBool::new(!folder.join(checked_file::FILE).exists());
        let durable = Durable::new(&guard);
        let opened = open::open(folder, &durable, progress)?;
        // The saved fingerprints can include rows that an amendment has just removed.
        let saved = saved::SavedFiles::new(state.filter(|_| !opened.was_amended));
        let id = opened.log().store();
        let (path, full_disk) = (folder.join(file::FILE), full_disk::FullDisk::default());
        full_disk.note_opened(&opened, &path);
        let current = Mutex::new(Current::Open(Arc::new(opened)));
        let (durable, (unused, health, limit, shrinking)) = (Mutex::new(durable), Default::default());
        // The last process can have been killed right after it replaced the file.
        let is_renamed = AtomicBool::new(true);
        let store = Self {
            path,
            guard,
            lock,
            id,
            current,
            unused,
            durable,
            health,
            saved,
            reserve: Reserve::new(folder),
            full_disk,
            copy_limit: None,
            index_growth: Default::default(),
            replaced: Mutex::default(),
            limit,
            builds: Mutex::default(),
            shrinking,
            has_erased: Default::default(),
            erased_hashes: Mutex::default(),
            is_renamed,
            is_after_crash,
        };
        store.remove_copy();
        Ok(store)
    }

    /// Returns the random number of the store. Sequence numbers of another store mean nothing here.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new(""))
    }

    /// Returns the database, unless it has failed.
    fn if_open(&self) -> Option<Arc<Opened>> {
        if let Current::Open(opened) = &*self.current() { Some(Arc::clone(opened)) } else { None }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn failed(operation: &dyn Fn() -> String, is_full: bool, reason: String) -> StoreError {
    let operation = operation();
    if is_full { StoreError::Full { operation, reason } } else { StoreError::Io { operation, reason } }
}

impl Drop for RedbStore {
    fn drop(&mut self) {
        self.close();
    }
}

impl Store for RedbStore {
    fn record(&self, doc: &DocId) -> Result<Option<DocumentMeta>, StoreError> {
        self.with_doc("read the record of", doc, ViewDepth::History, |view| view.record())
    }

    fn document(&self, doc: &DocId) -> Result<Option<StoredDocument>, StoreError> {
        self.with_doc("read", doc, ViewDepth::Newest, |view| view.document())
    }

    fn chunks(&self, doc: &DocId) -> Result<Vec<Bytes>, StoreError> {
        if doc.is_row() {
            return Ok(self.row(doc)?.map(|row| row.bytes).into_iter().collect());
        }
        self.with_doc("read the chunks of", doc, ViewDepth::History, |view| view.chunks())
    }

    fn chunk_of(&self, change: &DocumentChange) -> Result<Option<Bytes>, StoreError> {
        if change.doc.is_row() {
            return Ok(self.row(&change.doc)?.filter(|row| row.seq == change.seq).map(|row| row.bytes));
        }
        self.with_doc("read the last chunk of", &change.doc, ViewDepth::Newest, |view| {
            view.chunk_of(change.seq)
        })
    }

    fn plain(&self, doc: &DocId) -> Result<Option<StoredPlain>, StoreError> {
        self.with_doc("read the fields of", doc, ViewDepth::History, |view| view.plain())
    }

    fn list(&self, collection: &str, after: Option<&str>, limit: usize) -> Result<StoredPage, StoreError> {
        let size = BatchSize { count_max: limit, bytes_target: limits::PAGE_JSON_BYTES_TARGET };
        self.read(&|| format!("list {collection}"), |opened| ranges::page(opened, collection, after, size))
    }

    fn documents_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        size: BatchSize,
    ) -> Result<StoredBatch, StoreError> {
        let read = |opened: &Opened| ranges::documents(opened, collection, range, direction, size);
        self.read(&|| format!("list {collection}"), read)
    }

    fn ids_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<DocId>, StoreError> {
        let read = |opened: &Opened| ranges::ids(opened, collection, range, direction, limit);
        self.read(&|| format!("list {collection}"), read)
    }

    fn records_in(
        &self,
        collection: &str,
        range: &IdRange,
        limit: usize,
    ) -> Result<Vec<(DocId, DocumentMeta)>, StoreError> {
        self.with(&|| format!("list {collection}"), |database| {
            ranges::records(database, collection, range, limit)
        })
    }

    fn collections(&self) -> Result<Vec<(String, u64)>, StoreError> {
        self.with(&|| "list the collections".to_owned(), |database| sizes::counts(&database.begin_read()?))
    }

    fn sizes(&self, may_lag: bool) -> Result<StoreSizes, StoreError> {
        let (keyspaces, counts) = self.read(&|| "read its sizes".to_owned(), |opened| {
            if !may_lag {
                opened.database()?;
            }
            let tables = opened.tables()?;
            Ok((sizes::read(&tables.transaction)?, sizes::counts(&tables.transaction)?))
        })?;
        let (used, disk) = (self.space_use(), self.reserve.disk());
        let free_bytes = (disk.bytes > 0).then_some(disk.free_bytes);
        Ok(StoreSizes {
            counts,
            keyspaces,
            bytes: used.bytes,
            bytes_max: self.limit.as_ref().map(limit::SizeLimit::usable_bytes),
            free_bytes,
        })
    }

    fn changes_since(&self, seq: u64, limit: usize) -> Result<Vec<DocumentChange>, StoreError> {
        self.with(&|| format!("read the changes after {seq}"), |database| {
            let transaction = database.begin_read()?;
            let removed = tables::number(&transaction.open_table(META)?, &tables::removed_key(None))?;
            let table = transaction.open_table(CHANGES)?;
            let entries = table.range((Bound::Excluded(seq), Bound::Unbounded))?;
            let mut changes = Vec::new();
            for entry in
                entries.filter(|entry| !matches!(entry, Ok((seq, _)) if seq.value() == removed)).take(limit)
            {
                let (seq, packed) = entry?;
                changes.push(tables::unpack_change(seq.value(), packed.value())?);
            }
            Ok(changes)
        })
    }

    /// Reads the last entry of the change index, which only a newer entry can replace.
    fn last_seq(&self) -> Result<u64, StoreError> {
        self.with(&|| "read the last sequence number".to_owned(), |database| {
            let table = database.begin_read()?.open_table(CHANGES)?;
            Ok(table.last()?.map_or(0, |(seq, _)| seq.value()))
        })
    }

    fn for_each_heads(&self, visit: &mut dyn FnMut(DocId, Heads)) -> Result<(), StoreError> {
        // A panic of the visitor is no corruption, and goes to the caller.
        let mut thrown = None;
        let read = self.visit(&|| "read the heads of all documents".to_owned(), |database| {
            let table = database.begin_read()?.open_table(DOCUMENTS)?;
            for entry in table.iter()? {
                let (key, packed) = entry?;
                let doc = tables::parse_doc(&DOCUMENTS, key.value())?;
                let record = tables::unpack_record(key.value(), packed.value())?;
                if let Err(panic) = panic::catch_unwind(AssertUnwindSafe(|| visit(doc, record.heads))) {
                    thrown = Some(panic);
                    break;
                }
            }
            Ok(())
        });
        match thrown {
            Some(panic) => panic::resume_unwind(panic),
            None => read,
        }
    }

    fn for_each_chunks(
        &self,
        after: &str,
        visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> bool,
    ) -> Result<(), StoreError> {
        self.visit(&|| "read the chunks of all documents".to_owned(), |database| {
            let transaction = database.begin_read()?;
            tables::for_each_chunks(&transaction, after, &mut |doc, chunks| Ok(visit(doc, chunks)))
        })
    }

    fn for_each_saved(&self, visit: &mut dyn FnMut(SavedDocument) -> bool) -> Result<(), StoreError> {
        self.visit(&|| "read all documents for a backup".to_owned(), |database| {
            // The transaction shows one moment.
            let transaction = database.begin_read()?;
            let json = transaction.open_table(JSON)?;
            tables::for_each_chunks(&transaction, "", &mut |doc, chunks| {
                let json = match json.get(doc.as_str())? {
                    Some(packed) => Some(tables::unpack_json(doc.clone(), packed.value())?.json),
                    None => None,
                };
                Ok(visit(SavedDocument { doc, json, changes: chunks.concat().into() }))
            })
        })
    }

    fn admit(&self, writes: &[DocWrite], taken_bytes: i64) -> Result<i64, StoreError> {
        self.giving_way(writes, || {
            self.check_disk(writes).and_then(|()| self.check_limit(writes, taken_bytes))
        })
        .inspect_err(|error| self.note_refusal(error))
    }

    fn commit(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        if writes.is_empty() {
            return Ok(());
        }
        self.giving_way(writes, || self.commit_writes(writes, false))
    }

    fn commit_essential(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        self.commit_writes(writes, true)
    }

    fn remove(&self, removals: &[Removal]) -> Result<(), StoreError> {
        if removals.is_empty() {
            return Ok(());
        }
        self.remove_documents(removals)
    }

    fn long_ended_seq(&self) -> Result<u64, StoreError> {
        Ok(self.older_changes()?.last_seq)
    }

    fn removed_seq(&self, collection: Option<&str>) -> Result<u64, StoreError> {
        self.with(&|| "read the last removal".to_owned(), |database| {
            tables::number(&database.begin_read()?.open_table(META)?, &tables::removed_key(collection))
        })
    }

    fn keep_replaced(&self, documents: &[StoredDocument]) -> Result<(), StoreError> {
        self.append_replaced(documents)
    }

    fn before_purges(&self, purges: &[Purge]) -> Result<(), StoreError> {
        self.record_purges(purges)
    }

    fn note_erased(&self, erased: &[(DocId, Vec<[u8; 32]>)]) -> Result<(), StoreError> {
        self.record_erasures(erased)
    }

    fn erased_blobs(&self, only: Option<[u8; 32]>) -> Result<Vec<ErasedBlob>, StoreError> {
        self.pending_blobs(only)
    }

    fn note_uploaded(&self, hash: [u8; 32]) -> Result<(), StoreError> {
        self.record_upload(hash)
    }

    fn note(&self, name: &str) -> Result<String, StoreError> {
        self.with(&|| format!("read note {name:?}"), |database| {
            let meta = database.begin_read()?.open_table(META)?;
            let note = meta.get(format!("note/{name}").as_str())?;
            Ok(note.map(|note| String::from_utf8_lossy(note.value()).into_owned()).unwrap_or_default())
        })
    }

    fn set_note(&self, name: &str, text: &str) -> Result<(), StoreError> {
        let _no_copy_step = self.shrinking();
        self.write(&|| format!("write note {name:?}"), true, |opened| {
            opened.set_meta(&format!("note/{name}"), text.as_bytes())
        })
    }

    fn row(&self, doc: &DocId) -> Result<Option<StoredRow>, StoreError> {
        self.with_doc("read", doc, ViewDepth::Newest, |view| view.row())
    }

    fn for_each_due(
        &self,
        is_live: bool,
        visit: &mut dyn FnMut(u64, DocId) -> bool,
    ) -> Result<(), StoreError> {
        self.visit(&|| "read the deadlines".to_owned(), |database| {
            rows::for_each_due(&database.begin_read()?, is_live, visit)
        })
    }

    fn sync_checkpoints(&self) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        self.with(&|| "read the meetings".to_owned(), |database| {
            rows::sync_checkpoints(&database.begin_read()?)
        })
    }

    fn remember(&self, keyspace: &str, checkpoints: &[u8]) -> Result<(), StoreError> {
        let purpose = if checkpoints.is_empty() { CommitPurpose::Relief } else { CommitPurpose::Content };
        self.write_logged(&|| "write a meeting".to_owned(), (purpose, 1), |opened, may_log| {
            opened.remember(keyspace, checkpoints, may_log)
        })
    }

    fn for_each_index_row(
        &self,
        index: &str,
        range: &IndexRange,
        visit: &mut dyn FnMut(&[u8], &str) -> bool,
    ) -> Result<(), StoreError> {
        let state = RefCell::new((range.clone(), visit));
        self.read(&|| format!("read index {index:?}"), |opened| {
            let (left, visit) = &mut *state.borrow_mut();
            index::consume_rows(opened, index, left, *visit)
        })
    }

    fn index_rows(&self, index: &str, range: &IndexRange, limit: usize) -> Result<Vec<IndexRow>, StoreError> {
        let read = |opened: &Opened| index::rows(opened, index, range, Direction::Forward, limit);
        self.read(&|| format!("read index {index:?}"), read)
    }

    fn index_rows_backward(
        &self,
        index: &str,
        range: &IndexRange,
        limit: usize,
    ) -> Result<Vec<IndexRow>, StoreError> {
        let read = |opened: &Opened| index::rows(opened, index, range, Direction::Backward, limit);
        self.read(&|| format!("read index {index:?}"), read)
    }

    fn index_states(&self) -> Result<Vec<IndexState>, StoreError> {
        self.read(&|| "read the states of the indexes".to_owned(), index::states)
    }

    fn admit_build(&self, step: &BuildStep) -> Result<BuildAdmission, StoreError> {
        self.make_room_for_build(step)
    }

    fn build_problem(&self, index: &str, version: u32) -> Option<String> {
        self.why_postponed(index, version)
    }

    fn build_index(&self, step: &BuildStep) -> Result<(), StoreError> {
        let operation = || format!("build index {:?}", step.name);
        let build = |opened: &Opened| {
            let mut log = opened.log();
            // This commit is durable, and with it everything that is in the log.
            index::build(opened, step)?;
            log.restart();
            Ok(())
        };
        // A node cannot start without its own indexes, so they get the reserve of a full disk. So does a step that adds nothing.
        let is_own = [blob_refs::NAME, conflict_files::NAME].contains(&step.name.as_str());
        self.write(&operation, is_own || step.added.is_empty(), build)
    }

    fn recover(&self) -> Result<(), StoreError> {
        self.write_again()
    }

    fn failure(&self) -> Option<String> {
        if let Some(reason) =
            self.folder_loss().map(|loss| loss.to_string()).or_else(|| self.health.failure())
        {
            return Some(reason);
        }
        if let Some(reason) = self.why_full() {
            return Some(format!("the disk is full, only deletes and settings are accepted: {reason}"));
        }
        let Current::Open(opened) = &*self.current.try_lock().ok()? else { return None };
        let refusal = opened.staged.refusal()?;
        Some(format!("documents can only be read, because the disk refuses writes: {refusal}"))
    }

    fn check_folder(&self) -> Result<(), StoreError> {
        Ok(self.guard.check()?)
    }

    fn folder_loss(&self) -> Option<StoreError> {
        self.guard.known().err().map(StoreError::from)
    }

    fn close(&self) {
        let is_own = self.guard.check().is_ok();
        let helpers = self.stop_shrinking();
        let current = std::mem::replace(&mut *self.current(), Current::Closed);
        if is_own {
            self.reserve.close();
        }
        // A read may still use the database. Then the last one closes it, and the next start checks all pages.
        if let Current::Open(opened) = current
            && let Some(opened) = Arc::into_inner(opened)
            && let Some(closed) = opened.close(self.folder())
        {
            self.save_for_start(&closed);
        }
        // A panic of a helper is in the log already.
        helpers.into_iter().for_each(|helper| _ = helper.join());
        self.guard.release();
        self.lock.release();
    }

    fn shrink(&self) -> Option<Duration> {
        self.shrink_step()
    }

    fn is_near_limit(&self) -> bool {
        self.is_nearly_full()
    }

    fn commit_count_max(&self) -> usize {
        self.fitting_count()
    }

    fn checkpoint(&self) -> Result<(), StoreError> {
        self.checkpoint_if_due()
    }
}

#[cfg(test)]
pub(super) mod tests;
