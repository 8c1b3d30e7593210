//! The store as one read sees it: the read gets only what its leases cover.
//!
//! A thread never waits for a lease. If the read needs more than is free, it fails, and [`super::reads`] repeats it after the wait.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use peat_mesh_core::DocId;
use peat_mesh_core::heads::Heads;
use peat_mesh_core::limits::{LARGE_WORK_BYTES_MIN, SMALL_READ_BYTES_MAX};
use peat_mesh_core::store::{
    BatchSize, BuildStep, Direction, DocWrite, DocumentChange, DocumentMeta, IdRange, IndexRange, IndexRow,
    IndexState, MemoryClaim, Removal, SavedDocument, Store, StoreError, StoredBatch, StoredDocument,
    StoredPage, StoredPlain, StoredRow,
};

use super::budget::Lease;
use super::reads::ReadMemory;

/// Size of the JSON after which a page of the store ends, in bytes. So a search through small documents is a small read.
const PAGE_BYTES_TARGET: usize = SMALL_READ_BYTES_MAX / 2;

/// The memory of one read. Sizes are in bytes.
#[derive(Debug, Default)]
pub(super) struct ReadUsage {
    pub(super) lease: Option<Lease>,
    pub(super) history_lease: Option<Lease>,
    /// What the read keeps until it ends.
    pub(super) kept: usize,
    /// The most that the read has had in addition, such as one page.
    pub(super) passing: usize,
    /// The work on the largest history; 0 if all were small.
    pub(super) history: usize,
    /// Whether the read was refused memory. Then its result is of no use.
    pub(super) is_short: bool,
}

#[derive(Debug)]
pub(super) struct MeteredStore<'a> {
    pub(super) store: &'a dyn Store,
    pub(super) memory: &'a ReadMemory,
    pub(super) usage: Mutex<ReadUsage>,
}

impl MeteredStore<'_> {
    fn usage(&self) -> MutexGuard<'_, ReadUsage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, kept: usize, passing: usize) -> Result<(), StoreError> {
        let mut usage = self.usage();
        (usage.kept, usage.passing) = (usage.kept + kept, usage.passing.max(passing));
        let bytes = usage.kept + usage.passing;
        usage.is_short |= !self.memory.try_cover(&mut usage.lease, bytes);
        usage.check()
    }

    /// Reads something whose size is only known afterwards.
    fn copy<T>(
        &self,
        read: impl FnOnce() -> Result<T, StoreError>,
        bytes: impl FnOnce(&T) -> usize,
    ) -> Result<T, StoreError> {
        self.usage().check()?;
        let _copying = self.memory.begin_copy();
        let found = read()?;
        self.add(0, bytes(&found)).map(|()| found)
    }
}

impl ReadUsage {
    fn check(&self) -> Result<(), StoreError> {
        let short = || StoreError::Io {
            operation: "read".to_owned(),
            reason: "other reads are using the available memory".to_owned(),
        };
        if self.is_short { Err(short()) } else { Ok(()) }
    }
}

/// Implements methods that return little, or that reads do not call.
macro_rules! unmetered {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $kind),*) -> Result<$result, StoreError> {
            self.store.$name($($argument),*)
        })*
    };
}

