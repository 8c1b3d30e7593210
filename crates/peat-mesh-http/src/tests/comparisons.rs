//! A client that compares its copy with a result, instead of reading a snapshot.

use std::time::Duration;

use futures_util::SinkExt;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::rig::Rig;
use super::server::start;
use super::websocket::{Socket, next, open};

const LONG: Duration = Duration::from_secs(60);

async fn ask(socket: &mut Socket, message: Value) -> Value {
    socket.send(Message::text(message.to_string())).await.unwrap();
    next(socket).await
}

async fn compare(socket: &mut Socket, parts: Value) -> Value {
    let filter = "doc.value < 100";
    ask(socket, json!({"type": "compare", "query": "q", "collection": "c", "filter": filter, "seed": 7, "parts": parts}))
        .await
}

#[tokio::test]
async fn changed_document_changes_one_digest_whose_part_names_it() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    for at in 0..40 {
        rig.put(&format!("c/{at}"), at).await;
    }
    let mut socket = open(address, "?changes=false").await;
    let before = compare(&mut socket, json!([""])).await["parts"][0]["digests"].take();
    rig.put("c/unwanted", 100).await;
    let version = rig.put("c/7", 99).await.version.to_string();
    let after = compare(&mut socket, json!([""])).await["parts"][0]["digests"].take();
    let changed: Vec<_> = (0..16).filter(|at| before[at] != after[at]).map(|at| format!("{at:x}")).collect();
    assert_eq!(changed.len(), 1);
    assert_eq!(compare(&mut socket, json!(changed)).await["parts"][0]["versions"]["7"], version);

    let all = compare(&mut socket, (0..16).map(|at| format!("{at:x}")).collect()).await;
    let count = |part: &Value| part["versions"].as_object().unwrap().len();
    assert_eq!(all["parts"].as_array().unwrap().iter().map(count).sum::<usize>(), 40);
    for parts in [json!(["g"]), json!(["a", "A"]), json!(["01234567"])] {
        assert_eq!(compare(&mut socket, parts).await["type"], "error");
    }
    rig.stopping.cancel();
}

#[tokio::test]
async fn query_that_never_wants_a_snapshot_is_live_right_after_a_reset() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/old", 1).await;
    let mut socket = open(address, "?changes=false").await;
    let since = "00000000000000ff-1";
    let subscribe =
        json!({"type": "subscribe", "query": "q", "collection": "c", "snapshot": "never", "since": since});
    assert_eq!(ask(&mut socket, subscribe).await["action"], "reset");
    assert_eq!(next(&mut socket).await["action"], "live");
    rig.put("c/new", 2).await;
    assert_eq!(next(&mut socket).await["document"], json!({"value": 2}));
    rig.stopping.cancel();
}

#[tokio::test]
async fn reader_with_a_copy_begins_again_if_its_filter_has_the_time() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/old", 1).await;
    let since = rig.node().changes().await.unwrap().cursor().to_string();
    for (filter, snapshot, first) in [
        ("doc.due==now()", "never", "reset"),
        ("doc.due==now()", "versions", "reset"),
        ("doc.due==now()", "true", "live"),
        ("doc.due=='now()'", "never", "live"),
    ] {
        let subscribe = json!({
            "type": "subscribe", "query": "q", "collection": "c", "filter": filter, "snapshot": snapshot, "since": since,
        });
        assert_eq!(ask(&mut open(address, "?changes=false").await, subscribe).await["action"], first);
        let query = format!("?collection=c&filter={filter}&snapshot={snapshot}");
        let mut client = super::events::open(address, &query, &format!("last-event-id: {since}\r\n")).await;
        client.read_to("event: ").await;
        assert_eq!(client.read_to("\n").await.trim(), first);
    }
    rig.stopping.cancel();
}

#[tokio::test]
async fn query_with_a_limit_has_indexes_and_refuses_to_go_without_a_snapshot() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/low", 1).await;
    let mut socket = open(address, "?changes=false").await;
    let mut subscribe =
        json!({"type": "subscribe", "query": "q", "collection": "c", "order": "-doc.value", "limit": 1});
    assert_eq!(ask(&mut socket, subscribe.clone()).await["index"], 0);
    assert_eq!(next(&mut socket).await["action"], "live");
    rig.put("c/high", 2).await;
    for (action, id) in [("leave", json!("low")), ("enter", json!("high")), ("live", Value::Null)] {
        let mut event = next(&mut socket).await;
        while event["action"] == "position" {
            event = next(&mut socket).await;
        }
        assert_eq!((&event["action"], &event["id"]), (&json!(action), &id));
    }
    subscribe["snapshot"] = "never".into();
    assert_eq!(ask(&mut socket, subscribe).await["type"], "error");
    rig.stopping.cancel();
}
