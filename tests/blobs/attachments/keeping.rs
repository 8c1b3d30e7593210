//! One node: references, pins and the grace period.

use peat_mesh_testing::{Process, Setup, until};
use serde_json::Value;

use super::{delete, forgetful, naming, references, without_history};
use crate::rig::{add, ask, content, files, get, hash, send, state, status};

/// Writes a document, and then uploads its blob. In the other order, a short grace period could end in between.
fn attach(node: &Process, doc: &str, bytes: &[u8]) -> String {
    assert_eq!(node.put(doc, &naming(&[&hash(bytes)])).0, 201);
    add(node, bytes)
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn blob_is_deleted_after_its_last_reference_is_gone() {
    let folder = tempfile::tempdir().unwrap();
    let node = forgetful(&Setup::node("n", folder.path())).serve();
    without_history(&node, "maps");
    let bytes = content(1, 3_000_000);
    let named = attach(&node, "maps/1", &bytes);
    let stray = add(&node, &content(2, 50_000));
    assert_eq!(node.put("maps/2", &naming(&[&named, &named])).0, 201);
    until("the other one is gone", || state(&node, &stray) == "absent");
    let files = || files(&folder.path().join("blobs/data")).len();
    until("and its file", || files() == 1);
    let line = node.line_with("Deleted blobs");
    assert!(line.contains("blobs=1") && line.contains("bytes=50000"), "{line}");
    let now = status(&node, &named);
    assert_eq!((&now["references"], &now["deleted_after"]), (&2.into(), &Value::Null), "{now}");
    assert_eq!(now["pinned"], false);

    delete(&node, "maps/1");
    until("one document is left", || references(&node, &named) == 1);
    assert!(get(&node, &named).body == bytes);
    // The changed document no longer references the blob.
    assert_eq!(node.put("maps/2", &naming(&[])).0, 200);
    let now = status(&node, &named);
    assert!(now["deleted_after"].is_string() || state(&node, &named) == "absent", "{now}");
    until("it is gone", || state(&node, &named) == "absent");
    until("and its files", || files() == 0);
    assert_eq!(get(&node, &named).status, 404);
    // A deleted blob can be uploaded again.
    assert_eq!(add(&node, &bytes), named);
    assert!(!node.stop().all().contains(" WARN "));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn second_upload_restarts_the_grace_period() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_BLOB_GRACE_SECS", "20").serve();
    let hash = add(&node, b"sent twice");
    // Without the fraction of the second.
    let time = |hash: &str| status(&node, hash)["deleted_after"].as_str().unwrap()[..19].to_owned();
    // Returns the time of deletion of a new blob: the whole grace period from now on. The first blob has the same time until
    // its grace period starts. So the loop reads the time of the new blob first.
    let whole = || {
        let new = add(&node, b"new");
        let whole = time(&new);
        assert_eq!(ask(&node, "DELETE", &format!("/{new}"), "").status, 204);
        whole
    };
    until("some of its time has gone", || whole() > time(&hash));
    let (begun, whole) = (time(&hash), whole());
    assert_eq!(send(&node, b"sent twice").status, 200);
    assert!(time(&hash) >= whole && whole > begun, "{begun}, {whole}, {}", time(&hash));
}

#[test]
fn grace_period_of_zero_keeps_all_blobs() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_BLOB_GRACE_SECS", "0").serve();
    let hash = add(&node, b"kept");
    let now = status(&node, &hash);
    assert_eq!((&now["references"], &now["deleted_after"]), (&0.into(), &Value::Null), "{now}");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn pinned_blob_is_kept_until_a_client_deletes_it() {
    let folder = tempfile::tempdir().unwrap();
    let setup = forgetful(&Setup::node("n", folder.path())).set("PEAT_BLOB_POLICY", "archive=pinned");
    let node = setup.serve();
    let pinned = attach(&node, "archive/1", b"pinned");
    until("it is pinned", || status(&node, &pinned)["pinned"] == true);
    delete(&node, "archive/1");
    until("nothing names it", || references(&node, &pinned) == 0);
    // A newer blob without a pin is deleted.
    let stray = add(&node, b"stray");
    until("another one is gone", || state(&node, &stray) == "absent");
    assert_eq!(state(&node, &pinned), "complete");
    assert_eq!(status(&node, &pinned)["deleted_after"], Value::Null);
    // The pin remains after a restart without the policy.
    node.stop();
    let node = setup.unset("PEAT_BLOB_POLICY").serve();
    let stray = add(&node, b"stray");
    until("another one is gone", || state(&node, &stray) == "absent");
    assert_eq!(state(&node, &pinned), "complete");
    assert_eq!(ask(&node, "DELETE", &format!("/{pinned}"), "").status, 204);
    assert_eq!(status(&node, &pinned)["pinned"], false);
}

#[test]
#[ignore = "extended: kills processes"]
fn only_referenced_blobs_remain_after_several_crashes() {
    let folder = tempfile::tempdir().unwrap();
    let setup = forgetful(&Setup::node("n", folder.path()));
    let bytes = |round: u64| content(round, 40_000 + round as usize);
    let mut kept = Vec::new();
    let mut gone = Vec::new();
    for round in 0..6 {
        let node = setup.serve();
        without_history(&node, "left");
        let named = attach(&node, &format!("maps/{round}"), &bytes(round));
        let stray = add(&node, &bytes(100 + round));
        let left = attach(&node, &format!("left/{round}"), &bytes(200 + round));
        delete(&node, &format!("left/{round}"));
        if round % 2 == 0 {
            // The crash comes while the garbage collector deletes blobs.
            until("one is gone", || gone.iter().chain([&stray]).any(|hash| state(&node, hash) == "absent"));
        }
        kept.push(named);
        gone.extend([stray, left]);
        node.kill();
    }
    let node = setup.serve();
    until("all others are gone", || gone.iter().all(|hash| state(&node, hash) == "absent"));
    for (round, hash) in kept.iter().enumerate() {
        assert!(get(&node, hash).body == bytes(round as u64), "{round}");
        assert_eq!(references(&node, hash), 1);
    }
    until("their files, too", || files(&folder.path().join("blobs/data")).len() == kept.len());
}
