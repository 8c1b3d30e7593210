//! Builds the trees of all documents from a store, for a start after a crash.
//!
//! Hashing takes most of the time, so each of a document's three hashes is computed only once. The tree of its keyspace and the tree
//! of its prefix are built together.

use std::collections::{BTreeMap, BTreeSet};

use super::key::{EMPTY_BUFFER, TreeKey};
use super::partitions::Partitions;
use super::prefix_tree::PrefixTree;
use super::tree::{LEAF_DOCUMENTS_MAX, Sum, TreeItem, TreeNode, start, take};
use super::{Fingerprints, HeadsHash, IdHash};
use crate::id::DocId;
use crate::scope::Collections;
use crate::store::{Store, StoreError};

/// Stands for the number of a prefix that gets no tree.
const UNNAMED: u32 = u32::MAX;

impl Fingerprints {
    /// Reads the heads of all documents in a store. Also builds the trees of the prefixes in these sets, which is much cheaper than
    /// [adding](Self::add_prefixes) them later.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load(store: &dyn Store, sets: &[&Collections]) -> Result<Self, StoreError> {
        let named = BTreeSet::from_iter(sets.iter().flat_map(|set| set.partitions()));
        let mut loaded = Self { partitions: Partitions::of_trees(&BTreeMap::new()), ..Self::default() };
        let mut trees = BTreeMap::<Box<str>, UnsortedTree>::new();
        // The store is ordered by id, so a document usually has the same prefix as the one before it.
        let (mut last_start, mut number) = (String::new(), UNNAMED);
        store.for_each_heads(&mut |doc, heads| {
            let tree = match trees.get_mut(doc.keyspace()) {
                Some(tree) => tree,
                None => trees.entry(doc.keyspace().into()).or_default(),
            };
            if !(last_start.ends_with(':') && doc.as_str().starts_with(&last_start)) {
                last_start.clear();
                last_start.extend(doc.as_str().split_inclusive(':').next());
                number = if named.contains(&(doc.collection(), doc.prefix())) {
                    tree.number_of(doc.prefix())
                } else {
                    loaded.partitions.note_unnamed(&doc);
                    UNNAMED
                };
            }
            tree.push(&doc, HeadsHash::of(&heads), number);
        })?;
        for (keyspace, tree) in trees {
            let tree = tree.sort(&keyspace, &mut loaded.partitions);
            loaded.all.add(tree.total());
            loaded.collections.insert(keyspace, tree);
        }
        Ok(loaded)
    }
}

/// The documents of a new tree, by their first branch. To insert them one by one would move each leaf to a larger block again and again,
/// which is slow, and leaves gaps in the memory.
#[derive(Debug, Default)]
struct UnsortedTree {
    parts: [UnsortedPart; 16],
    numbers: BTreeMap<Box<str>, u32>,
    prefixes: Vec<GrowingPrefix>,
}

#[derive(Debug, Default)]
struct UnsortedPart {
    /// For each document: the hash of its address, its state, the number of its prefix, and its packed id after the length.
    bytes: Vec<u8>,
    count: usize,
}

#[derive(Debug, Default)]
struct GrowingPrefix {
    tree: PrefixTree,
    final_count: usize,
    /// The starts and the hashes of its documents in the branch that is being built.
    found: Vec<(u32, Sum)>,
}

impl UnsortedTree {
    fn number_of(&mut self, prefix: &str) -> u32 {
        *self.numbers.entry(prefix.into()).or_insert_with(|| {
            self.prefixes.push(GrowingPrefix::default());
            self.prefixes.len() as u32 - 1
        })
    }

    /// Adds a document that the tree does not have yet.
    fn push(&mut self, doc: &DocId, state: HeadsHash, number: u32) {
        let (TreeItem { position, key, .. }, mut buffer) = (TreeItem::new(doc, state), EMPTY_BUFFER);
        let (key, part) = (key.pack(&mut buffer), &mut self.parts[position.nibble(0)]);
        part.bytes.extend_from_slice(&position.0.to_le_bytes());
        part.bytes.extend_from_slice(&state.0);
        part.bytes.extend_from_slice(&number.to_le_bytes());
        part.bytes.push(key.len() as u8);
        part.bytes.extend_from_slice(key);
        part.count += 1;
        if let Some(prefix) = self.prefixes.get_mut(number as usize) {
            prefix.final_count += 1;
        }
    }

    /// Returns the tree of the keyspace, and gives those of its prefixes to `partitions`. Frees each part as soon as it is sorted.
    fn sort(self, keyspace: &str, partitions: &mut Partitions) -> TreeNode {
        let Self { parts, numbers, mut prefixes } = self;
        let tree = if count_of(&parts) as u64 <= LEAF_DOCUMENTS_MAX {
            sorted(0, &parts, &mut prefixes)
        } else {
            TreeNode::branch(Box::new(parts.map(|part| sorted(1, &[part], &mut prefixes))))
        };
        for (prefix, number) in numbers {
            partitions.insert(keyspace, &prefix, std::mem::take(&mut prefixes[number as usize].tree));
        }
        tree
    }
}

fn count_of(parts: &[UnsortedPart]) -> usize {
    parts.iter().map(|part| part.count).sum()
}

/// Takes the next document from a part, with the number of its prefix.
fn take_item<'a>(bytes: &mut &'a [u8]) -> Option<(TreeItem<'a>, u32)> {
    let (position, state) = (IdHash(u128::from_le_bytes(take(bytes)?)), HeadsHash(take(bytes)?));
    let (number, [len]) = (u32::from_le_bytes(take(bytes)?), take(bytes)?);
    Some((TreeItem { position, state, key: TreeKey(bytes.split_off(..usize::from(len))?) }, number))
}

/// Returns the node with the documents of some parts, and adds them to the trees of their prefixes.
fn sorted(depth: u8, parts: &[UnsortedPart], prefixes: &mut [GrowingPrefix]) -> TreeNode {
    let mut items = Vec::with_capacity(count_of(parts));
    for mut bytes in parts.iter().map(|part| &part.bytes[..]) {
        items.extend(std::iter::from_fn(|| take_item(&mut bytes)));
    }
    items.sort_unstable_by_key(|(item, _)| item.position);
    let node = TreeNode::of_sorted(depth, &items, &mut |(item, number)| {
        let sum = item.sum();
        if let Some(prefix) = prefixes.get_mut(*number as usize) {
            prefix.found.push((start(item.position), sum));
        }
        sum
    });
    for GrowingPrefix { tree, final_count, found } in prefixes {
        tree.append(0, found, *final_count);
        found.clear();
    }
    node
}
