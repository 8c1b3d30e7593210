//! Large formations: which peers to connect to.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::{DialState, Peer, Peers};
use crate::id::EndpointId;
use crate::limits;

impl Peers {
    /// Sets the peers that are always connected. Gossip does not use them.
    pub(crate) fn keep(&mut self, kept: BTreeSet<EndpointId>) {
        self.kept = kept;
    }

    /// Sets the permanent neighbors. Returns whether they have changed.
    pub(crate) fn set_neighbors(&mut self, neighbors: BTreeSet<EndpointId>) -> bool {
        let has_changed = self.neighbors != neighbors;
        self.neighbors = neighbors;
        has_changed
    }

    /// Returns whether gossip uses the connection to a peer for a few messages only.
    pub(crate) fn is_passing(&self, id: EndpointId) -> bool {
        self.wanted.is_some() && !self.neighbors.contains(&id)
    }

    pub(crate) fn set_spoke(&mut self, id: EndpointId, is_spoke: bool) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.is_spoke = is_spoke;
        }
    }

    pub(crate) fn is_kept(&self, id: EndpointId) -> bool {
        self.kept.contains(&id)
    }

    /// Sets the peers to connect to. New ones are dialed immediately.
    pub(crate) fn want(&mut self, now_ms: u64, wanted: Option<BTreeSet<EndpointId>>, is_large: bool) {
        self.is_large = is_large;
        let is_new =
            |id: &EndpointId| self.wanted.as_ref().is_none_or(|old| !old.contains(id)) && wanted.is_some();
        for id in wanted.iter().flatten().filter(|id| is_new(id)) {
            if let Some(peer) = self.peers.get_mut(id)
                && let DialState::Idle { dial_at_ms } = &mut peer.status
            {
                *dial_at_ms = now_ms;
            }
        }
        self.wanted = wanted;
    }

    /// Sets the far peers that are dialed for a bridge.
    pub(crate) fn seek(&mut self, sought: BTreeSet<EndpointId>) {
        self.sought = sought;
    }

    /// Returns the number of failed dials of a peer in a row.
    pub(crate) fn failures(&self, id: EndpointId) -> u32 {
        self.peers.get(&id).map_or(0, |peer| peer.backoff.failures)
    }

    /// Returns whether the first dial of a peer, or the connection from it, has not ended yet.
    pub(crate) fn is_in_first_try(&self, id: EndpointId) -> bool {
        self.peers
            .get(&id)
            .is_some_and(|peer| peer.backoff.failures == 0 && !matches!(peer.status, DialState::Idle { .. }))
    }

    pub(crate) fn is_dialing(&self) -> bool {
        self.peers.values().any(|peer| peer.status == DialState::Dialing)
    }

    /// Dials no peer, and forgets all failures, because this leaf has hung up after a sync.
    pub(crate) fn rest(&mut self, now_ms: u64) {
        self.want(now_ms, Some(BTreeSet::new()), false);
        self.was_accepted();
        for peer in self.peers.values_mut() {
            (peer.backoff, peer.last_error, peer.dial_error) = Default::default();
        }
    }

    pub(crate) fn forget_failures(&mut self, id: EndpointId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.backoff.failures = 0;
        }
    }

    pub(crate) fn heard(
        &mut self,
        now_ms: u64,
        id: EndpointId,
        mut addresses: Vec<SocketAddr>,
        is_member: bool,
    ) {
        addresses.truncate(limits::PEER_ADDRESSES_COUNT_MAX);
        if id != self.me
            && let Some(peer) = self.entry(now_ms, id, is_member)
        {
            peer.addresses.heard = addresses;
        }
    }

    pub(crate) fn keeps_neighbors(&self) -> bool {
        self.wanted.is_some()
    }

    pub(crate) fn is_wanted(&self, id: EndpointId) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| wanted.contains(&id))
            || self.is_kept(id)
            || self.sought.contains(&id)
    }

    /// Returns the number of members that are connected or listed by this node's own discovery, without spokes.
    pub(crate) fn known(&self) -> usize {
        let is_known = |peer: &&Peer| {
            peer.is_discovered && peer.is_member
                || matches!(peer.status, DialState::Live(_)) && !peer.is_spoke
        };
        self.peers.values().filter(is_known).count()
    }

    /// Returns the peers that gossip can use: connected or possible to dial.
    pub(crate) fn reachable(&self) -> impl Iterator<Item = EndpointId> {
        let is_relayed = self.is_relayed;
        let is_one = move |id: &EndpointId, peer: &Peer| {
            !self.is_kept(*id) && !peer.is_spoke && peer.is_reachable(is_relayed)
        };
        self.peers.iter().filter(move |(id, peer)| is_one(id, peer)).map(|(id, _)| *id)
    }

    pub(crate) fn is_member(&self, id: EndpointId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.is_member)
    }

    pub(crate) fn is_reachable(&self, id: EndpointId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.is_reachable(self.is_relayed))
    }

    pub(crate) fn addresses(&self, id: EndpointId) -> Vec<SocketAddr> {
        self.peers.get(&id).map(|peer| peer.addresses.known()).unwrap_or_default()
    }
}
