//! Gives the writer of a hub the share and the names of its leaves, and logs which of them must wait.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::shares::ShareNews;
use peat_mesh_core::wire::SpaceUse;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::config::{Config, LeafShare};
use crate::node::NodeQueue;

/// More than one commit adds to the store, in bytes.
const COMMIT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The share of each leaf in the store of this hub.
pub(in crate::runtime) struct StoreShare {
    rule: LeafShare,
    /// The share among the members that were seen last.
    bytes: u64,
    members: watch::Receiver<Arc<MemberList>>,
    /// The file of the store, as long as it is far smaller than one share. Until then, nothing needs to be counted.
    small_file: Option<PathBuf>,
}

impl StoreShare {
    /// Returns `None` for a node that can be no hub.
    pub(in crate::runtime) fn new(
        config: &Config,
        file: &Path,
        mut members: watch::Receiver<Arc<MemberList>>,
    ) -> Option<Self> {
        let rule = LeafShare::new(config.leaf_store_bytes_max, config.store_bytes_max, file);
        let bytes = rule.bytes(&members.borrow_and_update());
        config.secret.can_sign().then(|| Self { rule, bytes, members, small_file: Some(file.to_owned()) })
    }

    /// Gives the queue the newest member list, for its next turn.
    pub(super) fn apply(&mut self, queue: &mut NodeQueue) {
        let newest = self.members.borrow_and_update();
        let (list, has_changed) = (Arc::clone(&newest), newest.has_changed());
        drop(newest);
        if has_changed {
            self.bytes = self.rule.bytes(&list);
        }
        if list.records().next().is_none() {
            return;
        }
        let is_small =
            |file: &Path| file.metadata().is_ok_and(|file| file.len() + COMMIT_BYTES_MAX < self.bytes / 2);
        if !self.small_file.as_deref().is_some_and(is_small) {
            self.small_file = None;
            queue.limit_leaves(self.bytes, &list);
        }
    }

    /// Counts from the next turn on, however small the store is.
    pub(super) fn count_always(&mut self) {
        self.small_file = None;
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
