//! The gossip state machine of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use iroh_gossip::proto::{
    Command, Event, InEvent, OutEvent, PeerData, Scope as BroadcastScope, State, Timer, TopicId,
};
use n0_future::time::{Duration, Instant};
use peat_mesh_core::EndpointId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::limits;
use crate::missing::MissingUpdates;
use crate::recent::RecentUpdates;
use crate::settings::GossipSettings;
use crate::wire::{
    DeliveryScope, GossipError, GossipId, GossipMessage, Hint, TOPIC, UpdateId, decode_addresses, hint_of,
    update_id,
};

/// Shortest interval between searches for missing neighbors, in milliseconds. Each search doubles the interval.
const HUNGRY_MS_MIN: u64 = 1_000;
/// Longest interval between searches while at least half of the neighbors are there, in milliseconds.
const HUNGRY_MS_MAX: u64 = 8_000;
/// Longest interval between searches while more than half of the neighbors are missing, in milliseconds.
const STARVING_MS_MAX: u64 = 15_000;
/// Average interval at which one node of the formation joins a random known node, in milliseconds. This reconnects
/// a formation that was split.
const MINGLE_EVERY_MS: u64 = 30_000;

/// An action for the caller, or an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send a message to a node. If there is no connection, the caller must open one.
    Send {
        /// The receiver.
        to: EndpointId,
        /// The encoded message.
        bytes: Bytes,
    },
    /// A node became a neighbor.
    NeighborUp(EndpointId),
    /// A node is no longer a neighbor.
    NeighborDown(EndpointId),
    /// The connection to a node is no longer needed.
    LetGo(EndpointId),
    /// An update arrived.
    Deliver {
        /// The neighbor that sent the update.
        from: EndpointId,
        /// The update.
        content: Bytes,
        /// The number of links that the update has crossed.
        hops: u16,
    },
    /// An update arrived that this node does not forward. The caller must reconcile with the neighbors.
    DeliverOnly {
        /// The neighbor that sent the update.
        from: EndpointId,
        /// The update.
        content: Bytes,
    },
    /// Another node reported the addresses of a node.
    Heard {
        /// The node that has these addresses.
        peer: EndpointId,
        /// The reported addresses.
        addresses: Vec<SocketAddr>,
    },
    /// The caller must pass a random known node to [`Overlay::meet`].
    SeekContact,
}

/// The gossip state machine of one node. Takes messages and the time, and returns [`Output`]s.
#[derive(Debug)]
pub struct Overlay {
    pub(crate) me: GossipId,
    pub(crate) settings: GossipSettings,
    proto: State<GossipId, StdRng>,
    rng: StdRng,
    origin: Instant,
    timers: BTreeMap<(u64, u64), Timer<GossipId>>,
    timers_made: u64,
    neighbors: BTreeSet<EndpointId>,
    missing: MissingUpdates,
    recent: RecentUpdates,
    known_count: usize,
    hungry_ms: u64,
    seek_at_ms: u64,
    mingle_at_ms: u64,
    /// Whether the next contact must accept this node as a neighbor.
    insists: bool,
    outputs: Vec<Output>,
}

impl Overlay {
    /// Creates a node without neighbors. The first [`Overlay::tick`] searches for some.
    #[must_use]
    pub fn new(me: EndpointId, settings: GossipSettings, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let data = PeerData::default();
        let mut proto = State::new(me.into(), data, settings.config(), StdRng::from_rng(&mut rng));
        // Only the time since this instant matters.
        let origin = Instant::now();
        let command = InEvent::Command(TopicId::from_bytes(TOPIC), Command::Join(Vec::new()));
        drop(proto.handle(command, origin, None));
        Self {
            me: me.into(),
            settings,
            proto,
            rng,
            origin,
            timers: BTreeMap::new(),
            timers_made: 0,
            neighbors: BTreeSet::new(),
            missing: MissingUpdates::default(),
            recent: RecentUpdates::default(),
            known_count: 0,
            hungry_ms: HUNGRY_MS_MIN,
            seek_at_ms: 0,
            mingle_at_ms: u64::MAX,
            insists: true,
            outputs: Vec::new(),
        }
    }

