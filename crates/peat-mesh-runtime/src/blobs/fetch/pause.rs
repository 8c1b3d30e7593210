//! The wait of a fetch between two attempts, and the events that end it early. `retries.rs` has the lengths of the pauses.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use peat_mesh_core::EndpointId;
use tokio::time::{Instant, sleep};

use super::Fetcher;
use super::job::{BlobFetch, FetchEnd};
use crate::blobs::api::FetchStep;
use crate::blobs::quota::SpaceNeed;

/// How often a fetch that waits looks for a reason to try again.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Shortest pause while other blobs wait for a slot.
const CROWDED_PAUSE: Duration = Duration::from_secs(30);

/// One wait between two attempts.
pub(super) struct FetchPause<'a> {
    pub(super) fetcher: &'a Fetcher,
    pub(super) job: &'a BlobFetch,
    /// The result of [`BlobFetch::demands_count`] that needs no further attempt.
    pub(super) demands_count: u64,
    /// The peers that were connected at the last look.
    pub(super) peers: BTreeSet<EndpointId>,
    /// The space that the last attempt could not reserve, in bytes.
    pub(super) lacked_bytes: Option<u64>,
}

impl FetchPause<'_> {
    /// Publishes why the last attempt has failed, and waits for the next one. Returns `false` if no task wants the blob any longer.
    pub(super) async fn wait(mut self, end: FetchEnd) -> bool {
        let reason = end.clone().error(self.job.hash).to_string();
        self.job.progress.send_modify(|progress| {
            progress.step = FetchStep::Waiting { reason };
            progress.from.clear();
        });
        self.job.failed.send_replace(Some(end));
        let is_crowded = self.fetcher.jobs.is_crowded.load(Ordering::Relaxed) && !self.job.is_background();
        let earliest = Instant::now() + if is_crowded { CROWDED_PAUSE } else { Duration::ZERO };
        // Space that was never lacking cannot have become free.
        self.lacked_bytes = self.lacked_bytes.filter(|bytes| !self.has_space(*bytes));
        loop {
            tokio::select! {
                () = sleep(LOOK_EVERY) => {}
                () = self.job.changed.notified() => {}
            }
            if self.job.end_unwanted() {
                return false;
            }
            if self.lacked_bytes.is_some_and(|bytes| self.has_space(bytes)) {
                self.fetcher.retries().forget(self.job.hash);
                return true;
            }
            if self.has_news() || Instant::now() >= earliest && self.is_due() {
                return true;
            }
        }
    }

    fn has_space(&self, bytes: u64) -> bool {
        let space = &self.fetcher.stored.space;
        let earlier_bytes = space.earlier().bytes();
        space.lacking_bytes(SpaceNeed::of(bytes)) <= earlier_bytes
    }

    /// Returns whether the pause for one of the connected peers is over.
    pub(super) fn is_due(&self) -> bool {
        let (hash, now) = (self.job.hash, Instant::now());
        let holder = self.fetcher.holders.of(hash);
        let retries = self.fetcher.retries();
        self.peers.iter().any(|peer| retries.is_due(hash, *peer, holder, now))
    }

    /// Returns whether a client waits for the blob or has uploaded it, or a peer has connected that may have got it meanwhile.
    fn has_news(&mut self) -> bool {
        let (fetcher, hash) = (self.fetcher, self.job.hash);
        let before = std::mem::replace(&mut self.peers, fetcher.providers.peers_for(hash));
        let is_news = |peer: &EndpointId| {
            fetcher.is_return_news(*peer) || !fetcher.retries().is_in_long_pause(hash, *peer, Instant::now())
        };
        self.job.demands_count() != self.demands_count
            || self.job.needs_hub() && !self.peers.is_empty()
            || fetcher.stored.space.whole_size(hash).is_some()
            || self.peers.difference(&before).any(is_news)
    }
}
