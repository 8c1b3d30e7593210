//! Purge markers in a commit: who signs and accepts them, and what the store learns before it gets one.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use super::batch::CommitDraft;
use super::{DocumentWriter, Source, WriteError, WriteRequest};
use crate::document::{DroppedWrite, MarkerKind, Marks, PurgeRule, Purged, chunk_sizes};
use crate::id::DocId;
use crate::index::blob_refs;
use crate::membership::MemberRights;
use crate::store::{Purge, Store, StoreError};

/// The note with the collections that have ever had a marker here, one on each line.
const NOTE: &str = "marked_collections";
/// The start of each signed text. Part of the format.
const STATEMENT_START: &[u8] = b"peat-mesh purge marker 1";

/// The keys of a node for purge markers.
pub trait MarkerAuthority: Debug + Send + Sync {
    /// Returns the signature, which must be the same on all nodes; `None` if this node may not purge.
    fn sign(&self, statement: &[u8]) -> Option<[u8; 64]>;
    /// Returns whether a marker that is new on this node counts.
    fn accepts(&self, source: &Source, statement: &[u8], signature: &[u8; 64]) -> bool;
    /// Returns whether a former secret of the formation has signed a marker.
    ///
    /// # Errors
    /// When the store fails.
    fn accepts_former(
        &self,
        _store: &dyn Store,
        _statement: &[u8],
        _signature: &[u8; 64],
    ) -> Result<bool, StoreError> {
        Ok(false)
    }
    /// Returns the rule that a test has taken out.
    fn omitted(&self) -> Option<PurgeRule> {
        None
    }
}

/// What the markers of one commit have done.
#[derive(Debug, Default)]
pub(super) struct Purges {
    pub(super) added: Vec<Purge>,
    pub(super) dropped: Vec<(DocId, DroppedWrite)>,
    /// Whether a document has lost a marker that a hub cannot verify.
    pub(super) has_given_up: bool,
}

impl Purges {
    pub(super) fn note(&mut self, doc: &DocId, purged: Purged, rights: &MemberRights) {
        self.dropped.extend(purged.dropped.into_iter().map(|write| (doc.clone(), write)));
        if let Some(kind) = purged.marker {
            let files = purged.files.iter().filter_map(|text| blob_refs::hash(text)).collect();
            let erases_files = match kind {
                MarkerKind::Soft => false,
                // A device that only writes does not learn what a cut keeps, and can have the only copy of its files.
                MarkerKind::Cut => rights.may_read_document(doc),
                MarkerKind::Erase => true,
            };
            self.added.push(Purge { doc: doc.clone(), kind, files, erases_files });
        }
    }

    /// Must succeed before the commit, so that no crash leaves a marker of which the next start does not know.
    pub(super) fn announce(&self, store: &dyn Store) -> Result<(), StoreError> {
        if self.added.is_empty() {
            return Ok(());
        }
        store.before_purges(&self.added)?;
        let mut marked = marked_collections(store)?;
        let known_count = marked.len();
        marked.extend(self.added.iter().map(|purge| purge.doc.collection().to_owned()));
        if marked.len() == known_count {
            return Ok(());
        }
        store.set_note(NOTE, &Vec::from_iter(marked).join("\n"))
    }
}

/// Returns the collections that have ever had a marker in a store.
///
/// # Errors
/// When the store fails.
pub fn marked_collections(store: &dyn Store) -> Result<BTreeSet<String>, StoreError> {
    Ok(store.note(NOTE)?.lines().map(str::to_owned).collect())
}

/// Returns whether chunks claim to be markers alone. The writer checks that each one is.
#[must_use]
pub fn are_markers(chunks: &[u8]) -> bool {
    let count = Marks::of(chunks).iter().count();
    count > 0 && chunk_sizes(chunks).iter().map(|(_, is_change)| *is_change).eq(vec![true; count])
}

/// Returns the markers of a stored document.
///
/// # Errors
/// When the store fails.
pub fn marks(store: &dyn Store, doc: &DocId) -> Result<Marks, StoreError> {
    Ok(store.chunks(doc)?.first().map(|snapshot| Marks::of(snapshot)).unwrap_or_default())
}

impl DocumentWriter {
    /// Sets the keys for purge markers. Without them, the writer makes and accepts none.
    #[must_use]
    pub(crate) fn with_marker_authority(self, authority: Arc<dyn MarkerAuthority>) -> Self {
        Self { authority: Some(authority), ..self }
    }
}

impl CommitDraft<'_> {
    pub(super) fn sign_marker(&self, doc: &DocId, named: &[u8]) -> Result<[u8; 64], WriteError> {
        if doc.is_setting() {
            return Err(refusal(doc, "a setting cannot be erased"));
        }
        let signature = self.authority.and_then(|authority| authority.sign(&statement(doc, named)));
        signature.ok_or_else(|| refusal(doc, "only a node with the secret of the formation can erase"))
    }

    pub(super) fn accepts_marker(
        &self,
        request: &WriteRequest,
        named: &[u8],
        signature: &[u8; 64],
    ) -> Result<bool, WriteError> {
        let Some(authority) = self.authority.filter(|_| !request.doc.is_setting()) else { return Ok(false) };
        let statement = statement(&request.doc, named);
        Ok(authority.accepts(&request.source, &statement, signature)
            || authority.accepts_former(self.store, &statement, signature)?)
    }
}

pub(super) fn refusal(doc: &DocId, reason: &str) -> WriteError {
    WriteError::Refused { doc: doc.clone(), reason: reason.to_owned(), chunks: None }
}

/// A node has one actor for all documents. Without the address, a marker would fit many of them.
pub(super) fn statement(doc: &DocId, named: &[u8]) -> Vec<u8> {
    [STATEMENT_START, blake3::hash(doc.as_str().as_bytes()).as_bytes(), named].concat()
}
