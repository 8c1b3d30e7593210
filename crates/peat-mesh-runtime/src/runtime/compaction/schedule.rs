//! When a node compacts by itself. Each compaction writes the whole database, so flash memory must not get many.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

/// Wait for the first look after a start. A vehicle may never run for an hour.
const FIRST_LOOK: Duration = Duration::from_secs(600);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
/// Wait after an erasure, because more of them often follow.
const SETTLE: Duration = Duration::from_secs(10);
/// Wait after an attempt that has not replaced the file.
const RETRY: Duration = Duration::from_secs(600);
/// Less unused space is not worth a copy, in bytes.
const UNUSED_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// The rows are measured again when the file has grown by this part.
const GROWTH_PARTS: u64 = 8;

/// Returns whether a file has at least 1.5 times the size that it needs.
pub(super) fn is_sparse(file_bytes: u64, needed_bytes: u64) -> bool {
    file_bytes >= needed_bytes + UNUSED_BYTES_MIN.max(needed_bytes / 2)
}

/// The times of the next work.
#[derive(Debug)]
pub(super) struct CompactionSchedule {
    look_at: Instant,
    /// The earliest time of a compaction for an erasure.
    scrub_from: Instant,
    /// How long other removed content waits for a compaction.
    interval: Duration,
    /// The earliest time of a compaction for that content.
    removal_from: Instant,
    /// The earliest time of a compaction for a file that has grown.
    daily_from: Instant,
    /// The smallest size of the file since its rows were last measured.
    measured_bytes: u64,
}

impl CompactionSchedule {
    pub(super) fn new(now: Instant, interval: Duration) -> Self {
        Self {
            look_at: now + FIRST_LOOK,
            scrub_from: now,
            interval,
            removal_from: now,
            daily_from: now,
            measured_bytes: 0,
        }
    }

    pub(super) fn look_at(&self) -> Instant {
        self.look_at
    }

    /// Returns when to compact for an erasure that is known since `now`.
    pub(super) fn scrub_at(&self, now: Instant) -> Instant {
        self.scrub_from.max(now + SETTLE)
    }

    /// Returns whether content was removed an interval ago. The system time also counts while the node is off. If it has gone back, the
    /// age is unknown, and an early compaction does no harm.
    pub(super) fn is_removal_due(
        &self,
        removed_at: Option<SystemTime>,
        now: Instant,
        time: SystemTime,
    ) -> bool {
        let is_old = |at| time.duration_since(at).map_or(true, |age| age >= self.interval);
        now >= self.removal_from && removed_at.is_some_and(is_old)
    }

    /// Returns whether to read all rows for [`is_sparse`]. With rows of some sizes, even a dense file is half empty. So the file must
    /// also have outgrown `dense_bytes`, its size after the last compaction.
    pub(super) fn takes_measure(&mut self, file_bytes: u64, dense_bytes: u64, now: Instant) -> bool {
        let has_grown = file_bytes > self.measured_bytes + self.measured_bytes / GROWTH_PARTS;
        let is_due = has_grown && now >= self.daily_from && is_sparse(file_bytes, dense_bytes);
        if is_due || file_bytes < self.measured_bytes {
            self.measured_bytes = file_bytes;
        }
        is_due
    }

    pub(super) fn note_look(&mut self, now: Instant) {
        self.look_at = now + HOUR;
    }

    pub(super) fn note_attempt(&mut self, now: Instant) {
        self.scrub_from = now + RETRY;
    }

    pub(super) fn note_copy(&mut self, now: Instant) {
        self.scrub_from = now + HOUR;
        self.removal_from = now + self.interval;
        self.daily_from = now + DAY;
        self.measured_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erasures_are_scrubbed_soon_but_at_most_hourly() {
        let now = Instant::now();
        let mut schedule = CompactionSchedule::new(now, DAY);
        assert_eq!(schedule.scrub_at(now), now + SETTLE);
        schedule.note_attempt(now);
        assert_eq!(schedule.scrub_at(now), now + RETRY);
        schedule.note_copy(now);
        assert_eq!(schedule.scrub_at(now), now + HOUR);
    }

    #[test]
    fn removals_wait_a_day_and_a_wrong_clock_causes_one_copy_a_day() {
        let now = Instant::now();
        let time = SystemTime::now();
        let mut schedule = CompactionSchedule::new(now, DAY);
        let removals = [None, Some(time - HOUR), Some(time - DAY), Some(time + HOUR)];
        assert_eq!(removals.map(|at| schedule.is_removal_due(at, now, time)), [false, false, true, true]);
        schedule.note_copy(now);
        assert_eq!(removals.map(|at| schedule.is_removal_due(at, now + HOUR, time)), [false; 4]);
    }

    #[test]
    fn longer_interval_delays_removals_but_neither_erasures_nor_a_grown_file() {
        let (now, time) = (Instant::now(), SystemTime::now());
        let mut schedule = CompactionSchedule::new(now, 7 * DAY);
        assert_eq!(
            [6, 7].map(|days| schedule.is_removal_due(Some(time - days * DAY), now, time)),
            [false, true]
        );
        schedule.note_copy(now);
        let is_due_with_a_wrong_clock =
            |days| schedule.is_removal_due(Some(time + HOUR), now + days * DAY, time);
        assert_eq!([6, 7].map(is_due_with_a_wrong_clock), [false, true]);
        assert_eq!(schedule.scrub_at(now), now + HOUR);
        assert!(schedule.takes_measure(200 << 20, 100 << 20, now + DAY));
    }

    #[test]
    fn file_is_measured_only_after_it_has_grown() {
        let now = Instant::now();
        let mut schedule = CompactionSchedule::new(now, DAY);
        let measured =
            [100, 149, 150, 150, 160, 170].map(|mib| schedule.takes_measure(mib << 20, 100 << 20, now));
        assert_eq!(measured, [false, false, true, false, false, true]);
    }
}
