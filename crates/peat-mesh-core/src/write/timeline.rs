//! The bases that the time of this node has had, and which rows must be looked at again because it has changed.
//!
//! Until two wall clocks have shown a base, the stamps under it get a mark. If the base turns out wrong, the marked writes get new
//! deadlines. Their stamps only rise if a peer's clock shows the error, and if no other node can have a copy, because later writes and
//! deletes refer to the stamps. A copy can exist once a write was sent or read for a backup, and after a restart, because the disk may
//! have been restored.
//!
//! - `span` has the periods with one base, and the error of each stamp.
//! - `notes` keeps the doubt of unsent writes on disk.

mod notes;
mod span;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use self::notes::ClockNotes;
pub(super) use self::span::RowClock;
use self::span::{ClockSpan, Misdated};
use crate::clock::{
    ClockReading, ClockRule, ClockState, DAY_MS, DIFFERENCE_MS_MAX, NodeTime, STEP_MS_MIN, StoredClock,
    StoredSpan, TimeSource,
};

/// Most earlier bases that are remembered. Each can occupy one of the marks.
const SPANS_COUNT_MAX: usize = 32;
/// Most changes that are looked at again after an error of under a minute. A node that runs alone for years has many.
const DRIFT_CHANGES_COUNT_MAX: u64 = 10_000;
const GUESSED: u8 = StoredSpan::GUESSED;

#[derive(Debug, Default)]
pub(super) struct ClockTimeline {
    pub(super) clock: RowClock,
    /// What the last run has left; `None` after the first time was set.
    stored: Option<StoredClock>,
    /// The arguments of the last call of [`ClockTimeline::set`].
    state: Option<ClockState>,
    reading: ClockReading,
    /// The last mark that a span got.
    mark: u8,
    /// The last [`ClockState::dating`] that was seen.
    pub(super) dating: u64,
    /// Whether a peer has told its time, or will: an invited device is not meant to run alone.
    pub(super) has_had_peer: bool,
    /// The rows that changed after this sequence number must be looked at.
    pub(super) sweep_seq: Option<u64>,
    /// The latest time by which those rows were hidden, in milliseconds since 1970.
    hidden_ms: u64,
    notes: ClockNotes,
    pub(super) omitted: Option<ClockRule>,
}

impl ClockTimeline {
    /// `random` selects the first mark of a store that has noted none, so that stamps of earlier runs rarely have it.
    pub(super) fn new(stored: StoredClock, random: u8) -> Self {
        Self {
            mark: if stored.mark == 0 { random } else { stored.mark } % GUESSED,
            has_had_peer: stored.has_had_peer,
            notes: ClockNotes::new(stored.clone()),
            stored: Some(stored),
            ..Self::default()
        }
    }

    /// Follows the time of the node. `seq` is the last sequence number.
    pub(super) fn set(&mut self, state: &ClockState, reading: ClockReading, seq: u64) -> NodeTime {
        let time = state.at(reading);
        let (now_ms, base) = (time.now_ms, reading.base_of(time.now_ms));
        let is_guess = time.source == TimeSource::Stored;
        // A guess stays in doubt among peers that don't know the time either, but those get its writes.
        if self.clock.present.is_guess && self.state.is_some_and(|before| !before.is_apart) {
            self.note_copies(seq);
        }
        (self.state, self.reading) = (Some(*state), reading);
        let present = self.clock.present;
        if let Some(stored) = self.stored.take() {
            self.start(&stored, time, seq);
        } else if base.abs_diff(present.base) > STEP_MS_MIN || is_guess != present.is_guess {
            self.begin(present, None, time, seq);
        }
        self.clock.present.to_ms = self.clock.present.to_ms.max(now_ms);
        let is_present = |other: Option<i64>| other.is_some_and(|other| other.abs_diff(base) <= STEP_MS_MIN);
        let has_met = std::mem::replace(&mut self.dating, state.dating) != state.dating;
        if has_met {
            self.has_had_peer = true;
            let may_be_later = time.source == TimeSource::Peers || time.unconfirmed_ms == 0;
            self.date_unsent(may_be_later, seq);
        }
        if self.has_had_peer && self.omitted != Some(ClockRule::CorrectionFirst) {
            // Otherwise, these writes would end by a time that their deadlines know nothing of.
            let settled_base = base.saturating_sub_unsigned(time.unconfirmed_ms + DIFFERENCE_MS_MAX);
            self.correct_unsent(|span| span.base < settled_base);
        }
        if state.is_agreed && is_present(Some(state.base)) && time.unconfirmed_ms <= DAY_MS {
            self.date_sent();
        }
        let is_unsent = is_guess || state.is_apart && !is_present(state.checked_base);
        let needs_mark = if self.clock.present.is_unsent { has_met || !is_unsent } else { is_unsent };
        if !is_guess && needs_mark && self.clock.present.marked_seq.is_some() {
            self.clock.present.release();
            self.clock.present.mark = self.next_mark(false);
        }
        self.clock.present.is_unsent = is_unsent;
        let is_final = !is_unsent && is_present(state.confirmed_base);
        if is_final {
            self.clock.present.release();
            (self.clock.present.sent_marks, self.clock.present.sent_seq) = (0, None);
        }
        self.clock.mark = if is_final { 0 } else { self.clock.present.mark };
        self.clock.lag_ms = now_ms - time.ended_ms;
        time
    }

