//! The order of writes that take long. The caller prepares them elsewhere, so that the writer only has to store them.
//!
//! The writes of one document keep their order. Those that wait for the same document are prepared together.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::frames::FramePermit;
use super::groups::WriteGroup;
use super::{StepContext, WriteQueue, essential};
use crate::id::DocId;
use crate::write::{CommitReport, DeferredWrites, PreparedWrites, WriteError, WriteOutcome, WriteRequest};

/// Most requests for one document that are prepared together.
const TOGETHER_COUNT_MAX: usize = 1024;

/// The number of a [`SlowJob`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlowId(u64);

/// Writes to [prepare](DeferredWrites::prepare) beside the writer. Pass the result to [`WriteQueue::push_prepared`].
#[derive(Debug)]
pub struct SlowJob {
    /// Tells the queue which job has ended.
    pub id: SlowId,
    /// The work.
    pub writes: DeferredWrites,
}

/// The caller that waits for a slow write.
#[derive(Debug)]
pub(super) enum SlowCaller<C, G> {
    One {
        /// `None` for the change of a peer.
        caller: Option<C>,
        /// Why an earlier commit of the write has failed.
        first_error: Option<WriteError>,
    },
    Group(WriteGroup<G>),
}

/// Deferred writes that belong together.
#[derive(Debug)]
struct SlowWrite<C, G> {
    requests: Vec<WriteRequest>,
    is_atomic: bool,
    waiter: SlowWaiter<C, G>,
}

/// What is left of a [`SlowWrite`] while it is prepared.
#[derive(Debug)]
struct SlowWaiter<C, G> {
    docs: Vec<DocId>,
    caller: SlowCaller<C, G>,
    _permits: Option<Arc<Vec<FramePermit>>>,
}

#[derive(Debug)]
pub(super) struct SlowWrites<C, G> {
    waiting: VecDeque<SlowWrite<C, G>>,
    running: BTreeMap<SlowId, Vec<SlowWaiter<C, G>>>,
    /// Running jobs that must be prepared once more, because their documents or the indexes have changed meanwhile.
    again: Vec<SlowJob>,
    jobs_count: u64,
    /// Whether all waiting writes wait for running ones. Thousands can wait, so they are not searched after each commit.
    is_blocked: bool,
}

impl<C, G> Default for SlowWrites<C, G> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
            again: Vec::new(),
            jobs_count: 0,
            is_blocked: false,
        }
    }
}

impl<C, G> SlowWrites<C, G> {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    pub(super) fn push(
        &mut self,
        requests: Vec<WriteRequest>,
        is_atomic: bool,
        caller: SlowCaller<C, G>,
        permits: Option<Arc<Vec<FramePermit>>>,
    ) {
        let docs: Vec<DocId> = requests.iter().map(|request| request.doc.clone()).collect();
        self.is_blocked &= self.waiting.back().is_some_and(|last| last.waiter.docs.first() == docs.first());
        self.waiting.push_back(SlowWrite {
            requests,
            is_atomic,
            waiter: SlowWaiter { docs, caller, _permits: permits },
        });
    }

    /// Removes the next write whose documents are free, and the writes after it that change only the same document.
    fn take_next(&mut self) -> Option<Vec<SlowWrite<C, G>>> {
        // Thousands of writes can wait for one document. A tree with few documents is faster than a hash of each name.
        let mut busy = BTreeSet::from_iter(self.running.values().flatten().flat_map(|waiter| &waiter.docs));
        let first = self.waiting.iter().position(|write| {
            let is_free = !write.waiter.docs.iter().any(|doc| busy.contains(doc));
            // Later writes must not overtake this one.
            busy.extend(&write.waiter.docs);
            is_free
        })?;
        let mut writes = Vec::from_iter(self.waiting.remove(first));
        let [SlowWrite { requests, is_atomic: false, .. }] = &writes[..] else { return Some(writes) };
        let [WriteRequest { doc, .. }] = &requests[..] else { return Some(writes) };
        let (doc, mut at) = ([doc.clone()], first);
        while let Some(write) = self.waiting.get(at)
            && writes.len() < TOGETHER_COUNT_MAX
        {
            if !write.is_atomic && write.waiter.docs == doc {
                writes.extend(self.waiting.remove(at));
            } else if write.waiter.docs.contains(&doc[0]) {
                break;
            } else {
                at += 1;
            }
        }
        Some(writes)
    }

    fn end(&mut self, id: SlowId) -> Vec<SlowWaiter<C, G>> {
        self.is_blocked = false;
        self.running.remove(&id).unwrap_or_default()
    }
}

impl<C, G> WriteQueue<C, G> {
    /// Returns the next writes to prepare, unless `running_count_max` jobs are under way.
    pub fn next_slow(&mut self, running_count_max: usize) -> Option<SlowJob> {
        let slow = &mut self.slow;
        if !slow.again.is_empty() || slow.is_blocked || slow.running.len() >= running_count_max {
            return slow.again.pop();
        }
        let next = slow.take_next();
        slow.is_blocked = next.is_none();
        let (mut requests, mut waiters, mut is_atomic) = (Vec::new(), Vec::new(), false);
        for write in next? {
            is_atomic |= write.is_atomic;
            requests.extend(write.requests);
            waiters.push(write.waiter);
        }
        slow.jobs_count += 1;
        let id = SlowId(slow.jobs_count);
        slow.running.insert(id, waiters);
        Some(SlowJob { id, writes: self.writer.begin_deferred(requests, is_atomic) })
    }

    /// Gives up a job whose preparation has panicked. Its callers are dropped, and its documents take writes again.
    pub fn abandon(&mut self, id: SlowId) {
        self.writer.release(self.slow.end(id).iter().flat_map(|waiter| &waiter.docs));
    }

    pub(super) fn commit_prepared(
        &mut self,
        cx: &mut StepContext<'_>,
        id: SlowId,
        writes: PreparedWrites,
    ) -> Option<CommitReport<C, G>> {
        cx.host.tick();
        let committing =
            |requests: &[WriteRequest], outcomes: &[WriteOutcome]| cx.host.committing(requests, outcomes);
        let outcomes = match self.writer.commit_prepared(cx.store, writes, committing) {
            Ok(outcomes) => outcomes,
            Err(writes) => {
                self.slow.again.push(SlowJob { id, writes: *writes });
                return None;
            }
        };
        let (mut answers, mut group_answers, mut rest) = (Vec::new(), Vec::new(), &outcomes[..]);
        for waiter in self.slow.end(id) {
            let own;
            (own, rest) = rest.split_at(waiter.docs.len());
            match waiter.caller {
                SlowCaller::One { caller, first_error } => {
                    let answer = own.first().map(|outcome| essential::answer(outcome, first_error.as_ref()));
                    answers.extend(caller.zip(answer));
                }
                SlowCaller::Group(group) => group_answers.extend(self.end_part(group, own)),
            }
        }
        Some(CommitReport { answers, group_answers, ..self.report(cx.store, outcomes) })
    }
}
