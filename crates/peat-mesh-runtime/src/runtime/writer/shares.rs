//! Gives the writer of a hub the share and the names of its leaves, and tells the engine which of them must wait.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use peat_mesh_core::membership::MemberList;
use peat_mesh_core::shares::ShareNews;
use tokio::sync::watch;
use tracing::{info, warn};

use super::{WriterEvent, WriterThread};
use crate::config::{Config, LeafShare};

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
}

impl WriterThread {
    /// Applies the newest member list. Call this before a commit.
    pub(super) fn limit_leaves(&mut self) {
        let Some(share) = &mut self.share else { return };
        let newest = share.members.borrow_and_update();
        let (list, has_changed) = (Arc::clone(&newest), newest.has_changed());
        drop(newest);
        if has_changed {
            share.bytes = share.rule.bytes(&list);
        }
        if list.records().next().is_none() {
            return;
        }
        let is_small =
            |file: &Path| file.metadata().is_ok_and(|file| file.len() + COMMIT_BYTES_MAX < share.bytes / 2);
        if !share.small_file.as_deref().is_some_and(is_small) {
            share.small_file = None;
            self.document_writer.limit_leaves(share.bytes, &list);
        }
    }

    /// Counts some stored documents, and reports the news. Returns whether more documents wait to be counted.
    pub(super) fn count_shares(&mut self) -> bool {
        let Some(StoreShare { bytes, .. }) = self.share else { return false };
        let has_more = self.document_writer.count_shares(&*self.store);
        for news in self.document_writer.take_share_news() {
            match &news {
                ShareNews::Full(device) => warn!(
                    %device,
                    "Writes wait on a device, because its documents have used up its share of {bytes} bytes; delete or erase \
                     some, or raise PEAT_LEAF_STORE_MAX_BYTES"
                ),
                ShareNews::Freed(device) => info!(%device, "A device has space for documents again"),
                ShareNews::Files(_) => {}
            }
            // Fails only when the node is shutting down.
            let _ = self.outcomes.blocking_send(WriterEvent::Share(news));
        }
        has_more
    }
}
