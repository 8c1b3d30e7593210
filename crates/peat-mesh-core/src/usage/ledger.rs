//! The bytes that a leaf has counted on each day.
//!
//! The ledger never removes an entry because of what the clock says. It keeps the entries in the order in which they were
//! written, and works out their real days when it is read. For example, entries dated January 4, some day in 2031, and
//! January 5 show that the clock was wrong in between, so the bytes of "2031" count for January 5.

use super::{ByteCount, UsageReport, day_of, month_of};
use crate::clock::{CLOCK_MS_MIN, DAY_MS, NodeTime, TimeSource};

/// Most entries. That is two months, and some room for days with a wrong clock.
const ENTRIES_COUNT_MAX: usize = 80;
/// Size of a stored entry, in bytes: the day, and the bytes in both directions.
const ENTRY_BYTES: usize = 20;
/// A clock that jumps further ahead than this many days counts as wrong, until a hub confirms the jump.
const JUMP_DAYS_MAX: u32 = 366;
/// The usual rate comes from at most this many days, so that each day of the week counts once.
const RATE_DAYS_COUNT_MAX: u32 = 7;
/// A day counts only with as many bytes as this many days have reached. A single transfer can span two days.
const RATE_DAYS_COUNT_MIN: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    /// What the clock said, in days since 1970; `None` if the leaf didn't know the date.
    day: Option<u32>,
    bytes: ByteCount,
}

/// The data usage of the last two months.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsageLedger {
    /// In the order in which they were written.
    entries: Vec<Entry>,
}

/// Returns the day of a time, unless the node only guesses that time or has reason to doubt it.
fn known_day(time: NodeTime) -> Option<u32> {
    let is_known = time.source != TimeSource::Stored
        && time.now_ms >= CLOCK_MS_MIN
        && time.unconfirmed_ms <= u64::from(JUMP_DAYS_MAX) * DAY_MS;
    is_known.then(|| day_of(time.now_ms))
}

impl UsageLedger {
    /// Largest result of [`UsageLedger::encode`], in bytes.
    pub const BYTES_MAX: usize = ENTRIES_COUNT_MAX * ENTRY_BYTES;

    /// Counts bytes that the leaf has just sent and received.
    pub fn add(&mut self, time: NodeTime, bytes: ByteCount) {
        if bytes.total() == 0 {
            return;
        }
        let day = known_day(time);
        match self.entries.last_mut() {
            Some(last) if last.day == day => return last.bytes += bytes,
            Some(&mut Entry { day: Some(last), .. }) if day == last.checked_add(1) => self.close_day(last),
            _ => {}
        }
        self.entries.push(Entry { day, bytes });
        if self.entries.len() > ENTRIES_COUNT_MAX {
            self.entries.remove(0);
        }
    }

    /// Writes down the real days of the entries that are dated in the near future, or not at all. Otherwise, a wrong date would
    /// look right when that day comes. The clock may be behind instead, so such entries remain as they are if they are years
    /// ahead, or cover more days than the present date has lasted.
    fn close_day(&mut self, day: u32) {
        let is_ahead =
            |entry: &&Entry| entry.day.is_some_and(|dated| (day + 1..=day + JUMP_DAYS_MAX).contains(&dated));
        let lasted_count = self.entries.iter().rev().take_while(|entry| !is_ahead(entry)).count();
        if self.entries.iter().filter(is_ahead).count() > lasted_count {
            return;
        }
        let real_days = self.real_days(day);
        for (entry, real_day) in self.entries.iter_mut().zip(real_days) {
            if entry.day.is_none_or(|dated| dated.saturating_sub(day) <= JUMP_DAYS_MAX && dated >= real_day) {
                entry.day = Some(real_day);
            }
        }
        self.entries.dedup_by(|later, earlier| {
            let is_same_day = later.day == earlier.day;
            if is_same_day {
                earlier.bytes += later.bytes;
            }
            is_same_day
        });
    }

    /// Returns the day for which each entry counts. No entry is older than one that was written before it, and an entry without
    /// a plausible date counts for the day on which the clock was corrected.
    fn real_days(&self, today: u32) -> Vec<u32> {
        let (mut days, mut latest) = (Vec::with_capacity(self.entries.len()), 0);
        for (index, entry) in self.entries.iter().enumerate() {
            if let Some(day) = entry.day.filter(|day| *day <= today) {
                latest = latest.max(day);
                days.resize(index + 1, latest);
            }
        }
        days.resize(self.entries.len(), today);
        days
    }

    /// Returns the usage as of `time`. While the leaf doesn't know the date, it goes on counting for the last day that it knew.
    #[must_use]
    pub fn report(&self, time: NodeTime) -> UsageReport {
        let last_known = || self.entries.iter().rev().find_map(|entry| entry.day);
        let today = known_day(time).or_else(last_known).unwrap_or_else(|| day_of(time.now_ms));
        let real_days = self.real_days(today);
        let sum = |is_counted: &dyn Fn(u32) -> bool| {
            let mut sum = ByteCount::default();
            for (entry, _) in self.entries.iter().zip(&real_days).filter(|(_, day)| is_counted(**day)) {
                sum += entry.bytes;
            }
            sum
        };
        let first_day =
            real_days.first().map_or(today, |day| today.saturating_sub(RATE_DAYS_COUNT_MAX).max(*day));
        let past_days = Vec::from_iter((first_day..today).map(|past| sum(&|day| day == past).total()));
        let month = month_of(today);
        UsageReport {
            day: today,
            today: sum(&|day| day == today),
            month: sum(&|day| month.contains(&day.into())),
            daily_bytes: usual_rate(&past_days),
        }
    }

    /// Returns the ledger as it is stored.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.entries.len() * ENTRY_BYTES);
        for Entry { day, bytes } in &self.entries {
            out.extend(day.unwrap_or(0).to_be_bytes());
            out.extend([bytes.sent, bytes.received].map(u64::to_be_bytes).as_flattened());
        }
        out
    }

    /// Reads a stored ledger.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        let entry = |stored: &[u8; ENTRY_BYTES]| {
            let (day, counts) = stored.split_first_chunk()?;
            let [sent, received] = [*counts.first_chunk()?, *counts.last_chunk()?].map(u64::from_be_bytes);
            let day = Some(u32::from_be_bytes(*day)).filter(|day| *day > 0);
            Some(Entry { day, bytes: ByteCount { sent, received } })
        };
        Self { entries: bytes.as_chunks().0.iter().take(ENTRIES_COUNT_MAX).filter_map(entry).collect() }
    }
}

/// Returns the bytes of an ordinary day, given those of the last days in their order; `None` if there are too few.
///
/// That is their mean without the peaks, which accounts for weekends. If all of the last three days were higher, they count instead.
fn usual_rate(days: &[u64]) -> Option<u64> {
    let recent = days.last_chunk::<RATE_DAYS_COUNT_MIN>()?.iter().min()?;
    let mut sorted = days.to_vec();
    sorted.sort_unstable();
    let peak = sorted[days.len() - RATE_DAYS_COUNT_MIN];
    let sum = days.iter().map(|bytes| peak.min(*bytes)).fold(0, u64::saturating_add);
    Some((sum / days.len() as u64).max(*recent))
}
