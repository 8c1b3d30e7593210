//! `/sync`, and writes that wait for replicas, with real processes.

use peat_mesh_testing::{Pair, Process, Setup, reserve_port};
use serde_json::{Value, json};

fn request(node: &Process, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
    node.http().request(method, &format!("/api/v1/{path}"), body.as_ref()).unwrap()
}

fn sync(node: &Process, query: &str) -> (u16, Value) {
    request(node, "GET", &format!("sync{query}"), None)
}

/// Starts two nodes and waits until they are connected.
fn pair(folders: &[tempfile::TempDir; 2]) -> [Process; 2] {
    let port = reserve_port();
    let alice = Setup::node("alice", folders[0].path()).set("PEAT_IROH_BIND_PORT", &port.to_string()).serve();
    let bob = Setup::node("bob", folders[1].path()).peers(&[alice.entry()]).serve();
    alice.connected_to("bob");
    bob.until_ready();
    [alice, bob]
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn write_waits_for_the_requested_number_of_replicas() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [alice, bob] = pair(&folders);
    let put = |node: &Process, doc: &str, query: &str, n: u64| {
        request(node, "PUT", &format!("documents/{doc}?{query}"), Some(json!({ "n": n })))
    };
    let (status, answer) = put(&alice, "c/x", "acks=2&timeout_ms=30000", 1);
    assert_eq!((status, &answer["acks"]), (201, &json!(2)), "{answer}");
    assert_eq!(answer["nodes"], json!(["alice", "bob"]));
    // No need to wait: bob has acknowledged the write.
    assert_eq!(bob.document("c/x"), Some(json!({ "n": 1 })));
    let (status, answer) = put(&bob, "c/x", "acks=2&timeout_ms=30000", 2);
    assert_eq!((status, &answer["nodes"]), (200, &json!(["bob", "alice"])), "{answer}");
    assert_eq!(alice.document("c/x"), Some(json!({ "n": 2 })));
    let (status, answer) = put(&alice, "c/y", "acks=3&timeout_ms=1000", 3);
    assert_eq!((status, &answer["acks_required"]), (504, &json!(3)), "{answer}");
    assert_eq!(alice.document("c/y"), Some(json!({ "n": 3 })), "the write is not undone");
    let (status, answer) = request(&alice, "DELETE", "documents/c/x?acks=2&timeout_ms=30000", None);
    assert_eq!((status, &answer["acks"]), (200, &json!(2)), "{answer}");
    assert_eq!(bob.document("c/x"), None);
    let (status, answer) = request(&bob, "GET", "documents/c/x/sync?wait_ms=30000", None);
    assert_eq!((status, &answer["deleted"]), (200, &json!(true)), "{answer}");
    assert_eq!(answer["replicas"], json!(["bob", "alice"]));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn sync_wait_ends_when_both_nodes_have_all_writes() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [alice, bob] = pair(&folders);
    let mut http = alice.http();
    for n in 0..200 {
        let path = format!("/api/v1/documents/c/{n}");
        assert_eq!(http.request("PUT", &path, Some(&json!({ "n": n }))).unwrap().0, 201);
    }
    let (status, state) = sync(&alice, "?wait_ms=30000");
    assert_eq!((status, &state["in_sync"], &state["documents"]), (200, &json!(true), &json!(200)), "{state}");
    assert_eq!(bob.collection("c").len(), 200);
    let (status, state) = sync(&bob, "?wait_ms=30000");
    assert_eq!((status, &state["documents"]), (200, &json!(200)), "{state}");
    let last = &state["peers"][0]["last_reconciliation"];
    assert!(last["rounds"].as_u64().unwrap() >= 1, "{state}");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn write_waits_until_a_killed_node_runs_again() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [alice, bob] = pair(&folders);
    let entry = alice.entry();
    drop(bob);
    let put = json!({ "n": 1 });
    let (status, answer) = request(&alice, "PUT", "documents/c/x?acks=2&timeout_ms=0", Some(put));
    assert_eq!((status, &answer["nodes"]), (504, &json!(["alice"])), "{answer}");
    let state = alice.until_answer("/api/v1/sync", |state| state["peers"][0]["state"] != "connected");
    assert!(state["peers"][0]["reason"].as_str().unwrap().starts_with("not connected: "), "{state}");
    assert!(state["summary"].as_str().unwrap().contains("bob: not connected: "), "{state}");
    // This write waits until bob runs again.
    let folder = folders[1].path().to_owned();
    let back = std::thread::spawn(move || Setup::node("bob", &folder).peers(&[entry]).serve());
    let put = json!({ "n": 2 });
    let (status, answer) = request(&alice, "PUT", "documents/c/x?acks=2&timeout_ms=30000", Some(put));
    let bob = back.join().unwrap();
    assert_eq!((status, &answer["nodes"]), (200, &json!(["alice", "bob"])), "{answer}");
    assert_eq!(bob.document("c/x"), Some(json!({ "n": 2 })));
}

#[test]
fn node_without_its_peers_is_not_in_sync() {
    let check = |node: &Process, query, expected: (u16, bool, u64)| {
        let (status, state) = sync(node, query);
        assert_eq!(
            (status, state["in_sync"] == true, state["connected"].as_u64().unwrap()),
            expected,
            "{state}"
        );
    };
    let folder = tempfile::tempdir().unwrap();
    check(&Setup::node("single", folder.path()).serve(), "?wait_ms=25000", (200, true, 0));
    let pair = Pair::new();
    let alice = pair.alice.serve();
    check(&alice, "", (200, false, 0));
    check(&alice, "?wait_ms=50", (504, false, 0));
    let bob = pair.bob.start();
    check(&alice, "?wait_ms=25000", (200, true, 1));
    bob.stop();
    alice.line_with("Peer disconnected");
    check(&alice, "", (200, false, 0));
}
