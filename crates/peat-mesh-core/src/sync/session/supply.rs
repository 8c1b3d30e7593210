//! Whether the peer of a session is delivering a backlog to this node, or is waiting for another peer to finish doing so.
//!
//! A reconciliation is *asking* as soon as this node describes ranges or requests documents, because the peer then sends whatever seems
//! to be missing. If five peers were asked at the same time, each would send the whole backlog. `engine/suppliers.rs` therefore
//! decides which session may ask, based on the state in this file.

use super::role::SessionRole;
use super::{PendingChanges, Session};
use crate::id::NodeTag;
use crate::index::fingerprints::Prefix;
use crate::wire::{FarFrame, Frame, Lane};

/// A delivery of this many bytes is a backlog.
const BULK_BYTES_MIN: usize = 16 * 1024;
/// After this many probes without a backlog, further frames no longer count as progress. Two nodes that write all the time are
/// never equal, and would otherwise keep the other peers waiting.
const IDLE_PROBES_COUNT: u32 = 4;
/// After this many waits in a row, a session only waits for a backlog that is actually arriving. The earlier peers didn't have its
/// documents, so each peer probably has a few of its own, as in a star, and taking turns would only delay them all.
const WAITS_COUNT_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Supply {
    /// Whether the peer may still send documents that this node has asked for.
    pub(crate) is_asked: bool,
    /// Whether this node expects a backlog from the peer.
    has_turn: bool,
    has_had_turn: bool,
    /// Whether a backlog is arriving.
    has_bulk: bool,
    /// The far node from which this near peer is receiving a backlog, and when the peer has last said so.
    pub(crate) fetching: Option<(NodeTag, u64)>,
    /// When this node has last told its near peers that it is receiving the backlog of this far peer.
    pub(crate) told_ms: Option<u64>,
    /// Whether either end has asked for the newest changes. A session needs that only once, because later ones are pushed.
    pub(crate) has_asked_newest: bool,
    pub(crate) has_named_newest: bool,
    /// Whether the peer was told to stop, so that what still arrives is no longer a delivery.
    is_dismissed: bool,
    /// Whether the other peers were told to stop since this node last asked.
    has_prevailed: bool,
    progress_ms: u64,
    /// The number of changes that the peer had sent up to its last repair, until their commit has finished.
    uncommitted_count: Option<u64>,
    bytes: usize,
    probes_count: u32,
    pub(crate) wait: Option<SupplyWait>,
    /// How often this session has had to wait since this node last asked its peer.
    waits_count: u32,
    /// Whether this session goes ahead although another one is delivering.
    pub(crate) is_exempt: bool,
}

/// The wait of a session for another one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SupplyWait {
    pub(crate) since_ms: u64,
    /// Whether the session expects a backlog, and therefore also waits for peers that have delivered nothing yet.
    pub(crate) needs_turn: bool,
    /// When this node last made sure that the other peer can deliver the same documents.
    pub(crate) checked_ms: u64,
    pub(crate) wakeup_ms: u64,
}

impl Supply {
    pub(crate) fn has_bulk(&self) -> bool {
        self.has_bulk
    }

    pub(crate) fn has_turn(&self) -> bool {
        self.has_turn
    }

    pub(crate) fn is_active(&self) -> bool {
        self.has_turn || self.has_bulk
    }

    /// Returns whether a reply can bring a backlog. The first difference of a session can be a few documents of any size.
    pub(crate) fn needs_turn(&self, is_large: bool) -> bool {
        (is_large || !self.has_had_turn) && self.waits_count < WAITS_COUNT_MAX
    }

    /// Records that this node asks the peer for documents.
    pub(crate) fn ask(&mut self, now_ms: u64, needs_turn: bool) {
        if !self.is_active() {
            (self.progress_ms, self.has_prevailed) = (now_ms, false);
            if needs_turn {
                (self.has_turn, self.probes_count) = (true, 0);
            }
        }
        (self.is_asked, self.is_dismissed, self.wait) = (true, false, None);
        self.waits_count = 0;
    }

    /// Records that another peer goes first.
    pub(crate) fn defer(&mut self, now_ms: u64, needs_turn: bool) {
        self.waits_count = self.waits_count.saturating_add(self.wait.is_none().into());
        let wait = SupplyWait { since_ms: now_ms, needs_turn, checked_ms: now_ms, wakeup_ms: now_ms };
        self.wait.get_or_insert(wait).needs_turn = needs_turn;
    }

    /// Records that nothing is missing.
    pub(crate) fn finish(&mut self) {
        *self = Self { has_had_turn: true, fetching: self.fetching, ..Self::default() };
    }

    /// Records that the peer will not deliver now. A turn that it has not used does not count.
    pub(crate) fn give_back(&mut self) {
        self.has_turn = false;
    }

