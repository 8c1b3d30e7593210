//! Headers that both requests and responses, or several layers, need.

use std::fmt::Write as _;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use peat_mesh_runtime::Version;

/// The header that is `false` after a write without effect.
pub(crate) const CHANGED: HeaderName = HeaderName::from_static("peat-changed");
/// The header with which a client requests a mark at the end of a download, and with which the node promises it.
pub(crate) const END: HeaderName = HeaderName::from_static("peat-end");

/// The headers of resumable uploads.
pub(crate) mod tus {
    use axum::http::HeaderName;

    pub(crate) const RESUMABLE: HeaderName = HeaderName::from_static("tus-resumable");
    pub(crate) const VERSION: HeaderName = HeaderName::from_static("tus-version");
    pub(crate) const EXTENSION: HeaderName = HeaderName::from_static("tus-extension");
    pub(crate) const OFFSET: HeaderName = HeaderName::from_static("upload-offset");
    pub(crate) const LENGTH: HeaderName = HeaderName::from_static("upload-length");
    pub(crate) const METADATA: HeaderName = HeaderName::from_static("upload-metadata");
    pub(crate) const EXPIRES: HeaderName = HeaderName::from_static("upload-expires");
    /// The hash of a finished upload. No part of tus.
    pub(crate) const BLOB: HeaderName = HeaderName::from_static("peat-blob");
}

/// Returns the content type without parameters, in lower case.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    String::from_utf8_lossy(value).split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// The version of a document in quotes, as the header `ETag` has it.
pub(crate) struct EntityTag(String);

impl EntityTag {
    /// The length of the tag of a document with one head. A text without spare room becomes a header without a copy.
    const USUAL_BYTES: usize = 18;

    pub(crate) fn of(version: &Version) -> Self {
        let mut text = String::with_capacity(Self::USUAL_BYTES);
        // Writing to a string cannot fail.
        let _ = write!(text, "\"{version}\"");
        Self(text)
    }

    /// Returns the tag without its quotes.
    pub(crate) fn version(&self) -> &str {
        self.0.trim_matches('"')
    }

    pub(crate) fn into_header(self) -> [(HeaderName, String); 1] {
        [(header::ETAG, self.0)]
    }
}
