//! A store for tests that behaves like a bad disk, or like one that an older program has used.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;

use crate::heads::Heads;
use crate::id::DocId;
use crate::store::{
    BatchSize, BuildStep, ChunkWrite, Direction, DocWrite, DocumentChange, DocumentMeta, IdRange, IndexRange,
    IndexRow, IndexState, MemoryStore, Removal, SavedDocument, Store, StoreError, StoredBatch,
    StoredDocument, StoredPage, StoredPlain, StoredRow,
};

#[derive(Debug, Default)]
pub(super) struct TestDisk {
    pub(super) store: MemoryStore,
    /// Whether commits are stored and then report a failure.
    pub(super) lies: AtomicBool,
    /// Whether an older program writes. It does not know the table of the present fields.
    pub(super) is_old: AtomicBool,
    /// Whether only essential writes succeed.
    pub(super) is_full: AtomicBool,
    /// Whether notes cannot be written.
    pub(super) refuses_notes: AtomicBool,
    /// The present fields, and the number of increments in them.
    plain: Mutex<HashMap<DocId, (Bytes, usize)>>,
    /// How often all chunks of a document were read. Automerge needs them.
    pub(super) histories_count: AtomicUsize,
    /// The most increments that were read after present fields.
    pub(super) increments_max: AtomicUsize,
}

impl TestDisk {
    pub(super) fn new(store: MemoryStore) -> Self {
        Self { store, ..Self::default() }
    }

    fn keep_plain(&self, write: &DocWrite, increments_count: usize) {
        let mut plain = self.plain.lock().unwrap();
        if write.json.is_none() || matches!(write.chunk, ChunkWrite::Replace(_)) {
            plain.remove(&write.doc);
        }
        if let Some(packed) = &write.plain {
            plain.insert(write.doc.clone(), (packed.clone(), increments_count));
        }
    }
}

fn check_space(is_full: &AtomicBool) -> Result<(), StoreError> {
    match is_full.load(Ordering::Relaxed) {
        true => Err(StoreError::Full { operation: "write".to_owned(), reason: "no space left".to_owned() }),
        false => Ok(()),
    }
}

impl Store for TestDisk {
    fn record(&self, doc: &DocId) -> Result<Option<DocumentMeta>, StoreError> {
        self.store.record(doc)
    }
    fn document(&self, doc: &DocId) -> Result<Option<StoredDocument>, StoreError> {
        self.store.document(doc)
    }
    fn chunks(&self, doc: &DocId) -> Result<Vec<Bytes>, StoreError> {
        self.histories_count.fetch_add(1, Ordering::Relaxed);
        self.store.chunks(doc)
    }
    fn plain(&self, doc: &DocId) -> Result<Option<StoredPlain>, StoreError> {
        let Some((packed, count)) = self.plain.lock().unwrap().get(doc).cloned() else { return Ok(None) };
        let increments: Vec<Bytes> = self.store.chunks(doc)?.into_iter().skip(count + 1).collect();
        self.increments_max.fetch_max(increments.len(), Ordering::Relaxed);
        Ok(Some(StoredPlain { packed, increments }))
    }
    fn list(&self, collection: &str, after: Option<&str>, limit: usize) -> Result<StoredPage, StoreError> {
        self.store.list(collection, after, limit)
    }
    fn collections(&self) -> Result<Vec<(String, u64)>, StoreError> {
        self.store.collections()
    }
    fn remove(&self, removals: &[Removal]) -> Result<(), StoreError> {
        self.store.remove(removals)
    }
    fn removed_seq(&self, collection: Option<&str>) -> Result<u64, StoreError> {
        self.store.removed_seq(collection)
    }
    fn note(&self, name: &str) -> Result<String, StoreError> {
        self.store.note(name)
    }
    fn set_note(&self, name: &str, text: &str) -> Result<(), StoreError> {
        check_space(&self.refuses_notes)?;
        self.store.set_note(name, text)
    }
    fn changes_since(&self, seq: u64, limit: usize) -> Result<Vec<DocumentChange>, StoreError> {
        self.store.changes_since(seq, limit)
    }
    fn row(&self, doc: &DocId) -> Result<Option<StoredRow>, StoreError> {
        self.store.row(doc)
    }
    fn for_each_due(
        &self,
        is_live: bool,
        visit: &mut dyn FnMut(u64, DocId) -> bool,
    ) -> Result<(), StoreError> {
        self.store.for_each_due(is_live, visit)
    }
    fn sync_checkpoints(&self) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        self.store.sync_checkpoints()
    }
    fn remember(&self, keyspace: &str, checkpoints: &[u8]) -> Result<(), StoreError> {
        self.store.remember(keyspace, checkpoints)
    }
    fn last_seq(&self) -> Result<u64, StoreError> {
        self.store.last_seq()
    }
    fn records_in(
        &self,
        collection: &str,
        range: &IdRange,
        limit: usize,
    ) -> Result<Vec<(DocId, DocumentMeta)>, StoreError> {
        self.store.records_in(collection, range, limit)
    }
    fn for_each_heads(&self, visit: &mut dyn FnMut(DocId, Heads)) -> Result<(), StoreError> {
        self.store.for_each_heads(visit)
    }
    fn for_each_chunks(
        &self,
        after: &str,
        visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> bool,
    ) -> Result<(), StoreError> {
        self.store.for_each_chunks(after, visit)
    }
    fn for_each_saved(&self, visit: &mut dyn FnMut(SavedDocument) -> bool) -> Result<(), StoreError> {
        self.store.for_each_saved(visit)
    }
    fn index_rows(&self, index: &str, range: &IndexRange, limit: usize) -> Result<Vec<IndexRow>, StoreError> {
        self.store.index_rows(index, range, limit)
    }
    fn documents_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        size: BatchSize,
    ) -> Result<StoredBatch, StoreError> {
        self.store.documents_in(collection, range, direction, size)
    }
    fn ids_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<DocId>, StoreError> {
        self.store.ids_in(collection, range, direction, limit)
    }
    fn index_rows_backward(
        &self,
        index: &str,
        range: &IndexRange,
        limit: usize,
    ) -> Result<Vec<IndexRow>, StoreError> {
        self.store.index_rows_backward(index, range, limit)
    }
    fn index_states(&self) -> Result<Vec<IndexState>, StoreError> {
        self.store.index_states()
    }
    fn build_index(&self, step: &BuildStep) -> Result<(), StoreError> {
        self.store.build_index(step)
    }
    fn commit(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        check_space(&self.is_full)?;
        self.commit_essential(writes)
    }
    fn commit_essential(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        self.store.commit(writes)?;
        if !self.is_old.load(Ordering::Relaxed) {
            for write in writes {
                let later = writes.iter().filter(|later| later.doc == write.doc && later.seq > write.seq);
                let count = self.store.chunks(&write.doc)?.len() - 1;
                self.keep_plain(write, count.saturating_sub(later.count()));
            }
        }
        if self.lies.load(Ordering::Relaxed) {
            return Err(StoreError::Io { operation: "commit".to_owned(), reason: "fsync failed".to_owned() });
        }
        Ok(())
    }
}
