//! Errors of requests. Each has a status code, and a text with the cause and a remedy.

use std::any::type_name;
use std::sync::Arc;

use axum::Json;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use peat_mesh_core::limits;
use peat_mesh_runtime::for_http::UploadError;
use peat_mesh_runtime::{
    AheadError, BlobError, BlobHash, Denial, DocId, ExpressionError, ForgetError, GroupError, MemberError,
    MoveError, NameError, ParseError, PatchError, QueryError, ReadError, RightsError, SignError,
    SpaceResource, StoreError, TokenError, Version, WriteError,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::limits::{BODY_READ_SECS_MAX, BODY_STALL_SECS_MAX};
use crate::spreadsheet::TableError;
use crate::violations::ViolationJson;

/// How long a client should wait before it retries a request that got [`ApiError::Busy`], in seconds.
const RETRY_AFTER_SECS: u16 = 1;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error("no route {path}; all routes begin with /api/v1/ and have no slash at the end")]
    NoRoute { path: String },
    #[error("the app of this node has no file {path}; the console is at /console/")]
    NoFile { path: String },
    #[error(
        "the path {path} has a prefix before /api/v1/; correct the address of the node, or let the proxy remove the prefix"
    )]
    Prefixed { path: String },
    #[error("{method} is not allowed on {path}; the Allow header lists the allowed methods")]
    WrongMethod { method: Method, path: String },
    /// The path, the query or a header is not valid.
    #[error("{0}")]
    Malformed(String),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("document {doc} does not exist")]
    NoDocument { doc: DocId },
    #[error(
        "document {doc} does not exist on this node, so nothing was erased; if an offline node has it, erase it when that node has synced"
    )]
    NothingToErase { doc: DocId },
    #[error("no peer has the name or endpoint id {id}; /api/v1/peers lists all peers")]
    NoPeer { id: String },
    #[error(
        "this node knows no leaf {name} that may read the document; /api/v1/fleet on a hub lists all leaves"
    )]
    NoDevice { name: String },
    #[error("this node knows no leaf with the name or key {id}; /api/v1/fleet on a hub lists all leaves")]
    NoLeaf { id: String },
    #[error("{0}")]
    ContentType(String),
    #[error("the document is larger than {} bytes of JSON", limits::DOCUMENT_JSON_BYTES_MAX)]
    TooLarge,
    #[error("the request body did not arrive within {} seconds", BODY_READ_SECS_MAX)]
    BodyTooSlow,
    #[error("the request body ended early: {0}")]
    BodyBroke(String),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// The document is valid JSON, but cannot be stored.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    #[error(transparent)]
    Query(QueryError),
    #[error("document {doc} {}", match current {
        Some(version) => format!("has another version: {version}"),
        None => "does not exist".to_owned(),
    })]
    Unexpected { doc: DocId, current: Option<Version> },
    #[error("an earlier request with this Idempotency-Key created document {doc}, which was deleted since")]
    DeletedSince { doc: DocId },
    #[error("this node does not have version {version} of document {doc}; another node may have it")]
    UnknownVersion { doc: DocId, version: Version },
    #[error("this node lacks a version of document {doc} that the client has seen; another node may have it")]
    Behind { doc: DocId },
    #[error(
        "collection {0:?} holds settings of the mesh; change them with their own routes, such as /api/v1/indexes"
    )]
    Settings(String),
    /// The caller does not have the right, or the rule of the collection does not allow the write.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The rule of the collection does not allow the write, or hides the document that has the id.
    #[error(transparent)]
    Ruled(WriteError),
    #[error(
        "collection {0} has a rule, so its changes are only available as a live query, as in \
         /api/v1/events?collection={0}&snapshot=true"
    )]
    OnlyLive(String),
    /// The request has no valid token.
    #[error("{0}")]
    Unauthenticated(String),
    #[error("this token cannot be exchanged: {0}")]
    NoExchange(&'static str),
    #[error(transparent)]
    NoRenewal(TokenError),
    #[error(
        "the provider of the login cannot be reached; keep any token that you have, and try again later: {0}"
    )]
    NoProvider(String),
    /// A renewal has failed after the provider replaced the refresh token.
    #[error("{error}")]
    Rotated { renewal: String, error: Box<ApiError> },
    #[error("the name {0:?} was revoked, and cannot be used again")]
    RevokedName(String),
    #[error(transparent)]
    Member(#[from] MemberError),
    /// The documents by which a leaf is ahead are unknown, or not the expected ones.
    #[error(transparent)]
    Ahead(AheadError),
    /// A peer is unknown, or still present.
    #[error(transparent)]
    Forget(ForgetError),
    /// The history of a collection cannot change, the clock is not set, or an erasure is refused or has happened.
    #[error(transparent)]
    Lifecycle(WriteError),
    /// The state of the documents, or their collection, does not allow a move.
    #[error(transparent)]
    Unmovable(MoveError),
    #[error("collection {0:?} has no rule")]
    NoRule(String),
    #[error("collection {0:?} has no schema")]
    NoSchema(String),
    /// The write would add violations of the collection's schema.
    #[error(transparent)]
    Unfit(WriteError),
    #[error("operation {number} of the batch: {error}")]
    Operation { number: usize, error: Box<ApiError> },
    #[error(
        "operation {number} of the batch: {error}; the other operations are written, so repeat the batch only with its Idempotency-Key"
    )]
    DroppedOperation { number: usize, error: WriteError },
    #[error("the import stopped at line {line}, repeat it from there: {error}")]
    Import { line: u64, error: Box<ApiError> },
    #[error("collection {collection:?} has no index {name:?}")]
    NoIndex { collection: String, name: String },
    #[error("this route needs a WebSocket: {0}; a proxy must pass on the headers Upgrade and Connection")]
    NotAWebSocket(String),
    #[error(
        "the host {host:?} is not a name of this node; if clients use this name, add it to PEAT_HTTP_HOSTS, without port"
    )]
    ForeignHost { host: String },
    #[error(
        "web pages of {origin} cannot change data or open a WebSocket here, because only pages of the node's \
         own host and of the origins in PEAT_HTTP_ORIGINS may do so"
    )]
    ForeignOrigin { origin: String },
    #[error("this node serves HTTPS; use https:// instead of http://")]
    NeedsTls,
    #[error("the requested range is outside the blob, which has {size} bytes")]
    NoSuchRange { size: u64 },
    #[error("the request body stalled for {} seconds", BODY_STALL_SECS_MAX)]
    BodyStalled,
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// A lack of space that the list of blobs does not explain.
    #[error(
        "{cause}. Unfinished uploads take {upload_bytes} bytes; the node removes idle ones to make room for new files"
    )]
    SpaceInUploads { cause: BlobError, upload_bytes: u64 },
    #[error(transparent)]
    Upload(UploadError),
    #[error(
        "this route speaks tus 1.0, and needs the header Tus-Resumable: 1.0.0; POST /api/v1/blobs takes a whole file"
    )]
    TusVersion,
    #[error("blob {hash} is not being fetched; POST /api/v1/blobs/{hash}/fetch starts a fetch")]
    NoFetch { hash: BlobHash },
    /// All permits are taken, or another client needs this one.
    #[error("too many {what} at the moment; try again in a second")]
    Busy { what: &'static str },
    #[error(transparent)]
    Store(StoreError),
    /// A stored document is corrupt.
    #[error("{0}")]
    Corrupt(String),
    #[error(
        "this node serves no documents until it has the settings of PEAT_APPLY_FILE; try again in a second. \
         If this continues, the node's log says why"
    )]
    AwaitsApply,
    #[error("this node is still starting; use another node, or retry: {state}")]
    Starting { state: String },
    #[error("this node is shutting down; use another node, or retry after the restart")]
    Stopping,
}

