//! Makes the data of an unfinished fetch survive a crash.

use tokio::task::JoinSet;

use super::job::READABLE_BYTES;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::stored::{PARTIAL, StoredBlobs, tag};

/// Data is synced to disk each time this many bytes have arrived.
const WRITE_EVERY_BYTES: u64 = 64 * 1024 * 1024;

/// The data that a fetch has written, and how much of it survives a crash.
#[derive(Default)]
pub(super) struct WrittenPart {
    pub(super) bytes: u64,
    /// Bytes that readers do not know of yet.
    pub(super) unread_bytes: u64,
    pub(super) is_tagged: bool,
    is_indexed: bool,
    /// The value of `bytes` when the last sync started.
    synced_bytes: u64,
    syncing: JoinSet<()>,
}

impl WrittenPart {
    pub(super) async fn add(
        &mut self,
        stored: &StoredBlobs,
        hash: BlobHash,
        bytes: u64,
    ) -> Result<(), BlobError> {
        if !self.is_tagged {
            stored.files.set_tag(&tag(PARTIAL, hash), hash.0).await?;
            self.is_tagged = true;
        }
        if !self.is_indexed && self.bytes >= READABLE_BYTES {
            // After a crash, a fetch continues only if the index has the blob.
            self.is_indexed = true;
            stored.files.sync_index().await?;
        }
        self.bytes += bytes;
        self.unread_bytes += bytes;
        while self.syncing.try_join_next().is_some() {}
        if self.bytes >= self.synced_bytes + WRITE_EVERY_BYTES && self.syncing.is_empty() {
            self.synced_bytes = self.bytes;
            self.syncing.spawn_blocking(stored.files.sync_early(hash));
        }
        Ok(())
    }
}
