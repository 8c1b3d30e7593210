//! The bytes of saved fingerprints. They are written and read in small pieces, so that no second copy is in memory.
//!
//! Each keyspace has its name and its tree. An empty name ends them, and the [partitions](super::partitions) follow. Up to version 0.5,
//! the bytes end after the last keyspace. Numbers are little endian.

use super::Fingerprints;
use super::partitions::Partitions;
use super::tree::{HashSum, TreeNode};

/// Stands for the length of a leaf when a node is a branch.
pub(super) const BRANCH: u32 = u32::MAX;
/// Most bytes of one leaf or list. No valid one comes near that.
const PIECE_BYTES_MAX: usize = 1024 * 1024;

pub(super) struct Sink<'a>(&'a mut dyn FnMut(&[u8]));

impl Sink<'_> {
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.0(bytes);
    }

    pub(super) fn number(&mut self, number: u32) {
        self.0(&number.to_le_bytes());
    }

    /// Writes a count, and the numbers.
    pub(super) fn numbers(&mut self, numbers: &[u32]) {
        self.number(numbers.len() as u32);
        numbers.iter().for_each(|number| self.number(*number));
    }

    pub(super) fn name(&mut self, name: &str) {
        self.0(&[u8::try_from(name.len()).expect("limits.rs keeps names and ids short")]);
        self.0(name.as_bytes());
    }

    pub(super) fn total(&mut self, total: HashSum) {
        total.sum.0.iter().chain([&total.count]).for_each(|word| self.0(&word.to_le_bytes()));
    }
}

/// Each method returns `None` at the end of the bytes, or if they are invalid.
pub(super) struct Source<'a>(&'a mut dyn FnMut(&mut [u8]) -> bool);

impl Source<'_> {
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.0(&mut bytes).then_some(bytes)
    }

    pub(super) fn bytes(&mut self, count: usize) -> Option<Vec<u8>> {
        let mut bytes = (count <= PIECE_BYTES_MAX).then(|| vec![0; count])?;
        self.0(&mut bytes).then_some(bytes)
    }

    pub(super) fn number(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn numbers(&mut self, count: u32) -> Option<Vec<u32>> {
        let bytes = self.bytes((count as usize).checked_mul(size_of::<u32>())?)?;
        Some(bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect())
    }

    pub(super) fn name(&mut self) -> Option<Box<str>> {
        let [len] = self.array()?;
        self.text(len)
    }

    fn text(&mut self, len: u8) -> Option<Box<str>> {
        Some(String::from_utf8(self.bytes(len.into())?).ok()?.into())
    }

    pub(super) fn total(&mut self) -> Option<HashSum> {
        let mut total = HashSum::default();
        for word in total.sum.0.iter_mut().chain([&mut total.count]) {
            *word = u64::from_le_bytes(self.array()?);
        }
        Some(total)
    }
}

impl Fingerprints {
    /// Passes the bytes for [`Fingerprints::unpack`] to `write`, in small pieces.
    pub fn pack(&self, write: &mut dyn FnMut(&[u8])) {
        let sink = &mut Sink(write);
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
        let (source, mut fingerprints) = (&mut Source(read), Self::default());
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
