//! For each blob, one other node that is known to have it: its *holder*.
//!
//! In: what peers say about blobs, and what this node sends and receives. Out: the holder of a blob, and the blobs that
//! `safety/survey.rs` must ask about. This knowledge serves reports and second copies. Nothing is deleted because of it.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use peat_mesh_core::EndpointId;
use tokio::sync::Notify;

use super::api::BlobHash;

/// Most blobs with a holder. Each uses about 30 bytes of memory.
const KNOWN_COUNT_MAX: usize = 1_000_000;
/// Most doubts that wait for the survey. With more, it reads all references.
const DOUBTS_COUNT_MAX: usize = 4_096;
/// Size of a saved entry, in bytes: a key, and the position of its holder.
const ENTRY_BYTES: usize = 10;

/// The first bytes of a hash. If two blobs have the same key, a report can miss one of them.
pub(super) type BlobKey = [u8; 8];

pub(super) fn key(hash: BlobHash) -> BlobKey {
    hash.0.first_chunk().copied().unwrap_or_default()
}

/// The holders of all blobs.
#[derive(Debug, Default)]
pub(super) struct Holders {
    table: Mutex<HolderTable>,
    /// Notified when there is a doubt, or a holder has changed.
    pub(super) changed: Notify,
}

#[derive(Debug, Default)]
struct HolderTable {
    /// The position of the holder in `peers`.
    known: HashMap<BlobKey, u16>,
    peers: Vec<EndpointId>,
    news: HolderNews,
}

/// What has happened since the last [`Holders::take_news`].
#[derive(Debug, Default)]
pub(super) struct HolderNews {
    /// Blobs to ask about, each with the peer that has sent or received it. `None`: any peer may have it.
    pub(super) doubts: BTreeSet<(BlobHash, Option<EndpointId>)>,
    /// Whether there were too many doubts, so that some are missing here.
    pub(super) is_truncated: bool,
    pub(super) has_changes: bool,
}

impl HolderTable {
    fn holder(&self, key: BlobKey) -> Option<EndpointId> {
        self.peers.get(usize::from(*self.known.get(&key)?)).copied()
    }

    fn set(&mut self, key: BlobKey, peer: EndpointId) {
        let position = self.peers.iter().position(|known| *known == peer).unwrap_or(self.peers.len());
        let Ok(number) = u16::try_from(position) else { return };
        if self.known.len() < KNOWN_COUNT_MAX || self.known.contains_key(&key) {
            self.peers.extend((position == self.peers.len()).then_some(peer));
            self.news.has_changes |= self.known.insert(key, number) != Some(number);
        }
    }

    fn doubt(&mut self, hash: BlobHash, peer: Option<EndpointId>) {
        match self.news.doubts.len() < DOUBTS_COUNT_MAX {
            true => _ = self.news.doubts.insert((hash, peer)),
            false => self.news.is_truncated = true,
        }
    }
}

