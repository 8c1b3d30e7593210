//! Copies the blobs of the collections without a policy, so that a file survives the loss of a disk as its document does.
//!
//! A copy begins when `survey` learns that a peer has a blob. The blobs of near peers are always copied. A far link may be metered, so
//! a blob crosses it only if its reference is new, and if the far peer has [chosen](super::second_copy) this node for the second copy.

mod retries;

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

use self::retries::MirrorRetries;
use super::BlobSafety;
use super::second_copy::RENEW_EVERY;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::fetch::{FetchEnd, FetchReason};
use crate::blobs::find::{Availability, CopyOrder, CopyState};
use crate::blobs::gc::delete::blocking;
use crate::blobs::quota::SpaceNeed;
use crate::blobs::sender;
use crate::blobs::stored::tag;

/// Prefix of the marks that keep a blob [new](crate::blobs::mirror::MirrorQueue::is_new) over a restart.
const NEW: &str = "new:";
/// Copies that run at the same time from one peer, so that a slow peer holds up no other.
const PEER_COPIES_COUNT_MAX: usize = 4;
/// New references that are handled at a time.
const NEWS_COUNT_MAX: usize = 256;
/// How often a running copy checks that a document still references its blob.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How often the new blobs are checked for those that have arrived in another way, or have lost their reference.
const REVIEW_EVERY: Duration = Duration::from_secs(60);

/// The copies from one peer.
#[derive(Debug, Default)]
struct MirrorSource {
    conn: Option<ConnId>,
    running_count: usize,
    retries: MirrorRetries,
}

/// A copy that must be tried again.
#[derive(Debug, Clone, Copy, Default)]
struct MirrorFailure {
    /// The size of the blob in bytes, or 0 if it is unknown. The peer is not asked again until the blob fits.
    size: u64,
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
        let (mut views, mut has_views, mut incarnations) = (self.views.clone(), true, BTreeMap::new());
        loop {
            // A peer with a scope announces only the blobs that this node has asked it about since its start.
            let known = Arc::clone(&views.borrow_and_update());
            let scoped = known
                .iter()
                .filter(|view| view.conn.is_some() && view.scope.is_some() && self.has_secret(view.peer));
            let started = scoped
                .filter(|view| incarnations.insert(view.peer, view.incarnation) != Some(view.incarnation));
            let started = BTreeSet::from_iter(started.map(|view| view.peer));
            for hash in if started.is_empty() { Vec::new() } else { queue.all_new() } {
                if let Ok(Some(sender)) = self.sender_of(hash).await
                    && started.contains(&sender.peer)
                {
                    queue.offer(hash, sender.peer);
                }
            }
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
                    changed = views.changed(), if has_views => has_views = changed.is_ok(),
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
        match self.sender_of(hash).await?.filter(|_| !self.references.is_wanted(hash)) {
            // The survey drops its questions for such a peer when there are too many.
            Some(sender) if sender.scope.is_some() => queue.offer(hash, sender.peer),
            Some(sender) => holders.doubt(hash, Some(sender.peer)),
            None => {}
        }
        Ok(())
    }

    /// Returns the peer that has sent a document with this blob, unless it is a leaf.
    async fn sender_of(&self, hash: BlobHash) -> Result<Option<PeerView>, BlobError> {
        let Some(blob) = self.references.among(vec![hash]).await?.pop() else { return Ok(None) };
        let references = Arc::clone(&self.references);
        let name = blocking(move || {
            sender(&*references.documents()?, &blob.doc).map_err(|error| BlobError::Store(error.to_string()))
        });
        let (name, views) = (name.await?, self.views());
        Ok(views.iter().find(|view| name.is_some() && view.name == name && !self.is_leaf(view.peer)).cloned())
    }

