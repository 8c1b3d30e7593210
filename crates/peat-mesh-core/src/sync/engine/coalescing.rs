//! The steps of a hub that [coalesces](crate::sync::replication::write_coalescer) the writes of its leaves. Nothing waits that anyone has asked about.

use super::Engine;
use crate::id::ConnId;
use crate::sync::io::{Effect, Input};
use crate::sync::replication::write_coalescer::WriteCoalescer;
use crate::wire::{ChangesFrame, Frame};

impl Engine {
    pub(crate) fn coalesce_from(&mut self, frames_count_min: usize) {
        self.coalescer = WriteCoalescer::new(frames_count_min);
    }

    /// Returns whether received changes can wait for others.
    pub(super) fn coalesces(&mut self, now_ms: u64, conn: ConnId, changes: &ChangesFrame) -> bool {
        // The request for an ack can overtake its write.
        self.sessions.get(&conn).is_some_and(|session| session.is_with_leaf() && session.owed_acks.is_empty())
            && !changes.repair
            && !changes.documents.is_empty()
            && !self.drain.has_begun()
            && self.coalescer.add(now_ms, changes)
    }

    /// Ends the wait if its time is over, or if an input depends on the coalesced writes.
    pub(super) fn review_coalesced(&mut self, now_ms: u64, input: &Input) {
        let is_over = self.coalescer.next_wakeup().is_some_and(|at_ms| at_ms <= now_ms);
        if is_over || matches!(input, Input::Wait { .. } | Input::Drain) {
            self.commit_coalesced();
        }
    }

    /// Ends the wait if the answer to a frame needs the commit of what its sender has written.
    pub(super) fn commit_for(&mut self, conn: ConnId, frame: &Frame) {
        if matches!(frame, Frame::Confirm { .. } | Frame::Probe { .. })
            && self.sessions.get(&conn).is_some_and(|it| !self.intake.pending(&it.hello.name).is_empty())
        {
            self.commit_coalesced();
        }
    }

    fn commit_coalesced(&mut self) {
        self.effects.extend(self.coalescer.end().then_some(Effect::Commit));
    }
}
