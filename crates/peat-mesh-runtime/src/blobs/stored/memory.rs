//! Limits the memory that all uploads together take in the store. An upload that waits for its client holds none of it.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Most bytes that wait for the store to write them. By itself, it would queue 32 pieces of each upload.
const QUEUED_BYTES_MAX: u32 = 8 * 1024 * 1024;
/// A piece counts as at least this many bytes, because it keeps the whole buffer of its connection alive.
const PIECE_BYTES_MIN: u32 = 64 * 1024;
/// Most complete uploads that are hashed and synced at the same time. Each takes a thread, and buffers of its own.
const FINISHING_COUNT_MAX: usize = 8;

/// The limits that uploads share. Their semaphores are never closed, so each wait ends with a permit.
#[derive(Debug)]
pub(super) struct UploadMemory {
    queued: Arc<Semaphore>,
    finishing: Arc<Semaphore>,
}

struct QueuedPiece {
    bytes: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for QueuedPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl UploadMemory {
    pub(super) fn new() -> Self {
        Self {
            queued: Arc::new(Semaphore::new(QUEUED_BYTES_MAX as usize)),
            finishing: Arc::new(Semaphore::new(FINISHING_COUNT_MAX)),
        }
    }

    /// Waits until the store can queue a piece. The result counts until it is dropped.
    pub(super) async fn queue(&self, bytes: Bytes) -> Bytes {
        let counted = u32::try_from(bytes.len()).unwrap_or(u32::MAX).clamp(PIECE_BYTES_MIN, QUEUED_BYTES_MAX);
        let permit = Arc::clone(&self.queued).acquire_many_owned(counted).await.ok();
        Bytes::from_owner(QueuedPiece { bytes, _permit: permit })
    }

    /// Waits until the store can finish another upload.
    pub(super) async fn finish(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.finishing).acquire_owned().await.ok()
    }
}
