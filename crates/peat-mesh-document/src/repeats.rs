//! Gives a write one effect, wherever a client repeats it.
//!
//! Equal values in plain fields need nothing. But two insertions, or two increments, both count. So a write that creates or extends a
//! list, or creates or changes a text or counter, becomes two changes:
//!
//! ```text
//!                              ┌── stamp of node A     no operations: the node, its time, and the note
//! version ◀── shared change ◀──┤
//!                              └── stamp of node B
//! ```
//!
//! The shared change has all operations, no time, and an actor of its own. So each node that gets this write on this version makes
//! the same bytes. The actor follows from the hash of a draft, which is the same change by a fixed actor. Two different changes
//! thus never have one actor, even if two releases turn a write into different operations.
//!
//! The last change of a write can have a note as its message: `peat:note key=<hex> restored=<version> resolved=<marks> undeletes by=<name>`.
//! The writes of a move have [further words](crate::move_note). The stamp after the follow-ups of a write has `follows=<change>.<key>` instead of the key. All of this is part of the format.

use automerge::{ActorId, ChangeHash, ChangeMetadata};
use data_encoding::HEXLOWER;

use crate::diff::op_writer::PART;
use crate::format::chunks::{self, Chunk};
use crate::heads::Version;
use crate::limits::{self, SHARED_ACTORS_COUNT_MAX};
use crate::{Author, MoveNote, TOMBSTONE, UnawareNote};

/// The first word of a note.
const NOTE: &str = "peat:note";
/// The word of a note that belongs to the next change of its actor. The message of a tombstone has no room for a note.
const FOR_NEXT: &str = "next";
/// The start of the word of a note that names the write whose follow-ups it ends.
const FOLLOWS: &str = "follows=";
/// The start of the word of a note that names the conflicts that its write resolves.
pub(crate) const RESOLVED: &str = "resolved=";
/// The word of a note whose client did not know the delete before its write.
const UNDELETES: &str = "undeletes";
/// What the actor of a blank has before its generation, where other shared changes have a key.
const BLANK: &[u8; 4] = b"blnk";
/// The actor of a draft. The actors of nodes have 16 bytes, or at least 24.
const DRAFT_ACTOR: [u8; 15] = [0xff; 15];

/// A digest of the name that a client has given to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdempotencyKey(pub(crate) [u8; 8]);

impl IdempotencyKey {
    /// Returns the digest of a key. The keys of different callers never meet.
    #[must_use]
    pub fn new(caller: &str, key: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&(key.len() as u64).to_le_bytes());
        Self(short(hasher.update(key).update(caller.as_bytes()).finalize().as_bytes()))
    }

    /// Returns the key together with the write that it names.
    pub fn naming(self, body: &blake3::Hash) -> KeyedBody {
        KeyedBody { key: self, body: short(body.as_bytes()) }
    }
}

/// A key, and a digest of the write that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyedBody {
    /// The key.
    pub key: IdempotencyKey,
    pub(crate) body: [u8; 8],
}

impl KeyedBody {
    /// Returns the key, followed by the digest.
    pub fn to_bytes(self) -> [u8; 16] {
        std::array::from_fn(|at| [self.key.0, self.body][at / 8][at % 8])
    }
}

/// An earlier write with a key.
#[derive(Debug, Clone, Copy)]
pub struct UsedKey {
    /// The key, and what it has named.
    pub write: KeyedBody,
    /// The start of the hash of its last change.
    pub(crate) change: [u8; Version::CHANGE_BYTES],
}

impl UsedKey {
    /// Reads the message of a change. Returns `None` if it has no key.
    pub(crate) fn read(message: Option<&str>, change: &ChangeHash) -> Option<Self> {
        let bytes = HEXLOWER.decode(noted(message, "key=")?.as_bytes()).ok()?;
        let (key, body) = bytes.split_first_chunk()?;
        let write = KeyedBody { key: IdempotencyKey(*key), body: body.try_into().ok()? };
        Some(Self { write, change: short(&change.0) })
    }

