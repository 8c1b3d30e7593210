//! The share of each leaf in the space for blobs at a hub. No I/O: `fetch/charging.rs` decides whose blob arrives, and stores the tags.
//!
//! A blob counts from the start of its transfer until it leaves the disk. The hub does not ask a leaf again for one that did not fit,
//! until it does.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::MemberList;
use tokio::sync::watch;
use tracing::warn;

use crate::blobs::api::BlobHash;
use crate::blobs::quota::in_blocks;
use crate::config::LeafShare;

/// Log filters can name this target, so it does not follow the name of the module.
const LOG_TARGET: &str = "peat_mesh_runtime::blobs::shares";
/// Prefix of the tags that name the [`account`] of a blob.
pub(in crate::blobs) const SHARE: &str = "share:";
/// Most refused blobs that are remembered. Leaves are asked for further ones from time to time.
const WAITING_COUNT_MAX: usize = 250_000;

/// The digest of the name of a leaf.
pub(in crate::blobs) type BlobAccount = [u8; 32];

pub(in crate::blobs) fn account(leaf: &NodeName) -> BlobAccount {
    // The value of a tag keeps the blob that has it as its hash.
    blake3::derive_key("peat-mesh share of a leaf", leaf.as_str().as_bytes())
}

#[derive(Debug, Default)]
pub(in crate::blobs) struct BlobShares {
    /// Set only on a node that can be a hub.
    share: OnceLock<Mutex<BlobShare>>,
    state: Mutex<ChargedBlobs>,
    /// The leaves with a refused blob.
    pub(in crate::blobs) over: watch::Sender<BTreeSet<NodeName>>,
}

#[derive(Debug)]
struct BlobShare {
    rule: LeafShare,
    members: watch::Receiver<Arc<MemberList>>,
    /// The share among the members that were seen last.
    bytes: u64,
}

#[derive(Debug, Default)]
struct ChargedBlobs {
    blobs: HashMap<BlobHash, (BlobAccount, u64)>,
    used_bytes: HashMap<BlobAccount, u64>,
    /// The leaves that have a refused blob, each with the size that it has reported.
    waiting: HashMap<BlobHash, Vec<(NodeName, u64)>>,
    waiting_counts: BTreeMap<NodeName, usize>,
}

impl ChargedBlobs {
    fn set(&mut self, hash: BlobHash, charge: Option<(BlobAccount, u64)>) {
        if let Some((account, bytes)) = self.blobs.remove(&hash) {
            self.used_bytes.entry(account).and_modify(|used| *used = used.saturating_sub(bytes));
        }
        if let Some((account, size)) = charge {
            let bytes = in_blocks(size);
            self.blobs.insert(hash, (account, bytes));
            let used = self.used_bytes.entry(account).or_default();
            *used = used.saturating_add(bytes);
        }
    }
}

impl BlobShares {
    pub(in crate::blobs) fn limit(&self, mut members: watch::Receiver<Arc<MemberList>>, rule: LeafShare) {
        let bytes = rule.bytes(&members.borrow_and_update());
        self.share.get_or_init(|| Mutex::new(BlobShare { rule, members, bytes }));
    }

    /// Returns the share of each leaf; `None` on a node that can be no hub.
    pub(in crate::blobs) fn bytes_max(&self) -> Option<u64> {
        let share = &mut *self.share.get()?.lock().unwrap_or_else(PoisonError::into_inner);
        let list = share.members.borrow_and_update();
        if list.has_changed() {
            share.bytes = share.rule.bytes(&list);
        }
        Some(share.bytes)
    }

    fn state(&self) -> MutexGuard<'_, ChargedBlobs> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::blobs) fn used_bytes(&self, leaf: &NodeName) -> u64 {
        self.state().used_bytes.get(&account(leaf)).copied().unwrap_or(0)
    }

    fn has_space(&self, state: &ChargedBlobs, leaf: &NodeName, hash: BlobHash, size: u64) -> bool {
        let own = account(leaf);
        let counted =
            state.blobs.get(&hash).filter(|(account, _)| *account == own).map_or(0, |(_, bytes)| *bytes);
        let others = state.used_bytes.get(&own).map_or(0, |used| used.saturating_sub(counted));
        self.bytes_max().is_none_or(|max| others.saturating_add(in_blocks(size)) <= max)
    }

    pub(in crate::blobs) fn fits(&self, leaf: &NodeName, hash: BlobHash, size: u64) -> bool {
        self.has_space(&self.state(), leaf, hash, size)
    }

    /// Counts a blob for a leaf before its transfer, or refuses it.
    pub(in crate::blobs) fn admit(&self, leaf: &NodeName, hash: BlobHash, size: u64) -> bool {
        let mut state = self.state();
        let fits = self.has_space(&state, leaf, hash, size);
        if fits {
            state.set(hash, Some((account(leaf), size)));
        } else {
            drop(state);
            self.refuse(leaf, hash, size);
        }
        fits
    }

    pub(in crate::blobs) fn refuse(&self, leaf: &NodeName, hash: BlobHash, size: u64) {
        let mut state = self.state();
        if state.waiting.len() >= WAITING_COUNT_MAX && state.waiting_counts.contains_key(leaf) {
            return;
        }
        let leaves = state.waiting.entry(hash).or_default();
        if let Some((_, known)) = leaves.iter_mut().find(|(name, _)| name == leaf) {
            *known = size;
            return;
        }
        leaves.push((leaf.clone(), size));
        *state.waiting_counts.entry(leaf.clone()).or_default() += 1;
        if self.over.send_if_modified(|over| over.insert(leaf.clone())) {
            warn!(
                target: LOG_TARGET,
                device = %leaf,
                share_bytes = self.bytes_max(),
                "Files wait on a device, because they do not fit into its share; delete some, or raise PEAT_LEAF_BLOB_MAX_BYTES"
            );
        }
    }

    /// Returns the leaves whose copy of a blob was refused, and still does not fit.
    pub(in crate::blobs) fn refused(&self, hash: BlobHash) -> Vec<NodeName> {
        let state = self.state();
        let leaves = state.waiting.get(&hash).into_iter().flatten();
        leaves
            .filter(|(leaf, size)| !self.has_space(&state, leaf, hash, *size))
            .map(|(leaf, _)| leaf.clone())
            .collect()
    }

    /// Forgets the refusals of a blob that has arrived, or has lost a reference.
    pub(in crate::blobs) fn end_wait(&self, hash: BlobHash) {
        let mut state = self.state();
        for (leaf, _) in state.waiting.remove(&hash).unwrap_or_default() {
            match state.waiting_counts.remove(&leaf) {
                Some(count @ 2..) => _ = state.waiting_counts.insert(leaf, count - 1),
                _ => _ = self.over.send_if_modified(|over| over.remove(&leaf)),
            }
        }
    }

    /// Returns for whom a blob counts, and with how many bytes.
    pub(in crate::blobs) fn charge(&self, hash: BlobHash) -> Option<(BlobAccount, u64)> {
        self.state().blobs.get(&hash).copied()
    }

    pub(in crate::blobs) fn set_charge(&self, hash: BlobHash, charge: Option<(BlobAccount, u64)>) {
        self.state().set(hash, charge);
    }
}
