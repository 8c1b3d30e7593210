//! Write requests.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Map, Value};

use super::{Chunks, ParsedDocument, Provenance, WriteError};
use crate::access::Guard;
use crate::document::{
    self, Author, BlindWriter, DocumentError, IdempotencyKey, MarkerKind, MoveNote, ParseError, Patch,
    UnverifiedMarkers, parse_object_up_to,
};
use crate::heads::{Heads, Version};
use crate::id::{ConnId, DocId, NodeName, NodeTag};
use crate::latest::{Lifetime, RowExpiry, SharedRows};
use crate::limits::OVERSIZED_ELEMENTS_COUNT_MAX;
use crate::schema::SchemaGuard;
use crate::store::Origin;

/// What a write does to its document.
///
/// Matches that carry out a write, or estimate its cost, list all variants. With a `_`, a new variant would compile, and its
/// writes would be acknowledged without effect.
#[derive(Debug, Clone, PartialEq)]
pub enum WriteOp {
    /// Replace the content by this object.
    Put(Map<String, Value>),
    /// Replace the content by this JSON object, which is not parsed yet. For large documents, which
    /// [`DeferredWrites`](super::DeferredWrites) parse.
    PutText(Bytes),
    /// Replace the content by that of this document, which [`prepare_put`](super::prepare_put) has made. If the document is new
    /// here, it is stored as it is.
    PutPrepared(ParsedDocument),
    /// Hide a row if its deadline has passed, or show it if not. Corrects the dates of misdated writes first.
    Expire,
    /// Change some fields.
    Patch(Patch),
    /// Return to the content of an older version.
    Restore(Version),
    /// Delete the document.
    Delete,
    /// Replace the history by a marker. No rule is checked, and a condition also sees the version of a deleted document.
    Purge(MarkerKind),
    /// Merge Automerge chunks of a peer.
    Merge(Bytes),
    /// Merge Automerge chunks that [`prepare`](super::prepare) has parsed. If the document is new here, it is stored without
    /// another parse.
    MergeParsed {
        /// The chunks.
        chunks: Bytes,
        /// The parsed chunks.
        prepared: ParsedDocument,
    },
}

impl WriteOp {
    fn deletes(&self) -> bool {
        match self {
            Self::Delete => true,
            Self::Purge(kind) => *kind != MarkerKind::Cut,
            Self::Merge(chunks) => Lifetime::read(chunks).is_some_and(|row| row.is_deleted),
            Self::MergeParsed { prepared, .. } => prepared.json.is_none(),
            Self::Put(_)
            | Self::PutText(_)
            | Self::PutPrepared(_)
            | Self::Patch(_)
            | Self::Restore(_)
            | Self::Expire => false,
        }
    }

    /// Returns the Automerge chunks, if a peer sent them.
    pub(crate) fn chunks(&self) -> Option<&Bytes> {
        match self {
            Self::Merge(chunks) | Self::MergeParsed { chunks, .. } => Some(chunks),
            Self::Put(_)
            | Self::PutText(_)
            | Self::PutPrepared(_)
            | Self::Patch(_)
            | Self::Restore(_)
            | Self::Delete
            | Self::Purge(_)
            | Self::Expire => None,
        }
    }
}

/// The options of a put, patch, restore or delete. Other writes ignore all but `adopted`, `replaces`, `gives_up` and `is_one_way`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WriteOptions {
    /// Who writes; `None` for clients without a name.
    pub author: Option<Author>,
    /// Write only if the rule of the collection allows it.
    pub guard: Option<Guard>,
    /// Write only if that adds no violation of this schema.
    pub schema: Option<SchemaGuard>,
    /// Write only if the document has this state.
    pub condition: Option<Condition>,
    /// Apply a put, patch or delete to what the client has read, and keep later changes.
    pub base: Option<EditBase>,
    /// The names of the markers that the document had when the client read an [`EditBase::Json`].
    pub base_markers: Vec<String>,
    /// Whether the client reads every number as a 64-bit float. A number that comes back as the same float is then no change.
    pub has_rounded_numbers: bool,
    /// Write only if the document has no write with this key yet.
    pub key: Option<IdempotencyKey>,
    /// The deadline of a row.
    pub expiry: Option<RowExpiry>,
    /// Set for the merge of a row that an [adoption](crate::adoption) has made.
    pub adopted: Option<Provenance>,
    /// Whether a put may have up to [`OVERSIZED_ELEMENTS_COUNT_MAX`] elements.
    pub is_oversized: bool,
    /// Whether a put restores a backup. Like the restore of a version, it also undoes a move.
    pub is_restore: bool,
    /// Lets a merge or a delete take the place of the version with these heads, and of its history. With other heads, nothing changes.
    pub replaces: Option<Heads>,
    /// Lets a merge remove these markers instead, because a hub cannot verify them.
    pub gives_up: Option<Arc<UnverifiedMarkers>>,
    /// Set for a merge with markers, if they come from a device that may not read the document.
    pub is_one_way: bool,
    /// The marks of the conflicts that a put resolves.
    pub resolved: Vec<String>,
    /// Set if the write is one half of a move.
    pub moved: Option<MoveNote>,
    /// The devices for which a cut keeps their own values apart.
    pub blind_writers: Vec<BlindWriter>,
}

