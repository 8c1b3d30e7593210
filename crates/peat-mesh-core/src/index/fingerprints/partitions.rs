//! The trees of single prefixes. Prefixes never overlap, so their sums add up like those of collections.
//!
//! Only a prefix that rights name has a tree. Otherwise, each id without a colon would have one.

use std::collections::BTreeMap;

use super::tree::{TreeItem, TreeNode};
use crate::id::{DocId, collection_of, is_row_keyspace, prefix_of};

/// The trees of one prefix: for documents with history, and for rows.
type Trees = [TreeNode; 2];

/// By collection and prefix.
#[derive(Debug, Default)]
pub(super) struct Partitions(BTreeMap<Box<str>, BTreeMap<Box<str>, Trees>>);

impl Partitions {
    pub(super) fn tree(&self, keyspace: &str, prefix: &str) -> Option<&TreeNode> {
        Some(&self.0.get(collection_of(keyspace))?.get(prefix)?[usize::from(is_row_keyspace(keyspace))])
    }

    pub(super) fn of_document(&mut self, doc: &DocId) -> Option<&mut TreeNode> {
        if self.0.is_empty() {
            return None;
        }
        Some(&mut self.0.get_mut(doc.collection())?.get_mut(doc.prefix())?[usize::from(doc.is_row())])
    }

    /// Builds the trees that are missing, from those of all keyspaces.
    pub(super) fn add<'a>(
        &mut self,
        partitions: impl Iterator<Item = (&'a str, &'a str)>,
        keyspaces: &BTreeMap<Box<str>, TreeNode>,
    ) {
        let mut new: BTreeMap<&str, BTreeMap<&str, Trees>> = BTreeMap::new();
        for (collection, prefix) in
            partitions.filter(|(collection, prefix)| self.tree(collection, prefix).is_none())
        {
            new.entry(collection).or_default().entry(prefix).or_default();
        }
        for (keyspace, tree) in keyspaces {
            let Some(prefixes) = new.get_mut(collection_of(keyspace)) else { continue };
            let wanted: Vec<&str> = prefixes.keys().copied().collect();
            let is_wanted = |key: &[u8]| wanted.binary_search(&prefix_in(key)).is_ok();
            tree.for_each_wanted(keyspace, &is_wanted, &mut |item: TreeItem<'_>| {
                if let Some(trees) = prefixes.get_mut(prefix_in(item.key)) {
                    trees[usize::from(is_row_keyspace(keyspace))].set(keyspace, 0, item, item.sum());
                }
            });
        }
        for (collection, prefixes) in new {
            let trees = prefixes.into_iter().map(|(prefix, trees)| (prefix.into(), trees));
            self.0.entry(collection.into()).or_default().extend(trees);
        }
    }
}

fn prefix_in(key: &[u8]) -> &str {
    prefix_of(str::from_utf8(key).unwrap_or_default())
}
