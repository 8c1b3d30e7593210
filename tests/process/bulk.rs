//! Many bytes at once: documents of 1 MB each over one connection, and an import with mixed ids.

use peat_mesh_testing::{Pair, Setup};
use serde_json::json;

use crate::latest::send;

#[test]
#[ignore = "extended: a long run of real processes"]
fn large_documents_reach_a_new_peer_over_one_connection() {
    let pair = Pair::new();
    let alice = pair.alice.serve();
    let mut http = alice.http();
    for number in 0..16 {
        // Text that does not compress well.
        let words: Vec<String> = (0..60_000_u64)
            .map(|word| format!("{:016x}", (word + number * 60_000).wrapping_mul(0x9e37_79b9_7f4a_7c15)))
            .collect();
        let value = json!({"n": number, "words": words.join(" ")});
        let path = format!("/api/v1/documents/large/{number}");
        assert_eq!(http.request("PUT", &path, Some(&value)).unwrap().0, 201);
    }
    let bob = pair.bob.serve();
    bob.until("all large documents", |bob| {
        bob.get("/api/v1/documents").1["collections"][0]["count"] == json!(16)
    });
    for node in [&alice, &bob] {
        let log = node.out.text();
        assert!(!log.contains("Peer disconnected"), "{log}");
    }
}

#[test]
fn import_with_mixed_ids_keeps_the_last_line_of_each_and_names_the_first_bad_lines() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("hub", folder.path()).serve();
    let line = |number: u64| {
        let document = if number.is_multiple_of(13) { json!("no object") } else { json!({"line": number}) };
        format!(
            "{}\n",
            json!({"collection": "orders", "id": format!("truck-{}", number % 700), "document": document})
        )
    };
    let report = send(&node, "POST import", "", &(1..=2_000).map(line).collect::<String>()).json();
    assert_eq!([&report["imported"], &report["failed"]], [2_000 - 153, 153]);
    let named = report["errors"].as_array().unwrap().iter().map(|error| error["line"].as_u64().unwrap());
    assert!(
        named.clone().count() > 10 && named.zip((13..).step_by(13)).all(|(line, bad)| line == bad),
        "{report}"
    );
    let good = (1..=2_000_u64).filter(|number| !number.is_multiple_of(13));
    let last = good.map(|number| (format!("truck-{}", number % 700), json!({"line": number})));
    assert_eq!(node.collection("orders"), last.collect());
}
