//! Routes for blobs. Uploads and downloads are streamed, so memory use does not depend on the size of a blob.

mod form;
mod link;
mod range;
pub(super) mod receiving;

use std::io;
use std::ops::Range;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use peat_mesh_runtime::{Blob, BlobError, BlobHash, BlobState, Content, Node};

use self::link::FileLink;
use self::range::requested_range;
use super::documents::is_known;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::headers::media_type;
use crate::json;
use crate::request::{Named, Params, hash, number};
use crate::response::annotations::Fails;
use crate::response::fail_when;
use crate::state::AppState;

/// Blobs of a page if the client sets no limit.
const PAGE_BLOBS_DEFAULT: u64 = 100;
/// Maximum number of blobs of a page.
const PAGE_BLOBS_MAX: u64 = 1000;

const DOWNLOADS_BUSY: ApiError = ApiError::Busy { what: "blob downloads" };

/// Stores a file or any other binary data. If you send a form (`multipart/form-data`), the node stores its
/// single file.
#[utoipa::path(
    post, path = "/api/v1/blobs", tag = "Blobs", operation_id = "add_blob",
    request_body(content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "This node had the blob", body = json::Blob, headers(("ETag",
            description = "The hash in quotes"))),
        (status = 201, description = "The blob is new", body = json::Blob, headers(("ETag",
            description = "The hash in quotes"))),
        Fails<408, 507>,
    ),
)]
pub(crate) async fn add(
    app: AppState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    receiving::check_whole(&headers, uri.query())?;
    let (permits, pieces) = match media_type(&headers).as_str() {
        "multipart/form-data" => (&app.forms, form::file_of(&headers, body)?.boxed()),
        _ => (&app.uploads, receiving::pieces(body).boxed()),
    };
    // The size only reserves space, so that of a whole form will do.
    let length = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    let size = length.and_then(|text| text.parse().ok());
    let added =
        receiving::receive(permits, app.client(), pieces, |content| app.node.blobs().add(content, size))
            .await?;
    let (blob, is_new) = added.map_err(|error| failed(&app.node, error))?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let etag = [(header::ETAG, etag(blob.hash))];
    Ok((status, etag, Json(json::Blob::from(blob))).into_response())
}

/// Converts the error of a request, and logs it if the blob store has failed.
pub(crate) fn failed(node: &Node, error: BlobError) -> ApiError {
    // A stopping node does not wait for peers, so "not found" could be wrong.
    if node.stopping().is_cancelled() && matches!(error, BlobError::Store(_) | BlobError::NotFound { .. }) {
        return ApiError::Stopping;
    }
    // A lost folder is logged once, although clients keep retrying.
    if matches!(error, BlobError::Store(_)) && !node.has_lost_folder() {
        tracing::error!(%error, "Request for a blob failed");
    }
    match (error, upload_bytes(node)) {
        (cause @ (BlobError::Full { .. } | BlobError::Quota { .. }), upload_bytes @ 1..) => {
            ApiError::SpaceInUploads { cause, upload_bytes }
        }
        (error, _) => error.into(),
    }
}

/// Returns the space that unfinished uploads take, in bytes.
pub(crate) fn upload_bytes(node: &Node) -> u64 {
    node.uploads().map_or(0, |uploads| uploads.unfinished_bytes())
}

fn etag(hash: BlobHash) -> String {
    format!("\"{hash}\"")
}

