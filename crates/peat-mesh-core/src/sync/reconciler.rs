//! Schedules the reconciliations of one session, and knows whether both ends are in sync.

use rand::{Rng, RngExt};

use super::intake::PendingChanges;
use super::outbox::Encoded;
use super::steps::{LinkSync, Steps};
use crate::index::fingerprints::Summary;
use crate::limits;
use crate::wire::Frame;

/// Wait between a repair and the reconciliation that checks the result, in milliseconds.
const SETTLE_MS: u64 = 100;
/// Most doublings of [`SETTLE_MS`] while reconciliations change nothing.
const FUTILE_MAX: u32 = 6;
/// Wait between a repair and the reconciliation with other peers, in milliseconds. Each further repair restarts the
/// wait.
const NUDGE_MS: u64 = 50;
/// Longest wait between the first repair and the reconciliation with other peers, in milliseconds.
const NUDGE_MS_MAX: u64 = 2_000;
/// Longest time between two reconciliations on a far connection, in milliseconds.
const REST_MS_MAX: u64 = 300_000;

#[derive(Debug)]
pub(super) struct Reconciler {
    dialed: bool,
    /// On a far connection: the time of the last probe of either end, and this node's documents then. The next probe waits for a change.
    rest: Option<(u64, Summary)>,
    steps: Steps,
    /// The peer's unanswered probe: its round, its summary, and the number of changes received before it. The answer
    /// waits until these changes are committed, so that nothing is requested twice.
    waiting_probe: Option<(u32, Summary, u64)>,
    probe_at_ms: u64,
    /// Number of changes received before this node's own probe was due. The probe waits until they are committed.
    probe_after: Option<u64>,
    /// Time of the first repair elsewhere that this peer may lack.
    soon_since_ms: Option<u64>,
    round: u32,
    /// Summary of all documents in this node's last probe.
    asked_with: Option<Summary>,
    rounds_without_progress: u32,
    /// Whether the last reconciliation found both ends equal, and nothing has changed since.
    is_equal: bool,
    equal_at_ms: Option<u64>,
}

impl Reconciler {
    pub(super) fn new(now_ms: u64, dialed: bool) -> Self {
        Self {
            dialed,
            rest: None,
            steps: Steps::default(),
            waiting_probe: None,
            // The dialer sends the first probe. The other side only does so if no probe arrives.
            probe_at_ms: if dialed { now_ms } else { now_ms + limits::RECONCILE_EVERY_MS },
            probe_after: None,
            soon_since_ms: None,
            round: 0,
            asked_with: None,
            rounds_without_progress: 0,
            is_equal: false,
            equal_at_ms: None,
        }
    }

    /// Starts again, because other documents are compared from now on.
    pub(super) fn reset(&mut self, now_ms: u64) {
        self.waiting_probe = None;
        self.asked_with = None;
        self.wake();
        self.steps.begin_again();
        self.equal_at_ms = None;
        self.rounds_without_progress = 0;
        self.round = self.round.wrapping_add(1);
        self.compare_now(if self.dialed { now_ms } else { now_ms + SETTLE_MS });
    }

    /// Returns the time of the next probe. A probe that waits for a commit has none.
    pub(super) fn next_wakeup(&self) -> Option<u64> {
        self.probe_after.is_none().then_some(self.probe_at_ms)
    }

    /// Schedules the next reconciliation after a difference was found.
    pub(super) fn difference_found(&mut self, now_ms: u64) {
        // The dialer sends the next probe. The other side waits longer, in case that probe is lost.
        let settle = if self.dialed { SETTLE_MS } else { 5 * SETTLE_MS };
        let wait = (settle << self.rounds_without_progress).min(limits::RECONCILE_EVERY_MS);
        self.compare_now(now_ms + wait);
    }

    /// Schedules a reconciliation, because the peer may lack changes that came from elsewhere.
    pub(super) fn compare_soon(&mut self, now_ms: u64) {
        let since = *self.soon_since_ms.get_or_insert(now_ms);
        self.compare_now((now_ms + NUDGE_MS).min(since + NUDGE_MS_MAX));
    }

    /// Schedules a reconciliation at this time, or as soon as all changes that were received until then are committed.
    pub(super) fn compare_now(&mut self, at_ms: u64) {
        (self.is_equal, self.probe_at_ms, self.probe_after) = (false, at_ms, None);
    }

    /// Schedules the next reconciliation early, because a caller waits until both sides are in sync. The last probe
    /// must be answered first.
    pub(super) fn hurry(&mut self, now_ms: u64) {
        if let Some(at_ms) = self.steps.may_ask_at(self.rounds_without_progress) {
            self.wake();
            self.probe_at_ms = self.probe_at_ms.min(at_ms.max(now_ms));
            self.probe_after = None;
        }
    }

    /// Schedules a reconciliation now, also on a far connection that has just had one.
    pub(super) fn compare_at_once(&mut self, now_ms: u64) {
        self.wake();
        self.compare_now(now_ms);
    }

    /// Makes the next reconciliations rare, because their bytes can cost money.
    pub(super) fn rest(&mut self, now_ms: u64, all: Summary) {
        self.rest = Some((now_ms, all));
    }

