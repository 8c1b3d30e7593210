//! The contract of a document store, and a store in memory.
//!
//! For each document, a store keeps the Automerge chunks: a snapshot and the increments after it. It also keeps the heads,
//! the version and the JSON, so that reads load no CRDT. The change index has the newest change of each document, ordered by
//! sequence number. The rows of the [indexes](crate::index) are written in the same commit as their document.
//!
//! A store knows a collection by its [keyspace](DocId::keyspace).
//!
//! Any thread can read, and sees committed data only. One writer calls [`Store::commit`], which returns when everything is
//! on disk, or fails and changes nothing. [`check_conformance`] checks this contract, and every store runs it.

mod clock;
mod commit_size;
mod conformance;
mod index;
mod memory;
mod own_keys;
mod range;

use std::time::Duration;

use bytes::Bytes;

pub(crate) use clock::{read_clock, write_clock};
pub use commit_size::CommitSize;
pub use conformance::check as check_conformance;
pub use index::{
    BuildAdmission, BuildProgress, BuildStep, IndexChanges, IndexKey, IndexRange, IndexRow, IndexState,
};
pub use memory::MemoryStore;
pub(crate) use own_keys::{own_tags, remember_key};
pub use range::{BatchSize, Direction, IdRange, StoredBatch};

use crate::document::MarkerKind;
use crate::heads::{ChangeHash, Heads, Version};
use crate::id::{DocId, NodeName};
use crate::latest::Lifetime;

/// What the store knows of a document without reading its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocumentMeta {
    /// The sequence number of the newest change.
    pub seq: u64,
    /// The heads.
    pub heads: Heads,
    /// Whether the document is deleted: a tombstone covers all heads.
    pub deleted: bool,
    /// When the newest change was committed on this node, in milliseconds since 1970.
    pub changed_ms: u64,
    /// Size of the snapshot, in bytes.
    pub snapshot_bytes: u64,
    /// Size of all increments after the snapshot, in bytes.
    pub increments_bytes: u64,
    /// Number of increments.
    pub increments_count: u32,
}

/// The content of a live document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDocument {
    /// The address.
    pub doc: DocId,
    /// The version.
    pub version: Version,
    /// The content: a JSON object as text.
    pub json: String,
}

/// A document and its history, as stored in a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedDocument {
    /// The document's collection and id.
    pub doc: DocId,
    /// The content as JSON text, or `None` if the document is deleted.
    pub json: Option<String>,
    /// All changes, as Automerge chunks in the order in which they must be loaded.
    pub changes: Bytes,
}

/// A page of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredPage {
    /// Number of documents in the whole collection.
    pub count: u64,
    /// The documents of this page, ordered by id.
    pub documents: Vec<StoredDocument>,
    /// The id after which the next page starts; `None` for the last page.
    pub next: Option<String>,
}

/// What a store takes on its disk, in bytes.
#[derive(Debug, Clone, Default)]
pub struct StoreSizes {
    /// The documents of each keyspace with their histories and metadata, also deleted ones. Indexes and free pages do not count.
    pub keyspaces: Vec<(String, u64)>,
    /// See [`Store::collections`].
    pub counts: Vec<(String, u64)>,
    /// The files of the store.
    pub bytes: u64,
    /// The size of these files at which writes are refused; `None` without a limit.
    pub bytes_max: Option<u64>,
    /// What is left of the disk; `None` if it does not tell.
    pub free_bytes: Option<u64>,
}

/// Memory that a reader is about to use, apart from what the store has just returned. See [`Store::claim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryClaim {
    /// More bytes that the reader keeps until it ends.
    Kept(usize),
    /// The bytes for the work on one history.
    History(u64),
}

/// A kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The document was created or changed.
    Put,
    /// The document was deleted.
    Delete,
}

impl Action {
    /// Returns `put` or `delete`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Action::Put => "put",
            Action::Delete => "delete",
        }
    }
}

/// The sender of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A client of this node.
    Local,
    /// The peer that sent the change to this node. It may have received the change from another node.
    Peer(NodeName),
}

/// An entry of the change index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocumentChange {
    /// The sequence number of the change on this node. The first one is 1.
    pub seq: u64,
    /// The document.
    pub doc: DocId,
    /// The kind of change.
    pub action: Action,
    /// The sender.
    pub origin: Origin,
    /// The version of the document after the change.
    pub version: Version,
}

