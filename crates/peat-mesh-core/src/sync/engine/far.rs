//! Connects the far sessions to the engine: passes on what has crossed a thin link, and sends what is next.

use super::Engine;
use crate::id::{ConnId, NodeTag};
use crate::index::fingerprints::IdHash;
use crate::limits;
use crate::parts::{PartReply, PartWork};
use crate::read::RuleCopy;
use crate::sync::io::Effect;
use crate::sync::replication::fanout;
use crate::sync::session::far::{Crossed, Sorted};
use crate::sync::session::outbox::Encoded;
use crate::sync::session::reconcile;
use crate::sync::session::role::SessionRole;
use crate::sync::violations::Violation;
use crate::wire::{FarFrame, Frame};

/// Target size of a Changes frame on a far connection, in bytes. A frame is lost if the link breaks before its end.
const FRAME_BYTES_TARGET: usize = 8 * 1024;

impl Engine {
    pub(super) fn far_frame(&mut self, now_ms: u64, conn: ConnId, frame: FarFrame) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        match (frame, &mut session.far) {
            (FarFrame::Site(report), _) if session.role != SessionRole::Peers => {
                session.stall_reported(now_ms, report.is_stalled);
            }
            (FarFrame::Site(report), _) => {
                if session.site.theirs.as_ref() != Some(&report) {
                    self.standby.review_now();
                    session.change_reports(now_ms, |reports| reports.theirs = Some(report));
                }
            }
            (FarFrame::Piece(piece), Some(far)) => {
                let frames = far.piece(now_ms, &piece);
                self.crossed(now_ms, conn, frames);
            }
            (FarFrame::Receipt { at_ms }, Some(far)) => far.receipt(now_ms, at_ms),
            (FarFrame::Have { id, is_done, indexes }, Some(far)) => {
                if let Some(rest) = far.have(id, is_done, indexes) {
                    session.repairs.push(rest, false);
                    self.pump(now_ms, conn);
                }
            }
            (frame, _) => {
                let reason = format!("unexpected {} frame", Frame::Far(frame).name());
                self.close_broken(now_ms, conn, Violation::Frame, reason);
            }
        }
    }

    pub(super) fn parts_done(&mut self, now_ms: u64, conn: ConnId, reply: PartReply) {
        if let Some(far) = self.sessions.get_mut(&conn).and_then(|session| session.far.as_mut()) {
            let frames = far.parts_done(reply.0).map(Vec::from_iter);
            self.crossed(now_ms, conn, frames);
        }
    }

    fn crossed(&mut self, now_ms: u64, conn: ConnId, frames: Result<Vec<Crossed>, String>) {
        let frames = match frames {
            Ok(frames) => frames,
            Err(reason) => return self.close_broken(now_ms, conn, Violation::Frame, reason),
        };
        for Crossed { frame, uncommitted } in frames {
            self.received(now_ms, conn, frame);
            if let Some(session) = self.sessions.get_mut(&conn)
                && let (Some(far), Some(changes)) = (&mut session.far, uncommitted)
            {
                far.inbound.passed(self.intake.pending(&session.hello.name).received, changes);
            }
        }
    }

    /// Puts changes into their lanes, with the rules that the peer may lack. `audience` is `None` for repairs.
    pub(super) fn send_sorted(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        sorted: Vec<Sorted>,
        rules: &[RuleCopy],
        audience: Option<&[NodeTag]>,
    ) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let rules = &session.rules_to_send(rules);
        // Each frame repeats its rules.
        let rule_bytes = rules.iter().map(|rule| rule.chunks.len()).max().unwrap_or_default();
        let bytes_target = (8 * rule_bytes).clamp(FRAME_BYTES_TARGET, limits::CHANGES_FRAME_BYTES_TARGET);
        for (place, documents) in sorted {
            for frame in fanout::pack_to(
                bytes_target,
                rules,
                documents,
                audience.is_none(),
                audience.unwrap_or_default(),
            ) {
                session.credits.sent(now_ms, &frame);
                session.queue(now_ms, place.clone(), Encoded::from(&frame));
            }
        }
        self.confirm_rules(now_ms, conn, rules);
    }

    /// Chooses the connections that are on standby, if that is due.
    pub(super) fn review_standby(&mut self, now_ms: u64) {
        if self.standby.next_wakeup().is_none_or(|at_ms| now_ms < at_ms) {
            return;
        }
        let is_silent = |conn| self.presence.silent_since_ms(conn).is_some();
        let me = self.peers.me.tag();
        let is_waiting = self.intake.is_waiting();
        for (conn, report) in self.standby.review(now_ms, me, &self.sessions, is_waiting, is_silent) {
            self.say(now_ms, conn, &Frame::Far(FarFrame::Site(report.clone())));
            if let Some(session) = self.sessions.get_mut(&conn) {
                session.change_reports(now_ms, |reports| {
                    (reports.mine, reports.sent_ms) = (Some(report), now_ms)
                });
            }
        }
    }

    /// Passes as many pieces to each far connection as its window allows.
    pub(super) fn cross(&mut self, now_ms: u64) {
        for (&conn, session) in &mut self.sessions {
            let Some(far) = &mut session.far else { continue };
            far.inbound.committed(
                self.intake.pending(&session.hello.name).committed,
                self.standby.has_failed(now_ms),
            );
            self.effects.extend(far.take_jobs(now_ms).map(|job| Effect::Parts { conn, work: PartWork(job) }));

            let mut frames: Vec<Frame> = far.take_replies().into_iter().map(Frame::Far).collect();
            // Otherwise, the fingerprints lack the newest change.
            if !self.intake.is_writing() {
                let postponed = far.take_postponed(now_ms).iter().map(IdHash::of).collect();
                frames.extend(reconcile::versions(self.fingerprints.of(session.scope.compared()), postponed));
            }
            for frame in frames {
                session.credits.sent(now_ms, &frame);
                session.send(now_ms, Encoded::from(&frame));
            }
            while let Some(frame) = session.next_piece(now_ms) {
                self.effects.push(Effect::Send { conn, frame });
            }
        }
    }
}
