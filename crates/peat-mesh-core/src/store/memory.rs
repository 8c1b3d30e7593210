//! A store in memory: the disk of a simulated node.
//!
//! A clone is another handle to the same store, so a simulated node can stop and start again with its disk.
//! [`MemoryStore::snapshot`] makes a backup.

mod full_disk;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::{
    Action, BatchSize, BuildProgress, BuildStep, ChunkWrite, Direction, DocWrite, DocumentChange,
    DocumentMeta, ErasedBlob, IdRange, IndexRange, IndexRow, IndexState, Removal, SavedDocument, Store,
    StoreError, StoredBatch, StoredDocument, StoredPage, StoredPlain, StoredRow, check_order,
};
use crate::heads::Heads;
use crate::id::DocId;
use crate::latest::Lifetime;
use crate::limits;

/// A store in memory. Clones share their documents.
#[derive(Debug, Clone, Default)]
pub struct MemoryStore {
    disk: Arc<Mutex<MemoryContent>>,
}

/// The failure that a test has requested.
#[derive(Debug, Clone)]
enum Failure {
    Io(String),
    Full,
    /// The commit is stored, and reports an error.
    AfterCommit(String),
}

/// The content of the store. Snapshots share entries until they change.
#[derive(Debug, Clone, Default)]
struct MemoryContent {
    documents: BTreeMap<String, Arc<MemoryDocument>>,
    changes: BTreeMap<u64, DocumentChange>,
    live: BTreeMap<String, u64>,
    notes: BTreeMap<String, String>,
    replaced: Vec<StoredDocument>,
    /// The largest sequence number that was removed from each collection.
    removed: BTreeMap<String, u64>,
    checkpoints: BTreeMap<String, Vec<u8>>,
    index_rows: BTreeMap<String, MemoryIndex>,
    index_states: BTreeMap<String, (u32, BuildProgress)>,
    /// The failure of a later commit, and how many commits succeed before it.
    failure: Option<(usize, Failure)>,
    /// Whether all commits fail.
    is_failing: bool,
    /// `None` while the disk has space for everything.
    room: Option<full_disk::DiskRoom>,
    is_at_limit: bool,
    is_scan_failing: bool,
    erased_blobs: BTreeSet<[u8; 32]>,
}

/// The rows of an index: key and `collection/id` lead to the document.
type MemoryIndex = BTreeMap<(Box<[u8]>, String), DocId>;

#[derive(Debug, Clone)]
struct MemoryDocument {
    doc: DocId,
    record: DocumentMeta,
    json: Option<Arc<str>>,
    chunks: Vec<Bytes>,
    /// The newest [`DocWrite::plain`], and the number of chunks that it contains.
    plain: Option<(Bytes, usize)>,
}

impl MemoryDocument {
    fn stored(&self) -> Option<StoredDocument> {
        self.json.as_ref().map(|json| StoredDocument {
            doc: self.doc.clone(),
            version: self.record.heads.version(),
            json: json.to_string(),
        })
    }
}

