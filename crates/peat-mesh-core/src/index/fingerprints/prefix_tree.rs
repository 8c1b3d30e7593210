//! The tree of the documents of one prefix. It has the same sums as a [`TreeNode`], but of each document only the start of its hash,
//! by which the tree of the keyspace finds it.

use super::Prefix;
use super::packing::BRANCH;
use super::tree::{HashSum, Sum, TreeItem, TreeNode, start};
use crate::packing::{PackSink, PackSource};

/// A leaf with more documents becomes a branch. The sum of a part of a leaf needs a search for each of its documents.
const LEAF_DOCUMENTS_MAX: usize = 256;
/// The number of half-bytes in the start of a hash.
const DEPTH_MAX: u8 = 8;
/// A leaf grows by this many documents. Vectors that double their capacity would waste a quarter of the memory.
const GROWTH_COUNT: usize = 4;

/// A prefix, and the tree of its keyspace.
#[derive(Debug, Clone, Copy)]
pub(super) struct PrefixIn<'a> {
    pub(super) keyspace: &'a str,
    pub(super) prefix: &'a str,
    pub(super) whole: &'a TreeNode,
}

impl<'a> PrefixIn<'a> {
    /// Returns the documents in a range whose hashes have these sorted starts.
    fn items(self, starts: &[u32], range: Prefix) -> impl Iterator<Item = TreeItem<'a>> {
        let near = start(range.first())..=start(range.last());
        // Two documents can have the same start.
        let starts = starts.chunk_by(u32::eq).map(|same| same[0]).filter(move |start| near.contains(start));
        let items = starts.flat_map(move |start| self.whole.starting_with(self.keyspace, start));
        items.filter(move |item| item.key.has_prefix(self.prefix) && range.contains(item.position))
    }
}

#[derive(Debug, Default)]
pub(super) struct PrefixTree {
    total: HashSum,
    inner: PrefixBranch,
}

#[derive(Debug)]
enum PrefixBranch {
    /// Sorted.
    Leaf(Vec<u32>),
    Branch(Box<[PrefixTree; 16]>),
}

impl Default for PrefixBranch {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}

fn nibble(start: u32, depth: u8) -> usize {
    (start >> (28 - 4 * u32::from(depth))) as usize & 0xf
}

impl PrefixTree {
    /// Returns the node with these sorted starts.
    pub(super) fn new(of: PrefixIn<'_>, depth: u8, starts: &[u32]) -> Self {
        if starts.len() <= LEAF_DOCUMENTS_MAX || depth >= DEPTH_MAX {
            let total = HashSum::of(of.items(starts, Prefix::ALL));
            return Self { total, inner: PrefixBranch::Leaf(starts.to_vec()) };
        }
        let mut parts: Box<[Self; 16]> = Box::default();
        for part in starts.chunk_by(|a, b| nibble(*a, depth) == nibble(*b, depth)) {
            parts[nibble(part[0], depth)] = Self::new(of, depth + 1, part);
        }
        Self::branch(parts)
    }

    /// Adds documents by the starts and the hashes that are known already. They must be sorted, and belong to later branches than
    /// all that the tree has. `final_count` is the number of documents that the tree has in the end.
    pub(super) fn append(&mut self, depth: u8, documents: &[(u32, Sum)], final_count: usize) {
        documents.iter().for_each(|(_, sum)| self.total.replace(None, *sum));
        if let PrefixBranch::Leaf(starts) = &mut self.inner {
            if final_count <= LEAF_DOCUMENTS_MAX || depth >= DEPTH_MAX {
                starts.reserve_exact(final_count - starts.len());
                return starts.extend(documents.iter().map(|(start, _)| start));
            }
            self.inner = PrefixBranch::Branch(Box::default());
        }
        if let PrefixBranch::Branch(parts) = &mut self.inner {
            for part in documents.chunk_by(|(a, _), (b, _)| nibble(*a, depth) == nibble(*b, depth)) {
                parts[nibble(part[0].0, depth)].append(depth + 1, part, part.len());
            }
        }
    }

