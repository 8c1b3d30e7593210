//! Schedules the reconciliations of one session, and knows whether both ends are in sync.
//!
//! A reconciliation starts with a probe and ends when one end reports that both are equal.

use rand::{Rng, RngExt};

use super::PendingChanges;
use super::outbox::{Encoded, FrameRole};
use crate::index::fingerprints::{Prefix, Summary};
use crate::limits;
use crate::sync::view::{LinkSync, Reconciliation};
use crate::wire::{ChangesFrame, Frame, HEADER_BYTES, Want};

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

/// Time between two reconciliations with a leaf while both ends only push changes, in milliseconds.
const QUIET_PUSHES_MS: u64 = 30_000;
/// That time also applies after this many probes in a row whose reconciliations have brought nothing. The difference is then likely to stay.
const LASTING_PROBES_COUNT: u32 = 4;

/// Shortest time between two reconciliations while a caller waits, in milliseconds. Doubles after each reconciliation
/// that changed nothing.
const HURRY_MS: u64 = 20;

#[derive(Debug, Default)]
pub(crate) struct Reconciler {
    dialed: bool,
    /// Whether pushed changes are checked only every [`QUIET_PUSHES_MS`].
    pub(crate) is_thrifty: bool,
    /// On a far connection: the time of the last probe of either end, and this node's documents then. The next probe waits for a change.
    rest: Option<(u64, Summary)>,
    current: Option<Reconciliation>,
    last: Option<Reconciliation>,
    /// Whether this node sent the last frame of the reconciliation.
    is_our_turn_over: bool,
    documents_to_receive: u64,
    /// Summary of all documents when both ends were last found equal. `None` if a difference was found since.
    equal_with: Option<Summary>,
    /// Number of reconciliations that this node has started.
    asked_count: u64,
    /// Number of the last reconciliation that found both ends equal.
    equal_count: u64,
    /// Number of the last reconciliation that the peer has not declined.
    answered_count: u64,
    asked_at_ms: u64,
    /// Whether the last probe of this node has no answer yet.
    is_waiting: bool,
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
    /// Number of probes since both ends were equal, or since there was a new reason to compare.
    futile_probes_count: u32,
    /// Whether the last reconciliation found both ends equal, and nothing has changed since.
    is_equal: bool,
    equal_at_ms: Option<u64>,
}

impl Reconciler {
    pub(crate) fn new(now_ms: u64, dialed: bool) -> Self {
        // The dialer sends the first probe. The other side only does so if no probe arrives.
        let probe_at_ms = if dialed { now_ms } else { now_ms + limits::RECONCILE_EVERY_MS };
        Self { dialed, probe_at_ms, ..Self::default() }
    }

    /// Starts again, because other documents are compared from now on.
    pub(crate) fn reset(&mut self, now_ms: u64) {
        let Self { dialed, is_thrifty, asked_count, equal_count, answered_count, last, round, .. } = *self;
        let round = round.wrapping_add(1);
        *self = Self {
            dialed,
            is_thrifty,
            asked_count,
            equal_count,
            answered_count,
            last,
            round,
            ..Self::default()
        };
        self.compare_now(if dialed { now_ms } else { now_ms + SETTLE_MS });
    }

