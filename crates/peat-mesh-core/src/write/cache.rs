//! Loaded documents within a limit of bytes. The least recently used one is dropped first.

use lru::LruCache;

use super::JsonSnapshot;
use crate::document::{Document, DocumentError, HeadState, OpSetDocument};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::DocumentKeys;
use crate::limits;
use crate::store::ChunkWrite;

/// A document that can be changed.
#[derive(Debug)]
pub(super) enum Editable {
    /// The document has no concurrent values. Some changes need the full document.
    Plain(HeadState),
    /// The history is large. Edits of earlier versions need the full document.
    Table(OpSetDocument),
    Full(Box<Document>),
}

impl Editable {
    pub(super) fn heads(&self) -> Heads {
        match self {
            Self::Plain(document) => document.heads(),
            Self::Table(document) => document.heads(),
            Self::Full(document) => document.heads(),
        }
    }

    pub(super) fn changes_count(&self) -> u64 {
        match self {
            Self::Plain(document) => document.changes_count(),
            Self::Table(document) => document.changes_count(),
            Self::Full(document) => document.changes_count(),
        }
    }

    pub(super) fn is_deleted(&self) -> bool {
        match self {
            Self::Plain(document) => document.is_new(),
            Self::Table(document) => document.is_deleted(),
            Self::Full(document) => document.is_deleted(),
        }
    }

    pub(super) fn to_json(&self) -> Result<String, DocumentError> {
        match self {
            Self::Plain(document) => Ok(document.to_json()),
            Self::Table(document) => document.to_json(),
            Self::Full(document) => document.to_json(),
        }
    }
}

/// A document in memory, and what the store has of it.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) document: Editable,
    /// The heads that are stored, or written by the batch under way.
    pub(super) heads: Heads,
    /// The keys that are stored, or written by the batch under way.
    pub(super) keys: DocumentKeys,
    /// The content that is stored, or written by the batch under way.
    pub(super) content: JsonSnapshot,
    pub(super) deleted: bool,
    pub(super) snapshot_bytes: u64,
    pub(super) increments_bytes: u64,
    pub(super) increments_count: u32,
    /// Size of the changes that the next load must read one by one, because the store got the present fields before them.
    pub(super) loose_bytes: u64,
    /// The document keeps its history in memory until it has this many loose bytes.
    pub(super) full_bytes: u64,
    /// Size of the increments that could not be folded, because the snapshot would have been too large.
    pub(super) unfolded_bytes: u64,
}

impl Loaded {
    /// Returns a document that does not exist yet.
    pub(super) fn new() -> Self {
        Self {
            document: Editable::Plain(HeadState::default()),
            heads: Heads::none(),
            keys: DocumentKeys::default(),
            content: JsonSnapshot::default(),
            deleted: false,
            snapshot_bytes: 0,
            increments_bytes: 0,
            increments_count: 0,
            loose_bytes: 0,
            full_bytes: limits::PLAIN_EVERY_BYTES,
            unfolded_bytes: 0,
        }
    }

    /// Returns the document if it can be changed without its CRDT.
    pub(super) fn plain(&mut self) -> Option<&mut HeadState> {
        match &mut self.document {
            Editable::Plain(document) if !document.is_new() => Some(document),
            _ => None,
        }
    }

    pub(super) fn is_table(&self) -> bool {
        matches!(self.document, Editable::Table(_))
    }

    /// Returns whether the document should be a table for work that needs its history.
    pub(super) fn wants_table(&self) -> bool {
        self.is_table() || matches!(&self.document, Editable::Plain(document) if document.has_large_history())
    }

    /// Takes the document out. After an error or a panic, it must be loaded again.
    pub(super) fn take(&mut self) -> Editable {
        std::mem::replace(&mut self.document, Editable::Plain(HeadState::default()))
    }

    /// Adds a chunk that is being written to the sizes.
    pub(super) fn count(&mut self, chunk: &ChunkWrite) {
        match chunk {
            ChunkWrite::Append(bytes) => {
                self.increments_bytes += bytes.len() as u64;
                self.increments_count += 1;
                self.loose_bytes += bytes.len() as u64;
            }
            ChunkWrite::Replace(bytes) => {
                // The store drops the present fields, and would need the whole history.
                if self.snapshot_bytes > 0 {
                    self.loose_bytes = self.loose_bytes.max(limits::PLAIN_EVERY_BYTES);
                }
                self.snapshot_bytes = bytes.len() as u64;
                self.increments_bytes = 0;
                self.increments_count = 0;
            }
        }
    }

    /// Returns whether the next increment should fold all increments into a snapshot. That is when they outgrow the
    /// snapshot, so that the work of folding stays proportional to what was written.
    pub(super) fn wants_fold(&self, next_bytes: usize) -> bool {
        let bytes_min =
            (self.snapshot_bytes * limits::INCREMENTS_TO_SNAPSHOT_RATIO).max(2 * self.unfolded_bytes);
        self.increments_count + 1 > limits::INCREMENTS_COUNT_MIN
            && self.increments_bytes + next_bytes as u64 > bytes_min
    }

    /// Returns whether a change of the document takes longer than the writer may be busy.
    pub(super) fn takes_long(&self) -> bool {
        self.is_table() || matches!(&self.document, Editable::Full(document) if document.takes_long())
    }

    fn weight_bytes(&self) -> usize {
        let document_bytes = match &self.document {
            Editable::Plain(document) => document.weight_bytes(),
            Editable::Table(document) => document.weight_bytes(),
            Editable::Full(document) => document.weight_bytes(),
        };
        let content_bytes = match &self.content {
            JsonSnapshot::Json(json) => json.len(),
            JsonSnapshot::Absent | JsonSnapshot::Large(_) => 0,
        };
        size_of::<Self>() + document_bytes + self.keys.weight_bytes() + content_bytes + 256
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
