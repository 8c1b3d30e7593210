//! Tells the other end of a hub or a leaf whether this node's store has space, and makes a leaf look for a hub that has.

use super::Engine;
use crate::id::{ConnId, DocId};
use crate::store::StoreError;
use crate::sync::session::role::SessionRole;
use crate::wire::{FarFrame, Frame, SiteReport};

/// What the engine knows about the space in this node's store.
#[derive(Debug, Default)]
pub(super) struct StoreSpace {
    /// Whether the store takes no further document, as the writer has last reported.
    pub(super) is_full: bool,
    /// Whether the last failed commit has only run out of space. Deletes still work then, so a hub keeps accepting leaves.
    pub(super) has_only_run_out: bool,
}

impl Engine {
    pub(super) fn space_changed(&mut self, now_ms: u64, is_full: bool) {
        self.space.is_full = is_full;
        self.leaves.wake_all(&mut self.sessions);
        if !is_full {
            self.end_pauses();
        }
        for conn in self.conns() {
            self.tell_space(now_ms, conn);
            let Some(session) = self.sessions.get_mut(&conn) else { continue };
            if !is_full && !session.reconciler.is_equal() {
                session.reconciler.compare_at_once(now_ms);
            }
        }
    }

    /// Tells a leaf or a hub whether this node is full.
    pub(super) fn tell_space(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get(&conn).filter(|session| session.scope.is_settled()) else {
            return;
        };
        let is_full = self.space.is_full;
        match session.role {
            SessionRole::Peers => {}
            SessionRole::ToHub => self.report_stall(now_ms, conn, is_full),
            SessionRole::ToLeaf => {
                self.say(now_ms, conn, &Frame::Full(is_full));
                if !is_full {
                    self.set_waiting(now_ms, conn, false);
                    self.report_stall(now_ms, conn, false);
                }
            }
        }
    }

    /// Records at a hub whether the writes of a leaf wait for space in the store.
    pub(super) fn set_waiting(&mut self, now_ms: u64, conn: ConnId, waits: bool) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|session| session.is_with_leaf()) else {
            return;
        };
        if session.share.waits_for_store == waits || waits && !self.space.is_full {
            return;
        }
        session.wait_for_store(now_ms, waits);
        self.full_shares.note_limited(session);
    }

    /// Records that the store has failed to take a change of a peer.
    pub(super) fn store_refused(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        (doc, repair): (&DocId, bool),
        error: &StoreError,
    ) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        // It is not the fault of the peer that the difference stays.
        session.credits.moved();
        if error.is_full() {
            self.unstored.refused(now_ms, &session.hello.name, doc, Some(error));
        }
        if repair && (error.is_full() || self.space.is_full) && !session.share.waits_for_store {
            session.full_store.refused(now_ms, || error.to_string());
        }
    }

    /// Tells a leaf whether the disk has refused its last change. The leaf then looks for another hub.
    pub(super) fn tell_stall(&mut self, now_ms: u64, conn: ConnId, is_stalled: bool) {
        if self.sessions.get(&conn).is_some_and(|session| session.is_with_leaf()) {
            self.report_stall(now_ms, conn, is_stalled);
        }
    }

    fn report_stall(&mut self, now_ms: u64, conn: ConnId, is_stalled: bool) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.site.mine.as_ref().is_some_and(|report| report.is_stalled) != is_stalled {
            let report = SiteReport { is_stalled, ..SiteReport::default() };
            session.site.mine = Some(report.clone());
            self.say(now_ms, conn, &Frame::Far(FarFrame::Site(report)));
        }
    }

    /// Records at a leaf whether its hub is full.
    pub(super) fn hub_full_said(&mut self, now_ms: u64, conn: ConnId, is_full: bool) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|it| it.role == SessionRole::ToHub) else {
            return;
        };
        (session.peer_store.is_full, session.peer_store.is_doubted) = (is_full, false);
        match is_full {
            true => session.drop_backlog(now_ms),
            false => session.wait_for_store(now_ms, false),
        }
    }

    /// Tells a full hub that this leaf has kept a write, so that both ends compare less often.
    pub(super) fn write_kept(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(session) = self.sessions.get_mut(&conn)
            && session.peer_store.is_full
            && !std::mem::replace(&mut session.share.waits_for_store, true)
        {
            self.say(now_ms, conn, &Frame::Full(true));
        }
    }

    /// Decides whether this leaf stays at a hub that cannot store its writes.
    pub(super) fn review_hub(&mut self, now_ms: u64) {
        for session in self.sessions.values_mut().filter(|session| session.role == SessionRole::ToHub) {
            session.review_doubt(now_ms);
            // The hub's answer to a probe can arrive after a later write was kept.
            if session.share.waits_for_store
                && session.reconciler.is_equal()
                && !session.reconciler.is_equal_with(session.summary(&self.fingerprints))
            {
                session.reconciler.difference_found(now_ms);
            }
            let is_in_sync = session.reconciler.is_equal();
            if is_in_sync {
                session.share.waits_for_store = false;
                self.hub_search.succeed();
            }
            session.peer_store.is_tolerated = session.is_hub_refusing()
                && self.hub_search.rests(
                    now_ms,
                    session.peer,
                    self.peers.reachable(),
                    self.sleep.interval_ms().is_some(),
                );
            if session.scope.is_settled() {
                self.hub_search.set_doubted(session.peer, session.sends_samples() && !is_in_sync);
            }
        }
    }
}
