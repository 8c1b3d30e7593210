//! A sleeping leaf of the sixth release keeps its name, its schedule, its count of expired writes and its unsent write.

use std::net::UdpSocket;
use std::path::Path;

use peat_mesh_testing::{Process, program, released_program, until};
use serde_json::{Value, json};

use crate::api::difference;
use crate::calendar::FixedDate;
use crate::devices::command;
use crate::files::{SIXTH, Stored, stored_hub_address};
use crate::stored::{check_documents, listed};

/// The host name of the leaf. It is not the name of the node.
const HOST: &str = "meter-1";
/// The name that the leaf has derived from its key.
const NAME: &str = "yc3vjavsjwoxo77w";
/// The leaf wrote this document after a restart without a hub, so it could not confirm its clock.
const UNSENT: &str = "sessions/yc3vjavsjwoxo77w:unsent";

/// Makes the leaf sync, and waits until its list of collections to remove is `wanted`.
fn wake_until_leftovers(leaf: &Process, wanted: &Value) {
    // New permissions restart the leaf, so a request can lose its connection.
    let get = |path| leaf.http().request("GET", path, None).map_err(|error| error.to_string());
    until("the leaf follows its group", || {
        get("/api/v1/sync?wait_ms=5000")?;
        difference(wanted, &get("/api/v1/take")?.1["evicting"]).map_or(Ok(()), Err)
    });
}

/// Opens the stored leaf with today's program, and then connects it to its stored hub, each with the given program.
fn deliver_sleep_and_follow_group(hub_program: &Path, leaf_program: &Path) {
    let _reserved = UdpSocket::bind(stored_hub_address(SIXTH));
    let stored_leaf = Stored::unpack(SIXTH, "sleeping");
    let at_leaf = listed(&stored_leaf);
    let offline = stored_leaf.leaf(HOST).listen();
    check_documents(&offline, &at_leaf);
    let sync = json!({"node_id": NAME, "expired_writes": 1});
    assert_eq!(difference(&sync, &offline.get("/api/v1/sync").1), None);
    // The leaf has already obeyed the order to remove `visits`.
    assert_eq!(offline.get("/api/v1/take").1["evicting"], json!([]));
    offline.kill();

    let stored_hub = Stored::unpack(SIXTH, "crashed");
    let hub_setup = stored_hub.node().program(hub_program);
    let hub = hub_setup.serve();
    let mut at_hub = listed(&stored_hub);
    assert_eq!(at_hub.insert(UNSENT.to_owned(), at_leaf[UNSENT].clone()), None);
    let leaf = stored_leaf.leaf(HOST).program(leaf_program).peers(&[hub.entry()]).listen();
    hub.until_document(UNSENT, &at_leaf[UNSENT]);
    let sync =
        json!({"schedule": {"interval": "12h", "source": "group", "asleep": true}, "expired_writes": 1});
    leaf.until_answer("/api/v1/sync", |found| difference(&sync, found).is_none());
    let page = json!({"state": "asleep", "host": HOST, "problems": [{"kind": "expired_writes"}]});
    hub.until_answer(&format!("/api/v1/fleet/devices/{NAME}"), |found| difference(&page, found).is_none());
    check_documents(&hub, &at_hub);
    check_documents(&leaf, &at_leaf);

    // The stored order does not cover permissions that are taken away later, so `parts` needs a new one.
    command(&hub_setup, &hub, "group set meters --read orders --yes");
    wake_until_leftovers(&leaf, &json!([{"collection": "parts", "documents": 6}]));
    command(&hub_setup, &hub, "group set meters --remove-data --yes");
    wake_until_leftovers(&leaf, &json!([]));
}

#[test]
fn sleeping_leaf_delivers_its_unsent_write_and_follows_its_group() {
    deliver_sleep_and_follow_group(&program(), &program());
}

#[test]
#[ignore = "extended: needs released programs"]
fn sleeping_leaf_follows_its_group_at_a_hub_of_the_other_version() {
    let Some(released) = released_program(SIXTH) else { return };
    deliver_sleep_and_follow_group(&released, &program());
    deliver_sleep_and_follow_group(&program(), &released);
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn sleeping_leaf_with_a_slow_clock_corrects_only_the_deadline_of_its_unsent_write() {
    // The leaf's clock shows a time just after the stored write, and the hub's clock is ten days later.
    let Some(slow) = FixedDate::new("2027-01-04 06:00:00") else { return };
    let Some(right) = FixedDate::new("2027-01-14 06:00:00") else { return };
    let _reserved = UdpSocket::bind(stored_hub_address(SIXTH));
    let (stored_hub, stored_leaf) = (Stored::unpack(SIXTH, "crashed"), Stored::unpack(SIXTH, "sleeping"));
    let hub = right.given(stored_hub.node()).serve();
    let leaf = slow.given(stored_leaf.leaf(HOST)).peers(&[hub.entry()]).listen();
    hub.until_document(UNSENT, &json!({"kwh": 3}));

    // The release stored both writes with a deadline on 11 December 2126.
    for node in [&hub, &leaf] {
        let day = |id: &str| {
            let stored = node.get(&format!("/api/v1/documents/sessions/{NAME}:{id}")).1;
            stored["expires_at"].as_str().unwrap()[..10].to_owned()
        };
        assert_eq!(["sent", "unsent"].map(day), ["2126-12-11", "2126-12-21"], "{}", node.name);
    }
}
