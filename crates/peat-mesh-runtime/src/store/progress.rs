//! How far the start of a node is, for the log and for clients that wait. Most of a long start is the reading of the store.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time between two lines of the log.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// A start that reads nothing for this long needs a restart. A writer gets the same time.
const STUCK_AFTER: Duration = Duration::from_secs(600);

/// The progress of a node's startup. After a crash, a node checks its whole store, which can take many
/// minutes.
///
/// Pass a clone to [`NodeBuilder::progress`](crate::NodeBuilder::progress), and read the original from
/// another thread or task. Its `Display` output is a human-readable sentence.
#[derive(Debug, Clone, Default)]
pub struct StartupProgress(Arc<SharedProgress>);

#[derive(Debug, Default)]
struct SharedProgress {
    /// Saves the lock for the reads of a running node.
    has_ended: AtomicBool,
    state: Mutex<ProgressState>,
}

#[derive(Debug)]
struct ProgressState {
    node: String,
    read_bytes: u64,
    /// The size of the file while it is checked. Its free pages are not read, so the check can end earlier.
    checked_bytes_max: Option<u64>,
    read_at: Instant,
    logged_at: Instant,
    has_failed: bool,
}

impl Default for ProgressState {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            node: String::new(),
            read_bytes: 0,
            checked_bytes_max: None,
            read_at: now,
            logged_at: now,
            has_failed: false,
        }
    }
}

impl StartupProgress {
    fn state(&self) -> MutexGuard<'_, ProgressState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the node's name, which is empty until the starting node has determined it.
    #[must_use]
    pub fn node_name(&self) -> String {
        self.state().node.clone()
    }

    /// Returns how many bytes of the store the starting node has read.
    #[must_use]
    pub fn read_bytes(&self) -> u64 {
        self.state().read_bytes
    }

    /// Returns whether the starting node has read nothing for 10 minutes.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        !self.0.has_ended.load(Ordering::Relaxed) && self.state().read_at.elapsed() >= STUCK_AFTER
    }

    pub(crate) fn begin(&self, node: &str) {
        *self.state() = ProgressState { node: node.to_owned(), ..ProgressState::default() };
        self.0.has_ended.store(false, Ordering::Relaxed);
    }

    pub(crate) fn set_name(&self, node: &str) {
        node.clone_into(&mut self.state().node);
    }

    pub(crate) fn end(&self) {
        self.0.has_ended.store(true, Ordering::Relaxed);
    }

    pub(crate) fn fail(&self) {
        self.state().has_failed = true;
        self.end();
    }

    pub(super) fn begin_check(&self, file_bytes: u64) {
        self.state().checked_bytes_max = Some(file_bytes);
    }

    pub(super) fn end_check(&self) {
        self.state().checked_bytes_max = None;
    }

    pub(super) fn note_read(&self, bytes: u64) {
        if self.0.has_ended.load(Ordering::Relaxed) {
            return;
        }
        let (mut state, now) = (self.state(), Instant::now());
        state.read_bytes += bytes;
        state.read_at = now;
        if now >= state.logged_at + LOG_EVERY {
            state.logged_at = now;
            drop(state);
            tracing::info!("Still starting: {self}");
        }
    }
}

impl fmt::Display for StartupProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.state().has_failed {
            return f.write_str("the last attempt has failed, and the log says why");
        }
        let (read_bytes, bytes_max) = {
            let state = self.state();
            (state.read_bytes, state.checked_bytes_max)
        };
        let read_mb = read_bytes / 1_000_000;
        match bytes_max.map(|bytes| bytes.max(read_bytes).div_ceil(1_000_000)) {
            Some(all_mb) => write!(
                f,
                "checking the whole store after a crash or a copy, {read_mb} of at most {all_mb} MB"
            ),
            None => write!(f, "opening the data folder, {read_mb} MB of the store read"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_stuck_only_while_it_reads_nothing() {
        let progress = StartupProgress::default();
        progress.begin_check(20_000_000);
        // The clock of a machine that has just booted may not reach back that far.
        if let Some(long_ago) = Instant::now().checked_sub(STUCK_AFTER) {
            progress.state().read_at = long_ago;
            assert!(progress.is_stuck());
        }
        progress.note_read(3_000_000);
        assert!(!progress.is_stuck());
        assert!(progress.to_string().ends_with("3 of at most 20 MB"), "{progress}");
    }
}