    /// Returns the keys of a history, the oldest first.
    pub(crate) fn all(changes: &[ChangeMetadata<'_>]) -> Vec<Self> {
        Self::among(changes.iter().map(|change| (&change.actor, change.message.as_deref(), &change.hash)))
    }

    /// Returns the keys of changes, each given by its actor, message and hash.
    pub(crate) fn among<'a>(
        mut changes: impl Iterator<Item = (impl PartialEq, Option<&'a str>, &'a ChangeHash)> + Clone,
    ) -> Vec<Self> {
        let mut keys = Vec::new();
        while let Some((actor, message, hash)) = changes.next() {
            let last = match is_for_next(message) {
                true => changes.clone().find(|next| next.0 == actor).map(|next| next.2),
                false => Some(hash),
            };
            keys.extend(last.and_then(|last| Self::read(message, last)));
        }
        keys
    }

    /// Returns the version that the write has made.
    pub fn version(&self) -> Option<Version> {
        Version::from_bytes(&self.change)
    }
}

/// The properties of a write apart from its content.
#[derive(Debug, Clone, Default)]
pub struct Intent {
    /// The wall clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// The idempotency key. A write with one always makes a change, which keeps it.
    pub key: Option<KeyedBody>,
    /// Whether the write adds to what is there, such as `inc`, or an edit with a base and a key. Two such writes are only the
    /// same if they have the same key.
    pub is_relative: bool,
    /// The version whose content comes back.
    pub restored: Option<Version>,
    /// Who makes the write.
    pub by: Option<Author>,
    /// Whether the write may create an oversized document.
    pub is_oversized: bool,
    /// The counters and lists that `inc` and `append` create, by their keys and positions.
    pub first_paths: Vec<Vec<String>>,
    /// The [marks](crate::Resolution::marks) of the conflicts that the write resolves.
    pub resolved: Vec<String>,
    /// Set if the write is one half of a move.
    pub moved: Option<MoveNote>,
    /// Set if the document has moved, and the client has not seen what was written since.
    pub unaware: Option<UnawareNote>,
    /// Whether the client has edited the document without knowing that it is deleted.
    pub undoes_delete: bool,
    /// Whether the write makes a change even if the content stays the same.
    pub is_stamped: bool,
}

impl Intent {
    /// Returns whether the write makes a change even if the content stays the same.
    pub(crate) fn needs_change(&self) -> bool {
        self.key.is_some() || !self.resolved.is_empty() || self.moved.is_some() || self.is_stamped
    }

    /// Returns the most elements that the write may leave of a document with `present` elements.
    pub(crate) fn elements_max(&self, present: usize) -> usize {
        let granted = if self.is_oversized { limits::OVERSIZED_ELEMENTS_COUNT_MAX } else { 0 };
        limits::edited_elements_max(present).max(granted)
    }

    /// Returns the intent of a plain put.
    pub fn at(now_ms: u64) -> Self {
        Self { now_ms, ..Self::default() }
    }

    /// Returns the message for the last change of the write.
    pub(crate) fn note(&self) -> Option<String> {
        let key = self.key.map(|key| format!(" key={}", HEXLOWER.encode(&[key.key.0, key.body].concat())));
        let restored = self.restored.as_ref().map(|version| format!(" restored={version}"));
        let resolved = (!self.resolved.is_empty()).then(|| format!(" {RESOLVED}{}", self.resolved.join(".")));
        let undeletes = self.undoes_delete.then(|| format!(" {UNDELETES}"));
        let moved = self.moved.as_ref().map(MoveNote::words);
        let unaware = self.unaware.as_ref().map(UnawareNote::words);
        let words = [key, restored, resolved, undeletes, moved, unaware, self.by.as_ref().map(Author::word)];
        let words = String::from_iter(words.into_iter().flatten());
        (!words.is_empty()).then(|| format!("{NOTE}{words}"))
    }

