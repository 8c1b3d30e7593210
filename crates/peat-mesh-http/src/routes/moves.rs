//! The route that moves a document to another id.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use peat_mesh_runtime::{DocId, MoveError, WriteError};
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::documents::{if_match_tags, parse_version};
use crate::clients::repeats::{KeyHeader, key_of};
use crate::error::ApiError;
use crate::request::acks::WriteConcern;
use crate::request::{DocumentInPath, Params, read_json};
use crate::response::annotations::{Fails, Saved};
use crate::state::AppState;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"to": "truck-8:4711"}))]
struct MoveTarget {
    /// The new id, in the same collection.
    to: String,
}

/// Moves a document to another id.
///
/// In one commit, the node creates the new document and sets `moved_to` in the old one. The response
/// describes the new document. Edits that arrive for the old id afterwards become conflicts of the new
/// document.
///
/// The status is 409 if the new id exists and the document was not moved from there, if the document has
/// already moved, or if the collection keeps no history.
#[utoipa::path(
    post, path = "/api/v1/documents/{collection}/{id}/move", tag = "Documents", operation_id = "move_document",
    params(
        DocumentInPath, WriteConcern, KeyHeader,
        ("If-Match" = Option<String>, Header, description = "Move only if this node has this version of the old document"),
    ),
    request_body = MoveTarget,
    responses(Saved, Fails<404, 408, 409, 412, 413, 415, 422, 500, 507>),
)]
pub(crate) async fn document(
    app: AppState,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [acks, timeout_ms] = params.only(["acks", "timeout_ms"])?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let MoveTarget { to } =
        read_json(&app, &headers, body, "an object with the new id in the field `to`").await?;
    let to = DocId::new(doc.collection(), &to)?;
    let mut moving = app.node.collection::<Value>(doc.collection())?.move_to(doc.key(), to.key());
    if let Some(key) = key_of(&headers) {
        moving = moving.idempotency_key(key);
    }
    for tag in if_match_tags(&headers).iter().filter(|tag| *tag != "*") {
        moving = moving.if_version(parse_version("If-Match", tag)?);
    }
    let receipt = match moving.replicas(acks.nodes).timeout(acks.timeout).await {
        Ok(receipt) | Err(MoveError::Write(WriteError::Unreplicated { receipt, .. })) => receipt,
        Err(MoveError::Write(error)) => return Err(error.into()),
        Err(MoveError::Read(error)) => return Err(error.into()),
        Err(error) => return Err(ApiError::Unmovable(error)),
    };
    let mut response = acks.written(&app.node, &to, &receipt);
    if let Ok(location) = HeaderValue::from_str(&format!("/api/v1/documents/{to}")) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}