    /// Returns the current neighbors.
    #[must_use]
    pub fn neighbors(&self) -> &BTreeSet<EndpointId> {
        &self.neighbors
    }

    /// Returns the total size of the updates that are kept for neighbors that may lack them, in bytes.
    #[must_use]
    pub fn kept_bytes(&self) -> usize {
        self.recent.kept_bytes()
    }

    /// Sets the number of other nodes that this node knows.
    pub fn set_known_count(&mut self, count: usize) {
        self.known_count = count;
    }

    /// Returns the latest time for the next call of [`Overlay::tick`].
    #[must_use]
    pub fn next_wakeup(&self) -> Option<u64> {
        let timer = self.timers.first_key_value().map(|((at_ms, _), _)| *at_ms);
        let seek = (self.known_count > 0).then_some(self.seek_at_ms.min(self.mingle_at_ms));
        timer.into_iter().chain(seek).chain(self.missing.next_wakeup()).min()
    }

    /// Handles all timers that have expired.
    pub fn tick(&mut self, now_ms: u64) -> Vec<Output> {
        while let Some(entry) = self.timers.first_entry() {
            if entry.key().0 > now_ms {
                break;
            }
            let timer = entry.remove();
            self.feed(now_ms, InEvent::TimerExpired(timer));
        }
        self.recent.expire(now_ms);
        for (key, hints) in self.missing.due(now_ms, now_ms + self.settings.ask_again_ms) {
            for hints in hints.chunks(limits::ANNOUNCED_PER_MESSAGE_MAX) {
                let bytes = GossipMessage::Spell(hints.to_vec()).encode();
                self.outputs.push(Output::Send { to: key.into(), bytes });
            }
        }
        self.seek(now_ms);
        std::mem::take(&mut self.outputs)
    }

    /// Contacts a random known node. If this node needs neighbors urgently, the contact must accept it, even if
    /// the contact drops another neighbor. Otherwise, the contact accepts only if it has room.
    pub fn meet(&mut self, now_ms: u64, contact: EndpointId) -> Vec<Output> {
        if std::mem::take(&mut self.insists) {
            return self.command(now_ms, Command::Join(vec![contact.into()]));
        }
        // Simulates a message in which a neighbor names the node. The protocol then asks the node whether it has
        // room.
        if let Some(message) = GossipMessage::told_of(contact).into_proto() {
            self.feed(now_ms, InEvent::RecvMessage(self.me, message));
        }
        std::mem::take(&mut self.outputs)
    }

    /// Sends an update to all nodes. Returns `None` if the update is too large, or too many updates are kept
    /// already. The caller must reconcile with the neighbors then.
    #[must_use]
    pub fn broadcast(&mut self, now_ms: u64, content: Bytes) -> Option<Vec<Output>> {
        self.recent.expire(now_ms);
        if content.len() > limits::PAYLOAD_BYTES_MAX || !self.recent.has_room(content.len()) {
            return None;
        }
        let id = update_id(&content);
        match self.recent.get(&id) {
            None => self.keep(now_ms, id, content.len()),
            Some(true) => return Some(Vec::new()),
            Some(false) => return None,
        }
        Some(self.command(now_ms, Command::Broadcast(content, BroadcastScope::Swarm)))
    }

