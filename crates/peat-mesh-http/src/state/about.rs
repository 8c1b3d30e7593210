//! What only the program around a node knows: the newest lines of its log, and its settings.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;
use utoipa::ToSchema;

/// Most lines of the log that are kept.
const LINES_COUNT_MAX: usize = 500;
/// Most bytes of a line that are kept.
const LINE_BYTES_MAX: usize = 2 * 1024;

/// The newest lines of the log of a program. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct LogTail {
    lines: Arc<Mutex<VecDeque<String>>>,
    dropped_count: Arc<AtomicU64>,
}

impl LogTail {
    /// Adds lines of text.
    pub fn add(&self, text: &str) {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        for line in text.lines() {
            if lines.len() == LINES_COUNT_MAX {
                lines.pop_front();
            }
            lines.push_back(line[..line.floor_char_boundary(LINE_BYTES_MAX)].to_owned());
        }
    }

    /// Counts a line that the program could not write to its own output, for `/metrics`.
    pub fn count_dropped(&self) {
        self.dropped_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many lines the program could not write.
    #[must_use]
    pub fn dropped_count(&self) -> u64 {
        self.dropped_count.load(Ordering::Relaxed)
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

/// One of the program's settings, as shown to admins. It must not contain a secret.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ShownSetting {
    /// The name of the variable.
    pub name: String,
    /// The value, or a description of it.
    pub value: String,
    /// Where the value is from, such as `environment` or `default`.
    pub source: String,
}

/// What an HTTP server knows about its program.
#[derive(Debug, Clone, Default)]
pub(crate) struct About {
    pub(crate) log: LogTail,
    pub(crate) settings: Arc<[ShownSetting]>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_its_newest_lines() {
        let log = LogTail::default();
        (0..LINES_COUNT_MAX + 2).for_each(|number| log.add(&format!("{number}\n")));
        log.add(&"ä".repeat(LINE_BYTES_MAX));
        let lines = log.lines();
        assert_eq!((lines.len(), lines[0].as_str()), (LINES_COUNT_MAX, "3"));
        assert_eq!(lines.last().map(String::len), Some(LINE_BYTES_MAX));
    }
}
