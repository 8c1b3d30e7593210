//! Parses and checks requests: paths, queries, and the bodies of documents.

pub(crate) mod acks;
pub(crate) mod deadlines;
pub(crate) mod decoding;

use std::borrow::Cow;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, header};
use peat_mesh_core::id::check_collection;
use peat_mesh_core::limits;
use peat_mesh_runtime::{BlobError, BlobHash, BlobHashError, DocId};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use utoipa::IntoParams;
use utoipa::openapi::path::{Parameter, ParameterIn};

use self::decoding::{GZIP_START, body_text, check_compression, unpacked};
use super::auth::{Caller, rejections};
use super::error::ApiError;
use crate::clients::bodies::BodyMemory;
use crate::headers::media_type;
use crate::limits::BODY_READ_SECS_MAX;
use crate::state::AppState;
use crate::values::json_value;

/// Reads the parameters of a path. Unlike with axum's own extractor, errors are JSON.
pub(super) async fn path<T: DeserializeOwned + Send>(
    parts: &mut Parts,
    state: &(impl Send + Sync),
) -> Result<T, ApiError> {
    let path = Path::<T>::from_request_parts(parts, state).await;
    path.map(|Path(path)| path).map_err(|rejection| ApiError::Malformed(rejection.body_text()))
}

/// The document in a path.
#[derive(Debug)]
pub(super) struct DocumentInPath(pub(super) DocId);

impl IntoParams for DocumentInPath {
    fn into_params(permit: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        [CollectionInPath::into_params(&permit), IdInPath::into_params(&permit)].concat()
    }
}

/// The id of a document or index in a path.
#[derive(IntoParams)]
#[into_params(names("id"), parameter_in = Path)]
#[expect(dead_code, reason = "describes the path in the OpenAPI document")]
struct IdInPath(
    /// Up to 192 bytes of `a-z A-Z 0-9 - _ . : @ + = ~ ,`
    #[param(max_length = 192, pattern = r"^\.*[a-zA-Z0-9_:@+=~,-][a-zA-Z0-9_:@+=~,.-]*$", example = "EDDF")]
    String,
);

impl<S: Send + Sync> FromRequestParts<S> for DocumentInPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let (collection, id): (String, String) = path(parts, state).await?;
        Ok(Self(DocId::new(&collection, &id)?))
    }
}

/// The collection in a path.
#[derive(Debug, IntoParams)]
#[into_params(names("collection"), parameter_in = Path)]
pub(super) struct CollectionInPath(
    /// Up to 64 bytes of `a-z A-Z 0-9 - _ .`
    #[param(max_length = 64, pattern = r"^\.*[a-zA-Z0-9_-][a-zA-Z0-9_.-]*$", example = "airports")]
    pub(super) String,
);

/// The group that a path names.
#[derive(Debug, IntoParams)]
#[into_params(names("group"), parameter_in = Path)]
pub(super) struct GroupInPath(
    /// The name of the group, which consists of `a-z A-Z 0-9 - _ .`
    #[param(pattern = r"^[a-zA-Z0-9_-][a-zA-Z0-9_.-]*$", example = "trucks")]
    pub(super) String,
);

impl<S: Send + Sync> FromRequestParts<S> for GroupInPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        path(parts, state).await.map(Self)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for CollectionInPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let name: String = path(parts, state).await?;
        check_collection(&name)?;
        Ok(Self(name))
    }
}

/// The name or endpoint id of a node, at the end of a path. Names can have a slash.
#[derive(Debug, IntoParams)]
#[into_params(names("id"), parameter_in = Path)]
pub(super) struct NodeKey(
    /// The name or endpoint id of the node. A slash in the name can be sent as it is, or as `%2F`.
    #[param(example = "peat-mesh-1")]
    pub(super) String,
);

impl<S: Send + Sync> FromRequestParts<S> for NodeKey {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        Ok(Self(path(parts, state).await?))
    }
}

