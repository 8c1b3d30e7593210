//! State of the node, of its peers and of the formation, and whether nodes are in sync.

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::rig::{CONNECTED, Rig, UNNAMED};

#[tokio::test]
async fn health_has_the_name_of_the_node() {
    let reply = Rig::new().get("/api/v1/health").await;
    assert_eq!(reply.status, StatusCode::OK);
    assert_eq!(reply.text, r#"{"status":"healthy","node_id":"peat-mesh-0"}"#);
}

#[tokio::test]
async fn health_of_a_stalled_node_is_503() {
    let reply = Rig::with_peer(false, false).get("/api/v1/health").await;
    assert_eq!(reply.status, StatusCode::SERVICE_UNAVAILABLE);
    let expected =
        json!({"status": "unhealthy", "node_id": "peat-mesh-0", "reason": "the writer is stalled"});
    assert_eq!(reply.json(), expected);
}

#[tokio::test]
async fn ready_is_503_if_a_check_fails() {
    let reply = Rig::new().get("/api/v1/ready").await;
    assert_eq!(reply.status, StatusCode::OK);
    assert_eq!(reply.json()["ready"], true);
    let reply = Rig::with_peer(false, false).get("/api/v1/ready").await;
    assert_eq!(reply.status, StatusCode::SERVICE_UNAVAILABLE);
    let expected = json!({"ready": false, "node_id": "peat-mesh-0", "checks": [
        {"name": "store", "ok": true, "detail": "detail of store"},
        {"name": "sockets", "ok": false, "detail": "detail of sockets"},
    ]});
    assert_eq!(reply.json(), expected);
}

#[tokio::test]
async fn node_has_name_version_and_addresses() {
    let mut node = Rig::new().get("/api/v1/node").await.json();
    assert!(node["uptime_secs"].take().is_u64());
    let expected = json!({
        "node_id": "peat-mesh-0",
        "uptime_secs": null,
        "version": env!("CARGO_PKG_VERSION"),
        "endpoint_id": "01".repeat(32),
        "device_id": "00112233445566778899aabbccddeeff",
        "addresses": ["0.0.0.0:11204"],
        "online": true,
    });
    assert_eq!(node, expected);
}

#[tokio::test]
async fn peers_have_name_state_path_and_last_error() {
    let peers = Rig::new().get("/api/v1/peers").await.json();
    assert_eq!(peers["count"], 2);
    let all = peers["peers"].as_array().unwrap();
    let named = all.iter().find(|peer| peer["id"] == "alpha/peat-mesh-1").unwrap();
    assert_eq!(named["endpoint_id"], CONNECTED.to_string());
    assert_eq!((&named["connected"], &named["state"]), (&json!(true), &json!("connected")));
    assert_eq!((&named["rtt_ms"], &named["path"]), (&json!(0.123), &json!("10.0.0.2:11204")));
    assert_eq!((&named["path_kind"], &named["loss"]), (&json!("direct"), &json!(0.02)));
    assert_eq!((&named["udp_bytes_sent"], &named["udp_bytes_received"]), (&json!(5_000), &json!(6_000)));
    assert_eq!(named["silent_secs"], json!(null));
    assert_eq!(named["addresses"], json!(["10.0.0.2:11204"]));
    assert_eq!((&named["last_error"], &named["next_dial_ms"]), (&json!(null), &json!(null)));
    assert_eq!(named["metadata"], json!({"site": "harbour"}));
    assert_eq!(named["relay_url"], "https://relay.example");
    for field in [
        "since_secs",
        "in_sync",
        "last_in_sync_secs",
        "documents_to_send",
        "documents_received",
        "bytes_sent",
    ] {
        assert!(named.get(field).is_some(), "{field} is missing in {named}");
    }

    let unnamed = all.iter().find(|peer| peer["id"] == UNNAMED.to_string()).unwrap();
    assert_eq!((&unnamed["connected"], &unnamed["state"]), (&json!(false), &json!("waiting")));
    assert_eq!((&unnamed["rtt_ms"], &unnamed["path"]), (&json!(null), &json!(null)));
    assert_eq!(unnamed["last_error"], "no answer");
    assert_eq!((&unnamed["metadata"], &unnamed["relay_url"]), (&json!({}), &json!(null)));
    assert!(unnamed["next_dial_ms"].as_u64().unwrap() <= 1_000);
}

#[tokio::test]
async fn topology_has_all_nodes_with_state_and_links() {
    let topology = Rig::new().get("/api/v1/topology").await.json();
    assert_eq!(topology["node_id"], "peat-mesh-0");
    assert_eq!(topology["formation"], json!({"known": 3, "reachable": 2, "unreachable": 1, "left": 0}));
    let nodes = topology["nodes"].as_array().unwrap();
    let names: Vec<&str> = nodes.iter().map(|node| node["node_id"].as_str().unwrap()).collect();
    assert_eq!(names, ["alpha/peat-mesh-1", "beta/lost", "peat-mesh-0"]);
    let [near, lost, own] = &nodes[..] else { panic!("{nodes:?}") };
    assert_eq!((&near["cluster"], &near["role"]), (&json!("alpha"), &json!("gateway")));
    assert_eq!((&near["state"], &near["unreachable_since"]), (&json!("reachable"), &json!(null)));
    let link = json!({
        "peer": "peat-mesh-0", "state": "up", "path": "direct", "address": "10.0.0.2:11204", "rtt_ms": 0.123,
        "loss": 0.02,
    });
    assert_eq!(near["links"], json!([link]));
    assert_eq!((&lost["state"], &lost["links"]), (&json!("unreachable"), &json!([])));
    assert_eq!((&lost["unreachable_since"], &lost["uptime_secs"]), (&lost["since"], &json!(null)));
    assert_eq!(
        (&own["is_self"], &own["cluster"], &own["version"]),
        (&json!(true), &json!(null), &json!("0.1.0"))
    );
    for field in ["since", "started_at", "reported_at", "uptime_secs", "endpoint_id"] {
        assert!(own.get(field).is_some_and(|value| !value.is_null()), "{field} is missing in {own}");
    }
}

#[tokio::test]
async fn peer_is_found_by_name_or_endpoint_id() {
    let rig = Rig::new();
    let by_endpoint = format!("/api/v1/peers/{CONNECTED}");
    for uri in ["/api/v1/peers/alpha/peat-mesh-1", "/api/v1/peers/alpha%2Fpeat-mesh-1", &by_endpoint] {
        let reply = rig.get(uri).await;
        assert_eq!(reply.status, StatusCode::OK, "{uri}");
        assert_eq!(reply.json()["id"], "alpha/peat-mesh-1");
    }
    assert_eq!(rig.get("/api/v1/peers/peat-mesh-1").await.status, StatusCode::NOT_FOUND);
}

fn peer<'a>(sync: &'a Value, name: &str) -> &'a Value {
    sync["peers"].as_array().unwrap().iter().find(|peer| peer["name"] == name).unwrap()
}

