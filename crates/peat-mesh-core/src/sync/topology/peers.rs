//! All known peers: their addresses, their state, and when to dial which one.
//!
//! Both nodes of a pair can dial. The node with the smaller id dials immediately, the other one after
//! [`limits::DIAL_GRACE_MS`], so usually there is only one connection. Failed dials are repeated forever, with random
//! waits that grow to [`limits::DIAL_RETRY_MS_MAX`], or to [`limits::BACKOFF_MS_MAX`] if this node is revoked.
//! A leaf also waits longer for hubs that refuse it, and while its sync keeps failing.
//! A peer that only other nodes have reached gets a few dials.

mod backoff;
mod dialing;
mod hints;
mod keys;
mod refusals;
mod switching;
#[cfg(test)]
mod tests;
mod thrift;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use backoff::Backoff;
use rand::Rng;
pub(crate) use thrift::Thrift;

use super::identity::Duplicate;
use crate::id::{ConnId, Distance, EndpointId, NodeName};
use crate::limits;
use crate::sync::io::{DialError, Disconnect};
use crate::sync::view::{PeerState, PeerView};
use crate::sync::violations::{Penalty, Violation, ViolationCounts};

/// A connection that lasts at least this long resets the backoff, in milliseconds.
const STEADY_MS: u64 = 10_000;
/// A peer that only other nodes have reached is not dialed after this many failures, until a hint comes.
const UNCONFIRMED_DIALS_COUNT: u32 = 3;
/// The time of the next dial of such a peer.
const NEVER_MS: u64 = u64::MAX;
/// Wait before the first dial of a far peer, in milliseconds. Discovery lists the other peers in this time.
const FAR_GRACE_MS: u64 = 50;

#[derive(Debug)]
struct Peer {
    name: Option<NodeName>,
    is_discovered: bool,
    addresses: Addresses,
    status: DialState,
    /// Time of an extra dial, while another dial is running or a connection is in use.
    dial_anew_at_ms: Option<u64>,
    since_ms: u64,
    backoff: Backoff,
    refusals: refusals::Refusals,
    last_error: Option<String>,
    /// Why the last dial failed. `None` while connected, and after a disconnect until a dial fails.
    dial_error: Option<DialError>,
    /// Protocol violations of the peer.
    penalty: Penalty,
    /// Whether the peer has authenticated itself, to this node or to another member.
    is_member: bool,
    was_discovered: bool,
    was_connected: bool,
    /// When a session that has ended last found both ends equal.
    in_step_ms: Option<u64>,
    /// The distance of the last connection, or the expected one of the next.
    distance: Distance,
    /// Whether a chain of links leads to the peer.
    is_reached: bool,
    /// Whether the last session was that of a [spoke](crate::sync::session::role::GossipUse::is_spoke).
    is_spoke: bool,
}

/// Where a peer can be reached.
#[derive(Debug, Default)]
struct Addresses {
    discovered: Vec<SocketAddr>,
    /// Addresses that other nodes have reported.
    heard: Vec<SocketAddr>,
    /// The address at which a connected peer reaches this one; empty for a relay. `None` without an introduction.
    introduced: Option<Vec<SocketAddr>>,
    /// Address of the last connection.
    reached: Option<SocketAddr>,
}

impl Addresses {
    fn dialable(&self) -> &[SocketAddr] {
        let sources = [&self.discovered, &self.heard].into_iter().chain(&self.introduced);
        sources.map(Vec::as_slice).find(|addresses| !addresses.is_empty()).unwrap_or_default()
    }

    /// Allows one dial at the address of the last connection, if no other address is known.
    fn try_last(&mut self) {
        if self.dialable().is_empty() {
            self.heard.extend(self.reached);
        }
    }

