//! What an invitation allows: collections or prefixes to read and to write, and whether the device is a leaf.

use super::SignError;
use crate::id::{DocId, NodeName, check_prefix};
use crate::scope::{Collections, Coverage};

/// The documents that a node receives, and the documents whose changes it may send to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRights {
    pub(crate) read: Collections,
    pub(crate) write: Collections,
    is_leaf: bool,
}

impl MemberRights {
    /// No limits.
    pub const ALL: Self = Self { read: Collections::All, write: Collections::All, is_leaf: false };

    /// Returns permissions without any collection.
    #[must_use]
    pub fn none() -> Self {
        Self { read: Collections::none(), write: Collections::none(), is_leaf: false }
    }

    pub(super) fn of_leaf(read: Collections, write: Collections) -> Self {
        Self { read, write, is_leaf: true }
    }

    /// Parses the lists of what a node may read and write.
    ///
    /// Each list is either `*`, or comma-separated entries of the form `collection` or `collection/prefix`. A
    /// prefix makes the device a [leaf](MemberRights::leaf).
    ///
    /// # Errors
    /// Fails if an entry is not a valid collection name or prefix.
    pub fn new(read: &str, write: &str) -> Result<Self, SignError> {
        let (read, write) =
            (parse(read).map_err(SignError::Rights)?, parse(write).map_err(SignError::Rights)?);
        let rights = Self { read, write, is_leaf: false };
        Ok(Self { is_leaf: rights.has_prefixes(), ..rights })
    }

    /// Also lets a device read and write the ids that have its name as their prefix, in these comma-separated
    /// collections. This makes the device a [leaf](MemberRights::leaf).
    ///
    /// # Errors
    /// Fails if an entry is not a valid collection name, or the device's name is not a valid prefix.
    pub fn own(self, collections: &str, device: &NodeName) -> Result<Self, SignError> {
        let names = collections.split(',').map(str::trim).filter(|name| !name.is_empty());
        let partitions: Vec<String> = names.map(|name| format!("{name}/{device}")).collect();
        if partitions.is_empty() {
            return Ok(self);
        }
        check_prefix(device.as_str())
            .map_err(|error| SignError::Rights(format!("no id can begin with the name {device}: {error}")))?;
        let own = parse(&partitions.join(",")).map_err(SignError::Rights)?;
        Ok(Self { read: self.read.or(&own), write: self.write.or(&own), is_leaf: true })
    }

    /// Sets whether the device is a leaf. A leaf connects to one node with the secret at a time, and learns nothing about other
    /// devices.
    #[must_use]
    pub fn leaf(self, is_leaf: bool) -> Self {
        Self { is_leaf, ..self }
    }

    /// Returns whether any documents of a collection may be read or written.
    #[doc(hidden)]
    #[must_use]
    pub fn has_part(&self, collection: &str) -> bool {
        self.read.has_part(collection) || self.write.has_part(collection)
    }

    /// Returns whether the device is a [leaf](MemberRights::leaf).
    #[must_use]
    pub fn is_leaf(&self) -> bool {
        self.is_leaf
    }

    /// Returns what the node receives, as [`MemberRights::new`] takes it.
    #[must_use]
    pub fn read(&self) -> String {
        self.read.to_string()
    }

    /// Returns what the node may write, as [`MemberRights::new`] takes it.
    #[must_use]
    pub fn write(&self) -> String {
        self.write.to_string()
    }

    /// Returns whether anything is excluded. A leaf never writes settings.
    #[must_use]
    pub fn are_limited(&self) -> bool {
        *self != Self::ALL
    }

    /// Returns whether the node may write documents that it does not receive.
    #[must_use]
    pub fn are_one_way(&self) -> bool {
        self.read.and(&self.write) != self.write
    }

    /// Returns the collections in which the node may write documents that it does not receive; `*` for all.
    #[doc(hidden)]
    #[must_use]
    pub fn write_only_collections(&self) -> Vec<&str> {
        match self.write.names() {
            Some(names) => names.into_iter().filter(|name| self.is_blind(name)).collect(),
            None => Vec::from_iter(self.are_one_way().then_some("*")),
        }
    }

