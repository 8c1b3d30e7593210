//! Fetches blobs from peers into the store of this node.
//!
//! - `job`: the running fetches, and why each one runs.
//! - `run`: the task of one fetch. It asks peers, feeds `transfer`, and carries out its orders.
//! - `transfer`: the state machine of one attempt, without I/O. `plan` has its ranges, and `provider` its peers.
//! - `request`: downloads one part from one provider.
//! - `repair`: replaces the corrupt parts of a blob.

mod job;
mod plan;
mod provider;
mod repair;
mod request;
mod run;
mod transfer;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tokio::sync::Semaphore;
use tracing::warn;

pub(super) use self::job::{BlobFetch, FetchEnd, FetchHandle, FetchReason, Here, Jobs};
pub(super) use self::run::run;
use super::api::{BlobError, BlobHash, BlobState};
use super::providers::{ProviderConnections, Providers};
use super::stored::{StoredBlobs, WANTED, tag};
use super::throttle::Throttle;

/// Blobs that are fetched at the same time; further fetches wait.
const FETCHES_COUNT_MAX: usize = 8;

/// State that all fetches and repairs share.
#[derive(Debug)]
pub(super) struct Fetcher {
    pub(super) stored: Arc<StoredBlobs>,
    pub(super) providers: Arc<ProviderConnections>,
    pub(super) jobs: Jobs,
    throttle: Arc<Throttle>,
    /// Permits to receive a blob.
    permits: Arc<Semaphore>,
    /// Bytes received since the start.
    pub(super) received_bytes: AtomicU64,
    /// Corrupt blobs that were repaired since the start.
    pub(super) repaired: AtomicU64,
}

impl Fetcher {
    pub(super) fn new(
        stored: Arc<StoredBlobs>,
        providers: Arc<dyn Providers>,
        jobs: Jobs,
        throttle: Throttle,
    ) -> Self {
        Self {
            stored,
            providers: Arc::new(ProviderConnections::new(providers)),
            jobs,
            throttle: Arc::new(throttle),
            permits: Arc::new(Semaphore::new(FETCHES_COUNT_MAX)),
            received_bytes: AtomicU64::new(0),
            repaired: AtomicU64::new(0),
        }
    }

    /// Starts a fetch in the background, which a tag keeps over a restart. Returns the state of the blob before that.
    pub(super) async fn request(&self, hash: BlobHash) -> Result<BlobState, BlobError> {
        let state = self.stored.state(hash).await?;
        if !matches!(state, BlobState::Complete { .. }) {
            self.stored.files.set_tag(&tag(WANTED, hash), hash.0).await?;
            self.stored.files.sync_index().await?;
            self.jobs.join(hash, FetchReason::Background).await?;
        }
        Ok(state)
    }

    /// Cancels the background fetch of a blob, but keeps the mark that a document wants it.
    pub(super) async fn end_fetch(&self, hash: BlobHash) -> Result<bool, BlobError> {
        let was = self.stored.files.delete_tag(&tag(WANTED, hash)).await?;
        Ok(self.jobs.cancel(hash) || was)
    }

    /// Continues the background fetches that the last stop of the node has interrupted.
    pub(super) async fn resume(&self) {
        let wanted = match self.stored.files.tags(WANTED).await {
            Ok(wanted) => wanted,
            Err(error) => return warn!("Cannot continue background fetches of blobs: {error}"),
        };
        for (hash, _) in wanted {
            // Fails only when the node is stopping.
            let _ = self.jobs.join(hash, FetchReason::Background).await;
        }
    }
}
