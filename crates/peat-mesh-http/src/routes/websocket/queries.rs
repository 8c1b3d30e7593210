//! Named live queries on one WebSocket.
//!
//! A client opens and closes queries with text messages. Each query has a window: the node stops reading changes for a query
//! while the client has this many changes of it without an acknowledgement, and other queries go on.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use peat_mesh_runtime::{Denial, Node};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;
use tokio_stream::StreamMap;
use utoipa::ToSchema;

use super::FirstMessage;
use super::comparison::WantedParts;
use crate::auth::TOKEN_IGNORED;
use crate::error::ApiError;
use crate::json::LiveChange;
use crate::routes::live::{
    ClientPosition, LiveFeed, LiveStart, SnapshotChoice, WantedWindow, is_change, open,
};
use crate::routes::queries::{filter, filter_beside, with_prefix};

/// Most queries on one connection.
const QUERIES_COUNT_MAX: usize = 1_000;
/// Longest name of a query, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// A message from the client.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "lowercase", deny_unknown_fields)]
#[schema(as = ClientMessage)]
pub(crate) enum Message {
    Subscribe {
        /// A name of your choice, which the node includes in all events of this query.
        query: String,
        collection: String,
        filter: Option<String>,
        /// Include only ids that equal this prefix, or begin with it followed by a colon.
        prefix: Option<String>,
        #[serde(default)]
        #[schema(value_type = Object)]
        args: Map<String, Value>,
        since: Option<String>,
        snapshot: Option<SnapshotChoice>,
        /// Keeps only the first documents in this order, such as `-doc.at`. Events then have their `index`.
        order: Option<String>,
        /// Keeps only this many documents, up to 1,000. With `order`, the default is 100.
        limit: Option<u64>,
        /// The maximum number of changes that the node sends without an acknowledgment. If you set no window,
        /// you do not have to acknowledge changes.
        window: Option<u32>,
        /// Whether to report for each document if it has conflicts.
        #[serde(default)]
        conflicts: bool,
    },
    /// Asks for the versions in some parts of a result. The response is a `Comparison`.
    Compare {
        /// A name of your choice that no open query is using.
        query: String,
        collection: String,
        filter: Option<String>,
        #[serde(default)]
        #[schema(value_type = Object)]
        args: Map<String, Value>,
        /// The parts to compare, each given as the first hex digits of the ids' hashes. An empty string
        /// stands for the whole result.
        parts: Vec<String>,
        /// The initial state of all hashes.
        seed: u32,
        /// Whether a version ends with `!` if its document has conflicts, and with `?` if the history cannot be read.
        #[serde(default)]
        conflicts: bool,
    },
    Unsubscribe {
        query: String,
    },
    Ack {
        query: String,
        /// The number of the last change that the client has processed.
        n: u64,
    },
    /// The node responds with `pong`. This message exists because web pages cannot see the WebSocket
    /// protocol's own pings.
    Ping,
}

/// Traces the error, and returns the message that reports it to the client.
fn reject(node: &Node, query: Option<&str>, error: &ApiError) -> String {
    crate::auth::rejections::trace(Some(node), error);
    serde_json::json!({ "type": "error", "query": query, "error": error.to_string() }).to_string()
}

/// The queries of a connection.
pub(super) struct Queries {
    streams: StreamMap<String, BoxStream<'static, Result<String, ApiError>>>,
    windows: HashMap<String, (Arc<Semaphore>, u64)>,
    /// One comparison runs at a time, which limits their memory.
    comparing: Arc<Semaphore>,
}

impl Default for Queries {
    fn default() -> Self {
        Self { streams: StreamMap::new(), windows: HashMap::new(), comparing: Arc::new(Semaphore::new(1)) }
    }
}

impl Queries {
    /// Waits for the text of the next event of any query.
    pub(super) async fn next(&mut self, node: &Node) -> Result<String, ApiError> {
        match self.streams.next().await {
            // Only this query ends. The client can have others, which need less time.
            Some((query, Err(error @ ApiError::Query(_)))) => {
                self.streams.remove(&query);
                self.windows.remove(&query);
                Ok(reject(node, Some(&query), &error))
            }
            Some((_, event)) => event,
            None => std::future::pending().await,
        }
    }

