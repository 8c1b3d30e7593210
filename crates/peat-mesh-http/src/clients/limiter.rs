//! Limits what clients share: connections, event streams, imports, transfers of blobs.
//!
//! Shares count only when all permits are taken. Then a client that holds fewer gets one of the client that holds the most.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a client that can wait lets others finish before it takes one of their permits, in milliseconds.
const FINISH_MS: u64 = 2_000;

/// A limited number of permits of one kind.
#[derive(Debug, Clone)]
pub(crate) struct FairLimiter(Arc<SharedPermits>);

#[derive(Debug)]
struct SharedPermits {
    count_max: usize,
    state: Mutex<PermitTable>,
    /// The number of permits in use, with those that were lost and are not free yet.
    used: watch::Sender<usize>,
    /// Wakes the client that has waited longest.
    freed: Notify,
}

#[derive(Debug, Default)]
struct PermitTable {
    last_number: u64,
    /// The permits by their number, which grows with time.
    held: BTreeMap<u64, HeldPermit>,
}

#[derive(Debug)]
struct HeldPermit {
    client: Arc<str>,
    /// Whether the client does nothing with the permit.
    is_idle: bool,
    lost: CancellationToken,
}

impl PermitTable {
    /// Returns the permit that a client gets if all are taken; `None` if no other client holds enough.
    fn find(&self, client: &str) -> Option<u64> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        self.held.values().for_each(|held| *counts.entry(&*held.client).or_default() += 1);
        let own = counts.get(client).copied().unwrap_or_default();
        // Of clients with the same number, always the same one.
        let (most, count) = counts.iter().max_by_key(|(client, count)| (**count, **client))?;
        let permit = if *count > own + 1 {
            let mut permits = self.held.iter().filter(|(_, held)| *held.client == **most);
            // The newest request has done the least.
            permits.clone().find(|(_, held)| held.is_idle).or_else(|| permits.next_back())
        } else {
            let holds_more = |held: &HeldPermit| *held.client == *client || counts[&*held.client] > own;
            self.held.iter().find(|(_, held)| held.is_idle && holds_more(held))
        };
        permit.map(|(number, _)| *number)
    }
}

impl FairLimiter {
    pub(crate) fn new(count_max: usize) -> Self {
        Self(Arc::new(SharedPermits {
            count_max,
            state: Mutex::default(),
            used: watch::Sender::new(0),
            freed: Notify::new(),
        }))
    }

    /// Takes a permit for a client; `None` if all are taken, and no client holds more than this one would.
    pub(crate) fn take(&self, client: &str) -> Option<Permit> {
        self.take_free_or_shared(client, true)
    }

    /// Waits for a free permit, or for one of a client that holds more; `None` after about `limit`.
    pub(crate) async fn take_within(&self, client: &str, limit: Duration) -> Option<Permit> {
        let (started, finish) = (Instant::now(), Duration::from_millis(FINISH_MS));
        let mut freed = pin!(self.0.freed.notified());
        loop {
            freed.as_mut().enable();
            let permit = self.take_free_or_shared(client, started.elapsed() >= finish);
            if permit.is_some() || started.elapsed() >= limit {
                return permit;
            }
            if timeout(finish, freed.as_mut()).await.is_ok() {
                freed.set(self.0.freed.notified());
            }
        }
    }

    fn take_free_or_shared(&self, client: &str, may_displace: bool) -> Option<Permit> {
        let mut state = self.0.state();
        if state.held.len() >= self.0.count_max {
            if !may_displace {
                return None;
            }
            let loser = state.find(client).and_then(|number| state.held.remove(&number))?;
            loser.lost.cancel();
        }
        state.last_number += 1;
        let (number, lost) = (state.last_number, CancellationToken::new());
        state.held.insert(number, HeldPermit { client: client.into(), is_idle: false, lost: lost.clone() });
        self.0.used.send_modify(|used| *used += 1);
        Some(Permit { permits: Arc::clone(&self.0), number, lost })
    }

    /// Ends idle permits, the oldest first, because the system has no more room for them. Returns whether there were any.
    pub(crate) fn lose_idle(&self, count_max: usize) -> bool {
        let mut state = self.0.state();
        let idle = state.held.iter().filter(|(_, held)| held.is_idle).map(|(number, _)| *number);
        let idle: Vec<u64> = idle.take(count_max).collect();
        let lost = idle.iter().filter_map(|number| state.held.remove(number));
        lost.for_each(|held| held.lost.cancel());
        !idle.is_empty()
    }

