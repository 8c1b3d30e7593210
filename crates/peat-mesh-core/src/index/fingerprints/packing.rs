//! The bytes of saved fingerprints.
//!
//! Each keyspace has its name and its tree. An empty name ends them, and the [partitions](super::partitions) follow. Up to version 0.5,
//! the bytes end after the last keyspace.

use super::Fingerprints;
use super::partitions::Partitions;
use super::tree::{HashSum, TreeNode};
use crate::packing::{PackSink, PackSource};

/// Stands for the length of a leaf when a node is a branch.
pub(super) const BRANCH: u32 = u32::MAX;

impl HashSum {
    pub(super) fn pack(self, sink: &mut PackSink<'_>) {
        self.sum.0.iter().chain([&self.count]).for_each(|word| sink.bytes(&word.to_le_bytes()));
    }

    pub(super) fn unpack(source: &mut PackSource<'_>) -> Option<Self> {
        let mut total = Self::default();
        for word in total.sum.0.iter_mut().chain([&mut total.count]) {
            *word = u64::from_le_bytes(source.array()?);
        }
        Some(total)
    }
}

impl Fingerprints {
    /// Passes the bytes for [`Fingerprints::unpack`] to `write`, in small pieces.
    pub fn pack(&self, write: &mut dyn FnMut(&[u8])) {
        let sink = &mut PackSink(write);
        for (name, tree) in &self.collections {
            sink.name(name);
            tree.pack(sink);
        }
        sink.name("");
        self.partitions.pack(sink);
    }

    /// Reads the result of [`Fingerprints::pack`] of any version; `None` if it is invalid. `read` fills a buffer with the next bytes,
    /// and returns false if there are too few. The caller must have checked that no bytes are missing.
    #[must_use]
    pub fn unpack(read: &mut dyn FnMut(&mut [u8]) -> bool) -> Option<Self> {
        let (source, mut fingerprints) = (&mut PackSource(read), Self::default());
        fingerprints.partitions = loop {
            let name = match source.array() {
                None => break Partitions::of_trees(&fingerprints.collections),
                Some([0]) => break Partitions::unpack(source)?,
                Some([len]) => source.text(len)?,
            };
            let tree = TreeNode::unpack(0, source)?;
            fingerprints.all.add(tree.total());
            fingerprints.collections.insert(name, tree);
        };
        Some(fingerprints)
    }
}
