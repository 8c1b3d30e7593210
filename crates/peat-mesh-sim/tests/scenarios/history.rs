//! The history checker finds violations, names the operations, and accepts everything that the model allows.

use peat_mesh_history::{History, Promise, Record, Recorder, Violation, check};
use peat_mesh_sim::{Kind, Profile, Run};
use serde_json::{Map, Value, json};

const DOC: &str = "d/1";

/// A history written by hand. Requests are numbered from 1.
#[derive(Default)]
struct Story {
    recorder: Recorder,
}

fn object(value: Value) -> Map<String, Value> {
    serde_json::from_value(value).unwrap()
}

impl Story {
    fn put(&self, node: &str, value: Value) -> u64 {
        let op = self.recorder.put("c", node, DOC, object(value.clone()));
        self.recorder.done(op, Some(value.to_string()), None);
        op
    }

    /// Records a put with the document that it replaced.
    fn put_over(&self, node: &str, over: Value, value: Value) -> u64 {
        let op = self.recorder.put("c", node, DOC, object(value.clone()));
        self.recorder.done(op, Some(value.to_string()), Some(object(over)));
        op
    }

    fn delete(&self, node: &str) -> u64 {
        let op = self.recorder.delete("c", node, DOC);
        self.recorder.done(op, None, None);
        op
    }

    fn get(&self, node: &str, value: Value) -> u64 {
        let op = self.recorder.get("c", node, DOC);
        let version = value.to_string();
        self.recorder.read(op, (!value.is_null()).then(|| (version, object(value))));
        op
    }

    /// Records that all nodes are idle and return `value`.
    fn end(&self, value: &Value) {
        self.recorder.quiet();
        ["alice", "bob", "carol"].iter().for_each(|node| _ = self.get(node, value.clone()));
    }

    #[track_caller]
    fn is_allowed(&self) {
        check(&self.recorder.history()).unwrap();
    }

    /// Checks that a violation of `promise` is found, and that it names these operations.
    #[track_caller]
    fn breaks(&self, promise: Promise, ops: &[u64]) {
        let violations = check(&self.recorder.history()).unwrap_err();
        let names = |violation: &&Violation| {
            violation.promise == promise
                && ops.iter().all(|op| violation.what.contains(&format!("op {op} (")))
        };
        assert!(violations.iter().any(|violation| names(&violation)), "{violations:#?}");
    }
}

#[test]
fn a_lost_write_is_found() {
    let story = Story::default();
    let lost = story.put("alice", json!({"a": 1}));
    let last = story.put("bob", json!({"b": 2}));
    story.get("alice", json!({"a": 1, "b": 2}));
    assert_eq!((lost, last), (1, 2));
    story.end(&json!({"b": 2}));
    // A read at Alice's node showed both puts, so Bob's put has not removed that of Alice.
    story.breaks(Promise::ReadYourWrites, &[lost]);

    // This read is not needed if the history has the document that Bob's put replaced.
    let story = Story::default();
    let lost = story.put("alice", json!({"a": 1}));
    story.put_over("bob", json!({}), json!({"b": 2}));
    story.end(&json!({"b": 2}));
    story.breaks(Promise::Durability, &[lost]);
    story.breaks(Promise::ReadYourWrites, &[lost]);
}

#[test]
fn a_lost_document_is_found() {
    let story = Story::default();
    let lost = story.put("alice", json!({"a": 1}));
    story.end(&Value::Null);
    story.breaks(Promise::ReadYourWrites, &[lost]);
    story.breaks(Promise::Durability, &[lost]);
}

#[test]
fn a_write_on_a_lost_disk_may_be_missing() {
    let story = Story::default();
    story.put("alice", json!({"a": 1}));
    story.recorder.lost("alice");
    story.end(&Value::Null);
    story.is_allowed();

    let story = Story::default();
    let kept = story.put("alice", json!({"a": 1}));
    story.get("bob", json!({"a": 1}));
    story.recorder.lost("alice");
    story.end(&Value::Null);
    story.breaks(Promise::MonotonicReads, &[kept]);
}

#[test]
fn a_read_without_an_acknowledged_write_is_found() {
    let story = Story::default();
    let old = story.put("alice", json!({"a": 1}));
    let new = story.put("alice", json!({"a": 2}));
    let read = story.get("alice", json!({"a": 1}));
    story.breaks(Promise::ReadYourWrites, &[old, new, read]);
}

#[test]
fn another_node_may_return_an_older_state() {
    let story = Story::default();
    story.put("alice", json!({"a": 1}));
    story.put("alice", json!({"a": 2}));
    story.get("bob", Value::Null);
    story.get("bob", json!({"a": 1}));
    story.get("bob", json!({"a": 2}));
    story.end(&json!({"a": 2}));
    story.is_allowed();
}

