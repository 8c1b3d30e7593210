//! Reports of referenced blobs that are missing, or that no other node is known to have.

use peat_mesh_testing::{Pair, Process, until};
use serde_json::{Value, json};

use super::naming;
use crate::rig::{add, ask, content, get, hash};

/// Returns the hashes of the missing blobs, and of those that only this node has.
fn named(node: &Process, path: &str) -> Value {
    let (status, answer) = node.get(&format!("/api/v1{path}"));
    assert_eq!(status, 200, "{answer}");
    let list = |name: &str| answer["blobs"][name].as_array().unwrap().iter().map(|blob| blob["hash"].clone());
    json!([list("missing").collect::<Vec<_>>(), list("only_here").collect::<Vec<_>>()])
}

fn until_named(node: &Process, expected: &Value) {
    until(&format!("/sync names {expected}"), || named(node, "/sync") == *expected);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn sync_metrics_and_status_name_blobs_at_risk() {
    let mut pair = Pair::new();
    for setup in [&mut pair.alice, &mut pair.bob] {
        *setup = setup.clone().set("PEAT_BLOB_POLICY", "*=lazy");
    }
    let (alice, bob) = pair.serve();
    let (photo, lost) = (add(&alice, b"a photo"), hash(b"on no node"));
    add(&alice, b"without a document");
    alice.put("photos/1", &naming(&[&photo, &lost]));
    assert_eq!(named(&alice, "/documents/photos/1/sync"), json!([[lost], [photo]]));
    let (_, sync) = alice.get("/api/v1/sync?wait_ms=20000");
    let only_here = json!([{"hash": photo, "collection": "photos", "id": "1", "reason": "no other node is known to have it"}]);
    assert_eq!((&sync["in_sync"], &sync["blobs"]["only_here"]), (&json!(true), &only_here));
    let metrics = String::from_utf8(alice.http().exchange("GET", "/metrics", "", b"").unwrap().body).unwrap();
    assert!(
        metrics.contains("\npeat_blob_missing 1\n") && metrics.contains("\npeat_blob_only_here 1\n"),
        "{metrics}"
    );
    let status = pair.alice.clone().set("PEAT_BROKER_PORT", &alice.broker().port().to_string());
    let status = status.arguments(&["status"]).run().all();
    assert!(
        status.contains("1 blob missing") && status.contains(&lost) && status.contains(&photo),
        "{status}"
    );

    // A lazy node does not miss what it can read from a peer.
    until_named(&bob, &json!([[lost], []]));
    assert_eq!(get(&bob, &photo).status, 200);
    until_named(&alice, &json!([[lost], []]));
    assert_eq!(ask(&bob, "DELETE", &format!("/{photo}"), "").status, 204);
    until_named(&alice, &json!([[lost], [photo]]));
    add(&bob, b"on no node");
    until_named(&alice, &json!([[], [photo]]));
    bob.stop();
    until_named(&alice, &json!([[lost], [photo]]));
    let (_, sync) = alice.get("/api/v1/sync");
    assert_eq!(sync["blobs"]["missing"][0]["reason"], "bob has it, and is not connected");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn copy_on_a_far_node_is_known_after_a_restart_until_that_node_comes_back_empty() {
    let mut pair = Pair::new();
    pair.alice = pair.alice.set("PEAT_SITE", "vehicle");
    pair.bob = pair.bob.set("PEAT_BLOB_POLICY", "*=eager");
    let (alice, bob) = pair.serve();
    let photo = add(&alice, &content(1, 50_000));
    alice.put("photos/1", &naming(&[&photo]));
    until_named(&alice, &json!([[], []]));
    bob.stop();
    alice.stop();
    let alice = pair.alice.serve();
    assert_eq!(named(&alice, "/sync"), json!([[], []]));

    std::fs::remove_dir_all(pair.folders[1].path().join("blobs")).unwrap();
    let _bob = pair.bob.clone().set("PEAT_BLOB_POLICY", "*=lazy").serve();
    until_named(&alice, &json!([[], [photo]]));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn replica_that_has_left_does_not_count_and_lists_are_bounded() {
    let mut pair = Pair::new();
    for (setup, name, peer) in [(&mut pair.alice, "pod-0", "bob"), (&mut pair.bob, "pod-1", "alice")] {
        let peers =
            setup.variables["PEAT_STATIC_PEERS"].replace(peer, if peer == "bob" { "pod-1" } else { "pod-0" });
        let pod = setup.clone().set("HOSTNAME", name).set("PEAT_STATIC_PEERS", &peers);
        *setup = pod.set("PEAT_EPHEMERAL", "true").set("PEAT_BLOB_POLICY", "*=eager");
    }
    let (first, second) = (pair.alice.serve(), pair.bob.serve());
    first.until_ready();
    second.until_ready();
    let hashes: Vec<_> = (1..=110).map(|size| add(&first, &content(1, size))).collect();
    first.put("photos/1", &naming(&hashes.iter().map(String::as_str).collect::<Vec<_>>()));
    until_named(&first, &json!([[], []]));
    second.stop();
    let blobs = || first.get("/api/v1/sync").1["blobs"].clone();
    until("only the first pod has the blobs", || blobs()["only_here_count"] == 110);
    assert_eq!(blobs()["only_here"].as_array().unwrap().len(), 100);
}
