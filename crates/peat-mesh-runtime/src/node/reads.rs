//! Runs the reads of clients within their time and within the memory that all reads share.
//!
//! A read gets leases from a [budget](super::budget) for what it takes from the [store](super::metered). Small reads need none.
//! The lease for a result goes to the [`AnswerAccount`] of the request, and from there to the text that the client gets.
//!
//! A task takes these in order, so none waits for itself: a lease for a history, one for results, the turn of its client, and the
//! [memory for large work](peat_mesh_core::memory). Writes need only the last one.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use peat_mesh_core::limits::{LARGE_WORK_BYTES_MAX, SMALL_READ_BYTES_MAX};
use peat_mesh_core::memory;
use peat_mesh_core::query::{MayContinue, QueryError};
use peat_mesh_core::store::Store;

use super::Node;
use super::budget::{Lease, ReadBudget, UnsentAnswer};
use super::metered::{MeteredStore, ReadUsage};
use crate::error::ReadError;
use crate::tasks::Erased;

/// Longest time for one query, in milliseconds. Waits for memory do not count.
const QUERY_MS_MAX: u64 = 5_000;
/// Largest read that does not wait behind large ones, in bytes.
const MEDIUM_READ_BYTES_MAX: usize = 1024 * 1024;
/// Memory for all such reads that are not small, in bytes.
const MEDIUM_READS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Memory for all larger reads, in bytes.
const LARGE_READS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A read that was short of memory waits for this many times what it has needed so far, so that it is rarely repeated again.
const REPEAT_FACTOR: usize = 2;
/// Most threads that copy a document or a page from the store at the same time. Only the copy shows its size.
const COPIES_COUNT_MAX: usize = 4;

/// The memory for the reads of a node.
#[derive(Debug)]
pub(crate) struct ReadMemory {
    medium: ReadBudget,
    large: ReadBudget,
    /// The queue before the memory for large work. So readers of histories wait without a thread, and writes pass them.
    pub(super) histories: ReadBudget,
    /// The number of threads that copy, and of those that wait.
    copies: Mutex<(usize, usize)>,
    copy_ended: Condvar,
}

impl Default for ReadMemory {
    fn default() -> Self {
        Self {
            medium: ReadBudget::new(MEDIUM_READS_BYTES_MAX),
            large: ReadBudget::new(LARGE_READS_BYTES_MAX),
            histories: ReadBudget::new(LARGE_WORK_BYTES_MAX as usize),
            copies: Mutex::default(),
            copy_ended: Condvar::new(),
        }
    }
}

impl ReadMemory {
    fn budget(&self, bytes: usize) -> &ReadBudget {
        if bytes <= MEDIUM_READ_BYTES_MAX { &self.medium } else { &self.large }
    }

    /// Makes a lease cover a read of this size, if that needs no wait.
    pub(crate) fn try_cover(&self, lease: &mut Option<Lease>, bytes: usize) -> bool {
        bytes <= SMALL_READ_BYTES_MAX
            || lease.as_ref().is_some_and(|lease| lease.bytes() >= bytes)
            || self.budget(bytes).try_cover(lease, bytes)
    }

    pub(super) fn begin_copy(&self) -> RunningCopy<'_> {
        let mut copies = self.copies.lock().unwrap_or_else(PoisonError::into_inner);
        while copies.0 == COPIES_COUNT_MAX {
            copies.1 += 1;
            copies = self.copy_ended.wait(copies).unwrap_or_else(PoisonError::into_inner);
            copies.1 -= 1;
        }
        copies.0 += 1;
        RunningCopy(self)
    }
}

/// Counts towards [`COPIES_COUNT_MAX`] until it is dropped.
pub(super) struct RunningCopy<'a>(&'a ReadMemory);

impl Drop for RunningCopy<'_> {
    fn drop(&mut self) {
        let mut copies = self.0.copies.lock().unwrap_or_else(PoisonError::into_inner);
        copies.0 -= 1;
        if copies.1 > 0 {
            self.0.copy_ended.notify_one();
        }
    }
}

/// The lease for the last large result of a request or stream.
#[derive(Debug, Default)]
pub(crate) struct AnswerAccount(Mutex<Option<Lease>>);

impl Node {
    /// Returns this node for one request or stream. Its last large result counts until it is [sent](Node::send_answer).
    #[doc(hidden)]
    pub fn with_account(mut self) -> Self {
        self.account = Some(Arc::default());
        self
    }

