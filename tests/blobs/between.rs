//! Two nodes: clients read a blob through the node that does not have it.

use std::thread;

use peat_mesh_testing::{Pair, until, warnings};

use crate::rig::{add, ask, content, get, hash, state, status};

#[test]
#[ignore = "extended: a long run of real processes"]
fn blob_of_one_node_is_read_through_the_other() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    for size in [0, 1, 16 * 1024 + 1, 20_000_000] {
        let bytes = content(size as u64 + 1, size);
        let hash = add(&alice, &bytes);
        if size > 0 {
            assert_eq!(state(&bob, &hash), "absent");
        }
        assert!(get(&bob, &hash).body == bytes, "{size} bytes came as others");
        assert_eq!(state(&bob, &hash), "complete");
        // The second node has the blob now, too.
        let part = ask(&bob, "GET", &format!("/{hash}"), "range: bytes=0-0\r\n");
        assert_eq!(part.status, if size == 0 { 416 } else { 206 });
    }
    let count = |node| ask(node, "GET", "", "").json()["count"].clone();
    assert_eq!(count(&bob), 4);
    for ended in [alice.stop(), bob.stop()] {
        assert!(!ended.all().to_lowercase().contains("error"), "{}", ended.all());
        assert_eq!(warnings(&ended.all()), [""; 0], "{}", ended.all());
    }
}

#[test]
fn missing_blob_is_not_found_and_leaves_nothing() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let missing = hash(b"missing");
    assert!(get(&bob, &missing).error(404).contains("or on 1 connected peer"));
    assert_eq!(state(&bob, &missing), "absent");
    // A DELETE on one node keeps the copy of the other node.
    let shared = add(&alice, &content(3, 100_000));
    assert_eq!(get(&bob, &shared).status, 200);
    assert_eq!(ask(&alice, "DELETE", &format!("/{shared}"), "").status, 204);
    assert_eq!(state(&bob, &shared), "complete");
    assert_eq!(get(&alice, &shared).body.len(), 100_000);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn simultaneous_readers_of_a_missing_blob_all_get_it() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let bytes = content(4, 5_000_000);
    let hash = add(&alice, &bytes);
    thread::scope(|scope| {
        let readers: Vec<_> = (0..8).map(|_| scope.spawn(|| get(&bob, &hash).body == bytes)).collect();
        assert!(readers.into_iter().all(|reader| reader.join().unwrap()));
    });
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn many_different_blobs_are_fetched_at_once() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let all: Vec<Vec<u8>> = (0..24).map(|seed| content(seed, 400_000)).collect();
    let hashes: Vec<String> = all.iter().map(|bytes| add(&alice, bytes)).collect();
    thread::scope(|scope| {
        let bob = &bob;
        let readers = all.iter().zip(&hashes).map(|(bytes, hash)| {
            scope.spawn(move || {
                let answer = get(bob, hash);
                assert!(answer.body == *bytes, "{} {}", answer.status, String::from_utf8_lossy(&answer.body));
            })
        });
        readers.collect::<Vec<_>>().into_iter().for_each(|reader| reader.join().unwrap());
    });
}

#[test]
#[ignore = "extended: kills processes"]
fn interrupted_fetch_continues_after_the_received_part() {
    const SIZE: u64 = 32 * 1024 * 1024;
    let pair = Pair::new();
    // The transfer must not end before the crash, even if this test stalls.
    let alice = pair.alice.clone().set("PEAT_BLOB_BANDWIDTH", "3MB").serve();
    let bob = pair.bob.serve();
    alice.until_ready();
    bob.until_ready();
    let bytes = content(5, SIZE as usize);
    let hash = add(&alice, &bytes);
    let part = 8 * 1024 * 1024;
    // The response starts before the node has the whole blob.
    let mut http = bob.http();
    http.send_head("GET", &format!("/api/v1/blobs/{hash}"), "").unwrap();
    assert_eq!(http.answer_head().unwrap().0, 200);
    until("a part of the blob is here", || status(&bob, &hash)["have_bytes"].as_u64().unwrap() > part);
    alice.kill();
    bob.kill();
    drop(http);

    // The received part is still on disk after a crash of both nodes.
    let bob = pair.bob.serve();
    let broken = status(&bob, &hash);
    // Clients can read this part without a peer.
    let first = ask(&bob, "GET", &format!("/{hash}"), "range: bytes=1-70000\r\n");
    assert!(first.status == 206 && first.body == bytes[1..=70_000], "{}", first.status);
    let alice = pair.alice.serve();
    alice.connected_to("bob");
    let have = broken["have_bytes"].as_u64().unwrap();
    assert_eq!(broken["state"], "partial", "{broken}");
    assert!(have > 0 && have < SIZE, "{broken}");
    assert!(get(&bob, &hash).body == bytes);
    let line = bob.line_with("Blob fetch ended");
    let (_, fetched) = line.split_once("bytes=").unwrap();
    let fetched: u64 = fetched.split(' ').next().unwrap().parse().unwrap();
    assert!(fetched <= SIZE - have, "{line}; it had {have} of {SIZE}");
    drop(alice);
}

#[test]
fn a_read_that_waits_for_peers_ends_at_shutdown() {
    let pair = Pair::new();
    let bob = pair.bob.serve();
    let missing = hash(b"alice does not run");
    let mut http = bob.http();
    http.send_head("GET", &format!("/api/v1/blobs/{missing}"), "").unwrap();
    until("peers are asked for the blob", || status(&bob, &missing)["fetch"]["state"] == "looking");
    bob.signal("TERM");
    assert!(http.answer("GET").unwrap().error(503).contains("shutting down"));
    assert!(bob.ended().status.success());
}

#[test]
fn a_read_waits_for_a_provider_that_restarts() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let bytes = content(7, 1_000_000);
    let hash = add(&alice, &bytes);
    alice.stop();
    bob.line_with("Peer disconnected");
    thread::scope(|scope| {
        let reading = scope.spawn(|| get(&bob, &hash));
        until("peers are asked for the blob", || status(&bob, &hash)["fetch"]["state"] == "looking");
        let _alice = pair.alice.serve();
        let answer = reading.join().unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
        assert!(answer.body == bytes);
    });
}

#[test]
#[ignore = "extended: kills processes"]
fn a_read_continues_after_a_crash_of_the_only_provider() {
    let pair = Pair::new();
    // The transfer must not end before the crash.
    let alice = pair.alice.clone().set("PEAT_BLOB_BANDWIDTH", "3MB").serve();
    let bob = pair.bob.serve();
    alice.until_ready();
    bob.until_ready();
    let bytes = content(6, 16 * 1024 * 1024);
    let hash = add(&alice, &bytes);
    let answer = thread::scope(|scope| {
        let reading = scope.spawn(|| get(&bob, &hash));
        until("a part of the blob is here", || status(&bob, &hash)["have_bytes"].as_u64().unwrap() > 1 << 20);
        alice.kill();
        let alice = pair.alice.serve();
        let answer = reading.join().unwrap();
        drop(alice);
        answer
    });
    assert!(answer.body == bytes, "{} of {} bytes", answer.body.len(), bytes.len());
}
