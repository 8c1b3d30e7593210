//! The file of an unfinished upload: `| offset: u64, little endian | head as a line of JSON | content |`.
//!
//! The offset is written after the content is on disk. After a power cut, the length of a file says nothing about its bytes.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tracing::debug;

use crate::blobs::api::BlobError;
use crate::blobs::gc::delete::blocking;
use crate::blobs::quota::io_failed;
use crate::files::private;

/// Longest head that a start reads, in bytes.
const HEAD_BYTES_MAX: u64 = 64 * 1024;

/// What is known about an upload from its start.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PartHead {
    pub(super) owner: String,
    pub(super) size: u64,
    pub(super) metadata: Option<String>,
}

impl PartHead {
    /// Returns the start of a file without content.
    fn bytes(&self) -> io::Result<Vec<u8>> {
        Ok([&0_u64.to_le_bytes()[..], &serde_json::to_vec(self)?, b"\n"].concat())
    }
}

/// An upload from before the start.
#[derive(Debug)]
pub(in crate::blobs) struct FoundPart {
    pub(super) id: String,
    pub(super) head: PartHead,
    pub(super) offset: u64,
    /// Time since its last byte; zero if the clock has gone back.
    pub(super) age: Duration,
}

/// Returns the folder of the uploads in that of the blobs.
pub(super) fn folder(blobs: &Path) -> PathBuf {
    blobs.join("uploads")
}

/// Returns the uploads in the folder of the blobs, and removes those that cannot be read. Their clients start again.
pub(in crate::blobs) fn find_parts(blobs: &Path) -> Vec<FoundPart> {
    let paths = fs::read_dir(folder(blobs)).into_iter().flatten().flatten().map(|entry| entry.path());
    let read_or_remove = |path: PathBuf| {
        let found = read(&path).inspect_err(|cause| {
            debug!(path = %path.display(), %cause, "Removing an upload that cannot be read");
            let _ = fs::remove_file(&path);
        });
        found.ok()
    };
    paths.filter_map(read_or_remove).collect()
}

fn read(path: &Path) -> io::Result<FoundPart> {
    let file = File::open(path)?;
    let facts = file.metadata()?;
    let (mut start, mut offset, mut line) =
        (BufReader::new(file.take(HEAD_BYTES_MAX)), [0; 8], String::new());
    start.read_exact(&mut offset)?;
    start.read_line(&mut line)?;
    let (head, offset): (PartHead, _) = (serde_json::from_str(&line)?, u64::from_le_bytes(offset));
    if offset > head.size || facts.len() < offset.saturating_add(head.bytes()?.len() as u64) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let id = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(FoundPart { id, head, offset, age: facts.modified()?.elapsed().unwrap_or_default() })
}

/// An open file. Positions are those in the content.
pub(super) struct PartFile {
    file: Arc<File>,
    head_bytes: u64,
    threads: Arc<Semaphore>,
}

impl PartFile {
    /// Opens a file that has `offset` bytes of content, or creates an empty one.
    pub(super) async fn open(
        threads: &Arc<Semaphore>,
        path: PathBuf,
        head: &PartHead,
        offset: u64,
    ) -> Result<Self, BlobError> {
        let (head, shared) = (head.clone(), Arc::clone(threads));
        let open = move || {
            let head = head.bytes()?;
            path.parent().map_or(Ok(()), private::create_folder)?;
            let file = private::create_file().truncate(offset == 0).open(path)?;
            if offset == 0 {
                file.write_all_at(&head, 0)?;
            }
            let head_bytes = head.len() as u64;
            // Somebody has removed the file, and a write would leave zeros in its place.
            if file.metadata()?.len() < head_bytes + offset {
                return Ok(None);
            }
            io::Result::Ok(Some(Self { file: Arc::new(file), head_bytes, threads: shared }))
        };
        let opened = on_thread(threads, open).await?;
        opened.ok_or_else(|| BlobError::Source("the file of the upload is lost; start it again".to_owned()))
    }

    pub(super) async fn write(&self, at: u64, piece: Bytes) -> Result<(), BlobError> {
        let at = self.head_bytes + at;
        self.with(move |file| file.write_all_at(&piece, at)).await
    }

    pub(super) async fn read(&self, at: u64, length: usize) -> Result<Bytes, BlobError> {
        let (at, mut piece) = (self.head_bytes + at, vec![0; length]);
        self.with(move |file| file.read_exact_at(&mut piece, at).map(|()| piece.into())).await
    }

    /// Puts the content up to `end` on disk, and notes that. A power cut can lose the note, and the client then sends more again.
    pub(super) async fn sync(&self, end: u64) -> Result<(), BlobError> {
        self.with(move |file| file.sync_data().and_then(|()| file.write_all_at(&end.to_le_bytes(), 0))).await
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BlobError> {
        let file = Arc::clone(&self.file);
        on_thread(&self.threads, move || work(&file)).await
    }
}

/// Runs work on a file, once one of the threads is free.
pub(super) async fn on_thread<T: Send + 'static>(
    threads: &Semaphore,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, BlobError> {
    let _permit = threads.acquire().await;
    blocking(move || work().map_err(|error| io_failed(&error))).await
}
