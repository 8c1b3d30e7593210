//! Claims: missing blobs that this node fetches although the policy of their collection does not ask for it.
//!
//! A claim begins when an invited device brings a document, a leaf offers a blob, or a start finds a blob lost. It ends with the fetch.
//! This file has the claims in memory; `claiming` makes them, and keeps them as tags over a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use peat_mesh_core::membership::{MemberKind, MemberList};
use peat_mesh_core::{EndpointId, NodeName};
use tokio::sync::{Notify, watch};
use tracing::warn;

use super::api::BlobHash;

/// Prefix of the tags of claims. [`Claim::pack`] makes their 32 bytes.
pub(super) const CLAIM: &str = "claim:";
/// Most claims at the same time. Each uses about 200 bytes of memory.
const CLAIMS_COUNT_MAX: usize = 250_000;

/// Why, and up to which size, a blob is fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    bytes_max: u64,
    /// Digests of the names of the last devices that have brought a reference; zeros for a lost blob.
    devices: [u64; 3],
    /// The collection of the last reference that a device has brought.
    pub(super) collection: Option<Arc<str>>,
}

impl Claim {
    /// Returns the claim of a blob that was here (`u64::MAX`), or that may have been here if it has at most `bytes_max`.
    pub(super) fn lost(bytes_max: u64) -> Self {
        Self { bytes_max, devices: [0; 3], collection: None }
    }

    pub(super) fn brought(device: &NodeName, collection: &str) -> Self {
        Self { bytes_max: u64::MAX, devices: [digest(device), 0, 0], collection: Some(collection.into()) }
    }

    pub(super) fn is_brought(&self) -> bool {
        self.devices[0] != 0
    }

    /// Returns `bytes_max` and the devices, in little endian.
    pub(super) fn pack(&self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (place, number) in
            bytes.as_chunks_mut().0.iter_mut().zip([self.bytes_max].iter().chain(&self.devices))
        {
            *place = number.to_le_bytes();
        }
        bytes
    }

    pub(super) fn unpack(bytes: &[u8; 32]) -> Self {
        let [bytes_max, devices @ ..]: [u64; 4] =
            std::array::from_fn(|at| u64::from_le_bytes(bytes.as_chunks().0[at]));
        Self { bytes_max, devices, collection: None }
    }

    fn join(&mut self, other: Self) {
        self.bytes_max = self.bytes_max.max(other.bytes_max);
        self.collection = other.collection.or(self.collection.take());
        for device in other.devices.into_iter().rev() {
            if device != 0 && !self.devices.contains(&device) {
                self.devices = [device, self.devices[0], self.devices[1]];
            }
        }
    }
}

pub(super) fn digest(name: &NodeName) -> u64 {
    u64::from_le_bytes(blake3::hash(name.as_str().as_bytes()).as_bytes().as_chunks().0[0]).max(1)
}

/// The claims of a node.
#[derive(Debug, Default)]
pub(super) struct Claims {
    state: Mutex<ClaimedBlobs>,
    /// Notified when a claim must be stored, or all references must be read again.
    pub(super) changed: Notify,
    /// Set only on a node that has the secret.
    pub(super) members: OnceLock<watch::Receiver<Arc<MemberList>>>,
}

#[derive(Debug, Default)]
struct ClaimedBlobs {
    all: BTreeMap<BlobHash, Claim>,
    /// Blobs whose tags differ from `all`.
    unstored: BTreeSet<BlobHash>,
    /// Blobs that were claimed since the last [`Claims::end_unwanted`].
    new: BTreeSet<BlobHash>,
    /// Whether a claim did not fit.
    is_full: bool,
    /// Whether documents can have arrived without their claims.
    has_missed: bool,
    /// Whether the claims of the last run have been loaded.
    is_loaded: bool,
    /// The missing blobs that leaves have offered, each with the digest of the leaf's name. Most have no claim, because
    /// they wait for their turn or for space.
    offered: BTreeMap<BlobHash, u64>,
}

