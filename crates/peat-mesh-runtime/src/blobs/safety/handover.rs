//! Before a node stops: gives its replicas the blobs that only it has, and logs those that none has taken.
//!
//! Only a fresh confirmation counts, and a node that stops confirms nothing. So two replicas that stop together do not rely on
//! each other. Unreferenced blobs are included, because their documents may follow. A pin goes with its blob.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use peat_mesh_core::{DocId, EndpointId};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

use super::BlobSafety;
use crate::blobs::api::BlobHash;
use crate::blobs::find::{CopyOrder, CopyState};
use crate::blobs::gc::delete::blocking;
use crate::blobs::stored::PINNED;

/// Blobs that are handed over at the same time.
const BLOBS_COUNT_MAX: usize = 32;
/// Wait before the next order for a blob.
const RETRY: Duration = Duration::from_millis(100);
/// Longest wait for the list of hidden blobs.
const HIDDEN_FOUND_WITHIN: Duration = Duration::from_secs(2);
/// A replica that has failed this often for a blob does not get it.
const FAILURES_COUNT_MAX: u32 = 5;
/// Most blobs that the log names if they are lost.
const LOST_LOGGED_COUNT_MAX: usize = 1_000;
/// Most blobs that the log names if they stay on the disk.
const KEPT_LOGGED_COUNT_MAX: usize = 20;

/// How a blob is safe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Handed {
    WasThere,
    Sent,
}

/// One handover.
struct Handover<'a> {
    safety: &'a BlobSafety,
    /// All replicas that were known at the beginning.
    replicas: Vec<EndpointId>,
    pinned: BTreeSet<BlobHash>,
    /// The replicas that stop, too.
    stopping: Mutex<BTreeSet<EndpointId>>,
}

impl BlobSafety {
    /// Hands over until the time for it is over, which began at `begun`. Does nothing if this node has no replicas.
    pub(crate) async fn hand_over(&self, begun: Instant) {
        let Some(settings) = self.replicas.filter(|settings| !settings.handover.is_zero()) else { return };
        self.fetcher.is_stopping.store(true, Ordering::SeqCst);
        let pinned = self.fetcher.stored.files.tags(PINNED).await.unwrap_or_default();
        let pinned = pinned.into_iter().map(|(hash, _)| hash).collect();
        let handover =
            Handover { safety: self, replicas: self.known_replicas(), pinned, stopping: Mutex::default() };
        let blobs = self.blobs_in_order(&handover.pinned).await;
        let (mut sent, mut open) = (0, blobs.iter().map(|hash| (*hash, None)).collect::<BTreeMap<_, _>>());
        let handing = async {
            let handover = &handover;
            let ends = stream::iter(blobs).map(|hash| async move { (hash, handover.blob(hash).await) });
            let mut ends = pin!(ends.buffer_unordered(BLOBS_COUNT_MAX));
            while let Some((hash, end)) = ends.next().await {
                match end {
                    Ok(handed) => {
                        sent += u64::from(handed == Handed::Sent);
                        open.remove(&hash);
                    }
                    Err(cause) => _ = open.insert(hash, Some(cause)),
                }
            }
        };
        // After the timeout, `open` has the rest.
        let _ = timeout_at(begun + settings.handover, handing).await;
        if sent > 0 {
            info!(blobs = sent, "Handed over blobs that only this node had");
        }
        open.retain(|hash, cause| !handover.has_holder(*hash, cause.is_some()));
        self.log_rest(&open, settings.is_ephemeral).await;
    }

    /// Returns the blobs to hand over: first those without a holder, then referenced ones, then small ones.
    async fn blobs_in_order(&self, pinned: &BTreeSet<BlobHash>) -> Vec<BlobHash> {
        let stored = &self.fetcher.stored;
        let mut blobs = stored.space.whole();
        // If the search takes longer, replicas are told of hidden blobs, and do not get them.
        let hidden = timeout(HIDDEN_FOUND_WITHIN, self.hidden.all()).await;
        let hidden = hidden.ok().and_then(Result::ok).unwrap_or_default();
        blobs.retain(|blob| !hidden.contains(&blob.hash));
        let (references, hashes): (_, Vec<_>) =
            (Arc::clone(&self.references), blobs.iter().map(|blob| blob.hash).collect());
        let unreferenced = blocking(move || references.unreferenced(&hashes)).await.unwrap_or_default();
        // Each fetch restarts the grace period. Garbage that is handed over with each rollout would never be deleted.
        blobs.retain(|blob| {
            !blob.is_released && !stored.space.earlier().has(blob.hash)
                || !unreferenced.contains(&blob.hash)
                || pinned.contains(&blob.hash)
        });
        let holders = &self.fetcher.holders;
        blobs.sort_by_cached_key(|blob| {
            (holders.of(blob.hash).is_some(), unreferenced.contains(&blob.hash), blob.size)
        });
        blobs.into_iter().map(|blob| blob.hash).collect()
    }

