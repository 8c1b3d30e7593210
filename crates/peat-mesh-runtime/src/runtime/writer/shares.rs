//! Gives the writer of a hub the share and the names of its leaves, and logs which of them must wait.

use std::sync::Arc;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::shares::{SavedShares, ShareNews};
use peat_mesh_core::wire::SpaceUse;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::config::{Config, LeafShare};
use crate::node::NodeQueue;
use crate::store::RedbStore;

/// The share of each leaf in the store of this hub.
pub(in crate::runtime) struct StoreShare {
    rule: LeafShare,
    /// The share among the members that were seen last.
    bytes: u64,
    members: watch::Receiver<Arc<MemberList>>,
    database: Arc<RedbStore>,
    /// The count of the last run, until the first turn.
    saved: Option<SavedShares>,
}

impl StoreShare {
    /// Returns `None` for a node that can be no hub.
    pub(in crate::runtime) fn new(
        config: &Config,
        database: Arc<RedbStore>,
        mut members: watch::Receiver<Arc<MemberList>>,
    ) -> Option<Self> {
        let rule = LeafShare::new(config.leaf_store_bytes_max, config.store_bytes_max, database.path());
        let bytes = rule.bytes(&members.borrow_and_update());
        let saved = database.take_shares();
        config.secret.can_sign().then(|| Self { rule, bytes, members, database, saved })
    }

    /// Gives the queue the newest member list, for its next turn.
    pub(super) fn apply(&mut self, queue: &mut NodeQueue) {
        let newest = self.members.borrow_and_update();
        let (list, has_changed) = (Arc::clone(&newest), newest.has_changed());
        drop(newest);
        if has_changed {
            self.bytes = self.rule.bytes(&list);
        }
        let saved = self.saved.take();
        if list.records().next().is_some() {
            queue.limit_leaves(self.bytes, &list, saved);
        }
    }

    /// Gives the store the count for the next start, after the last turn.
    pub(super) fn save(&self, queue: &mut NodeQueue) {
        if let Some(shares) = queue.take_shares() {
            self.database.keep_shares(shares);
        }
    }

    /// Returns what a leaf uses of its share; `None` until all stored documents are counted.
    pub(super) fn used(&self, queue: &NodeQueue, leaf: &NodeName) -> Option<SpaceUse> {
        queue.share_used_bytes(leaf).map(|bytes| SpaceUse::new(bytes, Some(self.bytes)))
    }

    pub(super) fn log(&self, news: &ShareNews) {
        let bytes = self.bytes;
        match news {
            ShareNews::Full(device) => warn!(
                %device,
                "Writes wait on a device, because its documents have used up its share of {bytes} bytes; delete or erase \
                 some, or raise PEAT_LEAF_STORE_MAX_BYTES"
            ),
            ShareNews::Freed(device) => info!(%device, "A device has space for documents again"),
            ShareNews::Files(_) => {}
        }
    }
}
