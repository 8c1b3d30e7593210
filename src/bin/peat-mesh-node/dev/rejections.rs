//! Prints one line for each rejected request, with the user and the rule or schema that has rejected it.
//!
//! The HTTP API traces these requests. Its responses don't quote rules, so this module looks them up.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use peat_mesh::{Node, REJECTIONS_TARGET};
use reqwest::StatusCode;
use serde_json::Value;
use tokio::sync::mpsc;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

use super::DevError;

/// Most rejections that wait for the terminal. An app can send 1,000 edits in one request.
const WAITING_COUNT_MAX: usize = 4_096;
/// A tab that cannot connect retries forever, so a request without a valid login is printed only once within this time.
const LOGIN_REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The fields of one traced event.
#[derive(Default)]
struct RejectedRequest {
    principal: Option<String>,
    status: u64,
    /// The origin of a page, or the host name, that the node doesn't serve.
    site: Option<String>,
    /// The document, if a rule can be the cause.
    collection: Option<String>,
    id: String,
    reason: String,
}

impl Visit for RejectedRequest {
    fn record_u64(&mut self, _: &Field, status: u64) {
        self.status = status;
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "principal" => self.principal = Some(value.to_owned()),
            "site" => self.site = Some(value.to_owned()),
            "collection" => self.collection = Some(value.to_owned()),
            "id" => self.id = value.to_owned(),
            _ => {}
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "reason" {
            self.reason = format!("{value:?}");
        }
    }
}

struct RejectionLayer {
    sender: mpsc::Sender<RejectedRequest>,
    dropped_count: Arc<AtomicU64>,
}

impl Layer<Registry> for RejectionLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        let mut request = RejectedRequest::default();
        event.record(&mut request);
        if self.sender.try_send(request).is_err() {
            self.dropped_count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The rejections that have not been printed yet.
pub(super) struct RejectedRequests {
    receiver: mpsc::Receiver<RejectedRequest>,
    dropped_count: Arc<AtomicU64>,
}

/// Returns a layer for the log, and what it collects.
pub(super) fn collect() -> (impl Layer<Registry> + Send + Sync, RejectedRequests) {
    let ((sender, receiver), dropped_count) = (mpsc::channel(WAITING_COUNT_MAX), Arc::default());
    let layer = RejectionLayer { sender, dropped_count: Arc::clone(&dropped_count) };
    let filter = Targets::new().with_target(REJECTIONS_TARGET, Level::TRACE);
    (layer.with_filter(filter), RejectedRequests { receiver, dropped_count })
}

impl RejectedRequests {
    pub(super) async fn print(mut self, node: &Node) -> Infallible {
        let mut failed_logins = HashMap::<String, Instant>::new();
        while let Some(request) = self.receiver.recv().await {
            if let Some(line) = request.line(node).await {
                failed_logins.retain(|_, printed| printed.elapsed() < LOGIN_REPEAT_AFTER);
                if let Entry::Vacant(entry) = failed_logins.entry(line) {
                    note!("{}", entry.key());
                    if request.site.is_some() || request.has_status(StatusCode::UNAUTHORIZED) {
                        entry.insert(Instant::now());
                    }
                }
            }
            if self.receiver.is_empty()
                && let count @ 1.. = self.dropped_count.swap(0, Ordering::Relaxed)
            {
                note!("rejected {count} more requests, which came too quickly to print");
            }
        }
        std::future::pending().await
    }
}

impl RejectedRequest {
    fn has_status(&self, status: StatusCode) -> bool {
        self.status == u64::from(status.as_u16())
    }

    /// Returns `None` if the client has only asked for a document that doesn't exist.
    async fn line(&self, node: &Node) -> Option<String> {
        let cause = match (&self.site, &self.collection) {
            // The response names a variable, which has no effect here.
            (Some(site), _) => format!(
                "the site {site} may not use this node; start it with --link {site}/, or open the app through Vite at \
                 localhost or an IP address"
            ),
            (None, Some(collection)) => {
                self.rule_cause(node, collection).await.unwrap_or_else(|_| Some(self.reason.clone()))?
            }
            (None, None) => self.reason.clone(),
        };
        let user = self.principal.as_deref().unwrap_or("a client");
        let remedy = if self.has_status(StatusCode::UNAUTHORIZED) {
            "; in a browser, open the latest login link"
        } else {
            ""
        };
        // Ids are the users' text, and a rule can span several lines.
        let words = format!("rejected {user}: {cause}{remedy}").replace(char::is_control, " ");
        Some(Vec::from_iter(words.split(' ').filter(|word| !word.is_empty())).join(" "))
    }

    /// Quotes the condition that has rejected the request, if one has.
    async fn rule_cause(&self, node: &Node, collection: &str) -> Result<Option<String>, DevError> {
        let rule = node.collection::<Value>(collection)?.rule()?.unwrap_or_default();
        let doc = format!("{collection}/{}", self.id);
        let is_forbidden = self.has_status(StatusCode::FORBIDDEN);
        let hidden = match rule["read"].as_str() {
            Some(read) if self.is_hidden(node, collection).await? => {
                Some(format!("the read rule hides {doc}: {read}"))
            }
            _ => None,
        };
        Ok(match (hidden, rule["write"].as_str().filter(|_| is_forbidden)) {
            // A write rule can allow a put over a hidden document, so either condition can be the one to change.
            (Some(hidden), Some(write)) => Some(format!("{hidden}; the write rule is: {write}")),
            (None, Some(write)) => Some(format!("the write rule forbids this change of {doc}: {write}")),
            (hidden, None) => hidden.or_else(|| is_forbidden.then(|| self.reason.clone())),
        })
    }

    /// Returns whether the document exists, but not for the user.
    async fn is_hidden(&self, node: &Node, collection: &str) -> Result<bool, DevError> {
        let mut tokens = node.tokens().await?.into_iter().rev().map(|record| record.token);
        let Some(token) = tokens.find(|token| Some(token.name()) == self.principal.as_deref()) else {
            return Ok(false);
        };
        let documents = node.collection::<Value>(collection)?;
        let (read, _) = documents.test_access(&token.principal(), &self.id, None)?;
        Ok(read == peat_mesh::Verdict::Rule(false) && documents.get_json(&self.id).await?.is_some())
    }
}
