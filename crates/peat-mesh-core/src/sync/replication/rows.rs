//! What the engine knows about collections without history: its checkpoints, and the rows that were just merged.

use std::collections::HashSet;

use super::checkpoints::Checkpoints;
use super::clocks::Clocks;
use crate::heads::{Heads, Version};
use crate::id::DocId;

/// At least this many merged rows are remembered for acks.
const MERGED_COUNT_MIN: usize = 2 * 1024;

#[derive(Debug, Default)]
pub(crate) struct RowSync {
    pub(crate) clocks: Clocks,
    /// The last change that the fingerprints have.
    pub(crate) seq: u64,
    /// Whether the fingerprints have rows of a failed commit, which the disk can still lose.
    pub(crate) is_in_doubt: bool,
    pub(crate) evicted_count: u64,
    pub(crate) checkpoints: Checkpoints,
    /// Whether this node neither vouches for its fingerprints nor tells its time.
    pub(crate) is_version_0_2: bool,
    /// The newest pushed rows that are merged and on disk, and those before them. A row has no history to look them up in.
    pub(crate) merged: [HashSet<(DocId, Version)>; 2],
}

impl RowSync {
    pub(crate) fn note_merged(&mut self, doc: &DocId, version: Version) {
        if self.merged[0].len() >= MERGED_COUNT_MIN {
            self.merged.swap(0, 1);
            self.merged[0].clear();
        }
        self.merged[0].insert((doc.clone(), version));
    }

    /// Returns whether this node has just merged a row with these heads.
    pub(crate) fn has_merged(&self, doc: &DocId, heads: &Heads) -> bool {
        doc.is_row() && self.merged.iter().any(|merged| merged.contains(&(doc.clone(), heads.version())))
    }
}
