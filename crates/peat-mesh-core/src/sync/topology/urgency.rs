//! When the unsent writes of a leaf with a sync interval make it connect early.
//!
//! A leaf that has no hub tries again for later writes, but it cannot afford an attempt for each of them. So writes with about the same
//! time to spare share two attempts: one for the first of them, and one for the last.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct UrgentWrites {
    /// The first and the last time to connect, in milliseconds, by the number of binary digits of the time that a write had to spare.
    times_ms: BTreeMap<u32, [u64; 2]>,
}

impl UrgentWrites {
    /// Records a write that must leave at `at_ms`.
    pub(super) fn add(&mut self, now_ms: u64, at_ms: u64) {
        let digits_count = u64::BITS - at_ms.saturating_sub(now_ms).leading_zeros();
        let [first_ms, last_ms] = self.times_ms.entry(digits_count).or_insert([at_ms; 2]);
        (*first_ms, *last_ms) = (at_ms.min(*first_ms), at_ms.max(*last_ms));
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        self.times_ms.values().map(|[first_ms, _]| *first_ms).min()
    }

    /// Forgets the times that have come. Returns whether there were any.
    pub(super) fn take_due(&mut self, now_ms: u64) -> bool {
        let is_due = self.next_ms().is_some_and(|at_ms| at_ms <= now_ms);
        self.times_ms.retain(|_, [first_ms, last_ms]| {
            if *first_ms <= now_ms {
                *first_ms = *last_ms;
            }
            *first_ms > now_ms
        });
        is_due
    }

    pub(super) fn times_mut(&mut self) -> impl Iterator<Item = &mut u64> {
        self.times_ms.values_mut().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ttl_gets_its_own_attempts_and_similar_writes_share_two() {
        let mut writes = UrgentWrites::default();
        for at_ms in [60_000, 300_000, 310_000, 320_000, 1_000_000_000] {
            writes.add(0, at_ms);
        }
        let attempts = std::iter::from_fn(|| writes.next_ms().filter(|at_ms| writes.take_due(*at_ms)));
        assert_eq!(Vec::from_iter(attempts), [60_000, 300_000, 320_000, 1_000_000_000]);
    }
}
