//! `POST /api/v1/edits`: the edits that a client has made offline, each with a result of its own.
//!
//! The first edits of all documents become one commit, then the second ones, and so on.

use std::collections::HashMap;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::for_http::ErasureTrace;
use peat_mesh_runtime::{DocId, Node, Receipt};
use serde::Serialize;
use utoipa::ToSchema;

use super::bulk::{BatchRequest, Operation, operations};
use super::documents::BASED_BODY_BYTES_MAX;
use crate::auth::rejections;
use crate::error::ApiError;
use crate::json;
use crate::request::{Params, read_text_up_to};
use crate::response::annotations::Fails;
use crate::state::AppState;
use crate::violations::ViolationJson;

/// The base of an edit that builds on the edit of the same document before it.
const PREVIOUS: &str = "previous";

#[derive(Serialize, ToSchema)]
struct EditResults {
    /// In the order of the operations.
    results: Vec<EditResult>,
}

#[derive(Clone, Serialize, ToSchema)]
struct EditResult {
    /// 200, or the status that the edit would get as a single request. 424 means that the edit was not
    /// attempted, because an earlier edit to the same document failed.
    status: u16,
    /// The version to use as the base of the next edit. If the edit has a key and changes the version in
    /// `based_on`, this version does not include any concurrent changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// The names of the id's erasures, as in a lookup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    erasures: Vec<String>,
    /// The names of the id's markers, as in a lookup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    markers: Vec<String>,
    /// The id to which the document has moved, if this write went to its old id and therefore counts as late
    /// work. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_to: Option<String>,
    /// Explains what happened to a write to a moved document, and how to reuse the id. Present only with
    /// `moved_to`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    notes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The fields that do not match the collection's schema. Omitted for other errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    violations: Option<Vec<ViolationJson>>,
}

impl EditResult {
    fn failed(status: StatusCode, error: String) -> Self {
        Self {
            status: status.as_u16(),
            version: None,
            erasures: Vec::new(),
            markers: Vec::new(),
            moved_to: None,
            notes: Vec::new(),
            error: Some(error),
            violations: None,
        }
    }
}

/// Writes up to 1,000 edits, each with its own base and key. A rejected edit stops only later edits to the
/// same document.
///
/// With `"based_on":"previous"`, an edit builds on the preceding edit to the same document, which must have a
/// key.
#[utoipa::path(
    post, path = "/api/v1/edits", tag = "Bulk", operation_id = "write_edits", request_body = BatchRequest,
    responses((status = 200, description = "The result of each edit", body = EditResults), Fails<408, 413, 415>),
)]
pub(crate) async fn write(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let incoming = read_text_up_to(&app, &headers, body, BASED_BODY_BYTES_MAX).await?;
    let mut edits = operations(&incoming.text)?;
    let (mut round, successors) = chains(&edits)?;
    let skipped = "an earlier edit of this document failed".to_owned();
    let mut results = vec![EditResult::failed(StatusCode::FAILED_DEPENDENCY, skipped); edits.len()];
    while !round.is_empty() {
        // Before the commit, so that no version comes with the name of a later erasure.
        let mut erasures = erasures(&app.node, &edits, &round).await?;
        let mut outcomes = commit(&app.node, &edits, &round).await;
        // A receipt includes concurrent changes. A repeated write changes nothing, and returns the version of the write alone.
        round.retain(|at| edits[*at].key.is_some());
        round.retain(
            |at| matches!(outcomes.get(at), Some(Ok((_, receipt))) if receipt.version.changes_count() > 1),
        );
        outcomes.extend(commit(&app.node, &edits, &round).await);
        round.clear();
        for (at, outcome) in outcomes {
            results[at] = match outcome {
                Ok((doc, receipt)) => {
                    let version = Some(receipt.version.to_string());
                    let ErasureTrace { erasures, markers, .. } = erasures.remove(&at).unwrap_or_default();
                    if let Some(&next) = successors.get(&at) {
                        if edits[next].based_on.as_deref() == Some(PREVIOUS) {
                            edits[next].based_on.clone_from(&version);
                        }
                        round.push(next);
                    }
                    EditResult {
                        status: StatusCode::OK.as_u16(),
                        version,
                        erasures,
                        markers,
                        notes: json::write_notes(&doc, &receipt),
                        moved_to: receipt.moved_to.map(String::from),
                        error: None,
                        violations: None,
                    }
                }
                Err(error) => {
                    rejections::trace(Some(&app.node), &error);
                    if error.status() == StatusCode::FORBIDDEN {
                        app.auth.audit.refused(Some(&app.node), &Method::POST, "/api/v1/edits", &error);
                    }
                    EditResult {
                        violations: error.violations(),
                        ..EditResult::failed(error.status(), error.to_string())
                    }
                }
            };
        }
        round.sort_unstable();
    }
    Ok(Json(EditResults { results }).into_response())
}

/// Returns the index of the first edit of each document, and for each edit that of the next one of its document.
fn chains(edits: &[Operation<'_>]) -> Result<(Vec<usize>, HashMap<usize, usize>), ApiError> {
    let (mut firsts, mut successors, mut lasts) = (Vec::new(), HashMap::new(), HashMap::new());
    for (at, edit) in edits.iter().enumerate() {
        let before = lasts.insert((&edit.collection, &edit.id), at);
        if edit.based_on.as_deref() == Some(PREVIOUS)
            && before.is_none_or(|before| edits[before].key.is_none())
        {
            let error = "based_on is previous, but no edit of this document with a key comes before it";
            return Err(ApiError::Operation {
                number: at + 1,
                error: Box::new(ApiError::Malformed(error.to_owned())),
            });
        }
        match before {
            Some(before) => _ = successors.insert(before, at),
            None => firsts.push(at),
        }
    }
    Ok((firsts, successors))
}

/// Returns the erasures of the documents of the edits with these indexes.
async fn erasures(
    node: &Node,
    edits: &[Operation<'_>],
    round: &[usize],
) -> Result<HashMap<usize, ErasureTrace>, ApiError> {
    let mut found = HashMap::new();
    for &at in round {
        // The result of the edit reports an invalid name.
        if let Ok(doc) = DocId::new(&edits[at].collection, &edits[at].id) {
            found.insert(at, node.collection::<()>(doc.collection())?.trace(doc.key()).await?);
        }
    }
    Ok(found)
}

/// Writes the edits with these indexes in one commit.
async fn commit(
    node: &Node,
    edits: &[Operation<'_>],
    round: &[usize],
) -> HashMap<usize, Result<(DocId, Receipt), ApiError>> {
    let (mut outcomes, mut valid, mut writes) = (HashMap::new(), Vec::new(), Vec::new());
    for &at in round {
        match edits[at].prepare(node).await {
            Ok((doc, write)) => {
                valid.push((at, doc));
                writes.push(write);
            }
            Err(error) => _ = outcomes.insert(at, Err(error)),
        }
    }
    if !writes.is_empty() {
        let results = node.batch(writes).independent().await;
        for ((at, doc), result) in valid.into_iter().zip(results) {
            outcomes.insert(at, result.map(|receipt| (doc, receipt)).map_err(ApiError::from));
        }
    }
    outcomes
}
