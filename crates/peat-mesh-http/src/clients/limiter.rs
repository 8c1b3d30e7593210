//! Places that clients share: connections, event streams, imports, transfers of blobs.
//!
//! Shares count only when all places are taken. Then a client that holds fewer gets one of the client that holds the most.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a client that can wait lets others finish before it takes one of their places, in milliseconds.
const FINISH_MS: u64 = 2_000;

/// A limited number of places of one kind.
#[derive(Debug, Clone)]
pub(super) struct Places(Arc<SharedPlaces>);

#[derive(Debug)]
struct SharedPlaces {
    count_max: usize,
    state: Mutex<PlaceTable>,
    /// The number of places in use, with those that were lost and are not free yet.
    used: watch::Sender<usize>,
    /// Wakes the client that has waited longest.
    freed: Notify,
}

#[derive(Debug, Default)]
struct PlaceTable {
    last_number: u64,
    /// The places by their number, which grows with time.
    held: BTreeMap<u64, HeldPlace>,
}

#[derive(Debug)]
struct HeldPlace {
    client: Arc<str>,
    /// Whether the client does nothing with the place.
    is_idle: bool,
    lost: CancellationToken,
}

impl PlaceTable {
    /// Returns the place that a client gets if all are taken; `None` if no other client holds enough.
    fn find(&self, client: &str) -> Option<u64> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        self.held.values().for_each(|held| *counts.entry(&*held.client).or_default() += 1);
        let own = counts.get(client).copied().unwrap_or_default();
        // Of clients with the same number, always the same one.
        let (most, count) = counts.iter().max_by_key(|(client, count)| (**count, **client))?;
        let place = if *count > own + 1 {
            let mut places = self.held.iter().filter(|(_, held)| *held.client == **most);
            // The newest request has done the least.
            places.clone().find(|(_, held)| held.is_idle).or_else(|| places.next_back())
        } else {
            let holds_more = |held: &HeldPlace| *held.client == *client || counts[&*held.client] > own;
            self.held.iter().find(|(_, held)| held.is_idle && holds_more(held))
        };
        place.map(|(number, _)| *number)
    }
}

impl Places {
    pub(super) fn new(count_max: usize) -> Self {
        Self(Arc::new(SharedPlaces {
            count_max,
            state: Mutex::default(),
            used: watch::Sender::new(0),
            freed: Notify::new(),
        }))
    }

    /// Takes a place for a client; `None` if all are taken, and no client holds more than this one would.
    pub(super) fn take(&self, client: &str) -> Option<Place> {
        self.take_free_or_shared(client, true)
    }

    /// Waits for a free place, or for one of a client that holds more; `None` after about `limit`.
    pub(super) async fn take_within(&self, client: &str, limit: Duration) -> Option<Place> {
        let (started, finish) = (Instant::now(), Duration::from_millis(FINISH_MS));
        let mut freed = pin!(self.0.freed.notified());
        loop {
            freed.as_mut().enable();
            let place = self.take_free_or_shared(client, started.elapsed() >= finish);
            if place.is_some() || started.elapsed() >= limit {
                return place;
            }
            if timeout(finish, freed.as_mut()).await.is_ok() {
                freed.set(self.0.freed.notified());
            }
        }
    }

    fn take_free_or_shared(&self, client: &str, may_displace: bool) -> Option<Place> {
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
        state.held.insert(number, HeldPlace { client: client.into(), is_idle: false, lost: lost.clone() });
        self.0.used.send_modify(|used| *used += 1);
        Some(Place { places: Arc::clone(&self.0), number, lost })
    }

    /// Ends idle places, the oldest first, because the system has no more room for them. Returns whether there were any.
    pub(super) fn lose_idle(&self, count_max: usize) -> bool {
        let mut state = self.0.state();
        let idle = state.held.iter().filter(|(_, held)| held.is_idle).map(|(number, _)| *number);
        let idle: Vec<u64> = idle.take(count_max).collect();
        let lost = idle.iter().filter_map(|number| state.held.remove(number));
        lost.for_each(|held| held.lost.cancel());
        !idle.is_empty()
    }

