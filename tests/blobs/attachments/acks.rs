//! Writes that wait until other nodes have their blobs.

use peat_mesh_testing::{Pair, Process, Setup, until};
use serde_json::{Value, json};

use super::naming;
use crate::rig::{add, content, get, hash, send, state};

const PATIENT: &str = "photos/1?acks=2&timeout_ms=25000";

/// Repeats a write until its 504 has this reason for a blob.
fn late(node: &Process, hashes: &[&str], reason: &str) -> Value {
    until(&format!("a response has the reason {reason:?}"), || {
        let (status, answer) = node.put("photos/1?acks=2&timeout_ms=1000", &naming(hashes));
        assert_eq!(status, 504, "{answer}");
        if answer["error"].as_str().unwrap().contains(reason) { Ok(answer) } else { Err(answer) }
    })
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn acknowledged_blobs_survive_the_loss_of_the_writer() {
    let mut pair = Pair::new();
    pair.bob = pair.bob.set("PEAT_BLOB_POLICY", "*=lazy");
    let (alice, bob) = pair.serve();
    let sizes = [0, 17 * 1024 * 1024].into_iter().chain(100..140);
    let contents: Vec<_> = sizes.map(|size| content(size as u64, size)).collect();
    let hashes: Vec<_> = contents.iter().map(|bytes| add(&alice, bytes)).collect();
    let (status, answer) =
        alice.put(PATIENT, &naming(&hashes.iter().map(String::as_str).collect::<Vec<_>>()));
    alice.kill();
    bob.kill();
    assert_eq!((status, &answer["nodes"]), (201, &json!(["alice", "bob"])), "{answer}");
    let bob = pair.bob.serve();
    for (hash, bytes) in hashes.iter().zip(contents) {
        assert_eq!(state(&bob, hash), "complete");
        assert!(get(&bob, hash).body == bytes);
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn full_peer_is_named_and_another_one_takes_over() {
    let mut pair = Pair::new();
    pair.bob = pair.bob.set("PEAT_BLOB_MAX_BYTES", "2MB");
    let (alice, _bob) = pair.serve();
    let photo = add(&alice, &content(1, 3_000_000));
    let answer = late(&alice, &[&photo], &format!("bob lacks blob {photo}: the disk of the node is full"));
    assert_eq!((&answer["acks"], &answer["nodes"]), (&json!(1), &json!(["alice"])));
    let missing = &answer["missing_blobs"][0];
    assert_eq!((&missing["node"], &missing["hash"]), (&json!("bob"), &json!(photo)));
    let folder = tempfile::tempdir().unwrap();
    let carol = Setup::node("carol", folder.path()).peers(&[alice.entry()]).serve();
    let (status, answer) = alice.put(PATIENT, &naming(&[&photo]));
    assert_eq!((status, &answer["nodes"]), (200, &json!(["alice", "carol"])), "{answer}");
    assert_eq!(state(&carol, &photo), "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn writer_counts_only_with_the_blob() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let photo = hash(b"uploaded later, at another node");
    assert_eq!(late(&alice, &[&photo], "no peer of the node has sent it")["nodes"], json!([]));
    assert_eq!(send(&bob, b"uploaded later, at another node").status, 201);
    let (status, answer) = alice.put(PATIENT, &naming(&[&photo]));
    assert_eq!((status, &answer["nodes"]), (200, &json!(["alice", "bob"])), "{answer}");
    assert_eq!(state(&alice, &photo), "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn fetch_continues_after_the_timeout() {
    let mut pair = Pair::new();
    pair.bob = pair.bob.set("PEAT_BLOB_BANDWIDTH", "1MB").set("PEAT_BLOB_POLICY", "*=lazy");
    let (alice, bob) = pair.serve();
    let photo = add(&alice, &content(1, 6_000_000));
    late(&alice, &[&photo], "is fetching it");
    until("bob has the blob", || state(&bob, &photo) == "complete");
}
