//! Uploads that arrive in several requests. Their bytes wait in a file of their own, and become a blob with the last one.
//!
//! One request at a time has an upload. Its work runs in a task of the store, because a request ends with its connection, and what
//! has arrived must still be written.
//!
//! - `writing`: the work of one request.
//! - `part`: the file of an upload.
//! - `eviction`: which uploads go before they expire.

mod eviction;
mod part;
mod writing;

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{OwnedMutexGuard, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::part::PartHead;
pub(super) use self::part::{FoundPart, find_parts};
use super::api::{BlobError, BlobHash};
use super::hidden::HiddenBlobs;
use super::quota::Reservation;
use super::stored::StoredBlobs;

/// An upload is removed this long after its last byte.
const LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
/// Interval of the search for expired uploads.
const SWEEP_EVERY: Duration = Duration::from_secs(60);
/// Most uploads that are copied into the store at the same time. Each reads about 1 MiB ahead.
const COPIES_COUNT_MAX: usize = 8;
/// Most threads that read and write parts. On a slow disk, each running upload would otherwise take one.
const THREADS_COUNT_MAX: usize = 16;
/// Most jobs that wait for their task.
const JOBS_COUNT_MAX: usize = 64;

/// Why a request for an upload failed.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The upload does not exist, or belongs to another caller.
    #[error(
        "this node has no such upload from this client; it may have expired, or be on another node. Start it again"
    )]
    Unknown,
    /// The bytes do not continue the upload.
    #[error("the upload has {0} bytes, and must continue at that offset")]
    Offset(u64),
    /// A later request has taken the upload.
    #[error("another request is continuing this upload")]
    Superseded,
    /// The bytes go beyond the size.
    #[error(
        "the upload has more than the {0} bytes of its Upload-Length; start it again with the right length"
    )]
    TooLong(u64),
    /// The store has refused the bytes.
    #[error(transparent)]
    Blob(#[from] BlobError),
}

/// An upload after a request.
#[derive(Debug, Clone)]
pub struct UploadStatus {
    /// The name of the upload, 32 hex digits.
    pub id: String,
    /// Length of the whole file, in bytes.
    pub size: u64,
    /// Number of bytes that are on disk.
    pub offset: u64,
    /// What the client has said about the file.
    pub metadata: Option<String>,
    /// The blob. It is set exactly if `offset` equals `size`.
    pub hash: Option<BlobHash>,
    /// Time until the node removes the upload.
    pub expires_in: Duration,
}

/// The unfinished uploads of a node, and the results of finished ones.
#[derive(Debug)]
pub struct Uploads {
    folder: PathBuf,
    stored: Arc<StoredBlobs>,
    hidden: HiddenBlobs,
    table: Mutex<HashMap<String, Arc<UploadEntry>>>,
    jobs: mpsc::Sender<UploadJob>,
    copies: Semaphore,
    threads: Arc<Semaphore>,
}

pub(super) type UploadJob = BoxFuture<'static, ()>;

#[derive(Debug)]
struct UploadEntry {
    id: String,
    head: PartHead,
    /// Has a receiver for each request that waits for `progress`, and changes when one comes.
    waiting: watch::Sender<()>,
    progress: Arc<tokio::sync::Mutex<UploadProgress>>,
}

#[derive(Debug)]
struct UploadProgress {
    offset: u64,
    /// The space of the whole file while a request sends bytes, and otherwise of the bytes up to `offset`.
    space: Reservation,
    expires: Instant,
    hash: Option<BlobHash>,
    is_removed: bool,
}

/// An upload, while one request has it.
struct UploadTurn {
    uploads: Arc<Uploads>,
    entry: Arc<UploadEntry>,
    progress: OwnedMutexGuard<UploadProgress>,
}

impl Uploads {
    /// Returns the uploads, and the jobs for [`Uploads::run`].
    pub(super) fn new(
        stored: Arc<StoredBlobs>,
        hidden: HiddenBlobs,
        found: Vec<FoundPart>,
    ) -> (Arc<Self>, mpsc::Receiver<UploadJob>) {
        let (jobs, queue) = mpsc::channel(JOBS_COUNT_MAX);
        let (folder, copies) = (part::folder(stored.files.folder()), Semaphore::new(COPIES_COUNT_MAX));
        let threads = Arc::new(Semaphore::new(THREADS_COUNT_MAX));
        let uploads = Self { folder, stored, hidden, table: Mutex::default(), jobs, copies, threads };
        for FoundPart { id, head, offset, age } in found {
            let entry = uploads.entry(&id, head, offset, LIFETIME.saturating_sub(age));
            uploads.table().insert(id, entry);
        }
        (Arc::new(uploads), queue)
    }

    /// Runs the jobs of requests, and removes expired and abandoned uploads.
    pub(super) async fn run(self: Arc<Self>, mut jobs: mpsc::Receiver<UploadJob>) {
        let (mut tasks, mut sweeps) = (JoinSet::new(), tokio::time::interval(SWEEP_EVERY));
        tasks.spawn(Arc::clone(&self).evict_on_request());
        loop {
            tokio::select! {
                Some(job) = jobs.recv() => drop(tasks.spawn(job)),
                Some(_) = tasks.join_next() => {}
                _ = sweeps.tick() => {
                    for mut turn in self.idle().into_iter().filter(|turn| turn.progress.expires <= Instant::now()) {
                        tasks.spawn(async move { turn.remove().await });
                    }
                }
            }
        }
    }

