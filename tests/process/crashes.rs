//! Crashes and partitions: afterwards, every node has every acknowledged write.

use std::thread;

use peat_mesh_testing::{Load, Pair, check_nothing_is_missing};
use serde_json::json;

/// 8 clients send 125 PUTs each.
const CLIENTS: usize = 8;
const EACH: usize = 125;

#[test]
fn acknowledged_writes_survive_kill_9_of_one_node() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let load = Load::start(alice.broker(), "first", CLIENTS, usize::MAX);
    load.until_answered(300);
    alice.kill();
    let (mut answered, refused) = load.finish();
    assert!(refused.is_empty(), "{refused:?}");

    let alice = pair.alice.serve();
    check_nothing_is_missing(&alice, &answered);
    let load = Load::start(alice.broker(), "second", CLIENTS, EACH);
    let (more, refused) = load.finish();
    assert!(refused.is_empty(), "{refused:?}");
    assert_eq!(more.len(), CLIENTS * EACH);
    answered.extend(more);
    check_nothing_is_missing(&alice, &answered);
    let all = alice.collection("load");
    bob.until("bob has all documents of alice", |bob| bob.collection("load") == all);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn acknowledged_writes_survive_kill_9_of_both_nodes() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let on_alice = Load::start(alice.broker(), "alice", CLIENTS / 2, EACH);
    let on_bob = Load::start(bob.broker(), "bob", CLIENTS / 2, EACH);
    on_bob.until_answered(100);
    bob.kill();
    on_alice.until_answered(200);
    alice.kill();
    let (mut answered, _) = on_alice.finish();
    let (by_bob, _) = on_bob.finish();

    let (alice, bob) = (pair.alice.serve(), pair.bob.serve());
    check_nothing_is_missing(&alice, &answered);
    check_nothing_is_missing(&bob, &by_bob);
    answered.extend(by_bob);
    for node in [&alice, &bob] {
        node.until("all acknowledged writes", |node| {
            let there = node.collection("load");
            answered.iter().all(|(id, value)| there.get(id) == Some(value))
        });
    }
    // A write without an answer can be there or not, but both nodes must agree.
    alice.until("both nodes agree", |alice| alice.collection("load") == bob.collection("load"));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn edits_during_a_partition_are_merged() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    assert_eq!(alice.put("c/both", &json!({"a": 0, "b": 0})).0, 201);
    bob.until_document("c/both", &json!({"a": 0, "b": 0}));

    bob.freeze();
    let seen = alice.lines_count();
    // Bob handles this request when it runs again, before it receives the edits of alice.
    let broker = bob.broker();
    let edit = thread::spawn(move || {
        let mut http = peat_mesh_testing::Http::connect(broker).unwrap();
        let path = "/api/v1/documents/c/both";
        http.request("PUT", path, Some(&json!({"a": 0, "b": 2, "list": ["bob"]}))).unwrap().0
    });
    alice.line_after(seen, |line| line.contains("Peer disconnected peer=bob") && line.contains("timed out"));
    assert_eq!(alice.put("c/both", &json!({"a": 1, "b": 0})).0, 200);
    assert_eq!(alice.put("c/alone", &json!({"by": "alice"})).0, 201);

    let seen = alice.lines_count();
    bob.signal("CONT");
    assert_eq!(edit.join().unwrap(), 200);
    // Bob may not have noticed the lost connection, because it was suspended.
    alice.connected_after(seen, "bob");
    let merged = json!({"a": 1, "b": 2, "list": ["bob"]});
    for node in [&alice, &bob] {
        node.until_document("c/both", &merged);
        node.until_document("c/alone", &json!({"by": "alice"}));
    }
}
