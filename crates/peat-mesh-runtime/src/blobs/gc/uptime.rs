//! A clock for grace periods. A jump of the wall clock cannot end them early.
//!
//! The monotonic clock measures the time in which the node runs. Only the wall clock shows how long the node was off, and it
//! may be wrong before or after that: a board without a battery starts in 1970. So time off counts for at most half of a
//! grace period, and never backwards. For the other half, the node must have been running.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// How long a node has been running and how long it was off, over all its runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Uptime {
    pub(super) ran_ms: u64,
    pub(super) off_ms: u64,
}

impl Uptime {
    /// Packs the uptime and a time of the wall clock. Numbers are little endian.
    ///
    /// ```text
    ///  0        8        16        24
    /// +--------+--------+---------+-------+
    /// | ran_ms | off_ms | wall_ms | zeros |
    /// +--------+--------+---------+-------+
    /// ```
    pub(super) fn pack(self, wall_ms: u64) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (place, number) in bytes.as_chunks_mut().0.iter_mut().zip([self.ran_ms, self.off_ms, wall_ms]) {
            *place = number.to_le_bytes();
        }
        bytes
    }

    /// Unpacks the result of [`Uptime::pack`].
    pub(super) fn unpack(bytes: &[u8; 32]) -> (Self, u64) {
        let mut numbers = bytes.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes));
        let mut next = || numbers.next().unwrap_or_default();
        (Self { ran_ms: next(), off_ms: next() }, next())
    }

    /// Returns what is left of the grace period of a blob that is unreferenced since `since`, in milliseconds.
    pub(super) fn left_ms(self, since: Self, grace_ms: u64) -> u64 {
        let ran_ms = self.ran_ms.saturating_sub(since.ran_ms);
        let off_ms = self.off_ms.saturating_sub(since.off_ms).min(grace_ms / 2);
        grace_ms.saturating_sub(ran_ms.saturating_add(off_ms))
    }
}

/// The clock of this run.
#[derive(Debug)]
pub(in crate::blobs) struct Clock {
    /// The uptime at the start of this run.
    base: Uptime,
    started: Instant,
}

impl Clock {
    /// Continues from the last written uptime and its time of the wall clock. `wall_ms` is the wall clock now, in
    /// milliseconds since 1970.
    pub(super) fn resume(written: Option<(Uptime, u64)>, wall_ms: u64) -> Self {
        let (mut base, then_ms) = written.unwrap_or((Uptime::default(), wall_ms));
        base.off_ms = base.off_ms.saturating_add(wall_ms.saturating_sub(then_ms));
        Self { base, started: Instant::now() }
    }

    pub(super) fn now(&self) -> Uptime {
        Uptime { ran_ms: self.base.ran_ms.saturating_add(self.ran_ms()), ..self.base }
    }

    /// Returns how long this run has lasted, in milliseconds.
    pub(super) fn ran_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

/// Returns the wall clock, in milliseconds since 1970.
pub(super) fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE_MS: u64 = 1_000;

    fn uptime(ran_ms: u64, off_ms: u64) -> Uptime {
        Uptime { ran_ms, off_ms }
    }

    #[test]
    fn time_off_counts_for_half_of_the_grace_period() {
        let since = uptime(50, 70);
        let left = |ran, off| uptime(50 + ran, 70 + off).left_ms(since, GRACE_MS);
        assert_eq!(left(0, 0), 1_000);
        assert_eq!(left(400, 0), 600);
        assert_eq!(left(400, 100), 500);
        assert_eq!(left(400, u64::MAX - 70), 100);
        assert_eq!(left(500, 5_000), 0);
        assert_eq!(left(u64::MAX - 50, 0), 0);
        assert_eq!(uptime(0, 0).left_ms(since, GRACE_MS), 1_000, "a clock that went back");
    }

    #[test]
    fn a_wall_clock_that_jumps_back_changes_nothing() {
        let written = Some((uptime(10, 20), 5_000));
        assert_eq!(Clock::resume(written, 6_000).base, uptime(10, 1_020));
        assert_eq!(Clock::resume(written, 4_000).base, uptime(10, 20));
        assert_eq!(Clock::resume(None, 4_000).base, uptime(0, 0));
    }

    #[test]
    fn packed_uptimes_have_the_bytes_that_are_drawn() {
        let packed = uptime(0x0102, 3).pack(4);
        let mut golden = [0; 32];
        (golden[0], golden[1], golden[8], golden[16]) = (2, 1, 3, 4);
        assert_eq!(packed, golden);
        assert_eq!(Uptime::unpack(&packed), (uptime(0x0102, 3), 4));
    }
}