    /// Processes a message from a node with these addresses. `is_valid` checks the content of a new update.
    ///
    /// # Errors
    /// When the message is invalid. The state is unchanged then, and the caller must disconnect the sender.
    pub fn received(
        &mut self,
        now_ms: u64,
        from: EndpointId,
        addresses: &[SocketAddr],
        bytes: &[u8],
        is_valid: impl Fn(&Bytes) -> bool,
    ) -> Result<Vec<Output>, GossipError> {
        let mut message = GossipMessage::decode(bytes)?;
        self.recent.expire(now_ms);
        message.set_sender_addresses(addresses);
        let is_neighbor = self.neighbors.contains(&from);
        match &mut message {
            GossipMessage::Update { content, scope } => {
                let (id, content) = (update_id(content), content.clone());
                let hops = if let DeliveryScope::Swarm(hops) = scope { *hops } else { 0 };
                match self.recent.get(&id) {
                    // The protocol notices the duplicate and prunes the tree.
                    Some(true) => {}
                    Some(false) => return Ok(Vec::new()),
                    None if !is_valid(&content) => return Err(GossipError::Content),
                    // Neighbors refuse an update with one more hop.
                    None if hops >= limits::HOPS_MAX || !self.recent.has_room(content.len()) => {
                        self.missing.came(&id);
                        self.recent.remember(now_ms + self.settings.remember_ms, id, false);
                        return Ok(vec![Output::DeliverOnly { from, content }]);
                    }
                    None => {
                        self.missing.came(&id);
                        self.keep(now_ms, id, content.len());
                        self.recent.brought(id, from.into(), hops);
                        self.outputs.push(Output::Deliver { from, content, hops: hops + 1 });
                    }
                }
            }
            GossipMessage::Hint(hints) => {
                self.shorten(now_ms, from.into(), hints);
                hints.retain(|(hint, _)| is_neighbor && self.recent.spell(hint).is_none());
                self.missing.check(from.into(), hints.len())?;
                let ask_at_ms = now_ms + self.settings.ask_after_ms;
                hints.iter().for_each(|(hint, _)| self.missing.hinted(from.into(), *hint, ask_at_ms));
            }
            GossipMessage::Spell(hints) => {
                // The announcement already had the right hops, and nothing uses these.
                let ids = hints.iter().filter_map(|hint| self.recent.spell(hint));
                let spelled = ids.map(|id| (id, limits::HOPS_MAX));
                let bytes = GossipMessage::Announce(spelled.collect()).encode();
                self.outputs.push(Output::Send { to: from, bytes });
            }
            GossipMessage::Announce(ids) => {
                ids.retain(|(id, _)| is_neighbor && self.recent.get(id).is_none());
                self.missing.check(from.into(), ids.len())?;
                ids.iter().for_each(|(id, _)| self.missing.spelled(from.into(), *id));
            }
            _ => {}
        }
        if let Some(message) = message.into_proto() {
            self.feed(now_ms, InEvent::RecvMessage(from.into(), message));
        }
        Ok(std::mem::take(&mut self.outputs))
    }

    /// Replaces a neighbor in the tree if an update came from it over many more links than through `by`. The
    /// protocol does so only if the announcement arrives before the update, which never happens here.
    fn shorten(&mut self, now_ms: u64, by: GossipId, hints: &[(Hint, u16)]) {
        let links_min = self.settings.shorten_links_min;
        let found = hints
            .iter()
            .find_map(|(hint, hops)| Some((self.recent.farther(hint, by, *hops, links_min)?, *hops)));
        let Some((other, hops)) = found else { return };
        if !self.neighbors.contains(&by.into()) {
            return;
        }
        for (peer, message) in [(by, GossipMessage::Graft { id: None, hops }), (other, GossipMessage::Prune)]
        {
            self.outputs.push(Output::Send { to: peer.into(), bytes: message.encode() });
            // Simulates the same request from the other end, which updates the state of this end.
            if let Some(message) = message.into_proto() {
                self.feed(now_ms, InEvent::RecvMessage(peer, message));
            }
        }
    }

    /// Handles a node that cannot be reached, or whose connection was lost.
    pub fn lost(&mut self, now_ms: u64, peer: EndpointId) -> Vec<Output> {
        self.feed(now_ms, InEvent::PeerDisconnected(peer.into()));
        self.missing.neighbor_gone(peer.into());
        std::mem::take(&mut self.outputs)
    }

    /// Stops gossip and informs the neighbors.
    pub fn leave(&mut self, now_ms: u64) -> Vec<Output> {
        self.command(now_ms, Command::Quit)
    }

    fn is_hungry(&self) -> bool {
        self.neighbors.len() < self.settings.degree.min(self.known_count)
    }

    fn is_starving(&self) -> bool {
        self.neighbors.len() < self.settings.degree.div_ceil(2).min(self.known_count)
    }

