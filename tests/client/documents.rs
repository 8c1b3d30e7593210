//! The commands for documents, and those that show the state of the mesh.

use std::io::{BufRead, BufReader};

use serde_json::{Value, json};

use crate::rig::{Done, Shell, node, program, with_input};

#[test]
fn documents_are_written_found_and_deleted() {
    let (folder, node) = node();
    let run = |words: &[&str]| Done::new(program(node.broker(), folder.path(), words).output().unwrap());
    assert!(
        run(&["put", "airports/EDDF", r#"{"country":"DE","runways":3}"#])
            .well()
            .starts_with("airports/EDDF ")
    );
    let input = with_input(
        &mut program(node.broker(), folder.path(), &["put", "airports/LFPG"]),
        b"{\"country\":\"FR\"}",
    );
    input.well();
    run(&["patch", "airports/EDDF", r#"{"runways":4}"#]).well();
    run(&["patch", "airports/EDDF", r#"[{"op":"add","path":"/name","value":"Frankfurt"}]"#]).well();
    let read: Value = serde_json::from_str(run(&["get", "airports/EDDF"]).well()).unwrap();
    assert_eq!(read, json!({"country": "DE", "name": "Frankfurt", "runways": 4}));

    let found = run(&["find", "doc.country == \"DE\"", "--output", "ndjson"]);
    let found: Value = serde_json::from_str(found.well()).unwrap();
    assert_eq!(found["document"], "airports/EDDF");
    assert_eq!(run(&["ls"]).well(), "COLLECTION  DOCUMENTS\nairports    2\n");
    assert_eq!(run(&["ls", "airports"]).well().lines().count(), 3);
    run(&["rm", "airports/EDDF"]).well();
    assert!(run(&["get", "airports/EDDF"]).failed(1).contains("does not exist"));
    assert!(run(&["get", "airports"]).failed(2).contains("collection/id"));
    assert!(run(&["put", "airports/x", "{"]).failed(1).contains("JSON"));
}

#[test]
fn order_can_begin_with_a_minus() {
    let shell = Shell::new();
    for (id, x) in [("a", 1), ("b", 2)] {
        shell.node.put(&format!("notes/{id}"), &json!({"x": x}));
    }
    let found = shell.run("find true --collection notes --order -doc.x --limit 5 -o json");
    assert_eq!(serde_json::from_str::<Value>(found.well()).unwrap()[0]["document"], "notes/b");
}

#[test]
fn changes_are_printed_as_they_happen() {
    let (folder, node) = node();
    let words = ["watch", "notes", "--filter", "doc.n > 1", "--output", "ndjson"];
    let mut watching = program(node.broker(), folder.path(), &words).spawn().unwrap();
    let mut lines = BufReader::new(watching.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    let run = |words: &[&str]| Done::new(program(node.broker(), folder.path(), words).output().unwrap());
    // A change before this event can come as a `leave` of a document that was never printed.
    assert_eq!(next()["action"], "live");
    run(&["put", "notes/a", r#"{"n":1}"#]).well();
    run(&["put", "notes/b", r#"{"n":2}"#]).well();
    let entered = next();
    assert_eq!((&entered["action"], &entered["id"]), (&json!("enter"), &json!("b")));
    assert_eq!(entered["document"], json!({"n": 2}));
    run(&["rm", "notes/b"]).well();
    let left = next();
    assert_eq!((&left["action"], &left["id"]), (&json!("leave"), &json!("b")));
    watching.kill().unwrap();
    watching.wait().unwrap();
}

#[test]
fn the_state_of_the_mesh_fits_on_a_screen() {
    let (folder, node) = node();
    let run = |words: &[&str]| Done::new(program(node.broker(), folder.path(), words).output().unwrap());
    let status = run(&["status"]);
    assert!(
        status.well().starts_with("n: ready\nNo peer") || status.well().starts_with("n: ready\nno peer"),
        "{}",
        status.well()
    );
    let json: Value = serde_json::from_str(run(&["status", "--output", "json"]).well()).unwrap();
    assert_eq!(json["ready"], true);
    assert!(run(&["peers"]).well().starts_with("PEER"));
    let topology = run(&["topology"]);
    assert!(topology.well().contains("n     reachable"), "{}", topology.well());
    assert_eq!(run(&["topology", "--dot"]).well(), "graph formation {\n  \"n\";\n}\n");
    let script = run(&["completion", "bash"]);
    assert!(script.well().contains("peat-mesh-node"));
}
