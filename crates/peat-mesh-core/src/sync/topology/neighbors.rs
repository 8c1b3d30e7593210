//! Large formations: this node connects to a few neighbors, and gossip carries changes to all other nodes.
//!
//! In a formation of up to `max_peers` nodes, this node connects to all others. For a while, nodes may disagree about the
//! size. Nothing is lost then, because connected nodes reconcile in any case.

mod bridges;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use bridges::needs_bridge;
use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use super::peers::Peers;
use super::presence::Presence;
use crate::id::{ConnId, Distance, EndpointId};
use crate::limits;
use crate::presence::SiteMap;
use crate::sync::gossip::{Gossip, GossipInput, GossipOutput};
use crate::sync::io::Input;
use crate::sync::session::{Session, without_leaves};
use crate::wire::ChangesFrame;

/// Longest time that a message waits for a connection to its receiver, in milliseconds.
const WAIT_MS_MAX: u64 = 15_000;
/// How long a node that knows few peers keeps using gossip after the last report of a peer that knows many, in
/// milliseconds. Longer than the usual silence between neighbors.
const FOLLOW_MS: u64 = 90_000;
/// With far links, a node with this many neighbors asks no further nodes of its site: each new link is reported to all sites.
const NEIGHBORS_ENOUGH_COUNT: usize = 3;

/// Decides whether this node uses gossip, and to which peers it connects then.
#[derive(Debug, Default)]
pub(crate) struct Neighbors {
    /// `None` if this node always connects to all peers.
    pub(crate) gossip: Option<Box<dyn Gossip>>,
    /// Whether gossip is in use.
    pub(crate) is_active: bool,
    max_peers: usize,
    /// What has happened since the last call of [`Neighbors::next`].
    events: VecDeque<NeighborEvent>,
    /// Whether the number of known members may have changed.
    pub(crate) is_stale: bool,
    /// Messages for peers that are not connected yet, and the time of the first one.
    waiting: BTreeMap<EndpointId, (u64, Vec<Bytes>)>,
    /// The peers that the engine connects to now.
    current: WantedPeers,
    /// When a peer last reported that it knows more peers than it may connect to.
    follows_since_ms: Option<u64>,
    pub(crate) bridges: bridges::Bridges,
    /// Whether discovery has reported a change since the last search for missing sites.
    has_other_peers: bool,
}

/// The peers that this node wants to be connected to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WantedPeers {
    /// Peers to connect to. `None` means all.
    pub(crate) wanted: Option<BTreeSet<EndpointId>>,
    /// Permanent neighbors. Other peers in `wanted` are connected for a few messages only.
    pub(crate) neighbors: BTreeSet<EndpointId>,
    /// Whether the formation has more nodes than this node connects to. Then connections to other peers are closed.
    pub(crate) is_large: bool,
}

#[derive(Debug)]
pub(crate) enum NeighborEvent {
    /// A peer has sent a gossip message. With `is_large`, the peer knows more peers than it connects to.
    Received { peer: EndpointId, is_large: bool, bytes: Bytes },
    /// All nodes must get this frame.
    Broadcast(Bytes),
    /// A peer has disconnected or cannot be reached.
    Lost(EndpointId),
    /// A peer has closed a connection because it knows more peers than it connects to.
    NotNeeded,
}

#[derive(Debug)]
pub(crate) enum NeighborOutput {
    Connect(WantedPeers),
    Send {
        to: EndpointId,
        bytes: Bytes,
    },
    Deliver {
        from: EndpointId,
        changes: ChangesFrame,
    },
    Heard {
        peer: EndpointId,
        addresses: Vec<SocketAddr>,
    },
    /// A peer has sent an invalid message.
    Invalid {
        peer: EndpointId,
        reason: String,
    },
    /// Changes did not reach all nodes by gossip.
    Compare,
}

/// What gossip can know of the rest of the engine.
struct GossipContext<'a> {
    now_ms: u64,
    peers: &'a Peers,
    sites: &'a SiteMap,
    is_linked: &'a dyn Fn(EndpointId) -> bool,
    /// Whether the session with a peer is a bridge, or would be one.
    is_beyond: &'a dyn Fn(EndpointId) -> bool,
    rng: &'a mut StdRng,
    /// Peers whose addresses are in `outputs`, and not yet in `peers`.
    heard: BTreeSet<EndpointId>,
    outputs: Vec<NeighborOutput>,
}

