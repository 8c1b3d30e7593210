//! The steps of a [backlog](crate::sync::session::backlog): the leaf counts it, sends it if its hub differs, and then compares.

use std::collections::BTreeSet;

use super::Engine;
use crate::fleet::HubConfirmation;
use crate::heads::Heads;
use crate::id::ConnId;
use crate::latest::SKEW_MS_MAX;
use crate::read::{BacklogRange, BacklogRead, ReadRequest};
use crate::store::{Store, StoreError};
use crate::sync::io::Effect;
use crate::sync::replication::clocks::Clocks;
use crate::sync::session::backlog::{BacklogState, has_ranges};
use crate::sync::session::{Session, reconcile};
use crate::wire::{Frame, HubFrame, Want};

/// Returns whether writes of a leaf must stay here for a reason that can last. The reconciliation knows what may cross meanwhile.
fn is_held(session: &Session, clocks: &Clocks) -> bool {
    let is_dated_soon = clocks.is_dating() && !clocks.is_stalled();
    session.share.is_limited()
        || session.keeps_writes()
        || session.sends_samples()
        || !is_dated_soon && (clocks.holds_rows() || session.rows.clock.is_skewed())
}

impl Engine {
    /// Reads where the backlog of a leaf begins.
    ///
    /// # Errors
    /// When the store fails.
    pub(crate) fn load_backlog(&mut self, store: &dyn Store, count_min: u64) -> Result<(), StoreError> {
        self.backlog_count_min = count_min;
        self.sent_seq = HubConfirmation::read_all(store)?.first().map(|newest| newest.seq);
        Ok(())
    }

    /// Counts the backlog of this leaf for a new session. Without any confirmation, the hub can have everything or nothing.
    pub(super) fn count_backlog(&mut self, conn: ConnId) {
        let count_min = self.backlog_count_min;
        let Some((session, after_seq)) = self.sessions.get_mut(&conn).zip(self.sent_seq) else { return };
        if self.fleet.seq >= after_seq + count_min {
            let (last_seq, sent, clock_ms) = (self.fleet.seq, session.scope.sent(), self.clocks.now_ms());
            let range = BacklogRange { after_seq, last_seq, sent, keyspaces: None, count_min, clock_ms };
            let requests = vec![ReadRequest::Backlog(Box::new(range.clone()))];
            session.backlog.state = Some(Box::new(BacklogState::Counting(range)));
            self.effects.push(Effect::Read { conn, requests });
        }
    }

    /// Records a read of the backlog with this many bytes. Returns whether it was the survey, which has nothing to send.
    pub(super) fn backlog_read(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        read: BacklogRead,
        bytes: usize,
    ) -> bool {
        let is_survey = matches!(read, BacklogRead::Survey(_));
        let Some(session) = self.sessions.get_mut(&conn) else { return is_survey };
        match (read, session.backlog.state.as_deref_mut()) {
            (BacklogRead::Survey(survey), Some(BacklogState::Counting(range))) => {
                let range = BacklogRange { keyspaces: Some(survey.keyspaces.clone()), ..range.clone() };
                session.backlog.state =
                    (survey.count > 0).then(|| Box::new(BacklogState::Ready(range, survey)));
                session.reconciler.compare_now(now_ms);
            }
            (BacklogRead::UpTo(seq), Some(BacklogState::Sending)) => session.backlog.reads.push((seq, bytes)),
            _ => {}
        }
        is_survey
    }

    /// Returns a received frame, unless it has ranges that this node must not answer.
    pub(super) fn pass_ranges(&mut self, now_ms: u64, conn: ConnId, frame: Frame) -> Option<Frame> {
        if !has_ranges(&frame) {
            return Some(frame);
        }
        self.begin_backlog(now_ms, conn);
        let backlog = &self.sessions.get(&conn)?.backlog;
        (backlog.own == backlog.theirs).then_some(frame)
    }

    /// Begins the backlog at the first ranges of the hub, which follow its clock, its pauses, and its answer to the anchors of this leaf.
    /// A probe of the hub can come before that answer.
    fn begin_backlog(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let Some(BacklogState::Ready(_, survey)) = session.backlog.state.as_deref() else { return };
        if !session.backlog.own.is_empty() || !session.scope.is_settled() {
            return;
        }
        if is_held(session, &self.clocks) {
            session.backlog.state = None;
            return;
        }
        let keyspaces = survey.keyspaces.clone();
        let reply =
            reconcile::describe_all(session.documents(&self.fingerprints).without_keyspaces(&keyspaces));
        session.reconciler.difference_found(now_ms);
        self.leave_out(now_ms, conn, keyspaces);
        self.reply(now_ms, conn, reply);
    }

