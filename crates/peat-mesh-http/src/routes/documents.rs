//! Routes for documents and collections.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use peat_mesh_core::limits;
use peat_mesh_runtime::tasks::spawn_blocking;
use peat_mesh_runtime::{DocId, History, Patch, Version, Write};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::IntoParams;
use uuid::Uuid;

use crate::auth::Caller;
use crate::clients::repeats::{KeyHeader, key_of, with_key};
use crate::error::ApiError;
use crate::headers::{EntityTag, media_type};
use crate::json;
use crate::request::acks::WriteConcern;
use crate::request::deadlines::DeadlineParams;
use crate::request::{CollectionInPath, DocumentInPath, Incoming, Params, flag, read_text, read_text_up_to};
use crate::response::annotations::{Fails, Saved};
use crate::state::AppState;

/// Larger patches are parsed on another thread, in bytes.
const QUICK_PATCH_BYTES_MAX: usize = 16 * 1024;
/// Largest body with a document and its base, in bytes.
pub(crate) const BASED_BODY_BYTES_MAX: usize = 2 * limits::DOCUMENT_JSON_BYTES_MAX + 1024;

pub(crate) const JSON: (HeaderName, HeaderValue) =
    (header::CONTENT_TYPE, HeaderValue::from_static("application/json"));

/// Lists the collections.
#[utoipa::path(
    get, path = "/api/v1/documents", tag = "Documents", operation_id = "list_collections",
    responses((status = 200, description = "All collections with documents", body = json::Collections)),
)]
pub(crate) async fn collections(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let collections = node.collections().await?.into_iter();
    let collections: Vec<_> = collections
        .map(|found| json::Collection {
            collection: found.name,
            count: found.count,
            history: (found.history == History::Latest).then_some("latest"),
        })
        .collect();
    Ok(Json(json::Collections { count: collections.len(), collections }).into_response())
}

/// Returns a document.
#[utoipa::path(
    get, path = "/api/v1/documents/{collection}/{id}", tag = "Documents", operation_id = "get_document",
    params(
        DocumentInPath,
        ("version" = Option<String>, Query, description = "Return the document as it was in this version",
            pattern = "^[0-9a-f]{16}([.][0-9a-f]{16})*$"),
        ("conflicts" = Option<bool>, Query, description = "Whether to add `has_conflicts`"),
        ("If-None-Match" = Option<String>, Header, description = "Versions that the client has"),
    ),
    responses(
        (status = 200, description = "The document", body = json::StoredDocument,
            headers(("ETag" = String, description = "The version in quotes. Omitted if the request names a version."))),
        (status = 304, description = "The client has this version",
            headers(("ETag" = String, description = "The version in quotes"))),
        Fails<404, 409, 422, 500>,
    ),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    request: Request,
) -> Result<Response, ApiError> {
    // The extractor for headers would copy them.
    let headers = request.into_parts().0.headers;
    let [version, conflicts] = params.only(["version", "conflicts"])?;
    let conflicts = flag("conflicts", conflicts)?;
    if conflicts && version.is_some() {
        return Err(ApiError::Malformed("conflicts is only available for the current version".to_owned()));
    }
    let collection = node.collection::<Value>(doc.collection())?;
    if let Some(version) = version {
        let json = collection.get_json_at(doc.key(), parse_version("version", &version)?).await?;
        let json = json.ok_or(ApiError::NoDocument { doc: doc.clone() })?;
        return Ok(([JSON], json::document(&doc, untagged(&version), None, None, &json)).into_response());
    }
    let Some(document) = collection.get_json(doc.key()).await? else {
        return Err(ApiError::NoDocument { doc });
    };
    let tag = EntityTag::of(document.version());
    if is_known(&headers, tag.version()) {
        return Ok((StatusCode::NOT_MODIFIED, tag.into_header()).into_response());
    }
    let flag = super::conflicts::conflict_flag(conflicts, &collection, doc.key()).await?;
    let body = json::document(&doc, tag.version(), document.expires_at(), flag, &document);
    Ok((tag.into_header(), [JSON], body).into_response())
}