/// Returns the content of a blob. The node fetches missing parts from its peers.
#[utoipa::path(
    get, path = "/api/v1/blobs/{hash}", tag = "Blobs", operation_id = "get_blob",
    params(
        Named,
        FileLink,
        ("Range" = Option<String>, Header, description = "One range, such as `bytes=0-1023`"),
        ("If-Range" = Option<String>, Header, description = "The hash in quotes. If it does not match, the node ignores `Range`"),
        ("If-None-Match" = Option<String>, Header,
            description = "The hash in quotes, or `*` for a complete blob on this node"),
    ),
    responses(
        (status = 200, description = "The content, with the link's `type` if it is safe for a browser to display",
            content(("application/octet-stream"), ("*/*"))),
        (status = 206, description = "The range of the content", content(("application/octet-stream"), ("*/*")),
            headers(("Content-Range", description = "The range and the size, such as `bytes 0-1023/4096`"))),
        (status = 304, description = "The client has the blob"),
        Fails<404, 416, 502, 507>,
    ),
)]
pub(crate) async fn read(
    app: AppState,
    Named(hash): Named,
    link: FileLink,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let etag = etag(hash);
    // The content of a hash never changes. So a client that has the blob gets 304, even if this node does not have the blob.
    let is_known = match has_any(&headers) {
        true => whole(&app.node, hash).await?.is_some(),
        false => is_known(&headers, &etag),
    };
    if is_known {
        return Ok(link.describe((StatusCode::NOT_MODIFIED, [(header::ETAG, etag)]).into_response()));
    }
    let opened = app.node.blobs().open(hash).await;
    let reading = opened.map_err(|error| failed(&app.node, error))?;
    // Not earlier: while the node asks peers for a missing blob, other downloads can use the permit.
    let permit = app.downloads.take(app.client()).ok_or(DOWNLOADS_BUSY)?;
    let range = requested_range(&headers, &etag, reading.blob.size)?;
    let mut response = link.describe(head_of(reading.blob, range.as_ref()));
    let range = range.unwrap_or(0..reading.blob.size);
    let content = (reading.content)(range.clone());
    *response.body_mut() = fail_when(content_body(content, app.node, hash, range), async move {
        permit.lost().await;
        io::Error::other(DOWNLOADS_BUSY.to_string())
    });
    Ok(response)
}

/// Returns whether the request has `If-None-Match: *`.
fn has_any(headers: &HeaderMap) -> bool {
    headers.get(header::IF_NONE_MATCH).is_some_and(|value| value.as_bytes().trim_ascii() == b"*")
}

/// Returns the blob if it is complete on this node.
async fn whole(node: &Node, hash: BlobHash) -> Result<Option<Blob>, ApiError> {
    match node.blobs().state(hash).await.map_err(|error| failed(node, error))? {
        BlobState::Complete { size } => Ok(Some(Blob { hash, size })),
        _ => Ok(None),
    }
}

/// Returns the headers of a blob that is complete on this node. The node does not fetch the blob, and ignores
/// `Range`.
#[utoipa::path(
    head, path = "/api/v1/blobs/{hash}", tag = "Blobs", operation_id = "head_blob",
    params(Named, FileLink, ("If-None-Match" = Option<String>, Header, description = "The hash in quotes, or `*`")),
    responses(
        (status = 200, description = "The blob is complete", headers(("Content-Length" = u64,
            description = "The size"))),
        (status = 304, description = "The client has the blob"),
        Fails<404>,
    ),
)]
pub(crate) async fn head(
    Caller(node): Caller,
    Named(hash): Named,
    link: FileLink,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let etag = etag(hash);
    match whole(&node, hash).await? {
        Some(_) if is_known(&headers, &etag) => {
            Ok(link.describe((StatusCode::NOT_MODIFIED, [(header::ETAG, etag)]).into_response()))
        }
        Some(blob) => Ok(link.describe(head_of(blob, None))),
        None => Err(BlobError::NotHere { hash }.into()),
    }
}

fn head_of(blob: Blob, range: Option<&Range<u64>>) -> Response {
    const NOSNIFF: (HeaderName, HeaderValue) =
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let Blob { hash, size } = blob;
    let head = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::ACCEPT_RANGES, "bytes".to_owned()),
        (header::ETAG, etag(hash)),
    ];
    match range {
        Some(range) => {
            let length = [
                (header::CONTENT_LENGTH, (range.end - range.start).to_string()),
                (header::CONTENT_RANGE, format!("bytes {}-{}/{size}", range.start, range.end - 1)),
            ];
            (StatusCode::PARTIAL_CONTENT, [NOSNIFF], head, length).into_response()
        }
        None => ([NOSNIFF], head, [(header::CONTENT_LENGTH, size.to_string())]).into_response(),
    }
}

