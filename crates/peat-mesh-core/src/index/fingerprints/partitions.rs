//! The prefixes that rights name. Prefixes never overlap, so their sums add up like those of collections.
//!
//! Only such a prefix has a [tree](super::prefix_tree). Otherwise, each id without a colon would have one. Of the other prefixes,
//! only a hash is kept. So the prefix of a new device is known to be empty without a look at any document.

use std::collections::{BTreeMap, BTreeSet};

use super::IdHash;
use super::key::{TreeKey, prefix_in};
use super::prefix_tree::{PrefixIn, PrefixTree};
use super::tree::{Sum, TreeNode, start};
use crate::id::{DocId, collection_of, is_row_keyspace, row_keyspace};
use crate::packing::{PackSink, PackSource};

/// Most hashes of other prefixes in a collection. With this many, each new prefix needs a pass over its ids.
const OTHERS_COUNT_MAX: usize = 4_096;

/// The trees of one prefix: for documents with history, and for rows.
type Trees = [PrefixTree; 2];

#[derive(Debug, Default)]
pub(super) struct Partitions {
    /// By collection and prefix.
    named: BTreeMap<Box<str>, BTreeMap<Box<str>, Trees>>,
    /// By collection: the hashes of all other prefixes before a colon, and of some that have lost their documents. `None` if they are
    /// not kept.
    others: Option<BTreeMap<Box<str>, BTreeSet<u32>>>,
}