/// Returns the version in an entity tag. Proxies that compress turn `"x"` into `W/"x"` or `"x-gzip"`.
fn untagged(tag: &str) -> &str {
    let tag = tag.trim();
    let tag = tag.strip_prefix("W/").unwrap_or(tag).trim_matches('"');
    ["-gzip", "-br", "-zstd"].iter().find_map(|coding| tag.strip_suffix(coding)).unwrap_or(tag)
}

/// Parses the version of a document, or its entity tag.
pub(crate) fn parse_version(name: &str, text: &str) -> Result<Version, ApiError> {
    untagged(text).parse().map_err(|error| ApiError::Malformed(format!("{name} is {error}")))
}

/// Returns all entries of `If-Match`, also empty and damaged ones, so that none of these lets a request pass without its condition.
pub(super) fn if_match_tags(headers: &HeaderMap) -> Vec<String> {
    let mut tags = Vec::new();
    for value in headers.get_all(header::IF_MATCH) {
        tags.extend(String::from_utf8_lossy(value.as_bytes()).split(',').map(|tag| tag.trim().to_owned()));
    }
    tags
}

/// Returns whether `If-None-Match` has this version. The header is `*`, or a list of tags, which can be weak.
pub(crate) fn is_known(headers: &HeaderMap, tag: &str) -> bool {
    let values = headers.get_all(header::IF_NONE_MATCH).into_iter();
    let mut tags = values.filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    tags.any(|known| known.trim() == "*" || untagged(known) == untagged(tag))
}

/// The conditions of a write, in headers.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "describes the headers in the OpenAPI document")]
struct Conditions {
    /// Write only if this node has one of these versions: `"5f2ab81c09d3e674"`, or `*` for any.
    #[param(rename = "If-Match")]
    if_match: Option<String>,
    /// `*`: write only if the document does not exist on this node.
    #[param(rename = "If-None-Match", pattern = r"^\*$")]
    if_none_match: Option<String>,
}

/// The base of a write, in the query.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes the parameter in the OpenAPI document")]
struct BaseParam {
    /// The version that the client read. Changes made since then are kept. With `body`, the request contains
    /// the document that the client read instead: `{"base":…,"document":…}` for a put, `{"base":…,"patch":…}`
    /// for a patch, and `{"base":…}` for a delete.
    #[param(pattern = "^(body|[0-9a-f]{16}([.][0-9a-f]{16})*)$")]
    based_on: Option<String>,
}

/// What a client has read before its write.
enum SentBase {
    Version(Version),
    Json(Bytes),
}

/// Returns the largest document that a request may have: more than usual if it edits an oversized one.
async fn document_bytes_max(app: &AppState, doc: &DocId, headers: &HeaderMap) -> usize {
    let length =
        headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    let is_small = length.is_some_and(|bytes| bytes <= limits::DOCUMENT_JSON_BYTES_MAX)
        && !headers.contains_key(header::CONTENT_ENCODING);
    let present = match app.node.collection::<Value>(doc.collection()) {
        // The write reports the errors of this read.
        Ok(collection) if !is_small => collection.get_json(doc.key()).await.ok().flatten(),
        _ => None,
    };
    limits::edited_bytes_max(present.map_or(0, |json| json.len())).min(limits::OVERSIZED_JSON_BYTES_MAX)
}

/// Reads the base and the content of a write. `member` has the content in a body with a base; `None` for a write without content.
async fn read_edit(
    app: &AppState,
    doc: &DocId,
    based_on: Option<String>,
    headers: &HeaderMap,
    body: Body,
    member: Option<&str>,
) -> Result<(Option<SentBase>, Incoming), ApiError> {
    let bytes_max = document_bytes_max(app, doc, headers).await;
    if based_on.as_deref() != Some("body") {
        let base = based_on.map(|text| parse_version("based_on", &text)).transpose()?.map(SentBase::Version);
        return Ok((base, read_text_up_to(app, headers, body, bytes_max).await?));
    }
    let both_max = BASED_BODY_BYTES_MAX + 2 * (bytes_max - limits::DOCUMENT_JSON_BYTES_MAX);
    let Incoming { text, memory } = read_text_up_to(app, headers, body, both_max).await?;
    let malformed = |cause: String| {
        let content = member.map(|name| format!(",\"{name}\":…")).unwrap_or_default();
        ApiError::Malformed(format!("{cause}; with based_on=body, send {{\"base\":…{content}}}"))
    };
    let mut members: BTreeMap<&str, &RawValue> =
        serde_json::from_slice(&text).map_err(|error| malformed(error.to_string()))?;
    let mut take = |name: &str| match members.remove(name).map(RawValue::get) {
        Some(json) if json.len() > bytes_max => Err(ApiError::TooLarge),
        Some(json) => Ok(text.slice_ref(json.as_bytes())),
        None => Err(malformed(format!("{name} is missing"))),
    };
    let (base, content) = (take("base")?, member.map(take).transpose()?.unwrap_or_default());
    if !members.is_empty() {
        return Err(malformed("the body has unknown members".to_owned()));
    }
    Ok((Some(SentBase::Json(base)), Incoming { text: content, memory }))
}

