//! The dials of a leaf with a sync interval that is backing off, because it cannot reach any hub.
//!
//! Such a leaf normally only knocks. When the engine begins a *search*, each hub also gets what finds it behind a firewall that drops
//! knocks: a brief dial, and a knock over the relays. The cost of a search hardly depends on the number of hubs, because they share one
//! login at the relay and take turns with the brief dials.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use iroh::endpoint::Connection;
use iroh::{EndpointAddr, TransportAddr};
use peat_mesh_core::sync::io::DialError;
use peat_mesh_core::{EndpointId, limits};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::attempts::{Dial, direct};
use super::knock;

/// When a knock is repeated. A single lost packet would otherwise delay the sync by minutes.
const SECOND_KNOCK_AFTER: Duration = Duration::from_millis(2_200);
/// How long a dial waits for an answer to its knocks. The second answer has time to arrive over a satellite, and no third knock is sent.
const KNOCKS_WAIT: Duration = Duration::from_secs(4);
/// How many addresses get a brief dial in one search, on average. Each costs 1.2 kB, and up to as much again for an ICMP error.
const BRIEF_ADDRESSES_COUNT: usize = 2;
/// The same for a leaf with relays. It also pays for a login, and a relay is another way past a firewall that drops knocks.
const RELAYED_BRIEF_ADDRESSES_COUNT: usize = 1;
/// After this many failed dials of a hub that had answered a knock, its answers no longer count. A hub whose network an admin has switched
/// off still answers knocks, and so does one behind a link that drops large packets.
const VAIN_DIALS_COUNT_MAX: u32 = 2;
/// Such a hub is dialed over a relay in only one of this many searches, because that costs a second login.
const VAIN_RELAY_SEARCHES_COUNT: u64 = 4;

/// What a leaf remembers about its failed dials.
#[derive(Debug, Default)]
pub(super) struct Searches {
    has_relays: bool,
    hubs: Mutex<BTreeMap<EndpointId, SoughtHub>>,
    /// The latest search, and the hubs that have answered at a relay in it.
    at_relay: Mutex<(u64, Arc<OnceCell<Vec<iroh::EndpointId>>>)>,
}

#[derive(Debug, Default)]
struct SoughtHub {
    /// The search during which the hub was last dialed.
    search: Option<u64>,
    addresses_count: usize,
    /// Failed dials after a knock was answered at an address.
    vain_direct_count: u32,
    /// The same for knocks over a relay.
    vain_relayed_count: u32,
    /// The key and the address of the node that has answered in the place of this hub, and has rejected the leaf.
    rejecting: Option<(EndpointId, SocketAddr)>,
}

/// What one dial may try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DialPlan {
    /// Whether a client is waiting, so that the brief dial doesn't wait for the knocks.
    is_needed: bool,
    may_knock: bool,
    may_dial_briefly: bool,
    /// The search whose login at the relays it may use.
    relay_search: Option<u64>,
}

impl Searches {
    pub(super) fn new(has_relays: bool) -> Self {
        Self { has_relays, ..Self::default() }
    }

    fn hubs(&self) -> MutexGuard<'_, BTreeMap<EndpointId, SoughtHub>> {
        self.hubs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets all failures, because a hub has passed the handshake.
    pub(super) fn connected(&self) {
        self.hubs().clear();
    }

    pub(super) fn set_rejecting(&self, hub: EndpointId, other: (EndpointId, SocketAddr)) {
        self.hubs().entry(hub).and_modify(|hub| hub.rejecting = Some(other));
    }

    pub(super) fn take_rejecting(&self, hub: EndpointId) -> Option<(EndpointId, SocketAddr)> {
        self.hubs().get_mut(&hub)?.rejecting.take()
    }

    /// Records a dial, and returns its plan. Returns `None` for an ordinary dial.
    pub(super) fn plan(
        &self,
        peer: EndpointId,
        addresses_count: usize,
        search: u64,
        is_backing_off: bool,
    ) -> Option<DialPlan> {
        let mut hubs = self.hubs();
        if hubs.len() > limits::PEERS_COUNT_MAX {
            hubs.clear();
        }
        hubs.entry(peer).or_default().addresses_count = addresses_count;
        let with_addresses = || hubs.iter().filter(|(_, hub)| hub.addresses_count > 0);
        let all_count: usize = with_addresses().map(|(_, hub)| hub.addresses_count).sum();
        let brief_count = if self.has_relays { RELAYED_BRIEF_ADDRESSES_COUNT } else { BRIEF_ADDRESSES_COUNT };
        let turns_count = all_count.div_ceil(brief_count).max(1) as u64;
        let rank = with_addresses().take_while(|(id, _)| **id != peer).count() as u64;
        let has_turn = !is_backing_off || (search + rank).is_multiple_of(turns_count);
        let hub = hubs.get_mut(&peer)?;
        let is_search = hub.search.replace(search).map_or(is_backing_off, |last| last != search);
        if !is_backing_off {
            (hub.vain_direct_count, hub.vain_relayed_count) = (0, 0);
        }
        let may_knock = hub.vain_direct_count < VAIN_DIALS_COUNT_MAX;
        let trusts_relay =
            hub.vain_relayed_count < VAIN_DIALS_COUNT_MAX || search.is_multiple_of(VAIN_RELAY_SEARCHES_COUNT);
        (is_backing_off || is_search).then_some(DialPlan {
            is_needed: !is_backing_off,
            may_knock,
            // A hub that gets no knocks would otherwise hear nothing from this leaf between its turns.
            may_dial_briefly: is_search && (has_turn || !may_knock),
            relay_search: (is_search && trusts_relay).then_some(search),
        })
    }

