//! The tree of the documents of one collection. Leaves have packed documents, branches have 16 children, and both have the
//! sum of all hashes.
//!
//! A leaf keeps only the start of each [`IdHash`], and computes the rest from the id. So methods need the keyspace of the tree.

use super::key::{EMPTY_BUFFER, TreeKey};
use super::packing::BRANCH;
use super::{HeadsHash, IdHash, Prefix};
use crate::id::DocId;
use crate::packing::{PackSink, PackSource};

/// A leaf with more documents becomes a branch. So most leaves have enough documents that their own size does not matter.
pub(super) const LEAF_DOCUMENTS_MAX: u64 = 128;
/// Bytes of the hash of its address that a packed document has.
const START_BYTES: usize = size_of::<u32>();
/// The depth at which all documents of a node have the same start. It is never split, so one leaf has all of them.
const DEPTH_MAX: u8 = 2 * START_BYTES as u8;
/// Bytes of a packed document before its id: start of the hash of the address, state, and length of the id.
const HEAD_BYTES: usize = START_BYTES + 16 + 1;

/// A number of 256 bits that wraps, least significant word first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sum(pub(super) [u64; 4]);

impl Sum {
    pub(super) fn of(hash: &[u8; 32]) -> Self {
        let mut words = [0; 4];
        for (word, bytes) in words.iter_mut().zip(hash.as_chunks::<8>().0) {
            *word = u64::from_le_bytes(*bytes);
        }
        Self(words)
    }

    pub(super) fn add(&mut self, other: Self) {
        let mut carry = false;
        for (word, other) in self.0.iter_mut().zip(other.0) {
            let (sum, first) = word.overflowing_add(other);
            let (sum, second) = sum.overflowing_add(carry.into());
            (*word, carry) = (sum, first | second);
        }
    }

    fn sub(&mut self, other: Self) {
        let mut borrow = false;
        for (word, other) in self.0.iter_mut().zip(other.0) {
            let (difference, first) = word.overflowing_sub(other);
            let (difference, second) = difference.overflowing_sub(borrow.into());
            (*word, borrow) = (difference, first | second);
        }
    }
}

/// The number of some documents, and the sum of their hashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct HashSum {
    pub(super) sum: Sum,
    pub(super) count: u64,
}

impl HashSum {
    pub(super) fn of<'a>(items: impl Iterator<Item = TreeItem<'a>>) -> Self {
        let mut total = Self::default();
        items.for_each(|item| total.replace(None, item.sum()));
        total
    }

    pub(super) fn add(&mut self, other: Self) {
        self.sum.add(other.sum);
        self.count += other.count;
    }

    /// Takes out some of the documents.
    pub(super) fn sub(&mut self, part: Self) {
        self.sum.sub(part.sum);
        self.count = self.count.saturating_sub(part.count);
    }

    /// Records that the document with this hash is gone.
    pub(super) fn remove(&mut self, old: Sum) {
        self.sum.sub(old);
        self.count -= 1;
    }

    /// Records that a document has a new hash. `old` is the hash that it had; `None` for a new document.
    pub(super) fn replace(&mut self, old: Option<Sum>, new: Sum) {
        match old {
            Some(old) => self.sum.sub(old),
            None => self.count += 1,
        }
        self.sum.add(new);
    }
}

/// A document of the collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TreeItem<'a> {
    pub(super) position: IdHash,
    pub(super) state: HeadsHash,
    /// The id of the document in its collection.
    pub(super) key: TreeKey<'a>,
}

impl<'a> TreeItem<'a> {
    pub(super) fn new(doc: &'a DocId, state: HeadsHash) -> Self {
        Self { position: IdHash::of(doc), state, key: TreeKey(doc.key().as_bytes()) }
    }

    pub(super) fn sum(&self) -> Sum {
        Sum::of(&self.state.hash_at(self.position))
    }
}

#[derive(Debug, Default)]
pub(super) struct TreeNode {
    total: HashSum,
    inner: TreeBranch,
}

#[derive(Debug)]
enum TreeBranch {
    Leaf(Leaf),
    Branch(Box<[TreeNode; 16]>),
}

impl Default for TreeBranch {
    fn default() -> Self {
        Self::Leaf(Leaf::default())
    }
}

