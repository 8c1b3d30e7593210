//! What a store keeps for indexes: rows in the order of their keys, and how far each index is built.
//!
//! The store does not compute keys. It gets them with each commit, see [`crate::index`].

use std::sync::Arc;

use crate::id::DocId;

/// A key of a document in one index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexKey {
    /// The name of the index.
    pub index: Arc<str>,
    /// The key. Keys are ordered by their bytes.
    pub key: Box<[u8]>,
}

/// The keys that a write adds and removes for its document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IndexChanges {
    /// Keys that the document has from now on and did not have before.
    pub added: Vec<IndexKey>,
    /// Keys that the document had before and no longer has.
    pub removed: Vec<IndexKey>,
}

impl IndexChanges {
    /// Returns whether the write leaves all indexes as they are.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// A row of an index: the key leads to the document.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexRow {
    /// The key.
    pub key: Box<[u8]>,
    /// The document that has the key.
    pub doc: DocId,
}

/// A range of rows in one index. Rows are ordered by key, and rows with equal keys by document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IndexRange {
    /// The first key of the range.
    pub key: Vec<u8>,
    /// Rows of the first key are skipped while their `collection/id` is less than this text.
    pub doc: String,
    /// The first key after the range; `None` for a range up to the end of the index.
    pub end: Option<Vec<u8>>,
    /// Rows of the key `end` still belong to the range while their `collection/id` is less than this text.
    pub end_doc: String,
}

impl IndexRange {
    /// Returns the range of all rows.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Returns the range of all documents that have this key.
    #[must_use]
    pub fn exact(key: &[u8]) -> Self {
        let end = [key, &[0]].concat();
        Self { key: key.to_vec(), end: Some(end), ..Self::default() }
    }

    /// Returns the range of all keys that begin with these bytes.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> Self {
        let mut end = prefix.to_vec();
        while end.pop_if(|last| *last == u8::MAX).is_some() {}
        let end = end.last_mut().map(|last| *last += 1).map(|()| end);
        Self { key: prefix.to_vec(), end, ..Self::default() }
    }

    /// Returns the rest of this range after a row: the next page.
    #[must_use]
    pub fn after(self, row: &IndexRow) -> Self {
        // No text lies between a text and the same text with a zero byte at its end.
        Self { key: row.key.to_vec(), doc: format!("{}\0", row.doc.as_str()), ..self }
    }

    /// Returns the rest of this range before a row: the next page of a backward read.
    #[must_use]
    pub fn before(self, row: &IndexRow) -> Self {
        Self { end: Some(row.key.to_vec()), end_doc: row.doc.as_str().to_owned(), ..self }
    }

    /// Returns the rest of this range after all documents of the row's collection that have the row's key.
    #[must_use]
    pub fn after_collection(self, row: &IndexRow) -> Self {
        // '0' is the character after '/'.
        Self { key: row.key.to_vec(), doc: format!("{}0", row.doc.keyspace()), ..self }
    }

    /// Returns whether the range cannot have rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| (end, &self.end_doc) <= (&self.key, &self.doc))
    }
}

/// How far the store has built an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexState {
    /// The name of the index.
    pub name: String,
    /// The version of the function that computed the keys.
    pub version: u32,
    /// What is done and what is left.
    pub progress: BuildProgress,
}

/// The steps in which an index is built, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildProgress {
    /// Rows of an earlier version are being deleted.
    Clearing,
    /// Documents are being indexed, ordered by collection and id. This one is the last that is done, and this many are done.
    Indexing(Option<DocId>, u64),
    /// The index has the keys of all documents.
    Complete,
}

/// Whether a store has room for a [`BuildStep`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuildAdmission {
    /// The step can be written.
    Granted,
    /// The store has done some work to make room. Compute the step again, because the rows of its index can have changed.
    Preparing,
    /// The store cannot make room right now. Ask again after a pause.
    Later,
    /// The index does not fit, and its rows must give their space back. [`Store::build_problem`] has the reason.
    ///
    /// [`Store::build_problem`]: super::Store::build_problem
    Denied,
}

/// One step of building an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildStep {
    /// The name of the index.
    pub name: String,
    /// The version and the progress after this step. `None` removes the index from [`Store::index_states`].
    ///
    /// [`Store::index_states`]: super::Store::index_states
    pub state: Option<(u32, BuildProgress)>,
    /// Rows to add.
    pub added: Vec<IndexRow>,
    /// Rows to remove.
    pub removed: Vec<IndexRow>,
}

impl BuildStep {
    /// Returns a step that changes no rows.
    #[must_use]
    pub fn new(name: &str, state: Option<(u32, BuildProgress)>) -> Self {
        Self { name: name.to_owned(), state, added: Vec::new(), removed: Vec::new() }
    }
}
