//! A document with its whole history in Automerge. This form can do everything, and is the reference for the others.

mod blanks;
mod branches;
mod contradiction;
mod creator;
mod follow_up;
mod history;
mod sync;
mod writes;

use automerge::transaction::CommitOptions;
use automerge::{ActorId, Automerge, AutomergeError, ChangeHash, ChangeMetadata, ReadDoc};
use bytes::Bytes;
use serde_json::{Map, Value};

pub use self::branches::BranchWrite;
pub use self::creator::Creator;
pub use self::history::PastChange;
pub(crate) use self::sync::LargeMerge;
pub use self::sync::Merged;
pub use self::writes::PastWrite;
use super::op_set::OpSet;
use super::reading::{check_history, read};
use super::{FastPath, seconds};
use crate::diff::op_writer::AutomergeWriter;
use crate::diff::{edit, moves};
use crate::error::{DocumentError, refused};
use crate::format::{chunks, claims, stack};
use crate::heads::{Heads, Version};
use crate::json::print;
use crate::json::{value, view};
use crate::limits;
use crate::repeats::{self, ChangeHeader, Intent, PendingEdit, UsedKey};

/// A document in memory. See the [documentation of the crate](crate).
#[derive(Debug)]
pub struct Document {
    pub(crate) automerge: Automerge,
    pub(crate) actor: ActorId,
    /// Size of the chunks that were added, in bytes. Part of [`Document::weight_bytes`].
    pub(super) bytes: usize,
}