/// Adds the base, the `Idempotency-Key`, and the conditions of `If-Match` and `If-None-Match` to a write.
fn with_options(write: Write, base: Option<SentBase>, headers: &HeaderMap) -> Result<Write, ApiError> {
    let write = match base {
        Some(SentBase::Version(version)) => write.based_on(version),
        Some(SentBase::Json(json)) => write.based_on_json(json),
        None => write,
    };
    let mut write = with_key(write, headers);
    let tags = |name| {
        let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).map(str::trim).filter(|tag| !tag.is_empty())
    };
    for tag in tags(header::IF_MATCH) {
        write = match tag {
            "*" => write.if_exists(),
            // A tag of another program matches nothing, but the header still demands a match.
            tag => write.if_version(parse_version("If-Match", tag)?),
        };
    }
    for tag in tags(header::IF_NONE_MATCH) {
        if tag != "*" {
            let error =
                "for writes, If-None-Match can only be *, which means that the document must not exist";
            return Err(ApiError::Malformed(error.to_owned()));
        }
        write = write.if_absent();
    }
    Ok(write)
}

/// Creates or replaces a document.
///
/// The node writes only the fields that differ, so concurrent changes to different fields are both kept.
#[utoipa::path(
    put, path = "/api/v1/documents/{collection}/{id}", tag = "Documents", operation_id = "put_document",
    params(DocumentInPath, WriteConcern, Conditions, BaseParam, DeadlineParams, KeyHeader),
    request_body(content = Object, description = "A JSON object", example = json!({"name": "Frankfurt", "runways": 4})),
    responses(Saved, Fails<408, 409, 410, 412, 413, 415, 422, 500, 507>),
)]
pub(crate) async fn write(
    app: AppState,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [acks, timeout_ms, based_on, ttl, expires_at] =
        params.only(["acks", "timeout_ms", "based_on", "ttl", "expires_at"])?;
    let deadline = DeadlineParams::new(ttl.as_deref(), expires_at.as_deref())?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let (base, Incoming { text, memory }) =
        read_edit(&app, &doc, based_on, &headers, body, Some("document")).await?;
    let write = app.node.collection::<Value>(doc.collection())?.put_text(doc.key(), text).release(memory);
    acks.write(&app.node, &doc, with_options(deadline.add_to(write), base, &headers)?).await
}

/// Changes some fields of a document.
#[utoipa::path(
    patch, path = "/api/v1/documents/{collection}/{id}", tag = "Documents", operation_id = "patch_document",
    params(DocumentInPath, WriteConcern, Conditions, BaseParam, DeadlineParams, KeyHeader),
    request_body(content(
        (Object = "application/merge-patch+json", example = json!({"runways": 3, "closed": null})),
        (Vec<json::PatchStep> = "application/json-patch+json",
            example = json!([{"op": "inc", "path": "/visits", "by": 1}])),
    )),
    responses(Saved, Fails<404, 408, 409, 412, 413, 415, 422, 500, 507>, Fails<410>),
)]
pub(crate) async fn patch(
    app: AppState,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [acks, timeout_ms, based_on, ttl, expires_at] =
        params.only(["acks", "timeout_ms", "based_on", "ttl", "expires_at"])?;
    let deadline = DeadlineParams::new(ttl.as_deref(), expires_at.as_deref())?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let (base, Incoming { text, memory }) =
        read_edit(&app, &doc, based_on, &headers, body, Some("patch")).await?;
    let parse = match media_type(&headers).as_str() {
        "application/merge-patch+json" => Patch::merge,
        "application/json-patch+json" => Patch::steps,
        other => {
            return Err(ApiError::ContentType(format!(
                "a patch cannot have the content type {other:?}; send fields to change as application/merge-patch+json, or a \
                 list of steps as application/json-patch+json"
            )));
        }
    };
    let patch = match text.len() {
        0..=QUICK_PATCH_BYTES_MAX => parse(&text)?,
        // Other requests do not wait for the parser.
        _ => spawn_blocking(move || parse(&text)).await.map_err(|_| ApiError::Stopping)??,
    };
    let write = app.node.collection::<Value>(doc.collection())?.patch(doc.key(), patch).release(memory);
    acks.write(&app.node, &doc, with_options(deadline.add_to(write), base, &headers)?).await
}

