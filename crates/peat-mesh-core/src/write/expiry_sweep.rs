//! What time does to rows: hides those that expire, and removes those that have ended.

use std::collections::{BTreeMap, BTreeSet};

use super::removal::remove_all;
use super::{DocumentWriter, WriteOp, WriteOutcome, WriteRequest};
use crate::clock::{ClockReading, ClockState};
use crate::heads::Heads;
use crate::id::DocId;
use crate::latest::{Lifetime, RowNote};
use crate::store::{BatchSize, CommitSize, DocWrite, IndexChanges, Origin, Removal, Store, StoreError};

/// Most rows in one step. Writes of clients wait for a step.
pub(super) const STEP: BatchSize = BatchSize { count_max: 1024, bytes_target: 4 * 1024 * 1024 };
/// Most expired rows that join the commit of other writes.
pub(super) const JOINED: BatchSize = BatchSize { count_max: 64, bytes_target: 64 * 1024 };
/// How long an expired row waits for a commit that it can join, in milliseconds. Each commit writes at least a block to the disk.
/// Reads leave the row out meanwhile, so only events and counts are late.
pub(super) const JOIN_WAIT_MS: u64 = 150;
/// Shortest time between two steps that are not full, in milliseconds.
const STEP_EVERY_MS: u64 = 50;

/// What the writer knows about the times of rows.
#[derive(Debug, Default)]
pub(super) struct ExpirySweep {
    /// No row ends before the first time, and none expires before the second one.
    due_ms: [u64; 2],
    /// The times of the last steps.
    stepped_ms: [u64; 2],
    /// The expired rows get no commit of their own before this time.
    joining_until_ms: u64,
    /// Number of rows that were evicted since the start.
    evicted_count: u64,
    /// A hash of the last sync checkpoints that were stored for each keyspace.
    remembered: BTreeMap<String, blake3::Hash>,
    /// The keyspaces whose note says that they [have had deadlines](has_had_deadlines).
    expiring: BTreeSet<String>,
    /// The requests that renew the rows which the last step has not removed.
    pub(super) renewals: Vec<WriteRequest>,
    /// The tombstones of dropped documents with history, which end at once.
    pub(super) tombstones: BTreeMap<DocId, Heads>,
}

/// A row whose deadline or end has come.
struct DueRow {
    doc: DocId,
    due_ms: u64,
    bytes: u64,
}

/// Returns how many of these expired rows, the oldest first, should join a commit of this size. The newest ones wait for the next
/// commit if that saves a block of the log, and if they still have time to wait.
fn joining_count(rows: &[DueRow], mut size: CommitSize, now_ms: u64) -> usize {
    let mut blocks_counts = vec![size.blocks_count()];
    for row in rows {
        size = size.with_row(&row.doc, &Origin::Local, row.bytes as usize);
        blocks_counts.push(size.blocks_count());
    }
    let overdue_count = rows.partition_point(|row| row.due_ms + JOIN_WAIT_MS <= now_ms);
    blocks_counts.partition_point(|count| *count <= blocks_counts[overdue_count]) - 1
}

/// Returns the request that shows or hides a row, as its deadline says.
pub(super) fn expiry(doc: DocId) -> WriteRequest {
    WriteRequest::of_client(doc, WriteOp::Expire)
}

fn deadlines_note(keyspace: &str) -> String {
    format!("deadlines/{keyspace}")
}

/// Returns whether a keyspace has had a row with a deadline. A row that it lacks can have expired then.
///
/// # Errors
/// When the store fails.
pub fn has_had_deadlines(store: &dyn Store, keyspace: &str) -> Result<bool, StoreError> {
    Ok(!store.note(&deadlines_note(keyspace))?.is_empty())
}

impl ExpirySweep {
    /// Returns the milliseconds until the next step for live rows, or for the others.
    fn wait_ms(&self, is_live: bool, now_ms: u64) -> Option<u64> {
        let (due_ms, stepped_ms) = (self.due_ms[usize::from(is_live)], self.stepped_ms[usize::from(is_live)]);
        let due_ms = if is_live { due_ms.max(self.joining_until_ms) } else { due_ms };
        // A clock that goes back must not postpone the rows that a step has left.
        (due_ms < u64::MAX).then(|| if now_ms < stepped_ms { 0 } else { due_ms.saturating_sub(now_ms) })
    }

    /// Returns whether no live row has a deadline up to this time.
    pub(super) fn has_hidden_all(&self, ms: u64) -> bool {
        self.due_ms[1] > ms
    }

