//! The documents that one session compares.

use super::tree::{HashSum, TreeNode};
use super::{Fingerprint, FingerprintEntry, Fingerprints, IdHash, Prefix, Summary, summarize};
use crate::id::is_row_keyspace;
use crate::scope::Collections;

/// The documents of some collections, for a session that compares only these.
#[derive(Debug, Clone, Copy)]
pub struct ScopedFingerprints<'a> {
    fingerprints: &'a Fingerprints,
    collections: &'a Collections,
    has_rows: bool,
    /// Further documents, of other collections.
    mirror: Option<&'a Fingerprints>,
}

impl<'a> ScopedFingerprints<'a> {
    pub(super) fn new(fingerprints: &'a Fingerprints, collections: &'a Collections) -> Self {
        Self { fingerprints, collections, has_rows: true, mirror: None }
    }

    fn keyspaces(self) -> impl Iterator<Item = (&'a str, &'a TreeNode)> {
        let keyspaces = self.fingerprints.collections.iter().map(|(name, tree)| (&**name, tree));
        keyspaces.filter(move |(name, _)| self.has_rows || !is_row_keyspace(name))
    }

    /// Returns the tree of a whole keyspace, or those of its partitions.
    fn trees_of(self, keyspace: &'a str, whole: &'a TreeNode) -> impl Iterator<Item = &'a TreeNode> {
        let (partitions, prefixes) = (&self.fingerprints.partitions, self.collections.prefixes(keyspace));
        let partitions = prefixes.filter_map(move |prefix| partitions.tree(keyspace, prefix));
        self.collections.has_collection(keyspace).then_some(whole).into_iter().chain(partitions)
    }

    fn trees(self) -> impl Iterator<Item = (&'a str, &'a TreeNode)> {
        let own = self.keyspaces();
        let own = own.flat_map(move |(name, whole)| self.trees_of(name, whole).map(move |tree| (name, tree)));
        let mirrored = self.mirror.into_iter().flat_map(|mirror| &mirror.collections);
        own.chain(mirrored.map(|(name, tree)| (&**name, tree)))
    }

    /// Sets whether documents without history are included.
    #[must_use]
    pub fn with_rows(self, has_rows: bool) -> Self {
        Self { has_rows, ..self }
    }

    /// Adds all documents of a mirror.
    pub(crate) fn with_mirror(self, mirror: Option<&'a Fingerprints>) -> Self {
        Self { mirror, ..self }
    }

    /// Returns each keyspace in which this node has rows, and their fingerprint. That of partitions also depends on their prefixes, so
    /// it never stands for another part of the keyspace.
    pub fn row_keyspaces(self) -> impl Iterator<Item = (&'a str, Fingerprint)> {
        self.keyspaces().filter(|(name, _)| is_row_keyspace(name)).filter_map(move |(name, whole)| {
            let mut total = HashSum::default();
            self.trees_of(name, whole).for_each(|tree| total.add(tree.total()));
            let mut fingerprint = summarize(total).fingerprint;
            for prefix in self.collections.prefixes(name) {
                let hash = blake3::hash(&[&fingerprint.0, prefix.as_bytes()].concat());
                fingerprint = Fingerprint(std::array::from_fn(|at| hash.as_bytes()[at]));
            }
            (total.count > 0).then_some((name, fingerprint))
        })
    }

    /// Returns count and fingerprint of a range.
    #[must_use]
    pub fn summary(self, range: Prefix) -> Summary {
        if range == Prefix::ALL && *self.collections == Collections::All && self.has_rows {
            return self.fingerprints.summary();
        }
        let mut total = HashSum::default();
        self.trees().for_each(|(keyspace, tree)| total.add(tree.total_of(keyspace, 0, range)));
        summarize(total)
    }

    /// Returns the document with this hash.
    #[must_use]
    pub fn at(self, position: IdHash) -> Option<FingerprintEntry<'a>> {
        self.trees().find_map(|(collection, tree)| {
            Some(FingerprintEntry { collection, item: tree.get(collection, 0, position)? })
        })
    }

    /// Calls `visit` with every document of a range.
    pub fn for_each(self, range: Prefix, visit: &mut dyn FnMut(FingerprintEntry<'_>)) {
        for (collection, tree) in self.trees() {
            tree.for_each(collection, 0, range, &mut |item| visit(FingerprintEntry { collection, item }));
        }
    }
}
