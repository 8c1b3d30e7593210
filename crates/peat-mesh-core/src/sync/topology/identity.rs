//! Detects a second process with this node's name. The report ends 60 s after the last sign of that process.
//!
//! Any member can connect to a peer under this node's name, so one such connection must not count forever.

use crate::limits;
use crate::sync::io::Event;

/// Signs of a second process with this node's name.
#[derive(Debug, Default)]
pub(crate) struct Duplicate {
    /// Time of the last sign; `None` after [`limits::IDENTITY_QUIET_MS`] without one.
    seen_ms: Option<u64>,
    reported_ms: u64,
}

impl Duplicate {
    /// Notes a weak sign, which prolongs a report but does not start one.
    pub(crate) fn may_be_there(&mut self, now_ms: u64) {
        self.seen_ms = self.seen_ms.map(|_| now_ms);
    }

    /// Records a sign of a second process. Returns a report, at most every [`limits::IDENTITY_REPORT_EVERY_MS`].
    pub(crate) fn is_there(&mut self, now_ms: u64, detail: String) -> Option<Event> {
        let is_first = self.seen_ms.replace(now_ms).is_none();
        let is_due = is_first || now_ms >= self.reported_ms + limits::IDENTITY_REPORT_EVERY_MS;
        is_due.then(|| {
            self.reported_ms = now_ms;
            Event::DuplicateIdentity { detail }
        })
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.seen_ms.map(|seen_ms| seen_ms + limits::IDENTITY_QUIET_MS)
    }

    /// Returns the report that the second process is gone, once.
    pub(crate) fn is_gone(&mut self, now_ms: u64) -> Option<Event> {
        self.next_wakeup().filter(|at_ms| *at_ms <= now_ms)?;
        self.seen_ms = None;
        Some(Event::IdentityUnique)
    }
}

#[cfg(test)]
mod tests;