    /// Returns the discovered addresses, and that of the last connection.
    fn known(&self) -> Vec<SocketAddr> {
        let reached = self.reached.filter(|reached| !self.discovered.contains(reached));
        reached.into_iter().chain(self.discovered.iter().copied()).collect()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DialState {
    Idle { dial_at_ms: u64 },
    Dialing,
    Live(ConnId),
}

#[derive(Debug)]
pub(crate) struct Peers {
    /// This node.
    pub(crate) me: EndpointId,
    peers: BTreeMap<EndpointId, Peer>,
    /// Whether relays are available, so that discovered peers can be dialed without an address.
    pub(crate) is_relayed: bool,
    /// Keys that never enter the table.
    revoked: BTreeSet<EndpointId>,
    /// Leaves never enter it either, because they choose their hub themselves.
    leaves: BTreeSet<EndpointId>,
    /// Peers to connect to. `None` means all.
    wanted: Option<BTreeSet<EndpointId>>,
    /// The peers that are permanent neighbors.
    neighbors: BTreeSet<EndpointId>,
    /// Peers that are always connected and that gossip does not use.
    kept: BTreeSet<EndpointId>,
    /// Far peers that are dialed for a bridge.
    sought: BTreeSet<EndpointId>,
    knows_near_peers: bool,
    /// Whether the formation has more nodes than this node connects to.
    pub(crate) is_large: bool,
    /// The largest number of peers at which this node connects to all of them.
    pub(crate) all_count_max: usize,
    new_dials: dialing::DialRate,
    /// `None` unless this node is a leaf.
    turns: Option<refusals::HubTurns>,
    /// `None` unless this node is a leaf that is backing off.
    pub(crate) thrift: Option<Thrift>,
    /// The hubs of this leaf's group, which it dials before others.
    pub(crate) preferred: BTreeSet<NodeName>,
    /// Peers whose other connection is expected: until when, and the peer's name.
    switching: BTreeMap<EndpointId, (u64, NodeName)>,
    /// Protocol violations of all peers.
    pub(crate) violations: ViolationCounts,
    /// Whether another process uses this node's name.
    pub(crate) duplicate: Duplicate,
}

impl Peers {
    pub(crate) fn new(me: EndpointId) -> Self {
        Self {
            me,
            peers: BTreeMap::new(),
            is_relayed: false,
            revoked: BTreeSet::new(),
            leaves: BTreeSet::new(),
            wanted: None,
            neighbors: BTreeSet::new(),
            kept: BTreeSet::new(),
            sought: BTreeSet::new(),
            knows_near_peers: false,
            is_large: false,
            all_count_max: usize::MAX,
            new_dials: dialing::DialRate::default(),
            turns: None,
            thrift: None,
            preferred: BTreeSet::new(),
            switching: BTreeMap::new(),
            violations: ViolationCounts::default(),
            duplicate: Duplicate::default(),
        }
    }

    pub(crate) fn conn(&self, peer: EndpointId) -> Option<ConnId> {
        match self.peers.get(&peer)?.status {
            DialState::Live(conn) => Some(conn),
            _ => None,
        }
    }

    fn entry(&mut self, now_ms: u64, id: EndpointId, is_member: bool) -> Option<&mut Peer> {
        if self.is_left_out(id) {
            return None;
        }
        if !self.peers.contains_key(&id) && self.peers.len() >= limits::PEERS_COUNT_MAX {
            let least = self.least_needed(is_member)?;
            self.peers.remove(&least);
        }
        let peer = self.peers.entry(id).or_insert_with(|| Peer {
            name: None,
            is_discovered: false,
            addresses: Addresses::default(),
            status: DialState::Idle { dial_at_ms: now_ms },
            dial_anew_at_ms: None,
            since_ms: now_ms,
            backoff: Backoff::default(),
            refusals: refusals::Refusals::default(),
            last_error: None,
            dial_error: None,
            penalty: Penalty::default(),
            is_member: false,
            was_discovered: false,
            was_connected: false,
            in_step_ms: None,
            distance: Distance::Unknown,
            is_reached: false,
            is_spoke: false,
        });
        peer.is_member |= is_member;
        Some(peer)
    }

    /// Returns the peer to drop from a full table. A new peer that is no member only replaces undiscovered peers, and
    /// peers that are no members and could not be reached.
    fn least_needed(&self, for_member: bool) -> Option<EndpointId> {
        let may_go = |(id, peer): &(&EndpointId, &Peer)| {
            let is_in_use = matches!(peer.status, DialState::Live(_)) || self.is_kept(**id);
            let is_vain = !peer.is_discovered || !peer.is_member && peer.backoff.failures > 0;
            !is_in_use && (for_member || is_vain)
        };
        let rank = |(_, peer): &(&EndpointId, &Peer)| (peer.is_member, peer.is_discovered, peer.since_ms);
        self.peers.iter().filter(may_go).min_by_key(rank).map(|(id, _)| *id)
    }

    pub(crate) fn is_discovered(&self, id: EndpointId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.is_discovered)
    }

    /// Marks a peer as a member, because an authenticated node has sent a presence record of this peer.
    pub(crate) fn vouch(&mut self, id: EndpointId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.is_member = true;
        }
    }

