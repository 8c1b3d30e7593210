//! Which responses are compressed for clients that accept gzip.

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{Extensions, HeaderMap, StatusCode, Version, header};
use axum::response::Response;
use futures_util::StreamExt;
use tower::util::MapRequestLayer;
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{Predicate, SizeAbove};

use crate::headers::media_type;

/// Smallest response that is compressed, in bytes. Smaller ones fit into one packet.
const COMPRESSED_BYTES_MIN: u64 = 1024;
/// The level of gzip, from 1 (fast) to 9 (small).
const LEVEL: i32 = 3;

/// Marks a response that is compressed although clients can request ranges of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompressibleFile;

type RequestFilter = MapRequestLayer<fn(Request) -> Request>;

pub(crate) fn layer() -> (RequestFilter, CompressionLayer<impl Predicate>) {
    let wanted = SizeAbove::new(COMPRESSED_BYTES_MIN).and(is_compressible);
    let gzip = CompressionLayer::new().quality(CompressionLevel::Precise(LEVEL)).compress_when(wanted);
    (MapRequestLayer::new(with_only_gzip), gzip)
}

/// Removes all codings but gzip from `Accept-Encoding`. If a client refuses both gzip and plain content, the compressor would
/// replace the status by 406, also that of a write which is on disk.
fn with_only_gzip(mut request: Request) -> Request {
    // An entry would copy the headers.
    if !request.headers().contains_key(header::ACCEPT_ENCODING) {
        return request;
    }
    let header::Entry::Occupied(mut accepted) = request.headers_mut().entry(header::ACCEPT_ENCODING) else {
        return request;
    };
    let codings = accepted.iter().filter_map(|value| value.to_str().ok()).flat_map(|text| text.split(','));
    let gzip = codings.map(str::trim).find(|coding| coding.to_ascii_lowercase().contains("gzip"));
    match gzip.and_then(|coding| coding.parse().ok()) {
        Some(gzip) => _ = accepted.insert(gzip),
        None => _ = accepted.remove(),
    }
    request
}

/// Lets the compressor read a body again after its end, where it looks for trailers. Many streams would panic.
pub(crate) fn fused(response: Response) -> Response {
    match response.body().size_hint().exact() {
        Some(_) => response,
        None => response.map(|body| Body::from_stream(body.into_data_stream().fuse())),
    }
}

fn is_compressible(status: StatusCode, _: Version, headers: &HeaderMap, extensions: &Extensions) -> bool {
    // Clients continue a blob at the number of bytes that they have.
    let is_blob =
        headers.contains_key(header::ACCEPT_RANGES) && extensions.get::<CompressibleFile>().is_none();
    let kind = media_type(headers);
    let shrinks = kind.starts_with("text/")
        || ["json", "javascript", "xml", "text", "wasm"].iter().any(|end| kind.ends_with(end));
    // An event would wait in the compressor.
    status == StatusCode::OK && shrinks && !is_blob && kind != "text/event-stream"
}
