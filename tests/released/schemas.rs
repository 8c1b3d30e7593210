//! Schemas reach leaves since the fourth release. Older nodes ignore them, and stay in sync.

use std::fs;
use std::path::Path;

use peat_mesh_testing::{Process, program, released_program};
use serde_json::json;

use crate::api::send;
use crate::devices::command;
use crate::files::{BEFORE_FOURTH, FIFTH, FOURTH, THIRD, node};
use crate::formation::{Formation, put};

fn set_schema(node: &Process, collection: &str) {
    send(node, "PUT", &format!("/schemas/{collection}"), "application/json", br#"{"required":["to"]}"#);
}

fn until_in_sync(node: &Process) {
    assert_eq!(node.get("/api/v1/sync?wait_ms=25000").0, 200, "{}", node.name);
}

/// Sets schemas at an office behind the hub, and returns the status of a write at the leaf that does not fit.
fn write_at_leaf(hub_program: &Path, leaf_program: &Path) -> u16 {
    let folder = tempfile::tempdir().unwrap();
    let setup = |name: &str| node(name, &folder.path().join(name));
    let hub_setup = setup("hub").program(hub_program);
    let hub = hub_setup.serve();
    let office = setup("office").peers(&[hub.entry()]).serve();
    set_schema(&office, "jobs");
    set_schema(&office, "salaries");
    hub.until("both schemas", |hub| hub.collection("_schemas").len() == 2);
    let invitation = command(&hub_setup, &hub, "invite van-1 --own jobs");
    let leaf = setup("van-1")
        .program(leaf_program)
        .set("PEAT_FORMATION_SECRET", &invitation)
        .peers(&[hub.entry()])
        .serve();
    put(&leaf, "jobs/van-1:1", &json!({"to": "Ulm"}));
    office.until_document("jobs/van-1:1", &json!({"to": "Ulm"}));
    until_in_sync(&leaf);
    assert_eq!(leaf.document("_schemas/salaries"), None);
    leaf.put("jobs/van-1:2", &json!({})).0
}

#[test]
fn leaf_gets_only_the_schemas_of_its_collections() {
    assert_eq!(write_at_leaf(&program(), &program()), 422);
}

#[test]
#[ignore = "extended: needs released programs"]
fn leaf_is_in_sync_without_schemas_if_one_end_is_the_third_release() {
    let Some(released) = released_program(THIRD) else { return };
    assert_eq!(write_at_leaf(&released, &program()), 201);
    assert_eq!(write_at_leaf(&program(), &released), 201);
}

#[test]
#[ignore = "extended: needs released programs"]
fn leaf_checks_its_schemas_if_one_end_is_the_fourth_release() {
    let Some(released) = released_program(FOURTH) else { return };
    assert_eq!(write_at_leaf(&released, &program()), 422);
    assert_eq!(write_at_leaf(&program(), &released), 422);
}

#[test]
#[ignore = "extended: needs released programs"]
fn unfit_write_of_a_node_without_schemas_is_accepted_and_listed() {
    for released in BEFORE_FOURTH.into_iter().filter_map(released_program) {
        let formation = Formation::new(&[None, Some(&released)]);
        let [today, older] = [0, 1].map(|index| formation.nodes[index].listen());
        today.until_ready();
        set_schema(&today, "jobs");
        older.until("the schema", |older| older.document("_schemas/jobs").is_some());
        put(&older, "jobs/1", &json!({"n": 1}));
        today.until_document("jobs/1", &json!({"n": 1}));
        until_in_sync(&today);
        until_in_sync(&older);
        assert_eq!(today.get("/api/v1/schemas/jobs/violations").1["documents"][0]["id"], "1");
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn schemas_and_the_file_of_the_fourth_release_keep_their_meaning() {
    let Some(released) = released_program(FOURTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("mesh.yaml");
    let text = "collections:
  ids: {schema: {$schema: 'http://json-schema.org/draft-07/schema#', properties: {a: {format: uuid}}}}
  merged: {schema: {<<: {required: [to]}}, rule: {read: doc.open}}
";
    fs::write(&file, text).unwrap();
    let setup = node("office", &folder.path().join("data")).set("PEAT_APPLY_FILE", file.to_str().unwrap());
    let older = setup.clone().program(&released).serve();
    send(&older, "DELETE", "/rules/merged", "application/json", b"");
    older.stop();

    let today = setup.serve();
    today.line_with("without its merge keys");
    for doc in ["ids/1", "ids/2", "merged/1"] {
        put(&today, doc, &json!({"a": "7"}));
    }
    assert_eq!(today.get("/api/v1/rules/merged").0, 404);
    let schema = today.get("/api/v1/schemas/ids").1["schema"].to_string();
    send(&today, "PUT", "/schemas/ids", "application/json", schema.as_bytes());
    command(&setup, &today, &format!("apply {}", file.display()));
    assert_eq!(["ids/3", "merged/2"].map(|doc| today.put(doc, &json!({"a": "7"})).0), [422; 2]);
    assert_eq!(today.stop().all().matches("checks less than it says").count(), 1);

    let back = setup.program(&released).serve();
    assert_eq!(back.get("/api/v1/schemas/ids").1["schema"].to_string(), schema);
    assert_eq!(back.put("merged/2", &json!({})).0, 422);
}

#[test]
#[ignore = "extended: needs released programs"]
fn schema_with_a_lookahead_needs_force_while_the_fourth_release_is_known() {
    assert_pattern_needs_force(FOURTH, "^(?!x)");
}

#[test]
#[ignore = "extended: needs released programs"]
fn schema_with_a_loose_pattern_needs_force_while_the_fifth_release_is_known() {
    assert_pattern_needs_force(FIFTH, r"[\w-.]");
}

fn assert_pattern_needs_force(release: &str, pattern: &str) {
    let Some(released) = released_program(release) else { return };
    let formation = Formation::new(&[None, Some(&released)]);
    let setup = &formation.nodes[0];
    let (alice, bob) = (setup.serve(), formation.nodes[1].serve());
    alice.until_answer("/api/v1/topology", |all| all["nodes"].as_array().is_some_and(|it| it.len() == 2));
    let folder = tempfile::tempdir().unwrap();
    let schema = json!({"required": ["to"], "properties": {"to": {"pattern": pattern}}});
    let declared = json!({"collections": {"b": {"schema": schema}}});
    for (name, start, content) in [("a", "schema set a", &schema), ("b", "apply", &declared)] {
        let file = folder.path().join(name);
        fs::write(&file, content.to_string()).unwrap();
        let words = format!("{start} {}", file.display());
        let at_alice = setup.clone().set("PEAT_BROKER_PORT", &alice.broker().port().to_string());
        let refusal = at_alice.arguments(&Vec::from_iter(words.split(' '))).run().all();
        assert!(refusal.contains("bob; upgrade them, or use force"), "{refusal}");
        assert_eq!(alice.document(&format!("_schemas/{name}")), None);
        command(setup, &alice, &format!("{words} --force"));
        bob.until("the schema", |bob| bob.document(&format!("_schemas/{name}")).is_some());
        assert_eq!([&alice, &bob].map(|node| node.put(&format!("{name}/1"), &json!({})).0), [422, 201]);
    }
}
