//! The blobs that a node with the secret may copy where no policy is set, in memory. `safety/mirroring.rs` makes the copies.
//!
//! In: new references, and which peers have which blobs. Out: the next blob to copy from each peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use peat_mesh_core::EndpointId;
use tokio::sync::Notify;

use super::api::BlobHash;

/// Most blobs in each of the lists. Each uses about 50 bytes of memory.
pub(super) const BLOBS_COUNT_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct MirrorQueue {
    state: Mutex<MirrorState>,
    /// Notified when [`MirrorQueue::take_news`] has something to return.
    pub(super) has_news: Notify,
    pub(super) has_offers: Notify,
}

#[derive(Debug, Default)]
struct MirrorState {
    /// The missing blobs whose reference has arrived, and whose second copy is not known. Only these may cross a far link.
    new: BTreeSet<BlobHash>,
    /// The blobs that have entered or left `new` since the last [`MirrorQueue::take_news`].
    news: BTreeSet<BlobHash>,
    /// The missing blobs that each peer has.
    offers: BTreeMap<EndpointId, BTreeSet<BlobHash>>,
    /// Whether an offer did not fit.
    has_skipped: bool,
    /// The blobs that a client has deleted here, or whose fetch it has canceled.
    declined: BTreeSet<BlobHash>,
    /// The blobs that peers with a scope have asked about while they were missing here.
    waiting: BTreeSet<(BlobHash, EndpointId)>,
}

impl MirrorState {
    fn offers_count(&self) -> usize {
        self.offers.values().map(BTreeSet::len).sum()
    }
}

impl MirrorQueue {
    fn state(&self) -> MutexGuard<'_, MirrorState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a reference to a missing blob has arrived.
    pub(super) fn arrived(&self, hash: BlobHash) {
        let mut state = self.state();
        state.declined.remove(&hash);
        if state.new.len() < BLOBS_COUNT_MAX {
            state.new.insert(hash);
            state.news.insert(hash);
            self.has_news.notify_one();
        }
    }

    pub(super) fn is_new(&self, hash: BlobHash) -> bool {
        self.state().new.contains(&hash)
    }

    pub(super) fn all_new(&self) -> Vec<BlobHash> {
        self.state().new.iter().copied().collect()
    }

    /// Notes that a blob need not cross a far link any more.
    pub(super) fn settle(&self, hash: BlobHash) {
        let mut state = self.state();
        if state.new.remove(&hash) {
            state.news.insert(hash);
            self.has_news.notify_one();
        }
    }

    /// Returns up to `count` blobs whose [`MirrorQueue::is_new`] has changed.
    pub(super) fn take_news(&self, count: usize) -> Vec<BlobHash> {
        let mut state = self.state();
        std::iter::from_fn(|| state.news.pop_first()).take(count).collect()
    }

    /// Makes no copy of a blob until the next start, or until a new reference to it arrives.
    pub(super) fn decline(&self, hash: BlobHash) {
        self.settle(hash);
        let mut state = self.state();
        if state.declined.len() >= BLOBS_COUNT_MAX {
            state.declined.pop_first();
        }
        state.declined.insert(hash);
    }

    pub(super) fn is_declined(&self, hash: BlobHash) -> bool {
        self.state().declined.contains(&hash)
    }

    /// Notes that a peer with a scope must be told when a blob arrives.
    pub(super) fn note_waiting(&self, hash: BlobHash, peer: EndpointId) {
        let mut state = self.state();
        if state.waiting.len() >= BLOBS_COUNT_MAX {
            state.waiting.pop_first();
        }
        state.waiting.insert((hash, peer));
    }

    pub(super) fn take_waiting(&self, hash: BlobHash) -> Vec<EndpointId> {
        let peers = (hash, EndpointId([0; 32]))..=(hash, EndpointId([u8::MAX; 32]));
        self.state().waiting.extract_if(peers, |_| true).map(|(_, peer)| peer).collect()
    }

    /// Notes that a peer has a missing blob, or is likely to have it.
    pub(super) fn offer(&self, hash: BlobHash, peer: EndpointId) {
        let mut state = self.state();
        if state.offers_count() >= BLOBS_COUNT_MAX {
            state.has_skipped = true;
        } else if state.offers.entry(peer).or_default().insert(hash) {
            self.has_offers.notify_one();
        }
    }

    pub(super) fn offering_peers(&self) -> Vec<EndpointId> {
        self.state().offers.keys().copied().collect()
    }

    pub(super) fn take_offer(&self, peer: EndpointId) -> Option<BlobHash> {
        let mut state = self.state();
        let offers = state.offers.get_mut(&peer)?;
        let hash = offers.pop_first();
        if offers.is_empty() {
            state.offers.remove(&peer);
        }
        hash
    }

    /// Returns whether the offers take more than half of their room.
    pub(super) fn is_crowded(&self) -> bool {
        self.state().offers_count() >= BLOBS_COUNT_MAX / 2
    }

    /// Forgets the offers of a peer. The survey finds them again.
    pub(super) fn skip_offers(&self, peer: EndpointId) {
        let mut state = self.state();
        state.has_skipped |= state.offers.remove(&peer).is_some();
    }

    /// Returns whether offers were skipped, and there is room for them now.
    pub(super) fn take_skipped(&self) -> bool {
        let mut state = self.state();
        let has_room = state.has_skipped && state.offers_count() < BLOBS_COUNT_MAX / 2;
        state.has_skipped &= !has_room;
        has_room
    }
}