    /// Notes that a peer asks about a blob. If the peer has a scope, only this lets the survey tell it when the blob has arrived here.
    pub(in crate::blobs) fn note_question(&self, hash: BlobHash, peer: EndpointId) {
        // The first question of a connection can arrive before the views show the peer's scope.
        let sees_all =
            |view: &PeerView| view.peer == peer && view.in_step_at_ms.is_some() && view.scope.is_none();
        if self.fetcher.size_here(hash).is_none() && !self.views().iter().any(sees_all) {
            self.fetcher.mirror.note_waiting(hash, peer);
        }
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
                for hash in source.retries.take_due(Instant::now(), has_returned) {
                    queue.offer(hash, *peer);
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
                    let size = source.retries.size(hash);
                    copies.push(async move { (peer, hash, self.copy_from(peer, hash, size).await) });
                }
                // A peer that is away must not use up the room for the offers of the others.
                if source.conn.is_none() && queue.is_crowded() {
                    queue.skip_offers(peer);
                }
            }
            if queue.take_skipped() {
                self.fetcher.holders.doubt_all();
            }
            let retry_at = sources.values().filter_map(|source| source.retries.next_at()).min();
            tokio::select! {
                () = queue.has_offers.notified() => {}
                changed = views.changed(), if has_views => has_views = changed.is_ok(),
                () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
                Some((peer, hash, end)) = copies.next() => sources.entry(peer).or_default().finish(hash, end),
            }
        }
    }

    fn has_secret(&self, peer: EndpointId) -> bool {
        self.references.claims.members.get().is_some_and(|list| list.borrow().invitation(peer).is_none())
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

    /// Copies a blob from a peer, if that is needed and allowed. `known_size` comes from the last failure.
    async fn copy_from(
        &self,
        peer: EndpointId,
        hash: BlobHash,
        known_size: u64,
    ) -> Result<(), MirrorFailure> {
        let (queue, stored, providers) =
            (&self.fetcher.mirror, &self.fetcher.stored, &self.fetcher.providers);
        let views = self.views();
        let is_near = |view: &PeerView| view.conn.is_some() && view.distance == Distance::Near;
        let is_far = !views.iter().any(|view| view.peer == peer && is_near(view));
        // A claim fetches the blob from anywhere, and a leaf delivers its own.
        if is_far && !queue.is_new(hash) || self.is_leaf(peer) || self.references.is_wanted(hash) {
            return Ok(());
        }
        if !self.is_mirrored(hash).await {
            queue.settle(hash);
            return Ok(());
        }
        let room =
            || stored.space.room_for_copies().saturating_add(stored.space.stored_bytes(hash).unwrap_or(0));
        let failure = MirrorFailure { size: known_size };
        // Until a new pod has the documents of its replicas, it cannot tell which references are new.
        if room() < known_size.max(1) || is_far && self.awaits_documents() {
            return Err(failure);
        }
        // The size comes first, because a node without room must not be chosen for the second copy.
        let reply =
            providers.compare(peer, hash, self.fetcher.size_here(hash).is_some(), 0).await.ok_or(failure)?;
        self.fetcher.holders.record(hash, peer, reply.has == Availability::Whole);
        // The peer says so when it gets the blob, and the survey finds any other that has it.
        let Some(size) = reply.size.filter(|_| reply.has == Availability::Whole) else { return Ok(()) };
        let (failure, bytes_max) = (MirrorFailure { size }, room());
        if size > bytes_max {
            return Err(failure);
        }
        if is_far {
            match providers.order(peer, hash, CopyOrder::Yield, 0).await {
                Some(CopyState::OnDisk) => {}
                Some(CopyState::Copied) => {
                    queue.settle(hash);
                    return Ok(());
                }
                Some(CopyState::Idle { .. }) => return Ok(()),
                _ => return Err(failure),
            }
        }
        let spare = stored.space.spare_need();
        stored.delete_earlier_for(SpaceNeed { on_disk: spare.on_disk.saturating_add(size), ..spare }).await;
        // The near peers take part, so that the blob enters this site only once, even from a peer that lets everyone fetch it.
        let site =
            views.iter().filter(|view| is_near(view) && view.scope.is_none() && !self.is_leaf(view.peer));
        let from = site.map(|view| view.peer).chain([peer]).collect();
        match self.fetch_copy(hash, FetchReason::Mirror { from, bytes_max }, is_far.then_some(peer)).await {
            FetchEnd::Whole => {
                queue.settle(hash);
                Ok(())
            }
            _ => Err(failure),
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
    fn finish(&mut self, hash: BlobHash, end: Result<(), MirrorFailure>) {
        self.running_count -= 1;
        match end {
            Ok(()) => self.retries.forget(hash),
            Err(MirrorFailure { size }) => self.retries.failed(hash, size, Instant::now()),
        }
    }
}
