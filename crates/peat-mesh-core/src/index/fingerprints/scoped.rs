//! The documents that one session compares.

use std::collections::BTreeSet;

use super::prefix_tree::{PrefixIn, PrefixTree};
use super::tree::{HashSum, TreeItem, TreeNode};
use super::{Fingerprint, FingerprintEntry, Fingerprints, IdHash, Prefix, Summary, summarize};
use crate::id::{is_row_keyspace, row_keyspace};
use crate::latest::SETTINGS;
use crate::scope::Collections;

/// The documents of some collections, for a session that compares only these.
#[derive(Debug, Clone, Copy)]
pub struct ScopedFingerprints<'a> {
    fingerprints: &'a Fingerprints,
    collections: &'a Collections,
    /// Further documents, of other collections or in the place of `hidden` ones.
    mirror: Option<&'a Fingerprints>,
    /// Documents of `collections` that are left out, with their present states.
    hidden: Option<&'a Fingerprints>,
    /// Keyspaces that are left out.
    left_out: Option<&'a BTreeSet<String>>,
}

/// All documents of a keyspace, or those of one prefix.
#[derive(Clone, Copy)]
struct ScopedTree<'a> {
    keyspace: &'a str,
    whole: &'a TreeNode,
    part: Option<(&'a str, &'a PrefixTree)>,
}

impl<'a> ScopedTree<'a> {
    fn part(self) -> Option<(&'a PrefixTree, PrefixIn<'a>)> {
        self.part
            .map(|(prefix, tree)| (tree, PrefixIn { keyspace: self.keyspace, prefix, whole: self.whole }))
    }

    fn total_of(self, range: Prefix) -> HashSum {
        match self.part() {
            Some((tree, of)) => tree.total_of(of, 0, range),
            None => self.whole.total_of(self.keyspace, 0, range),
        }
    }

    fn for_each(self, range: Prefix, visit: &mut dyn FnMut(TreeItem<'_>)) {
        match self.part() {
            Some((tree, of)) => tree.for_each(of, 0, range, visit),
            None => self.whole.for_each(self.keyspace, 0, range, visit),
        }
    }

    fn get(self, position: IdHash) -> Option<TreeItem<'a>> {
        let item = self.whole.get(self.keyspace, 0, position)?;
        self.part.is_none_or(|(prefix, _)| item.key.has_prefix(prefix)).then_some(item)
    }
}

fn all_trees(documents: Option<&Fingerprints>) -> impl Iterator<Item = ScopedTree<'_>> {
    let trees = documents.into_iter().flat_map(|documents| &documents.collections);
    trees.map(|(keyspace, whole)| ScopedTree { keyspace, whole, part: None })
}

impl<'a> ScopedFingerprints<'a> {
    pub(super) fn new(fingerprints: &'a Fingerprints, collections: &'a Collections) -> Self {
        Self { fingerprints, collections, mirror: None, hidden: None, left_out: None }
    }

    fn keyspaces(self) -> impl Iterator<Item = (&'a str, &'a TreeNode)> {
        self.fingerprints.collections.iter().map(|(name, tree)| (&**name, tree))
    }

    /// Returns the tree of a whole keyspace, or those of its partitions.
    fn trees_of(self, keyspace: &'a str, whole: &'a TreeNode) -> impl Iterator<Item = ScopedTree<'a>> {
        let (partitions, prefixes) = (&self.fingerprints.partitions, self.collections.prefixes(keyspace));
        let parts = prefixes.filter_map(move |prefix| Some((prefix, partitions.tree(keyspace, prefix)?)));
        let all = self.collections.has_collection(keyspace).then_some(None).into_iter();
        all.chain(parts.map(Some)).map(move |part| ScopedTree { keyspace, whole, part })
    }

    fn has(self, keyspace: &str) -> bool {
        self.left_out.is_none_or(|left_out| !left_out.contains(keyspace))
    }

    fn trees(self) -> impl Iterator<Item = ScopedTree<'a>> {
        let own = self.keyspaces().flat_map(move |(name, whole)| self.trees_of(name, whole));
        own.chain(all_trees(self.mirror)).filter(move |tree| self.has(tree.keyspace))
    }

    fn shows(self, FingerprintEntry { collection, item }: &FingerprintEntry<'_>) -> bool {
        let hidden = self.hidden.and_then(|hidden| hidden.collections.get(*collection));
        hidden.and_then(|tree| tree.get(collection, 0, item.position)) != Some(*item)
    }

    /// Returns count and fingerprint of a range in some keyspaces.
    pub(crate) fn total(self, range: Prefix, is_wanted: impl Fn(&str) -> bool) -> Summary {
        let mut total = HashSum::default();
        for tree in self.trees().filter(|tree| is_wanted(tree.keyspace)) {
            total.add(tree.total_of(range));
        }
        for tree in all_trees(self.hidden).filter(|tree| self.has(tree.keyspace) && is_wanted(tree.keyspace))
        {
            total.sub(tree.total_of(range));
        }
        summarize(total)
    }

    /// Leaves out some documents.
    pub(crate) fn without(self, hidden: &'a Fingerprints) -> Self {
        Self { hidden: Some(hidden), ..self }
    }

    /// Leaves out some keyspaces.
    pub(crate) fn without_keyspaces(self, left_out: &'a BTreeSet<String>) -> Self {
        Self { left_out: Some(left_out).filter(|left_out| !left_out.is_empty()), ..self }
    }

    /// Returns the fingerprint of the documents in one keyspace.
    pub(crate) fn of_keyspace(self, keyspace: &str) -> Fingerprint {
        self.total(Prefix::ALL, |name| name == keyspace).fingerprint
    }

    /// Returns the keyspaces that have had the setting for rows, also those that are empty.
    pub(crate) fn latest_keyspaces(self) -> Vec<String> {
        let mut keyspaces = Vec::new();
        for tree in self.trees().filter(|tree| tree.keyspace == SETTINGS) {
            tree.for_each(Prefix::ALL, &mut |item| {
                keyspaces.push(item.key.with_text(row_keyspace));
            });
        }
        keyspaces.retain(|keyspace| self.collections.has_part(keyspace));
        keyspaces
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
            self.trees_of(name, whole).for_each(|tree| total.add(tree.total_of(Prefix::ALL)));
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
        let has_all = *self.collections == Collections::All && self.left_out.is_none();
        if range == Prefix::ALL && has_all {
            return self.fingerprints.summary();
        }
        self.total(range, |_| true)
    }

    /// Returns the document with this hash.
    #[must_use]
    pub fn at(self, position: IdHash) -> Option<FingerprintEntry<'a>> {
        self.trees().find_map(|tree| {
            Some(FingerprintEntry { collection: tree.keyspace, item: tree.get(position)? })
                .filter(|entry| self.shows(entry))
        })
    }

    /// Calls `visit` with every document of a range.
    pub fn for_each(self, range: Prefix, visit: &mut dyn FnMut(FingerprintEntry<'_>)) {
        for tree in self.trees() {
            tree.for_each(range, &mut |item| {
                let entry = FingerprintEntry { collection: tree.keyspace, item };
                if self.shows(&entry) {
                    visit(entry);
                }
            });
        }
    }
}
