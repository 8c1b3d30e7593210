//! The periods in which the time of a node had one base, and what a commit knows about them.

use std::sync::Arc;

use crate::clock::{STEP_MS_MIN, StoredSpan};
use crate::id::NodeTag;
use crate::latest::{DateError, MARKS_COUNT, Stamp};

/// A period in which the time of the node had one base.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ClockSpan {
    pub(super) base: i64,
    /// The first and the last time that the writer has used, in milliseconds since 1970.
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
    /// The last sequence number before the span.
    pub(super) seq: u64,
    /// No marked stamp is earlier, in milliseconds since 1970. Marks repeat, so older stamps can look the same.
    pub(super) marked_from_ms: u64,
    /// Earlier stamps are from an earlier run, in milliseconds since 1970.
    pub(super) restarted_ms: u64,
    /// Earlier stamps never rise, because they can be in a backup or on a copy of the disk, in milliseconds since 1970.
    pub(super) uncopied_ms: u64,
    pub(super) mark: u8,
    /// Whether the node has no clock, and guesses the time.
    pub(super) is_guess: bool,
    /// Whether no peer gets the writes with `mark` before their dates are checked.
    pub(super) is_unsent: bool,
    /// The last sequence number before the first write with `mark`.
    pub(super) marked_seq: Option<u64>,
    /// The earlier marks whose deadlines are still in doubt, one bit for each.
    pub(super) sent_marks: u64,
    /// The last sequence number before the first write with one of those.
    pub(super) sent_seq: Option<u64>,
}

impl ClockSpan {
    /// Returns a span of an earlier run. `passed_ms` lies between its note and the start of this run.
    pub(super) fn restored(stored: &StoredSpan, passed_ms: u64, last_seq: u64) -> Self {
        let StoredSpan { mark, seq, from_ms, shown_ms, is_guess } = *stored;
        let base = shown_ms.saturating_add_unsigned(passed_ms);
        Self {
            base,
            // A clock that was set can have been right, so the times of its changes stay.
            from_ms: if is_guess { from_ms } else { u64::MAX },
            to_ms: if is_guess { base.max(0).unsigned_abs() } else { 0 },
            seq: last_seq,
            marked_from_ms: from_ms,
            restarted_ms: u64::MAX,
            uncopied_ms: u64::MAX,
            mark: mark.min(MARKS_COUNT),
            is_guess,
            is_unsent: true,
            marked_seq: Some(seq),
            ..Self::default()
        }
    }

    /// Returns what the next start needs of the writes with one mark.
    pub(super) fn stored(&self, mark: u8, seq: u64, running_ms: u64) -> StoredSpan {
        let shown_ms = self.base.saturating_add_unsigned(running_ms);
        StoredSpan { mark, seq, from_ms: self.marked_from_ms, shown_ms, is_guess: self.is_guess }
    }

    /// Returns whether the span has writes that no peer has, and whose dates no peer has checked.
    pub(super) fn has_doubt(&self) -> bool {
        self.is_unsent && self.marked_seq.is_some()
    }

    /// Counts the writes with the present mark as sent.
    pub(super) fn release(&mut self) {
        if let Some(seq) = self.marked_seq.take() {
            self.sent_marks |= bit(self.mark);
            self.sent_seq.get_or_insert(seq);
        }
    }
}

fn bit(mark: u8) -> u64 {
    mark.checked_sub(1).map_or(0, |number| 1 << number)
}

/// Writes that get their right dates now.
#[derive(Debug, Clone, Copy)]
pub(super) struct Misdated {
    pub(super) span: ClockSpan,
    /// Whether these are the writes with the span's `sent_marks`, and not those with its `mark`.
    pub(super) is_sent: bool,
    /// Whether a connected peer has the time by which they are corrected.
    pub(super) is_proven: bool,
    /// The last sequence number before the first of them.
    pub(super) seq: u64,
}

impl Misdated {
    pub(super) fn has_mark(&self, mark: u8) -> bool {
        bit(mark) & if self.is_sent { self.span.sent_marks } else { bit(self.span.mark) } != 0
    }
}

/// What a commit needs to know about the time besides the time itself.
#[derive(Debug, Clone, Default)]
pub(in crate::write) struct RowClock {
    /// Rows end by a time that is this much earlier, in milliseconds.
    pub(in crate::write) lag_ms: u64,
    /// The mark for new stamps.
    pub(in crate::write) mark: u8,
    /// The tags of the keys that this node has had, including the present one.
    pub(in crate::write) tags: Arc<[NodeTag]>,
    /// The last change before the start or the last backup. Another node can get a copy of the rows up to that one.
    pub(super) copied_seq: u64,
    pub(super) present: ClockSpan,
    /// The newest one is last.
    pub(super) past: Arc<[ClockSpan]>,
    pub(super) misdated: Arc<[Misdated]>,
}

impl RowClock {
    /// Converts the time of a stored change to the present base.
    pub(in crate::write) fn corrected_ms(&self, changed_ms: u64) -> u64 {
        let mut spans = [&self.present].into_iter().chain(self.past.iter().rev());
        let span = spans.find(|span| (span.from_ms..=span.to_ms + STEP_MS_MIN).contains(&changed_ms));
        changed_ms.saturating_add_signed(span.map_or(0, |span| self.present.base - span.base))
    }

    /// Returns how wrong the clock was that has made a stamp of this node; `None` if the stamp needs no correction. `seq` is the last
    /// change of its row.
    pub(in crate::write) fn error(&self, stamp: Stamp, seq: u64) -> Option<DateError> {
        // Corrected stamps get the present mark, and the sweep comes to their rows again.
        let mark = Some(stamp.mark()).filter(|mark| *mark != self.present.mark)?;
        let has_made = |it: &&Misdated| it.has_mark(mark) && it.span.marked_from_ms <= stamp.ms();
        let Misdated { span, is_sent, is_proven, .. } = self.misdated.iter().find(has_made)?;
        // A raised write would beat the edit of someone who has seen a copy of it.
        let may_be_copied = *is_sent || seq <= self.copied_seq || stamp.ms() < span.uncopied_ms;
        Some(DateError {
            ms: self.present.base - span.base,
            keeps_stamp: may_be_copied || !is_proven,
            is_earlier_run: stamp.ms() < span.restarted_ms,
        })
    }

    pub(in crate::write) fn has_misdated(&self) -> bool {
        !self.misdated.is_empty()
    }

    /// Returns whether new writes can get other dates before a peer has them.
    pub(in crate::write) fn is_in_doubt(&self) -> bool {
        self.present.is_unsent
    }

    /// Returns whether a write gets the same dates by both clocks.
    pub(in crate::write) fn dates_like(&self, other: &Self) -> bool {
        (self.mark, self.present.base) == (other.mark, other.present.base)
    }
}
