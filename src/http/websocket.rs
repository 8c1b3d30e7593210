//! `GET /api/v1/ws`: document changes and events of peers as JSON text frames.
//!
//! Clients can open live queries, see [`queries`]. Apart from that, they only have to send pongs. Binary frames, large frames
//! and too many frames end the connection, with a close code and a reason.

pub(super) mod queries;

use std::pin::pin;
use std::time::Duration;

use axum::Error;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, Utf8Bytes, WebSocket, WebSocketUpgrade, close_code};
use axum::extract::{Extension, State};
use axum::response::Response;
use futures_util::SinkExt;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use utoipa::ToSchema;

use self::queries::Queries;
use super::error::ApiError;
use super::events::{formation_events, next_event};
use super::json;
use super::live::{ChangesQuery, change_text};
use super::openapi::Fails;
use super::places::Place;
use super::request::Params;
use super::{AppState, auth};
use crate::{Change, Changes, Event, Node, ReadError};

/// Interval of pings, in seconds.
const PING_EVERY_SECS: u64 = 15;
/// Longest time without a pong, in seconds.
const PONG_WITHIN_SECS: u64 = 45;
/// Timeout for sending to a client that reads slowly, in seconds.
const SEND_SECS_MAX: u64 = 10;
/// How long a client has to send its token, in seconds.
const LOGIN_SECS_MAX: u64 = 10;
/// How long to wait for the answer to a close frame, in seconds.
const CLOSE_SECS_MAX: u64 = 1;
/// Largest message of a client, in bytes.
const CLIENT_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of messages of a client between two pings, including its own pings and pongs.
const CLIENT_MESSAGES_COUNT_MAX: u32 = 10_000;
/// Maximum number of frames that are written before the socket is flushed.
const FRAMES_PER_FLUSH_MAX: usize = 64;
/// Size of the buffer for frames that are not flushed yet, in bytes (approximate).
const WRITE_BUFFER_BYTES_MAX: usize = 256 * 1024;

