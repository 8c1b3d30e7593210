//! Server-sent events over a real socket.

use std::time::Duration;

use axum::http::Request;
use peat_mesh_core::NodeName;
use peat_mesh_core::sync::io::{Event, PeerRef};
use peat_mesh_runtime::LiveEvent;
use serde_json::{Value, json};

use super::rig::{CONNECTED, Rig, within};
use super::server::{Client, start};

const LONG: Duration = Duration::from_secs(60);

pub(super) async fn open(address: std::net::SocketAddr, query: &str, headers: &str) -> Client {
    let mut client = Client::connect(address).await;
    client.send(&format!("GET /api/v1/events{query} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n")).await;
    let head = client.read_to("\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    assert!(head.contains("content-type: text/event-stream\r\n"), "{head}");
    assert!(head.contains("cache-control: no-store\r\n"), "{head}");
    client
}

/// Reads the next event with data. Returns its id and its data.
pub(super) async fn event(client: &mut Client) -> (String, Value) {
    client.read_to("id: ").await;
    let id = client.read_to("\n").await;
    let block = client.read_to("\n").await;
    match block.strip_prefix("data: ") {
        Some(data) => (id.trim().to_owned(), serde_json::from_str(data).unwrap()),
        None => Box::pin(event(client)).await,
    }
}

#[tokio::test]
async fn change_has_position_origin_and_version() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut client = open(address, "", "").await;
    // The position is sent first, so the client can resume from here.
    client.read_to("id: 0000000000000007-0\n\n").await;

    let version = rig.put("airports/EDDF", 1).await.version.to_string();
    let expected = json!({
        "seq": 1, "cursor": "0000000000000007-1",
        "collection": "airports", "id": "EDDF", "action": "put", "origin": "local",
        "version": version, "document": {"value": 1},
    });
    assert_eq!(event(&mut client).await, ("0000000000000007-1".to_owned(), expected));

    rig.delete("airports/EDDF").await;
    let (id, data) = event(&mut client).await;
    assert_eq!((id.as_str(), &data["action"]), ("0000000000000007-2", &json!("delete")));

    rig.receive("airports/EDDM", "alpha/peat-mesh-1").await;
    let (id, data) = event(&mut client).await;
    assert_eq!((id.as_str(), &data["origin"]), ("0000000000000007-3", &json!("alpha/peat-mesh-1")));
    rig.stopping.cancel();
}

#[tokio::test]
async fn partition_event_has_a_type_and_no_position() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut client = open(address, "", "").await;
    client.read_to("id: 0000000000000007-0\n\n").await;
    let node = PeerRef { node: CONNECTED, name: NodeName::new("alpha/peat-mesh-1").unwrap() };
    let (nodes, after_ms) = (vec![node], 7);
    rig.events.send(Event::Healed { nodes, count: 1, after_ms, reachable: 5, unreachable: 0 }).unwrap();
    client.read_to("event: healed\ndata: ").await;
    let data: Value = serde_json::from_str(&client.read_to("\n\n").await).unwrap();
    let expected = json!({
        "nodes": ["alpha/peat-mesh-1"], "count": 1, "after_ms": 7, "reachable": 5, "unreachable": 0,
    });
    assert_eq!(data, expected);
    rig.stopping.cancel();
}

#[tokio::test]
async fn stream_resumes_after_the_given_position() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    for id in ["a", "b", "c"] {
        rig.put(&format!("c/{id}"), 1).await;
    }
    let mut by_query = open(address, "?since=1", "").await;
    // A browser repeats the query when it reconnects, so the header has priority.
    let mut by_header = open(address, "?since=0", "last-event-id: 1\r\n").await;
    for client in [&mut by_query, &mut by_header] {
        assert_eq!(event(client).await.1["id"], "b");
        assert_eq!(event(client).await.1["id"], "c");
    }
    rig.put("c/d", 1).await;
    assert_eq!(event(&mut by_query).await.1["id"], "d");
    rig.stopping.cancel();
}

#[tokio::test]
async fn unknown_position_starts_a_resync() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/x", 1).await;
    let mut client = open(address, "?since=99", "").await;
    assert!(!client.read_to("event: reset\n").await.contains("id:"));
    client.read_to("event: resync\n").await;
    assert_eq!(event(&mut client).await, ("0".to_owned(), json!({"since": 0})));
    assert_eq!(event(&mut client).await.1["seq"], 1);
    rig.stopping.cancel();
}

