//! Presence: publishes this node's record, forwards the records of others, and reports lost and found nodes.
//!
//! A new record goes to each peer that does not get it from elsewhere, see [`Members::is_told_by_others`]. So in a full
//! mesh each node gets a record once. While a send window is full, its records wait.

mod comparison;
mod own_record;
mod reports;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use comparison::RecordComparison;
use rand::Rng;

use super::peers::Peers;
use crate::id::{ConnId, Distance, EndpointId, NodeName, NodeTag};
use crate::limits;
use crate::presence::{
    Introduction, LinkKind, LinkPurpose, LocalNode, Members, NodeRecord, Offer, PathStats, PeerStarts,
    RecordVersion, SiteMap, StartPhase, Topology,
};
use crate::scope::Collections;
use crate::sync::io::Event;
use crate::sync::session::Session;
use crate::sync::session::outbox::Encoded;
use crate::sync::session::role::SessionRole;
use crate::wire::Frame;

/// Shortest time between two computations of the sites, in milliseconds.
const MAP_EVERY_MS: u64 = 200;

/// The newest record of every node, and when this node publishes its own.
#[derive(Debug)]
pub(crate) struct Presence {
    me: EndpointId,
    members: Members,
    links: BTreeMap<ConnId, Link>,
    /// What this node publishes about itself. `None`: it only forwards records of other nodes.
    own: Option<LocalNode>,
    is_leaving: bool,
    sequence: u64,
    /// Time at which changes of this node are published.
    own_due_ms: Option<u64>,
    refresh_due_ms: u64,
    /// Time of this node's last record.
    quality_told_ms: u64,
    /// Time of this node's last refutation.
    refuted_ms: Option<u64>,
    /// Whether the reachability of nodes must be calculated again.
    is_stale: bool,
    /// Time at which lost and found nodes are reported.
    settle_ms: Option<u64>,
    /// Changes whenever [`Presence::topology`] changes.
    version: u64,
    sites: SiteMap,
    /// When `sites` was computed.
    mapped_ms: u64,
    /// When `sites` is computed again. `None` while it is current.
    map_due_ms: Option<u64>,
}

/// What other parts of the engine must know after records have arrived.
#[derive(Debug, Default)]
pub(crate) struct PresenceOutcome {
    /// Nodes with a new record. They are members, because only members forward records.
    pub(crate) members: Vec<EndpointId>,
    /// Whether another process publishes records under this node's name.
    pub(crate) is_refuted: bool,
}

/// What presence knows about one connection.
#[derive(Debug)]
struct Link {
    peer: EndpointId,
    incarnation: u64,
    silent_since_ms: Option<u64>,
    measure: PathStats,
    /// Nodes whose records must be sent.
    pending: BTreeSet<EndpointId>,
    /// Whether this node's own record was in `pending`. Other records wait for it, because it lists this connection.
    is_greeted: bool,
    /// Whether the peer is the hub of this leaf, and so gets only its first record.
    is_hub: bool,
    /// `None` unless the session is far.
    far: Option<RecordComparison>,
}

/// The connections that this node publishes.
#[derive(Debug, Default)]
pub(crate) struct Published {
    pub(crate) conns: BTreeMap<ConnId, LinkKind>,
    /// Peers that switch between two connections. They count as connected.
    pub(crate) switching: BTreeSet<EndpointId>,
}

impl Published {
    /// Leaves out connections that gossip uses for a few messages only, because they come and go all the time.
    pub(crate) fn new(peers: &Peers, sessions: &BTreeMap<ConnId, Session>) -> Self {
        let is_passing = |session: &Session| session.uses_gossip() && peers.is_passing(session.peer);
        let kind = |session: &Session| {
            let purpose = if session.scope.sent() != Collections::All {
                LinkPurpose::Scoped
            } else if session.is_scoped() || peers.is_kept(session.peer) {
                LinkPurpose::Gateway
            } else if session.gossip.is_kept {
                LinkPurpose::Bridge
            } else {
                LinkPurpose::Open
            };
            LinkKind { distance: session.distance, purpose }
        };
        let conns = sessions
            .iter()
            .filter(|(_, session)| !is_passing(session) && !session.is_with_leaf())
            .map(|(conn, session)| (*conn, kind(session)));
        Self { conns: conns.collect(), switching: peers.switching().collect() }
    }
}

