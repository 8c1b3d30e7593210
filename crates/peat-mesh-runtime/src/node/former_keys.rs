//! The keys of former secrets, which verify purge markers: lists them, changes the list, and passes it on to other nodes.

use std::time::Duration;

use peat_mesh_core::store::Store;
use peat_mesh_core::write::{AuthorityKey, FormerKeys, KeyStanding};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Node;
use crate::error::WriteError;

/// How often a node that has not caught up checks whether it may store settings.
const CAUGHT_UP_CHECK_EVERY: Duration = Duration::from_millis(500);
/// Wait before settings that could not be stored are written again.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// For how long after its start a restore waits until an empty hub has caught up.
const CAUGHT_UP_WAIT_MAX: Duration = Duration::from_secs(10);

impl Node {
    /// Returns the keys of the secrets that this node trusts now.
    #[doc(hidden)]
    #[must_use]
    pub fn present_keys(&self) -> Vec<AuthorityKey> {
        AuthorityKey::present(self.shared.members.secret.keyring()).collect()
    }

    /// Returns the keys of the secrets that the formation had before.
    #[doc(hidden)]
    pub async fn former_keys(&self) -> Result<Vec<(AuthorityKey, KeyStanding)>, WriteError> {
        self.check_admin()?;
        let secret = self.shared.members.secret.clone();
        self.read_for_write(move |store| Ok(FormerKeys::read(store, secret.keyring())?.iter().collect()))
            .await
    }

    /// Adds entries to the list of this node. A node with the secret also passes the whole list on.
    #[doc(hidden)]
    pub async fn add_former_keys(&self, entries: Vec<(AuthorityKey, KeyStanding)>) -> Result<(), WriteError> {
        self.check_admin()?;
        let secret = self.shared.members.secret.clone();
        let add = move |store: &dyn Store| {
            let mut keys = FormerKeys::read(store, secret.keyring())?;
            entries.into_iter().for_each(|(key, standing)| keys.add(key, standing));
            keys.remember(store)?;
            keys.to_publish(store)
        };
        for request in self.read_for_write(add).await? {
            self.write(request).await?;
        }
        Ok(())
    }

    /// Returns whether this node has the secret, has caught up, and has nothing but settings. So no marker can erase anything in its
    /// formation. A new hub that has not caught up is empty, too, but its peers would believe its markers.
    #[doc(hidden)]
    pub async fn is_empty_hub(&self) -> Result<bool, WriteError> {
        self.check_admin()?;
        if !self.can_invite() || !self.has_only_settings().await? {
            return Ok(false);
        }
        let caught_up = async {
            while !self.has_settings() {
                sleep(CAUGHT_UP_CHECK_EVERY).await;
            }
        };
        let left = CAUGHT_UP_WAIT_MAX.saturating_sub(self.uptime());
        Ok(timeout(left, caught_up).await.is_ok() && self.has_only_settings().await?)
    }

    /// A deleted document counts, too.
    async fn has_only_settings(&self) -> Result<bool, WriteError> {
        self.read_for_write(|store| {
            let mut is_empty = store.collections()?.iter().all(|(name, _)| name.starts_with('_'));
            if is_empty {
                store.for_each_heads(&mut |doc, _| is_empty &= doc.is_setting())?;
            }
            Ok(is_empty)
        })
        .await
    }

    /// Seals the list with the secrets of this start, so that new nodes get it. Ends then, or when this node stops.
    pub(crate) async fn share_former_keys(self) {
        let share = async {
            // With a document, an empty node would not wait for its peers after a restart.
            while !self.has_settings() {
                sleep(CAUGHT_UP_CHECK_EVERY).await;
            }
            while let Err(cause) = self.add_former_keys(Vec::new()).await {
                warn!("Cannot pass on the keys of former secrets, retrying: {cause}");
                sleep(RETRY_AFTER).await;
            }
        };
        let is_first =
            self.present_keys().len() == 1 && self.former_keys().await.is_ok_and(|keys| keys.is_empty());
        if self.can_invite() && !is_first {
            self.stopping().run_until_cancelled(share).await;
        }
    }
}