impl DocumentChange {
    /// Returns whether the change is a delete caused by the document's expiry. In that case, the version is
    /// all zeros.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        self.action == Action::Delete && self.version.has(&ChangeHash([0; 32]))
    }
}

/// A change of the stored chunks of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChunkWrite {
    /// Adds an increment after the stored chunks. If there are none, the chunk becomes the snapshot.
    Append(Bytes),
    /// Replaces all stored chunks by this snapshot.
    Replace(Bytes),
}

impl ChunkWrite {
    /// Returns the new chunk.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        let (Self::Append(bytes) | Self::Replace(bytes)) = self;
        bytes
    }
}

/// A document without history, see [`crate::latest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRow {
    /// The packed row, which is the only chunk.
    pub bytes: Bytes,
    /// The hash of the row.
    pub heads: Heads,
    /// The sequence number of the newest change.
    pub seq: u64,
    /// The [`DocWrite::changed_ms`] of the newest change.
    pub changed_ms: u64,
    /// Whether the store lists the document.
    pub is_live: bool,
}

impl From<&DocWrite> for StoredRow {
    fn from(write: &DocWrite) -> Self {
        let (bytes, heads) = (write.chunk.bytes().clone(), write.heads.clone());
        Self { bytes, heads, seq: write.seq, changed_ms: write.changed_ms, is_live: write.json.is_some() }
    }
}

/// What a store has of a document for the next change, so that the writer needs no more of its history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPlain {
    /// The newest [`DocWrite::plain`].
    pub packed: Bytes,
    /// The increments after it.
    pub increments: Vec<Bytes>,
}

/// The part of a commit that writes one document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocWrite {
    /// The document.
    pub doc: DocId,
    /// The sequence number of the change. It must be larger than all earlier ones.
    pub seq: u64,
    /// The heads after the change.
    pub heads: Heads,
    /// The content as JSON text; `None` if the change deletes the document.
    pub json: Option<String>,
    /// The change of the stored chunks.
    pub chunk: ChunkWrite,
    /// The sender of the change.
    pub origin: Origin,
    /// The time of the node at the commit, in milliseconds since 1970. For a row, the time at which its newest stamp was current.
    pub changed_ms: u64,
    /// The keys to add to and to remove from the indexes.
    pub index: IndexChanges,
    /// The present fields after the change, for [`Store::plain`]. A store may lose them, because they are only a copy of what the
    /// chunks say.
    pub plain: Option<Bytes>,
}

impl DocWrite {
    /// Returns whether the write hides a row because its deadline has passed.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        self.json.is_none() && Lifetime::read(self.chunk.bytes()).is_some_and(|row| !row.is_deleted)
    }

    /// Returns whether a full disk has space for the write: it deletes a document, or changes a setting, such as a token or a rule.
    #[must_use]
    pub fn is_essential(&self) -> bool {
        self.json.is_none() || self.doc.is_setting()
    }
}

/// A document that leaves the store without remains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    /// The document.
    pub doc: DocId,
    /// The keys to remove from the indexes.
    pub index: IndexChanges,
}

/// A document that gets a purge marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Purge {
    /// The document.
    pub doc: DocId,
    /// The strongest of its new markers.
    pub kind: MarkerKind,
    /// The blobs that the removed changes have named.
    pub files: Vec<[u8; 32]>,
    /// Whether these blobs are erased, with those of earlier purges. Otherwise, they stay like any unreferenced ones.
    pub erases_files: bool,
}

/// A blob of an erased document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErasedBlob {
    /// Its BLAKE3 hash.
    pub hash: [u8; 32],
    /// Whether a client has uploaded it after its last erasure.
    pub is_uploaded: bool,
}