    /// Returns the message for the stamp after the follow-ups of the write. `edit` is its last change with operations.
    pub(crate) fn follow_up_note(&self, edit: &ChangeHash) -> String {
        let marks = [short(&edit.0)].into_iter().chain(self.key.map(|key| key.key.0));
        let marks: Vec<_> = marks.map(|mark| HEXLOWER.encode(&mark)).collect();
        format!(
            "{NOTE} {FOLLOWS}{}{}",
            marks.join("."),
            self.by.as_ref().map(Author::word).unwrap_or_default()
        )
    }

    /// Returns the actor and the messages of the empty changes that delete a document. A key needs a change before the tombstone.
    pub(crate) fn tombstone(&self, own: &ActorId) -> (ActorId, impl Iterator<Item = String> + use<>) {
        let actor = self.by.as_ref().map_or_else(|| own.clone(), |author| author.deleting_actor(own));
        let note = self.key.and_then(|_| self.note()).map(|note| format!("{note} {FOR_NEXT}"));
        (actor, note.into_iter().chain([TOMBSTONE.to_owned()]))
    }

    /// Returns the actor for the draft of a shared change; `None` if the write must be a change of this node.
    pub(crate) fn draft_actor(&self, actors_count: u64) -> Option<ActorId> {
        match self.is_relative {
            _ if actors_count >= SHARED_ACTORS_COUNT_MAX => None,
            true => Some([&DRAFT_ACTOR[..], &self.key?.key.0].concat().into()),
            false => Some(DRAFT_ACTOR[..].into()),
        }
    }
}

/// What a change has beside its operations.
pub(crate) struct ChangeHeader<'a> {
    pub(crate) actor: &'a ActorId,
    /// The wall clock, in milliseconds since 1970.
    pub(crate) now_ms: u64,
    pub(crate) message: Option<String>,
}

/// The operations of a write in one of the forms, before they belong to a change.
pub(crate) trait PendingEdit {
    type Error;

