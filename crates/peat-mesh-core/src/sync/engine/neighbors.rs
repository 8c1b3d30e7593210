//! The connections of a large formation: carries out what [`Neighbors`] decides, and closes what this node does not need.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Engine;
use crate::id::{ConnId, Distance, EndpointId};
use crate::limits;
use crate::scope::Scope;
use crate::sync::gossip::Gossip;
use crate::sync::io::Disconnect;
use crate::sync::session::Session;
use crate::sync::session::role::GossipUse;
use crate::sync::session::scope::AgreedScope;
use crate::sync::topology::neighbors::{NeighborEvent, NeighborOutput, Neighbors, WantedPeers, has_site};
use crate::sync::violations::Violation;
use crate::wire::Frame;

/// A peer that has found no other link in this time has no way to one, in milliseconds.
const OTHER_LINKS_MS: u64 = 30_000;

impl Engine {
    /// Uses gossip in formations with more than `max_peers` nodes.
    #[must_use]
    pub(crate) fn with_gossip(mut self, gossip: Box<dyn Gossip>, max_peers: usize) -> Self {
        self.peers.all_count_max = max_peers;
        self.neighbors = Neighbors::new(gossip, max_peers);
        self
    }

    /// Sets the peers that are always connected. Gossip does not use them: in a large formation, this node forwards all
    /// changes between them and its neighbors.
    pub(crate) fn keep(&mut self, peers: BTreeSet<EndpointId>) {
        self.peers.keep(peers);
    }

    /// Carries out what gossip wants until it wants nothing more.
    pub(super) fn run_gossip(&mut self, now_ms: u64) {
        if self.neighbors.gossip.is_none() {
            return;
        }
        loop {
            if self.neighbors.is_active {
                let spokes = self.sessions.iter().filter(|(_, it)| it.gossip.is_spoke && !it.is_scoped());
                let spokes: Vec<ConnId> = spokes.map(|(conn, _)| *conn).collect();
                for conn in spokes {
                    self.keep_for_good(now_ms, conn);
                }
            }
            if self.neighbors.is_active && has_site(&self.sessions) {
                self.open_bridges(now_ms);
            }
            let sites = self.presence.sites();
            let outputs = self.neighbors.step(now_ms, &self.peers, &self.sessions, sites, &mut self.rng);
            if outputs.is_empty() {
                return;
            }
            for output in outputs {
                self.neighbor_output(now_ms, output);
            }
            self.due(now_ms);
        }
    }

    /// Counts the members after new presence records, before this node would dial all of them.
    pub(super) fn members_found(&mut self, now_ms: u64, members: &[EndpointId]) {
        for member in members {
            self.peers.vouch(*member);
        }
        if !self.neighbors.is_active && members.iter().any(|member| self.peers.is_far(*member)) {
            self.neighbors.is_stale = true;
            self.run_gossip(now_ms);
        }
    }

    /// Turns all far sessions that gossip can use into bridges.
    fn open_bridges(&mut self, now_ms: u64) {
        let is_open = |session: &Session| session.distance == Distance::Far && !session.is_outside_gossip();
        while let Some((&conn, _)) = self.sessions.iter().find(|(_, session)| is_open(session)) {
            self.bridge_opened(now_ms, conn);
            self.say(now_ms, conn, &Frame::Bridge);
        }
    }