impl Presence {
    pub(crate) fn new(me: EndpointId) -> Self {
        Self {
            me,
            members: Members::default(),
            links: BTreeMap::new(),
            own: None,
            is_leaving: false,
            sequence: 0,
            own_due_ms: None,
            refresh_due_ms: 0,
            quality_told_ms: 0,
            refuted_ms: None,
            is_stale: false,
            settle_ms: None,
            version: 0,
            sites: SiteMap::default(),
            mapped_ms: 0,
            map_due_ms: None,
        }
    }

    pub(crate) fn announce(&mut self, own: LocalNode) {
        self.refresh_due_ms = u64::MAX;
        self.own_due_ms = Some(own.started_ms);
        self.own = Some(own);
    }

    /// Returns whether an authenticated node has sent a presence record of `node`.
    pub(crate) fn knows(&self, node: EndpointId) -> bool {
        self.members.latest(node).is_some()
    }

    /// Returns whether `node` has a record, and has not left.
    pub(crate) fn is_here(&self, node: EndpointId) -> bool {
        self.members.latest(node).is_some_and(|record| record.is_here)
    }

    pub(crate) fn name(&self, node: NodeTag) -> Option<&NodeName> {
        self.members.latest_of_tag(node).map(|record| &record.name)
    }

    /// Forgets a node that never returns, so that it is not reported as unreachable.
    pub(crate) fn remove(&mut self, node: EndpointId) {
        if node != self.me {
            self.members.remove(node);
            self.is_stale = true;
        }
    }

    /// Forgets all other nodes, because this leaf has a new hub.
    pub(crate) fn remove_others(&mut self) {
        self.members.origins().collect::<Vec<_>>().into_iter().for_each(|node| self.remove(node));
    }

    /// Returns whether the record of a peer shows that it hears no node but this one.
    pub(crate) fn has_no_other_link(&self, peer: EndpointId) -> bool {
        self.members.latest(peer).is_some_and(|record| {
            !record.has_more_links()
                && record.links.iter().all(|link| link.peer == self.me.tag() || link.is_silent)
        })
    }

    /// Returns whether documents can travel between two peers without this node and the `avoided` ones. That is assumed until both
    /// have sent a record.
    pub(crate) fn are_linked(&self, a: NodeTag, b: NodeTag, avoided: impl Iterator<Item = NodeTag>) -> bool {
        let is_other = a != b && self.members.latest_of_tag(b).is_some();
        let Some(first) = self.members.latest_of_tag(a).filter(|_| is_other) else { return true };
        let (mut seen, mut open) = (avoided.chain([self.me.tag(), a]).collect::<BTreeSet<_>>(), vec![first]);
        while let Some(record) = open.pop() {
            for link in
                record.links.iter().filter(|it| !it.is_silent && it.kind.purpose != LinkPurpose::Scoped)
            {
                if link.peer == b {
                    return true;
                }
                if seen.insert(link.peer) {
                    open.extend(self.members.latest_of_tag(link.peer));
                }
            }
        }
        false
    }

    pub(crate) fn sites(&self) -> &SiteMap {
        &self.sites
    }

    pub(crate) fn introductions(&self) -> Vec<Introduction> {
        self.members.introductions(self.me)
    }

    /// Computes the sites again if that is due. Returns whether it was.
    pub(crate) fn map_sites(&mut self, now_ms: u64) -> bool {
        if self.map_due_ms.take_if(|due_ms| *due_ms <= now_ms).is_none() {
            return false;
        }
        let was_quiet = self.is_quiet();
        (self.sites, self.mapped_ms) = (SiteMap::new(&self.members, self.me), now_ms);
        if was_quiet && !self.is_quiet() {
            self.refresh_due_ms = self.refresh_due_ms.min(self.quality_told_ms + self.members.refresh_ms());
        }
        self.offer_withheld();
        true
    }

    /// Returns whether this node renews its record rarely.
    fn is_quiet(&self) -> bool {
        self.sites.has_far_links()
    }

