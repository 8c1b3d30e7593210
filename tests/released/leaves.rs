//! The stored leaves of all releases, and leaves and hubs of version 0.7 beside those of today.

use std::path::Path;

use peat_mesh_testing::{Process, content, program, released_program};
use serde_json::json;

use crate::api::{add_file, command, documents, file, put, send};
use crate::files::{SEVENTH, SINCE_THIRD, Stored, node};
use crate::stored::{check_documents, listed};

/// The document that the stored leaf wrote while it was offline.
const UNSENT: &str = "jobs/van-1:unsent";
const PHOTO_BYTES: usize = 100_000;

/// Opens the stored leaf, and then connects it to its stored hub, each with the given program.
fn deliver_unsent_write(release: &str, hub_program: &Path, leaf_program: &Path) {
    let stored_leaf = Stored::unpack(release, "leaf");
    let mut at_leaf = listed(&stored_leaf);
    let offline = stored_leaf.leaf("van-1").program(leaf_program).listen();
    check_documents(&offline, &at_leaf);
    offline.kill();

    let stored_hub = Stored::unpack(release, "crashed");
    let mut at_hub = listed(&stored_hub);
    assert_eq!(at_hub.insert(UNSENT.to_owned(), at_leaf[UNSENT].clone()), None);
    let hub = stored_hub.node().program(hub_program).serve();
    for doc in ["jobs/van-2:1", "jobs/van-1:2"] {
        put(&hub, doc, &json!({}));
        at_hub.insert(doc.to_owned(), json!({}));
    }
    at_leaf.insert("jobs/van-1:2".to_owned(), json!({}));

    let leaf = stored_leaf.leaf("van-1").program(leaf_program).peers(&[hub.entry()]).serve();
    hub.until_document(UNSENT, &at_leaf[UNSENT]);
    assert_eq!(leaf.get("/api/v1/sync?wait_ms=25000").0, 200);
    check_documents(&hub, &at_hub);
    check_documents(&leaf, &at_leaf);
    let (status, answer) = hub.get("/api/v1/documents/jobs/van-1:2/sync?device=van-1&wait_ms=25000");
    assert_eq!(status, 200, "{answer}");
}

#[test]
fn stored_leaf_opens_complete_and_delivers_its_unsent_write() {
    for release in SINCE_THIRD {
        deliver_unsent_write(release, &program(), &program());
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn stored_leaf_delivers_its_unsent_write_to_a_hub_of_the_other_version() {
    let Some(released) = released_program(SEVENTH) else { return };
    deliver_unsent_write(SEVENTH, &released, &program());
    deliver_unsent_write(SEVENTH, &program(), &released);
}

/// Waits until the fleet view of `hub` has the report of its only leaf.
fn until_listed(hub: &Process, leaf: &Process) {
    let version = leaf.get("/api/v1/node").1["version"].take();
    hub.until_answer("/api/v1/fleet", |fleet| fleet["devices"][0]["version"] == version);
}

/// The hub `north` runs `first`, and invites a leaf that runs `second`. The leaf then restarts with today's program and
/// moves to `south`, which runs `second`.
fn leaf_works_until_it_is_revoked(first: &Path, second: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let setup = |name: &str, program: &Path| node(name, &folder.path().join(name)).program(program);
    let north_setup = setup("north", first);
    let north = north_setup.serve();
    send(&north, "PUT", "/collections/positions", "application/json", br#"{"history":"latest"}"#);
    for doc in ["jobs/van-1:1", "jobs/van-2:1", "positions/van-1", "positions/van-2", "salaries/1"] {
        put(&north, doc, &json!({}));
    }
    let invitation = command(&north_setup, &north, "invite van-1 --own jobs,positions");
    let south = setup("south", second).peers(&[north.entry()]).serve();
    south.until_ready();
    let start_leaf = |program: &Path, hub: &Process| {
        setup("van-1", program).set("PEAT_FORMATION_SECRET", &invitation).peers(&[hub.entry()]).serve()
    };

    let leaf = start_leaf(second, &north);
    leaf.until("only its own documents", |leaf| {
        documents(leaf).keys().eq(["jobs/van-1:1", "positions/van-1"])
    });
    assert_eq!(leaf.put("jobs/van-2:1", &json!({})).0, 403);
    let photo = content(1, PHOTO_BYTES);
    let hash = add_file(&leaf, &photo);
    let job = json!({"photo": {"$blob": hash}});
    put(&leaf, "jobs/van-1:2?acks=2&timeout_ms=25000", &job);
    put(&leaf, "positions/van-1", &json!({"speed": 1}));
    south.until_document("jobs/van-1:2", &job);
    south.until_document("positions/van-1", &json!({"speed": 1}));
    until_listed(&north, &leaf);
    assert_eq!(leaf.get("/api/v1/sync?wait_ms=25000").0, 200);
    let first_run = leaf.stop();
    assert!(file(&south, &hash) == photo);

    send(&north, "DELETE", "/documents/jobs/van-1:1", "application/json", b"");
    let leaf = start_leaf(&program(), &south);
    leaf.until("the delete", |leaf| documents(leaf).keys().eq(["jobs/van-1:2", "positions/van-1"]));
    put(&leaf, "positions/van-1", &json!({"speed": 2}));
    north.until_document("positions/van-1", &json!({"speed": 2}));
    until_listed(&south, &leaf);

    command(&north_setup, &north, "revoke van-1");
    leaf.line_with("the invitation of this node is revoked");
    for ended in [first_run, north.stop(), south.stop()] {
        assert!(!ended.all().contains(" frame"), "a node got a frame that it does not know");
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_leaf_joins_a_hub_of_today() {
    let Some(released) = released_program(SEVENTH) else { return };
    leaf_works_until_it_is_revoked(&program(), &released);
}

#[test]
#[ignore = "extended: needs released programs"]
fn leaf_of_today_joins_a_released_hub() {
    let Some(released) = released_program(SEVENTH) else { return };
    leaf_works_until_it_is_revoked(&released, &program());
}