    /// Records that the peer was told to stop.
    pub(crate) fn dismiss(&mut self) {
        *self = Self { is_dismissed: true, fetching: self.fetching, ..Self::default() };
    }

    pub(crate) fn probed(&mut self) {
        self.probes_count = self.probes_count.saturating_add(1);
        if self.probes_count >= IDLE_PROBES_COUNT {
            self.bytes = 0;
        }
    }

    fn progress(&mut self, now_ms: u64) {
        if self.probes_count < IDLE_PROBES_COUNT {
            self.progress_ms = now_ms;
        }
    }

    /// Counts delivered bytes. Returns whether the peer has just turned out to deliver a backlog that others may be sending too.
    pub(crate) fn delivered(&mut self, now_ms: u64, bytes: usize) -> bool {
        self.progress(now_ms);
        self.bytes += bytes;
        if self.bytes < BULK_BYTES_MIN || self.is_dismissed {
            return false;
        }
        (self.has_bulk, self.progress_ms, self.bytes, self.probes_count) = (true, now_ms, 0, 0);
        self.is_asked && !std::mem::replace(&mut self.has_prevailed, true)
    }

    /// Records repairs that have gone to the writer.
    pub(crate) fn merging(&mut self, now_ms: u64, pending: PendingChanges) {
        self.progress(now_ms);
        if self.probes_count < IDLE_PROBES_COUNT {
            self.uncommitted_count = Some(pending.received);
        }
    }

    pub(crate) fn is_merging(&self, pending: PendingChanges) -> bool {
        self.uncommitted_count.is_some_and(|count| pending.committed < count)
    }

    /// Returns whether [`Supply::expire`] has anything to do.
    pub(crate) fn can_expire(&self) -> bool {
        self.is_active() || self.uncommitted_count.is_some() || self.fetching.is_some()
    }

    /// Ends a delivery that has made no progress for `patience_ms`. The time that this node's own disk takes does not count.
    pub(crate) fn expire(&mut self, now_ms: u64, patience_ms: u64, pending: PendingChanges) {
        self.fetching.take_if(|(_, said_ms)| now_ms >= *said_ms + patience_ms);
        if let Some(count) = self.uncommitted_count {
            self.progress_ms = now_ms;
            self.uncommitted_count = (pending.committed < count).then_some(count);
        }
        if self.is_active() && now_ms >= self.progress_ms + patience_ms {
            self.has_had_turn |= self.has_turn;
            (self.has_turn, self.has_bulk, self.bytes, self.has_prevailed) = (false, false, 0, false);
        }
    }
}

/// Returns whether a frame is the answer to a probe that has found a difference.
pub(crate) fn begins_comparison(frame: &Frame) -> bool {
    match frame {
        Frame::Ranges(groups) => groups.iter().any(|group| group.prefix == Prefix::ALL),
        Frame::Items(ranges) => ranges.iter().any(|range| range.prefix == Prefix::ALL),
        _ => false,
    }
}

impl Session {
    /// Returns whether other peers can have the same documents as this one. A leaf has a single hub, and is the only source of
    /// its own writes.
    pub(crate) fn takes_turns(&self) -> bool {
        self.role == SessionRole::Peers && !self.is_standby()
    }

    /// Records the progress that a received frame shows. Returns the result of [`Supply::delivered`].
    pub(crate) fn note_supply(&mut self, now_ms: u64, frame: &Frame) -> bool {
        // A session on standby still finishes the block that it has begun.
        if self.role != SessionRole::Peers {
            return false;
        }
        match frame {
            Frame::Far(FarFrame::Piece(piece)) => match piece.lane {
                Lane::Backlog => return self.supply.delivered(now_ms, piece.bytes.len()),
                Lane::Large | Lane::History => {
                    return self.supply.delivered(now_ms, BULK_BYTES_MIN);
                }
                Lane::Compare if !piece.ends_block => self.supply.progress(now_ms),
                _ => {}
            },
            // The peer cannot answer before this node's own ranges have crossed.
            Frame::Far(FarFrame::Receipt { .. }) if self.outbox.queued_bytes > 0 => {
                self.supply.progress(now_ms)
            }
            Frame::Ranges(_) | Frame::Items(_) => self.supply.progress(now_ms),
            Frame::Probe { .. } => self.supply.probed(),
            _ => {}
        }
        false
    }

    /// Drops the documents that wait for the peer. The next reconciliation finds those that it still needs.
    pub(crate) fn drop_repairs(&mut self, now_ms: u64) {
        self.repairs.reset();
        if let Some(far) = &mut self.far {
            far.stand_by();
        }
        self.reconciler.difference_found(now_ms);
    }
}
