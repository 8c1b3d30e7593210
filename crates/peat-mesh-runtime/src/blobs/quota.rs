//! Counts the blobs on this node, and limits their disk space: a reserve that stays free for documents, and an optional maximum
//! for all blobs.

mod earlier;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use self::earlier::EarlierBlobs;
use crate::blobs::api::{BlobCounts, BlobError, BlobHash};
use crate::capacity::{EVICTION_BYTES_PERCENT, EVICTION_MARGIN_PERCENT};

/// Disk space that blobs leave free, in bytes.
pub(super) const RESERVE_BYTES: u64 = 32 * 1024 * 1024;
/// The blobs that nobody has asked for leave this part of the disk and of the maximum free, for documents and uploads.
const SPARE_PARTS: u64 = 10;
/// On a large disk, they leave only this much, in bytes.
const SPARE_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// Free disk space is checked again after this many bytes of a transfer.
pub(super) const LOOK_EVERY_BYTES: u64 = 1024 * 1024;
/// Most changes that wait for [`Quota::take_changes`].
const CHANGES_COUNT_MAX: usize = 4_096;
/// Size of a block on common file systems, in bytes.
const BLOCK_BYTES: u64 = 4096;

/// Returns the space that a blob of this size takes. Each blob is a file, and so has whole blocks.
pub(super) fn in_blocks(size: u64) -> u64 {
    size.checked_next_multiple_of(BLOCK_BYTES).unwrap_or(u64::MAX)
}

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

/// The space that a transfer asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpaceNeed {
    /// Bytes that must be free on the disk, beside the reserve.
    pub(super) on_disk: u64,
    /// Bytes that must fit into the maximum for all blobs; `None` if they are reserved already.
    pub(super) to_reserve: Option<u64>,
}

impl SpaceNeed {
    /// Returns what [`Quota::reserve`] needs.
    pub(super) fn of(bytes: u64) -> Self {
        Self { on_disk: in_blocks(bytes), to_reserve: Some(bytes) }
    }

    /// Returns what is left of this need once `bytes` are freed elsewhere.
    pub(super) fn less(self, bytes: u64) -> Self {
        let less = |needed: u64| needed.saturating_sub(bytes);
        Self { on_disk: less(self.on_disk), to_reserve: self.to_reserve.map(less) }
    }
}

/// The limits for the blob folder, and the space that blobs take there.
#[derive(Debug)]
pub(super) struct Quota {
    folder: PathBuf,
    bytes_max: Option<u64>,
    taken: Mutex<UsedSpace>,
    earlier: Mutex<EarlierBlobs>,
    copying: Mutex<()>,
    /// Whether the kubelet evicts this node long before the disk is full.
    pub(super) is_ephemeral: AtomicBool,
    /// Notified when a blob has become complete, or a complete one was deleted.
    pub(super) changed: Notify,
}

/// A complete blob on this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct WholeBlob {
    pub(super) hash: BlobHash,
    pub(super) size: u64,
    /// Whether a document has dropped its reference since the blob was stored, or since the start.
    pub(super) is_released: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeptAs {
    Part,
    Whole,
    Released,
}

#[derive(Debug, Default)]
struct UsedSpace {
    blobs: HashMap<BlobHash, (u64, KeptAs)>,
    changes: BTreeSet<BlobHash>,
    /// Whether some changes did not fit.
    are_changes_truncated: bool,
    /// For the receipts of a leaf. [`Quota::changed`] wakes another task.
    whole_changed: Arc<Notify>,
    /// Size of all blobs.
    content_bytes: u64,
    /// The same in whole blocks.
    bytes: u64,
    /// Reserved for running transfers, in whole blocks.
    reserved: u64,
    /// The share of `reserved` that unfinished uploads have.
    upload_bytes: u64,
}

impl UsedSpace {
    /// Sets a blob, or removes it with `None`.
    fn set(&mut self, hash: BlobHash, kept: Option<(u64, KeptAs)>) {
        let before = match kept {
            Some(kept) => self.blobs.insert(hash, kept),
            None => self.blobs.remove(&hash),
        };
        let [(old_bytes, old), (new_bytes, new)] =
            [before, kept].map(|kept| kept.unwrap_or((0, KeptAs::Part)));
        self.content_bytes = self.content_bytes - old_bytes + new_bytes;
        self.bytes = self.bytes - in_blocks(old_bytes) + in_blocks(new_bytes);
        if (old == KeptAs::Part) != (new == KeptAs::Part) {
            self.whole_changed.notify_one();
            match self.changes.len() < CHANGES_COUNT_MAX {
                true => _ = self.changes.insert(hash),
                false => self.are_changes_truncated = true,
            }
        }
    }

