//! Handles new and closed connections: their scope, and which of two connections to a peer stays.

use super::Engine;
use crate::id::{ConnId, Distance};
use crate::presence::PathStats;
use crate::scope::{Collections, Scope};
use crate::sync::io::{DialError, Disconnect, Effect, Event};
use crate::sync::session::Session;
use crate::sync::session::role::SessionRole;
use crate::sync::session::scope::AgreedScope;
use crate::sync::topology::leaves::settings_of;
use crate::sync::topology::roster::{Arrival, Roster};
use crate::sync::violations::Violation;
use crate::wire::Frame;

/// Both nodes have dialed at the same time if their connections are less than this apart, in milliseconds.
pub(super) const RACE_MS: u64 = 5_000;

impl Engine {
    pub(super) fn admitted(&mut self, now_ms: u64, arrival: Arrival) {
        let Arrival { conn, peer, hello, dialed, address, distance } = arrival;
        if peer == self.peers.me {
            let at = address.map(|at| format!(" at {at}")).unwrap_or_default();
            self.close(conn, Disconnect::DuplicateIdentity);
            let detail = format!("the other process has connected to this node{at}");
            let is_there = self.peers.duplicate.is_there(now_ms, detail);
            return self.notify_all(is_there);
        }
        let role = self.roster.as_ref().map_or(SessionRole::Peers, |roster| roster.role(conn));
        if role == SessionRole::ToLeaf {
            let session = self.new_session(conn, Session::new(now_ms, peer, hello, dialed, distance));
            return self.leaf_arrived(now_ms, conn, session, address);
        }
        if !dialed && let Some(refusal) = self.peers.refusal(now_ms, peer) {
            return self.close(conn, Disconnect::Other(refusal));
        }
        if self.refuse_hub(now_ms, conn, peer) {
            return;
        }
        let is_spoke = !dialed
            && distance == Distance::Far
            && !self.peers.is_discovered(peer)
            && self.roster.as_ref().is_some_and(|roster| !roster.has_secret(conn));
        if !is_spoke && !self.has_room_for(peer) {
            self.close(conn, Disconnect::NotNeeded);
            return;
        }
        let old = self.peers.conn(peer).and_then(|old| Some((old, self.sessions.get(&old)?)));
        let mut fresh = !self.peers.has_switched(peer);
        if let Some((old, session)) = old {
            let restarted = session.hello.incarnation != hello.incarnation;
            let preferred = session.dialed == (self.peers.me < peer);
            // If both nodes have dialed at the same time, the connection that the smaller id dialed stays. Later, a
            // second dial means that the peer has lost the first connection.
            let raced = session.dialed != dialed && now_ms < session.since_ms + session.patience_ms(RACE_MS);
            if !restarted && raced && preferred {
                self.close(conn, Disconnect::Duplicate);
                return;
            }
            if restarted {
                let name = session.hello.name.clone();
                self.close(old, Disconnect::DuplicateIdentity);
                self.notify(Event::PeerDisconnected {
                    peer,
                    name,
                    reason: "a newer process of the peer has connected".to_owned(),
                });
            } else {
                fresh = false;
                self.close(old, Disconnect::Duplicate);
            }
        }
        let name = hello.name.clone();
        let mut session = self.new_session(conn, Session::new(now_ms, peer, hello, dialed, distance));
        (session.gossip.is_kept, session.gossip.is_spoke) = (self.peers.is_kept(peer), is_spoke);
        self.presence.connected(now_ms, conn, &session);
        self.sessions.insert(conn, session);
        self.standby.review_now();
        self.connections_count += 1;
        self.acks.connected(conn);
        self.say_scope(now_ms, conn);
        self.clocks.has_news = true;
        let addresses = self.peers.connected(now_ms, peer, conn, name.clone(), address);
        self.peers.set_distance(peer, distance);
        self.peers.set_spoke(peer, is_spoke);
        self.begin_reports(now_ms, conn);
        if fresh {
            self.notify(Event::PeerConnected { peer, name, addresses });
        }
    }

    /// Completes a session with what the greetings have shown.
    fn new_session(&self, conn: ConnId, mut session: Session) -> Session {
        if let Some(roster) = &self.roster {
            session.set_role(roster.role(conn));
            session.one_way.is_peer_limited = roster.is_limited(conn);
        }
        session.peer_store.is_doubted = self.hub_search.is_doubted(session.peer);
        session
    }

