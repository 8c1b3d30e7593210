//! Finds and deletes unreferenced blobs. Three rules make this safe while uploads, fetches and commits go on:
//!
//! - An upload or a fetch sets the tag of its blob and ends the old grace period while it holds `tagging` for reading. The
//!   collector holds `tagging` for writing from the last check of the references until the tags are deleted. So an upload of
//!   the same content comes before the check, and the blob stays, or after the deletion, and sets a new tag.
//! - A task that fetches or deletes a blob holds its `lock`.
//! - The index has all documents that were committed before the last check. For later documents, the blob is missing here.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::{debug, info};

use super::references::References;
use super::search::HistoryFinder;
use crate::blobs::api::{BlobError, BlobHash, BlobState, Retention};
use crate::blobs::files;
use crate::blobs::leaves::deliveries::Deliveries;
use crate::blobs::quota::io_failed;
use crate::blobs::stored::{PARTIAL, PINNED, StoredBlobs, UNREFERENCED, WANTED, WHOLE, leftovers, tag};
use crate::tasks::spawn_blocking;

/// Most blobs that are deleted in one step. Uploads wait until the step is over.
pub(in crate::blobs) const DELETIONS_COUNT_MAX: usize = 256;
/// Each run deletes nothing for half of the grace period, or for this long if that is less, in milliseconds. The node may
/// have missed documents while it was off.
const SETTLE_MS_MAX: u64 = 600_000;

/// Decides how long stored blobs stay, and deletes them.
#[derive(Debug)]
pub(in crate::blobs) struct Sweeper {
    pub(super) stored: Arc<StoredBlobs>,
    pub(super) references: Arc<References>,
    pub(super) histories: Arc<HistoryFinder>,
    /// Blobs that were deleted since the start.
    pub(in crate::blobs) deleted: AtomicU64,
    pub(in crate::blobs) deleted_bytes: AtomicU64,
}

impl Sweeper {
    pub(in crate::blobs) fn new(stored: Arc<StoredBlobs>, references: Arc<References>) -> Self {
        let histories = Arc::new(HistoryFinder::new(Arc::clone(&references)));
        Self { stored, references, histories, deleted: AtomicU64::new(0), deleted_bytes: AtomicU64::new(0) }
    }

    pub(in crate::blobs) async fn retention(&self, hash: BlobHash) -> Result<Retention, BlobError> {
        let is_here = self.stored.state(hash).await? != BlobState::Absent;
        let references = Arc::clone(&self.references);
        let references = blocking(move || references.count(hash)).await?;
        let pinned = self.stored.has_tag(PINNED, hash).await?;
        let since = self.unreferenced_since(hash).await?;
        // A client that sees a pin may delete the last reference, so a crash must not undo what was read.
        self.stored.files.sync_index().await?;
        let now = self.references.clock.now();
        let left_ms = |grace_ms| since.map_or(grace_ms, |since| now.left_ms(since, grace_ms));
        let is_kept = pinned || self.stored.space.earlier().has(hash) || self.awaits_hub(hash);
        let grace_ms = self.references.grace_ms().filter(|_| is_here && references == 0 && !is_kept);
        Ok(Retention { references, pinned, deleted_in_ms: grace_ms.map(left_ms) })
    }

    /// Returns `None` unless this node is a leaf that can send the blob.
    pub(in crate::blobs) fn deliveries(&self, hash: BlobHash) -> Option<&Deliveries> {
        let deliveries = self.references.deliveries.get()?;
        (self.stored.space.whole_size(hash).is_some() && !self.stored.corruption.is_known(hash))
            .then_some(deliveries)
    }

    /// Returns whether this leaf can have the only copy of a blob that its hub needs.
    pub(in crate::blobs) fn awaits_hub(&self, hash: BlobHash) -> bool {
        self.deliveries(hash).is_some_and(|deliveries| deliveries.ledger().keeps(hash))
    }

    /// Returns the blobs that have a tag of one of these kinds.
    pub(super) async fn here(&self, kinds: &[&str]) -> Result<BTreeSet<BlobHash>, BlobError> {
        let mut here = BTreeSet::new();
        for kind in kinds {
            here.extend(self.stored.files.tags(kind).await?.into_iter().map(|(hash, _)| hash));
        }
        Ok(here)
    }

    /// Removes the files that the store has written for a blob after its deletion. They are tiny, so a failure stops nothing.
    pub(super) async fn remove_late_bitfields(&self) {
        let [data, _] = files::folders(self.stored.files.folder());
        let remove = move || leftovers::remove_late_bitfields(&data).map_err(|error| io_failed(&error));
        if let Err(error) = blocking(remove).await {
            debug!("Cannot remove the bitfields of deleted blobs: {error}");
        }
    }

