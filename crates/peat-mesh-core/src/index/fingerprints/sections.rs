//! The sections for which a leaf confirms what it has: each keyspace or partition that its invitation lets it read.

use std::sync::Arc;

use super::prefix_tree::PrefixTree;
use super::tree::{HashSum, TreeItem, TreeNode};
use super::{Fingerprints, IdHash, Prefix};
use crate::id::{DocId, collection_of};
use crate::scope::Collections;

/// A `keyspace`, or a `keyspace/prefix`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Section(pub(crate) Arc<str>);

/// A hash of the name of a section, and of the versions of all its documents. It is the same on each node that has these versions.
pub type SectionState = [u8; 12];

impl Section {
    /// Returns the sections of a keyspace that a set has. Settings are in none.
    pub(crate) fn all_in(keyspace: &str, set: &Collections) -> Vec<Self> {
        match set.has_collection(keyspace) {
            _ if keyspace.starts_with('_') => Vec::new(),
            true => vec![Self(keyspace.into())],
            false => {
                set.prefixes(keyspace).map(|prefix| Self(format!("{keyspace}/{prefix}").into())).collect()
            }
        }
    }

    /// Returns the keyspace, and the prefix of a partition.
    pub(crate) fn split(&self) -> (&str, Option<&str>) {
        self.0.split_once('/').map_or((&*self.0, None), |(keyspace, prefix)| (keyspace, Some(prefix)))
    }

    pub(crate) fn has(&self, doc: &DocId) -> bool {
        let (keyspace, prefix) = self.split();
        keyspace == doc.keyspace() && prefix.is_none_or(|prefix| prefix == doc.prefix())
    }
}

/// Returns `None` for a section without documents.
fn state((keyspace, prefix): (&str, Option<&str>), total: HashSum) -> Option<SectionState> {
    let mut hasher = blake3::Hasher::new();
    for word in total.sum.0.into_iter().chain([total.count]) {
        hasher.update(&word.to_le_bytes());
    }
    hasher.update(keyspace.as_bytes());
    if let Some(prefix) = prefix {
        hasher.update(b"/").update(prefix.as_bytes());
    }
    hasher.finalize().as_bytes().first_chunk().copied().filter(|_| total.count > 0)
}

impl Fingerprints {
    /// Returns the sections of a set, in the keyspaces that have documents.
    pub(crate) fn sections(&self, set: &Collections) -> impl Iterator<Item = Section> {
        self.collections.keys().flat_map(move |keyspace| Section::all_in(keyspace, set))
    }

    /// Returns whether each prefix of a set has a tree.
    pub(crate) fn has_prefixes(&self, set: &Collections) -> bool {
        set.partitions().all(|(collection, prefix)| self.partitions.tree(collection, prefix).is_some())
    }

    /// Keeps a tree for each of these sections from now on.
    pub(crate) fn add_sections<'a>(&mut self, sections: impl Iterator<Item = &'a Section>) {
        let partitions = sections
            .map(Section::split)
            .filter_map(|(keyspace, prefix)| Some((collection_of(keyspace), prefix?)));
        self.partitions.add(partitions, &self.collections);
    }

    fn section_total(&self, (keyspace, prefix): (&str, Option<&str>)) -> Option<HashSum> {
        match prefix {
            Some(prefix) => self.partitions.tree(keyspace, prefix).map(PrefixTree::total),
            None => self.collections.get(keyspace).map(TreeNode::total),
        }
    }

    /// Returns `None` if the section has no documents, or no tree.
    pub(crate) fn section_state(&self, section: &Section) -> Option<SectionState> {
        state(section.split(), self.section_total(section.split())?)
    }

    /// Returns the states of the keyspace and of the partition of a document.
    pub(crate) fn section_states(&self, doc: &DocId) -> impl Iterator<Item = SectionState> {
        let names = [None, Some(doc.prefix())].map(|prefix| (doc.keyspace(), prefix));
        names.into_iter().filter_map(|name| state(name, self.section_total(name)?))
    }

    /// Returns the state that a section would have without some versions and with others, and the documents of these others.
    pub(crate) fn section_state_with(
        &self,
        section: &Section,
        hidden: &Self,
        added: &Self,
    ) -> Option<(SectionState, Vec<IdHash>)> {
        let mut total = self.section_total(section.split())?;
        let mut positions = Vec::new();
        hidden.visit_section(section, &mut |item| total.sub(HashSum { sum: item.sum(), count: 1 }));
        added.visit_section(section, &mut |item| {
            total.add(HashSum { sum: item.sum(), count: 1 });
            positions.push(item.position);
        });
        Some((state(section.split(), total)?, positions))
    }

    fn visit_section(&self, section: &Section, visit: &mut dyn FnMut(TreeItem<'_>)) {
        let (keyspace, prefix) = section.split();
        let Some(tree) = self.collections.get(keyspace) else { return };
        tree.for_each(keyspace, 0, Prefix::ALL, &mut |item| {
            if prefix.is_none_or(|prefix| item.key.has_prefix(prefix)) {
                visit(item);
            }
        });
    }
}
