//! One JSON document as an Automerge CRDT.
//!
//! Clients write JSON objects ([`Document::put`]). The store and peers provide changes ([`Document::load`],
//! [`Document::merge`]). A document returns the bytes of new changes, its content as JSON text, and the changes
//! that a peer lacks. The caller passes the time and the actor.
//!
//! # Types
//!
//! Strings, numbers, booleans and null are registers: of two concurrent writes, the same one wins on every
//! replica. Objects merge field by field, lists element by element. An object with exactly one of these keys
//! stands for another type:
//!
//! - `{"$counter": 5}`: concurrent increments add up.
//! - `{"$text": "…"}`: concurrent edits merge character by character.
//! - `{"$bytes": "<base64>"}`, `{"$timestamp": "<RFC 3339>"}`: registers. Timestamps are returned in UTC with
//!   milliseconds.
//!
//! A write replaces the whole value if the type changes, or if it deletes a very large part of a list or text.
//!
//! # Concurrently created objects
//!
//! Replicas can create an object under the same key before they sync. Automerge keeps all of these maps, shows one
//! and hides the others. This module reads them as one object, at every depth. The object has the fields of all
//! maps, so no field is lost. If several maps have the same field, the value with the greatest operation id
//! (Lamport counter, then actor) wins. If this value is an object, all objects among the values are merged in the
//! same way.
//!
//! A change to a field is written into the map that holds the field, even if the map is hidden. Moving fields into
//! the shown map would lose concurrent writes of other replicas to the hidden map.
//!
//! Lists, texts and counters that were created concurrently under one key are not merged. The one with the
//! greatest operation id wins. The same write on the same version creates the same ones: see `repeats`.
//!
//! # Deletion
//!
//! A deletion is a change without operations, with [`TOMBSTONE`] as its message, on top of the known heads. A
//! document is deleted when all of its heads are tombstones. A concurrent edit adds another head, so the document
//! exists again with its whole content. Merging an old copy changes nothing, because the tombstone is newer than
//! all changes in the copy.

mod author;
mod checked;
mod chunks;
mod claims;
mod columns;
mod conflicts;
mod contradiction;
mod creator;
mod edit;
mod fresh;
mod history;
mod json;
mod list;
mod parse;
mod patch;
mod pen;
mod plain;
mod rebase;
mod registers;
mod repeats;
mod stack;
mod sync;
mod table;
mod text;
mod time;
mod value;
mod view;

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use self::tests::any_value;

pub use automerge::ActorId;
use automerge::transaction::CommitOptions;
use automerge::{Automerge, AutomergeError, ChangeHash, ChangeMetadata, ReadDoc};
use bytes::Bytes;
use serde_json::{Map, Value};

pub use self::author::Author;
pub(crate) use self::chunks::{
    chunk_sizes, claimed_heads, heads_if_long, past_bytes, takes_long, work_bytes,
};
pub use self::conflicts::Conflict;
pub use self::creator::Creator;
pub use self::history::PastChange;
pub use self::parse::{ParseError, parse_object, parse_value};
pub(crate) use self::parse::{check_object, has_too_many_elements, parse_object_up_to};
pub use self::patch::{Patch, PatchError};
use self::pen::{AutomergePen, PART};
pub use self::plain::ParsedDocument;
pub(crate) use self::plain::PlainDocument;
pub(crate) use self::rebase::{rebase, stored_json};
pub(crate) use self::registers::{oversized_row_json, row_json};
pub use self::repeats::{IdempotencyKey, is_shared_actor};
pub(crate) use self::repeats::{Intent, UsedKey};
pub(crate) use self::sync::LargeMerge;
pub use self::sync::Merged;
pub(crate) use self::table::{Addition, ChangeTable, KnownChanges, TableDocument, follows};
pub use self::time::parse as parse_moment;
pub use self::time::print as print_moment;
pub use self::value::ValueError;
use crate::heads::{Heads, Version};
use crate::limits;

/// The message of a change that deletes a document. Part of the format: never change it.
pub const TOMBSTONE: &str = "peat:tombstone";

