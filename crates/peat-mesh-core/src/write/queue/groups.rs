//! Writes of one client that get a commit of their own.

use super::slow::SlowCaller;
use super::{QueueRule, StepContext, WriteQueue};
use crate::write::{CommitReport, WriteOutcome, WriteRequest};

/// The writes of a group that are still to be made, and its caller.
#[derive(Debug)]
pub(super) struct WriteGroup<G> {
    pub(super) requests: Vec<WriteRequest>,
    is_atomic: bool,
    caller: G,
    /// The outcomes of the parts that are committed.
    done: Vec<WriteOutcome>,
}

impl<G> WriteGroup<G> {
    pub(super) fn new(requests: Vec<WriteRequest>, is_atomic: bool, caller: G) -> Self {
        Self { requests, is_atomic, caller, done: Vec::new() }
    }
}

impl<C, G> WriteQueue<C, G> {
    /// Commits a group, or its first part.
    pub(super) fn commit_group(
        &mut self,
        cx: &mut StepContext<'_>,
        mut group: WriteGroup<G>,
    ) -> Option<CommitReport<C, G>> {
        cx.host.tick();
        let mut part = std::mem::take(&mut group.requests);
        // The reserve of a full disk has space only for small commits, and deletes must get through.
        if !group.is_atomic
            && part.iter().all(WriteRequest::is_essential)
            && self.omitted != Some(QueueRule::SmallCommits)
        {
            group.requests = part.split_off(cx.store.commit_count_max().min(part.len()));
        }
        let committing = |outcomes: &[WriteOutcome]| cx.host.committing(&part, outcomes);
        let outcomes = self.writer.run_group(cx.store, &part, cx.now_ms, group.is_atomic, committing);
        if outcomes.iter().any(WriteOutcome::is_deferred) {
            self.slow.push(part, group.is_atomic, SlowCaller::Group(group), None);
            return None;
        }
        let group_answers = self.end_part(group, &outcomes).into_iter().collect();
        Some(CommitReport { group_answers, ..self.report(cx.store, outcomes) })
    }

    /// Records the outcomes of a part. Returns the answer of the group, or leaves its next part to the next turn.
    pub(super) fn end_part(
        &mut self,
        mut group: WriteGroup<G>,
        outcomes: &[WriteOutcome],
    ) -> Option<(G, Vec<WriteOutcome>)> {
        group.done.extend_from_slice(outcomes);
        if group.requests.is_empty() {
            return Some((group.caller, group.done));
        }
        self.groups.push(group);
        None
    }
}
