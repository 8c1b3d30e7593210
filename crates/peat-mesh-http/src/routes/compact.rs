//! Routes for the compaction of this node.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{Compaction, CompactionPhase, Node};
use serde::Serialize;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{Params, flag};
use crate::response::annotations::Fails;
use crate::state::AppState;

#[derive(Serialize, ToSchema)]
struct Compacted {
    /// The size of the document database on disk before the compaction.
    bytes_before: u64,
    bytes_after: u64,
    /// Number of documents whose history was compressed. Compression keeps all versions.
    folded_documents: u64,
    /// Documents that retention has deleted or purged.
    retention_documents: u64,
    /// Number of blobs of erased documents that were removed.
    removed_blobs: u64,
}

impl From<Compaction> for Compacted {
    fn from(done: Compaction) -> Self {
        let Compaction {
            bytes_before,
            bytes_after,
            folded_documents,
            retention_documents,
            removed_blobs,
            ..
        } = done;
        Self { bytes_before, bytes_after, folded_documents, retention_documents, removed_blobs }
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct CompactionProgress {
    running: bool,
    /// `retention`, `files`, `folding`, `indexes` or `copying`, in this order.
    phase: Option<&'static str>,
    /// How much of the phase is done, if that is known.
    percent: Option<u8>,
    /// Whether this node's files may still contain erased content.
    scrub_pending: bool,
    /// The result of the last compaction since the node started, unless that compaction failed.
    last: Option<Compacted>,
    /// Why the last compaction failed.
    last_error: Option<String>,
}

fn progress(node: &Node) -> Result<Json<CompactionProgress>, ApiError> {
    let status = node.compaction_status()?;
    Ok(Json(CompactionProgress {
        running: status.is_running(),
        phase: status.phase.map(CompactionPhase::as_str),
        percent: status.percent,
        scrub_pending: node.is_scrub_pending(),
        last_error: status.last.as_ref().and_then(|last| last.as_ref().err()).map(ToString::to_string),
        last: status.last.and_then(Result::ok).map(Into::into),
    }))
}

/// Returns the progress of the running compaction, and the result of the last one.
#[utoipa::path(
    get, path = "/api/v1/compact", tag = "Documents", operation_id = "get_compaction",
    responses((status = 200, description = "The progress", body = CompactionProgress)),
)]
pub(crate) async fn read(Caller(node): Caller, params: Params) -> Result<Json<CompactionProgress>, ApiError> {
    let [] = params.only([])?;
    progress(&node)
}

/// Applies the retention policies, shrinks this node's store, and removes erased and expired content from its
/// files.
#[utoipa::path(
    post, path = "/api/v1/compact", tag = "Documents", operation_id = "compact",
    params(("wait" = Option<bool>, Query, description = "With `false`, the node responds immediately")),
    responses(
        (status = 200, description = "The compaction is complete", body = Compacted),
        (status = 202, description = "The compaction has been requested", body = CompactionProgress),
        Fails<507>,
    ),
)]
pub(crate) async fn start(app: AppState, Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [wait] = params.only(["wait"])?;
    if wait.is_none() || flag("wait", wait)? {
        return Ok(Json(Compacted::from(app.wait(node.compact()).await??)).into_response());
    }
    node.start_compaction()?;
    Ok((StatusCode::ACCEPTED, progress(&node)?).into_response())
}
