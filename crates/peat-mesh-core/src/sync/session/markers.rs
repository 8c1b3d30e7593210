//! What one session knows about purge markers: what an older peer does not get, and whether markers cross against a scope.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use bytes::Bytes;

use super::Session;
use super::pieces::HistoryPieces;
use crate::document::Marks;
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::IdHash;
use crate::limits;
use crate::membership::Capabilities;
use crate::scope::Scope;
use crate::write::are_markers;

#[derive(Debug, Default)]
pub(crate) struct SessionMarkers {
    /// `None` if the peer applies markers.
    pub(crate) older: Option<Box<OlderPeer>>,
    /// The collections that the peer takes, and gets only after its upgrade.
    pub(crate) withheld: Arc<[String]>,
    /// Whether this node takes markers for documents that it only sends: as a hub from its leaf, or as a limited device.
    pub(crate) takes_back: bool,
    /// Whether this node is such a device, and so takes its kept parts with the markers.
    takes_kept: bool,
    pub(crate) pieces: HistoryPieces,
    /// The documents whose last offer got only markers as its answer.
    returned: HashSet<IdHash>,
}

/// A peer that would keep purged writes, and merge them into a reused id.
#[derive(Debug)]
pub(crate) struct OlderPeer {
    /// The scope that it would get without markers.
    pub(crate) allowed: Scope,
    /// `None` if that scope sends no collection with a marker.
    pub(crate) narrowed: Option<NarrowedScope>,
}

/// The scope for an older peer, and the collections that it leaves out.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NarrowedScope {
    pub(crate) scope: Scope,
    pub(crate) left_out: BTreeSet<String>,
}

impl SessionMarkers {
    pub(crate) fn withholds(&self, collection: &str) -> bool {
        self.withheld.iter().any(|name| name == collection)
    }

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
    pub(crate) fn knows_markers(&self) -> bool {
        self.capabilities.has(Capabilities::PURGE)
    }

    /// Frees what only a running reconciliation needs.
    pub(super) fn free_pieces(&mut self) {
        let markers = &mut self.markers;
        if self.reconciler.is_equal() && !(markers.pieces.is_empty() && markers.returned.is_empty()) {
            (markers.pieces, markers.returned) = Default::default();
        }
    }

    /// Must be called with the scope of the peer.
    pub(crate) fn agree_on_markers(&mut self, theirs: &Scope, has_own_limits: bool) {
        let narrowed = self.markers.older.iter().flat_map(|older| &older.narrowed);
        let left_out = narrowed.flat_map(|narrowed| &narrowed.left_out);
        self.markers.withheld = left_out.filter(|name| theirs.receive.has_part(name)).cloned().collect();
        let is_device = has_own_limits && !self.one_way.is_peer_limited;
        self.markers.takes_back = self.knows_markers() && (self.is_with_leaf() || is_device);
        self.markers.takes_kept = is_device && self.capabilities.has(Capabilities::KEPT);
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
