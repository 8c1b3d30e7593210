//! Both ends of a session whose leaf has writes that do not fit into its share of the hub, or into the hub's store.
//!
//! The leaf keeps such writes, and sends only deletes and small updates of rows. The two ends then stay different, so the hub
//! allows few reconciliations: the more bytes one has cost, the later comes the next. New changes of the hub are pushed as
//! usual.

use std::collections::BTreeSet;

use super::Session;
use super::reconcile::ReconcileReply;
use super::reconciler::frame_bytes;
use crate::document::chunk_headers;
use crate::id::DocId;
use crate::index::fingerprints::{Fingerprints, Prefix};
use crate::sync::view::{PeerView, WhyUnknown};
use crate::wire::{Frame, LeafWarning, RangeItems, ShareState};
use crate::write::Committed;

/// The first pause between two reconciliations, and the shortest one between two probes of the leaf, in milliseconds.
const PAUSE_MS_MIN: u64 = 15_000;
/// The pause doubles up to this time, in milliseconds.
const PAUSE_MS_MAX: u64 = 600_000;
/// Each byte of a reconciliation adds this time to the pause after it, in milliseconds.
const MS_PER_BYTE: u64 = 20;
/// Longest pause with that addition, in milliseconds.
const COSTLY_PAUSE_MS_MAX: u64 = 1_800_000;
/// Most refused documents, and most deletes, that a hub remembers for one leaf.
const DOCUMENTS_COUNT_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct SessionShare {
    pub(crate) state: ShareState,
    /// At a hub: whether a file of the leaf does not fit.
    pub(crate) do_files_wait: bool,
    /// Whether the leaf keeps writes because the whole store of the hub is full.
    pub(crate) waits_for_store: bool,
    /// When the hub last allowed a reconciliation in this state.
    allowed_ms: Option<u64>,
    pause_ms: u64,
    spent_bytes: u64,
    has_missed_push: bool,
    /// Whether the hub has sent a probe since then. It begins no pause until the leaf takes it up.
    pub(crate) has_probed: bool,
    refused: BTreeSet<DocId>,
    /// The documents whose pushed deletes are being merged.
    deletes: BTreeSet<DocId>,
}

impl SessionShare {
    pub(crate) fn is_limited(&self) -> bool {
        self.state != ShareState::Open || self.waits_for_store
    }

    fn is_paused(&self, now_ms: u64) -> bool {
        let pause_ms = match self.has_missed_push {
            true => PAUSE_MS_MIN,
            false => (self.pause_ms + self.spent_bytes * MS_PER_BYTE).min(COSTLY_PAUSE_MS_MAX),
        };
        self.allowed_ms.is_some_and(|at_ms| now_ms < at_ms + pause_ms)
    }

    /// Counts a frame of either end, if the next reconciliation is likely to repeat it.
    pub(crate) fn spend(&mut self, frame: &Frame) {
        let is_repeated = match frame {
            Frame::Ranges(_) | Frame::Items(_) | Frame::Fetch(_) | Frame::Want(_) => true,
            Frame::Changes(changes) => changes.repair,
            _ => false,
        };
        if self.is_limited() && is_repeated {
            self.spent_bytes += frame_bytes(frame) as u64;
        }
    }

    pub(crate) fn refuse(&mut self, doc: &DocId) {
        self.deletes.remove(doc);
        if self.refused.len() < DOCUMENTS_COUNT_MAX {
            self.refused.insert(doc.clone());
        }
    }

    fn is_full(&self) -> bool {
        self.state == ShareState::Full || self.waits_for_store
    }

    fn would_refuse(&self, doc: &DocId) -> bool {
        self.is_full() || self.refused.len() >= DOCUMENTS_COUNT_MAX || self.refused.contains(doc)
    }
}

impl Session {
    /// Returns whether this node is a hub with too little space for its leaf.
    pub(crate) fn limits_leaf(&self) -> bool {
        self.is_with_leaf() && self.share.is_limited()
    }

