//! Errors of the public API. Each variant is something that the caller can react to.

use peat_mesh_core::access::{Denial, RuleError};
use peat_mesh_core::document::{ParseError, PatchError};
use peat_mesh_core::id::NameError;
use peat_mesh_core::query::definition::DefinitionError;
use peat_mesh_core::query::{ExpressionError, QueryError};
use peat_mesh_core::schema::SchemaViolation;
use peat_mesh_core::store::StoreError;
use peat_mesh_core::{DocId, NodeName, Version, write};
use peat_mesh_schema::SchemaError;

use crate::blobs::api::BlobError;
use crate::collection::Receipt;
use crate::collection::ahead::AheadError;
use crate::runtime::StartError;
use crate::status::SyncStatus;

/// Any error of this crate.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The node could not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A write failed.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// A move failed.
    #[error(transparent)]
    Move(#[from] MoveError),
    /// Waiting for the node to be in sync failed.
    #[error(transparent)]
    Sync(#[from] SyncError),
    /// A peer could not be forgotten.
    #[error(transparent)]
    Forget(#[from] crate::node::ForgetError),
    /// The documents by which a leaf is ahead could not be backed up or dropped.
    #[error(transparent)]
    Ahead(#[from] AheadError),
    /// A request for a blob failed.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The HTTP server could not start.
    #[cfg(feature = "http")]
    #[error(transparent)]
    Http(#[from] HttpError),
}

/// Why the HTTP server could not start.
#[cfg(feature = "http")]
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The TCP port cannot be bound.
    #[error(
        "cannot bind TCP port {port} of {address} for the HTTP API: {cause}. Is another node running here? Set \
         PEAT_BROKER_PORT to a free port",
        port = address.port(),
        address = address.ip()
    )]
    Bind {
        /// The address that cannot be bound.
        address: std::net::SocketAddr,
        /// The error of the operating system.
        #[source]
        cause: std::io::Error,
    },
    /// The certificate cannot be used.
    #[error("cannot serve HTTPS: {0}")]
    Certificate(String),
    /// The folder that contains the app's files cannot be read.
    #[error("cannot serve the files in {}: {cause}", folder.display())]
    Files {
        /// The folder.
        folder: std::path::PathBuf,
        /// The error of the operating system.
        #[source]
        cause: std::io::Error,
    },
}

/// Why documents could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The name of the collection or the id of the document is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The document does not have the type that the program expects.
    #[error("document {doc} does not have the expected type: {error}")]
    Type {
        /// The document.
        doc: DocId,
        /// How the document differs from the type.
        #[source]
        error: serde_json::Error,
    },
    /// A filter, an order or another expression is not valid.
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    /// The query was too slow, or its starting position belongs to a different sort order.
    #[error(transparent)]
    Query(QueryError),
    /// This node does not have all changes of a version. Another node may have them.
    #[error("this node does not have version {version} of document {doc}")]
    UnknownVersion {
        /// The document.
        doc: DocId,
        /// The version.
        version: Version,
    },
    /// The caller is not allowed to read this.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The caller can follow this collection only with a live query. A rule can hide documents from the
    /// caller, and a stream of all changes would reveal their ids.
    #[error("collection {0:?} has a rule, so its changes are only available as a live query")]
    OnlyLive(String),
    /// The stored document is corrupt.
    #[error("document {doc} is corrupt in this node's store: {reason}")]
    Corrupt {
        /// The document.
        doc: DocId,
        /// A human-readable description of the cause.
        reason: String,
    },
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The node has stopped, or is about to.
    #[error("this node is shutting down")]
    Stopped,
    /// Other large reads have occupied the available memory for a minute. Try again later.
    #[error("too many large reads at the moment; try again later")]
    Busy,
}

impl From<QueryError> for ReadError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Store(error) => Self::Store(error),
            error => Self::Query(error),
        }
    }
}

