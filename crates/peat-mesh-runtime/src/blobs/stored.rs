//! The blobs on the disk of this node: their state, tags and disk space. Knows neither peers nor documents.
//!
//! Tags mark the blobs of this node. The next run of `reclaim` deletes content without a tag.
//!
//! - `upload`: stores a blob that a client sends, within the limits of `memory`. `leftovers` removes the files of failed uploads.
//! - `corruption`: the blobs that are known to be corrupt.
//! - `earlier`: the blobs that only earlier versions of documents reference.
//! - `reclaim`: frees the disk space of deleted blobs.
//! - `room`: how a transfer asks for space.

pub(super) mod corruption;
mod earlier;
pub(super) mod leftovers;
mod memory;
pub(super) mod reclaim;
pub(super) mod room;
mod upload;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::{RwLock, Semaphore};
use tracing::{debug, warn};

use self::corruption::Corruption;
use self::leftovers::Leftovers;
use self::memory::UploadMemory;
use self::reclaim::Collector;
use self::room::{ARRIVED, LeafRoom, PartEviction, RoomRequests};
use super::api::{Blob, BlobError, BlobHash, BlobPage, BlobState};
use super::chunks;
use super::files::{self, BlobFiles, BlobPiece, BlobReadError, ChunkRanges, StoredAmount};
use super::leaves::shares::{BlobShares, SHARE};
use super::quota::{Quota, Reservation, io_failed};
use crate::files::guard::FolderGuard;

pub(super) use self::earlier::EARLIER;
pub(super) use super::files::{PINNED, WHOLE};

/// Prefix of the tags of blobs that are fetched in part.
pub(super) const PARTIAL: &str = "partial:";
/// Prefix of the tags that keep background fetches over a restart.
pub(super) const WANTED: &str = "wanted:";
/// Prefix of the marks of blobs whose grace period has started.
pub(super) const UNREFERENCED: &str = "unreferenced:";
/// Prefix of the marks of uploads whose document this node has not seen yet.
pub(super) const UNCLAIMED: &str = "unclaimed:";

/// Reads of the store that start at the same time; further ones wait. The store rejects reads of a blob while 32 wait.
const STARTS_COUNT_MAX: usize = 8;
/// How long the store may take to close, in milliseconds.
const CLOSE_MS_MAX: u64 = 3_000;

/// The blobs on the disk of this node.
#[derive(Debug)]
pub(super) struct StoredBlobs {
    pub(super) files: BlobFiles,
    pub(super) space: Arc<Quota>,
    pub(super) shares: Arc<BlobShares>,
    /// Set only on a leaf.
    pub(super) room: OnceLock<LeafRoom>,
    pub(super) part_room: RoomRequests<PartEviction>,
    pub(super) earlier_room: RoomRequests<()>,
    pub(super) collector: Collector,
    /// Held for reading while the tag of a stored blob is set. Held for writing while tags are deleted, and during a run of
    /// the collector.
    pub(super) tagging: Arc<RwLock<()>>,
    pub(super) leftovers: Arc<Leftovers>,
    pub(super) corruption: Corruption,
    upload_memory: UploadMemory,
    /// Permits to start a read of the store.
    starts: Semaphore,
    /// One lock per blob: a blob is fetched, repaired or deleted by one task at a time.
    locks: Mutex<HashMap<BlobHash, Weak<tokio::sync::Mutex<()>>>>,
    /// Complete blobs whose tag may not be on disk yet. Reads of other blobs need not wait for a commit.
    unsynced: Mutex<HashSet<BlobHash>>,
}