impl Neighbors {
    pub(crate) fn new(gossip: Box<dyn Gossip>, max_peers: usize) -> Self {
        Self { gossip: Some(gossip), max_peers, ..Self::default() }
    }

    /// Returns the total size of the changes that gossip keeps for neighbors, in bytes.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.gossip.as_ref().filter(|_| self.is_active).map_or(0, |gossip| gossip.kept_bytes())
    }

    /// Returns the number of peers for which gossip messages wait until they are connected.
    pub(crate) fn waiting_peers(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn happened(&mut self, event: NeighborEvent) {
        if self.gossip.is_some() {
            self.events.push_back(event);
        }
    }

    /// Notes whether an input may have changed the number of known members.
    pub(crate) fn note(&mut self, input: &Input) {
        self.has_other_peers |=
            matches!(input, Input::Discovered { .. } | Input::Forgotten { .. } | Input::Dismissed { .. });
        // Counting the members takes time for each peer.
        self.is_stale |= !matches!(
            input,
            Input::Received { .. }
                | Input::Sent { .. }
                | Input::Writing(_)
                | Input::Committed(_)
                | Input::ReadDone { .. }
                | Input::Wait { .. }
                | Input::CancelWait { .. }
        );
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        let gossip = self.gossip.as_ref().filter(|_| self.is_active).and_then(|gossip| gossip.next_wakeup());
        let waiting = self.waiting.values().map(|(since_ms, _)| since_ms + WAIT_MS_MAX);
        waiting.chain(gossip).chain(self.bridges.next_turn_ms).min()
    }

    /// Returns what follows from the events and the time since the last call.
    fn next(&mut self, cx: &mut GossipContext<'_>) {
        while let Some(event) = self.events.pop_front() {
            match event {
                NeighborEvent::Received { peer, is_large, bytes } => {
                    // Only a peer that exceeds its own peer limit switches this node to gossip.
                    if is_large {
                        self.follow(cx);
                    }
                    let addresses = cx.peers.addresses(peer);
                    let input = GossipInput::Received { from: peer, addresses: &addresses, bytes: &bytes };
                    self.run(cx, input);
                }
                NeighborEvent::Broadcast(frame) if self.is_active => {
                    self.run(cx, GossipInput::Broadcast(frame))
                }
                NeighborEvent::Broadcast(_) => cx.outputs.push(NeighborOutput::Compare),
                NeighborEvent::Lost(peer) => self.lost(cx, peer),
                NeighborEvent::NotNeeded => self.follow(cx),
            }
        }
        while self.connect(cx) {}
        if std::mem::take(&mut self.is_stale) {
            self.choose(cx);
        }
        let is_late = |(_, (since_ms, _)): &(_, &(u64, _))| since_ms + WAIT_MS_MAX <= cx.now_ms;
        let late: Vec<_> = self.waiting.iter().filter(is_late).map(|(peer, _)| *peer).collect();
        for peer in late {
            self.lost(cx, peer);
        }
        let gossip = self.gossip.as_ref().filter(|_| self.is_active);
        if gossip.and_then(|gossip| gossip.next_wakeup()).is_some_and(|at_ms| at_ms <= cx.now_ms) {
            self.run(cx, GossipInput::Tick);
        }
        while self.connect(cx) {}
    }

    fn run(&mut self, cx: &mut GossipContext<'_>, input: GossipInput<'_>) {
        let Some(gossip) = self.gossip.as_mut().filter(|_| self.is_active) else { return };
        let sender = if let GossipInput::Received { from, .. } = &input { Some(*from) } else { None };
        match (gossip.handle(cx.now_ms, input), sender) {
            (Ok(outputs), _) => {
                for output in outputs {
                    self.output(cx, output);
                }
            }
            (Err(reason), Some(peer)) => cx.outputs.push(NeighborOutput::Invalid { peer, reason }),
            (Err(_), None) => {}
        }
    }

    fn output(&mut self, cx: &mut GossipContext<'_>, output: GossipOutput) {
        match output {
            GossipOutput::Send { to, bytes } => self.send(cx, to, bytes),
            GossipOutput::Deliver { from, mut changes, is_forwarded } => {
                // The engine reconciles with the neighbors after a repair.
                changes.repair = !is_forwarded;
                cx.outputs.push(NeighborOutput::Deliver { from, changes });
            }
            GossipOutput::Heard { peer, addresses } => {
                cx.heard.insert(peer);
                cx.outputs.push(NeighborOutput::Heard { peer, addresses });
            }
            GossipOutput::NotSent => cx.outputs.push(NeighborOutput::Compare),
            GossipOutput::SeekContact => {
                if let Some(contact) = self.contact(cx) {
                    self.run(cx, GossipInput::Contact(contact));
                }
            }
        }
    }

    /// Returns a random peer that can become a neighbor.
    fn contact(&self, cx: &mut GossipContext<'_>) -> Option<EndpointId> {
        let neighbors = self.all()?;
        let peers = cx.peers;
        // Discovery may list many fake peers, so about half of the contacts must be members.
        let is_member_wanted: bool = cx.rng.random();
        let has_enough = cx.sites.has_far_links() && neighbors.len() >= NEIGHBORS_ENOUGH_COUNT;
        let may_be_one = |peer: &EndpointId| {
            !neighbors.contains(peer)
                && (!is_member_wanted || peers.is_member(*peer))
                && (!has_enough || !cx.sites.is_one_site(peers.me, *peer))
                && !(cx.is_beyond)(*peer)
        };
        let all: Vec<EndpointId> = peers.reachable().filter(may_be_one).collect();
        // A node without a site looks for its own one first.
        let is_alone = cx.sites.site_size(peers.me) <= 1 && all.iter().any(|peer| peers.is_far(*peer));
        let is_near = |peer: &&EndpointId| is_alone && peers.is_near(**peer) && peers.failures(**peer) == 0;
        all.iter().filter(is_near).choose(cx.rng).or_else(|| all.iter().choose(cx.rng)).copied()
    }

    fn send(&mut self, cx: &mut GossipContext<'_>, to: EndpointId, bytes: Bytes) {
        if (cx.is_linked)(to) && !(cx.is_beyond)(to) && !self.waiting.contains_key(&to) {
            cx.outputs.push(NeighborOutput::Send { to, bytes });
        } else if self.waiting.contains_key(&to) || self.waiting.len() < limits::GOSSIP_WAITING_PEERS_MAX {
            let (_, messages) = self.waiting.entry(to).or_insert_with(|| (cx.now_ms, Vec::new()));
            if messages.len() < limits::GOSSIP_WAITING_MESSAGES_MAX {
                messages.push(bytes);
            }
        }
    }

    fn lost(&mut self, cx: &mut GossipContext<'_>, peer: EndpointId) {
        self.waiting.remove(&peer);
        self.run(cx, GossipInput::Lost(peer));
    }

    /// Requests the needed connections, and sends the messages that waited for them. Returns whether there was anything to do.
    fn connect(&mut self, cx: &mut GossipContext<'_>) -> bool {
        let Some(neighbors) = self.all() else { return false };
        let wanted: BTreeSet<EndpointId> = neighbors.iter().chain(self.waiting.keys()).copied().collect();
        if let Some(beyond) = wanted.iter().find(|peer| (cx.is_beyond)(**peer)) {
            self.lost(cx, *beyond);
            return self.all().is_some_and(|neighbors| !neighbors.contains(beyond));
        }
        let mut is_done = false;
        if self.current.wanted.as_ref() != Some(&wanted) || self.current.neighbors != *neighbors {
            let neighbors = neighbors.clone();
            self.want(cx, Some(wanted.clone()), neighbors);
            is_done = true;
        }
        for peer in wanted {
            if (cx.is_linked)(peer) {
                for bytes in self.waiting.remove(&peer).map(|(_, messages)| messages).unwrap_or_default() {
                    cx.outputs.push(NeighborOutput::Send { to: peer, bytes });
                    is_done = true;
                }
            } else if !cx.peers.is_reachable(peer) && !cx.heard.contains(&peer) {
                is_done |= self.waiting.contains_key(&peer);
                self.lost(cx, peer);
            }
        }
        is_done || self.all() != Some(&self.current.neighbors)
    }

    fn want(
        &mut self,
        cx: &mut GossipContext<'_>,
        wanted: Option<BTreeSet<EndpointId>>,
        neighbors: BTreeSet<EndpointId>,
    ) {
        self.current = WantedPeers { wanted, neighbors, is_large: self.current.is_large };
        cx.outputs.push(NeighborOutput::Connect(self.current.clone()));
    }

    /// Connects to all peers or only to neighbors, depending on the number of members and on the reports of other nodes.
    fn choose(&mut self, cx: &mut GossipContext<'_>) {
        // Behind a bridge, no gossip reports the size of the formation.
        let reported = if self.is_active && cx.sites.has_far_links() { cx.sites.members_count } else { 0 };
        let known = cx.peers.known().max(reported);
        let is_large = known + 1 > self.max_peers;
        if is_large != self.current.is_large {
            self.current.is_large = is_large;
            cx.outputs.push(NeighborOutput::Connect(self.current.clone()));
        }
        let is_following = self.follows_since_ms.is_some_and(|at| cx.now_ms < at + FOLLOW_MS);
        if !self.is_active {
            if is_large {
                self.enter(cx);
            }
        } else if known < self.max_peers * 3 / 4 && !is_following {
            self.run(cx, GossipInput::Leave);
            // Frees its memory.
            if let Some(gossip) = &mut self.gossip {
                gossip.restart(cx.rng.random());
            }
            self.is_active = false;
            self.waiting.clear();
            self.bridges.next_turn_ms = None;
            self.follows_since_ms = None;
            self.want(cx, None, BTreeSet::new());
        } else {
            self.run(cx, GossipInput::Known(known));
        }
    }

    fn follow(&mut self, cx: &mut GossipContext<'_>) {
        self.follows_since_ms = Some(cx.now_ms);
        if !self.is_active {
            self.enter(cx);
        }
    }

    fn enter(&mut self, cx: &mut GossipContext<'_>) {
        if let Some(gossip) = &mut self.gossip {
            gossip.restart(cx.rng.random());
            self.is_active = true;
            self.run(cx, GossipInput::Known(cx.peers.known()));
            self.want(cx, Some(BTreeSet::new()), BTreeSet::new());
        }
    }

    pub(crate) fn all(&self) -> Option<&BTreeSet<EndpointId>> {
        self.gossip.as_ref().filter(|_| self.is_active).map(|gossip| gossip.neighbors())
    }

    /// Runs gossip once, and returns what it wants.
    pub(crate) fn step(
        &mut self,
        now_ms: u64,
        peers: &Peers,
        sessions: &BTreeMap<ConnId, Session>,
        sites: &SiteMap,
        rng: &mut StdRng,
    ) -> Vec<NeighborOutput> {
        let has_site = has_site(sessions);
        let session = |peer| sessions.get(&peers.conn(peer)?);
        let is_beyond = |peer| match session(peer) {
            Some(session) => session.distance == Distance::Far && session.is_outside_gossip(),
            None => needs_bridge(peers, sites, has_site, peer),
        };
        let is_linked = |peer| session(peer).is_some();
        let mut cx = GossipContext {
            now_ms,
            peers,
            sites,
            is_linked: &is_linked,
            is_beyond: &is_beyond,
            rng,
            heard: BTreeSet::new(),
            outputs: Vec::new(),
        };
        self.next(&mut cx);
        cx.outputs
    }

    /// Decides whom to dial, from the links that other nodes report.
    pub(crate) fn follow_sites(&mut self, now_ms: u64, peers: &mut Peers, presence: &mut Presence) {
        let is_new = presence.map_sites(now_ms);
        let sites = presence.sites();
        if is_new {
            peers.follow(now_ms, sites);
        }
        if self.is_active {
            if std::mem::take(&mut self.has_other_peers) || is_new {
                self.bridges.look(now_ms, peers, sites);
            }
            let sought = self.bridges.sought(now_ms, peers, sites);
            peers.seek(sought);
        } else if is_new && sites.members_count < peers.all_count_max {
            for peer in presence.introductions() {
                peers.introduce(now_ms, peer);
            }
        }
    }
}

/// Returns whether this node is connected to a near peer.
pub(crate) fn has_site(sessions: &BTreeMap<ConnId, Session>) -> bool {
    without_leaves(sessions).any(|(_, it)| it.distance == Distance::Near)
}
