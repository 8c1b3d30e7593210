//! How long a collection keeps its documents. `node::retention` applies that.

use std::collections::BTreeMap;

use peat_mesh_core::DocId;
use peat_mesh_core::retention::{RETENTION, RetentionPolicy, StoredRetention};
use peat_mesh_core::write::{WriteOp, WriteRequest};

use super::Collection;
use crate::error::{ReadError, WriteError};
use crate::node::Node;

impl Node {
    /// Returns the retention policy of each collection that has one.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
    pub async fn retention_policies(&self) -> Result<BTreeMap<String, RetentionPolicy>, ReadError> {
        self.check_admin()?;
        let all = self.read(StoredRetention::load_all).await?;
        Ok(all.into_iter().map(|(name, stored)| (name, stored.policy)).collect())
    }
}

impl<T> Collection<T> {
    /// Returns the collection's retention policy, which says when documents are deleted and purged.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
    pub async fn retention(&self) -> Result<RetentionPolicy, ReadError> {
        Ok(self.node.retention_policies().await?.remove(&self.name).unwrap_or_default())
    }

    /// Sets when old documents are deleted and purged, and returns whether the policy has changed.
    ///
    /// Every node that has the secret applies the policy, including to documents that already exist. An edit
    /// that a node made while it was offline brings its document back. To turn retention off, pass the
    /// default policy.
    ///
    /// # Errors
    /// Fails with [`WriteError::NoRetention`] if the collection has no history, and otherwise for the same
    /// reasons as [`erase`](Self::erase).
    pub async fn set_retention(&self, policy: RetentionPolicy) -> Result<bool, WriteError> {
        let request = self.retention_request(policy)?;
        if policy == RetentionPolicy::default()
            && self.node.read_for_write(StoredRetention::load_all).await?.contains_key(&self.name)
        {
            // A hub that seals the policy again at the same time brings the document back.
            let emptied = WriteOp::Put(StoredRetention::default().to_document());
            self.node.write(WriteRequest::of_client(DocId::new(RETENTION, &self.name)?, emptied)).await?;
        }
        match self.node.write(request).await {
            Err(WriteError::NotFound(_)) => Ok(false),
            written => Ok(written?.seq.is_some()),
        }
    }

    /// Fails if [`set_retention`](Self::set_retention) would refuse a policy.
    #[doc(hidden)]
    pub fn check_retention(&self, policy: RetentionPolicy) -> Result<(), WriteError> {
        self.retention_request(policy).map(drop)
    }

    fn retention_request(&self, policy: RetentionPolicy) -> Result<WriteRequest, WriteError> {
        self.check_eraser()?;
        let doc = DocId::new(RETENTION, &self.name)?;
        if policy == RetentionPolicy::default() {
            return Ok(WriteRequest::of_client(doc, WriteOp::Delete));
        }
        if self.has_rows() {
            return Err(WriteError::NoRetention(self.name.clone()));
        }
        let stored = StoredRetention::new(&self.name, policy, self.node.shared().members.secret.keyring());
        Ok(WriteRequest::of_client(doc, WriteOp::Put(stored.to_document())))
    }
}