/// Returns how much of a blob is on this node, and why the node keeps it.
#[utoipa::path(
    get, path = "/api/v1/blobs/{hash}/status", tag = "Blobs", operation_id = "get_blob_status",
    params(Named, ("providers" = Option<bool>, Query,
        description = "Whether to ask the connected peers for the blob, too")),
    responses((status = 200, description = "The status", body = json::BlobInfo)),
)]
pub(crate) async fn status(
    Caller(node): Caller,
    Named(hash): Named,
    params: Params,
) -> Result<Response, ApiError> {
    let [providers] = params.only(["providers"])?;
    let asks_peers = match providers.as_deref() {
        None | Some("false") => false,
        Some("true") => true,
        Some(other) => {
            return Err(ApiError::Malformed(format!("providers must be true or false, not {other:?}")));
        }
    };
    let state = node.blobs().state(hash).await.map_err(|error| failed(&node, error))?;
    let mut info = info(&node, hash, state);
    // Others could see documents that they cannot read.
    if node.check_admin().is_ok() {
        let retention = node.blobs().retention(hash).await.map_err(|error| failed(&node, error))?;
        info.retention = Some(json::BlobRetention::new(&node, retention));
    }
    if asks_peers {
        let providers = node.blobs().providers(hash).await;
        info.providers =
            Some(providers.iter().map(|provider| json::BlobProvider::new(&node, provider)).collect());
    }
    Ok(Json(info).into_response())
}

/// Returns the state of a blob and of its running fetch.
pub(crate) fn info(node: &Node, hash: BlobHash, state: BlobState) -> json::BlobInfo {
    let fetching = node.blobs().progress(hash);
    let fetch = fetching.map(|fetching| json::Fetch::new(node, &fetching.borrow()));
    let corrupt = node.blobs().is_corrupt(hash);
    json::BlobInfo {
        status: json::BlobStatus::new(hash, state),
        retention: None,
        corrupt,
        fetch,
        providers: None,
    }
}

/// Deletes a blob from this node only.
#[utoipa::path(
    delete, path = "/api/v1/blobs/{hash}", tag = "Blobs", operation_id = "delete_blob", params(Named),
    responses((status = 204, description = "The blob is deleted"), Fails<404, 409>),
)]
pub(crate) async fn delete(Caller(node): Caller, Named(hash): Named) -> Result<StatusCode, ApiError> {
    match node.blobs().delete(hash).await.map_err(|error| failed(&node, error))? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(BlobError::NotHere { hash }.into()),
    }
}

/// Lists the complete blobs on this node, sorted by hash.
#[utoipa::path(
    get, path = "/api/v1/blobs", tag = "Blobs", operation_id = "list_blobs",
    params(
        ("limit" = Option<u64>, Query, description = "Maximum number of blobs. The default is 100.", minimum = 1,
            maximum = 1000),
        ("after" = Option<String>, Query, description = "The `next` value from the previous page", pattern = "^[0-9a-f]{64}$"),
    ),
    responses((status = 200, description = "A page of blobs", body = json::Blobs)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [limit, after] = params.only(["limit", "after"])?;
    let limit = match limit {
        Some(text) => number("limit", &text, 1, PAGE_BLOBS_MAX)?,
        None => PAGE_BLOBS_DEFAULT,
    };
    let after = after.map(|text| hash(&text)).transpose()?;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let page = node.blobs().list(after, limit).await.map_err(|error| failed(&node, error))?;
    Ok(Json(json::Blobs::from(page)).into_response())
}

/// Returns a response body with a range of a blob. If a read fails, the connection is closed, so that the client does not
/// mistake a part for the whole.
fn content_body(content: Content, node: Node, hash: BlobHash, range: Range<u64>) -> Body {
    let outgoing = Outgoing { content, node, hash, at: range.start, end: range.end };
    Body::from_stream(stream::unfold(Some(outgoing), async |outgoing| {
        let mut outgoing = outgoing?;
        let piece = outgoing.next().await?;
        let rest = piece.is_ok().then_some(outgoing);
        Some((piece, rest))
    }))
}

struct Outgoing {
    content: Content,
    node: Node,
    hash: BlobHash,
    /// Position of the next piece.
    at: u64,
    end: u64,
}

impl Outgoing {
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        match self.content.next().await {
            Some(Ok(piece)) => {
                self.at += piece.len() as u64;
                Some(Ok(piece))
            }
            None if self.at == self.end => None,
            None => Some(Err(self.broken(io::ErrorKind::UnexpectedEof.into()))),
            Some(Err(error)) => Some(Err(self.broken(error))),
        }
    }

    /// Logs why a download ended early.
    fn broken(&self, cause: io::Error) -> io::Error {
        let Self { hash, at, .. } = self;
        if self.node.stopping().is_cancelled() {
            tracing::debug!(%hash, at_byte = at, %cause, "Download of a blob ended because the node is stopping");
        } else {
            tracing::warn!(%hash, at_byte = at, %cause, "Download of a blob failed, closing the connection");
        }
        cause
    }
}
