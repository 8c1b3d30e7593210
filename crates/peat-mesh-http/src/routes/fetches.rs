//! Routes for fetches of blobs: start, cancel, and progress as server-sent events.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::Json;
use axum::http::{HeaderName, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, StreamExt};
use peat_mesh_runtime::{BlobHash, BlobState, FetchStep, Fetching, Node};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::blobs::{failed, info};
use super::events::KEEP_ALIVE_SECS;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::json;
use crate::request::Named;
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Shortest interval between two progress events, in milliseconds. The last event is sent without delay.
const EVENT_MS_MIN: u64 = 200;
/// Longest interval between two progress events during a transfer, in milliseconds.
const EVENT_MS_MAX: u64 = 1_000;
/// The period over which the transfer rate is measured, in seconds.
const RATE_WINDOW_SECS: u64 = 5;
/// Shortest period for which there is a transfer rate, in milliseconds.
const RATE_SPAN_MS_MIN: u64 = 200;

/// Starts to fetch a blob in the background, unless it is complete on this node.
#[utoipa::path(
    post, path = "/api/v1/blobs/{hash}/fetch", tag = "Blobs", operation_id = "fetch_blob", params(Named),
    responses(
        (status = 200, description = "The blob is complete", body = json::BlobInfo),
        (status = 202, description = "The node is fetching the blob", body = json::BlobInfo),
        Fails<404>,
    ),
)]
pub(crate) async fn start(Caller(node): Caller, Named(hash): Named) -> Result<Response, ApiError> {
    let state = node.blobs().request(hash).await.map_err(|error| failed(&node, error))?;
    let status = match state {
        BlobState::Complete { .. } => StatusCode::OK,
        _ => StatusCode::ACCEPTED,
    };
    Ok((status, Json(info(&node, hash, state))).into_response())
}

/// Cancels a fetch. The node keeps the data that it has already received.
#[utoipa::path(
    delete, path = "/api/v1/blobs/{hash}/fetch", tag = "Blobs", operation_id = "cancel_fetch", params(Named),
    responses((status = 204, description = "The fetch has ended"), Fails<404>),
)]
pub(crate) async fn cancel(Caller(node): Caller, Named(hash): Named) -> Result<StatusCode, ApiError> {
    match node.blobs().cancel(hash).await.map_err(|error| failed(&node, error))? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(ApiError::NoFetch { hash }),
    }
}

/// Streams the progress of a fetch until it ends.
#[utoipa::path(
    get, path = "/api/v1/blobs/{hash}/progress", tag = "Blobs", operation_id = "watch_fetch", params(Named),
    responses(
        (status = 200, description = "Server-sent events. `data` is a `Progress`", body = String,
            content_type = "text/event-stream"),
        Fails<404>,
    ),
)]
pub(crate) async fn progress(app: AppState, Named(hash): Named) -> Result<Response, ApiError> {
    let permit = app.stream(&app.node)?;
    let node = app.node;
    let source = match node.blobs().progress(hash) {
        Some(source) => source,
        // No fetch is running. If the blob is complete, the client gets the last event of a past fetch.
        None => watch::channel(complete(&node, hash).await?.ok_or(ApiError::NoFetch { hash })?).1,
    };
    let watcher = Watcher { hash, source, node, rate: Rate::default(), sent: None };
    let events = stream::unfold(Some(watcher), async |watcher| {
        let mut watcher = watcher?;
        let (event, is_last) = watcher.next().await?;
        Some((event, (!is_last).then_some(watcher)))
    });
    let events = events.take_until(Box::pin(async move { permit.lost().await }));
    let keep_alive = KeepAlive::new().interval(Duration::from_secs(KEEP_ALIVE_SECS)).text("keep-alive");
    let unbuffered = [(HeaderName::from_static("x-accel-buffering"), "no")];
    Ok((unbuffered, Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(keep_alive)).into_response())
}

/// Returns the last step of a past fetch. `None` if the blob is not complete on this node.
async fn complete(node: &Node, hash: BlobHash) -> Result<Option<Fetching>, ApiError> {
    match node.blobs().state(hash).await.map_err(|error| failed(node, error))? {
        BlobState::Complete { size } => {
            let step = FetchStep::Complete;
            Ok(Some(Fetching { hash, step, size: Some(size), have_bytes: size, from: Vec::new() }))
        }
        _ => Ok(None),
    }
}

struct Watcher {
    hash: BlobHash,
    source: watch::Receiver<Fetching>,
    node: Node,
    rate: Rate,
    /// Time of the last event, and whether data was arriving then.
    sent: Option<(Instant, bool)>,
}

