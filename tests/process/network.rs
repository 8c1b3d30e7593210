//! A node whose network an admin switches off.

use peat_mesh_testing::{Setup, reserve_port};
use serde_json::json;

#[test]
#[ignore = "extended: a long run of real processes"]
fn an_offline_node_works_and_is_in_sync_later() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let port = reserve_port();
    let first = Setup::node("one", folders[0].path()).set("PEAT_IROH_BIND_PORT", &port.to_string()).serve();
    let second = Setup::node("two", folders[1].path()).peers(&[format!("one@127.0.0.1:{port}")]).serve();
    first.line(|line| line.contains("Node known in the formation") && line.contains("two"));
    let put = |node: &peat_mesh_testing::Process, path: &str, body| {
        let (status, _) = node.http().request("PUT", path, Some(&body)).unwrap();
        assert!(status < 300, "{path}: {status}");
    };
    put(&second, "/api/v1/network", json!({"online": false}));
    first.line_with("Partition: two unreachable");
    put(&first, "/api/v1/documents/notes/a", json!({"one": 1}));
    put(&second, "/api/v1/documents/notes/a", json!({"two": 2}));
    let (_, peers) = second.http().request("GET", "/api/v1/peers", None).unwrap();
    assert_eq!(peers["peers"][0]["connected"], false, "{peers}");

    put(&second, "/api/v1/network", json!({"online": true}));
    first.line_with("Partition healed: two");
    let (status, _) = first.http().request("GET", "/api/v1/sync?wait_ms=30000", None).unwrap();
    assert_eq!(status, 200);
    let (_, merged) = first.http().request("GET", "/api/v1/documents/notes/a", None).unwrap();
    assert_eq!(merged["document"], json!({"one": 1, "two": 2}));
    let (_, past) = first.http().request("GET", "/api/v1/topology/events", None).unwrap();
    let kinds: Vec<_> =
        past["events"].as_array().unwrap().iter().map(|event| event["type"].as_str().unwrap()).collect();
    assert!(kinds.contains(&"partition") && kinds.contains(&"healed"), "{past}");
}
