//! Slots for handshakes of incoming connections.
//!
//! When all slots are taken, a dialer gets one of a source that has more than its own. Otherwise it waits, because a fleet behind
//! one NAT is one source, and would replace its own handshakes forever. Only a *silent* source, from which no proof of membership
//! comes, loses slots to its own dialers. So strangers cannot keep out a member, not even one at their address.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use iroh::endpoint::IncomingAddr;
use peat_mesh_core::EndpointId;
use tokio_util::sync::CancellationToken;

/// Most handshakes at the same time.
pub(super) const HANDSHAKES_COUNT_MAX: usize = 256;
/// How long a source must have handshakes without any proof to count as silent.
const SILENT_AFTER: Duration = Duration::from_secs(2);
/// Fewest handshakes of a silent source that are a flood.
const FLOOD_COUNT_MIN: usize = 32;
/// How long a handshake of a silent source keeps its slot. A member needs one round trip to prove its membership.
const KEPT: Duration = Duration::from_millis(200);

/// The origin of a connection. An attacker can have many ports and IPv6 addresses, but only few origins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum HandshakeSource {
    V4(Ipv4Addr),
    /// The first 48 bits of an IPv6 address: one site can use all addresses that begin with them.
    V6(u64),
    /// A client of a relay, which has checked this key.
    Relayed(EndpointId),
    Unknown,
}

impl From<IncomingAddr> for HandshakeSource {
    fn from(address: IncomingAddr) -> Self {
        match address {
            IncomingAddr::Ip(address) => match address.ip().to_canonical() {
                IpAddr::V4(ip) => Self::V4(ip),
                IpAddr::V6(ip) => Self::V6((u128::from(ip) >> 80) as u64),
            },
            IncomingAddr::Relay { endpoint_id, .. } => Self::Relayed(EndpointId(*endpoint_id.as_bytes())),
            _ => Self::Unknown,
        }
    }
}

/// The number of a new handshake, and the number and `T` of the one that has lost its slot, if any.
pub(super) type TakenSlot<T> = (u64, Option<(u64, T)>);

/// The current handshakes, by ascending number. `T` stops a handshake.
#[derive(Debug)]
pub(super) struct HandshakeTable<T> {
    next: u64,
    handshakes: BTreeMap<u64, Handshake<T>>,
}

#[derive(Debug)]
struct Handshake<T> {
    source: HandshakeSource,
    since: Instant,
    /// Since when its source has had handshakes, but no proof.
    unproved_since: Instant,
    is_member: bool,
    stop: T,
}

impl<T> Default for HandshakeTable<T> {
    fn default() -> Self {
        Self { next: 0, handshakes: BTreeMap::new() }
    }
}

impl<T> HandshakeTable<T> {
    pub(super) fn taken_count(&self) -> usize {
        self.handshakes.len()
    }

    /// Returns whether a source is silent, and has more handshakes than a slow node begins.
    pub(super) fn is_flood(&self, now: Instant, source: HandshakeSource) -> bool {
        let own = self.handshakes.values().filter(|handshake| handshake.source == source);
        own.filter(|handshake| now >= handshake.unproved_since + SILENT_AFTER).count() >= FLOOD_COUNT_MIN
    }

    /// Adds a handshake. `None` when all slots are taken and no handshake may lose its slot yet.
    pub(super) fn add(&mut self, now: Instant, source: HandshakeSource, stop: T) -> Option<TakenSlot<T>> {
        let lost = match self.handshakes.len() < HANDSHAKES_COUNT_MAX {
            true => None,
            false => self.handshakes.remove_entry(&self.loser(now, source)?),
        };
        let sibling = self.handshakes.values().find(|handshake| handshake.source == source);
        let unproved_since = sibling.map_or(now, |handshake| handshake.unproved_since);
        let number = self.next;
        self.next += 1;
        self.handshakes
            .insert(number, Handshake { source, since: now, unproved_since, is_member: false, stop });
        Some((number, lost.map(|(number, handshake)| (number, handshake.stop))))
    }

    /// Returns the handshake whose slot a newcomer may take.
    fn loser(&self, now: Instant, newcomer: HandshakeSource) -> Option<u64> {
        let mut counts: BTreeMap<HandshakeSource, usize> = BTreeMap::new();
        for handshake in self.handshakes.values() {
            *counts.entry(handshake.source).or_default() += 1;
        }
        let own = counts.get(&newcomer).copied().unwrap_or(0);
        let (largest, count) = counts.iter().max_by_key(|(_, count)| **count)?;
        let loser = if *count > own + 1 {
            // The one that is furthest from its end.
            let of_largest = self.handshakes.iter().filter(|(_, handshake)| handshake.source == *largest);
            of_largest.max_by_key(|(number, handshake)| (!handshake.is_member, **number))
        } else {
            // The older half runs until its timeout, so that members get in even if all are slow enough to seem silent.
            self.handshakes.iter().skip(HANDSHAKES_COUNT_MAX / 2).find(|(_, handshake)| {
                !handshake.is_member
                    && now >= handshake.unproved_since + SILENT_AFTER
                    && now >= handshake.since + KEPT
                    && counts[&handshake.source] >= own
            })
        };
        loser.map(|(number, _)| *number)
    }

    pub(super) fn has_proved(&mut self, now: Instant, number: u64) {
        let Some(proved) = self.handshakes.get_mut(&number) else { return };
        proved.is_member = true;
        let source = proved.source;
        for handshake in self.handshakes.values_mut().filter(|handshake| handshake.source == source) {
            handshake.unproved_since = now;
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.handshakes.remove(&number);
    }
}

/// The slots of a node.
#[derive(Debug, Default)]
pub(super) struct Slots(Arc<Mutex<HandshakeTable<CancellationToken>>>);

impl Slots {
    pub(super) fn read<R>(&self, read: impl FnOnce(&HandshakeTable<CancellationToken>) -> R) -> R {
        with(&self.0, |table| read(table))
    }

