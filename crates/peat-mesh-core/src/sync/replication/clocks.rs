//! The time of this node, which it elects from its own clocks and those of its peers.
//!
//! A node that has written while it was apart holds its rows back until it knows the time of a peer, and the writer has corrected
//! their dates.

use bytes::Bytes;

use super::reach::{HubLink, ReachWatch};
use crate::clock::{
    ClockReading, ClockState, DIFFERENCE_MS_MAX, Election, PeerClock, StoredClock, TimeSource,
};
use crate::id::DocId;
use crate::sync::session::clock::REPORTED_MS_MIN;

/// Longest wait for a peer that has the same time, in milliseconds. A further peer can decide between two that differ.
const AGREEMENT_MS_MAX: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Clocks {
    pub(crate) reading: ClockReading,
    /// `None` in tests without a clock.
    election: Option<Election>,
    /// Whether a peer has come, left or reported since the last decision.
    pub(crate) has_news: bool,
    /// The end of the wait for a peer that has the same time, on the engine's clock.
    wait_until_ms: Option<u64>,
    /// Whether rows can have wrong dates.
    has_undated: bool,
    /// The last [`ClockState::dating`] that the writer has finished.
    dated: u64,
    /// The last one for which the disk has refused a correction.
    pub(crate) stalled: u64,
    reach: ReachWatch,
}

impl Clocks {
    pub(crate) fn state(&self) -> Option<&ClockState> {
        self.election.as_ref().map(|election| &election.state)
    }

    /// Returns the time of this node, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.state().map_or(0, |state| state.at(self.reading).now_ms)
    }

    /// Returns the time by which rows end, in milliseconds since 1970.
    pub(crate) fn ended_ms(&self) -> u64 {
        self.state().map_or(0, |state| state.at(self.reading).ended_ms)
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.wait_until_ms.filter(|_| self.has_undated)
    }

    /// Records that a client has written a row.
    pub(crate) fn row_written(&mut self) {
        self.has_undated |= self.state().is_some_and(|state| {
            let is_checked =
                state.checked_base.is_some_and(|base| base.abs_diff(state.base) <= REPORTED_MS_MIN);
            state.is_apart && (!is_checked || state.has_stepped(self.reading))
                || state.source == TimeSource::Stored
        });
    }

    /// Returns whether the writer corrects dates now. A read that began now could return a misdated row afterwards.
    pub(crate) fn is_dating(&self) -> bool {
        self.has_undated && self.state().is_some_and(|state| state.dating != self.dated)
    }

    /// Returns whether that correction has failed, and can take long.
    pub(crate) fn is_stalled(&self) -> bool {
        self.state().is_some_and(|state| state.dating == self.stalled)
    }

    /// Returns whether peers get no rows now.
    pub(crate) fn holds_rows(&self) -> bool {
        self.is_dating() || self.has_undated && self.state().is_some_and(|state| state.is_apart)
    }

    /// Must be called for all documents that are about to be queued for a peer.
    pub(crate) fn assert_dated(&self, documents: &[(DocId, Bytes)]) {
        assert!(
            !self.holds_rows() || !documents.iter().any(|(doc, _)| doc.is_row()),
            "no row leaves a node that may still raise its stamps"
        );
    }

    /// Starts the election, and returns its first state.
    pub(crate) fn start(
        &mut self,
        stored: &StoredClock,
        has_secret: bool,
        reading: ClockReading,
    ) -> ClockState {
        *self = Self { reading, has_undated: !stored.spans.is_empty(), ..Self::default() };
        self.election.insert(Election::new(has_secret, stored, reading)).state
    }

    pub(crate) fn omit_floor(&mut self) {
        self.election.iter_mut().for_each(Election::omit_floor);
    }

    /// Follows the link of a leaf to its hub. Returns the new state if the writer must get it.
    pub(crate) fn follow_link(&mut self, now_ms: u64, link: &HubLink<'_>) -> Option<ClockState> {
        let node_ms = self.now_ms();
        let state = &mut self.election.as_mut()?.state;
        let reach = self.reach.next(state.reach, link, now_ms, node_ms);
        (std::mem::replace(&mut state.reach, reach) != reach).then_some(*state)
    }

    fn has_waited(&self, now_ms: u64) -> bool {
        self.wait_until_ms.is_some_and(|until_ms| until_ms <= now_ms)
    }

    /// Returns the present state if [`Clocks::elect`] is due.
    pub(crate) fn take_due(&mut self, now_ms: u64) -> Option<ClockState> {
        let election = self.election.as_ref()?;
        let has_news = std::mem::take(&mut self.has_news);
        (has_news || self.has_waited(now_ms) || election.is_due(self.reading)).then_some(election.state)
    }

    /// Chooses the time again, and returns the new state. `has_leaves`: leaves are connected, of which `peers` has only some.
    pub(crate) fn elect(&mut self, now_ms: u64, peers: &[PeerClock], has_leaves: bool) -> Option<ClockState> {
        let has_waited = self.has_waited(now_ms);
        let election = self.election.as_mut()?;
        let before = election.state;
        election.decide(self.reading, peers);
        let state = &mut election.state;
        let agrees =
            |peer: &PeerClock| peer.now.is_some_and(|now| now.abs_diff(state.base) <= DIFFERENCE_MS_MAX);
        // A link that breaks before the peer has told its time must not make the dates of writes final.
        if peers.is_empty() && (state.is_apart || !has_leaves) {
            (state.is_apart, self.wait_until_ms) = (true, None);
        } else if state.is_apart && self.has_undated && !has_waited && !peers.iter().any(agrees) {
            self.wait_until_ms.get_or_insert(now_ms + AGREEMENT_MS_MAX);
        } else if state.is_apart || before.source == TimeSource::Stored && state.source != TimeSource::Stored
        {
            (state.is_apart, state.dating, self.wait_until_ms) = (false, state.dating + 1, None);
        }
        Some(*state)
    }

    /// Records that the writer has corrected dates. Returns whether peers now get the rows that were held back.
    pub(crate) fn finish_dating(&mut self, dating: u64) -> bool {
        let has_held = self.holds_rows();
        self.dated = dating;
        let is_released = has_held && !self.holds_rows();
        if is_released {
            self.has_undated = self.state().is_some_and(|state| state.source == TimeSource::Stored);
        }
        is_released
    }
}
