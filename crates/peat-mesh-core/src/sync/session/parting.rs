//! When a leaf with a sync interval has done all that one connection is for.
//!
//! ```text
//! Syncing ──equal, or stalled──▶ Files ──▶ Receipt ──▶ Confirming ──the hub has answered──▶ hang up
//!    ▲                                                      │
//!    └────────────── something new has turned up ───────────┘
//! ```
//!
//! The last step sends a probe. The hub answers it after all that the leaf has sent before is on its disk, and after its own orders.

use super::{PendingChanges, Session};

/// A sync that only keeps up with new writes for this long has nothing more to gain, in milliseconds.
const STALL_MS: u64 = 10_000;
/// How long the last frames get to reach a hub that need not answer, in milliseconds.
const UNANSWERED_MS: u64 = 3_000;
/// A period in which a reconciliation has exchanged this many bytes was more than declined probes.
const COMPARING_BYTES_MIN: u64 = 512;
/// Most attempts to hang up with nothing left. A leaf that writes or receives all the time never gets there.
const ROUNDS_COUNT_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Parting {
    step: PartingStep,
    rounds_count: u32,
    /// The documents that had arrived when this round began to wait for files.
    received_count: u64,
    /// The writes of clients during this session.
    pub(crate) written_count: u64,
    /// Whether the hub cannot store what it gets, and the leaf has found no better one.
    pub(crate) is_given_up: bool,
    /// The start of the period in which progress is measured, and the counters then.
    period: Option<(u64, SyncCounts)>,
    /// The next time at which a step can end without any input.
    pub(crate) wakeup_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum PartingStep {
    #[default]
    Syncing,
    Files,
    FilesDone,
    Receipt,
    /// Has the number of probes before this step, its start, and the length of the sleep that the hub was told.
    Confirming {
        asked_count: u64,
        since_ms: u64,
        sleep_ms: u64,
    },
}

#[derive(Debug, Clone, Copy)]
struct SyncCounts {
    /// Documents that reconciliations have moved, in both directions.
    repaired: u64,
    /// New writes of both ends.
    written: u64,
    /// The number of the last probe that the hub has taken up.
    answered: u64,
    compared_bytes: u64,
}

/// What the engine must do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartingOrder {
    /// Ends in [`Parting::files_finished`].
    FinishFiles,
    RenewReceipt,
    /// Tell the hub of the sleep, and call [`Session::confirm_parting`].
    Announce,
    /// Take that back.
    Stay,
    /// Has the length of the sleep, in milliseconds.
    HangUp(u64),
}

/// What the rest of the engine contributes to the next step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PartingState {
    /// Whether something other than documents and files needs the hub.
    pub(crate) is_held: bool,
    /// Whether a receipt is due, or is being made.
    pub(crate) owes_receipt: bool,
    pub(crate) pending: PendingChanges,
}

impl Parting {
    /// Returns whether the hub was told that this leaf hangs up.
    pub(crate) fn is_announced(&self) -> bool {
        matches!(self.step, PartingStep::Confirming { .. })
    }

    pub(crate) fn files_finished(&mut self) {
        if self.step == PartingStep::Files {
            self.step = PartingStep::FilesDone;
        }
    }
}

