//! The limit for the size of the store on disk.
//!
//! The last eighth is a reserve for deletes and settings. When the rest is full, other writes can only take the space of the rows
//! that they replace, or that were removed before.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ::redb::ReadableDatabase;
use peat_mesh_core::panics;
use peat_mesh_core::store::{ChunkWrite, DocWrite, DocumentMeta, Origin, Store, StoreError};
use peat_mesh_core::wire::SpaceUse;

use super::super::file::disk_bytes;
use super::super::log;
use super::copy_space::TableSizes;
use super::{RedbStore, corrupt};

/// The reserve is this part of the limit.
const RESERVE_PARTS: u64 = 8;
/// Largest reserve, in bytes.
const RESERVE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// About the size of the keys and metadata of a document, in bytes.
const RECORD_BYTES: u64 = 180;
/// Within the reserve, an update of a document without history can add this many bytes, for example for longer numbers.
const SLACK_BYTES: u64 = 64;
/// The delete of a peer brings the edits before it. With more than this many bytes, it needs space in the first half of the reserve.
const DELETE_BYTES_MAX: i64 = 4096;
/// Rows take up to this many times their size, because pages are not full.
pub(super) const PAGES_FACTOR: u64 = 2;
/// A write can change a page in each of four tables. Until the next checkpoint, the file has the old page and its copy.
const COPIES_BYTES: u64 = 4 * 4096;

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

    /// Returns the part of the limit that all writes can use.
    pub(super) fn usable_bytes(&self) -> u64 {
        self.bytes_max - self.reserve_bytes()
    }

    pub(super) fn reserve_bytes(&self) -> u64 {
        RESERVE_BYTES_MAX.min(self.bytes_max / RESERVE_PARTS)
    }
}

/// The bytes that writes add to the store; negative if they free space.
#[derive(Debug, Default)]
struct Growth {
    /// What must fit before the reserve.
    bytes: i64,
    /// What must fit before the second half of the reserve.
    deletes_bytes: i64,
}

