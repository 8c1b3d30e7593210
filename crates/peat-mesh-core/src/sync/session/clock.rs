//! The clocks of one peer, and what that peer knows of the clocks of this node.

use crate::clock::PeerClock;
use crate::latest::SKEW_MS_MAX;

/// Smaller changes of the clocks are not reported, in milliseconds.
pub(crate) const REPORTED_MS_MIN: u64 = 250;
/// Longest time between two reports, in milliseconds.
pub(crate) const REPORT_EVERY_MS: u64 = 600_000;

/// What one session knows about clocks.
#[derive(Debug, Default)]
pub(crate) struct SessionClock {
    pub(crate) peer: Option<PeerClock>,
    /// The last [`RowFrame::Time`], which belongs to the next [`RowFrame::Clock`].
    pub(crate) time: Option<(u64, u64)>,
    /// The base of the peer's wall clock, also if that is not set.
    pub(crate) wall_base: Option<i64>,
    /// The wall clock of the peer minus that of this node, in milliseconds.
    pub(crate) wall_ahead_ms: Option<i64>,
    /// The time of the peer minus that of this node, in milliseconds.
    pub(crate) ahead_ms: i64,
    /// When the peer got the clocks of this node, and their bases then.
    pub(crate) told: Option<(u64, [i64; 3])>,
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
}
