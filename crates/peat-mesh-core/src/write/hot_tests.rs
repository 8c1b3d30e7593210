//! Documents with many changes: the next one needs no history, whatever happened before.

use std::sync::atomic::Ordering;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::test_disk::TestDisk;
use super::*;
use crate::document::Document;
use crate::id::{ConnId, NodeName};

const DOC: &str = "cars/7";

fn peer() -> Source {
    Source::Peer {
        conn: ConnId(1),
        name: NodeName::new("peer").unwrap(),
        audience: [].into(),
        repair: false,
        met: Default::default(),
        is_authority: false,
    }
}

/// A node with one document, and a copy of the document that has always kept its whole history.
struct Node {
    disk: TestDisk,
    writer: DocumentWriter,
    actor: u8,
    full: Document,
    at: u64,
}

impl Node {
    fn new(actor: u8) -> Self {
        let disk = TestDisk::default();
        let writer = DocumentWriter::new(&disk, [actor; 16]).unwrap();
        Self { disk, writer, actor, full: Document::new(&ActorId::from([99; 16])), at: 0 }
    }

    fn restart(&mut self) {
        self.actor += 2;
        self.writer = DocumentWriter::new(&self.disk, [self.actor; 16]).unwrap();
    }

    /// Writes, and checks that the store has the same document as the one with its whole history.
    fn run(&mut self, work: WriteOp) -> Option<Committed> {
        let source = if matches!(work, WriteOp::Merge(_)) { peer() } else { Source::Client };
        let request = WriteRequest::new(DOC.parse().unwrap(), work, source);
        self.at += 1;
        let done = self.writer.run(&self.disk, [request], self.at).remove(0).result.ok()?;
        if done.seq.is_some() {
            assert_eq!(self.full.merge(&done.new).unwrap().new, done.new);
        }
        assert!(!done.missing);
        assert_eq!(done.heads, self.full.heads());
        let stored = self.disk.store.document(&DOC.parse().unwrap()).unwrap().map(|stored| stored.json);
        assert_eq!(stored, (!self.full.is_deleted()).then(|| self.full.to_json().unwrap()));
        Some(done)
    }

    fn set(&mut self, key: &str, value: Value) -> Option<Committed> {
        let mut object = match self.full.is_deleted() {
            true => json!({}),
            false => serde_json::from_str(&self.full.to_json().unwrap()).unwrap(),
        };
        object[key] = value;
        self.run(WriteOp::Put(object.as_object().unwrap().clone()))
    }

    fn drive(&mut self, count: usize) {
        for _ in 0..count {
            let at = self.at as f64;
            self.set("position", json!([8.0 + at / 1e5, 50.0 + at / 1e5])).unwrap();
        }
    }

    /// Gets everything that the other node has.
    fn pull(&mut self, other: &Self) {
        let missing = other.full.changes_since(self.full.heads().as_slice(), usize::MAX);
        if !missing.is_empty() {
            self.run(WriteOp::Merge(missing.concat().into())).unwrap();
        }
    }

    /// Returns how often a history was read since the last call.
    fn histories_count(&self) -> usize {
        self.disk.histories_count.swap(0, Ordering::Relaxed)
    }
}

#[test]
fn a_restart_reads_no_history_and_few_increments() {
    let mut car = Node::new(1);
    // The store has no present fields for a shorter history.
    car.drive(100);
    for _ in 0..40 {
        car.drive(53);
        car.set("km", json!({"$counter": car.at})).unwrap();
        car.histories_count();
        car.restart();
        car.drive(1);
        let has_folded = car.disk.record(&DOC.parse().unwrap()).unwrap().unwrap().increments_count == 0;
        assert_eq!(car.histories_count(), usize::from(has_folded), "after {} changes", car.at);
    }
    assert!(car.disk.increments_max.load(Ordering::Relaxed) < 100);
    assert!(car.writer.cached_bytes() < 16 * 1024, "{} bytes", car.writer.cached_bytes());
}

#[test]
fn a_document_needs_its_history_once_after_a_conflict_or_a_deletion() {
    let (mut car, mut desk) = (Node::new(1), Node::new(2));
    car.drive(500);
    desk.pull(&car);
    desk.set("name", json!("A")).unwrap();
    car.set("name", json!("B")).unwrap();
    car.pull(&desk);
    desk.pull(&car);
    for node in [&mut car, &mut desk] {
        node.restart();
        node.drive(1);
        node.histories_count();
        node.restart();
        node.drive(1);
        assert_eq!(node.histories_count(), 0);
    }
    car.run(WriteOp::Delete).unwrap();
    car.drive(1);
    car.restart();
    car.drive(1);
    car.histories_count();
    car.restart();
    car.drive(1);
    assert_eq!(car.histories_count(), 0);
}

