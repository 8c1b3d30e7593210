//! Released nodes show first increments as new ones do, and their conflicts keep their files after an upgrade.

use peat_mesh_testing::{Process, program, released_program};
use serde_json::{Value, json};

use crate::files::{RELEASES, THIRD};
use crate::formation::{Formation, put};

fn patch(node: &Process, steps: &Value) {
    let kind = "content-type: application/json-patch+json\r\n";
    let answer =
        node.http().exchange("PATCH", "/api/v1/documents/days/1", kind, steps.to_string().as_bytes());
    assert_eq!(answer.unwrap().status, 200);
}

#[test]
#[ignore = "extended: needs released programs"]
fn first_increments_and_items_add_up_on_released_nodes() {
    for old in RELEASES.into_iter().filter_map(released_program) {
        let formation = Formation::new(&[None, Some(&old), None]);
        for (setup, by) in [(&formation.nodes[0], 30), (&formation.nodes[2], 40)] {
            let node = setup.serve();
            put(&node, "days/1", &json!({"site": {}}));
            patch(
                &node,
                &json!([{"op": "inc", "path": "/site/n", "by": by}, {"op": "append", "path": "/log", "value": 1}]),
            );
            node.stop();
        }
        let nodes = [0, 1, 2].map(|at| formation.nodes[at].serve());
        let day = |count: u32| json!({"site": {"n": {"$counter": count}}, "log": [1, 1]});
        nodes[1].until_document("days/1", &day(70));
        patch(&nodes[1], &json!([{"op": "inc", "path": "/site/n"}]));
        nodes[0].until_document("days/1", &day(71));
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn work_at_a_released_node_is_late_work_after_a_move() {
    for old in RELEASES.into_iter().filter_map(released_program) {
        let formation = Formation::new(&[None, Some(&old)]);
        let [new, old] = [0, 1].map(|at| formation.nodes[at].serve());
        put(&new, "days/1", &json!({"log": []}));
        let kind = "content-type: application/json\r\n";
        let moved = new.http().exchange("POST", "/api/v1/documents/days/1/move", kind, br#"{"to":"2"}"#);
        assert_eq!(moved.unwrap().status, 201);
        old.until_document("days/2", &json!({"log": []}));
        old.until_document("days/1", &json!({"log": [], "moved_to": "2"}));
        patch(&old, &json!([{"op": "add", "path": "/log/-", "value": 1}]));
        new.until_answer("/api/v1/documents/days/2/conflicts", |all| {
            all["conflicts"][0]["value"] == json!([1])
        });
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_nodes_merge_their_caption_with_a_new_file() {
    let day = |digit: &str, caption| json!({"photo": {"$blob": digit.repeat(64), "name": "a.jpg", "caption": caption}});
    for old in RELEASES.into_iter().filter_map(released_program) {
        let formation = Formation::new(&[None, Some(&old)]);
        let [new, old] = [0, 1].map(|at| formation.nodes[at].serve());
        for digit in ["a", "b"] {
            put(&new, "days/1", &day(digit, "pump"));
            old.until_document("days/1", &day(digit, "pump"));
        }
        new.stop();
        put(&old, "days/1", &day("b", "leaks"));
        old.stop();
        let new = formation.nodes[0].serve();
        put(&new, "days/1", &day("c", "pump"));
        for node in [&formation.nodes[1].serve(), &new] {
            node.until_document("days/1", &day("c", "leaks"));
        }
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn upgrade_finds_the_files_of_stored_conflicts() {
    let Some(old) = released_program(THIRD) else { return };
    let formation = Formation::new(&[Some(&old), None]);
    let node = formation.nodes[0].serve();
    let base = node.put("days/1", &json!({})).1["version"].take();
    let hashes = ["a", "b"].map(|digit| digit.repeat(64));
    for hash in &hashes {
        let doc = format!("days/1?based_on={}", base.as_str().unwrap());
        assert_eq!(node.put(&doc, &json!({"photo": {"$blob": hash}})).0, 200);
    }
    node.stop();
    for (program, count) in [(program(), 2), (old, 1), (program(), 2)] {
        let node = formation.nodes[0].clone().program(&program).serve();
        let references =
            |hash: &String| node.get(&format!("/api/v1/blobs/{hash}/status")).1["references"].as_u64();
        assert_eq!(hashes.iter().filter_map(references).sum::<u64>(), count);
        node.stop();
    }
}
