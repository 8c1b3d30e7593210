//! Which referenced blobs are missing on this node, and which no other node is known to have.

use peat_mesh_core::sync::ReplicaState;
use peat_mesh_core::{DocId, EndpointId};

use super::Node;
use crate::blobs::BlobSafety;
use crate::blobs::api::BlobRisks;
use crate::error::{Error, ReadError};
use crate::status::{CheckName, PeerStatus, ReadinessCheck};

impl Node {
    /// Returns the referenced blobs that are missing on this node, and those that no other node is known to
    /// have.
    ///
    /// The node does not ask its peers. If it has many blobs, the result can be a few seconds old.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
    pub async fn blob_risks(&self) -> Result<BlobRisks, Error> {
        self.check_admin().map_err(ReadError::from)?;
        let Some(safety) = self.blob_safety() else { return Ok(BlobRisks::default()) };
        Ok(safety.report(&|peer| self.holder_name(peer)).await?)
    }

    /// Returns the risks of the blobs of a document; `None` if the store cannot be read.
    pub(super) async fn blob_risks_of(
        &self,
        doc: &DocId,
        peers: &[(PeerStatus, ReplicaState)],
    ) -> Option<BlobRisks> {
        let hashes = self.blobs_of(doc).await.ok()?;
        let Some(safety) = self.blob_safety().filter(|_| !hashes.is_empty()) else {
            return Some(BlobRisks::default());
        };
        let with_document = peers.iter().filter(|(_, state)| *state == ReplicaState::Yes);
        let peers: Vec<_> = with_document.map(|(peer, _)| peer.endpoint_id).collect();
        safety.report_of(doc, hashes, &peers, &|peer| self.holder_name(peer)).await.ok()
    }

    /// Returns whether this node has the blobs of its replicas; `None` if it does not wait for them.
    pub(super) fn attachments_check(&self) -> Option<ReadinessCheck> {
        let (ok, detail) = self.shared.blob_safety.as_ref()?.readiness()?;
        Some(ReadinessCheck { name: CheckName::Attachments, ok, detail })
    }

    /// Returns the source of reports, in which a revoked node has no blobs.
    fn blob_safety(&self) -> Option<&BlobSafety> {
        let safety = self.shared.blob_safety.as_deref()?;
        let members = self.shared.members.list.borrow().clone();
        safety.forget(|peer| members.is_revoked(peer));
        Some(safety)
    }

    fn holder_name(&self, peer: EndpointId) -> String {
        self.name_of(peer.tag()).map_or_else(|| peer.short(), |name| name.to_string())
    }
}