impl Claims {
    fn state(&self) -> MutexGuard<'_, ClaimedBlobs> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the member list if this node has the secret, and there is an invited device.
    pub(super) fn members(&self) -> Option<Arc<MemberList>> {
        let members = Arc::clone(&self.members.get()?.borrow());
        let has_devices = members.records().any(|record| record.kind() == MemberKind::Invited);
        has_devices.then_some(members)
    }

    /// Adds a claim. `is_stored`: whether it comes from its tag. Returns `false` if there are too many.
    pub(super) fn add(&self, hash: BlobHash, claim: Claim, is_stored: bool) -> bool {
        let mut state = self.state();
        if state.all.len() >= CLAIMS_COUNT_MAX && !state.all.contains_key(&hash) {
            if !std::mem::replace(&mut state.is_full, true) {
                warn!(
                    "{CLAIMS_COUNT_MAX} blobs of devices or of a lost index are missing; additional blobs \
                     have to wait until there is room"
                );
            }
            return false;
        }
        let before = state.all.get(&hash).map(Claim::pack);
        let after =
            state.all.entry(hash).and_modify(|known| known.join(claim.clone())).or_insert(claim).pack();
        state.new.insert(hash);
        if before.map_or(!is_stored, |before| before != after) {
            state.unstored.insert(hash);
            self.changed.notify_one();
        }
        true
    }

    /// Returns the size up to which a blob is claimed, in bytes.
    pub(super) fn bytes_max(&self, hash: BlobHash) -> Option<u64> {
        self.state().all.get(&hash).map(|claim| claim.bytes_max)
    }

    /// Returns the devices that must not be asked for a blob that another device has brought, because they may not read its
    /// collection. The query has the hash, and a member can fetch each blob whose hash it knows.
    pub(super) fn outsiders(&self, hash: BlobHash) -> BTreeSet<EndpointId> {
        let claim = self.state().all.get(&hash).cloned();
        let Some(Claim { devices, collection: Some(collection), .. }) = claim else { return BTreeSet::new() };
        let Some(members) = self.members() else { return BTreeSet::new() };
        let invited = members.records().filter(|record| record.kind() == MemberKind::Invited);
        let blind = invited.filter(|record| !record.rights().may_read(&collection));
        blind.filter(|record| !devices.contains(&digest(record.name()))).map(|record| record.key()).collect()
    }

    /// Ends the claims of blobs that are no longer fetched. New ones stay, because their fetch may not have started.
    pub(super) fn end_unwanted(&self, is_wanted: impl Fn(BlobHash) -> bool) {
        let (all, new): (Vec<_>, _) = {
            let mut state = self.state();
            (state.all.keys().copied().collect(), std::mem::take(&mut state.new))
        };
        for hash in all.into_iter().filter(|hash| !new.contains(hash) && !is_wanted(*hash)) {
            let mut state = self.state();
            if !state.new.contains(&hash) {
                state.all.remove(&hash);
                state.unstored.insert(hash);
            }
        }
        let mut state = self.state();
        if state.is_full && state.all.len() < CLAIMS_COUNT_MAX / 2 {
            (state.is_full, state.has_missed) = (false, true);
        }
    }

    /// Returns the tags that must be set, or deleted if they have no value.
    pub(super) fn take_unstored(&self) -> Vec<(BlobHash, Option<[u8; 32]>)> {
        let mut state = self.state();
        let unstored = std::mem::take(&mut state.unstored);
        unstored.into_iter().map(|hash| (hash, state.all.get(&hash).map(Claim::pack))).collect()
    }

    /// Notes that documents can have arrived without their claims.
    pub(super) fn miss(&self) {
        self.state().has_missed = true;
    }

    pub(super) fn take_missed(&self) -> bool {
        std::mem::take(&mut self.state().has_missed)
    }