/// The error for a document that cannot be read, changed or merged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DocumentError {
    /// A value that a client wrote cannot be stored.
    #[error(transparent)]
    Value(#[from] ValueError),
    /// The bytes are corrupt, are not Automerge chunks, or do not fit the known changes.
    #[error("invalid Automerge data: {reason}")]
    Chunk {
        /// The cause.
        reason: String,
    },
    /// A change has the author and the number of another one.
    #[error("one author has made two different changes with the number {number}")]
    Contradiction {
        /// The node that both changes name as their author.
        author: Option<crate::id::NodeTag>,
        /// The sequence number of both changes.
        number: u64,
    },
    /// Objects and lists are nested too deep.
    #[error("the document is nested deeper than {levels_max} levels")]
    TooDeep {
        /// The maximum number of levels.
        levels_max: usize,
    },
    /// A document without history has a counter or a text.
    #[error(
        "field {field:?} has a $counter or $text, which need a collection with history; use a number or a string"
    )]
    NeedsHistory {
        /// The top-level field.
        field: String,
    },
    /// A patch does not fit the document.
    #[error(transparent)]
    Patch(#[from] PatchError),
    /// This node does not have all changes of a version.
    #[error("this node does not have version {version} of the document")]
    UnknownVersion {
        /// The version.
        version: Version,
    },
    /// The history of the document is too large for the memory that the process may use.
    #[error(
        "the history needs a node with {needed_mib} MiB of memory; raise the node's memory limit, use a new id, \
         or use a collection with `history: latest`"
    )]
    Memory {
        /// The memory limit that would be enough, in MiB.
        needed_mib: u64,
    },
    /// Automerge refused an operation.
    #[error("Automerge refused an operation: {reason}")]
    Automerge {
        /// The error message of Automerge.
        reason: String,
    },
}

impl From<AutomergeError> for DocumentError {
    fn from(error: AutomergeError) -> Self {
        refused(error)
    }
}

/// A document in memory. See the [module documentation](self).
#[derive(Debug)]
pub struct Document {
    automerge: Automerge,
    actor: ActorId,
    /// Size of the chunks that were added, in bytes. Part of [`Document::weight_bytes`].
    bytes: usize,
}

impl Document {
    /// Creates a document without changes. `actor` signs the changes that are made here. An actor must never sign
    /// two different changes with the same number, so callers use a random one for each run of the process.
    #[must_use]
    pub fn new(actor: &ActorId) -> Self {
        Self {
            automerge: Automerge::new_with_encoding(value::TEXT_ENCODING).with_actor(actor.clone()),
            actor: actor.clone(),
            bytes: 0,
        }
    }

