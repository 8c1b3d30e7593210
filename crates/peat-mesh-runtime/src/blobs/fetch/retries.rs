//! Decides when a fetch that has failed asks a peer again. No I/O: `run.rs` makes the attempts.
//!
//! Each peer has its own backoff for each blob, so a peer that was never asked is asked immediately. The backoff outlasts a
//! disconnect, because a leaf that sleeps would otherwise repeat the same failure at each sync. It also outlasts the fetch, which
//! may have to give its slot to another blob.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use peat_mesh_core::EndpointId;
use tokio::time::Instant;

use super::job::FetchEnd;
use crate::blobs::api::BlobHash;

/// The pauses after the first failures in a row, in seconds. After these, the pause doubles up to [`PAUSE_MAX`].
const FIRST_PAUSES_SECS: [u64; 6] = [1, 2, 4, 8, 16, 30];
const PAUSE_MAX: Duration = Duration::from_secs(30 * 60);
/// After this many failures in a row, a hub tells a leaf that it cannot store the blob, so that the leaf stops waiting.
const REJECTED_AFTER_COUNT: usize = 3;
/// Most pairs of a blob and a peer that are remembered. Each uses at most about 400 bytes of memory.
const BACKOFFS_COUNT_MAX: usize = 65_536;

/// Returns the pause after this many failures in a row.
fn pause(failures: usize) -> Duration {
    let index = failures.saturating_sub(1).min(FIRST_PAUSES_SECS.len() - 1);
    let doublings = failures.saturating_sub(FIRST_PAUSES_SECS.len()).min(16);
    Duration::from_secs(FIRST_PAUSES_SECS[index] << doublings).min(PAUSE_MAX)
}

/// What a leaf has last heard about a blob that it has offered since its first failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OfferState {
    NotOffered,
    Accepted,
    Rejected,
    /// An attempt has received nothing after the rejection. A leaf that sleeps doesn't wait for such an attempt, so it must not
    /// cost the leaf its next offer.
    Missed,
}

#[derive(Debug)]
struct PeerBackoff {
    failures: usize,
    retry_at: Instant,
    offer: OfferState,
}

#[derive(Debug)]
struct FailedBlob {
    end: FetchEnd,
    /// The most chunks that the store has had after an attempt.
    stored_chunks: u64,
    /// The peer that was known to have the blob during the last attempt.
    holder: Option<EndpointId>,
    /// Few blobs have more than one or two, for which a tree would waste memory.
    peers: Vec<(EndpointId, PeerBackoff)>,
}

impl FailedBlob {
    fn peer(&self, peer: EndpointId) -> Option<&PeerBackoff> {
        self.peers.iter().find(|(known, _)| *known == peer).map(|(_, backoff)| backoff)
    }
}

/// An attempt that has not brought the whole blob.
#[derive(Debug)]
pub(super) struct FailedAttempt {
    pub(super) end: FetchEnd,
    /// The peers that were connected during the attempt.
    pub(super) peers: BTreeSet<EndpointId>,
    /// The chunks in the store after the attempt, or 0 if it has received none.
    pub(super) stored_chunks: u64,
    pub(super) holder: Option<EndpointId>,
}

/// The backoffs of all blobs whose last attempt has failed.
#[derive(Debug, Default)]
pub(in crate::blobs) struct FetchRetries {
    blobs: HashMap<BlobHash, FailedBlob>,
    backoffs_count: usize,
}

impl FetchRetries {
    /// Records a failure. Only chunks that the store has kept count as progress, because a transfer can break after the same bytes
    /// again and again.
    pub(super) fn failed(&mut self, hash: BlobHash, attempt: FailedAttempt, now: Instant) {
        let FailedAttempt { end, peers, stored_chunks, holder } = attempt;
        let is_empty =
            stored_chunks == 0 && matches!(end, FetchEnd::NotFound { .. } | FetchEnd::Interrupted { .. });
        let before = self.take(hash).filter(|blob| stored_chunks <= blob.stored_chunks);
        let stored_chunks = before.as_ref().map_or(stored_chunks, |blob| blob.stored_chunks);
        let mut backoffs = BTreeMap::from_iter(before.into_iter().flat_map(|blob| blob.peers));
        for peer in peers {
            let backoff = backoffs.entry(peer).or_insert(PeerBackoff {
                failures: 0,
                retry_at: now,
                offer: OfferState::NotOffered,
            });
            backoff.failures += 1;
            backoff.retry_at = now + pause(backoff.failures);
            if matches!(backoff.offer, OfferState::Rejected | OfferState::Missed) {
                backoff.offer = if is_empty { OfferState::Missed } else { OfferState::Rejected };
            }
        }
        if backoffs.is_empty() {
            return;
        }
        if self.backoffs_count + backoffs.len() > BACKOFFS_COUNT_MAX {
            self.forget_earliest_half();
        }
        self.backoffs_count += backoffs.len();
        self.blobs.insert(hash, FailedBlob { end, stored_chunks, holder, peers: Vec::from_iter(backoffs) });
    }

