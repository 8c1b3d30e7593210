//! Notices when the writer makes no progress, for example because the disk no longer answers.
//!
//! The writer marks the start of each step. The probes and the log compare the last mark with the current time, so
//! nothing has to poll.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tracing::{info, warn};

/// `/ready` fails when the writer needs longer than this for one step, in milliseconds. The longest step is the commit
/// of 1,024 requests, which takes seconds on a slow disk.
const LATE_MS: u64 = 30_000;
/// `/health` fails, too, after this long, in milliseconds. A restart interrupts all clients and does not make a disk
/// faster, so this is 20 times as long.
const STUCK_MS: u64 = 20 * LATE_MS;

/// When the writer began its current step, and what it has noticed for the probes.
#[derive(Debug)]
pub(super) struct WriterProgress {
    started: Instant,
    /// In milliseconds after `started`, plus 1; 0 while there is nothing to write.
    step_ms: AtomicU64,
    /// The advice for the first document whose history has become very long.
    pub(super) history_hint: OnceLock<String>,
    /// Whether the store was nearly full after the last step. Probes must not wait for the disk.
    pub(super) is_near_limit: AtomicBool,
    /// Number of writes that the limit of the store has refused.
    pub(super) limit_refusals_count: AtomicU64,
}

impl WriterProgress {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            step_ms: AtomicU64::new(0),
            history_hint: OnceLock::new(),
            is_near_limit: AtomicBool::new(false),
            limit_refusals_count: AtomicU64::new(0),
        }
    }

    /// Marks the start of a step. Returns the time since the start of the writer.
    pub(super) fn step(&self) -> Duration {
        let elapsed = self.started.elapsed();
        self.step_ms.store(elapsed.as_millis() as u64 + 1, Ordering::Relaxed);
        elapsed
    }

    /// Marks that there is nothing to write.
    pub(super) fn rest(&self) {
        self.step_ms.store(0, Ordering::Relaxed);
    }

    /// Returns the duration of the current step, if it is too long for a node that is ready.
    pub(super) fn late(&self, now: Instant) -> Option<Duration> {
        self.longer_than(LATE_MS, now)
    }

    /// Returns the duration of the current step, if only a restart can help.
    pub(super) fn stuck(&self, now: Instant) -> Option<Duration> {
        self.longer_than(STUCK_MS, now)
    }

    fn longer_than(&self, limit_ms: u64, now: Instant) -> Option<Duration> {
        let began_ms = self.step_ms.load(Ordering::Relaxed).checked_sub(1)?;
        let step = now.saturating_duration_since(self.started + Duration::from_millis(began_ms));
        (step > Duration::from_millis(limit_ms)).then_some(step)
    }
}

/// Logs once when the writer is late, and once when it works again.
#[derive(Debug, Default)]
pub(super) struct StallLog {
    is_late: bool,
}

impl StallLog {
    pub(super) fn look(&mut self, late: Option<Duration>) {
        match late {
            Some(step) if !self.is_late => warn!(
                seconds = step.as_secs(),
                "Writer makes no progress, so writes are waiting. Check the disk. /health fails after {} s",
                STUCK_MS / 1000
            ),
            None if self.is_late => info!("Writer makes progress again"),
            _ => {}
        }
        self.is_late = late.is_some();
    }
}

#[cfg(test)]
mod tests;
