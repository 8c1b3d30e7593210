//! Commits on a full disk: how much of the reserve each gets, and when the database gives its free pages back to the file system.
//!
//! redb doubles the length of its file long before it writes there, and does not know which of its free pages have blocks on the disk.
//! So a commit can fail although deletes have freed most of the file. After the database has given these blocks back, it can write
//! any page.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use peat_mesh_core::document::{MarkerKind, Marks};
use peat_mesh_core::store::{ChunkWrite, DocWrite, Store, StoreError};

use super::limit::{self, PAGES_FACTOR};
use super::{Current, Fault, Opened, RedbStore, failed};
use crate::store::refusals::{CommitNeed, FULL_BYTES, RefusedCommits};
use crate::store::reserve::CommitPurpose;
use crate::store::space::DiskSpace;

/// Space for the pages that each commit changes, in bytes.
const COMMIT_BYTES: u64 = 64 * 1024;
/// Space for copies of the pages that one write changes if its document lies far from the others, in bytes.
const WRITE_BYTES: u64 = 32 * 1024;
/// An increment can split a page, however small it is; in bytes.
const INCREMENT_BYTES: i64 = 4096;
/// On a full disk, commits have up to this many documents.
const DOCUMENTS_COUNT_ON_FULL_DISK: usize = 8;
/// With less free space, the database gives its free pages back after each check, in bytes.
const SHORT_BYTES: u64 = 16 * 1024 * 1024;
/// Longest wait until no read uses the database. New reads wait meanwhile.
const IDLE_WITHIN: Duration = Duration::from_millis(500);
const IDLE_LOOK_EVERY: Duration = Duration::from_millis(2);

/// What the store knows about its full disk.
#[derive(Debug, Default)]
pub(super) struct FullDisk {
    refused: Mutex<RefusedCommits>,
    /// The size of the removed rows when the database has last tried to give its free pages back.
    seen_free_bytes: AtomicU64,
    /// Whether the next check gives them back also on a disk with space.
    wants_pages: AtomicBool,
}

/// Returns about the most space that the database needs for writes.
fn needed_bytes(writes: &[DocWrite]) -> u64 {
    COMMIT_BYTES + writes.iter().map(|write| WRITE_BYTES + PAGES_FACTOR * limit::size(write)).sum::<u64>()
}

/// Returns whether the log may take a commit. Each later commit brings the log into the database. If that did not fit, none of them would.
fn may_log(opened: &Opened, need: CommitNeed, spare_bytes: u64) -> bool {
    let log = opened.log();
    log.writes_count() * WRITE_BYTES + PAGES_FACTOR * log.bytes() + need.bytes <= spare_bytes
}

impl RedbStore {
    fn refused(&self) -> MutexGuard<'_, RefusedCommits> {
        self.full_disk.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns why a commit has failed, if the disk is still full.
    pub(super) fn why_full(&self) -> Option<String> {
        let reason = self.refused().reason()?;
        (self.reserve.disk().free_bytes < FULL_BYTES).then_some(reason)
    }

    pub(super) fn is_short_of_space(&self) -> bool {
        self.reserve.disk().free_bytes < SHORT_BYTES
    }

    /// Returns how many documents certainly fit into one commit, if they are small.
    pub(super) fn fitting_count(&self) -> usize {
        let count = self.reserve.usable_bytes(CommitPurpose::Delete, self.reserve.disk()) / (2 * WRITE_BYTES);
        usize::try_from(count).unwrap_or(usize::MAX).max(DOCUMENTS_COUNT_ON_FULL_DISK)
    }

