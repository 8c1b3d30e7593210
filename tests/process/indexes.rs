//! The limits for the number of indexes, and for their space.

use peat_mesh_testing::{Pair, Process, Setup};
use serde_json::{Value, json};

fn define(node: &Process, index: &str) -> (u16, Value) {
    node.http()
        .request("PUT", &format!("/api/v1/indexes/{index}"), Some(&json!({"fields": ["doc.n"]})))
        .unwrap()
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn index_beyond_the_limit_is_refused_or_says_why_it_is_not_built() {
    let pair = Pair::new();
    let bob = pair.bob.serve();
    assert!(define(&bob, "c/z").0 < 300);
    bob.kill();
    let alice = pair.alice.serve();
    for number in 0..256 {
        assert!(define(&alice, &format!("c/i{number}")).0 < 300);
    }
    let (status, refusal) = define(&alice, "a/first");
    assert!(status == 422 && refusal["error"].as_str().unwrap().contains("256 indexes"), "{refusal}");
    assert_eq!(alice.get("/api/v1/indexes/a/first").0, 404);
    assert!(define(&alice, "c/i0").0 < 300, "an index that exists needs no room");

    let bob = pair.bob.serve();
    assert_eq!(alice.get("/api/v1/sync?wait_ms=25000").0, 200);
    for node in [&alice, &bob] {
        let listed = node.get("/api/v1/indexes/c").1["indexes"].take();
        assert_eq!((&listed[255]["error"], &listed[256]["name"]), (&Value::Null, &json!("z")));
        assert!(listed[256]["error"].as_str().unwrap().contains("more than 256 indexes"));
        assert_eq!(define(node, "c/z").0, 422);
    }
    assert_eq!(alice.http().request("DELETE", "/api/v1/indexes/c/i0", None).unwrap().0, 204);
    alice.until_answer("/api/v1/indexes/c/z", |index| index["complete"] == true);
    assert_eq!(alice.get("/api/v1/indexes/c/z").1["error"], Value::Null);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn index_that_does_not_fit_says_so_and_is_built_with_a_higher_limit() {
    let folder = tempfile::tempdir().unwrap();
    let limited = |bytes: &str| Setup::node("n", folder.path()).set("PEAT_STORE_MAX_BYTES", bytes).serve();
    let node = limited("6MB");
    for id in 0..150 {
        let tags = Vec::from_iter((0..200).map(|tag| format!("w{id}x{tag}")));
        assert_eq!(node.put(&format!("c/{id:x<120}"), &json!({"text": tags.join(" ")})).0, 201);
    }
    let path = "/api/v1/indexes/c/words";
    assert!(node.http().request("PUT", path, Some(&json!({"text": ["doc.text"]}))).unwrap().0 < 300);
    let index = node.until_answer(path, |index| index["error"].is_string());
    assert!(index["error"].as_str().unwrap().contains("PEAT_STORE_MAX_BYTES"), "{index}");
    assert_eq!(node.put("reports/1", &json!({"note": "all is well"})).0, 201);
    let found = node.get("/api/v1/documents/c?filter=search(doc.text,'w77x199')").1;
    assert_eq!(found["documents"].as_array().map(Vec::len), Some(1), "{found}");
    node.line_with("Queries run without an index");
    node.stop();
    limited("100MB").until_answer(path, |index| index["complete"] == true);
}
