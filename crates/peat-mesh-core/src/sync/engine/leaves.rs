//! Connects leaves to the engine: admits them at a hub.

use std::net::SocketAddr;

use super::Engine;
use crate::fleet::RefusalCause;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::presence::Label;
use crate::scope::Collections;
use crate::sync::io::{Disconnect, Event};
use crate::sync::session::Session;
use crate::sync::session::role::SessionRole;
use crate::sync::view::PeerView;
use crate::wire::Frame;

impl Engine {
    /// Sets how many leaves can be connected to this node.
    pub fn set_leaves_count_max(&mut self, count_max: usize) {
        self.leaves.count_max = count_max;
    }

    /// Returns the connected leaves and the versions of their programs. [`Engine::peers`] leaves them out.
    pub fn leaves(&self) -> impl Iterator<Item = (PeerView, &Label)> {
        self.leaves.views(&self.intake)
    }

    /// Returns whether one end of a connection is a leaf.
    pub(super) fn has_leaf_end(&self, conn: ConnId) -> bool {
        self.sessions.get(&conn).is_some_and(|session| session.role != SessionRole::Peers)
    }

    /// Starts the session with a leaf, unless this node cannot be its hub.
    pub(super) fn leaf_arrived(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        session: Session,
        address: Option<SocketAddr>,
    ) {
        let peer = session.peer;
        let name = session.hello.name.clone();
        // Former rights do not count, or a typo in a group would lock its leaves out forever.
        let written =
            self.roster.as_ref().and_then(|it| Some(it.list.present_writes(&it.admitted.get(&conn)?.record)));
        let refusal = written.and_then(|written| self.why_not_hub(now_ms, (&name, peer), &written));
        self.fleet.known.note_refusal(now_ms, peer, refusal.clone().map(RefusalCause::Unavailable));
        if let Some(reason) = refusal {
            let is_starting = (self.catch_up.is_some() || self.awaits_apply)
                && self.roster.as_ref().is_some_and(|roster| roster.has_own_secret());
            let why =
                if is_starting { Disconnect::Starting(reason) } else { Disconnect::Unavailable(reason) };
            return self.close(conn, why);
        }
        if let Some(old) = self.leaves.wake_key(peer, &mut self.sessions) {
            let is_same_run = self.sessions.get(&old).is_some_and(|old| old.hello == session.hello);
            self.close(old, if is_same_run { Disconnect::Duplicate } else { Disconnect::DuplicateIdentity });
        }
        if address.is_none() {
            self.doubt_addresses(now_ms, peer);
        }
        self.leaves.add(conn, &session, address);
        self.sessions.insert(conn, session);
        self.say_scope(now_ms, conn);
        self.clocks.has_news = true;
        self.notify(Event::PeerConnected { peer, name, addresses: Vec::from_iter(address) });
    }

    /// Returns why this node turns away a leaf that can write these collections.
    pub(super) fn why_not_hub(
        &self,
        now_ms: u64,
        (name, key): (&NodeName, EndpointId),
        written: &Collections,
    ) -> Option<String> {
        let roster = self.roster.as_ref()?;
        let received = self.scopes.of(name).map_or(written, |scope| &scope.receive);
        if !roster.has_own_secret() {
            Some("this node has no formation secret, and so is no hub".to_owned())
        } else if self.drain.has_begun() {
            Some("the hub is stopping".to_owned())
        } else if self.catch_up.is_some() {
            Some("the hub has not caught up since its start".to_owned())
        } else if self.awaits_apply {
            Some("the hub does not have the settings of its PEAT_APPLY_FILE yet".to_owned())
        } else if self.standby.has_failed(now_ms) && !self.space.has_only_run_out {
            Some("the hub cannot write to its disk".to_owned())
        } else if written.and(received).and(self.evictions.taken()) != *written {
            Some(format!("the hub does not take all that the leaf may write: {written}"))
        } else {
            self.leaves.refusal(now_ms, key)
        }
    }

    /// Completes a session between a hub and a leaf when both know its scope. Each end gets one record of the other.
    pub(super) fn leaf_session_settled(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get(&conn).filter(|session| session.role != SessionRole::Peers)
        else {
            return;
        };
        let record = self.presence.record_for(now_ms, session.peer, session.distance);
        if session.is_with_leaf() {
            self.leaves.subscribe(conn, &session.scope.sent());
            self.apply_full_shares(now_ms, conn);
            self.tell_lost_files(now_ms, conn);
        } else {
            self.hub_found(now_ms, conn);
            self.show_interval(now_ms, conn);
            self.tell_standing(now_ms, conn);
            self.health.connected(conn);
            self.count_backlog(conn);
        }
        if self.space.is_full {
            self.tell_space(now_ms, conn);
        }
        if let Some(record) = record {
            self.say(now_ms, conn, &Frame::Presence(vec![record]));
        }
        self.begin_receipts(now_ms, conn);
        self.tell_withdrawn(now_ms, conn);
    }
}
