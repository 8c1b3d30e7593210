//! What a node has told a client about a blob still holds after a crash.

use std::fs;
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{Process, Setup, until};
use serde_json::json;

use crate::rig::{ask, get, hash, status};

/// Runs `work`, and kills the node. Meanwhile, a task that pins or stores a blob stands still before it syncs the index: it first
/// appends to the inventory, which is a pipe without a reader here.
fn crash_before_the_sync(node: Process, folder: &Path, work: impl FnOnce(&Process)) {
    let inventory = folder.join("blobs/inventory");
    let aside = folder.join("inventory");
    fs::rename(&inventory, &aside).unwrap();
    assert!(Command::new("mkfifo").arg(&inventory).status().unwrap().success());
    work(&node);
    node.kill();
    fs::rename(aside, inventory).unwrap();
}

/// Pins a missing blob at a node with the policy `pinned`.
fn pin(node: &Process, hash: &str) {
    assert_eq!(node.put("maps/1", &json!({"file": {"$blob": hash}})).0, 201);
    until("it is pinned", || status(node, hash)["pinned"] == true);
}

#[test]
fn visible_pin_survives_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.clone().set("PEAT_BLOB_POLICY", "*=pinned").serve();
    let map = hash(b"map");
    crash_before_the_sync(node, folder.path(), |node| pin(node, &map));
    assert_eq!(status(&setup.serve(), &map)["pinned"], true);
}

#[test]
fn blob_that_is_visible_before_the_end_of_its_upload_survives_a_crash() {
    type Look = fn(&Process, &str) -> bool;
    let looks: [(&str, Look); 2] = [
        ("HEAD finds it", |node, hash| ask(node, "HEAD", &format!("/{hash}"), "").status == 200),
        ("the list has it", |node, _| ask(node, "GET", "", "").json()["count"] == 1),
    ];
    for (what, is_visible) in looks {
        let folder = tempfile::tempdir().unwrap();
        let setup = Setup::node("n", folder.path());
        let node = setup.serve();
        let map = hash(b"map");
        let mut upload = node.http();
        crash_before_the_sync(node, folder.path(), |node| {
            upload.send_head("POST", "/api/v1/blobs", "content-length: 3\r\n").unwrap();
            upload.send(b"map").unwrap();
            until(what, || is_visible(node, &map));
        });
        assert_eq!(String::from_utf8_lossy(&get(&setup.serve(), &map).body), "map", "{what}");
    }
}

#[test]
fn deleted_pin_of_a_missing_blob_stays_deleted_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.clone().set("PEAT_BLOB_POLICY", "*=pinned").serve();
    let map = hash(b"map");
    pin(&node, &map);
    // Without a fetch, there would be nothing to delete but the pin, and the status would be 404.
    until("it is looked for", || !status(&node, &map)["fetch"].is_null());
    assert_eq!(ask(&node, "DELETE", &format!("/{map}"), "").status, 204);
    node.kill();
    assert_eq!(status(&setup.serve(), &map)["pinned"], false);
}

#[test]
fn canceled_fetch_stays_canceled_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let fetch = format!("/{}/fetch", hash(b"map"));
    assert_eq!(ask(&node, "POST", &fetch, "").status, 202);
    assert_eq!(ask(&node, "DELETE", &fetch, "").status, 204);
    node.kill();
    assert_eq!(ask(&setup.serve(), "DELETE", &fetch, "").status, 404);
}