    /// Forgets the sync checkpoints of rows that are about to be evicted. Otherwise, peers would take their absence for a delete.
    pub(super) fn evicting(&mut self, store: &dyn Store, docs: &[DocId]) -> Result<(), StoreError> {
        self.remembered.clear();
        let rows = || docs.iter().filter(|doc| doc.is_row());
        let keyspaces: BTreeSet<&str> = rows().map(DocId::keyspace).collect();
        for (keyspace, _) in
            store.sync_checkpoints()?.iter().filter(|(keyspace, _)| keyspaces.contains(&**keyspace))
        {
            store.remember(keyspace, &[])?;
        }
        self.evicted_count += rows().count() as u64;
        Ok(())
    }
}

impl DocumentWriter {
    /// Sets the clocks before a commit or a step, and returns the time of the node in milliseconds since 1970.
    pub(super) fn set_clock(&mut self, state: &ClockState, reading: ClockReading) -> u64 {
        let now_ms = self.timeline.set(state, reading, self.last_seq).now_ms;
        if self.rights.is_leaf() {
            self.expired.follow(state.reach, now_ms, self.last_seq);
        }
        now_ms
    }

    /// Records the rows of a commit that is about to begin, and stores what must be known about them after a crash.
    ///
    /// # Errors
    /// When the store fails. The commit must fail, too.
    pub(super) fn before_rows(&mut self, store: &dyn Store, writes: &[DocWrite]) -> Result<(), StoreError> {
        let mut has_rows = false;
        for write in writes.iter().filter(|write| write.doc.is_row()) {
            let (is_live, keyspace) = (write.json.is_some(), write.doc.keyspace());
            let due_ms = Lifetime::due_ms(write.chunk.bytes(), is_live);
            let next_ms = &mut self.expiry.due_ms[usize::from(is_live)];
            *next_ms = due_ms.unwrap_or(u64::MAX).min(*next_ms);
            if (is_live && due_ms.is_some() || write.is_expired()) && !self.expiry.expiring.contains(keyspace)
            {
                let is_noted = has_had_deadlines(store, keyspace).unwrap_or_default()
                    || store.set_note(&deadlines_note(keyspace), "yes").is_ok();
                self.expiry.expiring.extend(is_noted.then(|| keyspace.to_owned()));
            }
            if is_live && due_ms.is_some() && write.origin == Origin::Local {
                self.expired.written_ms = self.expired.written_ms.max(write.changed_ms);
            }
            has_rows = true;
        }
        if has_rows {
            self.timeline.before_rows(store, self.last_seq)?;
            self.note_clock(store);
        }
        Ok(())
    }

    /// Stores the time for the next start, if that is due.
    pub(super) fn note_clock(&mut self, store: &dyn Store) {
        // 0 stands for rows that the writer has not looked for yet.
        self.timeline.keep(store, self.expiry.due_ms.iter().any(|due_ms| (1..u64::MAX).contains(due_ms)));
    }

    /// Returns the milliseconds until [`expire_rows`](Self::expire_rows) or [`end_rows`](Self::end_rows) can have work; `None` if
    /// no row waits for them.
    pub(super) fn expiry_in_ms(&self, now_ms: u64) -> Option<u64> {
        let times = [(false, now_ms.saturating_sub(self.timeline.clock.lag_ms)), (true, now_ms)];
        let waits = times.into_iter().filter_map(|(is_live, now_ms)| self.expiry.wait_ms(is_live, now_ms));
        let is_due = self.timeline.sweep_seq.is_some() || !self.expiry.tombstones.is_empty();
        waits.chain(is_due.then_some(0)).min()
    }

    /// Hides some of the documents whose deadline has passed, in one commit like that of [`run`](Self::run).
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn expire_rows(&mut self, store: &dyn Store, now_ms: u64) -> Result<Vec<WriteOutcome>, StoreError> {
        let rows = self.due_rows(store, true, now_ms, STEP)?;
        Ok(self.run(store, rows.into_iter().map(|row| expiry(row.doc)), now_ms))
    }

    /// Keeps [`expire_rows`](Self::expire_rows) from a commit until the first expired row has waited [`JOIN_WAIT_MS`] for other writes.
    pub(super) fn await_other_writes(&mut self, store: &dyn Store, now_ms: u64) -> Result<(), StoreError> {
        if self.expiry.wait_ms(true, now_ms) != Some(0) {
            return Ok(());
        }
        store.for_each_due(true, &mut |due_ms, _| {
            if due_ms <= now_ms && now_ms < due_ms + JOIN_WAIT_MS {
                (self.expiry.joining_until_ms, self.expiry.stepped_ms[1]) = (due_ms + JOIN_WAIT_MS, now_ms);
            }
            false
        })
    }

