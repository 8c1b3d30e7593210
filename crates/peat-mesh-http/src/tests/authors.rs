//! Histories, conflicts, events and rules know who has written.

use std::time::Duration;

use axum::http::Request;
use serde_json::{Value, json};

use super::events::{event, open};
use super::rig::{Reply, Rig, signed};
use crate::server::serve;

async fn start(rig: &Rig) -> std::net::SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, rig.app.clone(), None, Duration::ZERO, Duration::ZERO));
    address
}

async fn call(rig: &Rig, name: &str, line: &str, body: Value) -> Reply {
    let (method, path) = line.split_once(' ').unwrap();
    let kind = match (method, path) {
        ("PATCH", _) => "application/merge-patch+json",
        (_, "import") => "application/x-ndjson",
        _ => "application/json",
    };
    let request =
        Request::builder().method(method).uri(format!("/api/v1/{path}")).header("content-type", kind);
    let token = signed(name, "read=* write=*");
    rig.send(request.header("authorization", format!("Bearer {token}")), body.to_string()).await
}

async fn authors(rig: &Rig, route: &str, list: &str) -> Vec<Value> {
    let reply = call(rig, "anna", &format!("GET documents/c/x/{route}"), Value::Null).await.json();
    reply[list].as_array().unwrap().iter().rev().map(|entry| entry["by"].clone()).collect()
}

fn reader() -> String {
    format!("authorization: Bearer {}\r\n", signed("anna", "read=*"))
}

#[tokio::test]
async fn each_kind_of_write_has_its_author_everywhere() {
    let rig = Rig::with_tokens();
    let address = start(&rig).await;
    let line = json!({"collection": "c", "id": "x", "document": {"n": 1}});
    call(&rig, "anna", "POST import", line).await;
    let first = call(&rig, "anna", "GET documents/c/x", Value::Null).await.header("etag").replace('"', "");
    let queries = ["?collection=c", "?collection=c&filter=true"];
    let mut streams =
        [open(address, queries[0], &reader()).await, open(address, queries[1], &reader()).await];
    let batch = json!({"operations": [{"op": "put", "collection": "c", "id": "x", "document": {"n": 4}}]});
    for (name, line, body) in [
        ("ben", "PUT documents/c/x", json!({"n": 2})),
        ("cem", "PATCH documents/c/x", json!({"list": [3]})),
        ("dora", "POST batch", batch),
        ("emil", "DELETE documents/c/x", Value::Null),
        ("fay", &format!("POST documents/c/x/restore?version={first}"), Value::Null),
        ("gus", &format!("PUT documents/c/x?based_on={first}"), json!({"n": 5})),
    ] {
        let reply = call(&rig, name, line, body).await;
        assert!(reply.status.is_success(), "{line}: {reply:?}");
        for (stream, query) in streams.iter_mut().zip(queries) {
            assert_eq!(event(stream).await.1["by"], name, "{line}, {query}");
            let mut past = open(address, &format!("{query}&since=0"), &reader()).await;
            assert_eq!(event(&mut past).await.1["by"], name, "{line}, {query} from the start");
        }
    }
    assert_eq!(authors(&rig, "conflicts", "conflicts").await, ["gus"]);
    rig.put("c/x", 6).await;
    let mut all = authors(&rig, "history", "changes").await;
    // Concurrent changes of one second have no order.
    all.sort_by_key(Value::to_string);
    assert_eq!(json!(all), json!(["anna", "ben", "cem", "dora", "emil", "fay", "gus", null]));
}

#[tokio::test]
async fn rules_use_the_author_and_hide_it_with_the_version() {
    let rig = Rig::with_tokens();
    let orders = rig.node().collection::<Value>("c").unwrap();
    assert!(orders.set_rule(&json!({"read": "change.by == 'anna'"})).await.is_err());
    let rule = json!({
        "read": "doc.driver == auth.name || auth.name == 'boss'",
        "write": "change.by == 'boss' || new.driver == change.by",
    });
    orders.set_rule(&rule).await.unwrap();
    let address = start(&rig).await;
    let mut stream = open(address, "?collection=c&filter=true", &reader()).await;
    assert_eq!(call(&rig, "ben", "PUT documents/c/x", json!({"driver": "anna"})).await.status, 403);
    for (name, method, driver, shown) in [
        ("anna", "PUT", "anna", json!("anna")),
        ("ben", "PUT", "ben", Value::Null),
        ("anna", "PUT", "anna", json!("anna")),
        ("boss", "DELETE", "", json!("boss")),
    ] {
        let reply = call(&rig, name, &format!("{method} documents/c/x"), json!({"driver": driver})).await;
        assert!(reply.status.is_success(), "{reply:?}");
        assert_eq!(event(&mut stream).await.1["by"], shown);
    }
    assert_eq!(authors(&rig, "history", "changes").await, ["anna", "anna", "boss"]);
}
