//! Fetches blobs from peers into the store of this node.
//!
//! - `job`: the running fetches, and why each one runs.
//! - `run`: the task of one fetch. It asks peers, feeds `transfer`, and carries out its orders.
//! - `transfer`: the state machine of one attempt, without I/O. `plan` has its ranges, and `provider` its peers.
//! - `pause`: the wait between two attempts. `retries` has its length.
//! - `permits`: how many blobs arrive at the same time.
//! - `turn`: decides which node of a site fetches the blob over a far link.
//! - `observe`: follows the chunks of a provider that has only a part.
//! - `written`: makes the received data survive a crash.
//! - `charging`: counts the blob for the share of a leaf.
//! - `request`: downloads one part from one provider.
//! - `repair`: replaces the corrupt parts of a blob.

mod charging;
mod job;
mod observe;
mod pause;
mod permits;
mod plan;
mod provider;
mod repair;
mod request;
mod retries;
mod run;
mod transfer;
mod turn;
mod written;

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use peat_mesh_core::EndpointId;
use tokio::sync::Semaphore;
use tracing::warn;

pub(super) use self::job::{BlobFetch, FetchEnd, FetchHandle, FetchReason, Here, Jobs};
use self::permits::FetchPermits;
use self::retries::FetchRetries;
pub(super) use self::run::run;
pub(super) use self::turn::SiteRole;
use super::api::{BlobError, BlobHash, BlobState};
use super::claims::Claims;
use super::find::{CopyOrder, CopyState};
use super::holders::Holders;
use super::mirror::MirrorQueue;
use super::providers::{ProviderConnections, Providers};
use super::sending::RunningResponses;
use super::stored::{PINNED, StoredBlobs, WANTED, tag};
use super::throttle::Throttle;
use crate::capacity::SpaceResource;
use crate::sleep::SleepHandle;

/// With this many running and waiting fetches, a write cannot start another one.
const ORDERED_FETCHES_COUNT_MAX: usize = 1024;
/// How long the reply to an order waits for the fetch, in milliseconds.
const ORDER_MS_MAX: u64 = 500;
/// Replies to orders that wait at the same time. Others do not wait, so that streams stay free for queries.
const WAITING_ORDERS_COUNT_MAX: usize = 64;

