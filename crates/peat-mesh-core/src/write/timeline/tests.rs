//! What the note of the timeline has, and when it is written.

use serde_json::{Value, json};

use super::*;
use crate::clock::Election;
use crate::store::{MemoryStore, Store, read_clock, write_clock};

const START_MS: u64 = 1_800_000_000_000;

/// One run of a node that is alone.
struct Run {
    timeline: ClockTimeline,
    election: Election,
}

impl Run {
    fn start(store: &MemoryStore, wall_ms: u64) -> Self {
        let (stored, reading) = (read_clock(store).unwrap(), ClockReading { running_ms: 0, wall_ms });
        let mut run =
            Self { election: Election::new(true, &stored, reading), timeline: ClockTimeline::new(stored, 7) };
        run.at(store, 0, wall_ms);
        run
    }

    fn at(&mut self, store: &MemoryStore, running_ms: u64, wall_ms: u64) {
        let reading = ClockReading { running_ms, wall_ms };
        self.election.decide(reading, &[]);
        self.timeline.set(&self.election.state, reading, 0);
        self.timeline.keep(store, false);
    }
}

fn note(store: &MemoryStore) -> Value {
    serde_json::from_str(&store.note("clock").unwrap()).unwrap_or_default()
}

fn after_a_peer() -> MemoryStore {
    let store = MemoryStore::new();
    let clock = StoredClock { has_had_peer: true, wall_ms: Some(START_MS), ..StoredClock::default() };
    write_clock(&store, &clock).unwrap();
    store
}

#[test]
fn starts_without_a_step_share_one_span() {
    let store = after_a_peer();
    for number in 0..100 {
        let mut run = Run::start(&store, START_MS + number * DAY_MS);
        run.timeline.before_rows(&store, number).unwrap();
        let spans = read_clock(&store).unwrap().spans;
        assert_eq!(Vec::from_iter(spans.iter().map(|span| (span.seq, span.from_ms))), [(0, START_MS)]);
    }
}

#[test]
fn node_that_never_had_a_peer_notes_no_span_of_a_clock_that_is_set() {
    let store = MemoryStore::new();
    let mut run = Run::start(&store, START_MS);
    run.timeline.before_rows(&store, 0).unwrap();
    run.at(&store, DAY_MS, START_MS + DAY_MS);
    assert_eq!((note(&store), run.timeline.note_due_ms()), (Value::Null, None));
}

#[test]
fn span_is_noted_again_after_ten_minutes_and_at_the_stop() {
    let store = after_a_peer();
    let mut run = Run::start(&store, START_MS);
    run.timeline.before_rows(&store, 0).unwrap();
    assert_eq!(run.timeline.note_due_ms(), Some(600_000));
    for (running_ms, noted_ms) in [(599_999, 0), (600_000, 600_000), (600_001, 600_000)] {
        run.at(&store, running_ms, START_MS + running_ms);
        assert_eq!(note(&store)["spans"][0]["shown_ms"], START_MS + noted_ms);
    }
    run.timeline.keep_at_stop(&store);
    assert_eq!(note(&store)["spans"][0]["shown_ms"], START_MS + 600_001);
}

#[test]
fn guess_of_version_0_5_continues_and_stays_readable_for_it() {
    let store = MemoryStore::new();
    let old = json!({"latest_ms": START_MS + 9, "settled_ms": START_MS + 9, "pending": null, "guessed": [4, START_MS]});
    store.set_note("clock", &old.to_string()).unwrap();
    let mut run = Run::start(&store, 0);
    assert_eq!((run.timeline.clock.mark, &note(&store)["guessed"]), (64, &old["guessed"]));
    run.at(&store, 1, START_MS + DAY_MS);
    assert_eq!(run.timeline.sweep_seq, Some(4));
}
