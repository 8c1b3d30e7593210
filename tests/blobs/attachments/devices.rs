//! The blobs of documents that invited devices bring to a node with the secret.

use std::path::Path;

use peat_mesh_testing::{Process, Setup, reserve_port, secret_text, until};
use serde_json::json;

use super::{naming, references, without_history};
use crate::rig::{add, ask, content, get, hash, state, status};

pub(super) fn depot(data: &Path) -> Setup {
    Setup::node("depot", &data.join("depot")).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string())
}

pub(super) fn device(data: &Path, depot: &Process, name: &str, rights: &[&str]) -> Setup {
    let command = Setup::empty().set("PEAT_FORMATION_SECRET", &secret_text(1));
    let command = command.set("PEAT_BROKER_PORT", &depot.broker().port().to_string());
    let invited = command.arguments(&[&["invite", name, "--peer", &depot.entry()], rights].concat()).run();
    assert!(invited.status.success(), "{}", invited.all());
    let setup = Setup::node(name, &data.join(name)).set("PEAT_FORMATION_SECRET", &invited.out);
    setup.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
}

pub(super) fn attach(node: &Process, doc: &str, bytes: &[u8]) -> String {
    let hash = add(node, bytes);
    assert_eq!(node.put(doc, &naming(&[&hash])).0, 201);
    hash
}

fn check_not_fetched(node: &Process, hash: &str) {
    let status = status(node, hash);
    assert_eq!(
        (&status["state"], &status["references"], &status["fetch"]),
        (&json!("absent"), &json!(1), &json!(null))
    );
}

#[test]
fn depot_fetches_the_photos_of_a_device_unless_a_policy_is_set() {
    let folder = tempfile::tempdir().unwrap();
    let depot = depot(folder.path()).set("PEAT_BLOB_POLICY", "videos=lazy,maps=lazy").serve();
    without_history(&depot, "scans");
    let office = Setup::node("office", &folder.path().join("office")).peers(&[depot.entry()]);
    let office = office.set("PEAT_BLOB_POLICY", "*=lazy").serve();
    office.until_ready();
    let map = attach(&office, "maps/1", b"from a node with the secret");
    let rights = ["--read", "maps", "--write", "photos,scans,videos"];
    let vehicle = device(folder.path(), &depot, "vehicle", &rights).serve();
    vehicle.until_document("maps/1", &naming(&[&map]));
    until("the settings are here", || vehicle.get("/api/v1/collections/scans").1["history"] == "latest");

    let video = attach(&vehicle, "videos/1", b"a video");
    until("the document is here", || references(&depot, &video) == 1);
    let bytes = content(1, 300_000);
    let brought = [attach(&vehicle, "photos/1", &bytes), attach(&vehicle, "scans/1", b"without history")];
    until("both are here", || brought.iter().all(|hash| state(&depot, hash) == "complete"));
    check_not_fetched(&depot, &video);
    check_not_fetched(&depot, &map);
    check_not_fetched(&vehicle, &map);
    office.until_document("photos/1", &naming(&[&brought[0]]));
    check_not_fetched(&office, &brought[0]);
    vehicle.kill();
    assert!(get(&depot, &brought[0]).body == bytes);
}

#[test]
fn fetch_outlasts_an_edit_a_restart_and_the_absence_of_the_device() {
    let folder = tempfile::tempdir().unwrap();
    let setup = depot(folder.path());
    let depot = setup.serve();
    let away = device(folder.path(), &depot, "vehicle", &["--read", "maps", "--write", "photos"]);
    let vehicle = away.serve();
    // The device gets the file later, so that the fetch cannot end early.
    let photo = hash(b"a photo");
    assert_eq!(vehicle.put("photos/1", &naming(&[&photo])).0, 201);
    until("the depot looks for it", || !status(&depot, &photo)["fetch"].is_null());
    vehicle.kill();
    assert_eq!(depot.put("photos/1", &json!({"seen": true, "file": {"$blob": photo}})).0, 200);
    depot.kill();

    let depot = setup.serve();
    let vehicle = away.serve();
    add(&vehicle, b"a photo");
    until("the photo is here", || state(&depot, &photo) == "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn start_without_a_policy_fetches_what_devices_have_brought_before() {
    let folder = tempfile::tempdir().unwrap();
    let setup = depot(folder.path());
    let depot = setup.clone().set("PEAT_BLOB_POLICY", "*=lazy").serve();
    let vehicle = device(folder.path(), &depot, "vehicle", &[]).serve();
    let photo = attach(&vehicle, "photos/1", b"a photo");
    until("the document is here", || references(&depot, &photo) == 1);
    // Fetches start in the order of their requests, so the other one had its chance.
    let other = add(&vehicle, b"other");
    ask(&depot, "POST", &format!("/{other}/fetch"), "");
    until("the other one is here", || state(&depot, &other) == "complete");
    check_not_fetched(&depot, &photo);
    depot.stop();
    let depot = setup.serve();
    until("the photo is here", || state(&depot, &photo) == "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn device_that_may_not_read_the_collection_is_not_asked() {
    let folder = tempfile::tempdir().unwrap();
    let depot = depot(folder.path()).serve();
    let rights = ["--read", "maps", "--write", "photos"];
    let [vehicle, other] =
        ["vehicle", "other"].map(|name| device(folder.path(), &depot, name, &rights).serve());
    ["vehicle", "other"].iter().for_each(|name| _ = depot.connected_to(name));
    // A query would tell this device the hash. That it would answer shows whether it gets one.
    let photo = add(&other, b"a photo");
    assert_eq!(vehicle.put("photos/1", &naming(&[&photo])).0, 201);
    until("an attempt has failed", || status(&depot, &photo)["fetch"]["state"] == "waiting");
    assert_eq!(state(&depot, &photo), "absent");
    assert_eq!(other.put("photos/2", &naming(&[&photo])).0, 201);
    until("the photo is here", || state(&depot, &photo) == "complete");
}
