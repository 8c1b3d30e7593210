//! The WebSocket over a real socket.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use peat_mesh_core::NodeName;
use peat_mesh_core::sync::io::{Event, PeerRef};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use super::rig::{BROADCAST_CHANGES, CONNECTED, Rig, signed, sites, within};
use super::server::{Client, start};

const LONG: Duration = Duration::from_secs(60);

const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

pub(super) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

pub(super) async fn open(address: SocketAddr, query: &str) -> Socket {
    let url = format!("ws://{address}/api/v1/ws{query}");
    within(connect_async(url)).await.unwrap().0
}

pub(super) async fn next(socket: &mut Socket) -> Value {
    loop {
        match within(socket.next()).await.unwrap().unwrap() {
            Message::Text(text) => return serde_json::from_str(&text).unwrap(),
            Message::Ping(_) => {}
            other => panic!("{other:?} is not an event"),
        }
    }
}

/// Reads up to the close frame. Returns its code and reason.
async fn closed(socket: &mut Socket) -> (u16, String) {
    loop {
        if let Message::Close(frame) = within(socket.next()).await.unwrap().unwrap() {
            let frame = frame.expect("a close has a code");
            return (frame.code.into(), frame.reason.to_string());
        }
    }
}

#[tokio::test]
async fn changes_are_text_frames_after_the_given_position() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let version = rig.put("c/x", 1).await.version.to_string();
    let mut socket = open(address, "?since=0&collection=c").await;
    let expected = json!({
        "type": "change", "seq": 1, "collection": "c", "id": "x", "action": "put", "origin": "local",
        "version": version, "document": {"value": 1}, "cursor": "0000000000000007-1",
    });
    assert_eq!(next(&mut socket).await, expected);
    rig.put("d/x", 1).await;
    rig.delete("c/x").await;
    let change = next(&mut socket).await;
    assert_eq!((&change["seq"], &change["action"]), (&json!(3), &json!("delete")));
    rig.stopping.cancel();
}

#[tokio::test]
async fn partition_and_healing_are_reported() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut socket = open(address, "").await;
    let node = PeerRef { node: CONNECTED, name: NodeName::new("alpha/peat-mesh-1").unwrap() };
    rig.events.send(Event::NodeUnreachable { node: node.clone(), since_ms: 0 }).unwrap();
    let nodes = vec![node.clone()];
    rig.events
        .send(Event::Partition { nodes: nodes.clone(), count: 1, since_ms: 0, reachable: 4, unreachable: 1 })
        .unwrap();
    let lost = next(&mut socket).await;
    assert_eq!((&lost["type"], &lost["node"]), (&json!("node"), &json!("alpha/peat-mesh-1")));
    assert_eq!((&lost["state"], lost["since"].is_string()), (&json!("unreachable"), true));
    let mut partition = next(&mut socket).await;
    assert!(partition["since"].take().is_string());
    let expected = json!({
        "type": "partition", "nodes": ["alpha/peat-mesh-1"], "count": 1, "since": null, "reachable": 4,
        "unreachable": 1,
    });
    assert_eq!(partition, expected);
    rig.events.send(Event::Healed { nodes, count: 1, after_ms: 7, reachable: 5, unreachable: 0 }).unwrap();
    let expected = json!({
        "type": "healed", "nodes": ["alpha/peat-mesh-1"], "count": 1, "after_ms": 7, "reachable": 5,
        "unreachable": 0,
    });
    assert_eq!(next(&mut socket).await, expected);
    rig.stopping.cancel();
}

#[tokio::test]
async fn connected_and_disconnected_peers_are_reported() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut socket = open(address, "").await;
    let name = NodeName::new("alpha/peat-mesh-1").unwrap();
    let addresses = Vec::new();
    rig.events.send(Event::PeerConnected { peer: CONNECTED, name: name.clone(), addresses }).unwrap();
    let (peer, reason) = (CONNECTED, "timed out".to_owned());
    rig.events.send(Event::PeerDisconnected { peer, name, reason }).unwrap();
    let endpoint_id = CONNECTED.to_string();
    let expected = json!({
        "type": "peer", "peer": "alpha/peat-mesh-1", "endpoint_id": endpoint_id, "state": "connected",
    });
    assert_eq!(next(&mut socket).await, expected);
    let expected = json!({
        "type": "peer", "peer": "alpha/peat-mesh-1", "endpoint_id": endpoint_id,
        "state": "disconnected", "reason": "timed out",
    });
    assert_eq!(next(&mut socket).await, expected);
    rig.stopping.cancel();
}

