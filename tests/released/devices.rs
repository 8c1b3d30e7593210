//! Invited devices that are not leaves: beside nodes of version 0.7, and with the invitation and the data of version 0.2.

use std::path::Path;

use peat_mesh_core::document::print_moment;
use peat_mesh_testing::{program, released_program, reserve_port};
use serde_json::json;

use crate::api::{command, put, send};
use crate::calendar::now_ms;
use crate::files::{Case, SECOND, SEVENTH, node};

/// Makes a write wait for one other node.
const ACKS: &str = "?acks=2&timeout_ms=25000";
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// The depot and the office have the secret, and the vehicle has an invitation. The office and the vehicle run `other`.
fn device_works_until_it_is_revoked(depot: &Path, other: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let setup = |name: &str, program: &Path| {
        let port = reserve_port().to_string();
        node(name, &folder.path().join(name)).program(program).set("PEAT_IROH_BIND_PORT", &port)
    };
    let depot_setup = setup("depot", depot);
    let running = depot_setup.serve();
    let office = setup("office", other).peers(&[running.entry()]).serve();
    for collection in ["orders", "positions"] {
        let path = format!("/collections/{collection}");
        send(&running, "PUT", &path, "application/json", br#"{"history":"latest"}"#);
    }
    for doc in ["orders/1", "orders/2", "positions/depot", "salaries/1"] {
        put(&running, &format!("{doc}{ACKS}"), &json!({"state": "open"}));
    }
    let words = "invite vehicle --read orders,positions --write positions --peer";
    let invitation = command(&depot_setup, &running, &format!("{words} {}", running.entry()));
    let invited = setup("vehicle", other).set("PEAT_FORMATION_SECRET", &invitation);
    let invited = invited.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS");

    let vehicle = invited.serve();
    vehicle.until("both orders", |vehicle| vehicle.collection("orders").len() == 2);
    // The setting of a collection arrives no later than its first document.
    vehicle.until_document("positions/depot", &json!({"state": "open"}));
    let deadline = print_moment(now_ms() + YEAR_MS);
    put(&vehicle, &format!("positions/vehicle?expires_at={deadline}"), &json!({"speed": 1}));
    office.until_document("positions/vehicle", &json!({"speed": 1}));
    let stored = office.get("/api/v1/documents/positions/vehicle").1;
    assert_eq!(stored["expires_at"], deadline);
    assert_eq!(vehicle.put("orders/1", &json!({})).0, 403);
    vehicle.stop();

    // The vehicle misses a change and a delete, and returns with today's program.
    put(&office, &format!("orders/1{ACKS}"), &json!({"state": "done"}));
    send(&office, "DELETE", &format!("/documents/orders/2{ACKS}"), "application/json", b"");
    let vehicle = invited.program(&program()).serve();
    vehicle.until("the change and the delete", |vehicle| {
        json!(vehicle.collection("orders")) == json!({"1": {"state": "done"}})
    });
    put(&vehicle, "positions/vehicle", &json!({"speed": 2}));
    office.until_document("positions/vehicle", &json!({"speed": 2}));
    assert_eq!(vehicle.document("salaries/1"), None);

    command(&depot_setup, &running, "revoke vehicle");
    vehicle.line_with("the invitation of this node is revoked");
    office.line_with("vehicle: revoked");
    for node in [running, office] {
        assert_eq!(json!(node.collection("orders")), json!({"1": {"state": "done"}}));
        assert!(!node.stop().all().contains(" frame"), "a node got a frame that it does not know");
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_device_joins_a_depot_of_today() {
    let Some(released) = released_program(SEVENTH) else { return };
    device_works_until_it_is_revoked(&program(), &released);
}

#[test]
#[ignore = "extended: needs released programs"]
fn device_of_today_joins_a_released_depot() {
    let Some(released) = released_program(SEVENTH) else { return };
    device_works_until_it_is_revoked(&released, &program());
}

#[test]
fn device_that_the_second_release_has_invited_works_until_it_is_revoked() {
    let case = Case::unpack("invited-device", SECOND);
    let hub = case.node("hub").serve();
    let van = case.node("van").peers(&[hub.entry()]).serve();
    hub.until_document("positions/van", &json!({"speed": 1}));
    van.until("the change and the delete", |van| {
        json!(van.collection("orders")) == json!({"1": {"state": "done"}})
    });
    assert_eq!((van.put("orders/1", &json!({})).0, van.document("salaries/1")), (403, None));
    command(&case.node("hub"), &hub, "revoke van");
    van.line_with("the invitation of this node is revoked");
}