    /// Starts an upload. With the same `key` and `size`, an owner gets the earlier upload again.
    ///
    /// # Errors
    /// When the rest of the file does not fit.
    pub async fn create(
        self: &Arc<Self>,
        owner: &str,
        key: Option<&[u8]>,
        size: u64,
        metadata: Option<String>,
    ) -> Result<UploadStatus, UploadError> {
        let random: [u8; 16] = rand::random();
        let mut name = blake3::Hasher::new_keyed(blake3::hash(owner.as_bytes()).as_bytes());
        name.update(&size.to_le_bytes()).update(key.unwrap_or(&random));
        let id = HEXLOWER.encode(&name.finalize().as_bytes()[..16]);
        let head = PartHead { owner: owner.to_owned(), size, metadata };
        self.make_place().await;
        let turn = loop {
            let new = || self.entry(&id, head.clone(), 0, LIFETIME);
            let entry = Arc::clone(self.table().entry(id.clone()).or_insert_with(new));
            if let Some(turn) = self.take(entry).await {
                break turn;
            }
        };
        self.spawn(turn.begin()).await
    }

    /// Returns the status of an upload. A request that still sends bytes ends first, so the offset stays valid.
    ///
    /// # Errors
    /// When the owner has no such upload, or its last byte is here and the store fails.
    pub async fn status(self: &Arc<Self>, owner: &str, id: &str) -> Result<UploadStatus, UploadError> {
        self.spawn(self.find(owner, id).await?.report()).await
    }

    /// Adds what the channel delivers until it is closed or has an error. The bytes before an error stay.
    ///
    /// # Errors
    /// When the owner has no such upload, `offset` is not its end, or the bytes do not fit.
    pub async fn append(
        self: &Arc<Self>,
        owner: &str,
        id: &str,
        offset: u64,
        content: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<UploadStatus, UploadError> {
        self.spawn(self.find(owner, id).await?.append(offset, content)).await
    }

    /// Removes an upload. Its blob stays, if it has one.
    ///
    /// # Errors
    /// When the owner has no such upload.
    pub async fn remove(self: &Arc<Self>, owner: &str, id: &str) -> Result<(), UploadError> {
        let mut turn = self.find(owner, id).await?;
        self.spawn(async move { turn.remove().map(Ok).await }).await
    }

    /// Returns what unfinished uploads count against the limit for all blobs, in bytes. A running one counts with its whole size.
    #[must_use]
    pub fn unfinished_bytes(&self) -> u64 {
        self.stored.space.upload_bytes()
    }

    fn table(&self) -> MutexGuard<'_, HashMap<String, Arc<UploadEntry>>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn entry(&self, id: &str, head: PartHead, offset: u64, lifetime: Duration) -> Arc<UploadEntry> {
        let (space, expires) = (self.stored.space.for_upload(offset), Instant::now() + lifetime);
        let progress =
            Arc::new(UploadProgress { offset, space, expires, hash: None, is_removed: false }.into());
        Arc::new(UploadEntry { id: id.to_owned(), head, waiting: watch::Sender::new(()), progress })
    }

    async fn find(self: &Arc<Self>, owner: &str, id: &str) -> Result<UploadTurn, UploadError> {
        let entry = self.table().get(id).filter(|entry| entry.head.owner == owner).cloned();
        self.take(entry.ok_or(UploadError::Unknown)?).await.ok_or(UploadError::Unknown)
    }

    /// Waits until the request before has ended. Returns `None` if that has removed the upload.
    async fn take(self: &Arc<Self>, entry: Arc<UploadEntry>) -> Option<UploadTurn> {
        let _waiting = entry.waiting.subscribe();
        entry.waiting.send_replace(());
        let progress = Arc::clone(&entry.progress).lock_owned().await;
        (!progress.is_removed).then(|| UploadTurn { uploads: Arc::clone(self), entry, progress })
    }

    /// Takes all uploads that have no request.
    fn idle(self: &Arc<Self>) -> Vec<UploadTurn> {
        let take = |entry: &Arc<UploadEntry>| {
            let progress = Arc::clone(&entry.progress).try_lock_owned().ok()?;
            Some(UploadTurn { uploads: Arc::clone(self), entry: Arc::clone(entry), progress })
        };
        self.table().values().filter_map(take).collect()
    }

    /// Runs some work to its end, even if the caller stops waiting.
    async fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, UploadError>> + Send + 'static,
    ) -> Result<T, UploadError> {
        let guard = &self.stored.files.guard;
        guard.known().map_err(BlobError::from)?;
        let (reply, result) = oneshot::channel();
        // A job that is not taken drops its reply.
        let _ = self.jobs.send(work.map(|done| drop(reply.send(done))).boxed()).await;
        let result = result.await.map_err(|_| BlobError::Store("the store is closed".to_owned()))?;
        guard.check_async().await.map_err(BlobError::from)?;
        result
    }
}