    fn leave_out(&mut self, now_ms: u64, conn: ConnId, keyspaces: BTreeSet<String>) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.backlog.own.clone_from(&keyspaces);
            self.say(now_ms, conn, &Frame::Hubs(HubFrame::LeftOut(keyspaces)));
        }
    }

    /// Records which keyspaces the peer leaves out. A hub does the same.
    pub(super) fn left_out_said(&mut self, now_ms: u64, conn: ConnId, keyspaces: BTreeSet<String>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if keyspaces.is_empty() {
            // The hub answers a frame that has followed the backlog.
            self.sent_seq = self.sent_seq.max(session.backlog.reads.last().map(|(seq, _)| *seq));
            session.backlog.reads = Vec::new();
        }
        session.backlog.theirs = keyspaces;
        self.follow_left_out(now_ms, conn);
    }

    /// Leaves out what a leaf does, as soon as there is room to tell it.
    pub(super) fn follow_left_out(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(session) = self.sessions.get(&conn)
            && session.is_with_leaf()
            && session.backlog.own != session.backlog.theirs
            && !session.outbox.is_full()
        {
            self.leave_out(now_ms, conn, session.backlog.theirs.clone());
        }
    }

    /// Takes the next step of the backlog of this leaf.
    pub(super) fn run_backlog(&mut self, now_ms: u64) {
        if self.uplink.is_none() {
            return;
        }
        for conn in self.conns() {
            self.follow_pushes(conn);
            let Some(session) = self.sessions.get_mut(&conn) else { continue };
            let is_unsettled = self.clocks.is_dating() || session.rows.has_undated_reads;
            match session.backlog.state.as_deref() {
                Some(BacklogState::Ready(..)) if session.reconciler.is_equal() => {
                    session.backlog.state = None
                }
                None | Some(BacklogState::Counting(_)) => {}
                Some(_) if is_held(session, &self.clocks) => {
                    session.repairs.end_stream();
                    (session.backlog.state, session.backlog.reads) = (None, Vec::new());
                }
                Some(BacklogState::Ready(..)) if session.backlog.own.is_empty() || is_unsettled => {}
                Some(BacklogState::Ready(..)) => self.send_backlog(now_ms, conn),
                Some(BacklogState::Sending)
                    if session.repairs.is_streaming() || !session.has_sent_backlog() => {}
                Some(BacklogState::Sending) => session.backlog.state = None,
            }
            if let Some(session) = self.sessions.get_mut(&conn)
                && session.backlog.state.is_none()
                && session.backlog.is_open()
            {
                session.reconciler.compare_at_once(now_ms);
                self.leave_out(now_ms, conn, BTreeSet::new());
            }
        }
    }

    fn send_backlog(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let ready = session.backlog.state.replace(Box::new(BacklogState::Sending));
        let Some(BacklogState::Ready(mut range, survey)) = ready.map(|state| *state) else { return };
        let counted_ms =
            std::mem::replace(&mut range.clock_ms, session.rows.later_clock_ms(self.clocks.now_ms()));
        // With another time, the survey can have named rows that are too old.
        let is_same_time = range.clock_ms.abs_diff(counted_ms) < SKEW_MS_MAX / 2;
        let has_lanes = session.far.is_some();
        for doc in survey.newest.into_iter().filter(|doc| is_same_time && has_lanes && self.urgent.has(doc)) {
            session.request(ReadRequest::Want(Want::first(doc, Heads::none())), &self.urgent);
        }
        session.repairs.push_stream(ReadRequest::Backlog(Box::new(range)), survey.count);
        self.pump(now_ms, conn);
    }

    /// Notes that the hub has received all pushed writes. Only a far connection has receipts.
    fn follow_pushes(&mut self, conn: ConnId) {
        if let Some(session) = self.sessions.get(&conn)
            && session.reconciler.is_equal()
            && !session.share.is_limited()
            && !self.clocks.holds_rows()
            && session.far.as_ref().is_some_and(|far| far.is_received())
        {
            self.sent_seq = self.sent_seq.max(Some(self.fleet.seq));
        }
    }

    /// Notes how far the backlog of a session has got.
    pub(super) fn end_backlog(&mut self, session: &Session) {
        self.sent_seq = self.sent_seq.max(session.backlog.reached_seq(session.unreceived_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SEND_WINDOW_BYTES;
    use crate::membership::MemberRights;
    use crate::rig::{Rig, RigLink};
    use crate::store::MemoryStore;
    use crate::sync::io::Input;

    #[test]
    fn hub_compares_again_if_the_backlog_has_ended_while_its_window_was_full() {
        let mut rig = Rig::default();
        let [hub, leaf] = ["hub", "leaf"].map(|name| rig.site(name, MemoryStore::default()));
        rig.link(hub, leaf, RigLink::Leaf(MemberRights::new("r", "r").unwrap()));
        rig.run_for(1_000);
        let (conn, now_ms) = (rig.connections(hub)[0].0, rig.now_ms);
        let engine = &mut rig.sites[hub].engine;
        let is_open_after = |engine: &mut Engine, input| {
            engine.handle(now_ms, input);
            engine.leaves.wake_all(&mut engine.sessions);
            engine.sessions[&conn].backlog.is_open()
        };
        let left_out = |keyspaces| Input::Received { conn, frame: Frame::Hubs(HubFrame::LeftOut(keyspaces)) };
        assert!(is_open_after(engine, left_out(["r".to_owned()].into())));
        engine.say(
            now_ms,
            conn,
            &Frame::Gossip { is_large: false, bytes: vec![0; SEND_WINDOW_BYTES].into() },
        );
        assert!(is_open_after(engine, left_out([].into())));
        assert!(!is_open_after(engine, Input::Sent { conn, bytes: SEND_WINDOW_BYTES }));
    }
}