#[tokio::test]
async fn unknown_position_starts_a_resync() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/x", 1).await;
    let mut socket = open(address, "?since=99").await;
    assert_eq!(next(&mut socket).await, json!({"type": "reset", "since": 0}));
    assert_eq!(next(&mut socket).await, json!({"type": "resync", "since": 0}));
    assert_eq!(next(&mut socket).await["seq"], 1);
    rig.stopping.cancel();
}

#[tokio::test]
async fn many_changes_arrive_in_order_without_a_gap() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut socket = open(address, "?since=0").await;
    let many = BROADCAST_CHANGES * 100;
    let writes = async {
        for number in 0..many {
            rig.put(&format!("c/{number}"), 1).await;
        }
    };
    let reads = async {
        let mut seqs = Vec::new();
        while seqs.len() < many {
            let frame = next(&mut socket).await;
            if frame["type"] == "change" {
                seqs.push(frame["seq"].as_u64().unwrap());
            }
        }
        seqs
    };
    let ((), seqs) = tokio::join!(writes, reads);
    assert_eq!(seqs, (1..=many as u64).collect::<Vec<_>>());
    rig.stopping.cancel();
}

#[tokio::test]
async fn shutdown_closes_the_socket_with_code_1001() {
    let rig = Rig::new();
    let (address, server) = start(&rig, LONG).await;
    let mut socket = open(address, "").await;
    rig.stopping.cancel();
    assert_eq!(closed(&mut socket).await, (1001, "this node is shutting down".to_owned()));
    drop(socket);
    within(server).await.unwrap().unwrap();
}

#[tokio::test]
async fn forbidden_messages_close_the_socket_with_a_reason() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;

    let mut socket = open(address, "").await;
    socket.send(Message::text("hello")).await.unwrap();
    socket.send(Message::binary(vec![1])).await.unwrap();
    assert_eq!(closed(&mut socket).await, (1008, "binary messages are not allowed".to_owned()));

    let mut socket = open(address, "").await;
    socket.send(Message::text("x".repeat(70_000))).await.unwrap();
    let (code, reason) = closed(&mut socket).await;
    assert_eq!(code, 1008);
    assert!(reason.contains("65536 bytes"), "{reason}");

    let mut socket = open(address, "").await;
    for _ in 0..=10_000 {
        socket.feed(Message::text(r#"{"type":"unsubscribe","query":"none"}"#)).await.unwrap();
    }
    socket.flush().await.unwrap();
    let (code, reason) = closed(&mut socket).await;
    assert_eq!(code, 1008);
    assert!(reason.contains("more than 10000 messages"), "{reason}");
    rig.stopping.cancel();
}

/// Connects a client that never reads. The server shares its `AppState` with the rig, so tests can watch the permits.
async fn silent_client(rig: &Rig) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, rig.router()).into_future());
    let mut client = Client::connect(address).await;
    client.send(&format!("GET /api/v1/ws HTTP/1.1\r\nhost: localhost\r\n{UPGRADE}\r\n")).await;
    client.read_to("\r\n\r\n").await;
    client
}

