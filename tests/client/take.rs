//! Nodes that keep only some collections, or only up to a size.

use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};

use crate::common::{PATIENCE, Pair, Process, Setup};
use crate::rig::{Done, hash, program};

fn take(node: &Process, words: &[&str]) -> Done {
    Done::new(program(node.broker(), Path::new("/"), &[&["take"], words].concat()).output().unwrap())
}

fn status(node: &Process) -> Value {
    serde_json::from_str(take(node, &["-o", "json"]).well()).unwrap()
}

fn until_evicted(node: &Process) {
    let begun = Instant::now();
    while status(node)["evicting"] != json!([]) {
        assert!(begun.elapsed() < PATIENCE, "{}", status(node));
    }
}

#[test]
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