    /// Publishes the phase of this node if it has changed.
    pub(crate) fn set_start_phase(&mut self, now_ms: u64, phase: StartPhase) {
        let Some(own) = &mut self.own else { return };
        let version = own.version.with_phase(phase);
        if own.version != version {
            own.version = version;
            // In a new formation, all nodes wait for this record.
            let delay_ms = if phase == StartPhase::Waiting { 0 } else { limits::PRESENCE_COALESCE_MS };
            self.own_changed(now_ms + delay_ms);
        }
    }

    pub(crate) fn peer_starts(&self) -> PeerStarts {
        self.members.starts(self.me, self.links.values().map(|link| (link.peer, link.incarnation)))
    }

    /// Returns the formation as this node sees it.
    pub(crate) fn topology(&self, published: &Published) -> Topology {
        self.members.topology(self.me, &self.own_links(published))
    }

    /// Returns the connected peers, and whether packets arrive from each.
    fn own_links(&self, published: &Published) -> BTreeMap<EndpointId, bool> {
        let switching = published.switching.iter().map(|peer| (*peer, true));
        let links = self.links.iter().filter(|(conn, _)| published.conns.contains_key(conn));
        switching.chain(links.map(|(_, link)| (link.peer, link.silent_since_ms.is_none()))).collect()
    }

    /// Returns since when no packets arrive on a connection. `None` if they arrive.
    pub(crate) fn silent_since_ms(&self, conn: ConnId) -> Option<u64> {
        self.links.get(&conn)?.silent_since_ms
    }

