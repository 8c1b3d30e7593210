//! Files that only earlier versions of documents reference.

use peat_mesh_testing::{Process, Setup, until};

use super::devices::{attach, depot, device};
use super::{delete, forgetful, has, naming, references, until_here, without_history};
use crate::rig::{Resumable, add, content, get, hash, send, state, status};

const PHOTO_BYTES: usize = 100_000;

/// Writes a document before it uploads the file, so that a short grace period cannot end in between. Returns the hash and the version.
fn attach_version(node: &Process, doc: &str, bytes: &[u8]) -> (String, String) {
    let (status, written) = node.put(doc, &naming(&[&hash(bytes)]));
    assert_eq!(status, 201, "{written}");
    (add(node, bytes), written["version"].as_str().unwrap_or_default().to_owned())
}

/// Waits until the node has collected every file that is unreferenced now.
fn pass_grace_period(node: &Process) {
    // The first one can end its grace period together with the others.
    for bytes in [b"stray 1", b"stray 2"] {
        let stray = add(node, bytes);
        until("an unreferenced file is deleted", || state(node, &stray) == "absent");
    }
}

fn until_kept_for_history(node: &Process, hash: &str) {
    node.until_answer(&format!("/api/v1/blobs/{hash}/status"), |now| {
        now["state"] == "complete" && now["references"] == 0 && now["deleted_after"].is_null()
    });
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn restored_version_has_its_file_after_the_grace_period_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let setup = forgetful(&Setup::node("n", folder.path()));
    let node = setup.serve();
    let docs = ["reports/edited", "reports/deleted"];
    let versions = docs.map(|doc| attach_version(&node, doc, doc.as_bytes()));
    assert_eq!(node.put(docs[0], &naming(&[])).0, 200);
    delete(&node, docs[1]);
    pass_grace_period(&node);
    node.kill();

    let node = setup.serve();
    pass_grace_period(&node);
    for (doc, (photo, version)) in docs.iter().zip(versions) {
        assert!(status(&node, &photo)["deleted_after"].is_null());
        let path = format!("/api/v1/documents/{doc}/restore?version={version}");
        assert!(node.http().request("POST", &path, None).unwrap().0 < 300);
        assert_eq!((references(&node, &photo), get(&node, &photo).body), (1, doc.as_bytes().to_vec()));
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn purge_and_collection_without_history_free_their_files() {
    let folder = tempfile::tempdir().unwrap();
    let setup = forgetful(&Setup::node("n", folder.path()));
    let node = setup.serve();
    without_history(&node, "scans");
    let [receipt, scan, report] = ["receipts/1", "scans/1", "reports/1"].map(|doc| {
        let (hash, _) = attach_version(&node, doc, doc.as_bytes());
        delete(&node, doc);
        hash
    });
    pass_grace_period(&node);
    assert_eq!([&receipt, &scan, &report].map(|hash| has(&node, hash)), [true, false, true]);

    let command = setup.set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let ended = command.arguments(&["collection", "set", "receipts", "--purge-after", "1s"]).run();
    assert!(ended.status.success(), "{}", ended.all());
    until("the purge frees the file", || state(&node, &receipt) == "absent");
    assert!(has(&node, &report));
}

#[test]
fn file_of_an_earlier_version_is_neither_fetched_nor_missing() {
    let folder = tempfile::tempdir().unwrap();
    let depot = depot(folder.path()).serve();
    let earlier = attach(&depot, "reports/1", b"the first photo");
    let present = add(&depot, b"the second photo");
    assert_eq!(depot.put("reports/1", &naming(&[&present])).0, 200);
    let office = Setup::node("office", &folder.path().join("office")).peers(&[depot.entry()]).serve();
    until_here(&office, &present);
    depot.until_answer("/api/v1/sync", |sync| sync["blobs"]["only_here_count"] == 0);
    depot.stop();
    assert_eq!(state(&office, &earlier), "absent");
    assert_eq!(office.get("/api/v1/sync").1["blobs"]["missing_count"], 0);
}

#[test]
fn file_of_an_earlier_version_does_not_count_for_the_share_of_a_leaf() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).set("PEAT_LEAF_BLOB_MAX_BYTES", "150KB").serve();
    let truck = device(folder.path(), &hub, "truck", &["--own", "orders"]).serve();
    let earlier = attach(&truck, "orders/truck:1", &content(1, PHOTO_BYTES));
    until_here(&hub, &earlier);
    delete(&truck, "orders/truck:1");
    until_kept_for_history(&hub, &earlier);
    until_here(&hub, &attach(&truck, "orders/truck:2", &content(2, PHOTO_BYTES)));
    assert!(has(&hub, &earlier));
}

#[test]
fn files_of_earlier_versions_make_room_for_an_upload_oldest_first() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path()).set("PEAT_BLOB_MAX_BYTES", "350KB");
    let node = setup.serve();
    let photos = [0, 1, 2].map(|seed| attach(&node, &format!("reports/{seed}"), &content(seed, PHOTO_BYTES)));
    for index in [2, 1] {
        delete(&node, &format!("reports/{index}"));
        until_kept_for_history(&node, &photos[index]);
    }
    node.stop();

    let node = setup.serve();
    let kept = || photos.each_ref().map(|hash| has(&node, hash));
    assert_eq!(send(&node, &content(3, 3 * PHOTO_BYTES)).status, 507);
    assert_eq!(kept(), [true; 3], "an upload that cannot fit has cost a version");
    add(&node, &content(4, PHOTO_BYTES));
    assert_eq!(kept(), [true, true, false]);
}

#[test]
fn file_of_an_earlier_version_makes_no_room_after_a_client_has_resumed_its_upload() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_BLOB_MAX_BYTES", "150KB").serve();
    let bytes = content(1, PHOTO_BYTES);
    let (upload, photo) = (Resumable::start(&node, bytes.len(), &bytes), hash(&bytes));
    assert_eq!(node.put("reports/1", &naming(&[&photo])).0, 201);
    delete(&node, "reports/1");
    until_kept_for_history(&node, &photo);

    // The client learns that it has nothing to send, and is about to write the next document.
    assert_eq!(upload.offset(&node), Some(PHOTO_BYTES as u64));
    assert_eq!(send(&node, &content(2, PHOTO_BYTES)).status, 507);
    assert!(has(&node, &photo));
}
