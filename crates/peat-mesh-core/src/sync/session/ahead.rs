//! What a leaf has beyond its hub, and cannot send.
//!
//! Hub and leaf reconcile a document that the leaf may only read like any other one. Where the leaf would send changes, it records
//! the hub's version here instead, and compares that in the place of its own. So the fingerprints become equal exactly when the leaf
//! has all that the hub has. An entry ends with any news of its document, so a wrong one costs a further reconciliation.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use super::Session;
use super::role::SessionRole;
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::{Fingerprints, HeadsHash, ScopedFingerprints, Section, Summary};
use crate::latest::{Lifetime, heads_of};
use crate::read::{HubVersion, ReadRequest, Surplus, SurplusFate};
use crate::store::Action;
use crate::wire::{ChangesFrame, SectionReceipt, Want, WantStage};
use crate::write::Committed;

/// The differences that a leaf keeps.
#[derive(Debug, Default)]
pub(crate) struct KeptVersions {
    own: Fingerprints,
    of_hub: Fingerprints,
    /// The documents that are *ahead*: clients see a difference. A tombstone that the hub lacks is none.
    documents: Arc<BTreeSet<DocId>>,
    /// The versions of these.
    versions: Fingerprints,
    /// The versions that an admin has told this leaf to drop.
    dropped: Fingerprints,
    /// The hub's rows whose merge has not ended yet.
    merging: HashMap<DocId, Bytes>,
    /// Whether an entry has ended since the last call of [`Self::take_ended`].
    has_ended: bool,
}

impl KeptVersions {
    pub(crate) fn documents(&self) -> &Arc<BTreeSet<DocId>> {
        &self.documents
    }

    pub(crate) fn summary(&self) -> Summary {
        self.versions.summary()
    }

    /// Returns the documents with the versions of the hub.
    pub(crate) fn apply<'a>(&'a self, documents: ScopedFingerprints<'a>) -> ScopedFingerprints<'a> {
        documents.without(&self.own).with_mirror(Some(&self.of_hub))
    }

    /// Returns the receipt of a section with the versions of the hub, which has never had a state with those of the leaf. `None` if
    /// too many differ.
    pub(crate) fn receipt(&self, fingerprints: &Fingerprints, section: &Section) -> Option<SectionReceipt> {
        let (state, replaced) = fingerprints.section_state_with(section, &self.own, &self.of_hub)?;
        (replaced.len() <= SectionReceipt::TAGS_COUNT_MAX).then(|| SectionReceipt {
            replaced: replaced.into_iter().map(SectionReceipt::tag).collect(),
            ..SectionReceipt::new(section.clone(), state)
        })
    }

    /// Returns whether an entry has ended since the last call.
    pub(crate) fn take_ended(&mut self) -> bool {
        std::mem::take(&mut self.has_ended)
    }

    pub(crate) fn keep(&mut self, Surplus { doc, heads, .. }: &Surplus, of_hub: &Heads, is_ahead: bool) {
        self.forget(doc);
        for (states, heads) in [(&mut self.own, heads), (&mut self.of_hub, of_hub)] {
            if !heads.is_empty() {
                states.set(doc, heads);
            }
        }
        if is_ahead {
            self.versions.set(doc, heads);
            Arc::make_mut(&mut self.documents).insert(doc.clone());
        }
    }

    /// Ends the entry of a document. Returns whether there was one.
    fn forget(&mut self, doc: &DocId) -> bool {
        let is_kept = self.own.state(doc).or(self.of_hub.state(doc)).is_some();
        if is_kept {
            self.has_ended = true;
            for states in [&mut self.own, &mut self.of_hub, &mut self.versions] {
                states.remove(doc);
            }
            Arc::make_mut(&mut self.documents).remove(doc);
        }
        is_kept
    }

    /// Lets the next reconciliation find the documents that are ahead again, and drop them. Returns `false` if the order is for others,
    /// or is known.
    pub(crate) fn drop_all(&mut self, order: Summary) -> bool {
        let is_new = order == self.summary() && order != self.dropped.summary();
        if is_new {
            *self = Self { dropped: std::mem::take(&mut self.versions), has_ended: true, ..Self::default() };
        }
        is_new
    }

    fn is_dropped(&self, doc: &DocId, state: Option<HeadsHash>) -> bool {
        state.is_some() && self.dropped.state(doc) == state
    }
}

impl Session {
    /// Returns whether one end is a leaf, which takes the hub's version of what it may only read.
    pub(crate) fn lets_hub_decide(&self) -> bool {
        self.role != SessionRole::Peers
    }

    /// Returns whether this node is a leaf, and may only read a document.
    pub(crate) fn follows(&self, doc: &DocId) -> bool {
        self.ahead.is_some() && self.scope.may_receive(doc) && (doc.is_setting() || !self.scope.may_send(doc))
    }

    /// Keeps the peer from asking back for a document that this node cannot send. A leaf needs that request for the heads of its hub.
    pub(crate) fn limit(&self, want: &mut Want) {
        if !self.scope.may_send(&want.doc) && (want.doc.is_row() || !self.follows(&want.doc)) {
            want.stage = WantStage::Last;
        }
    }

    /// Compares a document again, because one end may have another version.
    pub(crate) fn review(&mut self, now_ms: u64, doc: &DocId) {
        if self.ahead.as_mut().is_some_and(|ahead| ahead.forget(doc)) {
            self.reconciler.wake();
            self.reconciler.difference_found(now_ms);
        }
    }

    /// Returns the read that compares a document of this leaf with the heads of its hub.
    pub(crate) fn surplus_request(
        &self,
        fingerprints: &Fingerprints,
        want: Want,
        unpurged: Option<Heads>,
    ) -> ReadRequest {
        let state = fingerprints.state(&want.doc);
        // Without a lost setting, this leaf would send the documents that wait for it.
        let is_dropped = !self.settings.is_lost(&want.doc)
            && self.ahead.as_ref().is_some_and(|ahead| ahead.is_dropped(&want.doc, state));
        ReadRequest::Surplus { may_send: !self.follows(&want.doc), is_dropped, want, unpurged }
    }

    /// Remembers the stored rows of the hub until their merge.
    pub(crate) fn note_hub_rows(&mut self, changes: &ChangesFrame) {
        if let Some(ahead) = self.ahead.as_mut().filter(|_| changes.repair) {
            ahead.merging.extend(changes.documents.iter().filter(|(doc, _)| doc.is_row()).cloned());
        }
    }

    /// Returns the difference if the writer has not taken the hub's row: this leaf has a later one, or the row has ended here.
    pub(crate) fn hub_row_merged(&mut self, doc: &DocId, written: Option<&Committed>) -> Option<Surplus> {
        let follows = self.follows(doc);
        let ahead = self.ahead.as_mut()?;
        let row = ahead.merging.remove(doc)?;
        let Committed { heads, action, .. } =
            written.filter(|it| it.seq.is_none() && (follows || it.heads.is_empty()))?;
        let of_hub = Some(heads_of(&row)).filter(|of_hub| of_hub != heads)?;
        let is_live = *action == Action::Put || Lifetime::read(&row).is_some_and(|row| !row.is_deleted);
        let fate = if ahead.is_dropped(doc, Some(HeadsHash::of(heads))) {
            SurplusFate::Replaced(HubVersion::Row(row))
        } else {
            SurplusFate::Kept { of_hub, is_ahead: is_live && !heads.is_empty() }
        };
        Some(Surplus { doc: doc.clone(), heads: heads.clone(), fate })
    }
}
