//! The order in which wanted blobs are fetched when there are too many to fetch all at once.
//!
//! The queue reads the set of wanted blobs page by page, round after round, so that each blob has its turn. Blobs that were
//! referenced a moment ago come in between, so that blobs without a provider do not hold them up.

use std::collections::VecDeque;
use std::time::Duration;

use crate::blobs::api::BlobHash;

/// Wanted blobs that are read at a time.
pub(super) const PAGE_COUNT_MAX: usize = 256;
/// New blobs in the queue. Older ones are found again among the wanted blobs.
const NEW_COUNT_MAX: usize = 1024;
/// How long a blob without a provider may occupy a fetch while others wait. The time doubles with each round, up to
/// [`REST_MAX`]. With 64 fetches, peers are asked for 32 blobs each second at first, and for 8 later.
pub(super) const REST_MIN: Duration = Duration::from_secs(2);
const REST_MAX: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(super) struct WantedQueue {
    /// The blob for which a fetch is making room.
    next: Option<BlobHash>,
    new: VecDeque<BlobHash>,
    page: VecDeque<BlobHash>,
    /// The last blob that was read in this round.
    after: Option<BlobHash>,
    /// Rounds until all wanted blobs have been read.
    ends_left: u8,
    rest: Duration,
    /// Whether a fetch had to make room in this round.
    is_scarce: bool,
    is_turn_of_page: bool,
}

impl WantedQueue {
    pub(super) fn new() -> Self {
        Self {
            next: None,
            new: VecDeque::new(),
            page: VecDeque::new(),
            after: None,
            ends_left: 1,
            rest: REST_MIN,
            is_scarce: false,
            is_turn_of_page: false,
        }
    }

    /// Adds a blob that a document references from now on.
    pub(super) fn add(&mut self, hash: BlobHash) {
        self.new.push_back(hash);
        if self.new.len() > NEW_COUNT_MAX {
            self.new.pop_front();
            self.look_through();
        }
    }

    /// Reads all wanted blobs once, starting from the current position.
    pub(super) fn look_through(&mut self) {
        self.ends_left = if self.after.is_none() { 1 } else { 2 };
    }

    /// Returns the last blob before the next page, or `Some(None)` for the first page. `None` means that no page is needed.
    pub(super) fn wants_page(&self) -> Option<Option<BlobHash>> {
        (self.page.is_empty() && self.ends_left > 0).then_some(self.after)
    }

    /// Adds a page of up to [`PAGE_COUNT_MAX`] wanted blobs.
    pub(super) fn read(&mut self, page: Vec<BlobHash>) {
        self.after = page.last().copied();
        if page.len() < PAGE_COUNT_MAX {
            self.after = None;
            self.ends_left = self.ends_left.saturating_sub(1);
            if std::mem::take(&mut self.is_scarce) {
                self.rest = (self.rest * 2).min(REST_MAX);
            }
        }
        self.page = page.into();
    }

    /// Returns the next blob to fetch. `waited` is how long a running fetch has been waiting for a provider, or `None` if
    /// there is room for another fetch.
    pub(super) fn take(&mut self, waited: Option<Duration>) -> Option<BlobHash> {
        let is_over = |rest| waited.is_none_or(|waited| waited >= rest);
        if self.next.is_some() {
            return self.next.take_if(|_| is_over(REST_MIN));
        }
        let of_page = is_over(self.rest) && !self.page.is_empty();
        // The newest first, because blobs without a provider pile up.
        let of_new = is_over(REST_MIN) && !self.new.is_empty();
        match (of_page, of_new) {
            (true, false) => self.page.pop_front(),
            (true, true) if self.is_turn_of_page => {
                self.is_turn_of_page = false;
                self.page.pop_front()
            }
            (_, true) => {
                self.is_turn_of_page = true;
                self.new.pop_back()
            }
            (false, false) => None,
        }
    }

    /// Puts a blob back until a fetch has made room for it.
    pub(super) fn put_back(&mut self, hash: BlobHash) {
        self.next = Some(hash);
        self.is_scarce = true;
        // The blob that made room has its turn in the next round.
        self.look_through();
    }

    /// Resets the time of blobs without a provider, because a blob has arrived or the peers have changed.
    pub(super) fn hurry(&mut self) {
        self.rest = REST_MIN;
    }

