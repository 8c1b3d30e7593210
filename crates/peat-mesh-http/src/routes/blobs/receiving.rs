//! Passes the body of an upload to the store, and refuses one that is only a part of a file.

use std::io;
use std::pin::pin;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, header};
use futures_util::{Stream, StreamExt, TryStreamExt};
use tokio::sync::mpsc;

use crate::clients::limiter::{FairLimiter, Permit};
use crate::error::ApiError;
use crate::headers::tus;
use crate::limits::BODY_STALL_SECS_MAX;

/// How long an upload waits for others to finish, in seconds.
const UPLOAD_WAIT_SECS_MAX: u64 = 30;
/// Pieces of an upload that can wait for the store. Each has up to 64 KiB.
const PIECES_COUNT_MAX: usize = 1;
/// The parameters and fields in which Dropzone, Resumable.js, Flow.js, Plupload and Fine Uploader count the parts of a file.
pub(super) const PART_COUNTS: [&str; 5] =
    ["dztotalchunkcount", "resumableTotalChunks", "flowTotalChunks", "chunks", "qqtotalparts"];

const UPLOADS_BUSY: ApiError = ApiError::Busy { what: "blob uploads" };

pub(crate) fn pieces(body: Body) -> impl Stream<Item = Result<Bytes, ApiError>> + Send {
    body.into_data_stream().map_err(|error| ApiError::BodyBroke(error.to_string()))
}

/// Waits for a permit, and runs `store` with the pieces. An error of the request comes before the result of the store.
pub(crate) async fn receive<F: Future>(
    permits: &FairLimiter,
    client: &str,
    body: impl Stream<Item = Result<Bytes, ApiError>>,
    store: impl FnOnce(mpsc::Receiver<io::Result<Bytes>>) -> F,
) -> Result<F::Output, ApiError> {
    let permit = permits.take_within(client, Duration::from_secs(UPLOAD_WAIT_SECS_MAX));
    let permit = permit.await.ok_or(UPLOADS_BUSY)?;
    let (pieces, content) = mpsc::channel(PIECES_COUNT_MAX);
    let (forwarded, stored) = tokio::join!(forward(body, pieces, &permit), store(content));
    forwarded.map(|()| stored)
}

/// Sends the pieces of a body to the store, until the body ends or the store refuses the blob.
async fn forward(
    body: impl Stream<Item = Result<Bytes, ApiError>>,
    pieces: mpsc::Sender<io::Result<Bytes>>,
    permit: &Permit,
) -> Result<(), ApiError> {
    let mut body = pin!(body);
    let stall = Duration::from_secs(BODY_STALL_SECS_MAX);
    // Reads a piece only when the store can take it, so that the others wait in the socket. A store that has refused the blob returns the cause.
    while let Ok(slot) = pieces.reserve().await {
        let next = tokio::select! {
            next = tokio::time::timeout(stall, body.next()) => next.unwrap_or(Some(Err(ApiError::BodyStalled))),
            () = pieces.closed() => return Ok(()),
            () = permit.lost() => Some(Err(UPLOADS_BUSY)),
        };
        match next {
            None => return Ok(()),
            Some(Ok(piece)) => slot.send(Ok(piece)),
            Some(Err(error)) => {
                // Without an error, the store would keep the part as a blob.
                slot.send(Err(io::Error::other(error.to_string())));
                return Err(error);
            }
        }
    }
    Ok(())
}

fn part_refused(sign: &str) -> ApiError {
    ApiError::Malformed(format!(
        "{sign} says that this is a part of a file, which this route cannot join; send the whole file, or use tus at /api/v1/uploads"
    ))
}

/// Refuses a parameter or field of [`PART_COUNTS`] that counts several parts.
pub(super) fn check_count(name: &str, value: &str) -> Result<(), ApiError> {
    let is_part = PART_COUNTS.contains(&name) && value.trim().parse().is_ok_and(|count: u64| count > 1);
    if is_part { Err(part_refused(name)) } else { Ok(()) }
}

/// Refuses a request whose headers or query say that the body is not the whole file.
pub(super) fn check_whole(headers: &HeaderMap, query: Option<&str>) -> Result<(), ApiError> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let is_whole = |range: &str| {
        let (last, size) = range.strip_prefix("bytes 0-")?.split_once('/')?;
        Some(last.parse::<u64>().ok()?.checked_add(1)? == size.parse::<u64>().ok()?)
    };
    if text(header::CONTENT_RANGE).is_some_and(|range| is_whole(range) != Some(true)) {
        return Err(part_refused("Content-Range"));
    }
    if text(tus::RESUMABLE).is_some() {
        return Err(part_refused("Tus-Resumable"));
    }
    if text(tus::OFFSET).is_some_and(|offset| offset != "0") {
        return Err(part_refused("Upload-Offset"));
    }
    let mut pairs = query.unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    pairs.try_for_each(|(name, value)| check_count(name, value))
}