#[test]
fn a_read_of_an_older_state_is_found() {
    let story = Story::default();
    let old = story.put("alice", json!({"a": 1}));
    let new = story.put("alice", json!({"a": 2}));
    let first = story.get("bob", json!({"a": 2}));
    let second = story.get("bob", json!({"a": 1}));
    story.breaks(Promise::MonotonicReads, &[old, new, first, second]);
}

#[test]
fn either_of_two_concurrent_writes_may_win() {
    for winner in [1, 2] {
        let story = Story::default();
        story.put("alice", json!({"a": 1}));
        story.put("bob", json!({"a": 2}));
        story.end(&json!({"a": winner}));
        story.is_allowed();
    }
}

#[test]
fn a_phantom_is_found() {
    let story = Story::default();
    story.put("alice", json!({"a": 1, "list": [1, 2]}));
    let read = story.get("alice", json!({"a": 7, "list": [1, 2]}));
    story.breaks(Promise::NoPhantoms, &[read]);

    let story = Story::default();
    story.put("alice", json!({"list": [1, 2]}));
    let read = story.get("bob", json!({"list": [1, 3]}));
    story.breaks(Promise::NoPhantoms, &[read]);

    let story = Story::default();
    let op = story.recorder.put("c", "alice", DOC, object(json!({"a": 1})));
    story.recorder.fail(op, "507 the disk is full");
    let read = story.get("alice", json!({"a": 1}));
    story.breaks(Promise::NoPhantoms, &[read]);
}

#[test]
fn a_write_without_an_answer_may_have_no_effect() {
    for found in [Value::Null, json!({"a": 1})] {
        let story = Story::default();
        let op = story.recorder.put("c", "alice", DOC, object(json!({"a": 1})));
        story.recorder.unknown(op, "the connection broke", None);
        story.end(&found);
        story.is_allowed();
    }
}

#[test]
fn a_violation_of_causal_order_is_found() {
    // Bob's node had a = 1 when it accepted b = 2, so no read may return b without a.
    let story = Story::default();
    let cause = story.put("alice", json!({"a": 1}));
    story.get("bob", json!({"a": 1}));
    story.put_over("bob", json!({"a": 1}), json!({"a": 1, "b": 2}));
    let read = story.get("carol", json!({"b": 2}));
    story.breaks(Promise::CausalOrder, &[cause, read]);
}

#[test]
fn a_partial_write_is_found() {
    let story = Story::default();
    let write = story.put("alice", json!({"a": 1, "b": {"c": 2}}));
    let read = story.get("bob", json!({"a": 1}));
    story.breaks(Promise::CausalOrder, &[write, read]);
}

#[test]
fn a_deleted_document_that_returns_is_found() {
    let story = Story::default();
    story.put("alice", json!({"a": 1}));
    let delete = story.delete("alice");
    story.get("alice", Value::Null);
    let read = story.get("alice", json!({"a": 1}));
    story.breaks(Promise::Deletes, &[delete, read]);
}

#[test]
fn a_lost_delete_is_found_in_the_final_state() {
    let story = Story::default();
    story.put("alice", json!({"a": 1}));
    let delete = story.delete("alice");
    story.end(&json!({"a": 1}));
    story.breaks(Promise::Deletes, &[delete]);
}

#[test]
fn a_put_concurrent_with_or_after_a_delete_survives() {
    let story = Story::default();
    story.put("alice", json!({"a": 1}));
    story.get("bob", json!({"a": 1}));
    story.delete("alice");
    let edit = story.put_over("bob", json!({"a": 1}), json!({"a": 1, "b": 2}));
    story.end(&json!({"a": 1, "b": 2}));
    story.is_allowed();

    let story = Story::default();
    story.put("alice", json!({"a": 1}));
    story.delete("alice");
    let again = story.put("alice", json!({"b": 2}));
    story.end(&Value::Null);
    story.breaks(Promise::ReadYourWrites, &[again]);
    assert_eq!((edit, again), (4, 3));
}

#[test]
fn different_final_states_are_found() {
    let story = Story::default();
    story.put("alice", json!({"a": 1}));
    story.put("bob", json!({"a": 2}));
    story.recorder.quiet();
    let alice = story.get("alice", json!({"a": 1}));
    let bob = story.get("bob", json!({"a": 2}));
    story.breaks(Promise::Convergence, &[alice, bob]);
}

