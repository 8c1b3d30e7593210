//! `GET /api/v1/events`: document changes and events of the formation as server-sent events.
//!
//! A client that reconnects sends its position in `Last-Event-ID`, as browsers do, or in `?since=`. A stream ends when
//! the node stops or its store cannot be read.

use std::convert::Infallible;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, BoxStream, StreamExt};
use peat_mesh_runtime::{Change, Changes, Event as NodeEvent, LiveEvent, Node, ReadError};
use tokio::sync::broadcast::{self, error::RecvError};

use super::live::{
    ChangesQuery, ClientPosition, EventsQuery, LiveFeed, SnapshotChoice, change_text, cursor, open,
};
use crate::error::ApiError;
use crate::json;
use crate::request::Params;
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Interval of comments in an idle stream, in seconds. They keep proxies from closing the connection, and detect clients
/// that have disconnected.
pub(crate) const KEEP_ALIVE_SECS: u64 = 15;

/// Streams changes to documents and to the formation, or the results of a live query.
///
/// An event's `data` is a `Change`, or a `LiveChange` if you set `filter`, `snapshot`, `order` or `limit`.
/// Other events have one of the types `resync`, `node`, `partition`, `healed`, `live` and `reset`. After
/// `reset`, the client must discard its documents, and then receives all of them again.
///
/// An event's `id` is a cursor. Outside a live query, it is the `seq` instead if the client sent a number as
/// its position.
#[utoipa::path(
    get, path = "/api/v1/events", tag = "Events", operation_id = "watch_events",
    params(
        ChangesQuery,
        ("filter" = Option<String>, Query, description = "Send the documents that match, and their changes"),
        ("snapshot" = inline(Option<SnapshotChoice>), Query,
            description = "Whether to begin with all matching documents. `versions` sends only their ids and versions, \
                and `never` sends no snapshot even after `reset`"),
        ("order" = Option<String>, Query, example = "-doc.at",
            description = "Keep only the first documents in this order. Events then have their `index`"),
        ("limit" = Option<u64>, Query, minimum = 1, maximum = 1000,
            description = "Keep only this many documents. With `order`, the default is 100"),
        ("conflicts" = Option<bool>, Query, description = "Whether to add `has_conflicts` in a live query"),
        ("Last-Event-ID" = Option<String>, Header,
            description = "The last event that the client received. Overrides `since`"),
    ),
    responses((status = 200, description = "Server-sent events", body = String, content_type = "text/event-stream"),
        Fails<422, 500>),
)]
pub(crate) async fn events(app: AppState, params: Params, headers: HeaderMap) -> Result<Response, ApiError> {
    let query = EventsQuery::new(params, last_event_id(&headers)?)?;
    let node = app.node.clone();
    let (events, permit): (BoxStream<'static, Event>, _) = match query {
        EventsQuery::Changes(query) => {
            let (events, has_documents) = (formation_events(&node), query.has_documents);
            let has_numbers = matches!(query.since, Some(ClientPosition::Seq(_)));
            let Some(changes) = query.open(&node, has_numbers).await? else { return Err(ApiError::Stopping) };
            let permit = app.stream(&node)?;
            let reader = EventReader { changes, events, node, has_documents, has_numbers, resync: None };
            let start = stream::iter(reader.start());
            let rest = stream::unfold(reader, async |mut reader| Some((reader.next().await?, reader)));
            (start.chain(rest).boxed(), permit)
        }
        EventsQuery::Live { collection, filter, start, window, since, conflicts } => {
            let live = open(&node, &collection, filter, start, window, since, conflicts).await?;
            let next = async |mut live| Some((next(&mut live).await?, live));
            (stream::unfold(live, next).boxed(), app.stream(&node)?)
        }
    };
    // The client continues after its last event when it connects again.
    let ended = Box::pin(async move { permit.lost().await });
    let events = events.take_until(ended).map(Ok::<_, Infallible>);
    let keep_alive = KeepAlive::new().interval(Duration::from_secs(KEEP_ALIVE_SECS)).text("keep-alive");
    let unbuffered = [(HeaderName::from_static("x-accel-buffering"), "no")];
    Ok((unbuffered, Sse::new(events).keep_alive(keep_alive)).into_response())
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<ClientPosition>, ApiError> {
    let Some(value) = headers.get("last-event-id").filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    ClientPosition::parse("Last-Event-ID", text.trim()).map(Some)
}

/// Returns the events of peers and partitions. Only admins get them.
pub(crate) fn formation_events(node: &Node) -> Option<broadcast::Receiver<NodeEvent>> {
    node.check_admin().is_ok().then(|| node.events())
}

/// Waits for the next event. Waits forever for clients that get none.
pub(crate) async fn next_event(
    events: &mut Option<broadcast::Receiver<NodeEvent>>,
) -> Result<NodeEvent, RecvError> {
    match events {
        Some(events) => events.recv().await,
        None => std::future::pending().await,
    }
}

struct EventReader {
    changes: Changes,
    events: Option<broadcast::Receiver<NodeEvent>>,
    node: Node,
    has_documents: bool,
    /// Whether ids are sequence numbers instead of cursors, because the client has sent a number.
    has_numbers: bool,
    /// The event that follows a `reset`.
    resync: Option<Event>,
}

impl EventReader {
    fn id(&self) -> String {
        let cursor = self.changes.cursor();
        if self.has_numbers { cursor.seq().to_string() } else { cursor.to_string() }
    }

    /// Returns the first block of the stream.
    fn start(&self) -> Option<Event> {
        // Browsers store an id without reporting an event, and continue there if the connection breaks before the first change. No id
        // may come before a `reset`: a client that continued there would not discard its documents.
        (!self.changes.is_reset()).then(|| Event::default().id(self.id()))
    }

    async fn next(&mut self) -> Option<Event> {
        if let Some(resync) = self.resync.take() {
            return Some(resync);
        }
        loop {
            tokio::select! {
                next = self.changes.next() => return self.change(next).await,
                event = next_event(&mut self.events), if !self.changes.is_reset() => match event {
                    // Without an id, because a client can only continue from a document change.
                    Ok(event) => if let Some(event) = json::FormationEvent::new(&self.node, &event) {
                        return Event::default().event(event.name()).json_data(&event).ok();
                    },
                    // The client has missed events. The current state is at `/api/v1/topology`.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                },
            }
        }
    }

    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    async fn change(&mut self, next: Result<Option<Change>, ReadError>) -> Option<Event> {
        let change = unless_failed(next)??;
        let id = self.id();
        match &change {
            Change::Put(document, _) | Change::Delete(document, _) => {
                let text = change_text(&self.changes, document, false, self.has_documents).await.ok()?;
                Some(Event::default().id(id).data(text))
            }
            Change::Position(_) => Some(Event::default().id(id)),
            Change::Skipped(since) => resync(since.seq(), id),
            Change::Reset(since) => {
                self.resync = resync(since.seq(), id);
                Event::default().event("reset").json_data(json::Resync::new(0)).ok()
            }
            _ => None,
        }
    }
}

fn resync(seq: u64, id: String) -> Option<Event> {
    Event::default().event("resync").id(id).json_data(json::Resync::new(seq)).ok()
}

/// Returns `None` after an error, which ends the stream. The status of the response was sent long ago.
fn unless_failed<T>(next: Result<T, impl Into<ApiError>>) -> Option<T> {
    // The conversion logs the error.
    next.map_err(Into::into).ok()
}

/// Returns the next event of a live query; `None` when the node stops or its store cannot be read.
async fn next(live: &mut LiveFeed) -> Option<Event> {
    let change = unless_failed(live.next().await)??;
    let event = match cursor(&change) {
        Some(cursor) => Event::default().id(cursor.to_string()),
        None => Event::default(),
    };
    Some(match &change {
        // Browsers store the id without reporting an event.
        LiveEvent::Position(_) => event,
        LiveEvent::Ready(_) => event.event("live").data(live.text(&change, None)),
        LiveEvent::Reset => event.event("reset").data(live.text(&change, None)),
        _ => event.data(live.text(&change, None)),
    })
}
