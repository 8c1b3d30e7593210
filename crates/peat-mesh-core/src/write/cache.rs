//! Loaded documents within a limit of bytes. The least recently used one is dropped first.

use lru::LruCache;

use super::JsonSnapshot;
use crate::document::{EditableDocument, Form, Thresholds};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::DocumentKeys;
use crate::limits;
use crate::store::ChunkWrite;

/// A document in memory, and what the store has of it.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) document: EditableDocument,
    /// The heads that are stored, or written by the batch under way.
    pub(super) heads: Heads,
    /// The keys that are stored, or written by the batch under way.
    pub(super) keys: DocumentKeys,
    /// The content that is stored, or written by the batch under way.
    pub(super) content: JsonSnapshot,
    pub(super) deleted: bool,
    /// The time of the last write, in milliseconds since 1970.
    pub(super) changed_ms: u64,
    pub(super) snapshot_bytes: u64,
    pub(super) increments_bytes: u64,
    pub(super) increments_count: u32,
    /// Size of the increments that could not be folded, because the snapshot would have been too large.
    pub(super) unfolded_bytes: u64,
}

impl Loaded {
    /// Returns a document that does not exist yet.
    pub(super) fn new(thresholds: Thresholds) -> Self {
        Self {
            document: EditableDocument::new(thresholds),
            heads: Heads::none(),
            keys: DocumentKeys::default(),
            content: JsonSnapshot::default(),
            deleted: false,
            changed_ms: 0,
            snapshot_bytes: 0,
            increments_bytes: 0,
            increments_count: 0,
            unfolded_bytes: 0,
        }
    }

    pub(super) fn is_op_set(&self) -> bool {
        self.document.form() == Form::OpSet
    }

    /// Adds a chunk that is being written to the sizes.
    pub(super) fn count(&mut self, chunk: &ChunkWrite) {
        match chunk {
            ChunkWrite::Append(bytes) => {
                self.increments_bytes += bytes.len() as u64;
                self.increments_count += 1;
                self.document.count_increment(bytes.len());
            }
            ChunkWrite::Replace(bytes) => {
                if self.snapshot_bytes > 0 {
                    self.document.count_new_snapshot();
                }
                self.snapshot_bytes = bytes.len() as u64;
                self.increments_bytes = 0;
                self.increments_count = 0;
            }
        }
    }

    /// Returns whether the next increment should fold all increments into a snapshot. That is when they outgrow the
    /// snapshot, so that the work of folding stays proportional to what was written. A fold reads the whole history, so a busy document
    /// waits longer for it.
    pub(super) fn wants_fold(&self, next_bytes: usize, now_ms: u64, thresholds: Thresholds) -> bool {
        let is_busy = now_ms.abs_diff(self.changed_ms) <= limits::BUSY_PAUSE_MS_MAX;
        let bytes_min = (self.snapshot_bytes * limits::INCREMENTS_TO_SNAPSHOT_RATIO)
            .max(2 * self.unfolded_bytes)
            .max(if is_busy { thresholds.busy_increments_bytes } else { 0 });
        self.increments_count + 1 > limits::INCREMENTS_COUNT_MIN
            && self.increments_bytes + next_bytes as u64 > bytes_min
    }

    fn weight_bytes(&self) -> usize {
        let content_bytes = match &self.content {
            JsonSnapshot::Json(json) => json.len(),
            JsonSnapshot::Absent | JsonSnapshot::Large(_) => 0,
        };
        size_of::<Self>() + self.document.weight_bytes() + self.keys.weight_bytes() + content_bytes + 256
    }
}

#[derive(Debug)]
pub(super) struct Cache {
    documents: LruCache<DocId, (usize, Loaded)>,
    bytes: usize,
    bytes_max: usize,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { documents: LruCache::unbounded(), bytes: 0, bytes_max }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn clear(&mut self) {
        self.documents.clear();
        self.bytes = 0;
    }

    pub(super) fn take(&mut self, doc: &DocId) -> Option<Loaded> {
        let (bytes, loaded) = self.documents.pop(doc)?;
        self.bytes -= bytes;
        Some(loaded)
    }

    pub(super) fn contains(&self, doc: &DocId) -> bool {
        self.documents.contains(doc)
    }

    /// Returns whether the document is small enough for the cache. A large one must not displace all others.
    pub(super) fn has_room(&self, loaded: &Loaded) -> bool {
        loaded.weight_bytes() <= self.bytes_max / limits::DOCUMENT_CACHE_PART_MAX
    }

    pub(super) fn insert(&mut self, doc: DocId, loaded: Loaded) {
        if !self.has_room(&loaded) {
            return;
        }
        let bytes = loaded.weight_bytes();
        if let Some((_, (old, _))) = self.documents.push(doc, (bytes, loaded)) {
            self.bytes -= old;
        }
        self.bytes += bytes;
        while self.bytes > self.bytes_max {
            let Some((_, (bytes, _))) = self.documents.pop_lru() else {
                break;
            };
            self.bytes -= bytes;
        }
    }
}