#[test]
fn one_version_with_two_contents_is_found() {
    let story = Story::default();
    let put = story.put("alice", json!({"a": 1}));
    let read = story.recorder.get("c", "bob", DOC);
    story.recorder.read(read, Some((json!({"a": 1}).to_string(), object(json!({})))));
    story.breaks(Promise::Versions, &[put, read]);
}

#[test]
fn a_change_that_no_stream_reports_is_found() {
    let story = Story::default();
    let stream = story.recorder.stream("alice", Some(0));
    let first = story.put("alice", json!({"a": 1}));
    story.recorder.event(stream, 1, DOC, "put", &json!({"a": 1}).to_string());
    let second = story.put("alice", json!({"a": 2}));
    story.breaks(Promise::Events, &[second]);
    assert!(first < second);
    // A reader that reconnects may get only the newest change of each document.
    story.put("alice", json!({"a": 3}));
    let stream = story.recorder.stream("alice", Some(1));
    story.recorder.event(stream, 3, DOC, "put", &json!({"a": 3}).to_string());
    story.is_allowed();
}

#[test]
fn unordered_and_contradictory_events_are_found() {
    let story = Story::default();
    let stream = story.recorder.stream("alice", None);
    story.recorder.event(stream, 2, DOC, "put", "x");
    story.recorder.event(stream, 2, DOC, "put", "x");
    story.breaks(Promise::Events, &[]);

    let story = Story::default();
    for version in ["x", "y"] {
        let stream = story.recorder.stream("alice", Some(1));
        story.recorder.event(stream, 2, DOC, "put", version);
    }
    story.breaks(Promise::Events, &[]);
}

#[test]
fn events_prove_what_a_put_replaced() {
    // The events have no gap, so the last put replaced {"b": 1}. It cannot have removed a = 1.
    let story = Story::default();
    let stream = story.recorder.stream("bob", Some(0));
    let lost = story.put("alice", json!({"a": 1}));
    story.put("bob", json!({"b": 1}));
    story.put("bob", json!({"b": 2}));
    story.recorder.event(stream, 1, DOC, "put", &json!({"b": 1}).to_string());
    story.recorder.event(stream, 2, DOC, "put", &json!({"b": 2}).to_string());
    story.end(&json!({"b": 2}));
    story.breaks(Promise::Durability, &[lost]);
}

/// Removes a key from all final reads, as if all nodes had lost it. Returns the key. It is the newest one of its document, because the
/// checker must allow for each later delete that may have seen it.
fn lose_a_key(history: &mut History) -> Option<String> {
    let quiet = history.records.iter().position(|record| *record == Record::Quiet)?;
    let last = &mut history.records[quiet..];
    let numbered = |key: &String| Some((key.strip_prefix('k')?.parse::<u64>().ok()?, key.clone()));
    let read = last.iter().find_map(|record| match record {
        Record::Ok(answer) => answer.value.as_ref()?.keys().filter_map(numbered).max(),
        _ => None,
    });
    let (_, key) = read?;
    for record in last {
        if let Record::Ok(answer) = record
            && let Some(value) = &mut answer.value
            && value.remove(&key).is_some()
        {
            answer.version = None;
        }
    }
    Some(key)
}

#[test]
#[ignore = "extended: a large simulation"]
fn a_key_removed_from_a_simulated_history_is_missed() {
    const SEEDS: u64 = 12;
    let is_rough = |run: &Run| run.profile == Profile::Hostile && run.mesh_size() == 5;
    let rough = crate::random::first_runs(Kind::History, 100).filter(is_rough);
    let found = rough.take(SEEDS as usize).filter(|run| {
        let mut history = run.assert_passes().history.unwrap();
        let Some(key) = lose_a_key(&mut history) else { return false };
        // In some histories, a write with unknown effects may have removed the key.
        let missed = format!("shows {key} missing");
        check(&history)
            .is_err_and(|violations| violations.iter().any(|violation| violation.what.contains(&missed)))
    });
    let found = found.count();
    assert!(found > SEEDS as usize / 2, "only {found} of {SEEDS}");
}

#[test]
fn a_history_survives_printing_and_parsing() {
    let outcome = crate::random::runs(Kind::History, 10).next().unwrap().assert_passes();
    let history = outcome.history.unwrap();
    let again = History::parse(&history.to_string()).unwrap();
    assert_eq!(again, history);
    assert_eq!(check(&again).unwrap(), outcome.report.unwrap().history);
    let error = History::parse("{\"type\":\"quiet\"}\n{\"type\":\"rumor\"}\n").unwrap_err();
    assert!(error.starts_with("line 2: ") && error.contains("rumor"), "{error}");
}