impl TreeNode {
    /// Returns the node with these sorted documents, whose ids must be packed. Calls `sum_of` for the hash of each, in their order.
    pub(super) fn of_sorted<T>(
        depth: u8,
        items: &[(TreeItem<'_>, T)],
        sum_of: &mut impl FnMut(&(TreeItem<'_>, T)) -> Sum,
    ) -> Self {
        if items.len() as u64 <= LEAF_DOCUMENTS_MAX || depth >= DEPTH_MAX {
            let bytes = items.iter().map(|(item, _)| HEAD_BYTES + item.key.0.len()).sum();
            let (mut leaf, mut total) = (Leaf(Vec::with_capacity(bytes)), HashSum::default());
            // The ids lie all over the memory. Without a hash in between, the processor reads several at once.
            items.iter().for_each(|(item, _)| leaf.push(*item));
            items.iter().for_each(|entry| total.replace(None, sum_of(entry)));
            return Self { total, inner: TreeBranch::Leaf(leaf) };
        }
        let mut parts: Box<[Self; 16]> = Box::default();
        for part in items.chunk_by(|(a, _), (b, _)| a.position.nibble(depth) == b.position.nibble(depth)) {
            parts[part[0].0.position.nibble(depth)] = Self::of_sorted(depth + 1, part, sum_of);
        }
        Self::branch(parts)
    }

    pub(super) fn branch(parts: Box<[Self; 16]>) -> Self {
        let mut total = HashSum::default();
        parts.iter().for_each(|part| total.add(part.total));
        Self { total, inner: TreeBranch::Branch(parts) }
    }

    pub(super) fn get(&self, keyspace: &str, depth: u8, position: IdHash) -> Option<TreeItem<'_>> {
        match &self.inner {
            TreeBranch::Leaf(leaf) => leaf.find(keyspace, position).ok().map(|(_, item)| item),
            TreeBranch::Branch(parts) => parts[position.nibble(depth)].get(keyspace, depth + 1, position),
        }
    }

    /// Adds or replaces a document whose hash is `new`. Returns the hash that the document had.
    pub(super) fn set(&mut self, keyspace: &str, depth: u8, item: TreeItem<'_>, new: Sum) -> Option<Sum> {
        let old = match &mut self.inner {
            TreeBranch::Leaf(leaf) => leaf.set(keyspace, item),
            TreeBranch::Branch(parts) => {
                parts[item.position.nibble(depth)].set(keyspace, depth + 1, item, new)
            }
        };
        self.total.replace(old, new);
        if let TreeBranch::Leaf(leaf) = &mut self.inner
            && self.total.count > LEAF_DOCUMENTS_MAX
            && depth < DEPTH_MAX
        {
            let leaf = std::mem::take(leaf);
            let items = Vec::from_iter(leaf.within(keyspace, Prefix::ALL).map(|item| (item, ())));
            *self = Self::of_sorted(depth, &items, &mut |(item, ())| item.sum());
        }
        old
    }

    /// Removes a document. Returns the hash that the document had.
    pub(super) fn remove(&mut self, keyspace: &str, depth: u8, position: IdHash) -> Option<Sum> {
        let old = match &mut self.inner {
            TreeBranch::Leaf(leaf) => leaf.remove(keyspace, position),
            TreeBranch::Branch(parts) => parts[position.nibble(depth)].remove(keyspace, depth + 1, position),
        }?;
        self.total.remove(old);
        if self.total.count == 0 {
            self.inner = TreeBranch::default();
        }
        Some(old)
    }

    pub(super) fn total(&self) -> HashSum {
        self.total
    }

    pub(super) fn total_of(&self, keyspace: &str, depth: u8, range: Prefix) -> HashSum {
        if depth >= range.depth() {
            return self.total;
        }
        match &self.inner {
            TreeBranch::Leaf(leaf) => HashSum::of(leaf.within(keyspace, range)),
            TreeBranch::Branch(parts) => {
                parts[range.first().nibble(depth)].total_of(keyspace, depth + 1, range)
            }
        }
    }

    /// Writes the node: for a leaf the length of its documents, their total and the documents; for a branch [`BRANCH`] and its
    /// parts.
    pub(super) fn pack(&self, sink: &mut PackSink<'_>) {
        match &self.inner {
            TreeBranch::Leaf(Leaf(documents)) => {
                sink.number(documents.len() as u32);
                self.total.pack(sink);
                sink.bytes(documents);
            }
            TreeBranch::Branch(parts) => {
                sink.number(BRANCH);
                parts.iter().for_each(|part| part.pack(sink));
            }
        }
    }

    pub(super) fn unpack(depth: u8, source: &mut PackSource<'_>) -> Option<Self> {
        let len = source.number()?;
        if len != BRANCH {
            let total = HashSum::unpack(source)?;
            return Some(Self { total, inner: TreeBranch::Leaf(Leaf(source.bytes(len as usize)?)) });
        }
        let mut parts: Box<[Self; 16]> = (depth < DEPTH_MAX).then(Box::default)?;
        for part in parts.iter_mut() {
            *part = Self::unpack(depth + 1, source)?;
        }
        Some(Self::branch(parts))
    }

    /// Returns the documents of the whole tree whose hashes have this start.
    pub(super) fn starting_with(&self, keyspace: &str, wanted: u32) -> impl Iterator<Item = TreeItem<'_>> {
        let first = IdHash(u128::from(wanted) << (u128::BITS - u32::BITS));
        let (mut node, mut depth) = (self, 0);
        let leaf = loop {
            match &node.inner {
                TreeBranch::Leaf(leaf) => break leaf,
                TreeBranch::Branch(parts) => (node, depth) = (&parts[first.nibble(depth)], depth + 1),
            }
        };
        leaf.within(keyspace, Prefix::of(first, DEPTH_MAX))
    }

    /// Calls `visit` with the start of the hash and the id of each document, in order. That costs no hash.
    pub(super) fn for_each_key(&self, visit: &mut dyn FnMut(u32, &[u8])) {
        match &self.inner {
            TreeBranch::Leaf(leaf) => {
                let mut buffer = EMPTY_BUFFER;
                leaf.items().for_each(|item| visit(item.start, item.key.unpack(&mut buffer)));
            }
            TreeBranch::Branch(parts) => parts.iter().for_each(|part| part.for_each_key(visit)),
        }
    }

    pub(super) fn for_each(
        &self,
        keyspace: &str,
        depth: u8,
        range: Prefix,
        visit: &mut dyn FnMut(TreeItem<'_>),
    ) {
        match &self.inner {
            TreeBranch::Leaf(leaf) => leaf.within(keyspace, range).for_each(visit),
            TreeBranch::Branch(parts) if depth < range.depth() => {
                parts[range.first().nibble(depth)].for_each(keyspace, depth + 1, range, visit);
            }
            TreeBranch::Branch(parts) => {
                for part in parts.iter() {
                    part.for_each(keyspace, depth + 1, range, visit);
                }
            }
        }
    }
}

/// Takes the next `N` bytes.
pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

/// A document in a leaf.
#[derive(Clone, Copy)]
struct PackedItem<'a> {
    offset: usize,
    start: u32,
    state: HeadsHash,
    key: TreeKey<'a>,
}

impl<'a> PackedItem<'a> {
    fn unpack(self, keyspace: &str) -> TreeItem<'a> {
        TreeItem { position: IdHash::of_parts(keyspace, self.key), state: self.state, key: self.key }
    }
}

/// Returns the start of a hash, which a leaf keeps.
pub(super) fn start(position: IdHash) -> u32 {
    (position.0 >> (u128::BITS - u32::BITS)) as u32
}

/// Some documents, packed and ordered by the hash of their address.
#[derive(Debug, Default)]
struct Leaf(Vec<u8>);

impl Leaf {
    /// Adds a document with a packed id at the end.
    fn push(&mut self, item: TreeItem<'_>) {
        // Vectors that double their capacity would waste a quarter of the memory.
        self.0.reserve_exact(HEAD_BYTES + item.key.0.len());
        self.0.extend_from_slice(&start(item.position).to_be_bytes());
        self.0.extend_from_slice(&item.state.0);
        self.0.push(item.key.0.len() as u8);
        self.0.extend_from_slice(item.key.0);
    }

