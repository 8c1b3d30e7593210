//! What one session knows about purge markers: whether they cross against a scope.

use std::collections::HashSet;

use bytes::Bytes;

use super::Session;
use super::pieces::HistoryPieces;
use crate::document::Marks;
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::IdHash;
use crate::limits;
use crate::write::are_markers;

#[derive(Debug, Default)]
pub(crate) struct SessionMarkers {
    /// Whether this node takes markers for documents that it only sends: as a hub from its leaf, or as a limited device.
    pub(crate) takes_back: bool,
    /// Whether this node is such a device, and so takes its kept parts with the markers.
    takes_kept: bool,
    pub(crate) pieces: HistoryPieces,
    /// The documents whose last offer got only markers as its answer.
    returned: HashSet<IdHash>,
}

impl SessionMarkers {
    /// Removes the offers that get markers for the first time. Usually, these remove all that the peer would send.
    pub(crate) fn postpone(&mut self, offers: &mut Vec<(DocId, Heads, bool)>, markers: &[(DocId, Bytes)]) {
        if self.returned.len() >= limits::SCOPE_ASKED_COUNT_MAX {
            self.returned.clear();
        }
        let docs = markers.iter().map(|(doc, _)| doc);
        let first: HashSet<&DocId> = docs.filter(|doc| self.returned.insert(IdHash::of(doc))).collect();
        offers.retain(|(doc, ..)| !first.contains(doc));
    }
}

impl Session {
    /// Frees what only a running reconciliation needs.
    pub(super) fn free_pieces(&mut self) {
        let markers = &mut self.markers;
        if self.reconciler.is_equal() && !(markers.pieces.is_empty() && markers.returned.is_empty()) {
            (markers.pieces, markers.returned) = Default::default();
        }
    }

    /// Must be called when both ends have agreed on the scope.
    pub(crate) fn agree_on_markers(&mut self, has_own_limits: bool) {
        let is_device = has_own_limits && !self.one_way.is_peer_limited;
        self.markers.takes_back = self.is_with_leaf() || is_device;
        self.markers.takes_kept = is_device;
    }

    /// Returns the received documents with markers, if the peer is a device that may not read them.
    pub(crate) fn marked_one_way(&self, documents: &[(DocId, Bytes)]) -> HashSet<DocId> {
        let is_one_way = |doc: &DocId| self.one_way.is_peer_limited && !self.scope.may_send(doc);
        let marked =
            documents.iter().filter(|(doc, chunks)| is_one_way(doc) && !Marks::of(chunks).is_empty());
        marked.map(|(doc, _)| doc.clone()).collect()
    }

    /// Removes the received documents that the scope excludes, unless they are markers that may cross against it.
    pub(crate) fn admit(&mut self, documents: &mut Vec<(DocId, Bytes)>) {
        let SessionMarkers { takes_back, takes_kept, .. } = self.markers;
        let may_return =
            |chunks: &[u8]| takes_back && are_markers(chunks) || takes_kept && !Marks::of(chunks).is_empty();
        self.scope.admit(documents, |chunks| may_return(chunks));
    }
}
