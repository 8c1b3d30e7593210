//! Who has made a change.
//!
//! The last change of a write has the name in its [note](crate::repeats), as `by=anna`. The message of a tombstone is fixed, so
//! its actor has the name: the 16 bytes of the node's actor, [`ACTOR_MARK`], and the name. All of this is
//! part of the format.

use std::sync::Arc;

use automerge::ActorId;

use crate::format::chunks::{self, ChunkKind};
use crate::format::claims::{ChunkReader, DEFLATED};
use crate::format::columns::{self, ColumnReader, Inflated, change_ids};
use crate::id::NodeTag;
use crate::limits::AUTHOR_BYTES_MAX;
use crate::{marker, repeats};

/// The start of the word of a note that has the name.
const NOTE_MARK: &str = "by=";
/// What stands before the name in an actor.
const ACTOR_MARK: &[u8] = b"peat:by=";
/// Size of the actor of a node, in bytes.
const NODE_ACTOR_BYTES: usize = 16;

/// The name of the token or login with which a client has made a change, as the node of that client reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Author(Arc<str>);

impl Author {
    /// Returns `None` if the name is empty, or longer than [`AUTHOR_BYTES_MAX`].
    #[must_use]
    pub fn new(name: &str) -> Option<Self> {
        (1..=AUTHOR_BYTES_MAX).contains(&name.len()).then(|| Self(name.into()))
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the author of the last change in chunks that the writer has accepted. Reads no operations.
    #[must_use]
    pub fn of_newest(chunks: &[u8]) -> Option<Self> {
        let chunk = chunks::split(chunks).ok()?.pop()?;
        let mut body = ChunkReader(chunk.bytes.get(chunks::FIXED_BYTES..)?);
        body.unsigned().ok()?;
        match chunk.kind {
            ChunkKind::Change => Self::in_change(body),
            ChunkKind::Document => Self::in_saved(body),
        }
    }

    fn in_change(mut body: ChunkReader<'_>) -> Option<Self> {
        let (_dependencies, actor) = (body.hashes().ok()?, body.prefixed().ok()?);
        let (_seq, _first_operation) = (body.unsigned().ok()?, body.unsigned().ok()?);
        let (_seconds, message) = (body.signed().ok()?, body.prefixed().ok()?);
        Self::of_change(actor, str::from_utf8(message).ok())
    }

    fn in_saved(mut body: ChunkReader<'_>) -> Option<Self> {
        let actors: Vec<_> =
            (0..body.unsigned().ok()?).map(|_| body.prefixed().ok()).collect::<Option<_>>()?;
        body.hashes().ok()?;
        let (changes, _operations) = (body.columns().ok()?, body.columns().ok()?);
        let mut changes = columns::take(changes, &mut body)?;
        changes.retain(|(id, _)| [change_ids::ACTOR, change_ids::MESSAGE].contains(&(id & !DEFLATED)));
        let changes = Inflated::new(&changes)?;
        let mut indexes = ColumnReader::<u64>::new(changes.get(change_ids::ACTOR));
        let (mut last, mut count) = (0, 0_u64);
        while let (Some(index), run) = indexes.take(u64::MAX) {
            (last, count) = (index, count.checked_add(run)?);
        }
        let mut messages = ColumnReader::<&str>::new(changes.get(change_ids::MESSAGE));
        messages.skip(count.checked_sub(1)?);
        Self::of_change(actors.get(usize::try_from(last).ok()?)?, messages.next())
    }

    /// Returns the author of the change with this actor and message.
    pub(crate) fn of_change(actor: &[u8], message: Option<&str>) -> Option<Self> {
        match repeats::noted(message, NOTE_MARK) {
            Some(name) if name.contains('%') => Self::new(&name.replace("%20", " ").replace("%25", "%")),
            Some(name) => Self::new(name),
            None => Self::new(str::from_utf8(actor.get(NODE_ACTOR_BYTES..)?.strip_prefix(ACTOR_MARK)?).ok()?),
        }
    }

    /// Returns the word for a note, with a space before it.
    pub(crate) fn word(&self) -> String {
        format!(" {NOTE_MARK}{}", self.0.replace('%', "%25").replace(' ', "%20"))
    }

    /// Returns the actor for the deletions of this author at a node.
    pub(crate) fn deleting_actor(&self, node: &ActorId) -> ActorId {
        [node.to_bytes(), ACTOR_MARK, self.0.as_bytes()].concat().into()
    }
}

/// Returns the node of an actor, which `write::actor` of the core has composed.
pub(crate) fn node_of(actor: &ActorId) -> Option<NodeTag> {
    let actor = Some(actor.to_bytes()).filter(|actor| !marker::is_marker_actor(actor))?;
    Some(NodeTag(actor.get(8..16)?.try_into().ok()?))
}