#[tokio::test]
async fn stream_ends_when_the_node_stops() {
    let rig = Rig::new();
    let (address, server) = start(&rig, LONG).await;
    let mut client = open(address, "", "").await;
    rig.stopping.cancel();
    let rest = client.read_to_end().await;
    assert!(rest.ends_with("0\r\n\r\n"), "the last chunk is missing in {rest:?}");
    within(server).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn idle_stream_gets_keep_alive_comments() {
    use axum::body::Body;
    use futures_util::StreamExt;
    use tower::ServiceExt;

    let rig = Rig::new();
    let request = Request::get("/api/v1/events?collection=none").body(Body::empty()).unwrap();
    let response = rig.router().oneshot(request).await.unwrap();
    let mut pieces = response.into_body().into_data_stream();
    assert_eq!(pieces.next().await.unwrap().unwrap(), "id: 0000000000000007-0\n\n");
    let started = tokio::time::Instant::now();
    rig.put("c/x", 1).await;
    for secs in [15, 30] {
        assert_eq!(pieces.next().await.unwrap().unwrap(), ": keep-alive\n\n");
        assert_eq!(started.elapsed().as_secs(), secs);
    }
    assert_eq!(rig.app.streams.used(), 1);
    drop(pieces);
    assert_eq!(rig.app.streams.used(), 0);
}

#[tokio::test]
async fn a_live_query_starts_with_the_present_documents() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/a", 1).await;
    rig.put("c/b", 5).await;
    let query = "?collection=c&filter=doc.value%3Eargs.min&args.min=3&snapshot=true";
    let mut client = open(address, query, "").await;
    client.read_to("data: ").await;
    let first: Value = serde_json::from_str(&client.read_to("\n\n").await).unwrap();
    assert_eq!(
        (&first["action"], &first["id"], &first["document"]),
        (&json!("enter"), &json!("b"), &json!({"value": 5}))
    );
    client.read_to("event: live\n").await;
    rig.put("c/a", 4).await;
    rig.put("c/a", 7).await;
    rig.put("d/a", 7).await;
    rig.put("c/x", 1).await;
    rig.put("c/b", 2).await;
    rig.delete("c/a").await;
    let mut last = String::new();
    for (action, id) in [("enter", "a"), ("update", "a"), ("leave", "b"), ("leave", "a")] {
        let (cursor, change) = event(&mut client).await;
        assert_eq!((&change["action"], &change["id"]), (&json!(action), &json!(id)));
        assert_eq!(change["document"].is_object(), action != "leave");
        if id == "b" {
            last = cursor;
        }
    }
    // Every document that has changed since then is reported.
    rig.put("c/y", 1).await;
    rig.put("c/z", 9).await;
    let mut client = open(address, query, &format!("last-event-id: {last}\r\n")).await;
    for (action, id) in [("leave", "a"), ("leave", "y"), ("update", "z")] {
        let change = event(&mut client).await.1;
        assert_eq!((&change["action"], &change["id"]), (&json!(action), &json!(id)));
    }
    client.read_to("event: live\n").await;
    // The position of another store.
    let mut client = open(address, query, "last-event-id: 00000000000000ff-3\r\n").await;
    client.read_to("event: reset\n").await;
    client.read_to("\"id\":\"z\"").await;
    client.read_to("event: live\n").await;
    rig.stopping.cancel();
}

#[tokio::test]
async fn live_query_with_a_limit_has_indexes_and_begins_again_after_a_break() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    for (id, value) in [("c/a", 1), ("c/b", 2), ("c/c", 3)] {
        rig.put(id, value).await;
    }
    let query = "?collection=c&order=-doc.value&limit=2";
    let mut client = open(address, query, "").await;
    let (cursor, first) = event(&mut client).await;
    assert_eq!([&first["action"], &first["id"], &first["index"]], [&json!("enter"), &json!("c"), &json!(0)]);
    assert_eq!(event(&mut client).await.1["index"], 1);

    rig.put("c/a", 4).await;
    let mut client = open(address, query, &format!("last-event-id: {cursor}\r\n")).await;
    assert!(!client.read_to("event: reset\n").await.contains("enter"));
    assert_eq!(event(&mut client).await.1["id"], "a");
    assert_eq!(event(&mut client).await.1["id"], "c");
    client.read_to("event: live\n").await;
    rig.stopping.cancel();
}

#[tokio::test]
async fn a_slow_reader_of_a_live_query_misses_nothing() {
    let rig = Rig::new();
    let mut live = rig
        .node()
        .collection::<Value>("c")
        .unwrap()
        .watch()
        .filter("doc.value % 2 == 0")
        .without_snapshot()
        .await
        .unwrap();
    for number in 0..1_000 {
        rig.put(&format!("c/{:03}", number % 300), number).await;
    }
    let mut documents = std::collections::BTreeMap::new();
    let mut last = None;
    while last.as_deref() != Some("099") {
        match within(live.next()).await.unwrap().unwrap() {
            LiveEvent::Enter(document, _) | LiveEvent::Update(document, _) => {
                last = Some(document.doc.key().to_owned());
                documents.insert(document.doc.key().to_owned(), document.json);
            }
            LiveEvent::Leave(doc, _) => {
                last = Some(doc.key().to_owned());
                documents.remove(doc.key());
            }
            _ => {}
        }
    }
    let wanted = rig
        .node()
        .collection::<Value>("c")
        .unwrap()
        .list_json()
        .filter("doc.value % 2 == 0")
        .limit(1_000)
        .await
        .unwrap();
    let wanted: Vec<_> =
        wanted.documents.iter().map(|document| (document.id().to_owned(), document.to_string())).collect();
    assert_eq!(documents.into_iter().collect::<Vec<_>>(), wanted);
}
