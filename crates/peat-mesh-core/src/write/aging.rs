//! What time does to rows: hides those that expire, and removes those that have ended.

use std::collections::BTreeSet;

use super::removal::remove_all;
use super::{DocumentWriter, Source, WriteOp, WriteOutcome, WriteRequest};
use crate::id::DocId;
use crate::latest::{Lifetime, RowClock, RowNote};
use crate::store::{DocWrite, IndexChanges, Removal, Store, StoreError};

/// Most rows in one step. Writes of clients wait for a step.
const STEP_ROWS_COUNT_MAX: usize = 1024;
/// A step ends after this many bytes of rows.
const STEP_BYTES_TARGET: u64 = 4 * 1024 * 1024;
/// Shortest time between two steps that are not full, in milliseconds.
const STEP_EVERY_MS: u64 = 50;

/// What the writer knows about the times of rows.
#[derive(Debug, Default)]
pub(super) struct Aging {
    pub(super) clock: RowClock,
    /// No row ends before the first time, and none expires before the second one.
    due_ms: [u64; 2],
    /// The times of the last steps.
    stepped_ms: [u64; 2],
    /// Number of rows that were evicted since the start.
    evicted_count: u64,
}

impl Aging {
    /// Returns the milliseconds until the next step for live rows, or for the others.
    fn wait_ms(&self, is_live: bool, now_ms: u64) -> Option<u64> {
        let (due_ms, stepped_ms) = (self.due_ms[usize::from(is_live)], self.stepped_ms[usize::from(is_live)]);
        // A clock that goes back must not postpone the rows that a step has left.
        (due_ms < u64::MAX).then(|| if now_ms < stepped_ms { 0 } else { due_ms.saturating_sub(now_ms) })
    }

    /// Records the writes of a commit, which can have failed.
    pub(super) fn note(&mut self, writes: &[DocWrite]) {
        for write in writes.iter().filter(|write| write.doc.is_row()) {
            let is_live = write.json.is_some();
            let due_ms = &mut self.due_ms[usize::from(is_live)];
            *due_ms = Lifetime::due_ms(write.chunk.bytes(), is_live).unwrap_or(u64::MAX).min(*due_ms);
        }
    }

    /// Forgets the meetings of rows that are about to be evicted. Otherwise, peers would take their absence for a delete.
    pub(super) fn evicting(&mut self, store: &dyn Store, docs: &[DocId]) -> Result<(), StoreError> {
        let rows = || docs.iter().filter(|doc| doc.is_row());
        let shelves: BTreeSet<&str> = rows().map(DocId::shelf).collect();
        for (shelf, _) in store.meetings()?.iter().filter(|(shelf, _)| shelves.contains(&**shelf)) {
            store.remember(shelf, &[])?;
        }
        self.evicted_count += rows().count() as u64;
        Ok(())
    }
}

impl DocumentWriter {
    /// Returns the milliseconds until [`expire_rows`](Self::expire_rows) or [`end_rows`](Self::end_rows) can have work; `None` if
    /// no row waits for them. `wall_ms` is the wall clock.
    #[must_use]
    pub fn aging_in_ms(&self, wall_ms: u64) -> Option<u64> {
        let clock = self.aging.clock;
        let times = [(false, clock.ended_ms(wall_ms)), (true, clock.now_ms(wall_ms).unwrap_or_default())];
        times.into_iter().filter_map(|(is_live, now_ms)| self.aging.wait_ms(is_live, now_ms)).min()
    }

    /// Hides some of the documents whose deadline has passed, in one commit like that of [`run`](Self::run).
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn expire_rows(&mut self, store: &dyn Store, wall_ms: u64) -> Result<Vec<WriteOutcome>, StoreError> {
        if self.aging.clock.now_ms(wall_ms).is_none()
            && let Some(last) = store.changes_since(store.last_seq()?.saturating_sub(1), 1)?.first()
        {
            self.aging.clock.stored_ms = store.record(&last.doc)?.map_or(0, |record| record.changed_ms);
        }
        let docs = self.due_rows(store, true, self.aging.clock.now_ms(wall_ms).unwrap_or_default())?;
        let request = |doc| WriteRequest { doc, work: WriteOp::Expire, source: Source::Client };
        Ok(self.run(store, docs.into_iter().map(request), wall_ms))
    }

    /// Removes some of the rows that have ended. Returns them, for [`Input::Ended`](crate::sync::io::Input::Ended).
    ///
    /// # Errors
    /// When the store fails.
    pub fn end_rows(&mut self, store: &dyn Store, wall_ms: u64) -> Result<Vec<DocId>, StoreError> {
        let docs = self.due_rows(store, false, self.aging.clock.ended_ms(wall_ms))?;
        if !docs.is_empty() {
            let removal = |doc: &DocId| Removal { doc: doc.clone(), index: IndexChanges::default() };
            remove_all(store, &docs.iter().map(removal).collect::<Vec<_>>())?;
        }
        Ok(docs)
    }

    /// Returns the rows for one step, and schedules the next one.
    fn due_rows(&mut self, store: &dyn Store, is_live: bool, now_ms: u64) -> Result<Vec<DocId>, StoreError> {
        let (mut docs, mut bytes, mut next_ms) = (Vec::new(), 0, u64::MAX);
        if self.aging.wait_ms(is_live, now_ms) != Some(0) {
            return Ok(docs);
        }
        let mut due = Vec::new();
        store.for_each_due(is_live, &mut |due_ms, doc| {
            // If a row is due, the next step finds out whether this one has worked.
            next_ms = next_ms.min(if due_ms <= now_ms { now_ms + STEP_EVERY_MS } else { due_ms });
            if due_ms <= now_ms && self.held.as_ref().is_none_or(|held| !held.contains_key(&doc)) {
                due.push(doc);
            }
            due_ms <= now_ms && due.len() < STEP_ROWS_COUNT_MAX
        })?;
        for doc in due {
            bytes += store.record(&doc)?.map_or(0, |record| record.snapshot_bytes);
            docs.push(doc);
            let is_full = bytes >= STEP_BYTES_TARGET || docs.len() == STEP_ROWS_COUNT_MAX;
            next_ms = if is_full { 0 } else { now_ms + STEP_EVERY_MS };
            if is_full {
                break;
            }
        }
        self.aging.due_ms[usize::from(is_live)] = next_ms;
        self.aging.stepped_ms[usize::from(is_live)] = now_ms;
        Ok(docs)
    }

    /// Carries out an [`Effect::Rows`](crate::sync::io::Effect::Rows).
    ///
    /// # Errors
    /// When the store fails. No data is lost.
    pub fn take_note(&mut self, store: &dyn Store, note: RowNote) -> Result<(), StoreError> {
        match note {
            RowNote::Clock { offset_ms } => self.aging.clock.offset_ms = offset_ms,
            RowNote::Meetings { shelf, packed, evicted_count } => {
                if evicted_count == self.aging.evicted_count && !self.has_failed_commit() {
                    store.remember(&shelf, &packed)?;
                }
            }
        }
        Ok(())
    }
}
