//! Lets documents without history expire and end, between two commits.

use std::time::{Duration, Instant};

use peat_mesh_core::latest::RowNote;
use peat_mesh_core::store::StoreError;
use peat_mesh_core::write::WriteOutcome;
use tracing::{debug, warn};

use super::{READ_AGAIN_MS, WriterEvent, WriterThread, now_ms};

/// Longest sleep while a row waits for its time, in milliseconds. The wall clock can jump.
const SLEEP_MS_MAX: u64 = 1_000;

impl WriterThread {
    /// Returns the time until [`WriterThread::age`] can have work; `None` if no row waits for its time.
    pub(super) fn aging_in(&self) -> Option<Duration> {
        let wait = Duration::from_millis(self.document_writer.aging_in_ms(now_ms())?.min(SLEEP_MS_MAX));
        let pause = Duration::from_millis(READ_AGAIN_MS);
        Some(self.aging_failed_at.map_or(wait, |at| pause.saturating_sub(at.elapsed()).max(wait)))
    }

    /// Does one step, if one is due.
    pub(super) fn age(&mut self) {
        if self.aging_in() == Some(Duration::ZERO) {
            self.progress.step();
            let done = self.expire_and_end();
            if let (Err(error), None) = (&done, self.aging_failed_at) {
                warn!("Cannot remove expired documents, retrying: {error}");
            }
            self.aging_failed_at = (!matches!(done, Ok(true))).then(Instant::now);
        }
    }

    /// Returns `false` if a commit has failed.
    fn expire_and_end(&mut self) -> Result<bool, StoreError> {
        let expired = self.document_writer.expire_rows(&*self.store, now_ms())?;
        let has_failed = expired.iter().any(WriteOutcome::is_lost);
        if !expired.is_empty() {
            self.announce(expired, || ());
        }
        let ended = self.document_writer.end_rows(&*self.store, now_ms())?;
        if !ended.is_empty() {
            // Fails only when the node is shutting down.
            let _ = self.outcomes.blocking_send(WriterEvent::Ended(ended));
        }
        Ok(!has_failed)
    }

    pub(super) fn take_note(&mut self, note: RowNote) {
        if let Err(error) = self.document_writer.take_note(&*self.store, note) {
            // The next write reports a disk that does not work.
            debug!("{error}");
        }
    }
}
