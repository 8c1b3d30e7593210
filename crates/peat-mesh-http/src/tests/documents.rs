//! Documents and collections, and writes that wait for other nodes.

use axum::http::{Request, StatusCode};
use serde_json::json;

use super::rig::{Reply, Rig, object};

const DOCUMENT: &str = "/api/v1/documents/c/x";

async fn put(rig: &Rig, query: &str) -> Reply {
    rig.put_json(&format!("{DOCUMENT}{query}"), r#"{"value": 1}"#).await
}

async fn delete(rig: &Rig, query: &str) -> Reply {
    rig.send(Request::delete(format!("{DOCUMENT}{query}")), "").await
}

#[tokio::test]
async fn new_document_is_201_and_changed_one_200() {
    let rig = Rig::new();
    let reply = rig.put_json("/api/v1/documents/airports/EDDF", r#"{"runways": 4}"#).await;
    assert_eq!(reply.status, StatusCode::CREATED);
    let first = reply.json();
    assert_eq!((&first["collection"], &first["id"]), (&json!("airports"), &json!("EDDF")));
    let version = first["version"].as_str().unwrap().to_owned();
    assert_eq!(version.len(), 16);
    assert_eq!(reply.header("etag"), format!("\"{version}\""));

    let reply = rig.put_json("/api/v1/documents/airports/EDDF", r#"{"runways": 5}"#).await;
    assert_eq!(reply.status, StatusCode::OK);
    assert_ne!(reply.json()["version"], version);
}

#[tokio::test]
async fn get_returns_the_document_with_its_version() {
    let rig = Rig::new();
    let written = rig.put("airports/EDDF", 4).await;
    let version = written.version.to_string();
    let reply = rig.get("/api/v1/documents/airports/EDDF").await;
    assert_eq!(reply.status, StatusCode::OK);
    assert_eq!(reply.header("etag"), format!("\"{version}\""));
    let expected = json!({
        "collection": "airports", "id": "EDDF", "version": version, "document": object(4),
    });
    assert_eq!(reply.json(), expected);

    let head = rig.send(Request::head("/api/v1/documents/airports/EDDF"), "").await;
    assert_eq!((head.status, head.text.as_str()), (StatusCode::OK, ""));
    assert_eq!(head.header("etag"), reply.header("etag"));
    assert_eq!(head.header("content-length"), reply.text.len().to_string());
}

#[tokio::test]
async fn get_with_the_current_etag_is_304() {
    let rig = Rig::new();
    let version = rig.put("c/x", 1).await.version.to_string();
    for known in [format!("\"{version}\""), format!("\"0\", W/\"{version}\""), "*".to_owned()] {
        let request = Request::get("/api/v1/documents/c/x").header("if-none-match", &known);
        let reply = rig.send(request, "").await;
        assert_eq!((reply.status, reply.text.as_str()), (StatusCode::NOT_MODIFIED, ""), "{known}");
        assert_eq!(reply.header("etag"), format!("\"{version}\""));
    }
    let request = Request::get("/api/v1/documents/c/x").header("if-none-match", "\"0\"");
    assert_eq!(rig.send(request, "").await.status, StatusCode::OK);
}

#[tokio::test]
async fn deleted_document_is_404_for_get_and_delete() {
    let rig = Rig::new();
    rig.put("c/x", 1).await;
    let delete = || Request::delete("/api/v1/documents/c/x");
    let reply = rig.send(delete(), "").await;
    assert_eq!((reply.status, reply.text.as_str()), (StatusCode::NO_CONTENT, ""));
    assert_eq!(rig.get("/api/v1/documents/c/x").await.status, StatusCode::NOT_FOUND);
    assert_eq!(rig.send(delete(), "").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn collection_is_listed_in_pages() {
    let rig = Rig::new();
    for id in ["a", "b", "c"] {
        rig.put(&format!("airports/{id}"), 1).await;
    }
    let page = rig.get("/api/v1/documents/airports?limit=2").await.json();
    assert_eq!((&page["collection"], &page["count"]), (&json!("airports"), &json!(3)));
    let ids = |page: &serde_json::Value| -> Vec<String> {
        let documents = page["documents"].as_array().unwrap().iter();
        documents.map(|item| item["id"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(ids(&page), ["a", "b"]);
    assert_eq!(page["next"], "b");
    assert_eq!(page["documents"][0]["document"], json!(object(1)));
    assert_eq!(page["documents"][0]["version"].as_str().unwrap().len(), 16);

    let page = rig.get("/api/v1/documents/airports?limit=2&after=b").await.json();
    assert_eq!((ids(&page), &page["next"]), (vec!["c".to_owned()], &json!(null)));
}

#[tokio::test]
async fn unknown_collection_is_empty() {
    let page = Rig::new().get("/api/v1/documents/nothing").await.json();
    assert_eq!(page, json!({"collection": "nothing", "count": 0, "documents": [], "next": null}));
}

#[tokio::test]
async fn collections_are_listed_with_document_counts() {
    let rig = Rig::new();
    rig.put("b/x", 1).await;
    rig.put("a/x", 1).await;
    rig.put("a/y", 1).await;
    let expected = json!({"count": 2, "collections": [
        {"collection": "a", "count": 2},
        {"collection": "b", "count": 1},
    ]});
    assert_eq!(rig.get("/api/v1/documents").await.json(), expected);
}

#[tokio::test]
async fn write_with_enough_acks_lists_the_nodes() {
    let rig = Rig::with_peer(true, true);
    let reply = put(&rig, "?acks=2&timeout_ms=60000").await;
    assert_eq!(reply.status, StatusCode::CREATED, "{reply:?}");
    let json = reply.json();
    assert_eq!(json["acks"], 2);
    assert_eq!(json["nodes"], json!(["peat-mesh-0", "alpha/peat-mesh-1"]));
    assert_eq!(reply.header("etag"), format!("\"{}\"", json["version"].as_str().unwrap()));
    assert_eq!(json.get("error"), None);
    let reply = delete(&rig, "?acks=2&timeout_ms=60000").await;
    assert_eq!((reply.status, &reply.json()["acks"]), (StatusCode::OK, &json!(2)));
}

#[tokio::test]
async fn write_with_too_few_acks_is_504_and_stays() {
    let rig = Rig::new();
    let reply = put(&rig, "?acks=2&timeout_ms=20").await;
    assert_eq!(reply.status, StatusCode::GATEWAY_TIMEOUT, "{reply:?}");
    let json = reply.json();
    assert_eq!((&json["status"], &json["acks"], &json["acks_required"]), (&json!(504), &json!(1), &json!(2)));
    assert_eq!(json["nodes"], json!(["peat-mesh-0"]));
    let error = json["error"].as_str().unwrap();
    assert!(
        error.contains("1 of 2 nodes") && error.contains("after 20 ms") && error.contains("stays"),
        "{error}"
    );
    assert_eq!(rig.get(DOCUMENT).await.json()["version"], json["version"]);
    let reply = delete(&rig, "?acks=3&timeout_ms=0").await;
    assert_eq!((reply.status, &reply.json()["acks_required"]), (StatusCode::GATEWAY_TIMEOUT, &json!(3)));
    assert_eq!(rig.get(DOCUMENT).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn write_without_acks_has_no_list_of_nodes() {
    let rig = Rig::new();
    assert_eq!(put(&rig, "?acks=1").await.json()["acks"], 1);
    let plain = put(&rig, "").await.json();
    assert_eq!(plain.as_object().unwrap().keys().collect::<Vec<_>>(), ["collection", "id", "version"]);
    let reply = delete(&rig, "").await;
    assert_eq!((reply.status, &*reply.text), (StatusCode::NO_CONTENT, ""));
}

#[tokio::test]
async fn invalid_acks_are_refused_before_the_write() {
    let rig = Rig::new();
    for (query, words) in [
        ("?acks=0", "acks must be a whole number from 1 to 256"),
        ("?acks=257", "from 1 to 256"),
        ("?acks=all", "not \"all\""),
        ("?acks=2&timeout_ms=60001", "timeout_ms must be a whole number from 0 to 60000"),
        ("?timeout_ms=5", "set their number with acks"),
        ("?ack=2", "allowed parameters: acks, timeout_ms"),
    ] {
        for reply in [put(&rig, query).await, delete(&rig, query).await] {
            assert_eq!(reply.status, StatusCode::BAD_REQUEST, "{query}: {reply:?}");
            let error = reply.json()["error"].as_str().unwrap().to_owned();
            assert!(error.contains(words), "{query}: {error}");
        }
    }
    assert_eq!(rig.get(DOCUMENT).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn wait_for_acks_ends_when_the_node_stops() {
    let rig = Rig::new();
    rig.stopping.cancel();
    let reply = put(&rig, "?acks=2&timeout_ms=60000").await;
    assert_eq!(reply.status, StatusCode::GATEWAY_TIMEOUT, "{reply:?}");
    assert!(reply.json()["error"].as_str().unwrap().contains("is shutting down"));
}
