//! Collections of documents: reads, writes and lists, with any type that serde can convert.

mod adoption;
pub(crate) mod ahead;
mod allowed;
mod attachments;
pub(crate) mod backup;
mod complete;
mod conflicts;
#[cfg(feature = "http")]
mod create;
pub(crate) mod delivery;
pub(crate) mod erase;
mod indexes;
mod list;
mod lookup;
mod moves;
mod past;
mod prepared;
mod retention;
mod rows;
mod rules;
pub(crate) mod schema;
mod settings;
pub(crate) mod typed;
mod write;

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use peat_mesh_core::document::parse_object;
use peat_mesh_core::id::{NameError, check_collection};
use peat_mesh_core::latest::History;
use peat_mesh_core::limits::{DEFERRED_TEXT_BYTES_MIN, DOCUMENT_ELEMENTS_COUNT_MAX};
use peat_mesh_core::store::StoredDocument;
use peat_mesh_core::write::WriteOp;
use peat_mesh_core::{DocId, Version};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::adoption::Adoption;
pub use self::allowed::AllowedWrites;
pub use self::attachments::Attachment;
pub use self::complete::CollectionGap;
pub use self::conflicts::{ConflictKind, FieldConflict};
pub use self::indexes::IndexInfo;
pub use self::list::{Aggregate, Aggregated, Filter, List, Page};
pub(crate) use self::list::{PAGE_DOCUMENTS_DEFAULT, both, hide, parse_order};
pub use self::lookup::{DocumentDetails, ErasureTrace, LookedUp};
pub use self::moves::Move;
pub use self::past::HistoryEntry;
pub(crate) use self::rows::read_with_deadline;
pub use self::rules::Verdict;
pub use self::schema::{UnfitDocument, UnfitPage};
pub(crate) use self::settings::moment;
pub use self::write::{Batch, Patch, Receipt, Write};
use crate::error::{ReadError, WriteError};
use crate::node::Node;
use crate::node::reads::in_time;
use crate::status::Replicas;

/// An entry in the list of collections.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CollectionInfo {
    /// The name.
    pub name: String,
    /// Number of documents, or `None` if a rule can hide some of them from the caller.
    pub count: Option<u64>,
    /// Whether the collection keeps the history of its documents.
    pub history: History,
}

/// A named set of documents. `T` is the type of the documents: any type that serde converts to and from a JSON object.
///
/// # Examples
/// Write, patch, read and delete a document of a running [`Node`]:
///
/// ```
/// # use peat_mesh_runtime as peat_mesh;
/// use peat_mesh::Patch;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Debug, PartialEq, Serialize, Deserialize)]
/// struct Order {
///     item: String,
///     amount: u32,
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let node = peat_mesh::Node::builder("depot", peat_mesh::FormationSecret::generate())
/// #     .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([]).start().await?;
/// let orders = node.collection::<Order>("orders")?;
/// orders.put("17", &Order { item: "water".into(), amount: 2 }).await?;
/// orders.patch("17", Patch::merge(br#"{"amount": 3}"#)?).await?;
///
/// let order = orders.get("17").await?.ok_or("no order")?;
/// assert_eq!(*order, Order { item: "water".into(), amount: 3 });
///
/// orders.delete("17").await?;
/// assert!(orders.get("17").await?.is_none());
/// # node.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # NaN and infinity
/// JSON has no such numbers, so they are stored as `null`, which is also what filters and other clients see. When you read the
/// document, an `f32` or `f64` becomes NaN, even if you wrote an infinity, and an `Option` becomes `None`.
///
/// Serde doesn't reveal the types within flattened structs and within enums with `tag` or `untagged`, so the node has to try which
/// of their nulls are floats. That can fail if a document is large, or has more than eight different fields that are null. Use
/// `Option<f64>` in such types.
///
/// In a [merge patch](Patch::merge), `null` removes the field, and `json!` turns NaN into `null`. To keep the field, replace its
/// value with [`Patch::steps`].
pub struct Collection<T = Value> {
    pub(crate) node: Node,
    pub(crate) name: String,
    documents: PhantomData<fn() -> T>,
}

