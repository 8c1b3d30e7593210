//! The sweep that undoes what a wrong clock has done: corrects the dates of rows, and shows those that it has hidden.

use super::expiry_sweep::{JOINED, STEP, expiry};
use super::{DocumentWriter, WriteOutcome, WriterNews};
use crate::clock::ClockRule;
use crate::store::{Store, StoreError};

/// What the engine was last told about the sweep.
#[derive(Debug, Default)]
pub(super) struct ToldDating {
    dated: u64,
    stalled: u64,
}

impl DocumentWriter {
    /// Corrects some of the rows that another time of this node has misdated or hidden, in one commit that a full disk has space
    /// for. Returns `None` if there are none. The next call repeats a step that has failed.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub(super) fn retime_rows(
        &mut self,
        store: &dyn Store,
        now_ms: u64,
    ) -> Result<Option<Vec<WriteOutcome>>, StoreError> {
        let Some(mut seq) = self.timeline.sweep_seq else { return Ok(None) };
        let changes = store.changes_since(seq, STEP.count_max)?;
        if changes.is_empty() {
            self.timeline.end_sweep();
            return Ok(None);
        }
        // Until the next checkpoint, the store also has the old pages.
        let size = if store.is_near_limit() { JOINED } else { STEP };
        let count_max = size.count_max.min(store.commit_count_max());
        let (mut requests, mut bytes) = (Vec::new(), 0);
        for change in changes {
            if bytes >= size.bytes_target as u64 || requests.len() >= count_max {
                break;
            }
            seq = change.seq;
            if change.doc.is_row() && (change.is_expired() || self.timeline.clock.has_misdated()) {
                bytes += store.record(&change.doc)?.map_or(0, |record| record.snapshot_bytes);
                requests.push(expiry(change.doc));
            }
        }
        let outcomes = match self.timeline.omitted {
            Some(ClockRule::Reserve) => self.run(store, requests, now_ms),
            _ => self.run_essential(store, requests, now_ms),
        };
        if !outcomes.iter().any(WriteOutcome::is_lost) {
            self.timeline.sweep_seq = Some(seq);
        }
        Ok(Some(outcomes))
    }

    /// Returns what the engine must learn about the dates of unsent writes, once. `is_stalled`: the sweep waits after a failure.
    pub(super) fn take_dating(&mut self, store: &dyn Store, is_stalled: bool) -> Option<WriterNews> {
        let (dating, told) = (self.timeline.dating, &mut self.told_dating);
        if told.dated == dating {
            return None;
        }
        if is_stalled && self.timeline.clock.has_misdated() {
            return (std::mem::replace(&mut told.stalled, dating) != dating)
                .then_some(WriterNews::Undated(dating));
        }
        told.dated = dating;
        // Before the rows leave, because the next start would take them for unsent.
        self.note_clock(store);
        Some(WriterNews::Dated(dating))
    }
}
