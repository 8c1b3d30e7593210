//! Resumable uploads with [tus 1.0](https://tus.io/protocols/resumable-upload). The last byte of an upload makes it a blob.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::Json;
use axum::body::{Body, HttpBody};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use peat_mesh_runtime::Node;
use peat_mesh_runtime::for_http::{UploadError, UploadStatus, Uploads};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};

use super::blobs::{failed, receiving};
use crate::error::ApiError;
use crate::headers::{media_type, tus};
use crate::request::{number, path};
use crate::response::annotations::Fails;
use crate::state::AppState;

const VERSION: &str = "1.0.0";
const EXTENSIONS: &str = "creation,creation-with-upload,expiration,termination";
/// The content type of the bytes of an upload.
const BYTES_TYPE: &str = "application/offset+octet-stream";
/// Longest `Upload-Metadata`, in bytes.
const METADATA_BYTES_MAX: usize = 4096;

/// A resumable upload.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Upload)]
pub(crate) struct UploadJson {
    /// The last segment of the upload's path.
    #[schema(example = "5f0c2a7d91e3b8465f0c2a7d91e3b846")]
    id: String,
    /// Length of the whole file, in bytes.
    size: u64,
    /// Number of bytes that the node has.
    offset: u64,
    /// The hash of the blob. Omitted until the node has all bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
}

impl From<UploadStatus> for UploadJson {
    fn from(UploadStatus { id, size, offset, hash, .. }: UploadStatus) -> Self {
        Self { id, size, offset, hash: hash.map(|hash| hash.to_string()) }
    }
}

/// The upload in a path.
#[derive(Debug, IntoParams)]
#[into_params(names("id"), parameter_in = Path)]
pub(crate) struct UploadInPath(
    /// The id of the upload, from the `Location` header that you received when you created it.
    #[param(example = "5f0c2a7d91e3b8465f0c2a7d91e3b846")]
    String,
);

impl<S: Send + Sync> FromRequestParts<S> for UploadInPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        Ok(Self(path(parts, state).await?))
    }
}

/// Returns to whom the uploads of a caller belong. Clients without a name are one owner, because their address can change.
fn owner(node: &Node) -> String {
    node.principal()
        .map_or_else(String::new, |principal| format!("@{}", principal.name().unwrap_or_default()))
}

fn uploads(node: &Node) -> Result<&Arc<Uploads>, ApiError> {
    node.uploads().ok_or(ApiError::Stopping)
}

fn refused(node: &Node, error: UploadError) -> ApiError {
    match error {
        UploadError::Blob(error) => failed(node, error),
        error => ApiError::Upload(error),
    }
}

/// Answers a request if it names this version of tus, and names the version in the response.
async fn versioned(
    headers: &HeaderMap,
    answer: impl Future<Output = Result<Response, ApiError>>,
) -> Response {
    let response = match headers.get(tus::RESUMABLE).is_some_and(|version| version == VERSION) {
        true => answer.await.into_response(),
        false => ([(tus::VERSION, VERSION)], ApiError::TusVersion).into_response(),
    };
    ([(tus::RESUMABLE, VERSION)], response).into_response()
}

fn bytes_in(headers: &HeaderMap, name: &str) -> Result<u64, ApiError> {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    number(&format!("the header {name}"), text.unwrap_or_default(), 0, u64::MAX)
}

