//! Documents as their present content, without their history. They are changed and merged without loading them into Automerge.
//!
//! Most changes build on the newest one, and set or remove some fields. Then the present fields are enough to make the next
//! change, or to add that of a peer, without the history and the indexes that Automerge builds from it. Everything else needs the
//! history: concurrent changes, edits of texts, and deletions.

mod made;
mod operations;
mod packed;
mod present;
mod read;

use std::collections::BTreeMap;

use automerge::{ActorId, Change, ChangeHash, ExpandedChange};
use bytes::Bytes;

use self::made::Made;
use self::operations::ChangeOperations;
use self::present::EditTarget;
use self::present::Fields;
pub(crate) use self::read::ChangeFacts;
use super::seconds;
use super::{FastPath, Unsupported, single_change};
use crate::diff::op_writer::PART;
use crate::format::chunks::{self, Chunk, ChunkKind};
use crate::format::legacy::{Op, OpId};
use crate::heads::Heads;
use crate::json::value::{self, WantedContent};
use crate::limits;
use crate::repeats::{self, ChangeHeader, Intent, PendingEdit, UsedKey, is_shared_actor};

/// Longest id of an actor, in bytes. Nodes use up to 24.
const ACTOR_BYTES_MAX: usize = 32;

/// The present fields of a document, and what the next change builds on.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeadState {
    fields: Fields,
    /// The newest change; `None` for a document without changes.
    head: Option<ChangeHash>,
    /// Estimated memory of the fields, in bytes.
    fields_bytes: usize,
    /// The number of the last operation.
    last_op: u64,
    /// The last change of each actor, the newest one last. The actors of shared changes make no other change, and are left out.
    authors: Vec<ActorState>,
    /// Whether `authors` lacks actors of older changes. The actor of this node is never among them.
    lacks_authors: bool,
    /// The number of all actors in the history.
    actors_count: u64,
    /// The newest [`limits::USED_KEYS_COUNT_MAX`] idempotency keys, the oldest first.
    used_keys: Vec<UsedKey>,
}

/// An actor that has changed the document.
#[derive(Debug, Clone)]
struct ActorState {
    actor: ActorId,
    changes_count: u64,
    last: ChangeHash,
}

impl HeadState {
    /// Returns the number of changes in the history. Each actor that is not among the authors counts with one change.
    pub(crate) fn changes_count(&self) -> u64 {
        self.authors.iter().fold(self.actors_count, |count, author| {
            count.saturating_add(author.changes_count.saturating_sub(1))
        })
    }

    pub(crate) fn actors_count(&self) -> u64 {
        self.actors_count
    }

    /// Returns a lower bound for the operations in the history. Concurrent operations share their numbers.
    pub(crate) fn operations_count_min(&self) -> u64 {
        self.last_op
    }

    /// Reads a document from stored chunks, of which there must be at least one.
    pub(crate) fn load(chunks: &[Bytes]) -> FastPath<Self> {
        Self::default().with_stored(chunks).done().filter(|state| !state.is_new()).into()
    }

    /// Adds stored changes that follow the last one.
    pub(crate) fn with_stored(mut self, chunks: &[Bytes]) -> FastPath<Self> {
        let add_all = |chunk: &Bytes| {
            chunks::split(chunk).ok()?.into_iter().try_for_each(|piece| self.add(&change(piece)?.decode()))
        };
        chunks.iter().try_for_each(add_all).map(|()| self).into()
    }

    /// Returns whether the document has no changes.
    pub(crate) fn is_new(&self) -> bool {
        self.head.is_none()
    }

    pub(crate) fn heads(&self) -> Heads {
        Heads::new(self.head.into_iter().collect())
    }

    /// Returns the content as [`Document::to_json`](crate::Document::to_json) does.
    pub(crate) fn to_json(&self) -> String {
        present::to_json(&self.fields)
    }

