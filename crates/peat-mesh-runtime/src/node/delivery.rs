//! Whether the blobs of a leaf have reached a hub.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::Node;
use crate::blobs::api::UndeliveredBlobs;
use crate::error::SyncError;
use crate::status::SyncStatus;

/// How long the status of the documents can take after a wait for blobs has timed out.
const LAST_LOOK: Duration = Duration::from_secs(1);

impl Node {
    /// Counts the blobs that no hub is known to have. Returns `None` unless this node is a leaf that may write.
    #[must_use]
    pub fn undelivered_blobs(&self) -> Option<UndeliveredBlobs> {
        self.shared.blob_safety.as_ref()?.undelivered()
    }

    /// Waits like [`Node::wait_in_sync`], and on a leaf also waits until none of its
    /// [blobs](Node::undelivered_blobs) is pending.
    ///
    /// Unless `timeout` is zero, the leaf first offers its hub the rejected blobs again.
    ///
    /// # Errors
    /// Fails if the wait takes longer than `timeout`. The status in the error describes only the documents,
    /// so it can say that the node is in sync.
    pub async fn wait_delivered(&self, timeout: Duration) -> Result<SyncStatus, SyncError> {
        let begun = Instant::now();
        let _need = (!timeout.is_zero()).then(|| self.shared.sleep.need_hub());
        let status = self.wait_in_sync(timeout).await?;
        let Some(safety) = &self.shared.blob_safety else { return Ok(status) };
        if !timeout.is_zero() {
            safety.offer_rejected(begun);
        }
        let delivered = timeout_at(begun + timeout, safety.until_delivered(begun));
        match self.shared.stopping.run_until_cancelled(delivered).await {
            Some(Ok(())) => Ok(status),
            // The hub may have gone during the wait.
            Some(Err(_)) => Err(SyncError::Late(self.wait_in_sync(self.patience(LAST_LOOK)).await?)),
            None => Err(SyncError::Stopped),
        }
    }
}
