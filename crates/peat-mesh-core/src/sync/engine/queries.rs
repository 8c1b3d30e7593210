//! What the rest of the node can ask the engine.

use std::collections::BTreeSet;

use super::Engine;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::index::fingerprints::Fingerprints;
use crate::limits;
use crate::presence::Topology;
use crate::sync::io::DialError;
use crate::sync::replication::acks::ReplicaState;
use crate::sync::topology::presence::Published;
use crate::sync::view::{PeerState, PeerView};
use crate::sync::violations::{Quarantined, Violation, Violations};

impl Engine {
    /// Returns all known peers, sorted by name.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerView> {
        let mut views = self.peers.views();
        let sessions = self.sessions();
        if let Some(roster) = &self.roster {
            roster.describe(&self.peers, &self.sessions, &mut views);
        }
        for view in &mut views {
            if view.state == PeerState::Idle && self.uplink.is_some() && self.sessions.is_empty() {
                // A leaf dials its hubs one after the other.
                view.state = PeerState::Waiting;
                (view.is_asleep, view.next_dial_ms) = (self.sleep.is_asleep(), self.sleep.next_ms());
            }
            let Some(conn) = view.conn else { continue };
            if let Some(session) = self.sessions.get(&conn) {
                session.describe(self.intake.pending(&session.hello.name), view);
                view.compared = session.scope.compared().clone();
                view.silent_since_ms = self.presence.silent_since_ms(conn);
                view.sync = session.reconciler.view(sessions.is_in_sync(session));
            }
        }
        views
    }

    /// Returns the fingerprints of all documents of this node.
    #[must_use]
    pub fn fingerprints(&self) -> &Fingerprints {
        &self.fingerprints
    }

    /// Ends the engine, and returns the fingerprints for the next start.
    #[must_use]
    pub fn into_fingerprints(self) -> Fingerprints {
        self.fingerprints
    }

    /// Returns the formation as this node sees it.
    #[must_use]
    pub fn topology(&self) -> Topology {
        self.presence.topology(&Published::new(&self.peers, &self.sessions))
    }

    /// Returns a number that changes whenever [`Engine::topology`] changes.
    #[must_use]
    pub fn topology_version(&self) -> u64 {
        self.presence.version()
    }

    /// Returns the neighbors, or `None` while this node connects to all peers.
    #[must_use]
    pub fn neighbors(&self) -> Option<&BTreeSet<EndpointId>> {
        self.neighbors.all()
    }

    /// Returns the total size of the changes that gossip keeps for neighbors, in bytes.
    #[must_use]
    pub fn gossip_kept_bytes(&self) -> usize {
        self.neighbors.kept_bytes()
    }

    /// Returns the number of peers for which gossip messages wait until they are connected.
    #[must_use]
    pub fn gossip_waiting_peers(&self) -> usize {
        self.neighbors.waiting_peers()
    }

    /// Returns the number of violations of each kind.
    #[must_use]
    pub fn broken_rules(&self) -> Vec<(Violation, u64)> {
        self.peers.violations.all()
    }

    /// Returns all protocol violations and quarantined documents.
    #[must_use]
    pub fn faults(&self) -> Violations {
        Violations { broken_rules: self.broken_rules(), quarantined: self.quarantined() }
    }

    /// Returns the documents that this node refuses from peers.
    #[must_use]
    pub fn quarantined(&self) -> Vec<Quarantined> {
        self.intake.quarantined()
    }

    /// Returns whether all connected peers have the changes of this node, as far as this node can know. `true` without
    /// peers.
    ///
    /// After [`Input::Drain`](crate::sync::io::Input::Drain), it is also enough if a reconciliation found both sides equal, or if
    /// the peer has requested nothing for [`LEAVE_QUIET_MS`](crate::limits::LEAVE_QUIET_MS).
    #[must_use]
    pub fn is_drained(&self, now_ms: u64) -> bool {
        self.drain.is_done(now_ms, self.sessions()) && !self.receipts.has_draft()
    }

    /// Returns the connections whose peers may still lack changes of this node, except peers that send no packets.
    #[must_use]
    pub fn lacking(&self) -> Vec<ConnId> {
        let behind = self.sessions().behind().map(|(conn, _)| conn);
        behind.filter(|conn| self.presence.silent_since_ms(*conn).is_none()).collect()
    }

    /// Returns a number that changes whenever the result of a wait for acks may have changed.
    #[must_use]
    pub fn acks_version(&self) -> u64 {
        self.acks.version()
    }

    /// Returns the peers that have the version that the caller waits for, connected or not.
    pub fn confirmed_by(&self, wait: u64) -> impl Iterator<Item = &NodeName> {
        self.acks.confirmed_by(wait)
    }

    /// Returns whether an erasure has dropped the write that the caller waits for. No peer counts then.
    #[must_use]
    pub fn is_dropped(&self, wait: u64) -> bool {
        self.acks.is_dropped(wait)
    }

    /// Returns whether all connected peers have the version that the caller waits for. Ignores peers whose scope excludes
    /// the document.
    #[must_use]
    pub fn is_held_by_all(&self, wait: u64) -> bool {
        self.acks.is_held_by_all(wait, &self.sessions)
    }

    /// Returns all known peers, and whether each has the version that the caller waits for. In a wait for sync,
    /// [`ReplicaState::Yes`] means that the peer is in sync.
    #[must_use]
    pub fn holding(&self, wait: u64) -> Vec<(PeerView, ReplicaState)> {
        let with_state = |view: PeerView| {
            let state = self.acks.state(wait, &view, &self.sessions);
            (view, state)
        };
        self.peers().into_iter().map(with_state).collect()
    }

    /// Returns whether this node has the rule that each connected peer has for the collection of a wait. Ignores peers that do not
    /// answer.
    #[must_use]
    pub fn has_rule(&self, now_ms: u64, wait: u64) -> bool {
        let Some(collection) = self.acks.rule(wait) else { return false };
        self.sessions.iter().all(|(conn, session)| {
            session.reconciler.equal_at_ms().is_some()
                || session.rule_checks.is_known(collection)
                // This node takes no rule from such a peer.
                || self.roster.as_ref().is_some_and(|roster| roster.is_limited(*conn))
                || self.presence.silent_since_ms(*conn).is_some()
                || now_ms >= session.since_ms + session.patience_ms(limits::RULE_ANSWER_MS_MAX)
        })
    }

    /// Returns a number that changes whenever a new connection may have brought a peer with other rules.
    #[must_use]
    pub fn connections_count(&self) -> u64 {
        self.connections_count
    }

    /// Returns whether this node is dialing a peer that was not found unreachable yet.
    #[must_use]
    pub fn is_looking_for_peers(&self) -> bool {
        self.peers.views().into_iter().any(|view| {
            let has_failed = view.dial_error.is_some_and(|error| error != DialError::InUse);
            matches!(view.state, PeerState::Dialing | PeerState::Waiting) && !has_failed && !view.is_asleep
        })
    }

    /// Returns whether all connected peers are in sync, according to reconciliations that started after the wait.
    #[must_use]
    pub fn is_in_step(&self, wait: u64) -> bool {
        self.acks.is_in_step(wait, self.sessions())
    }
}
