//! Decides how many bytes a dial may cost. The engine decides when a peer is dialed.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{EndpointId, limits};

/// A far peer counts as off when it has not answered for this time.
const OFF_AFTER: Duration = Duration::from_secs(9 * 60);
/// Interval of the brief dials of a peer that is off, for each of its addresses and relays.
const BRIEF_EVERY: Duration = Duration::from_secs(7 * 60);
/// [`OFF_AFTER`] for the hub of a leaf, which often pays for its bytes, and loses its link many times a day.
const HUB_OFF_AFTER: Duration = Duration::from_secs(45);
/// [`BRIEF_EVERY`] for the hub of a leaf. With the wait for the next dial, it is found in two minutes even if a firewall drops knocks.
const HUB_BRIEF_EVERY: Duration = Duration::from_secs(90);
/// Longest pause between two searches for a peer at the relays.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(2 * 60);

/// How a peer is dialed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effort {
    /// QUIC repeats its first packet until the dial times out: about 10 kB.
    Full,
    /// QUIC sends its first packet once: 1.2 kB.
    Brief,
    /// One knock, and a full dial only after an answer.
    Knock,
}

/// The ways to a peer. After a change, a dial can succeed that has failed before.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ways {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) own_addresses: Vec<SocketAddr>,
    /// The configured relays. 0 while this node reaches none of them.
    pub(super) relays_count: usize,
}

/// The peers that do not answer dials.
#[derive(Debug, Default)]
pub(super) struct Absences {
    /// Whether this node is a leaf, so that its peers are hubs.
    is_leaf: bool,
    peers: Mutex<HashMap<EndpointId, Absence>>,
}

#[derive(Debug, Default)]
struct Absence {
    /// The distance of the last connection.
    distance: Distance,
    /// The times of the first dial since that connection, and of the last dial that was no knock.
    dials: Option<(Instant, Instant)>,
    ways: Ways,
    /// Whether the last connection began on a relay.
    was_relayed: bool,
    /// The first and the last time since that connection at which a relay did not have the peer.
    misses: Option<(Instant, Instant)>,
}

impl Absences {
    pub(super) fn new(is_leaf: bool) -> Self {
        Self { is_leaf, peers: Mutex::default() }
    }

    fn with<T>(&self, peer: EndpointId, act: impl FnOnce(&mut Absence) -> T) -> T {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        if peers.len() > 2 * limits::PEERS_COUNT_MAX {
            // The engine has forgotten most of them. The others get full dials for a while.
            peers.clear();
        }
        act(peers.entry(peer).or_default())
    }

    pub(super) fn connected(&self, peer: EndpointId, distance: Distance, was_relayed: bool) {
        self.with(peer, |absence| *absence = Absence { distance, was_relayed, ..Absence::default() });
    }

    /// Records that a peer is busy, and so is not off.
    pub(super) fn was_busy(&self, peer: EndpointId) {
        self.with(peer, |absence| absence.dials = None);
    }

    /// Returns the distance of the last connection to a peer.
    pub(super) fn distance(&self, peer: EndpointId) -> Distance {
        self.with(peer, |absence| absence.distance)
    }

    /// Returns whether a leaf looks for a hub at the relays, which costs a login. The pauses double while the hub is not there,
    /// unless a relay is the likely way to it.
    pub(super) fn may_search(&self, now: Instant, peer: EndpointId) -> bool {
        self.with(peer, |absence| {
            absence.was_relayed
                || absence
                    .misses
                    .is_none_or(|(first, last)| now >= last + (last - first).min(SEARCH_PAUSE_MAX))
        })
    }

    /// Records that a relay works, but does not have the peer.
    pub(super) fn missed(&self, now: Instant, peer: EndpointId) {
        self.with(peer, |absence| absence.misses.get_or_insert((now, now)).1 = now);
    }

