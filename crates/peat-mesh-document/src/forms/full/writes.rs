//! The history as a graph of writes, without their content. A write can consist of several changes.

use std::collections::{BTreeSet, HashMap};

use automerge::ChangeHash;

use super::history::{ChangesByHash, is_blank, is_listed, is_part, is_tombstone, sort_by_time};
use crate::author::node_of;
use crate::heads::Heads;
use crate::id::NodeTag;
use crate::{Author, Document, DocumentError, IdempotencyKey, MoveNote, UnawareNote, UsedKey, repeats};

/// A write in the history of a document.
#[derive(Debug, Clone)]
pub struct PastWrite {
    /// Its last change.
    pub hash: ChangeHash,
    /// The version that it has edited.
    pub base: Heads,
    /// The positions of the newest writes that it knew, which are all before its own.
    pub parents: Vec<usize>,
    /// Equal for a write and its repeat at another node.
    pub identity: [u8; 16],
    /// `None` if the client has sent none.
    pub key: Option<IdempotencyKey>,
    /// `None` if another program made the write.
    pub node: Option<NodeTag>,
    /// `None` if the client had no name, or its node was too old.
    pub by: Option<Author>,
    /// The clock of its node, in milliseconds since 1970, rounded to seconds.
    pub at_ms: i64,
    /// Whether the write deleted the document.
    pub is_deletion: bool,
    /// Whether the write has used the id of a deleted document again, without restoring that document.
    pub is_reuse: bool,
    /// `None` if the write belongs to no move.
    pub moved: Option<MoveNote>,
    /// `None` unless its client had missed a move, and the writes since.
    pub unaware: Option<UnawareNote>,
    /// The marks of the conflicts that it has resolved.
    pub resolved: Vec<String>,
}

impl Document {
    /// Returns whether a write belongs to a move, in less time than [`Document::writes`].
    #[must_use]
    pub fn has_moves(&self) -> bool {
        self.automerge
            .get_changes_meta(&[])
            .iter()
            .any(|one| MoveNote::read(one.message.as_deref()).is_some())
    }

    /// Returns all writes in causal order.
    #[must_use]
    pub fn writes(&self) -> Vec<PastWrite> {
        let mut all = self.automerge.get_changes_meta(&[]);
        sort_by_time(&mut all);
        let graph = ChangesByHash::new(&all);
        let mut newest: HashMap<ChangeHash, BTreeSet<usize>> = HashMap::with_capacity(all.len());
        let mut writes = Vec::new();
        for change in &all {
            let parents = change.deps.iter().filter_map(|dep| newest.get(dep)).flatten().copied().collect();
            if !is_listed(change) {
                newest.insert(change.hash, parents);
                continue;
            }
            newest.insert(change.hash, BTreeSet::from([writes.len()]));
            let message = change.message.as_deref();
            let is_written = |hash: &&ChangeHash| graph.get(hash).is_some_and(|dep| !is_blank(dep));
            let base = Vec::from_iter(graph.base_of(change).iter().filter(is_written).copied());
            let key = UsedKey::read(message, &change.hash).map(|used| used.write);
            let part = change.deps.iter().filter(is_written).find(|dep| graph.get(dep).is_some_and(is_part));
            let shared = part.unwrap_or(&change.hash);
            let is_meant = repeats::restored(message).is_none() && !repeats::undoes_delete(message);
            writes.push(PastWrite {
                hash: change.hash,
                parents: Vec::from_iter(parents),
                identity: key.map_or_else(|| std::array::from_fn(|at| shared.0[at]), |key| key.to_bytes()),
                key: key.map(|write| write.key),
                node: node_of(&change.actor),
                by: Author::of_change(change.actor.to_bytes(), message),
                at_ms: change.timestamp.saturating_mul(1000),
                is_deletion: is_tombstone(change),
                is_reuse: is_meant && !is_tombstone(change) && !base.is_empty() && graph.is_deleted(&base),
                moved: MoveNote::read(message),
                unaware: UnawareNote::read(message),
                resolved: repeats::resolved(message).map(str::to_owned).collect(),
                base: Heads::new(base),
            });
        }
        writes
    }

    /// Returns the JSON text after these changes of the document, even if they delete it. The document must not be changed after this.
    ///
    /// # Errors
    /// When the content cannot be read.
    pub fn json_up_to(&mut self, heads: &Heads) -> Result<String, DocumentError> {
        self.text_at(heads.as_slice())
    }
}