/// The blob in a path. For clients that can read no document with the blob, it does not exist.
#[derive(Debug, IntoParams)]
#[into_params(names("hash"), parameter_in = Path)]
pub(super) struct Named(
    /// The BLAKE3 hash of the content, 64 hex digits.
    #[param(
        value_type = String, pattern = "^[0-9a-f]{64}$",
        example = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262"
    )]
    pub(super) BlobHash,
);

impl FromRequestParts<AppState> for Named {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, ApiError> {
        let text: String = path(parts, app).await?;
        let hash = hash(&text)?;
        let Caller(node) = Caller::from_request_parts(parts, app).await?;
        if node.can_read_blob(hash).await? {
            return Ok(Self(hash));
        }
        // Clients ask for the status of a file before they upload it, which is no rejection.
        if parts.method == Method::GET && !parts.uri.path().ends_with("/status") {
            rejections::trace_hidden_blob(&node, hash);
        }
        Err(BlobError::NotHere { hash }.into())
    }
}

/// Parses the hash of a blob.
pub(super) fn hash(text: &str) -> Result<BlobHash, ApiError> {
    text.parse().map_err(|error: BlobHashError| ApiError::Malformed(error.to_string()))
}

/// The parameter that every read ignores, so that a client can use a URL that no cache has seen.
const CACHE_BUSTER: &str = "_";

/// The parameters of the query.
#[derive(Debug)]
pub(super) struct Params(Vec<(String, String)>);

impl<S: Send + Sync> FromRequestParts<S> for Params {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let query = Query::from_request_parts(parts, state).await;
        let Query(pairs) = query.map_err(|rejection| ApiError::Malformed(rejection.body_text()))?;
        let mut params = Self(pairs);
        params.0.retain(|(name, _)| name != CACHE_BUSTER || !parts.method.is_safe());
        Ok(params)
    }
}

impl Params {
    /// Removes some parameters, and returns their values.
    pub(super) fn extract<const N: usize>(
        &mut self,
        names: [&str; N],
    ) -> Result<[Option<String>; N], ApiError> {
        Self(self.0.extract_if(.., |(name, _)| names.contains(&name.as_str())).collect()).only(names)
    }

    /// Returns the values of the named parameters. Others are an error: a misspelled filter would otherwise return too much.
    pub(super) fn only<const N: usize>(self, names: [&str; N]) -> Result<[Option<String>; N], ApiError> {
        let mut values = [const { None }; N];
        for (name, value) in self.0 {
            let Some(index) = names.iter().position(|known| *known == name) else {
                let known = if N == 0 { "none".to_owned() } else { names.join(", ") };
                return Err(ApiError::Malformed(format!(
                    "unknown parameter {name:?}; allowed parameters: {known}"
                )));
            };
            if values[index].replace(value).is_some() {
                return Err(ApiError::Malformed(format!("the parameter {name} is set twice")));
            }
        }
        Ok(values)
    }
}

impl Params {
    /// Removes the parameters `args.name`, and returns their values. A value is JSON if it parses as such, otherwise a text.
    /// A number, a truth value or null also equals its text.
    pub(super) fn take_args(&mut self) -> Map<String, Value> {
        let value = |text: String| match json_value(text.as_bytes()) {
            Ok(Value::Number(_) | Value::Bool(_) | Value::Null) => json!({ "$input": text }),
            Ok(value) => value,
            Err(_) => Value::String(text),
        };
        self.take_prefixed("args.").into_iter().map(|(name, text)| (name, value(text))).collect()
    }

    /// Removes a parameter that can be repeated, and returns its values.
    pub(super) fn take_all(&mut self, wanted: &str) -> Vec<String> {
        self.0.extract_if(.., |(name, _)| name == wanted).map(|(_, value)| value).collect()
    }