    pub(super) fn set_loaded(&self) {
        self.state().is_loaded = true;
    }

    /// Notes that a leaf has offered a blob which a document references, and which is missing here.
    pub(super) fn note_offer(&self, hash: BlobHash, leaf: &NodeName) {
        let mut state = self.state();
        if state.offered.len() < CLAIMS_COUNT_MAX {
            state.offered.insert(hash, digest(leaf));
        }
    }

    pub(super) fn forget_offer(&self, hash: BlobHash) {
        self.state().offered.remove(&hash);
    }

    /// Returns the digests of the devices that have brought or offered a blob which is still missing. Returns `None`
    /// until the claims are loaded.
    pub(super) fn awaited_devices(
        &self,
        is_wanted: impl Fn(BlobHash) -> bool,
        is_missing: impl Fn(BlobHash) -> bool,
    ) -> Option<BTreeSet<u64>> {
        // The callbacks take other locks, so they run on a copy.
        let (brought, offered) = {
            let state = self.state();
            if !state.is_loaded {
                return None;
            }
            (
                Vec::from_iter(state.all.iter().map(|(hash, claim)| (*hash, claim.devices))),
                state.offered.clone(),
            )
        };
        let awaited = brought.into_iter().filter(|(hash, _)| is_wanted(*hash) && is_missing(*hash));
        let mut devices: BTreeSet<u64> = awaited.flat_map(|(_, devices)| devices).collect();
        devices.remove(&0);
        for (hash, leaf) in offered {
            if is_missing(hash) {
                devices.insert(leaf);
            } else {
                self.forget_offer(hash);
            }
        }
        Some(devices)
    }

    /// Returns the claimed blobs that were certainly here.
    pub(super) fn lost(&self) -> Vec<BlobHash> {
        let (state, lost) = (self.state(), Claim::lost(u64::MAX));
        state.all.iter().filter(|(_, claim)| **claim == lost).map(|(hash, _)| *hash).collect()
    }
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::membership::{Keyring, MemberRights};

    use super::*;

    #[test]
    fn only_the_bringer_and_readers_are_asked_for_a_brought_blob() {
        let keyring = Arc::new(Keyring::of_secret(&[1; 32]));
        let mut list = MemberList::new(&keyring);
        let devices = [("bringer", ""), ("writer", "maps"), ("reader", "photos"), ("unlimited", "*")];
        let [bringer, writer, ..] = devices.map(|(name, read)| {
            let (name, rights) = (NodeName::new(name).unwrap(), MemberRights::new(read, "photos").unwrap());
            let record =
                keyring.invite(blake3::hash(name.as_str().as_bytes()).as_bytes(), &name, rights, Vec::new());
            let record = record.unwrap().record().clone();
            list.add(&record);
            record
        });
        let (claims, hash) = (Claims::default(), BlobHash([7; 32]));
        claims.members.set(watch::channel(Arc::new(list)).1).unwrap();
        claims.add(hash, Claim::lost(16), true);
        assert_eq!((claims.outsiders(hash), claims.take_unstored()), ([].into(), Vec::new()));
        claims.add(hash, Claim::brought(bringer.name(), "photos"), false);
        assert_eq!((claims.outsiders(hash), claims.bytes_max(hash)), ([writer.key()].into(), Some(u64::MAX)));
        claims.add(hash, Claim::brought(writer.name(), "photos"), false);
        assert_eq!(claims.outsiders(hash), [].into());

        let [(_, Some(tag))] = claims.take_unstored()[..] else { panic!() };
        assert_eq!(Claim::unpack(&tag).devices, [digest(writer.name()), digest(bringer.name()), 0]);
        claims.end_unwanted(|_| false);
        assert!(claims.bytes_max(hash).is_some(), "a new claim waits for its fetch");
        claims.end_unwanted(|_| false);
        assert_eq!(claims.take_unstored(), [(hash, None)]);
    }
}
