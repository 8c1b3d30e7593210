//! Indexes: functions from a document to ordered keys.
//!
//! In: a live document. Out: its keys, within [`INDEX_KEYS_COUNT_MAX`] and [`INDEX_KEY_BYTES_MAX`]. The
//! [`DocumentWriter`](crate::write::DocumentWriter) computes the keys before and after each write, and commits the
//! difference together with the document. So an index never lags behind the documents, also after a crash.
//!
//! A new index needs a type that implements [`Index`] and a place in [`Indexes::default`]. The next start builds it from
//! the documents that are stored already, see `build`.
//!
//! - [`blob_refs`]: the blobs that a document references.
//! - [`conflict_files`]: those that its conflicts name.
//! - [`definition`](crate::query::definition): indexes that applications define, for [queries](crate::query).
//! - [`fingerprints`]: count and fingerprint of any range of a collection, to compare two nodes. Kept in memory.

pub mod blob_refs;
mod build;
pub mod conflict_files;
pub mod fingerprints;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use build::StepSize;
use conflict_files::FileHashes;
use serde_json::Value;

use crate::id::DocId;
use crate::limits::{INDEX_KEY_BYTES_MAX, INDEX_KEYS_COUNT_MAX};
use crate::store::{IndexChanges, IndexKey, Store, StoreError};

/// A function from a document to ordered keys.
pub trait Index: fmt::Debug + Send + Sync {
    /// Returns the name under which the store keeps the keys.
    fn name(&self) -> &str;
    /// Returns the version of [`Index::add_keys`]. If the store has keys of another version, the next start builds the index
    /// again.
    fn version(&self) -> u32;
    /// Returns the only collection whose documents have keys; `None` if all of them can have keys.
    fn collection(&self) -> Option<&str> {
        None
    }
    /// Returns whether the keys depend on [`IndexedDocument::conflict_files`]. A build must read histories then.
    fn has_conflict_files(&self) -> bool {
        false
    }
    /// Adds the keys of a document. The same document must give the same keys on every node and at any time.
    fn add_keys(&self, document: &IndexedDocument<'_>, keys: &mut Keys);
}

/// A live document, as an index sees it.
#[derive(Debug)]
pub struct IndexedDocument<'a> {
    /// The address of the document.
    pub doc: &'a DocId,
    /// The JSON text as the store has it, with no more escapes than JSON needs.
    pub json: &'a str,
    /// The blobs that its conflicts name.
    pub conflict_files: &'a [[u8; 32]],
    value: OnceCell<Value>,
}

impl<'a> IndexedDocument<'a> {
    fn new(doc: &'a DocId, json: &'a str, conflict_files: &'a [[u8; 32]]) -> Self {
        Self { doc, json, conflict_files, value: OnceCell::new() }
    }

    /// Returns the parsed JSON, or `null` if the text is not JSON. All indexes share one parse.
    pub fn value(&self) -> &Value {
        self.value.get_or_init(|| serde_json::from_str(self.json).unwrap_or_default())
    }
}

/// The keys of one document in one index.
#[derive(Debug, Default)]
pub struct Keys {
    keys: BTreeSet<Box<[u8]>>,
    is_truncated: bool,
}

impl Keys {
    /// Adds a key. A longer key than [`INDEX_KEY_BYTES_MAX`] is truncated, and so sorts next to the keys that begin like it. After
    /// [`INDEX_KEYS_COUNT_MAX`] different keys, further ones are left out.
    pub fn add(&mut self, key: &[u8]) {
        let key = &key[..key.len().min(INDEX_KEY_BYTES_MAX)];
        if self.keys.len() < INDEX_KEYS_COUNT_MAX {
            self.keys.insert(key.into());
        } else if !self.keys.contains(key) {
            self.is_truncated = true;
        }
    }
}

/// The keys of one document in all indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DocumentKeys {
    keys: BTreeSet<IndexKey>,
    /// The names of the indexes that left out keys because the document has too many.
    pub truncated: Vec<Arc<str>>,
    pub(crate) conflict_files: FileHashes,
}

