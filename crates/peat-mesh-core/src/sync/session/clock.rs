//! The clocks of one peer, and what that peer knows of the clocks of this node.

use crate::clock::{
    CLOCK_MS_MIN, ClockReading, ClockState, DIFFERENCE_MS_MAX, PeerClock, STEP_MS_MIN, TimeSource,
};
use crate::id::NodeTag;
use crate::latest::SKEW_MS_MAX;
use crate::wire::RowFrame;

/// Smaller changes of the clocks are not reported, in milliseconds.
pub(crate) const REPORTED_MS_MIN: u64 = 250;
/// Longest time between two reports, in milliseconds.
const REPORT_EVERY_MS: u64 = 600_000;
/// Time after which a first report, or that of a jump, can be repeated, in milliseconds. It doubles up to [`REPORT_EVERY_MS`].
const REPEAT_MS_MIN: u64 = 15_000;

/// The last report of this node's clocks to a peer.
#[derive(Debug, Clone, Copy)]
struct SentClocks {
    /// The time of the report on the engine's clock, which stands still while the machine sleeps.
    at_ms: u64,
    /// The same moment as [`ClockReading::running_ms`], which includes sleep.
    running_ms: u64,
    bases: [i64; 3],
    /// The time after which a peer that may have missed the report gets another, in milliseconds.
    pause_ms: u64,
}

impl SentClocks {
    /// Returns the pause after a new report, in milliseconds; `None` if no report is due.
    ///
    /// A peer takes a report for the time of its arrival. So a report that was under way during a sleep is wrong by the length of
    /// that sleep, and a peer that has missed a report is wrong by the jump. Such a peer withholds rows, or keeps ended ones.
    fn next_pause_ms(
        &self,
        now_ms: u64,
        running_ms: u64,
        bases: [i64; 3],
        may_be_missed: bool,
    ) -> Option<u64> {
        let awake_ms = now_ms.saturating_sub(self.at_ms);
        let slept_ms = running_ms.saturating_sub(self.running_ms + awake_ms);
        let moved_ms = self.bases.iter().zip(bases).map(|(old, new)| old.abs_diff(new)).fold(0, u64::max);
        if moved_ms.max(slept_ms) > DIFFERENCE_MS_MAX {
            Some(REPEAT_MS_MIN)
        } else if awake_ms >= REPORT_EVERY_MS || may_be_missed && awake_ms >= self.pause_ms {
            Some((2 * self.pause_ms).min(REPORT_EVERY_MS))
        } else {
            (moved_ms > REPORTED_MS_MIN || slept_ms > STEP_MS_MIN).then_some(self.pause_ms)
        }
    }
}

/// What one session knows about clocks.
#[derive(Debug, Default)]
pub(crate) struct SessionClock {
    pub(crate) peer: Option<PeerClock>,
    /// The last [`RowFrame::Time`], which belongs to the next [`RowFrame::Clock`].
    pub(crate) time: Option<(u64, u64)>,
    /// The base of the peer's wall clock, also if that is not set.
    wall_base: Option<i64>,
    /// The wall clock of the peer minus that of this node, in milliseconds.
    wall_ahead_ms: Option<i64>,
    /// The time of the peer minus that of this node, in milliseconds.
    pub(crate) ahead_ms: i64,
    told: Option<SentClocks>,
}

impl SessionClock {
    /// Returns whether the times differ so much that the ends keep different rows.
    pub(crate) fn is_skewed(&self) -> bool {
        self.ahead_ms.unsigned_abs() > SKEW_MS_MAX
    }

    /// Returns the time by which the peer says that it has removed rows, in milliseconds since 1970.
    pub(crate) fn ended_ms(&self, reading: ClockReading) -> Option<u64> {
        Some(reading.time_of(self.peer?.ended?))
    }

    /// Returns the wall clock of the peer minus that of this node, in whole seconds.
    pub(crate) fn ahead_secs(&self) -> Option<i64> {
        self.wall_ahead_ms.map(|ms| (ms + 500 * ms.signum()) / 1_000)
    }

    /// Returns an error for status output if the ends have not agreed on one time.
    pub(crate) fn complaint(&self) -> Option<String> {
        let hours = self.ahead_ms.unsigned_abs() / 3_600_000;
        let side = if self.ahead_ms > 0 { "ahead of" } else { "behind" };
        self.is_skewed().then(|| {
            format!("the clock of the peer is {hours} hours {side} this node's; collections without history need the right time")
        })
    }

    /// Records a [`RowFrame::Clock`] of the peer, which follows its [`RowFrame::Time`]. `reading` has the clocks of this node.
    pub(crate) fn received(&mut self, reading: ClockReading, wall_ms: u64, tag: NodeTag, has_secret: bool) {
        let Some((now_ms, ended_ms)) = self.time.take() else { return };
        let base = |ms: u64| ClockReading { wall_ms: ms, ..reading }.is_set().then(|| reading.base_of(ms));
        self.peer = Some(PeerClock {
            tag,
            has_secret,
            wall: base(wall_ms),
            now: base(now_ms),
            ended: base(ended_ms),
        });
        self.wall_base = Some(reading.base_of(wall_ms));
    }

    /// Computes how far the peer is ahead, after an election.
    pub(crate) fn compare(&mut self, state: &ClockState) {
        self.ahead_ms = self.peer.and_then(|peer| peer.now).map_or(0, |theirs| theirs - state.base);
        self.wall_ahead_ms = self.wall_base.map(|theirs| theirs - state.wall_base);
    }

    /// Returns the [`RowFrame::Time`] for the peer; `None` if the last one is still right. `may_be_missed`: the peer may lack that one.
    pub(crate) fn report(
        &mut self,
        now_ms: u64,
        state: &ClockState,
        reading: ClockReading,
        may_be_missed: bool,
    ) -> Option<RowFrame> {
        let time = state.at(reading);
        // A guess must not look like a time that the node knows.
        let is_known = time.source != TimeSource::Stored && time.now_ms >= CLOCK_MS_MIN;
        let [node_ms, ended_ms] = [time.now_ms, time.ended_ms].map(|ms| if is_known { ms } else { 0 });
        let bases =
            [reading.wall_ms, node_ms, ended_ms].map(|ms| if ms == 0 { 0 } else { reading.base_of(ms) });
        let running_ms = reading.running_ms;
        let pause_ms = match &self.told {
            Some(told) => told.next_pause_ms(now_ms, running_ms, bases, may_be_missed)?,
            None => REPEAT_MS_MIN,
        };
        self.told = Some(SentClocks { at_ms: now_ms, running_ms, bases, pause_ms });
        Some(RowFrame::Time { now_ms: node_ms, ended_ms })
    }
}
