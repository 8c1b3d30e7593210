//! Limits the disk space of blobs: a reserve that stays free for documents, and an optional maximum for all blobs.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::blobs::api::{BlobCounts, BlobError, BlobHash};

/// Disk space that blobs leave free, in bytes.
const RESERVE_BYTES: u64 = 32 * 1024 * 1024;
/// Free disk space is checked again after this many bytes of a transfer.
pub(super) const LOOK_EVERY_BYTES: u64 = 1024 * 1024;

pub(super) fn full() -> BlobError {
    BlobError::Full { reserve_bytes: RESERVE_BYTES }
}

pub(super) fn io_failed(error: &io::Error) -> BlobError {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        full()
    } else {
        BlobError::Store(error.to_string())
    }
}

/// The limits for the blob folder, and the space that blobs take there.
#[derive(Debug)]
pub(super) struct Quota {
    folder: PathBuf,
    bytes_max: Option<u64>,
    taken: Mutex<UsedSpace>,
}

#[derive(Debug, Default)]
struct UsedSpace {
    blobs: HashMap<BlobHash, u64>,
    /// Size of all blobs.
    bytes: u64,
    /// Reserved for running transfers.
    reserved: u64,
}

impl UsedSpace {
    fn keep(&mut self, hash: BlobHash, bytes: u64) {
        let before = self.blobs.insert(hash, bytes).unwrap_or_default();
        self.bytes = self.bytes - before + bytes;
    }
}

impl Quota {
    /// Creates the quota of a folder. `bytes_max` limits all blobs together; `None` means no limit.
    pub(super) fn new(folder: PathBuf, bytes_max: Option<u64>) -> Self {
        Self { folder, bytes_max, taken: Mutex::default() }
    }

    fn taken(&self) -> MutexGuard<'_, UsedSpace> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that this many bytes fit on the disk and the reserve stays free.
    pub(super) fn check(&self, bytes: u64) -> Result<(), BlobError> {
        // If the file system does not report its free space, writes fail once it is full.
        let free = rustix::fs::statvfs(&self.folder).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        match free {
            Ok(free) if free < bytes.saturating_add(RESERVE_BYTES) => Err(full()),
            _ => Ok(()),
        }
    }

    /// Reserves space for a transfer, until the reservation is dropped.
    pub(super) fn reserve(self: &Arc<Self>, bytes: u64) -> Result<Reservation, BlobError> {
        let mut reservation = Reservation { space: Arc::clone(self), bytes: 0 };
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// Sets the size of a blob on this node.
    pub(super) fn keep(&self, hash: BlobHash, bytes: u64) {
        self.taken().keep(hash, bytes);
    }

    /// Returns the number of blobs and their size. All other counters are 0.
    pub(super) fn counts(&self) -> BlobCounts {
        let taken = self.taken();
        let blobs = taken.blobs.len() as u64;
        BlobCounts { blobs, bytes: taken.bytes, bytes_max: self.bytes_max, ..BlobCounts::default() }
    }

    /// Removes a deleted blob from the count.
    pub(super) fn gone(&self, hash: BlobHash) {
        let mut taken = self.taken();
        let before = taken.blobs.remove(&hash).unwrap_or_default();
        taken.bytes -= before;
    }
}

/// Disk space that is reserved for a transfer.
#[derive(Debug)]
pub(super) struct Reservation {
    space: Arc<Quota>,
    bytes: u64,
}

impl Reservation {
    /// Reserves more space.
    pub(super) fn grow(&mut self, bytes: u64) -> Result<(), BlobError> {
        self.space.check(bytes)?;
        let mut taken = self.space.taken();
        if let Some(max_bytes) = self.space.bytes_max
            && taken.bytes.saturating_add(taken.reserved).saturating_add(bytes) > max_bytes
        {
            return Err(BlobError::Quota { max_bytes });
        }
        taken.reserved = taken.reserved.saturating_add(bytes);
        self.bytes = self.bytes.saturating_add(bytes);
        Ok(())
    }

    /// Replaces the reservation by the size of the stored blob in one step, so that its bytes always count exactly once.
    pub(super) fn keep(mut self, hash: BlobHash, bytes: u64) {
        let mut taken = self.space.taken();
        taken.keep(hash, bytes);
        taken.reserved = taken.reserved.saturating_sub(self.bytes);
        drop(taken);
        self.bytes = 0;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut taken = self.space.taken();
        taken.reserved = taken.reserved.saturating_sub(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_and_reservations_stay_within_the_quota() {
        let space = Arc::new(Quota::new(std::env::temp_dir(), Some(1_000)));
        let [a, b] = [1, 2].map(|byte| BlobHash([byte; 32]));
        space.keep(a, 300);
        space.keep(a, 400);
        let mut coming = space.reserve(500).unwrap();
        assert!(matches!(coming.grow(101), Err(BlobError::Quota { max_bytes: 1_000 })));
        coming.grow(100).unwrap();
        assert!(space.reserve(1).is_err());
        space.keep(b, 600);
        drop(coming);
        assert!(space.reserve(1).is_err());
        space.gone(a);
        space.gone(a);
        assert!(space.reserve(400).is_ok());
        assert!(space.reserve(u64::MAX).is_err());
    }

    #[test]
    fn a_stored_blob_replaces_its_reservation() {
        let space = Arc::new(Quota::new(std::env::temp_dir(), Some(1_000)));
        let reservation = space.reserve(600).unwrap();
        let other = space.reserve(300).unwrap();
        reservation.keep(BlobHash([1; 32]), 500);
        assert!(space.reserve(201).is_err());
        drop(space.reserve(200).unwrap());
        drop(other);
        assert!(space.reserve(500).is_ok());
        assert_eq!(space.counts().bytes, 500);
    }
}
