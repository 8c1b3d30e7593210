//! Traces each request that was rejected because of its sender or its content, also inside a WebSocket or a batch of edits.
//!
//! Unlike the [audit log](super::audit), this trace has no rate limit, so the default log filter leaves it out.
//! `peat-mesh-node dev` reads its fields.

use axum::http::StatusCode;
use peat_mesh_runtime::{BlobHash, DocId, Node, Principal, WriteError};

use crate::error::ApiError;

/// The target of the events in the log.
pub const REJECTIONS_TARGET: &str = module_path!();

/// Traces an error if the client has caused it. `caller` is `None` if the sender has no valid token.
pub(crate) fn trace(caller: Option<&Node>, error: &ApiError) {
    let (status, doc) = (error.status(), ruled_document(error));
    // Clients get these while they work normally, for example when they resume an upload.
    let is_routine =
        matches!(status, StatusCode::NOT_FOUND | StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED);
    if !status.is_client_error() || is_routine && doc.is_none() {
        return;
    }
    let site = match error {
        ApiError::ForeignOrigin { origin } => Some(origin.clone()),
        ApiError::ForeignHost { host } => Some(format!("http://{host}")),
        _ => None,
    };
    tracing::trace!(
        principal = caller.and_then(Node::principal).and_then(Principal::name),
        status = status.as_u16(),
        site,
        collection = doc.map(DocId::collection),
        id = doc.map(DocId::key),
        reason = %error,
        "Request rejected"
    );
}

/// Traces a download that the caller may not make. Its response only says that the file is absent.
pub(crate) fn trace_hidden_blob(caller: &Node, hash: BlobHash) {
    tracing::trace!(
        principal = caller.principal().and_then(Principal::name),
        status = StatusCode::NOT_FOUND.as_u16(),
        reason = %format_args!("this user can read no document that references the file {hash}"),
        "Request rejected"
    );
}

/// Returns the document of an error that a rule can have caused. A document that the rule hides looks absent.
fn ruled_document(error: &ApiError) -> Option<&DocId> {
    match error {
        ApiError::Ruled(WriteError::Forbidden(doc) | WriteError::Taken(doc))
        | ApiError::NoDocument { doc }
        | ApiError::UnknownVersion { doc, .. }
        | ApiError::Unexpected { doc, current: None } => Some(doc),
        ApiError::Operation { error, .. } | ApiError::Import { error, .. } => ruled_document(error),
        _ => None,
    }
}