    fn need(&self, writes: &[DocWrite]) -> Result<CommitNeed, StoreError> {
        let bytes = needed_bytes(writes);
        if !writes.iter().all(DocWrite::is_essential) {
            return Ok(CommitNeed { purpose: CommitPurpose::Content, bytes });
        }
        // The other purposes cost reads, and differ only when space is short.
        if self.reserve.disk().free_bytes >= bytes + SHORT_BYTES {
            return Ok(CommitNeed { purpose: CommitPurpose::Relief, bytes });
        }
        let (mut added_bytes, mut are_erasures) = (0, true);
        for write in writes.iter().filter(|write| !write.doc.is_setting()) {
            if matches!(write.chunk, ChunkWrite::Append(_)) && !write.doc.is_row() {
                (added_bytes, are_erasures) = (added_bytes + INCREMENT_BYTES, false);
                continue;
            }
            let replaced =
                self.record(&write.doc)?.map_or(Ok(0), |record| self.replaced_bytes(write, &record))?;
            added_bytes += limit::size(write).cast_signed() - replaced.cast_signed();
            are_erasures &= Marks::of(write.chunk.bytes()).strongest().is_some_and(MarkerKind::is_hard);
        }
        let purpose = match (added_bytes, are_erasures) {
            (..=0, _) => CommitPurpose::Relief,
            (_, true) => CommitPurpose::SmallErasure,
            (_, false) => CommitPurpose::Delete,
        };
        Ok(CommitNeed { purpose, bytes })
    }

    /// Refuses writes that would be refused in a commit of their own, so that the other writes of their commit can pass.
    pub(super) fn check_disk(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        if self.refused().reason().is_none() {
            return Ok(());
        }
        self.check_need(&|| "commit a document".to_owned(), self.need(writes)?)
    }

    fn check_need(&self, operation: &dyn Fn() -> String, need: CommitNeed) -> Result<(), StoreError> {
        if self.refused().reason().is_none() {
            return Ok(());
        }
        let refusal = || {
            let usable_bytes = self.reserve.usable_bytes(need.purpose, self.reserve.disk());
            self.refused().refuses(need, usable_bytes, Instant::now())
        };
        if refusal().is_some() {
            self.give_back_removed_rows();
        }
        refusal().map_or(Ok(()), |reason| Err(failed(operation, true, reason)))
    }

    /// Commits documents. `is_essential`: the commit gets the whole reserve, whatever it writes.
    pub(super) fn commit_writes(&self, writes: &[DocWrite], is_essential: bool) -> Result<(), StoreError> {
        let need = match is_essential {
            true => CommitNeed { purpose: CommitPurpose::Relief, bytes: needed_bytes(writes) },
            false => self.need(writes)?,
        };
        self.write_for(&|| format!("commit {} documents", writes.len()), need, &|opened, spare_bytes| {
            opened.commit(writes, may_log(opened, need, spare_bytes))
        })
        .inspect(|()| self.index_growth.add(writes.iter().map(|write| (&write.doc, &write.index))))
    }

    /// Calls `work`, which changes this many rows, and gets whether the log may take that.
    pub(super) fn write_logged(
        &self,
        operation: &dyn Fn() -> String,
        (purpose, rows_count): (CommitPurpose, usize),
        work: impl Fn(&Opened, bool) -> Result<(), Fault>,
    ) -> Result<(), StoreError> {
        let logged = CommitNeed { purpose, bytes: COMMIT_BYTES + rows_count as u64 * WRITE_BYTES };
        self.write_for(operation, CommitNeed { purpose, bytes: COMMIT_BYTES }, &|opened, spare_bytes| {
            work(opened, may_log(opened, logged, spare_bytes))
        })
    }

    /// Calls `work`, which makes a small commit. If `is_essential`, the commit gets the reserve of a full disk.
    pub(super) fn write(
        &self,
        operation: &dyn Fn() -> String,
        is_essential: bool,
        work: impl Fn(&Opened) -> Result<(), Fault>,
    ) -> Result<(), StoreError> {
        let purpose = if is_essential { CommitPurpose::Relief } else { CommitPurpose::Content };
        self.write_for(operation, CommitNeed { purpose, bytes: COMMIT_BYTES }, &|opened, _| work(opened))
    }

