//! `GET /api/v1/ws`: document changes and events of peers as JSON text frames.
//!
//! Clients can open live queries, see [`queries`]. Apart from that, they only have to send pongs. Binary frames, large frames
//! and too many frames end the connection, with a close code and a reason.

pub(crate) mod comparison;
mod incoming;
mod line;
mod pieces;
pub(crate) mod queries;
pub(crate) mod rxdb;

use std::pin::pin;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::http::{HeaderMap, header};
use axum::response::Response;
use peat_mesh_core::limits;
use peat_mesh_runtime::{Change, Changes, Denial, Event, Node, ReadError};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::timeout;
use utoipa::ToSchema;

use self::line::{SocketEnd, SocketLine, SocketRequest};
use self::queries::Queries;
use super::events::{formation_events, next_event};
use super::live::{ChangesQuery, change_text};
use crate::clients::limiter::Permit;
use crate::error::ApiError;
use crate::request::Params;
use crate::response::annotations::Fails;
use crate::state::AppState;
use crate::{auth, json};

/// How long a client has to send its token, in seconds.
const LOGIN_SECS_MAX: u64 = 10;
/// Largest message of a client, in bytes.
const CLIENT_MESSAGE_BYTES_MAX: usize = incoming::SMALL_MESSAGE_BYTES_MAX;
/// Maximum number of frames that are written before the socket is flushed.
const FRAMES_PER_FLUSH_MAX: usize = 64;
const WITHOUT_LOGIN: ApiError = ApiError::Busy { what: "WebSockets without a login" };

/// Opens a WebSocket with changes, events of peers, and any number of live queries.
///
/// The node sends `Change`, `Resync`, `PeerEvent`, `FormationEvent`, `LiveChange` and `Comparison` as JSON.
/// The client sends `ClientMessage`.
#[utoipa::path(
    get, path = "/api/v1/ws", tag = "Events", operation_id = "open_websocket",
    params(ChangesQuery, ("changes" = Option<bool>, Query, description = "With `false`, the node sends only live queries")),
    responses((status = 101, description = "The connection is a WebSocket now"), Fails<403, 426>),
)]
pub(crate) async fn upgrade(
    State(app): State<AppState>,
    Extension(auth::Requester { caller, address }): Extension<auth::Requester>,
    params: Params,
    headers: HeaderMap,
    upgrade: Result<SocketRequest, ApiError>,
) -> Result<Response, ApiError> {
    let query = ChangesQuery::new(params)?;
    let upgrade = upgrade?;
    let login = || app.logins.take(&address).map(Start::Login).ok_or(WITHOUT_LOGIN);
    let start = match caller {
        Some(node) => match SocketGrant::new(&app, query.clone(), node).await {
            // A browser cannot leave out its cookie or the anonymous rights, and can still log in.
            Err(ApiError::Denied(Denial::Read { .. }) | ApiError::OnlyLive(_))
                if !headers.contains_key(header::AUTHORIZATION) =>
            {
                login()?
            }
            grant => Start::Open(Box::new(grant?)),
        },
        None => login()?,
    };
    let bodies = app.bodies.clone();
    Ok(SocketLine::accept(upgrade, bodies, CLIENT_MESSAGE_BYTES_MAX, move |line| {
        serve(line, app, query, start)
    }))
}

async fn serve(mut line: SocketLine, app: AppState, query: ChangesQuery, start: Start) {
    let mut granted = match start {
        Start::Open(grant) => Ok(*grant),
        Start::Login(permit) => tokio::select! {
            granted = async { log_in(&app, &query, &first_token(&mut line).await?).await } => granted,
            () = permit.lost() => Err(SocketEnd::again()),
        },
    };
    // Each login begins a new session.
    loop {
        let SocketGrant { has_documents, changes, node, permit } = match granted {
            Ok(grant) => grant,
            Err(end) => return line.close(end).await,
        };
        let (events, queries) = (formation_events(&node), Queries::default());
        let mut client = SocketClient { line, changes, has_documents, queries, events, node };
        let token = match client.talk(&permit, !app.auth.ignores_tokens()).await {
            Ok(token) => token,
            Err(end) => return client.line.close(end).await,
        };
        line = client.line;
        granted = log_in(&app, &query, &token).await;
    }
}

/// How a session begins.
enum Start {
    /// The request had a token.
    Open(Box<SocketGrant>),
    /// The token must be the first message. Until then, the client has no permit for an event stream.
    Login(Permit),
}

/// What a client with rights gets.
struct SocketGrant {
    has_documents: bool,
    changes: Option<Changes>,
    node: Node,
    permit: Permit,
}

