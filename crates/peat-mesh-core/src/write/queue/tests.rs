//! The order of the steps of a turn, and the answers of callers.

use serde_json::json;

use super::*;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::latest::RowExpiry;
use crate::open::{NodeCore, NodeSetup, open};
use crate::store::{MemoryStore, StoreError};
use crate::write::expiry_sweep::JOIN_WAIT_MS;
use crate::write::{Source, WriteError, WriteOp, WriteOptions};

const READING: ClockReading = ClockReading { running_ms: 0, wall_ms: 1_800_000_000_000 };

pub(super) fn peer() -> Source {
    let (conn, name) = (ConnId(1), NodeName::new("peer").unwrap());
    Source::Peer {
        conn,
        name,
        audience: [].into(),
        repair: true,
        met: Default::default(),
        is_authority: false,
    }
}

fn request(doc: &str, work: WriteOp) -> WriteRequest {
    WriteRequest::of_client(doc.parse().unwrap(), work)
}

fn put(doc: &str) -> WriteRequest {
    request(doc, WriteOp::Put(json!({"n": 1}).as_object().unwrap().clone()))
}

/// A write that the writer defers.
fn slow(doc: &str) -> WriteRequest {
    request(doc, WriteOp::PutText(r#"{"n": 2}"#.into()))
}

fn of_peer(doc: &str) -> WriteRequest {
    let store = MemoryStore::new();
    let made = DocumentWriter::new(&store, [9; 16]).unwrap().run(&store, [put(doc)], 0).remove(0);
    WriteRequest::new(made.doc, WriteOp::Merge(made.result.unwrap().new), peer())
}

#[derive(Default)]
struct EarlyCount(usize);

impl WriteHost for EarlyCount {
    fn writing(&mut self, _: Vec<(DocId, Bytes)>) {
        self.0 += 1;
    }
}

struct Rig {
    store: MemoryStore,
    queue: WriteQueue<u8, u8>,
    clock: ClockState,
    reading: ClockReading,
    early: EarlyCount,
    /// The callers that have got their answer, and whether all their writes have succeeded.
    answered: Vec<(u8, bool)>,
}

impl Rig {
    fn new() -> Self {
        let (store, setup) =
            (MemoryStore::new(), NodeSetup { reading: READING, ..NodeSetup::new(EndpointId([1; 32]), 1) });
        let NodeCore { queue, clock, .. } = open(&store, setup, &mut None).unwrap();
        Self { store, queue, clock, reading: READING, early: EarlyCount::default(), answered: Vec::new() }
    }

    /// Makes a turn. Returns the documents of each commit, with `!` before those that have failed.
    fn turn(&mut self) -> Vec<String> {
        let mut commits = Vec::new();
        while let Some(report) = self.queue.step(&self.store, (&self.clock, self.reading), &mut self.early) {
            self.answered
                .extend(report.answers.iter().map(|(caller, outcome)| (*caller, outcome.result.is_ok())));
            self.answered.extend(
                report
                    .group_answers
                    .iter()
                    .map(|(caller, all)| (*caller, all.iter().all(|it| it.result.is_ok()))),
            );
            if let Some(WriterNews::Committed(outcomes)) = report.event {
                let name =
                    |it: &WriteOutcome| format!("{}{}", if it.result.is_ok() { "" } else { "!" }, it.doc);
                commits.push(outcomes.iter().map(name).collect::<Vec<_>>().join(" "));
            }
        }
        self.queue.rest(&self.store, self.reading, || true).unwrap();
        commits
    }

    fn prepare(&mut self) {
        let SlowJob { id, writes } = self.queue.next_slow(1).unwrap();
        self.queue.push_prepared(id, writes.prepare(&self.store, READING.wall_ms));
    }

    fn next_wakeup(&self) -> Option<u64> {
        self.queue.next_wakeup(&self.clock, self.reading, 1_000)
    }
}

#[test]
fn a_turn_commits_settings_then_clients_with_peers_then_groups() {
    let mut rig = Rig::new();
    rig.queue.push_group(vec![put("c/g1"), put("c/g2")], true, 1);
    rig.queue.push_frame(vec![of_peer("c/theirs"), of_peer("_rules/c")].into());
    rig.queue.push(put("c/own"), 2);
    rig.queue.push(put("_blocked/eve"), 3);
    assert_eq!(rig.turn(), ["_blocked/eve _rules/c", "c/own c/theirs", "c/g1 c/g2"]);
    assert_eq!(rig.answered, [(3, true), (2, true), (1, true)]);
    assert_eq!((rig.queue.has_open_writes(), rig.next_wakeup()), (false, None));
}

#[test]
fn documents_of_a_peer_fail_with_their_rule() {
    let mut rig = Rig::new();
    rig.queue.push_frame(vec![of_peer("_rules/c"), of_peer("c/x"), of_peer("other/x")].into());
    rig.store.fail_next_commit("the disk is broken");
    assert_eq!(rig.turn(), ["!_rules/c", "!c/x", "other/x"]);
}

#[test]
fn a_rule_is_never_left_behind_its_documents() {
    let mut rig = Rig::new();
    rig.queue.push(slow("_rules/c"), 1);
    rig.queue.push(put("c/x"), 2);
    assert_eq!(rig.turn(), ["_rules/c", "c/x"]);
}

#[test]
fn documents_of_a_peer_fail_while_their_rule_waits_behind_a_slow_group() {
    let mut rig = Rig::new();
    rig.queue.push_group(vec![put("_rules/c"), slow("c/large")], true, 1);
    rig.turn();
    rig.queue.push_frame(vec![of_peer("_rules/c"), of_peer("c/x"), of_peer("other/x")].into());
    assert_eq!(rig.turn(), ["", "!c/x", "other/x"]);
}

#[test]
fn slow_writes_of_one_document_keep_their_order_and_hold_up_no_other() {
    let mut rig = Rig::new();
    for (caller, request) in [(1, slow("c/x")), (2, put("c/x")), (3, put("c/y"))] {
        rig.queue.push(request, caller);
    }
    rig.queue.push_group(vec![put("c/x"), put("c/z")], true, 4);
    assert_eq!(rig.turn(), ["c/y"]);
    rig.prepare();
    assert!(rig.queue.next_slow(8).is_none(), "the group waits for the document");
    assert_eq!(rig.turn(), ["c/x c/x"]);
    rig.prepare();
    assert_eq!(rig.turn(), ["c/x c/z"]);
    assert_eq!(rig.answered, [(3, true), (1, true), (2, true), (4, true)]);
    assert!(!rig.queue.has_open_writes());
}

#[test]
fn a_document_takes_writes_again_after_its_preparation_has_panicked() {
    let mut rig = Rig::new();
    rig.queue.push(slow("c/x"), 1);
    rig.turn();
    let job = rig.queue.next_slow(1).unwrap();
    rig.queue.abandon(job.id);
    rig.queue.push(put("c/x"), 2);
    assert_eq!((rig.turn(), rig.answered), (vec!["c/x".to_owned()], vec![(2, true)]));
}

#[test]
fn deletes_and_large_settings_get_a_second_commit_on_a_full_disk() {
    let mut rig = Rig::new();
    rig.queue.push(put("c/old"), 1);
    rig.turn();
    rig.store.fill_disk(10_000);
    for (caller, request) in
        [(2, request("c/old", WriteOp::Delete)), (3, put("c/new")), (4, slow("_tokens/large"))]
    {
        rig.queue.push(request, caller);
    }
    assert_eq!(rig.turn(), ["!c/new", "c/old"]);
    rig.prepare();
    assert_eq!(rig.turn(), ["_tokens/large"]);
    assert_eq!(rig.answered, [(1, true), (3, false), (2, true), (4, true)]);
}

#[test]
fn a_group_of_deletes_gets_small_commits_on_a_full_disk_and_one_answer() {
    let mut rig = Rig::new();
    let docs = ["c/1", "c/2", "c/3"];
    rig.queue.push_group(docs.map(put).into(), false, 1);
    rig.turn();
    rig.store.fill_disk(10_000);
    rig.queue.push_group(docs.map(|doc| request(doc, WriteOp::Delete)).into(), false, 2);
    assert_eq!((rig.turn(), rig.next_wakeup()), (vec!["c/1 c/2".to_owned()], Some(0)));
    assert_eq!((rig.turn(), rig.answered), (vec!["c/3".to_owned()], vec![(1, true), (2, true)]));
}

#[test]
fn a_failed_store_sends_nothing_early_until_it_has_recovered() {
    let mut rig = Rig::new();
    rig.store.set_failing(true);
    for caller in [1, 2] {
        rig.queue.push(put("c/x"), caller);
        assert_eq!(rig.turn(), ["!c/x"]);
    }
    assert!(matches!(rig.queue.problem(), Some(StoreError::Io { .. })));
    assert_eq!((rig.early.0, rig.next_wakeup()), (1, Some(health::RETRY_AFTER_MS)));
    rig.store.set_failing(false);
    rig.reading = ClockReading {
        running_ms: health::RETRY_AFTER_MS,
        wall_ms: READING.wall_ms + health::RETRY_AFTER_MS,
    };
    rig.turn();
    assert_eq!((rig.queue.problem().is_none(), rig.next_wakeup()), (true, None));
}

#[test]
fn a_second_commit_does_not_end_the_problem_of_the_first() {
    let mut rig = Rig::new();
    rig.queue.push(put("c/old"), 1);
    rig.turn();
    rig.store.fill_before_next_commit();
    rig.queue.push(put("c/new"), 2);
    rig.queue.push(request("c/old", WriteOp::Delete), 3);
    assert_eq!(rig.turn(), ["!c/new", "c/old"]);
    assert!(rig.queue.problem().is_some());
}

#[test]
fn a_delete_of_what_a_full_disk_has_just_rejected_reports_the_disk() {
    let mut rig = Rig::new();
    rig.store.fill_before_next_commit();
    rig.queue.push(put("c/new"), 1);
    rig.queue.push(request("c/new", WriteOp::Delete), 2);
    let reports = std::iter::from_fn(|| rig.queue.step(&rig.store, (&rig.clock, READING), &mut rig.early));
    let answers = reports.flat_map(|report| report.answers);
    let is_unknown = answers.map(|(caller, it)| (caller, matches!(it.result, Err(WriteError::Store(_)))));
    assert_eq!(Vec::from_iter(is_unknown), [(1, true), (2, true)]);
}

#[test]
fn the_pause_after_a_failed_expiry_begins_when_the_disk_has_answered() {
    let mut rig = Rig::new();
    let options = WriteOptions { expiry: Some(RowExpiry::After(1_000)), ..WriteOptions::default() };
    rig.queue.push(put("c~/x").with(options), 1);
    rig.turn();
    rig.store.set_failing(true);
    let mut failures_count = 0;
    // Each step takes a minute.
    for running_ms in [60_000, 120_000] {
        rig.reading = ClockReading { running_ms, wall_ms: READING.wall_ms + running_ms };
        failures_count +=
            usize::from(rig.queue.step(&rig.store, (&rig.clock, rig.reading), &mut rig.early).is_some());
    }
    assert_eq!((failures_count, rig.turn()), (1, Vec::new()));
    assert_eq!(rig.next_wakeup(), Some(health::RETRY_AFTER_MS));
}

#[test]
fn a_store_at_its_limit_is_no_problem() {
    let mut rig = Rig::new();
    rig.store.set_at_limit(true);
    rig.queue.push(put("c/x"), 1);
    let report = rig.queue.step(&rig.store, (&rig.clock, READING), &mut rig.early).unwrap();
    assert!(matches!(report.answers[0].1.result, Err(WriteError::Store(StoreError::Limit { .. }))));
    assert!(rig.queue.problem().is_none());
}

#[test]
fn an_expired_row_joins_the_next_commit_or_gets_its_own_after_a_wait() {
    let mut rig = Rig::new();
    for (doc, ttl_ms) in [("p~/a", 1_000), ("p~/b", 2_000)] {
        let options = WriteOptions { expiry: Some(RowExpiry::After(ttl_ms)), ..WriteOptions::default() };
        rig.queue.push(put(doc).with(options), 1);
    }
    rig.turn();
    let at = |rig: &mut Rig, ms| {
        rig.reading = ClockReading { running_ms: ms, wall_ms: READING.wall_ms + ms };
        rig.turn()
    };
    assert!(at(&mut rig, 1_000).is_empty());
    assert_eq!(rig.next_wakeup(), Some(JOIN_WAIT_MS));
    rig.queue.push(put("c/own"), 2);
    assert_eq!(at(&mut rig, 1_010), ["c/own p/a"]);
    assert!(at(&mut rig, 2_000 + JOIN_WAIT_MS - 1).is_empty());
    assert_eq!(at(&mut rig, 2_000 + JOIN_WAIT_MS), ["p/b"]);
    assert_eq!(rig.store.list("p~", None, 0).unwrap().count, 0);
}

#[test]
fn newly_expired_rows_wait_if_they_would_add_a_block_to_a_coalesced_commit() {
    let large = |doc: &str| {
        request(doc, WriteOp::Put(json!({"text": "x".repeat(1_100)}).as_object().unwrap().clone()))
    };
    // Three of these rows fit into a block.
    let commits = |ages_ms: [u64; 4], may_wait: bool| {
        let mut rig = Rig::new();
        for (number, age_ms) in ages_ms.into_iter().enumerate() {
            let options =
                WriteOptions { expiry: Some(RowExpiry::After(1_000 - age_ms)), ..Default::default() };
            rig.queue.push(large(&format!("p~/{number}")).with(options), 1);
        }
        rig.turn();
        let at_leaf = MemoryStore::new();
        let mut leaf = DocumentWriter::new(&at_leaf, [9; 16]).unwrap();
        let made = leaf.run(&at_leaf, [large("p~/new")], READING.wall_ms).remove(0);
        let jobs = vec![WriteRequest::new(made.doc, WriteOp::Merge(made.result.unwrap().new), peer())];
        rig.queue.push_frame(PeerWrites { jobs, permit: None, may_wait });
        rig.queue.push_frame(PeerWrites::default());
        let (mut commits, mut ms) = (Vec::new(), 1_000);
        while rig.store.list("p~", None, 0).unwrap().count > 1 {
            rig.reading = ClockReading { running_ms: ms, wall_ms: READING.wall_ms + ms };
            commits.extend(rig.turn().into_iter().map(|docs| format!("{ms}: {docs}")));
            ms += rig.next_wakeup().unwrap_or(0);
        }
        commits
    };
    assert_eq!(commits([300, 200, 100, 0], true), ["1000: p/0 p/1 p/new", "1050: p/2 p/3"]);
    let together = ["1000: p/0 p/1 p/2 p/3 p/new"];
    assert_eq!(commits([300, 200, JOIN_WAIT_MS, 0], true), together, "the third row has waited long enough");
    assert_eq!(commits([300, 200, 100, 0], false), together, "a quiet hub expects no further commit");
}
