//! Sends changes until the server has accepted all of them. Its answers decide when, and how many at once.

use std::time::Duration;

use bytes::Bytes;
use peat_mesh::Cursor;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::bookmark::{Bookmark, Delivered};
use super::webhook::{Webhook, WebhookFailure};
use crate::client::ClientError;

/// Wait after the first failure. Each further one doubles it.
const WAIT_MIN: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The statuses with which servers refuse the content of a request. Firewalls use 403, and an exception in a handler gives 500.
const CONTENT_STATUSES: [u16; 6] = [400, 403, 409, 413, 422, 500];
/// Number of such refusals after which a batch is split to find the document that causes them.
const REFUSALS_COUNT_MAX: u64 = 5;

/// A change as the server gets it. Events of the node have the same members, with other actions.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ForwardedChange {
    pub(super) action: String,
    pub(super) collection: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) expired: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) erased: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) document: Option<Box<RawValue>>,
}

#[derive(Debug)]
pub(super) struct EncodedChange {
    collection: String,
    /// `None` for a reset.
    id: Option<String>,
    json: String,
    /// The position after the change. A reset and the documents of a snapshot have none.
    cursor: Option<String>,
}

impl ForwardedChange {
    pub(super) fn encode(self, cursor: Option<String>) -> Result<EncodedChange, ClientError> {
        let json = serde_json::to_string(&self);
        let json = json.map_err(|error| ClientError::Stopped(format!("cannot encode a change: {error}")))?;
        Ok(EncodedChange { collection: self.collection, id: self.id, json, cursor })
    }
}

impl EncodedChange {
    /// Returns its size in an array, with the comma.
    pub(super) fn bytes(&self) -> usize {
        self.json.len() + 1
    }
}

#[derive(Debug)]
pub(super) struct WebhookDelivery {
    webhook: Webhook,
    /// Whether bodies are arrays. If not, each request has one change.
    has_arrays: bool,
    /// Half the size of the last batch that the server found too large.
    batch_bytes_max: usize,
}

impl WebhookDelivery {
    pub(super) fn new(webhook: Webhook, has_arrays: bool) -> Self {
        Self { webhook, has_arrays, batch_bytes_max: usize::MAX }
    }

    /// Returns when the server has all changes, or fails when it wants no more. Moves the position past each accepted request.
    pub(super) async fn send(
        &mut self,
        mut changes: &[EncodedChange],
        bookmark: &mut Bookmark,
    ) -> Result<(), ClientError> {
        let (mut count_max, mut refusals) = (changes.len(), 0);
        while !changes.is_empty() {
            let (part, rest) = changes.split_at(self.fitting_count(changes).min(count_max));
            if self.deliver(part, &mut refusals, bookmark).await? {
                if let Some(cursor) = part.iter().rev().find_map(|change| change.cursor.clone()) {
                    bookmark.set(Delivered::UpTo(cursor));
                }
                (changes, count_max) = (rest, 2 * part.len());
            } else {
                count_max = part.len().div_ceil(2);
            }
        }
        Ok(())
    }

    /// Returns how many of the changes the next request can have: at least one.
    fn fitting_count(&self, changes: &[EncodedChange]) -> usize {
        let mut bytes = 0;
        let fitting = changes.iter().take_while(|change| {
            bytes += change.bytes();
            bytes <= self.batch_bytes_max
        });
        fitting.count().max(1)
    }

    /// Repeats one request until the server accepts it. Returns `false` if its changes must be sent in smaller requests.
    ///
    /// `refusals` counts for all parts of a batch, so that the search for a refused document tries each part only once.
    async fn deliver(
        &mut self,
        changes: &[EncodedChange],
        refusals: &mut u64,
        bookmark: &mut Bookmark,
    ) -> Result<bool, ClientError> {
        let (id, body, subject) =
            (request_id(bookmark.series(), changes), self.body(changes), subject(changes));
        let mut backoff = WAIT_MIN;
        while let Err(WebhookFailure { status, retry_after, reason }) = self.webhook.post(&id, &body).await {
            let failure = format!("cannot send {subject} to {}: {reason}", self.webhook);
            if status == Some(StatusCode::GONE) {
                let remedy = "the server wants no more changes. If you start the command again, it continues with \
                     this change";
                return Err(ClientError::Stopped(format!("{failure}; {remedy}")));
            }
            // The wait can be long.
            bookmark.save()?;
            let is_too_large = status == Some(StatusCode::PAYLOAD_TOO_LARGE);
            // With `Retry-After`, the server says that the cause will pass.
            let is_refused = retry_after.is_none()
                && status.is_some_and(|status| CONTENT_STATUSES.contains(&status.as_u16()));
            *refusals += u64::from(is_refused);
            let is_always_refused = is_refused && (is_too_large || *refusals >= REFUSALS_COUNT_MAX);
            let wait = retry_after.unwrap_or_default();
            if changes.len() > 1 && (is_too_large || is_always_refused) {
                if is_too_large && is_refused {
                    self.batch_bytes_max = body.len() / 2;
                }
                let wait = wait.max(WAIT_MIN);
                say!("{failure}; trying a smaller batch in {} s", wait.as_secs_f32());
                tokio::time::sleep(wait).await;
                return Ok(false);
            }
            let wait = wait.max(backoff);
            say!("{failure}; trying again in {} s", wait.as_secs_f32());
            if is_always_refused && let [EncodedChange { id: Some(id), .. }] = changes {
                say!(
                    "{subject} blocks all later changes. If the document is the cause, correct it and start again, \
                     or start again with --skip='{}'",
                    id.replace('\'', r"'\''")
                );
            }
            tokio::time::sleep(wait).await;
            backoff = WAIT_MAX.min(2 * backoff);
        }
        if backoff > WAIT_MIN {
            say!("{} has accepted {subject}", self.webhook);
        }
        Ok(true)
    }

    fn body(&self, changes: &[EncodedChange]) -> Bytes {
        let text = changes.iter().map(|change| change.json.as_str()).collect::<Vec<_>>().join(",");
        Bytes::from(if self.has_arrays { format!("[{text}]") } else { text })
    }
}

/// Returns the header `webhook-id`, which is the same whenever these changes are sent again.
fn request_id(series: u64, changes: &[EncodedChange]) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&series.to_be_bytes());
    for change in changes {
        // Two deletes of a document differ only in this number. The rest of a cursor can change with a restart.
        let seq = change.cursor.as_ref().and_then(|cursor| cursor.parse().ok()).map_or(0, Cursor::seq);
        hasher.update(&seq.to_be_bytes()).update(change.json.as_bytes());
    }
    format!("msg_{}", &hasher.finalize().to_hex()[..32])
}

/// Names the changes of a request in messages.
fn subject(changes: &[EncodedChange]) -> String {
    let first = match changes.first() {
        Some(EncodedChange { collection, id: Some(id), .. }) => format!("{collection}/{id}"),
        _ => "the reset".to_owned(),
    };
    match changes.len() {
        1 => first,
        count => format!("the batch of {count} changes that begins with {first}"),
    }
}