fn headers_of(node: &Node, upload: &UploadStatus) -> AppendHeaders<Vec<(HeaderName, String)>> {
    let now = UNIX_EPOCH + Duration::from_millis(node.now_ms().try_into().unwrap_or_default());
    let mut headers = vec![
        (tus::OFFSET, upload.offset.to_string()),
        (tus::LENGTH, upload.size.to_string()),
        (tus::EXPIRES, httpdate::fmt_http_date(now + upload.expires_in)),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    headers.extend(upload.hash.map(|hash| (tus::BLOB, hash.to_string())));
    AppendHeaders(headers)
}

/// Adds the body of a request to an upload.
async fn receive(
    app: &AppState,
    id: &str,
    offset: u64,
    headers: &HeaderMap,
    body: Body,
) -> Result<UploadStatus, ApiError> {
    if media_type(headers) != BYTES_TYPE {
        return Err(ApiError::ContentType(format!(
            "the bytes of an upload need the content type {BYTES_TYPE}"
        )));
    }
    let (uploads, owner) = (uploads(&app.node)?, owner(&app.node));
    let appended = receiving::receive(&app.uploads, app.client(), receiving::pieces(body), |content| {
        uploads.append(&owner, id, offset, content)
    });
    appended.await?.map_err(|error| refused(&app.node, error))
}

async fn status(node: &Node, id: &str) -> Result<UploadStatus, ApiError> {
    uploads(node)?.status(&owner(node), id).await.map_err(|error| refused(node, error))
}

/// Reports the tus version and extensions that this node supports.
#[utoipa::path(
    options, path = "/api/v1/uploads", tag = "Blobs", operation_id = "get_upload_options",
    responses((status = 204, description = "The headers `Tus-Version` and `Tus-Extension`")),
)]
pub(crate) async fn options() -> impl IntoResponse {
    (
        StatusCode::NO_CONTENT,
        [(tus::RESUMABLE, VERSION), (tus::VERSION, VERSION), (tus::EXTENSION, EXTENSIONS)],
    )
}

/// Starts a resumable upload, using the tus 1.0 protocol. The body can contain the first bytes.
#[utoipa::path(
    post, path = "/api/v1/uploads", tag = "Blobs", operation_id = "create_upload",
    params(
        ("Tus-Resumable" = String, Header, description = "The version of tus", example = "1.0.0"),
        ("Upload-Length" = u64, Header, description = "Length of the whole file, in bytes"),
        ("Upload-Metadata" = Option<String>, Header, description = "Up to 4 KiB of metadata, which `HEAD` returns"),
        ("Idempotency-Key" = Option<String>, Header,
            description = "A digest of the content. A client that repeats the key and the length gets its earlier upload back"),
    ),
    responses(
        (status = 201, description = "The upload", body = UploadJson,
            headers(("Location", description = "The path of the upload, relative to this one"))),
        Fails<408, 409, 412, 413, 415, 507>,
    ),
)]
pub(crate) async fn create(app: AppState, headers: HeaderMap, body: Body) -> Response {
    let answer = async {
        let size = bytes_in(&headers, "Upload-Length")?;
        let metadata = match headers.get(tus::METADATA).map(|value| value.to_str()) {
            None => None,
            Some(Ok(text)) if text.len() <= METADATA_BYTES_MAX => Some(text.to_owned()),
            Some(_) => {
                let reason = format!("Upload-Metadata must be up to {METADATA_BYTES_MAX} bytes of ASCII");
                return Err(ApiError::Malformed(reason));
            }
        };
        let key = headers.get("idempotency-key").map(|key| key.as_bytes()).filter(|key| !key.is_empty());
        let created = uploads(&app.node)?.create(&owner(&app.node), key, size, metadata).await;
        let mut upload = created.map_err(|error| refused(&app.node, error))?;
        // An earlier upload has these bytes already, and the response says where it continues.
        if upload.offset == 0 && media_type(&headers) == BYTES_TYPE && !body.is_end_stream() {
            upload = receive(&app, &upload.id, 0, &headers, body).await?;
        }
        // Relative, because a proxy can serve the node under a path.
        let location = [(header::LOCATION, format!("uploads/{}", upload.id))];
        let head = headers_of(&app.node, &upload);
        Ok((StatusCode::CREATED, location, head, Json(UploadJson::from(upload))).into_response())
    };
    versioned(&headers, answer).await
}

/// Returns an upload's progress, and its hash once it is finished. This ends any request that is still
/// sending bytes to the upload.
#[utoipa::path(
    get, path = "/api/v1/uploads/{id}", tag = "Blobs", operation_id = "get_upload", params(UploadInPath),
    responses((status = 200, description = "The upload", body = UploadJson), Fails<404, 507>),
)]
pub(crate) async fn read(app: AppState, UploadInPath(id): UploadInPath) -> Result<Response, ApiError> {
    let upload = status(&app.node, &id).await?;
    Ok((headers_of(&app.node, &upload), Json(UploadJson::from(upload))).into_response())
}

