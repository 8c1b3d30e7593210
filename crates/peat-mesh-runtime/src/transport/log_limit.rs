//! Rate limit for log lines that outsiders can trigger.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Most lines in one period.
const LINES_COUNT_MAX: u32 = 10;
/// Length of a period.
const PERIOD: Duration = Duration::from_secs(60);

/// Counts log lines, and suppresses those above the limit.
#[derive(Debug, Default)]
pub struct Flood(Mutex<Period>);

#[derive(Debug, Default)]
struct Period {
    since: Option<Instant>,
    lines: u32,
}

/// Whether to write a log line, and how many were suppressed before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogDecision {
    /// Lines that were suppressed in the period that has just ended; 0 if none has ended.
    pub left_out: u32,
    /// Whether to write this line.
    pub is_told: bool,
}

impl Flood {
    /// Counts a line, and decides whether to write it.
    pub fn next(&self, now: Instant) -> LogDecision {
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut left_out = 0;
        if period.since.is_none_or(|since| now.duration_since(since) > PERIOD) {
            left_out = period.lines.saturating_sub(LINES_COUNT_MAX);
            *period = Period { since: Some(now), lines: 0 };
        }
        period.lines += 1;
        LogDecision { left_out, is_told: period.lines <= LINES_COUNT_MAX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_lines_are_counted_in_the_next_period() {
        let flood = Flood::default();
        let start = Instant::now();
        for number in 1..=100 {
            assert_eq!(flood.next(start), LogDecision { left_out: 0, is_told: number <= LINES_COUNT_MAX });
        }
        assert_eq!(flood.next(start + PERIOD * 2), LogDecision { left_out: 90, is_told: true });
        assert_eq!(flood.next(start + PERIOD * 2), LogDecision { left_out: 0, is_told: true });
    }
}