    /// Lets `admit` add the handshake of a dialer, and stops the one that loses its slot.
    pub(super) fn take<D>(
        &self,
        admit: impl FnOnce(
            &mut HandshakeTable<CancellationToken>,
            CancellationToken,
        ) -> Option<(D, TakenSlot<CancellationToken>)>,
    ) -> Option<(D, Slot)> {
        let lost = CancellationToken::new();
        let (dialer, (number, loser)) = with(&self.0, |table| admit(table, lost.clone()))?;
        if let Some((_, loser)) = loser {
            loser.cancel();
        }
        Some((dialer, Slot { number, lost, table: Arc::clone(&self.0) }))
    }
}

/// The slot of one handshake. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct Slot {
    number: u64,
    lost: CancellationToken,
    table: Arc<Mutex<HandshakeTable<CancellationToken>>>,
}

impl Slot {
    /// Notes that the peer has proved its membership.
    pub(super) fn has_proved(&self) {
        with(&self.table, |table| table.has_proved(Instant::now(), self.number));
    }

    /// Runs a part of the handshake. `None` when another handshake got the slot.
    pub(super) async fn run<F: Future>(&self, part: F) -> Option<F::Output> {
        self.lost.run_until_cancelled(part).await
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        with(&self.table, |table| table.remove(self.number));
    }
}

fn with<R>(
    table: &Mutex<HandshakeTable<CancellationToken>>,
    act: impl FnOnce(&mut HandshakeTable<CancellationToken>) -> R,
) -> R {
    act(&mut table.lock().unwrap_or_else(PoisonError::into_inner))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CROWD: HandshakeSource = HandshakeSource::V4(Ipv4Addr::new(192, 0, 2, 1));
    const OTHER: HandshakeSource = HandshakeSource::V4(Ipv4Addr::new(192, 0, 2, 2));

    /// Marks the handshake under test; all others have 0.
    const MEMBER: u32 = 1;

    struct Rig {
        table: HandshakeTable<u32>,
        now: Instant,
    }

    impl Rig {
        /// Returns a table whose slots are all taken by silent connections of one source.
        fn new() -> Self {
            let mut rig = Self { table: HandshakeTable::default(), now: Instant::now() };
            rig.flood(3_000);
            assert_eq!(rig.table.handshakes.len(), HANDSHAKES_COUNT_MAX);
            rig
        }

        fn add(&mut self, source: HandshakeSource, stop: u32) -> TakenSlot<u32> {
            self.table.add(self.now, source, stop).unwrap()
        }

        /// Dials once in each of these milliseconds. None of them takes the slot of the member.
        fn flood(&mut self, ms: u64) {
            for _ in 0..ms {
                self.now += Duration::from_millis(1);
                assert!(!matches!(self.table.add(self.now, CROWD, 0), Some((_, Some((_, MEMBER))))));
            }
        }
    }

    #[test]
    fn a_source_with_few_handshakes_keeps_them_during_a_flood() {
        let mut rig = Rig::new();
        rig.add(OTHER, MEMBER);
        rig.flood(5_000);
    }

    #[test]
    fn member_at_the_flooding_address_can_finish_its_proof() {
        let mut rig = Rig::new();
        rig.now += KEPT;
        let (member, _) = rig.add(CROWD, MEMBER);
        rig.flood(KEPT.as_millis() as u64 - 1);
        rig.table.has_proved(rig.now, member);
        rig.flood(5_000);
    }

    #[test]
    fn the_newest_handshakes_of_a_fast_source_keep_their_slots() {
        let mut rig = Rig::new();
        let slots = HANDSHAKES_COUNT_MAX / 2;
        rig.now += KEPT;
        (0..slots).for_each(|_| _ = rig.add(CROWD, 0));
        assert_eq!(rig.table.add(rig.now, CROWD, 0), None);
        // Other sources do not wait.
        rig.add(OTHER, MEMBER);
        rig.now += KEPT;
        rig.add(CROWD, 0);
    }

    #[test]
    fn source_with_a_recent_proof_replaces_none_of_its_handshakes() {
        let mut rig = Rig::new();
        rig.table.has_proved(rig.now, 0);
        assert_eq!(rig.table.add(rig.now + SILENT_AFTER / 2, CROWD, 0), None);
        assert!(rig.table.add(rig.now + SILENT_AFTER, CROWD, 0).is_some());
    }

    #[test]
    fn silent_members_leave_half_of_the_slots_to_another_source() {
        let mut rig = Rig::new();
        (0..rig.table.next).for_each(|number| rig.table.has_proved(rig.now, number));
        let taken = std::iter::from_fn(|| rig.table.add(rig.now, OTHER, 0));
        assert_eq!(taken.count(), HANDSHAKES_COUNT_MAX / 2);
    }

    #[test]
    fn addresses_of_one_ipv6_network_are_one_source() {
        let source = |text: &str| HandshakeSource::from(IncomingAddr::Ip(text.parse().unwrap()));
        assert_eq!(source("[2001:db8::1]:1"), source("[2001:db8::ffff:2]:2"));
        assert_eq!(source("[2001:db8::1]:1"), source("[2001:db8:0:1::1]:1"));
        assert_ne!(source("[2001:db8::1]:1"), source("[2001:db8:1::1]:1"));
        assert_eq!(source("[::ffff:192.0.2.1]:1"), CROWD);
        assert_ne!(source("192.0.2.2:1"), CROWD);
    }
}