/// Returns the offset at which to resume an upload. This ends any request that is still sending bytes to the
/// upload.
#[utoipa::path(
    head, path = "/api/v1/uploads/{id}", tag = "Blobs", operation_id = "head_upload",
    params(UploadInPath, ("Tus-Resumable" = String, Header, description = "The version of tus", example = "1.0.0")),
    responses(
        (status = 200, description = "The upload exists", headers(
            ("Upload-Offset" = u64, description = "Number of bytes that the node has"),
            ("Upload-Length" = u64, description = "Length of the whole file, in bytes"),
        )),
        Fails<404, 412, 507>,
    ),
)]
pub(crate) async fn head(app: AppState, UploadInPath(id): UploadInPath, headers: HeaderMap) -> Response {
    let answer = async {
        let upload = status(&app.node, &id).await?;
        let head = headers_of(&app.node, &upload);
        Ok((head, upload.metadata.map(|text| [(tus::METADATA, text)]), ()).into_response())
    };
    versioned(&headers, answer).await
}

/// Appends bytes to an upload. If the request is interrupted, the node keeps the bytes that have arrived.
#[utoipa::path(
    patch, path = "/api/v1/uploads/{id}", tag = "Blobs", operation_id = "continue_upload",
    params(
        UploadInPath,
        ("Tus-Resumable" = String, Header, description = "The version of tus", example = "1.0.0"),
        ("Upload-Offset" = u64, Header, description = "Number of bytes that the node has"),
    ),
    request_body(content_type = "application/offset+octet-stream"),
    responses(
        (status = 204, description = "The bytes are on disk", headers(
            ("Upload-Offset" = u64, description = "Number of bytes that the node has"),
        )),
        Fails<404, 408, 409, 412, 413, 415, 507>,
    ),
)]
pub(crate) async fn append(
    app: AppState,
    UploadInPath(id): UploadInPath,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let answer = async {
        let upload = receive(&app, &id, bytes_in(&headers, "Upload-Offset")?, &headers, body).await?;
        Ok((StatusCode::NO_CONTENT, headers_of(&app.node, &upload), ()).into_response())
    };
    versioned(&headers, answer).await
}

/// Removes an upload. If the upload is finished, its blob is kept.
#[utoipa::path(
    delete, path = "/api/v1/uploads/{id}", tag = "Blobs", operation_id = "delete_upload",
    params(UploadInPath, ("Tus-Resumable" = String, Header, description = "The version of tus", example = "1.0.0")),
    responses((status = 204, description = "The upload is removed"), Fails<404, 412>),
)]
pub(crate) async fn delete(app: AppState, UploadInPath(id): UploadInPath, headers: HeaderMap) -> Response {
    let answer = async {
        uploads(&app.node)?
            .remove(&owner(&app.node), &id)
            .await
            .map_err(|error| refused(&app.node, error))?;
        Ok(StatusCode::NO_CONTENT.into_response())
    };
    versioned(&headers, answer).await
}

/// Stands in for `PATCH` or `DELETE`, for clients and proxies that do not support these methods.
#[utoipa::path(
    post, path = "/api/v1/uploads/{id}", tag = "Blobs", operation_id = "override_upload_method",
    params(
        UploadInPath,
        ("Tus-Resumable" = String, Header, description = "The version of tus", example = "1.0.0"),
        ("X-HTTP-Method-Override" = String, Header, description = "`PATCH` or `DELETE`", example = "PATCH"),
        ("Upload-Offset" = Option<u64>, Header, description = "For `PATCH`"),
    ),
    responses((status = 204, description = "As for that method"), Fails<404, 408, 409, 412, 413, 415, 507>),
)]
pub(crate) async fn overridden(app: AppState, id: UploadInPath, headers: HeaderMap, body: Body) -> Response {
    match headers.get("x-http-method-override").map(|method| method.as_bytes()) {
        Some(b"PATCH") => append(app, id, headers, body).await,
        Some(b"DELETE") => delete(app, id, headers).await,
        _ => ApiError::Malformed("X-HTTP-Method-Override must be PATCH or DELETE".to_owned()).into_response(),
    }
}