    /// Returns the number of the first operation and the hash of the last change that [`commit`](Self::commit) would make.
    fn draft(&mut self, header: ChangeHeader<'_>) -> Result<(u64, ChangeHash), Self::Error>;

    /// Adds the operations to the document.
    fn commit(&mut self, header: ChangeHeader<'_>) -> Result<(), Self::Error>;

    /// Adds a change without operations.
    fn stamp(&mut self, header: ChangeHeader<'_>) -> Result<(), Self::Error>;
}

/// Commits an edit as a change of the actor `own`. With the actor of a draft, it becomes a shared change and a stamp.
pub(crate) fn commit<E: PendingEdit>(
    edit: &mut E,
    own: &ActorId,
    intent: &Intent,
    draft: Option<ActorId>,
) -> Result<(), E::Error> {
    let last = ChangeHeader { actor: own, now_ms: intent.now_ms, message: intent.note() };
    if draft.is_none() {
        return edit.commit(last);
    }
    commit_part(edit, own, draft)?;
    edit.stamp(last)
}

/// Commits an edit that a stamp must follow. With the actor of a draft, it becomes a shared change.
pub(crate) fn commit_part<E: PendingEdit>(
    edit: &mut E,
    own: &ActorId,
    draft: Option<ActorId>,
) -> Result<(), E::Error> {
    // Nothing of this node may be in a shared change, or a repeat at another node would make other bytes.
    fn part(actor: &ActorId) -> ChangeHeader<'_> {
        ChangeHeader { actor, now_ms: 0, message: Some(PART.to_owned()) }
    }
    let Some(draft) = draft else { return edit.commit(part(own)) };
    let (start_op, hash) = edit.draft(part(&draft))?;
    edit.commit(part(&shared_actor(&draft, start_op, &hash)))
}

/// Returns the actor of a shared change. `start_op` and `hash` are those of its draft.
pub(crate) fn shared_actor(draft: &ActorId, start_op: u64, hash: &ChangeHash) -> ActorId {
    let mut actor = draft.to_bytes().to_vec();
    // Automerge rewrites all operations for a new actor, unless the actor sorts last.
    actor[1..4].copy_from_slice(&start_op.min(0xff_ffff).to_be_bytes()[5..]);
    actor[4..DRAFT_ACTOR.len()].copy_from_slice(&hash.0[..DRAFT_ACTOR.len() - 4]);
    actor[..].into()
}

/// Returns whether an actor is that of a shared change or of its draft.
#[must_use]
pub fn is_shared_actor(actor: &[u8]) -> bool {
    let lengths = [DRAFT_ACTOR.len(), DRAFT_ACTOR.len() + size_of::<IdempotencyKey>()];
    lengths.contains(&actor.len()) && actor[0] == DRAFT_ACTOR[0]
}

/// Returns the actor for the draft of a blank.
pub(crate) fn blank_draft_actor(generation: u32) -> ActorId {
    [&DRAFT_ACTOR[..], BLANK, &generation.to_be_bytes()].concat().into()
}

pub(crate) fn is_blank_actor(actor: &[u8]) -> bool {
    // Generations are small numbers. Their zeros make it less likely that a key looks the same.
    is_shared_actor(actor)
        && actor[DRAFT_ACTOR.len()..].strip_prefix(BLANK).is_some_and(|rest| rest.starts_with(&[0, 0]))
}

/// Returns whether a shared actor follows from this change, so that no other change has it.
pub(crate) fn owns_actor(change: Chunk<'_>, actor: &ActorId, start_op: u64) -> bool {
    let name = actor.to_bytes();
    change.bytes.windows(name.len()).position(|bytes| bytes == name).is_some_and(|at| {
        let mut draft = change.bytes.to_vec();
        draft[at..at + DRAFT_ACTOR.len()].copy_from_slice(&DRAFT_ACTOR);
        shared_actor(actor, start_op, &chunks::hash(Chunk { kind: change.kind, bytes: &draft })) == *actor
    })
}

/// Returns whether the last change of a put can have this message.
pub(crate) fn ends_put(message: Option<&str>) -> bool {
    message.is_none_or(|text| text.starts_with(NOTE) && !is_for_next(message))
}

/// Returns whether a message is the note of the next change.
pub(crate) fn is_for_next(message: Option<&str>) -> bool {
    noted(message, FOR_NEXT).is_some()
}

/// Returns whether the change with this message is the stamp after the follow-ups of a write.
pub(crate) fn ends_follow_ups(message: Option<&str>) -> bool {
    noted(message, FOLLOWS).is_some()
}

/// Returns the [`marks`] of the write whose follow-ups end with this message.
pub(crate) fn followed(message: Option<&str>) -> impl Iterator<Item = [u8; 8]> {
    let marks = noted(message, FOLLOWS).into_iter().flat_map(|marks| marks.split('.'));
    marks.filter_map(|mark| HEXLOWER.decode(mark.as_bytes()).ok()?.try_into().ok())
}

/// Returns the names that follow-ups can have for a change: the start of its hash, and its key, which a repeat has, too.
pub(crate) fn marks(message: Option<&str>, change: &ChangeHash) -> impl Iterator<Item = [u8; 8]> + use<> {
    [short(&change.0)].into_iter().chain(UsedKey::read(message, change).map(|used| used.write.key.0))
}

/// Returns the version that the change with this message has restored.
pub(crate) fn restored(message: Option<&str>) -> Option<Version> {
    noted(message, "restored=")?.parse().ok()
}

/// Returns the marks of the conflicts that the change with this message has resolved.
pub(crate) fn resolved(message: Option<&str>) -> impl Iterator<Item = &str> {
    noted(message, RESOLVED).into_iter().flat_map(|marks| marks.split('.'))
}

/// Returns whether the write with this message has [undone a delete](Intent::undoes_delete).
pub(crate) fn undoes_delete(message: Option<&str>) -> bool {
    noted(message, UNDELETES).is_some()
}

/// Returns the rest of the word of a note that begins with `name`.
pub(crate) fn noted<'a>(message: Option<&'a str>, name: &str) -> Option<&'a str> {
    message?.strip_prefix(NOTE)?.split(' ').find_map(|word| word.strip_prefix(name))
}

fn short(hash: &[u8; 32]) -> [u8; 8] {
    std::array::from_fn(|index| hash[index])
}
