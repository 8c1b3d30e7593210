//! The steps of a hub that [gathers](crate::sync::replication::gathering) the writes of its leaves. Nothing waits that anyone has asked about.

use super::Engine;
use crate::id::ConnId;
use crate::sync::io::{Effect, Input};
use crate::sync::replication::gathering::Gathering;
use crate::wire::{ChangesFrame, Frame};

impl Engine {
    pub(crate) fn gather_from(&mut self, frames_count_min: usize) {
        self.gathering = Gathering::new(frames_count_min);
    }

    /// Returns whether received changes can wait for others.
    pub(super) fn gathers(&mut self, now_ms: u64, conn: ConnId, changes: &ChangesFrame) -> bool {
        // The request for an ack can overtake its write.
        self.sessions.get(&conn).is_some_and(|session| session.is_with_leaf() && session.owed_acks.is_empty())
            && !changes.repair
            && !changes.documents.is_empty()
            && !self.drain.has_begun()
            && self.gathering.add(now_ms, changes)
    }

    /// Ends the wait if its time is over, or if an input depends on the gathered writes.
    pub(super) fn review_gathered(&mut self, now_ms: u64, input: &Input) {
        let is_over = self.gathering.next_wakeup().is_some_and(|at_ms| at_ms <= now_ms);
        if is_over || matches!(input, Input::Wait { .. } | Input::Drain) {
            self.commit_gathered();
        }
    }

    /// Ends the wait if the answer to a frame needs the commit of what its sender has written.
    pub(super) fn commit_for(&mut self, conn: ConnId, frame: &Frame) {
        if matches!(frame, Frame::Confirm { .. } | Frame::Probe { .. })
            && self.sessions.get(&conn).is_some_and(|it| !self.intake.pending(&it.hello.name).is_empty())
        {
            self.commit_gathered();
        }
    }

    fn commit_gathered(&mut self) {
        self.effects.extend(self.gathering.end().then_some(Effect::Commit));
    }
}