static NO_OPTIONS: WriteOptions = WriteOptions {
    author: None,
    guard: None,
    schema: None,
    condition: None,
    base: None,
    base_markers: Vec::new(),
    has_rounded_numbers: false,
    key: None,
    expiry: None,
    adopted: None,
    is_oversized: false,
    is_restore: false,
    replaces: None,
    gives_up: None,
    is_one_way: false,
    resolved: Vec::new(),
    moved: None,
    blind_writers: Vec::new(),
};

impl WriteOptions {
    /// Returns whether no option but the author is set, so that the change can be made without the writer's checks.
    pub(super) fn is_unconditional(&self) -> bool {
        matches!(
            self,
            Self {
                author: _,
                guard: None,
                schema: None,
                condition: None,
                base: None,
                base_markers: _,
                has_rounded_numbers: false,
                key: None,
                expiry: None,
                adopted: None,
                is_oversized: false,
                is_restore: _,
                replaces: None,
                gives_up: None,
                is_one_way: _,
                moved: None,
                blind_writers: _,
                resolved
            } if resolved.is_empty()
        )
    }
}

/// The document that a client has read before its edit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EditBase {
    /// A version that this node must have. One without changes makes a put concurrent with the whole history.
    Version(Version),
    /// The content, as JSON text.
    Json(Bytes),
}

/// A state of a document that a write requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The document does not exist.
    Absent,
    /// The document has no history: it does not exist, and was not deleted.
    New,
    /// The document exists.
    Exists,
    /// The document exists, and has one of these versions.
    Version(Vec<Version>),
}

impl Condition {
    /// Returns whether the condition holds for a document. `version` is `None` if the document does not exist.
    #[must_use]
    pub fn holds(&self, version: Option<&Version>, has_history: bool) -> bool {
        match (self, version) {
            (Self::Absent, version) => version.is_none(),
            (Self::New, _) => !has_history,
            (Self::Exists, version) => version.is_some(),
            (Self::Version(wanted), version) => version.is_some_and(|version| wanted.contains(version)),
        }
    }
}

/// The sender of a write request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A client of this node.
    Client,
    /// A peer that sent changes.
    Peer {
        /// The connection.
        conn: ConnId,
        /// The name of the peer.
        name: NodeName,
        /// Nodes that get the same changes from elsewhere.
        audience: Arc<[NodeTag]>,
        /// Whether the changes repair a difference that a reconciliation has found.
        repair: bool,
        /// The rows that the peer once had.
        met: Arc<SharedRows>,
        /// Whether the peer has the secret, and has checked the purge markers that it sends.
        is_authority: bool,
    },
}

impl Source {
    /// Returns the origin for the change index.
    #[must_use]
    pub fn origin(&self) -> Origin {
        match self {
            Source::Client => Origin::Local,
            Source::Peer { name, .. } => Origin::Peer(name.clone()),
        }
    }

    /// Returns whether a peer has sent the changes as they were written or have arrived, instead of reading them from its store. A
    /// repair with an audience has crossed a far connection, and was not requested.
    pub(crate) fn is_pushed(&self) -> bool {
        matches!(self, Source::Peer { repair, audience, .. } if !repair || !audience.is_empty())
    }
}