impl Holders {
    fn table(&self) -> MutexGuard<'_, HolderTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn of(&self, hash: BlobHash) -> Option<EndpointId> {
        self.table().holder(key(hash))
    }

    pub(super) fn len(&self) -> usize {
        self.table().known.len()
    }

    /// Records whether a peer has a blob. Returns `true` if the holder has lost it.
    pub(super) fn record(&self, hash: BlobHash, peer: EndpointId, has: bool) -> bool {
        let mut table = self.table();
        let is_lost = !has && table.holder(key(hash)) == Some(peer);
        if has {
            table.set(key(hash), peer);
        } else if is_lost {
            table.known.remove(&key(hash));
            table.news.has_changes = true;
            table.doubt(hash, None);
        }
        drop(table);
        self.changed.notify_one();
        is_lost
    }

    /// Has the survey ask about a blob: this peer at once, or with `None` all peers if the blob has no holder.
    pub(super) fn doubt(&self, hash: BlobHash, peer: Option<EndpointId>) {
        self.table().doubt(hash, peer);
        self.changed.notify_one();
    }

    /// Has the survey read all references.
    pub(super) fn doubt_all(&self) {
        self.table().news.is_truncated = true;
        self.changed.notify_one();
    }

    pub(super) fn take_news(&self) -> HolderNews {
        std::mem::take(&mut self.table().news)
    }

    /// Returns whether a peer is the holder of any blob.
    pub(super) fn has_peer(&self, peer: EndpointId) -> bool {
        let table = self.table();
        let position = table.peers.iter().position(|known| *known == peer);
        position.is_some_and(|position| table.known.values().any(|number| usize::from(*number) == position))
    }

    /// Forgets what these peers have. Returns whether one of them was a holder.
    pub(super) fn forget_peers(&self, is_gone: impl Fn(EndpointId) -> bool) -> bool {
        let HolderTable { known, peers, news } = &mut *self.table();
        let gone: Vec<bool> = peers.iter().map(|peer| is_gone(*peer)).collect();
        let count = known.len();
        if gone.contains(&true) {
            known.retain(|_, number| gone.get(usize::from(*number)) != Some(&true));
        }
        let has_changes = known.len() < count;
        // Other peers may have the blobs.
        news.is_truncated |= has_changes;
        news.has_changes |= has_changes;
        if has_changes {
            self.changed.notify_one();
        }
        has_changes
    }

    /// Forgets all blobs but these, which must be sorted.
    pub(super) fn retain(&self, keys: &[BlobKey]) {
        self.table().known.retain(|key, _| keys.binary_search(key).is_ok());
    }

    /// Returns the bytes for [`Holders::load`], without the blobs of the peers for which `is_left_out` is true.
    ///
    /// ```text
    /// | number of peers: u32 | endpoint id: 32 bytes … | key: 8 bytes, position of its holder: u16 … |
    /// ```
    pub(super) fn encode(&self, is_left_out: impl Fn(EndpointId) -> bool) -> Vec<u8> {
        let table = self.table();
        let left_out: Vec<bool> = table.peers.iter().map(|peer| is_left_out(*peer)).collect();
        let mut bytes = (table.peers.len() as u32).to_be_bytes().to_vec();
        bytes.extend(table.peers.iter().flat_map(|peer| peer.0));
        for (key, number) in &table.known {
            if left_out.get(usize::from(*number)) == Some(&false) {
                bytes.extend(key.iter().chain(&number.to_be_bytes()));
            }
        }
        bytes
    }

    /// Adds the holders of an earlier run. Newer knowledge stays.
    pub(super) fn load(&self, bytes: &[u8]) {
        let Some((count, rest)) = bytes.split_first_chunk() else { return };
        let peers_bytes = (u32::from_be_bytes(*count) as usize).saturating_mul(32);
        let Some((peers, entries)) = rest.split_at_checked(peers_bytes) else { return };
        let (peers, _) = peers.as_chunks::<32>();
        let mut table = self.table();
        for [key @ .., high, low] in entries.as_chunks::<ENTRY_BYTES>().0 {
            if let Some(peer) = peers.get(usize::from(u16::from_be_bytes([*high, *low])))
                && !table.known.contains_key(key)
            {
                table.set(*key, EndpointId(*peer));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERS: [EndpointId; 2] = [EndpointId([1; 32]), EndpointId([2; 32])];
    const BLOBS: [BlobHash; 2] = [BlobHash([7; 32]), BlobHash([8; 32])];

    #[test]
    fn only_the_holder_can_lose_a_blob() {
        let holders = Holders::default();
        holders.record(BLOBS[0], PEERS[0], true);
        assert!(!holders.record(BLOBS[0], PEERS[1], false));
        assert_eq!(holders.of(BLOBS[0]), Some(PEERS[0]));
        assert!(holders.record(BLOBS[0], PEERS[0], false));
        assert_eq!(holders.of(BLOBS[0]), None);
        assert_eq!(holders.take_news().doubts, [(BLOBS[0], None)].into());
    }

    #[test]
    fn saved_holders_are_loaded_without_those_left_out() {
        let saved = Holders::default();
        saved.record(BLOBS[0], PEERS[0], true);
        saved.record(BLOBS[1], PEERS[1], true);
        let bytes = saved.encode(|peer| peer == PEERS[0]);
        for length in 0..=bytes.len() {
            let loaded = Holders::default();
            loaded.load(&bytes[..length]);
            assert_eq!(
                BLOBS.map(|hash| loaded.of(hash)),
                [None, (length == bytes.len()).then_some(PEERS[1])]
            );
        }
    }
}
