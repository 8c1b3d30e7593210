//! The name and the type that a link gives to a blob.
//!
//! Any writer chooses the bytes, and anybody can make a link. So a blob gets only types that cannot run a script in the origin of
//! the node. With any other type, such as HTML, SVG or JavaScript, it is a download of plain bytes.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use utoipa::IntoParams;

use crate::error::ApiError;
use crate::request::Params;

/// Longest name, in bytes.
const NAME_BYTES_MAX: usize = 1024;
/// A browser asks again after an hour, so that an erasure or a lost right takes effect.
const CACHING: &str = "private, max-age=3600";
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
/// The types that a browser gets to show.
const SHOWN_TYPES: [&str; 21] = [
    "application/pdf",
    "audio/aac",
    "audio/flac",
    "audio/mp4",
    "audio/mpeg",
    "audio/ogg",
    "audio/wav",
    "audio/webm",
    "audio/x-m4a",
    "image/avif",
    "image/bmp",
    "image/gif",
    "image/heic",
    "image/jpeg",
    "image/png",
    "image/webp",
    "text/plain; charset=utf-8",
    "video/mp4",
    "video/ogg",
    "video/quicktime",
    "video/webm",
];

#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct FileLink {
    /// The name under which a browser saves the file.
    #[param(example = "report.pdf", max_length = 1024)]
    name: Option<String>,
    /// The media type. A browser shows photos, PDF, audio, video and plain text, and saves all other files.
    #[param(example = "application/pdf")]
    r#type: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for FileLink {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let [name, r#type] = Params::from_request_parts(parts, state).await?.extract(["name", "type"])?;
        if name.as_ref().is_some_and(|name| name.len() > NAME_BYTES_MAX) {
            return Err(ApiError::Malformed(format!("name must have at most {NAME_BYTES_MAX} bytes")));
        }
        Ok(Self { name, r#type })
    }
}

impl FileLink {
    /// Adds the headers of this link to the response for a blob.
    pub(super) fn describe(&self, mut response: Response) -> Response {
        if self.name.is_none() && self.r#type.is_none() {
            return response;
        }
        let essence = |kind: &str| kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        let wanted = self.r#type.as_deref().map(essence);
        let shown = SHOWN_TYPES.into_iter().find(|kind| Some(essence(kind)) == wanted);
        let mut disposition = if shown.is_some() { "inline" } else { "attachment" }.to_owned();
        if let Some(name) = self.name.as_deref().filter(|name| !name.is_empty()) {
            disposition = format!("{disposition}; filename*=UTF-8''{}", utf8_percent_encode(name, ENCODED));
        }
        let headers = response.headers_mut();
        if let Some(kind) = shown {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        }
        headers.extend(disposition.parse().ok().map(|value| (header::CONTENT_DISPOSITION, value)));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(CACHING));
        // Not `sandbox`, with which some browsers show no PDF.
        headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("script-src 'none'"));
        response
    }
}
