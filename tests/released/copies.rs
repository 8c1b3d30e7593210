//! A copy of the store is put back after an eviction. No node may take the rows that were evicted for deleted.

use std::fs;
use std::path::Path;

use peat_mesh_testing::{Pair, Setup, released_program};
use serde_json::json;

use crate::api::{put, send, until_in_sync};
use crate::files::{Case, SECOND, SEVENTH};

const ROWS_COUNT: usize = 20;

fn copy_store(from: &Path, to: &Path) {
    for name in ["documents.redb", "documents.wal"] {
        fs::copy(from.join(name), to.join(name)).unwrap();
    }
}

/// Runs these programs: on the peer, on the node that evicts, and there after the restore. `None` is the one of today.
fn check(programs: [Option<&Path>; 3]) {
    let pair = Pair::new();
    let with = |setup: &Setup, index: usize| match programs[index] {
        Some(program) => setup.clone().program(program),
        None => setup.clone(),
    };
    let (alice, bob) = (with(&pair.alice, 0).serve(), with(&pair.bob, 1).serve());
    send(&alice, "PUT", "/collections/assets", "application/json", br#"{"history":"latest"}"#);
    (0..ROWS_COUNT).for_each(|n| put(&alice, &format!("assets/{n}?acks=2&timeout_ms=30000"), &json!({})));
    put(&alice, "orders/1?acks=2&timeout_ms=30000", &json!({}));
    bob.stop();
    // The first comparison of a connection is a sync checkpoint.
    let bob = with(&pair.bob, 1).serve();
    [&alice, &bob].into_iter().for_each(until_in_sync);
    put(&alice, "orders/2?acks=2&timeout_ms=30000", &json!({}));
    bob.stop();

    let (store, copy) = (pair.folders[1].path().join("automerge"), tempfile::tempdir().unwrap());
    copy_store(&store, copy.path());
    let bob = with(&pair.bob, 1).serve();
    send(&bob, "PUT", "/take?force=true", "application/json", br#"{"collections":["orders"]}"#);
    bob.until_answer("/api/v1/take", |take| take["evicting"] == json!([]));
    bob.stop();
    copy_store(copy.path(), &store);

    // This document crosses in the reconciliation that finds the missing rows.
    put(&alice, "orders/3", &json!({}));
    let bob = with(&pair.bob, 2).serve();
    bob.until_document("orders/3", &json!({}));
    put(&bob, "orders/4?acks=2&timeout_ms=30000", &json!({}));
    assert_eq!([&alice, &bob].map(|node| node.collection("assets").len()), [ROWS_COUNT; 2], "{programs:?}");
}

#[test]
fn copy_from_before_an_eviction_deletes_nothing() {
    check([None; 3]);
}

#[test]
#[ignore = "extended: needs released programs"]
fn copy_from_before_an_eviction_deletes_nothing_beside_a_released_node() {
    let Some(released) = released_program(SEVENTH) else { return };
    let old = Some(released.as_path());
    [[old, None, None], [old, old, None]].into_iter().for_each(check);
}

/// The folder has the file `fingerprints` of the evicted store, which version 0.2 would take for that of the copy.
#[test]
fn copy_that_was_put_back_under_the_second_release_deletes_nothing() {
    let case = Case::unpack("false-checkpoints", SECOND);
    let hub = case.node("hub").serve();
    let depot = case.node("depot").peers(&[hub.entry()]).serve();
    depot.until_document("orders/3", &json!({}));
    put(&depot, "orders/4?acks=2&timeout_ms=30000", &json!({}));
    [&hub, &depot].into_iter().for_each(until_in_sync);
    assert_eq!([&hub, &depot].map(|node| node.collection("assets").len()), [ROWS_COUNT; 2]);
}