    /// Makes room. The entries of blobs that nobody wants anymore have the earliest times.
    fn forget_earliest_half(&mut self) {
        let backoffs = self.blobs.values().flat_map(|blob| &blob.peers);
        let mut times = Vec::from_iter(backoffs.map(|(_, backoff)| backoff.retry_at));
        times.sort_unstable();
        let middle = times.get(times.len() / 2).copied();
        self.retain(|_, backoff| Some(backoff.retry_at) > middle);
    }

    fn retain(&mut self, keep: impl Fn(EndpointId, &PeerBackoff) -> bool) {
        self.blobs.retain(|_, blob| {
            blob.peers.retain(|(peer, backoff)| keep(*peer, backoff));
            !blob.peers.is_empty()
        });
        self.backoffs_count = self.blobs.values().map(|blob| blob.peers.len()).sum();
    }

    fn take(&mut self, hash: BlobHash) -> Option<FailedBlob> {
        let blob = self.blobs.remove(&hash)?;
        self.backoffs_count -= blob.peers.len();
        Some(blob)
    }

    /// Ends all backoffs of a blob.
    pub(super) fn forget(&mut self, hash: BlobHash) {
        self.take(hash);
    }

    /// Ends all backoffs of a peer.
    pub(in crate::blobs) fn forget_peer(&mut self, peer: EndpointId) {
        self.retain(|known, _| known != peer);
    }

    /// Returns why the last attempt has failed.
    pub(super) fn last_end(&self, hash: BlobHash) -> Option<FetchEnd> {
        self.blobs.get(&hash).map(|blob| blob.end.clone())
    }

    /// Returns whether it is time to ask a peer. `holder` is the peer that is known to have the blob now.
    pub(super) fn is_due(
        &self,
        hash: BlobHash,
        peer: EndpointId,
        holder: Option<EndpointId>,
        now: Instant,
    ) -> bool {
        self.blobs.get(&hash).is_none_or(|blob| {
            let has_got_it = holder == Some(peer) && blob.holder != holder;
            has_got_it || blob.peer(peer).is_none_or(|backoff| backoff.retry_at <= now)
        })
    }

    /// Returns whether the first retries are over, so that not even a new connection of a leaf ends the pause.
    pub(in crate::blobs) fn is_in_long_pause(&self, hash: BlobHash, peer: EndpointId, now: Instant) -> bool {
        let backoff = self.blobs.get(&hash).and_then(|blob| blob.peer(peer));
        backoff.is_some_and(|backoff| backoff.failures >= FIRST_PAUSES_SECS.len() && now < backoff.retry_at)
    }