impl SocketGrant {
    async fn new(app: &AppState, query: ChangesQuery, node: Node) -> Result<Self, ApiError> {
        node.check_read(None)?;
        let node = node.with_account();
        let has_documents = query.has_documents;
        let changes = query.open(&node, false).await?;
        Ok(Self { has_documents, changes, permit: app.stream(&node)?, node })
    }
}

/// The first message of a client that cannot add a header to its request.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum FirstMessage {
    Login { token: String },
}

/// Waits for the token of a client.
async fn first_token(line: &mut SocketLine) -> Result<String, SocketEnd> {
    let expected = || SocketEnd::policy("the first message must be {\"type\":\"login\",\"token\":\"…\"}");
    let text =
        timeout(Duration::from_secs(LOGIN_SECS_MAX), line.receive()).await.map_err(|_| expected())??;
    let FirstMessage::Login { token } = serde_json::from_str(&text).map_err(|_| expected())?;
    Ok(token)
}

async fn log_in(app: &AppState, query: &ChangesQuery, token: &str) -> Result<SocketGrant, SocketEnd> {
    let reject = |caller: Option<&Node>, error: ApiError| {
        auth::rejections::trace(caller, &error);
        SocketEnd::policy(error.to_string())
    };
    let principal = app.auth.principal(&app.node, token).await.map_err(|error| reject(None, error))?;
    let caller = app.node.on_behalf_of(principal);
    match SocketGrant::new(app, query.clone(), caller.clone()).await {
        Err(ApiError::Busy { .. }) => Err(SocketEnd::again()),
        opened => opened.map_err(|error| reject(Some(&caller), error)),
    }
}

struct SocketClient {
    line: SocketLine,
    /// All changes; `None` if the client wants only live queries.
    changes: Option<Changes>,
    has_documents: bool,
    queries: Queries,
    /// `None` for clients that get only documents.
    events: Option<broadcast::Receiver<Event>>,
    node: Node,
}

impl SocketClient {
    /// Serves the client until it logs in again. Returns the new token.
    async fn talk(&mut self, permit: &Permit, takes_logins: bool) -> Result<String, SocketEnd> {
        let stopping = self.node.stopping();
        let node = self.node.clone();
        let mut access_ends = pin!(node.until_access_ends());
        loop {
            tokio::select! {
                () = stopping.cancelled() => return Err(SocketEnd::stopping()),
                () = permit.lost() => return Err(SocketEnd::again()),
                () = &mut access_ends => return Err(SocketEnd::policy(auth::ACCESS_ENDED)),
                next = next_change(&mut self.changes) => match next.map_err(|error| SocketEnd::failed(error.into()))? {
                    Some(change) => self.send_changes(change).await?,
                    None => return Err(SocketEnd::stopping()),
                },
                event = self.queries.next(&node) => {
                    let text = event.map_err(SocketEnd::failed)?;
                    self.line.send(&self.node, vec![text]).await?;
                }
                event = next_event(&mut self.events) => self.send_event(event).await?,
                text = self.line.receive() => {
                    let text = text?;
                    if takes_logins && let Ok(FirstMessage::Login { token }) = serde_json::from_str(&text) {
                        return Ok(token);
                    }
                    if let Some(answer) = self.queries.handle(&self.node, &text).await {
                        self.line.send(&self.node, vec![answer]).await?;
                    }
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
            let bytes: usize = frames.iter().map(String::len).sum();
            let has_room = frames.len() < FRAMES_PER_FLUSH_MAX && bytes <= limits::SMALL_READ_BYTES_MAX;
            next = if has_room { changes.try_next() } else { None };
        }
        self.line.send(&self.node, frames).await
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
        self.line.send(&self.node, frames).await
    }
}

/// Waits for the next change. Waits forever if the client wants none.
async fn next_change(changes: &mut Option<Changes>) -> Result<Option<Change>, ReadError> {
    match changes {
        Some(changes) => changes.next().await,
        None => std::future::pending().await,
    }
}

#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
async fn frame(changes: &Changes, change: &Change, has_document: bool) -> Result<String, SocketEnd> {
    Ok(match change {
        Change::Put(document, _) | Change::Delete(document, _) => {
            let text = change_text(changes, document, true, has_document).await;
            text.map_err(SocketEnd::failed)?
        }
        Change::Skipped(since) | Change::Reset(since) => text(&json::Resync::typed("resync", since.seq())),
        _ => return Err(SocketEnd::failed(ApiError::unknown(change))),
    })
}

fn text(shape: &impl Serialize) -> String {
    // Structs of strings and numbers always serialize.
    serde_json::to_string(shape).unwrap_or_default()
}