    pub(crate) fn has_field(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    /// Returns an estimate of the memory that the document uses, in bytes.
    pub(crate) fn weight_bytes(&self) -> usize {
        size_of::<Self>()
            + self.fields_bytes
            + self.authors.capacity() * size_of::<ActorState>()
            + self.used_keys.capacity() * size_of::<UsedKey>()
    }

    /// Returns the idempotency keys of the newest writes.
    pub(crate) fn used_keys(&self) -> &[UsedKey] {
        &self.used_keys
    }

    /// Makes the content equal to `want`, and returns the bytes of the new changes. They are those of
    /// [`Document::put`](crate::Document::put), or empty if nothing changes.
    pub(crate) fn write(
        mut self,
        want: &BTreeMap<String, WantedContent>,
        actor: &ActorId,
        intent: &Intent,
    ) -> FastPath<(Self, Bytes)> {
        self.edit(want, actor, intent).map(|new| (self, new)).into()
    }

    fn edit(
        &mut self,
        want: &BTreeMap<String, WantedContent>,
        actor: &ActorId,
        intent: &Intent,
    ) -> Option<Bytes> {
        if !value::fit(want, limits::HEAD_STATE_BYTES_MAX) {
            return None;
        }
        let operations = ChangeOperations::new(actor, self.last_op).between(&self.fields, want).ok()?;
        if operations.is_empty() && !intent.needs_change() {
            return Some(Bytes::new());
        }
        let adds = operations.iter().any(operations::adds);
        let draft = adds.then(|| intent.draft_actor(self.actors_count)).flatten();
        let mut edit = HeadStateEdit { state: self, operations, chunks: Vec::new() };
        repeats::commit(&mut edit, actor, intent, draft).ok()?;
        Some(edit.chunks.into())
    }

    /// Adds a change of a peer that follows the last one. Returns the bytes of the new changes.
    pub(crate) fn merge(mut self, chunks: &Bytes) -> FastPath<(Self, Bytes)> {
        self.add_new(chunks).map(|new| (self, new)).into()
    }

    fn add_new(&mut self, chunks: &Bytes) -> Option<Bytes> {
        let pieces = chunks::split(chunks).ok()?;
        if let [shared, stamp] = pieces[..]
            && let Some(stamp) = change(stamp)
            && self.authors.iter().any(|author| author.last == stamp.hash())
            && stamp.deps().contains(&chunks::hash(shared))
        {
            return Some(Bytes::new());
        }
        for piece in &pieces {
            let expanded = change(*piece)?.decode();
            if pieces.len() == 1 && self.authors.iter().any(|author| Some(author.last) == expanded.hash) {
                return Some(Bytes::new());
            }
            // The peer may repeat a number of an actor that is left out.
            let is_new = match is_shared_actor(expanded.actor_id.to_bytes()) {
                true => repeats::owns_actor(*piece, &expanded.actor_id, expanded.start_op.get()),
                false => !self.lacks_authors || self.author(&expanded.actor_id).is_some(),
            };
            if !is_new {
                return None;
            }
            self.add(&expanded)?;
            // Automerge encodes a change again when it is requested, so the bytes must be the same.
            if Change::from(expanded).raw_bytes() != piece.bytes {
                return None;
            }
        }
        self.head.map(|_| chunks.clone())
    }

    /// Adds the next change.
    fn add(&mut self, change: &ExpandedChange) -> Option<()> {
        let (seq, deps) = self.next(&change.actor_id);
        let follows = change.seq == seq && change.deps == deps && change.start_op.get() == self.last_op + 1;
        let message = change.message.as_deref();
        let is_put = match is_shared_actor(change.actor_id.to_bytes()) {
            true => message == Some(PART),
            false => repeats::ends_put(message),
        };
        if !follows || !is_put || !change.extra_bytes.is_empty() || change.author.is_some() {
            return None;
        }
        self.apply(&change.operations, &change.actor_id)?;
        self.follow(&change.actor_id, change.hash?, change.operations.len() as u64, message);
        Some(())
    }

    fn author(&self, actor: &ActorId) -> Option<&ActorState> {
        self.authors.iter().find(|author| author.actor == *actor)
    }

    /// Returns the number and the dependencies of the next change by an actor.
    fn next(&self, actor: &ActorId) -> (u64, Vec<ChangeHash>) {
        let author = self.author(actor);
        // A change also depends on the previous one of its actor.
        let mut deps: Vec<_> = self.head.into_iter().chain(author.map(|author| author.last)).collect();
        deps.sort_unstable();
        deps.dedup();
        (author.map_or(0, |author| author.changes_count) + 1, deps)
    }

    fn change(&self, operations: Vec<Op>, header: ChangeHeader<'_>) -> Option<Change> {
        let ChangeHeader { actor, now_ms, message } = header;
        let (seq, deps) = self.next(actor);
        Some(Change::from(ExpandedChange {
            operations,
            actor_id: actor.clone(),
            hash: None,
            seq,
            start_op: (self.last_op + 1).try_into().ok()?,
            time: seconds(now_ms),
            message,
            deps,
            extra_bytes: Vec::new(),
            author: None,
        }))
    }

    fn follow(&mut self, actor: &ActorId, hash: ChangeHash, operations_count: u64, message: Option<&str>) {
        self.last_op += operations_count;
        self.head = Some(hash);
        let place = self.authors.iter().position(|author| author.actor == *actor);
        self.actors_count += u64::from(place.is_none());
        self.used_keys.extend(UsedKey::read(message, &hash));
        if self.used_keys.len() > limits::USED_KEYS_COUNT_MAX {
            self.used_keys.remove(0);
        }
        if is_shared_actor(actor.to_bytes()) {
            return;
        }
        let changes_count = place.map_or(0, |place| self.authors.remove(place).changes_count) + 1;
        self.authors.push(ActorState { actor: actor.clone(), changes_count, last: hash });
    }

    /// Leaves out the actors of older changes if there are many. `own` is the actor of this node.
    fn limit_authors(&mut self, own: &ActorId) {
        let mut surplus = self.authors.len().saturating_sub(limits::HEAD_STATE_AUTHORS_COUNT_MAX);
        self.lacks_authors |= surplus > 0;
        self.authors.retain(|author| {
            let stays = surplus == 0 || author.actor == *own;
            surplus = surplus.saturating_sub(1);
            stays
        });
        self.authors.shrink_to_fit();
    }

    /// Changes the fields as the operations of the next change say.
    fn apply(&mut self, operations: &[Op], actor: &ActorId) -> Option<()> {
        // Automerge stores the numbers of operations in 32 bits.
        u32::try_from(self.last_op + operations.len() as u64).ok()?;
        // Each operation searches the fields, so there must not be many.
        if operations.len() > limits::HEAD_STATE_OPERATIONS_COUNT_MAX {
            return None;
        }
        let mut made = Made::read(operations, self.last_op, actor)?;
        for (index, op) in operations.iter().enumerate() {
            if made.index(&op.obj).is_some() {
                continue;
            }
            let (mut place, level) = EditTarget::find(&mut self.fields, &op.obj)?;
            let id = OpId(self.last_op + 1 + index as u64, actor.clone());
            place.change(op, id, || made.take(index, level + 1))?;
        }
        self.fields_bytes = present::weight_bytes(&self.fields);
        (self.fields_bytes <= limits::HEAD_STATE_MEMORY_BYTES_MAX).then_some(())
    }
}

/// A write that a head state makes.
struct HeadStateEdit<'a> {
    state: &'a mut HeadState,
    /// New objects have the actor of this node in them.
    operations: Vec<Op>,
    /// The changes that were made so far.
    chunks: Vec<u8>,
}

