//! Connects leaves to the engine: admits them, and wakes and parks their sessions.

use std::net::SocketAddr;

use super::Engine;
use crate::id::{ConnId, EndpointId};
use crate::presence::Label;
use crate::sync::io::{Disconnect, Event, Input};
use crate::sync::session::Session;
use crate::sync::session::role::SessionRole;
use crate::sync::view::{PeerState, PeerView};
use crate::wire::{FarFrame, Frame, SiteReport};
use crate::write::Source;

/// What operators set and see.
impl Engine {
    /// Sets how many leaves can be connected to this node.
    pub fn set_leaves_count_max(&mut self, count_max: usize) {
        self.leaves.count_max = count_max;
    }

    /// Sets whether this node has caught up since its start. Until then, its leaves would take it for all there is.
    pub fn set_caught_up(&mut self, has_caught_up: bool) {
        self.leaves.has_caught_up = has_caught_up;
    }

    /// Returns the connected leaves and the versions of their programs. [`Engine::peers`] leaves them out.
    pub fn leaves(&self) -> impl Iterator<Item = (PeerView, &Label)> {
        self.leaves.links.iter().filter_map(|(conn, link)| {
            let (session, _) = link.parked.as_ref()?;
            let mut view = PeerView::new(session.peer, Some(session.hello.name.clone()), session.since_ms);
            (view.state, view.conn) = (PeerState::Connected, Some(*conn));
            (view.addresses, view.silent_since_ms) = (Vec::from_iter(link.address), link.silent_since_ms);
            session.describe(self.intake.pending(&session.hello.name), &mut view);
            view.sync = session.reconciler.view(view.in_sync);
            Some((view, &link.version))
        })
    }
}

/// Sessions.
impl Engine {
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
        let (peer, name) = (session.peer, session.hello.name.clone());
        if let Some(reason) = self.why_not_hub(now_ms, conn, &session) {
            return self.close(conn, Disconnect::Unavailable(reason));
        }
        if let Some(old) = self.wake_leaf_with(peer) {
            let is_same_run = self.sessions.get(&old).is_some_and(|old| old.hello == session.hello);
            self.close(old, if is_same_run { Disconnect::Duplicate } else { Disconnect::DuplicateIdentity });
        }
        self.leaves.add(conn, &session, address);
        self.sessions.insert(conn, session);
        self.say_scope(now_ms, conn);
        self.rows.clocks.has_news = true;
        self.notify(Event::PeerConnected { peer, name, addresses: Vec::from_iter(address) });
    }

    fn why_not_hub(&self, now_ms: u64, conn: ConnId, session: &Session) -> Option<String> {
        let (roster, leaves) = (self.roster.as_ref()?, &self.leaves);
        let written = &roster.leaf_rights(conn)?.write;
        let received = self.scopes.of(&session.hello.name).map_or(written, |scope| &scope.receive);
        if !roster.has_own_secret() {
            Some("this node has no formation secret, and so is no hub".to_owned())
        } else if self.drain.has_begun() {
            Some("the hub is stopping".to_owned())
        } else if !leaves.has_caught_up {
            Some("the hub has not caught up since its start".to_owned())
        } else if self.standby.has_failed(now_ms) {
            Some("the hub cannot write to its disk".to_owned())
        } else if written.and(received).and(self.evictions.taken()) != *written {
            Some(format!("the hub does not take all that the leaf may write: {written}"))
        } else if leaves.links.len() >= leaves.count_max && !leaves.keys.contains_key(&session.peer) {
            Some(format!("the hub is full: it has {} leaves, its PEAT_MAX_LEAVES", leaves.count_max))
        } else {
            leaves.penalties.get(&session.peer)?.refusal(now_ms)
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
        } else {
            self.hub_found(now_ms, conn);
        }
        record.into_iter().for_each(|record| self.say(now_ms, conn, &Frame::Presence(vec![record])));
    }

    /// Tells a leaf whether the disk has refused its last change. The leaf then looks for another hub.
    pub(super) fn tell_stall(&mut self, now_ms: u64, conn: ConnId, is_stalled: bool) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|session| session.is_with_leaf()) else {
            return;
        };
        if session.site.mine.as_ref().is_some_and(|report| report.is_stalled) != is_stalled {
            let report = SiteReport { is_stalled, ..SiteReport::default() };
            session.site.mine = Some(report.clone());
            self.say(now_ms, conn, &Frame::Far(FarFrame::Site(report)));
        }
    }
}

/// Waking and parking.
impl Engine {
    /// Wakes the sessions that an input concerns.
    pub(super) fn wake_leaves_for(&mut self, input: &Input) {
        let leaves = &mut self.leaves;
        if leaves.is_empty() {
            return;
        }
        let conns = match input {
            Input::Received { conn, .. }
            | Input::Sent { conn, .. }
            | Input::Closed { conn, .. }
            | Input::ReadDone { conn, .. }
            | Input::PartsDone { conn, .. } => return leaves.wake(*conn, &mut self.sessions),
            Input::Writing(documents) => leaves.readers(documents.iter().map(|(doc, _)| doc)),
            Input::Committed(outcomes) => {
                let mut conns = leaves.readers(outcomes.iter().map(|outcome| &outcome.doc));
                for outcome in outcomes {
                    // By name, because the changes can have come over an earlier connection.
                    if let Source::Peer { name, .. } = &outcome.source {
                        conns.extend(leaves.names.get(name).into_iter().flatten());
                    }
                }
                conns
            }
            _ => return,
        };
        conns.into_iter().for_each(|conn| leaves.wake(conn, &mut self.sessions));
    }

    /// Wakes the sessions whose timers have expired. During a commit that peers know already, no comparison could begin.
    pub(super) fn wake_due_leaves(&mut self, now_ms: u64) {
        while let Some(&(at_ms, conn)) = self.leaves.timers.first()
            && at_ms <= now_ms
            && !self.intake.is_writing()
        {
            self.leaves.wake(conn, &mut self.sessions);
        }
    }

    pub(super) fn wake_all_leaves(&mut self) {
        self.leaves.wake_all(&mut self.sessions);
    }

    /// Wakes the session with a leaf, and returns its connection.
    pub(super) fn wake_leaf_with(&mut self, key: EndpointId) -> Option<ConnId> {
        let conn = *self.leaves.keys.get(&key)?;
        self.leaves.wake(conn, &mut self.sessions);
        Some(conn)
    }

    pub(super) fn park_leaves(&mut self, now_ms: u64) {
        if self.leaves.is_empty() {
            return;
        }
        for (conn, session) in self.sessions.extract_if(.., |_, session| session.is_with_leaf()) {
            // What the commit has postponed is due when it ends.
            let wakeup_ms = if self.intake.is_writing() { Some(now_ms) } else { session.next_wakeup(false) };
            self.leaves.park(conn, session, wakeup_ms);
        }
    }
}
