//! Fetches for documents, a few at a time. The wanted blobs are in memory; a start finds them again in the references.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use peat_mesh_core::EndpointId;
use peat_mesh_core::index::blob_refs::Policy;
use tokio::time::Instant;
use tracing::debug;

use super::CollectorTask;
use super::delete::blocking;
use super::queue::{PAGE_COUNT_MAX, WantedQueue};
use crate::blobs::api::{BlobError, BlobHash, BlobState, FetchStep};
use crate::blobs::fetch::{BlobFetch, FetchEnd, FetchReason};
use crate::blobs::stored::PINNED;

/// Blobs that are fetched at a time because documents want them. More wait.
const FETCHES_COUNT_MAX: usize = 64;
/// Fetches that take no room while they are queued for a leaf, so that the backlog of one leaf doesn't hold up all other blobs.
/// They cause no traffic, whereas setting them aside would repeat their queries on a metered link.
const QUEUED_COUNT_MAX: usize = 512;
/// While blobs wait, this is how often the collector checks whether a fetch without a provider must make room.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The fetches for documents.
#[derive(Debug)]
pub(super) struct Fetches {
    queue: WantedQueue,
    live: BTreeMap<BlobHash, BackgroundFetch>,
    /// The fetch that is making room for another one.
    leaving: Option<Arc<BlobFetch>>,
    /// The connected peers at the last check.
    peers: BTreeSet<EndpointId>,
}

#[derive(Debug)]
struct BackgroundFetch {
    job: Arc<BlobFetch>,
    /// The size up to which documents want the blob, in bytes.
    bytes_max: u64,
    /// Since when no peer has the blob.
    waits_since: Option<Instant>,
}

impl Fetches {
    pub(super) fn new() -> Self {
        Self { queue: WantedQueue::new(), live: BTreeMap::new(), leaving: None, peers: BTreeSet::new() }
    }

    /// Puts all wanted blobs into the queue.
    pub(super) fn look_through(&mut self) {
        self.queue.look_through();
    }

    fn has_room(&self) -> bool {
        let queued = self.live.values().filter(|fetch| fetch.job.is_queued_for_leaf()).count();
        self.live.len() + usize::from(self.leaving.is_some())
            < FETCHES_COUNT_MAX + queued.min(QUEUED_COUNT_MAX)
    }

    /// Returns the fetch that has been waiting for a provider for the longest time.
    fn longest(&self) -> Option<(BlobHash, Instant)> {
        let waiting = self.live.iter().filter(|(_, fetch)| fetch.is_waiting());
        waiting.filter_map(|(hash, fetch)| Some((*hash, fetch.waits_since?))).min_by_key(|(_, since)| *since)
    }

    /// Returns for how long a fetch has been waiting that could make room; `None` if there is room.
    fn waited(&self) -> Option<Duration> {
        if self.has_room() {
            return None;
        }
        // One fetch at a time makes room. Without peers, another blob would wait as well.
        if self.leaving.is_some() || self.peers.is_empty() {
            return Some(Duration::ZERO);
        }
        Some(self.longest().map_or(Duration::ZERO, |(_, since)| since.elapsed()))
    }
}

impl BackgroundFetch {
    fn is_waiting(&self) -> bool {
        matches!(self.job.step(), FetchStep::Waiting { .. })
    }

    /// Updates `waits_since`.
    fn look(&mut self) {
        match self.job.step() {
            FetchStep::Waiting { .. } => _ = self.waits_since.get_or_insert_with(Instant::now),
            FetchStep::Looking => {}
            _ => self.waits_since = None,
        }
    }
}

impl CollectorTask {
    /// Fetches a blob if it is missing, because a document wants it here.
    pub(super) async fn want(&mut self, hash: BlobHash) -> Result<(), BlobError> {
        self.references.want(hash);
        if self.must_fetch(hash).await?.is_some() {
            self.fetches.queue.add(hash);
        }
        Ok(())
    }

    /// Ends the fetch and the pin of a missing blob that has lost a reference, if no other document wants it.
    pub(super) async fn unreference(&mut self, hash: BlobHash) -> Result<(), BlobError> {
        if self.references.is_wanted(hash) {
            if self.must_fetch(hash).await?.is_some() {
                self.fetches.queue.add(hash);
            }
            return Ok(());
        }
        if self.stored.has_tag(PINNED, hash).await? && self.fetcher.jobs.progress(hash).is_none() {
            self.unpin_missing(hash).await?;
        }
        Ok(())
    }

    /// Starts fetches of wanted blobs while there is room. Returns when to call this again at the latest.
    pub(super) async fn fetch(&mut self) -> Result<Option<Instant>, BlobError> {
        let mut result = self.look();
        let mut is_through = false;
        for _ in 0..PAGE_COUNT_MAX {
            if self.cancel.is_cancelled() {
                return Ok(None);
            }
            if let Some(after) = self.fetches.queue.wants_page() {
                self.fetches.queue.read(self.references.wanted_after(after, PAGE_COUNT_MAX));
                continue;
            }
            let waited = self.fetches.waited();
            let Some(hash) = self.fetches.queue.take(waited) else {
                is_through = true;
                break;
            };
            // A fetch that cannot start must not hold up the others.
            if let Err(error) = self.start_fetch(hash).await {
                self.fetches.queue.look_through();
                result = Err(error);
            }
        }
        let is_crowded = !self.fetches.queue.is_empty();
        self.fetcher.jobs.is_crowded.store(is_crowded, Ordering::Relaxed);
        result?;
        let now = Instant::now();
        Ok(match (is_crowded, is_through) {
            (true, true) => Some(now + LOOK_EVERY),
            (true, false) => Some(now),
            (false, _) => None,
        })
    }