    /// Loads a document from stored chunks: a snapshot, then increments. Without chunks, the document is empty.
    ///
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub fn load<'a>(
        chunks: impl IntoIterator<Item = &'a [u8]>,
        actor: &ActorId,
    ) -> Result<Self, DocumentError> {
        let mut chunks = chunks.into_iter();
        let Some(first) = chunks.next() else {
            return Ok(Self::new(actor));
        };
        let (bytes, automerge) = match chunks.next() {
            None => (first.len(), chunks::document(first)?),
            Some(second) => {
                let mut all = [first, second].concat();
                chunks.for_each(|chunk| all.extend_from_slice(chunk));
                (all.len(), chunks::document(&all)?)
            }
        };
        Ok(Self { automerge: automerge.with_actor(actor.clone()), actor: actor.clone(), bytes })
    }

    /// Makes the content equal to `object` with as few operations as possible. Returns the bytes of the new
    /// change, or `None` when the document has this content already and is not deleted.
    ///
    /// # Errors
    /// When a tagged value has the wrong type, the object is nested too deep, or the document cannot be read. The
    /// document is unchanged then.
    ///
    /// When the new change is larger than nodes accept. The caller must load the document again then.
    pub fn put(&mut self, object: &Map<String, Value>, now_ms: u64) -> Result<Option<Bytes>, DocumentError> {
        self.write(object, &Intent::at(now_ms))
    }

    /// Makes the content equal to `object`, as [`Document::put`] does. A write with a key always makes a change.
    pub(crate) fn write(
        &mut self,
        object: &Map<String, Value>,
        intent: &Intent,
    ) -> Result<Option<Bytes>, DocumentError> {
        self.write_as(object, intent, intent.draft_actor(self.automerge.stats().num_actors))
    }

    /// Makes the content equal to `object`. `draft` is the actor for the draft of a shared change, if the write may become one.
    fn write_as(
        &mut self,
        object: &Map<String, Value>,
        intent: &Intent,
        draft: Option<ActorId>,
    ) -> Result<Option<Bytes>, DocumentError> {
        let want = value::root_of_any_size(object)?;
        let have = view::read(&self.automerge)?;
        edit::check_size(&have, &want, intent)?;
        if !have.is(&want) {
            let (before, is_new) = (self.automerge.get_heads(), self.automerge.is_empty());
            let edit = |pen: &mut AutomergePen| match is_new {
                true => edit::first(pen, &want),
                false => edit::map(pen, &have, &want),
            };
            let is_shared = || is_new && intent.key.is_some() || edit::adds_to_map(&have, &want);
            if let Some(draft) = draft.filter(|_| is_shared()) {
                self.edit_shared(draft, edit)?;
                self.stamp(intent.now_ms, intent.note());
                return self.made(&before).map(Some);
            }
            if self.edit(intent.now_ms, intent.note(), edit)? {
                return self.made(&before).map(Some);
            }
        }
        self.confirm(intent)
    }

    /// Makes an edit as a shared change. The caller must add the stamp.
    fn edit_shared(
        &mut self,
        actor: ActorId,
        edit: impl FnOnce(&mut AutomergePen) -> Result<(), AutomergeError> + Send + Copy,
    ) -> Result<(), DocumentError> {
        let mut draft = Self { automerge: self.automerge.clone().with_actor(actor.clone()), actor, bytes: 0 };
        draft.edit(0, Some(PART.to_owned()), edit)?;
        let last = draft.last_change()?;
        self.automerge.set_actor(repeats::shared_actor(&draft.actor, last.start_op, &last.hash));
        drop(draft);
        let done = self.edit(0, Some(PART.to_owned()), edit);
        self.automerge.set_actor(self.actor.clone());
        done.map(drop)
    }

    /// Returns the only head of a document that was just edited.
    fn last_change(&self) -> Result<ChangeMetadata<'static>, DocumentError> {
        let head = self.automerge.get_heads().pop();
        let change = head.and_then(|head| self.automerge.get_change_meta_by_hash(&head));
        change.map(ChangeMetadata::into_owned).ok_or_else(|| refused("an edit made no change"))
    }

    /// Makes one edit, whose last change gets the message. Returns whether it has changed the document.
    fn edit(
        &mut self,
        now_ms: u64,
        message: Option<String>,
        edit: impl FnOnce(&mut AutomergePen) -> Result<(), AutomergeError> + Send,
    ) -> Result<bool, DocumentError> {
        self.with_room(|automerge| {
            let mut pen = AutomergePen::new(std::mem::take(automerge), seconds(now_ms))?;
            let done = edit(&mut pen);
            let (document, is_changed) = match done {
                Ok(()) => pen.finish(message),
                Err(_) => (pen.undo(), false),
            };
            *automerge = document;
            Ok(done.map(|()| is_changed)?)
        })
    }

    /// Writes the differences between an older version and `object`. Later changes of other fields stay. If a field has changed
    /// in the meantime, both values are concurrent, and one of them wins on every replica.
    ///
    /// # Errors
    /// Like [`Document::put`], and when this node does not have the version.
    pub(crate) fn write_based_on(
        &mut self,
        base: &Version,
        object: &Map<String, Value>,
        intent: &Intent,
    ) -> Result<Option<Bytes>, DocumentError> {
        let base = self.find(base)?;
        if base == self.automerge.get_heads() {
            return self.write(object, intent);
        }
        // The branch needs an actor that has made no other change. The number of changes grows with each edit.
        let number = self.automerge.stats().num_changes.to_be_bytes();
        let actor = ActorId::from([self.actor.to_bytes(), &number].concat());
        let automerge = self.fork_at(&base)?.with_actor(actor.clone());
        let mut branch = Self { automerge, actor, bytes: 0 };
        let draft = intent.draft_actor(self.automerge.stats().num_actors);
        let Some(change) = branch.write_as(object, intent, draft)? else { return self.confirm(intent) };
        if intent.key.is_none() && !intent.is_relative && self.has_edit(&base, &branch)? {
            return Ok(None);
        }
        Ok(Some(self.merge(&change)?.new))
    }

    /// Returns the bytes of the changes that were made here since these heads, if other nodes accept them.
    fn made(&mut self, before: &[ChangeHash]) -> Result<Bytes, DocumentError> {
        let mut bytes = Vec::new();
        for change in self.automerge.get_changes(before) {
            bytes.extend_from_slice(change.raw_bytes());
        }
        self.bytes += bytes.len();
        if chunks::check(&bytes)?.operations > 0 {
            let stats = self.automerge.stats();
            check_history(stats.num_changes, stats.num_ops)?;
        }
        Ok(bytes.into())
    }

    /// Completes a write whose content is there already. An empty change ends a deletion, or keeps the key.
    fn confirm(&mut self, intent: &Intent) -> Result<Option<Bytes>, DocumentError> {
        if !self.is_deleted() && intent.key.is_none() {
            return Ok(None);
        }
        let before = self.automerge.get_heads();
        self.stamp(intent.now_ms, intent.note());
        self.made(&before).map(Some)
    }

    /// Adds a change without operations.
    fn stamp(&mut self, now_ms: u64, message: Option<String>) {
        let mut options = options(now_ms);
        options.message = message;
        self.with_room(|automerge| automerge.empty_commit(options));
    }

    /// Returns the idempotency keys of all writes.
    pub(crate) fn used_keys(&self) -> Vec<UsedKey> {
        UsedKey::all(&self.automerge.get_changes_meta(&[]))
    }

    /// Deletes the document with a tombstone on top of all known changes. Returns the bytes of the tombstone, or
    /// `None` when the document is already deleted or has no changes.
    pub fn delete(&mut self, now_ms: u64) -> Option<Bytes> {
        self.write_tombstone(&Intent::at(now_ms))
    }

    /// Deletes the document as [`Document::delete`] does, and keeps the key and the author of the write.
    pub(crate) fn write_tombstone(&mut self, intent: &Intent) -> Option<Bytes> {
        if self.is_deleted() {
            return None;
        }
        let before = self.automerge.get_heads();
        let (actor, messages) = intent.tombstone(&self.actor);
        self.automerge.set_actor(actor);
        messages.for_each(|message| self.stamp(intent.now_ms, Some(message)));
        self.automerge.set_actor(self.actor.clone());
        // A change without operations is always accepted.
        self.made(&before).ok()
    }

    /// Returns the hashes of the newest changes.
    #[must_use]
    pub fn heads(&self) -> Heads {
        Heads::new(self.automerge.get_heads())
    }

    /// Returns whether all heads are tombstones. Also true for a document without changes.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.automerge.get_heads().iter().all(|head| self.is_tombstone(head))
    }

    /// Returns the content as JSON text, even if the document is deleted. Keys are sorted, and tagged values have
    /// the form in which clients write them.
    ///
    /// # Errors
    /// When changes of a peer are nested deeper than the limit.
    pub fn to_json(&self) -> Result<String, DocumentError> {
        Ok(json::map(&view::read(&self.automerge)?))
    }

    /// Returns the whole history as one chunk.
    #[must_use]
    pub fn save(&self) -> Bytes {
        self.automerge.save().into()
    }

    /// Returns the whole history as one chunk for the store. Returns `None` when the chunk is so large that
    /// [`Document::load`] would refuse it. The store keeps the changes as increments then.
    #[must_use]
    pub(crate) fn snapshot(&self) -> Option<Bytes> {
        let is_accepted = |chunk: &Bytes| chunks::check(chunk).is_ok();
        // The limits depend on the size of the chunk, and a column with many equal values can become very small.
        let plain = || Bytes::from(self.automerge.save_nocompress());
        Some(self.save()).filter(is_accepted).or_else(|| Some(plain()).filter(is_accepted))
    }

    /// Returns the stored chunks of a document as one chunk. Returns `None` when that would be too large, see
    /// [`Document::snapshot`].
    ///
    /// The result can stand for these chunks at any time: changes that were stored later may follow in the same chunk.
    ///
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub(crate) fn fold(chunks: &[Bytes]) -> Result<Option<Bytes>, DocumentError> {
        if let Some(folded) = ChangeTable::fold(chunks) {
            return Ok(folded);
        }
        // The actor is never used, because nothing changes this copy.
        let document = Self::load(chunks.iter().map(|chunk| &chunk[..]), &ActorId::from([0; 16]))?;
        Ok(document.snapshot())
    }

    pub(crate) fn changes_count(&self) -> u64 {
        self.automerge.stats().num_changes
    }

    /// Returns whether the history is much longer than that of most documents.
    pub(crate) fn has_long_history(&self) -> bool {
        self.automerge.stats().num_changes >= limits::LONG_HISTORY_CHANGES_COUNT
    }

    /// Returns an estimate of the memory that the document uses, in bytes.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        let stats = self.automerge.stats();
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        WEIGHT_BYTES_MIN
            .saturating_add(count(stats.num_ops).saturating_mul(OP_WEIGHT_BYTES))
            .saturating_add(count(stats.num_changes).saturating_mul(CHANGE_WEIGHT_BYTES))
            .saturating_add(self.bytes)
    }

    /// Returns whether a change of the loaded document takes longer than the writer may be busy.
    pub(crate) fn takes_long(&self) -> bool {
        self.automerge.stats().num_ops > limits::LIGHT_OPERATIONS_COUNT_MAX
    }

    /// Returns an estimate of the time that Automerge needs to load the document, in microseconds.
    pub(crate) fn read_us(&self) -> u64 {
        self.size().read_us()
    }

    fn size(&self) -> claims::Size {
        let stats = self.automerge.stats();
        claims::Size { changes: stats.num_changes, ..claims::Size::of_change(stats.num_ops, 0) }
    }

    fn with_room<T: Send>(&mut self, edit: impl FnOnce(&mut Automerge) -> T + Send) -> T {
        stack::with_room(self.automerge.stats().num_changes, || edit(&mut self.automerge))
    }

    fn is_tombstone(&self, hash: &ChangeHash) -> bool {
        self.automerge.get_change_meta_by_hash(hash).is_some_and(|change| history::is_tombstone(&change))
    }
}

