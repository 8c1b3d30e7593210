//! How a leaf chooses its one hub.
//!
//! Each leaf has its own order of the hubs, so that they share the load. It dials the first one, and a further one every few seconds
//! until one has accepted it. It keeps a hub that is silent or cannot commit until another one has accepted it.
//!
//! A leaf with a sync interval dials its last hub first, and a further one only after that dial has failed, unless a client is waiting.

use std::collections::{BTreeMap, BTreeSet};

use rand::{Rng, RngExt};

use super::hub_search::HubSearch;
use super::peers::Peers;
use super::presence::Presence;
use crate::id::{ConnId, EndpointId};
use crate::sync::session::Session;

/// Wait before the first dial after the start, in milliseconds. Discovery lists the other hubs in this time.
const LISTING_MS: u64 = 100;
/// Longest wait before the first dial after the loss of a hub, in milliseconds. It spreads the handshakes of all its leaves.
const JITTER_MS_MAX: u64 = 2_000;
/// Wait before a further hub is dialed, in milliseconds.
const NEXT_HUB_MS: u64 = 3_000;
/// Mean time between two attempts to return to the first hub, in milliseconds.
const RETURN_EVERY_MS: u64 = 3_600_000;
/// Length of such an attempt, in milliseconds.
const RETURN_MS_MAX: u64 = 10_000;
/// Shortest stay at a hub that cannot commit, in milliseconds. The other ones may be no better.
const STALLED_STAY_MS: u64 = 20_000;
/// A leaf with a sync interval tries its first hub in one of this many syncs. The last hub knows most about it, and so costs least.
const RETURN_SYNCS_COUNT: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct Uplink {
    /// The hub of the last session.
    last: Option<EndpointId>,
    /// Whether that session is fine.
    is_content: bool,
    /// The hubs that are dialed.
    dialed: BTreeSet<EndpointId>,
    /// The time of the next step.
    step_ms: Option<u64>,
    /// Whether a further hub is dialed only after the dials so far have failed.
    pub(crate) is_patient: bool,
    /// Whether a step is due, and waits for that.
    is_held: bool,
    /// Whether the last session has ended for a sleep, and not for a fault of its hub.
    has_slept: bool,
}

impl Uplink {
    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.step_ms
    }

    /// Returns the state of a leaf that a hub has just accepted.
    pub(crate) fn accepted(now_ms: u64, hub: EndpointId, rng: &mut impl Rng) -> Self {
        let step_ms = Some(return_ms(now_ms, rng));
        Self { last: Some(hub), is_content: true, step_ms, ..Self::default() }
    }

    /// Plans no further step, because the leaf has hung up.
    pub(crate) fn rest(&mut self) {
        *self = Self { last: self.last, has_slept: true, ..Self::default() };
    }

    /// Plans the first dial after a sleep.
    pub(crate) fn wake(&mut self, now_ms: u64, rng: &mut impl Rng) {
        self.last.take_if(|_| rng.random_ratio(1, RETURN_SYNCS_COUNT));
        self.step_ms = Some(now_ms);
    }

    /// Returns whether this leaf takes a connection to a further hub.
    pub(crate) fn wants(
        &self,
        now_ms: u64,
        hub: EndpointId,
        sessions: &BTreeMap<ConnId, Session>,
        presence: &Presence,
    ) -> bool {
        self.dialed.contains(&hub) || !has_fine_hub(now_ms, sessions, presence)
    }

    /// Decides which hubs this node dials.
    pub(crate) fn choose_hubs(
        &mut self,
        now_ms: u64,
        peers: &mut Peers,
        sessions: &BTreeMap<ConnId, Session>,
        presence: &Presence,
        search: &HubSearch,
        rng: &mut impl Rng,
    ) {
        let is_content = has_fine_hub(now_ms, sessions, presence);
        let has_changed = std::mem::replace(&mut self.is_content, is_content) != is_content;
        if has_changed {
            self.dialed.clear();
            let lost_ms = now_ms + rng.random_range(0..JITTER_MS_MAX);
            self.step_ms = Some(if is_content { return_ms(now_ms, rng) } else { lost_ms });
        }
        let is_due = self.step_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() || self.is_held && !has_changed;
        self.is_held = is_due
            && !is_content
            && self.is_patient
            && self.dialed.iter().any(|hub| peers.is_in_first_try(*hub));
        if self.is_held {
            return;
        }
        if is_content && is_due {
            let first = hubs(peers).into_iter().next().filter(|hub| peers.conn(*hub).is_none());
            self.dialed = first.filter(|_| self.dialed.is_empty()).into_iter().collect();
            // The first hub is behind the same link as the present one.
            let attempt_ms = sessions.values().map(|session| session.patience_ms(RETURN_MS_MAX)).max();
            let end_ms = now_ms + attempt_ms.unwrap_or(RETURN_MS_MAX);
            self.step_ms = Some(if self.dialed.is_empty() { return_ms(now_ms, rng) } else { end_ms });
        } else if !is_content && self.step_ms.is_none() {
            let mut hubs = hubs(peers);
            hubs.retain(|hub| !self.dialed.contains(hub));
            hubs.sort_by_key(|hub| (search.has_tried(*hub), (Some(*hub) == self.last) != self.has_slept));
            self.dialed.extend(hubs.first().filter(|_| is_due));
            self.step_ms = hubs.first().map(|_| now_ms + if is_due { NEXT_HUB_MS } else { LISTING_MS });
        }
        if has_changed || is_due {
            // A connected hub is dialed again when this node loses its address.
            let connected = sessions.values().map(|session| session.peer).filter(|_| is_content);
            peers.want(now_ms, Some(self.dialed.iter().copied().chain(connected).collect()), false);
        }
    }
}

/// Returns the hubs in the order of this leaf. Those of its group come first. A hub that is added or removed changes the
/// order only for its own leaves.
fn hubs(peers: &Peers) -> Vec<EndpointId> {
    let mut hubs: Vec<EndpointId> = peers.reachable().collect();
    let is_other = |hub| peers.name(hub).is_none_or(|name| !peers.preferred.contains(name));
    hubs.sort_by_cached_key(|hub| (is_other(*hub), *blake3::hash(&[peers.me.0, hub.0].concat()).as_bytes()));
    hubs
}

/// Returns the time of the next attempt to return to the first hub.
fn return_ms(now_ms: u64, rng: &mut impl Rng) -> u64 {
    now_ms + rng.random_range(RETURN_EVERY_MS / 2..3 * RETURN_EVERY_MS / 2)
}

pub(crate) fn has_fine_hub(now_ms: u64, sessions: &BTreeMap<ConnId, Session>, presence: &Presence) -> bool {
    let is_stalled = |session: &Session| {
        // A hub that is full says so itself, whereas a failed commit can be a single mishap.
        (session.share.waits_for_store || now_ms >= session.since_ms + STALLED_STAY_MS)
            && session.is_hub_refusing()
            && !session.peer_store.is_tolerated
    };
    sessions.iter().any(|(conn, session)| {
        session.scope.is_settled() && presence.silent_since_ms(*conn).is_none() && !is_stalled(session)
    })
}