    /// Returns the warning for those of these collections that keep a history; `None` if there are none.
    #[doc(hidden)]
    #[must_use]
    pub fn write_only_warning(collections: &[&str]) -> Option<String> {
        let names = if collections == ["*"] { "most collections".to_owned() } else { collections.join(", ") };
        (!collections.is_empty()).then(|| {
            format!(
                "a device that may write {names} without the right to read the same documents cannot replace what others have written there, also an \
                 earlier device with its name. Its writes can lose against theirs, and its deletes can have no effect. If others \
                 change the same documents, add the right to read them, unless the collection has `history: latest`"
            )
        })
    }

    /// Returns whether the permissions name a prefix.
    #[must_use]
    pub fn has_prefixes(&self) -> bool {
        self.read.partitions().chain(self.write.partitions()).next().is_some()
    }

    /// Returns whether the node may write documents of a collection that it may not read.
    pub(crate) fn is_blind(&self, collection: &str) -> bool {
        let is_read = |prefix| self.read.prefixes(collection).any(|read| read == prefix);
        self.may_write(collection)
            && !self.read.has_collection(collection)
            && (self.write.has_collection(collection) || !self.write.prefixes(collection).all(is_read))
    }

    /// Returns whether the node may write a document, but not read it.
    pub(crate) fn is_blind_for(&self, doc: &DocId) -> bool {
        self.may_write_document(doc) && !self.may_read_document(doc)
    }

    /// Returns whether peers send a collection, or a part of it, to the node.
    #[must_use]
    pub fn may_read(&self, collection: &str) -> bool {
        self.read.has_part(collection)
    }

    /// Returns whether peers accept the node's changes to all or part of a collection. Peers never accept
    /// settings from a limited node.
    #[must_use]
    pub fn may_write(&self, collection: &str) -> bool {
        !self.are_limited() || !collection.starts_with('_') && self.write.has_part(collection)
    }

    /// Returns whether peers send a document to the node.
    #[must_use]
    pub fn may_read_document(&self, doc: &DocId) -> bool {
        self.read.has(doc)
    }

    /// Returns whether the node may read a document, and its rights name the prefix of that document.
    #[doc(hidden)]
    #[must_use]
    pub fn reads_by_prefix(&self, doc: &DocId) -> bool {
        let mut named = self.read.prefixes(doc.collection()).chain(self.write.prefixes(doc.collection()));
        self.may_read_document(doc) && named.any(|prefix| prefix == doc.prefix())
    }

    /// Returns whether peers accept the node's changes to a document.
    #[must_use]
    pub fn may_write_document(&self, doc: &DocId) -> bool {
        !self.are_limited() || !doc.is_setting() && self.write.has(doc)
    }

    /// Returns the prefixes to which the writes of the node in a collection are limited. Empty if it may write all of it, or nothing.
    #[must_use]
    pub fn writable_prefixes(&self, collection: &str) -> Vec<&str> {
        self.write.prefixes(collection).collect()
    }

    /// Returns the prefixes that the node reads or writes in a collection. Empty if it has all of it, or nothing.
    #[must_use]
    pub fn held_prefixes(&self, collection: &str) -> Vec<&str> {
        if let Coverage::Prefixes(prefixes) = self.held(collection) { prefixes } else { Vec::new() }
    }

    /// Returns whether a document is among the [held](Self::held) ones.
    #[doc(hidden)]
    #[must_use]
    pub fn holds(&self, doc: &DocId) -> bool {
        self.read.has(doc) || self.write.has(doc) || self.held(doc.collection()) == Coverage::All
    }

    /// Returns the ids of a collection that the node shows to its clients: those that it reads or writes. An earlier, wider invitation
    /// can have left other documents. Only a leaf hides a whole collection.
    #[doc(hidden)]
    #[must_use]
    pub fn held(&self, collection: &str) -> Coverage<'_> {
        if self.read.has_collection(collection) || self.write.has_collection(collection) {
            return Coverage::All;
        }
        let mut prefixes: Vec<&str> =
            self.read.prefixes(collection).chain(self.write.prefixes(collection)).collect();
        prefixes.sort_unstable();
        prefixes.dedup();
        match prefixes[..] {
            [] if self.is_leaf => Coverage::Nothing,
            [] => Coverage::All,
            _ => Coverage::Prefixes(prefixes),
        }
    }
}

pub(super) fn parse(text: &str) -> Result<Collections, String> {
    let names: Vec<&str> = text.split(',').map(str::trim).collect();
    if let Some(name) = names.iter().find(|name| name.starts_with('_')) {
        return Err(format!("{name:?} has settings, which every node receives"));
    }
    Collections::parse_with_partitions(&names.join(","))
}