    fn items(&self) -> impl Iterator<Item = PackedItem<'_>> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let offset = self.0.len() - rest.len();
            let start = u32::from_be_bytes(take(&mut rest)?);
            let (state, [len]) = (HeadsHash(take(&mut rest)?), take(&mut rest)?);
            Some(PackedItem { offset, start, state, key: TreeKey(rest.split_off(..usize::from(len))?) })
        })
    }

    fn within(&self, keyspace: &str, range: Prefix) -> impl Iterator<Item = TreeItem<'_>> {
        let (first, last) = (start(range.first()), start(range.last()));
        let near = self.items().skip_while(move |it| it.start < first).take_while(move |it| it.start <= last);
        near.map(move |packed| packed.unpack(keyspace)).filter(move |item| range.contains(item.position))
    }

    /// Returns a document and its offset, or the offset at which it would be.
    fn find(&self, keyspace: &str, position: IdHash) -> Result<(usize, TreeItem<'_>), usize> {
        let wanted = start(position);
        for packed in self.items().skip_while(|packed| packed.start < wanted) {
            match (packed.start == wanted).then(|| packed.unpack(keyspace)) {
                Some(item) if item.position < position => {}
                Some(item) if item.position == position => return Ok((packed.offset, item)),
                _ => return Err(packed.offset),
            }
        }
        Err(self.0.len())
    }

    /// Removes a document. Returns the hash that the document had.
    fn remove(&mut self, keyspace: &str, position: IdHash) -> Option<Sum> {
        let (at, item) = self.find(keyspace, position).ok()?;
        let (old, end) = (item.sum(), at + HEAD_BYTES + item.key.0.len());
        self.0.drain(at..end);
        self.0.shrink_to_fit();
        Some(old)
    }

    /// Adds or replaces a document. Returns the hash that the document had.
    fn set(&mut self, keyspace: &str, item: TreeItem<'_>) -> Option<Sum> {
        match self.find(keyspace, item.position) {
            Ok((at, old)) => {
                let old = old.sum();
                self.0[at + START_BYTES..][..item.state.0.len()].copy_from_slice(&item.state.0);
                Some(old)
            }
            Err(at) => {
                let (old_len, mut buffer) = (self.0.len(), EMPTY_BUFFER);
                self.push(TreeItem { key: TreeKey(item.key.pack(&mut buffer)), ..item });
                self.0[at..].rotate_left(old_len - at);
                None
            }
        }
    }
}
