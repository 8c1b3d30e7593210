//! The routes for clients with a copy of their own: `/edits` and `/lookup`.

use axum::http::Request;
use serde_json::{Value, json};

use super::rig::Rig;

const NOTE: &str = "/api/v1/documents/notes/a";
const UNKNOWN: &str = "0123456789abcdef";

async fn post(rig: &Rig, route: &str, body: &Value) -> Value {
    let request = Request::post(format!("/api/v1/{route}")).header("content-type", "application/json");
    rig.send(request, body.to_string()).await.json()
}

fn edit(key: &str, based_on: impl Into<Value>, tags: &[&str]) -> Value {
    let based_on: Value = based_on.into();
    json!({"op": "patch", "collection": "notes", "id": "a", "key": key, "based_on": based_on, "patch": {"tags": tags}})
}

#[tokio::test]
async fn chained_edits_keep_concurrent_changes_and_count_once() {
    let rig = Rig::new();
    let base = rig.put_json(NOTE, r#"{"tags":["a"]}"#).await.json()["version"].take();
    rig.put_json(NOTE, r#"{"tags":["other","a"]}"#).await;
    let body = json!({"operations": [edit("1", base, &["a", "b"]), edit("2", "previous", &["a", "b", "c"])]});
    let first = post(&rig, "edits", &body).await;
    assert_eq!(post(&rig, "edits", &body).await, first);
    assert_eq!(rig.get(NOTE).await.json()["document"], json!({"tags": ["other", "a", "b", "c"]}));
    let own = format!("{NOTE}?version={}", first["results"][1]["version"].as_str().unwrap());
    assert_eq!(rig.get(&own).await.json()["document"], json!({"tags": ["a", "b", "c"]}));
}

#[tokio::test]
async fn chained_edits_follow_an_item_that_the_node_has_moved() {
    let rig = Rig::new();
    let item = |done: bool, n: u64| json!({"id": "c", "done": done, "n": {"$counter": n}});
    let list = |item: Value| json!({"list": [{"id": "a"}, {"id": "b"}, item]});
    let moved = |item: Value| json!({"list": [item, {"id": "a"}, {"id": "b"}]});
    let put = |key: &str, based_on: &Value, document: Value| json!({"op": "put", "collection": "notes", "id": "a", "key": key, "based_on": based_on, "document": document});
    let write = async |key: &str, document: Value| {
        post(&rig, "edits", &json!({"operations": [put(key, &Value::Null, document)]})).await
    };
    let base = write("new", list(item(false, 0))).await["results"][0]["version"].take();
    write("move", moved(item(false, 10))).await;
    let edits = [put("1", &base, list(item(true, 0))), put("2", &json!("previous"), list(item(true, 1)))];
    let body = json!({ "operations": edits });
    let first = post(&rig, "edits", &body).await;
    assert_eq!(post(&rig, "edits", &body).await, first);
    assert_eq!(rig.get(NOTE).await.json()["document"], moved(item(true, 11)));

    let own = &first["results"][1]["version"];
    let at_own = format!("{NOTE}?version={}", own.as_str().unwrap());
    assert_eq!(rig.get(&at_own).await.json()["document"], list(item(true, 1)));
    post(&rig, "edits", &json!({"operations": [put("3", own, list(item(false, 3)))]})).await;
    assert_eq!(rig.get(NOTE).await.json()["document"], moved(item(false, 13)));
    assert_eq!(rig.get(&format!("{NOTE}/conflicts")).await.json()["conflicts"], json!([]));
}

#[tokio::test]
async fn failed_edit_stops_only_its_own_document() {
    let rig = Rig::new();
    let put = |id: &str| json!({"op": "put", "collection": "notes", "id": id, "document": {}});
    let body = json!({"operations": [edit("1", UNKNOWN, &[]), put("a"), put("? ?"), put("b")]});
    let reply = post(&rig, "edits", &body).await;
    assert_eq!([0, 1, 2, 3].map(|at| reply["results"][at]["status"].clone()), [409, 424, 400, 200]);
    assert_eq!(rig.get(NOTE).await.status, 404);
    assert_eq!(
        post(&rig, "edits", &json!({"operations": [edit("1", "previous", &[])]})).await["status"],
        400
    );
}

#[tokio::test]
async fn lookup_tells_newer_documents_from_older_ones() {
    let rig = Rig::new();
    let old = rig.put("c/x", 1).await.version.to_string();
    let new = rig.put("c/x", 2).await.version.to_string();
    let left = rig.put("c/left", 9).await.version.to_string();
    rig.put("c/deleted", 1).await;
    let deleted = rig.delete("c/deleted").await.version.to_string();
    let body = json!({"collection": "c", "filter": "doc.value < 5", "documents": [
        {"id": "x", "seen": [old]}, {"id": "x", "seen": [old, UNKNOWN]}, {"id": "left"}, {"id": "deleted"},
        {"id": "never"}, {"id": "never", "seen": [old]},
    ]});
    let expected = json!([
        {"id": "x", "behind": false, "version": new, "document": {"value": 2}},
        {"id": "x", "behind": true, "version": null, "document": null},
        {"id": "left", "behind": false, "version": left, "document": null},
        {"id": "deleted", "behind": false, "version": deleted, "document": null},
        {"id": "never", "behind": false, "version": null, "document": null},
        {"id": "never", "behind": true, "version": null, "document": null},
    ]);
    assert_eq!(post(&rig, "lookup", &body).await["documents"], expected);
}

#[tokio::test]
async fn edit_waits_until_the_node_has_the_versions_that_its_client_has_seen() {
    let rig = Rig::new();
    let old = rig.put("c/x", 1).await.version.to_string();
    rig.put("c/x", 2).await;
    let edit = |id: &str, seen: &[&str]| {
        let edit = json!({"op": "patch", "collection": "c", "id": id, "base": {"value": 1}, "patch": {"n": 1}, "seen": seen});
        json!({"operations": [edit]})
    };
    for body in [edit("x", &[&old, UNKNOWN]), edit("absent", &[&old])] {
        assert_eq!(post(&rig, "edits", &body).await["results"][0]["status"], 409);
        assert_eq!(post(&rig, "batch", &body).await["status"], 409);
    }
    assert_eq!(rig.get("/api/v1/documents/c/absent").await.status, 404);
    assert_eq!(post(&rig, "edits", &edit("x", &[&old])).await["results"][0]["status"], 200);
    assert_eq!(rig.get("/api/v1/documents/c/x").await.json()["document"], json!({"value": 2, "n": 1}));
}
