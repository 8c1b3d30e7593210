//! The states of all documents on this node, with a fingerprint of any range.
//!
//! Documents are ordered by their [`IdHash`], the hash of their address. So they are spread evenly, and the order reveals
//! nothing to a peer. The hashes of a collection form a tree with sixteen branches at each level. Each node of the tree has the
//! sum (mod 2²⁵⁶) of the hashes of its documents, so a fingerprint needs a walk down the tree and no scan. Unlike XOR, a sum
//! does not cancel out a document that is counted twice. The fingerprint is a hash of sum and count.
//!
//! The sums of several collections add up. So a session that compares only some collections needs no tree of its own, see
//! `scoped`. A prefix that rights name has a small tree that points into that of its collection, see `partitions`.
//!
//! Sources: A. Meyer, range-based set reconciliation, arXiv 2212.13567; negentropy, for the sum.

mod key;
mod loading;
mod packing;
mod partitions;
mod prefix_tree;
mod scoped;
mod sections;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::BTreeMap;
use std::fmt;

use key::TreeKey;
use partitions::Partitions;
pub use scoped::ScopedFingerprints;
pub use sections::{Section, SectionState};
use tree::{HashSum, TreeItem, TreeNode};

use crate::heads::Heads;
use crate::id::{DocId, EndpointId};
use crate::scope::Collections;

/// A keyspace, a slash and an id take at most this many bytes, because one byte has the length of each.
const ADDRESS_BYTES_MAX: usize = 2 * u8::MAX as usize + 1;

/// The first 16 bytes of the BLAKE3 hash of a document's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IdHash(pub u128);

impl IdHash {
    /// Returns the hash of an address.
    #[must_use]
    pub fn of(doc: &DocId) -> Self {
        Self::of_address(doc.as_str().as_bytes())
    }

    fn of_parts(keyspace: &str, key: TreeKey<'_>) -> Self {
        let (mut address, split) = ([0; ADDRESS_BYTES_MAX], keyspace.len());
        address[..split].copy_from_slice(keyspace.as_bytes());
        address[split] = b'/';
        let key_bytes = key.unpack(&mut address[split + 1..]).len();
        Self::of_address(&address[..split + 1 + key_bytes])
    }

    fn of_address(address: &[u8]) -> Self {
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&blake3::hash(address).as_bytes()[..16]);
        Self(u128::from_be_bytes(bytes))
    }

    fn nibble(self, depth: u8) -> usize {
        (self.0 >> (124 - 4 * u32::from(depth))) as usize & 0xf
    }
}

/// A range of hashes: all that start with the same `depth` half-bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Prefix {
    first: IdHash,
    depth: u8,
}

impl Prefix {
    /// The range of all hashes.
    pub const ALL: Self = Self { first: IdHash(0), depth: 0 };
    /// The depth of a range of a single hash.
    pub const DEPTH_MAX: u8 = 32;

    /// Returns the range of this depth (at most 32) that has a hash.
    #[must_use]
    pub fn of(position: IdHash, depth: u8) -> Self {
        let depth = depth.min(Self::DEPTH_MAX);
        let mask = match depth {
            0 => 0,
            _ => u128::MAX << (128 - 4 * u32::from(depth)),
        };
        Self { first: IdHash(position.0 & mask), depth }
    }

    /// Returns the number of half-bytes that all hashes of the range share.
    #[must_use]
    pub fn depth(self) -> u8 {
        self.depth
    }

    /// Returns the smallest hash of the range.
    #[must_use]
    pub fn first(self) -> IdHash {
        self.first
    }

    /// Returns the largest hash of the range.
    #[must_use]
    pub fn last(self) -> IdHash {
        let rest = u128::MAX.checked_shr(4 * u32::from(self.depth)).unwrap_or(0);
        IdHash(self.first.0 | rest)
    }

    /// Returns whether a hash is in the range.
    #[must_use]
    pub fn contains(self, position: IdHash) -> bool {
        Self::of(position, self.depth) == self
    }

    /// Returns one of the 16 parts of the range, numbered from 0. A range of a single hash has no parts, and is returned
    /// itself.
    #[must_use]
    pub fn part(self, number: usize) -> Self {
        if self.depth >= Self::DEPTH_MAX {
            return self;
        }
        let shift = 124 - 4 * u32::from(self.depth);
        let first = IdHash(self.first.0 | ((number as u128 & 0xf) << shift));
        Self { first, depth: self.depth + 1 }
    }
}

impl fmt::Debug for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = format!("{:032x}", self.first.0);
        write!(f, "{}*", &digits[..usize::from(self.depth)])
    }
}

/// 12 bytes that are equal for equal sets of documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(pub [u8; 12]);

/// Count and fingerprint of the documents in a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// Number of documents.
    pub count: u64,
    /// The fingerprint; all zeros without documents.
    pub fingerprint: Fingerprint,
}

/// The state of a document: a hash of its heads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeadsHash([u8; 16]);

impl HeadsHash {
    /// Returns the state of a document with these heads.
    #[must_use]
    pub fn of(heads: &Heads) -> Self {
        let hash = match heads.as_slice() {
            [only] => blake3::hash(&only.0),
            _ => blake3::hash(&heads.to_bytes()),
        };
        let mut state = [0; 16];
        state.copy_from_slice(&hash.as_bytes()[..16]);
        Self(state)
    }

    /// Returns the digest of a document that has this state.
    #[must_use]
    pub fn digest(self, position: IdHash) -> Digest {
        let mut digest = [0; 8];
        digest.copy_from_slice(&self.hash_at(position)[..8]);
        Digest(digest)
    }

