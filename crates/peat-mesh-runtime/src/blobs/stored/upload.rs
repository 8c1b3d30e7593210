//! Stores a blob that a client sends. The blob and its tag are on disk before the client gets the response.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures_util::stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::StoredBlobs;
use super::leftovers::{Finishing, Leftovers};
use crate::blobs::api::{Blob, BlobError, BlobHash};
use crate::blobs::quota::{LOOK_EVERY_BYTES, Reservation, SpaceNeed};

/// The content of an upload, as a stream for the store.
///
/// An error never reaches the store, because iroh-blobs 0.104 can panic then. The stream stops instead, and
/// [`StoredBlobs::add`] gets the error and drops the upload.
struct UploadStream {
    content: mpsc::Receiver<io::Result<Bytes>>,
    stored: Arc<StoredBlobs>,
    bytes: u64,
    /// Disk space that is reserved for this upload.
    reservation: Reservation,
    reserved_bytes: u64,
    broken: Option<oneshot::Sender<BlobError>>,
    whole: Arc<Mutex<Option<UploadGuards>>>,
}

/// Guards that are held from the end of the content until the blob is stored.
struct UploadGuards {
    permit: Option<OwnedSemaphorePermit>,
    _finishing: Finishing,
    reservation: Reservation,
}

impl UploadStream {
    async fn next(mut self) -> Option<(io::Result<Bytes>, Self)> {
        match self.content.recv().await {
            Some(Ok(piece)) => {
                let is_first = self.bytes == 0;
                self.bytes += piece.len() as u64;
                let more = (self.bytes > self.reserved_bytes)
                    .then(|| self.bytes - self.reserved_bytes + LOOK_EVERY_BYTES);
                // Other uploads fill the disk meanwhile, and together they must leave the reserve free.
                let need = SpaceNeed { on_disk: piece.len() as u64, to_reserve: more };
                if let Err(error) = self.stored.claim_space(&mut self.reservation, need).await {
                    return self.fall_silent(error).await;
                }
                self.reserved_bytes += more.unwrap_or_default();
                // The store holds the first piece until the second one comes, so slow clients would use up the queue.
                let piece = if is_first { piece } else { self.stored.upload_memory.queue(piece).await };
                Some((Ok(piece), self))
            }
            Some(Err(error)) => self.fall_silent(BlobError::Source(error.to_string())).await,
            None => {
                let permit = self.stored.upload_memory.finish().await;
                let finishing = Leftovers::finishing(&self.stored.leftovers);
                let whole = UploadGuards { permit, _finishing: finishing, reservation: self.reservation };
                *self.whole.lock().unwrap_or_else(PoisonError::into_inner) = Some(whole);
                None
            }
        }
    }

    /// Reports an error to [`StoredBlobs::add`] and never returns.
    async fn fall_silent<T>(&mut self, error: BlobError) -> T {
        if let Some(broken) = self.broken.take() {
            // The caller may have dropped the upload.
            let _ = broken.send(error);
        }
        std::future::pending().await
    }
}

impl StoredBlobs {
    pub(in crate::blobs) async fn add(
        self: &Arc<Self>,
        content: mpsc::Receiver<io::Result<Bytes>>,
        size: Option<u64>,
    ) -> Result<(Blob, bool), BlobError> {
        self.add_with(content, size, |_| std::future::ready(Ok(()))).await
    }

    /// Calls `before_tag` when the hash is known.
    pub(in crate::blobs) async fn add_with<F: Future<Output = Result<(), BlobError>>>(
        self: &Arc<Self>,
        content: mpsc::Receiver<io::Result<Bytes>>,
        size: Option<u64>,
        before_tag: impl FnOnce(BlobHash) -> F,
    ) -> Result<(Blob, bool), BlobError> {
        let reserved_bytes = size.unwrap_or_default();
        let mut reservation = self.space.for_upload(0);
        self.claim_space(&mut reservation, SpaceNeed::of(reserved_bytes)).await?;
        self.add_reserved(content, reservation, reserved_bytes, before_tag).await
    }

    /// Stores content whose first `reserved_bytes` have a reservation.
    pub(in crate::blobs) async fn add_reserved<F: Future<Output = Result<(), BlobError>>>(
        self: &Arc<Self>,
        content: mpsc::Receiver<io::Result<Bytes>>,
        reservation: Reservation,
        reserved_bytes: u64,
        before_tag: impl FnOnce(BlobHash) -> F,
    ) -> Result<(Blob, bool), BlobError> {
        let running = self.leftovers.begin();
        let whole = Arc::<Mutex<_>>::default();
        let (broken, is_broken) = oneshot::channel();
        let source = UploadStream {
            content,
            stored: Arc::clone(self),
            bytes: 0,
            reservation,
            reserved_bytes,
            broken: Some(broken),
            whole: Arc::clone(&whole),
        };
        let (hash, held) = tokio::select! {
            added = self.files.add(stream::unfold(source, UploadStream::next)) => added?,
            Ok(error) = is_broken => return Err(error),
        };
        running.finished();
        before_tag(hash).await?;
        let whole: Option<UploadGuards> = whole.lock().unwrap_or_else(PoisonError::into_inner).take();
        // Keeps the space reserved until the quota counts the blob itself.
        let (reservation, _permit) = whole.map(|whole| (whole.reservation, whole.permit)).unzip();
        let kept = self.keep_in(hash, reservation).await?;
        drop(held);
        Ok(kept)
    }
}
