//! Limits what a peer may request, repeat and delay.

use super::offered::{Offered, Rounds};
use crate::index::fingerprints::Summary;
use crate::limits;
use crate::wire::Frame;

#[derive(Debug)]
pub(super) struct Allowance {
    offered: Offered,
    rounds: Rounds,
    /// Summary of all documents in the peer's last probe that found a difference.
    theirs: Option<Summary>,
    /// Time since which a probe or scope has no answer.
    asked_since_ms: Option<u64>,
}

impl Allowance {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { offered: Offered::default(), rounds: Rounds::new(now_ms), theirs: None, asked_since_ms: None }
    }

    /// Records what an outgoing frame offers to the peer, and whether the peer must answer.
    pub(super) fn sent(&mut self, now_ms: u64, frame: &Frame) {
        self.offered.sent(frame);
        match frame {
            Frame::Changes(_) => self.rounds.moved(),
            Frame::Probe { .. } | Frame::Scope(_) => _ = self.asked_since_ms.get_or_insert(now_ms),
            _ => {}
        }
    }

    /// Checks an incoming frame. Returns the cause if the frame violates the protocol. `is_settled`: both ends know what they may
    /// exchange.
    pub(super) fn received(&mut self, frame: &Frame, is_settled: bool) -> Option<String> {
        if !matches!(frame, Frame::Presence(_) | Frame::Gossip { .. } | Frame::Far(_)) {
            self.asked_since_ms = None;
        }
        if is_settled { self.offered.received(frame) } else { None }
    }

    /// Restarts the timeout for an answer, because the question may still be unsent.
    pub(super) fn is_sending(&mut self, now_ms: u64) {
        self.asked_since_ms = self.asked_since_ms.map(|_| now_ms);
    }

    /// Records that documents of this node have changed, or are about to.
    pub(super) fn moved(&mut self) {
        self.rounds.moved();
    }

    /// Records a probe of the peer that found a difference. Returns the cause if there were too many without progress. `may_differ`:
    /// permanent differences are normal in this session.
    pub(super) fn compared(&mut self, now_ms: u64, theirs: Summary, may_differ: bool) -> Option<String> {
        let is_other = self.theirs.replace(theirs) != Some(theirs);
        self.rounds.round(now_ms, may_differ && is_other)
    }

    /// Returns when the peer has left a question without an answer for too long.
    pub(super) fn not_answering_at_ms(&self) -> Option<u64> {
        Some(self.asked_since_ms? + limits::NOT_ANSWERING_MS_MAX)
    }
}