    async fn log_rest(&self, rest: &BTreeMap<BlobHash, Option<&'static str>>, is_lost: bool) {
        let count_max = if is_lost { LOST_LOGGED_COUNT_MAX } else { KEPT_LOGGED_COUNT_MAX };
        let named: Vec<_> = rest.keys().copied().take(count_max).collect();
        let referenced = self.references.among(named).await.unwrap_or_default();
        let documents: BTreeMap<_, _> = referenced.into_iter().map(|blob| (blob.hash, blob.doc)).collect();
        for (hash, cause) in rest.iter().take(count_max) {
            let document = documents.get(hash).map(DocId::as_str);
            let cause = cause.unwrap_or("the time allowed by PEAT_HANDOVER_SECS has run out");
            match is_lost {
                true => warn!(%hash, document, "Blob was not handed over: {cause}"),
                false => info!(%hash, document, "Blob was not handed over: {cause}"),
            }
        }
        match (rest.len(), is_lost) {
            (0, _) => {}
            (blobs, true) => {
                warn!(blobs, "Blobs that no other node is known to have are lost with the data folder")
            }
            (blobs, false) => {
                info!(blobs, "Blobs that no other node is known to have stay in the data folder")
            }
        }
    }
}

impl Handover<'_> {
    fn stopping(&self) -> MutexGuard<'_, BTreeSet<EndpointId>> {
        self.stopping.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the replicas that can take blobs. In a rollout, the first one is the last to stop again.
    fn takers(&self) -> Vec<EndpointId> {
        let replicas = self.safety.connected_replicas();
        let stopping = self.stopping();
        replicas.into_iter().map(|(peer, _)| peer).filter(|peer| !stopping.contains(peer)).collect()
    }

    /// Returns whether another node is known to have a blob that no replica has confirmed. `was_asked`: whether they were asked.
    fn has_holder(&self, hash: BlobHash, was_asked: bool) -> bool {
        let Some(holder) = self.safety.fetcher.holders.of(hash) else { return false };
        !self.replicas.contains(&holder) || !was_asked && self.takers().contains(&holder)
    }

    async fn order(
        &self,
        peer: EndpointId,
        hash: BlobHash,
        order: CopyOrder,
        failures: u32,
    ) -> Option<CopyState> {
        let state = self.safety.fetcher.providers.order(peer, hash, order, failures).await;
        if state == Some(CopyState::Stopping) {
            self.stopping().insert(peer);
        }
        state
    }

    /// Returns the order that confirms a blob. Without its pin, a replica would delete a blob that has no reference any more.
    fn check_of(&self, hash: BlobHash) -> CopyOrder {
        if self.pinned.contains(&hash) { CopyOrder::Pin } else { CopyOrder::Confirm }
    }

    /// Makes sure that a replica has a blob. The error is the cause.
    async fn blob(&self, hash: BlobHash) -> Result<Handed, &'static str> {
        let mut takers = self.takers();
        let check = self.check_of(hash);
        if let Some(holder) = self.safety.fetcher.holders.of(hash).filter(|holder| takers.contains(holder))
            && self.order(holder, hash, check, 0).await == Some(CopyState::OnDisk)
        {
            return Ok(Handed::WasThere);
        }
        let confirm = async |peer| (peer, self.order(peer, hash, check, 0).await);
        let mut replies: FuturesUnordered<_> = takers.iter().copied().map(confirm).collect();
        let mut have_bytes = BTreeMap::new();
        while let Some((peer, state)) = replies.next().await {
            match state {
                Some(CopyState::OnDisk) => return Ok(Handed::WasThere),
                Some(CopyState::Idle { have_bytes: bytes }) => _ = have_bytes.insert(peer, bytes),
                _ => {}
            }
        }
        takers.sort_by_key(|peer| std::cmp::Reverse(have_bytes.get(peer).copied()));
        let mut cause = "no replica is connected that will keep running";
        for peer in takers {
            match self.send(peer, hash).await {
                Ok(()) => return Ok(Handed::Sent),
                Err(refusal) => cause = refusal.unwrap_or(cause),
            }
        }
        Err(cause)
    }

    /// Has a replica fetch a blob. The error is the cause; `None` if the replica has stopped.
    async fn send(&self, peer: EndpointId, hash: BlobHash) -> Result<(), Option<&'static str>> {
        let mut failures = 0;
        while self.takers().contains(&peer) {
            let mut state = self.order(peer, hash, CopyOrder::Store, failures).await;
            if state == Some(CopyState::OnDisk) && self.pinned.contains(&hash) {
                state = self.order(peer, hash, CopyOrder::Pin, failures).await;
            }
            let cause = match state {
                Some(CopyState::OnDisk) => return Ok(()),
                Some(CopyState::Stopping) => break,
                Some(CopyState::NoSpace) => return Err(Some("the blob does not fit on the replicas")),
                Some(CopyState::Fetching { .. } | CopyState::Busy) => None,
                Some(
                    CopyState::Idle { .. } | CopyState::NotFound | CopyState::Failed | CopyState::Copied,
                ) => Some("the replicas could not fetch the blob"),
                None => Some("the replicas have not replied"),
            };
            failures += u32::from(cause.is_some());
            if failures >= FAILURES_COUNT_MAX {
                return Err(cause);
            }
            sleep(RETRY).await;
        }
        Err(None)
    }
}