/// Opens a WebSocket with changes, events of peers, and any number of live queries.
///
/// The node sends `Change`, `Resync`, `PeerEvent`, `FormationEvent` and `LiveChange` as JSON. The client sends `ClientMessage`.
#[utoipa::path(
    get, path = "/api/v1/ws", tag = "Events", operation_id = "open_websocket",
    params(ChangesQuery, ("changes" = Option<bool>, Query, description = "`false`: only live queries")),
    responses((status = 101, description = "The connection is a WebSocket now"), Fails<403, 426>),
)]
pub(super) async fn upgrade(
    State(app): State<AppState>,
    Extension(auth::Requester { caller, address }): Extension<auth::Requester>,
    params: Params,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ApiError> {
    let query = ChangesQuery::new(params)?;
    let upgrade = upgrade.map_err(|rejection| ApiError::NotAWebSocket(rejection.body_text()))?;
    let start = match caller {
        Some(node) => Start::Open(Box::new(SocketGrant::new(&app, query, node).await?)),
        None => {
            let place = app.logins.take(&address);
            Start::Login(query, place.ok_or(ApiError::Busy { what: "WebSockets without a login" })?)
        }
    };
    let upgrade = upgrade
        .max_message_size(CLIENT_MESSAGE_BYTES_MAX)
        .max_frame_size(CLIENT_MESSAGE_BYTES_MAX)
        .max_write_buffer_size(WRITE_BUFFER_BYTES_MAX);
    // The task ends soon after the node begins to stop. The server waits until its place is free.
    Ok(upgrade.on_upgrade(async move |mut socket| {
        let opened = match start {
            Start::Open(opened) => Ok(*opened),
            Start::Login(query, place) => tokio::select! {
                opened = log_in(&mut socket, &app, query) => opened,
                () = place.lost() => Err(SocketEnd::again()),
            },
        };
        match opened {
            Ok(SocketGrant { has_documents, changes, node, place }) => {
                let events = formation_events(&node);
                let queries = Queries::default();
                SocketClient { socket, changes, has_documents, queries, events, node, place }.run().await;
            }
            Err(SocketEnd::Close(code, reason)) => close(socket, code, reason).await,
            Err(SocketEnd::Gone) => {}
        }
    }))
}

/// How a session begins.
enum Start {
    /// The request had a token.
    Open(Box<SocketGrant>),
    /// The token must be the first message. Until then, the client has no place for an event stream.
    Login(ChangesQuery, Place),
}

/// What a client with rights gets.
struct SocketGrant {
    has_documents: bool,
    changes: Option<Changes>,
    node: Node,
    place: Place,
}

impl SocketGrant {
    async fn new(app: &AppState, query: ChangesQuery, node: Node) -> Result<Self, ApiError> {
        node.check_read(None)?;
        let has_documents = query.has_documents;
        let changes = query.open(&node).await?;
        Ok(Self { has_documents, changes, place: app.stream(&node)?, node })
    }
}

/// The first message of a client that cannot add a header to its request.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "lowercase", deny_unknown_fields)]
pub(super) enum FirstMessage {
    Login { token: String },
}

/// Waits for the token of a client.
async fn log_in(
    socket: &mut WebSocket,
    app: &AppState,
    query: ChangesQuery,
) -> Result<SocketGrant, SocketEnd> {
    let expected = || SocketEnd::policy("the first message must be {\"type\":\"login\",\"token\":\"…\"}");
    let message =
        timeout(Duration::from_secs(LOGIN_SECS_MAX), socket.recv()).await.map_err(|_| expected())?;
    let ClientFrame::Text(text) = received(message, 1)? else { return Err(expected()) };
    let FirstMessage::Login { token } = serde_json::from_str(&text).map_err(|_| expected())?;
    let principal = app.auth.principal(&app.node, &token).await;
    let principal = principal.map_err(|error| SocketEnd::policy(error.to_string()))?;
    match SocketGrant::new(app, query, app.node.on_behalf_of(principal)).await {
        Err(ApiError::Busy { .. }) => Err(SocketEnd::again()),
        opened => opened.map_err(|error| SocketEnd::policy(error.to_string())),
    }
}

struct SocketClient {
    socket: WebSocket,
    /// All changes; `None` if the client wants only live queries.
    changes: Option<Changes>,
    has_documents: bool,
    queries: Queries,
    /// `None` for clients that get only documents.
    events: Option<broadcast::Receiver<Event>>,
    node: Node,
    place: Place,
}

/// Why a session ends.
enum SocketEnd {
    /// The client has disconnected.
    Gone,
    /// The client gets this code and reason.
    Close(u16, String),
}

impl SocketEnd {
    fn policy(reason: impl Into<String>) -> Self {
        Self::Close(close_code::POLICY, reason.into())
    }

    fn failed(error: ApiError) -> Self {
        Self::Close(close_code::ERROR, error.to_string())
    }

    /// Other clients need the place.
    fn again() -> Self {
        Self::Close(close_code::AGAIN, "too many event streams; reconnect in a second".to_owned())
    }

    fn stopping() -> Self {
        Self::Close(close_code::AWAY, "this node is shutting down".to_owned())
    }
}

impl SocketClient {
    async fn run(mut self) {
        if let Err(SocketEnd::Close(code, reason)) = self.talk().await {
            tracing::debug!(code, reason, "closing a WebSocket");
            close(self.socket, code, reason).await;
        }
    }

    async fn talk(&mut self) -> Result<(), SocketEnd> {
        let stopping = self.node.stopping();
        let ping_every = Duration::from_secs(PING_EVERY_SECS);
        let mut ping = interval_at(Instant::now() + ping_every, ping_every);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_pong = Instant::now();
        let mut messages = 0_u32;
        let node = self.node.clone();
        let mut access_ends = pin!(node.until_access_ends());
        loop {
            tokio::select! {
                () = stopping.cancelled() => return Err(SocketEnd::stopping()),
                () = self.place.lost() => return Err(SocketEnd::again()),
                () = &mut access_ends => return Err(SocketEnd::policy(auth::ACCESS_ENDED)),
                next = next_change(&mut self.changes) => match next.map_err(|error| SocketEnd::failed(error.into()))? {
                    Some(change) => self.send_changes(change).await?,
                    None => return Err(SocketEnd::stopping()),
                },
                event = self.queries.next() => {
                    let text = event.map_err(SocketEnd::failed)?;
                    self.send([Message::Text(text.into())]).await?;
                }
                event = next_event(&mut self.events) => self.send_event(event).await?,
                message = self.socket.recv() => {
                    messages += 1;
                    match received(message, messages)? {
                        ClientFrame::Pong => last_pong = Instant::now(),
                        ClientFrame::Ping => {}
                        ClientFrame::Text(text) => if let Some(answer) = self.queries.handle(&self.node, &text).await {
                            self.send([Message::Text(answer.into())]).await?;
                        },
                    }
                }
                _ = ping.tick() => {
                    if last_pong.elapsed() >= Duration::from_secs(PONG_WITHIN_SECS) {
                        return Err(SocketEnd::policy(format!("no pong within {PONG_WITHIN_SECS} seconds")));
                    }
                    messages = 0;
                    self.send([Message::Ping(Default::default())]).await?;
                }
            }
        }
    }

    /// Sends a change and those that wait behind it, with one flush.
    async fn send_changes(&mut self, first: Change) -> Result<(), SocketEnd> {
        let mut frames = Vec::new();
        let mut next = Some(first);
        while let (Some(changes), Some(change)) = (&mut self.changes, &next) {
            if let Change::Reset(since) = change {
                frames.push(text(&json::Resync::typed("reset", since.seq())));
            }
            frames.push(frame(changes, change, self.has_documents).await?);
            next = if frames.len() < FRAMES_PER_FLUSH_MAX { changes.try_next() } else { None };
        }
        self.send(frames).await
    }

    async fn send_event(&mut self, event: Result<Event, RecvError>) -> Result<(), SocketEnd> {
        let frames: Vec<_> = match event {
            Ok(event) => {
                let formation = json::FormationEvent::new(&self.node, &event);
                let formation = formation.map(|event| text(&event.typed()));
                json::PeerEvent::new(event).iter().map(text).chain(formation).collect()
            }
            // The client has missed events, so it gets the current state instead.
            Err(RecvError::Lagged(_)) => {
                let peers = self.node.peers().into_iter().map(|peer| text(&json::PeerEvent::of(peer)));
                let lost = json::FormationEvent::lost(&self.node);
                peers.chain(lost.into_iter().map(|event| text(&event.typed()))).collect()
            }
            Err(RecvError::Closed) => return Err(SocketEnd::stopping()),
        };
        self.send(frames).await
    }

    async fn send(&mut self, frames: impl IntoIterator<Item = Message>) -> Result<(), SocketEnd> {
        let socket = &mut self.socket;
        let sent = async {
            for frame in frames {
                socket.feed(frame).await?;
            }
            socket.flush().await
        };
        match timeout(Duration::from_secs(SEND_SECS_MAX), sent).await {
            Ok(Ok(())) => Ok(()),
            // The client does not read, so it would not read a reason either.
            Ok(Err(_)) | Err(_) => Err(SocketEnd::Gone),
        }
    }
}

async fn close(mut socket: WebSocket, code: u16, reason: String) {
    let frame = CloseFrame { code, reason: reason_text(reason).into() };
    let closed = async {
        if socket.send(Message::Close(Some(frame))).await.is_ok() {
            // Read what the client has sent. Closing a socket with unread data would discard the close frame.
            while let Some(Ok(_)) = socket.recv().await {}
        }
    };
    // The connection ends here, with or without an answer.
    let _ = timeout(Duration::from_secs(CLOSE_SECS_MAX), closed).await;
}

/// Waits for the next change. Waits forever if the client wants none.
async fn next_change(changes: &mut Option<Changes>) -> Result<Option<Change>, ReadError> {
    match changes {
        Some(changes) => changes.next().await,
        None => std::future::pending().await,
    }
}

/// A message of the client.
enum ClientFrame {
    Pong,
    Ping,
    Text(Utf8Bytes),
}

/// Checks a message of the client.
fn received(message: Option<Result<Message, Error>>, count: u32) -> Result<ClientFrame, SocketEnd> {
    if count > CLIENT_MESSAGES_COUNT_MAX {
        return Err(SocketEnd::policy(format!(
            "more than {CLIENT_MESSAGES_COUNT_MAX} messages within {PING_EVERY_SECS} seconds"
        )));
    }
    match message {
        None | Some(Ok(Message::Close(_))) => Err(SocketEnd::Gone),
        Some(Ok(Message::Pong(_))) => Ok(ClientFrame::Pong),
        Some(Ok(Message::Ping(_))) => Ok(ClientFrame::Ping),
        Some(Ok(Message::Text(text))) => Ok(ClientFrame::Text(text)),
        Some(Ok(Message::Binary(_))) => Err(SocketEnd::policy("binary messages are not allowed")),
        // A broken connection ends here as well. Its close frame is lost.
        Some(Err(_)) => Err(SocketEnd::policy(format!(
            "a message of more than {CLIENT_MESSAGE_BYTES_MAX} bytes or a broken frame"
        ))),
    }
}

async fn frame(changes: &Changes, change: &Change, has_document: bool) -> Result<Message, SocketEnd> {
    Ok(match change {
        Change::Put(document, _) | Change::Delete(document, _) => {
            let text = change_text(changes, document, true, has_document).await;
            Message::Text(text.map_err(SocketEnd::failed)?.into())
        }
        Change::Skipped(since) | Change::Reset(since) => text(&json::Resync::typed("resync", since.seq())),
    })
}

fn text(shape: &impl Serialize) -> Message {
    // Structs of strings and numbers always serialize.
    Message::Text(serde_json::to_string(shape).unwrap_or_default().into())
}

/// Shortens a reason to the size that fits into a close frame.
fn reason_text(mut reason: String) -> String {
    const REASON_BYTES_MAX: usize = 123;
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    reason
}
