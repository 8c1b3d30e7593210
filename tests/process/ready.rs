//! Readiness of a node that starts empty while its peers have documents.

use peat_mesh_testing::{Pair, Process, Setup, secret_text};
use serde_json::json;

fn ready(node: &Process) -> (u16, String) {
    let (status, body) = node.get("/api/v1/ready");
    let checks = body["checks"].as_array().unwrap();
    let sync = checks.iter().find(|check| check["name"] == "sync").unwrap();
    (status, sync["detail"].as_str().unwrap().to_owned())
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn empty_node_with_another_secret_is_not_ready() {
    let pair = Pair::new();
    let alice = pair.alice.serve();
    assert_eq!(alice.put("c/x", &json!({ "n": 1 })).0, 201);

    let other = pair.bob.clone().set("PEAT_FORMATION_SECRET", &secret_text(2));
    let bob = other.serve();
    let line = bob.line_with("Not ready: ");
    assert!(line.contains("WARN") && line.contains("alice refused it"), "{line}");
    let (status, detail) = ready(&bob);
    assert_eq!(status, 503);
    assert!(detail.contains("PEAT_FORMATION_SECRET") && detail.contains("PEAT_START_ALONE=true"), "{detail}");
    bob.stop();

    let bob = other.set("PEAT_START_ALONE", "true").serve();
    bob.line_with("Initial sync complete");
    assert_eq!(ready(&bob).0, 200);
    bob.stop();

    // With the right secret, the node is ready only when it has the document.
    let bob = pair.bob.serve();
    bob.line_with("Initial sync complete");
    assert_eq!((ready(&bob).0, bob.document("c/x")), (200, Some(json!({ "n": 1 }))));
}

/// Starts the empty gateway bob and another pod, and then alice of the other cluster, which has `documents`.
fn check_pod_waits_with_its_gateway(documents: usize) {
    let pair = Pair::new();
    let alice = pair.alice.serve();
    for number in 0..documents {
        assert_eq!(alice.put(&format!("c/{number}"), &json!({ "n": number })).0, 201);
    }
    alice.stop();
    let (bob, folder) = (pair.bob.serve(), tempfile::tempdir().unwrap());
    let pod = Setup::node("pod", folder.path()).peers(&[bob.entry()]).serve();
    pod.line(|line| line.contains("Not ready: ") || line.contains("Initial sync complete"));
    let (status, detail) = ready(&pod);
    assert!(status == 503 && detail.contains("so did bob, which waits for its peers"), "{detail}");
    let alice = pair.alice.serve();
    for node in [&pod, &bob, &alice] {
        node.line_with("Initial sync complete");
        assert_eq!((node.collection("c").len(), ready(node).0), (documents, 200));
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn empty_pod_is_ready_only_with_the_other_clusters_documents() {
    check_pod_waits_with_its_gateway(100);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn new_formation_is_ready_when_its_last_node_runs() {
    check_pod_waits_with_its_gateway(0);
}