    pub(crate) fn seen(
        &mut self,
        now_ms: u64,
        id: EndpointId,
        name: Option<NodeName>,
        mut addresses: Vec<SocketAddr>,
        is_member: bool,
    ) {
        if id == self.me {
            return;
        }
        let grace = if self.me < id { 0 } else { limits::DIAL_GRACE_MS };
        addresses.truncate(limits::PEER_ADDRESSES_COUNT_MAX);
        let Some(peer) = self.entry(now_ms, id, is_member) else { return };
        let grace = grace + if peer.is_far() { FAR_GRACE_MS } else { 0 };
        peer.name = name.or(peer.name.take());
        let moved = !peer.is_discovered || peer.addresses.discovered != addresses;
        let is_elsewhere = addresses.iter().any(|address| !peer.addresses.discovered.contains(address));
        (peer.is_discovered, peer.was_discovered, peer.addresses.introduced) = (true, true, None);
        peer.addresses.discovered = addresses;
        if is_elsewhere {
            // Another node can have answered at the old address.
            peer.refusals.turn_ms = 0;
        }
        match &mut peer.status {
            DialState::Idle { dial_at_ms } if moved => {
                peer.backoff.failures = 0;
                *dial_at_ms = now_ms + grace;
            }
            // A dial to the old address would take long to fail.
            DialState::Dialing if is_elsewhere => peer.dial_anew_at_ms = Some(now_ms),
            _ => {}
        }
    }

    /// Dials all connected peers again, because this node has lost an address. Only this node can know that connections
    /// are dead.
    pub(crate) fn address_lost(&mut self, now_ms: u64) {
        for peer in self.peers.values_mut().filter(|peer| matches!(peer.status, DialState::Live(_))) {
            peer.dial_anew_at_ms = Some(now_ms);
        }
    }

    pub(crate) fn gone(&mut self, id: EndpointId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.is_discovered = false;
            peer.addresses.discovered.clear();
        }
    }

    /// Removes a peer, unless it is connected or discovery lists it.
    pub(crate) fn dismiss(&mut self, id: EndpointId) {
        if self.conn(id).is_none() && !self.is_discovered(id) {
            self.peers.remove(&id);
        }
    }

    /// Records when the session that ends now last found both ends equal.
    pub(crate) fn session_ended(&mut self, id: EndpointId, in_step_ms: Option<u64>) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.in_step_ms = peer.in_step_ms.max(in_step_ms);
        }
    }

    pub(crate) fn dial_failed(&mut self, now_ms: u64, id: EndpointId, error: DialError, rng: &mut impl Rng) {
        if let Some(peer) = self.peers.get_mut(&id)
            && peer.status == DialState::Dialing
        {
            peer.backoff.dial_failed(now_ms, &error);
            peer.back_off(now_ms, self.thrift, rng);
            peer.last_error = Some(error.to_string());
            let is_lasting = error.is_lasting();
            peer.dial_error = Some(error);
            // Addresses from other nodes are tried only once.
            peer.addresses.heard.clear();
            if is_lasting {
                self.refused(now_ms, id, rng);
            }
        }
    }

    /// Records a new connection. Returns the known addresses of the peer.
    pub(crate) fn connected(
        &mut self,
        now_ms: u64,
        id: EndpointId,
        conn: ConnId,
        name: NodeName,
        address: Option<SocketAddr>,
    ) -> Vec<SocketAddr> {
        let Some(peer) = self.entry(now_ms, id, true) else {
            return address.into_iter().collect();
        };
        peer.name = Some(name);
        peer.addresses.reached = address;
        peer.status = DialState::Live(conn);
        peer.was_connected = true;
        peer.refusals.ask_ms = None;
        peer.backoff.forget_refusals();
        peer.dial_anew_at_ms = None;
        peer.since_ms = now_ms;
        peer.last_error = None;
        peer.dial_error = None;
        peer.addresses.known()
    }

    pub(crate) fn disconnected(
        &mut self,
        now_ms: u64,
        id: EndpointId,
        why: &Disconnect,
        reason: String,
        rng: &mut impl Rng,
    ) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if *why == Disconnect::NotNeeded {
            // This is no failure. If the peer is needed again, it is dialed immediately.
            (peer.backoff.failures, peer.status, peer.since_ms) =
                (0, DialState::Idle { dial_at_ms: now_ms }, now_ms);
            return;
        }
        peer.last_error = Some(reason);
        let was_steady = now_ms >= peer.since_ms + STEADY_MS;
        if was_steady {
            peer.backoff.was_steady(now_ms);
        }
        if let Disconnect::Unavailable(_) | Disconnect::Starting(_) = why {
            peer.backoff.was_refused();
        }
        if *why == Disconnect::DuplicateIdentity {
            peer.backoff.was_displaced(now_ms);
            // The peer had dialed this node, and does not dial again while it is connected to the other process.
            peer.addresses.try_last();
        }
        peer.dial_anew_at_ms = None;
        // These two causes ask for a new connection, and are no failures.
        let thrift =
            self.thrift.filter(|_| !matches!(why, Disconnect::OtherCollections | Disconnect::Duplicate));
        peer.back_off(now_ms, thrift, rng);
        if was_steady {
            self.was_accepted();
        } else if matches!(why, Disconnect::Unavailable(_)) || thrift.is_some() && self.is_frugal() {
            self.was_unavailable(now_ms, id, rng);
        }
    }

    /// Records a protocol violation.
    pub(crate) fn broke_rule(&mut self, now_ms: u64, id: EndpointId, rule: Violation) {
        self.violations.add(rule);
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.penalty.add(now_ms);
        }
    }

    /// Returns the cause if the peer is refused now, because of protocol violations.
    pub(crate) fn refusal(&self, now_ms: u64, id: EndpointId) -> Option<String> {
        self.peers.get(&id)?.penalty.refusal(now_ms)
    }

    pub(crate) fn views(&self) -> Vec<PeerView> {
        let mut views: Vec<PeerView> = self
            .peers
            .iter()
            .filter(|(_, peer)| !peer.is_unconfirmed())
            .map(|(id, peer)| {
                let mut view = peer.view(*id, self.is_relayed);
                if view.state == PeerState::Waiting && !self.is_wanted(*id) {
                    (view.state, view.next_dial_ms) = (PeerState::Idle, None);
                }
                view
            })
            .collect();
        views.sort_by(|a, b| (&a.name, a.peer).cmp(&(&b.name, b.peer)));
        views
    }
}

