//! The only place that changes a fingerprint. It tells each part of the engine that follows the stored documents.

use super::Engine;
use crate::access::RULES;
use crate::heads::Heads;
use crate::id::DocId;
use crate::store::Action;
use crate::write::{Committed, WriteFate, chosen_document, dropping_leaf};

/// What has happened to a document in the store.
#[derive(Debug, Clone, Copy)]
pub(super) enum StoredChange<'a> {
    /// A commit has written it with this sequence number. `is_received`: the change has come from a peer.
    Committed { written: &'a Committed, seq: u64, is_received: bool },
    /// The store has it with these heads, although its commit was reported as failed.
    Unreported { heads: &'a Heads, seq: u64 },
    /// It has left the store, because its time is over, or because this leaf has dropped it.
    Ended,
    /// It has left the store, because this node no longer takes it.
    Evicted,
}

impl Engine {
    /// Gives a document its new fingerprint. Returns whether it is a setting that the sessions with leaves must review.
    pub(super) fn stored(&mut self, now_ms: u64, doc: &DocId, change: StoredChange<'_>) -> bool {
        use StoredChange::{Committed, Ended, Evicted, Unreported};

        self.follow_withdrawn(now_ms, doc, !matches!(change, Ended | Evicted));
        // A receipt can name a state that the section has just left, so the fleet notes that state first.
        match change {
            Committed { .. } | Ended => self.fleet.changing(doc, &self.fingerprints),
            // The state lacks the other changes of the failed commit, so it proves no delivery.
            Unreported { .. } => {}
            // This node no longer answers for the deliveries of the collection.
            Evicted => {}
        }
        match change {
            Committed { written: crate::write::Committed { heads, .. }, .. } | Unreported { heads, .. } => {
                self.fingerprints.set(doc, heads);
            }
            Ended | Evicted => self.fingerprints.remove(doc),
        }
        match change {
            Committed { seq, is_received, .. } => self.note_stored(now_ms, doc, Some(seq), is_received),
            Ended => self.note_stored(now_ms, doc, None, false),
            // Only the state after the last document counts, so the callers note it once.
            Unreported { .. } | Evicted => {}
        }
        if self.uplink.is_some() {
            // The leaf may no longer be ahead of its hub by this document, or be ahead only now.
            self.sessions.values_mut().for_each(|session| session.review(now_ms, doc));
        }
        match change {
            Committed { written, seq, .. } => {
                if doc.is_row() {
                    self.rows.seq = seq;
                    if written.fate == WriteFate::RowReplaced {
                        self.lose_writes(doc);
                    }
                    if matches!(written.fate, WriteFate::RowHeld(_) | WriteFate::RowReplaced) {
                        self.sessions.values_mut().for_each(|it| it.row_merged(&self.fingerprints, doc));
                        self.rows.anchors.note_received(doc);
                    }
                    self.acks.row_changed(doc, &written.heads);
                }
                if written.action == Action::Delete {
                    self.end_pauses();
                }
                self.obey_order(now_ms, doc);
                if doc.collection() == RULES {
                    self.rules.committed(doc, &written.heads, Some(&written.new));
                }
                self.settings.record(doc, written.action == Action::Delete)
            }
            Unreported { heads, seq } => {
                self.rows.is_in_doubt |= doc.is_row();
                // Otherwise, the next anchor of a leaf would not cover the row.
                self.rows.seq = self.rows.seq.max(seq);
                if !doc.is_row() {
                    // The commit can have added a purge marker.
                    self.ask_for_offers(now_ms, doc, heads);
                    self.acks.lose_trace(doc);
                }
                // The content is unknown until `Engine::load_rules` reads it.
                if doc.collection() == RULES {
                    self.rules.committed(doc, heads, None);
                }
                self.settings.record(doc, false)
            }
            // The trace of a setting stays, because a leaf must not take its hub for one that has lost it.
            Ended | Evicted => {
                if matches!(change, Evicted) || doc.is_row() {
                    self.lose_writes(doc);
                }
                self.rules.removed(doc);
                false
            }
        }
    }

    /// Records that the store no longer has the earlier writes of a document. No later version stands for them in an ack.
    fn lose_writes(&mut self, doc: &DocId) {
        self.acks.lose_trace(doc);
        self.rows.forget_merged(doc);
    }

    /// Carries out a setting by which an admin tells a leaf to drop its documents, or chooses one of two histories.
    fn obey_order(&mut self, now_ms: u64, doc: &DocId) {
        if let Some(conn) = dropping_leaf(doc).and_then(|leaf| self.leaves.wake_key(leaf, &mut self.sessions))
        {
            self.order_drop(now_ms, conn);
        }
        if let Some(chosen) = chosen_document(doc) {
            self.leaves.wake_all(&mut self.sessions);
            self.intake.retry(chosen);
            self.compare_at_once(now_ms);
        }
    }
}