    fn hash_at(self, position: IdHash) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&position.0.to_be_bytes());
        bytes[16..].copy_from_slice(&self.0);
        *blake3::hash(&bytes).as_bytes()
    }
}

/// An 8-byte hash of the state of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest(pub [u8; 8]);

/// A document and its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FingerprintEntry<'a> {
    collection: &'a str,
    item: TreeItem<'a>,
}

impl FingerprintEntry<'_> {
    /// Returns the address.
    #[must_use]
    pub fn doc(&self) -> DocId {
        self.item.key.with_text(|key| DocId::from_checked(self.collection, key))
    }

    /// Returns the hash of the address.
    #[must_use]
    pub fn position(&self) -> IdHash {
        self.item.position
    }

    /// Returns a hash of the address and the heads.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.item.state.digest(self.item.position)
    }

    /// Returns the hash of the heads.
    #[must_use]
    pub fn state(&self) -> HeadsHash {
        self.item.state
    }
}

/// The states of all documents on a node, including deleted ones.
///
/// A document takes some 26 bytes and its packed id, and 6 more if rights name its prefix.
#[derive(Debug, Default)]
pub struct Fingerprints {
    all: HashSum,
    collections: BTreeMap<Box<str>, TreeNode>,
    partitions: Partitions,
    /// For peers that only send some collections: their versions of those documents, as far as this node has them.
    pub(crate) mirrors: BTreeMap<EndpointId, Mirror>,
}

/// The documents that a peer is known to have, in collections that cross in one direction only.
#[derive(Debug, Default)]
pub(crate) struct Mirror {
    /// A hash of the scope for which this was made.
    pub(crate) scope: Option<u64>,
    pub(crate) documents: Fingerprints,
    /// Whether the peer gets the purge markers of these documents. A version that lacks one must not be here then.
    pub(crate) gets_markers: bool,
    /// Whether a marker was committed after the lookups of offers that are under way began.
    pub(crate) has_stale_checks: bool,
    /// How many groups of ranges the peer has named to fill this mirror, or an earlier one.
    pub(crate) groups_count: usize,
}

impl Fingerprints {
    /// Sets the heads of a document.
    pub fn set(&mut self, doc: &DocId, heads: &Heads) {
        self.set_state(doc, HeadsHash::of(heads));
    }

    pub(crate) fn set_state(&mut self, doc: &DocId, state: HeadsHash) {
        let item = TreeItem::new(doc, state);
        let new = item.sum();
        let keyspace = doc.keyspace();
        let tree = match self.collections.get_mut(keyspace) {
            Some(tree) => tree,
            None => self.collections.entry(keyspace.into()).or_default(),
        };
        let old = tree.set(keyspace, 0, item, new);
        self.all.replace(old, new);
        self.partitions.change((doc, item.position), tree, (old, Some(new)));
    }

    /// Keeps a tree for each prefix in these sets from now on. If such a prefix has documents, reads the ids of its collection once.
    pub fn add_prefixes<'a>(&mut self, sets: impl IntoIterator<Item = &'a Collections>) {
        self.partitions.add(sets.into_iter().flat_map(Collections::partitions), &self.collections);
    }

    /// Forgets a document that has left the store.
    pub fn remove(&mut self, doc: &DocId) {
        self.remove_at(doc, IdHash::of(doc));
    }

    fn remove_at(&mut self, doc: &DocId, position: IdHash) {
        let Some(tree) = self.collections.get_mut(doc.keyspace()) else { return };
        let Some(old) = tree.remove(doc.keyspace(), 0, position) else { return };
        self.all.remove(old);
        self.partitions.change((doc, position), tree, (Some(old), None));
        if tree.total().count == 0 {
            self.collections.remove(doc.keyspace());
        }
        self.mirrors.values_mut().for_each(|mirror| mirror.documents.remove_at(doc, position));
    }

    /// Returns the state of a document; `None` if the node has never had it.
    #[must_use]
    pub fn state(&self, doc: &DocId) -> Option<HeadsHash> {
        Some(self.collections.get(doc.keyspace())?.get(doc.keyspace(), 0, IdHash::of(doc))?.state)
    }

    /// Returns whether the node has ever had a document of a collection.
    #[must_use]
    pub fn has_collection(&self, name: &str) -> bool {
        self.collections.contains_key(name)
    }

    /// Returns the name of each collection in the store, and the number of its documents.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.collections.iter().map(|(name, tree)| (&**name, tree.total().count))
    }

    /// Returns the number of documents.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.all.count
    }

    /// Returns whether there are no documents.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the documents of some collections. Their prefixes must have been [added](Fingerprints::add_prefixes).
    #[must_use]
    pub fn of<'a>(&'a self, collections: &'a Collections) -> ScopedFingerprints<'a> {
        ScopedFingerprints::new(self, collections)
    }

    /// Returns count and fingerprint of all documents.
    #[must_use]
    pub fn summary(&self) -> Summary {
        summarize(self.all)
    }
}

fn summarize(total: HashSum) -> Summary {
    if total.count == 0 {
        return Summary::EMPTY;
    }
    let mut hasher = blake3::Hasher::new();
    for word in total.sum.0 {
        hasher.update(&word.to_le_bytes());
    }
    hasher.update(&total.count.to_le_bytes());
    let mut fingerprint = [0; 12];
    fingerprint.copy_from_slice(&hasher.finalize().as_bytes()[..12]);
    Summary { count: total.count, fingerprint: Fingerprint(fingerprint) }
}