/// Returns the FNV-1a hash. A collision only costs a pass over the ids.
fn hash(prefix: &[u8]) -> u32 {
    prefix.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

fn note_other(others: &mut BTreeSet<u32>, key: &[u8]) {
    let prefix = prefix_in(key);
    if prefix.len() < key.len() && others.len() < OTHERS_COUNT_MAX {
        others.insert(hash(prefix));
    }
}

impl Partitions {
    pub(super) fn tree(&self, keyspace: &str, prefix: &str) -> Option<&PrefixTree> {
        Some(&self.named.get(collection_of(keyspace))?.get(prefix)?[usize::from(is_row_keyspace(keyspace))])
    }

    fn of_document(&mut self, doc: &DocId) -> Option<&mut PrefixTree> {
        Some(&mut self.named.get_mut(doc.collection())?.get_mut(doc.prefix())?[usize::from(doc.is_row())])
    }

    /// Follows a change that `whole` has already. `old` and `new` are the hashes of the document, where it exists.
    pub(super) fn change(
        &mut self,
        (doc, position): (&DocId, IdHash),
        whole: &TreeNode,
        (old, new): (Option<Sum>, Option<Sum>),
    ) {
        if let Some(tree) = self.of_document(doc) {
            let of = PrefixIn { keyspace: doc.keyspace(), prefix: doc.prefix(), whole };
            tree.change(of, 0, start(position), (old, new));
        } else if old.is_none() {
            self.note_unnamed(doc);
        }
    }

    /// Remembers the prefix of a new document for which there is no tree.
    pub(super) fn note_unnamed(&mut self, doc: &DocId) {
        if let Some(others) = self.others.as_mut().filter(|_| doc.key().contains(':')) {
            let others = match others.get_mut(doc.collection()) {
                Some(others) => others,
                None => others.entry(doc.collection().into()).or_default(),
            };
            note_other(others, doc.key().as_bytes());
        }
    }

    /// Returns whether ids can have a colon after one of these prefixes.
    fn may_have<'a>(&self, collection: &str, mut prefixes: impl Iterator<Item = &'a str>) -> bool {
        self.others.as_ref().is_none_or(|others| {
            others.get(collection).is_some_and(|others| {
                others.len() >= OTHERS_COUNT_MAX || prefixes.any(|it| others.contains(&hash(it.as_bytes())))
            })
        })
    }

    /// Builds the trees that are missing, from those of all keyspaces.
    pub(super) fn add<'a>(
        &mut self,
        partitions: impl Iterator<Item = (&'a str, &'a str)>,
        keyspaces: &BTreeMap<Box<str>, TreeNode>,
    ) {
        let mut new: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (collection, prefix) in
            partitions.filter(|(collection, prefix)| self.tree(collection, prefix).is_none())
        {
            new.entry(collection).or_default().insert(prefix);
        }
        for (collection, prefixes) in new {
            self.add_to(collection, &Vec::from_iter(prefixes), keyspaces);
        }
    }

    /// Builds the trees of some sorted prefixes of one collection.
    fn add_to(&mut self, collection: &str, prefixes: &[&str], keyspaces: &BTreeMap<Box<str>, TreeNode>) {
        let must_scan = self.may_have(collection, prefixes.iter().copied());
        let named = self.named.entry(collection.into()).or_default();
        let mut trees = Vec::from_iter(prefixes.iter().map(|_| Trees::default()));
        let mut others = BTreeSet::new();
        for (kind, keyspace) in [collection, &row_keyspace(collection)].into_iter().enumerate() {
            let Some(whole) = keyspaces.get(keyspace) else { continue };
            let mut starts = vec![Vec::new(); prefixes.len()];
            if must_scan {
                whole.for_each_key(&mut |start, key| {
                    let prefix = prefix_in(key);
                    match prefixes.binary_search_by(|it| it.as_bytes().cmp(prefix)) {
                        Ok(at) => starts[at].push(start),
                        Err(_) if str::from_utf8(prefix).is_ok_and(|it| named.contains_key(it)) => {}
                        Err(_) => note_other(&mut others, key),
                    }
                });
            } else {
                // An id without a colon is its own prefix.
                for (starts, prefix) in starts.iter_mut().zip(prefixes) {
                    let found =
                        whole.get(keyspace, 0, IdHash::of_parts(keyspace, TreeKey(prefix.as_bytes())));
                    starts.extend(found.map(|item| start(item.position)));
                }
            }
            for ((starts, prefix), trees) in starts.into_iter().zip(prefixes).zip(&mut trees) {
                trees[kind] = PrefixTree::new(PrefixIn { keyspace, prefix, whole }, 0, &starts);
            }
        }
        named.extend(prefixes.iter().map(|prefix| (*prefix).into()).zip(trees));
        if let Some(all) = self.others.as_mut().filter(|_| must_scan) {
            all.insert(collection.into(), others);
        }
    }

    /// Writes all prefixes that have documents.
    pub(super) fn pack(&self, sink: &mut PackSink<'_>) {
        let has_documents = |trees: &Trees| trees.iter().any(|tree| tree.total().count > 0);
        for (collection, prefixes) in &self.named {
            for (prefix, trees) in prefixes.iter().filter(|(_, trees)| has_documents(trees)) {
                sink.name(collection);
                sink.name(prefix);
                trees.iter().for_each(|tree| tree.pack(sink));
            }
        }
        sink.name("");
        sink.bytes(&[self.others.is_some().into()]);
        for (collection, others) in self.others.iter().flatten() {
            sink.name(collection);
            sink.numbers(&Vec::from_iter(others.iter().copied()));
        }
        sink.name("");
    }

    pub(super) fn unpack(source: &mut PackSource<'_>) -> Option<Self> {
        let mut partitions = Self::default();
        while let Some(collection) = Some(source.name()?).filter(|name| !name.is_empty()) {
            let prefix = source.name()?;
            let trees = [PrefixTree::unpack(0, source)?, PrefixTree::unpack(0, source)?];
            partitions.named.entry(collection).or_default().insert(prefix, trees);
        }
        let (are_kept, mut others) = (source.array()? == [1], BTreeMap::new());
        while let Some(collection) = Some(source.name()?).filter(|name| !name.is_empty()) {
            let count = source.number()?;
            others.insert(collection, BTreeSet::from_iter(source.numbers(count)?));
        }
        Some(Self { others: are_kept.then_some(others), ..partitions })
    }

    /// Finds the other prefixes of a store of which none is named yet.
    pub(super) fn of_trees(keyspaces: &BTreeMap<Box<str>, TreeNode>) -> Self {
        let mut all = BTreeMap::<Box<str>, _>::new();
        for (keyspace, tree) in keyspaces {
            let others = all.entry(collection_of(keyspace).into()).or_default();
            tree.for_each_key(&mut |_, key| note_other(others, key));
        }
        Self { others: Some(all), ..Self::default() }
    }

    /// Sets the tree of a prefix in one keyspace. If the other keyspace of its collection has that prefix, it must get its tree, too.
    pub(super) fn insert(&mut self, keyspace: &str, prefix: &str, tree: PrefixTree) {
        let named = self.named.entry(collection_of(keyspace).into()).or_default();
        named.entry(prefix.into()).or_default()[usize::from(is_row_keyspace(keyspace))] = tree;
    }
}