    /// Takes all permits that are left.
    #[cfg(test)]
    pub(crate) fn fill(&self, client: &str) -> Vec<Permit> {
        let left = self.0.count_max - self.0.state().held.len();
        (0..left).filter_map(|_| self.take(client)).collect()
    }

    /// Returns the number of permits in use.
    #[cfg(test)]
    pub(crate) fn used(&self) -> usize {
        *self.0.used.borrow()
    }

    /// Waits until no permit is in use.
    pub(crate) async fn all_free(&self) {
        // Fails only without a sender, which this has.
        let _ = self.0.used.subscribe().wait_for(|used| *used == 0).await;
    }
}

impl SharedPermits {
    fn state(&self) -> MutexGuard<'_, PermitTable> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A permit of a client, which is free when this is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    permits: Arc<SharedPermits>,
    number: u64,
    lost: CancellationToken,
}

impl Permit {
    /// Waits until another client gets this permit. Then its holder must stop.
    pub(crate) async fn lost(&self) {
        self.lost.cancelled().await;
    }

    /// Sets whether the client does nothing with this permit. Idle permits are lost first.
    pub(crate) fn set_idle(&self, is_idle: bool) {
        if let Some(held) = self.permits.state().held.get_mut(&self.number) {
            held.is_idle = is_idle;
        }
    }

    /// Counts this permit for another client, for example because the client has sent its token.
    pub(crate) fn count_for(&self, client: &str) {
        if let Some(held) = self.permits.state().held.get_mut(&self.number)
            && *held.client != *client
        {
            held.client = client.into();
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.permits.state().held.remove(&self.number);
        self.permits.used.send_modify(|used| *used -= 1);
        self.permits.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn is_lost(permit: &Permit) -> bool {
        permit.lost().now_or_never().is_some()
    }

    #[test]
    fn client_with_most_permits_loses_first() {
        let permits = FairLimiter::new(4);
        let take = |name| permits.take(name);
        let greedy: Vec<Permit> = (0..4).map(|_| take("greedy").unwrap()).collect();
        assert!(take("greedy").is_none());
        let one = take("one").unwrap();
        assert_eq!(greedy.iter().map(is_lost).collect::<Vec<_>>(), [false, false, false, true]);
        let two = take("two").unwrap();
        assert_eq!(greedy.iter().map(is_lost).collect::<Vec<_>>(), [false, false, true, true]);
        // With one more, this client would hold as many as the greedy one has now.
        assert!(take("one").is_none());
        let three = take("three").unwrap();
        assert!(take("four").is_none(), "each client has one permit");
        assert!(![&one, &two, &three, &greedy[0]].into_iter().any(is_lost));
        drop(two);
        assert!(take("four").is_some());
    }

    #[test]
    fn idle_permits_are_lost_first_also_to_their_own_client() {
        let permits = FairLimiter::new(3);
        let take = |name| permits.take(name);
        let all: Vec<Permit> = (0..3).map(|_| take("a").unwrap()).collect();
        all[1].set_idle(true);
        let fourth = take("a").unwrap();
        assert!(is_lost(&all[1]) && !is_lost(&all[0]) && !is_lost(&all[2]));
        assert!(take("a").is_none());
        // The same permits, but now of different clients.
        all[0].count_for("b");
        fourth.count_for("c");
        assert!(take("d").is_none());
        all[2].set_idle(true);
        assert!(take("d").is_some() && is_lost(&all[2]));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_client_prefers_a_permit_that_becomes_free() {
        let (permits, limit) = (FairLimiter::new(3), Duration::from_secs(30));
        let mut greedy = permits.fill("greedy");
        assert!(permits.take_within("greedy", limit).await.is_none());
        let (one, ()) = tokio::join!(permits.take_within("one", limit), async { drop(greedy.remove(0)) });
        assert!(one.is_some() && !greedy.iter().any(is_lost));
        assert!(permits.take_within("two", limit).await.is_some() && is_lost(&greedy[1]));
    }

    #[tokio::test]
    async fn lost_permits_are_in_use_until_they_are_dropped() {
        let permits = FairLimiter::new(1);
        let first = permits.take("a").unwrap();
        first.set_idle(true);
        drop(permits.take("a").unwrap());
        assert!(!permits.lose_idle(1));
        assert!(permits.all_free().now_or_never().is_none());
        drop(first);
        permits.all_free().await;
    }
}
