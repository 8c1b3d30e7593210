//! The times of a row.
//!
//! A row *expires* at its deadline: clients no longer see the document. It *ends* when no copy can bring the document back, and then
//! leaves the store. Expiry does not change the bytes of a row, so nodes with different clocks stay in sync.

use crate::clock::{CLOCK_MS_MAX, DAY_MS};

/// How long a deletion stays if a copy of the document can be without a deadline, in milliseconds.
pub const HORIZON_MS: u64 = 30 * DAY_MS;
/// Largest difference of two clocks for which ended rows wait, in milliseconds.
pub const SKEW_MS_MAX: u64 = DAY_MS;
/// Rows end at multiples of this time, so that one commit removes many, in milliseconds.
pub const END_EVERY_MS: u64 = 10_000;

/// The place of a write among those of its document: 48 bits of milliseconds since 1970, and a counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp(pub u64);

impl Stamp {
    /// Returns the first stamp of a millisecond.
    #[must_use]
    pub fn at(ms: u64) -> Self {
        Self(ms.min(CLOCK_MS_MAX) << 16)
    }

    /// Returns the milliseconds since 1970.
    #[must_use]
    pub fn ms(self) -> u64 {
        self.0 >> 16
    }
}

/// When the document of a write expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowExpiry {
    /// This many milliseconds after the write.
    After(u64),
    /// At this time, in milliseconds since 1970.
    At(u64),
}

impl RowExpiry {
    pub(crate) fn deadline_ms(self, now_ms: u64) -> u64 {
        let deadline_ms = match self {
            Self::After(ms) => now_ms.saturating_add(ms),
            Self::At(ms) => ms,
        };
        deadline_ms.clamp(1, CLOCK_MS_MAX)
    }
}

/// The part of a row that decides when it expires and ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    /// Whether the document is deleted.
    pub is_deleted: bool,
    /// The deadline, in milliseconds since 1970; `None` for a document that does not expire, or is deleted.
    pub deadline_ms: Option<u64>,
    pub(crate) stamp: Stamp,
    pub(super) until_ms: u64,
    pub(super) was_lasting: bool,
}

impl Lifetime {
    /// Returns whether clients see the document at this time.
    #[must_use]
    pub fn is_live(self, now_ms: u64) -> bool {
        !self.is_deleted && self.deadline_ms.is_none_or(|deadline_ms| now_ms < deadline_ms)
    }

    /// Returns the time from the last write to the deadline, in milliseconds.
    pub(crate) fn ttl_ms(self) -> Option<u64> {
        Some(self.deadline_ms?.saturating_sub(self.stamp.ms()))
    }

    /// Returns the middle between the last write and the deadline. A stamp from the future counts as `now_ms`.
    pub(crate) fn half_life_ms(self, now_ms: u64) -> Option<u64> {
        Some(self.deadline_ms?.midpoint(self.stamp.ms().min(now_ms)))
    }

    /// Returns when the row leaves the store; `None` for a document that stays.
    #[must_use]
    pub fn end_ms(self) -> Option<u64> {
        let end_ms = self.until_ms.max(self.stamp.ms()) + if self.was_lasting { HORIZON_MS } else { 0 };
        (self.is_deleted || self.deadline_ms.is_some()).then(|| (end_ms + 1).next_multiple_of(END_EVERY_MS))
    }

    /// Returns whether the row has ended at this time.
    #[must_use]
    pub fn has_ended(self, now_ms: u64) -> bool {
        self.end_ms().is_some_and(|end_ms| end_ms <= now_ms)
    }

    /// Returns whether the document stays, and was last written so long before `ms` that a delete after that can have ended.
    pub(crate) fn may_be_forgotten(self, ms: u64) -> bool {
        self.end_ms().is_none() && self.stamp.ms() + HORIZON_MS <= ms + SKEW_MS_MAX
    }

    /// Returns the deadline of a stored row that clients see, and the end of any other one.
    #[must_use]
    pub fn due_ms(row: &[u8], is_live: bool) -> Option<u64> {
        let lifetime = Self::read(row)?;
        if is_live { lifetime.deadline_ms } else { lifetime.end_ms() }
    }
}
