//! A backup of a node that is missing data must not pass for a good one.

use std::fs;

use peat_mesh_testing::{Pair, Process, Setup, until};
use serde_json::json;

use super::set_aside;
use crate::rig::{Done, Shell, content, hash, node};

fn shell(node: Process) -> Shell {
    Shell { node, folder: tempfile::tempdir().unwrap(), variables: Vec::new() }
}

fn archive(shell: &Shell) -> Option<Vec<u8>> {
    fs::read(shell.folder.path().join("all.tar")).ok()
}

#[track_caller]
fn check(done: &Done, code: i32, text: &str) {
    assert!(done.code == Some(code) && done.err.contains(text), "{:?}: {}", done.code, done.err);
}

#[test]
#[ignore = "extended: each backup waits for the node to catch up"]
fn backup_of_a_node_that_has_lost_its_disk_never_gets_the_name() {
    let pair = Pair::new();
    let bob = shell(pair.bob.listen());
    check(&bob.run("backup all.tar"), 1, "so it was saved as all.tar.incomplete-");
    assert_eq!((archive(&bob), set_aside(bob.folder.path()).len()), (None, 1));

    let piped = bob.run("backup -");
    check(&piped, 1, "missing data that the node doesn't have");
    assert!(String::from_utf8_lossy(&piped.out).contains("it has not caught up"));
}

#[test]
#[ignore = "extended: each backup waits for the node to catch up"]
fn node_that_is_cut_off_writes_a_new_archive_but_replaces_none() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let bob = shell(bob);
    bob.node.put("orders/1", &json!({}));
    alice.stop();
    bob.node.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    check(&bob.run("backup all.tar"), 0, "is partial: it has not caught up");
    let first = archive(&bob).unwrap();

    bob.node.put("orders/2", &json!({}));
    check(&bob.run("backup all.tar"), 1, "may be missing data of peers that are not connected");
    assert!(archive(&bob) == Some(first));
    let [incomplete] = &set_aside(bob.folder.path())[..] else { panic!("no single incomplete archive") };
    let new = Shell::new();
    check(&new.run(&format!("restore {}", incomplete.display())), 0, "is partial");
    assert_eq!(new.node.collection("orders").len(), 2);
}

#[test]
fn incomplete_archive_replaces_neither_a_good_one_nor_an_earlier_incomplete_one() {
    let shell = Shell::new();
    shell.node.put("orders/1", &json!({}));
    shell.run("backup all.tar").well();
    let good = archive(&shell);
    shell.node.put("maps/a", &json!({"file": {"$blob": hash(b"lost")}}));
    // The names count seconds.
    until("a second incomplete archive", || {
        check(&shell.run("backup all.tar"), 1, "is missing 1 blob, so it was saved as");
        set_aside(shell.folder.path()).len() == 2
    });
    assert!(archive(&shell) == good);
}

#[test]
fn collections_that_a_node_does_not_take_make_no_backup_incomplete() {
    let data = tempfile::tempdir().unwrap();
    let shell = shell(Setup::node("n", data.path()).set("PEAT_TAKE", "orders").serve());
    shell.node.put("orders/1", &json!({}));
    fs::write(shell.folder.path().join("all.tar"), "earlier").unwrap();
    check(&shell.run("backup all.tar"), 0, "is partial: it takes only orders");
    assert!(archive(&shell).unwrap() != b"earlier" && set_aside(shell.folder.path()).is_empty());
}

#[test]
fn only_hub_that_has_lost_its_disk_does_not_replace_its_backup() {
    let lost = Shell::new();
    lost.node.put("orders/1", &json!({"readings": content(1, 10_000)}));
    lost.run("backup all.tar").well();
    let good = archive(&lost);
    let (_data, empty) = node();
    let new = Shell { node: empty, ..lost };
    check(&new.run("backup all.tar"), 1, "the node has no documents");
    new.node.put("heartbeats/1", &json!({}));
    check(&new.run("backup all.tar"), 1, "less than half the size");
    assert!(archive(&new) == good);
}