impl ApiError {
    /// Returns the error for the `_` arm that a `#[non_exhaustive]` enum of the runtime requires. The compiler accepts a new
    /// variant there, so such matches deny the lints of Clippy for wildcards, which report it.
    pub(crate) fn unknown<T>(_variant: &T) -> Self {
        Self::Corrupt(format!("the HTTP API does not know a variant of {}; this is a bug", type_name::<T>()))
    }

    /// Returns the error for an unknown path that is meant for the API. Clients would take a 404 for "no such document".
    pub(crate) fn prefixed(path: &str) -> Option<Self> {
        path.find("/api/v1/").filter(|at| *at > 0).map(|_| Self::Prefixed { path: path.to_owned() })
    }

    /// Returns the fields for which a schema has refused the write.
    pub(crate) fn violations(&self) -> Option<Vec<ViolationJson>> {
        match self {
            Self::Unfit(WriteError::Unfit { violations, .. }) => Some(ViolationJson::all(violations)),
            Self::Operation { error, .. } => error.violations(),
            _ => None,
        }
    }

    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Malformed(_)
            | Self::Name(_)
            | Self::BodyBroke(_)
            | Self::Expression(_)
            | Self::NeedsTls => StatusCode::BAD_REQUEST,
            Self::Query(QueryError::Cursor) => StatusCode::BAD_REQUEST,
            Self::Query(_) | Self::Unfit(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Unexpected { .. } | Self::DeletedSince { .. } | Self::Ruled(WriteError::Taken(_)) => {
                StatusCode::PRECONDITION_FAILED
            }
            Self::Unauthenticated(_) | Self::Denied(Denial::Blocked { .. } | Denial::Revoked { .. }) => {
                StatusCode::UNAUTHORIZED
            }
            Self::NoExchange(_) | Self::NoRenewal(_) => StatusCode::FORBIDDEN,
            Self::NoProvider(_) => StatusCode::BAD_GATEWAY,
            Self::Rotated { error, .. } => error.status(),
            Self::RevokedName(_) | Self::Ahead(_) | Self::Unmovable(_) => StatusCode::CONFLICT,
            Self::Denied(Denial::NotTaken { .. } | Denial::OtherPart { .. }) => StatusCode::CONFLICT,
            Self::Denied(Denial::Starting | Denial::UnknownRule { .. } | Denial::AwaitsHistory { .. }) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Denied(_) | Self::Ruled(_) | Self::OnlyLive(_) => StatusCode::FORBIDDEN,
            Self::UnknownVersion { .. } | Self::Behind { .. } => StatusCode::CONFLICT,
            Self::Lifecycle(WriteError::NoClock) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Lifecycle(WriteError::Erased(_)) => StatusCode::GONE,
            Self::Lifecycle(_) | Self::DroppedOperation { .. } => StatusCode::CONFLICT,
            Self::Settings(_) => StatusCode::FORBIDDEN,
            Self::Operation { error, .. } | Self::Import { error, .. } => error.status(),
            Self::Parse(ParseError::NotAnObject { .. }) | Self::Refused(_) => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
            Self::Parse(_) => StatusCode::BAD_REQUEST,
            Self::ForeignHost { .. } | Self::Prefixed { .. } => StatusCode::MISDIRECTED_REQUEST,
            Self::ForeignOrigin { .. } => StatusCode::FORBIDDEN,
            Self::NoRoute { .. }
            | Self::NoFile { .. }
            | Self::NoDocument { .. }
            | Self::NothingToErase { .. }
            | Self::NoPeer { .. }
            | Self::NoDevice { .. }
            | Self::NoLeaf { .. }
            | Self::NoFetch { .. }
            | Self::NoSchema(_)
            | Self::NoIndex { .. }
            | Self::NoRule(_) => StatusCode::NOT_FOUND,
            Self::WrongMethod { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::NoSuchRange { .. } => StatusCode::RANGE_NOT_SATISFIABLE,
            Self::Forget(ForgetError::Unknown(_)) => StatusCode::NOT_FOUND,
            Self::Forget(_) => StatusCode::CONFLICT,
            Self::Member(error) => member_status(error),
            Self::Blob(error)
            | Self::SpaceInUploads { cause: error, .. }
            | Self::Upload(UploadError::Blob(error)) => blob_status(error),
            Self::Upload(UploadError::Unknown) => StatusCode::NOT_FOUND,
            Self::Upload(UploadError::Offset(_) | UploadError::Superseded) => StatusCode::CONFLICT,
            Self::Upload(UploadError::TooLong(_)) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TusVersion => StatusCode::PRECONDITION_FAILED,
            Self::BodyTooSlow | Self::BodyStalled => StatusCode::REQUEST_TIMEOUT,
            Self::TooLarge | Self::Table(TableError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Table(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::ContentType(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::NotAWebSocket(_) => StatusCode::UPGRADE_REQUIRED,
            Self::Corrupt(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Store(error) if !SpaceResource::of_store_error(error).is_empty() => {
                StatusCode::INSUFFICIENT_STORAGE
            }
            Self::Store(_)
            | Self::Busy { .. }
            | Self::AwaitsApply
            | Self::Starting { .. }
            | Self::Stopping => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
fn member_status(error: &MemberError) -> StatusCode {
    match error {
        MemberError::Denied(_) => StatusCode::FORBIDDEN,
        MemberError::Sign(SignError::NoSecret | SignError::HasSecret(_)) | MemberError::Unlisted { .. } => {
            StatusCode::CONFLICT
        }
        MemberError::Group(GroupError::NoSecret)
        | MemberError::Unconfirmed { .. }
        | MemberError::Group(GroupError::InUse(_))
        | MemberError::NeedsForce(_)
        | MemberError::Refused(_) => StatusCode::CONFLICT,
        MemberError::Unknown(_) | MemberError::NoMatch(_) | MemberError::Group(GroupError::Unknown(_)) => {
            StatusCode::NOT_FOUND
        }
        MemberError::Sign(_)
        | MemberError::Group(_)
        | MemberError::Selection
        | MemberError::Untrusted(_)
        | MemberError::Damaged => StatusCode::BAD_REQUEST,
        MemberError::NotStored(_) => StatusCode::INSUFFICIENT_STORAGE,
        MemberError::FolderLost(_) | MemberError::Stopped => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
fn blob_status(error: &BlobError) -> StatusCode {
    match error {
        BlobError::NotFound { .. } | BlobError::NotHere { .. } => StatusCode::NOT_FOUND,
        BlobError::InFetch { .. } => StatusCode::CONFLICT,
        BlobError::Full { .. } | BlobError::Quota { .. } | BlobError::OverShare => {
            StatusCode::INSUFFICIENT_STORAGE
        }
        BlobError::Source(_) => StatusCode::BAD_REQUEST,
        BlobError::Interrupted { .. } => StatusCode::BAD_GATEWAY,
        BlobError::Store(_) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl From<ForgetError> for ApiError {
    fn from(error: ForgetError) -> Self {
        match error {
            ForgetError::Denied(denial) => denial.into(),
            ForgetError::Write(error) => error.into(),
            error => Self::Forget(error),
        }
    }
}

impl From<AheadError> for ApiError {
    fn from(error: AheadError) -> Self {
        match error {
            AheadError::Read(error) => error.into(),
            AheadError::Write(error) => error.into(),
            error => Self::Ahead(error),
        }
    }
}

impl From<RightsError> for ApiError {
    fn from(error: RightsError) -> Self {
        Self::Malformed(error.to_string())
    }
}

impl From<TokenError> for ApiError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Malformed | TokenError::Signature | TokenError::Expired { .. } => {
                Self::Unauthenticated(error.to_string())
            }
            TokenError::NotRenewable | TokenError::OtherSigner => Self::NoRenewal(error),
            error => Self::Malformed(error.to_string()),
        }
    }
}

impl From<ReadError> for ApiError {
    /// Converts the error, and logs it if the store failed. Failed writes are logged by the writer, once for all clients.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Name(error) => Self::Name(error),
            ReadError::Type { .. } => Self::Corrupt(error.to_string()),
            ReadError::Expression(error) => Self::Expression(error),
            ReadError::Query(error) => Self::Query(error),
            ReadError::UnknownVersion { doc, version } => Self::UnknownVersion { doc, version },
            ReadError::Denied(denial) => Self::Denied(denial),
            ReadError::OnlyLive(collection) => Self::OnlyLive(collection),
            ReadError::Corrupt { .. } => Self::Corrupt(error.to_string()),
            ReadError::Store(error) => {
                tracing::error!(%error, "Request failed");
                Self::Store(error)
            }
            ReadError::Stopped => Self::Stopping,
            ReadError::Busy => Self::Busy { what: "large reads" },
            _ => Self::unknown(&error),
        }
    }
}

impl From<WriteError> for ApiError {
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Name(error) => Self::Name(error),
            WriteError::Json(error) => Self::Parse(error),
            WriteError::NotFound(doc) => Self::NoDocument { doc },
            WriteError::Patch(PatchError::Json(error)) => Self::Parse(error),
            WriteError::Patch(_)
            | WriteError::Schema(_)
            | WriteError::Index(_)
            | WriteError::Rule(_)
            | WriteError::BeyondHub { .. } => Self::Malformed(error.to_string()),
            WriteError::Denied(denial) => Self::Denied(denial),
            WriteError::Unfit { .. } => Self::Unfit(error),
            WriteError::Forbidden(_) | WriteError::Taken(_) => Self::Ruled(error),
            WriteError::Unexpected { doc, current } => Self::Unexpected { doc, current },
            WriteError::UnknownVersion { doc, version } => Self::UnknownVersion { doc, version },
            WriteError::OtherHistory(_)
            | WriteError::NoClock
            | WriteError::Erased(_)
            | WriteError::Dropped(_)
            | WriteError::Behind { .. }
            | WriteError::NoSecret
            | WriteError::NoRetention(_) => Self::Lifecycle(error),
            WriteError::ReadOnly(doc) => Self::Settings(doc.collection().to_owned()),
            WriteError::Refused { .. }
            | WriteError::KeyReused(_)
            | WriteError::CannotExpire(_)
            | WriteError::Type(_)
            | WriteError::Canceled { .. } => Self::Refused(error.to_string()),
            WriteError::Corrupt { .. } | WriteError::Unreplicated { .. } => Self::Corrupt(error.to_string()),
            WriteError::Store(error) => Self::Store(error),
            WriteError::Stopped => Self::Stopping,
            _ => Self::unknown(&error),
        }
    }
}

/// The body of every failed request.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Error)]
pub(crate) struct ErrorBody<'a> {
    /// A human-readable message that says what failed and what to do about it.
    error: &'a str,
    /// The status code.
    #[schema(example = 400)]
    status: u16,
    /// The document's current version, if a condition of the request was not met.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// A new renewal to use in place of the one with which `/login/renew` failed, because the provider has
    /// rotated its refresh token.
    #[serde(skip_serializing_if = "Option::is_none")]
    renewal: Option<&'a str>,
    /// `true` if an admin has revoked the token. A client that keeps a local copy of the data should then
    /// remove that copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    revoked: Option<bool>,
    /// The fields that do not match the collection's schema. Omitted for other errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    violations: Option<Vec<ViolationJson>>,
}

/// The error behind a response, for the log.
#[derive(Debug, Clone)]
pub(crate) struct Refused(pub(crate) Arc<ApiError>);

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = self.status();
        let error = self.to_string();
        let version = match &self {
            Self::Unexpected { current, .. } => current.as_ref().map(Version::to_string),
            _ => None,
        };
        let renewal = match &self {
            Self::Rotated { renewal, .. } => Some(renewal.as_str()),
            _ => None,
        };
        let revoked =
            matches!(self, Self::Denied(Denial::Blocked { .. } | Denial::Revoked { .. })).then_some(true);
        let body = Json(ErrorBody {
            error: &error,
            status: status.as_u16(),
            version,
            renewal,
            revoked,
            violations: self.violations(),
        });
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        match self {
            Self::Busy { .. }
            | Self::AwaitsApply
            | Self::Starting { .. }
            | Self::Denied(Denial::Starting | Denial::UnknownRule { .. } | Denial::AwaitsHistory { .. }) => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from(RETRY_AFTER_SECS));
            }
            Self::NoSuchRange { size } => {
                if let Ok(value) = HeaderValue::from_str(&format!("bytes */{size}")) {
                    headers.insert(header::CONTENT_RANGE, value);
                }
            }
            Self::Blob(_) | Self::SpaceInUploads { .. } if status != StatusCode::NOT_FOUND => {
                // The client may still be sending the rest of the blob.
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Self::Rotated { .. } => {
                headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            }
            Self::NotAWebSocket(_) => {
                headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
            }
            // The rest of the body is not read, so the connection cannot be used again.
            Self::TooLarge
            | Self::Table(TableError::TooLarge { .. })
            | Self::BodyTooSlow
            | Self::BodyStalled
            | Self::Import { .. } => {
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            _ => {}
        }
        if status.is_client_error() {
            response.extensions_mut().insert(Refused(Arc::new(self)));
        }
        response
    }
}