#[tokio::test]
async fn sync_reports_connected_and_missing_peers() {
    let rig = Rig::with_peer(true, true);
    rig.put("c/x", 1).await;
    let reply = rig.get("/api/v1/sync?wait_ms=30000").await;
    assert_eq!(reply.status, StatusCode::OK, "{reply:?}");
    let json = reply.json();
    assert_eq!(
        (&json["in_sync"], &json["documents"], &json["connected"]),
        (&json!(true), &json!(1), &json!(1))
    );
    assert_eq!(json["quarantined"], json!([]));
    let summary = json["summary"].as_str().unwrap();
    assert!(summary.contains("in sync with 1 connected peer; cdcd"), "{summary}");
    let one = peer(&json, "alpha/peat-mesh-1");
    assert_eq!(
        (&one["state"], &one["in_sync"], &one["reason"]),
        (&json!("connected"), &json!(true), &json!(null))
    );
    assert_eq!(one["last_reconciliation"]["rounds"], 1);
    assert!(one["last_reconciliation"]["at"].as_str().unwrap().ends_with('Z'));
    let away = json["peers"].as_array().unwrap().iter().find(|peer| peer["state"] != "connected").unwrap();
    let reason = away["reason"].as_str().unwrap();
    assert!(reason.starts_with("not connected: no answer; "), "{reason}");
}

#[tokio::test]
async fn missing_sync_is_504_only_after_a_requested_wait() {
    let rig = Rig::new();
    rig.put("c/x", 1).await;
    let reply = rig.get("/api/v1/sync?wait_ms=20").await;
    assert_eq!(reply.status, StatusCode::GATEWAY_TIMEOUT, "{reply:?}");
    let json = reply.json();
    assert_eq!((&json["status"], &json["in_sync"]), (&json!(504), &json!(false)));
    assert!(json["error"].as_str().unwrap().contains("not in sync with alpha/peat-mesh-1: "));
    let reason = peer(&json, "alpha/peat-mesh-1")["reason"].as_str().unwrap();
    assert!(reason.contains("reconciliation"), "{reason}");
    let reply = rig.get("/api/v1/sync").await;
    assert_eq!((reply.status, &reply.json()["in_sync"]), (StatusCode::OK, &json!(false)));
    assert_eq!(reply.json().get("error"), None);
}

#[tokio::test]
async fn document_sync_lists_replicas_and_reasons() {
    let rig = Rig::with_peer(true, true);
    let written = rig.put("c/x", 1).await;
    let json = rig.get("/api/v1/documents/c/x/sync?wait_ms=10000").await.json();
    assert_eq!(json["version"], written.version.to_string());
    assert_eq!((&json["deleted"], &json["all_connected_have"]), (&json!(false), &json!(true)));
    assert_eq!(json["replicas"], json!(["peat-mesh-0", "alpha/peat-mesh-1"]));
    let one = peer(&json, "alpha/peat-mesh-1");
    assert_eq!((&one["has_document"], &one["reason"]), (&json!(true), &json!(null)));
    let away =
        json["peers"].as_array().unwrap().iter().find(|peer| peer["has_document"] == json!(null)).unwrap();
    assert!(away["reason"].as_str().unwrap().starts_with("not connected"), "{away}");

    let rig = Rig::new();
    rig.put("c/x", 1).await;
    rig.delete("c/x").await;
    let reply = rig.get("/api/v1/documents/c/x/sync?wait_ms=20").await;
    assert_eq!(reply.status, StatusCode::GATEWAY_TIMEOUT, "{reply:?}");
    let json = reply.json();
    assert_eq!((&json["deleted"], &json["replicas"]), (&json!(true), &json!(["peat-mesh-0"])));
    let one = peer(&json, "alpha/peat-mesh-1");
    assert_eq!(one["has_document"], false);
    assert!(one["reason"].as_str().unwrap().contains("has not confirmed this version"), "{one}");
}

#[tokio::test]
async fn wait_for_sync_ends_when_the_node_stops() {
    let rig = Rig::new();
    rig.put("c/x", 1).await;
    let stop = async { rig.stopping.cancel() };
    let (reply, ()) = tokio::join!(rig.get("/api/v1/sync?wait_ms=300000"), stop);
    assert_eq!(reply.status, StatusCode::SERVICE_UNAVAILABLE, "{reply:?}");
}
