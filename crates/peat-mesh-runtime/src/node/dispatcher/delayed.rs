//! The live queries of clients that need much time. They share one thread, in turns.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::checker::CheckedChange;
use super::{LiveClient, RegisteredQuery};

/// Time that a client can use before it is the turn of the next one, in milliseconds.
const TURN_MS: u64 = 100;
/// Longest time for one query and one change, in milliseconds. Then the stream reads the change index, where the time limit of
/// queries applies.
const CHECK_MS_MAX: u64 = 1_000;
/// Most memory for changes that wait, in bytes. Then the client with the most of them begins again.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory that a waiting change needs apart from its content, in bytes (approximate).
const JOB_BYTES: usize = 512;

/// Time that a client has used, in microseconds.
#[derive(Debug, Default)]
pub(super) struct Spent(AtomicU64);

impl Spent {
    pub(super) fn add(&self, time: Duration) {
        self.0.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }

    pub(super) fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// A change, and the streams of one client that it can concern.
#[derive(Debug)]
pub(super) struct DelayedCheck {
    checked: Arc<CheckedChange>,
    streams: VecDeque<Arc<RegisteredQuery>>,
    bytes: usize,
}

impl DelayedCheck {
    pub(super) fn new(checked: &Arc<CheckedChange>, streams: Vec<Arc<RegisteredQuery>>) -> Self {
        let bytes = JOB_BYTES + checked.weight_bytes() + streams.len() * size_of::<Arc<RegisteredQuery>>();
        Self { checked: Arc::clone(checked), streams: streams.into(), bytes }
    }

    /// Checks some queries. Returns whether all are checked.
    fn run(&mut self, stopping: &CancellationToken) -> bool {
        let passed_count = self.checked.with_content(self.streams.iter(), |parsed| {
            let started = Instant::now();
            let mut count = 0;
            for stream in &self.streams {
                if !stream.has_ended() {
                    let until = Instant::now() + Duration::from_millis(CHECK_MS_MAX);
                    let may_continue = || Instant::now() < until && !stopping.is_cancelled();
                    self.checked.pass(stream, parsed, &may_continue);
                }
                count += 1;
                if started.elapsed() >= Duration::from_millis(TURN_MS) {
                    break;
                }
            }
            count
        });
        self.streams.drain(..passed_count);
        self.streams.is_empty()
    }
}

/// The changes that wait for one client, in their order.
#[derive(Debug)]
struct DelayedQueue {
    client: Arc<LiveClient>,
    /// Has no job while the only one is running.
    jobs: VecDeque<DelayedCheck>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct DelayedState {
    /// The client whose turn is next comes first.
    queues: VecDeque<DelayedQueue>,
    has_ended: bool,
}

/// The queries of all delayed clients.
#[derive(Debug, Default)]
pub(super) struct Delayed {
    state: Mutex<DelayedState>,
    has_changed: Condvar,
    /// Replaces [`WAITING_BYTES_MAX`].
    bytes_max: Option<usize>,
}

impl Delayed {
    pub(super) fn new(bytes_max: Option<usize>) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    fn state(&self) -> MutexGuard<'_, DelayedState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether changes wait for a client.
    pub(super) fn has(&self, client: &Arc<LiveClient>) -> bool {
        self.state().queues.iter().any(|queue| Arc::ptr_eq(&queue.client, client))
    }

    /// Adds a change for a client.
    pub(super) fn add(&self, job: DelayedCheck) {
        let Some(client) = job.streams.front().map(|stream| Arc::clone(&stream.client)) else { return };
        let mut state = self.state();
        let index = state.queues.iter().position(|queue| Arc::ptr_eq(&queue.client, &client));
        let index = index.unwrap_or_else(|| {
            state.queues.push_back(DelayedQueue { client, jobs: VecDeque::new(), bytes: 0 });
            state.queues.len() - 1
        });
        let queue = &mut state.queues[index];
        queue.bytes += job.bytes;
        queue.jobs.push_back(job);
        if state.queues.iter().map(|queue| queue.bytes).sum::<usize>()
            > self.bytes_max.unwrap_or(WAITING_BYTES_MAX)
            && let Some(most) = state.queues.iter_mut().max_by_key(|queue| queue.bytes)
        {
            let missed = most.jobs.drain(..).inspect(|job| most.bytes -= job.bytes);
            missed.flat_map(|job| job.streams).for_each(|stream| stream.end());
        }
        drop(state);
        self.has_changed.notify_one();
    }

    /// Makes [`Delayed::run`] return.
    pub(super) fn end(&self) {
        self.state().has_ended = true;
        self.has_changed.notify_one();
    }

    /// Checks the waiting changes, until [`Delayed::end`].
    pub(super) fn run(&self, stopping: &CancellationToken) {
        let mut state = self.state();
        while !state.has_ended {
            let Some(queue) = state.queues.front_mut() else {
                state = self.has_changed.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let Some(mut job) = queue.jobs.pop_front() else {
                // There were too many changes for this client.
                state.queues.pop_front();
                continue;
            };
            drop(state);
            let started = Instant::now();
            let client = job.streams.front().map(|stream| Arc::clone(&stream.client));
            let is_done = job.run(stopping);
            client.into_iter().for_each(|client| client.spent.add(started.elapsed()));
            state = self.state();
            // Only this thread moves the first queue.
            let Some(mut queue) = state.queues.pop_front() else { continue };
            if is_done {
                queue.bytes -= job.bytes;
            } else {
                queue.jobs.push_front(job);
            }
            if !queue.jobs.is_empty() {
                state.queues.push_back(queue);
            }
        }
    }
}
