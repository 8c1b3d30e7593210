//! The bases that the time of this node has had, and which rows must be looked at again because it has changed.

use std::sync::Arc;

use crate::clock::{ClockReading, ClockState, NodeTime, STEP_MS_MIN, StoredClock, TimeSource};
use crate::latest::{MARKS_COUNT, Stamp};

/// Most earlier bases that are remembered.
const SPANS_COUNT_MAX: usize = 32;
/// The mark of writes without a clock. It is the same in each run, because the guessed time continues after a restart.
const GUESSED: u8 = MARKS_COUNT;

/// A period in which the time of the node had one base.
#[derive(Debug, Clone, Copy, Default)]
struct ClockSpan {
    base: i64,
    /// The first and the last time that the writer has used, in milliseconds since 1970.
    from_ms: u64,
    to_ms: u64,
    /// The last sequence number before the span.
    seq: u64,
    mark: u8,
    /// The last sequence number before the first marked write that still waits for its date.
    marked_seq: Option<u64>,
}

/// What a commit needs to know about the time besides the time itself.
#[derive(Debug, Clone, Default)]
pub(super) struct RowClock {
    /// Rows end by a time that is this much earlier, in milliseconds.
    pub(super) lag_ms: u64,
    /// The mark for new stamps.
    pub(super) mark: u8,
    present: ClockSpan,
    /// The newest one is last.
    past: Arc<[ClockSpan]>,
    /// The spans whose writes get their right dates now.
    misdated: Arc<[ClockSpan]>,
}

impl RowClock {
    /// Converts the time of a stored change to the present base.
    pub(super) fn corrected_ms(&self, changed_ms: u64) -> u64 {
        let mut spans = [&self.present].into_iter().chain(self.past.iter().rev());
        let span = spans.find(|span| (span.from_ms..=span.to_ms + STEP_MS_MIN).contains(&changed_ms));
        changed_ms.saturating_add_signed(span.map_or(0, |span| self.present.base - span.base))
    }

    /// Returns what must be added to the clock that has made a stamp of this node, in milliseconds.
    pub(super) fn error_ms(&self, stamp: Stamp) -> i64 {
        let span = self.misdated.iter().find(|span| span.mark == stamp.mark() && span.from_ms <= stamp.ms());
        span.map_or(0, |span| self.present.base - span.base)
    }

    pub(super) fn has_misdated(&self) -> bool {
        !self.misdated.is_empty()
    }
}

#[derive(Debug, Default)]
pub(super) struct ClockTimeline {
    pub(super) clock: RowClock,
    /// What the last run has left; `None` after the first time was set.
    stored: Option<StoredClock>,
    /// The last mark that a span got.
    mark: u8,
    /// The last [`ClockState::dating`] that was seen.
    pub(super) dating: u64,
    /// The rows that changed after this sequence number must be looked at.
    pub(super) sweep_seq: Option<u64>,
    /// The latest time by which those rows were hidden, in milliseconds since 1970.
    hidden_ms: u64,
    /// What the next start must know; `None` until the time is set.
    note: Option<StoredClock>,
    /// The last note that was written.
    noted: Option<StoredClock>,
}

impl ClockTimeline {
    /// `random` selects the first mark, so that stamps of earlier runs rarely have it.
    pub(super) fn new(stored: StoredClock, random: u8) -> Self {
        Self { stored: Some(stored), mark: random % GUESSED, ..Self::default() }
    }

    /// Follows the time of the node. `seq` is the last sequence number.
    pub(super) fn set(&mut self, state: &ClockState, reading: ClockReading, seq: u64) -> NodeTime {
        let time = state.at(reading);
        let (now_ms, base) = (time.now_ms, reading.base_of(time.now_ms));
        let is_guess = time.source == TimeSource::Stored;
        let present = self.clock.present;
        if let Some(stored) = self.stored.take() {
            let (marked_seq, from_ms) = stored.guessed.map_or((None, now_ms), |(seq, ms)| (Some(seq), ms));
            let (base, to_ms) = (reading.base_of(stored.latest_ms), stored.latest_ms);
            let mark = if marked_seq.is_some() { GUESSED } else { 0 };
            self.begin(ClockSpan { base, from_ms, to_ms, seq: 0, mark, marked_seq }, reading, time, seq);
        } else if base.abs_diff(present.base) > STEP_MS_MIN || is_guess != (present.mark == GUESSED) {
            self.begin(present, reading, time, seq);
        }
        self.clock.present.to_ms = self.clock.present.to_ms.max(now_ms);
        if self.dating != state.dating {
            self.dating = state.dating;
            let is_sure = time.source == TimeSource::Peers || time.unconfirmed_ms == 0;
            self.end_doubt(|span| span.mark != GUESSED, is_sure);
            if !is_guess {
                (self.clock.present.mark, self.clock.present.marked_seq) = (self.next_mark(), None);
            }
        }
        let is_checked = state.checked_base.is_some_and(|checked| checked.abs_diff(base) <= STEP_MS_MIN);
        self.clock.mark = if is_guess || state.is_apart && !is_checked { self.clock.present.mark } else { 0 };
        self.clock.lag_ms = now_ms - time.ended_ms;
        let pending =
            |(jump, at_ms): (i64, u64)| (reading.time_of(jump), at_ms.saturating_sub(reading.running_ms));
        self.note = Some(StoredClock {
            latest_ms: now_ms,
            settled_ms: Some(now_ms - time.unconfirmed_ms),
            pending: state.pending.map(pending),
            guessed: None,
        });
        time
    }