    /// Returns the time of the next probe. A probe that waits for a commit has none.
    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.probe_after.is_none().then_some(self.probe_at_ms)
    }

    /// Schedules the next reconciliation after a difference was found.
    pub(crate) fn difference_found(&mut self, now_ms: u64) {
        // The dialer sends the next probe. The other side waits longer, in case that probe is lost.
        let settle = if self.dialed { SETTLE_MS } else { 5 * SETTLE_MS };
        let wait = (settle << self.rounds_without_progress).min(limits::RECONCILE_EVERY_MS);
        self.compare_now(now_ms + wait);
    }

    /// Schedules a reconciliation, because the peer may lack changes that came from elsewhere.
    pub(crate) fn compare_soon(&mut self, now_ms: u64) {
        self.futile_probes_count = 0;
        let since = *self.soon_since_ms.get_or_insert(now_ms);
        self.compare_now((now_ms + NUDGE_MS).min(since + NUDGE_MS_MAX));
    }

    /// Schedules a reconciliation at this time, or as soon as all changes that were received until then are committed.
    pub(crate) fn compare_now(&mut self, at_ms: u64) {
        (self.is_equal, self.probe_at_ms, self.probe_after) = (false, at_ms, None);
    }

    /// Schedules the next reconciliation early, because a caller waits until both sides are in sync. The last probe
    /// must be answered first, unless a later probe of the peer has found both sides equal. The peer does not answer a probe
    /// if it only finds documents that it may not send.
    pub(crate) fn hurry(&mut self, now_ms: u64) {
        if !self.is_waiting || self.equal_at_ms > Some(self.asked_at_ms) {
            let at_ms = if self.asked_count == 0 {
                0
            } else if self.is_waiting {
                self.asked_at_ms + limits::RECONCILE_EVERY_MS
            } else {
                self.asked_at_ms + (HURRY_MS << self.rounds_without_progress)
            };
            self.wake();
            self.probe_at_ms = self.probe_at_ms.min(at_ms.max(now_ms));
            self.probe_after = None;
        }
    }

    /// Schedules a reconciliation now, also on a far connection that has just had one.
    pub(crate) fn compare_at_once(&mut self, now_ms: u64) {
        self.wake();
        self.compare_now(now_ms);
    }

    /// Makes the next reconciliations rare, because their bytes can cost money.
    pub(crate) fn rest(&mut self, now_ms: u64, all: Summary) {
        self.rest = Some((now_ms, all));
    }

    /// Moves the next probe to a later time.
    pub(crate) fn postpone(&mut self, at_ms: u64) {
        self.probe_at_ms = at_ms;
        self.probe_after = None;
    }

    /// Postpones the next probe until `pause_ms` after the last one.
    pub(crate) fn keep_apart(&mut self, now_ms: u64, pause_ms: u64) {
        if self.asked_with.is_some() && now_ms < self.asked_at_ms + pause_ms {
            self.postpone(self.asked_at_ms + pause_ms);
        }
    }

    /// Stops counting the documents that this node has requested, because the peer does not send them.
    pub(crate) fn forget_requested(&mut self) {
        self.documents_to_receive = 0;
    }

    /// Ends [`Reconciler::rest`].
    pub(crate) fn wake(&mut self) {
        (self.rest, self.futile_probes_count) = (None, 0);
    }

    /// Returns whether the peer's probe has crossed one of this node that goes first.
    pub(crate) fn goes_first(&self) -> bool {
        self.dialed && self.is_waiting
    }

    pub(crate) fn is_equal(&self) -> bool {
        self.is_equal
    }

    pub(crate) fn equal_at_ms(&self) -> Option<u64> {
        self.equal_at_ms
    }

    /// Returns whether the last reconciliation covered exactly the current documents, and found both sides equal.
    pub(crate) fn is_equal_with(&self, all: Summary) -> bool {
        self.equal_with == Some(all)
    }

    /// Returns whether the last reconciliation found both sides equal, whatever the documents are now.
    pub(crate) fn has_equal(&self) -> bool {
        self.equal_with.is_some()
    }

    /// Lets the last result no longer count for the same documents. This node may have returned to them without the peer.
    pub(crate) fn forget_equal(&mut self) {
        self.equal_with = None;
    }

    /// Returns whether the last reconciliation found the peer equal to what this node had at its last probe.
    pub(crate) fn is_equal_with_probe(&self) -> bool {
        self.asked_with.is_some() && self.equal_with == self.asked_with
    }

    /// Returns the number of reconciliations that this node has started.
    pub(crate) fn asked_count(&self) -> u64 {
        self.asked_count
    }

    /// Returns the number of the last reconciliation whose probe the peer has taken up. It had committed all earlier changes then.
    pub(crate) fn answered_count(&self) -> u64 {
        self.answered_count
    }

    /// Returns whether a reconciliation after the first `asked` ones found both ends equal.
    pub(crate) fn was_equal_after(&self, asked: u64) -> bool {
        self.equal_count > asked
    }

    /// Returns the size of the frames of both ends since they were last equal.
    pub(crate) fn current_bytes(&self) -> u64 {
        self.current.map_or(0, |current| current.bytes_sent + current.bytes_received)
    }

    pub(crate) fn view(&self, in_sync: bool) -> LinkSync {
        LinkSync {
            in_sync,
            current: self.current,
            last: self.last,
            documents_to_receive: self.documents_to_receive,
            asked_ms: self.is_waiting.then_some(self.asked_at_ms),
        }
    }

    /// Records an incoming frame.
    pub(crate) fn received(&mut self, now_ms: u64, frame: &Frame) {
        match frame {
            Frame::Probe { all, .. } if self.equal_with == Some(*all) => {}
            Frame::InStep { .. } => {}
            Frame::Probe { .. }
            | Frame::Declined
            | Frame::Ranges(_)
            | Frame::Items(_)
            | Frame::Fetch(_)
            | Frame::Want(_) => {
                self.equal_with = None;
            }
            Frame::Changes(changes) if changes.repair => {
                let count = changes.documents.len() as u64;
                self.documents_to_receive = self.documents_to_receive.saturating_sub(count);
            }
            _ => return,
        }
        // If the answer to an earlier probe ended the wait, the next probe would again come before the answer to the last one.
        let was_waiting = self.is_waiting;
        self.is_waiting &= match frame {
            Frame::InStep { round } => *round != self.round,
            _ => matches!(frame, Frame::Probe { .. }),
        };
        if was_waiting && !self.is_waiting && !matches!(frame, Frame::Declined | Frame::Want(_)) {
            self.answered_count = self.asked_count;
        }
        let is_answer = std::mem::take(&mut self.is_our_turn_over);
        let current = self.current(now_ms);
        current.bytes_received += frame_bytes(frame) as u64;
        current.rounds += u32::from(is_answer || current.rounds == 0);
    }

    /// Records an outgoing frame.
    pub(crate) fn sent(&mut self, now_ms: u64, frame: &Encoded) {
        let bytes = frame.bytes.len() as u64;
        match frame.part {
            FrameRole::None => return,
            // `found_equal` has recorded the end already.
            FrameRole::Equal => {
                if let Some(last) = &mut self.last {
                    last.bytes_sent += bytes;
                }
                return;
            }
            FrameRole::Difference { requested } => {
                self.equal_with = None;
                self.documents_to_receive += requested;
            }
            FrameRole::Probe | FrameRole::Repair | FrameRole::Declined => {}
        }
        self.is_our_turn_over = true;
        self.current(now_ms).bytes_sent += bytes;
    }

    fn current(&mut self, now_ms: u64) -> &mut Reconciliation {
        self.current.get_or_insert(Reconciliation { began_ms: now_ms, ..Reconciliation::default() })
    }

    /// Records the peer's answer that both ends are equal. Returns whether it answers the last probe.
    pub(crate) fn confirmed(&mut self, now_ms: u64, round: u32) -> bool {
        if round == self.round {
            self.found_equal(now_ms, self.asked_with);
            (self.equal_count, self.answered_count) = (self.asked_count, self.asked_count);
        }
        round == self.round
    }

    /// Ends the reconciliation. `with`: summary of the documents that both ends have.
    fn found_equal(&mut self, now_ms: u64, with: Option<Summary>) {
        (self.is_equal, self.equal_at_ms, self.rounds_without_progress) = (true, Some(now_ms), 0);
        (self.equal_with, self.documents_to_receive, self.futile_probes_count) = (with, 0, 0);
        if let Some(done) = self.current.take() {
            self.last = Some(Reconciliation { ended_ms: Some(now_ms), ..done });
        }
    }

    /// Records the peer's probe.
    pub(crate) fn probed(&mut self, round: u32, all: Summary, pending: PendingChanges) {
        self.waiting_probe = Some((round, all, pending.received));
    }

    /// Returns round and summary of the peer's probe, once all changes received before it are committed.
    pub(crate) fn take_probe(&mut self, pending: PendingChanges) -> Option<(u32, Summary)> {
        let (round, theirs, _) = self.waiting_probe.take_if(|(_, _, after)| pending.committed >= *after)?;
        Some((round, theirs))
    }

    /// Records that the peer's probe has found both ends equal.
    pub(crate) fn answered_equal(&mut self, now_ms: u64, theirs: Summary) {
        self.found_equal(now_ms, Some(theirs));
        if !self.dialed {
            self.probe_at_ms = now_ms + 2 * limits::RECONCILE_EVERY_MS;
            self.probe_after = None;
        }
    }

    /// Returns whether no probe can be due, whatever the documents are.
    pub(crate) fn is_early(&self, now_ms: u64) -> bool {
        now_ms < self.probe_at_ms
    }

    /// Returns whether there is neither a probe to send nor one to answer.
    pub(crate) fn is_idle(&self, now_ms: u64) -> bool {
        self.waiting_probe.is_none() && self.is_early(now_ms)
    }

    /// Returns whether it is time for the next probe. `all`: summary of the documents that are compared.
    pub(crate) fn is_due(&mut self, now_ms: u64, all: Summary) -> bool {
        if now_ms >= self.probe_at_ms
            && let Some((since_ms, then)) = self.rest
        {
            let every = limits::RECONCILE_EVERY_MS;
            let is_steady = self.is_equal || self.futile_probes_count >= LASTING_PROBES_COUNT;
            let rest_ms = match all {
                all if all != then && self.is_thrifty && is_steady => {
                    if self.dialed {
                        QUIET_PUSHES_MS
                    } else {
                        2 * QUIET_PUSHES_MS
                    }
                }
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
    pub(crate) fn is_ready(&mut self, now_ms: u64, pending: PendingChanges, is_busy: bool) -> bool {
        if is_busy {
            (self.probe_at_ms, self.probe_after) = (now_ms + SETTLE_MS, None);
            return false;
        }
        pending.committed >= *self.probe_after.get_or_insert(pending.received)
    }

    /// Returns the next probe, and schedules the one after it. `all`: summary of the documents that are compared.
    pub(crate) fn probe(&mut self, now_ms: u64, all: Summary, rng: &mut impl Rng) -> Frame {
        let every = limits::RECONCILE_EVERY_MS;
        self.probe_at_ms = now_ms + every - every / 10 + rng.random_range(0..every / 5);
        self.probe_after = None;
        self.soon_since_ms = None;
        // Permanent differences, such as an unreadable document or a full disk, are checked less often.
        let is_same = self.asked_with.replace(all) == Some(all);
        let again = (self.rounds_without_progress + 1).min(FUTILE_MAX);
        self.rounds_without_progress = if is_same && !self.is_equal { again } else { 0 };
        self.round = self.round.wrapping_add(1);
        self.asked_count += 1;
        self.futile_probes_count = self.futile_probes_count.saturating_add(1);
        (self.asked_at_ms, self.is_waiting) = (now_ms, true);
        Frame::Probe { round: self.round, all }
    }
}

/// Returns the approximate size of a reconciliation frame, in bytes.
pub(super) fn frame_bytes(frame: &Frame) -> usize {
    let sparse = |parts: &[Option<[u8; 4]>]| 2 + 4 * parts.iter().flatten().count();
    let want =
        |want: &Want| 4 + want.doc.as_str().len() + 32 * (want.heads.as_slice().len() + want.have.len());
    let prefix = |prefix: Prefix| 2 + usize::from(prefix.depth()).div_ceil(2);
    HEADER_BYTES
        + match frame {
            Frame::Probe { .. } => 18,
            Frame::InStep { .. } => 4,
            Frame::Ranges(groups) => groups.iter().map(|it| prefix(it.prefix) + sparse(&it.parts)).sum(),
            Frame::Items(ranges) => ranges.iter().map(|it| prefix(it.prefix) + 24 * it.items.len()).sum(),
            Frame::Fetch(positions) => 2 + 16 * positions.len(),
            Frame::Want(wants) => wants.iter().map(want).sum(),
            Frame::Changes(ChangesFrame { documents, .. }) => {
                documents.iter().map(|(doc, chunks)| 4 + doc.as_str().len() + chunks.len()).sum()
            }
            _ => 0,
        }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn later_difference_ends_being_in_sync() {
        let all = Summary { count: 1, ..Summary::EMPTY };
        let mut reconciler = Reconciler::new(0, true);
        reconciler.probe(0, all, &mut StdRng::seed_from_u64(0));
        reconciler.confirmed(1, 1);
        assert!(reconciler.is_equal_with(all) && reconciler.was_equal_after(0));
        reconciler.received(2, &Frame::Probe { round: 1, all });
        assert!(reconciler.is_equal_with(all));
        reconciler.received(3, &Frame::Probe { round: 2, all: Summary::EMPTY });
        assert!(!reconciler.is_equal_with(all));
    }
}