impl MemoryStore {
    /// Returns an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a copy that is independent of this store.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let mut disk = self.disk().clone();
        (disk.failure, disk.is_failing, disk.room) = (None, false, None);
        Self { disk: Arc::new(Mutex::new(disk)) }
    }

    /// Returns all that [`Store::keep_replaced`] has got.
    #[must_use]
    pub fn replaced(&self) -> Vec<StoredDocument> {
        self.disk().replaced.clone()
    }

    /// Makes the next commit fail for this reason.
    pub fn fail_next_commit(&self, reason: &str) {
        self.fail_commit_after(0, reason);
    }

    /// Lets this many commits succeed, and makes the next one fail for this reason. Steps of building an index count.
    pub fn fail_commit_after(&self, commits_count: usize, reason: &str) {
        self.disk().failure = Some((commits_count, Failure::Io(reason.to_owned())));
    }

    /// Makes the next commit report an error although its writes are stored, like a disk that fails after a write.
    pub fn fail_after_next_commit(&self, reason: &str) {
        self.disk().failure = Some((0, Failure::AfterCommit(reason.to_owned())));
    }

    /// Sets whether all commits fail.
    pub fn set_failing(&self, is_failing: bool) {
        self.disk().is_failing = is_failing;
    }

    /// Returns whether a test has made the disk fail or fill up, so that it can refuse a commit.
    #[must_use]
    pub fn may_refuse(&self) -> bool {
        self.may_fail() || self.disk().room.is_some()
    }

    /// Returns whether a test has made the disk fail, so that reserved space does not help.
    #[must_use]
    pub fn may_fail(&self) -> bool {
        let disk = self.disk();
        disk.failure.is_some() || disk.is_failing
    }

    /// Cancels a failure that has not happened yet.
    pub fn end_failures(&self) {
        self.disk().failure = None;
    }

    /// Makes the next commit fail because the disk is full.
    pub fn fill_before_next_commit(&self) {
        self.disk().failure = Some((0, Failure::Full));
    }

    /// Sets whether the store is at its limit, where it only takes deletes and settings.
    pub fn set_at_limit(&self, is_at_limit: bool) {
        self.disk().is_at_limit = is_at_limit;
    }

    /// Sets whether [`Store::for_each_chunks`] fails.
    pub fn set_scan_failing(&self, is_failing: bool) {
        self.disk().is_scan_failing = is_failing;
    }

    /// Sets the result of [`Store::erased_blobs`].
    pub fn set_erased_blobs(&self, hashes: &[[u8; 32]]) {
        self.disk().erased_blobs = hashes.iter().copied().collect();
    }

    /// Returns the content also after a panic of another thread: [`MemoryContent::apply`] cannot fail, so no commit is incomplete.
    fn disk(&self) -> MutexGuard<'_, MemoryContent> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MemoryContent {
    fn last_seq(&self) -> u64 {
        self.changes.last_key_value().map_or(0, |(seq, _)| *seq).max(self.removed_seq(None))
    }

    fn commit(&mut self, writes: &[DocWrite], is_essential: bool) -> Result<(), StoreError> {
        check_order(self.last_seq(), writes)?;
        self.check_room(writes, is_essential)?;
        let is_stored_anyway = matches!(self.failure, Some((0, Failure::AfterCommit(_))));
        let result = self.fail(&|| format!("commit {} documents", writes.len()));
        if result.is_ok() || is_stored_anyway {
            writes.iter().for_each(|write| self.apply(write));
        }
        result
    }

    fn removed_seq(&self, collection: Option<&str>) -> u64 {
        let seq = collection.map_or_else(|| self.removed.values().max(), |name| self.removed.get(name));
        seq.copied().unwrap_or_default()
    }

    fn remove(&mut self, Removal { doc, index }: &Removal) {
        for key in &index.removed {
            self.rows(&key.index).remove(&(key.key.clone(), doc.as_str().to_owned()));
        }
        let Some(before) = self.documents.remove(doc.as_str()) else { return };
        self.changes.remove(&before.record.seq);
        self.count(doc.keyspace(), !before.record.deleted, false);
        let removed = self.removed.entry(doc.keyspace().to_owned()).or_default();
        *removed = before.record.seq.max(*removed);
    }

    /// Fails if a test has requested it.
    fn fail(&mut self, operation: &dyn Fn() -> String) -> Result<(), StoreError> {
        match self.failure.take() {
            None if self.is_failing => {
                Err(StoreError::Io { operation: operation(), reason: "the disk is broken".to_owned() })
            }
            None => Ok(()),
            Some((0, Failure::Io(reason) | Failure::AfterCommit(reason))) => {
                Err(StoreError::Io { operation: operation(), reason })
            }
            Some((0, Failure::Full)) => {
                Err(StoreError::Full { operation: operation(), reason: "no space left".to_owned() })
            }
            Some((left, failure)) => {
                self.failure = Some((left - 1, failure));
                Ok(())
            }
        }
    }

    fn apply(&mut self, write: &DocWrite) {
        let before = self.documents.remove(write.doc.as_str());
        let was_live = before.as_ref().is_some_and(|entry| !entry.record.deleted);
        if let Some(before) = &before {
            self.changes.remove(&before.record.seq);
        }
        let (mut chunks, mut plain) = match (&write.chunk, before) {
            (ChunkWrite::Append(_), Some(before)) => {
                let before = Arc::unwrap_or_clone(before);
                (before.chunks, before.plain)
            }
            _ => (Vec::new(), None),
        };
        let (ChunkWrite::Append(chunk) | ChunkWrite::Replace(chunk)) = &write.chunk;
        chunks.push(chunk.clone());

        let deleted = write.json.is_none();
        if deleted || write.plain.is_some() {
            plain = write.plain.clone().filter(|_| !deleted).map(|packed| (packed, chunks.len()));
        }
        self.count(write.doc.keyspace(), was_live, !deleted);
        self.changes.insert(
            write.seq,
            DocumentChange {
                seq: write.seq,
                doc: write.doc.clone(),
                action: if deleted { Action::Delete } else { Action::Put },
                origin: write.origin.clone(),
                version: write.heads.version_of_change(write.is_expired()),
            },
        );
        let bytes = |chunks: &[Bytes]| chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        let record = DocumentMeta {
            seq: write.seq,
            heads: write.heads.clone(),
            deleted,
            changed_ms: write.changed_ms,
            snapshot_bytes: bytes(&chunks[..1]),
            increments_bytes: bytes(&chunks[1..]),
            increments_count: u32::try_from(chunks.len() - 1).unwrap_or(u32::MAX),
        };
        let json = write.json.as_deref().map(Arc::from);
        let entry = MemoryDocument { doc: write.doc.clone(), record, json, chunks, plain };
        self.documents.insert(write.doc.as_str().to_owned(), Arc::new(entry));
        for key in &write.index.removed {
            self.rows(&key.index).remove(&(key.key.clone(), write.doc.as_str().to_owned()));
        }
        for key in &write.index.added {
            self.rows(&key.index).insert((key.key.clone(), write.doc.as_str().to_owned()), write.doc.clone());
        }
    }

    fn rows(&mut self, index: &str) -> &mut MemoryIndex {
        self.index_rows.entry(index.to_owned()).or_default()
    }

    fn rows_in(&self, index: &str, range: &IndexRange) -> impl DoubleEndedIterator<Item = IndexRow> {
        let first = Bound::Included((Box::<[u8]>::from(&*range.key), range.doc.clone()));
        let end = range.end.as_deref().map(|end| (Box::<[u8]>::from(end), range.end_doc.clone()));
        let rows = self.index_rows.get(index).filter(|_| !range.is_empty());
        let rows = rows.map(|rows| rows.range((first, end.map_or(Bound::Unbounded, Bound::Excluded))));
        rows.into_iter().flatten().map(|((key, _), doc)| IndexRow { key: key.clone(), doc: doc.clone() })
    }

    fn live_in(&self, collection: &str, range: &IdRange) -> impl DoubleEndedIterator<Item = &MemoryDocument> {
        let (start, end) = range.addresses(collection);
        let entries = (!range.is_empty()).then(|| self.documents.range(start..end));
        entries.into_iter().flatten().map(|(_, entry)| &**entry).filter(|entry| entry.json.is_some())
    }

    fn count(&mut self, collection: &str, was_live: bool, is_live: bool) {
        match (was_live, is_live) {
            (false, true) => *self.live.entry(collection.to_owned()).or_default() += 1,
            (true, false) => {
                if let Some(count) = self.live.get_mut(collection) {
                    *count -= 1;
                    if *count == 0 {
                        self.live.remove(collection);
                    }
                }
            }
            _ => {}
        }
    }
}