    /// Returns requests that hide a few expired documents, for a commit that is about to begin. `others` returns the size of
    /// its other writes, if that is known and more such commits are expected.
    pub(super) fn joining_expiries(
        &mut self,
        store: &dyn Store,
        now_ms: u64,
        others: impl FnOnce() -> Option<CommitSize>,
    ) -> Result<Vec<WriteRequest>, StoreError> {
        self.expiry.joining_until_ms = 0;
        let mut rows = self.due_rows(store, true, now_ms, JOINED)?;
        if !rows.is_empty()
            && let Some(size) = others()
            && let [left, ..] = &rows.split_off(joining_count(&rows, size, now_ms))[..]
        {
            self.expiry.due_ms[1] = self.expiry.due_ms[1].min(left.due_ms);
        }
        Ok(Vec::from_iter(rows.into_iter().map(|row| expiry(row.doc))))
    }

    /// Removes some of the rows that have ended. Returns them, for [`Input::Ended`](crate::sync::io::Input::Ended).
    ///
    /// # Errors
    /// When the store fails.
    pub fn end_rows(&mut self, store: &dyn Store, now_ms: u64) -> Result<Vec<DocId>, StoreError> {
        let rows = self.due_rows(store, false, now_ms.saturating_sub(self.timeline.clock.lag_ms), STEP)?;
        let mut docs = Vec::from_iter(rows.into_iter().map(|row| row.doc));
        let renewals = self.take_renewals(store, &mut docs, now_ms)?;
        let unsent = self.unsent(store, docs.iter())?;
        for (doc, heads) in &self.expiry.tombstones {
            if store.record(doc)?.is_some_and(|record| record.heads == *heads) {
                self.cache.take(doc);
                docs.push(doc.clone());
            }
        }
        if !docs.is_empty() {
            let removal = |doc: &DocId| Removal { doc: doc.clone(), index: IndexChanges::default() };
            remove_all(store, &docs.iter().map(removal).collect::<Vec<_>>())?;
            self.shares.removed(&docs);
        }
        self.expiry.tombstones.clear();
        self.expiry.renewals = renewals;
        self.expired.add(&unsent, now_ms);
        Ok(docs)
    }

    /// Returns the rows for one step, and schedules the next one.
    fn due_rows(
        &mut self,
        store: &dyn Store,
        is_live: bool,
        now_ms: u64,
        size: BatchSize,
    ) -> Result<Vec<DueRow>, StoreError> {
        let (mut rows, mut total_bytes, mut next_ms) = (Vec::new(), 0, u64::MAX);
        if self.expiry.wait_ms(is_live, now_ms) != Some(0) || self.timeline.clock.has_misdated() {
            return Ok(rows);
        }
        let mut due = Vec::new();
        let count_max = size.count_max.min(store.commit_count_max());
        store.for_each_due(is_live, &mut |due_ms, doc| {
            // If a row is due, the next step finds out whether this one has worked.
            next_ms = next_ms.min(if due_ms <= now_ms { now_ms + STEP_EVERY_MS } else { due_ms });
            if due_ms <= now_ms && !self.is_held(&doc) {
                due.push((doc, due_ms));
            }
            due_ms <= now_ms && due.len() < count_max
        })?;
        for (doc, due_ms) in due {
            let bytes = store.record(&doc)?.map_or(0, |record| record.snapshot_bytes);
            rows.push(DueRow { doc, due_ms, bytes });
            total_bytes += bytes;
            let is_full = total_bytes >= size.bytes_target as u64 || rows.len() == count_max;
            next_ms = if is_full { 1 } else { now_ms + STEP_EVERY_MS };
            if is_full {
                break;
            }
        }
        self.expiry.due_ms[usize::from(is_live)] = next_ms;
        self.expiry.stepped_ms[usize::from(is_live)] = now_ms;
        if is_live {
            self.expiry.joining_until_ms = 0;
        }
        Ok(rows)
    }

    /// Carries out an [`Effect::Rows`](crate::sync::io::Effect::Rows).
    ///
    /// # Errors
    /// When the store fails. No data is lost.
    pub(super) fn take_note(&mut self, store: &dyn Store, note: RowNote) -> Result<(), StoreError> {
        let RowNote { keyspace, packed, evicted_count } = note;
        let hash = blake3::hash(&packed);
        let is_new = self.expiry.remembered.get(&keyspace) != Some(&hash);
        if is_new && evicted_count == self.expiry.evicted_count && !self.has_failed_commit() {
            store.remember(&keyspace, &packed)?;
            // The other keys never repeat a value, and can be as many as the leaves.
            if !keyspace.contains('/') {
                self.expiry.remembered.insert(keyspace, hash);
            }
        }
        Ok(())
    }
}
