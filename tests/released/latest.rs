//! Collections without history beside a node of the released version.

use peat_mesh_testing::{FakeClock, Setup, released_program, unset_offset};
use serde_json::{Value, json};

use crate::api::send;
use crate::files::{FIRST, SECOND};
use crate::formation::{Formation, put};

#[test]
#[ignore = "extended: needs released programs"]
fn old_node_keeps_syncing_and_its_documents_can_be_adopted() {
    let Some(program) = released_program(FIRST) else { return };
    let formation = Formation::new(&[None, Some(&program), None]);
    let (alice, old) = (formation.nodes[0].serve(), formation.nodes[1].serve());
    put(&alice, "notes/before?acks=2&timeout_ms=30000", &json!({}));
    alice.stop();
    let released = formation.nodes[0].clone().program(&program);
    assert_eq!(released.serve().document("notes/before"), Some(json!({})));

    let alice = formation.nodes[0].serve();
    send(&alice, "PUT", "/collections/p", "application/json", br#"{"history":"latest"}"#);
    let carol = formation.nodes[2].serve();
    put(&alice, "p/both", &json!({"by": "alice"}));
    put(&alice, "notes/after?acks=3&timeout_ms=30000", &json!({}));
    for (id, by) in [("both", json!("old")), ("only", json!("old")), ("counted", json!({"$counter": 1}))] {
        put(&old, &format!("p/{id}?acks=3&timeout_ms=30000"), &json!({"by": by}));
    }
    for node in [&alice, &old, &carol] {
        assert_eq!(node.get("/api/v1/sync?wait_ms=25000").0, 200, "{}", node.name);
    }
    assert_eq!(json!(carol.collection("p")), json!({"both": {"by": "alice"}}));
    assert_eq!(carol.get("/api/v1/collections/p").1["aside"], 3);
    carol.line_with("peat-mesh-node adopt");

    let address = format!("http://127.0.0.1:{}", carol.broker().port());
    let report = Setup::empty().arguments(&["adopt", "p", "--node", &address, "-o", "ndjson"]).run();
    assert_eq!(
        serde_json::from_str::<Value>(&report.out).unwrap(),
        json!({"adopted": 1, "skipped": 1, "refused": 1})
    );
    alice.until_document("p/only", &json!({"by": "old"}));
    assert_eq!((old.collection("p").len(), old.document("p/both")), (3, Some(json!({"by": "old"}))));
    assert!(!old.stop().all().contains(" frame"), "the old node got a frame that it does not know");

    alice.kill();
    let refused = released.run();
    assert!(!refused.status.success() && refused.all().contains("format 6"), "{}", refused.all());
    assert_eq!(formation.nodes[0].serve().collection("p").len(), 2);
}

#[test]
#[ignore = "extended: needs released programs"]
fn box_with_a_wrong_clock_converges_with_a_depot_of_version_0_2() {
    let Some(program) = released_program(SECOND) else { return };
    for offset in ["-2h".to_owned(), unset_offset()] {
        let Some(clock) = FakeClock::new(&offset) else { return };
        let formation = Formation::new(&[Some(&program), None]);
        let edge = clock.given(formation.nodes[1].clone()).serve();
        send(&edge, "PUT", "/collections/p", "application/json", br#"{"history":"latest","ttl":"1h"}"#);
        put(&edge, "p/unsent", &json!({}));
        let depot = formation.nodes[0].serve();
        depot.until_document("p/unsent", &json!({}));
        put(&depot, "p/job?acks=2&timeout_ms=30000", &json!({"seen": false}));
        put(&edge, "p/job?acks=2&timeout_ms=30000", &json!({"seen": true}));
        for node in [&depot, &edge] {
            assert_eq!(node.get("/api/v1/sync?wait_ms=25000").0, 200, "{}", node.name);
            assert_eq!(json!(node.collection("p")), json!({"unsent": {}, "job": {"seen": true}}));
        }
        assert!(!depot.stop().all().contains(" frame"), "the old node got a frame that it does not know");
    }
}
