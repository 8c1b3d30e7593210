//! The work of one request on an upload: reserves space, writes bytes, and makes the blob.

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::part::{PartFile, on_thread};
use super::{LIFETIME, UploadError, UploadStatus, UploadTurn};
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::quota::{SpaceNeed, in_blocks};
use crate::blobs::stored::WHOLE;
use crate::files::private;

/// A crash loses at most this many bytes of a running request.
const SYNC_EVERY_BYTES: u64 = 16 * 1024 * 1024;
/// While another request waits, a request ends after this time without data. Its last bytes can still be in the socket.
const SILENCE_MAX: Duration = Duration::from_millis(250);
/// Longest time that a request goes on while another one waits.
const YIELD_WITHIN: Duration = Duration::from_secs(2);
/// Size of the pieces in which the file is copied into the store, in bytes.
const COPY_PIECE_BYTES: u64 = 256 * 1024;

impl UploadTurn {
    fn path(&self) -> PathBuf {
        self.uploads.folder.join(&self.entry.id)
    }

    /// Checks that the rest of the file fits.
    pub(super) async fn begin(mut self) -> Result<UploadStatus, UploadError> {
        self.check_blob().await?;
        let reserved = if self.progress.hash.is_some() { Ok(()) } else { self.reserve_rest().await };
        // A refusal renews nothing, or clients that keep asking could block each other for good.
        if reserved.is_ok() {
            self.progress.expires = Instant::now() + LIFETIME;
        }
        self.conclude(reserved).await
    }

    pub(super) async fn report(mut self) -> Result<UploadStatus, UploadError> {
        self.check_blob().await?;
        self.conclude(Ok(())).await
    }

    pub(super) async fn append(
        mut self,
        offset: u64,
        content: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<UploadStatus, UploadError> {
        self.check_blob().await?;
        if offset != self.progress.offset {
            return Err(UploadError::Offset(self.progress.offset));
        }
        let written = if self.progress.hash.is_some() { Ok(()) } else { self.write(content).await };
        self.conclude(written).await
    }

    /// Makes the blob once all bytes are here. An upload that lacks space keeps its part, and can continue when there is some.
    async fn conclude(mut self, mut result: Result<(), UploadError>) -> Result<UploadStatus, UploadError> {
        if result.is_ok() && self.progress.offset == self.entry.head.size && self.progress.hash.is_none() {
            result = self.store().await.map_err(UploadError::Blob);
        }
        let part_bytes = if self.progress.hash.is_some() { 0 } else { self.progress.offset };
        self.progress.space.resize(part_bytes);
        match result {
            Err(UploadError::Blob(BlobError::Full { .. } | BlobError::Quota { .. })) if part_bytes > 0 => {}
            Err(UploadError::TooLong(_) | UploadError::Blob(_)) => self.remove().await,
            _ => {}
        }
        result.map(|()| UploadStatus {
            id: self.entry.id.clone(),
            size: self.entry.head.size,
            offset: self.progress.offset,
            metadata: self.entry.head.metadata.clone(),
            hash: self.progress.hash,
            expires_in: self.progress.expires.saturating_duration_since(Instant::now()),
        })
    }

    /// Starts a finished upload again if its blob is gone. A client that is told the hash sends no bytes, and then references the file.
    async fn check_blob(&mut self) -> Result<(), BlobError> {
        if let Some(hash) = self.progress.hash
            && !self.renew(hash).await?
        {
            (self.progress.hash, self.progress.offset) = (None, 0);
        }
        Ok(())
    }

    /// Restarts the grace period of a blob, as an upload does. Returns `false` if the client must send it again.
    async fn renew(&self, hash: BlobHash) -> Result<bool, BlobError> {
        let stored = &self.uploads.stored;
        let _tagging = stored.tagging.read().await;
        if self.uploads.hidden.is_erased(hash)?
            || stored.corruption.is_known(hash)
            || !stored.has_tag(WHOLE, hash).await?
        {
            return Ok(false);
        }
        stored.renew(hash, true).await?;
        stored.files.sync_index().await.map(|()| true)
    }

    /// Reserves the space of the missing bytes, until the request concludes.
    async fn reserve_rest(&mut self) -> Result<(), UploadError> {
        let offset = self.progress.offset;
        Ok(self.claim_space(offset, Some(in_blocks(self.entry.head.size) - in_blocks(offset))).await?)
    }

    /// Checks that the disk can take the bytes after `end`, and the copy of the file in the store.
    ///
    /// An upload writes only while that holds. So when many fill a disk together, some stop early, and the others can end.
    async fn claim_space(&mut self, end: u64, to_reserve: Option<u64>) -> Result<(), BlobError> {
        let size = self.entry.head.size;
        let need = SpaceNeed { on_disk: (size - end).saturating_add(size), to_reserve };
        self.uploads.stored.claim_space(&mut self.progress.space, need).await
    }

    async fn write(&mut self, mut content: mpsc::Receiver<io::Result<Bytes>>) -> Result<(), UploadError> {
        self.reserve_rest().await?;
        let entry = self.entry.clone();
        let file =
            PartFile::open(&self.uploads.threads, self.path(), &entry.head, self.progress.offset).await?;
        let mut end = self.progress.offset;
        let mut wanted = pin!(async {
            let mut arrivals = entry.waiting.subscribe();
            // One receiver is this one.
            while entry.waiting.receiver_count() < 2 && arrivals.changed().await.is_ok() {}
        });
        let mut deadline: Option<Instant> = None;
        let ended = loop {
            let piece = tokio::select! {
                biased;
                () = &mut wanted, if deadline.is_none() => {
                    deadline = Some(Instant::now() + YIELD_WITHIN);
                    continue;
                }
                piece = content.recv() => piece,
                () = sleep(SILENCE_MAX), if deadline.is_some() => break Err(UploadError::Superseded),
            };
            // The sender of an error knows it.
            let Some(Ok(piece)) = piece else { break Ok(()) };
            let length = piece.len() as u64;
            if length > entry.head.size - end {
                return Err(UploadError::TooLong(entry.head.size));
            }
            if let Err(error) = self.claim_space(end, None).and_then(|()| file.write(end, piece)).await {
                break Err(error.into());
            }
            end += length;
            if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                break Err(UploadError::Superseded);
            }
            if end - self.progress.offset >= SYNC_EVERY_BYTES {
                self.confirm(&file, end).await?;
            }
        };
        drop(content);
        self.confirm(&file, end).await?;
        ended
    }

