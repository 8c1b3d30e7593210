//! A stored leaf that sleeps keeps its name, its schedule, its counts of expired writes and of data usage, and its unsent write.

use std::net::UdpSocket;
use std::path::Path;

use peat_mesh_testing::{Process, program, released_program, until};
use serde_json::{Value, json};

use crate::api::{command, difference};
use crate::calendar::FixedDate;
use crate::files::{SEVENTH, SINCE_SIXTH, SIXTH, Stored, stored_hub_address};
use crate::stored::{check_documents, listed};

/// The host name of the leaf. It is not the name of the node.
const HOST: &str = "meter-1";

/// Returns the name that the leaf has derived from its key.
fn name(release: &str) -> &'static str {
    match release {
        SIXTH => "yc3vjavsjwoxo77w",
        SEVENTH => "3kg27qxuwvaiwkts",
        _ => panic!("add the name of the sleeping leaf of {release}"),
    }
}

/// Returns the document that the leaf wrote after a restart without a hub, when it could not confirm its clock.
fn unsent(release: &str) -> String {
    format!("sessions/{}:unsent", name(release))
}

/// Makes the leaf sync, and waits until its list of collections to remove is `wanted`.
fn wake_until_leftovers(leaf: &Process, wanted: &Value) {
    // New permissions restart the leaf, so a request can lose its connection.
    let get = |path| leaf.http().request("GET", path, None).map_err(|error| error.to_string());
    until("the leaf follows its group", || {
        get("/api/v1/sync?wait_ms=5000")?;
        difference(wanted, &get("/api/v1/take")?.1["evicting"]).map_or(Ok(()), Err)
    });
}

/// Opens the stored leaf, and then connects it to its stored hub, each with the given program.
fn deliver_sleep_and_follow_group(release: &str, hub_program: &Path, leaf_program: &Path) {
    let (name, unsent) = (name(release), unsent(release));
    let _reserved = UdpSocket::bind(stored_hub_address(release));
    let stored_leaf = Stored::unpack(release, "sleeping");
    let at_leaf = listed(&stored_leaf);
    let offline = stored_leaf.leaf(HOST).program(leaf_program).listen();
    check_documents(&offline, &at_leaf);
    let sync = json!({"node_id": name, "expired_writes": 1});
    assert_eq!(difference(&sync, &offline.get("/api/v1/sync").1), None);
    // The leaf has already obeyed the order to remove `visits`.
    assert_eq!(offline.get("/api/v1/take").1["evicting"], json!([]));
    offline.kill();

    let stored_hub = Stored::unpack(release, "crashed");
    let hub_setup = stored_hub.node().program(hub_program);
    let hub = hub_setup.serve();
    let mut at_hub = listed(&stored_hub);
    assert_eq!(at_hub.insert(unsent.clone(), at_leaf[&unsent].clone()), None);
    let leaf = stored_leaf.leaf(HOST).program(leaf_program).peers(&[hub.entry()]).listen();
    hub.until_document(&unsent, &at_leaf[&unsent]);
    let sync =
        json!({"schedule": {"interval": "12h", "source": "group", "asleep": true}, "expired_writes": 1});
    leaf.until_answer("/api/v1/sync", |found| difference(&sync, found).is_none());
    let page = json!({"state": "asleep", "host": HOST, "problems": [{"kind": "expired_writes"}]});
    hub.until_answer(&format!("/api/v1/fleet/devices/{name}"), |found| difference(&page, found).is_none());
    check_documents(&hub, &at_hub);
    check_documents(&leaf, &at_leaf);

    // The stored order does not cover permissions that are taken away later, so `parts` needs a new one.
    let keep = if hub_program == program() { " --keep-data" } else { "" };
    command(&hub_setup, &hub, &format!("group set meters --read orders --yes{keep}"));
    wake_until_leftovers(&leaf, &json!([{"collection": "parts", "documents": 6}]));
    command(&hub_setup, &hub, "group set meters --remove-data --yes");
    wake_until_leftovers(&leaf, &json!([]));
}

#[test]
fn sleeping_leaf_delivers_its_unsent_write_and_follows_its_group() {
    for release in SINCE_SIXTH {
        deliver_sleep_and_follow_group(release, &program(), &program());
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn sleeping_leaf_follows_its_group_at_a_hub_of_the_other_version() {
    let Some(released) = released_program(SEVENTH) else { return };
    deliver_sleep_and_follow_group(SEVENTH, &released, &program());
    deliver_sleep_and_follow_group(SEVENTH, &program(), &released);
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn sleeping_leaf_with_a_slow_clock_corrects_only_the_deadline_of_its_unsent_write() {
    // The leaf's clock shows a time just after the stored write, and the hub's clock is ten days later. The release stored both
    // writes with a deadline on the first of the two days.
    for (release, clocks, days) in [
        (SIXTH, ["2027-01-04 06:00:00", "2027-01-14 06:00:00"], ["2126-12-11", "2126-12-21"]),
        (SEVENTH, ["2027-01-09 23:10:00", "2027-01-19 23:10:00"], ["2126-12-16", "2126-12-26"]),
    ] {
        let [Some(slow), Some(right)] = clocks.map(FixedDate::new) else { return };
        let _reserved = UdpSocket::bind(stored_hub_address(release));
        let [stored_hub, stored_leaf] = ["crashed", "sleeping"].map(|end| Stored::unpack(release, end));
        let hub = right.given(stored_hub.node()).serve();
        let leaf = slow.given(stored_leaf.leaf(HOST)).peers(&[hub.entry()]).listen();
        hub.until_document(&unsent(release), &json!({"kwh": 3}));
        for node in [&hub, &leaf] {
            let day = |id: &str| {
                let stored = node.get(&format!("/api/v1/documents/sessions/{}:{id}", name(release))).1;
                stored["expires_at"].as_str().unwrap()[..10].to_owned()
            };
            assert_eq!(["sent", "unsent"].map(day), days, "{release}: {}", node.name);
        }
    }
}

/// The count starts again each month, so this test runs in the month in which the data was written.
#[test]
#[ignore = "extended: needs libfaketime"]
fn sleeping_leaf_and_its_hub_keep_the_data_usage_of_the_month() {
    /// What the leaf had reported to its hub. Its own count was higher when it crashed.
    const REPORTED_BYTES: u64 = 122_846;
    let Some(date) = FixedDate::new("2027-01-10 06:00:00") else { return };
    let _reserved = UdpSocket::bind(stored_hub_address(SEVENTH));
    let [stored_hub, stored_leaf] = ["crashed", "sleeping"].map(|end| Stored::unpack(SEVENTH, end));
    let bytes = |response: &Value| response["usage_month"]["bytes"].as_u64().unwrap_or(0);
    let (hub, page) =
        (date.given(stored_hub.node()).serve(), format!("/api/v1/fleet/devices/{}", name(SEVENTH)));
    assert_eq!(bytes(&hub.get(&page).1), REPORTED_BYTES);

    let offline = date.given(stored_leaf.leaf(HOST)).listen();
    let counted = bytes(&offline.get("/api/v1/sync").1);
    assert!(counted > REPORTED_BYTES, "{counted}");
    offline.stop();
    let _leaf = date.given(stored_leaf.leaf(HOST)).peers(&[hub.entry()]).listen();
    hub.until_answer(&page, |page| bytes(page) >= counted);
}
