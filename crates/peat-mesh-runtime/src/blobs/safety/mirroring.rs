//! Copies the blobs of the collections without a policy, so that a file survives the loss of a disk as its document does.
//!
//! A copy begins when `survey` learns that a peer has a blob. The blobs of near peers are always copied. A far link may be metered, so
//! a blob crosses it only if its reference is new, and if the far peer has [chosen](super::second_copy) this node for the second copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use peat_mesh_core::index::blob_refs::Policy;
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{ConnId, EndpointId};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::debug;

use super::BlobSafety;
use super::second_copy::RENEW_EVERY;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::fetch::{FetchEnd, FetchReason};
use crate::blobs::find::{Availability, CopyOrder, CopyState};
use crate::blobs::gc::delete::blocking;
use crate::blobs::mirror::BLOBS_COUNT_MAX;
use crate::blobs::sender;
use crate::blobs::stored::tag;

/// Prefix of the marks that keep a blob [new](crate::blobs::mirror::MirrorQueue::is_new) over a restart.
const NEW: &str = "new:";
/// Copies that run at the same time from one peer, so that a slow peer holds up no other.
const PEER_COPIES_COUNT_MAX: usize = 4;
/// New references that are handled at a time.
const NEWS_COUNT_MAX: usize = 256;
/// Pause before the failed copies of a peer are tried again. It doubles each time, up to the maximum.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// How often a running copy checks that a document still references its blob.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How often the new blobs are checked for those that have arrived in another way, or have lost their reference.
const REVIEW_EVERY: Duration = Duration::from_secs(60);

/// The copies from one peer.
#[derive(Debug, Default)]
struct MirrorSource {
    conn: Option<ConnId>,
    running_count: usize,
    failed: BTreeSet<BlobHash>,
    retry_at: Option<Instant>,
    /// Retries since the last copy that has arrived.
    retries_count: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MirrorEnd {
    Copied,
    Needless,
    Failed,
}

impl BlobSafety {
    /// Runs until the node stops. Only a node with the secret makes copies.
    pub(super) async fn mirror(&self) {
        if self.references.claims.members.get().is_some() {
            tokio::join!(self.follow_references(), self.copy_offers());
        }
    }

    /// Keeps the marks of new blobs, and makes sure that this node learns who has them.
    async fn follow_references(&self) {
        let (queue, stored) = (&self.fetcher.mirror, &self.fetcher.stored);
        // The check `blobs` reports a store that fails.
        stored.files.tags(NEW).await.into_iter().flatten().for_each(|(hash, _)| queue.arrived(hash));
        let mut review_at = Instant::now() + REVIEW_EVERY;
        loop {
            let news = queue.take_news(NEWS_COUNT_MAX);
            let is_idle = news.is_empty();
            for hash in news {
                if let Err(cause) = self.follow_reference(hash).await {
                    debug!(%hash, %cause, "Cannot note a blob that may need a second copy");
                }
            }
            if Instant::now() >= review_at {
                for hash in queue.all_new() {
                    if !self.is_mirrored(hash).await {
                        queue.settle(hash);
                    }
                }
                review_at = Instant::now() + REVIEW_EVERY;
            }
            if is_idle {
                tokio::select! {
                    () = queue.has_news.notified() => {}
                    () = sleep_until(review_at) => {}
                }
            }
        }
    }

    async fn follow_reference(&self, hash: BlobHash) -> Result<(), BlobError> {
        let (queue, stored, holders) = (&self.fetcher.mirror, &self.fetcher.stored, &self.fetcher.holders);
        if !queue.is_new(hash) {
            return stored.unmark(NEW, hash).await;
        }
        if !stored.has_tag(NEW, hash).await? {
            stored.files.set_tag(&tag(NEW, hash), [0; 32]).await?;
        }
        if let Some(holder) = holders.of(hash) {
            queue.offer(hash, holder);
        }
        // The survey tells a peer with a scope no hash by itself. The sender of the document knows it already.
        let Some(blob) = self.references.among(vec![hash]).await?.pop() else { return Ok(()) };
        let references = Arc::clone(&self.references);
        let name = blocking(move || {
            sender(&*references.documents()?, &blob.doc).map_err(|error| BlobError::Store(error.to_string()))
        });
        let (name, views) = (name.await?, self.views());
        let sender =
            views.iter().find(|view| name.is_some() && view.name == name && !self.is_leaf(view.peer));
        if let Some(sender) = sender.filter(|_| !self.references.is_wanted(hash)) {
            holders.doubt(hash, Some(sender.peer));
        }
        Ok(())
    }

    /// Starts the copies from each connected peer, and tries failed ones again.
    async fn copy_offers(&self) {
        let queue = &self.fetcher.mirror;
        let (mut sources, mut copies) =
            (BTreeMap::<EndpointId, MirrorSource>::new(), FuturesUnordered::new());
        let (mut views, mut has_views) = (self.views.clone(), true);
        loop {
            let known = Arc::clone(&views.borrow_and_update());
            let conn_of = |peer| known.iter().find(|view| view.peer == peer).map(|view| view.conn);
            for (peer, source) in &mut sources {
                let conn = conn_of(*peer).flatten();
                let has_returned = std::mem::replace(&mut source.conn, conn) != conn && conn.is_some();
                if source.retry_at.take_if(|at| has_returned || *at <= Instant::now()).is_some() {
                    source.retries_count += 1;
                    std::mem::take(&mut source.failed).into_iter().for_each(|hash| queue.offer(hash, *peer));
                }
            }
            for peer in queue.offering_peers() {
                let (conn, source) = (conn_of(peer), sources.entry(peer).or_default());
                source.conn = conn.flatten();
                while source.conn.is_some()
                    && source.running_count < PEER_COPIES_COUNT_MAX
                    && let Some(hash) = queue.take_offer(peer)
                {
                    source.running_count += 1;
                    copies.push(async move { (peer, hash, self.copy_from(peer, hash).await) });
                }
                // A peer that is away must not use up the room for the offers of the others.
                if source.conn.is_none() && queue.is_crowded() {
                    queue.skip_offers(peer);
                }
            }
            if queue.take_skipped() {
                self.fetcher.holders.doubt_all();
            }
            let retry_at = sources.values().filter_map(|source| source.retry_at).min();
            tokio::select! {
                () = queue.has_offers.notified() => {}
                changed = views.changed(), if has_views => has_views = changed.is_ok(),
                () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
                Some((peer, hash, end)) = copies.next() => sources.entry(peer).or_default().finish(hash, end),
            }
        }
    }

