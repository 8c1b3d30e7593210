//! The deadlines of documents in lookups and live queries.

use std::time::Duration;

use axum::http::Request;
use peat_mesh_runtime::LiveEvent;
use serde_json::{Value, json};

use super::events::open;
use super::rig::{Rig, within};
use super::server::{Client, start};

async fn rig() -> Rig {
    let rig = Rig::new();
    assert!(rig.put_json("/api/v1/collections/c", r#"{"history":"latest"}"#).await.status.is_success());
    rig
}

/// Writes the same content with the deadline in `path`. Returns the [`dated`] receipt.
async fn put(rig: &Rig, path: &str) -> [Option<Value>; 3] {
    let receipt = rig.put_json(&format!("/api/v1/documents/c/{path}"), r#"{"n":1}"#).await.json();
    assert_eq!(receipt["expires_at"].is_string(), path.contains("ttl"), "{receipt}");
    dated(&receipt)
}

fn dated(json: &Value) -> [Option<Value>; 3] {
    ["id", "version", "expires_at"].map(|name| json.get(name).cloned())
}

async fn next_document(client: &mut Client) -> [Option<Value>; 3] {
    loop {
        client.read_to("data: ").await;
        let event: Value = serde_json::from_str(&client.read_to("\n").await).unwrap();
        if event["id"].is_string() {
            return dated(&event);
        }
    }
}

#[tokio::test]
async fn lookup_has_a_deadline_only_with_a_document_that_expires() {
    let rig = rig().await;
    let written = [put(&rig, "a?ttl=1h").await, put(&rig, "b").await];
    let lookup = async |filter: &str| {
        let body = json!({"collection": "c", "filter": filter, "documents": [{"id": "a"}, {"id": "b"}]});
        let request = Request::post("/api/v1/lookup").header("content-type", "application/json");
        rig.send(request, body.to_string()).await.json()["documents"].take()
    };
    let found = lookup("doc.n == 1").await;
    assert_eq!([dated(&found[0]), dated(&found[1])], written);
    assert_eq!(found[0]["document"], json!({"n": 1}));
    assert_eq!(lookup("doc.n == 2").await[0].get("expires_at"), None);
}

#[tokio::test]
async fn live_query_reports_each_new_deadline_as_a_new_version() {
    for query in ["snapshot=true", "snapshot=versions", "snapshot=never&since=1", "order=doc.n"] {
        let rig = rig().await;
        let (address, _server) = start(&rig, Duration::from_secs(60)).await;
        let (mut last, lasting) = (put(&rig, "a?ttl=1h").await, put(&rig, "b").await);
        let mut client = open(address, &format!("?collection=c&{query}"), "").await;
        assert_eq!(next_document(&mut client).await, last, "{query}");
        assert_eq!(next_document(&mut client).await, lasting, "{query}");
        client.read_to("event: live\n").await;
        for path in ["a?ttl=2h", "a?ttl=10m", "a", "new?ttl=1h"] {
            let written = put(&rig, path).await;
            assert_ne!(written[1], last[1]);
            assert_eq!(next_document(&mut client).await, written, "{query}, {path}");
            last = written;
        }
        rig.stopping.cancel();
    }
}

#[tokio::test]
async fn late_reader_gets_the_deadline_of_each_version() {
    let rig = rig().await;
    let collection = rig.node().collection::<Value>("c").unwrap();
    let mut live = collection.watch().without_snapshot().await.unwrap();
    let mut written = Vec::new();
    for secs in [900, 600, 1_200] {
        let receipt = collection.put("a", &json!({})).ttl(Duration::from_secs(secs)).await.unwrap();
        written.push((receipt.version, receipt.expires_at));
    }
    let mut read = Vec::new();
    while read.len() < written.len() {
        if let LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) =
            within(live.next()).await.unwrap().unwrap()
        {
            read.push((found.version, found.expires_at));
        }
    }
    assert_eq!(read, written);
}
