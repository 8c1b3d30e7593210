//! Crashes, interrupted uploads, and blob folders that cannot be used.

use std::fs;

use peat_mesh_testing::{Http, Pair, Process, Setup, until};

use crate::rig::{add, content, files, get, hash, state, status};

/// Starts an upload, and waits until the node has written a part of it.
fn half_an_upload(node: &Process, temp: &std::path::Path) -> Http {
    let mut http = node.http();
    http.send_head("POST", "/api/v1/blobs", "content-length: 10000000\r\n").unwrap();
    http.send(&content(9, 5_000_000)).unwrap();
    until("a part is on disk", || !files(temp).is_empty());
    http
}

#[test]
#[ignore = "extended: kills processes"]
fn stored_blobs_survive_a_crash_during_an_upload() {
    let folder = tempfile::tempdir().unwrap();
    let temp = folder.path().join("blobs/temp");
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let bytes = content(1, 3_000_000);
    let small = content(2, 100);
    let answered = [add(&node, &bytes), add(&node, &small)];
    let _http = half_an_upload(&node, &temp);
    node.kill();
    assert_eq!(files(&temp).len(), 1);

    let node = setup.serve();
    assert_eq!(files(&temp), [""; 0], "what the upload has left is gone");
    assert!(get(&node, &answered[0]).body == bytes);
    assert!(get(&node, &answered[1]).body == small);
    assert_eq!(state(&node, &hash(&content(9, 10_000_000))), "absent");
    add(&node, &content(9, 10_000_000));
    // The blobs also survive a graceful stop.
    node.stop();
    let node = setup.serve();
    assert!(get(&node, &answered[0]).body == bytes);
}

#[test]
#[ignore = "extended: kills processes"]
fn blob_is_read_whole_after_a_crash_during_its_fetch() {
    const PART: u64 = 4 * 1024 * 1024;
    let pair = Pair::new();
    let alice = pair.alice.clone().set("PEAT_BLOB_BANDWIDTH", "30MB").serve();
    let mut bob = pair.bob.serve();
    alice.until_ready();
    bob.until_ready();
    for seed in 0..5 {
        let bytes = content(seed, 16 * 1024 * 1024);
        let hash = add(&alice, &bytes);
        let mut http = bob.http();
        http.send_head("GET", &format!("/api/v1/blobs/{hash}"), "").unwrap();
        until("a part is here", || status(&bob, &hash)["have_bytes"].as_u64().unwrap() > PART);
        bob.kill();
        // The first request arrives before the node has a peer.
        bob = pair.bob.listen();
        assert!(get(&bob, &hash).body == bytes, "in round {seed}");
    }
}

#[test]
#[ignore = "extended: kills processes"]
fn files_of_a_fetch_that_is_missing_in_the_index_are_collected() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("blobs/data");
    let setup = Setup::node("n", folder.path()).set("PEAT_BLOB_GRACE_SECS", "1");
    setup.serve().kill();
    // A crash leaves such files if it comes before the blob is written to the index.
    let unknown = hash(b"unknown");
    for part in ["data", "obao4", "sizes4", "bitfield"] {
        fs::write(data.join(format!("{unknown}.{part}")), [1; 100_000]).unwrap();
    }
    fs::write(data.join(format!("{}.obao4", hash(b"deleted"))), [1; 100_000]).unwrap();
    let _node = setup.serve();
    until_empty(&data);
}

#[test]
#[ignore = "extended: waits for the garbage collector"]
fn bitfield_that_is_written_after_the_deletion_of_its_blob_is_collected() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("blobs/data");
    let _node = Setup::node("n", folder.path()).set("PEAT_BLOB_GRACE_SECS", "1").serve();
    // The store does this if a slow disk delays it while it closes the files of an incomplete blob.
    fs::write(data.join(format!("{}.bitfield", hash(b"deleted"))), [1; 40]).unwrap();
    until_empty(&data);
}

fn until_empty(folder: &std::path::Path) {
    until("the files are gone", || {
        let left = files(folder);
        if left.is_empty() { Ok(()) } else { Err(left.join(", ")) }
    });
}

#[test]
#[ignore = "extended: kills processes"]
fn interrupted_upload_leaves_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let temp = folder.path().join("blobs/temp");
    let node = Setup::node("n", folder.path()).serve();
    let running = half_an_upload(&node, &temp);
    let broken = half_an_upload(&node, &temp);
    until("both are on disk", || files(&temp).len() == 2);
    drop(broken);
    node.line_with("Removed file of a failed upload");
    assert_eq!(files(&temp).len(), 1, "the other upload goes on");
    let mut http = running;
    http.send(&content(10, 5_000_000)).unwrap();
    let answer = http.answer("POST").unwrap();
    assert_eq!(answer.status, 201, "{answer:?}");
    assert_eq!(files(&temp), [""; 0]);
}

#[test]
#[ignore = "extended: kills processes"]
fn unusable_blob_folder_is_reported_with_a_hint() {
    for (what, path) in [("cannot use blob folder", "blobs"), ("cannot open blob store", "blobs/blobs.db/x")]
    {
        let folder = tempfile::tempdir().unwrap();
        let setup = Setup::node("n", folder.path());
        fs::create_dir_all(folder.path().join(path).parent().unwrap()).unwrap();
        fs::write(folder.path().join(path), "this is something else").unwrap();
        let ended = setup.run();
        assert_eq!(ended.status.code(), Some(1), "{}", ended.all());
        let named = folder.path().join("blobs");
        assert!(ended.err.contains(named.to_str().unwrap()), "{}", ended.err);
        assert!(ended.err.contains(what), "{}", ended.err);
        assert!(ended.err.to_lowercase().contains("move"), "{}", ended.err);
        let left = fs::read(folder.path().join(path)).unwrap();
        assert_eq!(left, b"this is something else");
    }
}

#[test]
#[ignore = "extended: kills processes"]
fn acknowledged_uploads_survive_a_crash() {
    // Each needs a socket, and macOS allows a process 256 open files by default.
    const CLIENTS_COUNT: usize = 50;
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let sent: Vec<Vec<u8>> = (0..1_000).map(|seed| content(seed, 1 + seed as usize * 37)).collect();
    let gate = std::sync::Barrier::new(CLIENTS_COUNT);
    std::thread::scope(|scope| {
        for share in sent.chunks(sent.len() / CLIENTS_COUNT) {
            let (node, gate) = (&node, &gate);
            scope.spawn(move || {
                gate.wait();
                for bytes in share {
                    add(node, bytes);
                }
            });
        }
    });
    node.kill();
    let node = setup.serve();
    for bytes in &sent {
        assert!(get(&node, &hash(bytes)).body == *bytes, "{} bytes", bytes.len());
    }
}
