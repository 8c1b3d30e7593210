//! `follow`: sends the changes of a collection to an HTTP server, at least once and in order.
//!
//! In: a live query of the node. Out: one POST at a time (`webhook`), until the server accepts it (`delivery`). The position (`bookmark`)
//! moves only past changes that the server has accepted. A stream that continues at an older position has the newest state of each
//! document, so no document goes back.

mod bookmark;
mod delivery;
mod gap;
mod redirect;
mod signature;
mod webhook;

use std::convert::Infallible;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, value_parser};
use reqwest::StatusCode;
use tokio::time::{Instant, sleep, timeout_at};

use self::bookmark::{Bookmark, Delivered};
use self::delivery::{EncodedChange, ForwardedChange, WebhookDelivery};
use self::webhook::Webhook;
use crate::client::{self, Client, ClientError, NodeOption, ServerEvents, query};
use crate::env::{Strings, follow_authorization, follow_signing_secret};

/// Size above which a batch takes no further change, in bytes. Many servers accept 1 MiB.
const BATCH_BYTES_MAX: usize = 512 * 1024;
/// Longest time for which a batch waits for more changes.
const BATCH_WAIT: Duration = Duration::from_millis(50);
/// Wait before the stream of the node is opened again.
const REOPEN_AFTER: Duration = Duration::from_secs(1);

/// The arguments of `follow`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct FollowArguments {
    /// The collection whose changes to send
    collection: String,
    /// The server that receives each change as a POST request. Set PEAT_FOLLOW_AUTHORIZATION to send an
    /// Authorization header, and PEAT_FOLLOW_SIGNING_SECRET to sign the requests
    #[arg(long, value_name = "URL")]
    to: String,
    /// Send only documents that match this condition. All others count as deleted
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Send JSON arrays of up to this many changes
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    batch: Option<u32>,
    /// Skip all changes to this document, for example because the server rejects it. Can be repeated
    #[arg(long, value_name = "ID")]
    skip: Vec<String>,
    /// File in which the command saves its position, so that the next run can resume [default: a file in
    /// ~/.local/state/peat-mesh-follow]
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Send `reset` even if the node hasn't caught up with its peers. The server then loses the documents
    /// that the node is missing
    #[arg(long)]
    allow_incomplete: bool,
    #[command(flatten)]
    node: NodeOption,
}

/// Runs the command until it fails or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: FollowArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let FollowArguments { collection, to, filter, batch, skip, state, allow_incomplete, node } = arguments;
    let (authorization, secrets) = (follow_authorization(strings), follow_signing_secret(strings));
    let webhook = match Webhook::new(&to, authorization.as_deref(), secrets.as_deref().map(String::as_str)) {
        Ok(webhook) => webhook,
        Err(mistake) => return client::misused(mistake),
    };
    let selection = query([("collection", Some(collection.clone())), ("filter", filter)]);
    let file = state.unwrap_or_else(|| bookmark::default_file(strings, &selection, &to));
    client::run(node, strings, async |client| {
        let bookmark = Bookmark::open(&file, selection)?;
        say!("sending {collection} to {webhook}; the position is in {}", file.display());
        let (batch_count_max, delivery) =
            (batch.unwrap_or(1) as usize, WebhookDelivery::new(webhook, batch.is_some()));
        let mut forwarder = Forwarder {
            collection,
            batch_count_max,
            skip,
            allow_incomplete,
            delivery,
            bookmark,
            failure: None,
            gap: None,
        };
        let ended = tokio::select! {
            Err(error) = forwarder.run(client) => Err(error),
            () = stop => Ok(()),
        };
        ended.and(forwarder.bookmark.save())
    })
    .await
}

/// The changes of the next request.
#[derive(Debug, Default)]
struct UnsentChanges {
    changes: Vec<EncodedChange>,
    bytes: usize,
    /// The position after the changes. Documents of a snapshot have none.
    cursor: Option<String>,
    /// When the request must be sent, even if it is not full.
    due: Option<Instant>,
}

#[derive(Debug)]
struct Forwarder {
    collection: String,
    batch_count_max: usize,
    /// The ids of the documents that are not sent.
    skip: Vec<String>,
    allow_incomplete: bool,
    delivery: WebhookDelivery,
    bookmark: Bookmark,
    /// The last error of the node that was printed; `None` while the node answers.
    failure: Option<String>,
    /// The last cause that was printed for a `reset` that waits.
    gap: Option<String>,
}

