//! A number of bytes that the reads of all clients share.
//!
//! A read holds a [`Lease`], and waits for one if the budget is used up. Clients take turns. The lease of a response stays with
//! its [`UnsentAnswer`] until the client has read it. While other reads wait, a client that does not read loses the rest.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// Longest wait for a lease, in seconds.
const WAIT_SECS_MAX: u64 = 60;
/// How long an answer can hold up waiting reads, in seconds: since its last piece, or in all if its client has several.
const HOLD_SECS_MAX: u64 = 5;
/// Interval in which a waiting read looks for such answers, in milliseconds.
const LOOK_EVERY_MS: u64 = 500;
/// Size of the pieces of an answer, in bytes.
const PIECE_BYTES_MAX: usize = 32 * 1024;

/// The name of a client; `None` for the program itself.
type Holder = Option<Arc<str>>;
/// The position of a waiting read: its round, and the order of arrival. A client has one read in each round.
type Rank = (u64, u64);

#[derive(Debug, Clone)]
pub(crate) struct ReadBudget(Arc<Mutex<Ledger>>);

#[derive(Debug, Default)]
struct Ledger {
    bytes_max: usize,
    used_bytes: usize,
    /// The round of the last read that has left the queue.
    round: u64,
    last_number: u64,
    waiting: BTreeMap<Rank, WaitingRead>,
    /// The oldest first.
    unsent: Vec<Weak<UnsentRest>>,
}

#[derive(Debug)]
struct WaitingRead {
    client: Holder,
    bytes: usize,
    granted: oneshot::Sender<Lease>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ReadBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Ledger { bytes_max, ..Ledger::default() })))
    }

    /// Makes a lease cover `bytes` of this budget, if that needs no wait. More than the whole budget counts as all of it.
    pub(crate) fn try_cover(&self, lease: &mut Option<Lease>, bytes: usize) -> bool {
        let mut ledger = locked(&self.0);
        let bytes = bytes.min(ledger.bytes_max);
        let own = lease.as_ref().filter(|lease| Arc::ptr_eq(&lease.budget.0, &self.0));
        let held = own.map_or(0, |lease| lease.bytes);
        if held >= bytes {
            return true;
        }
        // A read that has had its turn need not wait for another one.
        if held == 0 && !ledger.waiting.is_empty() || ledger.used_bytes + bytes - held > ledger.bytes_max {
            return false;
        }
        ledger.used_bytes += bytes - held;
        drop(ledger);
        match lease {
            Some(lease) if held > 0 => lease.bytes = bytes,
            _ => *lease = Some(Lease { budget: self.clone(), bytes }),
        }
        true
    }

    /// Waits for a lease; `None` after [`WAIT_SECS_MAX`]. The caller must hold no other lease of this budget. Cancel safe.
    pub(crate) async fn lease(&self, client: &Holder, bytes: usize) -> Option<Lease> {
        let (granted, mut lease) = oneshot::channel();
        let rank = {
            let mut ledger = locked(&self.0);
            let own = ledger.waiting.iter().rfind(|(_, read)| read.client == *client);
            let round = own.map_or(ledger.round, |((round, _), _)| *round) + 1;
            ledger.last_number += 1;
            let (rank, bytes) = ((round, ledger.last_number), bytes.min(ledger.bytes_max));
            ledger.waiting.insert(rank, WaitingRead { client: client.clone(), bytes, granted });
            rank
        };
        let _queued = QueuedRead { budget: self, rank };
        self.update(|_| ());
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(WAIT_SECS_MAX) {
            match timeout(Duration::from_millis(LOOK_EVERY_MS), &mut lease).await {
                Ok(lease) => return lease.ok(),
                Err(_) => self.abort_slow_readers(rank),
            }
        }
        None
    }

    /// Changes the ledger, and gives leases to the reads at the front of the queue that fit.
    fn update(&self, change: impl FnOnce(&mut Ledger)) {
        let mut ledger = locked(&self.0);
        change(&mut ledger);
        let mut served = Vec::new();
        while ledger
            .waiting
            .values()
            .next()
            .is_some_and(|read| ledger.used_bytes + read.bytes <= ledger.bytes_max)
            && let Some(((round, _), read)) = ledger.waiting.pop_first()
        {
            ledger.round = round;
            ledger.used_bytes += read.bytes;
            served.push(read);
        }
        drop(ledger);
        for WaitingRead { bytes, granted, .. } in served {
            // Fails if the read was canceled just now, which drops the lease.
            let _ = granted.send(Lease { budget: self.clone(), bytes });
        }
    }

    /// Ends the answers that their clients do not read. For a read that is next for its client, also ends the newest answer of
    /// another client that has had several for long.
    fn abort_slow_readers(&self, rank: Rank) {
        let (answers, next): (Vec<_>, _) = {
            let ledger = locked(&self.0);
            let next = ledger.waiting.get(&rank).filter(|_| rank.0 <= ledger.round + 1);
            (ledger.unsent.iter().filter_map(Weak::upgrade).collect(), next.map(|read| read.client.clone()))
        };
        let is_long_ago = |time: Instant| time.elapsed() >= Duration::from_secs(HOLD_SECS_MAX);
        let (stalled, read): (Vec<_>, Vec<_>) = answers
            .iter()
            .partition(|answer| locked(&answer.rest).as_ref().is_none_or(|rest| is_long_ago(rest.read_at)));
        let count = |client: &Holder| read.iter().filter(|answer| answer.client == *client).count();
        let greedy = next.filter(|_| stalled.is_empty()).and_then(|client| {
            let own = count(&client);
            read.iter().rfind(|answer| is_long_ago(answer.began) && count(&answer.client) > own + 1).copied()
        });
        for answer in stalled.into_iter().chain(greedy) {
            let rest = locked(&answer.rest).take();
            locked(&self.0).unsent.retain(|other| other.as_ptr() != Arc::as_ptr(answer));
            drop(rest);
        }
    }
}

