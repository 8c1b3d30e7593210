//! Erasures in the stored data of the releases, and in a formation with nodes of version 0.7.

use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{Process, program, released_program, until};
use serde_json::{Value, json};

use crate::api::{command, difference, history, put, send, until_in_sync};
use crate::files::{Case, FIFTH, FIRST, FOURTH, SECOND, SEVENTH, SINCE_FOURTH, SIXTH, Stored, THIRD, node};
use crate::formation::Formation;
use crate::stored::{check_documents, listed};

/// A part of all content that these tests erase.
const FORGOTTEN: &str = "to be forgotten";

/// Returns what a client with a copy learns about these patients, which includes the names of their markers.
fn lookup(node: &Process, ids: &[&str]) -> Value {
    let documents: Vec<_> = ids.iter().map(|id| json!({"id": id})).collect();
    let body = json!({"collection": "patients", "documents": documents}).to_string();
    send(node, "POST", "/lookup", "application/json", body.as_bytes()).json()["documents"].take()
}

/// Checks that a node has the markers of the stored data, and nothing from before them. Phones keep the names of markers, so these
/// must stay those that the release has answered.
pub fn check_markers(node: &Process, release: &str) {
    let ([erased, reused, corrected], earlier) = match release {
        FOURTH => (["46d6d56c7574e24c", "52c6baac312ff19f", "60aa19d477b32842"], None),
        FIFTH => (["a0b01e7d548cd76b", "ae5206a7197f7f19", "12a6fd9c4639b6bf"], Some("408a67280f617f45")),
        SIXTH => (["89bacb9389797ba9", "bf6270112891cea9", "3317ce27229393f7"], Some("e0e99a53eb952b41")),
        SEVENTH => (["40a03606d27871b9", "13428ef25995e3ab", "71a4f4423e5bd835"], Some("d193090b78108de4")),
        _ => panic!("add the names of the markers of {release}"),
    };
    let wanted = json!([
        {"id": "erased", "erasures": [erased], "document": null},
        {"id": "reused", "erasures": [reused], "document": {"note": "another person"}},
        {"id": "corrected", "cuts": [corrected], "document": {"note": "call back"}},
    ]);
    let ids = ["erased", "reused", "corrected"];
    assert_eq!(difference(&wanted, &lookup(node, &ids)), None, "{}", node.name);
    assert_eq!(ids.map(|id| history(node, &format!("patients/{id}")).len()), [0, 1, 1], "{}", node.name);
    if let Some(earlier) = earlier {
        // A former secret has signed this marker, so a node accepts it only with the stored key of that secret.
        let wanted = json!([{"erasures": [earlier], "document": null}]);
        assert_eq!(difference(&wanted, &lookup(node, &["earlier"])), None, "{}", node.name);
    }
}

/// A node trusts the markers in its own store, so only another node shows that their signatures are still valid.
#[test]
fn new_node_accepts_the_stored_markers() {
    for release in SINCE_FOURTH {
        let stored = Stored::unpack(release, "crashed");
        let hub = stored.node().serve();
        let folder = tempfile::tempdir().unwrap();
        let peer = node("peer", folder.path()).peers(&[hub.entry()]).serve();
        peer.until_ready();
        until_in_sync(&peer);
        check_documents(&peer, &listed(&stored));
        check_markers(&peer, release);
    }
}

/// Waits for the compaction that a node begins by itself if it starts with a pending one.
fn until_scrubbed(node: &Process) {
    node.line_with("Store compacted");
    node.until_answer("/api/v1/compact", |status| status["scrub_pending"] == false);
}

#[test]
#[ignore = "extended: waits for real time"]
fn pending_compaction_of_the_stored_data_runs_after_the_upgrade() {
    let stored = Stored::unpack(FOURTH, "stopped");
    let node = stored.node().serve();
    until_scrubbed(&node);
    check_documents(&node, &listed(&stored));
    check_markers(&node, FOURTH);
}

/// Returns the paths of the files that have erased content, one in each line.
fn files_with_erased_content(folder: &Path) -> String {
    let found = Command::new("grep").args(["-rlF", FORGOTTEN]).arg(folder).output().unwrap();
    assert!(matches!(found.status.code(), Some(0 | 1)), "{found:?}");
    String::from_utf8(found.stdout).unwrap()
}

#[test]
#[ignore = "extended: waits for real time"]
fn upgrade_completes_the_erasure_of_a_node_that_crashed_before_its_compaction() {
    for release in [FOURTH, SEVENTH] {
        let case = Case::unpack("pending-erasure", release);
        assert_ne!(files_with_erased_content(&case.path("hub")), "");
        let hub = case.node("hub").serve();
        until_scrubbed(&hub);
        assert_eq!(json!(hub.collection("patients")), json!({"cut": {"note": "call back"}}));
        let markers = |found: &Value| [0, 1].map(|at| found[at]["markers"].as_array().unwrap().clone());
        assert_eq!(markers(&lookup(&hub, &["erased", "cut"])), markers(&case.recorded()));
        hub.stop();
        assert_eq!(files_with_erased_content(&case.path("hub")), "");
    }
}