impl Forwarder {
    async fn run(&mut self, client: &Client) -> Result<Infallible, ClientError> {
        loop {
            match self.forward_stream(client).await {
                Ok(()) => {}
                Err(error) if !is_temporary(&error) => return Err(error),
                Err(error) => {
                    if self.failure.replace(error.to_string()) != self.failure {
                        say!("{error}; trying again");
                    }
                }
            }
            self.bookmark.save()?;
            sleep(REOPEN_AFTER).await;
        }
    }

    /// Forwards one stream until it ends. The next stream repeats the changes that were not sent.
    async fn forward_stream(&mut self, client: &Client) -> Result<(), ClientError> {
        let mut events = ServerEvents::new(client.get(&self.bookmark.events_path()).await?.good().await?);
        if self.failure.take().is_some() {
            say!("the node is responding again");
        }
        if self.bookmark.needs_reset() && !self.reset(client).await? {
            return Ok(());
        }
        let mut unsent = UnsentChanges::default();
        loop {
            let next = match unsent.due.or(self.bookmark.save_due()) {
                Some(due) => timeout_at(due, events.next()).await,
                None => Ok(events.next().await),
            };
            let Ok(event) = next else {
                self.send(&mut unsent).await?;
                continue;
            };
            let Some(event) = event? else { return self.send(&mut unsent).await };
            match (event.name.as_deref(), event.data) {
                (Some("reset"), _) => {
                    unsent = UnsentChanges::default();
                    if !self.reset(client).await? {
                        return Ok(());
                    }
                }
                (None, Some(data)) => {
                    let change = serde_json::from_str(&data).map_err(|_| events.strange())?;
                    self.add(&mut unsent, change, event.id.clone()).await?;
                }
                _ => {}
            }
            unsent.cursor = event.id.or(unsent.cursor);
            unsent.due.get_or_insert_with(|| Instant::now() + BATCH_WAIT);
            if unsent.changes.len() >= self.batch_count_max {
                self.send(&mut unsent).await?;
            }
        }
    }

    /// Adds an event of the node to the next request. Sends the earlier changes first if it does not fit.
    async fn add(
        &mut self,
        unsent: &mut UnsentChanges,
        event: ForwardedChange,
        cursor: Option<String>,
    ) -> Result<(), ClientError> {
        let action = if event.action == "leave" { "delete" } else { "put" };
        if let Some(id) = event.id.as_ref().filter(|id| self.skip.contains(id)) {
            say!("skipped the {action} of {}/{id}", self.collection);
            return Ok(());
        }
        let change = ForwardedChange { action: action.to_owned(), ..event }.encode(cursor)?;
        if unsent.bytes + change.bytes() > BATCH_BYTES_MAX {
            self.send(unsent).await?;
        }
        unsent.bytes += change.bytes();
        unsent.changes.push(change);
        Ok(())
    }

    /// Makes the server discard its documents. Returns `false`, and keeps the position, while the node cannot replace all of them.
    async fn reset(&mut self, client: &Client) -> Result<bool, ClientError> {
        let gap = if self.allow_incomplete { None } else { gap::find(client, &self.collection).await? };
        let before = std::mem::replace(&mut self.gap, gap);
        if let Some(gap) = &self.gap {
            if self.gap != before {
                say!(
                    "waiting before `reset`, because {gap}. Use another node, or pass --allow-incomplete if \
                     this node has all the data that is left"
                );
            }
            return Ok(false);
        }
        say!("the node cannot continue at the saved position; sending `reset` and all documents");
        // From now on, the old position would skip documents, even at a node that knows it.
        self.bookmark.set(Delivered::Unknown);
        self.bookmark.begin_series()?;
        let (action, collection) = ("reset".to_owned(), self.collection.clone());
        let changes =
            vec![ForwardedChange { action, collection, ..ForwardedChange::default() }.encode(None)?];
        self.send(&mut UnsentChanges { changes, ..UnsentChanges::default() }).await?;
        Ok(true)
    }

    /// Waits until the server has the changes, and moves the position.
    async fn send(&mut self, unsent: &mut UnsentChanges) -> Result<(), ClientError> {
        let UnsentChanges { changes, cursor, .. } = std::mem::take(unsent);
        self.delivery.send(&changes, &mut self.bookmark).await?;
        if let Some(cursor) = cursor {
            self.bookmark.set(Delivered::UpTo(cursor));
        }
        if self.bookmark.save_due().is_some_and(|due| due <= Instant::now()) {
            self.bookmark.save()?;
        }
        Ok(())
    }
}

/// Returns whether the node, or a proxy before it, can recover from an error.
fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Refused { status, .. } => {
            status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
        }
        _ => error.may_pass(),
    }
}