    /// Carries out a message of the client. Returns an answer to a ping, and if something is wrong.
    pub(super) async fn handle(&mut self, node: &Node, text: &str) -> Option<String> {
        let (query, result) = match serde_json::from_str(text) {
            Ok(Message::Ping) => return Some(r#"{"type":"pong"}"#.to_owned()),
            Ok(message) => self.run(node, message).await,
            Err(_) if node.principal().is_none() && serde_json::from_str::<FirstMessage>(text).is_ok() => {
                (None, Err(ApiError::Malformed(TOKEN_IGNORED.to_owned())))
            }
            Err(error) => {
                let example =
                    r#"{"type":"subscribe","query":"mine","collection":"notes","filter":"doc.open"}"#;
                (None, Err(ApiError::Malformed(format!("{error}; a message is {example}"))))
            }
        };
        Some(reject(node, query.as_deref(), &result.err()?))
    }

    async fn run(&mut self, node: &Node, message: Message) -> (Option<String>, Result<(), ApiError>) {
        match message {
            Message::Subscribe {
                query,
                collection,
                filter: text,
                prefix,
                args,
                since,
                snapshot,
                order,
                limit,
                window,
                conflicts,
            } => {
                let subscribe = async {
                    let since = since.map(|since| ClientPosition::parse("since", &since)).transpose()?;
                    let start = match snapshot {
                        None | Some(SnapshotChoice::Wanted(true)) => LiveStart::Documents,
                        Some(SnapshotChoice::Wanted(false)) => LiveStart::Nothing,
                        Some(SnapshotChoice::Named(name)) => LiveStart::parse(&name)?,
                    };
                    let since = since.map(|since| since.for_filter(text.as_deref(), &args, start));
                    let filter = with_prefix(filter_beside(&[order.as_deref()], text, args)?, prefix)?;
                    let first = WantedWindow::new(
                        order,
                        limit.map(|limit| limit.to_string()).as_deref(),
                        Some(start),
                    )?;
                    match open(node, &collection, filter, start, first, since, conflicts).await {
                        // An app waits until all its queries are live. It keeps its copy, because its lookups get `behind`.
                        Err(ApiError::Denied(Denial::OtherPart { .. })) if start.is_for_copy() => {
                            self.insert_empty(&query, since.is_some())
                        }
                        live => self.insert(&query, live?, window),
                    }
                };
                let result = subscribe.await;
                (Some(query), result)
            }
            Message::Compare { query, collection, filter: text, args, parts, seed, conflicts } => {
                let start = || {
                    self.check_name(&query)?;
                    let (parts, filter) = (WantedParts::parse(&parts, seed, conflicts)?, filter(text, args)?);
                    let (node, name, comparing) = (node.clone(), query.clone(), Arc::clone(&self.comparing));
                    Ok(stream::once(async move {
                        let _turn = comparing.acquire().await;
                        let answer = parts.compare(&node, name.clone(), &collection, filter).await;
                        Ok(answer.unwrap_or_else(|error| reject(&node, Some(&name), &error)))
                    }))
                };
                let result = start().map(|answer| _ = self.streams.insert(query.clone(), answer.boxed()));
                (Some(query), result)
            }
            Message::Ping => (None, Ok(())),
            Message::Unsubscribe { query } => {
                self.streams.remove(&query);
                self.windows.remove(&query);
                (Some(query), Ok(()))
            }
            Message::Ack { query, n } => {
                let Some((window, acked)) = self.windows.get_mut(&query) else {
                    return (Some(query), Err(ApiError::Malformed("this query has no window".to_owned())));
                };
                let more = usize::try_from(n.saturating_sub(*acked)).unwrap_or(usize::MAX);
                // A client cannot open the window beyond what it was sent.
                window.add_permits(more.min(Semaphore::MAX_PERMITS / 2 - window.available_permits()));
                *acked = n.max(*acked);
                (Some(query), Ok(()))
            }
        }
    }

    fn check_name(&self, name: &str) -> Result<(), ApiError> {
        if name.len() > NAME_BYTES_MAX
            || self.streams.len() == QUERIES_COUNT_MAX && !self.streams.contains_key(name)
        {
            let error = format!(
                "a connection can have at most {QUERIES_COUNT_MAX} queries, with names of up to {NAME_BYTES_MAX} bytes"
            );
            return Err(ApiError::Malformed(error));
        }
        Ok(())
    }

    /// Answers a query that can have no result. Its events have no cursor, so the client begins anew under a wider invitation.
    fn insert_empty(&mut self, name: &str, is_resumed: bool) -> Result<(), ApiError> {
        self.check_name(name)?;
        self.windows.remove(name);
        let actions = is_resumed.then_some("reset").into_iter().chain(["live"]);
        let text = |action| Ok(LiveChange::new(action, None).with_query(name, None, None).text(None));
        self.streams.insert(name.to_owned(), stream::iter(Vec::from_iter(actions.map(text))).boxed());
        Ok(())
    }

    fn insert(&mut self, name: &str, live: LiveFeed, window: Option<u32>) -> Result<(), ApiError> {
        self.check_name(name)?;
        let window = window.map(|events| Arc::new(Semaphore::new(events.max(1) as usize)));
        match &window {
            Some(window) => _ = self.windows.insert(name.to_owned(), (Arc::clone(window), 0)),
            None => _ = self.windows.remove(name),
        }
        let state = (live, window, name.to_owned(), 0_u64);
        let events = stream::unfold(state, async |(mut live, window, name, number)| {
            let permit = match &window {
                Some(window) => Some(window.acquire().await.ok()?),
                None => None,
            };
            let event = live.next().await.transpose()?;
            let is_change = event.as_ref().is_ok_and(is_change);
            // Other events need no acknowledgement, so they give the permit back.
            if let Some(permit) = permit.filter(|_| is_change) {
                permit.forget();
            }
            let text = event.map(|event| live.text(&event, Some((&name, number + 1))));
            let number = number + u64::from(is_change);
            Some((text, (live, window, name, number)))
        });
        self.streams.insert(name.to_owned(), events.boxed());
        Ok(())
    }
}
