//! A version vector of limited size: up to which stamp the writes of each node are known.

use super::Stamp;
use crate::id::NodeTag;

/// Most nodes in [`KnownWrites`].
pub const WRITERS_COUNT_MAX: usize = 32;

/// A set of writes of one document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownWrites {
    /// The last stamp of each node, ordered by node. All stamps are after `floor`.
    pub writers: Vec<(NodeTag, Stamp)>,
    /// Writes up to this stamp count as known, from any node.
    pub floor: Stamp,
}

impl KnownWrites {
    pub(crate) fn new(writers: &[(NodeTag, Stamp)], floor: Stamp) -> Self {
        let mut known = Self::default();
        known.add(writers, floor);
        known
    }

    /// Returns whether the set has this write.
    #[must_use]
    pub fn has(&self, node: NodeTag, stamp: Stamp) -> bool {
        stamp <= self.floor || self.writers.iter().any(|(writer, last)| *writer == node && stamp <= *last)
    }

    /// Returns whether the set has all writes of another one.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.floor <= self.floor && other.writers.iter().all(|(node, stamp)| self.has(*node, *stamp))
    }

    pub(super) fn newest(&self) -> Stamp {
        self.writers.iter().map(|(_, stamp)| *stamp).fold(self.floor, Stamp::max)
    }

    /// Adds writes. If there are too many nodes then, the oldest stamps become the floor.
    pub(crate) fn add(&mut self, writers: &[(NodeTag, Stamp)], floor: Stamp) {
        for &(node, stamp) in writers {
            match self.writers.binary_search_by_key(&node, |(node, _)| *node) {
                Ok(at) => self.writers[at].1 = stamp.max(self.writers[at].1),
                Err(at) => self.writers.insert(at, (node, stamp)),
            }
        }
        self.floor = self.floor.max(floor);
        if let Some(at) = self.writers.len().checked_sub(WRITERS_COUNT_MAX + 1) {
            let mut stamps: Vec<Stamp> = self.writers.iter().map(|(_, stamp)| *stamp).collect();
            self.floor = self.floor.max(*stamps.select_nth_unstable(at).1);
        }
        self.writers.retain(|(_, stamp)| *stamp > self.floor);
    }
}
