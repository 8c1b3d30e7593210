//! The longer pauses of a leaf that is [backing off](crate::sync::topology::retries), and what ends them.

use rand::{Rng, RngExt};

use super::{DialState, Peers};

/// The pauses of a leaf that is backing off.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Thrift {
    /// The pause after any failure, in milliseconds.
    pub(crate) pause_ms: u64,
    /// How long the wait for hubs that reject the leaf may grow, in milliseconds.
    pub(crate) refused_ms_max: u64,
}

impl Thrift {
    pub(super) fn wait_ms(self, rng: &mut impl Rng) -> u64 {
        rng.random_range(self.pause_ms * 3 / 4..=self.pause_ms)
    }
}

impl Peers {
    /// Dials all hubs now, except those that have rejected this leaf.
    pub(crate) fn end_pauses(&mut self, now_ms: u64) {
        for peer in self.peers.values_mut() {
            if let DialState::Idle { dial_at_ms } = &mut peer.status {
                *dial_at_ms = now_ms;
            }
        }
    }

    /// Starts over with quick dials, because the application needs a hub. `is_search`: the dials can now try more than those that are
    /// already running.
    pub(crate) fn dial_early(&mut self, now_ms: u64, is_search: bool) {
        self.skip_turns(now_ms);
        self.end_pauses(now_ms);
        let is_relayed = self.is_relayed;
        for peer in self.peers.values_mut() {
            // Clients wait for a hub without failures, so it must really be dialed.
            if peer.barred_until_ms() <= now_ms && peer.can_be_dialed(is_relayed) {
                peer.backoff.failures = 0;
            }
            if is_search && peer.status == DialState::Dialing {
                peer.dial_anew_at_ms = Some(now_ms);
            }
        }
    }
}
