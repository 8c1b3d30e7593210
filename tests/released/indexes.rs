//! Indexes that a release has built under other rules, or not at all, are complete after the upgrade.

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::api::send;
use crate::files::{Case, FIFTH, FIRST, FOURTH, THIRD};

/// Waits until a node lists this many indexes of a collection, and has built them.
fn until_built(node: &Process, collection: &str, count: usize) {
    node.until_answer(&format!("/api/v1/indexes/{collection}"), |all| {
        all["indexes"]
            .as_array()
            .is_some_and(|all| all.len() == count && all.iter().all(|it| it["complete"] == true))
    });
}

/// Returns the ids that match, and the index that has found them.
fn find(node: &Process, collection: &str, filter: &str) -> Value {
    let query = json!({"collection": collection, "filter": filter, "explain": true}).to_string();
    let answer = send(node, "POST", "/query", "application/json", query.as_bytes()).json();
    let ids = answer["documents"].as_array().unwrap().iter().map(|found| found["id"].clone());
    json!([Value::from_iter(ids), answer["explain"]["index"]])
}

#[test]
fn indexes_of_the_first_release_find_new_spellings() {
    let case = Case::unpack("spellings", FIRST);
    let hub = case.node("hub").unset("HOSTNAME").listen();
    until_built(&hub, "c", 2);
    for filter in ["search(doc.name, 'STRASSE')", "search(doc.name, 'straße')"] {
        assert_eq!(find(&hub, "c", filter), json!([["a"], "words"]), "{filter}");
    }
    // An argument in a URL is both a string and a number.
    let page = hub.get("/api/v1/documents/c?explain=true&filter=doc.zip==args.q&args.q=10115").1;
    assert_eq!((page["documents"].as_array().unwrap().len(), &page["explain"]["index"]), (2, &json!("zip")));
}

#[test]
fn node_without_a_host_name_keeps_the_name_that_the_first_release_gave_it() {
    let case = Case::unpack("spellings", FIRST);
    assert_eq!(case.node("hub").unset("HOSTNAME").listen().get("/api/v1/node").1["node_id"], "peat-mesh-0");
}

/// The depot has only run the release. The hub built its indexes with version 0.7, and wrote the second order after a rollback.
#[test]
fn indexes_that_a_release_has_skipped_find_all_documents() {
    for release in [THIRD, FOURTH, FIFTH] {
        let case = Case::unpack("skipped-indexes", release);
        for name in ["hub", "depot"] {
            let node = case.node(name).serve();
            until_built(&node, "orders", 5);
            for (filter, index) in [
                ("search(doc.name, 'gallen')", "words"),
                ("search(doc.tags, 'urgent')", "tags"),
                ("timestamp(doc.at) > timestamp('2026-01-01T00:00:00Z')", "at"),
                ("fold(doc.name) == 'st.gallen'", "name"),
                ("doc.lines.exists(line, line.sku == 'a')", "sku"),
            ] {
                assert_eq!(find(&node, "orders", filter), json!([["1", "2"], index]), "{release}: {name}");
            }
        }
    }
}

/// Version 0.3 counted only the file of the value that won.
#[test]
fn files_of_the_conflicts_of_the_third_release_are_referenced() {
    let case = Case::unpack("conflict-files", THIRD);
    let hub = case.node("hub").serve();
    for hash in ["a", "b"].map(|digit| digit.repeat(64)) {
        assert_eq!(hub.get(&format!("/api/v1/blobs/{hash}/status")).1["references"], 1, "{hash}");
    }
}