impl Document {
    /// Creates a document without changes. `actor` signs the changes that are made here. An actor must never sign
    /// two different changes with the same number, so callers use a random one for each run of the process.
    #[must_use]
    pub fn new(actor: &ActorId) -> Self {
        Self {
            automerge: Automerge::new_with_encoding(chunks::TEXT_ENCODING).with_actor(actor.clone()),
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
            None => (first.len(), read(first)?),
            Some(second) => {
                let mut all = [first, second].concat();
                chunks.for_each(|chunk| all.extend_from_slice(chunk));
                (all.len(), read(&all)?)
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
    pub(crate) fn write_as(
        &mut self,
        object: &Map<String, Value>,
        intent: &Intent,
        draft: Option<ActorId>,
    ) -> Result<Option<Bytes>, DocumentError> {
        let want = value::root_of_any_size(object)?;
        let mut have = view::read(&self.automerge)?;
        edit::check_size(&have, &want, intent)?;
        let before = self.automerge.get_heads();
        let has_blanks = self.add_blanks(&have, &want, &intent.first_paths)?;
        if has_blanks {
            have = view::read(&self.automerge)?;
        }
        if !have.is(&want) {
            let is_new = self.automerge.is_empty();
            let draft = draft.filter(|_| is_new && intent.key.is_some() || edit::adds_to_map(&have, &want));
            let own = self.actor.clone();
            let write = |writer: &mut AutomergeWriter| match is_new {
                true => edit::first(writer, &want),
                false => edit::map(writer, &have, &want),
            };
            let mut edit = AutomergeEdit { document: self, write: &write, is_changed: false };
            repeats::commit(&mut edit, &own, intent, draft)?;
            if edit.is_changed {
                return self.made(&before).map(Some);
            }
        }
        if has_blanks {
            self.stamp(intent.now_ms, intent.note());
            return self.made(&before).map(Some);
        }
        self.confirm(intent)
    }

    /// Returns the only head of a document that was just edited.
    fn last_change(&self) -> Result<ChangeMetadata<'static>, DocumentError> {
        let head = self.automerge.get_heads().pop();
        let change = head.and_then(|head| self.automerge.get_change_meta_by_hash(&head));
        change.map(ChangeMetadata::into_owned).ok_or_else(|| refused("an edit made no change"))
    }

    /// Writes the differences between an older version and `object`. Later changes of other fields stay. If a field has changed
    /// in the meantime, both values are concurrent, and one of them wins on every replica. The edit [follows](follow_up) moved items.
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
        let mut branch = self.branch_at(&base)?;
        let with_items = Some(view::read(&branch.automerge)?).filter(moves::has_items);
        let draft = intent.draft_actor(self.automerge.stats().num_actors);
        let Some(change) = branch.write_as(object, intent, draft)? else { return self.confirm(intent) };
        if !intent.needs_change() && !intent.is_relative && self.has_edit(&base, &branch)? {
            return Ok(None);
        }
        Ok(Some(match with_items {
            Some(content) => self.merge_edit(&content, branch, &change, intent)?,
            None => self.merge(&change)?.new,
        }))
    }

    /// Returns the document as it was at these heads, for one edit. This document must merge the edit before it makes another branch.
    fn branch_at(&self, heads: &[ChangeHash]) -> Result<Self, DocumentError> {
        // The branch needs an actor that has made no other change. The number of changes grows with each edit.
        let number = self.automerge.stats().num_changes.to_be_bytes();
        let actor = ActorId::from([self.actor.to_bytes(), &number].concat());
        Ok(Self { automerge: self.fork_at(heads)?.with_actor(actor.clone()), actor, bytes: 0 })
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
        if !self.is_deleted() && !intent.needs_change() {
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
        Ok(print::map(&view::read(&self.automerge)?))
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
    /// `Document::snapshot`.
    ///
    /// The result can stand for these chunks at any time: changes that were stored later may follow in the same chunk.
    ///
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub fn fold(chunks: &[Bytes]) -> Result<Option<Bytes>, DocumentError> {
        if let FastPath::Done(folded) = OpSet::fold(chunks) {
            return Ok(folded);
        }
        // The actor is never used, because nothing changes this copy.
        let document = Self::load(chunks.iter().map(|chunk| &chunk[..]), &ActorId::from([0; 16]))?;
        Ok(document.snapshot())
    }

    pub(crate) fn changes_count(&self) -> u64 {
        self.automerge.stats().num_changes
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

    pub(super) fn with_room<T: Send>(&mut self, edit: impl FnOnce(&mut Automerge) -> T + Send) -> T {
        stack::with_room(self.automerge.stats().num_changes, || edit(&mut self.automerge))
    }

    fn is_tombstone(&self, hash: &ChangeHash) -> bool {
        self.automerge.get_change_meta_by_hash(hash).is_some_and(|change| history::is_tombstone(&change))
    }
}

/// A write that Automerge makes.
struct AutomergeEdit<'a> {
    document: &'a mut Document,
    /// Makes the operations, once for the draft and once for the change.
    write: &'a (dyn Fn(&mut AutomergeWriter) -> Result<(), AutomergeError> + Sync),
    /// Whether the document has got a change.
    is_changed: bool,
}

impl PendingEdit for AutomergeEdit<'_> {
    type Error = DocumentError;

    fn draft(&mut self, header: ChangeHeader<'_>) -> Result<(u64, ChangeHash), DocumentError> {
        let actor = header.actor.clone();
        let automerge = self.document.automerge.clone().with_actor(actor.clone());
        let mut copy = Document { automerge, actor, bytes: 0 };
        AutomergeEdit { document: &mut copy, write: self.write, is_changed: false }.commit(header)?;
        copy.last_change().map(|last| (last.start_op, last.hash))
    }

    fn commit(&mut self, header: ChangeHeader<'_>) -> Result<(), DocumentError> {
        let write = self.write;
        let is_shared = *header.actor != self.document.actor;
        if is_shared {
            self.document.automerge.set_actor(header.actor.clone());
        }
        let is_changed = self.document.with_room(|automerge| {
            let mut writer = AutomergeWriter::new(std::mem::take(automerge), seconds(header.now_ms))?;
            let done = write(&mut writer);
            let (document, is_changed) = match done {
                Ok(()) => writer.finish(header.message),
                Err(_) => (writer.undo(), false),
            };
            *automerge = document;
            done.map(|()| is_changed)
        });
        if is_shared {
            self.document.automerge.set_actor(self.document.actor.clone());
        }
        self.is_changed = is_changed?;
        Ok(())
    }

    fn stamp(&mut self, header: ChangeHeader<'_>) -> Result<(), DocumentError> {
        self.document.stamp(header.now_ms, header.message);
        self.is_changed = true;
        Ok(())
    }
}

/// Estimated memory of a small document, in bytes.
const WEIGHT_BYTES_MIN: usize = 16 * 1024;
/// Estimated memory of an operation without its value, in bytes.
const OP_WEIGHT_BYTES: usize = 16;
/// Estimated memory of a change in Automerge's change graph, in bytes.
const CHANGE_WEIGHT_BYTES: usize = 232;

/// Returns commit options with the time in seconds. Automerge stores the time but does not use it.
pub(crate) fn options(now_ms: u64) -> CommitOptions {
    CommitOptions::default().with_time(seconds(now_ms))
}