impl Store for MeteredStore<'_> {
    fn document(&self, doc: &DocId) -> Result<Option<StoredDocument>, StoreError> {
        self.copy(|| self.store.document(doc), |stored| stored.as_ref().map_or(0, |stored| stored.json.len()))
    }

    fn row(&self, doc: &DocId) -> Result<Option<StoredRow>, StoreError> {
        self.copy(|| self.store.row(doc), |stored| stored.as_ref().map_or(0, |stored| stored.bytes.len()))
    }

    fn chunks(&self, doc: &DocId) -> Result<Vec<Bytes>, StoreError> {
        // The claim for the history includes its chunks.
        self.copy(|| self.store.chunks(doc), |_| 0)
    }

    fn chunk_of(&self, change: &DocumentChange) -> Result<Option<Bytes>, StoreError> {
        self.copy(|| self.store.chunk_of(change), |_| 0)
    }

    fn list(&self, collection: &str, after: Option<&str>, limit: usize) -> Result<StoredPage, StoreError> {
        // Settings are small, and their readers expect whole pages.
        if limit == 0 || collection.starts_with('_') {
            return self.store.list(collection, after, limit);
        }
        let mut range = IdRange::all();
        if let Some(after) = after {
            range.pass(IdRange::only(after), Direction::Forward);
        }
        let size = BatchSize { count_max: limit, bytes_target: PAGE_BYTES_TARGET };
        let StoredBatch { documents, has_more } =
            self.documents_in(collection, &range, Direction::Forward, size)?;
        let next = documents.last().filter(|_| has_more).map(|last| last.doc.key().to_owned());
        Ok(StoredPage { count: self.store.list(collection, None, 0)?.count, documents, next })
    }

    fn documents_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        size: BatchSize,
    ) -> Result<StoredBatch, StoreError> {
        let size = BatchSize { bytes_target: size.bytes_target.min(PAGE_BYTES_TARGET), ..size };
        let bytes = |batch: &StoredBatch| batch.documents.iter().map(|stored| stored.json.len()).sum();
        self.copy(|| self.store.documents_in(collection, range, direction, size), bytes)
    }

    fn claim(&self, claim: MemoryClaim) -> Result<(), StoreError> {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        match claim {
            MemoryClaim::Kept(bytes) => self.add(bytes, 0),
            MemoryClaim::History(bytes) if bytes < LARGE_WORK_BYTES_MIN => self.add(0, size(bytes)),
            MemoryClaim::History(bytes) => {
                let mut usage = self.usage();
                usage.history = usage.history.max(size(bytes));
                usage.is_short |= !self.memory.histories.try_cover(&mut usage.history_lease, size(bytes));
                usage.check()
            }
        }
    }

    unmetered! {
        fn record(doc: &DocId) -> Option<DocumentMeta>;
        fn plain(doc: &DocId) -> Option<StoredPlain>;
        fn collections() -> Vec<(String, u64)>;
        fn changes_since(seq: u64, limit: usize) -> Vec<DocumentChange>;
        fn last_seq() -> u64;
        fn for_each_heads(visit: &mut dyn FnMut(DocId, Heads)) -> ();
        fn for_each_chunks(after: &str, visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> bool) -> ();
        fn for_each_saved(visit: &mut dyn FnMut(SavedDocument) -> bool) -> ();
        fn commit(writes: &[DocWrite]) -> ();
        fn remove(removals: &[Removal]) -> ();
        fn removed_seq(collection: Option<&str>) -> u64;
        fn long_ended_seq() -> u64;
        fn keep_replaced(documents: &[StoredDocument]) -> ();
        fn note(name: &str) -> String;
        fn set_note(name: &str, text: &str) -> ();
        fn for_each_due(is_live: bool, visit: &mut dyn FnMut(u64, DocId) -> bool) -> ();
        fn sync_checkpoints() -> Vec<(String, Vec<u8>)>;
        fn remember(keyspace: &str, checkpoints: &[u8]) -> ();
        fn for_each_index_row(index: &str, range: &IndexRange, visit: &mut dyn FnMut(&[u8], &str) -> bool) -> ();
        fn index_rows(index: &str, range: &IndexRange, limit: usize) -> Vec<IndexRow>;
        fn index_rows_backward(index: &str, range: &IndexRange, limit: usize) -> Vec<IndexRow>;
        fn ids_in(collection: &str, range: &IdRange, direction: Direction, limit: usize) -> Vec<DocId>;
        fn records_in(collection: &str, range: &IdRange, limit: usize) -> Vec<(DocId, DocumentMeta)>;
        fn index_states() -> Vec<IndexState>;
        fn build_index(step: &BuildStep) -> ();
    }
}
