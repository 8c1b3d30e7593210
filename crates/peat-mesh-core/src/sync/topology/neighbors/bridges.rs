//! Decides when a node of a large formation dials another site.
//!
//! Gossip crosses a far link only between two nodes that have no near peers. Every other far session is a bridge: its ends hand on
//! changes between the gossip of their sides. Nodes close bridges that close a circle, and take turns to dial the far peers that
//! no chain of links reaches.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::id::EndpointId;
use crate::limits;
use crate::presence::SiteMap;
use crate::sync::topology::peers::Peers;

/// Time from the loss of a peer to the first dial, in milliseconds. Other nodes report their lost links in this time.
const FIRST_TURN_MS: u64 = 500;
/// Time between the turns of two nodes, in milliseconds. Enough for a handshake and the records that report it.
const TURN_MS: u64 = 2_000;
/// After their first turn, all nodes but the first one together dial once in this time, in milliseconds.
const LATER_TURNS_MS: u64 = 30_000;

/// The far peers that this node cannot reach, and which of them it dials.
#[derive(Debug, Default)]
pub(crate) struct Bridges {
    /// Peers to which this node has a bridge, or had one that failed. They are dialed without waiting for a turn.
    pub(crate) partners: BTreeSet<EndpointId>,
    missing: BTreeSet<EndpointId>,
    /// When a peer was last added to `missing`.
    missing_since_ms: u64,
    /// The peer of the current turn, and the number of its failed dials before the turn.
    target: Option<(EndpointId, u32)>,
    /// When the last turn of this node ended.
    turn_ended_ms: Option<u64>,
    pub(crate) next_turn_ms: Option<u64>,
}

/// Returns whether a session with a peer would be a bridge. `has_site`: this node is connected to a near peer.
pub(crate) fn needs_bridge(peers: &Peers, sites: &SiteMap, has_site: bool, peer: EndpointId) -> bool {
    peers.is_far(peer) && !sites.is_one_site(peers.me, peer) && (has_site || sites.site_size(peer) > 1)
}

impl Bridges {
    /// Finds the missing peers, after the map or the known peers have changed.
    pub(crate) fn look(&mut self, now_ms: u64, peers: &mut Peers, sites: &SiteMap) {
        let has_site = sites.site_size(peers.me) > 1;
        let is_missing =
            |peer: &EndpointId| needs_bridge(peers, sites, has_site, *peer) && !sites.is_reached(*peer);
        let missing: BTreeSet<EndpointId> = peers.reachable().filter(is_missing).collect();
        for peer in missing.difference(&self.missing) {
            peers.forget_failures(*peer);
            self.missing_since_ms = now_ms;
        }
        self.missing = missing;
        self.partners.retain(|peer| peers.is_far(*peer));
    }

    /// Starts the turns again, because this node has a new way into the network.
    pub(crate) fn start_over(&mut self, now_ms: u64) {
        (self.missing_since_ms, self.turn_ended_ms) = (now_ms, None);
    }

    /// Returns the peers to dial.
    pub(crate) fn sought(&mut self, now_ms: u64, peers: &Peers, sites: &SiteMap) -> BTreeSet<EndpointId> {
        let is_over = |(peer, failures): &mut (EndpointId, u32)| {
            !self.missing.contains(peer) || peers.conn(*peer).is_some() || peers.failures(*peer) > *failures
        };
        if self.target.take_if(is_over).is_some() {
            self.turn_ended_ms = Some(now_ms);
        }
        let is_free = |peer: &EndpointId| !self.partners.contains(peer) && peers.conn(*peer).is_none();
        let mut candidates = self.missing.iter().copied().filter(is_free).peekable();
        let is_waiting = self.target.is_none() && candidates.peek().is_some();
        self.next_turn_ms = is_waiting.then(|| self.turn_ms(sites));
        if self.next_turn_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
            // Each node has an order of its own, so that no peer gets the bridges of all sites.
            let number = |id: EndpointId| u64::from_le_bytes(id.tag().0);
            let order = |peer: &EndpointId| {
                (peers.failures(*peer), Reverse(sites.site_size(*peer)), number(*peer) ^ number(peers.me))
            };
            self.target = candidates.min_by_key(order).map(|peer| (peer, peers.failures(peer)));
        }
        self.partners.intersection(&self.missing).copied().chain(self.target.map(|(peer, _)| peer)).collect()
    }

    /// Returns the time of this node's next turn.
    fn turn_ms(&self, sites: &SiteMap) -> u64 {
        let first_ms = self.missing_since_ms + FIRST_TURN_MS + TURN_MS * sites.rank as u64;
        let Some(ended_ms) = self.turn_ended_ms else { return first_ms };
        let is_long = ended_ms >= self.missing_since_ms + limits::DIAL_RECENT_MS;
        let again_ms = match (sites.rank, is_long) {
            (0, false) => ended_ms + TURN_MS,
            (0, true) => ended_ms + limits::DIAL_RETRY_MS_MAX,
            (_, false) => ended_ms + LATER_TURNS_MS * sites.members_count as u64,
            (_, true) => ended_ms + limits::DIAL_RARE_MS * sites.members_count as u64,
        };
        first_ms.max(again_ms)
    }
}