    /// Returns a number that changes whenever the topology changes.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        let refresh = self.own.is_some().then_some(self.refresh_due_ms);
        self.own_due_ms.into_iter().chain(self.settle_ms).chain(refresh).chain(self.map_due_ms).min()
    }

    /// Queues all known records for a new connection, except the peer's own record.
    pub(crate) fn connected(&mut self, now_ms: u64, conn: ConnId, session: &Session) {
        let (peer, incarnation) = (session.peer, session.hello.incarnation);
        self.members.connected(peer);
        // A record of an earlier run goes back to the peer, so that the peer can refute it.
        let is_its_own = |node: &EndpointId| {
            self.members.latest(*node).is_some_and(|record| record.stamp.incarnation == incarnation)
        };
        let is_new = |node: &EndpointId| *node != self.me && (*node != peer || !is_its_own(node));
        let mut pending: BTreeSet<EndpointId> = self.members.origins().filter(is_new).collect();
        let mut far = (session.distance == Distance::Far).then(RecordComparison::default);
        if let Some(far) = &mut far {
            (pending, far.withheld) = pending.into_iter().partition(|node| *node == peer);
        }
        let (silent_since_ms, measure, is_greeted) = Default::default();
        let is_hub = session.role == SessionRole::ToHub;
        self.links.insert(
            conn,
            Link { peer, incarnation, silent_since_ms, measure, pending, is_greeted, is_hub, far },
        );
        self.connections_changed(now_ms);
    }

    pub(crate) fn disconnected(&mut self, conn: ConnId) {
        self.links.remove(&conn);
    }

    /// Schedules a new record after a connection was opened, was closed, fell silent or recovered.
    pub(crate) fn connections_changed(&mut self, now_ms: u64) {
        self.is_stale = true;
        self.own_changed(now_ms + limits::PRESENCE_COALESCE_MS);
    }

    fn own_changed(&mut self, due_ms: u64) {
        if self.own.is_some() {
            let due = self.own_due_ms.get_or_insert(due_ms);
            *due = due_ms.min(*due);
        }
    }

    pub(crate) fn silent(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(link) = self.links.get_mut(&conn) {
            link.silent_since_ms.get_or_insert(now_ms);
            self.connections_changed(now_ms);
        }
    }

    pub(crate) fn heard(&mut self, now_ms: u64, conn: ConnId) {
        if self.links.get_mut(&conn).is_some_and(|link| link.silent_since_ms.take().is_some()) {
            self.connections_changed(now_ms);
        }
    }

    pub(crate) fn measured(&mut self, now_ms: u64, conn: ConnId, measure: PathStats) {
        let Some(link) = self.links.get_mut(&conn) else { return };
        link.measure = measure;
        let (new, peer) = (&link.measure, link.peer.tag());
        let published = self.members.latest(self.me).and_then(|record| record.link(peer));
        let old = published.map(|link| link.measure.clone()).unwrap_or_default();
        if new.is_another_path(&old) {
            self.own_changed(now_ms + limits::PRESENCE_COALESCE_MS);
        } else if new.is_another_quality(&old) {
            // Round-trip times swing under load, and each record crosses all thin links.
            let is_costly = self.sites.has_far_links() && old.rtt_us > 0;
            let every_ms = if is_costly {
                limits::PRESENCE_FAR_QUALITY_EVERY_MS
            } else {
                limits::PRESENCE_QUALITY_EVERY_MS
            };
            let due_ms = self.quality_told_ms + every_ms;
            self.own_changed(due_ms.max(now_ms + limits::PRESENCE_COALESCE_MS));
        }
    }

    /// Records that a peer has disconnected gracefully.
    pub(crate) fn said_goodbye(&mut self, peer: EndpointId, incarnation: u64) {
        self.members.said_goodbye(peer, incarnation);
        self.is_stale = true;
    }

    /// Publishes that this node stops, while it still has connections.
    pub(crate) fn leave(&mut self, now_ms: u64) {
        self.is_leaving = true;
        self.own_changed(now_ms);
    }

    pub(crate) fn received(
        &mut self,
        now_ms: u64,
        from: ConnId,
        records: Vec<NodeRecord>,
    ) -> PresenceOutcome {
        let mut news = PresenceOutcome::default();
        for record in records {
            let (origin, stamp) = (record.origin, record.stamp);
            if origin == self.me {
                news.is_refuted |= self.refute(now_ms, stamp);
                continue;
            }
            let Some(link) = self.links.get_mut(&from) else { return news };
            let known = self.members.latest(origin).map(|known| known.stamp);
            let is_another_run = known.is_some_and(|known| known.incarnation != stamp.incarnation);
            if known.is_none_or(|known| known <= stamp) {
                link.pending.remove(&origin);
                link.far.iter_mut().for_each(|far| _ = far.withheld.remove(&origin));
            } else if is_another_run {
                // The newer record here may be from an ended run. Its node can only refute a record that it gets.
                link.pending.insert(origin);
            }
            let is_first_hand = link.peer == origin;
            // The next records of a far peer can come on another way.
            let own = (is_first_hand && link.far.is_none()).then(|| record.clone());
            let offer = self.members.offer(now_ms, record);
            // The record that a connected peer sends about itself counts here, even if a forged one is newer.
            if own.is_some_and(|own| self.members.said_itself(now_ms, own)) {
                self.is_stale = true;
            }
            match offer {
                Offer::Old => continue,
                Offer::Changed => self.is_stale = true,
                Offer::Refreshed => {}
            }
            self.version += 1;
            news.members.push(origin);
            self.pass_on(from, origin, is_another_run && !is_first_hand);
        }
        news
    }

    /// Refutes a record that another process published under this node's name: the next record gets a higher epoch. Returns
    /// `false` if the record is one of this process.
    fn refute(&mut self, now_ms: u64, stamp: RecordVersion) -> bool {
        let Some(me) = &mut self.own else { return false };
        let own = RecordVersion { epoch: me.epoch, incarnation: me.incarnation, sequence: self.sequence };
        // No epoch is higher than the maximum.
        if stamp <= own || me.epoch >= limits::PRESENCE_MS_MAX {
            return false;
        }
        me.epoch = (stamp.epoch + 1).min(limits::PRESENCE_MS_MAX);
        let last = self.refuted_ms.replace(now_ms);
        // Two processes with the same name would refute each other forever, so the rate is limited.
        let wait_ms = last.map_or(0, |last| (last + limits::PRESENCE_OUTBID_EVERY_MS).saturating_sub(now_ms));
        self.refresh_due_ms = now_ms + wait_ms.max(limits::PRESENCE_COALESCE_MS);
        true
    }

    /// Queues a record for each peer that may lack it. `to_all`: also for peers that should get it from others. This is
    /// necessary for a record of another run, because its node may no longer send it.
    fn pass_on(&mut self, from: ConnId, origin: EndpointId, to_all: bool) {
        let members = &self.members;
        let Some(record) = members.latest(origin) else { return };
        for (conn, link) in &mut self.links {
            if let Some(far) = link.far.as_mut().filter(|_| link.peer != origin && *conn != from) {
                if self.sites.carries(self.me, link.peer, origin)
                    && !members.is_told_by_others(record, self.me, link.peer)
                {
                    link.pending.insert(origin);
                } else if to_all {
                    far.offer(origin);
                } else {
                    far.withheld.insert(origin);
                }
                continue;
            }
            let has_it = if link.peer == origin {
                // The peer does not know forged records and records of its earlier runs.
                let is_forged = members.own_stamp(origin).is_some_and(|own| own < record.stamp);
                link.incarnation == record.stamp.incarnation && (!is_forged || link.silent_since_ms.is_some())
            } else {
                *conn == from || !to_all && members.is_told_by_others(record, self.me, link.peer)
            };
            if !has_it {
                link.pending.insert(origin);
            }
        }
    }

    /// Handles expired timers. Returns what is new for logs and clients.
    pub(crate) fn due(
        &mut self,
        now_ms: u64,
        published: impl Fn() -> Published,
        rng: &mut impl Rng,
    ) -> Vec<Event> {
        let is_settling = self.settle_ms.is_some();
        let refresh = self.own.is_some() && self.refresh_due_ms <= now_ms;
        if refresh || self.own_due_ms.is_some_and(|due| due <= now_ms) {
            self.own_due_ms = None;
            if let Some(record) = self.own_record(now_ms, &published()) {
                let is_new = refresh || self.is_worth_publishing(now_ms, &record);
                if is_new {
                    self.publish(now_ms, record, rng);
                }
                self.enqueue_own_record(is_new);
            }
        }
        if refresh {
            // Nodes that have stopped publishing also change the result.
            self.is_stale = true;
            self.members.forget(now_ms, self.me);
        }
        if std::mem::take(&mut self.is_stale) {
            self.map_due_ms = self.own.is_some().then_some(self.mapped_ms + MAP_EVERY_MS);
            self.members.look(now_ms, self.me, &self.own_links(&published()));
            self.version += 1;
            if self.members.turns(self.me).is_empty() || self.is_leaving {
                self.settle_ms = None;
            } else {
                self.settle_ms.get_or_insert(now_ms + limits::PARTITION_SETTLE_MS);
            }
        }
        match is_settling && self.settle_ms.take_if(|settle| *settle <= now_ms).is_some() {
            true => self.changes(now_ms),
            false => Vec::new(),
        }
    }

    /// Returns the next frame with waiting records. `unsent_bytes` returns how full the send window of a connection is.
    pub(crate) fn next_frame(
        &mut self,
        now_ms: u64,
        unsent_bytes: impl Fn(ConnId) -> usize,
    ) -> Option<(ConnId, Encoded)> {
        let is_mute = self.own.is_none();
        let is_waiting = |conn: ConnId, link: &Link| {
            (link.is_greeted || is_mute)
                && !link.is_hub
                && (!link.pending.is_empty() || link.far.as_ref().is_some_and(RecordComparison::has_frames))
                && unsent_bytes(conn) < limits::PRESENCE_WINDOW_BYTES
        };
        while let Some((conn, link)) = self.links.iter_mut().find(|(conn, link)| is_waiting(**conn, link)) {
            let mut records = Vec::new();
            while records.len() < limits::PRESENCE_RECORDS_PER_FRAME_MAX
                && let Some(origin) = link.pending.pop_first()
            {
                records.extend(self.members.record(now_ms, origin));
            }
            if !records.is_empty() {
                return Some((*conn, (&Frame::Presence(records)).into()));
            }
            if let Some(frame) = link.far.as_mut().and_then(|far| far.next_frame(&self.members)) {
                return Some((*conn, (&frame).into()));
            }
        }
        None
    }
}
