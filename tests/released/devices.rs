//! Invited devices and documents without history, in formations of released versions and of today.

use std::path::Path;

use peat_mesh_core::document::print_moment;
use peat_mesh_testing::{Process, Setup, program, released_program, reserve_port};
use serde_json::json;

use crate::api::send;
use crate::calendar::now_ms;
use crate::files::{SECOND, SINCE_SECOND, node};
use crate::formation::put;

/// Makes a write wait for one other node.
const ACKS: &str = "?acks=2&timeout_ms=25000";
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// Runs a command of the program of a running node for this node. Returns its output.
pub fn command(setup: &Setup, running: &Process, words: &str) -> String {
    let words: Vec<&str> = words.split(' ').collect();
    let port = running.broker().port().to_string();
    let ended = setup.clone().set("PEAT_BROKER_PORT", &port).arguments(&words).run();
    assert!(ended.status.success(), "{words:?}: {}", ended.all());
    ended.out
}

/// The depot and the office have the secret, and the vehicle has an invitation. `other` is the second program of the vehicle.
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

    // The vehicle misses a change and a delete, and returns with the other version.
    put(&office, &format!("orders/1{ACKS}"), &json!({"state": "done"}));
    send(&office, "DELETE", &format!("/documents/orders/2{ACKS}"), "application/json", b"");
    let vehicle = invited.program(depot).serve();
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
    for released in SINCE_SECOND.into_iter().filter_map(released_program) {
        device_works_until_it_is_revoked(&program(), &released);
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn device_of_today_joins_a_released_depot() {
    for released in SINCE_SECOND.into_iter().filter_map(released_program) {
        device_works_until_it_is_revoked(&released, &program());
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn leaf_names_the_released_hub_to_upgrade_and_syncs_through_a_new_one() {
    let Some(released) = released_program(SECOND) else { return };
    let folder = tempfile::tempdir().unwrap();
    let setup = |name: &str| node(name, &folder.path().join(name)).program(&program());
    let old = setup("old").program(&released).serve();
    let hub_setup = setup("hub").peers(&[old.entry()]);
    let hub = hub_setup.serve();
    let leaf = |name: &str, peer: &Process| {
        let invitation =
            command(&hub_setup, &hub, &format!("invite {name} --own orders --peer {}", peer.entry()));
        setup(name)
            .set("PEAT_FORMATION_SECRET", &invitation)
            .unset("PEAT_DISCOVERY")
            .unset("PEAT_STATIC_PEERS")
            .serve()
    };
    leaf("truck-6", &old).line_with("old has an older version without leaves and prefixes; upgrade it");

    let truck = leaf("truck-7", &hub);
    put(&truck, "orders/truck-7:1", &json!({}));
    put(&old, "orders/truck-7:2", &json!({}));
    old.until_document("orders/truck-7:1", &json!({}));
    truck.until_document("orders/truck-7:2", &json!({}));
    command(&hub_setup, &hub, "revoke truck-7");
    old.line_with("truck-7: revoked");
    assert!(!old.stop().all().contains(" frame"), "the released node got a frame that it does not know");
}