    /// Returns whether no blob waits for a fetch.
    pub(super) fn is_empty(&self) -> bool {
        self.next.is_none() && self.new.is_empty() && self.page.is_empty() && self.ends_left == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u32) -> BlobHash {
        let mut bytes = [0; 32];
        bytes[..4].copy_from_slice(&number.to_be_bytes());
        BlobHash(bytes)
    }

    /// Returns a page of this many wanted blobs.
    fn rows(count: u32, after: Option<BlobHash>) -> Vec<BlobHash> {
        (0..count).map(hash).filter(|hash| Some(*hash) > after).take(PAGE_COUNT_MAX).collect()
    }

    /// Takes all blobs while there is room.
    fn drain(queue: &mut WantedQueue, count: u32) -> Vec<BlobHash> {
        let mut all = Vec::new();
        loop {
            if let Some(after) = queue.wants_page() {
                queue.read(rows(count, after));
            }
            match queue.take(None) {
                Some(hash) => all.push(hash),
                None if queue.is_empty() => return all,
                None => {}
            }
        }
    }

    #[test]
    fn all_wanted_blobs_have_a_turn_in_each_round() {
        for count in [0, 1, 255, 256, 257, 1_000] {
            let all: Vec<_> = (0..count).map(hash).collect();
            let mut queue = WantedQueue::new();
            assert_eq!(drain(&mut queue, count), all, "{count}");
            assert_eq!(drain(&mut queue, count), [], "{count}");
            queue.look_through();
            assert_eq!(drain(&mut queue, count), all, "{count}");
        }
    }

    #[test]
    fn a_new_round_starts_after_the_current_one() {
        let mut queue = WantedQueue::new();
        queue.read(rows(600, None));
        for number in 0..100 {
            assert_eq!(queue.take(None), Some(hash(number)));
        }
        queue.look_through();
        let expected: Vec<_> = (100..600).chain(0..600).map(hash).collect();
        assert_eq!(drain(&mut queue, 600), expected);
    }

    #[test]
    fn a_blob_waits_until_a_fetch_can_make_room() {
        let mut queue = WantedQueue::new();
        queue.read(rows(3, None));
        assert_eq!(queue.take(Some(Duration::ZERO)), None);
        assert_eq!(queue.take(Some(REST_MIN)), Some(hash(0)));
        // All others wait behind this blob.
        queue.put_back(hash(0));
        assert_eq!(queue.take(Some(Duration::ZERO)), None);
        assert_eq!(queue.take(None), Some(hash(0)));
        assert_eq!(queue.take(None), Some(hash(1)));
    }

    #[test]
    fn new_and_old_blobs_alternate() {
        let mut queue = WantedQueue::new();
        queue.read(rows(3, None));
        queue.add(hash(100));
        queue.add(hash(101));
        let order: Vec<_> = (0..5).map(|_| queue.take(None)).collect();
        assert_eq!(order, [101, 0, 100, 1, 2].map(|number| Some(hash(number))));
    }

    #[test]
    fn only_old_blobs_wait_longer_with_each_round() {
        let mut queue = WantedQueue::new();
        let mut rests = Vec::new();
        for _ in 0..5 {
            // A fetch has made room, so another round follows.
            queue.put_back(hash(0));
            queue.take(None);
            queue.read(rows(1, None));
            let rest = (1..=60).map(Duration::from_secs).find(|waited| queue.take(Some(*waited)).is_some());
            rests.push(rest.unwrap().as_secs());
        }
        assert_eq!(rests, [4, 8, 8, 8, 8]);
        queue.page.push_back(hash(1));
        queue.add(hash(100));
        assert_eq!(queue.take(Some(REST_MIN)), Some(hash(100)));
        assert_eq!(queue.take(Some(REST_MIN)), None);
        queue.hurry();
        assert_eq!(queue.take(Some(REST_MIN)), Some(hash(1)));
    }

    #[test]
    fn new_blobs_over_the_limit_are_found_again() {
        let mut queue = WantedQueue::new();
        drain(&mut queue, 0);
        let count = 5_000;
        for number in 0..count {
            queue.add(hash(number));
        }
        assert_eq!(queue.new.len(), NEW_COUNT_MAX);
        let mut all = drain(&mut queue, count);
        assert_eq!(all[0], hash(count - 1));
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count as usize);
    }
}
