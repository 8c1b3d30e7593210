//! Readiness after a start: whether this node has the blobs of its replicas.
//!
//! An orchestrator removes the next replica as soon as this node is ready. So the node waits, without a time limit, for each blob
//! that its policy wants and that a replica has. It reads the references once, after its initial sync: constant uploads must not
//! keep it unready. A replica that stops hands over the later ones.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use peat_mesh_core::index::blob_refs::Policy;
use peat_mesh_core::sync::{PeerState, PeerView};
use peat_mesh_core::{EndpointId, NodeName};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::BlobSafety;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::fetch::{FetchEnd, FetchReason};
use crate::blobs::find::{Availability, CopyOrder, CopyState};

/// Blobs that are asked for or fetched at the same time.
const BLOBS_COUNT_MAX: usize = 32;
/// How often the node checks whether its initial sync is complete.
const DOCUMENTS_EVERY: Duration = Duration::from_millis(50);
/// Wait before the next attempt for a blob.
const RETRY: Duration = Duration::from_secs(1);
/// How long the node waits for a replica that discovery lists, and that is not connected. It may never come back.
const ABSENT_MAX: Duration = Duration::from_secs(30);
/// Most blobs that the log names because they do not fit.
const LOGGED_COUNT_MAX: usize = 1_000;

/// How a node has started that waits for blobs.
pub(crate) struct BlobStart {
    /// Returns whether the initial sync of the documents is complete.
    pub(crate) has_documents: Box<dyn Fn() -> bool + Send + Sync>,
    /// Whether the node started empty and may not start alone. It then waits without a limit while no replica is connected.
    pub(crate) needs_peers: bool,
}

/// How far this node has come.
#[derive(Debug, Clone)]
pub(super) enum BlobReadiness {
    Documents,
    Fetching { left: usize, obstacle: Option<String> },
    Ready { detail: String },
}

/// Why the node no longer waits for a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
enum CatchUpEnd {
    Here,
    /// No replica has the blob, or the policy does not want it any more.
    Skipped,
    /// The blob does not fit, with the cause.
    NoSpace(String),
}

/// What the replicas have replied about a blob.
enum ReplicaOffer {
    Whole {
        size: Option<u64>,
    },
    Nothing,
    /// This replica has not replied.
    Unknown(String),
}

impl BlobSafety {
    /// Returns whether this node has the blobs of its replicas, and the details. `None` if it does not wait for them.
    pub(crate) fn readiness(&self) -> Option<(bool, String)> {
        let readiness = self.readiness.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        Some(match readiness {
            BlobReadiness::Documents => (false, "waiting for the initial sync of the documents".to_owned()),
            BlobReadiness::Fetching { left, obstacle } => {
                let obstacle = obstacle.map(|obstacle| format!("; {obstacle}")).unwrap_or_default();
                (false, format!("getting blobs from the replicas, {left} left{obstacle}"))
            }
            BlobReadiness::Ready { detail } => (true, detail),
        })
    }

    pub(super) fn set_readiness(&self, readiness: BlobReadiness) {
        *self.readiness.lock().unwrap_or_else(PoisonError::into_inner) = Some(readiness);
    }

    /// Returns whether this node waits for the blobs of its replicas, and has not finished its initial sync yet.
    pub(super) fn awaits_documents(&self) -> bool {
        matches!(
            *self.readiness.lock().unwrap_or_else(PoisonError::into_inner),
            Some(BlobReadiness::Documents)
        )
    }

    fn set_obstacle(&self, new: String) {
        if let Some(BlobReadiness::Fetching { obstacle, .. }) =
            &mut *self.readiness.lock().unwrap_or_else(PoisonError::into_inner)
        {
            *obstacle = Some(new);
        }
    }

