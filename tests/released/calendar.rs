//! The stored data does not change, but the calendar moves on. These helpers keep the tests valid after a stored deadline has passed.

use std::time::UNIX_EPOCH;

use peat_mesh_core::document::parse_moment;
use peat_mesh_testing::{FakeClock, Setup};
use serde_json::Value;

/// Returns the present time, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

/// Returns whether a response describes a document whose deadline has passed at `now_ms`.
pub fn has_expired(response: &Value, now_ms: i64) -> bool {
    response["expires_at"].as_str().is_some_and(|deadline| parse_moment(deadline).unwrap() <= now_ms)
}

/// A clock that starts on a fixed date in each process, whatever today's date is.
pub struct FixedDate {
    clock: FakeClock,
    /// The date, in milliseconds since 1970.
    pub ms: i64,
}

impl FixedDate {
    /// Takes a time in UTC, such as `2040-01-01 00:00:00`. Returns `None` if the test must be skipped.
    pub fn new(date: &str) -> Option<Self> {
        Some(Self {
            clock: FakeClock::new(&format!("@{date}"))?,
            ms: parse_moment(&format!("{date}Z")).unwrap(),
        })
    }

    pub fn given(&self, setup: Setup) -> Setup {
        // libfaketime reads the date in the local time zone.
        self.clock.given(setup).set("TZ", "UTC")
    }
}
