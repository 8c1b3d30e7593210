//! Writes that take long: other threads prepare them, so that the writer only has to store them.
//!
//! The writes of one document keep their order. Those that wait for the same document are prepared together.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::thread;

use peat_mesh_core::DocId;
use peat_mesh_core::store::Store;
use peat_mesh_core::write::{
    DeferredWrites, DocumentWriter, PreparedWrites, WriteError, WriteOutcome, WriteRequest,
};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::{Id, JoinSet};

use crate::node::NodeClock;

/// Most writes that are prepared at the same time. A machine with fewer cores prepares fewer.
const AT_ONCE_MAX: usize = 8;
/// Most requests for one document that are prepared together.
const TOGETHER_COUNT_MAX: usize = 1024;

/// The caller that waits for a write.
#[derive(Debug)]
pub(super) enum WaitingCaller {
    /// A peer sent the change, so no caller waits.
    None,
    One(oneshot::Sender<WriteOutcome>),
    Group(oneshot::Sender<Vec<WriteOutcome>>),
}

/// Deferred writes that belong together.
#[derive(Debug)]
pub(super) struct SlowWrite {
    pub(super) requests: Vec<WriteRequest>,
    pub(super) is_atomic: bool,
    pub(super) reply: WaitingCaller,
    /// Permits for the memory of the peers' frames.
    pub(super) permits: Arc<Vec<OwnedSemaphorePermit>>,
}

impl SlowWrite {
    fn docs(&self) -> impl Iterator<Item = &DocId> {
        self.requests.iter().map(|request| &request.doc)
    }
}

/// What is left of jobs while they are prepared.
#[derive(Debug)]
struct RunningJobs {
    docs: Vec<DocId>,
    /// The number of requests of each job, and the caller that waits for it.
    replies: Vec<(usize, WaitingCaller)>,
    _permits: Vec<Arc<Vec<OwnedSemaphorePermit>>>,
}

#[derive(Debug)]
pub(super) struct SlowWrites {
    store: Arc<dyn Store>,
    clock: Arc<NodeClock>,
    runtime: Handle,
    waiting: VecDeque<SlowWrite>,
    tasks: JoinSet<PreparedWrites>,
    running: HashMap<Id, RunningJobs>,
    at_once_max: usize,
    /// Whether all waiting jobs wait for running ones. Thousands can wait, so they are not searched after each commit.
    is_blocked: bool,
}