    async fn confirm(&mut self, file: &PartFile, end: u64) -> Result<(), BlobError> {
        if end > self.progress.offset {
            file.sync(end).await?;
            self.progress.offset = end;
            self.progress.expires = Instant::now() + LIFETIME;
        }
        Ok(())
    }

    /// Copies the file into the store, and removes it.
    async fn store(&mut self) -> Result<(), BlobError> {
        let (uploads, size) = (self.uploads.clone(), self.entry.head.size);
        let _permit = uploads.copies.acquire().await;
        self.claim_space(size, None).await?;
        let file = PartFile::open(&uploads.threads, self.path(), &self.entry.head, size).await?;
        let (pieces, content) = mpsc::channel(2);
        let reading = async move {
            for at in (0..size).step_by(COPY_PIECE_BYTES as usize) {
                let piece = file.read(at, COPY_PIECE_BYTES.min(size - at) as usize).await;
                let is_last = piece.is_err();
                if pieces.send(piece.map_err(io::Error::other)).await.is_err() || is_last {
                    return;
                }
            }
        };
        let space = std::mem::replace(&mut self.progress.space, uploads.stored.space.for_upload(0));
        let adding =
            uploads.stored.add_reserved(content, space, size, |hash| uploads.hidden.note_upload(hash));
        self.progress.hash = Some(tokio::join!(reading, adding).1?.0.hash);
        self.remove_file().await;
        Ok(())
    }

    pub(super) async fn remove(&mut self) {
        self.remove_file().await;
        self.progress.space.resize(0);
        self.progress.is_removed = true;
        self.uploads.table().remove(&self.entry.id);
    }

    async fn remove_file(&self) {
        let path = self.path();
        if let Err(cause) = on_thread(&self.uploads.threads, move || private::remove_file(&path)).await {
            warn!("Cannot remove the file of an upload; the next start tries again: {cause}");
        }
    }
}
