//! A leaf that a release has enrolled keeps its key, its renewed invitation and its group.

use std::net::UdpSocket;
use std::path::Path;

use peat_mesh_testing::{program, released_program, until};
use serde_json::json;

use crate::api::{command, put};
use crate::files::{FOURTH, SEVENTH, SINCE_FIFTH, Stored, THIRD, stored_hub_address};
use crate::stored::{check_documents, listed};

/// The document that the stored leaf wrote while it was offline.
const UNSENT: &str = "reports/van-2:unsent";

/// Opens the stored leaf, and then connects it to its stored hub, each with the given program.
fn deliver_and_follow_group(release: &str, hub_program: &Path, leaf_program: &Path) {
    let _reserved = UdpSocket::bind(stored_hub_address(release));
    let stored_leaf = Stored::unpack(release, "enrolled");
    let at_leaf = listed(&stored_leaf);
    let offline = stored_leaf.leaf("van-2").program(leaf_program).listen();
    check_documents(&offline, &at_leaf);
    // The enrollment line allows `positions`. The renewed invitation allows `reports` instead.
    put(&offline, "reports/van-2:upgraded", &json!({}));
    assert_eq!(offline.put("positions/van-2", &json!({})).0, 403);
    offline.kill();

    let stored_hub = Stored::unpack(release, "crashed");
    let hub_setup = stored_hub.node().program(hub_program);
    let hub = hub_setup.serve();
    assert_eq!(hub.document(UNSENT), None);
    let leaf = stored_leaf.leaf("van-2").program(leaf_program).peers(&[hub.entry()]).listen();
    hub.until_document(UNSENT, &at_leaf[UNSENT]);
    hub.until_document("reports/van-2:upgraded", &json!({}));

    command(&hub_setup, &hub, "group set vans --read orders,visits --yes");
    // New rights restart the leaf, so a request can lose its connection.
    until("the leaf reads the new collection of its group", || {
        matches!(leaf.http().request("GET", "/api/v1/documents/visits/1", None), Ok((200, _)))
    });
}

#[test]
fn enrolled_leaf_delivers_its_unsent_write_and_follows_its_group() {
    for release in SINCE_FIFTH {
        deliver_and_follow_group(release, &program(), &program());
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn enrolled_leaf_follows_its_group_at_a_hub_of_the_other_version() {
    let Some(released) = released_program(SEVENTH) else { return };
    deliver_and_follow_group(SEVENTH, &released, &program());
    deliver_and_follow_group(SEVENTH, &program(), &released);
}

/// The invitations of these releases name no group.
#[test]
fn leaf_from_before_groups_follows_the_group_that_it_is_added_to() {
    for release in [THIRD, FOURTH] {
        let (stored_hub, stored_leaf) = (Stored::unpack(release, "crashed"), Stored::unpack(release, "leaf"));
        let hub_setup = stored_hub.node();
        let hub = hub_setup.serve();
        let rights = format!("--own jobs --read notes --peer {}", hub.entry());
        command(&hub_setup, &hub, &format!("group set vans {rights} --yes"));
        command(&hub_setup, &hub, "group add vans van-1");
        let leaf = stored_leaf.leaf("van-1").peers(&[hub.entry()]).listen();
        hub.until_document("jobs/van-1:unsent", &json!({"note": "only on the device"}));
        until("the leaf reads the collection of its group", || {
            matches!(leaf.http().request("GET", "/api/v1/documents/notes/both", None), Ok((200, _)))
        });
    }
}
