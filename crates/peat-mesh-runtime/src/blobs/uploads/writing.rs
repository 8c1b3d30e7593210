//! The work of one request on an upload: reserves space, writes bytes, and makes the blob.

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::part::PartFile;
use super::{LIFETIME, UploadError, UploadStatus, UploadTurn};
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::gc::delete::blocking;
use crate::blobs::quota::{Reservation, in_blocks, io_failed};
use crate::blobs::stored::{UNREFERENCED, WHOLE};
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
        self.progress.expires = Instant::now() + LIFETIME;
        let reserved = self.reserve_rest().await.map(drop);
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

    /// Makes the blob once all bytes are here. An upload that the store refuses is removed, or its part would keep others from ending.
    async fn conclude(mut self, mut result: Result<(), UploadError>) -> Result<UploadStatus, UploadError> {
        if result.is_ok() && self.progress.offset == self.entry.head.size && self.progress.hash.is_none() {
            result = self.store().await.map_err(UploadError::Blob);
        }
        if let Err(UploadError::TooLong(_) | UploadError::Blob(_)) = result {
            self.remove().await;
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
        stored.unmark(UNREFERENCED, hash).await?;
        stored.files.sync_index().await.map(|()| true)
    }

    /// Reserves the space of the missing bytes. Between requests, only those that have arrived count.
    async fn reserve_rest(&self) -> Result<Option<Reservation>, UploadError> {
        if self.progress.hash.is_some() {
            return Ok(None);
        }
        let (stored, size) = (&self.uploads.stored, self.entry.head.size);
        let rest = in_blocks(size) - in_blocks(self.progress.offset);
        // In the end, the disk has the file twice for a moment.
        let on_disk = rest.saturating_add(size);
        loop {
            let (bytes, error) = match stored.space.check(on_disk).map(|()| stored.space.reserve(rest)) {
                Ok(Ok(reservation)) => return Ok(Some(reservation)),
                Ok(Err(error)) => (rest, error),
                Err(error) => (on_disk, error),
            };
            if !stored.make_room(bytes).await {
                return Err(error.into());
            }
        }
    }

    async fn write(&mut self, mut content: mpsc::Receiver<io::Result<Bytes>>) -> Result<(), UploadError> {
        let _rest = self.reserve_rest().await?;
        let entry = self.entry.clone();
        let file = PartFile::open(self.path(), &entry.head, self.progress.offset).await?;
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
            file.write(end, piece).await?;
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
            self.progress.space = self.uploads.stored.space.occupy(end);
            self.progress.expires = Instant::now() + LIFETIME;
        }
        Ok(())
    }

    /// Copies the file into the store, and removes it.
    async fn store(&mut self) -> Result<(), BlobError> {
        let (uploads, size) = (self.uploads.clone(), self.entry.head.size);
        let _permit = uploads.copies.acquire().await;
        let file = PartFile::open(self.path(), &self.entry.head, size).await?;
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
        // The store reserves the same space again.
        self.progress.space = uploads.stored.space.occupy(0);
        let adding = uploads.stored.add_with(content, Some(size), |hash| uploads.hidden.note_upload(hash));
        self.progress.hash = Some(tokio::join!(reading, adding).1?.0.hash);
        self.remove_file().await;
        Ok(())
    }

    pub(super) async fn remove(&mut self) {
        self.remove_file().await;
        self.progress.space = self.uploads.stored.space.occupy(0);
        self.progress.is_removed = true;
        self.uploads.table().remove(&self.entry.id);
    }

    async fn remove_file(&self) {
        let path = self.path();
        if let Err(cause) =
            blocking(move || private::remove_file(&path).map_err(|error| io_failed(&error))).await
        {
            warn!("Cannot remove the file of an upload; the next start tries again: {cause}");
        }
    }
}
