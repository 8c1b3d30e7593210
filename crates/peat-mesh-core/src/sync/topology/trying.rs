//! When a leaf tries the addresses of its group: when its hub orders that, and ever more rarely while one fails.

use crate::limits::BACKOFF_MS_MAX;
use crate::membership::{TrialOrder, TrialResult};

/// Shortest wait between two trials of the same addresses, in milliseconds.
const WAIT_MS_MIN: u64 = 5_000;
/// Longest wait while no address works, in milliseconds. An admin who has opened a firewall waits for the next trial.
const WAIT_MS_MAX: u64 = BACKOFF_MS_MAX;
/// Longest wait while another address works, in milliseconds.
const SPARE_WAIT_MS_MAX: u64 = 24 * 3_600_000;

/// The trials of one list of addresses. They outlast a session, so a link that often breaks causes no more of them.
#[derive(Debug)]
pub(crate) struct Trying {
    order: TrialOrder,
    began_ms: u64,
    /// The time of the next trial; `None` while one runs.
    next_ms: Option<u64>,
    /// Whether a hub waits for results.
    pub(crate) is_ordered: bool,
}

impl Trying {
    /// Returns the state after an order.
    pub(crate) fn ordered(earlier: Option<Self>, now_ms: u64, mut order: TrialOrder) -> Self {
        // The hub has seen this leaf come over a relay, so it takes no earlier success.
        let is_doubted =
            |own: TrialResult| own.is_direct() && order.known.is_relayed && !order.known.is_direct();
        match earlier.filter(|it| it.order.known.list == order.known.list && !is_doubted(it.order.known)) {
            Some(earlier) => {
                order.known = order.known.joined(earlier.order.known);
                Self { order, is_ordered: true, ..earlier }
            }
            None => Self { order, began_ms: now_ms, next_ms: Some(now_ms), is_ordered: true },
        }
    }

    /// Returns what is known, once that is worth a report.
    pub(crate) fn result(&self) -> Option<TrialResult> {
        Some(self.order.known).filter(|known| known.has_way() || self.next_ms > Some(self.began_ms))
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.next_ms.filter(|_| self.is_ordered && !self.order.is_done())
    }

    /// Returns whether a trial is running or due.
    pub(crate) fn is_busy(&self, now_ms: u64) -> bool {
        self.next_ms.is_none() || self.next_wakeup().is_some_and(|at_ms| at_ms <= now_ms)
    }

    /// Returns the trial that begins now. Without a hub, the link is probably down, so the trial waits for the next order.
    pub(crate) fn begin_due(&mut self, now_ms: u64, has_hub: bool) -> Option<TrialOrder> {
        self.is_ordered &= has_hub;
        self.next_wakeup().filter(|at_ms| *at_ms <= now_ms)?;
        self.next_ms = None;
        Some(self.order.clone())
    }

    pub(crate) fn tried(&mut self, now_ms: u64, result: TrialResult, is_last: bool) {
        self.order.known = self.order.known.joined(result);
        if is_last && result.list == self.order.known.list {
            let age_ms = now_ms - self.began_ms;
            let wait_ms = if self.order.known.has_way() {
                age_ms.min(SPARE_WAIT_MS_MAX)
            } else {
                (age_ms / 4).min(WAIT_MS_MAX)
            };
            self.next_ms = Some(now_ms + wait_ms.max(WAIT_MS_MIN));
        }
    }
}