    /// Checks the running fetches, and removes those that have ended.
    fn look(&mut self) -> Result<(), BlobError> {
        let Fetches { queue, live, leaving, peers } = &mut self.fetches;
        let now_peers = self.fetcher.providers.peers();
        if *peers != now_peers {
            // Blobs that wait for a slot have no fetch that could notice the new peer.
            for peer in now_peers.difference(peers).filter(|peer| self.fetcher.is_return_news(**peer)) {
                self.fetcher.retries().forget_peer(*peer);
            }
            *peers = now_peers;
            queue.hurry();
        }
        // A reader may have joined the fetch. Then it continues, and takes no room here.
        leaving.take_if(|job| job.is_wanted() || !self.fetcher.jobs.is_live(job));
        let mut result = Ok(());
        live.retain(|hash, fetch| {
            let job = &fetch.job;
            // Read first: the fetch can find the blob too large at any moment.
            let (is_live, is_for_document) = (self.fetcher.jobs.is_live(job), job.is_for_document());
            if job.is_too_large() {
                self.references.unwant(*hash);
                queue.hurry();
                return false;
            }
            if is_live {
                fetch.look();
                return is_for_document;
            }
            match job.here.borrow().end.clone() {
                Some(FetchEnd::Whole) => {
                    self.references.unwant(*hash);
                    queue.hurry();
                }
                // If a client has canceled the fetch, the blob is not wanted any more.
                None | Some(FetchEnd::NotWanted | FetchEnd::SetAside) => queue.look_through(),
                Some(other) => {
                    queue.look_through();
                    result = Err(other.error(*hash));
                }
            }
            false
        });
        result
    }

    /// Returns the size limit in bytes if a fetch of a wanted blob must start. Ends the fetch if no document wants the blob any more.
    async fn must_fetch(&mut self, hash: BlobHash) -> Result<Option<u64>, BlobError> {
        if !self.references.is_wanted(hash) {
            return Ok(None);
        }
        let references = Arc::clone(&self.references);
        let policy = blocking(move || references.policy(hash)).await?;
        let claimed = policy.and(self.references.claims.bytes_max(hash));
        let bytes_max = policy.and_then(Policy::fetched_bytes_max).max(claimed);
        if self.fetches.live.get(&hash).is_some_and(|fetch| Some(fetch.bytes_max) == bytes_max) {
            return Ok(None);
        }
        // A fetch with another limit is joined again.
        self.fetches.live.remove(&hash);
        let is_dropped = policy != Some(Policy::Pinned) && self.stored.is_dropped(hash).await?;
        if is_dropped || matches!(self.stored.state(hash).await?, BlobState::Complete { .. }) {
            self.references.unwant(hash);
            return Ok(None);
        }
        if bytes_max.is_none() {
            self.fetcher.end_fetch(hash).await?;
            self.references.unwant(hash);
            debug!(%hash, "no document wants this blob any more, ending its fetch");
            self.unpin_missing(hash).await?;
        }
        Ok(bytes_max)
    }

    /// Removes the pin of a blob that was never complete here, if no document references it any more.
    pub(super) async fn unpin_missing(&self, hash: BlobHash) -> Result<(), BlobError> {
        let references = Arc::clone(&self.references);
        let policy = blocking(move || references.policy(hash)).await?;
        if policy.is_none() && !matches!(self.stored.state(hash).await?, BlobState::Complete { .. }) {
            self.stored.unmark(PINNED, hash).await?;
        }
        Ok(())
    }

    /// Starts a fetch, or makes room for it.
    async fn start_fetch(&mut self, hash: BlobHash) -> Result<(), BlobError> {
        let Some(bytes_max) = self.must_fetch(hash).await? else { return Ok(()) };
        if !self.fetches.has_room() {
            if let Some(fetch) =
                self.fetches.longest().and_then(|(longest, _)| self.fetches.live.remove(&longest))
            {
                fetch.job.set_aside();
                self.fetches.leaving = Some(fetch.job);
            }
            self.fetches.queue.put_back(hash);
            return Ok(());
        }
        let joined = tokio::select! {
            joined = self.fetcher.jobs.join(hash, FetchReason::Document { bytes_max }) => joined?,
            () = self.cancel.cancelled() => return Ok(()),
        };
        // A client may have canceled the fetch or deleted the blob a moment ago.
        if !self.references.is_wanted(hash) {
            joined.job.set_aside();
            return Ok(());
        }
        debug!(%hash, "a document wants this blob, fetching it");
        self.fetches
            .live
            .insert(hash, BackgroundFetch { job: Arc::clone(&joined.job), bytes_max, waits_since: None });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::fetch::Jobs;

    #[tokio::test]
    async fn fetches_that_are_queued_for_a_leaf_take_no_room_up_to_a_limit() {
        for (is_queued, count) in [(false, FETCHES_COUNT_MAX), (true, FETCHES_COUNT_MAX + QUEUED_COUNT_MAX)] {
            let ((jobs, mut started), mut fetches) = (Jobs::new(), Fetches::new());
            for number in 0..count {
                assert!(fetches.has_room());
                let hash = BlobHash(*blake3::hash(&number.to_be_bytes()).as_bytes());
                jobs.join(hash, FetchReason::Document { bytes_max: 1 }).await.unwrap();
                let job = started.recv().await.unwrap();
                job.set_queued_for_leaf(is_queued);
                fetches.live.insert(hash, BackgroundFetch { job, bytes_max: 1, waits_since: None });
            }
            assert!(!fetches.has_room());
        }
    }
}