    /// Returns the shared result of a search at the relays, and the hubs to look for.
    fn relay_search(&self, search: u64) -> (Arc<OnceCell<Vec<iroh::EndpointId>>>, Vec<iroh::EndpointId>) {
        let hubs = self.hubs().keys().filter_map(|id| iroh::EndpointId::from_bytes(&id.0).ok()).collect();
        let mut at_relay = self.at_relay.lock().unwrap_or_else(PoisonError::into_inner);
        if at_relay.0 != search {
            *at_relay = (search, Arc::default());
        }
        (Arc::clone(&at_relay.1), hubs)
    }
}

/// Opens the QUIC connection in the ways that the plan allows, the cheapest one first.
pub(super) async fn reach(
    dial: &Dial<'_>,
    address: &EndpointAddr,
    plan: DialPlan,
) -> Result<Connection, DialError> {
    let (shared, peer) = (dial.shared, EndpointId(*address.id.as_bytes()));
    let (searches, addresses) = (&shared.searches, Vec::from_iter(address.ip_addrs().copied()));
    let is_silence = |result: &Result<_, _>| matches!(result, Err(DialError::NoAnswer | DialError::Other(_)));
    let knocking = async {
        (plan.may_knock && !addresses.is_empty()).then_some(())?;
        timeout(KNOCKS_WAIT, knock::until_answered(shared, &addresses, SECOND_KNOCK_AFTER)).await.ok()
    };
    let briefly = || async {
        match plan.may_dial_briefly && !addresses.is_empty() {
            true => Box::pin(dial.briefly(&direct(address))).await,
            false => Err(DialError::NoAnswer),
        }
    };
    let answered = if plan.is_needed {
        let dialing =
            async { Some(briefly().await).filter(|result| !is_silence(result)).map_or(Ok(()), Err) };
        match tokio::try_join!(dialing, knocking.map(Ok)) {
            Ok(((), answered)) => answered,
            Err(result) => return result,
        }
    } else {
        knocking.await
    };
    let result = match answered {
        Some(answered) => {
            let address = EndpointAddr::from_parts(address.id, [TransportAddr::Ip(answered)]);
            let result = Box::pin(dial.fully(&address)).await;
            searches
                .hubs()
                .entry(peer)
                .and_modify(|hub| hub.vain_direct_count += u32::from(is_silence(&result)));
            result
        }
        None if plan.is_needed => Err(DialError::NoAnswer),
        None => briefly().await,
    };
    let Some(search) = plan.relay_search.filter(|_| is_silence(&result) && shared.relays.is_on_demand) else {
        return result;
    };
    let (found, hubs) = searches.relay_search(search);
    let found =
        found.get_or_init(|| async { Box::pin(shared.relays.find(&hubs)).await.unwrap_or_default() }).await;
    if !found.contains(&address.id) {
        return result;
    }
    // A handshake that passes resets the count.
    searches.hubs().entry(peer).and_modify(|hub| hub.vain_relayed_count += 1);
    // Addresses that answer only knocks would get several attempts, from two ports.
    let ways = address.addrs.iter().filter(|way| plan.may_knock || way.is_relay()).cloned();
    Box::pin(dial.fully(&EndpointAddr::from_parts(address.id, ways))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUBS: [EndpointId; 2] = [EndpointId([1; 32]), EndpointId([2; 32])];
    const KNOCK: DialPlan =
        DialPlan { is_needed: false, may_knock: true, may_dial_briefly: false, relay_search: None };

    #[test]
    fn hub_gets_the_expensive_steps_once_per_search() {
        let searches = Searches::default();
        let plan = |search, is_backing_off| searches.plan(HUBS[0], 1, search, is_backing_off);
        let all = |search| Some(DialPlan { may_dial_briefly: true, relay_search: Some(search), ..KNOCK });
        assert_eq!([plan(0, false), plan(0, false)], [None, None]);
        assert_eq!([plan(1, true), plan(1, true)], [all(1), Some(KNOCK)]);
        assert_eq!(
            [plan(2, false), plan(2, false)],
            [all(2).map(|plan| DialPlan { is_needed: true, ..plan }), None],
            "a client is waiting"
        );
        searches.connected();
        assert_eq!(plan(3, false), None);
    }

    #[test]
    fn hubs_with_many_addresses_take_turns_unless_a_client_is_waiting() {
        let searches = Searches::default();
        let briefs = |search, is_backing_off| {
            HUBS.map(|hub| {
                searches.plan(hub, 2, search, is_backing_off).is_some_and(|plan| plan.may_dial_briefly)
            })
        };
        briefs(0, false);
        assert_eq!([briefs(1, true), briefs(2, true)], [[false, true], [true, false]]);
        assert_eq!(briefs(3, false), [true, true]);
    }
}