/// Removes a read from the queue when it ends.
struct QueuedRead<'a> {
    budget: &'a ReadBudget,
    rank: Rank,
}

impl Drop for QueuedRead<'_> {
    fn drop(&mut self) {
        self.budget.update(|ledger| _ = ledger.waiting.remove(&self.rank));
    }
}

/// Bytes of a budget, which are free when this is dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    budget: ReadBudget,
    bytes: usize,
}

impl Lease {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Makes the lease that of an answer.
    pub(crate) fn send(mut self, client: Holder, text: Bytes) -> UnsentAnswer {
        let (budget, now) = (self.budget.clone(), Instant::now());
        let before = std::mem::replace(&mut self.bytes, text.len());
        let after = self.bytes;
        let rest = Mutex::new(Some(UnsentText { text, read_at: now, _lease: self }));
        let shared = Arc::new(UnsentRest { client, began: now, rest });
        budget.update(|ledger| {
            // The text exists, so it counts even if it is larger than the lease.
            ledger.used_bytes = ledger.used_bytes - before + after;
            ledger.unsent.retain(|answer| answer.strong_count() > 0);
            ledger.unsent.push(Arc::downgrade(&shared));
        });
        UnsentAnswer { shared, bytes_left: after }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.budget.update(|ledger| ledger.used_bytes -= self.bytes);
    }
}

/// A large answer on its way to a client.
#[derive(Debug)]
pub struct UnsentAnswer {
    shared: Arc<UnsentRest>,
    bytes_left: usize,
}

#[derive(Debug)]
struct UnsentRest {
    client: Holder,
    began: Instant,
    /// `None` after the last piece, or after other reads have got the memory.
    rest: Mutex<Option<UnsentText>>,
}

#[derive(Debug)]
struct UnsentText {
    text: Bytes,
    read_at: Instant,
    _lease: Lease,
}

impl UnsentAnswer {
    /// Returns how much the client has not read yet.
    pub fn bytes_left(&self) -> usize {
        self.bytes_left
    }

    /// Returns the next piece; `None` if the client has lost the rest.
    pub fn next_piece(&mut self) -> Option<Bytes> {
        let mut rest = locked(&self.shared.rest);
        let UnsentText { text, read_at, .. } = rest.as_mut()?;
        // A copy, so that the buffers of the connection do not keep the whole text alive.
        let piece = Bytes::copy_from_slice(&text.split_to(text.len().min(PIECE_BYTES_MAX)));
        (*read_at, self.bytes_left) = (Instant::now(), text.len());
        let sent = rest.take_if(|rest| rest.text.is_empty());
        drop(rest);
        drop(sent);
        Some(piece)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const BYTES: usize = 100 * PIECE_BYTES_MAX;

    async fn answer(budget: &ReadBudget, client: &str) -> UnsentAnswer {
        let client = Some(client.into());
        budget.lease(&client, BYTES).await.unwrap().send(client, vec![0; BYTES].into())
    }

    #[tokio::test(start_paused = true)]
    async fn clients_take_turns_and_a_canceled_read_holds_up_no_other() {
        let (budget, greedy, other) = (ReadBudget::new(10), Some("greedy".into()), Some("other".into()));
        let all = budget.lease(&None, usize::MAX).await;
        let mut reads = [&greedy, &greedy, &greedy, &other].map(|client| Box::pin(budget.lease(client, 10)));
        assert!(reads.iter_mut().all(|read| read.now_or_never().is_none()));
        let [canceled, mut second, mut third, others] = reads;
        drop((canceled, all));
        assert!((&mut second).now_or_never().is_none());
        assert!(others.await.is_some());
        let _held = second.await.unwrap();
        assert!((&mut third).await.is_none(), "the wait is limited");
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_does_not_read_loses_its_answer_only_if_others_wait() {
        let budget = ReadBudget::new(2 * BYTES);
        let (mut slow, mut silent) = (answer(&budget, "slow").await, answer(&budget, "silent").await);
        tokio::time::advance(Duration::from_secs(20)).await;
        assert!(silent.next_piece().is_some());
        let reading = async {
            let mut every = tokio::time::interval(Duration::from_secs(1));
            while slow.bytes_left() > 0 {
                slow.next_piece().unwrap();
                every.tick().await;
            }
        };
        let started = Instant::now();
        let (waited, ()) = tokio::join!(answer(&budget, "next").map(|_| started.elapsed()), reading);
        assert_eq!((waited.as_secs(), silent.next_piece()), (HOLD_SECS_MAX, None));
        assert_eq!(locked(&budget.0).used_bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_client_with_several_answers_loses_the_newest_to_another_one() {
        let budget = ReadBudget::new(2 * BYTES);
        let (mut first, mut second) = (answer(&budget, "slow").await, answer(&budget, "slow").await);
        let reading = async {
            let mut every = tokio::time::interval(Duration::from_secs(1));
            while second.next_piece().is_some() {
                first.next_piece().unwrap();
                every.tick().await;
            }
        };
        tokio::join!(answer(&budget, "other"), reading);
        assert!(second.bytes_left() > 0 && first.next_piece().is_some());
    }
}
