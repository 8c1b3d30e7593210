//! Saves or drops the documents by which a leaf is ahead of its hub.

use std::time::{Duration, Instant};

use peat_mesh_core::EndpointId;
use peat_mesh_core::sync::io::WaitFor;
use peat_mesh_core::sync::{PeerState, PeerView, ReplicaState};
use peat_mesh_core::write::drop_ahead;
use tracing::info;

use super::backup::Backup;
use crate::error::{ReadError, WriteError};
use crate::node::Node;

/// Longest wait of a backup until the leaf has compared its documents with those of its hub.
const COMPARE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Why a leaf's extra documents could not be backed up or dropped.
///
/// A leaf is *ahead* if it has documents or versions that its hub is missing, and cannot send them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AheadError {
    /// This node is not a leaf, and only a leaf can be ahead.
    #[error("this node is not a leaf, so it cannot be ahead; make this backup on the device")]
    NoLeaf,
    /// The leaf is not in sync with a hub. The string describes the cause.
    #[error("this leaf has not compared its documents with a hub: {0}; try again when it is in sync")]
    NotCompared(String),
    /// This node is not a hub, or [`Node::fleet`] does not show a count for this key.
    #[error("this node does not know what {0} is ahead by; see `peat-mesh-node fleet` on a hub")]
    NotReported(EndpointId),
    /// The leaf has reported this number of documents, which is not the number that the caller expected.
    #[error("the number of documents by which the device is ahead is {0} now; check them, and try again")]
    OtherCount(u64),
    /// The caller is not an admin, or the node has stopped.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The caller is not an admin, or the instruction for the leaf cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl Node {
    /// Returns the documents that this leaf has and its hub is missing. Pass them to [`Node::merge_backup`]
    /// on a hub.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or this node is not a leaf. It also fails unless the leaf gets in
    /// sync with a hub within 10 seconds and a few round trips.
    pub async fn backup_ahead(&self) -> Result<Backup, AheadError> {
        self.check_admin().map_err(ReadError::from)?;
        if !self.shared().members.rights.is_leaf() {
            return Err(AheadError::NoLeaf);
        }
        let _need = self.shared().sleep.connect(COMPARE_WAIT_MAX).await;
        let reply =
            self.query(WaitFor::Comparison, None, Instant::now() + self.patience(COMPARE_WAIT_MAX)).await;
        let reply =
            reply.ok_or_else(|| AheadError::NotCompared("it is stopping, or a write is stuck".to_owned()))?;
        let hubs = reply.peers.into_iter().filter(|(view, _)| view.state == PeerState::Connected);
        let documents = match hubs.max_by_key(|(_, state)| *state == ReplicaState::Yes) {
            Some((PeerView { ahead_documents: Some(documents), .. }, ReplicaState::Yes)) => Ok(documents),
            Some((view, _)) => Err(AheadError::NotCompared(self.lag(&view).to_string())),
            None => Err(AheadError::NotCompared("no hub is connected".to_owned())),
        }?;
        Ok(self.backup_of(move |doc| documents.contains(doc))?)
    }

    /// Tells a leaf to drop the `count` documents by which [`Node::fleet`] shows it to be ahead. The leaf
    /// never drops revocations.
    ///
    /// The instruction replicates to all hubs. A leaf that is offline receives it on its return, and drops
    /// nothing if it is ahead by other versions by then.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node is not a hub, the leaf has not reported this count, or
    /// the instruction cannot be written.
    pub async fn drop_ahead(&self, leaf: EndpointId, count: u64) -> Result<(), AheadError> {
        self.check_admin().map_err(WriteError::from)?;
        let report = self.shared().fleet.borrow().known.report(leaf).cloned();
        let report = report.filter(|_| self.can_invite()).ok_or(AheadError::NotReported(leaf))?;
        let ahead = report.ahead.ok_or(AheadError::NotReported(leaf))?;
        if ahead.count != count {
            return Err(AheadError::OtherCount(ahead.count));
        }
        if count > 0 {
            self.write(drop_ahead(leaf, ahead)).await?;
            info!(device = %report.name, documents = count, "Ordered a device to drop what it is ahead by");
        }
        Ok(())
    }
}