#[tokio::test]
async fn handshake_is_accepted_only_with_all_its_headers() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    for (from, to, status) in [
        // Firefox lists two options.
        ("connection: upgrade", "connection: keep-alive, Upgrade", 101),
        ("upgrade: websocket", "upgrade: WebSocket", 101),
        ("dGhlIHNhbXBsZSBub25jZQ==", "short", 101),
        ("connection: upgrade", "connection: keep-alive", 426),
        ("upgrade: websocket", "upgrade: h2c", 426),
        ("version: 13", "version: 8", 426),
        ("sec-websocket-key", "other", 426),
        ("GET", "HEAD", 426),
        ("HTTP/1.1", "HTTP/1.0", 426),
    ] {
        let request = format!("GET /api/v1/ws HTTP/1.1\r\nhost: localhost\r\n{UPGRADE}\r\n");
        let mut client = Client::connect(address).await;
        client.send(&request.replace(from, to)).await;
        let head = client.read_to("\r\n\r\n").await;
        assert_eq!(head.split(' ').nth(1), Some(&*status.to_string()), "{to}: {head}");
    }
    rig.stopping.cancel();
}

#[tokio::test]
async fn client_that_does_not_read_is_disconnected_early() {
    let rig = Rig::new();
    let _client = silent_client(&rig).await;
    tokio::time::pause();
    let started = tokio::time::Instant::now();
    let name = NodeName::new("alpha/peat-mesh-1").unwrap();
    let reason = "x".repeat(100_000);
    loop {
        let (name, reason) = (name.clone(), reason.clone());
        // Fails when the client is disconnected.
        let _ = rig.events.send(Event::PeerDisconnected { peer: CONNECTED, name, reason });
        tokio::select! {
            () = rig.app.streams.all_free() => break,
            () = tokio::time::sleep(Duration::from_millis(1)) => {}
        }
    }
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
}

#[tokio::test]
async fn client_without_pongs_is_disconnected() {
    let rig = Rig::new();
    let mut client = silent_client(&rig).await;
    // No task is busy, so the paused clock jumps from ping to ping.
    tokio::time::pause();
    rig.app.streams.all_free().await;
    tokio::time::resume();
    let frames = client.read_to_end().await;
    assert!(frames.ends_with("no pong within 45 seconds"), "{frames:?}");
}

#[tokio::test]
async fn page_of_another_origin_cannot_connect() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    for (origin, status) in [("http://evil.example", "403"), ("http://mesh.example:8081", "101")] {
        let mut client = Client::connect(address).await;
        let host = "host: mesh.example:8081\r\n";
        client.send(&format!("GET /api/v1/ws HTTP/1.1\r\n{host}{UPGRADE}origin: {origin}\r\n\r\n")).await;
        let head = client.read_to("\r\n\r\n").await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
        client.stream.shutdown().await.unwrap();
    }
    rig.stopping.cancel();
}

#[tokio::test]
async fn one_connection_has_several_live_queries() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/a", 1).await;
    let mut socket = open(address, "?changes=false").await;
    let say = async |socket: &mut Socket, message: Value| {
        within(socket.send(Message::Text(message.to_string().into()))).await.unwrap();
    };
    say(
        &mut socket,
        json!({"type": "subscribe", "query": "small", "collection": "c", "filter": "doc.value < 5"}),
    )
    .await;
    let first = next(&mut socket).await;
    assert_eq!(
        (&first["query"], &first["n"], &first["action"]),
        (&json!("small"), &json!(1), &json!("enter"))
    );
    assert_eq!(next(&mut socket).await["action"], "live");

    let large = json!({"type": "subscribe", "query": "large", "collection": "c", "filter": "doc.value >= args.m",
        "args": {"m": 5}, "snapshot": false, "window": 1});
    say(&mut socket, large).await;
    // Only changes are numbered and count towards the window.
    let start = next(&mut socket).await;
    assert_eq!(
        (&start["query"], &start["action"], &start["n"]),
        (&json!("large"), &json!("live"), &json!(null))
    );
    assert!(start["cursor"].is_string(), "{start}");
    say(&mut socket, json!({"type": "subscribe", "query": "bad", "collection": "c", "filter": "value"}))
        .await;
    let error = next(&mut socket).await;
    assert_eq!((&error["type"], &error["query"]), (&json!("error"), &json!("bad")));

    rig.put("c/b", 7).await;
    rig.put("c/b", 8).await;
    let change = next(&mut socket).await;
    assert_eq!((&change["query"], &change["document"]["value"]), (&json!("large"), &json!(7)));
    // The window is full, but the other query goes on.
    rig.put("c/c", 2).await;
    assert_eq!(next(&mut socket).await["id"], "c");
    say(&mut socket, json!({"type": "ack", "query": "large", "n": 1})).await;
    assert_eq!(next(&mut socket).await["document"]["value"], 8);

    say(&mut socket, json!({"type": "unsubscribe", "query": "small"})).await;
    say(&mut socket, json!({"type": "ack", "query": "none", "n": 1})).await;
    assert_eq!(next(&mut socket).await["type"], "error");
    rig.put("c/c", 3).await;
    say(&mut socket, json!("hello")).await;
    assert!(next(&mut socket).await["error"].as_str().unwrap().contains("a message is"));
    rig.stopping.cancel();
}