/// Why a document was not written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The name of the collection or the id of the document is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The string is not a JSON object.
    #[error(transparent)]
    Json(#[from] ParseError),
    /// The value cannot be converted to JSON.
    #[error("the value cannot be converted to JSON: {0}")]
    Type(#[source] serde_json::Error),
    /// The patch is not valid.
    #[error(transparent)]
    Patch(PatchError),
    /// The definition of an index is not valid.
    #[error(transparent)]
    Index(#[from] DefinitionError),
    /// This collection stores settings, which you can change only through the functions for each kind of
    /// setting.
    #[error("{0} is in a collection of this node's settings, which cannot be written directly")]
    ReadOnly(DocId),
    /// The caller is not allowed to write this.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The rule of the collection does not allow this write.
    #[error("the rule of the collection does not allow this write of document {0}")]
    Forbidden(DocId),
    /// The write requires a new document, but the id belongs to a document that the caller cannot read.
    #[error("the id of document {0} is taken")]
    Taken(DocId),
    /// A different write to this document has already used the same idempotency key.
    #[error("the idempotency key was used for another write of document {0}; use a new key")]
    KeyReused(DocId),
    /// The collection has, or once had, documents with the other history setting.
    #[error(
        "collection {0:?} is already in use with another history setting, which cannot be changed; use a new name"
    )]
    OtherHistory(String),
    /// The edit is based on content that could bring erased data back.
    #[error("the edit could bring erased content of document {0} back; discard your copy, and edit again")]
    Erased(DocId),
    /// A concurrent erasure dropped this write before enough nodes had it. This node has now received the
    /// erasure, so a retry will work.
    #[error(
        "this write was dropped by a concurrent erasure of document {0}; write again if it still applies"
    )]
    Dropped(DocId),
    /// Nothing was erased, because this node may not have the current content, and would have imposed an
    /// older version on all nodes.
    #[error(
        "this node may have an old version of the documents in {collection:?}, because {reason}; wait, use \
         another node, or use force"
    )]
    Behind {
        /// The collection.
        collection: String,
        /// A human-readable description of the cause.
        reason: String,
    },
    /// This node does not have the formation secret, which it needs to sign an erasure.
    #[error("this node has an invitation; use a node with the secret to erase, or to set a retention")]
    NoSecret,
    /// Only collections with history can have a retention policy.
    #[error("collection {0:?} keeps no history, so it has no retention; set a ttl instead")]
    NoRetention(String),
    /// Only documents without history can expire.
    #[error(
        "collection {0:?} keeps history, so its documents cannot expire; use a new collection with \"history\":\"latest\""
    )]
    CannotExpire(String),
    /// No write fails with this error, because a node without a clock corrects the dates of its writes once
    /// it learns the time.
    #[error(
        "the clock of this node is not set, and no peer has sent the time yet; in a collection without \
         history, deletes and deadlines need the time"
    )]
    NoClock,
    /// The rule is not valid.
    #[error(transparent)]
    Rule(#[from] RuleError),
    /// The schema is not valid.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// The write would add violations of the collection's schema.
    #[error("document {doc} does not fit the schema of its collection: {}", listed(violations))]
    Unfit {
        /// The document.
        doc: DocId,
        /// The first 100 new violations, sorted by path.
        violations: Vec<SchemaViolation>,
    },
    /// The document does not meet the write's condition.
    #[error("document {doc} {}", match current {
        Some(version) => format!("has version {version}"),
        None => "does not exist".to_owned(),
    })]
    Unexpected {
        /// The document.
        doc: DocId,
        /// Its version on this node, or `None` if it does not exist.
        current: Option<Version>,
    },
    /// This node does not have all changes of a version. Another node may have them.
    #[error("this node does not have version {version} of document {doc}")]
    UnknownVersion {
        /// The document.
        doc: DocId,
        /// The version.
        version: Version,
    },
    /// Nothing was written, because another write of the same batch failed.
    #[error("not written, because write {failed} of the batch failed")]
    Canceled {
        /// The index of the failed write in the batch, counted from 0.
        failed: usize,
    },
    /// There is no such document to delete or to patch.
    #[error("document {0} does not exist")]
    NotFound(DocId),
    /// The document is valid JSON, but cannot be stored. It is too large, for example.
    #[error("document {doc}: {reason}")]
    Refused {
        /// The document.
        doc: DocId,
        /// A human-readable description of the cause.
        reason: String,
    },
    /// The stored document is corrupt.
    #[error("document {doc} is corrupt in this node's store: {reason}")]
    Corrupt {
        /// The document.
        doc: DocId,
        /// A human-readable description of the cause.
        reason: String,
    },
    /// The store failed. Nothing was written.
    #[error(transparent)]
    Store(StoreError),
    /// Too few nodes confirmed the write before the timeout. The write is on this node's disk, and will reach
    /// the other nodes later.
    #[error("{} of {required} nodes have the write on disk in time; the write stays", receipt.replicas.len())]
    Unreplicated {
        /// What was written, and the nodes that have it.
        receipt: Receipt,
        /// The number of nodes that the caller required.
        required: usize,
    },
    /// The write asked for more replicas than a leaf can confirm, because a leaf knows only about its own
    /// copy and its hub's. Nothing was written.
    #[error(
        "this node is a leaf, so only the node itself and its hub can confirm a write; wait for 2 nodes, not {required}"
    )]
    BeyondHub {
        /// The number of nodes that the caller required.
        required: usize,
    },
    /// The node has stopped, or is about to.
    #[error("this node is shutting down")]
    Stopped,
}

