//! Keeps caches from passing off one response of the API as another.
//!
//! Browsers and well-behaved proxies obey `Cache-Control`. A service worker ignores it, but by default obeys `Vary`. Against caches
//! that ignore both, a client can give its request an id, which the response repeats. The id travels in `Accept` and `Content-Type`,
//! because a gateway that handles CORS itself would reject or hide any header of our own.

use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderValue, header};
use axum::response::Response;

/// The parameter of a media type that carries the id of a request.
const ID_PARAMETER: &str = "peat-request=";
/// Longest id of a request, in bytes.
const ID_BYTES_MAX: usize = 64;
const JSON: &str = "application/json";
/// The content of a blob never changes, so the client's own cache may keep it.
const BLOB_ROUTE: &str = "/api/v1/blobs/{hash}";
/// For a blob without the longer time of a link. Each use needs a request, which checks the login.
const BLOB_CACHING: &str = "private, no-cache";

/// What a read of the API decides about the headers of its response.
#[derive(Debug)]
pub(crate) struct ApiRead {
    is_blob: bool,
    /// The content type of a JSON response, if the request has an id.
    tagged_json: Option<HeaderValue>,
}

impl ApiRead {
    /// Returns `None` for writes, which no cache stores, and for the static files, which never need a login.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let path = request.uri().path();
        (request.method().is_safe() && (path.starts_with("/api/v1/") || path == "/metrics")).then(|| Self {
            is_blob: request.extensions().get::<MatchedPath>().is_some_and(|it| it.as_str() == BLOB_ROUTE),
            tagged_json: request.headers().get(header::ACCEPT).and_then(tagged_json),
        })
    }

    /// Adds the headers to the response.
    pub(crate) fn finish(self, response: &mut Response) {
        let status = response.status();
        let is_error = status.is_client_error() || status.is_server_error();
        if status.is_informational() {
            return;
        }
        let headers = response.headers_mut();
        if self.is_blob && !is_error {
            headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static(BLOB_CACHING));
            return;
        }
        // This replaces the `no-cache` of an event stream, which would let a shared cache store it.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // Not `*`: that makes `Cache.put` throw, and many service workers would then fail the request.
        headers.append(header::VARY, HeaderValue::from_static("authorization, cookie"));
        if let Some(tagged) = self.tagged_json
            && headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == JSON)
        {
            headers.insert(header::CONTENT_TYPE, tagged);
        }
    }
}

fn tagged_json(accept: &HeaderValue) -> Option<HeaderValue> {
    let mut parts = accept.to_str().ok()?.split([';', ',']);
    let id = parts.find_map(|part| part.trim().strip_prefix(ID_PARAMETER))?;
    let is_valid =
        (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_valid.then(|| format!("{JSON}; {ID_PARAMETER}{id}"))?.parse().ok()
}
