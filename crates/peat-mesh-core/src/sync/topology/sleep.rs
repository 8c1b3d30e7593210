//! When a leaf with a sync interval connects. Between two syncs, it is an offline leaf that knows why.
//!
//! The engine's clock stands still while a machine is suspended, but hubs and deadlines do not. So such a pause moves all times here.

use std::sync::Arc;

use rand::{Rng, RngExt};

use super::retries::{AwakeLeaf, Retries, Retry};
use super::urgency::UrgentWrites;
use crate::limits::{SYNC_INTERVAL_MS_MAX, SYNC_INTERVAL_MS_MIN};
use crate::membership::GroupRecord;
use crate::sync::view::PeerView;

/// Each sleep is longer or shorter than the interval by up to this part of it. A fleet that has started at one moment spreads out.
const JITTER_PARTS: u64 = 10;
/// A leaf is overdue when it is late by this part of its sleep.
const GRACE_PARTS: u64 = 4;
/// Least time for that, in milliseconds. It covers one failed dial.
const GRACE_MS_MIN: u64 = 20_000;
/// Most time for that, in milliseconds.
const GRACE_MS_MAX: u64 = 300_000;
/// How long a leaf stays for the next call of a client that has needed the hub, in milliseconds.
const LINGER_MS: u64 = 2_000;
/// How long a leaf looks for a hub that can store its writes, in milliseconds. That is enough to try three.
const SEARCH_MS: u64 = 45_000;
/// A smaller difference between the two clocks is no suspension, in milliseconds.
const SUSPENSION_MS_MIN: i64 = 1_000;
/// A ttl can seem shorter by this much, because stamps never repeat, in milliseconds.
const TTL_ERROR_MS_MAX: u64 = 1_000;
/// How long a write with a short ttl is reported, in milliseconds.
const SHORT_TTL_REPORTED_MS: u64 = 86_400_000;

/// Returns how late a leaf can be after a sleep of this length until it is overdue, in milliseconds.
#[must_use]
pub fn sleep_grace_ms(sleep_ms: u64) -> u64 {
    (sleep_ms / GRACE_PARTS).clamp(GRACE_MS_MIN, GRACE_MS_MAX)
}

/// Returns whether documents with this ttl make a leaf connect early, or can expire while it sleeps. Both times are in milliseconds.
#[must_use]
pub fn is_ttl_short(ttl_ms: u64, interval_ms: u64) -> bool {
    ttl_ms.saturating_add(TTL_ERROR_MS_MAX) < 2 * interval_ms
}

/// The schedule of a leaf with a sync interval. Times are on the engine's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SleepView {
    /// The sync interval, in milliseconds.
    pub interval_ms: u64,
    /// Whether the device has set it, and not its group.
    pub is_own: bool,
    /// Whether the leaf has hung up, and waits for its next sync.
    pub is_asleep: bool,
    /// Whether it is awake, has no hub yet, and can still reach one that has not failed.
    pub is_connecting: bool,
    /// Whether its sync keeps failing, so that it dials rarely and saves bytes. False while a client is waiting for a hub.
    pub is_backing_off: bool,
    /// Grows whenever a leaf whose sync keeps failing may do the expensive parts of a dial once more.
    pub searches_count: u64,
    /// Whether a client has written since the hub last confirmed all writes.
    pub has_unsent: bool,
    /// When it last hung up. Negative if the machine was suspended since.
    pub last_ms: Option<i64>,
    /// When it connects again; `None` while it is awake.
    pub next_ms: Option<u64>,
    /// When it is overdue, unless it has a hub then. `None` before its first sync.
    pub overdue_ms: Option<u64>,
    /// A collection in which clients write with [a short ttl](is_ttl_short), and that ttl in milliseconds.
    pub short_ttl: Option<(String, u64)>,
    /// The hub at the end of the last sync, if a lasting cause has kept documents from crossing.
    pub unfinished: Option<Arc<PeerView>>,
}

