//! What a session does while the store of either end has no space.
//!
//! - A node whose store has rejected documents pauses the reconciliations, because the peer would otherwise send the same documents
//!   every few seconds.
//! - A full hub tells its leaves, which then keep every write that needs space. `share.rs` paces their reconciliations.
//! - If a hub or a leaf only reports that it could not store a change, the other end sends a *sample* in each reconciliation instead
//!   of its backlog. The report ends as soon as a sample is stored.

use super::Session;
use super::role::SessionRole;
use crate::document::Marks;
use crate::id::DocId;
use crate::read::{ReadReply, ReadRequest};
use crate::store::Action;
use crate::wire::ShareState;
use crate::write::Committed;

/// The first pause, in milliseconds. Each further one is twice as long.
const PAUSE_MS_MIN: u64 = 15_000;
/// The longest pause, in milliseconds.
const PAUSE_MS_MAX: u64 = 600_000;
/// Largest row that a leaf still sends when its share is used up, in bytes.
const SHARE_ROW_BYTES_MAX: usize = 2 * 1024;

/// The state of this node's own store.
#[derive(Debug, Default)]
pub(crate) struct FullStore {
    /// The error of the last refused commit.
    reason: Option<String>,
    /// Whether the store has failed to take the last change of the peer, for any reason.
    pub(crate) has_failed: bool,
    pause_ms: u64,
    until_ms: u64,
}

impl FullStore {
    /// Records that the store has refused documents from a reconciliation.
    pub(crate) fn refused(&mut self, now_ms: u64, reason: impl FnOnce() -> String) {
        if !self.is_paused(now_ms) {
            self.pause_ms = (2 * self.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            self.reason = Some(reason());
        }
        self.until_ms = now_ms + self.pause_ms;
    }

    /// Ends the pause, and forgets the refusals.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn is_paused(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms
    }

    pub(crate) fn complaint(&self) -> Option<String> {
        self.reason.as_deref().map(waiting_complaint)
    }
}

/// Returns the status message for documents that this node could not store.
pub(crate) fn waiting_complaint(reason: &str) -> String {
    format!("documents of the peer wait, because {reason}")
}

/// What a hub or a leaf knows about the store at the other end.
#[derive(Debug, Default)]
pub(crate) struct PeerStore {
    /// Whether the hub has said that it is full.
    pub(crate) is_full: bool,
    /// Whether the hub could not store a change at the end of the previous session, and has not stored one since.
    pub(crate) is_doubted: bool,
    /// Whether the leaf stays although this hub cannot store its writes, because the other hubs were no better.
    pub(crate) is_tolerated: bool,
    /// The size of the smallest sample in this reconciliation, in bytes.
    pub(crate) sample_bytes: Option<usize>,
    /// The number of probes before the first sample.
    sampled_after: Option<u64>,
    /// The number of probes before the backlog was dropped. Only a later reconciliation finds the deletes in it.
    dropped_after: Option<u64>,
}

fn has_marker(chunks: &[u8]) -> bool {
    !Marks::of(chunks).is_empty()
}

impl Session {
    /// Returns whether this node is a leaf that keeps the writes that need space.
    pub(crate) fn keeps_writes(&self) -> bool {
        self.role == SessionRole::ToHub && (self.share.state == ShareState::Full || self.peer_store.is_full)
    }

    /// Returns whether this node sends samples instead of its backlog.
    pub(crate) fn sends_samples(&self) -> bool {
        self.role != SessionRole::Peers && (self.is_peer_stalled() || self.peer_store.is_doubted)
    }

    /// Returns whether this node is a leaf whose hub cannot store its writes.
    pub(crate) fn is_hub_refusing(&self) -> bool {
        self.role == SessionRole::ToHub && (self.is_peer_stalled() || self.share.waits_for_store)
    }

    /// Returns whether a leaf has nothing more to gain from this hub or another one than a normal sync brings.
    pub(crate) fn has_accepted_refusal(&self) -> bool {
        let store = &self.peer_store;
        store.is_tolerated && store.dropped_after.is_none_or(|count| self.reconciler.answered_count() > count)
    }

    pub(crate) fn refusal_complaint(&self) -> Option<String> {
        self.is_hub_refusing()
            .then(|| "the hub cannot store the writes of this leaf; its store is full or fails".to_owned())
    }

