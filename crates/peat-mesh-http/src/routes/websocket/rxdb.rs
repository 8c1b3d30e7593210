//! `GET /api/v1/rxdb`: the protocol of RxDB's plugin `replication-websocket`. [`master`] reads and writes the documents.
//!
//! The change stream has only `RESYNC`, after which the client asks for the changes. So a slow client needs no queue.

mod master;
mod state;

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::response::Response;
use peat_mesh_runtime::{Live, LiveEvent, Node};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::timeout;

use self::master::RxMaster;
use super::incoming::ClientText;
use super::line::{SocketEnd, SocketLine, SocketRequest};
use super::{LOGIN_SECS_MAX, WITHOUT_LOGIN};
use crate::auth;
use crate::clients::bodies::{BUSY, Bodies};
use crate::clients::limiter::Permit;
use crate::error::ApiError;
use crate::request::Params;
use crate::response::annotations::Fails;
use crate::routes::documents::BASED_BODY_BYTES_MAX;
use crate::state::AppState;

/// Most calls before the login. A client that reconnects first sends its waiting pull and push.
const EARLY_CALLS_COUNT_MAX: usize = 8;
/// Longest name of a primary key, in bytes.
const KEY_BYTES_MAX: usize = 256;

#[derive(Deserialize)]
struct RxCall<'a> {
    id: String,
    collection: String,
    method: RxMethod,
    #[serde(borrow)]
    params: &'a RawValue,
}

#[derive(Serialize)]
struct RxAnswer<'a, T> {
    id: &'a str,
    collection: &'a str,
    result: T,
}

#[derive(Deserialize)]
enum RxMethod {
    #[serde(rename = "auth")]
    Auth,
    #[serde(rename = "masterChangeStream$")]
    Stream,
    #[serde(rename = "masterChangesSince")]
    Pull,
    #[serde(rename = "masterWrite")]
    Push,
}

#[derive(Deserialize)]
struct RxHeaders {
    #[serde(alias = "Authorization")]
    authorization: Option<String>,
}

impl<'a> RxCall<'a> {
    fn parse(text: &'a str) -> Result<Self, SocketEnd> {
        serde_json::from_str(text).map_err(|error| SocketEnd::policy(format!("not a call of RxDB: {error}")))
    }

    fn params<T: Deserialize<'a>>(&self) -> Result<T, SocketEnd> {
        serde_json::from_str(self.params.get())
            .map_err(|error| SocketEnd::policy(format!("invalid params: {error}")))
    }
}

/// Opens a WebSocket for RxDB's `replicateWithWebsocketServer`.
#[utoipa::path(
    get, path = "/api/v1/rxdb", tag = "Events", operation_id = "open_rxdb",
    params(("key" = Option<String>, Query, description = "The primary key of the schema, by default `id`")),
    responses((status = 101, description = "The connection is a WebSocket now"), Fails<403, 426>),
)]
pub(crate) async fn upgrade(
    State(app): State<AppState>,
    Extension(auth::Requester { caller, address }): Extension<auth::Requester>,
    params: Params,
    upgrade: Result<SocketRequest, ApiError>,
) -> Result<Response, ApiError> {
    let [key] = params.only(["key"])?;
    if key.as_ref().is_some_and(|key| key.len() > KEY_BYTES_MAX) {
        return Err(ApiError::Malformed(format!("key can have at most {KEY_BYTES_MAX} bytes")));
    }
    let upgrade = upgrade?;
    let waiting = app.rxdb_logins.take(&address).ok_or(WITHOUT_LOGIN)?;
    Ok(SocketLine::accept(upgrade, app.bodies.clone(), BASED_BODY_BYTES_MAX, move |mut line| async move {
        let login = tokio::select! {
            login = timeout(Duration::from_secs(LOGIN_SECS_MAX), log_in(&mut line, &app, caller)) => {
                login.unwrap_or_else(|_| Err(no_login()))
            }
            () = waiting.lost() => Err(SocketEnd::again()),
        };
        let (node, permit, early) = match login {
            Ok(login) => login,
            Err(end) => return line.close(end).await,
        };
        drop(waiting);
        line.count_for(node.client().unwrap_or_default());
        let key = key.unwrap_or_else(|| "id".to_owned());
        let mut client = RxClient {
            line,
            node,
            bodies: app.bodies.clone(),
            key,
            stream: None,
            merged: BTreeSet::new(),
            is_notified: false,
        };
        if let Err(end) = client.talk(&permit, early).await {
            client.line.close(end).await;
        }
    }))
}

