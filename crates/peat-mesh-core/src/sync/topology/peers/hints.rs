//! Events that make a dial promising: the network is back, or other nodes reach a peer.

use super::{DialState, Peer, Peers};
use crate::id::{Distance, EndpointId};
use crate::presence::{Introduction, SiteMap};

/// Time from an introduction to the dial, in milliseconds. A new node catches up with its first peer in this time.
const INTRODUCED_DIAL_MS: u64 = 1_000;

impl Peers {
    /// Records the distance that a connection to a peer is expected to have.
    pub(crate) fn located(&mut self, now_ms: u64, id: EndpointId, distance: Distance) {
        if id != self.me && self.conn(id).is_none() && self.entry(now_ms, id, false).is_some() {
            self.set_distance(id, distance);
        }
    }

    pub(crate) fn set_distance(&mut self, id: EndpointId, distance: Distance) {
        if let Some(peer) = self.peers.get_mut(&id).filter(|_| distance != Distance::Unknown) {
            peer.distance = distance;
            self.knows_near_peers |= !peer.is_far();
        }
    }

    pub(crate) fn is_far(&self, id: EndpointId) -> bool {
        self.peers.get(&id).is_some_and(Peer::is_far)
    }

    pub(crate) fn is_near(&self, id: EndpointId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.distance == Distance::Near)
    }

    /// Dials all peers without a connection now, because this node has a new way into the network.
    pub(crate) fn online(&mut self, now_ms: u64) {
        for peer in self.peers.values_mut() {
            peer.backoff.failures = 0;
            // A peer that had dialed this node cannot know that it is back.
            peer.addresses.try_last();
            match &mut peer.status {
                DialState::Idle { dial_at_ms } => *dial_at_ms = now_ms,
                DialState::Dialing => peer.dial_anew_at_ms = Some(now_ms),
                DialState::Live(_) => {}
            }
        }
    }

    /// Dials far peers that other nodes have just reached, and unconfirmed peers that other nodes have just lost.
    pub(crate) fn follow(&mut self, now_ms: u64, sites: &SiteMap) {
        self.peers.retain(|id, peer| !peer.is_unconfirmed() || sites.site_size(*id) > 0);
        for (id, peer) in &mut self.peers {
            let was_reached = std::mem::replace(&mut peer.is_reached, sites.is_reached(*id));
            let is_promising =
                if peer.is_unconfirmed() { !peer.is_reached } else { peer.is_far() && peer.is_reached };
            if let DialState::Idle { dial_at_ms } = &mut peer.status
                && was_reached != peer.is_reached
                && is_promising
                && peer.dial_error.is_some()
            {
                *dial_at_ms = now_ms;
            }
            if peer.addresses.introduced.is_some() && sites.site_size(*id) == 0 {
                // Presence has forgotten the node.
                peer.addresses.introduced = None;
            }
        }
    }

    /// Adds a peer of a peer, unless discovery is in charge of it.
    pub(crate) fn introduce(&mut self, now_ms: u64, introduction: Introduction) {
        let Introduction { peer: id, name, address, distance } = introduction;
        if address.is_none() && !self.is_relayed {
            return;
        }
        let dial_ms = now_ms + INTRODUCED_DIAL_MS * if self.me < id { 1 } else { 2 };
        let Some(peer) = self.entry(now_ms, id, true).filter(|peer| !peer.was_discovered) else { return };
        let addresses = Some(Vec::from_iter(address));
        if peer.addresses.introduced == addresses {
            return;
        }
        (peer.addresses.introduced, peer.name, peer.is_reached) = (addresses, Some(name), true);
        if let DialState::Idle { dial_at_ms } = &mut peer.status {
            (*dial_at_ms, peer.distance) = (dial_ms, distance);
            peer.backoff.failures = 0;
        }
    }
}
