//! Whether the dense copy of the database fits beside it.

use std::path::{Path, PathBuf};

use ::redb::{ReadTransaction, ReadableDatabase, ReadableTableMetadata};
use peat_mesh_core::store::StoreError;

use super::limit::PAGES_FACTOR;
use super::scrub::operation;
use super::{Fault, RedbStore, failed};
use crate::store::space::{DiskSpace, taken_bytes};

/// A copy leaves as much of the disk to commits as the database takes, but within these bounds; in bytes.
const SPARE_BYTES_MIN: u64 = 2 * 1024 * 1024;
const SPARE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// On a small disk, a copy leaves at most this part to commits.
const SPARE_PARTS: u64 = 8;
/// Smaller rows fill their pages well, in bytes.
const SMALL_ROW_BYTES_MAX: u64 = 1024;

/// The most space that a folder may take during a copy. Its file system does not report this limit.
#[derive(Debug)]
pub(super) struct FolderLimit {
    pub(super) folder: PathBuf,
    pub(super) bytes_max: u64,
}

/// The sizes of all tables together, in bytes.
#[derive(Debug, Default)]
pub(super) struct TableSizes {
    pub(super) rows_bytes: u64,
    pub(super) pages_bytes: u64,
    /// An estimate.
    pub(super) copy_bytes: u64,
}

impl TableSizes {
    /// Reads the whole database.
    pub(super) fn read(transaction: &ReadTransaction) -> Result<Self, Fault> {
        let mut sizes = Self::default();
        for table in transaction.list_tables()? {
            let table = transaction.open_untyped_table(table)?;
            let stats = table.stats()?;
            let rows_bytes = stats.stored_bytes() + stats.metadata_bytes();
            let pages_bytes = rows_bytes + stats.fragmented_bytes();
            let are_small = rows_bytes <= SMALL_ROW_BYTES_MAX * table.len()?;
            let dense_bytes = if are_small { rows_bytes + rows_bytes / 4 } else { PAGES_FACTOR * rows_bytes };
            sizes.rows_bytes += rows_bytes;
            sizes.pages_bytes += pages_bytes;
            sizes.copy_bytes += pages_bytes.min(dense_bytes);
        }
        Ok(sizes)
    }
}

impl RedbStore {
    /// Begins no copy with which `folder`, which contains the store, would take more than `bytes_max`. `None` sets no limit.
    #[must_use]
    pub(crate) fn with_copy_limit(mut self, folder: &Path, bytes_max: Option<u64>) -> Self {
        self.copy_limit = bytes_max.map(|bytes_max| FolderLimit { folder: folder.to_owned(), bytes_max });
        self
    }

    /// Returns the free space of the disk that commits do not need.
    pub(super) fn disk_room_bytes(&self) -> u64 {
        let disk = DiskSpace::of(&self.path);
        let spare_bytes = taken_bytes(&self.path).clamp(SPARE_BYTES_MIN, SPARE_BYTES_MAX);
        disk.free_bytes.saturating_sub(spare_bytes.min(disk.bytes / SPARE_PARTS))
    }

    /// Returns what the limit of the folder leaves for a copy. With a limit, this lists all files.
    pub(super) fn folder_room_bytes(&self) -> u64 {
        self.copy_limit
            .as_ref()
            .map_or(u64::MAX, |limit| limit.bytes_max.saturating_sub(taken_bytes(&limit.folder)))
    }

    /// Fails if commits need the rest of the disk.
    pub(crate) fn check_space(&self) -> Result<(), StoreError> {
        if self.disk_room_bytes() == 0 {
            return Err(failed(&operation, true, "there is no space for a copy of the documents".to_owned()));
        }
        Ok(())
    }

    /// Fails unless a copy of this size fits on the disk, and into `folder_room_bytes`.
    pub(super) fn check_copy(&self, copy_bytes: u64, folder_room_bytes: u64) -> Result<(), StoreError> {
        let (room_bytes, of) =
            (self.disk_room_bytes(), "the disk").min((folder_room_bytes, "PEAT_COMPACTION_MAX_BYTES"));
        if copy_bytes < room_bytes {
            return Ok(());
        }
        let reason = format!(
            "a copy of the documents needs about {copy_bytes} bytes, and {of} leaves {room_bytes} for it; \
             make more room, and try again"
        );
        Err(failed(&operation, true, reason))
    }

    /// Fails if the copy cannot fit, even after the database has given its free pages back. Can read the whole database.
    pub(crate) fn make_room_for_copy(&self) -> Result<(), StoreError> {
        let file_bytes = self.file_bytes();
        let room_bytes = self.disk_room_bytes().min(self.folder_room_bytes());
        if file_bytes < room_bytes {
            return Ok(());
        }
        let TableSizes { pages_bytes, copy_bytes, .. } =
            self.with(&operation, |database| TableSizes::read(&database.begin_read()?))?;
        let unused_bytes = taken_bytes(&self.path).saturating_sub(pages_bytes);
        // Reads wait meanwhile, so this must be worth it.
        if (room_bytes..room_bytes + unused_bytes).contains(&copy_bytes) {
            self.refill_from_free_pages();
        }
        self.check_copy(copy_bytes, self.folder_room_bytes())
    }
}