    /// Continues the spans of earlier runs. The first span of this run is one of them, unless the time has made a step.
    fn start(&mut self, stored: &StoredClock, time: NodeTime, seq: u64) {
        let (passed_ms, base) = (stored.passed_ms(self.reading), self.reading.base_of(time.now_ms));
        let mut spans = Vec::from_iter(stored.spans.iter().map(|it| ClockSpan::restored(it, passed_ms, seq)));
        if self.omitted == Some(ClockRule::NotEarlier) {
            spans.iter_mut().for_each(|span| span.restarted_ms = 0);
        }
        let is_guess = time.source == TimeSource::Stored;
        let is_continued =
            |span: &ClockSpan| span.is_guess == is_guess && span.base.abs_diff(base) <= STEP_MS_MIN;
        let continued = spans.iter().rposition(is_continued).map(|at| spans.remove(at));
        // This one shows the rows again that the last run has hidden by a later time.
        let (base, from_ms, to_ms) = (self.reading.base_of(stored.latest_ms), time.now_ms, stored.latest_ms);
        spans.insert(0, ClockSpan { base, from_ms, to_ms, ..ClockSpan::default() });
        let last = spans.pop().unwrap_or_default();
        (self.clock.past, self.clock.copied_seq) = (spans.into(), seq);
        self.begin(last, continued, time, seq);
    }

    /// Makes `before` the newest of the past spans, and begins the next one. That takes over the writes of `continued`.
    fn begin(&mut self, mut before: ClockSpan, continued: Option<ClockSpan>, time: NodeTime, seq: u64) {
        let now_ms = time.now_ms;
        let (base, is_guess) = (self.reading.base_of(now_ms), time.source == TimeSource::Stored);
        if !before.is_unsent {
            before.release();
        }
        self.clock.past = self.clock.past.iter().copied().chain([before]).collect();
        let span = ClockSpan {
            base,
            seq,
            is_guess,
            from_ms: now_ms,
            to_ms: now_ms,
            uncopied_ms: now_ms,
            ..ClockSpan::default()
        };
        self.clock.present = match continued {
            Some(old) => ClockSpan {
                base,
                from_ms: old.from_ms.min(now_ms),
                to_ms: now_ms,
                marked_from_ms: old.marked_from_ms.min(now_ms),
                restarted_ms: old.restarted_ms.min(now_ms),
                uncopied_ms: now_ms,
                ..old
            },
            None => ClockSpan { mark: self.next_mark(is_guess), marked_from_ms: now_ms, ..span },
        };
        self.notes.reading = None;
        for span in
            self.clock.past.iter().filter(|span| base < span.base && span.to_ms > now_ms + STEP_MS_MIN)
        {
            self.sweep_seq = Some(self.sweep_seq.unwrap_or(u64::MAX).min(span.seq));
            self.hidden_ms = self.hidden_ms.max(span.to_ms);
        }
        // Any other time is better than a guess.
        self.correct_unsent(|span| span.is_guess && span.base.abs_diff(base) > STEP_MS_MIN);
        self.forget_oldest();
    }