/// An error of a read or a commit.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The disk or the file system has failed.
    #[error("the store could not {operation}: {reason}")]
    Io {
        /// The operation that failed, for example "commit 12 documents".
        operation: String,
        /// The cause.
        reason: String,
    },
    /// The disk is full. Reads work, and writes work again as soon as there is space.
    #[error(
        "the store could not {operation}, its disk is full: {reason}. Free some space; no restart is needed"
    )]
    Full {
        /// The operation that failed.
        operation: String,
        /// The cause.
        reason: String,
    },
    /// The write would make the store larger than its limit. Reads, deletes and settings work.
    #[error(
        "the store is full: it takes {bytes} of {bytes_max} bytes, and keeps {reserve_bytes} for deletes. Delete documents \
         without history, evict a collection, or raise PEAT_STORE_MAX_BYTES"
    )]
    Limit {
        /// The size of the store on disk.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
        /// The part of the limit that only deletes and settings can use.
        reserve_bytes: u64,
    },
    /// Someone has deleted or replaced files of the running node. Reads can still work, but writes fail until a restart.
    #[error("{reason}")]
    FolderLost {
        /// The file, what has happened to it, and the remedy.
        reason: String,
    },
    /// Stored data is corrupt.
    #[error("the store is corrupt: {reason}")]
    Corrupt {
        /// The table, the key and the cause.
        reason: String,
    },
    /// The writer has used a sequence number twice.
    #[error("sequence number {seq} of {doc} is not after the last one, {last_seq}")]
    OutOfOrder {
        /// The document.
        doc: DocId,
        /// The sequence number of the write.
        seq: u64,
        /// The largest sequence number so far, including earlier writes of the same commit.
        last_seq: u64,
    },
}

impl StoreError {
    /// Returns whether the disk or the limit of the store leaves no space for a write.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::Limit { .. })
    }
}

/// Returns the last sequence number after these writes.
///
/// # Errors
/// When the sequence numbers do not rise from write to write, or do not start above `last_seq`.
pub fn check_order(mut last_seq: u64, writes: &[DocWrite]) -> Result<u64, StoreError> {
    for write in writes {
        if write.seq <= last_seq {
            return Err(StoreError::OutOfOrder { doc: write.doc.clone(), seq: write.seq, last_seq });
        }
        last_seq = write.seq;
    }
    Ok(last_seq)
}