impl StoredBlobs {
    /// Opens the store in a folder. `bytes_max` limits all blobs together.
    pub(super) async fn open(
        folder: &Path,
        guard: &Arc<FolderGuard>,
        bytes_max: Option<u64>,
        corruption: Corruption,
    ) -> Result<Self, BlobError> {
        let (collector, next_run, tagging) = reclaim::pair();
        let files = BlobFiles::open(folder, guard, next_run).await?;
        let space = Arc::new(Quota::new(folder.to_owned(), bytes_max));
        for (prefix, is_whole) in [(WHOLE, true), (PARTIAL, false)] {
            for (hash, _) in files.tags(prefix).await? {
                match (files.stored(hash).await?, is_whole) {
                    (StoredAmount::Whole { size }, true) => space.keep(hash, size),
                    (StoredAmount::Whole { size }, false) => space.keep_part(hash, size),
                    (StoredAmount::Part { .. }, false) => {
                        space.keep_part(hash, files.present(hash).await?.bytes)
                    }
                    _ => {}
                }
            }
        }
        let shares = Arc::new(BlobShares::default());
        for (hash, account) in files.tags(SHARE).await? {
            shares.set_charge(hash, space.stored_bytes(hash).map(|bytes| (account, bytes)));
        }
        let [_, temporary] = files::folders(folder);
        let leftovers = Arc::new(Leftovers::new(temporary));
        let (starts, locks) = (Semaphore::new(STARTS_COUNT_MAX), Mutex::default());
        let stored = Self {
            files,
            space,
            shares,
            room: OnceLock::new(),
            part_room: RoomRequests::new(),
            earlier_room: RoomRequests::new(),
            collector,
            tagging,
            leftovers,
            corruption,
            upload_memory: UploadMemory::new(),
            starts,
            locks,
            unsynced: Mutex::default(),
        };
        stored.load_earlier().await?;
        Ok(stored)
    }

    fn unsynced(&self) -> MutexGuard<'_, HashSet<BlobHash>> {
        self.unsynced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a blob that the caller has found complete stays so after a crash.
    pub(super) async fn until_durable(&self, hash: BlobHash) -> Result<(), BlobError> {
        let is_unsynced = self.unsynced().contains(&hash);
        if is_unsynced { self.files.sync_index().await } else { Ok(()) }
    }

    pub(super) async fn has_tag(&self, kind: &str, hash: BlobHash) -> Result<bool, BlobError> {
        Ok(self.files.tag(&tag(kind, hash)).await?.is_some())
    }

    /// Returns the length of a blob that is complete in the store, with or without a tag.
    pub(super) async fn whole(&self, hash: BlobHash) -> Result<Option<u64>, BlobError> {
        match self.files.stored(hash).await? {
            StoredAmount::Whole { size } => Ok(Some(size)),
            _ => Ok(None),
        }
    }

    /// Returns how much of a blob this node has. A blob without a tag counts as absent, and a complete one is on disk.
    pub(super) async fn state(&self, hash: BlobHash) -> Result<BlobState, BlobError> {
        let size = match self.files.stored(hash).await? {
            StoredAmount::Nothing => return Ok(BlobState::Absent),
            StoredAmount::Whole { size } if self.has_tag(WHOLE, hash).await? => {
                self.until_durable(hash).await?;
                return Ok(BlobState::Complete { size });
            }
            StoredAmount::Whole { size } => Some(size),
            StoredAmount::Part { size } => size,
        };
        if !self.has_tag(PARTIAL, hash).await? {
            return Ok(BlobState::Absent);
        }
        let present = self.files.present(hash).await?;
        Ok(BlobState::Partial { size: size.or(present.size), have_bytes: present.bytes })
    }

    /// Syncs a complete blob to disk and sets its tag. The caller must hold a temporary tag of the blob. Returns `true` if
    /// the blob had no tag before.
    pub(super) async fn keep(&self, hash: BlobHash) -> Result<(Blob, bool), BlobError> {
        self.keep_in(hash, None).await
    }

    /// Keeps a blob like [`StoredBlobs::keep`], and uses the disk space that was reserved for it.
    pub(super) async fn keep_in(
        &self,
        hash: BlobHash,
        reservation: Option<Reservation>,
    ) -> Result<(Blob, bool), BlobError> {
        // Most of the work is done before the lock is held.
        self.on_disk(hash).await?;
        let _tagging = self.tagging.read().await;
        // A run of the collector may have deleted the files because they had no tag, although the store lists the blob as
        // complete again. With the lock held, no run is under way.
        let size = self.on_disk(hash).await?;
        self.renew(hash, reservation.is_some()).await?;
        self.note_arrival(hash, reservation.is_some()).await?;
        let is_new = !self.has_tag(WHOLE, hash).await?;
        if is_new {
            self.unsynced().insert(hash);
            self.files.set_tag(&tag(WHOLE, hash), hash.0).await?;
        }
        for kind in [PARTIAL, WANTED] {
            self.files.delete_tag(&tag(kind, hash)).await?;
        }
        match reservation {
            Some(reservation) => reservation.keep(hash, size),
            None => self.space.keep(hash, size),
        }
        self.shares.end_wait(hash);
        self.files.sync_index().await?;
        self.unsynced().remove(&hash);
        self.files.guard.check_async().await?;
        Ok((Blob { hash, size }, is_new))
    }

