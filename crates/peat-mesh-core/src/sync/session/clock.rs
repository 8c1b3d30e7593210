//! The clocks of one peer, and what that peer knows of the clocks of this node.

use crate::clock::{CLOCK_MS_MIN, ClockReading, ClockState, PeerClock, TimeSource};
use crate::id::NodeTag;
use crate::latest::SKEW_MS_MAX;
use crate::wire::RowFrame;

/// Smaller changes of the clocks are not reported, in milliseconds.
pub(crate) const REPORTED_MS_MIN: u64 = 250;
/// Longest time between two reports, in milliseconds.
const REPORT_EVERY_MS: u64 = 600_000;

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
    /// When the peer got the clocks of this node, and their bases then.
    told: Option<(u64, [i64; 3])>,
}

impl SessionClock {
    /// Returns whether the times differ so much that the ends keep different rows.
    pub(crate) fn is_skewed(&self) -> bool {
        self.ahead_ms.unsigned_abs() > SKEW_MS_MAX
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

    /// Records a [`RowFrame::Clock`] of the peer. `reading` has the clocks of this node.
    pub(crate) fn received(&mut self, reading: ClockReading, wall_ms: u64, tag: NodeTag, has_secret: bool) {
        let base = |ms: u64| ClockReading { wall_ms: ms, ..reading }.is_set().then(|| reading.base_of(ms));
        let wall = base(wall_ms);
        let time = self.time.take();
        // A node without a clock has nothing better than the first word of an older peer.
        let first = || self.peer.map_or(wall.filter(|_| !reading.is_set()), |peer| peer.ended.min(wall));
        self.peer = Some(PeerClock {
            tag,
            has_secret,
            is_old: time.is_none(),
            wall,
            now: time.map_or(wall, |(now_ms, _)| base(now_ms)),
            ended: time.map_or_else(first, |(_, ended_ms)| base(ended_ms)),
        });
        self.wall_base = Some(reading.base_of(wall_ms));
    }

    /// Computes how far the peer is ahead, after an election.
    pub(crate) fn compare(&mut self, state: &ClockState) {
        let theirs = self
            .peer
            .and_then(|peer| peer.now)
            .or(self.wall_base.filter(|_| self.peer.is_some_and(|peer| peer.is_old)));
        self.ahead_ms = theirs.map_or(0, |theirs| theirs - state.base);
        self.wall_ahead_ms = self.wall_base.map(|theirs| theirs - state.wall_base);
    }

    /// Returns the [`RowFrame::Time`] for the peer; `None` if the last one is still right.
    pub(crate) fn report(
        &mut self,
        now_ms: u64,
        state: &ClockState,
        reading: ClockReading,
    ) -> Option<RowFrame> {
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
        if self.told.is_some_and(is_current) {
            return None;
        }
        self.told = Some((now_ms, bases));
        Some(RowFrame::Time { now_ms: node_ms, ended_ms })
    }
}
