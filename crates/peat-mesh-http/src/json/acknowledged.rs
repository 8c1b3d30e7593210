//! The JSON of a write that has waited for other nodes.

use peat_mesh_runtime::{DocId, MissingBlob, NodeName, Receipt};
use serde::Serialize;
use utoipa::ToSchema;

use super::sync::Timeout;

/// The result of a write. The fields about nodes are present only if the request has `acks`.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Written)]
pub(crate) struct Acknowledged {
    #[schema(example = "airports")]
    collection: String,
    #[schema(example = "EDDF")]
    id: String,
    /// Nodes with the same content have the same version.
    #[schema(example = "5f2ab81c09d3e674")]
    version: String,
    /// When the document expires (RFC 3339). Omitted if it never does.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    /// The id to which the document has moved, if this write went to its old id and therefore counts as late
    /// work. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_to: Option<String>,
    /// Explains what happened to a write to a moved document, and how to reuse the id. Present only with
    /// `moved_to`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    notes: Vec<String>,
    /// Number of nodes that have the write on disk.
    #[schema(required = false)]
    acks: usize,
    /// Names of the nodes that have the write on disk.
    #[schema(required = false)]
    nodes: Vec<String>,
    #[schema(required = false)]
    acks_required: usize,
    /// After a timeout, the blobs that are missing on nodes that have the document.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_blobs: Vec<MissingBlobJson>,
    #[serde(flatten)]
    #[schema(value_type = Timeout)]
    error: Option<Timeout>,
}

impl Acknowledged {
    pub(crate) fn new(doc: &DocId, receipt: &Receipt, acks_required: usize) -> Self {
        Self {
            collection: doc.collection().to_owned(),
            id: doc.key().to_owned(),
            version: receipt.version.to_string(),
            expires_at: super::deadline(receipt.expires_at),
            moved_to: receipt.moved_to.as_deref().map(str::to_owned),
            notes: super::write_notes(doc, receipt),
            acks: receipt.replicas.len(),
            nodes: receipt.replicas.iter().map(NodeName::to_string).collect(),
            acks_required,
            missing_blobs: MissingBlobJson::all(receipt),
            error: None,
        }
    }

    /// Adds the error for too few nodes.
    pub(crate) fn late(self, cause: &str) -> Self {
        let (acks, required) = (self.acks, self.acks_required);
        let error = match self.missing_blobs.first() {
            Some(MissingBlobJson { node, hash, reason }) => format!(
                "{acks} of {required} nodes have this write and its blobs on disk {cause}; {node} lacks blob {hash}: {reason}. \
                 The write stays on this node, and running fetches continue"
            ),
            None => format!(
                "{acks} of {required} nodes have this write on disk {cause}. The write stays on this node and reaches the \
                 others when they are connected"
            ),
        };
        Self { error: Some(Timeout::new(error)), ..self }
    }
}

/// A blob that a document references and that a node is missing.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = MissingBlob)]
pub(super) struct MissingBlobJson {
    node: String,
    hash: String,
    reason: String,
}

impl MissingBlobJson {
    pub(super) fn all(receipt: &Receipt) -> Vec<Self> {
        let one = |blob: &MissingBlob| Self {
            node: blob.node.to_string(),
            hash: blob.hash.to_string(),
            reason: blob.reason.clone(),
        };
        receipt.missing_blobs.iter().map(one).collect()
    }
}
