//! The bases that the time of this node has had, and which rows must be looked at again because it has changed.
//!
//! Until two wall clocks have shown a base, the stamps under it get a mark. If the base turns out wrong, *unsent* writes get new
//! stamps and deadlines. Writes that a peer can have get only new deadlines, because later writes and deletes refer to their stamps.

use std::sync::Arc;

use crate::clock::{
    ClockReading, ClockState, DAY_MS, DIFFERENCE_MS_MAX, NodeTime, STEP_MS_MIN, StoredClock, TimeSource,
};
use crate::latest::{DateError, MARKS_COUNT, Stamp};

/// Most earlier bases that are remembered.
const SPANS_COUNT_MAX: usize = 32;
/// Most changes that are looked at again after an error of under a minute. A node that runs alone for years has many.
const DRIFT_CHANGES_COUNT_MAX: u64 = 10_000;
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
    /// No marked stamp is earlier, in milliseconds since 1970. Marks repeat, so older stamps can look the same.
    marked_from_ms: u64,
    mark: u8,
    /// Whether no peer gets the writes with `mark` before their dates are checked.
    is_unsent: bool,
    /// The last sequence number before the first write with `mark`.
    marked_seq: Option<u64>,
    /// The earlier marks whose deadlines are still in doubt, one bit for each.
    sent_marks: u64,
    /// The last sequence number before the first write with one of those.
    sent_seq: Option<u64>,
}