    fn seek(&mut self, now_ms: u64) {
        if self.known_count == 0 {
            return;
        }
        if self.mingle_at_ms == u64::MAX {
            self.plan_to_mingle(now_ms);
        }
        if self.mingle_at_ms <= now_ms {
            self.insists = true;
            self.outputs.push(Output::SeekContact);
            self.plan_to_mingle(now_ms);
        } else if self.seek_at_ms <= now_ms {
            if self.is_hungry() {
                self.insists = self.is_starving();
                self.outputs.push(Output::SeekContact);
            }
            let max_ms = if self.is_starving() { STARVING_MS_MAX } else { HUNGRY_MS_MAX };
            let wait_ms = if self.is_hungry() { self.hungry_ms.min(max_ms) } else { max_ms };
            self.hungry_ms = if self.is_hungry() { wait_ms * 2 } else { HUNGRY_MS_MIN };
            self.seek_at_ms = now_ms + wait_ms / 2 + self.rng.random_range(0..=wait_ms);
        }
    }

    fn plan_to_mingle(&mut self, now_ms: u64) {
        let wait_ms = MINGLE_EVERY_MS * (self.known_count as u64 + 1);
        self.mingle_at_ms = now_ms + wait_ms / 2 + self.rng.random_range(0..=wait_ms);
    }

    fn command(&mut self, now_ms: u64, command: Command<GossipId>) -> Vec<Output> {
        self.feed(now_ms, InEvent::Command(TopicId::from_bytes(TOPIC), command));
        std::mem::take(&mut self.outputs)
    }

    fn feed(&mut self, now_ms: u64, event: InEvent<GossipId>) {
        let now = self.origin + Duration::from_millis(now_ms);
        let me = &self.me;
        for event in self.proto.handle(event, now, None) {
            match event {
                OutEvent::SendMessage(to, message) => {
                    let mut message = GossipMessage::from_proto(&message);
                    if let GossipMessage::Announce(ids) = message {
                        message =
                            GossipMessage::Hint(ids.iter().map(|(id, hops)| (hint_of(id), *hops)).collect());
                    }
                    // A late message to a former neighbor would keep it in the tree.
                    if message.is_about_members() || self.neighbors.contains(&to.into()) {
                        self.outputs.push(Output::Send { to: to.into(), bytes: message.encode() });
                    }
                }
                OutEvent::EmitEvent(_, Event::NeighborUp(peer)) => {
                    self.neighbors.insert(peer.into());
                    self.outputs.push(Output::NeighborUp(peer.into()));
                }
                OutEvent::EmitEvent(_, Event::NeighborDown(peer)) => {
                    self.neighbors.remove(&peer.into());
                    self.hungry_ms = HUNGRY_MS_MIN;
                    self.missing.neighbor_gone(peer);
                    self.outputs.push(Output::NeighborDown(peer.into()));
                }
                OutEvent::ScheduleTimer(delay, timer) => {
                    self.timers_made += 1;
                    let at_ms = now_ms + delay.as_millis() as u64;
                    self.timers.insert((at_ms, self.timers_made), timer);
                }
                OutEvent::PeerData(peer, data) => {
                    let addresses = decode_addresses(data.as_bytes());
                    if !addresses.is_empty() {
                        self.outputs.push(Output::Heard { peer: peer.into(), addresses });
                    }
                }
                OutEvent::DisconnectPeer(peer) if peer == *me => {}
                OutEvent::DisconnectPeer(peer) => self.outputs.push(Output::LetGo(peer.into())),
                // `received` has already delivered the update.
                OutEvent::EmitEvent(_, Event::Received(_)) => {}
            }
        }
        if self.is_starving() {
            self.seek_at_ms = self.seek_at_ms.min(now_ms + self.hungry_ms.min(STARVING_MS_MAX));
        } else if self.is_hungry() {
            self.seek_at_ms = self.seek_at_ms.min(now_ms + self.hungry_ms.min(HUNGRY_MS_MAX));
        }
    }

    fn keep(&mut self, now_ms: u64, id: UpdateId, bytes: usize) {
        // The protocol removes old updates only once per second.
        self.recent.keep(now_ms + self.settings.keep_ms + 1_000, bytes);
        self.recent.remember(now_ms + self.settings.remember_ms, id, true);
    }
}
