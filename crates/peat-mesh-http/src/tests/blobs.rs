//! The status and the content of blobs.

use std::time::Duration;

use axum::http::Request;
use peat_mesh_runtime::{BlobHash, BlobProvider, BlobState, Retention};
use serde_json::{Value, json};

use super::rig::{CONNECTED, Rig, UNNAMED};
use super::server::{Client, start};

const LONG: Duration = Duration::from_secs(60);
pub(super) const HASH: BlobHash = BlobHash([0x5a; 32]);

/// Returns the path of the blob, with `rest` at the end.
pub(super) fn path(rest: &str) -> String {
    format!("/api/v1/blobs/{HASH}{rest}")
}

#[tokio::test]
async fn status_has_references_pin_and_time_of_deletion() {
    let rig = Rig::new();
    *rig.blobs.retention.lock().unwrap() = Retention { references: 2, pinned: true, deleted_in_ms: None };
    let status = rig.get(&path("/status")).await.json();
    assert_eq!([&status["references"], &status["pinned"]], [&json!(2), &json!(true)]);
    assert_eq!(status["deleted_after"], Value::Null);
    let mut times = Vec::new();
    for days in [1, 2] {
        let deleted_in_ms = Some(days * 24 * 60 * 60 * 1_000);
        *rig.blobs.retention.lock().unwrap() = Retention { deleted_in_ms, ..Retention::default() };
        let status = rig.get(&path("/status")).await.json();
        times.push(status["deleted_after"].as_str().unwrap().to_owned());
    }
    assert!(times[0].ends_with('Z') && times[0] < times[1], "{times:?}");
}

#[tokio::test]
async fn status_lists_providers_on_request() {
    let rig = Rig::new();
    *rig.blobs.providers.lock().unwrap() = vec![
        BlobProvider { peer: CONNECTED, state: BlobState::Complete { size: 9 } },
        BlobProvider { peer: UNNAMED, state: BlobState::Partial { size: None, have_bytes: 3 } },
    ];
    assert!(rig.get(&path("/status")).await.json().get("providers").is_none());
    let status = rig.get(&path("/status?providers=true")).await.json();
    let providers = json!([
        {"peer": "alpha/peat-mesh-1", "state": "complete", "have_bytes": 9, "size": 9},
        {"peer": UNNAMED.short(), "state": "partial", "have_bytes": 3, "size": null},
    ]);
    assert_eq!(status["providers"], providers);
    let wrong = rig.get(&path("/status?providers=perhaps")).await;
    assert_eq!(wrong.status, 400);
    rig.blobs.is_corrupt.store(true, std::sync::atomic::Ordering::Relaxed);
    assert_eq!(rig.get(&path("/status")).await.json()["corrupt"], true);
}

#[tokio::test]
async fn failed_download_closes_the_connection() {
    let breaks = [
        vec![Ok("12345"), Err("the last provider has disconnected")],
        // The content ends early, without an error.
        vec![Ok("12345")],
    ];
    for pieces in breaks {
        let rig = Rig::new();
        *rig.blobs.reading.lock().unwrap() = Some((10, pieces));
        let (address, _server) = start(&rig, LONG).await;
        let mut client = Client::connect(address).await;
        client.send(&format!("GET {} HTTP/1.1\r\nhost: localhost\r\n\r\n", path(""))).await;
        let reply = client.read_to_end().await;
        assert!(reply.contains("content-length: 10\r\n"), "{reply}");
        assert!(reply.ends_with("\r\n\r\n12345") || reply.ends_with("\r\n\r\n"), "{reply}");
    }
}

#[tokio::test]
async fn conditional_and_range_requests_follow_http() {
    let rig = Rig::new();
    let any = || Request::get(path("")).header("if-none-match", "*");
    // `*` matches nothing, because the blob is not on this node.
    assert_eq!(rig.send(any(), "").await.status, 404);
    *rig.blobs.state.lock().unwrap() = BlobState::Complete { size: 10 };
    assert_eq!(rig.send(any(), "").await.status, 304);
    let tag = format!("\"{HASH}\"");
    let head = || Request::head(path(""));
    assert_eq!(rig.send(head().header("if-none-match", &tag), "").await.status, 304);
    let ranged = rig.send(head().header("range", "bytes=2-3"), "").await;
    assert_eq!((ranged.status.as_u16(), ranged.header("content-length")), (200, "10"));
    let outside = rig.send(head().header("range", "bytes=100-"), "").await;
    assert_eq!(outside.status, 200);
}
