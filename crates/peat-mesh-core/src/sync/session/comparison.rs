//! When a session sends a probe or answers one, and what it queues for the differences that a reconciliation finds.

use rand::Rng;

use super::far::UrgentDocuments;
use super::reconcile::{ReconcileReply, compare_all};
use super::role::SessionRole;
use super::{PendingChanges, Session};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::{Fingerprints, HeadsHash, Prefix, Summary};
use crate::read::ReadRequest;
use crate::scope::Collections;
use crate::wire::{Frame, Want};

impl Session {
    /// Returns whether this node neither begins a reconciliation nor takes one up.
    fn is_paused(&self, now_ms: u64) -> bool {
        self.full_store.is_paused(now_ms) || self.backlog.is_open()
    }

    /// Returns whether a reconciliation must wait. On a far connection, large changes do not delay it.
    fn is_busy(&mut self, now_ms: u64, is_catching_up: bool) -> bool {
        let Some(far) = &mut self.far else { return self.is_answering() };
        self.site.theirs.is_none() || is_catching_up || self.repairs.is_busy() || !far.is_calm(now_ms)
    }

    /// Records a probe of the peer that found a difference. Returns the cause if there were too many without progress.
    pub(crate) fn compared(
        &mut self,
        now_ms: u64,
        theirs: Summary,
        pending: PendingChanges,
        may_differ: bool,
    ) -> Option<String> {
        // On a far connection or with a full store, differences last long, and this node declines probes that come too early.
        let declines = self.far.is_some() || self.is_paused(now_ms) || self.supply.wait.is_some();
        if !pending.is_empty() || declines || self.rows.clock.is_skewed() {
            self.credits.moved();
        }
        self.credits.compared(now_ms, theirs, may_differ)
    }

    /// Returns the next probe if it is due.
    pub(crate) fn probe(
        &mut self,
        now_ms: u64,
        fingerprints: &Fingerprints,
        pending: PendingChanges,
        is_catching_up: bool,
        rng: &mut impl Rng,
    ) -> Option<ReconcileReply> {
        if self.reconciler.is_early(now_ms) || !self.reconciler.is_due(now_ms, self.summary(fingerprints)) {
            return None;
        }
        let is_busy =
            self.is_paused(now_ms) || self.supply.wait.is_some() || self.is_busy(now_ms, is_catching_up);
        if !self.reconciler.is_ready(now_ms, pending, is_busy) {
            return None;
        }
        let all = self.summary(fingerprints);
        self.reconciling(now_ms, all);
        self.supply.probed();
        Some(ReconcileReply::frame(self.reconciler.probe(now_ms, all, rng)))
    }

    fn reconciling(&mut self, now_ms: u64, all: Summary) {
        self.peer_store.sample_bytes = None;
        if let Some(far) = &mut self.far {
            far.reconciling();
            self.reconciler.rest(now_ms, all);
        }
    }

    /// Returns the answer to the peer's probe, once all changes received before it are committed.
    pub(crate) fn answer_probe(
        &mut self,
        now_ms: u64,
        fingerprints: &Fingerprints,
        pending: PendingChanges,
        is_catching_up: bool,
    ) -> Option<ReconcileReply> {
        let (round, theirs) = self.reconciler.take_probe(pending)?;
        let all = self.summary(fingerprints);
        let is_paused = self.is_paused(now_ms);
        if (self.far.is_some() || is_paused) && all != theirs {
            let declined = Some(ReconcileReply::frame(Frame::Declined));
            if is_paused || self.is_standby() || self.reconciler.goes_first() {
                return declined;
            }
            if self.is_busy(now_ms, is_catching_up) {
                // The peer's summary lacks what is on its way. This node sends a probe when that has arrived.
                self.reconciler.wake();
                return declined;
            }
        }
        if all != theirs && self.role == SessionRole::Peers && self.far.is_none() && self.is_answering() {
            // The peer would request again what is still being read for it.
            return Some(ReconcileReply::frame(Frame::Declined));
        }
        self.reconciling(now_ms, all);
        let reply = compare_all(self.documents(fingerprints), round, theirs, self.asks_for_parts());
        if !reply.moves() {
            self.reconciler.answered_equal(now_ms, theirs);
        }
        Some(reply)
    }

    /// Queues the documents of a reply, and returns its frames. `rests`: a read of a document in this state would fail again.
    pub(crate) fn queue_reply(
        &mut self,
        now_ms: u64,
        reply: ReconcileReply,
        fingerprints: &mut Fingerprints,
        urgent: &UrgentDocuments,
        rests: impl Fn(&DocId, Option<HeadsHash>) -> bool,
    ) -> Vec<Frame> {
        if reply.moves() {
            self.reconciler.difference_found(now_ms);
        }
        let ReconcileReply { mut whole, mut asks, mut frames, .. } = reply;
        let is_streamed = reply.is_everything && self.can_stream();
        if reply.is_everything && !is_streamed {
            self.documents(fingerprints).for_each(Prefix::ALL, &mut |entry| whole.push(entry.doc()));
        }
        if self.note_lacked(fingerprints, &whole) {
            frames.insert(0, Frame::Mirror);
        }
        if self.one_way.peer_has_mirror && !reply.is_fetched {
            asks.extend(whole.extract_if(.., |doc| self.scope.is_only_sent(doc)));
        }
        for doc in whole.iter().chain(&asks) {
            self.review(now_ms, doc);
        }
        whole.retain(|doc| self.scope.may_send(doc) || self.follows(doc) || self.peer_had(doc, 0));
        // Sorted by id, so that the peer's store can append the documents.
        whole.sort_unstable();
        if is_streamed {
            let collections = self.scope.sent();
            let count = fingerprints.of(&collections).summary(Prefix::ALL).count;
            self.repairs.push_stream(ReadRequest::After { collections, from: String::new() }, count);
            if self.far.is_some() {
                // Every scope has the settings.
                fingerprints
                    .of(&Collections::none())
                    .for_each(Prefix::ALL, &mut |entry| whole.push(entry.doc()));
                whole.extend(urgent.newest().filter(|doc| self.scope.may_send(doc)).cloned());
            }
        }
        for doc in asks {
            self.request(ReadRequest::Ask(doc), urgent);
        }
        for doc in whole {
            if self.follows(&doc) && !doc.is_row() {
                let want = Want::first(doc, Heads::none());
                self.request(self.surplus_request(fingerprints, want, None), urgent);
            } else if !rests(&doc, fingerprints.state(&doc)) {
                self.request(ReadRequest::Whole(doc), urgent);
            }
        }
        frames
    }
}