    fn branch(parts: Box<[Self; 16]>) -> Self {
        let mut total = HashSum::default();
        parts.iter().for_each(|part| total.add(part.total));
        Self { total, inner: PrefixBranch::Branch(parts) }
    }

    /// Follows a change that the tree of the keyspace has already. `old` and `new` are the hashes of the document, where it exists.
    pub(super) fn change(
        &mut self,
        of: PrefixIn<'_>,
        depth: u8,
        at: u32,
        (old, new): (Option<Sum>, Option<Sum>),
    ) {
        match (old, new) {
            (_, Some(new)) => self.total.replace(old, new),
            (Some(old), None) => self.total.remove(old),
            (None, None) => return,
        }
        match &mut self.inner {
            _ if self.total.count == 0 => self.inner = PrefixBranch::default(),
            PrefixBranch::Branch(parts) => parts[nibble(at, depth)].change(of, depth + 1, at, (old, new)),
            PrefixBranch::Leaf(starts) if old.is_none() => {
                if starts.len() == starts.capacity() {
                    starts.reserve_exact(GROWTH_COUNT);
                }
                starts.insert(starts.partition_point(|start| *start < at), at);
                if starts.len() > LEAF_DOCUMENTS_MAX && depth < DEPTH_MAX {
                    *self = Self::new(of, depth, starts);
                }
            }
            PrefixBranch::Leaf(starts) => {
                if let (None, Ok(place)) = (new, starts.binary_search(&at)) {
                    starts.remove(place);
                    starts.shrink_to(starts.len().next_multiple_of(GROWTH_COUNT));
                }
            }
        }
    }

    pub(super) fn total(&self) -> HashSum {
        self.total
    }

    pub(super) fn total_of(&self, of: PrefixIn<'_>, depth: u8, range: Prefix) -> HashSum {
        match &self.inner {
            _ if depth >= range.depth() => self.total,
            PrefixBranch::Leaf(starts) => HashSum::of(of.items(starts, range)),
            PrefixBranch::Branch(parts) => parts[range.first().nibble(depth)].total_of(of, depth + 1, range),
        }
    }

    pub(super) fn for_each(
        &self,
        of: PrefixIn<'_>,
        depth: u8,
        range: Prefix,
        visit: &mut dyn FnMut(TreeItem<'_>),
    ) {
        match &self.inner {
            PrefixBranch::Leaf(starts) => of.items(starts, range).for_each(visit),
            PrefixBranch::Branch(parts) if depth < range.depth() => {
                parts[range.first().nibble(depth)].for_each(of, depth + 1, range, visit);
            }
            PrefixBranch::Branch(parts) => {
                parts.iter().for_each(|part| part.for_each(of, depth + 1, range, visit));
            }
        }
    }

    /// Writes the node: for a leaf its starts and their total; for a branch [`BRANCH`] and its parts.
    pub(super) fn pack(&self, sink: &mut PackSink<'_>) {
        match &self.inner {
            PrefixBranch::Leaf(starts) => {
                sink.numbers(starts);
                self.total.pack(sink);
            }
            PrefixBranch::Branch(parts) => {
                sink.number(BRANCH);
                parts.iter().for_each(|part| part.pack(sink));
            }
        }
    }

    pub(super) fn unpack(depth: u8, source: &mut PackSource<'_>) -> Option<Self> {
        let count = source.number()?;
        if count != BRANCH {
            let inner = PrefixBranch::Leaf(source.numbers(count)?);
            return Some(Self { total: HashSum::unpack(source)?, inner });
        }
        let mut parts: Box<[Self; 16]> = (depth < DEPTH_MAX).then(Box::default)?;
        for part in parts.iter_mut() {
            *part = Self::unpack(depth + 1, source)?;
        }
        Some(Self::branch(parts))
    }
}
