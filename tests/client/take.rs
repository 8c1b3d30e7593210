//! Nodes that keep only some collections, or only up to a size, and the way to a collection without history.

use std::path::Path;

use peat_mesh_testing::{Pair, Process, Setup};
use serde_json::{Value, json};

use crate::rig::{Done, hash, program};

fn take(node: &Process, words: &[&str]) -> Done {
    Done::new(program(node.broker(), Path::new("/"), &[&["take"], words].concat()).output().unwrap())
}

fn status(node: &Process) -> Value {
    serde_json::from_str(take(node, &["-o", "json"]).well()).unwrap()
}

fn until_evicted(node: &Process) {
    node.until_answer("/api/v1/take", |status| status["evicting"] == json!([]));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn eviction_waits_for_a_peer_and_hands_over_blobs() {
    let pair = Pair::new();
    let alice = pair.alice.serve();
    assert_eq!(alice.http().exchange("POST", "/api/v1/blobs", "", b"photo").unwrap().status, 201);
    let photo = json!({"file": {"$blob": hash(b"photo")}});
    alice.put("photos/1", &photo);
    alice.put("orders/1", &json!({}));
    let shown = take(&alice, &["orders"]);
    assert!(
        shown.well().starts_with("takes orders\nevicts photos (1 left, 1 not confirmed): no connected peer")
    );
    alice.kill();

    let alice = pair.alice.serve();
    for path in
        ["documents/photos", "documents/photos/1", "events?collection=photos", "export?collection=photos"]
    {
        assert_eq!(alice.get(&format!("/api/v1/{path}")).0, 409, "{path}");
    }
    assert_eq!(alice.put("photos/2", &photo).0, 409);
    assert!(!alice.get("/api/v1/documents").1.to_string().contains("photos"));
    let bob = pair.bob.serve();
    until_evicted(&alice);
    let blob = format!("/api/v1/blobs/{}/status", hash(b"photo"));
    assert_eq!(
        (&bob.get(&blob).1["state"], &alice.get(&blob).1["references"]),
        (&json!("complete"), &json!(0))
    );
    bob.put("orders/2", &json!({}));
    alice.until_document("orders/2", &json!({}));
    assert_eq!(take(&alice, &["--all"]).well(), "takes all collections\n");
    alice.until_document("photos/1", &photo);
}

#[test]
fn list_counts_until_the_variable_changes() {
    let folder = tempfile::tempdir().unwrap();
    let serve = |list| Setup::node("n", folder.path()).set("PEAT_TAKE", list).serve();
    let node = serve("a, b");
    assert_eq!(status(&node)["collections"], json!(["a", "b"]));
    assert!(take(&node, &["a/b"]).failed(1).contains("'/'"));
    assert_eq!(node.http().request("PUT", "/api/v1/take", Some(&json!({}))).unwrap().0, 400);
    take(&node, &["c"]).well();
    node.kill();
    for (list, taken) in [("a,b", json!(["c"])), ("*", Value::Null), ("a,b", json!(["a", "b"]))] {
        assert_eq!(status(&serve(list))["collections"], taken);
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn full_store_refuses_writes_and_shrinks_after_an_eviction() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_STORE_MAX_BYTES", "6MB").serve();
    let large = json!({"text": "x".repeat(100_000)});
    let mut answers = (0..100).map(|number| node.put(&format!("logs/{number}"), &large));
    let (code, answer) = answers.find(|(code, _)| *code != 201).unwrap();
    assert!(code == 507 && answer.to_string().contains("PEAT_STORE_MAX_BYTES"), "{answer}");
    assert_eq!(node.http().request("DELETE", "/api/v1/documents/logs/0", None).unwrap().0, 204);
    take(&node, &["--none", "--force"]).well();
    until_evicted(&node);
    node.line_with("Store shrunk");
    assert!(folder.path().join("automerge/documents.redb").metadata().unwrap().len() < 1_000_000);
    take(&node, &["--all"]).well();
    assert_eq!((node.document("logs/1"), node.put("logs/1", &large).0), (None, 201));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn long_history_leads_to_one_hint() {
    let (_folder, node) = crate::rig::node();
    let has_hint = || node.get("/api/v1/ready").1.to_string().contains("history: latest");
    let put = |n: u32| json!({"op": "put", "collection": "positions", "id": "t7", "document": {"n": n}});
    for first in (0..10_000).step_by(1_000) {
        assert!(!has_hint());
        let batch = json!({"operations": (first..first + 1_000).map(put).collect::<Vec<_>>()});
        assert_eq!(node.http().request("POST", "/api/v1/batch", Some(&batch)).unwrap().0, 200);
    }
    node.line_with("collection copy positions positions2");
    node.put("positions/t7", &json!({}));
    assert!(has_hint());
    assert_eq!(node.stop().all().matches("Long history").count(), 1);
}

fn send(node: &Process, method: &str, path: &str, body: Option<Value>) {
    let (code, answer) = node.http().request(method, &format!("/api/v1/{path}"), body.as_ref()).unwrap();
    assert!(code < 300, "{path}: {answer}");
}

#[test]
fn eviction_hands_over_rows_that_the_peer_has_changed() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    send(&alice, "PUT", "collections/positions", Some(json!({"history": "latest"})));
    for doc in ["positions/both", "positions/deleted", "positions/newer", "positions/same"] {
        assert_eq!(alice.put(&format!("{doc}?acks=2"), &json!({})).0, 201);
    }
    send(&alice, "PUT", "network", Some(json!({"online": false})));
    alice.put("positions/both", &json!({"a": 1}));
    send(&alice, "DELETE", "documents/positions/deleted", None);
    bob.put("positions/both", &json!({"b": 2}));
    bob.put("positions/newer", &json!({"b": 2}));
    assert!(take(&alice, &["orders"]).well().contains("evicts positions (4 left, 4 not confirmed)"));
    send(&alice, "PUT", "network", Some(json!({"online": true})));
    until_evicted(&alice);
    let all = json!({"both": {"a": 1, "b": 2}, "newer": {"b": 2}, "same": {}});
    assert_eq!(json!(bob.collection("positions")), all);
    take(&alice, &["--all"]).well();
    alice.until("the rows are back", |node| json!(node.collection("positions")) == all);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn full_store_takes_updates_of_rows_and_shrinks_after_deletes() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_STORE_MAX_BYTES", "6MB").serve();
    send(&node, "PUT", "collections/cameras", Some(json!({"history": "latest"})));
    let put = |number, round: u32| {
        node.put(&format!("cameras/{number}"), &json!({"round": round, "jpeg": "x".repeat(200_000)})).0
    };
    let full = (0..100).find(|number| put(*number, 0) == 507).unwrap();
    assert!((1..12).all(|round| put(0, round) == 200));
    (1..full).for_each(|number| send(&node, "DELETE", &format!("documents/cameras/{number}"), None));
    node.line_with("Store shrunk");
    assert_eq!((put(full, 0), &node.document("cameras/0").unwrap()["round"]), (201, &json!(11)));
}

#[test]
fn copy_fills_follows_and_continues() {
    let (folder, node) = crate::rig::node();
    let words = ["collection", "copy", "old", "new", "--history", "latest"];
    let copy = |more: &[&str]| program(node.broker(), folder.path(), &[&words[..], more].concat());
    node.put("old/1", &json!({"n": 1}));
    node.put("old/2", &json!({"n": 2}));
    node.put("old/counter", &json!({"n": {"$counter": 1}}));
    send(&node, "PUT", "rules/old", Some(json!({"read": "doc.n > 1"})));
    send(&node, "PUT", "indexes/old/by-n", Some(json!({"fields": ["doc.n"]})));
    let first = Done::new(copy(&["--once"]).output().unwrap());
    assert!(first.code == Some(1) && first.err.contains("counter was not copied"), "{}", first.err);
    assert_eq!(node.get("/api/v1/collections/new").1["history"], "latest");
    assert_eq!((node.get("/api/v1/rules/new").0, node.get("/api/v1/indexes/new/by-n").0), (200, 200));
    assert!(Done::new(copy(&[]).output().unwrap()).failed(1).contains("has documents already"));

    node.put("new/1", &json!({"n": "changed over"}));
    send(&node, "DELETE", "documents/old/2", None);
    let position = str::from_utf8(&first.out).unwrap().split_whitespace().last().unwrap();
    let port = node.broker().port().to_string();
    let following = Setup::empty()
        .set("PEAT_BROKER_PORT", &port)
        .arguments(&[&words[..], &["--since", position]].concat())
        .start();
    following.line_with("following old");
    node.put("old/3", &json!({"n": 3}));
    node.until_document("new/3", &json!({"n": 3}));
    assert_eq!(json!(node.collection("new")), json!({"1": {"n": "changed over"}, "3": {"n": 3}}));
}

#[test]
fn forced_eviction_says_that_files_stay() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", &folder.path().join("n")).serve();
    take(&node, &["maps", "--force"]).well();
    std::fs::write(folder.path().join("map"), "a map").unwrap();
    Done::new(program(node.broker(), folder.path(), &["blob", "put", "map"]).output().unwrap()).well();
    assert!(take(&node, &["--none", "--force"]).err.contains("kept until their grace period ends"));
}
