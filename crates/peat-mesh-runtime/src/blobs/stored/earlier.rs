//! Marks the blobs that only earlier versions of documents reference. They count for no leaf, and are the first to make room.
//!
//! The mark protects nothing: `gc/history.rs` reads the histories before a blob is deleted for its age.

use super::{PINNED, StoredBlobs, tag};
use crate::blobs::api::{BlobError, BlobHash};

/// Prefix of the marks. The first 8 bytes are a number in little endian, which is greater for a later mark.
pub(in crate::blobs) const EARLIER: &str = "earlier:";

impl StoredBlobs {
    /// Reads the marks of earlier runs.
    pub(super) async fn load_earlier(&self) -> Result<(), BlobError> {
        for (hash, bytes) in self.files.tags(EARLIER).await? {
            self.count_as_earlier(hash, u64::from_le_bytes(bytes.as_chunks().0[0]));
        }
        Ok(())
    }

    fn count_as_earlier(&self, hash: BlobHash, number: u64) {
        let Some(size) = self.space.whole_size(hash) else { return };
        self.space.earlier().insert(hash, number, size);
        self.shares.set_charge(hash, self.shares.charge(hash).map(|(payer, _)| (payer, 0)));
    }

    /// Marks a complete blob, unless it is pinned.
    pub(in crate::blobs) async fn mark_earlier(&self, hash: BlobHash) -> Result<(), BlobError> {
        // Keeps a deletion from leaving the mark behind.
        let _tagging = self.tagging.read().await;
        let is_marked = self.space.earlier().has(hash);
        if is_marked || self.space.whole_size(hash).is_none() || self.has_tag(PINNED, hash).await? {
            return Ok(());
        }
        let (number, mut bytes) = (self.space.earlier().next_number(), [0; 32]);
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        self.files.set_tag(&tag(EARLIER, hash), bytes).await?;
        self.count_as_earlier(hash, number);
        Ok(())
    }

    /// Removes the mark of a blob that is referenced or uploaded again, or is gone.
    pub(in crate::blobs) async fn unmark_earlier(&self, hash: BlobHash) -> Result<(), BlobError> {
        if !self.space.earlier().remove(hash) {
            return Ok(());
        }
        let payer = self.shares.charge(hash).map(|(payer, _)| payer);
        self.shares.set_charge(hash, payer.zip(self.space.whole_size(hash)));
        self.unmark(EARLIER, hash).await
    }
}