    /// Returns how long the node waits for documents that may be on their way, in milliseconds.
    pub(super) fn settle_ms(&self) -> u64 {
        self.references.grace_ms().map_or(SETTLE_MS_MAX, |grace_ms| (grace_ms / 2).min(SETTLE_MS_MAX))
    }

    /// Starts the grace period of blobs that are newly unreferenced, and returns those whose grace period is over.
    pub(super) async fn find_due(&self) -> Result<Vec<BlobHash>, BlobError> {
        let Some(grace_ms) = self.references.grace_ms() else { return Ok(Vec::new()) };
        let pinned = self.marks(PINNED).await?;
        let marks = self.marks(UNREFERENCED).await?;
        let here = self.here(&[WHOLE, PARTIAL]).await?;
        let here: Vec<_> =
            here.into_iter().filter(|hash| !pinned.contains_key(hash) && !self.awaits_hub(*hash)).collect();
        let references = Arc::clone(&self.references);
        let unreferenced = blocking(move || references.unreferenced(&here)).await?;
        for hash in marks.keys().filter(|hash| !unreferenced.contains(hash)) {
            self.stored.unmark(UNREFERENCED, *hash).await?;
        }
        let now = self.references.clock.now();
        let mut due = Vec::new();
        for hash in &unreferenced {
            match marks.get(hash) {
                None => self.start_grace_period(*hash).await?,
                Some(since) if now.left_ms(*since, grace_ms) == 0 => due.push(*hash),
                Some(_) => {}
            }
        }
        if !unreferenced.is_empty() {
            self.write_clock().await?;
        }
        let has_settled = self.references.clock.ran_ms() >= self.settle_ms();
        Ok(if has_settled { due } else { Vec::new() })
    }

    /// Deletes those of up to [`DELETIONS_COUNT_MAX`] blobs that are still unreferenced.
    pub(super) async fn delete_unreferenced(&self, due: &[BlobHash]) -> Result<(), BlobError> {
        let deleted = self.delete(due, UNREFERENCED).await?;
        if !deleted.is_empty() {
            let bytes: u64 = deleted.iter().sum();
            info!(blobs = deleted.len(), bytes, "Deleted blobs that were unreferenced for the grace period");
        }
        Ok(())
    }

    /// Deletes those of these blobs that are unreferenced, and still have a mark of this kind. Returns the bytes of each.
    pub(super) async fn delete(&self, due: &[BlobHash], mark: &str) -> Result<Vec<u64>, BlobError> {
        let mut locks = Vec::new();
        let mut free = Vec::new();
        for hash in due {
            if let Some(deliveries) = self.deliveries(*hash)
                && !deliveries.ledger().release(*hash)
            {
                deliveries.changed.notify_one();
                continue;
            }
            if let Ok(lock) = self.stored.lock(*hash).try_lock_owned() {
                locks.push(lock);
                free.push(*hash);
            }
        }
        let deleted = self.delete_tags(free, mark).await?;
        if !deleted.is_empty() {
            self.stored.collector.collect().await?;
            self.deleted.fetch_add(deleted.len() as u64, Ordering::Relaxed);
            self.deleted_bytes.fetch_add(deleted.iter().sum(), Ordering::Relaxed);
        }
        Ok(deleted)
    }

    /// Checks the references for the last time, and deletes the tags of blobs without any. Returns the bytes of each.
    async fn delete_tags(&self, hashes: Vec<BlobHash>, mark: &str) -> Result<Vec<u64>, BlobError> {
        let _tagging = self.stored.tagging.write().await;
        let references = Arc::clone(&self.references);
        let unreferenced = blocking(move || references.unreferenced(&hashes)).await?;
        let mut deleted = Vec::new();
        for hash in unreferenced {
            // Checked after the index: the writer reports a new reference before it can commit the removal.
            if self.references.may_be_new(hash)
                || !self.stored.has_tag(mark, hash).await?
                || self.stored.has_tag(PINNED, hash).await?
                || self.stored.has_tag(WANTED, hash).await?
            {
                continue;
            }
            let bytes = match self.stored.state(hash).await? {
                BlobState::Complete { size } => size,
                BlobState::Partial { have_bytes, .. } => have_bytes,
                BlobState::Absent => 0,
            };
            for kind in [WHOLE, PARTIAL, UNREFERENCED] {
                self.stored.files.delete_tag(&tag(kind, hash)).await?;
            }
            self.stored.forget(hash).await;
            deleted.push(bytes);
        }
        Ok(deleted)
    }
}

/// Runs a function that waits for the disk outside of the async threads.
pub(in crate::blobs) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BlobError> + Send + 'static,
) -> Result<T, BlobError> {
    spawn_blocking(work).await.map_err(|error| BlobError::Store(error.to_string()))?
}