impl<T> Clone for Collection<T> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), name: self.name.clone(), documents: PhantomData }
    }
}

impl<T> fmt::Debug for Collection<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Collection").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Node {
    /// Returns a handle to a collection. The collection does not have to exist, because the first write
    /// creates it.
    ///
    /// # Errors
    /// Fails if the name is not valid.
    pub fn collection<T>(&self, name: &str) -> Result<Collection<T>, NameError> {
        Collection::new(self.clone(), name)
    }

    /// Prepares a batch of writes that are committed together. If one of them fails, none is committed.
    pub fn batch(&self, writes: impl IntoIterator<Item = Write>) -> Batch {
        Batch::new(self.clone(), writes.into_iter().collect())
    }
}

impl<T> Collection<T> {
    pub(crate) fn new(node: Node, name: &str) -> Result<Self, NameError> {
        check_collection(name)?;
        Ok(Self { node, name: name.to_owned(), documents: PhantomData })
    }

    /// Returns the name of the collection.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Creates or replaces a document, given as a JSON object in a string. The write is on disk when `.await`
    /// returns `Ok`.
    pub fn put_json(&self, id: &str, json: &[u8]) -> Write {
        if json.len() > DEFERRED_TEXT_BYTES_MIN {
            return self.put_text(id, Bytes::copy_from_slice(json));
        }
        let object = parse_object(json).map_err(WriteError::from);
        self.write(id, object.map(WriteOp::Put))
    }

    /// Does the same as [`put_json`](Self::put_json), without a copy of a large text.
    #[doc(hidden)]
    pub fn put_text(&self, id: &str, json: Bytes) -> Write {
        if json.len() <= DEFERRED_TEXT_BYTES_MIN {
            return self.put_json(id, &json);
        }
        // The thread that writes a large document also parses it.
        self.write(id, Ok(WriteOp::PutText(json)))
    }

    /// Does the same as [`put_json`](Self::put_json) for the copy of a document that merges may have made oversized.
    #[doc(hidden)]
    pub fn put_copy(&self, id: &str, json: &[u8]) -> Write {
        // Each element takes at least two bytes.
        if json.len() <= 2 * DOCUMENT_ELEMENTS_COUNT_MAX {
            return self.put_json(id, json);
        }
        self.write(id, Ok(WriteOp::PutText(Bytes::copy_from_slice(json)))).oversized()
    }

    /// Returns the JSON text of a document, as it is stored, or `None` if the document does not exist.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn get_json(&self, id: &str) -> Result<Option<Document<String>>, ReadError> {
        self.present(id, |stored| Ok(Document::text(stored))).await
    }

    /// Lists the JSON texts of documents, as they are stored, sorted by id.
    pub fn list_json(&self) -> List<String> {
        List::new(self.node.clone(), &self.name, |stored| Ok(Document::text(stored)))
    }

    /// Computes values such as `count,avg(doc.elevation_ft)` without returning documents. The available
    /// functions are `count`, `sum`, `avg`, `min` and `max`.
    pub fn aggregate(&self, functions: impl Into<String>) -> Aggregate {
        Aggregate::new(self.node.clone(), &self.name, functions.into())
    }

    /// Changes some fields of a document, which must exist. The write is on disk when `.await` returns `Ok`.
    pub fn patch(&self, id: &str, patch: Patch) -> Write {
        self.write(id, Ok(WriteOp::Patch(patch.0)))
    }

    /// Deletes a document. The write is on disk when `.await` returns `Ok`.
    pub fn delete(&self, id: &str) -> Write {
        self.write(id, Ok(WriteOp::Delete))
    }

    fn write(&self, id: &str, op: Result<WriteOp, WriteError>) -> Write {
        Write::new(self.node.clone(), DocId::new(&self.name, id).map_err(WriteError::from), op)
    }

    fn untyped(&self) -> Collection {
        Collection { node: self.node.clone(), name: self.name.clone(), documents: PhantomData }
    }

    /// Returns which nodes have the current version of a document, or `None` if the document never existed.
    ///
    /// This waits up to `timeout` for all connected peers to receive the version. A sleeping leaf connects to
    /// its hub for this call, unless `timeout` is zero.
    ///
    /// # Errors
    /// Fails if the store cannot be read, or the node stops.
    pub async fn replicas(&self, id: &str, timeout: Duration) -> Result<Option<Replicas>, ReadError> {
        self.find_replicas(id, timeout, true).await
    }

    /// Works like [`Collection::replicas`], but wakes a leaf only with `may_wake`.
    ///
    /// # Errors
    /// As [`Collection::replicas`].
    #[doc(hidden)]
    pub async fn find_replicas(
        &self,
        id: &str,
        timeout: Duration,
        may_wake: bool,
    ) -> Result<Option<Replicas>, ReadError> {
        let doc = self.address(id)?;
        let readable = self.node.readable(&self.name)?;
        self.node.check_part(&doc)?;
        // A rule also applies to deleted documents, and hides them.
        if readable.is_some() && !self.node.is_visible(&doc).await? {
            return Ok(None);
        }
        self.node.replicas(doc, timeout, may_wake).await
    }
}

