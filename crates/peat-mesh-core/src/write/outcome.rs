//! What has become of a write request.

use std::sync::Arc;

use bytes::Bytes;

use super::{PurgeOutcome, Source};
use crate::document::{MarkerKind, ParseError, UnverifiedMarkers};
use crate::heads::{Heads, Version};
use crate::id::{DocId, NodeTag};
use crate::limits::CONTENT_BYTES_MAX;
use crate::schema::SchemaViolation;
use crate::store::{Action, StoreError};

/// The result of a write request.
#[derive(Debug, Clone)]
pub struct WriteOutcome {
    /// The document.
    pub doc: DocId,
    /// The sender of the request.
    pub source: Source,
    /// The new state of the document, or why the write failed.
    pub result: Result<Committed, WriteError>,
}

impl WriteOutcome {
    /// Returns whether the write is valid, but the store has failed.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self.result, Err(WriteError::Store(_)))
    }

    /// Returns whether the write has changed the store.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        self.result.as_ref().is_ok_and(|written| written.seq.is_some())
    }

    pub(super) fn is_deferred(&self) -> bool {
        matches!(self.result, Err(WriteError::Deferred { .. }))
    }
}

/// The state of a document after a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The heads.
    pub heads: Heads,
    /// The sequence number of the change; `None` if the request changed nothing.
    pub seq: Option<u64>,
    /// Whether the document is live or deleted now.
    pub action: Action,
    /// Whether the document is live now, and was absent or deleted before.
    pub created: bool,
    /// The changes that are new on this node, as Automerge chunks. The whole document if they are many. Empty if there are none.
    pub new: Bytes,
    /// Whether changes were left out because their dependencies are missing on this node.
    pub missing: bool,
    /// How the request relates to the stored document.
    pub fate: WriteFate,
    /// When the document expires, or has expired, in milliseconds since 1970.
    pub deadline_ms: Option<u64>,
    /// When half the lifetime of this version has passed, or of the one before it, in milliseconds since 1970. `None` if neither expires.
    pub half_life_ms: Option<u64>,
    /// Whether the document had a field `moved_to` that the client did not send. Only its history tells whether a move wrote that
    /// field or an app did, and reading the history here would hold up other writes.
    pub may_have_moved: bool,
    /// What purge markers have done; `None` if nothing.
    pub purge: Option<Box<PurgeOutcome>>,
}

impl Committed {
    /// Returns the version that the client of the write gets.
    #[must_use]
    pub fn version(&self) -> Version {
        match &self.fate {
            WriteFate::Repeated(version) | WriteFate::Joined(version) => version.clone(),
            WriteFate::Applied | WriteFate::RowHeld(_) | WriteFate::RowReplaced | WriteFate::RowIgnored => {
                self.heads.version()
            }
        }
    }
}

/// How a request that has not failed relates to the stored document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteFate {
    /// The heads are the result of the request.
    Applied,
    /// An earlier request had the same idempotency key, and has made this version. The document can have changed since.
    Repeated(Version),
    /// The write has followed a moved list item, so the heads include changes of others. A repeat would get this version.
    Joined(Version),
    /// The request has brought this version of a row, and the stored row has all its writes. The node confirms this version.
    RowHeld(Version),
    /// The row of the request has taken the place of the stored one, although it lacks writes of that.
    RowReplaced,
    /// The request has brought a row with writes that the stored one still lacks: it has ended, or this node may not merge it.
    RowIgnored,
}