    pub(crate) fn set_share(&mut self, now_ms: u64, state: ShareState) {
        let SessionShare { do_files_wait, waits_for_store, .. } = self.share;
        self.share = SessionShare { state, do_files_wait, waits_for_store, ..SessionShare::default() };
        if state == ShareState::Open {
            self.scope.forget_asked();
            self.reconciler.forget_requested();
            self.reconciler.compare_at_once(now_ms);
        } else if self.keeps_writes() {
            // The next reconciliation finds the deletes in the backlog.
            if let Some(far) = &mut self.far {
                far.stand_by();
            }
            self.reconciler.compare_at_once(now_ms);
        }
    }

    /// Begins or ends the wait for space in the store of the hub.
    pub(crate) fn wait_for_store(&mut self, now_ms: u64, waits: bool) {
        self.share.waits_for_store = waits;
        if !waits {
            return self.set_share(now_ms, self.share.state);
        }
        self.full_store.reset();
        self.allow_reconciliation(now_ms);
        self.share.spent_bytes = self.reconciler.current_bytes();
    }

    pub(super) fn describe_share(&self, view: &mut PeerView) {
        let is_over = self.share.state != ShareState::Open;
        view.warnings.set(LeafWarning::OverShare, is_over || self.share.do_files_wait);
        if is_over {
            view.warnings.note_waiting_documents();
            view.why_unknown = Some(WhyUnknown::OneWay);
        }
    }

    /// Returns whether this hub takes part in a reconciliation now, and begins the pause after it.
    pub(crate) fn allow_reconciliation(&mut self, now_ms: u64) -> bool {
        let share = &mut self.share;
        if share.is_paused(now_ms) {
            return false;
        }
        share.allowed_ms = Some(now_ms);
        share.pause_ms = (2 * share.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
        share.spent_bytes = 0;
        share.has_missed_push = false;
        share.has_probed = false;
        self.reconciler.forget_requested();
        true
    }

    /// Shortens the pause, because only a reconciliation brings a change of the hub to the leaf.
    pub(crate) fn miss_push(&mut self) {
        self.share.has_missed_push = true;
    }

    /// Postpones a probe that is due too early.
    pub(crate) fn pace_probe(&mut self, now_ms: u64, fingerprints: &Fingerprints) {
        if !self.share.is_limited() || self.reconciler.is_early(now_ms) {
            return;
        }
        if !self.is_with_leaf() {
            self.reconciler.keep_apart(now_ms, PAUSE_MS_MIN);
        } else if self.share.is_paused(now_ms) || self.summary(fingerprints).count == 0 {
            // The only answer to an empty summary is the documents, which the leaf keeps.
            self.reconciler.postpone(now_ms + PAUSE_MS_MIN);
        }
    }

    /// Records a frame of a limited leaf.
    pub(crate) fn note_limited(&mut self, now_ms: u64, frame: &Frame) {
        if !self.limits_leaf() {
            return;
        }
        // It is not the fault of the leaf that the difference stays.
        self.credits.moved();
        if self.share.has_probed && matches!(frame, Frame::Ranges(_) | Frame::Items(_)) {
            self.allow_reconciliation(now_ms);
        }
        self.share.spend(frame);
        let Frame::Changes(changes) = frame else { return };
        for (doc, chunks) in changes.documents.iter().filter(|_| !changes.repair) {
            let is_delete = chunk_headers(chunks).last().is_some_and(|last| last.is_tombstone);
            if is_delete && self.share.deletes.len() < DOCUMENTS_COUNT_MAX {
                self.share.deletes.insert(doc.clone());
            }
        }
    }

    /// Returns whether the changes before a merged one must stay on the leaf. Otherwise, each edit would bring all earlier ones again.
    pub(crate) fn leaves_gap(&mut self, doc: &DocId, written: &Committed) -> bool {
        let is_delete = self.share.deletes.remove(doc) && !written.heads.is_empty();
        written.missing && self.limits_leaf() && !is_delete && self.share.would_refuse(doc)
    }

    /// Removes the requests from a reply that a leaf would answer with documents that do not fit.
    pub(crate) fn spare_requests(&self, ranges: &[RangeItems], reply: &mut ReconcileReply) {
        if !self.limits_leaf() {
            return;
        }
        // A far leaf announces each large change in this way.
        if ranges.iter().all(|range| range.prefix.depth() == Prefix::DEPTH_MAX) {
            reply.asks.retain(|doc| !self.share.would_refuse(doc));
        }
    }
}
