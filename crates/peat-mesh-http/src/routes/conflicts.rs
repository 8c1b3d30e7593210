//! The routes that list and resolve conflicts.
//!
//! Only the history of a document shows its conflicts, and an index would slow down every merge. So each search checks some
//! documents, and the client continues.

use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{Collection, ReadError};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::history::moment;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::json;
use crate::request::acks::WriteConcern;
use crate::request::{CollectionInPath, DocumentInPath, Params, number, read_json};
use crate::response::annotations::{Fails, Saved};
use crate::state::AppState;

/// After this time, `has_conflicts` of the remaining documents of a page is null, in milliseconds.
const FLAGS_MS_MAX: u64 = 5_000;
/// Most documents that one request checks.
const CHECKED_COUNT_MAX: u64 = 1000;
/// A request checks no further document after this time, in milliseconds.
const PAGE_MS_TARGET: u64 = 1000;
/// A request checks no further document after lost values of this size, in bytes.
const PAGE_BYTES_TARGET: usize = 1024 * 1024;

#[derive(Serialize, ToSchema)]
struct ConflictedDocument {
    id: String,
    conflicts: Vec<json::Conflict>,
}

#[derive(Default, Serialize, ToSchema)]
struct ConflictPage {
    /// The documents that have conflicts. This can be empty even if more pages follow.
    documents: Vec<ConflictedDocument>,
    /// Number of documents that this request has checked.
    checked: usize,
    /// Ids of documents whose history is corrupt, or takes too long to read.
    unreadable: Vec<String>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
}

/// The ids of the conflicts to resolve.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(example = json!({"use": ["5f2ab81c09d3e674"]}))]
struct ConflictChoices {
    /// The conflicts whose values you want to restore. An undone delete deletes the document, and a doubled
    /// list item gives its content to the first copy. Late work applies only what it changed, and a forked
    /// move deletes this copy.
    #[serde(rename = "use")]
    used: Vec<String>,
    /// The conflicts to discard. Their values remain only in the history.
    discard: Vec<String>,
}

/// Lists the values that lost to concurrent writes, and the edits that arrived for one of the document's old
/// ids.
#[utoipa::path(
    get, path = "/api/v1/documents/{collection}/{id}/conflicts", tag = "Versions", operation_id = "get_conflicts",
    params(DocumentInPath),
    responses((status = 200, description = "All conflicts", body = json::Conflicts), Fails<404, 422, 500>),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let conflicts = node.collection::<Value>(doc.collection())?.conflicts(doc.key()).await?;
    let conflicts =
        conflicts.ok_or(ApiError::NoDocument { doc: doc.clone() })?.into_iter().map(shown_conflict).collect();
    Ok(Json(json::Conflicts { collection: doc.collection(), id: doc.key(), conflicts }).into_response())
}

fn shown_conflict(conflict: peat_mesh_runtime::FieldConflict) -> json::Conflict {
    json::Conflict {
        id: conflict.id,
        kind: conflict.kind.as_str(),
        field: conflict.field,
        value: RawValue::from_string(conflict.json).unwrap_or_default(),
        node: conflict.node.map(|node| node.to_string()),
        by: conflict.by,
        at: moment(conflict.at),
        version: conflict.version.to_string(),
        from: conflict.from,
        previous: conflict.previous_json.and_then(|json| RawValue::from_string(json).ok()),
    }
}

/// Resolves conflicts of a document in one write. The status is 412 if the document does not have one of
/// them.
#[utoipa::path(
    post, path = "/api/v1/documents/{collection}/{id}/conflicts", tag = "Versions", operation_id = "resolve_conflicts",
    params(DocumentInPath, WriteConcern), request_body = ConflictChoices,
    responses(Saved, Fails<404, 408, 409, 412, 413, 415, 422, 500, 507>),
)]
pub(crate) async fn resolve(
    app: AppState,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [acks, timeout_ms] = params.only(["acks", "timeout_ms"])?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let ConflictChoices { used, discard } =
        read_json(&app, &headers, body, "an object with lists of ids as use and discard").await?;
    let write = app.node.collection::<Value>(doc.collection())?.resolve(doc.key(), &used, &discard).await?;
    app.node.drop_answer();
    acks.write(&app.node, &doc, write).await
}

/// Returns `has_conflicts` of a document, if the client wants it. One corrupt history does not fail a whole list.
pub(super) async fn conflict_flag(
    is_wanted: bool,
    collection: &Collection<Value>,
    id: &str,
) -> Result<json::ConflictFlag, ApiError> {
    if !is_wanted {
        return Ok(None);
    }
    // In a box, so that the futures of other reads stay small.
    match Box::pin(collection.has_conflicts(id)).await {
        Err(ReadError::Corrupt { .. } | ReadError::Query(_) | ReadError::Busy) => Ok(Some(None)),
        has_any => Ok(Some(Some(has_any?))),
    }
}

/// Returns `has_conflicts` of the documents of a page.
pub(super) async fn conflict_flags(
    collection: &Collection<Value>,
    ids: Vec<&str>,
) -> Result<Vec<json::ConflictFlag>, ApiError> {
    let until = Instant::now() + Duration::from_millis(FLAGS_MS_MAX);
    let mut flags = Vec::new();
    for id in ids {
        flags.push(conflict_flag(Instant::now() < until, collection, id).await?.or(Some(None)));
    }
    Ok(flags)
}

/// Lists the documents of a collection that have conflicts. Repeat the request until `next` is null.
#[utoipa::path(
    get, path = "/api/v1/conflicts/{collection}", tag = "Versions", operation_id = "list_conflicts",
    params(
        CollectionInPath,
        ("limit" = Option<u64>, Query, description = "Maximum number of documents to check. The default is 1,000.",
            minimum = 1, maximum = 1000),
        ("after" = Option<String>, Query, description = "The `next` value from the previous page"),
    ),
    responses((status = 200, description = "The conflicts of some documents", body = ConflictPage), Fails<409, 422, 500>),
)]
pub(crate) async fn list(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [limit, after] = params.only(["limit", "after"])?;
    let limit = limit.map_or(Ok(CHECKED_COUNT_MAX), |text| number("limit", &text, 1, CHECKED_COUNT_MAX))?;
    let collection = node.collection::<Value>(&collection)?;
    let listed =
        collection.list_json().after(after).limit(usize::try_from(limit).unwrap_or_default()).await?;
    let ids: Vec<String> = listed.documents.into_iter().map(|document| document.id().to_owned()).collect();
    node.drop_answer();
    let until = Instant::now() + Duration::from_millis(PAGE_MS_TARGET);
    let (mut page, mut bytes) = (ConflictPage { next: listed.next, ..ConflictPage::default() }, 0);
    for id in &ids {
        match collection.conflicts(id).await {
            Ok(Some(conflicts)) if !conflicts.is_empty() => {
                bytes += conflicts
                    .iter()
                    .flat_map(|one| one.previous_json.iter().chain([&one.json]))
                    .map(String::len)
                    .sum::<usize>();
                let conflicts = conflicts.into_iter().map(shown_conflict).collect();
                page.documents.push(ConflictedDocument { id: id.to_owned(), conflicts });
            }
            Ok(_) => {}
            Err(ReadError::Corrupt { .. } | ReadError::Query(_)) => page.unreadable.push(id.to_owned()),
            Err(error) => return Err(error.into()),
        }
        page.checked += 1;
        if page.checked < ids.len() && (bytes >= PAGE_BYTES_TARGET || Instant::now() >= until) {
            page.next = Some(id.to_owned());
            break;
        }
    }
    Ok(Json(page).into_response())
}