impl Store for MemoryStore {
    fn record(&self, doc: &DocId) -> Result<Option<DocumentMeta>, StoreError> {
        let disk = self.disk();
        Ok(disk.documents.get(doc.as_str()).map(|entry| entry.record.clone()))
    }

    fn document(&self, doc: &DocId) -> Result<Option<StoredDocument>, StoreError> {
        let disk = self.disk();
        Ok(disk.documents.get(doc.as_str()).and_then(|entry| entry.stored()))
    }

    fn chunks(&self, doc: &DocId) -> Result<Vec<Bytes>, StoreError> {
        let disk = self.disk();
        let entry = disk.documents.get(doc.as_str());
        Ok(entry.map(|entry| entry.chunks.clone()).unwrap_or_default())
    }

    fn plain(&self, doc: &DocId) -> Result<Option<StoredPlain>, StoreError> {
        let disk = self.disk();
        let Some(entry) = disk.documents.get(doc.as_str()) else { return Ok(None) };
        let stored = |(packed, chunks_count): &(Bytes, usize)| StoredPlain {
            packed: packed.clone(),
            increments: entry.chunks[*chunks_count..].to_vec(),
        };
        Ok(entry.plain.as_ref().map(stored))
    }

    fn list(&self, collection: &str, after: Option<&str>, limit: usize) -> Result<StoredPage, StoreError> {
        let disk = self.disk();
        let mut page = StoredPage {
            count: disk.live.get(collection).copied().unwrap_or_default(),
            ..StoredPage::default()
        };
        if limit == 0 {
            return Ok(page);
        }
        let first = format!("{collection}/{}", after.unwrap_or_default());
        let end = format!("{collection}0"); // '0' is the character after '/'
        let range = (Bound::Excluded(first.as_str()), Bound::Excluded(end.as_str()));
        let mut json_bytes = 0;
        for (_, entry) in disk.documents.range::<str, _>(range) {
            let Some(stored) = entry.stored() else { continue };
            if page.documents.len() == limit || json_bytes >= limits::PAGE_JSON_BYTES_TARGET {
                page.next = page.documents.last().map(|last| last.doc.key().to_owned());
                break;
            }
            json_bytes += stored.json.len();
            page.documents.push(stored);
        }
        Ok(page)
    }