    /// Keeps the number of spans within its limit. Unsent writes are not forgotten: they get the present time, and its doubt.
    fn forget_oldest(&mut self) {
        let mut past = self.clock.past.to_vec();
        while past.len() > SPANS_COUNT_MAX {
            let span = past.remove(past.iter().position(|span| !span.has_doubt()).unwrap_or(0));
            if let Some(seq) = span.marked_seq.filter(|_| self.has_had_peer || span.is_guess) {
                self.correct(span, false, seq);
            }
        }
        self.clock.past = past.into();
    }

    /// Gives the present time to the unsent writes of some earlier spans.
    fn correct_unsent(&mut self, is_meant: impl Fn(&ClockSpan) -> bool) {
        // This runs before each commit.
        if !self.clock.past.iter().any(|span| span.has_doubt() && is_meant(span)) {
            return;
        }
        let mut past = self.clock.past.to_vec();
        for span in past.iter_mut().filter(|span| is_meant(span)) {
            if let Some(seq) = span.marked_seq.take() {
                self.correct(*span, false, seq);
            }
        }
        self.clock.past = past.into();
    }

    /// Ends the wait of the unsent writes of earlier spans. Stamps never fall again, so they rise only if `may_be_later`.
    fn date_unsent(&mut self, may_be_later: bool, last_seq: u64) {
        let mut past = self.clock.past.to_vec();
        for span in &mut past {
            let Some(seq) = span.marked_seq else { continue };
            let error_ms = self.clock.present.base - span.base;
            if error_ms.unsigned_abs() > STEP_MS_MIN && (may_be_later || error_ms < 0) {
                let is_drift = error_ms.unsigned_abs() <= DIFFERENCE_MS_MAX && !span.is_guess;
                let first_seq = if is_drift { last_seq.saturating_sub(DRIFT_CHANGES_COUNT_MAX) } else { 0 };
                self.correct(*span, false, seq.max(first_seq));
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
                self.correct(*span, true, seq);
            }
        }
        self.clock.past = past.into();
    }

    /// Keeps the stamps of all rows up to the change `seq` from now on, because a backup or a peer can have them. Their deadlines can
    /// still move.
    pub(super) fn note_copies(&mut self, seq: u64) {
        let copied =
            |span: &ClockSpan| ClockSpan { uncopied_ms: span.uncopied_ms.max(span.to_ms + 1), ..*span };
        let RowClock { present, past, misdated, copied_seq, .. } = &mut self.clock;
        (*present, *past, *copied_seq) = (copied(present), past.iter().map(copied).collect(), seq);
        *misdated = misdated.iter().map(|it| Misdated { span: copied(&it.span), ..*it }).collect();
    }

    /// Plans a sweep for the writes of a span after the change `seq`.
    fn correct(&mut self, span: ClockSpan, is_sent: bool, seq: u64) {
        let present = &mut self.clock.present;
        let is_proven =
            self.state.is_some_and(|it| it.is_agreed && it.base.abs_diff(present.base) <= STEP_MS_MIN);
        let misdated = Misdated { span, is_sent, is_proven, seq };
        // The corrected stamps get the present mark, and its base can be wrong, too.
        present.marked_from_ms = present.marked_from_ms.min(misdated.span.marked_from_ms);
        self.clock.misdated = self.clock.misdated.iter().copied().chain([misdated]).collect();
        self.sweep_seq = Some(self.sweep_seq.unwrap_or(u64::MAX).min(misdated.seq));
    }

    /// Returns a mark that no write in doubt has. A guess prefers [`GUESSED`], the mark of [`StoredClock::guessed`].
    fn next_mark(&mut self, is_guess: bool) -> u8 {
        let RowClock { past, misdated, .. } = &self.clock;
        let is_free = |mark: &u8| {
            !past.iter().any(|span| span.has_doubt() && span.mark == *mark)
                && !misdated.iter().any(|it| it.has_mark(*mark))
        };
        if is_guess && is_free(&GUESSED) {
            return GUESSED;
        }
        let mut marks = (0..GUESSED - 1).map(|step| (self.mark + step) % (GUESSED - 1) + 1);
        self.mark = marks.find(is_free).unwrap_or(self.mark % (GUESSED - 1) + 1);
        self.mark
    }

    pub(super) fn end_sweep(&mut self) {
        (self.sweep_seq, self.hidden_ms, self.notes.reading) = (None, 0, None);
        self.clock.misdated = Arc::default();
    }
}