fn no_login() -> SocketEnd {
    SocketEnd::policy("this socket needs a token, as in headers: {authorization: 'Bearer …'}")
}

fn ended(error: impl Into<ApiError>) -> SocketEnd {
    match error.into() {
        ApiError::Busy { .. } => SocketEnd::again(),
        error if error.status().is_client_error() => SocketEnd::policy(error.to_string()),
        error => SocketEnd::failed(error),
    }
}

/// Waits for the token, or for the call that RxDB sends after it. Also returns all calls up to there.
async fn log_in(
    line: &mut SocketLine,
    app: &AppState,
    mut caller: Option<Node>,
) -> Result<(Node, Permit, Vec<ClientText>), SocketEnd> {
    let is_open = app.auth.ignores_tokens();
    let (mut early, mut bytes) = (Vec::new(), 0);
    while !is_open && early.len() < EARLY_CALLS_COUNT_MAX && bytes <= BASED_BODY_BYTES_MAX {
        early.push(line.receive_large().await?);
        let Some(ClientText::Whole(text, _)) = early.last() else { continue };
        bytes += text.len();
        let call = RxCall::parse(text)?;
        match call.method {
            RxMethod::Pull | RxMethod::Push => {}
            RxMethod::Stream => break,
            RxMethod::Auth => {
                let (RxHeaders { authorization },) = call.params()?;
                if let Some(header) = authorization {
                    let token = header.rsplit(' ').next().unwrap_or_default();
                    let principal = app.auth.principal(&app.node, token).await;
                    let principal =
                        principal.inspect_err(|error| auth::rejections::trace(None, error)).map_err(ended)?;
                    caller = Some(app.node.on_behalf_of(principal));
                }
                break;
            }
        }
    }
    let node = caller.ok_or_else(no_login)?.with_account();
    node.check_read(None).map_err(ended)?;
    let permit = app.stream(&node).map_err(ended)?;
    Ok((node, permit, early))
}

struct RxClient {
    line: SocketLine,
    node: Node,
    bodies: Bodies,
    /// The field that has the id of a document.
    key: String,
    /// The collection and its changes. RxDB opens a socket for each collection.
    stream: Option<(String, Live)>,
    /// The ids of documents of this collection that differ from what the client has pushed.
    merged: BTreeSet<String>,
    /// Whether the client has got `RESYNC` since its last pull.
    is_notified: bool,
}

impl RxClient {
    async fn talk(&mut self, permit: &Permit, early: Vec<ClientText>) -> Result<(), SocketEnd> {
        for text in early {
            self.call(text).await?;
        }
        let (node, stopping) = (self.node.clone(), self.node.stopping());
        let mut access_ends = pin!(node.until_access_ends());
        loop {
            let stream = &mut self.stream;
            tokio::select! {
                () = stopping.cancelled() => return Err(SocketEnd::stopping()),
                () = permit.lost() => return Err(SocketEnd::again()),
                () = &mut access_ends => return Err(SocketEnd::policy(auth::ACCESS_ENDED)),
                Some(event) = async { Some(stream.as_mut()?.1.next().await) } => match event.map_err(ended)? {
                    None => return Err(SocketEnd::stopping()),
                    Some(LiveEvent::Position(_)) => {}
                    Some(event) => {
                        drop(event);
                        self.node.drop_answer();
                        self.notify().await?;
                    }
                },
                text = self.line.receive_large() => self.call(text?).await?,
            }
        }
    }