/// Why a write failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The document to delete does not exist.
    #[error("document {doc} does not exist")]
    NotFound {
        /// The document.
        doc: DocId,
    },
    /// The client has edited content that is erased.
    #[error("the edit could bring erased content of document {doc} back")]
    Erased {
        /// The document.
        doc: DocId,
    },
    /// The document does not have the state that the request requires.
    #[error("document {doc} {}", match current {
        Some(version) => format!("has version {version}"),
        None => "does not exist".to_owned(),
    })]
    Unexpected {
        /// The document.
        doc: DocId,
        /// Its version; `None` if it does not exist.
        current: Option<Version>,
    },
    /// The rule of the collection does not allow the write.
    #[error("the rule of the collection does not allow this write of document {doc}")]
    Forbidden {
        /// The document.
        doc: DocId,
    },
    /// The write would add violations of the collection's schema.
    #[error("document {doc} does not fit the schema of its collection")]
    Unfit {
        /// The document.
        doc: DocId,
        /// The first 100 new violations, sorted by path.
        violations: Vec<SchemaViolation>,
    },
    /// This node does not keep the collection.
    #[error("this node does not take the collection of document {doc}")]
    NotTaken {
        /// The document.
        doc: DocId,
    },
    /// The leaf that has sent the change has used up its share of this hub's store.
    #[error("document {doc} does not fit into the share of its leaf")]
    OverShare {
        /// The document.
        doc: DocId,
    },
    /// The rule that came with the document could not be written.
    #[error("the access rule of document {doc} could not be written")]
    Unruled {
        /// The document.
        doc: DocId,
    },
    /// The document must not exist, but exists. The client cannot read the document.
    #[error("the id of document {doc} is taken")]
    Taken {
        /// The document.
        doc: DocId,
    },
    /// This node does not have the version that the request names.
    #[error("this node does not have version {version} of document {doc}")]
    UnknownVersion {
        /// The document.
        doc: DocId,
        /// The version.
        version: Version,
    },
    /// The document has another write with the same idempotency key.
    #[error("the idempotency key was used for another write of document {doc}")]
    KeyReused {
        /// The document.
        doc: DocId,
    },
    /// Another request of the same group failed, so nothing of the group was written.
    #[error("not written, because request {failed} failed")]
    Group {
        /// The number of the request that failed, counted from 0.
        failed: usize,
    },
    /// The text is no JSON object.
    #[error("document {doc}: {error}")]
    Json {
        /// The document.
        doc: DocId,
        /// What is wrong with the text.
        error: ParseError,
    },
    /// The write takes long, and must be prepared outside of the writer. See [`DeferredWrites`](super::DeferredWrites).
    #[error("the write of document {doc} is deferred")]
    Deferred {
        /// The document.
        doc: DocId,
    },
    /// The document or the change was refused.
    #[error("document {doc}: {reason}")]
    Refused {
        /// The document.
        doc: DocId,
        /// The cause.
        reason: String,
        /// The digest of the refused chunks, if a peer sent them.
        chunks: Option<Chunks>,
    },
    /// The stored chunks of the document cannot be loaded.
    #[error("document {doc} is corrupt in the store of this node: {reason}")]
    Damaged {
        /// The document.
        doc: DocId,
        /// The cause.
        reason: String,
    },
    /// The store has failed, and nothing was written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A digest of received Automerge chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunks {
    /// The BLAKE3 hash of all chunks.
    pub hash: [u8; 32],
    /// The length of all chunks, in bytes.
    pub bytes: u64,
    /// The author of a change among them that has the number of a known one. Zeros if the change names no node.
    pub contradicting: Option<NodeTag>,
    /// Whether this node has too little memory for them, which is not the fault of the peer.
    pub lacks_memory: bool,
    /// The purge markers among them that no known secret has signed. An honest peer can have one of a forgotten secret.
    pub unverified: Option<Arc<UnverifiedMarkers>>,
}

impl Chunks {
    /// Returns the digest of these chunks.
    #[must_use]
    pub fn of(chunks: &[u8]) -> Self {
        Self {
            hash: *blake3::hash(chunks).as_bytes(),
            bytes: chunks.len() as u64,
            contradicting: None,
            lacks_memory: false,
            unverified: None,
        }
    }
}

/// The JSON of a document at one moment, for live queries. Kept in memory only.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum JsonSnapshot {
    /// The document does not exist.
    #[default]
    Absent,
    /// The document is small.
    Json(Arc<str>),
    /// The document has more than [`CONTENT_BYTES_MAX`] bytes. The store has this version.
    Large(Version),
}

impl JsonSnapshot {
    pub(super) fn new(json: Option<&str>, heads: &Heads) -> Self {
        match json {
            None => Self::Absent,
            Some(json) if json.len() <= CONTENT_BYTES_MAX => Self::Json(json.into()),
            Some(_) => Self::Large(heads.version()),
        }
    }
}

/// The content of a document before and after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentChange {
    /// The content before.
    pub before: JsonSnapshot,
    /// The content after.
    pub after: JsonSnapshot,
    /// The version before; `None` if the document is new here, or the version is unknown.
    pub previous: Option<Version>,
    /// Whether the document has lost changes that contradict a chosen history.
    pub is_repair: bool,
    /// The strongest of the markers that the change has added.
    pub marker: Option<MarkerKind>,
    /// When the content after the change expires, in milliseconds since 1970; `None` if it stays.
    pub deadline_ms: Option<u64>,
}
