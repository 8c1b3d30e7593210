//! The data usage of a leaf: how many bytes it has sent and received today and in this month.
//!
//! - `ledger`: the leaf's count for each day, which survives a wrong clock.
//! - `budget`: the monthly budget of a group, as operators write it.
//!
//! The leaf summarizes its ledger in a [`UsageReport`], which travels in its health. Days and months are those of UTC.

pub mod budget;
mod ledger;
#[cfg(test)]
mod tests;

use std::ops::{AddAssign, Range};

pub use self::ledger::UsageLedger;
use crate::clock::DAY_MS;
use crate::document::days_of_month;

/// Bytes of IP packets, including their headers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ByteCount {
    /// What the device has sent.
    pub sent: u64,
    /// What the device has received.
    pub received: u64,
}

impl ByteCount {
    /// Returns the sum of both directions, which is what carriers bill.
    #[must_use]
    pub fn total(self) -> u64 {
        self.sent.saturating_add(self.received)
    }
}

impl AddAssign for ByteCount {
    fn add_assign(&mut self, other: Self) {
        self.sent = self.sent.saturating_add(other.sent);
        self.received = self.received.saturating_add(other.received);
    }
}

/// Returns the number of days since 1970 for a time in milliseconds since 1970.
fn day_of(ms: u64) -> u32 {
    u32::try_from(ms / DAY_MS).unwrap_or(u32::MAX)
}

/// Returns all days of the month that contains a day.
fn month_of(day: u32) -> Range<i64> {
    days_of_month(day.into())
}

/// The data usage of a leaf on the day on which it made the report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UsageReport {
    /// That day, in days since 1970.
    pub day: u32,
    /// The bytes of that day.
    pub today: ByteCount,
    /// The bytes of its month.
    pub month: ByteCount,
    /// What the leaf uses on an ordinary day, in bytes. `None` until it has counted for three days.
    pub daily_bytes: Option<u64>,
}

/// What a leaf has sent and received for the mesh, as far as that is known now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataUsage {
    /// The bytes of the current day (UTC). `None` on a hub to which the leaf hasn't reported today.
    pub today: Option<ByteCount>,
    /// The bytes of the current calendar month (UTC). `None` on a hub to which the leaf hasn't reported in this month.
    pub month: Option<ByteCount>,
    /// The bytes that the leaf will have used by the end of the month at its usual rate. `None` without `month`, and until
    /// the leaf has counted for three days.
    pub forecast_bytes: Option<u64>,
}

impl UsageReport {
    /// Returns what the report says about the day and the month of `now_ms`. A report from the future counts as current,
    /// because its leaf has made it with a clock that is ahead.
    #[must_use]
    pub fn at(&self, now_ms: u64) -> DataUsage {
        let (today, days) = (day_of(now_ms), month_of(self.day));
        let month = (i64::from(today) < days.end).then_some(self.month);
        let days_left = (days.end - i64::from(self.day) - 1).unsigned_abs();
        let forecast_bytes = month.zip(self.daily_bytes).map(|(month, daily_bytes)| {
            let rest_of_today = daily_bytes.saturating_sub(self.today.total());
            month.total().saturating_add(rest_of_today).saturating_add(daily_bytes.saturating_mul(days_left))
        });
        DataUsage { today: (today <= self.day).then_some(self.today), month, forecast_bytes }
    }
}