    /// Drops the backlog that waits in the lanes, because the peer would reject it.
    pub(crate) fn drop_backlog(&mut self, now_ms: u64) {
        if let Some(far) = self.far.as_mut().filter(|far| far.bulk_bytes() > 0) {
            far.stand_by();
            self.peer_store.dropped_after = Some(self.reconciler.asked_count());
            self.reconciler.compare_at_once(now_ms);
        }
    }

    /// Records whether a hub or a leaf could store the last change of this node.
    pub(crate) fn stall_reported(&mut self, now_ms: u64, is_stalled: bool) {
        let was_sampling = self.sends_samples();
        self.site.theirs.get_or_insert_default().is_stalled = is_stalled;
        self.peer_store.is_doubted = false;
        if is_stalled && !was_sampling && !self.keeps_writes() {
            // What the peer has rejected was the sample of this reconciliation.
            self.peer_store.sample_bytes = Some(0);
            self.drop_backlog(now_ms);
        } else if was_sampling && !is_stalled {
            self.reconciler.compare_at_once(now_ms);
        }
    }

    /// Ends the doubt about a hub that has answered a probe after a sample without reporting a failure.
    pub(crate) fn review_doubt(&mut self, now_ms: u64) {
        let answered_count = self.reconciler.answered_count();
        let is_stored = self.peer_store.sampled_after.is_some_and(|count| answered_count > count);
        if self.peer_store.is_doubted && (is_stored || self.reconciler.is_equal()) {
            self.peer_store.is_doubted = false;
            if !self.reconciler.is_equal() {
                self.reconciler.compare_at_once(now_ms);
            }
        }
    }

    fn row_bytes_max(&self) -> usize {
        if self.share.state == ShareState::Full { SHARE_ROW_BYTES_MAX } else { usize::MAX }
    }

    /// Returns whether a new write of this leaf must wait.
    pub(crate) fn keep_write(&mut self, now_ms: u64, doc: &DocId, written: &Committed) -> bool {
        let is_update = doc.is_row() && !written.created && written.new.len() <= self.row_bytes_max();
        let is_kept = self.keeps_writes() && written.action == Action::Put && !is_update;
        if is_kept && self.reconciler.is_equal() {
            self.reconciler.difference_found(now_ms);
        }
        is_kept
    }

    /// Removes the changes that need space from an answer, apart from a sample. Returns whether any were removed.
    pub(crate) fn keep_answers(&mut self, now_ms: u64, answer: &mut ReadReply) -> bool {
        if !self.keeps_writes() && !self.sends_samples() {
            return false;
        }
        let (row_bytes_max, count) = (self.row_bytes_max(), answer.changes.len());
        let is_free = |(doc, bytes): &(DocId, bytes::Bytes)| match doc.is_row() {
            true => bytes.len() <= row_bytes_max && answer.compared.contains_key(doc),
            false => {
                doc.is_setting()
                    || answer.deleted.contains(doc)
                    || self.share.state != ShareState::Full && has_marker(bytes)
            }
        };
        let free: Vec<bool> = answer.changes.iter().map(is_free).collect();
        // A document can come in several pieces, and only its first one can be merged alone.
        let firsts = answer.changes.iter().enumerate().filter(|(index, (doc, _))| {
            !free[*index] && index.checked_sub(1).is_none_or(|before| answer.changes[before].0 != *doc)
        });
        // A much smaller document can fit where the last sample does not.
        let sample = firsts.map(|(index, (_, bytes))| (bytes.len(), index)).min().filter(|(bytes, _)| {
            !self.keeps_writes() && self.peer_store.sample_bytes.is_none_or(|last| 2 * bytes <= last)
        });
        if let Some((bytes, _)) = sample {
            self.peer_store.sample_bytes = Some(bytes);
            self.peer_store.sampled_after.get_or_insert(self.reconciler.asked_count());
            if self.peer_store.is_doubted {
                self.reconciler.compare_at_once(now_ms);
            }
        }
        let mut is_sent = (0..count).map(|index| free[index] || sample.is_some_and(|(_, at)| at == index));
        answer.changes.retain(|_| is_sent.next().unwrap_or(false));
        answer.rest.retain(|request| !matches!(request, ReadRequest::Rest { .. }));
        answer.changes.len() < count
    }
}
