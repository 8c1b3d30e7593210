//! The collections that a node keeps, and what the engine and the writer tell each other to evict the other ones.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::heads::Heads;
use crate::id::{DocId, EndpointId, NameError, NodeName, check_collection};
use crate::limits;
use crate::scope::Collections;
use crate::withdrawn::LeavingDocument;

/// Most collections in a list. A scope has room for as many that are being evicted.
pub(crate) const COLLECTIONS_COUNT_MAX: usize = limits::SCOPE_COLLECTIONS_COUNT_MAX / 2;

/// The collections that a node stores. The string form is a comma-separated list of names, or `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Take(pub(crate) Collections);

/// Why a list of collections is not valid.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum TakeError {
    /// A name is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The list is too long.
    #[error("a node can take all collections, or a list of at most {COLLECTIONS_COUNT_MAX}")]
    TooMany,
}

impl Take {
    /// All collections, including future ones.
    pub const ALL: Self = Self(Collections::All);

    /// Returns a list of collections. Each node also keeps the settings of the mesh.
    ///
    /// # Errors
    /// Fails if a name is not valid, or there are more than 128.
    pub fn only(names: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, TakeError> {
        let names: BTreeSet<String> = names.into_iter().map(Into::into).collect();
        names.iter().try_for_each(|name| check_collection(name))?;
        if names.len() > COLLECTIONS_COUNT_MAX {
            Err(TakeError::TooMany)
        } else {
            Ok(Self(Collections::Only(names)))
        }
    }

    /// Returns the names in their order, or `None` for all collections.
    #[must_use]
    pub fn names(&self) -> Option<Vec<String>> {
        self.0.names().map(|names| names.into_iter().map(str::to_owned).collect())
    }

    /// Returns whether the node keeps a collection.
    #[must_use]
    pub fn has(&self, collection: &str) -> bool {
        self.0.has_collection(collection)
    }
}

impl Default for Take {
    fn default() -> Self {
        Self::ALL
    }
}

impl FromStr for Take {
    type Err = TakeError;

    fn from_str(text: &str) -> Result<Self, TakeError> {
        match text.trim() {
            "*" => Ok(Self::ALL),
            names => Self::only(names.split(',').map(str::trim).filter(|name| !name.is_empty())),
        }
    }
}

impl fmt::Display for Take {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A collection that a node is not set to store, but has not evicted yet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Eviction {
    /// The name of the collection.
    pub collection: String,
    /// Documents that are still on this node, including deleted ones.
    pub documents: u64,
    /// Documents that no peer has confirmed yet.
    pub unconfirmed: u64,
    /// A human-readable description of what the eviction is waiting for.
    pub reason: String,
}

/// A list that the writer obeys already.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TakeOrder {
    /// The list.
    pub take: Take,
    /// Counts the lists of this process. What peers have confirmed for an earlier one is void.
    pub(crate) number: u64,
    /// Whether other collections are removed although no peer may have them.
    pub is_forced: bool,
    /// The collections of large writes that were accepted before, and are not committed yet.
    pub(crate) unwritten: BTreeSet<String>,
}

/// A step of an eviction, for `DocumentWriter::evict`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvictStep {
    /// The number of the [`TakeOrder`].
    pub(crate) number: u64,
    /// The name of the collection in the store.
    pub keyspace: String,
    /// What to do.
    pub work: EvictWork,
}

/// The kinds of steps, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvictWork {
    /// Read the heads of the next documents after this one.
    List(Option<DocId>),
    /// Make sure that one of these peers has each blob that the documents reference. The caller does this, not the writer.
    Blobs(Vec<(NodeName, EndpointId)>),
    /// Remove some documents.
    Remove,
    /// Remove these [withdrawn](crate::withdrawn) documents, and let the next compaction remove their files and their bytes.
    Withdraw {
        /// The number of their page.
        page: u64,
        /// Whether no hub was asked.
        is_forced: bool,
        /// The documents.
        documents: Vec<LeavingDocument>,
    },
}

/// The documents that a step has listed or removed, or why it failed. An empty list ends this kind of steps.
pub type EvictResult = Result<Vec<(DocId, Heads)>, String>;