    /// Ends [`Reconciler::rest`].
    pub(super) fn wake(&mut self) {
        self.rest = None;
    }

    /// Returns whether the peer's probe has crossed one of this node that goes first.
    pub(super) fn goes_first(&self) -> bool {
        self.dialed && self.steps.is_waiting()
    }

    pub(super) fn is_equal(&self) -> bool {
        self.is_equal
    }

    pub(super) fn equal_at_ms(&self) -> Option<u64> {
        self.equal_at_ms
    }

    /// Returns whether the last reconciliation covered exactly the current documents, and found both sides equal.
    pub(super) fn is_equal_with(&self, all: Summary) -> bool {
        self.steps.is_equal_with(all)
    }

    /// Returns the number of reconciliations that this node has started.
    pub(super) fn asked_count(&self) -> u64 {
        self.steps.asked_count()
    }

    /// Returns whether a reconciliation after the first `asked` ones found both ends equal.
    pub(super) fn was_equal_after(&self, asked: u64) -> bool {
        self.steps.was_equal_after(asked)
    }

    pub(super) fn view(&self, is_in_sync: bool) -> LinkSync {
        self.steps.view(is_in_sync)
    }

    pub(super) fn received(&mut self, now_ms: u64, frame: &Frame) {
        self.steps.received(now_ms, frame);
    }

    pub(super) fn sent(&mut self, now_ms: u64, frame: &Encoded) {
        self.steps.sent(now_ms, frame);
    }

    /// Records the peer's answer that both ends are equal.
    pub(super) fn confirmed(&mut self, now_ms: u64, round: u32) {
        if round == self.round {
            self.found_equal(now_ms);
            self.steps.equal(now_ms, self.asked_with, true);
        }
    }

    fn found_equal(&mut self, now_ms: u64) {
        (self.is_equal, self.equal_at_ms, self.rounds_without_progress) = (true, Some(now_ms), 0);
    }

    /// Records the peer's probe.
    pub(super) fn probed(&mut self, round: u32, all: Summary, pending: PendingChanges) {
        self.waiting_probe = Some((round, all, pending.received));
    }

    /// Returns round and summary of the peer's probe, once all changes received before it are committed.
    pub(super) fn take_probe(&mut self, pending: PendingChanges) -> Option<(u32, Summary)> {
        let (round, theirs, _) = self.waiting_probe.take_if(|(_, _, after)| pending.committed >= *after)?;
        Some((round, theirs))
    }

    /// Records that the peer's probe has found both ends equal.
    pub(super) fn answered_equal(&mut self, now_ms: u64, theirs: Summary) {
        self.found_equal(now_ms);
        self.steps.equal(now_ms, Some(theirs), false);
        if !self.dialed {
            self.probe_at_ms = now_ms + 2 * limits::RECONCILE_EVERY_MS;
            self.probe_after = None;
        }
    }

    /// Returns whether it is time for the next probe. `all` returns the summary of the documents that are compared.
    pub(super) fn is_due(&mut self, now_ms: u64, all: impl FnOnce() -> Summary) -> bool {
        if now_ms >= self.probe_at_ms
            && let Some((since_ms, then)) = self.rest
        {
            let every = limits::RECONCILE_EVERY_MS;
            let rest_ms = match all() {
                all if all != then => every,
                all if self.is_equal && self.is_equal_with(all) => REST_MS_MAX,
                _ => (every << self.rounds_without_progress).min(REST_MS_MAX),
            };
            if now_ms < since_ms + rest_ms {
                let next_ms = if now_ms < since_ms + every { since_ms } else { now_ms } + every;
                (self.probe_at_ms, self.probe_after) = (next_ms, None);
            }
        }
        now_ms >= self.probe_at_ms
    }

    /// Returns whether a probe that is due can be sent. `is_busy`: the peer still gets what it has requested.
    pub(super) fn is_ready(&mut self, now_ms: u64, pending: PendingChanges, is_busy: bool) -> bool {
        if is_busy {
            (self.probe_at_ms, self.probe_after) = (now_ms + SETTLE_MS, None);
            return false;
        }
        pending.committed >= *self.probe_after.get_or_insert(pending.received)
    }

    /// Returns the next probe, and schedules the one after it. `all`: summary of the documents that are compared.
    pub(super) fn probe(&mut self, now_ms: u64, all: Summary, rng: &mut impl Rng) -> Frame {
        let every = limits::RECONCILE_EVERY_MS;
        self.probe_at_ms = now_ms + every - every / 10 + rng.random_range(0..every / 5);
        self.probe_after = None;
        self.soon_since_ms = None;
        // Permanent differences, such as an unreadable document or a full disk, are checked less often.
        let is_same = self.asked_with.replace(all) == Some(all);
        let again = (self.rounds_without_progress + 1).min(FUTILE_MAX);
        self.rounds_without_progress = if is_same && !self.is_equal { again } else { 0 };
        self.round = self.round.wrapping_add(1);
        self.steps.asked(now_ms);
        Frame::Probe { round: self.round, all }
    }
}
