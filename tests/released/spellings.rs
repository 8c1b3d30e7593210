//! What a released version has stored under other rules for spelling: indexes of words, and data of a node without a name.

use peat_mesh_testing::{Process, released_program};
use serde_json::json;

use crate::api::send;
use crate::files::{FIRST, node};
use crate::formation::put;

/// Returns the number of documents that an index finds, once it is complete.
fn found(node: &Process, query: &str) -> usize {
    let path = format!("/api/v1/documents/c?explain=true&filter={query}");
    let page = node.until_answer(&path, |page| page["explain"]["index"].is_string());
    page["documents"].as_array().unwrap().len()
}

#[test]
#[ignore = "extended: needs released programs"]
fn indexes_find_new_spellings_and_work_after_going_back() {
    let Some(released) = released_program(FIRST) else { return };
    let data = tempfile::tempdir().unwrap();
    let setup = node("one", data.path());
    let search = |node: &Process, word| found(node, &format!("search(doc.name,args.q)&args.q={word}"));
    let old = setup.clone().program(&released).serve();
    put(&old, "c/a", &json!({"name": "Straße", "zip": "10115"}));
    put(&old, "c/b", &json!({"zip": 10115}));
    send(&old, "PUT", "/indexes/c/words", "application/json", br#"{"text":["doc.name"]}"#);
    send(&old, "PUT", "/indexes/c/zip", "application/json", br#"{"fields":["doc.zip"]}"#);
    assert_eq!(search(&old, "STRASSE"), 0);
    old.stop();

    let new = setup.serve();
    assert_eq!([search(&new, "STRASSE"), search(&new, "stra%C3%9Fe")], [1, 1]);
    assert_eq!(found(&new, "doc.zip==args.q&args.q=10115"), 2);
    new.stop();
    assert_eq!(search(&setup.program(&released).serve(), "stra%C3%9Fe"), 1);
}

#[test]
#[ignore = "extended: needs released programs"]
fn node_without_hostname_keeps_its_released_name() {
    let Some(released) = released_program(FIRST) else { return };
    let data = tempfile::tempdir().unwrap();
    let setup = node("one", data.path()).unset("HOSTNAME");
    setup.clone().program(&released).serve().stop();
    assert_eq!(setup.serve().get("/api/v1/node").1["node_id"], "peat-mesh-0");
}
