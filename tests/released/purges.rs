//! An erasure in a formation with nodes before the fourth release, which cannot apply purge markers.

use peat_mesh_testing::{Process, Setup, program, released_program};
use serde_json::json;

use crate::api::send;
use crate::devices::command;
use crate::files::{BEFORE_FOURTH, THIRD, node};
use crate::formation::{Formation, put};

/// Checks that an erasure needs force because of this node, and forces it.
fn erase_despite(node: &Process, doc: &str, older: &str) {
    let path = format!("/documents/{doc}/erase");
    let refused = node.http().exchange("POST", &format!("/api/v1{path}"), "", b"").unwrap();
    assert_eq!(refused.status, 409, "{}", refused.json());
    let forced = send(node, "POST", &format!("{path}?force=true"), "application/json", b"");
    assert_eq!(forced.json()["older_nodes"], json!([older]));
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_node_gets_a_marked_collection_only_after_its_upgrade() {
    let secret = json!({"password": "pasted"});
    let reused = json!({"reused": true});
    let empty = json!({});
    for version in BEFORE_FOURTH {
        let Some(released) = released_program(version) else { return };
        let formation = Formation::new(&[None, Some(&released)]);
        let alice = formation.nodes[0].serve();
        let bob = formation.nodes[1].serve();
        put(&alice, "orders/1", &secret);
        bob.until_document("orders/1", &secret);
        alice.until_answer("/api/v1/topology", |all| all["nodes"].as_array().is_some_and(|it| it.len() == 2));
        erase_despite(&alice, "orders/1", "bob");
        put(&alice, "orders/1", &reused);
        put(&alice, "down/1", &empty);
        bob.until_document("down/1", &empty);
        alice.kill();

        put(&bob, "orders/2", &empty);
        let alice = formation.nodes[0].serve();
        let other = if version == THIRD { "up/1" } else { "down/2" };
        put(&bob, other, &empty);
        alice.until_document(other, &empty);
        put(&alice, other, &reused);
        bob.until_document(other, &reused);
        assert_eq!(bob.get("/api/v1/sync?wait_ms=25000").0, 200, "{version}: the traffic ends");
        alice.until_answer("/api/v1/sync", |sync| {
            sync["peers"][0]["reason"].as_str().is_some_and(|it| it.contains("orders; upgrade"))
        });
        alice.until_ready();
        bob.until_ready();
        assert_eq!(bob.document("orders/1").as_ref(), Some(&secret));
        assert_eq!(alice.document("orders/2").is_some(), version == THIRD);
        assert!(!bob.stop().all().contains(" frame"), "{version} got a frame that it does not know");

        let bob = formation.nodes[1].clone().program(&program()).serve();
        bob.until_document("orders/1", &reused);
        alice.until_document("orders/2", &empty);
        assert_eq!(alice.get("/api/v1/sync?wait_ms=25000").0, 200);
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_leaf_is_named_while_it_is_off_and_erases_after_its_upgrade() {
    let Some(released) = released_program(THIRD) else { return };
    let folder = tempfile::tempdir().unwrap();
    let hub_setup = node("hub", &folder.path().join("hub"));
    let hub = hub_setup.serve();
    for doc in ["jobs/van-1:1", "salaries/1"] {
        put(&hub, doc, &json!({}));
    }
    let invitation = command(&hub_setup, &hub, "invite van-1 --own jobs");
    let setup = node("van-1", &folder.path().join("van"))
        .set("PEAT_FORMATION_SECRET", &invitation)
        .peers(&[hub.entry()]);
    let leaf = setup.clone().program(&released).serve();
    leaf.until_document("jobs/van-1:1", &json!({}));
    hub.until_answer("/api/v1/fleet", |fleet| fleet["devices"][0]["version"].is_string());
    leaf.stop();
    send(&hub, "POST", "/documents/salaries/1/erase", "application/json", b"");
    erase_despite(&hub, "jobs/van-1:1", "van-1");

    let leaf = setup.clone().program(&released).serve();
    put(&leaf, "jobs/van-1:2", &json!({}));
    hub.until_document("jobs/van-1:2", &json!({}));
    hub.until_answer("/api/v1/fleet", |fleet| fleet["devices"][0]["warnings"] == json!(["needs_upgrade"]));
    assert_eq!(leaf.get("/api/v1/sync?wait_ms=25000").0, 200, "the traffic ends");
    assert_eq!([&hub, &leaf].map(|node| node.document("jobs/van-1:1").is_some()), [false, true]);
    leaf.stop();

    let leaf = setup.serve();
    leaf.until("the erasure", |leaf| leaf.document("jobs/van-1:1").is_none());
    hub.until_answer("/api/v1/fleet", |fleet| {
        fleet["in_sync"] == 1 && fleet["devices"][0]["warnings"].is_null()
    });
}

#[test]
#[ignore = "extended: needs released programs"]
fn marker_of_another_secret_that_a_released_hub_has_stored_erases_nothing_after_its_upgrade() {
    let Some(released) = released_program(THIRD) else { return };
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.tar").display().to_string();
    let setup = node("hub", &folder.path().join("hub"));
    // The check must also follow a return to the released version.
    setup.serve().stop();
    let hub = setup.clone().program(&released).serve();
    for doc in ["orders/idle", "orders/edited", "orders/deleted"] {
        put(&hub, doc, &json!({"n": 1}));
        put(&hub, doc, &json!({"n": 2}));
    }
    let other_setup = Setup::node("other", &folder.path().join("other"));
    let other = other_setup.serve();
    command(&setup, &hub, &format!("backup {backup}"));
    command(&other_setup, &other, &format!("restore {backup} --with-history"));
    command(&other_setup, &other, "collection drop orders --yes");
    command(&other_setup, &other, &format!("backup {backup}"));
    command(&setup, &hub, &format!("restore {backup} --with-history"));
    put(&hub, "orders/edited", &json!({"n": 3}));
    command(&setup, &hub, "rm orders/deleted");
    command(&setup, &hub, &format!("backup {backup}"));
    hub.stop();

    let restored_setup = node("restored", &folder.path().join("restored"));
    let restored = restored_setup.serve();
    command(&restored_setup, &restored, &format!("restore {backup} --with-history"));
    let hub = setup.serve();
    command(&setup, &hub, &format!("restore {backup} --with-history"));
    let peer = node("peer", &folder.path().join("peer")).peers(&[hub.entry()]).serve();
    assert_eq!(peer.get("/api/v1/sync?wait_ms=25000").0, 200);
    for node in [&hub, &peer, &restored] {
        assert_eq!(json!(node.collection("orders")), json!({"idle": {"n": 2}, "edited": {"n": 3}}));
        let history = |id| node.get(&format!("/api/v1/documents/orders/{id}/history")).1;
        let counts = ["idle", "edited", "deleted"].map(|id| history(id)["changes"].as_array().unwrap().len());
        assert_eq!(counts, [2, 3, 3]);
    }
    assert_eq!(hub.stop().all().matches("Removed a purge marker").count(), 3);
}
