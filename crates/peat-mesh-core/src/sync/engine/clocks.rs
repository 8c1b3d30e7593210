//! Tells peers the clocks of this node, and passes theirs to the election.

use super::Engine;
use crate::clock::{
    CLOCK_MS_MIN, ClockReading, ClockState, DIFFERENCE_MS_MAX, Election, PeerClock, StoredClock, TimeSource,
};
use crate::id::ConnId;
use crate::store::{Store, StoreError};
use crate::sync::io::Effect;
use crate::sync::replication::clocks::{AGREEMENT_MS_MAX, Clocks};
use crate::sync::session::clock::{REPORT_EVERY_MS, REPORTED_MS_MIN};
use crate::sync::session::without_leaves;
use crate::wire::{Frame, RowFrame};

impl Engine {
    /// Starts the clock of this node, and returns its first state. Later ones are an [`Effect::Clock`].
    ///
    /// # Errors
    /// When the store fails.
    pub fn load_clock(
        &mut self,
        store: &dyn Store,
        has_secret: bool,
        reading: ClockReading,
    ) -> Result<ClockState, StoreError> {
        let stored = StoredClock::read(store)?;
        let election = Election::new(has_secret, &stored, reading);
        let (state, has_undated) = (election.state, stored.guessed.is_some());
        self.rows.clocks = Clocks { reading, election: Some(election), has_undated, ..Clocks::default() };
        Ok(state)
    }

    /// Sets the clocks of the machine. Call this before each input.
    pub fn set_clock(&mut self, reading: ClockReading) {
        self.rows.clocks.reading = reading;
    }