/// One write to one document.
#[derive(Debug, Clone, PartialEq)]
pub struct WriteRequest {
    /// The document.
    pub doc: DocId,
    /// The change.
    pub work: WriteOp,
    /// The sender of the request.
    pub source: Source,
    /// Boxed, because queues move requests by value, and most requests have no options.
    pub(crate) options: Option<Box<WriteOptions>>,
}

impl WriteRequest {
    /// Returns a request without options.
    #[must_use]
    pub fn new(doc: DocId, work: WriteOp, source: Source) -> Self {
        Self { doc, work, source, options: None }
    }

    /// Returns the request of a client of this node, without options.
    #[must_use]
    pub fn of_client(doc: DocId, work: WriteOp) -> Self {
        Self::new(doc, work, Source::Client)
    }

    /// Replaces all options.
    #[must_use]
    pub fn with(self, options: WriteOptions) -> Self {
        Self { options: (options != NO_OPTIONS).then(|| Box::new(options)), ..self }
    }

    /// Returns the options.
    #[must_use]
    pub fn options(&self) -> &WriteOptions {
        self.options.as_deref().unwrap_or(&NO_OPTIONS)
    }

    /// Returns whether the request has the whole new content, or changes of a peer or backup.
    pub(super) fn has_whole_document(&self) -> bool {
        match self.work {
            WriteOp::Patch(_) => false,
            WriteOp::Put(_)
            | WriteOp::PutText(_)
            | WriteOp::PutPrepared(_)
            | WriteOp::Restore(_)
            | WriteOp::Delete
            | WriteOp::Purge(_)
            | WriteOp::Expire
            | WriteOp::Merge(_)
            | WriteOp::MergeParsed { .. } => self.options().base.is_none(),
        }
    }

    /// Returns an estimate of the memory that the request takes until it is a change, in bytes.
    pub(super) fn work_bytes(&self) -> u64 {
        let base_bytes = match &self.options().base {
            // The base, the present content and the merged one.
            Some(EditBase::Json(text)) => 3 * document::text_work_bytes(text),
            Some(EditBase::Version(_)) | None => 0,
        };
        let own_bytes = match &self.work {
            WriteOp::PutText(text) => document::text_work_bytes(text),
            WriteOp::Merge(chunks) | WriteOp::MergeParsed { chunks, .. } => document::work_bytes(chunks),
            WriteOp::Put(_)
            | WriteOp::PutPrepared(_)
            | WriteOp::Patch(_)
            | WriteOp::Restore(_)
            | WriteOp::Delete
            | WriteOp::Purge(_)
            | WriteOp::Expire => 0,
        };
        base_bytes + own_bytes
    }

    /// Returns this request as a put of the parsed `text`.
    pub(super) fn parsed(&self, text: &[u8], elements_max: usize) -> Result<Self, ParseError> {
        let elements_max =
            if self.options().is_oversized { OVERSIZED_ELEMENTS_COUNT_MAX } else { elements_max };
        Ok(Self {
            doc: self.doc.clone(),
            work: WriteOp::Put(parse_object_up_to(text, elements_max)?),
            source: self.source.clone(),
            options: self.options.clone(),
        })
    }

    /// Returns whether a full disk has space for the write, see [`DocWrite::is_essential`](crate::store::DocWrite::is_essential). A
    /// change of a peer can delete a document, too, but only its merge shows this.
    #[must_use]
    pub fn is_essential(&self) -> bool {
        self.doc.is_setting() || self.work.deletes()
    }

    pub(super) fn refused(&self, error: &DocumentError) -> WriteError {
        if let DocumentError::UnknownVersion { version } = error {
            return WriteError::UnknownVersion { doc: self.doc.clone(), version: version.clone() };
        }
        let unverified =
            if let DocumentError::UnverifiedMarker(it) = error { Some(it.clone()) } else { None };
        let lacks_memory = matches!(error, DocumentError::Memory { .. });
        let contradicting = match error {
            DocumentError::Contradiction { author, .. } => Some(author.unwrap_or(NodeTag([0; 8]))),
            _ => None,
        };
        WriteError::Refused {
            doc: self.doc.clone(),
            reason: error.to_string(),
            chunks: self.work.chunks().map(|chunks| Chunks {
                contradicting,
                lacks_memory,
                unverified,
                ..Chunks::of(chunks)
            }),
        }
    }
}