#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// The setting of the device, in milliseconds. With 0, it stays connected.
    pub(crate) own_ms: Option<u64>,
    /// The note with the interval of its group, as a hub has last told it.
    pub(crate) note: Option<GroupRecord>,
    /// The planned end of the present sleep; `None` while awake.
    due_ms: Option<u64>,
    /// When the writes that no hub has confirmed must leave.
    urgent: UrgentWrites,
    pub(crate) retries: Retries,
    pub(crate) has_unsent: bool,
    pub(crate) unfinished: Option<Arc<PeerView>>,
    last_ms: Option<i64>,
    overdue_ms: Option<u64>,
    /// Whether a client waits for a hub.
    has_caller: bool,
    /// Until when the leaf stays for the next one.
    linger_ms: Option<u64>,
    /// The end of the search for a hub that can store, while it runs.
    search_ms: Option<u64>,
    /// Whether it has ended, in the present sync.
    has_searched: bool,
    /// By how much the time since the start is ahead of the engine's clock, in milliseconds.
    lead_ms: Option<i64>,
    /// The collection and the ttl of the last short-lived write, and the end of its report.
    short_ttl: Option<(String, u64, u64)>,
    /// Whether the system clock disagrees with the last time that a hub has told.
    is_clock_wrong: bool,
}

impl Sleep {
    /// Returns the interval; `None` for a leaf that stays connected.
    pub(crate) fn interval_ms(&self) -> Option<u64> {
        let set_ms = self.own_ms.or_else(|| self.note.as_ref()?.interval_ms());
        set_ms.filter(|ms| *ms > 0).map(|ms| ms.clamp(SYNC_INTERVAL_MS_MIN, SYNC_INTERVAL_MS_MAX))
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.due_ms.is_some()
    }

    /// Returns when the present sleep ends.
    pub(crate) fn next_ms(&self) -> Option<u64> {
        self.due_ms.map(|due_ms| due_ms.min(self.urgent.next_ms().unwrap_or(due_ms)))
    }

    /// Counts the time for which the machine was suspended. `running_ms` includes that time, and `now_ms` does not.
    pub(crate) fn follow_clock(&mut self, now_ms: u64, running_ms: u64) {
        let lead_ms = running_ms.cast_signed() - now_ms.cast_signed();
        let paused_ms = lead_ms - *self.lead_ms.get_or_insert(lead_ms);
        if paused_ms < SUSPENSION_MS_MIN {
            return;
        }
        self.lead_ms = Some(lead_ms);
        self.last_ms = self.last_ms.map(|at_ms| at_ms - paused_ms);
        self.retries.suspended(paused_ms.unsigned_abs());
        let times = [&mut self.due_ms, &mut self.overdue_ms];
        for at_ms in times.into_iter().flatten().chain(self.urgent.times_mut()) {
            *at_ms = at_ms.saturating_sub(paused_ms.unsigned_abs());
        }
    }

    /// Starts a sync when the system clock has been corrected. A device without a battery clock syncs right after booting, before
    /// NTP has answered, and may be switched off before its next sync. Its hub would then never see the clock right.
    pub(crate) fn follow_system_clock(&mut self, now_ms: u64, is_wrong: bool) {
        if std::mem::replace(&mut self.is_clock_wrong, is_wrong) && !is_wrong && self.interval_ms().is_some()
        {
            self.hurry(now_ms, now_ms);
        }
    }

    /// Records whether any client waits for a hub.
    pub(crate) fn set_needed(&mut self, now_ms: u64, is_needed: bool) {
        (self.has_caller, self.linger_ms) = (is_needed, Some(now_ms + LINGER_MS));
    }

    /// Returns whether clients keep the leaf awake.
    pub(crate) fn is_needed(&self) -> bool {
        self.has_caller || self.linger_ms.is_some()
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        let urgent_ms = self.urgent.next_ms().filter(|_| self.retries.is_backing_off());
        let times = [self.next_ms(), self.linger_ms, self.search_ms, self.retries.next_wakeup(), urgent_ms];
        times.into_iter().flatten().min()
    }

    /// Backs off while a sync keeps failing. Returns a reason if the leaf must dial its hubs now.
    pub(crate) fn retry(&mut self, now_ms: u64, has_hub: bool, rng: &mut impl Rng) -> Option<Retry> {
        let Some(interval_ms) = self.interval_ms().filter(|_| !self.is_asleep()) else {
            self.retries.end();
            return None;
        };
        let is_urgent = !has_hub && self.urgent.take_due(now_ms);
        self.retries.step(
            now_ms,
            AwakeLeaf { interval_ms, has_hub, is_needed: self.is_needed(), is_urgent },
            rng,
        )
    }

