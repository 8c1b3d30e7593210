//! The writes that only the log has. They wait in memory, so that the database gets one state of a busy document.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use peat_mesh_core::id::DocId;
use peat_mesh_core::index::conflict_files;
use peat_mesh_core::store::{ChunkWrite, DocWrite, Origin};

use super::log::Amendment;

/// Most documents whose writes wait. The next write or query can have to wait until the database has them.
const DOCUMENTS_COUNT_MAX: usize = if cfg!(test) { 16 } else { 2_048 };
/// Most changes of a peer's backlog that wait. It comes in long runs, and must not hold up the clients of this node.
const OF_PEERS_COUNT_MAX: usize = 256;
/// A commit with fewer changes of peers has no backlog. These are often of many leaves, whose pages should change only once.
const BACKLOG_COUNT_MIN: usize = 64;

/// The writes in the order of their commits. The size of the log limits them.
#[derive(Debug, Default)]
pub(super) struct Logged {
    writes: Vec<Arc<DocWrite>>,
    /// For each write, the position of the one before it with the same document.
    earlier: Vec<Option<usize>>,
    /// The position of the last write of each document.
    docs: HashMap<DocId, usize>,
    of_peers_count: usize,
    has_delete: bool,
    has_conflict_files: bool,
    /// Sync checkpoints, each with its number. They can describe the writes, so the database gets them after these.
    pub(super) amendments: Vec<(u64, Arc<Amendment>)>,
}

impl Logged {
    pub(super) fn add(&mut self, writes: impl IntoIterator<Item = Arc<DocWrite>>) {
        let mut of_peers_count = 0;
        for write in writes {
            self.earlier.push(self.docs.insert(write.doc.clone(), self.writes.len()));
            of_peers_count += usize::from(write.origin != Origin::Local);
            self.has_delete |= write.json.is_none();
            let mut keys = write.index.added.iter().chain(&write.index.removed);
            self.has_conflict_files |= keys.any(|key| *key.index == *conflict_files::NAME);
            self.writes.push(write);
        }
        if of_peers_count >= BACKLOG_COUNT_MIN {
            self.of_peers_count += of_peers_count;
        }
    }

    /// Forgets the oldest writes, because the database has them.
    pub(super) fn forget(&mut self, count: usize) {
        let later = self.writes.split_off(count);
        self.writes.clear();
        self.earlier.clear();
        self.docs.clear();
        (self.of_peers_count, self.has_delete, self.has_conflict_files) = (0, false, false);
        self.add(later);
    }

    pub(super) fn writes(&self) -> &[Arc<DocWrite>] {
        &self.writes
    }

    /// Returns whether the database should get the writes now.
    pub(super) fn is_due(&self) -> bool {
        self.docs.len() > DOCUMENTS_COUNT_MAX || self.of_peers_count > OF_PEERS_COUNT_MAX
    }

    pub(super) fn has_delete(&self) -> bool {
        self.has_delete
    }

    /// Returns `false` if the rows of an index can be read without these writes.
    pub(super) fn may_change_index(&self, index: &str) -> bool {
        self.has_conflict_files || index != conflict_files::NAME
    }

    /// Returns the writes of a document, the newest first.
    pub(super) fn of(&self, doc: &DocId) -> impl Iterator<Item = &Arc<DocWrite>> {
        std::iter::successors(self.docs.get(doc).copied(), |at| self.earlier[*at]).map(|at| &self.writes[at])
    }
}

/// Returns a copy of a write that does not keep the whole frame of a peer in memory.
pub(super) fn detached(write: &DocWrite) -> Arc<DocWrite> {
    let mut write = write.clone();
    if let (Origin::Peer(_), ChunkWrite::Append(chunk) | ChunkWrite::Replace(chunk)) =
        (&write.origin, &mut write.chunk)
    {
        *chunk = Bytes::copy_from_slice(chunk);
    }
    Arc::new(write)
}