#[test]
fn a_node_that_gets_a_long_history_reads_it_once() {
    let (mut car, mut desk) = (Node::new(1), Node::new(2));
    car.drive(500);
    let chunks = car.full.save();
    let prepared = prepare(&chunks).unwrap();
    desk.run(WriteOp::MergeParsed { chunks, prepared }).unwrap();
    desk.histories_count();
    desk.set("name", json!("A")).unwrap();
    assert_eq!(desk.histories_count(), 0);
}

#[test]
fn repeated_and_early_changes_share_one_read_of_the_history() {
    let (mut car, mut desk) = (Node::new(1), Node::new(2));
    // A table of this history is too large for the cache.
    car.set("log", json!({"$text": "a".repeat(250_000)})).unwrap();
    car.run(WriteOp::Put(serde_json::Map::new())).unwrap();
    let mut drive = |count: usize| -> Vec<_> {
        let set = |at: usize| car.full.put(json!({ "at": at }).as_object().unwrap(), 0).unwrap().unwrap();
        (0..count).map(set).collect()
    };
    let (old, new) = (drive(100), drive(20));
    let merge = |desk: &mut Node, all: &[&[bytes::Bytes]]| {
        let request = |chunks| WriteRequest::new(DOC.parse().unwrap(), WriteOp::Merge(chunks), peer());
        desk.histories_count();
        let outcomes = desk.writer.run(&desk.disk, all.concat().into_iter().map(request), 0);
        let done: Vec<_> = outcomes.into_iter().map(|outcome| outcome.result.unwrap()).collect();
        let count = |is: fn(&Committed) -> bool| done.iter().filter(|done| is(done)).count();
        // A fold reads the chunks, too.
        let reads_count = desk.histories_count();
        assert!(reads_count <= 3, "{reads_count} reads");
        (count(|done| done.seq.is_some()), count(|done| done.missing))
    };
    merge(
        &mut desk,
        &[&[[car.disk.chunks(&DOC.parse().unwrap()).unwrap().concat(), old.concat()].concat().into()]],
    );
    assert_eq!(merge(&mut desk, &[&old[80..], &new[10..], &new[..2], &old[..5], &new[..1]]), (2, 10));
    let overlap = [old.concat(), new[..4].concat()].concat().into();
    assert_eq!(merge(&mut desk, &[&[overlap]]), (1, 0));

    let name = WriteOp::Put(json!({"name": "A"}).as_object().unwrap().clone());
    desk.writer.run(&desk.disk, [WriteRequest::of_client(DOC.parse().unwrap(), name)], 0);
    assert_eq!(merge(&mut desk, &[&new[4..]]), (16, 0), "these are concurrent");
}

#[test]
fn writes_of_an_older_program_are_kept() {
    let mut car = Node::new(1);
    for changes_count in [1, 10, 100, 1000] {
        car.drive(300);
        car.disk.is_old.store(true, Ordering::Relaxed);
        car.restart();
        car.drive(changes_count);
        car.disk.is_old.store(false, Ordering::Relaxed);
        car.restart();
        car.drive(2);
    }
}

#[derive(Debug, Clone)]
enum Act {
    Drive(usize, usize),
    Set(usize, String, Value),
    Delete(usize),
    Restart(usize),
    Old(usize),
    Pull(usize),
}

fn act() -> impl Strategy<Value = Act> {
    let who = 0..2_usize;
    prop_oneof![
        4 => (who.clone(), 1..70_usize).prop_map(|(who, count)| Act::Drive(who, count)),
        4 => (who.clone(), "[abc]", crate::any_json::any_value()).prop_map(|(who, key, value)| Act::Set(who, key, value)),
        1 => who.clone().prop_map(Act::Delete),
        2 => who.clone().prop_map(Act::Restart),
        1 => who.clone().prop_map(Act::Old),
        4 => who.prop_map(Act::Pull),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_history_leads_to_the_same_document(acts in prop::collection::vec(act(), 1..16)) {
        let mut nodes = [Node::new(1), Node::new(2)];
        for act in acts {
            match act {
                Act::Drive(who, count) => nodes[who].drive(count),
                Act::Set(who, key, value) => _ = nodes[who].set(&key, value),
                Act::Delete(who) => _ = nodes[who].run(WriteOp::Delete),
                Act::Restart(who) => nodes[who].restart(),
                Act::Old(who) => {
                    nodes[who].disk.is_old.fetch_not(Ordering::Relaxed);
                    nodes[who].restart();
                }
                Act::Pull(who) => {
                    let [one, other] = &mut nodes;
                    if who == 0 { one.pull(other) } else { other.pull(one) }
                }
            }
        }
        let [one, other] = &mut nodes;
        one.pull(other);
        other.pull(one);
        prop_assert_eq!(one.full.heads(), other.full.heads());
    }
}
