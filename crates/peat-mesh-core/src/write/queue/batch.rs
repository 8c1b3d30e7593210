//! The single writes of clients and the changes of peers, which share one commit.

use std::sync::Arc;

use bytes::Bytes;

use super::frames::{self, FramePermit};
use super::slow::SlowCaller;
use super::{QueueRule, StepContext, TurnStep, WriteQueue, essential};
use crate::id::DocId;
use crate::limits::EARLY_BYTES_MAX;
use crate::write::{CommitReport, Source, WriteError, WriteOutcome, WriteRequest};

/// The writes for one commit. Those of clients come first.
#[derive(Debug)]
pub(super) struct WriteBatch<C> {
    pub(super) requests: Vec<WriteRequest>,
    /// The callers that wait, each with the place of its request, in rising order.
    pub(super) callers: Vec<(usize, C)>,
    pub(super) permits: Vec<FramePermit>,
    /// In a second commit, why the first one has failed.
    pub(super) first_error: Option<WriteError>,
}

impl<C> Default for WriteBatch<C> {
    fn default() -> Self {
        Self { requests: Vec::new(), callers: Vec::new(), permits: Vec::new(), first_error: None }
    }
}

impl<C> WriteBatch<C> {
    pub(super) fn push(&mut self, request: WriteRequest, caller: Option<C>) {
        self.callers.extend(caller.map(|caller| (self.requests.len(), caller)));
        self.requests.push(request);
    }

    /// Removes all requests, and returns each with its caller.
    fn drain(&mut self) -> impl Iterator<Item = (WriteRequest, Option<C>)> + use<C> {
        let mut callers = std::mem::take(&mut self.callers).into_iter().peekable();
        let requests = std::mem::take(&mut self.requests).into_iter().enumerate();
        requests.map(move |(place, request)| {
            (request, callers.next_if(|(at, _)| *at == place).map(|(_, caller)| caller))
        })
    }

    /// Removes some requests, with the callers that wait for them.
    pub(super) fn extract(&mut self, is_meant: impl Fn(&WriteRequest) -> bool) -> Self {
        let mut removed = Self::default();
        for (request, caller) in self.drain() {
            if is_meant(&request) { &mut removed } else { &mut *self }.push(request, caller);
        }
        removed
    }
}

impl<C, G> WriteQueue<C, G> {
    /// Commits a batch. Leaves three kinds of writes for later: slow ones, deletes and settings that other writes have kept from a full
    /// disk, and changes of peers for which there is no time.
    pub(super) fn commit_batch(
        &mut self,
        cx: &mut StepContext<'_>,
        mut batch: WriteBatch<C>,
    ) -> Option<CommitReport<C, G>> {
        if batch.requests.is_empty() {
            return None;
        }
        let mut outcomes = self.run_batch(cx, &batch);
        self.frames.put_back(batch.requests.split_off(outcomes.len()));
        let is_repeated =
            self.omitted != Some(QueueRule::SecondCommit) && essential::are_due(&batch.requests, &outcomes);
        let (mut answers, mut repeated, mut permits) = (Vec::new(), WriteBatch::default(), None);
        let mut writes = batch.drain();
        outcomes.retain(|outcome| {
            let Some((request, caller)) = writes.next() else { return true };
            if outcome.is_deferred() {
                let permits = permits.get_or_insert_with(|| Arc::new(std::mem::take(&mut batch.permits)));
                let caller = SlowCaller::One { caller, first_error: batch.first_error.clone() };
                self.slow.push(vec![request], false, caller, Some(Arc::clone(permits)));
                false
            } else if is_repeated && essential::is_due(&request, outcome) {
                repeated.push(request, caller);
                repeated.first_error = outcome.result.clone().err();
                false
            } else {
                let answer = |caller| (caller, essential::answer(outcome, batch.first_error.as_ref()));
                answers.extend(caller.map(answer));
                true
            }
        });
        if is_repeated {
            self.turn.push_front(TurnStep::SecondCommit(repeated));
        }
        Some(CommitReport { answers, ..self.report(cx.store, outcomes) })
    }

    /// Returns the outcomes of the first requests, for which there was time.
    fn run_batch(&mut self, cx: &mut StepContext<'_>, batch: &WriteBatch<C>) -> Vec<WriteOutcome> {
        let has_clients =
            !batch.callers.is_empty() || self.turn.iter().any(|step| matches!(step, TurnStep::Group(_)));
        // While the disk does not work, peers get nothing that clients believe to have failed.
        let sends_early = self.health.takes_writes();
        let host = std::cell::RefCell::new(&mut *cx.host);
        let requests = frames::in_time(
            &batch.requests,
            || host.borrow_mut().tick(),
            || has_clients || host.borrow().is_client_waiting(),
        );
        self.writer.run_with(cx.store, requests, cx.now_ms, |outcomes| {
            let mut host = host.borrow_mut();
            host.committing(&batch.requests[..outcomes.len()], outcomes);
            let changes = if sends_early { early_changes(outcomes) } else { Vec::new() };
            if !changes.is_empty() {
                host.writing(changes);
            }
        })
    }
}

/// Returns the changes that peers can get before their commit, for [`Input::Writing`](crate::sync::io::Input::Writing). A commit
/// with changes of peers, or with many bytes, has none: these changes could build on each other, or take long. Nor has one with a marker,
/// which not all peers may get.
pub(in crate::write) fn early_changes(outcomes: &[WriteOutcome]) -> Vec<(DocId, Bytes)> {
    let written = outcomes.iter().filter_map(|outcome| Some((&outcome.doc, outcome.result.as_ref().ok()?)));
    // A row that expires stays the same for peers.
    let changes = written.filter(|(_, written)| written.seq.is_some() && !written.new.is_empty());
    let bytes: usize = changes.clone().map(|(_, written)| written.new.len()).sum();
    if bytes > EARLY_BYTES_MAX
        || outcomes.iter().any(|outcome| outcome.source != Source::Client)
        || changes.clone().any(|(_, written)| written.purge.is_some())
    {
        return Vec::new();
    }
    changes.map(|(doc, written)| (doc.clone(), written.new.clone())).collect()
}
