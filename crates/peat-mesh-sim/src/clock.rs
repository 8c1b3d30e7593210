//! Virtual time: a queue of future events, ordered by time.
//!
//! Events with the same time keep the order of insertion, so a run depends only on its seed.

use std::collections::BTreeMap;

/// The virtual clock and all future events.
#[derive(Debug)]
pub(crate) struct Agenda<E> {
    now_ms: u64,
    given_out: u64,
    events_count_max: u64,
    events: BTreeMap<(u64, u64), E>,
}

impl<E> Agenda<E> {
    pub(crate) fn new() -> Self {
        Self { now_ms: 0, given_out: 0, events_count_max: u64::MAX, events: BTreeMap::new() }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    pub(crate) fn limit(&mut self, events_count_max: u64) {
        self.events_count_max = events_count_max;
    }

    /// Schedules an event. A time in the past means now.
    ///
    /// # Panics
    /// Panics beyond the limit, which ends a run even if its virtual time hardly advances.
    pub(crate) fn at(&mut self, at_ms: u64, event: E) {
        self.given_out += 1;
        assert!(
            self.given_out <= self.events_count_max,
            "the nodes are still busy after the last allowed event"
        );
        self.events.insert((at_ms.max(self.now_ms), self.given_out), event);
    }

    /// Removes the next event up to `until_ms`, and advances the clock to its time.
    pub(crate) fn next(&mut self, until_ms: u64) -> Option<E> {
        let first = self.events.first_entry()?;
        let (at_ms, _) = *first.key();
        if at_ms > until_ms {
            return None;
        }
        self.now_ms = at_ms;
        Some(first.remove())
    }

    /// Advances the clock to `until_ms`. Requires that no event is due before that.
    pub(crate) fn advance(&mut self, until_ms: u64) {
        self.now_ms = self.now_ms.max(until_ms);
    }

    pub(crate) fn any(&self, is_meant: impl Fn(&E) -> bool) -> bool {
        self.events.values().any(is_meant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_insertion() {
        let mut agenda = Agenda::new();
        agenda.at(20, "third");
        agenda.at(10, "first");
        agenda.at(10, "second");
        assert_eq!(agenda.next(15), Some("first"));
        assert_eq!(agenda.next(15), Some("second"));
        assert_eq!((agenda.next(15), agenda.now_ms()), (None, 10));
        agenda.advance(15);
        agenda.at(0, "late");
        assert_eq!((agenda.next(15), agenda.now_ms()), (Some("late"), 15));
    }

    #[test]
    #[should_panic(expected = "still busy")]
    fn events_that_cause_each_other_end_at_the_limit() {
        let mut agenda = Agenda::new();
        agenda.limit(10);
        agenda.at(0, ());
        while agenda.next(0).is_some() {
            agenda.at(0, ());
        }
    }
}