/// State that all fetches and repairs share.
#[derive(Debug)]
pub(super) struct Fetcher {
    pub(super) stored: Arc<StoredBlobs>,
    pub(super) providers: Arc<ProviderConnections>,
    pub(super) jobs: Jobs,
    pub(super) sleep: SleepHandle,
    claims: Arc<Claims>,
    pub(super) holders: Holders,
    pub(super) mirror: MirrorQueue,
    /// Whether this node hands over its blobs before it stops.
    pub(super) is_stopping: AtomicBool,
    throttle: Arc<Throttle>,
    permits: FetchPermits,
    retries: Mutex<FetchRetries>,
    pub(super) responses: RunningResponses,
    /// Permits to wait with the reply to an order.
    orders: Semaphore,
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
        claims: Arc<Claims>,
        throttle: Throttle,
    ) -> Self {
        Self {
            sleep: providers.sleep(),
            providers: Arc::new(ProviderConnections::new(providers, Arc::clone(&stored.shares))),
            stored,
            jobs,
            claims,
            holders: Holders::default(),
            mirror: MirrorQueue::default(),
            is_stopping: AtomicBool::new(false),
            throttle: Arc::new(throttle),
            permits: FetchPermits::new(),
            retries: Mutex::default(),
            responses: RunningResponses::default(),
            orders: Semaphore::new(WAITING_ORDERS_COUNT_MAX),
            received_bytes: AtomicU64::new(0),
            repaired: AtomicU64::new(0),
        }
    }

    pub(super) fn retries(&self) -> MutexGuard<'_, FetchRetries> {
        self.retries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a peer that connects again should be asked again for all missing blobs. A leaf that sleeps connects all the
    /// time, and a hub learns of new blobs from the offers of its leaves.
    pub(super) fn is_return_news(&self, peer: EndpointId) -> bool {
        self.sleep.view().is_none() && self.providers.all().iter().any(|provider| provider.peer == peer)
    }

    /// Notes that a peer has a blob, so that a node with the secret can copy it.
    pub(super) fn note_offer(&self, hash: BlobHash, peer: EndpointId) {
        if self.claims.members.get().is_some() && self.stored.space.whole_size(hash).is_none() {
            self.mirror.offer(hash, peer);
        }
    }

    /// Returns the size of a blob that is complete on this node, and not known to be corrupt.
    pub(super) fn size_here(&self, hash: BlobHash) -> Option<u64> {
        self.stored.space.whole_size(hash).filter(|_| !self.stored.corruption.is_known(hash))
    }

    /// Works like [`Self::size_here`], but also looks for the blob's file, because the index doesn't notice when another program
    /// removes it. Use this for every reply after which a peer may delete its own copy.
    pub(super) async fn size_on_disk(&self, hash: BlobHash) -> Option<u64> {
        let is_lost = self.stored.files.is_lost(hash, self.size_here(hash)?).await;
        // This node may have deleted the blob in the meantime.
        if is_lost && self.size_here(hash).is_some() {
            self.stored.corruption.found(hash, 0, "its file is missing");
        }
        self.size_here(hash)
    }

    /// Starts a fetch in the background, which a tag keeps over a restart. Returns the state of the blob before that.
    pub(super) async fn request(&self, hash: BlobHash) -> Result<BlobState, BlobError> {
        let state = self.stored.state(hash).await?;
        if !matches!(state, BlobState::Complete { .. }) {
            self.stored.files.set_tag(&tag(WANTED, hash), hash.0).await?;
            self.stored.files.sync_index().await?;
            self.retries().forget(hash);
            self.jobs.join(hash, FetchReason::Background).await?.job.call_hub(self.sleep.need_hub());
        }
        Ok(state)
    }

    /// Carries out the order of a write that waits for replicas, on this node or on a peer.
    pub(super) async fn copy(&self, hash: BlobHash, order: CopyOrder) -> CopyState {
        match self.try_copy(hash, order).await {
            Ok(state) => state,
            Err(BlobError::NotFound { .. } | BlobError::Interrupted { .. }) => CopyState::NotFound,
            Err(BlobError::OverShare) => CopyState::NoSpace,
            Err(error) if !SpaceResource::of_blob_error(&error).is_empty() => CopyState::NoSpace,
            Err(_) => CopyState::Failed,
        }
    }

    async fn try_copy(&self, hash: BlobHash, order: CopyOrder) -> Result<CopyState, BlobError> {
        if order == CopyOrder::Pin
            && self.size_here(hash).is_some()
            && !self.stored.has_tag(PINNED, hash).await?
        {
            self.stored.files.set_tag(&tag(PINNED, hash), [0; 32]).await?;
        }
        let have_bytes = match self.stored.state(hash).await? {
            BlobState::Complete { .. } if self.stored.corruption.is_known(hash) => {
                return Ok(CopyState::Failed);
            }
            // The sender relies on the pin, too.
            BlobState::Complete { .. } => {
                return self.stored.files.sync_index().await.map(|()| CopyState::OnDisk);
            }
            BlobState::Partial { have_bytes, .. } => have_bytes,
            BlobState::Absent => 0,
        };
        if order != CopyOrder::Store {
            return Ok(CopyState::Idle { have_bytes });
        }
        if self.jobs.len() >= ORDERED_FETCHES_COUNT_MAX && self.jobs.progress(hash).is_none() {
            return Ok(CopyState::Busy);
        }
        let handle = self.jobs.join(hash, FetchReason::Replica).await?;
        let Ok(_permit) = self.orders.try_acquire() else { return Ok(CopyState::Fetching { have_bytes }) };
        match tokio::time::timeout(Duration::from_millis(ORDER_MS_MAX), handle.job.attempt_end()).await {
            Ok(FetchEnd::Whole) => Ok(CopyState::OnDisk),
            Ok(end) => Err(end.error(hash)),
            Err(_) => Ok(CopyState::Fetching {
                have_bytes: handle.job.progress.borrow().have_bytes.max(have_bytes),
            }),
        }
    }

    /// Cancels the background fetch of a blob, but keeps the mark that a document wants it.
    pub(super) async fn end_fetch(&self, hash: BlobHash) -> Result<bool, BlobError> {
        let was = self.stored.files.delete_tag(&tag(WANTED, hash)).await?;
        let was_running = self.jobs.cancel(hash);
        if was {
            // Otherwise, the fetch would continue after a crash.
            self.stored.files.sync_index().await?;
        }
        Ok(was_running || was)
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
