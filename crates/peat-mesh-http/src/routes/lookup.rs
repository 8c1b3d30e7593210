//! `POST /api/v1/lookup`: several documents by id, for clients that keep a copy and change nodes.

use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::for_http::{DocumentDetails, ErasureTrace};
use peat_mesh_runtime::{Cursor, Denial, DocId, LookedUp, Node, ReadError, Version};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::documents::parse_version;
use super::queries::filter;
use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Most documents of a request.
const DOCUMENTS_COUNT_MAX: usize = 1_000;
/// Most versions for one document.
const SEEN_COUNT_MAX: usize = 16;
/// Time for details after which the response ends, in milliseconds.
const DETAILS_MS_TARGET: u64 = 500;

/// The documents to read.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"collection": "airports", "documents": [{"id": "EDDF", "seen": ["5f2ab81c09d3e674"]}]}))]
struct LookupRequest {
    collection: String,
    /// A filter. The response contains content only for the documents that match it.
    filter: Option<String>,
    #[serde(default)]
    #[schema(value_type = Object)]
    args: Map<String, Value>,
    #[schema(max_items = 1000)]
    documents: Vec<LookupItem>,
    /// Whether to report for each document if it has conflicts.
    #[serde(default)]
    conflicts: bool,
    /// Whether to report only `erasures` and `erased`, regardless of the filter. Permission to write is
    /// enough for such a request.
    #[serde(default)]
    only_erasures: bool,
    /// Whether to add `details` to each document. If you also set `conflicts`, even documents that do not
    /// match the filter report whether they have conflicts.
    #[serde(default)]
    details: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LookupItem {
    id: String,
    /// Versions that the client has seen on other nodes.
    #[serde(default)]
    #[schema(max_items = 16)]
    seen: Vec<String>,
    /// The cursor of an event, from which the node computes `unchanged` in the details.
    since: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct LookupResults {
    /// The results, in the order of the request. If there are fewer than you asked for, request the rest
    /// again.
    documents: Vec<LookupResult>,
}

#[derive(Serialize, ToSchema)]
struct LookupResult {
    id: String,
    /// Whether this node is missing one of the versions in `seen`. If so, the client should keep its copy.
    behind: bool,
    version: Option<String>,
    /// When this version expires (RFC 3339). Omitted if it never does, or if there is no document.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    expires_at: Option<String>,
    /// `true` if the id was erased, and this node has none of the versions in `seen`. Discard your copy,
    /// unless you received it together with all of the `erasures`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// A name for each erasure of this id, the same on all nodes. Omitted if there was none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    erasures: Vec<String>,
    /// Like `erasures`, but for erasures with `keep=current`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    cuts: Vec<String>,
    /// The names of all markers of this id, which record erasures, cuts, and purges by a retention policy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    markers: Vec<String>,
    /// If there are `markers`, the versions in `seen` that this node is missing. This node is behind if a
    /// node with all of these markers had one of those versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    missing: Vec<String>,
    /// Whether the document has conflicts. Present only if you asked for `conflicts`, and null if the history
    /// cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<bool>)]
    has_conflicts: crate::json::ConflictFlag,
    /// Null if the node is behind, or the document is deleted, hidden, or does not match.
    #[schema(value_type = Option<Object>)]
    document: Option<Box<RawValue>>,
    /// Present only if you asked for `details` and there is a document. Omitted if the document changed
    /// during the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<LookupDetails>,
}

#[derive(Serialize, ToSchema)]
struct LookupDetails {
    /// Milliseconds since the last change, by the clock of this node.
    age_ms: u64,
    /// Whether this node had this version at the cursor `since`. `false` for the cursor of another node.
    unchanged: bool,
    /// Whether a move has written the field `moved_to` of the document.
    moved: bool,
}

impl From<DocumentDetails> for LookupDetails {
    fn from(DocumentDetails { age_ms, is_unchanged, has_moved }: DocumentDetails) -> Self {
        Self { age_ms, unchanged: is_unchanged, moved: has_moved }
    }
}

impl LookupResult {
    fn new(id: String, state: LookedUp, trace: ErasureTrace) -> Result<Self, ApiError> {
        let ErasureTrace { erasures, cuts, markers, missing, is_erased } = trace;
        let behind = state == LookedUp::Behind;
        #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
        let (version, expires_at, json) = match state {
            LookedUp::Present(document) => {
                (Some(document.version().clone()), document.expires_at(), Some(document.into_value()))
            }
            LookedUp::Absent(version) => (version, None, None),
            LookedUp::Behind => (None, None, None),
            _ => return Err(ApiError::unknown(&state)),
        };
        let document = json.map(RawValue::from_string).transpose();
        let document =
            document.map_err(|error| ApiError::Corrupt(format!("document {id} is corrupt: {error}")))?;
        Ok(Self {
            id,
            behind,
            erased: is_erased,
            erasures,
            cuts,
            markers,
            missing: missing.into_iter().map(|version| version.to_string()).collect(),
            version: version.map(|version| version.to_string()),
            expires_at: crate::json::deadline(expires_at),
            has_conflicts: None,
            document,
            details: None,
        })
    }
}

fn versions(seen: &[String]) -> Result<Vec<Version>, ApiError> {
    if seen.len() > SEEN_COUNT_MAX {
        return Err(ApiError::Malformed(format!("seen can have at most {SEEN_COUNT_MAX} versions")));
    }
    seen.iter().map(|text| parse_version("seen", text)).collect()
}

/// Returns whether this node lacks one of the versions of a document.
pub(super) async fn is_behind(node: &Node, doc: &DocId, seen: &[String]) -> Result<bool, ApiError> {
    let copies = vec![(doc.key().to_owned(), versions(seen)?)];
    let states = node.collection::<Value>(doc.collection())?.lookup(copies, None).await?;
    node.drop_answer();
    Ok(states.contains(&LookedUp::Behind))
}

/// Returns several documents, except those of which the client has seen versions that this node is missing.
#[utoipa::path(
    post, path = "/api/v1/lookup", tag = "Bulk", operation_id = "lookup", request_body = LookupRequest,
    responses((status = 200, description = "The documents", body = LookupResults), Fails<408, 409, 413, 415, 422, 500>),
)]
pub(crate) async fn read(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let LookupRequest { collection, filter: text, args, documents, conflicts, only_erasures, details } =
        read_json(&app, &headers, body, "an object with a collection and documents").await?;
    if documents.len() > DOCUMENTS_COUNT_MAX {
        return Err(ApiError::Malformed(format!(
            "a lookup can have at most {DOCUMENTS_COUNT_MAX} documents"
        )));
    }
    let (mut copies, mut cursors) = (Vec::new(), Vec::new());
    for LookupItem { id, seen, since } in &documents {
        let cursor = since.as_deref().map(str::parse::<Cursor>).transpose();
        cursors.push(cursor.map_err(|error| ApiError::Malformed(format!("since is {error}")))?);
        copies.push((id.clone(), versions(seen)?));
    }
    let collection = app.node.collection::<Value>(&collection)?;
    let states = if only_erasures {
        collection.lookup_erasures(copies).await?
    } else {
        match collection.lookup_traced(copies, filter(text, args)?).await {
            // The invitation lacks the collection. As for an id outside the prefixes, the client keeps its copy.
            Err(ReadError::Denied(Denial::OtherPart { .. })) => {
                documents.iter().map(|_| (LookedUp::Behind, ErasureTrace::default())).collect()
            }
            states => states?,
        }
    };
    let until = Instant::now() + Duration::from_millis(DETAILS_MS_TARGET);
    let mut results = Vec::new();
    for ((item, since), (state, trace)) in documents.into_iter().zip(cursors).zip(states) {
        let found = match &state {
            _ if details && !results.is_empty() && Instant::now() >= until => break,
            LookedUp::Present(document) if details => collection.details(document, since).await?,
            _ => None,
        };
        results.push(LookupResult {
            details: found.map(Into::into),
            ..LookupResult::new(item.id, state, trace)?
        });
    }
    let is_readable = |found: &LookupResult| found.document.is_some() || details && found.version.is_some();
    let present = Vec::from_iter(results.iter_mut().filter(|found| conflicts && is_readable(found)));
    let ids = present.iter().map(|found| found.id.as_str()).collect();
    let flags = super::conflicts::conflict_flags(&collection, ids).await?;
    for (found, flag) in present.into_iter().zip(flags) {
        found.has_conflicts = flag;
    }
    Ok(Json(LookupResults { documents: results }).into_response())
}
