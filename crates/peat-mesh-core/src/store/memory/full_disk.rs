//! A disk in memory that fills up, by the rules of a real one.

use super::{MemoryContent, MemoryStore};
use crate::store::{DocWrite, StoreError};

/// Most documents in one commit on a full disk. Each needs space for copies of its pages.
const DOCUMENTS_COUNT_MAX: usize = 2;

/// The space for the histories of all documents, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskRoom {
    content_bytes: u64,
    /// Further space, which only deletes can use.
    reserve_bytes: u64,
}

impl MemoryStore {
    /// Leaves no more space than the histories take now. The disk then takes only settings, small commits that make it no fuller, and
    /// small commits of deletes that fit into the reserve.
    pub fn fill_disk(&self, reserve_bytes: u64) {
        let mut disk = self.disk();
        disk.room = Some(DiskRoom { content_bytes: disk.used_bytes(), reserve_bytes });
    }

    /// Undoes [`MemoryStore::fill_disk`].
    pub fn free_disk(&self) {
        self.disk().room = None;
    }
}

impl MemoryContent {
    fn used_bytes(&self) -> u64 {
        self.documents.values().map(|entry| entry.record.snapshot_bytes + entry.record.increments_bytes).sum()
    }

    /// Returns why the disk takes no content; `None` if it has space.
    pub(super) fn why_full(&self) -> Option<StoreError> {
        self.room.filter(|room| self.used_bytes() >= room.content_bytes).map(|_| full("write"))
    }

    pub(super) fn fitting_count(&self) -> usize {
        if self.why_full().is_some() { DOCUMENTS_COUNT_MAX } else { usize::MAX }
    }

    pub(super) fn check_room(&self, writes: &[DocWrite], is_essential: bool) -> Result<(), StoreError> {
        let Some(room) = self.room.filter(|_| !writes.iter().all(|write| write.doc.is_setting())) else {
            return Ok(());
        };
        let mut after = self.clone();
        writes.iter().for_each(|write| after.apply(write));
        let bytes_max = match is_essential && writes.len() <= self.fitting_count() {
            true => (room.content_bytes + room.reserve_bytes).max(self.used_bytes()),
            false if self.why_full().is_some() => 0,
            false => room.content_bytes,
        };
        if after.used_bytes() <= bytes_max {
            Ok(())
        } else {
            Err(full(&format!("commit {} documents", writes.len())))
        }
    }
}

fn full(operation: &str) -> StoreError {
    StoreError::Full { operation: operation.to_owned(), reason: "no space left".to_owned() }
}
