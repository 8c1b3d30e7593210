//! Fetches of blobs, and the stream of their progress.

use std::time::Duration;

use axum::http::Request;
use peat_mesh_core::EndpointId;
use peat_mesh_runtime::{BlobState, FetchStep, Fetching};
use serde_json::{Value, json};

use super::blobs::{HASH, path};
use super::rig::{CLIENT, CONNECTED, Rig, UNNAMED};
use super::server::{Client, start};

const LONG: Duration = Duration::from_secs(60);

fn fetching(step: FetchStep, have_bytes: u64, from: &[(EndpointId, u64)]) -> Fetching {
    Fetching { hash: HASH, step, size: Some(1_000_000), have_bytes, from: from.to_vec() }
}

async fn watch(rig: &Rig) -> Client {
    let (address, _server) = start(rig, LONG).await;
    let mut client = Client::connect(address).await;
    client.send(&format!("GET {} HTTP/1.1\r\nhost: localhost\r\n\r\n", path("/progress"))).await;
    let head = client.read_to("\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    assert!(head.contains("content-type: text/event-stream\r\n"), "{head}");
    client
}

async fn event(client: &mut Client) -> Value {
    client.read_to("data: ").await;
    serde_json::from_str(&client.read_to("\n\n").await).unwrap()
}

#[tokio::test]
async fn progress_starts_at_once_and_ends_with_the_last_step() {
    let rig = Rig::new();
    rig.blobs.step(fetching(FetchStep::Looking, 0, &[]));
    let mut client = watch(&rig).await;
    let expected = json!({
        "hash": HASH.to_string(), "state": "looking", "size": 1_000_000, "have_bytes": 0,
        "bytes_per_second": null, "seconds_left": null, "from": [], "reason": null,
    });
    assert_eq!(event(&mut client).await, expected);

    rig.blobs.step(fetching(FetchStep::Coming, 1_000, &[(CONNECTED, 600), (UNNAMED, 400)]));
    let coming = event(&mut client).await;
    assert_eq!(coming["state"], "fetching");
    let from = json!([{"peer": "alpha/peat-mesh-1", "bytes": 600}, {"peer": UNNAMED.short(), "bytes": 400}]);
    assert_eq!(coming["from"], from);

    let reason = "no peer has the blob".to_owned();
    rig.blobs.step(fetching(FetchStep::Waiting { reason }, 1_000, &[]));
    let mut waiting = event(&mut client).await;
    while waiting["state"] == "fetching" {
        waiting = event(&mut client).await;
    }
    assert_eq!((&waiting["state"], &waiting["reason"]), (&json!("waiting"), &json!("no peer has the blob")));

    rig.blobs.step(fetching(FetchStep::Complete, 1_000_000, &[]));
    let last = event(&mut client).await;
    assert_eq!((&last["state"], &last["seconds_left"]), (&json!("complete"), &json!(0)));
    assert!(!client.read_to("0\r\n\r\n").await.contains("data:"), "nothing follows the last step");
}

#[tokio::test]
async fn many_steps_are_combined_into_few_events() {
    let rig = Rig::new();
    rig.blobs.step(fetching(FetchStep::Coming, 0, &[]));
    let mut client = watch(&rig).await;
    assert_eq!(event(&mut client).await["have_bytes"], 0);
    let mut step = tokio::time::interval(Duration::from_millis(5));
    let mut have_bytes = 0;
    let mut events = Vec::new();
    // Until an event has a rate.
    while events.last().is_none_or(|event: &Value| event["bytes_per_second"].is_null()) {
        tokio::select! {
            event = event(&mut client) => events.push(event),
            _ = step.tick() => {
                have_bytes += 10;
                rig.blobs.step(fetching(FetchStep::Coming, have_bytes, &[]));
            }
        }
    }
    assert!((events.len() as u64) <= 1 + have_bytes / 10, "{events:?}");
    let newest = &events[events.len() - 1];
    assert!(newest["seconds_left"].as_u64().unwrap() > 0, "{newest}");
    rig.blobs.step(fetching(FetchStep::Ended { reason: "cancelled".to_owned() }, have_bytes, &[]));
    let rest = client.read_to("0\r\n\r\n").await;
    assert!(rest.contains("\"ended\"") && rest.contains("\"cancelled\""), "{rest}");
}

#[tokio::test]
async fn progress_ends_if_the_fetch_disappears() {
    let rig = Rig::new();
    rig.blobs.step(fetching(FetchStep::Coming, 10, &[]));
    let mut client = watch(&rig).await;
    event(&mut client).await;
    rig.blobs.fetch.lock().unwrap().take();
    let mut last = event(&mut client).await;
    // On a slow machine, the progress can come again first.
    while last["state"] == "fetching" {
        last = event(&mut client).await;
    }
    assert_eq!((&last["state"], &last["have_bytes"]), (&json!("ended"), &json!(10)));
    client.read_to("0\r\n\r\n").await;
}

#[tokio::test]
async fn progress_without_a_fetch_is_404_or_complete() {
    let rig = Rig::new();
    let none = rig.get(&path("/progress")).await;
    assert_eq!(none.status, 404);
    assert!(none.text.contains(&format!("POST /api/v1/blobs/{HASH}/fetch starts a fetch")), "{}", none.text);
    *rig.blobs.state.lock().unwrap() = BlobState::Complete { size: 7 };
    let whole = rig.get(&path("/progress")).await;
    assert_eq!((whole.status.as_u16(), whole.text.matches("data:").count()), (200, 1));
    assert!(whole.text.contains("\"complete\""), "{}", whole.text);
}

#[tokio::test]
async fn progress_counts_as_event_stream_and_ends_at_shutdown() {
    let rig = Rig::new();
    rig.blobs.step(fetching(FetchStep::Looking, 0, &[]));
    let mut client = watch(&rig).await;
    event(&mut client).await;
    let permits = rig.app.streams.fill(CLIENT);
    let full = rig.get(&path("/progress")).await;
    assert_eq!(full.status, 503);
    assert!(full.text.contains("too many event streams"), "{}", full.text);
    drop(permits);
    rig.stopping.cancel();
    client.read_to("0\r\n\r\n").await;
}

#[tokio::test]
async fn fetch_can_be_started_watched_and_canceled() {
    let rig = Rig::new();
    let started = rig.send(Request::post(path("/fetch")), "").await;
    assert_eq!(started.status, 202);
    let fetch = json!({
        "hash": HASH.to_string(), "state": "looking", "size": null, "have_bytes": 0, "from": [], "reason": null,
    });
    let status = json!({
        "hash": HASH.to_string(), "state": "absent", "size": null, "have_bytes": 0, "corrupt": false, "fetch": fetch,
    });
    assert_eq!(started.json(), status);
    let mut expected = json!({"references": 0, "pinned": false, "deleted_after": null});
    expected.as_object_mut().unwrap().extend(status.as_object().unwrap().clone());
    assert_eq!(rig.get(&path("/status")).await.json(), expected);
    assert_eq!(rig.send(Request::delete(path("/fetch")), "").await.status, 204);
    let again = rig.send(Request::delete(path("/fetch")), "").await;
    assert_eq!(again.status, 404);
    assert!(again.text.contains("is not being fetched"), "{}", again.text);
    assert_eq!(rig.get(&path("/status")).await.json()["fetch"], Value::Null);

    *rig.blobs.state.lock().unwrap() = BlobState::Complete { size: 7 };
    let whole = rig.send(Request::post(path("/fetch")), "").await;
    assert_eq!((whole.status.as_u16(), &whole.json()["state"]), (200, &json!("complete")));
    let foreign = Request::post(path("/fetch")).header("origin", "http://evil.example");
    assert_eq!(rig.send(foreign, "").await.status, 403);
}