impl DocumentKeys {
    /// Returns the changes from the keys of an earlier state of the same document to these.
    #[must_use]
    pub fn since(&self, before: &Self) -> IndexChanges {
        IndexChanges {
            added: self.keys.difference(&before.keys).cloned().collect(),
            removed: before.keys.difference(&self.keys).cloned().collect(),
        }
    }

    /// Returns an estimate of the memory that the keys take, in bytes.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        self.keys.iter().map(|key| size_of::<IndexKey>() + key.key.len()).sum()
    }
}

/// The indexes of a node: its own, and those that applications have defined.
#[derive(Debug, Clone)]
pub struct Indexes {
    own: Arc<[Box<dyn Index>]>,
    defined: Arc<[Box<dyn Index>]>,
}

impl Default for Indexes {
    fn default() -> Self {
        Self::new(vec![Box::new(blob_refs::BlobRefs), Box::new(conflict_files::ConflictFiles)])
    }
}

impl Indexes {
    /// Returns a set of indexes, which must have different names.
    #[must_use]
    pub fn new(indexes: Vec<Box<dyn Index>>) -> Self {
        Self { own: indexes.into(), defined: Arc::new([]) }
    }

    /// Returns the set with these indexes of applications instead of the present ones.
    pub(crate) fn with_defined(&self, defined: Vec<impl Index + 'static>) -> Self {
        let defined = defined.into_iter().map(|index| Box::new(index) as Box<dyn Index>).collect();
        Self { own: Arc::clone(&self.own), defined }
    }

    fn own(&self) -> impl Iterator<Item = &dyn Index> {
        self.own.iter().map(|index| &**index)
    }

    fn iter(&self) -> impl Iterator<Item = &dyn Index> {
        self.own().chain(self.defined.iter().map(|index| &**index))
    }

    /// Returns the keys of a document. `json` is `None` for a deleted document, which has no keys.
    #[must_use]
    pub fn keys(&self, doc: &DocId, json: Option<&str>) -> DocumentKeys {
        self.keys_with(doc, json, Vec::new())
    }

    /// Works like [`Indexes::keys`] for a document whose conflicts name these blobs.
    pub(crate) fn keys_with(
        &self,
        doc: &DocId,
        json: Option<&str>,
        conflict_files: FileHashes,
    ) -> DocumentKeys {
        let mut all = DocumentKeys::default();
        let Some(json) = json else { return all };
        let document = IndexedDocument::new(doc, json, &conflict_files);
        for index in self.iter() {
            if index.collection().is_some_and(|collection| collection != doc.collection()) {
                continue;
            }
            let mut keys = Keys::default();
            index.add_keys(&document, &mut keys);
            if !keys.keys.is_empty() {
                let name: Arc<str> = index.name().into();
                all.truncated.extend(keys.is_truncated.then(|| Arc::clone(&name)));
                all.keys.extend(keys.keys.into_iter().map(|key| IndexKey { index: Arc::clone(&name), key }));
            }
        }
        DocumentKeys { conflict_files, ..all }
    }

    /// Builds the node's own indexes that the store does not have in their current version, and removes those that are not in
    /// this set. Continues where an earlier call was interrupted. Nothing may write documents before this returns.
    ///
    /// # Errors
    /// When the store fails.
    pub fn build(&self, store: &dyn Store) -> Result<(), StoreError> {
        while build::step(store, self, self.own(), StepSize::LARGE)? {}
        Ok(())
    }

    /// Prepares a store for writes with the keys of these indexes, and of no others.
    ///
    /// # Errors
    /// When the store fails.
    pub fn begin(&self, store: &dyn Store) -> Result<(), StoreError> {
        build::begin(store, self)
    }

    /// Does a small part of the work for all indexes. Returns `false` if nothing is left to do, or if the rest waits for
    /// space. The writer calls this between two commits.
    ///
    /// # Errors
    /// When the store fails.
    pub fn build_step(&self, store: &dyn Store) -> Result<bool, StoreError> {
        build::step(store, self, self.iter(), StepSize::SMALL)
    }

    /// Compares the rows in a store with the keys of its documents. For tests.
    ///
    /// # Errors
    /// The first difference, or why the store could not be read.
    pub fn check(&self, store: &dyn Store) -> Result<(), String> {
        build::check(store, self)
    }
}