impl Session {
    /// Takes the next step, if it is due.
    pub(crate) fn part(&mut self, now_ms: u64, state: PartingState) -> Option<PartingOrder> {
        self.parting.wakeup_ms = None;
        let is_idle = state.pending.is_empty() && !self.is_in_transfer();
        let (step, order) = match self.parting.step {
            PartingStep::Confirming { .. } if state.is_held => (PartingStep::Syncing, PartingOrder::Stay),
            // Files can have come or gone while the hub was needed.
            PartingStep::FilesDone | PartingStep::Receipt if state.is_held => {
                self.parting.step = PartingStep::Syncing;
                return None;
            }
            PartingStep::Syncing if !state.is_held => {
                if !(self.reconciler.is_equal() && is_idle) {
                    ((self.parting.is_given_up || self.has_stalled(now_ms)) && is_idle).then_some(())?;
                    self.parting.rounds_count = ROUNDS_COUNT_MAX;
                }
                (self.parting.received_count, self.parting.period) = (self.repairs.counts()[1], None);
                (PartingStep::Files, PartingOrder::FinishFiles)
            }
            PartingStep::Syncing | PartingStep::Files => return None,
            PartingStep::FilesDone => (PartingStep::Receipt, PartingOrder::RenewReceipt),
            PartingStep::Receipt => return (!state.owes_receipt).then_some(PartingOrder::Announce),
            PartingStep::Confirming { asked_count, since_ms, sleep_ms } => {
                (self.is_confirmed(now_ms, asked_count, since_ms, state.pending) && is_idle).then_some(())?;
                let is_done = self.reconciler.was_equal_after(asked_count)
                    && self.repairs.counts()[1] == self.parting.received_count;
                self.parting.rounds_count += 1;
                if is_done || self.parting.rounds_count >= ROUNDS_COUNT_MAX {
                    return Some(PartingOrder::HangUp(sleep_ms));
                }
                (PartingStep::Syncing, PartingOrder::Stay)
            }
        };
        self.parting.step = step;
        Some(order)
    }

    /// Begins the last step, after the hub was told of a sleep of this length.
    pub(crate) fn confirm_parting(&mut self, now_ms: u64, sleep_ms: u64) {
        let asked_count = self.reconciler.asked_count();
        self.parting.step = PartingStep::Confirming { asked_count, since_ms: now_ms, sleep_ms };
    }

    /// Returns whether the hub has all that was sent before the last step. Otherwise, asks for that.
    fn is_confirmed(
        &mut self,
        now_ms: u64,
        asked_count: u64,
        since_ms: u64,
        pending: PendingChanges,
    ) -> bool {
        if self.reconciler.answered_count() > asked_count {
            return true;
        }
        if self.may_not_compare(now_ms) {
            self.parting.wakeup_ms =
                Some(since_ms + self.patience_ms(UNANSWERED_MS)).filter(|at_ms| now_ms < *at_ms);
            return self.parting.wakeup_ms.is_none();
        }
        self.hurry(now_ms, pending);
        false
    }

    fn is_in_transfer(&self) -> bool {
        self.is_answering()
            || self.backlog.is_open()
            || self.far.as_ref().is_some_and(|far| far.large_count() > 0 || far.inbound.is_assembling())
    }

    /// Returns whether one end has no space, so that reconciliations are rare.
    fn may_not_compare(&self, now_ms: u64) -> bool {
        self.share.is_limited()
            || self.full_store.is_paused(now_ms)
            || self.parting.is_given_up
            || self.has_accepted_refusal()
    }

    /// Returns whether the reconciliations of a whole period have moved no more than what was written in it. A difference that stays
    /// then has a cause that no connection removes, or the two ends write all the time.
    fn has_stalled(&mut self, now_ms: u64) -> bool {
        let [_, received, repaired] = self.repairs.counts();
        let counts = SyncCounts {
            repaired: repaired + self.repairs.sent_count(),
            written: self.parting.written_count + received.saturating_sub(repaired),
            answered: self.reconciler.answered_count(),
            compared_bytes: self.reconciler.current_bytes(),
        };
        let is_excused = self.may_not_compare(now_ms);
        let period_ms = self.patience_ms(STALL_MS);
        let (since_ms, before) = self.parting.period.get_or_insert((now_ms, counts));
        // The wait of an old row begins again with each connection, so the leaf must stay until it has ended.
        *since_ms = self.rows.held_until_ms.max(*since_ms);
        if now_ms >= *since_ms + period_ms {
            // A hub without space allows a single reconciliation, which must not be cut short on a slow link.
            let is_comparing = self.share.is_limited()
                && counts.compared_bytes >= before.compared_bytes + COMPARING_BYTES_MIN;
            if !is_comparing
                && counts.repaired - before.repaired <= counts.written.saturating_sub(before.written)
            {
                // On a slow link, the first reconciliation can compare for longer than a period before it moves anything.
                // It has ended once the hub has answered a second probe.
                return is_excused || counts.answered > before.answered.max(1);
            }
            (*since_ms, *before) = (now_ms, counts);
        }
        self.parting.wakeup_ms = Some(*since_ms + period_ms);
        false
    }
}