    /// Syncs the files of a complete blob to disk. Returns the length of the blob.
    async fn on_disk(&self, hash: BlobHash) -> Result<u64, BlobError> {
        let lost = || BlobError::Store(format!("blob {hash} was deleted during the write; try again"));
        let size = self.whole(hash).await?.ok_or_else(lost)?;
        match self.files.sync(hash, size).await {
            Ok(()) => Ok(size),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(lost()),
            Err(error) => Err(io_failed(&error)),
        }
    }

    /// Returns the lock that must be held to fetch, repair or delete a blob.
    pub(super) fn lock(&self, hash: BlobHash) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lock) = locks.get(&hash).and_then(Weak::upgrade) {
            return lock;
        }
        // Unused locks are removed only before the map would grow, so that this is rare.
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
            let live = locks.len();
            locks.reserve(live + 1);
        }
        let lock = Arc::default();
        locks.insert(hash, Arc::downgrade(&lock));
        lock
    }

    /// Deletes the tags of a blob, so that the blob counts as absent. Returns `false` if the blob had no tag.
    pub(super) async fn untag(&self, hash: BlobHash) -> Result<bool, BlobError> {
        // An upload after that sets a new tag. The collector takes this lock, too.
        let _tagging = self.tagging.write().await;
        let mut is_deleted = false;
        let mut result = Ok(());
        for kind in [WHOLE, PARTIAL] {
            match self.files.delete_tag(&tag(kind, hash)).await {
                Ok(was_here) => is_deleted |= was_here,
                // Continue: tags that were deleted stay deleted.
                Err(error) => result = Err(error),
            }
        }
        if is_deleted {
            self.forget(hash).await;
        }
        result.map(|()| is_deleted)
    }

    /// Removes a blob from memory after its tags were deleted. The caller must hold `tagging` for writing.
    pub(super) async fn forget(&self, hash: BlobHash) {
        self.space.gone(hash);
        self.corruption.forget(hash);
        self.unsynced().remove(&hash);
        // These tags mean nothing without their blob.
        let _ = self.unmark_earlier(hash).await;
        self.shares.set_charge(hash, None);
        for kind in [SHARE, ARRIVED, UNCLAIMED] {
            let _ = self.unmark(kind, hash).await;
        }
    }

    /// Gives a blob that has arrived again a whole grace period, in which it makes room for no other. After an upload, the client may
    /// write its document on any node. The caller must hold `tagging` for reading.
    pub(super) async fn renew(&self, hash: BlobHash, is_upload: bool) -> Result<(), BlobError> {
        self.unmark(UNREFERENCED, hash).await?;
        self.unmark_earlier(hash).await?;
        if is_upload {
            self.files.set_tag(&tag(UNCLAIMED, hash), [0; 32]).await?;
        }
        Ok(())
    }

    /// Removes a mark. Writes nothing if the blob does not have the mark.
    pub(super) async fn unmark(&self, kind: &str, hash: BlobHash) -> Result<(), BlobError> {
        if self.has_tag(kind, hash).await? {
            self.files.delete_tag(&tag(kind, hash)).await?;
        }
        Ok(())
    }

    /// Reads chunks of a blob together with their proof. Ends after an error.
    pub(super) async fn read(
        &self,
        hash: BlobHash,
        chunks: ChunkRanges,
    ) -> BoxStream<'static, Result<BlobPiece, BlobReadError>> {
        let _permit = self.starts.acquire().await;
        let mut pieces = self.files.read(hash, chunks);
        stream::iter(pieces.next().await).chain(pieces).boxed()
    }

    /// Reads these bytes of a blob, which must be in the store.
    pub(super) fn pieces(
        self: &Arc<Self>,
        hash: BlobHash,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobReadError>> {
        let this = Arc::clone(self);
        let begin = async move {
            let pieces = this.read(hash, chunks::set(chunks::of_bytes(range.clone()))).await;
            pieces.filter_map(move |piece| {
                std::future::ready(match piece {
                    Ok(BlobPiece::Data { offset, bytes }) => Some(Ok(cut(offset, bytes, &range))),
                    Ok(BlobPiece::Proof(_)) => None,
                    Err(error) => Some(Err(error)),
                })
            })
        };
        stream::once(begin).flatten().boxed()
    }

    /// Closes the store. Later calls fail.
    pub(super) async fn close(&self) {
        let closed = tokio::time::timeout(Duration::from_millis(CLOSE_MS_MAX), self.files.close()).await;
        self.collector.end();
        match closed {
            Ok(Ok(())) => debug!("Blob store closed"),
            Ok(Err(error)) => warn!("Cannot close the blob store: {error}"),
            Err(_) => {
                warn!("Blob store did not close within {CLOSE_MS_MAX} ms; the next start checks it")
            }
        }
    }

    pub(super) async fn list(
        &self,
        after: Option<BlobHash>,
        limit: usize,
        hidden: &BTreeSet<BlobHash>,
    ) -> Result<BlobPage, BlobError> {
        let mut all = self.files.tags(WHOLE).await?;
        all.retain(|(hash, _)| !hidden.contains(hash));
        self.files.sync_index().await?;
        let count = all.len() as u64;
        let mut page = BlobPage { count, blobs: Vec::new(), next: None };
        for (hash, _) in all {
            if after.is_some_and(|after| hash <= after) {
                continue;
            }
            if page.blobs.len() == limit {
                page.next = page.blobs.last().map(|blob| blob.hash);
                break;
            }
            if let Some(size) = self.whole(hash).await? {
                page.blobs.push(Blob { hash, size });
            }
        }
        Ok(page)
    }
}

