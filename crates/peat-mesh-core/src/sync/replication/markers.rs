//! What all sessions know about purge markers: the collections that have some, and the changes of peers that they have removed.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;

use crate::heads::{ChangeHash, Heads};
use crate::id::DocId;
use crate::index::fingerprints::{Fingerprints, IdHash};
use crate::limits;
use crate::read::split_cuts;
use crate::sync::session::Session;
use crate::write::are_markers;

/// Most obsolete heads that a node remembers. A peer sends the changes of a forgotten one again.
const OBSOLETE_COUNT_MAX: usize = 50_000;
/// Most lost changes of one merge that a node remembers besides the heads. A wait for an earlier one ends with its timeout.
const LOST_PER_MERGE_COUNT_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct KnownMarkers {
    collections: BTreeSet<String>,
    /// A marker names writes by their numbers, and peers name them by their hashes. Only a merge sees both.
    obsolete: HashSet<(IdHash, ChangeHash)>,
    /// The removed changes that no marker had seen. They get no acks, and a wait for their acks fails.
    lost: HashSet<(IdHash, ChangeHash)>,
    /// Whether `obsolete` has markers that this node does not take, so that it matters in each collection.
    has_declined: bool,
    /// For the heads in `obsolete` that are the kept part of a declined cut: the markers on which they build.
    under_declined: HashMap<(IdHash, ChangeHash), Vec<ChangeHash>>,
    /// The heads in `obsolete` that are declined markers of cuts. This node still needs them from a peer that has the secret.
    bare_cuts: HashSet<(IdHash, ChangeHash)>,
}

impl KnownMarkers {
    pub(crate) fn is_empty(&self) -> bool {
        self.collections.is_empty()
    }

    pub(crate) fn has(&self, collection: &str) -> bool {
        self.collections.contains(collection)
    }

    pub(crate) fn add(&mut self, collection: &str) {
        self.collections.insert(collection.to_owned());
    }

    pub(crate) fn add_stored(&mut self, collections: BTreeSet<String>) {
        self.collections.extend(collections);
    }

    /// Records the received `heads` that a merge has removed, and the changes that it has found `lost`.
    pub(crate) fn add_obsolete(&mut self, doc: &DocId, heads: &[ChangeHash], lost: &[ChangeHash]) {
        if self.obsolete.len().max(self.lost.len()) >= OBSOLETE_COUNT_MAX {
            self.forget_obsolete();
        }
        let (at, heads) = (IdHash::of(doc), &heads[..heads.len().min(limits::HEADS_COUNT_MAX)]);
        self.obsolete.extend(heads.iter().map(|head| (at, *head)));
        self.has_declined |= !heads.is_empty() && !self.has(doc.collection());
        let (earlier, newest) = lost.split_at(lost.len().saturating_sub(LOST_PER_MERGE_COUNT_MAX));
        let lost = earlier.iter().filter(|change| heads.contains(change)).chain(newest);
        self.lost.extend(lost.map(|change| (at, *change)));
    }

    /// Records the markers on which the heads of a declined cut build. Call [`Self::add_obsolete`] first.
    pub(crate) fn add_declined(&mut self, doc: &DocId, heads: &[ChangeHash], markers: &[ChangeHash]) {
        for head in heads.iter().take(limits::HEADS_COUNT_MAX).filter(|_| !markers.is_empty()) {
            self.under_declined.insert((IdHash::of(doc), *head), markers.to_vec());
        }
    }

    /// Returns whether a marker is known to have dropped a write with these heads.
    pub(crate) fn has_dropped(&self, doc: &DocId, heads: &Heads) -> bool {
        !self.lost.is_empty() && {
            let at = IdHash::of(doc);
            heads.as_slice().iter().any(|head| self.lost.contains(&(at, *head)))
        }
    }

    /// Removes the markers of cuts that a one-way device sends alone. They come with their content from the hub that has made them.
    pub(crate) fn decline_bare_cuts(
        &mut self,
        session: &Session,
        fingerprints: &Fingerprints,
        documents: &mut Vec<(DocId, Bytes)>,
    ) {
        documents.retain_mut(|(doc, chunks)| {
            let is_one_way = || session.scope.may_send(doc) != session.scope.may_receive(doc);
            if !are_markers(chunks) || !is_one_way() || fingerprints.state(doc).is_none() {
                return true;
            }
            let (cuts, others) = split_cuts(chunks.clone());
            self.add_obsolete(doc, cuts.as_slice(), &[]);
            let declined = cuts.as_slice().iter().take(limits::HEADS_COUNT_MAX);
            self.bare_cuts.extend(declined.map(|cut| (IdHash::of(doc), *cut)));
            *chunks = others;
            !chunks.is_empty()
        });
    }

    /// Must be called when markers leave the store.
    pub(crate) fn forget_obsolete(&mut self) {
        self.obsolete.clear();
        self.lost.clear();
        self.under_declined.clear();
        self.bare_cuts.clear();
    }

    /// Returns the heads that no marker is known to remove; `None` in a collection without markers.
    pub(crate) fn unpurged(&self, doc: &DocId, heads: &Heads) -> Option<Heads> {
        let at = (self.has_declined || self.has(doc.collection())).then(|| IdHash::of(doc))?;
        let others = heads.as_slice().iter().filter(|head| !self.obsolete.contains(&(at, **head)));
        Some(Heads::new(others.copied().collect()))
    }

    /// Works like [`Self::unpurged`], and puts the markers under a declined cut in its place. Otherwise, its device would seem to lack them.
    /// `is_limited`: the peer that has these heads is a device.
    pub(crate) fn to_look_up(&self, doc: &DocId, heads: &Heads, is_limited: bool) -> Option<Heads> {
        let (others, at) = (self.unpurged(doc, heads)?, IdHash::of(doc));
        let markers =
            heads.as_slice().iter().filter_map(|head| self.under_declined.get(&(at, *head))).flatten();
        let cuts =
            heads.as_slice().iter().filter(|head| !is_limited && self.bare_cuts.contains(&(at, **head)));
        Some(Heads::new(others.as_slice().iter().chain(markers).chain(cuts).copied().collect()))
    }

    /// Returns whether markers are known to remove all of these heads.
    pub(crate) fn removes(&self, doc: &DocId, heads: &Heads) -> bool {
        !self.obsolete.is_empty() && self.unpurged(doc, heads).is_some_and(|others| others.is_empty())
    }
}