impl<T: DeserializeOwned> Collection<T> {
    /// Returns a document, or `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the store cannot be read, or the document does not have the type `T`.
    pub async fn get(&self, id: &str) -> Result<Option<Document<T>>, ReadError> {
        self.present(id, Document::new).await
    }

    /// Lists documents, sorted by id.
    ///
    /// If a document does not have the type `T`, its page fails with [`ReadError::Type`], which names it. To get the other documents
    /// as well, use [`list_json`](Self::list_json) and convert each one with [`Document::typed`].
    pub fn list(&self) -> List<T> {
        List::new(self.node.clone(), &self.name, Document::new)
    }
}

impl<T: Serialize> Collection<T> {
    /// Creates or replaces a document. The write is on disk when `.await` returns `Ok`.
    ///
    /// Fields that are not in `value` are removed. Fields whose value has not changed are not written, so
    /// concurrent edits to them are kept.
    pub fn put(&self, id: &str, value: &T) -> Write {
        match serde_json::to_vec(value) {
            Ok(json) => self.put_json(id, &json),
            Err(error) => self.write(id, Err(WriteError::Type(error))),
        }
    }
}

/// A document that was read from a collection, together with its id and version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document<T = Value> {
    address: DocId,
    version: Version,
    value: T,
    expires_at: Option<SystemTime>,
}

impl<T: DeserializeOwned> Document<T> {
    fn new(stored: StoredDocument) -> Result<Self, ReadError> {
        let value = typed::convert(&stored.doc, &stored.json)?;
        Ok(Self { address: stored.doc.into_public(), version: stored.version, value, expires_at: None })
    }
}

impl Document<String> {
    /// Converts the JSON text to a type, as [`Collection::get`] does. Use this with [`Collection::list_json`] to handle a document
    /// of another type yourself, and with [`Changes::document`](crate::Changes::document).
    ///
    /// # Errors
    /// Fails if the document does not have the type `T`.
    pub fn typed<T: DeserializeOwned>(&self) -> Result<Document<T>, ReadError> {
        let value = typed::convert(&self.address, &self.value)?;
        Ok(Document {
            address: self.address.clone(),
            version: self.version.clone(),
            value,
            expires_at: self.expires_at,
        })
    }

    pub(crate) fn text(stored: StoredDocument) -> Self {
        Self {
            address: stored.doc.into_public(),
            version: stored.version,
            value: stored.json,
            expires_at: None,
        }
    }
}

impl<T> Document<T> {
    /// Returns the id within the collection.
    #[must_use]
    pub fn id(&self) -> &str {
        self.address.key()
    }

    /// Returns the document's version, which is the same on all nodes that have the same edits.
    #[must_use]
    pub fn version(&self) -> &Version {
        &self.version
    }

    /// Returns when the document expires, or `None` if it never does. Only [`Collection::get`],
    /// [`Collection::get_json`] and [`Collection::lookup`] read this.
    #[must_use]
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.expires_at
    }

    /// Returns the document's content, without its id and version.
    #[must_use]
    pub fn into_value(self) -> T {
        self.value
    }
}

impl<T> Deref for Document<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
