//! What the space forecast needs to know about the blobs of a node.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::timeout;

use super::BlobStore;
use super::files::{self, INDEX};
use super::quota::{RESERVE_BYTES, in_blocks};
use super::stored::PINNED;

/// This many files stand for all of them, so that a measurement costs the same with a million blobs.
const SAMPLED_FILES_COUNT: usize = 256;
/// A blob of more than 4 MiB has a file with hashes, which takes this part of its size.
const HASHES_PARTS: u64 = 256;
/// Longest wait for the list of pins. `/ready` reports an index that hangs, and the metrics must not hang with it.
const PINS_WITHIN: Duration = Duration::from_secs(2);

/// The blobs of a node at one moment. Their sizes are in whole blocks, as the limit for blobs counts them.
#[derive(Debug, Default)]
pub(crate) struct BlobFootprint {
    /// The folder with their content.
    pub(crate) folder: PathBuf,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// What unfinished uploads have reserved of `bytes_max`.
    pub(crate) upload_bytes: u64,
    pub(crate) bytes_max: Option<u64>,
    /// A blob is rejected if it would leave less than this free on the disk.
    pub(crate) reserve_bytes: u64,
    /// The blobs that this node drops when it needs their space: those of earlier versions, and on a leaf those that its hub has.
    pub(crate) droppable_bytes: u64,
    /// The blobs that this leaf still has to deliver, while it is unable to drop any others.
    pub(crate) stuck_bytes: u64,
    /// The blobs that will never become droppable: the pinned ones on a leaf, and all that documents reference on other nodes.
    pub(crate) lasting_count: u64,
    pub(crate) lasting_bytes: u64,
    /// The index of the blobs.
    pub(crate) index_bytes: u64,
    /// What the average blob takes on the disk beyond its content, and in how many files.
    pub(crate) extra_bytes_each: f64,
    pub(crate) inodes_each: f64,
}

impl BlobFootprint {
    /// Completes the footprint with a look at the real files. Blocks.
    pub(crate) fn measure_files(&mut self) {
        let index = fs::metadata(self.folder.with_file_name(INDEX));
        self.index_bytes = index.map_or(0, |file| file.blocks() * 512);
        let (mut blobs_count, mut files_count, mut extra_bytes) = (0_u32, 0_u32, 0);
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten().take(SAMPLED_FILES_COUNT) {
            let Ok(file) = entry.metadata() else { continue };
            files_count += 1;
            extra_bytes += if entry.path().extension().is_some_and(|extension| extension == "data") {
                blobs_count += 1;
                (file.blocks() * 512).saturating_sub(in_blocks(file.len()))
            } else {
                // The hashes of one large blob must not stand for those of many small ones.
                (file.blocks() * 512).min(file.blksize())
            };
        }
        self.extra_bytes_each = extra_bytes as f64 / f64::from(blobs_count.max(1));
        self.inodes_each = f64::from(files_count.max(1)) / f64::from(blobs_count.max(1));
    }

    /// Returns about what the files in `folder` take on the disk.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.bytes + self.bytes / HASHES_PARTS + (self.count as f64 * self.extra_bytes_each) as u64
    }

    /// Returns the part of [`BlobFootprint::disk_bytes`] that belongs to droppable blobs.
    pub(crate) fn droppable_disk_bytes(&self) -> u64 {
        (self.disk_bytes() as f64 * self.droppable_bytes as f64 / self.bytes.max(1) as f64) as u64
    }
}

impl BlobStore {
    /// Counts the blobs. Call [`BlobFootprint::measure_files`] on the result.
    pub(crate) async fn footprint(&self) -> BlobFootprint {
        let space = &self.stored.space;
        let [folder, _] = files::folders(space.folder());
        let (counts, bytes) = (space.counts(), space.taken_bytes());
        let (earlier_count, earlier_bytes) = {
            let earlier = space.earlier();
            (earlier.count(), earlier.bytes())
        };
        let all = BlobFootprint {
            folder,
            count: counts.blobs,
            bytes,
            upload_bytes: space.upload_bytes(),
            bytes_max: counts.bytes_max,
            reserve_bytes: RESERVE_BYTES,
            droppable_bytes: earlier_bytes,
            lasting_count: counts.blobs.saturating_sub(earlier_count),
            lasting_bytes: bytes.saturating_sub(earlier_bytes),
            ..BlobFootprint::default()
        };
        if self.stored.room.get().is_none() || all.count == 0 {
            return all;
        }
        let pins = timeout(PINS_WITHIN, self.stored.files.tags(PINNED)).await.ok().and_then(Result::ok);
        let pinned = BTreeSet::from_iter(pins.into_iter().flatten().map(|(hash, _)| hash));
        let (mut lasting_count, mut lasting_bytes, mut undelivered_bytes) = (0, 0, 0);
        let deliveries = self.references.deliveries.get();
        for blob in space.whole() {
            let is_delivered = deliveries.is_none_or(|all| all.ledger().is_delivered(blob.hash));
            if pinned.contains(&blob.hash) {
                lasting_count += 1;
                lasting_bytes += in_blocks(blob.size);
            } else if !is_delivered && self.fetcher.holders.of(blob.hash).is_none() {
                undelivered_bytes += in_blocks(blob.size);
            }
        }
        // A leaf that sleeps wakes up when an upload needs space.
        let is_resting =
            self.fetcher.sleep.view().is_some_and(|sleep| sleep.is_asleep || sleep.is_connecting);
        let can_drop = is_resting || self.served.safety.get().is_some_and(|safety| safety.can_drop());
        BlobFootprint {
            droppable_bytes: bytes.saturating_sub(lasting_bytes + undelivered_bytes),
            stuck_bytes: if can_drop { 0 } else { undelivered_bytes },
            lasting_count,
            lasting_bytes,
            ..all
        }
    }
}