    /// Takes all places that are left.
    #[cfg(test)]
    pub(super) fn fill(&self, client: &str) -> Vec<Place> {
        let left = self.0.count_max - self.0.state().held.len();
        (0..left).filter_map(|_| self.take(client)).collect()
    }

    /// Returns the number of places in use.
    #[cfg(test)]
    pub(super) fn used(&self) -> usize {
        *self.0.used.borrow()
    }

    /// Waits until no place is in use.
    pub(super) async fn all_free(&self) {
        // Fails only without a sender, which this has.
        let _ = self.0.used.subscribe().wait_for(|used| *used == 0).await;
    }
}

impl SharedPlaces {
    fn state(&self) -> MutexGuard<'_, PlaceTable> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A place of a client, which is free when this is dropped.
#[derive(Debug)]
pub(super) struct Place {
    places: Arc<SharedPlaces>,
    number: u64,
    lost: CancellationToken,
}

impl Place {
    /// Waits until another client gets this place. Then its holder must stop.
    pub(super) async fn lost(&self) {
        self.lost.cancelled().await;
    }

    /// Sets whether the client does nothing with this place. Idle places are lost first.
    pub(super) fn set_idle(&self, is_idle: bool) {
        if let Some(held) = self.places.state().held.get_mut(&self.number) {
            held.is_idle = is_idle;
        }
    }

    /// Counts this place for another client, for example because the client has sent its token.
    pub(super) fn count_for(&self, client: &str) {
        if let Some(held) = self.places.state().held.get_mut(&self.number)
            && *held.client != *client
        {
            held.client = client.into();
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.state().held.remove(&self.number);
        self.places.used.send_modify(|used| *used -= 1);
        self.places.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn is_lost(place: &Place) -> bool {
        place.lost().now_or_never().is_some()
    }

    #[test]
    fn client_with_most_places_loses_first() {
        let places = Places::new(4);
        let take = |name| places.take(name);
        let greedy: Vec<Place> = (0..4).map(|_| take("greedy").unwrap()).collect();
        assert!(take("greedy").is_none());
        let one = take("one").unwrap();
        assert_eq!(greedy.iter().map(is_lost).collect::<Vec<_>>(), [false, false, false, true]);
        let two = take("two").unwrap();
        assert_eq!(greedy.iter().map(is_lost).collect::<Vec<_>>(), [false, false, true, true]);
        // With one more, this client would hold as many as the greedy one has now.
        assert!(take("one").is_none());
        let three = take("three").unwrap();
        assert!(take("four").is_none(), "each client has one place");
        assert!(![&one, &two, &three, &greedy[0]].into_iter().any(is_lost));
        drop(two);
        assert!(take("four").is_some());
    }

    #[test]
    fn idle_places_are_lost_first_also_to_their_own_client() {
        let places = Places::new(3);
        let take = |name| places.take(name);
        let all: Vec<Place> = (0..3).map(|_| take("a").unwrap()).collect();
        all[1].set_idle(true);
        let fourth = take("a").unwrap();
        assert!(is_lost(&all[1]) && !is_lost(&all[0]) && !is_lost(&all[2]));
        assert!(take("a").is_none());
        // The same places, but now of different clients.
        all[0].count_for("b");
        fourth.count_for("c");
        assert!(take("d").is_none());
        all[2].set_idle(true);
        assert!(take("d").is_some() && is_lost(&all[2]));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_client_prefers_a_place_that_becomes_free() {
        let (places, limit) = (Places::new(3), Duration::from_secs(30));
        let mut greedy = places.fill("greedy");
        assert!(places.take_within("greedy", limit).await.is_none());
        let (one, ()) = tokio::join!(places.take_within("one", limit), async { drop(greedy.remove(0)) });
        assert!(one.is_some() && !greedy.iter().any(is_lost));
        assert!(places.take_within("two", limit).await.is_some() && is_lost(&greedy[1]));
    }

    #[tokio::test]
    async fn lost_places_are_in_use_until_they_are_dropped() {
        let places = Places::new(1);
        let first = places.take("a").unwrap();
        first.set_idle(true);
        drop(places.take("a").unwrap());
        assert!(!places.lose_idle(1));
        assert!(places.all_free().now_or_never().is_none());
        drop(first);
        places.all_free().await;
    }
}
