//! How rarely a leaf dials hubs that refuse it.
//!
//! A refused dial costs up to three handshakes, and a leaf often pays for its bytes. So all hubs that refuse it share one growing
//! wait, and take turns: the cost does not depend on their number. No hint shortens the wait, because a better network does not help.
//!
//! A hub at which the leaf is pending gets questions instead of dials, because no handshake can pass before it has given an invitation.

use std::net::SocketAddr;

use rand::{Rng, RngExt};

use super::Peers;
use crate::id::EndpointId;
use crate::sync::io::DialError;

/// The wait after the first refusal, in milliseconds.
const WAIT_MS_MIN: u64 = 1_000;
/// Longest wait between two refused dials, in milliseconds. The leaf then uses less data than one that is connected and idle.
const WAIT_MS_MAX: u64 = 600_000;
/// The factor by which each refusal lengthens the wait.
const GROWTH: u64 = 4;
/// How many times a hub can be unavailable before that counts as a refusal: about 10 minutes of dials. A hub that is full or cannot
/// write often recovers sooner.
const UNAVAILABLE_COUNT_MAX: u32 = 48;
/// The same for a leaf with a long sync interval that is backing off. Its quick retries are over, and each further one costs a handshake.
const THRIFTY_UNAVAILABLE_COUNT_MAX: u32 = 8;
/// Shortest time between two early connections that skip the turns, in milliseconds. An application that keeps asking for a hub would
/// otherwise cause a handshake with each request.
const SKIP_GAP_MS: u64 = 300_000;
/// For how many waits between questions the answer "pending" prevents dials. So a single lost question leads to no dial.
const PENDING_WAITS_COUNT: u64 = 3;

/// The turns of the hubs that have refused this leaf since its last steady connection.
#[derive(Debug, Default)]
pub(super) struct HubTurns {
    wait_ms: u64,
    /// The time of the latest turn that a hub has been given.
    last_ms: u64,
    /// No early connection skips the turns before this time.
    skip_ms: u64,
}

/// The refusals of one hub.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    unavailable_count: u32,
    /// The hub is not dialed before this time.
    pub(super) turn_ms: u64,
    /// What the hub has answered when this leaf asked it. The failed handshake tells less.
    pub(super) reason: Option<String>,
    /// When the hub is asked again. `None` unless this leaf is pending there.
    pub(super) ask_ms: Option<u64>,
}

impl Peers {
    /// Makes the peers that refuse this node wait for their turn.
    pub(crate) fn ration_refused_dials(&mut self) {
        self.turns = Some(HubTurns::default());
    }

    /// Returns whether this leaf is backing off, and has such a long sync interval that it waits longer than other leaves for hubs
    /// that reject it.
    pub(super) fn is_frugal(&self) -> bool {
        self.thrift.is_some_and(|thrift| thrift.refused_ms_max > WAIT_MS_MAX)
    }

    /// Returns where a hub can be asked. Empty if only a relay reaches it.
    pub(crate) fn addresses_of(&self, hub: EndpointId) -> Vec<SocketAddr> {
        self.peers.get(&hub).map(|peer| peer.addresses.known()).unwrap_or_default()
    }

    /// Records why a hub does not admit this leaf.
    pub(crate) fn explain_refusal(&mut self, hub: EndpointId, reason: String) {
        if let Some(peer) = self.peers.get_mut(&hub) {
            peer.refusals.reason = Some(reason);
        }
    }

    /// Records how a question has ended; `error` is `None` after a valid answer. A pending leaf asks again after `wait_ms`.
    pub(crate) fn asked(&mut self, now_ms: u64, hub: EndpointId, error: Option<&DialError>, wait_ms: u64) {
        let is_refused = self.conn(hub).is_none();
        let Some(peer) = self.peers.get_mut(&hub).filter(|_| is_refused) else { return };
        let refusals = &mut peer.refusals;
        match error {
            Some(DialError::Pending) => {
                refusals.reason = Some(DialError::Pending.to_string());
                refusals.ask_ms = Some(now_ms + wait_ms);
                refusals.turn_ms = now_ms + PENDING_WAITS_COUNT * wait_ms;
            }
            _ if refusals.ask_ms.is_none() => {}
            // The link has failed, or the hub is restarting.
            Some(error) if !error.is_lasting() => refusals.ask_ms = Some(now_ms + wait_ms),
            _ => *refusals = Refusals::default(),
        }
    }

    /// Returns when this leaf next asks a hub at which it is pending, and that hub. Leaves out hubs that are off: dials find out with fewer
    /// bytes when they are back.
    pub(crate) fn next_pending(&self) -> Option<(u64, EndpointId)> {
        let hubs = self
            .peers
            .iter()
            .filter(|(id, peer)| self.is_wanted(**id) && peer.dial_error != Some(DialError::NoAnswer));
        hubs.filter_map(|(id, peer)| Some((peer.refusals.ask_ms?, *id))).min()
    }

    pub(super) fn refused(&mut self, now_ms: u64, id: EndpointId, rng: &mut impl Rng) {
        let (Some(turns), Some(peer)) = (&mut self.turns, self.peers.get_mut(&id)) else { return };
        let wait_ms_max = self.thrift.map_or(WAIT_MS_MAX, |thrift| thrift.refused_ms_max.max(WAIT_MS_MAX));
        turns.wait_ms = (GROWTH * turns.wait_ms).clamp(WAIT_MS_MIN, wait_ms_max);
        // A fleet is refused at one moment.
        let jitter_ms = turns.wait_ms.min(WAIT_MS_MAX) / 4;
        turns.last_ms =
            turns.last_ms.max(now_ms) + rng.random_range(turns.wait_ms - jitter_ms..=turns.wait_ms);
        peer.refusals.turn_ms = turns.last_ms;
    }

    /// Records that a hub has ended a connection right after the handshake.
    pub(super) fn was_unavailable(&mut self, now_ms: u64, id: EndpointId, rng: &mut impl Rng) {
        let is_frugal = self.is_frugal();
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let count_max = if is_frugal { THRIFTY_UNAVAILABLE_COUNT_MAX } else { UNAVAILABLE_COUNT_MAX };
        if peer.refusals.unavailable_count < count_max {
            peer.refusals.unavailable_count += 1;
        } else {
            self.refused(now_ms, id, rng);
        }
    }

    /// Lets an early connection dial the hubs that have rejected this leaf. A hub at which the leaf is pending still gets only questions.
    pub(super) fn skip_turns(&mut self, now_ms: u64) {
        let Some(turns) = self.turns.as_mut().filter(|turns| now_ms >= turns.skip_ms) else { return };
        (turns.last_ms, turns.skip_ms) = (now_ms, now_ms + SKIP_GAP_MS);
        for peer in self.peers.values_mut().filter(|peer| peer.refusals.ask_ms.is_none()) {
            peer.refusals.turn_ms = 0;
        }
    }

    /// Forgets all refusals, because a hub has kept this leaf for a while.
    pub(super) fn was_accepted(&mut self) {
        if let Some(turns) = &mut self.turns {
            *turns = HubTurns::default();
            self.peers.values_mut().for_each(|peer| peer.refusals = Refusals::default());
        }
    }
}