#[tokio::test]
async fn snapshot_of_versions_is_followed_by_whole_changes() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let first = json!(rig.put("c/x", 1).await.version.to_string());
    let (mut socket, mut all) = (open(address, "?changes=false").await, open(address, "").await);
    let subscribe = json!({"type": "subscribe", "query": "q", "collection": "c", "snapshot": "versions"});
    socket.send(Message::text(subscribe.to_string())).await.unwrap();
    let enter = next(&mut socket).await;
    assert_eq!((&enter["version"], enter.get("document")), (&first, None));
    assert_eq!(next(&mut socket).await["action"], "live");
    socket.send(Message::text(r#"{"type":"ping"}"#)).await.unwrap();
    assert_eq!(next(&mut socket).await["type"], "pong");
    let large = json!({"text": "x".repeat(300_000)});
    rig.node().collection("c").unwrap().put("x", &large).await.unwrap();
    for event in [next(&mut socket).await, next(&mut all).await] {
        assert_eq!(event["previous"], first);
        assert!(event["document"] == large);
    }
    rig.stopping.cancel();
}

#[tokio::test]
async fn socket_closes_when_the_earlier_tokens_of_its_name_are_revoked() {
    let rig = Rig::with_peer(true, true).needing_tokens();
    rig.put("notes/a", 1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ws://{}/api/v1/ws?since=0", listener.local_addr().unwrap());
    tokio::spawn(crate::server::serve(listener, rig.app.clone(), None, LONG, Duration::ZERO));
    let (mut socket, _) = within(connect_async(url)).await.unwrap();
    let login = json!({"type": "login", "token": signed("anna", "read=notes")});
    socket.send(Message::text(login.to_string())).await.unwrap();
    assert_eq!(next(&mut socket).await["collection"], "notes");
    rig.node().revoke_earlier_tokens("anna").await.unwrap();
    let last = within(socket.next()).await.unwrap().unwrap();
    assert!(matches!(&last, Message::Close(Some(frame)) if frame.reason.contains("revoked")), "{last:?}");
    rig.stopping.cancel();
}

#[tokio::test]
async fn login_works_beside_any_cookie_and_anonymous_rights() {
    let rig = Rig::new();
    rig.put("notes/a", 1).await;
    rig.node().block("thief").await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ws://{}/api/v1/ws?since=0", listener.local_addr().unwrap());
    let access = crate::HttpAccess::with_tokens("read=maps".parse().unwrap());
    let app = crate::state::AppState::new(rig.node(), &sites(), access);
    tokio::spawn(crate::server::serve(listener, app, None, LONG, Duration::ZERO));
    let login = json!({"type": "login", "token": signed("anna", "read=notes")}).to_string();
    for cookie in ["", "stale", &signed("thief", "admin"), &signed("guest", "read=maps")] {
        for query in ["", "&collection=notes"] {
            let mut request = format!("{url}{query}").into_client_request().unwrap();
            request.headers_mut().insert("cookie", format!("peat_token={cookie}").parse().unwrap());
            let (mut socket, _) = within(connect_async(request)).await.unwrap();
            socket.send(Message::text(login.clone())).await.unwrap();
            assert_eq!(next(&mut socket).await["collection"], "notes", "{cookie:?} {query}");
        }
    }
}

#[tokio::test]
async fn rxdb_gets_all_pages_although_changes_were_dropped() {
    use peat_mesh_core::store::{Removal, Store};

    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    for id in ["a", "b", "c", "dropped"] {
        rig.put(&format!("c/{id}"), 1).await;
    }
    let removal = Removal { doc: super::rig::doc("c/dropped"), index: Default::default() };
    rig.store.remove(&[removal]).unwrap();
    let mut socket = within(connect_async(format!("ws://{address}/api/v1/rxdb"))).await.unwrap().0;
    let mut checkpoint = Value::Null;
    for expected in [&["a", "b"][..], &["c"], &[]] {
        let pull =
            json!({"id": "1", "collection": "c", "method": "masterChangesSince", "params": [checkpoint, 2]});
        socket.send(Message::text(pull.to_string())).await.unwrap();
        let mut page = next(&mut socket).await["result"].take();
        let ids: Vec<_> =
            page["documents"].as_array().unwrap().iter().map(|state| state["id"].clone()).collect();
        assert_eq!(ids, expected);
        checkpoint = page["checkpoint"].take();
    }
    rig.stopping.cancel();
}

#[tokio::test]
async fn large_documents_arrive_whole_and_in_order() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    // Fragments end within characters.
    let texts = [10, 100_000, 10, 30_000, 30_000].map(|count| "€".repeat(count));
    let notes = rig.node().collection::<Value>("notes").unwrap();
    for (id, text) in texts.iter().enumerate() {
        notes.put(&id.to_string(), &json!({"text": text})).await.unwrap();
    }
    let subscribe = |since: Option<&str>| json!({"type": "subscribe", "query": "q", "collection": "notes", "since": since});
    for message in [None, Some(subscribe(None)), Some(subscribe(Some("start")))] {
        let mut socket =
            open(address, if message.is_some() { "?changes=false" } else { "?since=start" }).await;
        if let Some(message) = message {
            socket.send(Message::text(message.to_string())).await.unwrap();
        }
        for text in &texts {
            assert!(next(&mut socket).await["document"]["text"] == *text);
        }
    }
}

#[tokio::test]
async fn rxdb_push_arrives_in_any_fragments_and_returns_only_conflicts() {
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;
    use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    rig.put("c/merged", 1).await;
    let mut socket = within(connect_async(format!("ws://{address}/api/v1/rxdb"))).await.unwrap().0;
    let row =
        |id: String| json!({"newDocumentState": {"id": id, "text": "€".repeat(3_000), "_deleted": false}});
    let rows: Vec<_> = (0..40).map(|id| id.to_string()).chain(["merged".to_owned()]).map(row).collect();
    let push = json!({"id": "1", "collection": "c", "method": "masterWrite", "params": [rows]}).to_string();
    let ends = [0, 1, 1, 16_385, 200_000, push.len()];
    for (start, end) in ends.into_iter().zip(ends.into_iter().skip(1)) {
        let code = OpCode::Data(if start == 0 { Data::Text } else { Data::Continue });
        let frame = Frame::message(push.as_bytes()[start..end].to_vec(), code, end == push.len());
        socket.feed(Message::Ping("between".into())).await.unwrap();
        socket.send(Message::Frame(frame)).await.unwrap();
    }
    let answer = loop {
        if let Message::Text(text) = within(socket.next()).await.unwrap().unwrap() {
            break serde_json::from_str::<Value>(&text).unwrap();
        }
    };
    let conflict = json!({"id": "merged", "text": "€".repeat(3_000), "value": 1, "_deleted": false});
    assert!(answer["result"] == json!([conflict]), "{answer:.300}");
    assert_eq!(rig.get("/api/v1/documents/c/39").await.status, 200);
    rig.stopping.cancel();
}

#[tokio::test]
async fn installed_app_opens_a_socket_only_if_its_origin_is_listed() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    for (origin, is_listed) in [("capacitor://localhost", true), ("tauri://localhost", false)] {
        let mut request = format!("ws://{address}/api/v1/ws").into_client_request().unwrap();
        request.headers_mut().insert("origin", origin.parse().unwrap());
        assert_eq!(within(connect_async(request)).await.is_ok(), is_listed, "{origin}");
    }
    rig.stopping.cancel();
}