    fn whole_size(&self, hash: BlobHash) -> Option<u64> {
        self.blobs.get(&hash).filter(|(_, kept)| *kept != KeptAs::Part).map(|(bytes, _)| *bytes)
    }
}

impl Quota {
    /// Creates the quota of a folder. `bytes_max` limits all blobs together; `None` means no limit.
    pub(super) fn new(folder: PathBuf, bytes_max: Option<u64>) -> Self {
        Self {
            folder,
            bytes_max,
            taken: Mutex::default(),
            earlier: Mutex::default(),
            copying: Mutex::default(),
            is_ephemeral: false.into(),
            changed: Notify::new(),
        }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    fn taken(&self) -> MutexGuard<'_, UsedSpace> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn earlier(&self) -> MutexGuard<'_, EarlierBlobs> {
        self.earlier.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how much of the disk the copies that nobody has asked for, and the blobs of earlier versions, leave free.
    pub(super) fn spare_need(&self) -> SpaceNeed {
        let disk_bytes =
            rustix::fs::statvfs(&self.folder).map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
        let on_disk = match self.is_ephemeral.load(Ordering::Relaxed) {
            true => disk_bytes / 100 * (EVICTION_BYTES_PERCENT + EVICTION_MARGIN_PERCENT),
            false => (disk_bytes / SPARE_PARTS).min(SPARE_BYTES_MAX),
        };
        SpaceNeed { on_disk, to_reserve: None }
    }

    /// Returns the lock that a copy holds from [`Quota::room_for_copies`] until it has reserved its space, so that no two count on the same.
    pub(super) fn copying(&self) -> MutexGuard<'_, ()> {
        self.copying.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the size of the largest blob that this node copies although nobody has asked for it, in bytes.
    pub(super) fn room_for_copies(&self) -> u64 {
        let earlier_bytes = self.earlier().bytes();
        let on_disk = self
            .free_bytes()
            .saturating_add(earlier_bytes)
            .saturating_sub(RESERVE_BYTES + self.spare_need().on_disk);
        let taken = self.taken();
        let allowed = self
            .bytes_max
            .map(|max| (max - max / SPARE_PARTS).saturating_add(earlier_bytes).saturating_sub(taken.bytes));
        on_disk.min(allowed.unwrap_or(u64::MAX)).saturating_sub(taken.reserved)
    }

    /// Checks that this many bytes fit on the disk and the reserve stays free.
    pub(super) fn check(&self, bytes: u64) -> Result<(), BlobError> {
        if self.free_bytes() < bytes.saturating_add(RESERVE_BYTES) { Err(full()) } else { Ok(()) }
    }

    fn free_bytes(&self) -> u64 {
        // If the file system does not report its free space, writes fail once it is full.
        rustix::fs::statvfs(&self.folder).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Returns how many bytes must be deleted before a need can be met.
    pub(super) fn lacking_bytes(&self, need: SpaceNeed) -> u64 {
        let on_disk = need.on_disk.saturating_add(RESERVE_BYTES).saturating_sub(self.free_bytes());
        let Some((max, bytes)) = self.bytes_max.zip(need.to_reserve) else { return on_disk };
        let taken = self.taken();
        on_disk.max(
            taken.bytes.saturating_add(taken.reserved).saturating_add(in_blocks(bytes)).saturating_sub(max),
        )
    }

    /// Returns the space that the stored blobs take in whole blocks, in bytes.
    pub(super) fn taken_bytes(&self) -> u64 {
        self.taken().bytes
    }

    /// Returns the space that unfinished uploads have reserved, in bytes.
    pub(super) fn upload_bytes(&self) -> u64 {
        self.taken().upload_bytes
    }

    /// Returns the space that all blobs together can have, in bytes.
    pub(super) fn capacity_bytes(&self) -> u64 {
        let on_disk = self.free_bytes().saturating_add(self.taken().bytes).saturating_sub(RESERVE_BYTES);
        on_disk.min(self.bytes_max.unwrap_or(u64::MAX))
    }

    /// Returns how many bytes of a blob are stored; `None` if it is absent.
    pub(super) fn stored_bytes(&self, hash: BlobHash) -> Option<u64> {
        self.taken().blobs.get(&hash).map(|(bytes, _)| *bytes)
    }

    /// Returns whether the rest of a blob of this size fits beside the stored ones. Ignores running transfers, unfinished uploads, and
    /// the blobs of earlier versions.
    pub(super) fn fits(&self, hash: BlobHash, size: u64) -> bool {
        let earlier_bytes = self.earlier().bytes();
        let taken = self.taken();
        let rest =
            in_blocks(size).saturating_sub(taken.blobs.get(&hash).map_or(0, |(bytes, _)| in_blocks(*bytes)));
        let is_allowed = self
            .bytes_max
            .is_none_or(|max| taken.bytes.saturating_sub(earlier_bytes).saturating_add(rest) <= max);
        drop(taken);
        is_allowed
            && self.lacking_bytes(SpaceNeed { on_disk: rest, to_reserve: None })
                <= self.upload_bytes() + earlier_bytes
    }

    /// Reserves space for a transfer, until the reservation is dropped.
    pub(super) fn reserve(self: &Arc<Self>, bytes: u64) -> Result<Reservation, BlobError> {
        let mut reservation = Reservation { space: Arc::clone(self), bytes: 0, is_upload: false };
        reservation.grow(SpaceNeed::of(bytes))?;
        Ok(reservation)
    }

    /// Returns the reservation of an upload, which has `bytes` on the disk already.
    pub(super) fn for_upload(self: &Arc<Self>, bytes: u64) -> Reservation {
        let mut reservation = Reservation { space: Arc::clone(self), bytes: 0, is_upload: true };
        reservation.resize(bytes);
        reservation
    }

    /// Sets the size of a complete blob on this node.
    pub(super) fn keep(&self, hash: BlobHash, bytes: u64) {
        self.taken().set(hash, Some((bytes, KeptAs::Whole)));
        self.changed.notify_one();
    }

    /// Sets the size of the part of a blob that this node has, unless the blob is complete.
    pub(super) fn keep_part(&self, hash: BlobHash, bytes: u64) {
        let mut taken = self.taken();
        if taken.whole_size(hash).is_none() {
            taken.set(hash, Some((bytes, KeptAs::Part)));
        }
    }

    /// Notes that a document has dropped its reference to a blob.
    pub(super) fn release(&self, hash: BlobHash) {
        if let Some((_, kept @ KeptAs::Whole)) = self.taken().blobs.get_mut(&hash) {
            *kept = KeptAs::Released;
        }
    }

    /// Returns the size of a blob that is complete on this node, without a read of the disk.
    pub(super) fn whole_size(&self, hash: BlobHash) -> Option<u64> {
        self.taken().whole_size(hash)
    }

    pub(super) fn whole_changed(&self) -> Arc<Notify> {
        Arc::clone(&self.taken().whole_changed)
    }

    /// Returns all complete blobs, in any order.
    pub(super) fn whole(&self) -> Vec<WholeBlob> {
        let taken = self.taken();
        let whole = taken.blobs.iter().filter(|(_, (_, kept))| *kept != KeptAs::Part);
        whole
            .map(|(&hash, &(size, kept))| WholeBlob { hash, size, is_released: kept == KeptAs::Released })
            .collect()
    }

    /// Returns the blobs that have become complete or were deleted since the last call, and whether some are left out.
    pub(super) fn take_changes(&self) -> (BTreeSet<BlobHash>, bool) {
        let mut taken = self.taken();
        (std::mem::take(&mut taken.changes), std::mem::take(&mut taken.are_changes_truncated))
    }

    /// Returns the number of blobs and their size. All other counters are 0.
    pub(super) fn counts(&self) -> BlobCounts {
        let taken = self.taken();
        let blobs = taken.blobs.len() as u64;
        BlobCounts { blobs, bytes: taken.content_bytes, bytes_max: self.bytes_max, ..BlobCounts::default() }
    }

    /// Removes a deleted blob from the count.
    pub(super) fn gone(&self, hash: BlobHash) {
        self.taken().set(hash, None);
        self.changed.notify_one();
    }
}

/// Disk space that is reserved for a transfer.
#[derive(Debug)]
pub(super) struct Reservation {
    space: Arc<Quota>,
    bytes: u64,
    is_upload: bool,
}

impl Reservation {
    /// Checks the disk, and reserves more space.
    pub(super) fn grow(&mut self, need: SpaceNeed) -> Result<(), BlobError> {
        self.space.check(need.on_disk)?;
        let Some(bytes) = need.to_reserve.map(in_blocks) else { return Ok(()) };
        let space = Arc::clone(&self.space);
        let mut taken = space.taken();
        if let Some(max_bytes) = space.bytes_max
            && taken.bytes.saturating_add(taken.reserved).saturating_add(bytes) > max_bytes
        {
            return Err(BlobError::Quota { max_bytes });
        }
        self.set(&mut taken, self.bytes.saturating_add(bytes));
        Ok(())
    }

    /// Sets the size without a check, for bytes that are on the disk already.
    pub(super) fn resize(&mut self, bytes: u64) {
        self.set(&mut Arc::clone(&self.space).taken(), in_blocks(bytes));
    }

    /// Replaces the reservation by the size of the stored blob in one step, so that its bytes always count exactly once.
    pub(super) fn keep(mut self, hash: BlobHash, bytes: u64) {
        let space = Arc::clone(&self.space);
        let mut taken = space.taken();
        taken.set(hash, Some((bytes, KeptAs::Whole)));
        self.set(&mut taken, 0);
        drop(taken);
        space.changed.notify_one();
    }

    fn set(&mut self, taken: &mut UsedSpace, bytes: u64) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        taken.reserved = taken.reserved.saturating_sub(before).saturating_add(bytes);
        if self.is_upload {
            taken.upload_bytes = taken.upload_bytes.saturating_sub(before).saturating_add(bytes);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_and_reservations_stay_within_the_quota() {
        let space = Arc::new(Quota::new(std::env::temp_dir(), Some(1_000 * BLOCK_BYTES)));
        let [a, b] = [1, 2].map(|byte| BlobHash([byte; 32]));
        space.keep(a, 300 * BLOCK_BYTES);
        space.keep(a, 400 * BLOCK_BYTES);
        let mut coming = space.reserve(500 * BLOCK_BYTES).unwrap();
        assert!(matches!(
            coming.grow(SpaceNeed::of(101 * BLOCK_BYTES)),
            Err(BlobError::Quota { max_bytes: 4_096_000 })
        ));
        coming.grow(SpaceNeed::of(100 * BLOCK_BYTES)).unwrap();
        assert!(space.reserve(1).is_err());
        space.keep(b, 600 * BLOCK_BYTES);
        drop(coming);
        assert!(space.reserve(1).is_err());
        space.gone(a);
        space.gone(a);
        assert!(space.reserve(400 * BLOCK_BYTES).is_ok());
        assert!(space.reserve(u64::MAX).is_err());
    }

    #[test]
    fn a_stored_blob_replaces_its_reservation() {
        let space = Arc::new(Quota::new(std::env::temp_dir(), Some(1_000 * BLOCK_BYTES)));
        let reservation = space.reserve(600 * BLOCK_BYTES).unwrap();
        let other = space.reserve(300 * BLOCK_BYTES).unwrap();
        reservation.keep(BlobHash([1; 32]), 500 * BLOCK_BYTES);
        assert!(space.reserve(201 * BLOCK_BYTES).is_err());
        drop(space.reserve(200 * BLOCK_BYTES).unwrap());
        drop(other);
        assert!(space.reserve(500 * BLOCK_BYTES).is_ok());
        assert_eq!(space.counts().bytes, 500 * BLOCK_BYTES);
    }

    #[test]
    fn small_blobs_count_as_whole_blocks_and_report_their_sizes() {
        let space = Arc::new(Quota::new(std::env::temp_dir(), Some(10_000)));
        for byte in [1, 2] {
            space.reserve(300).unwrap().keep(BlobHash([byte; 32]), 300);
        }
        assert!(space.reserve(1).is_err() && !space.fits(BlobHash([3; 32]), 1));
        assert_eq!(
            (space.lacking_bytes(SpaceNeed::of(1)), space.counts().bytes),
            (3 * BLOCK_BYTES - 10_000, 600)
        );
    }
}