    /// Records a dial, and returns its effort. `seems_near` is asked if no connection has shown the distance.
    pub(super) fn dial(
        &self,
        now: Instant,
        peer: EndpointId,
        ways: Ways,
        seems_near: impl FnOnce() -> bool,
    ) -> Effort {
        self.with(peer, |absence| {
            let (first, last) = absence.dials.unwrap_or((now, now));
            // A knock does not find a hub that needs a relay.
            let off_after = if self.is_leaf && !absence.was_relayed { HUB_OFF_AFTER } else { OFF_AFTER };
            let brief_every = if self.is_leaf { HUB_BRIEF_EVERY } else { BRIEF_EVERY };
            let is_off = now >= first + off_after
                && ways == absence.ways
                && (absence.distance == Distance::Far
                    || absence.distance == Distance::Unknown && !seems_near());
            let pause = brief_every * (ways.addresses.len() + ways.relays_count) as u32;
            if is_off && now < last + pause.min(Duration::from_millis(limits::BACKOFF_MS_MAX)) {
                return Effort::Knock;
            }
            (absence.dials, absence.ways) = (Some((first, now)), ways);
            if is_off { Effort::Brief } else { Effort::Full }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: EndpointId = EndpointId([7; 32]);

    fn ways(port: u16) -> Ways {
        Ways { addresses: vec![([127, 0, 0, 1], port).into()], ..Ways::default() }
    }

    /// Dials every 20 s for 70 minutes. Returns the numbers of full dials, brief dials and knocks in the last hour.
    fn efforts(absences: &Absences, start: Instant, seems_near: bool) -> [usize; 3] {
        let dial =
            |step: u64| absences.dial(start + Duration::from_secs(20 * step), PEER, ways(1), || seems_near);
        let all: Vec<Effort> = (0..210).map(dial).collect();
        [Effort::Full, Effort::Brief, Effort::Knock]
            .map(|effort| all[30..].iter().filter(|one| **one == effort).count())
    }

    #[test]
    fn only_far_peers_that_are_off_get_cheap_dials() {
        let (absences, cheap, full) = (Absences::default(), [0, 8, 172], [180, 0, 0]);
        for (distance, seems_near, expected) in [
            (Distance::Far, true, cheap),
            (Distance::Near, false, full),
            (Distance::Unknown, false, cheap),
            (Distance::Unknown, true, full),
        ] {
            absences.connected(PEER, distance, false);
            assert_eq!(efforts(&absences, Instant::now(), seems_near), expected, "{distance:?}");
        }
    }

    #[test]
    fn leaf_soon_knocks_at_a_silent_hub_unless_it_is_busy_or_needs_the_relay() {
        use Effort::{Brief, Full, Knock};
        let (absences, start) = (Absences::new(true), Instant::now());
        let dial = |secs| absences.dial(start + Duration::from_secs(secs), PEER, ways(1), || false);
        assert_eq!(
            [0, 40, 50, 120, 130, 140, 220].map(dial),
            [Full, Full, Knock, Knock, Brief, Knock, Brief]
        );
        absences.was_busy(PEER);
        assert_eq!([230, 270, 280].map(dial), [Full, Full, Knock]);
        absences.connected(PEER, Distance::Far, true);
        assert_eq!([300, 830, 840, 920].map(dial), [Full, Full, Knock, Brief]);
    }

    #[test]
    fn new_address_gets_one_full_dial() {
        let (absences, start) = (Absences::default(), Instant::now());
        efforts(&absences, start, false);
        let dial = || absences.dial(start + Duration::from_secs(4_200), PEER, ways(2), || false);
        assert_eq!([dial(), dial()], [Effort::Full, Effort::Knock]);
    }

    #[test]
    fn hub_that_is_down_costs_few_logins_unless_it_needs_the_relay() {
        let absences = Absences::default();
        let start = Instant::now();
        for (was_relayed, expected_count) in [(false, 8), (true, 45), (false, 8)] {
            absences.connected(PEER, Distance::Far, was_relayed);
            let mut logins_count = 0;
            for now in (0..45).map(|dial| start + Duration::from_secs(12 * dial)) {
                if absences.may_search(now, PEER) {
                    absences.missed(now, PEER);
                    logins_count += 1;
                }
            }
            assert_eq!(logins_count, expected_count);
        }
    }
}