    /// Records a [`RowFrame::Time`].
    pub(super) fn time_said(&mut self, conn: ConnId, now_ms: u64, ended_ms: u64) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.rows.clock.time = Some((now_ms, ended_ms));
        }
    }

    /// Records a [`RowFrame::Clock`].
    pub(super) fn clock_said(&mut self, conn: ConnId, wall_ms: u64) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let (reading, clock) = (self.rows.clocks.reading, &mut session.rows.clock);
        let base = |ms: u64| ClockReading { wall_ms: ms, ..reading }.is_set().then(|| reading.base_of(ms));
        let (wall, time) = (base(wall_ms), clock.time.take());
        // A node without a clock has nothing better than the first word of an older peer.
        let first = || clock.peer.map_or(wall.filter(|_| !reading.is_set()), |peer| peer.ended.min(wall));
        clock.peer = Some(PeerClock {
            tag: session.peer.tag(),
            has_secret: self.roster.as_ref().is_none_or(|roster| roster.has_secret(conn)),
            is_old: time.is_none(),
            wall,
            now: time.map_or(wall, |(now_ms, _)| base(now_ms)),
            ended: time.map_or_else(first, |(_, ended_ms)| base(ended_ms)),
        });
        clock.wall_base = Some(reading.base_of(wall_ms));
        self.leaves.note_clock(conn, clock.peer);
        self.rows.clocks.has_news = true;
    }

    /// Chooses the time again if a clock has changed, and tells the writer and the peers.
    pub(super) fn compare_clocks(&mut self, now_ms: u64) {
        let clocks = &mut self.rows.clocks;
        let (reading, Some(election)) = (clocks.reading, &mut clocks.election) else { return };
        let has_waited = clocks.wait_until_ms.is_some_and(|until_ms| until_ms <= now_ms);
        if !std::mem::take(&mut clocks.has_news) && !has_waited && !election.is_due(reading) {
            return;
        }
        let before = election.state;
        let peers = without_leaves(&self.sessions).filter_map(|(_, session)| session.rows.clock.peer);
        let peers: Vec<PeerClock> = peers.chain(self.leaves.clocks()).collect();
        election.decide(reading, &peers);
        let state = &mut election.state;
        let agrees =
            |peer: &PeerClock| peer.now.is_some_and(|now| now.abs_diff(state.base) <= DIFFERENCE_MS_MAX);
        if self.leaves.is_empty() && !self.sessions.values().any(|session| session.has_rows()) {
            (state.is_apart, clocks.wait_until_ms) = (true, None);
        } else if state.is_apart && clocks.has_undated && !has_waited && !peers.iter().any(agrees) {
            clocks.wait_until_ms.get_or_insert(now_ms + AGREEMENT_MS_MAX);
        } else if state.is_apart || before.source == TimeSource::Stored && state.source != TimeSource::Stored
        {
            (state.is_apart, state.dating, clocks.wait_until_ms) = (false, state.dating + 1, None);
        }
        if state.base.abs_diff(before.base) > REPORTED_MS_MIN {
            self.leaves.wake_all(&mut self.sessions);
        }
        for clock in self.sessions.values_mut().map(|session| &mut session.rows.clock) {
            let theirs = clock
                .peer
                .and_then(|peer| peer.now)
                .or(clock.wall_base.filter(|_| clock.peer.is_some_and(|peer| peer.is_old)));
            clock.ahead_ms = theirs.map_or(0, |theirs| theirs - state.base);
            clock.wall_ahead_ms = clock.wall_base.map(|theirs| theirs - state.wall_base);
        }
        if *state != before {
            self.effects.push(Effect::Clock(*state));
        }
        let conns: Vec<ConnId> = self.sessions.keys().copied().collect();
        conns.into_iter().for_each(|conn| self.tell_clock(now_ms, conn));
    }

    /// Sends the clocks of this node, unless the peer has them.
    pub(super) fn tell_clock(&mut self, now_ms: u64, conn: ConnId) {
        let (reading, Some(state)) = (self.rows.clocks.reading, self.rows.clocks.state()) else { return };
        let Some(session) = self.sessions.get_mut(&conn).filter(|it| it.has_rows() && !it.outbox.is_full())
        else {
            return;
        };
        let time = state.at(reading);
        // A guess must not look like a time that the node knows.
        let is_known = time.source != TimeSource::Stored && time.now_ms >= CLOCK_MS_MIN;
        let [node_ms, ended_ms] = [time.now_ms, time.ended_ms].map(|ms| if is_known { ms } else { 0 });
        let bases =
            [reading.wall_ms, node_ms, ended_ms].map(|ms| if ms == 0 { 0 } else { reading.base_of(ms) });
        let is_current = |(at_ms, told): (u64, [i64; 3])| {
            now_ms < at_ms + REPORT_EVERY_MS
                && told.iter().zip(bases).all(|(a, b)| a.abs_diff(b) <= REPORTED_MS_MIN)
        };
        if session.rows.clock.told.is_some_and(is_current) {
            return;
        }
        session.rows.clock.told = Some((now_ms, bases));
        if !self.rows.is_version_0_2 {
            self.say(now_ms, conn, &Frame::Rows(RowFrame::Time { now_ms: node_ms, ended_ms }));
        }
        self.say(
            now_ms,
            conn,
            &Frame::Rows(RowFrame::Clock(reading.wall_ms.min(crate::clock::CLOCK_MS_MAX))),
        );
    }

    /// Sends the rows that have waited for their dates.
    pub(super) fn rows_dated(&mut self, now_ms: u64, dating: u64) {
        self.wake_all_leaves();
        let clocks = &mut self.rows.clocks;
        let has_held = clocks.holds_rows();
        clocks.dated = dating;
        if !has_held || clocks.holds_rows() {
            // The node can be apart again, and a session can have begun since.
            return self.pump_all(now_ms);
        }
        clocks.has_undated = clocks.state().is_some_and(|state| state.source == TimeSource::Stored);
        self.sessions.values_mut().for_each(|session| session.reconciler.compare_at_once(now_ms));
        self.pump_all(now_ms);
    }

    fn pump_all(&mut self, now_ms: u64) {
        let conns: Vec<ConnId> = self.sessions.keys().copied().collect();
        conns.into_iter().for_each(|conn| self.pump(now_ms, conn));
    }
}
