//! Writes that wait for other nodes: `?acks=&timeout_ms=`.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{DocId, Node, Receipt, Write, WriteError};
use utoipa::IntoParams;

use super::number;
use crate::error::ApiError;
use crate::headers::{CHANGED, EntityTag};
use crate::json;

/// Maximum number of nodes for which a write can wait.
const ACKS_COUNT_MAX: u64 = 256;
/// How long a write waits for other nodes if the client sets no timeout, in milliseconds.
const ACKS_MS_DEFAULT: u64 = 2_000;
/// Longest time for which a write can wait for other nodes, in milliseconds.
const ACKS_MS_MAX: u64 = 60_000;

/// How many nodes must have a write, and for how long to wait.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct WriteConcern {
    #[param(ignore)]
    is_requested: bool,
    /// Wait until this many nodes, including this one, have the write on disk. With 2 or more, a node counts
    /// only once it also has the document's blobs.
    #[param(rename = "acks", value_type = Option<u64>, minimum = 1, maximum = 256)]
    pub(crate) nodes: usize,
    /// How long to wait for other nodes, in milliseconds. The default is 2000. On a timeout, the status is
    /// 504, but the write is not rolled back. Applies only with `acks`.
    #[param(rename = "timeout_ms", value_type = Option<u64>, maximum = 60000)]
    pub(crate) timeout: Duration,
}

impl WriteConcern {
    pub(crate) fn new(acks: Option<&str>, timeout_ms: Option<&str>) -> Result<Self, ApiError> {
        let timeout_ms = timeout_ms.map(|text| number("timeout_ms", text, 0, ACKS_MS_MAX)).transpose()?;
        if acks.is_none() && timeout_ms.is_some() {
            let error = "timeout_ms is only for writes that wait for other nodes; set their number with acks";
            return Err(ApiError::Malformed(error.to_owned()));
        }
        let nodes = acks.map(|text| number("acks", text, 1, ACKS_COUNT_MAX)).transpose()?;
        Ok(Self {
            is_requested: acks.is_some(),
            nodes: usize::try_from(nodes.unwrap_or(1)).unwrap_or(usize::MAX),
            timeout: Duration::from_millis(timeout_ms.unwrap_or(ACKS_MS_DEFAULT)),
        })
    }

    /// Writes, and returns the response: the new version, and the nodes that have the write if the client asked for them.
    pub(crate) async fn write(&self, node: &Node, doc: &DocId, write: Write) -> Result<Response, ApiError> {
        Ok(self.written(node, doc, &self.run(write).await?))
    }

    /// Returns the response for a write that has happened.
    pub(crate) fn written(&self, node: &Node, doc: &DocId, receipt: &Receipt) -> Response {
        let success = if receipt.created { StatusCode::CREATED } else { StatusCode::OK };
        let unchanged = (!receipt.changed).then_some([(CHANGED, "false")]);
        if self.is_requested {
            return (unchanged, self.response(node, doc, receipt, success)).into_response();
        }
        let tag = EntityTag::of(&receipt.version);
        let body = Json(json::Written {
            collection: doc.collection(),
            id: doc.key(),
            version: tag.version(),
            expires_at: json::deadline(receipt.expires_at),
            moved_to: receipt.moved_to.as_deref(),
            notes: json::write_notes(doc, receipt),
        })
        .into_response();
        (success, tag.into_header(), unchanged, body).into_response()
    }

    /// Deletes, and returns the response.
    pub(crate) async fn delete(&self, node: &Node, doc: &DocId, write: Write) -> Result<Response, ApiError> {
        let receipt = self.run(write).await?;
        if self.is_requested {
            return Ok(self.response(node, doc, &receipt, StatusCode::OK));
        }
        Ok(StatusCode::NO_CONTENT.into_response())
    }

    /// Writes, and waits for the other nodes. If too few of them confirm the write, the receipt shows it.
    async fn run(&self, write: Write) -> Result<Receipt, ApiError> {
        match write.replicas(self.nodes).timeout(self.timeout).await {
            Ok(receipt) | Err(WriteError::Unreplicated { receipt, .. }) => Ok(receipt),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn response(
        &self,
        node: &Node,
        doc: &DocId,
        receipt: &Receipt,
        success: StatusCode,
    ) -> Response {
        let etag = EntityTag::of(&receipt.version).into_header();
        let body = json::Acknowledged::new(doc, receipt, self.nodes);
        if receipt.replicas.len() >= self.nodes {
            return (success, etag, Json(body)).into_response();
        }
        let cause = match node.stopping().is_cancelled() {
            true => "because this node is shutting down".to_owned(),
            false => format!("after {} ms", self.timeout.as_millis()),
        };
        (StatusCode::GATEWAY_TIMEOUT, etag, Json(body.late(&cause))).into_response()
    }
}
