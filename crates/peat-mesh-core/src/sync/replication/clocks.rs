//! The time of this node, which it elects from its own clocks and those of its peers.
//!
//! A node that has written while it was apart holds its rows back until it knows the time of a peer, and the writer has corrected
//! their dates.

use crate::clock::{ClockReading, ClockState, Election, TimeSource};
use crate::sync::session::clock::REPORTED_MS_MIN;

/// Longest wait for a peer that has the same time, in milliseconds. A further peer can decide between two that differ.
pub(crate) const AGREEMENT_MS_MAX: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Clocks {
    pub(crate) reading: ClockReading,
    /// `None` in tests without a clock.
    pub(crate) election: Option<Election>,
    /// Whether a peer has come, left or reported since the last decision.
    pub(crate) has_news: bool,
    /// The end of the wait for a peer that has the same time, on the engine's clock.
    pub(crate) wait_until_ms: Option<u64>,
    /// Whether rows can have wrong dates.
    pub(crate) has_undated: bool,
    /// The last [`ClockState::dating`] that the writer has finished.
    pub(crate) dated: u64,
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

    /// Returns whether peers get no rows now.
    pub(crate) fn holds_rows(&self) -> bool {
        self.is_dating() || self.has_undated && self.state().is_some_and(|state| state.is_apart)
    }
}