/// These releases cannot apply markers, so their hub has withheld the whole collection.
#[test]
fn node_that_has_missed_an_erasure_applies_it_after_its_upgrade() {
    let peers = [FIRST, SECOND, THIRD].map(|release| ("missed-erasure", release));
    for (name, release) in peers.into_iter().chain([("missed-erasure-on-leaf", THIRD)]) {
        let case = Case::unpack(name, release);
        let hub = case.node("hub").serve();
        let van = case.node("van").peers(&[hub.entry()]).serve();
        let wanted = json!({"van:1": {"reused": true}, "van:unsent": {}});
        for node in [&van, &hub] {
            node.until("the erasure and the unsent write", |node| json!(node.collection("jobs")) == wanted);
            until_in_sync(node);
            assert_eq!(history(node, "jobs/van:1").len(), 1, "{name} of {release}: {}", node.name);
        }
    }
}

#[test]
fn marker_of_another_secret_that_the_third_release_has_stored_erases_nothing() {
    let case = Case::unpack("forged-markers", THIRD);
    let restore = format!("restore {} --with-history", case.path("backup.tar").display());
    let [restored, hub] = ["restored", "hub"].map(|name| {
        let node = case.node(name).serve();
        command(&case.node(name), &node, &restore);
        node
    });
    let peer = case.node("peer").peers(&[hub.entry()]).serve();
    peer.until_ready();
    until_in_sync(&peer);
    for node in [&hub, &peer, &restored] {
        assert_eq!(json!(node.collection("orders")), json!({"idle": {"n": 2}, "edited": {"n": 3}}));
        let counts = ["idle", "edited", "deleted"].map(|id| history(node, &format!("orders/{id}")).len());
        assert_eq!(counts, [2, 3, 3], "{}", node.name);
    }
    assert_eq!(hub.stop().all().matches("Removed a purge marker").count(), 3);
}

/// The hub `alice` runs `first`, and erases. The hub `bob` runs `second`, and has a leaf that runs `first`. So each marker crosses
/// between the versions twice.
fn markers_cross(first: &Path, second: &Path) {
    let [erased, cut, purged] = ["patients/van-1:erased", "patients/van-1:cut", "patients/van-1:purged"];
    let formation = Formation::new(&[Some(first), Some(second)]);
    let [alice, bob] = [0, 1].map(|at| formation.nodes[at].serve());
    alice.until_ready();
    bob.until_ready();
    let invitation = command(&formation.nodes[0], &alice, "invite van-1 --own patients");
    let folder = tempfile::tempdir().unwrap();
    let van_setup = node("van-1", folder.path())
        .program(first)
        .set("PEAT_FORMATION_SECRET", &invitation)
        .peers(&[bob.entry()]);
    let van = van_setup.serve();
    for doc in [erased, cut, purged] {
        put(&alice, doc, &json!({"note": FORGOTTEN}));
        van.until_document(doc, &json!({"note": FORGOTTEN}));
    }

    // The van has an unsent edit that the erasure must drop.
    send(&van, "PUT", "/network", "application/json", br#"{"online":false}"#);
    van.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    put(&van, erased, &json!({"note": FORGOTTEN, "seen": true}));
    van.stop();
    put(&alice, cut, &json!({"note": "call back"}));
    for path in [format!("/documents/{erased}/erase?"), format!("/documents/{cut}/erase?keep=current&")] {
        let answer = send(&alice, "POST", &format!("{path}acks=2&timeout_ms=25000"), "application/json", b"");
        let answer = answer.json();
        assert_eq!([&answer["nodes"], &answer["older_nodes"]], [&json!(["alice", "bob"]), &json!([])]);
    }
    let van = van_setup.serve();
    van.until_answer("/api/v1/sync", |sync| sync["dropped_writes"]["count"] == 1);
    let lengths = |node: &Process| [erased, cut, purged].map(|doc| history(node, doc).len());
    for node in [&van, &bob, &alice] {
        until_in_sync(node);
        assert_eq!((lengths(node), node.document(erased)), ([0, 1, 1], None), "{}", node.name);
        assert_eq!(node.document(cut), Some(json!({"note": "call back"})), "{}", node.name);
    }

    // While alice is away, only bob can purge. That node must accept the seal that alice has made.
    command(&formation.nodes[0], &alice, "collection set patients --purge-after 1s");
    bob.until_answer("/api/v1/retention/patients", |retention| retention["purge_after"] == "1s");
    let first_run = alice.stop();
    send(&bob, "DELETE", &format!("/documents/{purged}"), "application/json", b"");
    until("the purge reaches the van", || history(&van, purged).is_empty());

    // Writes that follow the markers go the other way.
    put(&van, erased, &json!({"note": "another person"}));
    put(&van, cut, &json!({"note": "called"}));
    let alice = formation.nodes[0].serve();
    let wanted = json!({"van-1:erased": {"note": "another person"}, "van-1:cut": {"note": "called"}});
    for node in [&van, &bob, &alice] {
        node.until("the later writes", |node| json!(node.collection("patients")) == wanted);
        until_in_sync(node);
        assert_eq!(lengths(node), [1, 2, 0], "{}", node.name);
    }
    for ended in [first_run, van.stop(), alice.stop(), bob.stop()] {
        assert!(!ended.all().contains(" frame"), "a node got a frame that it does not know");
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn markers_of_today_cross_a_released_hub() {
    let Some(released) = released_program(SEVENTH) else { return };
    markers_cross(&program(), &released);
}

#[test]
#[ignore = "extended: needs released programs"]
fn markers_of_a_released_hub_cross_a_hub_of_today() {
    let Some(released) = released_program(SEVENTH) else { return };
    markers_cross(&released, &program());
}