impl Watcher {
    /// Returns the next event, and whether it is the last one. `None` if the node is stopping.
    async fn next(&mut self) -> Option<(Event, bool)> {
        let stopping = self.node.stopping();
        let fetching = match self.sent {
            None => self.source.borrow_and_update().clone(),
            Some((sent, is_receiving)) => tokio::select! {
                () = stopping.cancelled() => return None,
                fetching = until_due(&mut self.source, sent, is_receiving) => match fetching {
                    Some(fetching) => fetching,
                    None => self.last().await,
                },
            },
        };
        let now = Instant::now();
        let is_receiving = fetching.step == FetchStep::Coming;
        match is_receiving {
            true => self.rate.note(now, fetching.have_bytes),
            false => self.rate.forget(),
        }
        self.sent = Some((now, is_receiving));
        let is_last = fetching.step.is_last();
        Some((Event::default().json_data(self.shape(&fetching)).ok()?, is_last))
    }

    /// Returns the last step of a fetch that ended without reporting one.
    async fn last(&self) -> Fetching {
        if let Ok(Some(complete)) = complete(&self.node, self.hash).await {
            return complete;
        }
        let reason = "the node ended the fetch and keeps the received data".to_owned();
        Fetching { step: FetchStep::Ended { reason }, from: Vec::new(), ..self.source.borrow().clone() }
    }

    fn shape(&self, fetching: &Fetching) -> json::Progress {
        let bytes_per_second = self.rate.bytes_per_second();
        let bytes_left = fetching.size.map(|size| size.saturating_sub(fetching.have_bytes));
        let seconds_left = match (bytes_left, bytes_per_second) {
            (Some(0), _) => Some(0),
            (Some(bytes), Some(rate)) if rate > 0 => Some(bytes.div_ceil(rate)),
            _ => None,
        };
        json::Progress { fetch: json::Fetch::new(&self.node, fetching), bytes_per_second, seconds_left }
    }
}

/// Waits until the next event is due. `None` if the fetch reports no more steps.
async fn until_due(
    source: &mut watch::Receiver<Fetching>,
    sent: Instant,
    is_receiving: bool,
) -> Option<Fetching> {
    let earliest = sent + Duration::from_millis(EVENT_MS_MIN);
    let latest = sent + Duration::from_millis(EVENT_MS_MAX);
    let mut is_changed = false;
    loop {
        tokio::select! {
            changed = source.changed() => {
                changed.ok()?;
                is_changed = true;
                if source.borrow().step.is_last() {
                    break;
                }
            }
            () = sleep_until(earliest), if is_changed => break,
            () = sleep_until(latest), if is_receiving => break,
        }
    }
    Some(source.borrow_and_update().clone())
}

/// Measures the transfer rate over the last seconds, so that it does not jump.
#[derive(Debug, Default)]
struct Rate {
    /// Bytes on this node at some points in time.
    seen: VecDeque<(Instant, u64)>,
}

impl Rate {
    /// Adds a sample: the total number of bytes on this node.
    fn note(&mut self, now: Instant, bytes: u64) {
        // Corrupt data was deleted and is fetched again.
        if self.seen.back().is_some_and(|(_, before)| bytes < *before) {
            self.seen.clear();
        }
        self.seen.push_back((now, bytes));
        let window = Duration::from_secs(RATE_WINDOW_SECS);
        // The last sample before the window stays as its start.
        while self.seen.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= window) {
            self.seen.pop_front();
        }
    }

    /// Discards all samples, because the transfer has stalled.
    fn forget(&mut self) {
        self.seen.clear();
    }

    /// Returns the rate. `None` if the samples cover too little time.
    fn bytes_per_second(&self) -> Option<u64> {
        let ((first_at, first), (last_at, last)) = (self.seen.front()?, self.seen.back()?);
        let span = last_at.duration_since(*first_at);
        if span < Duration::from_millis(RATE_SPAN_MS_MIN) {
            return None;
        }
        Some(((last - first) as f64 / span.as_secs_f64()) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_covers_the_last_seconds() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut rate = Rate::default();
        assert_eq!(rate.bytes_per_second(), None);
        rate.note(at(0), 1_000_000);
        assert_eq!(rate.bytes_per_second(), None);
        rate.note(at(1_000), 1_500_000);
        assert_eq!(rate.bytes_per_second(), Some(500_000));
        for second in 2..=20 {
            rate.note(at(second * 1_000), 1_500_000);
        }
        assert_eq!(rate.bytes_per_second(), Some(0));
        assert!(rate.seen.len() <= 7, "{}", rate.seen.len());
        // Corrupt data is fetched again.
        rate.note(at(21_000), 10);
        assert_eq!(rate.bytes_per_second(), None);
        rate.forget();
        assert_eq!(rate.bytes_per_second(), None);
    }
}
