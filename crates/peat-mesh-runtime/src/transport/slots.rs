//! Slots for handshakes of incoming connections.
//!
//! When all slots are taken, a new connection replaces the oldest handshake of the source with the most handshakes. So
//! silent connections cannot keep members out. A peer that has proved its membership loses its slot only when such peers
//! have more than half of all slots.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use iroh::endpoint::IncomingAddr;
use peat_mesh_core::EndpointId;
use tokio_util::sync::CancellationToken;

/// Most handshakes at the same time.
const HANDSHAKES_COUNT_MAX: usize = 256;
/// How long a handshake keeps its slot when its own source opens further connections. A member needs one round trip to
/// prove its membership.
const KEPT: Duration = Duration::from_millis(200);

/// The origin of a connection. An attacker can have many ports and IPv6 addresses, but only few origins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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

/// The current handshakes, by ascending number. `T` stops a handshake.
#[derive(Debug)]
struct HandshakeTable<T> {
    next: u64,
    handshakes: BTreeMap<u64, Handshake<T>>,
}

#[derive(Debug)]
struct Handshake<T> {
    source: HandshakeSource,
    since: Instant,
    is_member: bool,
    stop: T,
}

impl<T> Default for HandshakeTable<T> {
    fn default() -> Self {
        Self { next: 0, handshakes: BTreeMap::new() }
    }
}

impl<T> HandshakeTable<T> {
    /// Adds a handshake. Returns its number, and the `T` of the handshake that loses its slot, if any. `None` when all
    /// slots are taken and no handshake may lose its slot yet.
    fn add(&mut self, now: Instant, source: HandshakeSource, stop: T) -> Option<(u64, Option<T>)> {
        let lost = match self.handshakes.len() < HANDSHAKES_COUNT_MAX {
            true => None,
            false => self.handshakes.remove(&self.loser(now, source)?),
        };
        let number = self.next;
        self.next += 1;
        self.handshakes.insert(number, Handshake { source, since: now, is_member: false, stop });
        Some((number, lost.map(|handshake| handshake.stop)))
    }

    /// Returns the oldest handshake of the source with the most. If the newcomer's source has as many, that handshake
    /// keeps its slot for [`KEPT`].
    fn loser(&self, now: Instant, newcomer: HandshakeSource) -> Option<u64> {
        let members = self.handshakes.values().filter(|handshake| handshake.is_member).count();
        let of_members = members > HANDSHAKES_COUNT_MAX / 2;
        let mut sources: BTreeMap<HandshakeSource, (usize, Reverse<u64>)> = BTreeMap::new();
        for (number, handshake) in &self.handshakes {
            if handshake.is_member == of_members {
                sources.entry(handshake.source).or_insert((0, Reverse(*number))).0 += 1;
            }
        }
        let own = sources.get(&newcomer).map_or(0, |(count, _)| *count);
        let (count, Reverse(oldest)) = sources.into_values().max()?;
        let age = now.duration_since(self.handshakes.get(&oldest)?.since);
        (count > own + 1 || age >= KEPT).then_some(oldest)
    }

    fn has_proved(&mut self, number: u64) {
        if let Some(handshake) = self.handshakes.get_mut(&number) {
            handshake.is_member = true;
        }
    }
}

/// The slots of a node.
#[derive(Debug, Default)]
pub(super) struct Slots(Arc<Mutex<HandshakeTable<CancellationToken>>>);

impl Slots {
    /// Returns whether half of the slots are taken.
    pub(super) fn are_scarce(&self) -> bool {
        with(&self.0, |table| table.handshakes.len() >= HANDSHAKES_COUNT_MAX / 2)
    }

    /// Returns a slot, if necessary that of another handshake. `None` when the source opens connections too fast.
    pub(super) fn take(&self, source: HandshakeSource) -> Option<Slot> {
        let lost = CancellationToken::new();
        let (number, loser) = with(&self.0, |table| table.add(Instant::now(), source, lost.clone()))?;
        if let Some(loser) = loser {
            loser.cancel();
        }
        Some(Slot { number, lost, table: Arc::clone(&self.0) })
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
        with(&self.table, |table| table.has_proved(self.number));
    }

    /// Runs a part of the handshake. `None` when another handshake got the slot.
    pub(super) async fn run<F: Future>(&self, part: F) -> Option<F::Output> {
        self.lost.run_until_cancelled(part).await
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        with(&self.table, |table| table.handshakes.remove(&self.number));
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
            rig.flood(2_000);
            assert_eq!(rig.table.handshakes.len(), HANDSHAKES_COUNT_MAX);
            rig
        }

        fn add(&mut self, source: HandshakeSource, stop: u32) -> (u64, Option<u32>) {
            self.table.add(self.now, source, stop).unwrap()
        }

        /// Adds one connection in each of these milliseconds. None of them takes the slot of the member.
        fn flood(&mut self, ms: u64) {
            for _ in 0..ms {
                self.now += Duration::from_millis(1);
                assert_ne!(self.add(CROWD, 0).1, Some(MEMBER));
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
        let (member, _) = rig.add(CROWD, MEMBER);
        rig.flood(KEPT.as_millis() as u64);
        rig.table.has_proved(member);
        rig.flood(5_000);
    }

    #[test]
    fn the_newest_handshakes_of_a_fast_source_keep_their_slots() {
        let mut rig = Rig::new();
        let slots = HANDSHAKES_COUNT_MAX as u64;
        rig.now += KEPT;
        (0..slots).for_each(|_| _ = rig.add(CROWD, 0));
        assert_eq!(rig.table.add(rig.now, CROWD, 0), None);
        // Other sources do not wait.
        rig.add(OTHER, MEMBER);
        rig.now += KEPT;
        rig.add(CROWD, 0);
    }

    #[test]
    fn silent_members_leave_half_of_the_slots_to_others() {
        let mut rig = Rig::new();
        for _ in 0..5_000 {
            rig.now += Duration::from_millis(2);
            let (member, _) = rig.add(CROWD, 0);
            rig.table.has_proved(member);
        }
        let members = rig.table.handshakes.values().filter(|handshake| handshake.is_member).count();
        assert!(members <= HANDSHAKES_COUNT_MAX / 2 + 1, "{members}");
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