    pub(super) async fn catch_up(&self, BlobStart { has_documents, needs_peers }: BlobStart) {
        while !has_documents() {
            sleep(DOCUMENTS_EVERY).await;
        }
        // These references are new only to this pod. Otherwise, an upgrade of pods without volumes would pull in the archives of far peers.
        if needs_peers && !self.connected_replicas().is_empty() {
            let queue = &self.fetcher.mirror;
            queue.all_new().into_iter().for_each(|hash| queue.settle(hash));
        }
        let wanted = loop {
            match self.wanted_blobs().await {
                Ok(wanted) => break wanted,
                Err(error) => self.set_readiness(BlobReadiness::Fetching {
                    left: 0,
                    obstacle: Some(format!("cannot read the references: {error}")),
                }),
            }
            sleep(RETRY).await;
        };
        let (mut left, mut fetched, mut skipped, mut too_large) = (wanted.len(), 0, 0, 0);
        let (mut first_too_large, absences) = (None, AbsentReplicas::new(needs_peers));
        self.set_readiness(BlobReadiness::Fetching { left, obstacle: None });
        let absences = &absences;
        let arrivals = stream::iter(wanted)
            .map(|(hash, policy)| async move { (hash, self.get(hash, policy, absences).await) });
        let mut arrivals = pin!(arrivals.buffer_unordered(BLOBS_COUNT_MAX));
        while let Some((hash, arrival)) = arrivals.next().await {
            match arrival {
                CatchUpEnd::Here => fetched += 1,
                CatchUpEnd::Skipped => skipped += 1,
                CatchUpEnd::NoSpace(cause) => {
                    too_large += 1;
                    if too_large <= LOGGED_COUNT_MAX {
                        warn!(%hash, "Blob does not fit on this node, and is lost with the replicas that have it: {cause}");
                    }
                    first_too_large.get_or_insert((hash, cause));
                }
            }
            left -= 1;
            self.set_readiness(BlobReadiness::Fetching { left, obstacle: None });
        }
        let mut detail = format!("at the start: {fetched} fetched, {skipped} not offered by a replica");
        if let Some((hash, cause)) = first_too_large {
            detail.push_str(&format!(", {too_large} did not fit, such as {hash}: {cause}"));
        }
        if fetched + skipped + too_large > 0 {
            info!(fetched, skipped, too_large, "Caught up with the blobs of the replicas");
        }
        self.set_readiness(BlobReadiness::Ready { detail });
    }

    /// Returns the missing blobs that the policy wants, each with that policy.
    async fn wanted_blobs(&self) -> Result<Vec<(BlobHash, Policy)>, BlobError> {
        let (mut wanted, mut after) = (Vec::new(), None);
        loop {
            let page = self.references.page(after).await?;
            let Some(last) = page.last() else { return Ok(wanted) };
            after = Some(last.hash);
            let missing = page.iter().filter(|blob| !self.is_stored(blob.hash));
            wanted.extend(
                missing.filter(|blob| blob.policy != Policy::Lazy).map(|blob| (blob.hash, blob.policy)),
            );
        }
    }

    fn is_stored(&self, hash: BlobHash) -> bool {
        self.fetcher.stored.space.whole_size(hash).is_some()
    }