pub(super) fn tag(kind: &str, hash: BlobHash) -> String {
    format!("{kind}{hash}")
}

/// Returns the part of a piece that lies in a range.
fn cut(offset: u64, piece: Bytes, range: &Range<u64>) -> Bytes {
    let within = |position: u64| {
        let position = position.clamp(offset, offset + piece.len() as u64) - offset;
        usize::try_from(position).unwrap_or(piece.len())
    };
    let (from, to) = (within(range.start), within(range.end));
    piece.slice(from..to)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::future::ready;

    use super::*;

    #[test]
    fn pieces_are_cut_to_the_requested_range() {
        let piece = Bytes::from_static(b"0123456789");
        for (offset, range, wanted) in [
            (0, 0..10, "0123456789"),
            (0, 3..5, "34"),
            (100, 0..1_000, "0123456789"),
            (100, 105..106, "5"),
            (100, 0..100, ""),
            (100, 108..1_000, "89"),
            (100, 110..120, ""),
        ] {
            assert_eq!(cut(offset, piece.clone(), &range), wanted, "{offset} {range:?}");
        }
    }

    #[tokio::test]
    async fn blobs_with_deleted_files_are_not_kept() {
        let folder = tempfile::tempdir().unwrap();
        let stored =
            StoredBlobs::open(folder.path(), &FolderGuard::new(folder.path()), None, Corruption::new().0)
                .await
                .unwrap();
        let content = stream::once(ready(Ok(vec![7; 8 * 1024 * 1024].into())));
        let (hash, _held) = stored.files.add(content).await.unwrap();
        let [data, outboard] = ["data", "obao4"].map(|end| stored.files.data_path(hash).with_extension(end));
        for path in [outboard, data] {
            let away = folder.path().join("away");
            fs::rename(&path, &away).unwrap();
            assert!(stored.whole(hash).await.unwrap().is_some(), "the store lists it");
            let error = stored.keep(hash).await.unwrap_err().to_string();
            assert!(error.contains("was deleted during the write"), "{error}");
            assert!(!stored.has_tag(WHOLE, hash).await.unwrap());
            fs::rename(&away, &path).unwrap();
        }
        assert!(stored.keep(hash).await.unwrap().1);
        stored.close().await;
    }
}
