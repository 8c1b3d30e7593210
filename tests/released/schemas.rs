//! Schemas reach leaves across versions, and the lenient schemas of the fourth release keep their meaning.

use std::path::Path;

use peat_mesh_testing::{Process, program, released_program};
use serde_json::json;

use crate::api::{command, put, send, until_in_sync};
use crate::files::{Case, FOURTH, SEVENTH, node};

fn set_schema(node: &Process, collection: &str) {
    send(node, "PUT", &format!("/schemas/{collection}"), "application/json", br#"{"required":["to"]}"#);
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
fn leaf_checks_its_schemas_if_one_end_is_released() {
    let Some(released) = released_program(SEVENTH) else { return };
    assert_eq!(write_at_leaf(&released, &program()), 422);
    assert_eq!(write_at_leaf(&program(), &released), 422);
}

#[test]
fn schemas_and_the_file_of_the_fourth_release_keep_their_meaning() {
    let case = Case::unpack("lenient-schemas", FOURTH);
    let file = case.path("mesh.yaml");
    let setup = case.node("hub").set("PEAT_APPLY_FILE", file.to_str().unwrap());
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
}
