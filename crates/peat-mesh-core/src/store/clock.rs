//! The note in which a node keeps its [`StoredClock`] between two runs.

use super::{Store, StoreError};
use crate::clock::{StoredClock, StoredSpan};

const NOTE: &str = "clock";
/// The last write is searched among this many changes. Expiries can have followed it.
const LAST_CHANGES_COUNT: usize = 1_024;

/// Reads the note, and completes it with the time of the last change.
pub(crate) fn read_clock(store: &dyn Store) -> Result<StoredClock, StoreError> {
    let mut noted: StoredClock = serde_json::from_str(&store.note(NOTE)?).unwrap_or_default();
    let mut changed_ms = 0;
    // An earlier change can have the time of a clock that was ahead.
    let first_seq = store.last_seq()?.saturating_sub(LAST_CHANGES_COUNT as u64).max(noted.seq);
    let changes = store.changes_since(first_seq, LAST_CHANGES_COUNT)?;
    // A row that expires keeps the time of its write.
    let any = changes.last().filter(|_| noted.seq == 0);
    if let Some(last) = changes.iter().rfind(|change| !change.is_expired()).or(any) {
        changed_ms = store.record(&last.doc)?.map_or(0, |record| record.changed_ms);
    }
    let latest_ms = noted.latest_ms.max(changed_ms);
    // A jump gets a note of its own. So a later change shows that the node has run, or that version 0.2 has had the store.
    let run_ms = (latest_ms - noted.latest_ms).min(StoredClock::EVERY_MS);
    let settled_ms = noted.settled_ms.map_or(latest_ms, |ms| ms.saturating_add(run_ms));
    if noted.wall_ms.is_none() {
        let (mark, shown_ms) = (StoredSpan::GUESSED, (latest_ms - run_ms) as i64);
        let span = |(seq, from_ms)| StoredSpan { mark, seq, from_ms, shown_ms, is_guess: true };
        noted.spans.extend(noted.guessed.map(span));
        noted.has_had_peer = !store.sync_checkpoints()?.is_empty();
    }
    Ok(StoredClock { latest_ms, settled_ms: (latest_ms > 0).then_some(settled_ms), run_ms, ..noted })
}

/// Writes the note, together with the sequence number of the last change.
pub(crate) fn write_clock(store: &dyn Store, clock: &StoredClock) -> Result<(), StoreError> {
    let note = StoredClock { seq: store.last_seq()?, ..clock.clone() };
    // Numbers can always be printed.
    store.set_note(NOTE, &serde_json::to_string(&note).unwrap_or_default())
}
