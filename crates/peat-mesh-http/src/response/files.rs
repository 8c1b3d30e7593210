//! The static files of an app, at all paths that are not the node's own. Clients need no token for them.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::tasks::spawn_blocking;
use percent_encoding::percent_decode_str;
use tower_http::services::ServeDir;

use super::compression::CompressibleFile;
use crate::error::ApiError;

/// The first parts of the paths of the node.
const RESERVED: [&str; 3] = ["api", "console", "metrics"];
/// Largest file whose content is part of its tag, in bytes. Each request for such a file reads it once more.
const HASHED_BYTES_MAX: u64 = 256 * 1024;

/// A folder whose files are public.
#[derive(Debug, Clone)]
pub(crate) struct AppFiles {
    folder: Arc<Path>,
    service: ServeDir,
}

impl AppFiles {
    /// Checks that the folder can be read. Each request reads it again, so files can change while the node runs.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        std::fs::read_dir(folder)?;
        Ok(Self { folder: folder.into(), service: ServeDir::new(folder) })
    }

    /// Returns the hash of a small file. Two releases of `index.html` or of a service worker usually have the same length, and
    /// in a reproducible build also the same date, so without this hash browsers would never get an update.
    async fn content_hash(&self, path: &str) -> Option<blake3::Hash> {
        let index = if path.ends_with('/') { "index.html" } else { "" };
        let file = self.folder.join(format!("{}{index}", path.trim_start_matches('/')));
        let hash = spawn_blocking(move || {
            file.metadata().ok().filter(|found| found.is_file() && found.len() <= HASHED_BYTES_MAX)?;
            let content = File::open(file).ok()?.take(HASHED_BYTES_MAX);
            Some(blake3::Hasher::new().update_reader(content).ok()?.finalize())
        });
        hash.await.ok()?
    }

    /// Returns the response with a file; `None` if there is none, or if it cannot be read.
    async fn read(&mut self, head: &Parts, uri: Uri) -> Option<Response> {
        // First, because a client that got old content with the tag of a newer one would keep it.
        let hash = self.content_hash(&percent_decode_str(uri.path()).decode_utf8_lossy()).await;
        let mut request = Request::from_parts(head.clone(), ());
        *request.uri_mut() = uri;
        // A file that goes back to an older version has changed, too. So only the tag counts.
        request.headers_mut().remove(header::IF_MODIFIED_SINCE);
        // The tag is too weak to continue a download.
        if head.headers.contains_key(header::IF_RANGE) {
            request.headers_mut().remove(header::RANGE);
        }
        let response = self.service.try_call(request).await.ok()?;
        (response.status() != StatusCode::NOT_FOUND)
            .then(|| revalidated(response.map(Body::new), hash, &head.headers))
    }
}

/// Returns whether a request is for a file, and not for a route of the node.
pub(crate) fn is_requested(request: &Request) -> bool {
    let is_reserved = request.uri().path().split('/').nth(1).is_none_or(|first| RESERVED.contains(&first));
    !is_reserved && [Method::GET, Method::HEAD].contains(request.method())
}

/// Answers a request for a file.
pub(crate) async fn serve(mut files: AppFiles, request: Request) -> Result<Response, ApiError> {
    let (head, _) = request.into_parts();
    let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
    let missing = || {
        ApiError::prefixed(head.uri.path())
            .unwrap_or_else(|| ApiError::NoFile { path: head.uri.path().to_owned() })
    };
    // The redirect of `//name` to `//name/` would lead to another host.
    if path.starts_with("//") || path.split('/').any(|part| part.starts_with('.') && part != ".well-known") {
        return Err(missing());
    }
    let mut found = files.read(&head, head.uri.clone()).await;
    if found.is_none() && is_page(&path, &head.headers) {
        found = files.read(&head, Uri::from_static("/")).await;
    }
    found.ok_or_else(missing)
}

/// Returns whether a browser opens a page such as `/orders/17`, which the router of the app shows.
fn is_page(path: &str, headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    Path::new(path).extension().is_none() && accept.is_some_and(|types| types.contains("text/html"))
}

/// Makes browsers ask for the file each time, and leaves out the body if they have it.
fn revalidated(mut response: Response, content: Option<blake3::Hash>, request: &HeaderMap) -> Response {
    if response.status() == StatusCode::OK {
        let facts = [header::LAST_MODIFIED, header::CONTENT_LENGTH].map(|name| response.headers().get(name));
        let mut facts: Vec<&[u8]> = facts.into_iter().flatten().map(HeaderValue::as_bytes).collect();
        facts.extend(content.as_ref().map(blake3::Hash::as_slice));
        let tag = format!("W/\"{}\"", &blake3::hash(&facts.concat()).to_hex()[..16]);
        if request.get(header::IF_NONE_MATCH).is_some_and(|known| *known == tag) {
            response = StatusCode::NOT_MODIFIED.into_response();
        }
        response = ([(header::ETAG, tag)], response).into_response();
    }
    response.extensions_mut().insert(CompressibleFile);
    ([(header::CACHE_CONTROL, "no-cache"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")], response)
        .into_response()
}