    /// Puts the lease for a result into the account, and returns the one before. A program has no account, because it can keep
    /// its results for any time.
    fn swap_lease(&self, lease: Option<Lease>) -> Option<Lease> {
        let mut held = self.account.as_ref()?.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut held, lease)
    }

    /// Keeps the lease for a result that the caller gets now.
    pub(crate) fn keep_answer(&self, lease: Option<Lease>) {
        if lease.is_some() {
            self.swap_lease(lease);
        }
    }

    /// Frees the memory of a result that no client gets.
    #[doc(hidden)]
    pub fn drop_answer(&self) {
        self.swap_lease(None);
    }

    /// Begins to send the text for the last result; `None` if it needs no lease.
    #[doc(hidden)]
    pub fn send_answer(&self, text: &Bytes) -> Option<UnsentAnswer> {
        let lease = self.swap_lease(None).filter(|_| text.len() > SMALL_READ_BYTES_MAX)?;
        Some(lease.send(self.client.clone(), text.clone()))
    }

    /// Waits for the memory for a result of this size. Cancel safe.
    pub(crate) async fn lease(&self, bytes: usize) -> Result<Option<Lease>, ReadError> {
        if bytes <= SMALL_READ_BYTES_MAX {
            return Ok(None);
        }
        self.lease_of(self.shared.reads.budget(bytes), bytes).await.map(Some)
    }

    async fn lease_of(&self, budget: &ReadBudget, bytes: usize) -> Result<Lease, ReadError> {
        self.drop_answer();
        // In a box, so that the futures of small reads stay small.
        let lease = Box::pin(self.shared.stopping.run_until_cancelled(budget.lease(&self.client, bytes)));
        lease.await.ok_or(ReadError::Stopped)?.ok_or(ReadError::Busy)
    }
}

/// Runs a query on a thread that may block, and stops it after [`QUERY_MS_MAX`]. Waits for earlier queries of the same client.
///
/// The query must [claim](Store::claim) what it keeps. If other reads have that memory, it runs again after a wait. Cancel safe.
pub(crate) async fn in_time<T: Send + 'static>(
    node: &Node,
    query: impl Fn(&dyn Store, MayContinue<'_>) -> Result<T, QueryError> + Send + 'static,
) -> Result<T, ReadError> {
    let query: ErasedQuery = Box::new(move |store, may_continue| query(store, may_continue).map(Erased::new));
    erased_in_time(node, query).await.map(Erased::restore)
}

type ErasedQuery = Box<dyn Fn(&dyn Store, MayContinue<'_>) -> Result<Erased, QueryError> + Send>;

async fn erased_in_time(node: &Node, mut query: ErasedQuery) -> Result<Erased, ReadError> {
    let (mut usage, caller) = (ReadUsage::default(), Arc::new(()));
    loop {
        let (turn, waiting, memory) =
            (node.turn().await, Arc::downgrade(&caller), Arc::clone(&node.shared.reads));
        let read = move |store: &dyn Store| {
            let store = MeteredStore { store, memory: &memory, usage: Mutex::new(usage) };
            let mut clock = QueryClock::start();
            // Without a caller, the result is of no use.
            let found = query(&store, &mut |_| clock.has_time() && waiting.strong_count() > 0);
            drop(turn);
            let mut usage = store.usage.into_inner().unwrap_or_else(PoisonError::into_inner);
            usage.history_lease = None;
            usage.lease.take_if(|_| usage.is_short || usage.kept <= SMALL_READ_BYTES_MAX);
            Ok(((!usage.is_short).then_some(found), usage, query))
        };
        let (found, used, again) = node.read(read).await?;
        if let Some(found) = found {
            let found = found?;
            node.keep_answer(used.lease);
            return Ok(found);
        }
        (query, usage) = (again, ReadUsage::default());
        if used.history > 0 {
            usage.history_lease = Some(node.lease_of(&node.shared.reads.histories, used.history).await?);
        }
        let bytes = used.kept + used.passing;
        usage.lease =
            node.lease(if bytes > SMALL_READ_BYTES_MAX { bytes * REPEAT_FACTOR } else { 0 }).await?;
    }
}

/// The time limit of a query.
struct QueryClock {
    until: Instant,
    looked_at: Instant,
    waits_count: u64,
}

impl QueryClock {
    fn start() -> Self {
        let now = Instant::now();
        Self {
            until: now + Duration::from_millis(QUERY_MS_MAX),
            looked_at: now,
            waits_count: memory::waits_count(),
        }
    }

    fn has_time(&mut self) -> bool {
        let (now, waits_count) = (Instant::now(), memory::waits_count());
        if waits_count != self.waits_count {
            self.until += now - self.looked_at;
        }
        (self.looked_at, self.waits_count) = (now, waits_count);
        now < self.until
    }
}
