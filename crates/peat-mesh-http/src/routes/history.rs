//! Earlier versions of a document, and the way back.

use std::time::SystemTime;

use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use peat_mesh_core::document::print_moment;
use peat_mesh_core::limits;
use serde_json::Value;

use super::documents::parse_version;
use crate::auth::Caller;
use crate::clients::repeats::{KeyHeader, with_key};
use crate::error::ApiError;
use crate::json;
use crate::request::acks::WriteConcern;
use crate::request::{DocumentInPath, Params, number};
use crate::response::annotations::{Fails, Saved};

/// Changes of a page if the client sets no limit.
const CHANGES_COUNT_DEFAULT: u64 = 20;

/// Lists a document's changes, newest first, even if the document has been deleted.
#[utoipa::path(
    get, path = "/api/v1/documents/{collection}/{id}/history", tag = "Versions", operation_id = "get_history",
    params(
        DocumentInPath,
        ("limit" = Option<u64>, Query, description = "Maximum number of changes. The default is 20.", minimum = 1,
            maximum = 100),
        ("before" = Option<String>, Query, description = "The `next` value from the previous page",
            pattern = "^[0-9a-f]{16}([.][0-9a-f]{16})*$"),
    ),
    responses((status = 200, description = "A page of changes", body = json::History), Fails<404, 409, 422, 500>),
)]
pub(crate) async fn changes(
    Caller(node): Caller,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [limit, before] = params.only(["limit", "before"])?;
    let limit = match limit {
        Some(text) => number("limit", &text, 1, limits::HISTORY_COUNT_MAX as u64)?,
        None => CHANGES_COUNT_DEFAULT,
    };
    let before = before.map(|text| parse_version("before", &text)).transpose()?;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let collection = node.collection::<Value>(doc.collection())?;
    // One more change shows whether there is another page.
    let mut changes = collection
        .history(doc.key(), before, limit + 1)
        .await?
        .ok_or(ApiError::NoDocument { doc: doc.clone() })?;
    let has_more = changes.len() > limit;
    changes.truncate(limit);
    let next = changes.last().filter(|_| has_more).map(|change| change.version.to_string());
    let entry = |change: peat_mesh_runtime::HistoryEntry| json::PastChange {
        version: change.version.to_string(),
        node: change.node.map(|node| node.to_string()),
        by: change.by,
        at: moment(change.at),
        action: if change.is_deletion { "delete" } else { "put" },
        fields: change.fields,
        restored: change.restored.map(|version| version.to_string()),
    };
    let changes = changes.into_iter().map(entry).collect();
    let body = json::History { collection: doc.collection(), id: doc.key(), changes, next };
    Ok(Json(body).into_response())
}

/// Restores an earlier version of a document, even if the document has been deleted.
#[utoipa::path(
    post, path = "/api/v1/documents/{collection}/{id}/restore", tag = "Versions", operation_id = "restore_document",
    params(DocumentInPath, WriteConcern, KeyHeader, ("version" = String, Query, description = "A version from the history",
        pattern = "^[0-9a-f]{16}([.][0-9a-f]{16})*$")),
    responses(Saved, Fails<404, 409, 422, 500, 507>),
)]
pub(crate) async fn restore(
    Caller(node): Caller,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let [version, acks, timeout_ms] = params.only(["version", "acks", "timeout_ms"])?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let missing = "the version is missing; /history lists the versions of a document";
    let version = version.ok_or_else(|| ApiError::Malformed(missing.to_owned()))?;
    let write =
        node.collection::<Value>(doc.collection())?.restore(doc.key(), parse_version("version", &version)?);
    acks.write(&node, &doc, with_key(write, &headers)).await
}

pub(super) fn moment(at: SystemTime) -> String {
    let since = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    print_moment(since.as_millis() as i64)
}