impl SlowWrites {
    pub(super) fn new(store: Arc<dyn Store>, clock: Arc<NodeClock>, runtime: Handle) -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Self {
            clock,
            store,
            runtime,
            waiting: VecDeque::new(),
            tasks: JoinSet::new(),
            running: HashMap::new(),
            at_once_max: cores.min(AT_ONCE_MAX),
            is_blocked: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn push(&mut self, job: SlowWrite) {
        let last = self.waiting.back().and_then(|last| last.docs().next());
        self.is_blocked &= last.is_some() && last == job.docs().next();
        self.waiting.push_back(job);
    }

    /// Starts to prepare jobs whose documents are free.
    pub(super) fn start(&mut self, writer: &mut DocumentWriter) {
        if std::mem::replace(&mut self.is_blocked, true) {
            return;
        }
        while self.running.len() < self.at_once_max
            && let Some(jobs) = self.take_next()
        {
            let is_atomic = jobs.iter().any(|job| job.is_atomic);
            let mut running = RunningJobs { docs: Vec::new(), replies: Vec::new(), _permits: Vec::new() };
            let mut requests = Vec::new();
            for job in jobs {
                running.docs.extend(job.docs().cloned());
                running.replies.push((job.requests.len(), job.reply));
                running._permits.push(job.permits);
                requests.extend(job.requests);
            }
            self.prepare(writer.begin_deferred(requests, is_atomic), running);
        }
    }

    fn prepare(&mut self, writes: DeferredWrites, running: RunningJobs) {
        let (store, now_ms) = (Arc::clone(&self.store), self.clock.now_ms().unsigned_abs());
        let work = move || writes.prepare(&*store, now_ms);
        let task = self.tasks.spawn_blocking_on(work, &self.runtime);
        self.running.insert(task.id(), running);
    }

    /// Removes the next job whose documents are free, and the jobs after it that change only the same document.
    fn take_next(&mut self) -> Option<Vec<SlowWrite>> {
        // Thousands of jobs can wait for one document. A tree with few documents is faster than a hash of each name.
        let mut busy = BTreeSet::new();
        busy.extend(self.running.values().flat_map(|running| &running.docs));
        let first = self.waiting.iter().position(|job| {
            let is_free = !job.docs().any(|doc| busy.contains(doc));
            // Later jobs must not overtake this one.
            busy.extend(job.docs());
            is_free
        })?;
        let mut jobs: Vec<SlowWrite> = self.waiting.remove(first).into_iter().collect();
        let [SlowWrite { requests, is_atomic: false, .. }] = &jobs[..] else { return Some(jobs) };
        let [WriteRequest { doc, .. }] = &requests[..] else { return Some(jobs) };
        let doc = doc.clone();
        let mut at = first;
        while let Some(job) = self.waiting.get(at)
            && jobs.len() < TOGETHER_COUNT_MAX
        {
            let is_same = !job.is_atomic && job.requests.len() == 1 && job.requests[0].doc == doc;
            if is_same {
                jobs.extend(self.waiting.remove(at));
            } else if job.docs().any(|other| *other == doc) {
                break;
            } else {
                at += 1;
            }
        }
        Some(jobs)
    }

    /// Waits for the next prepared writes. Waits forever if none are being prepared.
    pub(super) async fn next(&mut self) -> Prepared {
        match self.tasks.join_next_with_id().await {
            Some(Ok((id, writes))) => Prepared { id, writes: Ok(writes) },
            Some(Err(error)) => Prepared { id: error.id(), writes: Err(error.to_string()) },
            None => std::future::pending().await,
        }
    }

    /// Stores prepared writes. Returns their outcomes, and the callers that wait for them.
    pub(super) fn commit(
        &mut self,
        writer: &mut DocumentWriter,
        prepared: Prepared,
    ) -> Option<FinishedWrites> {
        let running = self.running.remove(&prepared.id)?;
        self.is_blocked = false;
        let outcomes = match prepared.writes {
            Ok(writes) => match writer.commit_prepared(&*self.store, writes) {
                Ok(outcomes) => outcomes,
                Err(again) => {
                    self.prepare(*again, running);
                    return None;
                }
            },
            Err(reason) => {
                tracing::error!("Preparing a write failed; this is a bug: {reason}");
                writer.release(&running.docs);
                return None;
            }
        };
        Some(FinishedWrites { outcomes, replies: running.replies })
    }
}

/// Writes that a thread has prepared.
#[derive(Debug)]
pub(super) struct Prepared {
    id: Id,
    writes: Result<PreparedWrites, String>,
}

/// Writes that are on disk, or have failed.
#[derive(Debug)]
pub(super) struct FinishedWrites {
    pub(super) outcomes: Vec<WriteOutcome>,
    replies: Vec<(usize, WaitingCaller)>,
}

impl FinishedWrites {
    /// Returns a function that answers the callers.
    pub(super) fn answers(&mut self) -> impl FnOnce() + use<> {
        let mut outcomes = self.outcomes.clone().into_iter();
        let replies = std::mem::take(&mut self.replies);
        move || {
            for (count, reply) in replies {
                let mut own: Vec<_> = outcomes.by_ref().take(count).collect();
                match (reply, own.pop()) {
                    // The client may have disconnected.
                    (WaitingCaller::One(reply), Some(outcome)) => _ = reply.send(outcome),
                    (WaitingCaller::Group(reply), last) => {
                        own.extend(last);
                        let _ = reply.send(own);
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Returns whether a write waits for its preparation.
pub(super) fn is_deferred(outcome: &WriteOutcome) -> bool {
    matches!(outcome.result, Err(WriteError::Deferred { .. }))
}