    /// Records that the present hub cannot store what it gets. Returns whether to give up until the next sync. Otherwise, a
    /// hub that is full would soon have its whole fleet connected.
    pub(crate) fn gives_up(&mut self, now_ms: u64) -> bool {
        if !self.has_searched {
            self.search_ms.get_or_insert(now_ms + SEARCH_MS);
        }
        self.has_searched
    }

    /// Makes the next sync begin at this time at the latest.
    pub(crate) fn hurry(&mut self, now_ms: u64, at_ms: u64) {
        self.urgent.add(now_ms, at_ms);
    }

    /// Records that a client has written a document with this ttl.
    pub(crate) fn note_ttl(&mut self, now_ms: u64, collection: &str, ttl_ms: u64) {
        if self.interval_ms().is_some_and(|interval_ms| is_ttl_short(ttl_ms, interval_ms)) {
            // The first one stays, so that the report does not change with each write.
            let (reported, _, until_ms) =
                self.short_ttl.get_or_insert_with(|| (collection.to_owned(), ttl_ms, 0));
            if reported == collection {
                *until_ms = now_ms + SHORT_TTL_REPORTED_MS;
            }
        }
    }

    /// Returns the length of the next sleep, in milliseconds. The caller then asks the hub to confirm all writes so far.
    pub(crate) fn plan(&mut self, interval_ms: u64, rng: &mut impl Rng) -> u64 {
        (self.urgent, self.has_unsent) = (UrgentWrites::default(), false);
        let jitter_ms = interval_ms / JITTER_PARTS;
        rng.random_range(interval_ms - jitter_ms..=interval_ms + jitter_ms)
    }

    pub(crate) fn begin(&mut self, now_ms: u64, sleep_ms: u64) {
        self.last_ms = Some(now_ms.cast_signed());
        self.retries.end();
        (self.search_ms, self.has_searched) = (None, false);
        self.due_ms = Some(now_ms + sleep_ms);
        self.overdue_ms = Some(now_ms + sleep_ms + sleep_grace_ms(sleep_ms));
        self.short_ttl.take_if(|(_, _, until_ms)| *until_ms <= now_ms);
    }

    /// Ends the present sleep if that is due. Returns whether it did.
    pub(crate) fn wake_if_due(&mut self, now_ms: u64) -> bool {
        self.linger_ms.take_if(|until_ms| *until_ms <= now_ms);
        self.has_searched |= self.search_ms.take_if(|until_ms| *until_ms <= now_ms).is_some();
        let is_due = self.has_caller || self.next_ms().is_some_and(|at_ms| at_ms <= now_ms);
        self.due_ms.take_if(|_| is_due).is_some()
    }

    pub(crate) fn view(&self, is_connecting: bool) -> Option<SleepView> {
        let interval_ms = self.interval_ms()?;
        let short_ttl = self.short_ttl.as_ref().filter(|(_, ttl_ms, _)| is_ttl_short(*ttl_ms, interval_ms));
        Some(SleepView {
            interval_ms,
            is_own: self.own_ms.is_some(),
            is_asleep: self.is_asleep(),
            is_connecting,
            is_backing_off: self.retries.is_backing_off(),
            searches_count: self.retries.searches_count,
            has_unsent: self.has_unsent,
            unfinished: self.unfinished.clone(),
            last_ms: self.last_ms,
            next_ms: self.next_ms(),
            overdue_ms: self.overdue_ms,
            short_ttl: short_ttl.map(|(collection, ttl_ms, _)| (collection.clone(), *ttl_ms)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspension_of_the_machine_counts_as_sleep() {
        let mut sleep = Sleep { own_ms: Some(600_000), ..Sleep::default() };
        sleep.follow_clock(1_000, 1_200);
        sleep.begin(1_000, 600_000);
        sleep.follow_clock(2_000, 2_203);
        assert_eq!(sleep.next_ms(), Some(601_000));
        sleep.follow_clock(3_000, 503_200);
        assert_eq!((sleep.next_ms(), sleep.last_ms), (Some(101_000), Some(-499_000)));
        sleep.follow_clock(4_000, 9_000_000);
        assert!(sleep.wake_if_due(4_000));
    }
}
