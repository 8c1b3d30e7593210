//! The limit for the size of the store on disk.
//!
//! The last eighth is a reserve for deletes and settings. When the rest is full, other commits can only take the space of the rows
//! that they replace, or that were removed before.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ::redb::{ReadTransaction, ReadableDatabase, ReadableTableMetadata};
use peat_mesh_core::panics;
use peat_mesh_core::store::{ChunkWrite, DocWrite, Store, StoreError};

use super::super::fault::Fault;
use super::super::file::disk_bytes;
use super::super::log;
use super::RedbStore;

/// The reserve is this part of the limit.
const RESERVE_PARTS: u64 = 8;
/// Largest reserve, in bytes.
const RESERVE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// About the size of the keys and metadata of a document, in bytes.
const RECORD_BYTES: u64 = 180;
/// Within the reserve, an update of a document without history can add this many bytes, for example for longer numbers.
const SLACK_BYTES: u64 = 64;
/// Rows take up to this many times their size, because pages are not full.
const PAGES_FACTOR: u64 = 2;

/// The limit of a store.
#[derive(Debug)]
pub(super) struct SizeLimit {
    bytes_max: u64,
    /// The size of the file when its pages were last counted.
    counted_bytes: AtomicU64,
}

impl SizeLimit {
    /// Must be called when the file is replaced.
    pub(super) fn forget_count(&self) {
        self.counted_bytes.store(0, Ordering::Relaxed);
    }

    fn reserve_bytes(&self) -> u64 {
        RESERVE_BYTES_MAX.min(self.bytes_max / RESERVE_PARTS)
    }
}

fn size(write: &DocWrite) -> u64 {
    // A document without history has its JSON in its chunk.
    let json = write.json.as_ref().filter(|_| !write.doc.is_row());
    RECORD_BYTES + (write.chunk.bytes().len() + json.map_or(0, String::len)) as u64
}

impl RedbStore {
    /// Limits the space that the files of the store take on disk. `None` sets no limit.
    #[must_use]
    pub fn with_bytes_max(mut self, bytes_max: Option<u64>) -> Self {
        if let Some(bytes_max) = bytes_max {
            self.reserve.limit(bytes_max);
            self.limit = Some(SizeLimit { bytes_max, counted_bytes: AtomicU64::new(0) });
        }
        self
    }

    fn used_bytes(&self) -> u64 {
        disk_bytes(&self.path) + log::FILE_BYTES as u64 + self.reserve.bytes_max()
    }

    /// Returns whether the space before the reserve is smaller than the reserve.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.limit
            .as_ref()
            .is_some_and(|limit| self.used_bytes() + 2 * limit.reserve_bytes() > limit.bytes_max)
    }

    /// Refuses a commit for which the limit leaves no space.
    pub(super) fn check_limit(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        let Some(limit @ SizeLimit { bytes_max, counted_bytes }) = &self.limit else { return Ok(()) };
        let operation = || "measure its size".to_owned();
        let reserve_bytes = limit.reserve_bytes();
        let fits = |bytes: u64| self.used_bytes() + PAGES_FACTOR * bytes + reserve_bytes <= *bytes_max;
        let added: u64 = writes.iter().map(size).sum();
        let logged = self.with_log(&operation, |opened| Ok(opened.log().bytes()))?;
        if fits(added + logged) {
            return Ok(());
        }
        let free_bytes = self.with_log(&operation, |opened| {
            // Only a checkpoint shows how many pages the commits in the log need.
            if logged > 0 && (fits(added) || PAGES_FACTOR * logged > reserve_bytes / 2) {
                opened.make_durable(&mut opened.log())?;
            }
            opened.database()?;
            Ok(opened.tally.free_bytes())
        })?;
        let bytes = self.used_bytes();
        let slack_bytes = if bytes < *bytes_max { SLACK_BYTES } else { 0 };
        if fits(added) || added <= free_bytes + self.replaced_bytes(writes, slack_bytes)? {
            return Ok(());
        }
        let error = StoreError::Limit { bytes, bytes_max: *bytes_max, reserve_bytes };
        // While a backup or another long read runs, commits cannot use free pages. No removed row shows these pages.
        if bytes.abs_diff(counted_bytes.load(Ordering::Relaxed)) > reserve_bytes {
            counted_bytes.store(bytes, Ordering::Relaxed);
            tracing::warn!("Writes are refused: {error}");
            self.count_free_pages();
        }
        Err(error)
    }

    /// Returns the size of the rows that these writes replace.
    fn replaced_bytes(&self, writes: &[DocWrite], slack_bytes: u64) -> Result<u64, StoreError> {
        let mut bytes = 0;
        for write in writes {
            let Some(record) = self.record(&write.doc)? else { continue };
            if write.doc.is_row() {
                bytes += RECORD_BYTES + record.snapshot_bytes + slack_bytes;
                continue;
            }
            bytes += RECORD_BYTES + self.document(&write.doc)?.map_or(0, |stored| stored.json.len() as u64);
            if matches!(write.chunk, ChunkWrite::Replace(_)) {
                bytes += record.snapshot_bytes + record.increments_bytes;
            }
        }
        Ok(bytes)
    }

    /// Reads all pages in the background, and notes the free ones if they are more than commits need for their copies.
    fn count_free_pages(&self) {
        let Some(opened) = self.if_open() else { return };
        let Ok(Ok(transaction)) = opened.database().map(ReadableDatabase::begin_read) else { return };
        let (tally, bytes) = (Arc::clone(&opened.tally), disk_bytes(&self.path));
        self.shrinking().in_background(move || {
            // After a failure, the estimate stays.
            if let Ok(Ok(used_bytes)) = panics::caught(|| pages_bytes(&transaction))
                && used_bytes < bytes / 3 * 2
            {
                tally.set_free_bytes(tally.free_bytes().max((bytes - used_bytes) / PAGES_FACTOR));
            }
        });
    }
}

/// Returns the size of the pages of all tables.
fn pages_bytes(transaction: &ReadTransaction) -> Result<u64, Fault> {
    let mut bytes = 0;
    for table in transaction.list_tables()? {
        let stats = transaction.open_untyped_table(table)?.stats()?;
        bytes += stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes();
    }
    Ok(bytes)
}
