//! Whether the store takes writes, and the work that it does between commits.

use std::time::Duration;

use super::WriteQueue;
use crate::clock::ClockReading;
use crate::heads::Heads;
use crate::store::{ChunkWrite, DocWrite, IndexChanges, Origin, Store, StoreError};
use crate::write::{WriteError, WriteOutcome, WriterNews};

/// Wait after a failure of the store before the writer tries again on its own, in milliseconds.
pub(super) const RETRY_AFTER_MS: u64 = 5_000;
/// A store is full if it has no space for a new document of this size, in bytes.
const SMALL_DOCUMENT_BYTES: usize = 4 * 1024;

#[derive(Debug, Default)]
pub(super) struct WriteHealth {
    /// Why the last write has failed; `None` after one that has succeeded.
    pub(super) problem: Option<StoreError>,
    /// Whether the problem has outlasted an attempt to recover.
    is_lasting: bool,
    /// Whether a write has failed since the last check for space.
    has_failed: bool,
    /// What the engine was last told.
    is_full: bool,
    is_near_limit: bool,
    limit_refusals_count: u64,
    /// The running times of the next look at a store that has failed, and of its next step of shrinking, in milliseconds.
    recover_at_ms: Option<u64>,
    shrink_at_ms: Option<u64>,
}

impl WriteHealth {
    /// Returns whether the next commit is likely to succeed.
    pub(super) fn takes_writes(&self) -> bool {
        self.problem.is_none() && !self.is_near_limit
    }

    pub(super) fn next_wakeup(&self) -> Option<u64> {
        self.recover_at_ms.into_iter().chain(self.shrink_at_ms).min()
    }

    pub(super) fn note_outcomes(&mut self, store: &dyn Store, outcomes: &[WriteOutcome]) {
        self.has_failed |= outcomes.iter().any(WriteOutcome::is_lost);
        let is_refused =
            |it: &&WriteOutcome| matches!(it.result, Err(WriteError::Store(StoreError::Limit { .. })));
        self.limit_refusals_count += outcomes.iter().filter(is_refused).count() as u64;
        let problem = outcomes.iter().find_map(|outcome| match &outcome.result {
            // The node stays ready, so that deletes still reach it.
            Err(WriteError::Store(StoreError::Limit { .. })) => None,
            Err(WriteError::Store(error)) => Some(error.clone()),
            _ => None,
        });
        // A stored write is no proof, because deletes and settings also work on a full disk.
        if problem.is_some()
            || self.problem.is_some()
                && outcomes.iter().any(WriteOutcome::is_stored)
                && store.failure().is_none()
        {
            self.problem = problem;
        }
    }

    /// Looks whether the disk takes writes again, if that is due. Clients may wait until the node is ready, so no write would show it.
    pub(super) fn recover(&mut self, store: &dyn Store, running_ms: u64) {
        if self.recover_at_ms.take_if(|at_ms| *at_ms <= running_ms).is_some() {
            self.problem.take_if(|_| store.recover().is_ok());
            self.is_lasting = self.problem.is_some();
        }
    }

    /// Returns the news if the store has become full, or has space again. One rejected write does not show that, because it can be a
    /// large one.
    pub(super) fn check_space(&mut self, store: &dyn Store) -> Option<WriterNews> {
        self.is_lasting &= self.problem.is_some();
        if !(std::mem::take(&mut self.has_failed) || self.is_full || self.is_lasting) {
            return None;
        }
        let is_full = match &self.problem {
            Some(problem) if problem.is_full() => store.failure().is_some(),
            Some(_) => self.is_lasting,
            None => false,
        } || store.admit(&[small_write()?], 0).is_err_and(|error| error.is_full());
        (std::mem::replace(&mut self.is_full, is_full) != is_full).then_some(WriterNews::Full(is_full))
    }
}

/// Returns a write that is only measured, and never committed.
fn small_write() -> Option<DocWrite> {
    Some(DocWrite {
        doc: "space/check".parse().ok()?,
        seq: 0,
        heads: Heads::none(),
        json: Some(String::new()),
        chunk: ChunkWrite::Append(bytes::Bytes::from_static(&[0; SMALL_DOCUMENT_BYTES])),
        origin: Origin::Local,
        changed_ms: 0,
        index: IndexChanges::default(),
        plain: None,
    })
}

impl<C, G> WriteQueue<C, G> {
    /// Returns why writes fail; `None` while they work.
    #[must_use]
    pub fn problem(&self) -> Option<&StoreError> {
        self.health.problem.as_ref()
    }

    /// Returns whether the store was nearly full at its last [rest](Self::rest).
    #[must_use]
    pub fn is_near_limit(&self) -> bool {
        self.health.is_near_limit
    }

    /// Returns the number of writes that the limit of the store has refused. They are no [problem](Self::problem).
    #[must_use]
    pub fn limit_refusals_count(&self) -> u64 {
        self.health.limit_refusals_count
    }

    /// Lets the store do its own work after a turn. `is_idle` returns whether no write waits outside the queue.
    ///
    /// # Errors
    /// When the store cannot make a checkpoint. No data is lost, and the next commit shows whether writes fail.
    pub fn rest(
        &mut self,
        store: &dyn Store,
        reading: ClockReading,
        is_idle: impl FnOnce() -> bool,
    ) -> Result<(), StoreError> {
        self.upkeep.note_time(reading.running_ms);
        let has_failed =
            self.writer.has_failed_commit() || self.health.problem.is_some() || self.health.is_full;
        let health = &mut self.health;
        // Expiry begins turns more often, and must not postpone the recovery.
        health.recover_at_ms =
            has_failed.then(|| health.recover_at_ms.unwrap_or(reading.running_ms + RETRY_AFTER_MS));
        let after = |wait: Duration| reading.running_ms + wait.as_millis() as u64;
        health.shrink_at_ms = store.shrink().map(after);
        health.is_near_limit = store.is_near_limit();
        if !self.has_waiting_writes() && is_idle() { store.checkpoint() } else { Ok(()) }
    }
}