/// A store of documents. The [module](self) describes the contract.
pub trait Store: Send + Sync + std::fmt::Debug {
    /// Returns the metadata of a document, which may be deleted.
    fn record(&self, doc: &DocId) -> Result<Option<DocumentMeta>, StoreError>;
    /// Returns the content of a document; `None` if it does not exist or is deleted.
    fn document(&self, doc: &DocId) -> Result<Option<StoredDocument>, StoreError>;
    /// Returns the Automerge chunks of a document, in the order in which they must be loaded.
    fn chunks(&self, doc: &DocId) -> Result<Vec<Bytes>, StoreError>;
    /// Returns the chunk that a change has written; `None` if its document has changed again.
    fn chunk_of(&self, change: &DocumentChange) -> Result<Option<Bytes>, StoreError> {
        let last = self.chunks(&change.doc)?.pop();
        Ok(self.record(&change.doc)?.filter(|record| record.seq == change.seq).and(last))
    }
    /// Returns the newest [`DocWrite::plain`] of a document, and the increments after it. Returns `None` if there was none since the
    /// last [`ChunkWrite::Replace`], or the document was deleted since then.
    ///
    /// An older program may have written the document later. So the result counts only if it leads to the stored heads.
    fn plain(&self, doc: &DocId) -> Result<Option<StoredPlain>, StoreError>;
    /// Returns up to `limit` live documents of a collection with ids after `after`.
    ///
    /// A page ends early when its JSON reaches [`PAGE_JSON_BYTES_TARGET`]. Only [`StoredPage::next`] shows whether there are more
    /// documents. With a limit of 0, only the count is read.
    ///
    /// [`PAGE_JSON_BYTES_TARGET`]: crate::limits::PAGE_JSON_BYTES_TARGET
    fn list(&self, collection: &str, after: Option<&str>, limit: usize) -> Result<StoredPage, StoreError>;
    /// Returns the first live documents in a range of a collection, as seen from one of its ends.
    fn documents_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        size: BatchSize,
    ) -> Result<StoredBatch, StoreError>;
    /// Works like [`Store::documents_in`], but returns only up to `limit` addresses.
    fn ids_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<DocId>, StoreError>;
    /// Returns the metadata of the first `limit` documents in a range of a collection, including deleted ones.
    fn records_in(
        &self,
        collection: &str,
        range: &IdRange,
        limit: usize,
    ) -> Result<Vec<(DocId, DocumentMeta)>, StoreError>;
    /// Announces memory that the reader needs. A view of the store that limits the memory of readers can refuse it.
    fn claim(&self, _claim: MemoryClaim) -> Result<(), StoreError> {
        Ok(())
    }
    /// Returns the collections that have live documents, and the number of these, ordered by name.
    fn collections(&self) -> Result<Vec<(String, u64)>, StoreError>;
    /// Returns what the store takes on its disk. Reads no document. If `may_lag`, the result can lack the last small commits, which
    /// saves writes to the disk.
    fn sizes(&self, _may_lag: bool) -> Result<StoreSizes, StoreError> {
        Ok(StoreSizes { counts: self.collections()?, ..StoreSizes::default() })
    }
    /// Returns up to `limit` entries of the change index with a sequence number above `seq`, in order.
    fn changes_since(&self, seq: u64, limit: usize) -> Result<Vec<DocumentChange>, StoreError>;
    /// Returns the largest sequence number that was ever committed; 0 for a new store.
    fn last_seq(&self) -> Result<u64, StoreError>;
    /// Calls `visit` with the heads of every document, including deleted ones.
    fn for_each_heads(&self, visit: &mut dyn FnMut(DocId, Heads)) -> Result<(), StoreError>;
    /// Calls `visit` with the chunks of every document whose address sorts after a text, including deleted ones, ordered by
    /// collection and id, as of one moment. Ends when `visit` returns `false`.
    fn for_each_chunks(
        &self,
        after: &str,
        visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> bool,
    ) -> Result<(), StoreError>;
    /// Calls `visit` with every document as of one moment, including deleted ones, ordered by collection and id. Others can still
    /// write. Ends when `visit` returns `false`.
    fn for_each_saved(&self, visit: &mut dyn FnMut(SavedDocument) -> bool) -> Result<(), StoreError>;
    /// Checks that the limit and the disk leave space for these writes, after earlier ones of their commit have taken `taken_bytes`.
    /// Returns the bytes that they take in addition; a negative number if they free space. [`Store::commit`] checks no limit.
    fn admit(&self, _writes: &[DocWrite], _taken_bytes: i64) -> Result<i64, StoreError> {
        Ok(0)
    }
    /// Writes all documents durably, in this order, or nothing.
    ///
    /// A commit may write a document more than once. The sequence numbers must rise from write to write, and start above
    /// [`Store::last_seq`].
    fn commit(&self, writes: &[DocWrite]) -> Result<(), StoreError>;
    /// Works like [`Store::commit`], also on a full disk. For writes without which a node cannot start, or would lose rows.
    fn commit_essential(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        self.commit(writes)
    }
    /// Removes all of these documents durably, or none. Leaves no tombstone and no change, and keeps [`Store::last_seq`].
    /// A store can keep the last change of a row that is not live for a while.
    fn remove(&self, removals: &[Removal]) -> Result<(), StoreError>;
    /// Returns the largest sequence number of a removed document in one collection, or in any; 0 if there was none.
    fn removed_seq(&self, collection: Option<&str>) -> Result<u64, StoreError>;
    /// Returns the sequence number up to which the expiries in the change index are only kept for readers that continue.
    fn long_ended_seq(&self) -> Result<u64, StoreError> {
        Ok(0)
    }
    /// Durably keeps content for the operator, before a commit replaces it by the version of a hub. Does nothing for an empty list.
    fn keep_replaced(&self, _documents: &[StoredDocument]) -> Result<(), StoreError> {
        Ok(())
    }
    /// Durably notes what is left to do for the markers of the next commit, also on a full disk.
    fn before_purges(&self, _purges: &[Purge]) -> Result<(), StoreError> {
        Ok(())
    }
    /// Returns a text that belongs to this node only; empty if there is none.
    fn note(&self, name: &str) -> Result<String, StoreError>;
    /// Writes a text for [`Store::note`] durably, also on a full disk.
    fn set_note(&self, name: &str, text: &str) -> Result<(), StoreError>;
    /// Durably records that the deletes or removals of these documents are erasures. The next scrub removes what is left of them, and these blobs.
    fn note_erased(&self, _erased: &[(DocId, Vec<[u8; 32]>)]) -> Result<(), StoreError> {
        Ok(())
    }
    /// Returns the blobs of the erasures that wait for a scrub, sorted by hash, or `only` one of them.
    fn erased_blobs(&self, _only: Option<[u8; 32]>) -> Result<Vec<ErasedBlob>, StoreError> {
        Ok(Vec::new())
    }
    /// Durably sets [`ErasedBlob::is_uploaded`].
    fn note_uploaded(&self, _hash: [u8; 32]) -> Result<(), StoreError> {
        Ok(())
    }
    /// Returns a row, which may be deleted or expired.
    fn row(&self, doc: &DocId) -> Result<Option<StoredRow>, StoreError>;
    /// Calls `visit` with the live rows, or with the others, ordered by [`Lifetime::due_ms`]. Ends when `visit` returns `false`.
    fn for_each_due(
        &self,
        is_live: bool,
        visit: &mut dyn FnMut(u64, DocId) -> bool,
    ) -> Result<(), StoreError>;
    /// Returns the last bytes of [`Store::remember`] for each keyspace.
    fn sync_checkpoints(&self) -> Result<Vec<(String, Vec<u8>)>, StoreError>;
    /// Replaces the sync checkpoints of a keyspace durably, or removes them if there are no bytes.
    fn remember(&self, keyspace: &str, checkpoints: &[u8]) -> Result<(), StoreError>;
    /// Calls `visit` with the key and the `collection/id` of each row of an index in a range, until it returns false. Commits can
    /// wait meanwhile, and `visit` must not use the store.
    ///
    /// The default reads pages. A store overrides it to save the copies, which cost more than finding the rows.
    fn for_each_index_row(
        &self,
        index: &str,
        range: &IndexRange,
        visit: &mut dyn FnMut(&[u8], &str) -> bool,
    ) -> Result<(), StoreError> {
        const PAGE_ROWS_COUNT: usize = 32;
        let mut left = range.clone();
        loop {
            let rows = self.index_rows(index, &left, PAGE_ROWS_COUNT)?;
            let wants_more = rows.iter().all(|row| visit(&row.key, row.doc.as_str()));
            let Some(last) = rows.get(PAGE_ROWS_COUNT - 1).filter(|_| wants_more) else { return Ok(()) };
            left = left.after(last);
        }
    }
    /// Returns up to `limit` rows of an index in a range, in their order.
    fn index_rows(&self, index: &str, range: &IndexRange, limit: usize) -> Result<Vec<IndexRow>, StoreError>;
    /// Returns up to `limit` rows from the end of a range, the last one first.
    fn index_rows_backward(
        &self,
        index: &str,
        range: &IndexRange,
        limit: usize,
    ) -> Result<Vec<IndexRow>, StoreError>;
    /// Returns the state of every index that the store has, ordered by name.
    fn index_states(&self) -> Result<Vec<IndexState>, StoreError>;
    /// Checks that a step leaves space for writes, or works towards that. [`Store::build_index`] checks no limit.
    fn admit_build(&self, _step: &BuildStep) -> Result<BuildAdmission, StoreError> {
        Ok(BuildAdmission::Granted)
    }
    /// Returns why this version of an index was [denied](BuildAdmission::Denied), until the store has more space.
    fn build_problem(&self, _index: &str, _version: u32) -> Option<String> {
        None
    }
    /// Writes one step of building an index, durably, or nothing of it.
    fn build_index(&self, step: &BuildStep) -> Result<(), StoreError>;
    /// Does work that commits have postponed, if there is enough of it. The writer calls this when it has nothing else to
    /// do. Commits are durable without this call.
    fn checkpoint(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// Does a small part of the work that gives free space back to the disk. The writer calls this between commits, at the latest
    /// after the returned time.
    fn shrink(&self) -> Option<Duration> {
        None
    }
    /// Returns whether the next small write can be refused with [`StoreError::Limit`].
    fn is_near_limit(&self) -> bool {
        false
    }
    /// Returns the most documents that one commit should have. A commit needs space for copies of the pages that it changes, so a
    /// full disk takes many deletes only in small commits.
    fn commit_count_max(&self) -> usize {
        usize::MAX
    }
    /// Returns whether the store takes writes again after a failed commit. Changes no document.
    fn recover(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// Returns why calls fail; `None` for a store that works, or whose state is not known at the moment.
    fn failure(&self) -> Option<String> {
        None
    }
    /// Checks that the next start will find what the store has now. A commit does this itself, so call it before you confirm
    /// something without one.
    fn check_folder(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// Returns the [`StoreError::FolderLost`] that an earlier call has found, without waiting for the disk.
    fn folder_loss(&self) -> Option<StoreError> {
        None
    }
    /// Prepares the store for the next start. Later calls fail.
    fn close(&self) {}
}
