//! Schedules the lookups of one host name.
//!
//! In: start and result of each lookup, and requests for a new one. Out: when the next one is due, and the last addresses.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::{LOOKUP_EVERY_MS, LOOKUP_GAP_MS};

/// Longest wait before a failed lookup is repeated, in milliseconds.
const LOOKUP_RETRY_MS_MAX: u64 = LOOKUP_EVERY_MS;

/// The state of one host name.
#[derive(Debug)]
pub(super) struct Lookup {
    /// When the next lookup is due; `None` while one is running.
    due: Option<Instant>,
    started: Option<Instant>,
    /// Whether a new lookup was requested since the last one started.
    wanted: bool,
    answered: bool,
    failures: u32,
    addresses: Vec<SocketAddr>,
}

impl Lookup {
    /// Creates the state of a host name whose first lookup is due now.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            due: Some(now),
            started: None,
            wanted: false,
            answered: false,
            failures: 0,
            addresses: Vec::new(),
        }
    }

    /// Returns when the next lookup is due; `None` while one is running.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the addresses from the last successful lookup.
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns whether a lookup has finished, successfully or not.
    pub(super) fn is_answered(&self) -> bool {
        self.answered
    }

    pub(super) fn is_unresolved(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn started(&mut self, now: Instant) {
        self.due = None;
        self.started = Some(now);
        self.wanted = false;
    }

    /// Requests a new lookup as soon as [`LOOKUP_GAP_MS`] allows it.
    pub(super) fn wanted(&mut self) {
        self.wanted = true;
        if let Some(due) = self.due {
            self.due = Some(self.earliest().map_or(due, |earliest| earliest.min(due)));
        }
    }

    /// Stores the result of a successful lookup. Returns true if the previous one failed.
    pub(super) fn resolved(&mut self, now: Instant, mut addresses: Vec<SocketAddr>) -> bool {
        // Many name servers change the order with each answer. That does not count as a change.
        addresses.sort_unstable();
        self.addresses = addresses;
        let again = std::mem::take(&mut self.failures) > 0;
        self.finish(now, LOOKUP_EVERY_MS);
        again
    }

    /// Counts a failed lookup, and keeps the last addresses. Returns true if the previous lookup succeeded.
    pub(super) fn unresolved(&mut self, now: Instant) -> bool {
        let wait_ms = LOOKUP_GAP_MS.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        self.finish(now, wait_ms.min(LOOKUP_RETRY_MS_MAX));
        self.failures == 1
    }

    fn finish(&mut self, now: Instant, wait_ms: u64) {
        self.answered = true;
        self.due = Some(now + Duration::from_millis(wait_ms));
        if self.wanted {
            self.wanted();
        }
    }

    fn earliest(&self) -> Option<Instant> {
        self.started.map(|started| started + Duration::from_millis(LOOKUP_GAP_MS))
    }
}