impl Peer {
    fn is_far(&self) -> bool {
        self.distance == Distance::Far
    }

    fn is_reachable(&self, is_relayed: bool) -> bool {
        self.can_be_dialed(is_relayed) || matches!(self.status, DialState::Live(_))
    }

    fn can_be_dialed(&self, is_relayed: bool) -> bool {
        is_relayed && (self.is_discovered || self.addresses.introduced.is_some())
            || !self.addresses.dialable().is_empty()
    }

    /// Returns the time before which nothing leads to a dial.
    fn barred_until_ms(&self) -> u64 {
        self.penalty.until_ms.max(self.backoff.revoked_until_ms).max(self.refusals.turn_ms)
    }

    /// Returns the time of the next dial.
    fn dial_at_ms(&self, is_relayed: bool) -> Option<u64> {
        match self.status {
            DialState::Idle { dial_at_ms } if self.can_be_dialed(is_relayed) && dial_at_ms != NEVER_MS => {
                Some(dial_at_ms.max(self.barred_until_ms()))
            }
            DialState::Idle { .. } => None,
            DialState::Dialing | DialState::Live(_) => self.dial_anew_at_ms,
        }
    }

    /// Returns whether only other nodes have reached the peer. A direct way may not exist, so failed dials are no error.
    fn is_unconfirmed(&self) -> bool {
        self.addresses.introduced.is_some() && !self.was_connected
    }

    fn back_off(&mut self, now_ms: u64, thrift: Option<Thrift>, rng: &mut impl Rng) {
        let wait_ms = self.backoff.next_ms(now_ms, rng).max(thrift.map_or(0, |thrift| thrift.wait_ms(rng)));
        let is_vain = self.is_unconfirmed() && self.backoff.failures >= UNCONFIRMED_DIALS_COUNT;
        self.status = DialState::Idle { dial_at_ms: if is_vain { NEVER_MS } else { now_ms + wait_ms } };
        self.since_ms = now_ms;
    }

    fn view(&self, id: EndpointId, is_relayed: bool) -> PeerView {
        let (state, conn, next_dial_ms) = match self.status {
            DialState::Live(conn) => (PeerState::Connected, Some(conn), None),
            DialState::Dialing => (PeerState::Dialing, None, None),
            DialState::Idle { dial_at_ms } if self.can_be_dialed(is_relayed) => {
                (PeerState::Waiting, None, Some(dial_at_ms.max(self.barred_until_ms())))
            }
            DialState::Idle { .. } => (PeerState::Lost, None, None),
        };
        let reason =
            self.refusals.reason.clone().filter(|_| self.dial_error == Some(DialError::OtherFormation));
        PeerView {
            state,
            is_discovered: self.is_discovered,
            was_connected: self.was_connected,
            last_in_step_ms: self.in_step_ms,
            conn,
            addresses: self.addresses.known(),
            next_dial_ms,
            last_error: reason.clone().or_else(|| self.last_error.clone()),
            dial_error: reason.map(DialError::Unsuitable).or_else(|| self.dial_error.clone()),
            ..PeerView::new(id, self.name.clone(), self.since_ms)
        }
    }
}
