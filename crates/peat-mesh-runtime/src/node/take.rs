//! Which collections this node keeps.

use peat_mesh_core::access::Denial;
use peat_mesh_core::store::StoreError;
use peat_mesh_core::take::{EvictStep, Eviction, Take};
use tokio::sync::oneshot;

use super::{Node, WriterCommand};
use crate::error::WriteError;

/// The collections that a node is set to store, and any others that it has not evicted yet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakeStatus {
    /// The collections that the node is set to store.
    pub take: Take,
    /// The collections that are not evicted yet, sorted by name.
    pub evicting: Vec<Eviction>,
    /// The collections with documents that clients no longer see, and that [`Node::take_by_force`] does not remove.
    pub staying: Vec<Eviction>,
    /// The collections of which the node's invitation allows only a part, each with its
    /// [prefixes](Node::prefixes).
    pub parts: std::collections::BTreeMap<String, Vec<String>>,
}

/// A command for the writer about the taken collections.
#[derive(Debug)]
pub(crate) enum TakeCommand {
    Change { take: Take, is_forced: bool, reply: TakeReply },
    Step(EvictStep),
}

/// Gets its result when the engine has the new list.
pub(crate) type TakeReply = oneshot::Sender<Result<(), StoreError>>;

impl Node {
    /// Makes this node store only these collections. The setting survives a restart.
    ///
    /// The node immediately rejects other collections, and evicts each of them once peers have confirmed all
    /// its documents and blobs. This method does not wait for the eviction, which you can follow with
    /// [`Node::take_status`].
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store fails.
    pub async fn take(&self, take: Take) -> Result<TakeStatus, WriteError> {
        self.change_take(take, false).await
    }

    /// Works like [`Node::take`], but evicts without asking any peer. Writes that only this node has are
    /// lost.
    ///
    /// This also removes the documents that the node's [invitation](Node::prefixes) hides, and their files,
    /// except for those in [`TakeStatus::staying`].
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store fails.
    pub async fn take_by_force(&self, take: Take) -> Result<TakeStatus, WriteError> {
        self.change_take(take, true).await
    }

    /// Returns the collections that this node is set to store, and why any others have not been evicted yet.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn take_status(&self) -> Result<TakeStatus, Denial> {
        self.check_admin()?;
        let [evicting, staying] = self.shared.diagnostics.evictions();
        Ok(TakeStatus { take: self.shared.changes.taken().clone(), evicting, staying, parts: self.parts() })
    }

    async fn change_take(&self, take: Take, is_forced: bool) -> Result<TakeStatus, WriteError> {
        self.check_admin()?;
        let (reply, changed) = oneshot::channel();
        self.order(WriterCommand::Take(TakeCommand::Change { take, is_forced, reply })).await?;
        changed.await.map_err(|_| WriteError::Stopped)?.map_err(WriteError::Store)?;
        Ok(self.take_status()?)
    }

    pub(crate) fn check_taken(&self, collection: &str) -> Result<(), Denial> {
        let is_taken = self.shared.changes.taken().has(collection);
        if is_taken { Ok(()) } else { Err(Denial::NotTaken { collection: collection.to_owned() }) }
    }
}