/// Why a document was not moved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MoveError {
    /// Another document already has the new id.
    #[error(
        "document {0} already exists, and the document that you are moving did not come from there; choose another id"
    )]
    Exists(DocId),
    /// The document already has a `moved_to` field.
    #[error("document {0} has already moved; move the document named in its field moved_to instead")]
    Moved(DocId),
    /// The collection keeps no history, which a move needs in order to detect later edits to the old id.
    #[error(
        "collection {0:?} keeps no history, so late work would be lost; write the new document, and delete the old one"
    )]
    NoHistory(String),
    /// On every attempt, another writer changed one of the two documents.
    #[error("document {0} or its new id is changing too often at the moment; try again")]
    Busy(DocId),
    /// One of the documents cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// One of the two writes has failed. Nothing was written, unless the error says so.
    #[error(transparent)]
    Write(#[from] WriteError),
}

fn listed(violations: &[SchemaViolation]) -> String {
    const LISTED_COUNT_MAX: usize = 5;
    let mut texts: Vec<_> = violations.iter().take(LISTED_COUNT_MAX).map(ToString::to_string).collect();
    texts.extend((violations.len() > LISTED_COUNT_MAX).then(|| "and more".to_owned()));
    texts.join("; ")
}

/// Lists up to `count_max` names for a message, and counts the others.
pub(crate) fn first_names<'a>(nodes: impl IntoIterator<Item = &'a NodeName>, count_max: usize) -> String {
    let mut nodes = nodes.into_iter().map(NodeName::as_str);
    let names = Vec::from_iter(nodes.by_ref().take(count_max)).join(", ");
    match nodes.count() {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

impl From<write::WriteError> for WriteError {
    fn from(error: write::WriteError) -> Self {
        match error {
            write::WriteError::NotFound { doc } => Self::NotFound(doc.into_public()),
            write::WriteError::Erased { doc } => Self::Erased(doc),
            write::WriteError::Json { error, .. } => Self::Json(error),
            write::WriteError::Refused { doc, reason, .. } => {
                Self::Refused { doc: doc.into_public(), reason }
            }
            write::WriteError::Damaged { doc, reason } => Self::Corrupt { doc: doc.into_public(), reason },
            write::WriteError::Store(error) => Self::Store(error),
            write::WriteError::Unexpected { doc, current } => {
                Self::Unexpected { doc: doc.into_public(), current }
            }
            write::WriteError::UnknownVersion { doc, version } => {
                Self::UnknownVersion { doc: doc.into_public(), version }
            }
            write::WriteError::Forbidden { doc } => Self::Forbidden(doc.into_public()),
            write::WriteError::Unfit { doc, violations } => {
                Self::Unfit { doc: doc.into_public(), violations }
            }
            write::WriteError::Taken { doc } => Self::Taken(doc.into_public()),
            write::WriteError::KeyReused { doc } => Self::KeyReused(doc.into_public()),
            write::WriteError::NotTaken { doc } => {
                Self::Denied(Denial::NotTaken { collection: doc.collection().to_owned() })
            }
            write::WriteError::Group { failed } => Self::Canceled { failed },
            other => Self::Store(StoreError::Corrupt { reason: other.to_string() }),
        }
    }
}

/// Why a node is not known to be in sync.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SyncError {
    /// The node did not get in sync in time. A connected peer is not in sync, none of the expected peers is
    /// connected, or a leaf's blobs are still pending.
    ///
    /// See [`PeerStatus::lag`](crate::PeerStatus::lag) for the reason.
    #[error("not in sync with the peers in time")]
    Late(SyncStatus),
    /// The node has stopped, or is about to.
    #[error("this node is shutting down")]
    Stopped,
}