    /// Records what the transport has measured on a connection.
    pub(super) fn measured(&mut self, now_ms: u64, conn: ConnId, measure: PathStats) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.measured_round_trip_ms = (measure.rtt_us > 0).then_some(measure.rtt_us / 1_000);
        }
        self.presence.measured(now_ms, conn, measure);
    }

    pub(super) fn closed(&mut self, now_ms: u64, conn: ConnId, why: Disconnect) {
        let Some(session) = self.take_session(conn, &why) else { return };
        self.forget_pending(&session.hello.name);
        if !session.is_with_leaf() {
            self.presence.connections_changed(now_ms);
        }
        if why == Disconnect::Goodbye {
            self.presence.said_goodbye(session.peer, session.hello.incarnation);
        }
        let reason = match &why {
            Disconnect::Revoked => DialError::Revoked.to_string(),
            Disconnect::Goodbye => "graceful disconnect".to_owned(),
            Disconnect::NotNeeded => "the connection is not needed in this large formation".to_owned(),
            Disconnect::OtherCollections => "connecting again with other collections".to_owned(),
            Disconnect::Duplicate => "another connection to the peer is in use".to_owned(),
            Disconnect::DuplicateIdentity => {
                let detail =
                    format!("a newer process with this name has connected to {}", session.hello.name);
                let is_there = self.peers.duplicate.is_there(now_ms, detail);
                self.notify_all(is_there);
                "another process with this node's name has connected to the peer".to_owned()
            }
            Disconnect::Violation { reason, .. }
            | Disconnect::Unavailable(reason)
            | Disconnect::Starting(reason)
            | Disconnect::Other(reason) => reason.clone(),
        };
        if session.is_with_leaf() {
            self.notify(Event::PeerDisconnected { peer: session.peer, name: session.hello.name, reason });
        } else if self.peers.conn(session.peer) == Some(conn) {
            self.peers.disconnected(now_ms, session.peer, &why, reason.clone(), &mut self.rng);
            if why == Disconnect::Duplicate {
                let round_trip_ms = session.round_trip_ms();
                self.peers.expect_other(now_ms, session.peer, session.hello.name, round_trip_ms);
            } else {
                self.notify(Event::PeerDisconnected { peer: session.peer, name: session.hello.name, reason });
            }
        }
    }

    /// Sends this node's scope on a new connection, if it has one. In a large formation, permanent peers always get a
    /// scope. It means that gossip does not use this session.
    pub(super) fn say_scope(&mut self, now_ms: u64, conn: ConnId) {
        self.say_settings(now_ms, conn);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        // The answer can have been lost with the last connection.
        self.intake.retry_unverified(Some(&session.hello.name));
        let kept = (session.gossip.is_kept && self.peers.keeps_neighbors()).then_some(Scope::ALL);
        let mut allowed = self.scopes.of(&session.hello.name).cloned().or(kept);
        if let Some(roster) = &self.roster {
            allowed = roster.narrow(conn, allowed);
        }
        session.returnable = allowed.as_ref().map_or(Collections::All, |scope| scope.receive.clone());
        if let Some(scope) = self.evictions.narrow(allowed) {
            session.scope = AgreedScope::Asked(scope.clone());
            self.say(now_ms, conn, &Frame::Scope(scope));
        }
    }

    /// Processes the peer's scope.
    pub(super) fn scope_said(&mut self, now_ms: u64, conn: ConnId, theirs: &Scope) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let rights = self.roster.as_ref().and_then(|roster| roster.leaf_rights(conn));
        let settings = rights.map(settings_of);
        let paused = session.settings.agree();
        match session.scope.agree(now_ms, theirs, settings, &paused, session.role) {
            Err(reason) => self.close_broken(now_ms, conn, Violation::Opening, reason),
            Ok(answer) => {
                self.standby.review_now();
                session.returnable = session.returnable.and(&theirs.send);
                self.evictions.peer_found();
                session.begin_again(now_ms);
                let scope = &session.scope;
                self.fingerprints.add_prefixes([scope.compared(), scope.compared_without(true, true)]);
                if !session.is_with_leaf() {
                    self.presence.connections_changed(now_ms);
                }
                let has_own_limits = self.roster.as_ref().is_some_and(Roster::has_own_limits);
                session.agree_on_markers(has_own_limits);
                let has_mirror = session.begin_mirror(&mut self.fingerprints, has_own_limits);
                if let Some(mine) = answer {
                    self.say(now_ms, conn, &Frame::Scope(mine));
                }
                if has_mirror {
                    self.say(now_ms, conn, &Frame::Mirror);
                }
                self.leaf_session_settled(now_ms, conn);
                self.review_settings(now_ms);
            }
        }
    }

    /// Ends a connection because the peer has violated the protocol.
    pub(super) fn close_broken(&mut self, now_ms: u64, conn: ConnId, kind: Violation, reason: String) {
        if self.sessions.contains_key(&conn) {
            self.ended_broken(now_ms, conn, kind, reason.clone());
            self.effects.push(Effect::Close { conn, reason: Disconnect::Violation { kind, reason } });
        }
    }

    /// Records a protocol violation on a connection that has already ended.
    pub(super) fn ended_broken(&mut self, now_ms: u64, conn: ConnId, kind: Violation, reason: String) {
        let Some(session) = self.sessions.get(&conn) else { return };
        let peer = session.peer;
        if session.is_with_leaf() {
            self.leaves.penalize(now_ms, peer);
        }
        self.closed(now_ms, conn, Disconnect::Other(reason));
        self.peers.broke_rule(now_ms, peer, kind);
    }

    /// Disconnects peers that have stopped reading or answering.
    pub(super) fn close_timed_out(&mut self, now_ms: u64) {
        let over =
            self.sessions.iter().filter_map(|(conn, session)| Some((*conn, session.timed_out(now_ms)?)));
        for (conn, (kind, reason)) in over.collect::<Vec<_>>() {
            self.close_broken(now_ms, conn, kind, reason);
        }
    }
}
