//! Tells peers the clocks of this node, and passes theirs to the election.

use super::Engine;
use crate::clock::{ClockReading, ClockState, PeerClock};
use crate::id::ConnId;
use crate::store::{Store, StoreError, read_clock};
use crate::sync::io::Effect;
use crate::sync::session::clock::REPORTED_MS_MIN;
use crate::sync::session::without_leaves;
use crate::wire::{Frame, RowFrame};

impl Engine {
    /// Starts the clock of this node, and returns its first state. Later ones are an [`Effect::Clock`].
    ///
    /// # Errors
    /// When the store fails.
    pub(crate) fn load_clock(
        &mut self,
        store: &dyn Store,
        has_secret: bool,
        reading: ClockReading,
    ) -> Result<ClockState, StoreError> {
        Ok(self.clocks.start(&read_clock(store)?, has_secret, reading))
    }

    /// Lets an invited device forget the time of its hubs. For simulations.
    pub(crate) fn omit_floor(&mut self) {
        self.clocks.omit_floor();
    }

    /// Sets the clocks of the machine. Call this before each input.
    pub fn set_clock(&mut self, reading: ClockReading) {
        self.clocks.reading = reading;
    }

    /// Records a [`RowFrame::Clock`].
    pub(super) fn clock_said(&mut self, conn: ConnId, wall_ms: u64) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let has_secret = self.roster.as_ref().is_none_or(|roster| roster.has_secret(conn));
        let clock = &mut session.rows.clock;
        clock.received(self.clocks.reading, wall_ms, session.peer.tag(), has_secret);
        self.leaves.note_clock(conn, clock.peer);
        self.clocks.has_news = true;
    }

    /// Chooses the time again if a clock has changed, and tells the writer and the peers.
    pub(super) fn compare_clocks(&mut self, now_ms: u64) {
        let Some(before) = self.clocks.take_due(now_ms) else { return };
        let peers = without_leaves(&self.sessions).filter_map(|(_, session)| session.rows.clock.peer);
        let peers: Vec<PeerClock> = peers.chain(self.leaves.clocks()).collect();
        let Some(state) = self.clocks.elect(now_ms, &peers, !self.leaves.is_empty()) else { return };

        if before.has_stepped(self.clocks.reading) {
            self.rows.lineages.end_runs();
        }
        if state.base.abs_diff(before.base) > REPORTED_MS_MIN {
            self.leaves.wake_all(&mut self.sessions);
        }
        for clock in self.sessions.values_mut().map(|session| &mut session.rows.clock) {
            clock.compare(&state);
        }
        if state != before {
            self.effects.push(Effect::Clock(state));
        }
        for conn in self.conns() {
            self.tell_clock(now_ms, conn);
        }
    }

    /// Sends the clocks of this node, unless the peer has them.
    pub(super) fn tell_clock(&mut self, now_ms: u64, conn: ConnId) {
        let reading = self.clocks.reading;
        let Some(state) = self.clocks.state() else { return };
        let Some(session) = self.sessions.get_mut(&conn).filter(|it| !it.outbox.is_full()) else {
            return;
        };
        // Far ends differ while their link is busy. A repeated report would arrive late then, and be less exact than the first.
        let may_be_missed = !session.reconciler.is_equal() && session.far.is_none();
        let Some(time) = session.rows.clock.report(now_ms, state, reading, may_be_missed) else { return };
        self.say(now_ms, conn, &Frame::Rows(time));
        self.say(
            now_ms,
            conn,
            &Frame::Rows(RowFrame::Clock(reading.wall_ms.min(crate::clock::CLOCK_MS_MAX))),
        );
    }

    /// Sends the rows that have waited for their dates. Unless `is_done`, sends only the documents that have waited with them.
    pub(super) fn rows_dated(&mut self, now_ms: u64, dating: u64, is_done: bool) {
        self.leaves.wake_all(&mut self.sessions);
        if !is_done {
            self.clocks.stalled = dating;
        } else if self.clocks.finish_dating(dating) {
            self.compare_at_once(now_ms);
        }
        // Reads have waited also if the node is apart again, because a session can have begun since.
        for conn in self.conns() {
            self.pump(now_ms, conn);
        }
    }
}