    fn documents_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        size: BatchSize,
    ) -> Result<StoredBatch, StoreError> {
        let disk = self.disk();
        let mut entries = disk.live_in(collection, range);
        let (mut batch, mut json_bytes) = (StoredBatch::default(), 0);
        while let Some(stored) = direction.next(&mut entries).and_then(MemoryDocument::stored) {
            if size.is_reached(batch.documents.len(), json_bytes) {
                batch.has_more = true;
                break;
            }
            json_bytes += stored.json.len();
            batch.documents.push(stored);
        }
        Ok(batch)
    }

    fn ids_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<DocId>, StoreError> {
        let disk = self.disk();
        let mut ids = disk.live_in(collection, range).map(|entry| entry.doc.clone());
        Ok(std::iter::from_fn(|| direction.next(&mut ids)).take(limit).collect())
    }

    fn records_in(
        &self,
        collection: &str,
        range: &IdRange,
        limit: usize,
    ) -> Result<Vec<(DocId, DocumentMeta)>, StoreError> {
        let (disk, (start, end)) = (self.disk(), range.addresses(collection));
        let entries = (!range.is_empty()).then(|| disk.documents.range(start..end)).into_iter().flatten();
        Ok(entries.take(limit).map(|(_, entry)| (entry.doc.clone(), entry.record.clone())).collect())
    }

    fn collections(&self) -> Result<Vec<(String, u64)>, StoreError> {
        let disk = self.disk();
        Ok(disk.live.iter().map(|(name, count)| (name.clone(), *count)).collect())
    }

    fn changes_since(&self, seq: u64, limit: usize) -> Result<Vec<DocumentChange>, StoreError> {
        let disk = self.disk();
        let range = (Bound::Excluded(seq), Bound::Unbounded);
        Ok(disk.changes.range(range).take(limit).map(|(_, change)| change.clone()).collect())
    }

    fn last_seq(&self) -> Result<u64, StoreError> {
        Ok(self.disk().last_seq())
    }

    /// Visits the documents that exist at the call. `visit` may use the store.
    fn for_each_heads(&self, visit: &mut dyn FnMut(DocId, Heads)) -> Result<(), StoreError> {
        let entries: Vec<_> = self.disk().documents.values().cloned().collect();
        for entry in entries {
            visit(entry.doc.clone(), entry.record.heads.clone());
        }
        Ok(())
    }

    fn for_each_chunks(
        &self,
        after: &str,
        visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> bool,
    ) -> Result<(), StoreError> {
        let disk = self.disk();
        if disk.is_scan_failing {
            return Err(StoreError::Corrupt { reason: "a history cannot be read".to_owned() });
        }
        for (_, entry) in disk.documents.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)) {
            if !visit(entry.doc.clone(), entry.chunks.clone()) {
                break;
            }
        }
        Ok(())
    }

    fn erased_blobs(&self, only: Option<[u8; 32]>) -> Result<Vec<ErasedBlob>, StoreError> {
        let disk = self.disk();
        let hashes = disk.erased_blobs.iter().copied().filter(|hash| only.is_none_or(|only| only == *hash));
        Ok(hashes.map(|hash| ErasedBlob { hash, is_uploaded: false }).collect())
    }

    fn for_each_saved(&self, visit: &mut dyn FnMut(SavedDocument) -> bool) -> Result<(), StoreError> {
        let entries: Vec<_> = self.disk().documents.values().cloned().collect();
        for entry in entries {
            let json = entry.json.as_ref().map(|json| json.to_string());
            let saved = SavedDocument { doc: entry.doc.clone(), json, changes: entry.chunks.concat().into() };
            if !visit(saved) {
                break;
            }
        }
        Ok(())
    }

    fn remove(&self, removals: &[Removal]) -> Result<(), StoreError> {
        let mut disk = self.disk();
        let is_removed_anyway = matches!(disk.failure, Some((0, Failure::AfterCommit(_))));
        let result = disk.fail(&|| format!("remove {} documents", removals.len()));
        if result.is_ok() || is_removed_anyway {
            removals.iter().for_each(|removal| disk.remove(removal));
        }
        result
    }

    fn removed_seq(&self, collection: Option<&str>) -> Result<u64, StoreError> {
        Ok(self.disk().removed_seq(collection))
    }

    fn keep_replaced(&self, documents: &[StoredDocument]) -> Result<(), StoreError> {
        self.disk().replaced.extend_from_slice(documents);
        Ok(())
    }

    fn note(&self, name: &str) -> Result<String, StoreError> {
        Ok(self.disk().notes.get(name).cloned().unwrap_or_default())
    }

    fn set_note(&self, name: &str, text: &str) -> Result<(), StoreError> {
        self.disk().notes.insert(name.to_owned(), text.to_owned());
        Ok(())
    }

    fn row(&self, doc: &DocId) -> Result<Option<StoredRow>, StoreError> {
        Ok(self.disk().documents.get(doc.as_str()).map(|entry| StoredRow {
            bytes: entry.chunks[0].clone(),
            heads: entry.record.heads.clone(),
            seq: entry.record.seq,
            changed_ms: entry.record.changed_ms,
            is_live: !entry.record.deleted,
        }))
    }

    fn for_each_due(
        &self,
        is_live: bool,
        visit: &mut dyn FnMut(u64, DocId) -> bool,
    ) -> Result<(), StoreError> {
        let disk = self.disk();
        let rows = disk.documents.values().filter(|entry| entry.record.deleted != is_live);
        let mut due: Vec<_> = rows
            .filter_map(|entry| Some((Lifetime::due_ms(&entry.chunks[0], is_live)?, &entry.doc)))
            .collect();
        due.sort_unstable();
        due.into_iter().all(|(due_ms, doc)| visit(due_ms, doc.clone()));
        Ok(())
    }

    fn sync_checkpoints(&self) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        Ok(self.disk().checkpoints.clone().into_iter().filter(|(_, packed)| !packed.is_empty()).collect())
    }

    fn remember(&self, keyspace: &str, checkpoints: &[u8]) -> Result<(), StoreError> {
        self.disk().checkpoints.insert(keyspace.to_owned(), checkpoints.to_vec());
        Ok(())
    }

    fn index_rows(&self, index: &str, range: &IndexRange, limit: usize) -> Result<Vec<IndexRow>, StoreError> {
        Ok(self.disk().rows_in(index, range).take(limit).collect())
    }

    fn index_rows_backward(
        &self,
        index: &str,
        range: &IndexRange,
        limit: usize,
    ) -> Result<Vec<IndexRow>, StoreError> {
        Ok(self.disk().rows_in(index, range).rev().take(limit).collect())
    }

    fn index_states(&self) -> Result<Vec<IndexState>, StoreError> {
        let disk = self.disk();
        let state = |(name, (version, progress)): (&String, &(u32, BuildProgress))| IndexState {
            name: name.clone(),
            version: *version,
            progress: progress.clone(),
        };
        Ok(disk.index_states.iter().map(state).collect())
    }

    fn build_index(&self, step: &BuildStep) -> Result<(), StoreError> {
        let mut disk = self.disk();
        disk.fail(&|| format!("build index {:?}", step.name))?;
        let rows = disk.rows(&step.name);
        for row in &step.removed {
            rows.remove(&(row.key.clone(), row.doc.as_str().to_owned()));
        }
        rows.extend(
            step.added.iter().map(|row| ((row.key.clone(), row.doc.as_str().to_owned()), row.doc.clone())),
        );
        match &step.state {
            Some(state) => _ = disk.index_states.insert(step.name.clone(), state.clone()),
            None => _ = disk.index_states.remove(&step.name),
        }
        Ok(())
    }

    fn commit_count_max(&self) -> usize {
        self.disk().fitting_count()
    }

    fn recover(&self) -> Result<(), StoreError> {
        let mut disk = self.disk();
        if disk.is_failing {
            disk.fail(&|| "write again".to_owned())?;
        }
        disk.why_full().map_or(Ok(()), Err)
    }

    fn failure(&self) -> Option<String> {
        self.disk().why_full().map(|cause| cause.to_string())
    }

    fn admit(&self, writes: &[DocWrite], _taken_bytes: i64) -> Result<i64, StoreError> {
        if self.disk().is_at_limit && !writes.iter().all(DocWrite::is_essential) {
            return Err(StoreError::Limit { bytes: 0, bytes_max: 0, reserve_bytes: 0 });
        }
        Ok(0)
    }

    fn commit(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        self.disk().commit(writes, writes.iter().all(DocWrite::is_essential))
    }

    fn commit_essential(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        self.disk().commit(writes, true)
    }
}

#[cfg(test)]
mod tests;
