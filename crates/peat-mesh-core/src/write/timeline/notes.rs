//! When the timeline is stored, and what of it.
//!
//! A span with unsent writes is on disk before its first write, and until its sweep has ended.

use super::ClockTimeline;
use super::span::RowClock;
use crate::clock::{ClockReading, ClockRule, STEP_MS_MIN, StoredClock, StoredSpan};
use crate::latest::MARKS_COUNT;
use crate::store::{Store, StoreError, write_clock};

/// Wait after a note that has failed, in milliseconds.
const RETRY_AFTER_MS: u64 = 5_000;

/// The note on disk.
#[derive(Debug, Default)]
pub(super) struct ClockNotes {
    last: StoredClock,
    /// The clocks at that note; `None` if the time has had another base since.
    pub(super) reading: Option<ClockReading>,
    /// After a failure, the running time of the next attempt, in milliseconds.
    retry_ms: Option<u64>,
}

impl ClockNotes {
    pub(super) fn new(last: StoredClock) -> Self {
        Self { last, ..Self::default() }
    }

    /// Returns whether the note has these spans, and no others.
    fn has_spans(&self, spans: &[StoredSpan]) -> bool {
        let key = |span: &StoredSpan| (span.mark, span.seq, span.from_ms);
        self.last.spans.iter().map(key).eq(spans.iter().map(key))
    }

    /// Returns whether the note on disk is not good enough. `has_due_rows`: rows wait for their time.
    fn is_due(&self, note: &StoredClock, now: ClockReading, has_due_rows: bool) -> bool {
        let last = &self.last;
        if !self.has_spans(&note.spans)
            || note.awaited.is_some() != last.awaited.is_some()
            || note.has_had_peer != last.has_had_peer
            || note.floor_ms.is_some() != last.floor_ms.is_some()
        {
            return true;
        }
        let Some(then) = self.reading else { return has_due_rows || note.counts_on() };
        let is_old = now.running_ms >= then.running_ms + StoredClock::EVERY_MS;
        let floors = last.floor_ms.zip(note.floor_ms);
        // The next start would take a step of the wall clock for time without power.
        let has_moved = now.wall_base().abs_diff(then.wall_base()) > STEP_MS_MIN
            || floors.is_some_and(|(old, new)| then.base_of(old).abs_diff(now.base_of(new)) > STEP_MS_MIN);
        has_due_rows && (is_old || last.pending.is_some() != note.pending.is_some())
            || note.counts_on() && (is_old || has_moved)
    }
}

impl StoredClock {
    /// Returns whether the next start continues a clock of this run, and so must know how long the run was.
    fn counts_on(&self) -> bool {
        !self.spans.is_empty() || self.floor_ms.is_some()
    }
}

impl ClockTimeline {
    /// Stores the span of rows that are about to be committed after this sequence number.
    ///
    /// # Errors
    /// When the store fails. The rows must not be committed then, because a restart would make their dates final.
    pub(in crate::write) fn before_rows(&mut self, store: &dyn Store, seq: u64) -> Result<(), StoreError> {
        if self.clock.mark != 0 {
            self.clock.present.marked_seq.get_or_insert(seq);
        }
        let has_doubt = self.clock.present.has_doubt();
        match self.note().filter(|note| has_doubt && !self.notes.has_spans(&note.spans)) {
            Some(note) => self.write_note(store, note),
            None => Ok(()),
        }
    }

    /// Stores the time for the next start, if that is due. `has_due_rows`: rows wait for their time.
    pub(in crate::write) fn keep(&mut self, store: &dyn Store, has_due_rows: bool) {
        let is_paused = self.notes.retry_ms > Some(self.reading.running_ms);
        if let Some(note) =
            self.note().filter(|it| !is_paused && self.notes.is_due(it, self.reading, has_due_rows))
        {
            // An older note makes rows live longer after the next start.
            let _ = self.write_note(store, note);
        }
    }

    /// Stores how long the node has run, right before it stops.
    pub(in crate::write) fn keep_at_stop(&mut self, store: &dyn Store) {
        if let Some(note) = self.note().filter(StoredClock::counts_on) {
            // The last note stays, as after a power cut.
            let _ = self.write_note(store, note);
        }
    }

    /// Returns the running time at which [`keep`](Self::keep) has work without any other event, in milliseconds.
    pub(in crate::write) fn note_due_ms(&self) -> Option<u64> {
        let ClockNotes { last, reading, retry_ms } = &self.notes;
        let due_ms = reading.filter(|_| last.counts_on()).map(|then| then.running_ms + StoredClock::EVERY_MS);
        retry_ms.filter(|ms| *ms > self.reading.running_ms).or(due_ms)
    }

    fn write_note(&mut self, store: &dyn Store, note: StoredClock) -> Result<(), StoreError> {
        write_clock(store, &note)
            .inspect_err(|_| self.notes.retry_ms = Some(self.reading.running_ms + RETRY_AFTER_MS))?;
        self.notes = ClockNotes { last: note, reading: Some(self.reading), retry_ms: None };
        Ok(())
    }

    /// Returns what the next start must know; `None` until the time is set.
    fn note(&self) -> Option<StoredClock> {
        let (state, reading) = (self.state.as_ref()?, self.reading);
        let time = state.at(reading);
        let wait =
            |(base, at_ms): (i64, u64)| (reading.time_of(base), at_ms.saturating_sub(reading.running_ms));
        let spans = self.stored_spans();
        let guessed = spans.iter().find(|span| span.mark == StoredSpan::GUESSED);
        Some(StoredClock {
            latest_ms: time.now_ms.max(self.hidden_ms),
            settled_ms: Some(time.now_ms - time.unconfirmed_ms),
            pending: state.pending.map(wait),
            awaited: state.awaited.map(wait),
            guessed: guessed.map(|span| (span.seq, span.from_ms)),
            wall_ms: Some(reading.wall_ms),
            floor_ms: state.floor_base.map(|base| reading.time_of(base)),
            has_had_peer: self.has_had_peer,
            mark: self.mark,
            spans,
            ..StoredClock::default()
        })
    }

    fn stored_spans(&self) -> Vec<StoredSpan> {
        let (RowClock { present, past, misdated, .. }, running_ms) = (&self.clock, self.reading.running_ms);
        let corrected = misdated.iter().flat_map(|it| {
            let marks = (1..=MARKS_COUNT).filter(|mark| it.has_mark(*mark));
            let stored = move |mark| it.span.stored(mark, it.seq, running_ms);
            // The stamps of a guess can rise after a restart, and sent writes must keep theirs.
            marks.map(move |mark| StoredSpan { is_guess: it.span.is_guess && !it.is_sent, ..stored(mark) })
        });
        let unsent = past.iter().chain([present]).filter(|span| span.is_unsent);
        let unsent = unsent.filter_map(|span| Some(span.stored(span.mark, span.marked_seq?, running_ms)));
        // A node that always runs alone would keep its doubts for good.
        let keeps_all = self.has_had_peer && self.omitted != Some(ClockRule::StoredSpans);
        corrected.chain(unsent).filter(|span| span.is_guess || keeps_all).collect()
    }
}