    fn begin(&mut self, before: ClockSpan, reading: ClockReading, time: NodeTime, seq: u64) {
        let (now_ms, is_guess) = (time.now_ms, time.source == TimeSource::Stored);
        let (base, mark) = (reading.base_of(now_ms), if is_guess { GUESSED } else { self.next_mark() });
        let dropped_count = (self.clock.past.len() + 1).saturating_sub(SPANS_COUNT_MAX);
        self.clock.past = self.clock.past.iter().copied().chain([before]).skip(dropped_count).collect();
        self.clock.present = ClockSpan { base, from_ms: now_ms, to_ms: now_ms, seq, mark, marked_seq: None };
        self.noted = None;
        if base < before.base {
            for span in self.clock.past.iter().filter(|span| span.to_ms > now_ms + STEP_MS_MIN) {
                self.sweep_seq = Some(self.sweep_seq.unwrap_or(u64::MAX).min(span.seq));
                self.hidden_ms = self.hidden_ms.max(span.to_ms);
            }
        }
        if !is_guess {
            // Any clock is better than a guess.
            self.end_doubt(|span| span.mark == GUESSED, true);
        }
    }

    /// Ends the wait of some earlier spans for their dates. `is_sure`: the present base is the right one.
    fn end_doubt(&mut self, is_meant: impl Fn(&ClockSpan) -> bool, is_sure: bool) {
        let (mut past, mut misdated) = (self.clock.past.to_vec(), self.clock.misdated.to_vec());
        for span in past.iter_mut().filter(|span| is_meant(span)) {
            if let Some(seq) = span.marked_seq
                && is_sure
                && span.base.abs_diff(self.clock.present.base) > STEP_MS_MIN
            {
                misdated.push(*span);
                self.sweep_seq = Some(self.sweep_seq.unwrap_or(u64::MAX).min(seq));
            }
            span.marked_seq = None;
        }
        (self.clock.past, self.clock.misdated) = (past.into(), misdated.into());
    }

    fn next_mark(&mut self) -> u8 {
        self.mark = self.mark % (GUESSED - 1) + 1;
        self.mark
    }

    /// Records that the commit after this sequence number has rows.
    pub(super) fn writing(&mut self, seq: u64) {
        if self.clock.mark != 0 {
            self.clock.present.marked_seq.get_or_insert(seq);
        }
    }

    pub(super) fn end_sweep(&mut self) {
        (self.sweep_seq, self.hidden_ms, self.noted) = (None, 0, None);
        self.clock.misdated = Arc::default();
    }

    /// Returns the note for the next start, once, if the stored one is not good enough. `has_due_rows`: rows wait for their time.
    pub(super) fn take_note(&mut self, has_due_rows: bool) -> Option<StoredClock> {
        let RowClock { present, past, misdated, .. } = &self.clock;
        let guesses = past.iter().chain(misdated.iter()).chain([present]).filter(|span| span.mark == GUESSED);
        let guessed = guesses.filter_map(|span| Some((span.marked_seq?, span.from_ms))).min();
        let note = self.note?;
        let note = StoredClock { latest_ms: note.latest_ms.max(self.hidden_ms), guessed, ..note };
        let is_due = match self.noted {
            None => {
                has_due_rows
                    || guessed.is_some()
                    || past.iter().any(|span| span.mark == GUESSED && span.seq == 0)
            }
            Some(noted) => {
                let is_old = noted.latest_ms.abs_diff(note.latest_ms) >= StoredClock::EVERY_MS;
                noted.guessed != guessed
                    || has_due_rows && (is_old || noted.pending.is_some() != note.pending.is_some())
            }
        };
        is_due.then(|| *self.noted.insert(note))
    }
}
