//! Two nodes: blobs that are fetched for a document, and documents that arrive after their blob.

use peat_mesh_testing::{Pair, Setup, until};

use super::{delete, forgetful, naming, references};
use crate::rig::{add, ask, content, get, hash, send, state, status};

#[test]
#[ignore = "extended: a long run of real processes"]
fn blobs_are_kept_while_a_peer_is_not_in_sync() {
    let mut pair = Pair::new();
    pair.alice = forgetful(&pair.alice);
    let (alice, bob) = pair.serve();
    bob.freeze();
    let hash = add(&alice, b"its document is on its way");
    alice.line_with("for now: this node is not in sync with bob");
    assert_eq!(state(&alice, &hash), "complete");
    assert_eq!(alice.put("maps/1", &naming(&[&hash])).0, 201);
    until("the document is known", || references(&alice, &hash) == 1);
    bob.signal("CONT");
    bob.until_document("maps/1", &naming(&[&hash]));
    let stray = add(&alice, b"nothing names this");
    until("the unreferenced blob is deleted", || state(&alice, &stray) == "absent");
    assert_eq!(state(&alice, &hash), "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn blob_is_kept_if_its_document_arrives_after_a_restart() {
    let mut pair = Pair::new();
    pair.alice = forgetful(&pair.alice);
    let alice = pair.alice.serve();
    let hash = add(&alice, b"its document is elsewhere");
    alice.stop();
    let bob = pair.bob.serve();
    for number in 0..200 {
        assert_eq!(bob.put(&format!("maps/{number}"), &naming(&[&hash])).0, 201);
    }
    let alice = pair.alice.serve();
    alice.until("all documents are here", |alice| alice.document("maps/199").is_some());
    let stray = add(&alice, b"nothing names this");
    until("another one is dropped", || state(&alice, &stray) == "absent");
    assert_eq!(references(&alice, &hash), 200);
    assert_eq!(get(&alice, &hash).status, 200);
}

#[test]
fn eager_blob_is_fetched_at_once_and_lazy_one_on_read() {
    let mut pair = Pair::new();
    pair.bob = pair.bob.set("PEAT_BLOB_POLICY", "maps=eager,archive=pinned,notes=lazy");
    let (alice, bob) = pair.serve();
    let bytes = content(1, 5_000_000);
    let map = add(&alice, &bytes);
    let [note, record] = [&b"a note"[..], b"a record"].map(|bytes| add(&alice, bytes));
    assert_eq!(alice.put("notes/1", &naming(&[&note])).0, 201);
    assert_eq!(alice.put("maps/1", &naming(&[&map])).0, 201);
    assert_eq!(alice.put("archive/1", &naming(&[&record])).0, 201);
    until("the eager one and the pinned one are here", || {
        [&map, &record].iter().all(|hash| state(&bob, hash) == "complete")
    });
    assert_eq!(status(&bob, &record)["pinned"], true);
    bob.until_document("notes/1", &naming(&[&note]));
    assert_eq!((state(&bob, &note).as_str(), references(&bob, &note)), ("absent", 1));
    // The node has its own copy, and does not need the other node.
    alice.kill();
    assert!(get(&bob, &map).body == bytes);
    let _alice = pair.alice.serve();
    assert_eq!(get(&bob, &note).status, 200, "the read waits for alice");
    assert_eq!(state(&bob, &note), "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn a_start_with_an_eager_policy_fetches_missing_blobs() {
    let mut pair = Pair::new();
    pair.bob = pair.bob.set("PEAT_BLOB_POLICY", "*=lazy");
    let (alice, bob) = pair.serve();
    let hash = add(&alice, &content(1, 1_000_000));
    assert_eq!(alice.put("maps/1", &naming(&[&hash])).0, 201);
    until("bob knows of it", || references(&bob, &hash) == 1);
    assert_eq!(state(&bob, &hash), "absent");
    bob.kill();
    pair.bob = pair.bob.set("PEAT_BLOB_POLICY", "*=eager");
    let bob = pair.bob.serve();
    until("it is here", || state(&bob, &hash) == "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn fetch_ends_for_good_when_no_document_wants_the_blob() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path()).set("PEAT_BLOB_POLICY", "maps=eager,archive=pinned");
    let node = setup.serve();
    let [map, record, both] = [&b"1"[..], b"2", b"3"].map(hash);
    let all = [&map, &record, &both];
    assert_eq!(node.put("maps/1", &naming(&[&map, &both])).0, 201);
    assert_eq!(node.put("archive/1", &naming(&[&record, &both])).0, 201);
    let is_fetched = |hash: &str| !status(&node, hash)["fetch"].is_null();
    until("the node asks for all blobs", || all.iter().all(|hash| is_fetched(hash)));
    delete(&node, "maps/1");
    until("one is given up", || !is_fetched(&map));
    assert!(is_fetched(&record) && is_fetched(&both));
    delete(&node, "archive/1");
    until("all are given up", || all.iter().all(|hash| !is_fetched(hash)));
    until("nothing is pinned that never came", || status(&node, &record)["pinned"] == false);
    // After a restart, only the blob that a document wants is fetched.
    let wanted = hash(b"4");
    assert_eq!(node.put("maps/2", &naming(&[&wanted])).0, 201);
    until("it is looked for", || is_fetched(&wanted));
    node.kill();
    let node = setup.serve();
    until("it is looked for again", || !status(&node, &wanted)["fetch"].is_null());
    assert!(all.iter().all(|hash| status(&node, hash)["fetch"].is_null()));
    // A client uploads the blob.
    assert_eq!(send(&node, b"4").status, 201);
    until("the fetch is over", || status(&node, &wanted)["fetch"].is_null());
    assert_eq!(state(&node, &wanted), "complete");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn unwanted_part_is_deleted_and_wanted_part_stays() {
    const SIZE: usize = 8 * 1024 * 1024;
    let mut pair = Pair::new();
    pair.bob = forgetful(&pair.bob).set("PEAT_BLOB_POLICY", "maps=eager").set("PEAT_BLOB_BANDWIDTH", "2MB");
    let (alice, bob) = pair.serve();
    let hashes = [1, 2].map(|seed| add(&alice, &content(seed, SIZE)));
    for hash in &hashes {
        assert_eq!(alice.put(&format!("maps/{hash}"), &naming(&[hash])).0, 201);
    }
    let have = |hash| status(&bob, hash)["have_bytes"].as_u64().unwrap();
    until("a part of both is here", || hashes.iter().all(|hash| have(hash) > 0));
    delete(&alice, &format!("maps/{}", hashes[0]));
    // No document references this blob, but a client has requested a fetch in the background.
    let by_hand = add(&alice, &content(3, SIZE));
    assert_eq!(ask(&bob, "POST", &format!("/{by_hand}/fetch"), "").status, 202);
    until("one is gone", || state(&bob, &hashes[0]) == "absent");
    // This one comes first, because it stays complete only for the grace period.
    until("the requested one comes", || state(&bob, &by_hand) == "complete");
    until("the referenced one comes", || state(&bob, &hashes[1]) == "complete");
    assert!(get(&bob, &hashes[1]).body == content(2, SIZE));
}

#[test]
#[ignore = "extended: much data"]
fn small_policy_fetches_up_to_16_mib() {
    const LIMIT: usize = 16 * 1024 * 1024;
    let mut pair = Pair::new();
    pair.bob = pair.bob.set("PEAT_BLOB_POLICY", "maps=eager,*=small");
    let (alice, bob) = pair.serve();
    // The document claims 3 bytes for both.
    let [small, large] = [LIMIT, LIMIT + 1].map(|size| add(&alice, &content(1, size)));
    assert_eq!(alice.put("photos/1", &naming(&[&small, &large])).0, 201);
    until("the small blob is here", || state(&bob, &small) == "complete");
    until("the large blob is not fetched", || status(&bob, &large)["fetch"].is_null());
    assert_eq!(state(&bob, &large), "absent");
    assert_eq!(alice.put("maps/1", &naming(&[&large])).0, 201);
    until("the higher policy counts", || state(&bob, &large) == "complete");
}
