//! Applies the lines `revoked:…` of a secret: at once on this node, and then on all others.

use std::collections::BTreeSet;
use std::time::Duration;

use peat_mesh_core::access::BLOCKED;
use tokio::time::sleep;
use tracing::warn;

use super::{MemberError, Node};
use crate::identity::FormationSecret;

/// How often a node that has not caught up checks whether it may store blocks.
const CAUGHT_UP_CHECK_EVERY: Duration = Duration::from_millis(500);
/// Wait before a block that could not be stored is written again.
const RETRY_AFTER: Duration = Duration::from_secs(60);

impl Node {
    /// Applies the device and token revocations in an updated secret file, as a restart would. Any other
    /// change in the file still needs a restart.
    ///
    /// A node that has the secret re-signs revocations that were signed by other secrets. Other nodes ignore
    /// those.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the member list cannot be stored.
    pub async fn apply_revocations(&self, secret: &FormationSecret) -> Result<(), MemberError> {
        self.check_admin()?;
        self.shared.changes.revoke(secret.revoked_names());
        let own = self.shared.members.secret.keyring();
        let (list, mut records) = (self.member_list(), Vec::new());
        for line in secret.keyring().revocations() {
            if own.trusts(line) {
                records.push(line.clone());
            } else if !list.is_revoked(line.key()) {
                // A leaf in a group outlasts the secret that has signed its revocation.
                records.extend(own.revoke(line.name(), line.key()).unwrap_or_default());
            }
        }
        self.add_members(records).await
    }

    /// Stores a block for each name that the secret revokes, so that all nodes get it. Ends when this node stops.
    pub(crate) async fn share_revoked_names(self) {
        let share = async {
            let mut revoked = self.shared.changes.revoked();
            let mut stored = BTreeSet::new();
            while let Ok(names) = revoked.wait_for(|names| *names != stored).await.map(|names| names.clone())
            {
                // With a document, an empty node would not wait for its peers after a restart.
                while !self.has_settings() {
                    sleep(CAUGHT_UP_CHECK_EVERY).await;
                }
                for name in &names - &stored {
                    match self.block(&name).await {
                        Ok(()) => _ = stored.insert(name),
                        Err(cause) => warn!(name, "A revoked token is refused only by this node: {cause}"),
                    }
                }
                if stored != names {
                    sleep(RETRY_AFTER).await;
                }
            }
        };
        if self.check_invitation(BLOCKED).is_ok() {
            self.stopping().run_until_cancelled(share).await;
        }
    }
}