    fn is_leaf(&self, peer: EndpointId) -> bool {
        let members = self.references.claims.members.get();
        members.is_some_and(|list| list.borrow().invitation(peer).is_some_and(|it| it.rights().is_leaf()))
    }

    /// Returns whether a blob is missing, and only documents without a policy want it.
    async fn is_mirrored(&self, hash: BlobHash) -> bool {
        let is_open =
            self.fetcher.stored.space.whole_size(hash).is_none() && !self.fetcher.mirror.is_declined(hash);
        // If the store fails, the next offer or start tries again.
        is_open
            && self
                .references
                .among(vec![hash])
                .await
                .is_ok_and(|found| found.iter().any(|blob| blob.policy == Policy::Mirrored))
    }

    async fn copy_from(&self, peer: EndpointId, hash: BlobHash) -> MirrorEnd {
        let (queue, views) = (&self.fetcher.mirror, self.views());
        let is_near = |view: &PeerView| view.conn.is_some() && view.distance == Distance::Near;
        let is_far = !views.iter().any(|view| view.peer == peer && is_near(view));
        // A claim fetches the blob from anywhere, and a leaf delivers its own.
        if is_far && !queue.is_new(hash) || self.is_leaf(peer) || self.references.is_wanted(hash) {
            return MirrorEnd::Needless;
        }
        if !self.is_mirrored(hash).await {
            queue.settle(hash);
            return MirrorEnd::Needless;
        }
        let bytes_max = self.fetcher.stored.space.room_for_copies();
        if bytes_max == 0 {
            return MirrorEnd::Failed;
        }
        if is_far {
            match self.fetcher.providers.order(peer, hash, CopyOrder::Yield, 0).await {
                Some(CopyState::OnDisk) => {}
                Some(CopyState::Copied) => {
                    queue.settle(hash);
                    return MirrorEnd::Needless;
                }
                // The peer has lost the blob, and the survey finds any other that has it.
                Some(CopyState::Idle { .. }) => return MirrorEnd::Needless,
                _ => return MirrorEnd::Failed,
            }
        }
        // The near peers take part, so that the blob enters this site only once, even from a peer that lets everyone fetch it.
        let site =
            views.iter().filter(|view| is_near(view) && view.scope.is_none() && !self.is_leaf(view.peer));
        let from = site.map(|view| view.peer).chain([peer]).collect();
        match self.fetch_copy(hash, FetchReason::Mirror { from, bytes_max }, is_far.then_some(peer)).await {
            FetchEnd::Whole => {
                queue.settle(hash);
                MirrorEnd::Copied
            }
            FetchEnd::NotFound { .. }
                if self.ask(peer, hash, 0).await.is_some_and(|(has, _)| has != Availability::Whole) =>
            {
                MirrorEnd::Needless
            }
            _ => MirrorEnd::Failed,
        }
    }

    /// Makes one attempt, for as long as a document references the blob. `far_peer` is reminded that this node makes the second copy.
    async fn fetch_copy(
        &self,
        hash: BlobHash,
        reason: FetchReason,
        far_peer: Option<EndpointId>,
    ) -> FetchEnd {
        let job = match self.fetcher.jobs.join(hash, reason).await {
            Ok(handle) => Arc::clone(&handle.job),
            Err(error) => return FetchEnd::Store(error.to_string()),
        };
        let watching = async {
            let mut renewed_at = Instant::now();
            while self.is_mirrored(hash).await {
                if let Some(peer) = far_peer.filter(|_| renewed_at.elapsed() >= RENEW_EVERY) {
                    renewed_at = Instant::now();
                    if self.fetcher.providers.order(peer, hash, CopyOrder::Yield, 0).await
                        == Some(CopyState::Copied)
                    {
                        break;
                    }
                }
                sleep(CHECK_EVERY).await;
            }
        };
        let end = tokio::select! {
            end = job.attempt_end() => end,
            () = watching => FetchEnd::NotWanted,
        };
        job.end_mirror();
        end
    }
}

impl MirrorSource {
    fn finish(&mut self, hash: BlobHash, end: MirrorEnd) {
        self.running_count -= 1;
        match end {
            MirrorEnd::Copied if self.failed.is_empty() => self.retries_count = 0,
            MirrorEnd::Copied | MirrorEnd::Needless => {}
            MirrorEnd::Failed => {
                self.failed.extend((self.failed.len() < BLOBS_COUNT_MAX).then_some(hash));
                let pause = RETRY_MIN.saturating_mul(2_u32.saturating_pow(self.retries_count)).min(RETRY_MAX);
                self.retry_at.get_or_insert(Instant::now() + pause);
            }
        }
    }
}
