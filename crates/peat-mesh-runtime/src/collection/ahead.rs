//! Saves or drops the documents by which a leaf is ahead of its hub.

use std::time::{Duration, Instant};

use peat_mesh_core::EndpointId;
use peat_mesh_core::sync::io::WaitFor;
use peat_mesh_core::sync::{PeerState, ReplicaState};
use peat_mesh_core::write::drop_ahead;
use tracing::info;

use super::backup::Backup;
use crate::error::{ReadError, WriteError};
use crate::node::Node;

/// Longest wait of a backup until the leaf has compared its documents with those of its hub.
const COMPARE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Why the documents by which a leaf is ahead were not saved or dropped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AheadError {
    /// Only a leaf can be ahead.
    #[error("this node is not a leaf, so it cannot be ahead; make this backup on the device")]
    NoLeaf,
    /// The leaf is not in sync with a hub. The text has the cause, for people.
    #[error("this leaf has not compared its documents with a hub: {0}; try again when it is in sync")]
    NotCompared(String),
    /// The hub of the leaf runs version 0.3.
    #[error("the hub of this leaf is too old to show what the leaf is ahead by; upgrade it to version 0.4")]
    OlderHub,
    /// This node is no hub, or [`Node::fleet`] has no count for the key.
    #[error(
        "this node does not know what {0} is ahead by; see `peat-mesh-node fleet` on a hub of version 0.4"
    )]
    NotReported(EndpointId),
    /// The leaf has reported this number of documents, and the caller expects another one.
    #[error("the number of documents by which the device is ahead is {0} now; check them, and try again")]
    OtherCount(u64),
    /// The caller is no admin, or the node has stopped.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The caller is no admin, or the order cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl Node {
    /// Returns the documents by which this leaf is ahead, for [`Node::merge_backup`] at a hub.
    ///
    /// # Errors
    /// When the caller is no admin, or this node is no leaf that gets in sync with a hub of version 0.4 within 10 seconds
    /// and a few round trips.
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
            Some((view, ReplicaState::Yes)) => view.ahead_documents.ok_or(AheadError::OlderHub),
            Some((view, _)) if view.ahead_documents.is_none() => Err(AheadError::OlderHub),
            Some((view, _)) => Err(AheadError::NotCompared(self.lag(&view).to_string())),
            None => Err(AheadError::NotCompared("no hub is connected".to_owned())),
        }?;
        Ok(self.backup_of(move |doc| documents.contains(doc))?)
    }

    /// Orders a leaf to drop the `count` documents by which [`Node::fleet`] shows it as ahead. Revocations stay.
    ///
    /// The order reaches all hubs, and waits for a leaf that is off. It has no effect if the leaf is ahead by other versions then.
    ///
    /// # Errors
    /// When the caller is no admin, this node is no hub, the leaf has not reported this count, or the order cannot be written.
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