impl HeadStateEdit<'_> {
    /// Makes the next change.
    fn add(&mut self, operations: Vec<Op>, header: ChangeHeader<'_>) -> Option<()> {
        let actor = header.actor;
        self.state.apply(&operations, actor)?;
        let change = self.state.change(operations, header)?;
        self.state.follow(actor, change.hash(), change.len() as u64, change.message());
        // Without spare room, so that `Bytes` takes the buffer as it is.
        self.chunks.reserve_exact(change.raw_bytes().len());
        self.chunks.extend_from_slice(change.raw_bytes());
        Some(())
    }
}

impl PendingEdit for HeadStateEdit<'_> {
    type Error = Unsupported;

    fn draft(&mut self, header: ChangeHeader<'_>) -> Result<(u64, ChangeHash), Unsupported> {
        let operations = operations::by(self.operations.clone(), header.actor, self.state.last_op);
        Ok((self.state.last_op + 1, self.state.change(operations, header).ok_or(Unsupported)?.hash()))
    }

    fn commit(&mut self, header: ChangeHeader<'_>) -> Result<(), Unsupported> {
        let mut operations = std::mem::take(&mut self.operations);
        if is_shared_actor(header.actor.to_bytes()) {
            operations = operations::by(operations, header.actor, self.state.last_op);
        }
        self.add(operations, header).ok_or(Unsupported)
    }

    fn stamp(&mut self, header: ChangeHeader<'_>) -> Result<(), Unsupported> {
        self.add(Vec::new(), header).ok_or(Unsupported)
    }
}

/// Parses a change, or a snapshot with a single change, unless it is large.
fn change(piece: Chunk<'_>) -> Option<Change> {
    if piece.bytes.len() > limits::HEAD_STATE_BYTES_MAX {
        return None;
    }
    if piece.kind == ChunkKind::Document {
        let first = single_change::first_change(piece)?;
        return change(Chunk { kind: ChunkKind::Change, bytes: &first });
    }
    let change = chunks::change(piece).ok()?;
    // Automerge copies the ids of actors for each operation, and a change can have more operations than bytes.
    let mut actors = std::iter::once(change.actor_id()).chain(change.other_actor_ids());
    let is_small = actors.all(|actor| actor.to_bytes().len() <= ACTOR_BYTES_MAX)
        && change.len() <= limits::HEAD_STATE_OPERATIONS_COUNT_MAX;
    is_small.then_some(change)
}
