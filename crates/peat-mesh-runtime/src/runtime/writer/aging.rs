//! Gives the writer its time, and lets documents without history expire and end between two commits.

use std::time::{Duration, Instant};

use peat_mesh_core::latest::RowNote;
use peat_mesh_core::store::StoreError;
use peat_mesh_core::write::WriteOutcome;
use tracing::{debug, warn};

use super::{READ_AGAIN_MS, WriterEvent, WriterThread};

/// Longest sleep while a row waits for its time, in milliseconds. The wall clock can jump.
const SLEEP_MS_MAX: u64 = 1_000;

impl WriterThread {
    /// Returns the time until [`WriterThread::age`] can have work; `None` if no row waits for its time.
    pub(super) fn aging_in(&self) -> Option<Duration> {
        let wait_ms = self.document_writer.aging_in_ms(self.clock.now_ms().unsigned_abs())?;
        let wait = Duration::from_millis(wait_ms.min(SLEEP_MS_MAX));
        let pause = Duration::from_millis(READ_AGAIN_MS);
        Some(self.aging_failed_at.map_or(wait, |at| pause.saturating_sub(at.elapsed()).max(wait)))
    }

    /// Returns the time for the next commit, in milliseconds since 1970. If the time has changed, first corrects the rows that the
    /// earlier one has misdated or hidden: a merge or an edit would take them for expired.
    pub(super) fn set_time(&mut self) -> u64 {
        loop {
            let (state, reading) = self.clock.read();
            let now_ms = self.document_writer.set_clock(&state, reading);
            if !self.retime(now_ms) {
                if let Some(dating) = self.document_writer.take_dated() {
                    // Fails only when the node is shutting down.
                    let _ = self.outcomes.blocking_send(WriterEvent::Dated(dating));
                }
                return now_ms;
            }
        }
    }

    /// Does one step of the correction. Returns whether there can be a next one now.
    fn retime(&mut self, now_ms: u64) -> bool {
        if self.aging_failed_at.is_some_and(|at| at.elapsed() < Duration::from_millis(READ_AGAIN_MS)) {
            return false;
        }
        let has_failed = match self.document_writer.retime_rows(&*self.store, now_ms) {
            Ok(None) => return false,
            Ok(Some(outcomes)) => {
                self.progress.step();
                let has_failed = outcomes.iter().any(WriteOutcome::is_lost);
                self.announce(outcomes, || ());
                has_failed
            }
            Err(error) => {
                warn!("Cannot correct the dates of documents, retrying: {error}");
                true
            }
        };
        self.aging_failed_at = has_failed.then(Instant::now);
        !has_failed
    }

    /// Does one step, if one is due.
    pub(super) fn age(&mut self) {
        let now_ms = self.set_time();
        self.document_writer.note_clock(&*self.store);
        if self.aging_in() == Some(Duration::ZERO) {
            self.progress.step();
            let done = self.expire_and_end(now_ms);
            if let (Err(error), None) = (&done, self.aging_failed_at) {
                warn!("Cannot remove expired documents, retrying: {error}");
            }
            self.aging_failed_at = (!matches!(done, Ok(true))).then(Instant::now);
        }
    }

    /// Returns `false` if a commit has failed.
    fn expire_and_end(&mut self, now_ms: u64) -> Result<bool, StoreError> {
        let expired = self.document_writer.expire_rows(&*self.store, now_ms)?;
        let has_failed = expired.iter().any(WriteOutcome::is_lost);
        if !expired.is_empty() {
            self.announce(expired, || ());
        }
        let ended = self.document_writer.end_rows(&*self.store, now_ms)?;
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
