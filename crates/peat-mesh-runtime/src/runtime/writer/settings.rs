//! Separates access settings from the other writes of a commit.

use peat_mesh_core::DocId;
use peat_mesh_core::access::{AccessSettings, RULES};
use peat_mesh_core::latest::SETTINGS;
use peat_mesh_core::schema::SCHEMAS;
use peat_mesh_core::write::{Source, WriteError, WriteOutcome, WriteRequest};

use super::WaitingWrites;
use crate::node::dispatcher::CommittedChange;

/// Removes the access settings from a batch; `None` if there are none, or nothing else.
pub(super) fn take(batch: &mut WaitingWrites) -> Option<WaitingWrites> {
    let is_setting = |job: &WriteRequest| AccessSettings::depend_on(job.doc.collection());
    let has_both = batch.jobs.iter().any(is_setting) && !batch.jobs.iter().all(is_setting);
    has_both.then(|| split(batch, is_setting))
}

/// Returns whether settings for access or of collections have changed.
pub(super) fn are_in(changes: &[CommittedChange]) -> bool {
    let mut collections = changes.iter().map(|committed| committed.change.doc.collection());
    collections.any(|name| AccessSettings::depend_on(name) || name == SETTINGS || name == SCHEMAS)
}

/// Returns the access settings that could not be written.
pub(super) fn failed(outcomes: &[WriteOutcome]) -> Vec<DocId> {
    let failed = outcomes.iter().filter(|outcome| outcome.result.is_err());
    failed.map(|outcome| &outcome.doc).filter(|doc| doc.collection() == RULES).cloned().collect()
}

/// Removes the documents of peers whose rule could not be written, and returns their outcomes. The next reconciliation brings
/// them again.
pub(super) fn without_rules(failed: &[DocId], batch: &mut WaitingWrites) -> Vec<WriteOutcome> {
    let is_unruled = |job: &WriteRequest| {
        let is_of_peer = matches!(job.source, Source::Peer { .. });
        is_of_peer && failed.iter().any(|rule| rule.key() == job.doc.collection())
    };
    if failed.is_empty() {
        return Vec::new();
    }
    let outcome = |job: WriteRequest| WriteOutcome {
        result: Err(WriteError::Unruled { doc: job.doc.clone() }),
        doc: job.doc,
        source: job.source,
    };
    split(batch, is_unruled).jobs.into_iter().map(outcome).collect()
}

/// Removes some requests from a batch, with the callers that wait for them.
fn split(batch: &mut WaitingWrites, is_meant: impl Fn(&WriteRequest) -> bool) -> WaitingWrites {
    let mut removed = WaitingWrites::default();
    let (jobs, replies) = (std::mem::take(&mut batch.jobs), std::mem::take(&mut batch.replies));
    let mut replies = replies.into_iter().peekable();
    for (index, job) in jobs.into_iter().enumerate() {
        let part = if is_meant(&job) { &mut removed } else { &mut *batch };
        let reply = replies.next_if(|(at, _)| *at == index);
        part.replies.extend(reply.map(|(_, reply)| (part.jobs.len(), reply)));
        part.jobs.push(job);
    }
    removed
}