    /// Calls `work`, which commits, with the free space beside the reserve. Calls it once more if it fails and there is more space then.
    fn write_for(
        &self,
        operation: &dyn Fn() -> String,
        need: CommitNeed,
        work: &dyn Fn(&Opened, u64) -> Result<(), Fault>,
    ) -> Result<(), StoreError> {
        self.guard.known()?;
        self.sync_name()?;
        self.check_need(operation, need)?;
        let purpose = need.purpose;
        let usable_bytes = |disk| self.reserve.usable_bytes(purpose, disk);
        let mut turn = self.reserve.turn();
        let mut is_repeated = false;
        loop {
            let disk = self.reserve.disk();
            let before_bytes = usable_bytes(disk);
            let spare_bytes = self.reserve.usable_bytes(CommitPurpose::Content, disk);
            let committed = match turn.keep(purpose, disk) {
                Ok(()) => {
                    if disk.free_bytes < need.bytes + FULL_BYTES {
                        turn.lend(purpose, disk);
                    }
                    self.with_log(operation, |opened| work(opened, spare_bytes))
                }
                Err(cause) => Err(failed(operation, true, cause.to_string())),
            };
            let Err(StoreError::Full { reason, .. }) = &committed else {
                // Each sync has checked the folder.
                self.guard.known()?;
                return committed.inspect(|()| self.refused().note_success(need, Instant::now()));
            };
            let is_full = self.reserve.disk().free_bytes < FULL_BYTES;
            let mut has_more_space = turn.lend(purpose, disk);
            if is_full {
                // Also frees what the failed commit has written.
                self.give_back_free_pages();
                turn.refill(disk);
                // With a smaller gain, the next commit would fail again. Only one that frees space is worth that.
                let gain_bytes_min =
                    if purpose == CommitPurpose::Relief { 1 } else { need.bytes.min(FULL_BYTES) };
                has_more_space |=
                    usable_bytes(self.reserve.disk()).saturating_sub(before_bytes) >= gain_bytes_min;
            }
            if has_more_space && !std::mem::replace(&mut is_repeated, true) {
                continue;
            }
            if is_full {
                let left_bytes = usable_bytes(self.reserve.disk());
                self.refused().note_failure(need, left_bytes, reason.clone(), Instant::now());
            }
            return committed;
        }
    }

    /// Returns whether the disk takes content again, see [`Store::recover`].
    pub(super) fn write_again(&self) -> Result<(), StoreError> {
        let operation = || "write again".to_owned();
        if self.why_full().is_some() {
            self.give_back_removed_rows();
        }
        if let Some(reason) = self.why_full() {
            return Err(failed(&operation, true, reason));
        }
        self.write(&operation, false, |opened| opened.make_durable(&mut opened.log()))
    }

    /// Gives the free pages back if enough rows were removed since the last time to end a refusal.
    fn give_back_removed_rows(&self) {
        let free_bytes = self.if_open().map_or(0, |opened| opened.tally.free_bytes());
        // New rows lower the number.
        let seen_bytes = self.full_disk.seen_free_bytes.fetch_min(free_bytes, Ordering::Relaxed);
        if free_bytes >= seen_bytes + FULL_BYTES && self.refused().may_check(Instant::now()) {
            self.refill_from_free_pages();
        }
    }

    /// Gives the free pages back, first to the reserve.
    pub(super) fn refill_from_free_pages(&self) {
        let mut turn = self.reserve.turn();
        self.give_back_free_pages();
        turn.refill(self.reserve.disk());
    }

    /// Opens the database again, because only its check shows which pages are free. Does nothing during a long read, such as a backup.
    pub(super) fn give_back_free_pages(&self) {
        if self.guard.check().is_err() {
            return;
        }
        let begun = Instant::now();
        let mut current = self.current();
        let is_used =
            |current: &Current| matches!(current, Current::Open(opened) if Arc::strong_count(opened) > 1);
        while is_used(&current) && begun.elapsed() < IDLE_WITHIN {
            std::thread::sleep(IDLE_LOOK_EVERY);
        }
        if !is_used(&current) {
            self.full_disk.wants_pages.store(true, Ordering::Relaxed);
            if matches!(*current, Current::Open(_)) {
                *current = Current::Dropped(Weak::new());
            }
        }
        drop(current);
        // The health has a failure, and the next call reports it.
        if let Ok(opened) = self.opened(&|| "open its file again".to_owned()) {
            self.full_disk.seen_free_bytes.store(opened.tally.free_bytes(), Ordering::Relaxed);
        }
        self.refused().note_check(begun, Instant::now());
    }
}

impl FullDisk {
    /// Must be called before anything else uses a database that was just opened.
    pub(super) fn note_opened(&self, opened: &Opened, path: &Path) {
        let is_wanted = self.wants_pages.swap(false, Ordering::Relaxed);
        if (is_wanted || DiskSpace::of(path).free_bytes < SHORT_BYTES)
            && let Err(cause) = opened.give_back_free_pages(path)
        {
            tracing::debug!(%cause, "cannot give the free pages of the store back to the file system");
        }
    }
}
