//! Two processes with the same name and secret. The nodes must report this mistake of the operator.

use peat_mesh_testing::{Process, Setup};
use serde_json::{Value, json};

fn identity_check(node: &Process) -> (u16, Value) {
    let (status, ready) = node.get("/api/v1/ready");
    let checks = ready["checks"].as_array().unwrap();
    let check = checks.iter().find(|check| check["name"] == "identity").unwrap();
    (status, check.clone())
}

fn check_duplicate_is_reported(twins: &[Process; 2]) {
    let reports = |twin: &&Process| identity_check(twin).1["ok"] == json!(false);
    let reporting: Vec<&Process> = twins.iter().filter(reports).collect();
    assert!(!reporting.is_empty(), "{:?}", twins.each_ref().map(identity_check));
    for twin in reporting {
        let (status, check) = identity_check(twin);
        assert_eq!(status, 503);
        assert!(check["detail"].as_str().unwrap().contains("HOSTNAME"), "{check}");
        let line = twin.line_with("another process runs with this node's name and secret");
        assert!(line.contains("WARN") && line.contains("HOSTNAME"), "{line}");
    }
}

#[test]
fn duplicate_name_is_reported_when_both_dial_a_third_node() {
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let third = Setup::node("third", folders[2].path()).serve();
    let first = Setup::node("twin", folders[0].path()).peers(&[third.entry()]).serve();
    first.connected_to("third");
    let second = Setup::node("twin", folders[1].path()).peers(&[third.entry()]).serve();
    first.line_with("another process runs with this node's name and secret");
    check_duplicate_is_reported(&[first, second]);
    assert_eq!(identity_check(&third).1["ok"], json!(true));
}

#[test]
fn duplicate_name_is_reported_when_a_third_node_dials_one() {
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Setup::node("twin", folders[0].path()).serve();
    let third = Setup::node("third", folders[2].path()).peers(&[first.entry()]).serve();
    third.connected_to("twin");
    let second = Setup::node("twin", folders[1].path()).peers(&[third.entry()]).serve();
    first.line_with("another process runs with this node's name and secret");
    check_duplicate_is_reported(&[first, second]);
}