impl ClockSpan {
    /// Counts the writes with the present mark as sent.
    fn release(&mut self) {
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
struct Misdated {
    span: ClockSpan,
    /// Whether these are the writes with the span's `sent_marks`, and not those with its `mark`.
    is_sent: bool,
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
    misdated: Arc<[Misdated]>,
}

impl RowClock {
    /// Converts the time of a stored change to the present base.
    pub(super) fn corrected_ms(&self, changed_ms: u64) -> u64 {
        let mut spans = [&self.present].into_iter().chain(self.past.iter().rev());
        let span = spans.find(|span| (span.from_ms..=span.to_ms + STEP_MS_MIN).contains(&changed_ms));
        changed_ms.saturating_add_signed(span.map_or(0, |span| self.present.base - span.base))
    }

    /// Returns how wrong the clock was that has made a stamp of this node.
    pub(super) fn error(&self, stamp: Stamp) -> DateError {
        // Corrected stamps get the present mark, and the sweep comes to their rows again.
        let mark = if stamp.mark() == self.present.mark { 0 } else { bit(stamp.mark()) };
        let has_made = |Misdated { span, is_sent }: &&Misdated| {
            let marks = if *is_sent { span.sent_marks } else { bit(span.mark) };
            marks & mark != 0 && span.marked_from_ms <= stamp.ms()
        };
        let error = |it: &Misdated| DateError { ms: self.present.base - it.span.base, is_sent: it.is_sent };
        self.misdated.iter().find(has_made).map(error).unwrap_or_default()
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
            let span = ClockSpan { base, from_ms, to_ms, mark, marked_seq, ..ClockSpan::default() };
            self.begin(ClockSpan { marked_from_ms: from_ms, is_unsent: true, ..span }, reading, time, seq);
        } else if base.abs_diff(present.base) > STEP_MS_MIN || is_guess != (present.mark == GUESSED) {
            self.begin(present, reading, time, seq);
        }
        self.clock.present.to_ms = self.clock.present.to_ms.max(now_ms);
        let is_present = |other: Option<i64>| other.is_some_and(|other| other.abs_diff(base) <= STEP_MS_MIN);
        let has_met = std::mem::replace(&mut self.dating, state.dating) != state.dating;
        if has_met {
            let may_be_later = time.source == TimeSource::Peers || time.unconfirmed_ms == 0;
            self.date_unsent(|span| span.mark != GUESSED, may_be_later, seq);
        }
        if state.is_agreed && is_present(Some(state.base)) && time.unconfirmed_ms <= DAY_MS {
            self.date_sent();
        }
        let is_unsent = is_guess || state.is_apart && !is_present(state.checked_base);
        let needs_mark = if self.clock.present.is_unsent { has_met || !is_unsent } else { is_unsent };
        if !is_guess && needs_mark && self.clock.present.marked_seq.is_some() {
            self.clock.present.release();
            self.clock.present.mark = self.next_mark();
        }
        self.clock.present.is_unsent = is_unsent;
        let is_final = !is_unsent && is_present(state.confirmed_base);
        if is_final {
            self.clock.present.release();
            (self.clock.present.sent_marks, self.clock.present.sent_seq) = (0, None);
        }
        self.clock.mark = if is_final { 0 } else { self.clock.present.mark };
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

    fn begin(&mut self, mut before: ClockSpan, reading: ClockReading, time: NodeTime, seq: u64) {
        let now_ms = time.now_ms;
        let base = reading.base_of(now_ms);
        let is_guess = time.source == TimeSource::Stored;
        let mark = if is_guess { GUESSED } else { self.next_mark() };
        if !before.is_unsent {
            before.release();
        }
        let dropped_count = (self.clock.past.len() + 1).saturating_sub(SPANS_COUNT_MAX);
        self.clock.past = self.clock.past.iter().copied().chain([before]).skip(dropped_count).collect();
        let span = ClockSpan { base, seq, mark, ..ClockSpan::default() };
        self.clock.present = ClockSpan { from_ms: now_ms, to_ms: now_ms, marked_from_ms: now_ms, ..span };
        self.noted = None;
        if base < before.base {
            for span in self.clock.past.iter().filter(|span| span.to_ms > now_ms + STEP_MS_MIN) {
                self.sweep_seq = Some(self.sweep_seq.unwrap_or(u64::MAX).min(span.seq));
                self.hidden_ms = self.hidden_ms.max(span.to_ms);
            }
        }
        if !is_guess {
            // Any clock is better than a guess.
            self.date_unsent(|span| span.mark == GUESSED, true, seq);
        }
    }

    /// Ends the wait of the unsent writes of some earlier spans. Stamps never fall again, so they rise only if `may_be_later`.
    fn date_unsent(&mut self, is_meant: impl Fn(&ClockSpan) -> bool, may_be_later: bool, last_seq: u64) {
        let mut past = self.clock.past.to_vec();
        for span in past.iter_mut().filter(|span| is_meant(span)) {
            let Some(seq) = span.marked_seq else { continue };
            let error_ms = self.clock.present.base - span.base;
            if error_ms.unsigned_abs() > STEP_MS_MIN && (may_be_later || error_ms < 0) {
                let is_drift = error_ms.unsigned_abs() <= DIFFERENCE_MS_MAX && span.mark != GUESSED;
                let first_seq = if is_drift { last_seq.saturating_sub(DRIFT_CHANGES_COUNT_MAX) } else { 0 };
                self.correct(Misdated { span: *span, is_sent: false }, seq.max(first_seq));
                span.marked_seq = None;
            }
            span.release();
        }
        self.clock.past = past.into();
    }

    /// Corrects the deadlines of the writes that peers can have.
    fn date_sent(&mut self) {
        let base = self.clock.present.base;
        let is_wrong = |span: &ClockSpan| span.base.abs_diff(base) > DIFFERENCE_MS_MAX;
        // This runs before each commit.
        if !self.clock.past.iter().any(|span| span.sent_seq.is_some() && is_wrong(span)) {
            return;
        }
        let mut past = self.clock.past.to_vec();
        for span in past.iter_mut().filter(|span| is_wrong(span)) {
            if let Some(seq) = span.sent_seq.take() {
                self.correct(Misdated { span: *span, is_sent: true }, seq);
            }
        }
        self.clock.past = past.into();
    }

    /// Plans a sweep from a sequence number on.
    fn correct(&mut self, misdated: Misdated, seq: u64) {
        let present = &mut self.clock.present;
        // The corrected stamps get the present mark, and its base can be wrong, too.
        present.marked_from_ms = present.marked_from_ms.min(misdated.span.marked_from_ms);
        self.clock.misdated = self.clock.misdated.iter().copied().chain([misdated]).collect();
        self.sweep_seq = Some(self.sweep_seq.unwrap_or(u64::MAX).min(seq));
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
        let guesses = past
            .iter()
            .chain(misdated.iter().map(|it| &it.span))
            .chain([present])
            .filter(|span| span.mark == GUESSED);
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
