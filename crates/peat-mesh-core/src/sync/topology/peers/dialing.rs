//! Decides which peer to dial next.
//!
//! Any host in the network can announce fake peers. Members are therefore dialed as soon as they are due. Peers that
//! have not authenticated yet share a rate limit when there are more peers than this node connects to: they may be
//! fake, or belong to a large formation, where a few connections are enough.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::{DialState, Peer, Peers};
use crate::id::EndpointId;
use crate::limits;

/// How long far peers wait for near ones when there are many peers, in milliseconds. Near peers can report that the formation is
/// large, and that another node connects the sites.
const NEAR_FIRST_MS: u64 = 2_000;

/// The rate limit for dials of peers that have not authenticated yet.
#[derive(Debug)]
pub(super) struct DialRate {
    /// Start of the current period.
    since_ms: u64,
    /// Dials in the current period.
    count: usize,
    /// Most dials in the current period.
    count_max: usize,
}

impl Default for DialRate {
    fn default() -> Self {
        Self { since_ms: 0, count: 0, count_max: limits::NEW_PEER_DIALS_COUNT_MIN }
    }
}

impl DialRate {
    /// Returns the time from which the next dial may start.
    fn next_ms(&self) -> u64 {
        if self.count >= self.count_max { self.since_ms + limits::NEW_PEER_DIALS_EVERY_MS } else { 0 }
    }

    fn start(&mut self, now_ms: u64) {
        if self.count == 0 || now_ms >= self.since_ms + limits::NEW_PEER_DIALS_EVERY_MS {
            if self.count >= self.count_max {
                self.count_max = (2 * self.count_max).min(limits::NEW_PEER_DIALS_COUNT_MAX);
            }
            (self.since_ms, self.count) = (now_ms, 0);
        }
        self.count += 1;
    }
}

impl Peers {
    pub(crate) fn next_dial(&mut self, now_ms: u64) -> Option<(EndpointId, Vec<SocketAddr>)> {
        let (_, id) = self.dials().filter(|(at_ms, _)| *at_ms <= now_ms).min()?;
        let peer = self.peers.get_mut(&id)?;
        if self.wanted.is_none() && !is_proven(&self.kept, id, peer) {
            self.new_dials.start(now_ms);
        }
        peer.dial_anew_at_ms = None;
        if let DialState::Live(_) = peer.status {
            return Some((id, peer.addresses.known()));
        }
        peer.status = DialState::Dialing;
        peer.since_ms = now_ms;
        Some((id, peer.addresses.dialable().to_vec()))
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        let switches = self.switching.values().map(|(until_ms, _)| *until_ms);
        self.dials().map(|(at_ms, _)| at_ms).chain(switches).chain(self.duplicate.next_wakeup()).min()
    }

    /// Returns the peers that have to be dialed, each with the time of the dial.
    fn dials(&self) -> impl Iterator<Item = (u64, EndpointId)> {
        let due = |id: &EndpointId, peer: &Peer| Some((peer.dial_at_ms(self.is_relayed)?, *id));
        let of_all = self.wanted.is_none().then(|| {
            let is_few = self.peers.len() <= self.all_count_max;
            let new_at_ms = if is_few { 0 } else { self.new_dials.next_ms() };
            self.peers.iter().filter_map(move |(id, peer)| {
                let (at_ms, id) = due(id, peer)?;
                let is_later = !is_few && peer.is_far() && self.knows_near_peers && !peer.was_connected;
                let at_ms = if is_later && !self.is_kept(id) {
                    at_ms.max(peer.since_ms + NEAR_FIRST_MS)
                } else {
                    at_ms
                };
                Some((if is_proven(&self.kept, id, peer) { at_ms } else { at_ms.max(new_at_ms) }, id))
            })
        });
        // No rate limit: gossip needs few peers, and needs them now.
        let of_wanted =
            self.wanted.iter().flat_map(|wanted| wanted.iter().chain(&self.kept).chain(&self.sought));
        let of_wanted = of_wanted.filter_map(move |id| due(id, self.peers.get(id)?));
        of_all.into_iter().flatten().chain(of_wanted)
    }
}

/// Returns whether a peer certainly exists: it is a member or a permanent neighbor.
fn is_proven(kept: &BTreeSet<EndpointId>, id: EndpointId, peer: &Peer) -> bool {
    peer.is_member || kept.contains(&id)
}