    /// Records that a leaf offers a blob. Returns whether the leaf should wait for this hub to fetch it.
    pub(in crate::blobs) fn offered(&mut self, hash: BlobHash, leaf: EndpointId, now: Instant) -> bool {
        let mut backoffs = self.blobs.get_mut(&hash).into_iter().flat_map(|blob| &mut blob.peers);
        let Some((_, backoff)) = backoffs.find(|(known, _)| *known == leaf) else { return true };
        match backoff.offer {
            // The leaf may not have had the blob during the earlier attempts.
            OfferState::NotOffered => (backoff.failures, backoff.retry_at) = (0, now),
            OfferState::Missed => backoff.retry_at = now,
            OfferState::Accepted | OfferState::Rejected => {}
        }
        let is_accepted = backoff.failures < REJECTED_AFTER_COUNT || backoff.retry_at <= now;
        backoff.offer = if is_accepted { OfferState::Accepted } else { OfferState::Rejected };
        is_accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: BlobHash = BlobHash([7; 32]);
    const PEER: EndpointId = EndpointId([1; 32]);
    const OTHER: EndpointId = EndpointId([2; 32]);

    fn attempt(stored_chunks: u64) -> FailedAttempt {
        FailedAttempt {
            end: FetchEnd::NotFound { asked: 1 },
            peers: [PEER].into(),
            stored_chunks,
            holder: None,
        }
    }

    /// Records a failure, and returns the pause that follows it, in seconds.
    fn fail(retries: &mut FetchRetries, stored_chunks: u64, now: Instant) -> u64 {
        retries.failed(HASH, attempt(stored_chunks), now);
        (0..=3_600).find(|secs| retries.is_due(HASH, PEER, None, now + Duration::from_secs(*secs))).unwrap()
    }

    #[test]
    fn pause_grows_to_half_an_hour_until_the_store_has_more_than_before() {
        let (mut retries, now) = (FetchRetries::default(), Instant::now());
        let pauses = Vec::from_iter((0..100).map(|_| fail(&mut retries, 16, now)));
        assert_eq!(pauses[..12], [1, 2, 4, 8, 16, 30, 60, 120, 240, 480, 960, 1_800]);
        assert_eq!(pauses[99], 1_800);
        assert_eq!([0, 16, 32].map(|chunks| fail(&mut retries, chunks, now)), [1_800, 1_800, 1]);
    }

    #[test]
    fn new_peer_and_new_holder_are_asked_during_a_long_pause() {
        let (mut retries, now) = (FetchRetries::default(), Instant::now());
        for _ in FIRST_PAUSES_SECS {
            assert!(!retries.is_in_long_pause(HASH, PEER, now));
            fail(&mut retries, 0, now);
        }
        assert!(retries.is_in_long_pause(HASH, PEER, now));
        assert!(retries.is_due(HASH, OTHER, None, now) && retries.is_due(HASH, PEER, Some(PEER), now));
        retries.failed(HASH, FailedAttempt { holder: Some(PEER), ..attempt(0) }, now);
        assert!(!retries.is_due(HASH, PEER, Some(PEER), now));
    }

    #[test]
    fn first_offer_of_a_leaf_starts_its_pauses_over() {
        let (mut retries, now) = (FetchRetries::default(), Instant::now());
        (0..20).for_each(|_| retries.failed(HASH, attempt(0), now));
        for pause_secs in [1, 2, 4] {
            assert!(retries.offered(HASH, PEER, now));
            assert_eq!(fail(&mut retries, 0, now), pause_secs);
        }
        assert!(!retries.offered(HASH, PEER, now));
        assert!(
            retries.offered(HASH, OTHER, now) && retries.offered(HASH, PEER, now + Duration::from_secs(4))
        );
    }

    #[test]
    fn attempt_that_a_rejected_leaf_has_missed_does_not_cost_it_the_next_offer() {
        let (mut retries, now) = (FetchRetries::default(), Instant::now());
        let unstored = || FailedAttempt { end: FetchEnd::Store("broken".to_owned()), ..attempt(0) };
        retries.failed(HASH, unstored(), now);
        assert!(retries.offered(HASH, PEER, now));
        for _ in 0..20 {
            retries.failed(HASH, unstored(), now);
        }
        assert!(!retries.offered(HASH, PEER, now));
        retries.failed(HASH, unstored(), now);
        assert!(!retries.offered(HASH, PEER, now));

        retries.failed(HASH, attempt(0), now);
        assert!(!retries.is_due(HASH, PEER, None, now));
        assert!(retries.offered(HASH, PEER, now) && retries.is_due(HASH, PEER, None, now));
        // The leaf has waited for this attempt.
        retries.failed(HASH, attempt(0), now);
        assert!(!retries.offered(HASH, PEER, now));
    }

    #[test]
    fn full_table_forgets_its_earliest_entries() {
        let (mut retries, now) = (FetchRetries::default(), Instant::now());
        let hash = |number: usize| BlobHash(*blake3::hash(&number.to_be_bytes()).as_bytes());
        for number in 0..=BACKOFFS_COUNT_MAX {
            retries.failed(hash(number), attempt(0), now + Duration::from_millis(number as u64));
        }
        assert_eq!(
            (retries.blobs.len(), retries.backoffs_count),
            (BACKOFFS_COUNT_MAX / 2, BACKOFFS_COUNT_MAX / 2)
        );
        assert!(retries.last_end(hash(0)).is_none() && retries.last_end(hash(BACKOFFS_COUNT_MAX)).is_some());
    }
}