pub(super) fn size(write: &DocWrite) -> u64 {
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

    /// Returns the space that counts for the limit, and that limit.
    pub(crate) fn space_use(&self) -> SpaceUse {
        SpaceUse::new(self.used_bytes(), self.limit.as_ref().map(|limit| limit.bytes_max))
    }

    pub(super) fn used_bytes(&self) -> u64 {
        disk_bytes(&self.path) + log::FILE_BYTES as u64 + self.reserve.bytes_max()
    }

    /// Returns whether the space before the reserve is smaller than the reserve.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.limit
            .as_ref()
            .is_some_and(|limit| self.used_bytes() + 2 * limit.reserve_bytes() > limit.bytes_max)
    }

    /// Refuses writes for which the limit leaves no space, see [`Store::admit`].
    pub(super) fn check_limit(&self, writes: &[DocWrite], taken_bytes: i64) -> Result<i64, StoreError> {
        let Some(limit @ SizeLimit { bytes_max, .. }) = &self.limit else { return Ok(0) };
        let operation = || "measure its size".to_owned();
        let reserve_bytes = limit.reserve_bytes();
        let with_taken = |bytes: i64| u64::try_from(taken_bytes + bytes).unwrap_or(0);
        let fits = |used: u64, bytes: u64, spared: u64| used + PAGES_FACTOR * bytes + spared <= *bytes_max;
        let added = writes.iter().map(size).sum::<u64>().cast_signed();
        let (logged, logged_count) = self.with_log(&operation, |opened| {
            let log = opened.log();
            Ok((log.bytes(), log.writes_count()))
        })?;
        let used = self.used_bytes();
        let do_copies_fit = fits(used, 0, logged_count * COPIES_BYTES + reserve_bytes / 2);
        if do_copies_fit && fits(used, with_taken(added) + logged, reserve_bytes) {
            return Ok(added);
        }
        // Only a checkpoint shows how many pages the commits in the log need.
        let is_checkpoint_due = logged > 0
            && (!do_copies_fit
                || fits(used, with_taken(added), reserve_bytes)
                || PAGES_FACTOR * logged > reserve_bytes / 2);
        if is_checkpoint_due {
            match self.with_log(&operation, |opened| opened.make_durable(&mut opened.log())) {
                // Only their commit gets the reserve of a full disk.
                Err(error) if error.is_full() && writes.iter().all(DocWrite::is_essential) => {}
                done => done?,
            }
        }
        let bytes = self.used_bytes();
        let growth = self.growth(writes, bytes < *bytes_max)?;
        let all = growth.bytes + growth.deletes_bytes;
        let free_bytes =
            self.read(&operation, |opened| opened.database().map(|_| opened.tally.free_bytes()))?;
        let has_space = |needed: u64, spared: u64| needed <= free_bytes || fits(bytes, needed, spared);
        if (growth.bytes <= 0 || has_space(with_taken(growth.bytes), reserve_bytes))
            && (growth.deletes_bytes == 0 || has_space(with_taken(all), reserve_bytes / 2))
        {
            return Ok(all);
        }
        Err(StoreError::Limit { bytes, bytes_max: *bytes_max, reserve_bytes })
    }

    /// Logs that the limit refuses writes, once for each size of the file.
    pub(super) fn note_refusal(&self, error: &StoreError) {
        let (Some(SizeLimit { counted_bytes, .. }), &StoreError::Limit { bytes, reserve_bytes, .. }) =
            (&self.limit, error)
        else {
            return;
        };
        // While a backup or another long read runs, commits cannot use free pages. No removed row shows these pages.
        if bytes.abs_diff(counted_bytes.load(Ordering::Relaxed)) > reserve_bytes {
            counted_bytes.store(bytes, Ordering::Relaxed);
            tracing::warn!("Writes are refused: {error}");
            self.count_free_pages();
        }
    }

    /// Compares writes with the rows that they replace. An update without history that stays within [`SLACK_BYTES`] adds nothing.
    /// Beyond the limit, the slack is only for its stamps.
    fn growth(&self, writes: &[DocWrite], is_within_limit: bool) -> Result<Growth, StoreError> {
        let mut growth = Growth::default();
        for write in writes.iter().filter(|write| !write.doc.is_setting()) {
            let record = self.record(&write.doc)?;
            let replaced = record.as_ref().map_or(Ok(0), |record| self.replaced_bytes(write, record))?;
            let bytes = size(write).cast_signed() - replaced.cast_signed();
            // An expired row keeps its bytes until it ends.
            let is_delete = write.json.is_none() && !write.is_expired();
            let is_free = match record {
                Some(record) if is_delete && !record.deleted => {
                    write.origin == Origin::Local || bytes <= DELETE_BYTES_MAX
                }
                Some(_) if write.doc.is_row() && bytes <= SLACK_BYTES.cast_signed() => {
                    is_within_limit || !self.has_longer_json(write)?
                }
                _ => false,
            };
            if is_free || bytes <= 0 {
                growth.bytes += bytes.min(0);
            } else if is_delete {
                growth.deletes_bytes += bytes;
            } else {
                growth.bytes += bytes;
            }
        }
        Ok(growth)
    }

    fn has_longer_json(&self, write: &DocWrite) -> Result<bool, StoreError> {
        let stored_bytes = self.document(&write.doc)?.map_or(0, |stored| stored.json.len());
        Ok(write.json.as_ref().map_or(0, String::len) > stored_bytes)
    }

    /// Returns the size of the rows that a write replaces.
    pub(super) fn replaced_bytes(&self, write: &DocWrite, record: &DocumentMeta) -> Result<u64, StoreError> {
        if write.doc.is_row() {
            return Ok(RECORD_BYTES + record.snapshot_bytes);
        }
        let json_bytes = self.document(&write.doc)?.map_or(0, |stored| stored.json.len() as u64);
        let chunks_bytes = match write.chunk {
            ChunkWrite::Replace(_) => record.snapshot_bytes + record.increments_bytes,
            ChunkWrite::Append(_) => 0,
        };
        Ok(RECORD_BYTES + json_bytes + chunks_bytes)
    }

    /// Reads all pages in the background, and notes the free ones if they are more than commits need for their copies.
    fn count_free_pages(&self) {
        let Some(opened) = self.if_open() else { return };
        let Ok(Ok(transaction)) = opened.database().map(ReadableDatabase::begin_read) else { return };
        let (tally, bytes) = (Arc::clone(&opened.tally), disk_bytes(&self.path));
        let (health, path) = (Arc::clone(&self.health), self.path.clone());
        self.shrinking().in_background(move || match panics::caught(|| TableSizes::read(&transaction)) {
            Ok(Ok(TableSizes { pages_bytes: used_bytes, .. })) if used_bytes < bytes / 3 * 2 => {
                tally.set_free_bytes(tally.free_bytes().max((bytes - used_bytes) / PAGES_FACTOR));
            }
            Ok(Err(fault)) => {
                if let Some(reason) = fault.corruption() {
                    health.note_unusable(corrupt(&path, &reason).to_string());
                }
            }
            // The estimate stays.
            _ => {}
        });
    }
}
