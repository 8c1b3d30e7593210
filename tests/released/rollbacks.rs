//! Data folders that were rolled back from version 0.7 to an earlier release, as that version allowed.
//!
//! The earlier release has changed them without updating the tables and files that it does not know.

use serde_json::{Value, json};

use crate::api::{difference, history, send, until_in_sync};
use crate::files::{Case, FIFTH, FIRST, SIXTH};

#[test]
fn long_histories_have_what_the_first_release_has_changed() {
    let case = Case::unpack("rollback-documents", FIRST);
    let recorded = case.recorded();
    let recorded = recorded.as_object().unwrap();
    let hub = case.node("hub").serve();
    let path = |id: &str| format!("/api/v1/documents/long/{id}");
    for (id, earlier) in recorded {
        let today = hub.get(&path(id)).1;
        assert!(
            [&today["document"], &today["version"]] == [&earlier["document"], &earlier["version"]],
            "{id}"
        );
        assert!(history(&hub, &format!("long/{id}")).len() > 500, "{id}");
    }
    assert_eq!(hub.get(&path("deleted")).0, 404);
    let page = hub.get("/api/v1/documents/long?filter=doc.n==2&explain=true").1;
    let ids = page["documents"].as_array().unwrap().iter().map(|found| found["id"].as_str().unwrap());
    assert!(ids.eq(recorded.keys()) && page["explain"]["index"] == "by-n", "{page:.500}");

    // A peer gets only the changes, so it shows whether a later edit was based on the right state.
    for id in recorded.keys() {
        send(&hub, "PATCH", &format!("/documents/long/{id}"), "application/merge-patch+json", br#"{"n":3}"#);
    }
    let peer = case.node("peer").peers(&[hub.entry()]).serve();
    peer.until_ready();
    until_in_sync(&peer);
    for (id, earlier) in recorded {
        let mut wanted = earlier["document"].clone();
        wanted["n"] = json!(3);
        let [here, there] = [&hub, &peer].map(|node| node.get(&path(id)).1);
        assert!(here["document"] == wanted && there["document"] == wanted, "{id}");
        assert_eq!(here["version"], there["version"], "{id}");
    }
}

#[test]
fn hub_keeps_the_limits_of_an_edited_group_and_counts_its_sizes_again() {
    for release in [FIFTH, SIXTH] {
        let case = Case::unpack("rollback-fleet", release);
        let hub = case.node("hub").serve();
        let group = json!({"read": ["depots"], "sync_interval": "1h", "data_budget": "100MB", "silence_limit": "30d"});
        assert_eq!(difference(&group, &hub.get("/api/v1/groups/vans").1), None, "{release}");

        // The release has erased an order of 13 kB, and left a small one.
        let page = hub.until_answer("/api/v1/fleet/devices/van", |page| page["store_share"].is_object());
        let space = hub.get("/api/v1/space").1;
        let orders = space["collections"].as_array().unwrap().iter().find(|it| it["name"] == "orders");
        let sizes = [&page["store_share"], orders.unwrap()].map(|it: &Value| it["bytes"].as_u64().unwrap());
        assert!(sizes.iter().all(|bytes| (1..2_000).contains(bytes)), "{release}: {sizes:?}");
    }
}
