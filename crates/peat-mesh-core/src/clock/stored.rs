//! What a node remembers about the time between two runs. `store/clock.rs` reads and writes it.

use serde::{Deserialize, Serialize};

use super::{CLOCK_MS_MAX, ClockReading};

/// All times are in milliseconds since 1970. Older versions ignore the fields that they do not know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredClock {
    /// The last time of the node.
    pub(crate) latest_ms: u64,
    /// The same without unconfirmed jumps; `None` for a new store.
    pub(crate) settled_ms: Option<u64>,
    /// The time after the oldest unconfirmed jump, and the milliseconds for which the jump must still last.
    pub(crate) pending: Option<(u64, u64)>,
    /// The time by which a hub that lags removes rows, and the milliseconds for which the node still waits for it.
    pub(crate) awaited: Option<(u64, u64)>,
    /// The `seq` and `from_ms` of the span with [`StoredSpan::GUESSED`]. Versions up to 0.5 know no other span.
    pub(crate) guessed: Option<(u64, u64)>,
    /// The wall clock at the note; `None` in the note of an older version.
    pub(crate) wall_ms: Option<u64>,
    /// At an invited device: the last time of its hub, plus the running time since.
    pub(crate) floor_ms: Option<u64>,
    /// Whether a peer has ever told its time, or the node is an invited device.
    pub(crate) has_had_peer: bool,
    /// The last mark that a span got; 0 if that is not known.
    pub(crate) mark: u8,
    /// The spans of the writes whose dates are in doubt, the oldest first.
    pub(crate) spans: Vec<StoredSpan>,
    /// The last change before the note; 0 in the note of an older version.
    pub(crate) seq: u64,
    /// How long the node has certainly run after the note, in milliseconds.
    #[serde(skip)]
    pub(crate) run_ms: u64,
}

/// A period in which a node has written by one clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredSpan {
    /// The mark of its stamps.
    pub(crate) mark: u8,
    /// The last sequence number before its first write.
    pub(crate) seq: u64,
    /// None of its stamps is earlier.
    pub(crate) from_ms: u64,
    /// What its clock would have shown at the note. Before 1970, this is negative.
    pub(crate) shown_ms: i64,
    /// Whether the node has had no clock.
    pub(crate) is_guess: bool,
}

impl StoredSpan {
    /// The mark that versions up to 0.5 give to all writes without a clock.
    pub(crate) const GUESSED: u8 = 64;
}

impl StoredClock {
    /// Longest time between two notes while the next start needs one, in milliseconds. Each note costs a commit.
    pub(crate) const EVERY_MS: u64 = 600_000;

    /// Returns the time from the note to the start of the present run, in milliseconds: what the wall clock has advanced. A clock
    /// that stands still without power makes it too short, so that writes live longer.
    pub(crate) fn passed_ms(&self, reading: ClockReading) -> u64 {
        let Some(noted) = self.wall_ms.map(|wall_ms| ClockReading { running_ms: 0, wall_ms }) else {
            return self.run_ms;
        };
        let advanced_ms = u64::try_from(reading.wall_base() - noted.wall_base()).unwrap_or(0);
        self.run_ms.max(match (noted.is_set(), reading.is_set()) {
            (true, true) => advanced_ms,
            // Such a clock can start in another year each time.
            (false, false) => advanced_ms.min(Self::EVERY_MS),
            _ => 0,
        })
    }

    /// Returns the base with which a node without a clock continues.
    pub(super) fn guessed_base(&self, reading: ClockReading) -> i64 {
        (self.latest_ms + self.passed_ms(reading) - self.run_ms).min(CLOCK_MS_MAX) as i64
    }

    /// Returns the base below which an invited device does not start.
    pub(super) fn floor_base(&self, reading: ClockReading) -> Option<i64> {
        let base = |passed_ms| Some(self.floor_ms?.saturating_add(passed_ms).min(CLOCK_MS_MAX) as i64);
        // A clock that is still behind shows how long the node has run after its last note. Any more could be a step of that clock.
        let is_behind = !reading.is_set() || Some(reading.wall_base()) < base(self.run_ms);
        base(if is_behind { self.passed_ms(reading).min(Self::EVERY_MS) } else { self.run_ms })
    }
}
