//! A hub goes back to version 0.5 with more expiries than that version keeps, and with sizes and shares that it does not update.

use std::ops::Range;

use peat_mesh_testing::{Process, Setup, released_program, reserve_port};
use serde_json::{Value, json};

use crate::api::send;
use crate::files::{FIFTH, node};
use crate::formation::put;

/// The number of expiries that version 0.5 keeps.
const KEPT_COUNT: usize = 20_000;

fn post(node: &Process, path: &str, body: &str) {
    send(node, "POST", path, "application/json", body.as_bytes());
}

/// Writes readings, and waits until they have expired and left the store.
fn expire(hub: &Process, numbers: Range<usize>) {
    let write =
        |id| json!({"op": "put", "collection": "readings", "id": format!("old:{id}"), "document": {}});
    for batch in Vec::from_iter(numbers.map(write)).chunks(1_000) {
        post(hub, "/batch?ttl=1s", &json!({ "operations": batch }).to_string());
    }
    hub.until_answer("/api/v1/documents/readings?limit=1", |page| page["count"] == 1);
    post(hub, "/compact", "");
}

/// Returns the number of expiries in a stream of events, and its last event.
pub fn count_expiries(hub: &Process, query: &str, is_last: impl Fn(&Value) -> bool) -> (usize, Value) {
    let (mut stream, mut count) = (hub.http(), 0);
    stream.send_head("GET", &format!("/api/v1/events?{query}"), "").unwrap();
    assert_eq!(stream.answer_head().unwrap().0, 200);
    loop {
        let event: Value =
            serde_json::from_str(stream.line().unwrap().strip_prefix("data:").unwrap_or("0")).unwrap();
        count += usize::from(event["expired"] == true);
        if is_last(&event) {
            return (count, event);
        }
    }
}

/// Returns the number of expiries after a position, and the cursor at their end.
fn read(hub: &Process, since: &str, last_id: &str) -> (usize, String) {
    put(hub, &format!("marks/{last_id}"), &json!({}));
    let (count, last) = count_expiries(hub, &format!("since={since}"), |event| event["id"] == last_id);
    (count, last["cursor"].as_str().unwrap().to_owned())
}

/// Returns the bytes of the van's share, and of the orders.
fn sizes(hub: &Process) -> [u64; 2] {
    let page = hub.until_answer("/api/v1/fleet/devices/van", |page| page["store_share"].is_object());
    let space = hub.get("/api/v1/space").1;
    let orders = space["collections"].as_array().unwrap().iter().find(|it| it["name"] == "orders").unwrap();
    [&page["store_share"], orders].map(|it| it["bytes"].as_u64().unwrap())
}

#[test]
#[ignore = "extended: needs released programs"]
fn fifth_release_expires_erases_and_compacts_the_store_of_a_hub() {
    let Some(released) = released_program(FIFTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let setup =
        node("hub", &folder.path().join("hub")).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string());
    let hub = setup.serve();
    send(&hub, "PUT", "/collections/readings", "application/json", br#"{"history":"latest"}"#);
    let invite = Setup::empty().set("PEAT_BROKER_PORT", &hub.broker().port().to_string());
    let invitation =
        invite.arguments(&["invite", "van", "--own", "orders,readings", "--peer", &hub.entry()]).run().out;
    let van = node("van", &folder.path().join("van")).set("PEAT_FORMATION_SECRET", &invitation);
    let van = van.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS").listen();
    van.until_ready();
    put(&van, "readings/van:1?acks=2&timeout_ms=30000", &json!({}));
    put(&van, "orders/van:1?acks=2&timeout_ms=30000", &json!({"note": "confidential ".repeat(1_000)}));
    van.stop();
    let (_, cursor) = read(&hub, "start", "first");
    expire(&hub, 0..KEPT_COUNT + 500);
    assert_eq!(
        [read(&hub, &cursor, "resumed").0, read(&hub, "start", "new").0],
        [KEPT_COUNT + 500, KEPT_COUNT]
    );
    let of_live_query = |since| {
        let query = format!("collection=readings&filter=true&since={since}");
        count_expiries(&hub, &query, |event| event["action"] == "live").0
    };
    assert_eq!([&cursor, "start"].map(of_live_query), [KEPT_COUNT + 500, KEPT_COUNT]);
    assert!(sizes(&hub).iter().all(|bytes| *bytes > 13_000));
    hub.stop();

    let old = setup.clone().program(&released).serve();
    post(&old, "/documents/orders/van:1/erase", "");
    expire(&old, 30_000..30_100);
    assert_eq!(old.get("/api/v1/sync").1["scrub_pending"], false);
    old.stop();
    for file in std::fs::read_dir(folder.path().join("hub/automerge")).unwrap() {
        let path = file.unwrap().path();
        assert!(
            !String::from_utf8_lossy(&std::fs::read(&path).unwrap()).contains("confidential"),
            "{path:?}"
        );
    }

    let hub = setup.serve();
    assert!(sizes(&hub).iter().all(|bytes| (1..2_000).contains(bytes)), "{:?}", sizes(&hub));
    assert_eq!(json!(hub.collection("readings")), json!({"van:1": {}}));
}
