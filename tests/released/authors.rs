//! Authors pass through a released node, and names of nodes survive a restart.

use peat_mesh_testing::{Process, released_program};
use serde_json::{Value, json};

use crate::api::history;
use crate::files::FIRST;
use crate::formation::{Formation, put};
use crate::rules::Client;

fn writers(node: &Process, doc: &str) -> Value {
    let (_, page) = node.get(&format!("/api/v1/documents/{doc}/history"));
    let changes = page["changes"].as_array().unwrap().iter().rev();
    changes.map(|change| json!([change["action"], change["by"], change["node"]])).collect()
}

#[test]
#[ignore = "extended: needs released programs"]
fn authors_and_names_survive_old_nodes_and_restarts() {
    let Some(old) = released_program(FIRST) else { return };
    let formation = Formation::new(&[None, Some(&old), None]);
    let bob = formation.nodes[1].serve();
    let alice = formation.nodes[0].clone().set("PEAT_HTTP_ACCESS", "token").serve();
    let [anna, ben] = ["anna", "ben"].map(|name| Client::new(&bob, name, "admin"));
    assert_eq!(anna.send(&alice, "PUT", "notes/1", r#"{"n":1}"#).0, 201);
    assert_eq!(ben.send(&alice, "PUT", "notes/1", r#"{"n":2}"#).0, 200);
    bob.until_document("notes/1", &json!({"n": 2}));
    let deleted = alice.http().exchange("DELETE", "/api/v1/documents/notes/1", &ben.0, b"").unwrap();
    assert_eq!(deleted.status, 204);
    bob.until("the deletion", |bob| bob.document("notes/1").is_none());
    alice.stop();
    put(&bob, "notes/1", &json!({"n": 3}));
    assert_eq!(history(&bob, "notes/1").len(), 4, "an author is no change of its own");

    let carol = formation.nodes[2].serve();
    carol.until_document("notes/1", &json!({"n": 3}));
    let alice = formation.nodes[0].serve();
    carol.connected_to("alice");
    alice.until_document("notes/1", &json!({"n": 3}));
    for node in [carol, alice, bob] {
        node.stop();
    }
    let wanted = json!([
        ["put", "anna", "alice"],
        ["put", "ben", "alice"],
        ["delete", "ben", "alice"],
        ["put", null, "bob"],
    ]);
    assert_eq!(writers(&formation.nodes[2].serve(), "notes/1"), wanted);
}
