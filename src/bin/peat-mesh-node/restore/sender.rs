//! Sends the documents of a backup to a node, as histories or as new edits, and counts the results.

use std::collections::BTreeSet;

use peat_mesh::checks::SettingKind;
use peat_mesh::{History, print_moment};
use reqwest::Method;
use serde_json::json;

use super::STORING_SECS_MAX;
use super::archive::BackupLine;
use super::markers::MarkerTrust;
use crate::client::{Client, ClientError, ProgressLine};
use crate::import::{ImportReport, LineError};

/// Largest request with histories, in bytes. The node accepts no more at once.
const MERGE_BYTES_MAX: usize = 48 * 1024 * 1024;
/// A request with histories ends before it has more than this many bytes, unless it has only one.
const MERGE_BYTES_TARGET: usize = 8 * 1024 * 1024;

pub(super) struct DocumentSender<'a> {
    pub(super) client: &'a Client,
    pub(super) progress: ProgressLine,
    pub(super) done: ImportReport,
    pub(super) trust: MarkerTrust,
}

/// What decides how documents become new edits.
pub(super) struct EditPlan {
    /// The collections that had no history when the backup was made.
    latest: BTreeSet<String>,
}

impl EditPlan {
    pub(super) fn new(settings: &[BackupLine]) -> Self {
        let latest = settings
            .iter()
            .filter(|line| line.kind() == Some(SettingKind::Latest) && line.document.is_some());
        Self { latest: latest.map(|line| line.id.clone()).collect() }
    }
}

/// Lines for one request.
#[derive(Default)]
struct RequestLines {
    text: String,
    /// The document of each line.
    addresses: Vec<String>,
}

impl RequestLines {
    fn push(&mut self, line: &BackupLine, text: &str) {
        self.text.extend([text, "\n"]);
        self.addresses.push(line.address());
    }
}

impl<'a> DocumentSender<'a> {
    pub(super) fn new(client: &'a Client, progress: ProgressLine) -> Self {
        Self { client, progress, done: ImportReport::default(), trust: MarkerTrust::Checked }
    }

    pub(super) fn fail(&mut self, line: &BackupLine, cause: &str) {
        self.progress.tell(&format!("{}: {cause}", line.address()));
        self.done.failed += 1;
    }

    /// Merges documents with their history.
    pub(super) async fn merge(&mut self, lines: &[&BackupLine]) -> Result<(), ClientError> {
        let route = if self.trust == MarkerTrust::Trusted { "/backup?trust_markers=true" } else { "/backup" };
        let mut request = RequestLines::default();
        for line in lines {
            let text = line.for_merge(self.trust != MarkerTrust::Checked);
            if text.len() >= MERGE_BYTES_MAX {
                let remedy = "restore its collection with --overwrite";
                self.fail(line, &format!("its history has more than {MERGE_BYTES_MAX} bytes; {remedy}"));
                continue;
            }
            if request.text.len() + text.len() > MERGE_BYTES_TARGET {
                self.send(route, std::mem::take(&mut request)).await?;
            }
            request.push(line, &text);
        }
        self.send(route, request).await
    }

    /// Writes the documents that clients could see, with their deadlines.
    pub(super) async fn edit(&mut self, lines: &[&BackupLine], plan: &EditPlan) -> Result<(), ClientError> {
        let mut request = RequestLines::default();
        for line in lines {
            let Some(document) = &line.document else { continue };
            let Some(saved) = line.decode() else {
                self.fail(line, "its line in the backup is damaged");
                continue;
            };
            // Backups of version 0.2 have the content of some hidden documents.
            if (saved.history() == History::Latest) != plan.latest.contains(&line.collection) {
                continue;
            }
            let deadline = saved.deadline_ms().map(|ms| print_moment(ms as i64));
            let (collection, id, deadline) = (json!(line.collection), json!(line.id), json!(deadline));
            let text = format!(
                r#"{{"collection":{collection},"id":{id},"document":{document},"expires_at":{deadline}}}"#
            );
            request.push(line, &text);
        }
        // Documents that do not match their schema must come back, too.
        self.send("/import?ignore_schema=true", request).await
    }

    async fn send(&mut self, route: &str, request: RequestLines) -> Result<(), ClientError> {
        let RequestLines { text, addresses } = request;
        if text.is_empty() {
            return Ok(());
        }
        self.progress.add(text.len());
        let sent = self.client.send(Method::POST, route, &[], text.into());
        let sent = self.client.within(STORING_SECS_MAX, std::future::ready(()), sent);
        let report: ImportReport = sent.await?.good().await?.json().await?;
        for LineError { line, error } in &report.errors {
            let address = (*line as usize).checked_sub(1).and_then(|index| addresses.get(index));
            self.progress.tell(&format!("{}: {error}", address.map_or("a document", String::as_str)));
        }
        if route.starts_with("/backup") {
            report.notes.iter().for_each(|note| self.progress.tell(note));
        }
        self.done.imported += report.imported;
        self.done.failed += report.failed;
        self.done.expired += report.expired;
        self.done.erased += report.erased;
        self.done.unverified += report.unverified;
        Ok(())
    }
}
