//! The route that finds all conflicts of a collection.
//!
//! Only the history of a document shows its conflicts, and an index would slow down every merge. So each request checks some
//! documents, and the client continues.

use std::time::{Duration, Instant};

use axum::Json;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::ReadError;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::history::shown_conflict;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::json;
use crate::request::{CollectionInPath, Params, number};
use crate::response::annotations::Fails;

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
    /// Can be empty although further pages follow.
    documents: Vec<ConflictedDocument>,
    /// Number of documents that this request has checked.
    checked: usize,
    /// Ids of documents whose history is corrupt, or takes too long to read.
    unreadable: Vec<String>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
}

/// Lists the documents of a collection that have conflicts. Repeat the request until `next` is null.
#[utoipa::path(
    get, path = "/api/v1/conflicts/{collection}", tag = "Versions", operation_id = "list_conflicts",
    params(
        CollectionInPath,
        ("limit" = Option<u64>, Query, description = "Maximum number of documents to check. The default is 1,000.",
            minimum = 1, maximum = 1000),
        ("after" = Option<String>, Query, description = "The `next` of the page before"),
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
                bytes += conflicts.iter().map(|conflict| conflict.json.len()).sum::<usize>();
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