    async fn call(&mut self, message: ClientText) -> Result<(), SocketEnd> {
        let (text, memory) = match message {
            ClientText::Whole(text, memory) => (text, memory),
            ClientText::Dropped(start) => return self.refuse(&start).await,
        };
        let call = RxCall::parse(&text)?;
        let collection = self.node.collection(&call.collection).map_err(ended)?;
        let master = RxMaster { node: self.node.clone(), collection, key: self.key.clone() };
        let is_streamed = self.stream.as_ref().is_some_and(|(name, _)| *name == call.collection);
        let merged = is_streamed.then_some(&mut self.merged);
        match call.method {
            RxMethod::Auth => Ok(()),
            RxMethod::Stream => {
                let live = master.collection.watch().without_snapshot().await.map_err(ended)?;
                self.stream = Some((call.collection, live));
                self.merged.clear();
                Ok(())
            }
            RxMethod::Pull => {
                self.is_notified = false;
                let (checkpoint, limit): (Option<_>, _) = call.params()?;
                let page = master.pull(checkpoint.unwrap_or_default(), limit, merged).await;
                let has_more = match page {
                    Ok(page) => {
                        let has_more = page.has_more;
                        self.answer(&call.id, &call.collection, page).await?;
                        has_more
                    }
                    Err(error) => return self.fail_pull(&call, error).await,
                };
                if has_more { self.notify().await } else { Ok(()) }
            }
            RxMethod::Push => {
                let (rows,) = call.params()?;
                let (edits, RxCall { id, collection, .. }) = (master.edits(rows), call);
                // The edits take the place of the text.
                drop(text);
                let client = self.node.client().unwrap_or_default();
                let memory = memory.unwrap_or_else(|| self.bodies.begin(client).finish().1);
                let pushed = async { master.push(edits?, &memory, merged).await }.await;
                match pushed {
                    Ok(conflicts) => self.answer(&id, &collection, conflicts).await?,
                    // If the result is no list, RxDB reports it in `error$`, and sends the rows again later.
                    Err(error) => self.answer(&id, &collection, error.to_string()).await?,
                }
                if self.merged.is_empty() { Ok(()) } else { self.notify().await }
            }
        }
    }

    /// Answers a call for which there was no memory. RxDB sends the params last, so the start has all other members.
    async fn refuse(&mut self, start: &[u8]) -> Result<(), SocketEnd> {
        let start = String::from_utf8_lossy(start);
        let text = format!("{}\"params\":null}}", start.split("\"params\"").next().unwrap_or_default());
        let call = RxCall::parse(&text).map_err(|_| SocketEnd::failed(BUSY))?;
        match call.method {
            RxMethod::Push => self.answer(&call.id, &call.collection, BUSY.to_string()).await,
            _ => self.fail_pull(&call, BUSY).await,
        }
    }

    /// RxDB waits forever for a missing answer. It pulls again when it reconnects.
    async fn fail_pull(&mut self, call: &RxCall<'_>, error: ApiError) -> Result<(), SocketEnd> {
        auth::rejections::trace(Some(&self.node), &error);
        self.answer(&call.id, &call.collection, json!({ "documents": [] })).await?;
        Err(ended(error))
    }

    async fn notify(&mut self) -> Result<(), SocketEnd> {
        let collection = match &self.stream {
            Some((collection, _)) if !self.is_notified => collection.clone(),
            _ => return Ok(()),
        };
        self.is_notified = true;
        self.answer("stream", &collection, "RESYNC").await
    }

    async fn answer(&mut self, id: &str, collection: &str, result: impl Serialize) -> Result<(), SocketEnd> {
        // JSON values and texts always serialize.
        let text = serde_json::to_string(&RxAnswer { id, collection, result: &result }).unwrap_or_default();
        drop(result);
        self.line.send(&self.node, vec![text]).await
    }
}
