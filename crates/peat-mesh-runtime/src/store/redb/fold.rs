//! Folds the increments of idle documents into their snapshots. Heads and sequence numbers stay, so no peer or reader notices it.

use ::redb::{ReadableDatabase, ReadableTable};
use bytes::Bytes;
use peat_mesh_core::document::{self, Document};
use peat_mesh_core::store::{DocumentChange, Store, StoreError};
use peat_mesh_core::{limits, memory, panics};

use super::RedbStore;
use super::scrub::operation;
use crate::store::commit::TableWriter;
use crate::store::tables::{self, CHANGES, META};

/// The key in [`META`] for the sequence number up to which documents are folded.
const FOLDED: &str = "folded";
/// Most documents in one step.
const STEP_DOCUMENTS_COUNT_MAX: usize = 256;
/// The same near the limit of the store, where the copies of their pages must fit into the reserve.
const STEP_DOCUMENTS_COUNT_NEAR_LIMIT: usize = 16;
/// A step ends after it has read this many bytes.
const STEP_BYTES_TARGET: u64 = 1024 * 1024;
/// A fold must save this part of a history. It reads all of it, and the next write takes longer to load a snapshot.
const GAIN_PARTS: u64 = 4;

/// The new snapshots of one step.
#[derive(Debug)]
pub(crate) struct Folds {
    snapshots: Vec<(DocumentChange, Bytes)>,
    /// The next step begins after this sequence number.
    pub(crate) last_seq: u64,
    /// Number of documents that the step has looked at.
    pub(crate) seen_count: u64,
}

impl Folds {
    pub(crate) fn changes(&self) -> Vec<DocumentChange> {
        self.snapshots.iter().map(|(change, _)| change.clone()).collect()
    }

    pub(crate) fn count(&self) -> u64 {
        self.snapshots.len() as u64
    }
}

impl RedbStore {
    /// Returns the [`Folds::last_seq`] that was stored last.
    pub(crate) fn folded_seq(&self) -> Result<u64, StoreError> {
        self.with(&operation, |database| tables::number(&database.begin_read()?.open_table(META)?, FOLDED))
    }

    /// Returns how many documents have changed after a sequence number. The numbers themselves have gaps.
    pub(crate) fn changed_count(&self, after_seq: u64) -> Result<u64, StoreError> {
        self.with(&operation, |database| {
            let table = database.begin_read()?.open_table(CHANGES)?;
            let mut changes = table.range(after_seq + 1..)?;
            Ok(changes.try_fold(0, |count, change| change.map(|_| count + 1))?)
        })
    }

    /// Folds some documents whose last change is after `after_seq`, up to `until_seq`. Can take long, and writes nothing.
    pub(crate) fn prepare_folds(&self, after_seq: u64, until_seq: u64) -> Result<Folds, StoreError> {
        let count =
            if self.is_nearly_full() { STEP_DOCUMENTS_COUNT_NEAR_LIMIT } else { STEP_DOCUMENTS_COUNT_MAX };
        let mut folds = Folds { snapshots: Vec::new(), last_seq: until_seq, seen_count: 0 };
        let mut read_bytes = 0;
        for change in self.changes_since(after_seq, count)? {
            if change.seq > until_seq || read_bytes >= STEP_BYTES_TARGET {
                break;
            }
            folds.last_seq = change.seq;
            folds.seen_count += 1;
            let Some(record) = self.record(&change.doc)? else { continue };
            let bytes = record.snapshot_bytes + record.increments_bytes;
            if record.increments_bytes > bytes / GAIN_PARTS {
                read_bytes += bytes;
                folds.snapshots.extend(self.fold(&change, bytes)?.map(|snapshot| (change, snapshot)));
            }
        }
        Ok(folds)
    }

    fn fold(&self, change: &DocumentChange, bytes: u64) -> Result<Option<Bytes>, StoreError> {
        // A fold drops the present fields, which spare the next write a long history. Writes fold such a document.
        let has_fields = self.plain(&change.doc)?.is_some();
        if has_fields && bytes > limits::DEFERRED_CHUNKS_BYTES_MIN {
            return Ok(None);
        }
        let chunks = self.chunks(&change.doc)?;
        let fold = || memory::with_memory(document::past_bytes(&chunks), || Document::fold(&chunks));
        // A history that cannot be loaded stays as it is, and its next write reports the cause.
        let Ok(Ok(Some(snapshot))) = panics::caught(fold) else { return Ok(None) };
        let is_smaller = snapshot.len() as u64 <= bytes - bytes / GAIN_PARTS;
        let needs_fields = has_fields && document::takes_long(&snapshot);
        Ok((is_smaller && !needs_fields).then_some(snapshot))
    }

    /// Stores the snapshots of the documents that have not changed since. Call this between two commits.
    pub(crate) fn commit_folds(&self, folds: &Folds) -> Result<(), StoreError> {
        self.check_space()?;
        self.write(&operation, false, |opened| {
            opened.change(|transaction| {
                let mut writer = TableWriter::new(transaction, &opened.tally)?;
                for (change, snapshot) in &folds.snapshots {
                    writer.fold(change, snapshot)?;
                }
                writer.finish()?;
                transaction.open_table(META)?.insert(FOLDED, &folds.last_seq.to_le_bytes()[..])?;
                Ok(())
            })
        })
    }
}
