//! The steps after which no file of the store has the content that was removed before them:
//!
//! ```text
//! begin_scrub ─▶ scrub_replaced, forget_erasures ─▶ scrub_purged ─▶ drain_journal … ─▶ copy_next … ─▶ end_scrub
//! ```
//! Each step that changes the database is short, and must run on the writer thread, between two commits. After a failure or a crash,
//! the next scrub repeats all steps.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{MutexGuard, PoisonError};

use ::redb::ReadableDatabase;
use peat_mesh_core::id::DocId;
use peat_mesh_core::panics;
use peat_mesh_core::read::with_history;
use peat_mesh_core::store::{ErasedBlob, Purge, Store, StoreError, StoredDocument};
use peat_mesh_core::write::marks;
use tokio::sync::watch;

use super::copy_space::TableSizes;
use super::{RedbStore, failed};
use crate::store::fault::Fault;
use crate::store::file::disk_bytes;
use crate::store::migrations::FORMAT_MARKERS;
use crate::store::purged_blobs::{self, PurgedBlob};
use crate::store::remains::{self, PendingErasure, Remains};
use crate::store::tables::{self, META};
use crate::store::{error, index, replaced};

pub(super) fn operation() -> String {
    "compact its files".to_owned()
}

impl RedbStore {
    /// Prepares the store for a commit with these markers.
    pub(super) fn record_purges(&self, purges: &[Purge]) -> Result<(), StoreError> {
        let operation = || "record a purge".to_owned();
        self.write(&operation, true, |opened| {
            opened.raise_format(&mut opened.log(), FORMAT_MARKERS)?;
            let keeping = Vec::from_iter(purges.iter().filter(|purge| !purge.erases_files));
            if keeping.iter().any(|purge| !purge.files.is_empty())
                || !keeping.is_empty() && !remains::is_removal_noted(&opened.database()?.begin_read()?)?
            {
                opened.change(|transaction| {
                    purged_blobs::note(transaction, &opened.tally, &keeping)?;
                    remains::note_removed(transaction)
                })?;
            }
            Ok(())
        })?;
        let mut erased = Vec::new();
        for purge in purges.iter().filter(|purge| purge.kind.is_hard()) {
            let mut files = Vec::new();
            if purge.erases_files {
                files =
                    self.with(&operation, |database| purged_blobs::of(&database.begin_read()?, &purge.doc))?;
                files.extend_from_slice(&purge.files);
            }
            erased.push((purge.doc.clone(), files));
        }
        self.record_erasures(&erased)
    }

    pub(super) fn record_erasures(&self, erased: &[(DocId, Vec<[u8; 32]>)]) -> Result<(), StoreError> {
        if erased.is_empty() {
            return Ok(());
        }
        let _no_copy_step = self.shrinking();
        self.erased_hashes().extend(erased.iter().flat_map(|(_, blobs)| blobs.iter().copied()));
        self.write(&|| "record an erasure".to_owned(), true, |opened| {
            opened.change(|transaction| remains::note_erased(transaction, &opened.tally, erased))
        })?;
        self.has_erased.send_replace(true);
        Ok(())
    }

    pub(super) fn record_upload(&self, hash: [u8; 32]) -> Result<(), StoreError> {
        let _no_copy_step = self.shrinking();
        self.write(&|| "record an upload".to_owned(), true, |opened| {
            opened.change(|transaction| remains::note_uploaded(transaction, &opened.tally, hash))
        })
    }

    /// Returns whether a file can have erased content, now and later.
    pub(crate) fn scrub_pending(&self) -> Result<watch::Receiver<bool>, StoreError> {
        let _no_erasure = self.shrinking();
        let blobs = self.with(&operation, |database| remains::erased_blobs(&database.begin_read()?, None))?;
        *self.erased_hashes() = blobs.iter().map(|blob| blob.hash).collect();
        self.has_erased.send_replace(self.remains()?.has_erased);
        Ok(self.has_erased.subscribe())
    }

    fn erased_hashes(&self) -> MutexGuard<'_, BTreeSet<[u8; 32]>> {
        self.erased_hashes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn pending_blobs(&self, only: Option<[u8; 32]>) -> Result<Vec<ErasedBlob>, StoreError> {
        // Each read of a blob asks.
        if !*self.has_erased.borrow() || only.is_some_and(|hash| !self.erased_hashes().contains(&hash)) {
            return Ok(Vec::new());
        }
        self.with(&|| "read the erased blobs".to_owned(), |database| {
            remains::erased_blobs(&database.begin_read()?, only)
        })
    }

    /// Returns the next blobs of purged histories.
    pub(crate) fn purged_blobs(&self, after: &PurgedBlob) -> Result<Vec<PurgedBlob>, StoreError> {
        self.with(&operation, |database| purged_blobs::page(&database.begin_read()?, after))
    }

    pub(crate) fn forget_purged_blobs(&self, blobs: &[PurgedBlob]) -> Result<(), StoreError> {
        self.write(&operation, true, |opened| {
            opened.change(|transaction| purged_blobs::forget(transaction, &opened.tally, blobs))
        })
    }

    pub(crate) fn remains(&self) -> Result<Remains, StoreError> {
        self.with(&operation, |database| remains::read(&database.begin_read()?))
    }

    /// Returns the space that the database takes on disk.
    pub(crate) fn file_bytes(&self) -> u64 {
        disk_bytes(&self.path)
    }

    /// Returns that space with the commits that only the log has had.
    pub(crate) fn durable_bytes(&self) -> Result<u64, StoreError> {
        self.write(&operation, true, |opened| opened.make_durable(&mut opened.log()))?;
        Ok(self.file_bytes())
    }