    /// Fetches a blob if a replica has it. Tries until that succeeds.
    async fn get(&self, hash: BlobHash, policy: Policy, absences: &AbsentReplicas) -> CatchUpEnd {
        let bytes_max = policy.fetched_bytes_max().unwrap_or(u64::MAX);
        let (mut failures, mut has_failed_fetch) = (0, false);
        while !self.is_stored(hash) {
            let absent = absences.awaited(self);
            let obstacle = match (self.offer(hash, failures, has_failed_fetch).await, absent) {
                (ReplicaOffer::Nothing, None) => return CatchUpEnd::Skipped,
                (ReplicaOffer::Nothing, Some(replica)) => {
                    format!("{replica} may have {hash}, and is not connected")
                }
                (ReplicaOffer::Unknown(replica), _) => {
                    format!("{replica} may have {hash}, and has not replied")
                }
                (ReplicaOffer::Whole { size }, _) if size > Some(bytes_max) => return CatchUpEnd::Skipped,
                (ReplicaOffer::Whole { .. }, _) => {
                    let reason = match policy {
                        Policy::Mirrored => FetchReason::Mirror {
                            from: self.known_replicas().into_iter().collect(),
                            bytes_max: self.fetcher.stored.space.room_for_copies(),
                        },
                        _ => FetchReason::Replica,
                    };
                    let end = match self.fetcher.jobs.join(hash, reason).await {
                        Ok(handle) => handle.job.attempt_end().await,
                        Err(error) => FetchEnd::Store(error.to_string()),
                    };
                    has_failed_fetch = true;
                    match end {
                        FetchEnd::Whole => return CatchUpEnd::Here,
                        FetchEnd::Full | FetchEnd::Quota { .. } => {
                            return CatchUpEnd::NoSpace(end.error(hash).to_string());
                        }
                        other => other.error(hash).to_string(),
                    }
                }
            };
            self.set_obstacle(obstacle);
            failures = failures.saturating_add(1);
            sleep(RETRY).await;
            if self.references.among(vec![hash]).await.is_ok_and(|found| found.is_empty()) {
                return CatchUpEnd::Skipped;
            }
        }
        CatchUpEnd::Here
    }

    /// Asks the connected replicas for a blob. After a failed fetch, they must confirm it, because their copy may be corrupt.
    async fn offer(&self, hash: BlobHash, failures: u32, must_confirm: bool) -> ReplicaOffer {
        let providers = &self.fetcher.providers;
        let ask = async |(peer, name): (EndpointId, NodeName)| {
            let unknown = || ReplicaOffer::Unknown(name.to_string());
            if must_confirm {
                return match providers.order(peer, hash, CopyOrder::Confirm, failures).await {
                    // A replica that stops still sends its blobs.
                    Some(CopyState::OnDisk | CopyState::Stopping) => ReplicaOffer::Whole { size: None },
                    Some(_) => ReplicaOffer::Nothing,
                    None => unknown(),
                };
            }
            match providers.compare(peer, hash, false, failures).await {
                Some(reply) if reply.has == Availability::Whole => ReplicaOffer::Whole { size: reply.size },
                Some(_) => ReplicaOffer::Nothing,
                None => unknown(),
            }
        };
        let mut offers: FuturesUnordered<_> = self.connected_replicas().into_iter().map(ask).collect();
        let mut best = ReplicaOffer::Nothing;
        while let Some(offer) = offers.next().await {
            match offer {
                ReplicaOffer::Whole { .. } => return offer,
                ReplicaOffer::Unknown(_) => best = offer,
                ReplicaOffer::Nothing => {}
            }
        }
        best
    }
}

/// Since when replicas that discovery lists are not connected.
struct AbsentReplicas {
    needs_peers: bool,
    /// The absent replicas, and when the last one of them was found absent.
    last: Mutex<(BTreeSet<EndpointId>, Instant)>,
}

impl AbsentReplicas {
    fn new(needs_peers: bool) -> Self {
        Self { needs_peers, last: Mutex::new((BTreeSet::new(), Instant::now())) }
    }

    /// Returns the name of a replica that is not connected, and that this node still waits for.
    fn awaited(&self, safety: &BlobSafety) -> Option<String> {
        let views = safety.views();
        let replicas = || views.iter().filter(|view| safety.is_replica(view));
        // In a large formation, most peers are idle, and the neighbors have their blobs.
        let is_absent =
            |view: &&PeerView| view.is_discovered && view.conn.is_none() && view.state != PeerState::Idle;
        let absent: BTreeSet<_> = replicas().filter(is_absent).map(|view| view.peer).collect();
        let (known, since) = &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if !absent.is_subset(known) {
            *since = Instant::now();
        }
        *known = absent;
        let is_cut_off = self.needs_peers && replicas().all(|view| view.conn.is_none());
        let name = replicas().find(is_absent)?.name.as_ref()?;
        (is_cut_off || since.elapsed() < ABSENT_MAX).then(|| name.to_string())
    }
}