    /// Takes a session out of gossip, so that no end closes it as unneeded. A scope does that.
    fn keep_for_good(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|session| !session.is_scoped()) else {
            return;
        };
        (session.scope, session.gossip.unneeded_since_ms) = (AgreedScope::Asked(Scope::ALL), None);
        self.neighbors.happened(NeighborEvent::Lost(session.peer));
        self.say(now_ms, conn, &Frame::Scope(Scope::ALL));
    }

    /// Takes a far session out of gossip.
    pub(super) fn bridge_opened(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.distance != Distance::Far || session.gossip.is_kept {
            return;
        }
        if session.gossip.is_used {
            // Gossip messages on their way are dropped.
            session.reconciler.compare_soon(now_ms);
        }
        session.gossip = GossipUse { is_kept: true, ..GossipUse::default() };
        self.neighbors.bridges.partners.insert(session.peer);
        self.neighbors.happened(NeighborEvent::Lost(session.peer));
        self.presence.connections_changed(now_ms);
    }

    /// Handles a connection that one of its ends does not need.
    pub(super) fn closed_unneeded(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(session) = self.sessions.get(&conn) {
            self.neighbors.bridges.partners.remove(&session.peer);
        }
        self.closed(now_ms, conn, Disconnect::NotNeeded);
    }

    fn neighbor_output(&mut self, now_ms: u64, output: NeighborOutput) {
        match output {
            NeighborOutput::Connect(peers) => self.connect_to(now_ms, peers),
            NeighborOutput::Send { to, bytes } => self.send_gossip(now_ms, to, bytes),
            NeighborOutput::Deliver { from, changes } => {
                // As if the neighbor had sent the changes directly.
                if let Some(conn) = self.conn_of(from) {
                    self.received(now_ms, conn, Frame::Changes(changes));
                }
            }
            NeighborOutput::Heard { peer, addresses } => {
                let is_member = self.presence.knows(peer);
                self.peers.heard(now_ms, peer, addresses, is_member);
            }
            NeighborOutput::Invalid { peer, reason } => {
                if let Some(conn) = self.conn_of(peer) {
                    self.close_broken(now_ms, conn, Violation::Overlay, reason);
                }
            }
            NeighborOutput::Compare => {
                // Gossip carries nothing for leaves.
                for session in self.sessions.values_mut().filter(|session| !session.is_with_leaf()) {
                    session.reconciler.compare_soon(now_ms);
                }
            }
        }
    }

    fn connect_to(&mut self, now_ms: u64, WantedPeers { wanted, neighbors, is_large }: WantedPeers) {
        self.peers.want(now_ms, wanted, is_large);
        if self.peers.set_neighbors(neighbors) {
            self.presence.connections_changed(now_ms);
        }
    }

    fn conn_of(&self, peer: EndpointId) -> Option<ConnId> {
        self.peers.conn(peer).filter(|conn| self.sessions.contains_key(conn))
    }

    /// Sends a gossip message. If the send window is full, the message is dropped, and reconciliation repairs the loss.
    fn send_gossip(&mut self, now_ms: u64, peer: EndpointId, bytes: Bytes) {
        let Some(conn) = self.conn_of(peer) else { return };
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.is_outside_gossip() {
            return;
        }
        // The message reports a large formation, so the peer switches to gossip, too.
        session.gossip.is_used |= self.peers.is_large;
        if !session.outbox.has_room_for(bytes.len()) {
            session.outbox.miss_push();
            return;
        }
        self.say(now_ms, conn, &Frame::Gossip { is_large: self.peers.is_large, bytes });
    }

    /// Returns whether this node accepts another connection.
    pub(super) fn has_room_for(&self, peer: EndpointId) -> bool {
        !self.peers.is_large
            || self.peers.is_wanted(peer)
            || self.conn_of(peer).is_some()
            || self.sessions.len() < limits::LINKS_COUNT_MAX
    }

    /// Closes connections that were not needed for a while, but never the only one of a peer.
    pub(super) fn close_unneeded(&mut self, now_ms: u64) {
        if !self.peers.is_large {
            for session in self.sessions.values_mut() {
                session.gossip.unneeded_since_ms = None;
            }
            return;
        }
        let mut unneeded = Vec::new();
        let mut only_links = Vec::new();
        for (conn, session) in &mut self.sessions {
            let is_spare = self.presence.sites().spare_bridges.contains(&session.peer);
            if session.is_outside_gossip() && !is_spare || self.peers.is_wanted(session.peer) {
                session.gossip.unneeded_since_ms = None;
                continue;
            }
            session.gossip.unneeded_since_ms.get_or_insert(now_ms);
            let is_due = session.let_go_at_ms().is_some_and(|at_ms| at_ms <= now_ms);
            let is_old = now_ms >= session.since_ms + OTHER_LINKS_MS;
            // A peer without other links asks to be a neighbor again before its time is up.
            let is_only = (is_due || is_old) && !is_spare && self.presence.has_no_other_link(session.peer);
            match (is_only, is_old) {
                (true, true) => only_links.push(*conn),
                (true, false) => session.gossip.unneeded_since_ms = Some(now_ms),
                (false, _) => unneeded.extend(is_due.then_some(*conn)),
            }
        }
        for conn in only_links {
            self.keep_for_good(now_ms, conn);
        }
        for conn in unneeded {
            // Handled as if the peer had closed the connection, so that it does not count as a failure.
            self.closed_unneeded(now_ms, conn);
            self.close(conn, Disconnect::NotNeeded);
        }
    }
}

#[cfg(test)]
mod tests;