    /// Removes the parameters whose names have a prefix, and returns them without it.
    pub(super) fn take_prefixed(&mut self, prefix: &str) -> Vec<(String, String)> {
        let taken = self.0.extract_if(.., |(name, _)| name.starts_with(prefix));
        taken.map(|(name, value)| (name[prefix.len()..].to_owned(), value)).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Parses `true` or `false`, in any case: Python and PowerShell write `True`. The default is false.
pub(super) fn flag(name: &str, text: Option<String>) -> Result<bool, ApiError> {
    let Some(text) = text else { return Ok(false) };
    let parsed = text.to_ascii_lowercase().parse();
    parsed.map_err(|_| ApiError::Malformed(format!("{name} must be true or false, not {text:?}")))
}

/// Parses a whole number within a range.
pub(super) fn number(name: &str, text: &str, min: u64, max: u64) -> Result<u64, ApiError> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| {
        let range = if max == u64::MAX { format!("from {min} on") } else { format!("from {min} to {max}") };
        ApiError::Malformed(format!("{name} must be a whole number {range}, not {text:?}"))
    })
}

/// The text of a document, with the permit for its memory. Keep the permit until the document is written.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) text: Bytes,
    pub(super) memory: BodyMemory,
}

/// Reads the body of a write. Checks that its type is JSON, and leaves it to the write to parse the text.
pub(super) async fn read_text(app: &AppState, headers: &HeaderMap, body: Body) -> Result<Incoming, ApiError> {
    read_text_up_to(app, headers, body, limits::DOCUMENT_JSON_BYTES_MAX).await
}

/// Reads the body of a write that can have more than one document.
pub(super) async fn read_text_up_to(
    app: &AppState,
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
) -> Result<Incoming, ApiError> {
    check_type(headers)?;
    check_length(headers, bytes_max)?;
    check_compression(headers)?;
    let read = async {
        let (mut text, mut memory) = app.bodies.read(app.client(), body, bytes_max).await?;
        // The limits hold for the result of each step.
        if text.starts_with(GZIP_START) {
            (text, memory) = app.bodies.read(app.client(), unpacked(text.into()), bytes_max).await?;
        }
        match body_text(&text, headers)? {
            Cow::Borrowed(plain) => Ok((text.slice_ref(plain.as_bytes()), memory)),
            Cow::Owned(decoded) => app.bodies.read(app.client(), decoded.into(), bytes_max).await,
        }
    };
    let time = Duration::from_secs(BODY_READ_SECS_MAX);
    let (text, memory) = tokio::time::timeout(time, read).await.map_err(|_| ApiError::BodyTooSlow)??;
    Ok(Incoming { text, memory })
}

/// Reads and parses a JSON body. `what` names the expected value in errors.
pub(super) async fn read_json<T: DeserializeOwned>(
    app: &AppState,
    headers: &HeaderMap,
    body: Body,
    what: &str,
) -> Result<T, ApiError> {
    let incoming = read_text(app, headers, body).await?;
    let value = serde_json::from_slice(&incoming.text);
    value.map_err(|error| ApiError::Malformed(format!("expected {what}: {error}")))
}

/// Accepts `application/json` and types such as `application/geo+json`. A web page of another origin can send a body without
/// a type, but none of these, unless the node allows it. So a missing type is refused.
fn check_type(headers: &HeaderMap) -> Result<(), ApiError> {
    const WANTED: &str = "send the document as content-type: application/json";
    if !headers.contains_key(header::CONTENT_TYPE) {
        return Err(ApiError::ContentType(format!("the content type is missing; {WANTED}")));
    }
    let essence = media_type(headers);
    let built_on_json = essence.strip_prefix("application/").is_some_and(|subtype| {
        subtype == "json" || subtype.strip_suffix("+json").is_some_and(|name| !name.is_empty())
    });
    if built_on_json {
        return Ok(());
    }
    Err(ApiError::ContentType(format!("the content type {essence:?} is not JSON; {WANTED}")))
}

fn check_length(headers: &HeaderMap, bytes_max: usize) -> Result<(), ApiError> {
    let length = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    match length.and_then(|text| text.parse::<u64>().ok()) {
        Some(bytes) if bytes > bytes_max as u64 => Err(ApiError::TooLarge),
        _ => Ok(()),
    }
}