    /// Returns the space that the database took after its last scrub; 0 if that is unknown.
    pub(crate) fn dense_bytes(&self) -> Result<u64, StoreError> {
        self.with(&operation, |database| {
            tables::number(&database.begin_read()?.open_table(META)?, remains::DENSE)
        })
    }

    /// Returns the size of all rows. Reads the whole database.
    pub(crate) fn rows_bytes(&self) -> Result<u64, StoreError> {
        self.with(&operation, |database| Ok(TableSizes::read(&database.begin_read()?)?.rows_bytes))
    }

    /// Returns the numbers of the erasures that this scrub covers. Their commits are over.
    pub(crate) fn begin_scrub(&self) -> Result<Range<u64>, StoreError> {
        self.write(&operation, true, |opened| opened.change(remains::begin_scrub))?;
        self.erasure_numbers()
    }

    /// Returns the numbers of all pending erasures.
    pub(crate) fn erasure_numbers(&self) -> Result<Range<u64>, StoreError> {
        self.with(&operation, |database| remains::erasure_numbers(&database.begin_read()?))
    }

    /// Returns the first erasures with these numbers.
    pub(crate) fn erasures(&self, numbers: &Range<u64>) -> Result<Vec<PendingErasure>, StoreError> {
        if numbers.is_empty() {
            return Ok(Vec::new());
        }
        self.with(&operation, |database| remains::erasures(&database.begin_read()?, numbers.clone()))
    }

    pub(super) fn append_replaced(&self, documents: &[StoredDocument]) -> Result<(), StoreError> {
        if documents.is_empty() {
            return Ok(());
        }
        let mut counted = Vec::new();
        for stored in documents {
            counted.push((stored, self.markers_count(&stored.doc.clone().into_public())?));
        }
        self.with_replaced(|file| file.keep(self.folder(), &counted))
    }

    /// Removes the replaced and the unverified content of these documents.
    pub(crate) fn scrub_replaced(&self, docs: &[DocId]) -> Result<(), StoreError> {
        self.scrub_unverified(docs)?;
        let docs = BTreeSet::from_iter(docs.iter().cloned().map(DocId::into_public));
        self.with_replaced(|file| file.remove(self.folder(), |line| docs.contains(&line.doc)))
    }

    /// Removes the replaced and the unverified content of documents that have been purged since it was saved. The store records no
    /// purged ids, because a retention purges many, and few nodes have such content.
    pub(crate) fn scrub_purged(&self) -> Result<(), StoreError> {
        let mut unverified = Vec::new();
        for doc in self.unverified_documents()? {
            if self.is_purged(&doc)? {
                unverified.push(doc);
            }
        }
        self.scrub_unverified(&unverified)?;
        let mut purged = BTreeSet::new();
        for line in self.with_replaced(|_| replaced::lines(self.folder()))? {
            // The id can be in use again. And a leaf can drop an edit after it has got the marker.
            let markers_count = self.markers_count(&line.doc)?;
            if line.markers_count.is_some_and(|before| markers_count > before) || self.is_purged(&line.doc)? {
                purged.insert(line);
            }
        }
        if purged.is_empty() {
            return Ok(());
        }
        self.with_replaced(|file| file.remove(self.folder(), |line| purged.contains(line)))
    }

    fn markers_count(&self, doc: &DocId) -> Result<usize, StoreError> {
        Ok(marks(self, doc)?.iter().count())
    }

    /// Returns whether only markers are left of a document. A history that cannot be read has more.
    fn is_purged(&self, doc: &DocId) -> Result<bool, StoreError> {
        if !self.record(doc)?.is_some_and(|record| record.deleted) || self.markers_count(doc)? == 0 {
            return Ok(false);
        }
        let is_empty = || with_history(self, doc, |document| Ok(document.history(None, 1)?.is_empty()));
        Ok(matches!(panics::caught(is_empty), Ok(Ok(Some(true)))))
    }

    fn with_replaced<T>(
        &self,
        write: impl FnOnce(&mut replaced::ReplacedFile) -> std::io::Result<T>,
    ) -> Result<T, StoreError> {
        let operation = || format!("write {}", self.folder().join(replaced::FILE).display());
        let written = write(&mut self.replaced.lock().unwrap_or_else(PoisonError::into_inner));
        self.guard.known()?;
        written.map_err(|cause| failed(&operation, error::is_full(&cause), cause.to_string()))
    }

    /// Records that the blobs and the replaced content of these erasures are gone.
    pub(crate) fn forget_erasures(&self, numbers: &[u64]) -> Result<(), StoreError> {
        self.write(&operation, true, |opened| {
            opened.change(|transaction| remains::forget_erasures(transaction, &opened.tally, numbers))
        })
    }

    /// Returns the number of the next entry in the journal of indexes.
    pub(crate) fn journal_end(&self) -> Result<u64, StoreError> {
        self.read(&operation, |opened| opened.database().map(|_| opened.recent().journal_end()))
    }

    /// Works on the entries before `end`, which have the keys of removed content. Returns `true` when they are gone.
    pub(crate) fn drain_journal(&self, end: u64) -> Result<bool, StoreError> {
        self.check_space()?;
        self.sync_name()?;
        self.with_log(&operation, |opened| index::drain(opened, end, usize::MAX))
    }

    /// Zeroes the log, and records that the scrub is complete.
    pub(crate) fn end_scrub(&self) -> Result<(), StoreError> {
        self.write(&operation, true, |opened| {
            let mut log = opened.log();
            opened.make_durable(&mut log)?;
            log.zero().map_err(Fault::Disk)?;
            drop(log);
            opened.change(|transaction| remains::end_scrub(transaction, self.file_bytes()))
        })?;
        self.scrub_pending().map(drop)
    }
}

#[cfg(test)]
mod tests;