/// Creates a document with an id that the node chooses.
///
/// With an `Idempotency-Key`, you can safely retry the request on any node. The retry changes nothing, and
/// returns the same document with status 200. If a different caller uses the same key, it creates a separate
/// document.
#[utoipa::path(
    post, path = "/api/v1/documents/{collection}", tag = "Documents", operation_id = "create_document",
    params(
        CollectionInPath, WriteConcern, DeadlineParams, KeyHeader,
        ("prefix" = Option<String>, Query,
            description = "Begin the id with this prefix and a colon. A node that may write only one prefix uses it by default."),
    ),
    request_body(content = Object, description = "A JSON object", example = json!({"name": "Frankfurt", "runways": 4})),
    responses(Saved, Fails<408, 412, 413, 415, 422, 500, 507>),
)]
pub(crate) async fn create(
    app: AppState,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [acks, timeout_ms, ttl, expires_at, prefix] =
        params.only(["acks", "timeout_ms", "ttl", "expires_at", "prefix"])?;
    let only_prefix = || app.node.writable_prefixes(&collection).filter(|all| all.len() == 1)?.pop();
    let start = super::queries::checked_prefix(prefix)?
        .or_else(only_prefix)
        .map(|prefix| prefix + ":")
        .unwrap_or_default();
    let deadline = DeadlineParams::new(ttl.as_deref(), expires_at.as_deref())?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let key = key_of(&headers);
    let Incoming { text, memory } = read_text(&app, &headers, body).await?;
    let documents = app.node.collection::<Value>(&collection)?;
    let id = match key {
        Some(key) => documents.id_for_key(key, &text, &start).await?,
        None => format!("{start}{}", Uuid::now_v7()),
    };
    let doc = DocId::new(&collection, &id)?;
    let write = documents.put_text(&id, text).release(memory).once();
    let mut response = match acks.write(&app.node, &doc, with_key(deadline.add_to(write), &headers)).await {
        Err(ApiError::Unexpected { current: None, doc }) if key.is_some() => {
            return Err(ApiError::DeletedSince { doc });
        }
        response => response?,
    };
    if let Ok(location) = HeaderValue::from_str(&format!("/api/v1/documents/{doc}")) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Deletes a document.
#[utoipa::path(
    delete, path = "/api/v1/documents/{collection}/{id}", tag = "Documents", operation_id = "delete_document",
    params(DocumentInPath, WriteConcern, Conditions, BaseParam, KeyHeader),
    responses(
        (status = 204, description = "The document is deleted"),
        (status = 200, description = "The document is deleted, and `acks` nodes have confirmed it",
            body = json::Acknowledged),
        (status = 504, description = "Too few nodes confirmed the deletion in time. It is not rolled back.",
            body = json::Acknowledged),
        Fails<404, 408, 409, 412, 413, 415, 422, 500, 507>,
    ),
)]
pub(crate) async fn delete(
    app: AppState,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [acks, timeout_ms, based_on] = params.only(["acks", "timeout_ms", "based_on"])?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let (base, incoming) = match based_on.as_deref() {
        None => (None, None),
        Some("body") => {
            let (base, incoming) = read_edit(&app, &doc, based_on, &headers, body, None).await?;
            (base, Some(incoming))
        }
        Some(version) => (Some(SentBase::Version(parse_version("based_on", version)?)), None),
    };
    let write = app.node.collection::<Value>(doc.collection())?.delete(doc.key()).release(incoming);
    acks.delete(&app.node, &doc, with_options(write, base, &headers)?).await
}