/// Refuses a write after which the history has this size. A tenth of the memory stays free, so that the document can still be loaded
/// for merges, and for its deletion.
fn check_history(changes: u64, operations: u64) -> Result<(), DocumentError> {
    let size = claims::Size { changes, ..claims::Size::of_change(operations, operations) };
    chunks::check_memory(size.table_bytes() / 9 * 10)
}

/// Returns an estimate of the memory for the parsed values of a JSON text, in bytes.
pub(crate) fn text_work_bytes(text: &[u8]) -> u64 {
    let commas = text.iter().filter(|byte| **byte == b',').count();
    text.len() as u64 * 4 + commas as u64 * ELEMENT_WORK_BYTES
}

/// Estimated memory of a value as JSON and as wanted content, in bytes.
const ELEMENT_WORK_BYTES: u64 = 256;

fn refused(error: impl std::fmt::Display) -> DocumentError {
    DocumentError::Automerge { reason: error.to_string() }
}

/// Estimated memory of a small document, in bytes.
const WEIGHT_BYTES_MIN: usize = 16 * 1024;
/// Estimated memory of an operation without its value, in bytes.
const OP_WEIGHT_BYTES: usize = 16;
/// Estimated memory of a change in Automerge's change graph, in bytes.
const CHANGE_WEIGHT_BYTES: usize = 232;

/// Returns commit options with the time in seconds. Automerge stores the time but does not use it.
fn options(now_ms: u64) -> CommitOptions {
    CommitOptions::default().with_time(seconds(now_ms))
}

fn seconds(now_ms: u64) -> i64 {
    i64::try_from(now_ms / 1000).unwrap_or(i64::MAX)
}
