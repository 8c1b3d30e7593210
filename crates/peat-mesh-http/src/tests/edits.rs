//! Patches, conditions, versions, batches, imports and exports.

use axum::http::{Request, StatusCode};
use serde_json::{Value, json};

use super::rig::{Reply, Rig};

const NOTE: &str = "/api/v1/documents/notes/a";

async fn patch(rig: &Rig, kind: &str, body: &'static str) -> Reply {
    rig.send(Request::patch(NOTE).header("content-type", format!("application/{kind}+json")), body).await
}

async fn document(rig: &Rig) -> Value {
    rig.get(NOTE).await.json()["document"].clone()
}

fn version(reply: &Reply) -> String {
    reply.json()["version"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_patch_changes_only_some_fields() {
    let rig = Rig::new();
    assert_eq!(patch(&rig, "merge-patch", r#"{"a":1}"#).await.status, StatusCode::NOT_FOUND);
    rig.put_json(NOTE, r#"{"a":1,"b":{"$text":"hello"},"n":{"$counter":1}}"#).await;
    assert_eq!(patch(&rig, "merge-patch", r#"{"a":null,"c":[1]}"#).await.status, StatusCode::OK);
    let steps = r#"[{"op":"inc","path":"/n","by":4},{"op":"splice","path":"/b","at":5,"insert":"!"},
        {"op":"add","path":"/c/0","value":0}]"#;
    let reply = patch(&rig, "json-patch", steps).await;
    assert_eq!(reply.header("etag"), format!("\"{}\"", version(&reply)));
    assert_eq!(document(&rig).await, json!({"b": {"$text": "hello!"}, "n": {"$counter": 5}, "c": [0, 1]}));
    assert_eq!(patch(&rig, "json-patch", r#"[{"op":"test","path":"/c/0","value":7}]"#).await.status, 422);
    assert_eq!(patch(&rig, "json-patch", "{}").await.status, StatusCode::BAD_REQUEST);
    assert_eq!(patch(&rig, "geo", "{}").await.status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
}

#[tokio::test]
async fn a_failed_condition_returns_the_present_version() {
    let rig = Rig::new();
    let json = |request: axum::http::request::Builder| request.header("content-type", "application/json");
    let put = async |name: &str, value: &str| {
        rig.send(json(Request::put(NOTE)).header(name, value), json!({ "by": value }).to_string()).await
    };
    assert_eq!(put("if-match", "*").await.status, StatusCode::PRECONDITION_FAILED);
    let first = version(&put("if-none-match", "*").await);
    let failed = put("if-none-match", "*").await;
    assert_eq!((failed.status, version(&failed)), (StatusCode::PRECONDITION_FAILED, first.clone()));
    let second = version(&put("if-match", &format!("\"{first}\"")).await);
    assert_ne!(second, first);
    assert_eq!(version(&put("if-match", &format!("\"{first}\"")).await), second);
    assert_eq!(put("if-match", &format!("\"{first}\", \"{second}\"")).await.status, StatusCode::OK);
    let delete = Request::delete(NOTE).header("if-match", format!("\"{first}\""));
    assert_eq!(rig.send(delete, "").await.status, StatusCode::PRECONDITION_FAILED);
    assert_eq!(put("if-match", "x").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn an_edit_of_an_old_version_keeps_later_changes() {
    let rig = Rig::new();
    let base = version(&rig.put_json(NOTE, r#"{"title":"a","text":"b"}"#).await);
    rig.put_json(NOTE, r#"{"title":"new","text":"b"}"#).await;
    let reply = rig.put_json(&format!("{NOTE}?based_on={base}"), r#"{"title":"a","text":"edited"}"#).await;
    assert_eq!(reply.status, StatusCode::OK);
    assert_eq!(document(&rig).await, json!({"title": "new", "text": "edited"}));
    let old = rig.get(&format!("{NOTE}?version={base}")).await.json();
    assert_eq!((&old["document"], &old["version"]), (&json!({"title": "a", "text": "b"}), &json!(base)));
    let unknown = "0123456789abcdef";
    assert_eq!(rig.get(&format!("{NOTE}?version={unknown}")).await.status, StatusCode::CONFLICT);
    assert_eq!(rig.put_json(&format!("{NOTE}?based_on={unknown}"), "{}").await.status, StatusCode::CONFLICT);
}

#[tokio::test]
async fn a_deleted_document_can_be_restored_from_its_history() {
    let rig = Rig::new();
    let first = version(&rig.put_json(NOTE, r#"{"title":"a","place":{"x":1,"y":2}}"#).await);
    rig.put_json(NOTE, r#"{"title":"a","place":{"x":1,"y":3}}"#).await;
    rig.send(Request::delete(NOTE), "").await;
    let history = rig.get(&format!("{NOTE}/history")).await.json();
    let entry = |index: usize| {
        (history["changes"][index]["action"].clone(), history["changes"][index]["fields"].clone())
    };
    assert_eq!(entry(0), (json!("delete"), json!([])));
    assert_eq!(entry(1), (json!("put"), json!(["doc.place.y"])));
    assert_eq!(entry(2), (json!("put"), json!(["doc.place", "doc.title"])));
    let newest = history["changes"][0]["version"].as_str().unwrap();
    let page = rig.get(&format!("{NOTE}/history?limit=1&before={newest}")).await.json();
    assert_eq!(
        (&page["changes"][0], &page["next"]),
        (&history["changes"][1], &history["changes"][1]["version"])
    );

    let restore = |version: &str| Request::post(format!("{NOTE}/restore?version={version}"));
    assert_eq!(rig.send(restore(&first), "").await.status, StatusCode::CREATED);
    assert_eq!(document(&rig).await, json!({"title": "a", "place": {"x": 1, "y": 2}}));
    assert_eq!(rig.get(&format!("{NOTE}/conflicts")).await.json()["conflicts"], json!([]));
    assert_eq!(rig.get("/api/v1/documents/notes/none/history").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn a_repeated_request_creates_one_document() {
    let rig = Rig::new();
    let post = || Request::post("/api/v1/documents/notes").header("content-type", "application/json");
    let first = rig.send(post(), "{}").await;
    assert_eq!(first.status, StatusCode::CREATED);
    assert_eq!(
        first.header("location"),
        format!("/api/v1/documents/notes/{}", first.json()["id"].as_str().unwrap())
    );
    assert_ne!(rig.send(post(), "{}").await.json()["id"], first.json()["id"]);
    let keyed = || post().header("idempotency-key", "order 7");
    let (one, again) = (rig.send(keyed(), "{}").await, rig.send(keyed(), "{}").await);
    assert_eq!((one.status, again.status), (StatusCode::CREATED, StatusCode::OK));
    assert_eq!(one.json(), again.json());
    rig.send(Request::delete(one.header("location")), "").await;
    // The request may be a late copy, which must not bring back a deleted document.
    let late = rig.send(keyed(), "{}").await;
    assert_eq!(late.status, StatusCode::PRECONDITION_FAILED);
    assert!(late.text.contains("deleted since"), "{}", late.text);
}

#[tokio::test]
async fn repeated_requests_and_deletes_by_filter_wait_for_other_nodes() {
    let rig = Rig::new();
    let keyed = || {
        let post = Request::post("/api/v1/documents/notes?acks=2&timeout_ms=0");
        post.header("content-type", "application/json").header("idempotency-key", "order 7")
    };
    for _ in 0..2 {
        let reply = rig.send(keyed(), "{}").await;
        assert_eq!((reply.status, &reply.json()["acks"]), (StatusCode::GATEWAY_TIMEOUT, &json!(1)));
    }
    let delete = Request::delete("/api/v1/documents/notes?filter=true&acks=2&timeout_ms=0");
    let reply = rig.send(delete, "").await;
    assert_eq!((reply.status, &reply.json()["deleted"]), (StatusCode::GATEWAY_TIMEOUT, &json!(1)));
}

async fn batch(rig: &Rig, operations: Value) -> Reply {
    let request = Request::post("/api/v1/batch").header("content-type", "application/json");
    rig.send(request, json!({ "operations": operations }).to_string()).await
}

#[tokio::test]
async fn a_batch_is_written_completely_or_not_at_all() {
    let rig = Rig::new();
    rig.put_json(NOTE, r#"{"n":1}"#).await;
    let put = |id: &str| json!({"op": "put", "collection": "c", "id": id, "document": {"id": id}});
    let change = json!({"op": "patch", "collection": "notes", "id": "a", "patch": {"n": 2}});
    let missing = json!({"op": "delete", "collection": "c", "id": "none"});
    let reply = batch(&rig, json!([change, put("x"), missing])).await;
    assert_eq!(reply.status, StatusCode::NOT_FOUND);
    assert!(reply.text.contains("operation 3 of the batch: document c/none"), "{}", reply.text);
    assert_eq!(document(&rig).await, json!({"n": 1}));
    assert_eq!(rig.get("/api/v1/documents/c/x").await.status, StatusCode::NOT_FOUND);

    let reply = batch(&rig, json!([change, put("x"), put("y")])).await.json();
    let created =
        reply["results"].as_array().unwrap().iter().map(|result| result["created"].as_bool().unwrap());
    assert_eq!(created.collect::<Vec<_>>(), [false, true, true]);
    assert_eq!(document(&rig).await, json!({"n": 2}));
    assert!(
        batch(&rig, json!([{"op": "put", "collection": "c", "id": "x"}]))
            .await
            .text
            .contains("put needs a document")
    );
}

#[tokio::test]
async fn an_export_can_be_imported() {
    let rig = Rig::new();
    let mut lines: String = (0..1_200)
        .map(|number| {
            format!(
                "{{\"collection\":\"c{}\",\"id\":\"{number}\",\"document\":{{\"n\":{number}}}}}\n",
                number % 2
            )
        })
        .collect();
    lines.push_str("{\"collection\":\"c0\"}\n\n{\"collection\":\"c0\",\"id\":\"a b\",\"document\":{}}\n");
    lines.push_str("{\"collection\":\"c0\",\"id\":\"z\",\"document\":[]}");
    let report = rig.send(Request::post("/api/v1/import"), lines).await.json();
    assert_eq!((&report["imported"], &report["failed"]), (&json!(1_200), &json!(3)));
    let numbers: Vec<_> =
        report["errors"].as_array().unwrap().iter().map(|error| error["line"].clone()).collect();
    assert_eq!(numbers, [1_201, 1_203, 1_204]);

    let export = rig.get("/api/v1/export").await;
    assert_eq!((export.header("content-type"), export.text.lines().count()), ("application/x-ndjson", 1_200));
    let some = rig.get("/api/v1/export?collection=c1&filter=doc.n%3E=1190").await.text;
    assert_eq!(some.lines().next(), Some(r#"{"collection":"c1","id":"1191","document":{"n":1191}}"#));
    assert_eq!(some.lines().count(), 5);
    let other = Rig::new();
    let report = other.send(Request::post("/api/v1/import"), export.text.clone()).await.json();
    assert_eq!(report, json!({"imported": 1_200, "failed": 0, "errors": []}));
    assert_eq!(other.get("/api/v1/export").await.text, export.text);
    assert_eq!(rig.get("/api/v1/export?filter=x").await.status, StatusCode::BAD_REQUEST);
}

/// Sends a request to a path below `/api/v1`. An empty key is left out.
async fn send(rig: &Rig, request: &str, key: &str, body: &Value) -> Reply {
    let (method, path) = request.split_once(' ').unwrap();
    let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request =
        Request::builder().method(method).uri(format!("/api/v1/{path}")).header("content-type", kind);
    rig.send(if key.is_empty() { request } else { request.header("idempotency-key", key) }, body.to_string())
        .await
}

#[tokio::test]
async fn every_write_takes_an_idempotency_key() {
    let rig = Rig::new();
    let first = version(&rig.put_json(NOTE, r#"{"first":true}"#).await);
    let restore = format!("POST documents/notes/a/restore?version={first}");
    let line = |id: &str| json!({"collection": "notes", "id": id, "document": {"n": 1}});
    let inc = |id: &str| json!({"op": "patch", "collection": "notes", "id": id, "patch": [{"op": "inc", "path": "/c"}]});
    let (put, by_filter) = ("PUT documents/notes/a", "DELETE documents/notes?filter=false");
    for (request, body, other_request, other_body) in [
        (put, json!({"n": 1}), put, json!({"n": 2})),
        ("PATCH documents/notes/a", json!({"n": 1}), put, json!({"n": 1})),
        ("DELETE documents/notes/a", json!({}), put, json!({})),
        (restore.as_str(), json!({}), put, json!({})),
        ("POST documents/notes", json!({"n": 1}), "POST documents/notes", json!({"n": 2})),
        (
            "POST batch",
            json!({"operations": [inc("a"), inc("a")]}),
            "POST batch",
            json!({"operations": [inc("b")]}),
        ),
        ("POST import", line("a"), "POST import", line("b")),
        ("DELETE documents/notes?filter=true", json!({}), by_filter, json!({})),
    ] {
        let reply = send(&rig, request, request, &body).await;
        assert!(reply.status.is_success(), "{request}: {}", reply.text);
        if request == "POST batch" {
            assert_eq!(document(&rig).await["c"], json!({"$counter": 2}));
        }
        rig.put_json(NOTE, r#"{"later":true}"#).await;
        assert_eq!(send(&rig, request, request, &body).await.text, reply.text, "{request}");
        let refused = send(&rig, other_request, request, &other_body).await;
        assert!(
            refused.status == 422 && refused.text.contains("use a new key"),
            "{request}: {}",
            refused.text
        );
        assert_eq!(document(&rig).await, json!({"later": true}), "{request}");
    }
    assert!(rig.get(&format!("{NOTE}/history")).await.text.contains(&format!(r#""restored":"{first}""#)));
}

#[tokio::test]
async fn every_edit_takes_a_version_or_a_base() {
    let rig = Rig::new();
    let base = json!({"a": 1});
    let first = version(&rig.put_json(NOTE, r#"{"a":1}"#).await);
    rig.put_json(NOTE, r#"{"a":2}"#).await;
    for (method, based_on, body, status) in [
        ("PUT", "body", json!({"base": base, "document": {"a": 1, "b": 1}}), 200),
        ("PATCH", "body", json!({"base": base, "patch": {"a": 1, "c": 1}}), 200),
        ("PATCH", first.as_str(), json!({"a": 1, "d": 1}), 200),
        ("DELETE", "body", json!({ "base": base }), 412),
        ("DELETE", first.as_str(), json!({}), 412),
        ("DELETE", "0123456789abcdef", json!({}), 409),
        ("PUT", "body", json!({"document": {}}), 400),
        ("PUT", "body", json!({"base": {}, "document": {}, "patch": {}}), 400),
        ("PUT", "body", json!({"base": 7, "document": {}}), 422),
    ] {
        let reply = send(&rig, &format!("{method} documents/notes/a?based_on={based_on}"), "", &body).await;
        assert_eq!(reply.status, status, "{method} {body}: {}", reply.text);
    }
    let by_version = json!({"op": "put", "collection": "notes", "id": "a", "based_on": first, "document": {"a": 1, "e": 1}});
    let by_base =
        json!({"op": "put", "collection": "notes", "id": "a", "base": base, "document": {"a": 1, "f": 1}});
    batch(&rig, json!([by_version, by_base])).await;
    let all = json!({"a": 2, "b": 1, "c": 1, "d": 1, "e": 1, "f": 1});
    assert_eq!(document(&rig).await, all);
    assert_eq!(
        send(&rig, "DELETE documents/notes/a?based_on=body", "", &json!({ "base": all })).await.status,
        204
    );
}

#[tokio::test]
async fn writer_neither_tests_nor_replaces_what_it_cannot_read() {
    use peat_mesh_runtime::{Denial, Patch, Token, WriteError};
    let rig = Rig::new();
    let all = rig.node().collection::<Value>("notes").unwrap();
    let secret = json!({"owner": "ben", "pin": 7});
    let version = all.put("a", &secret).await.unwrap().version;
    let anna = Token::new("anna", "write=notes".parse().unwrap()).unwrap().principal();
    let node = rig.node().on_behalf_of(anna.into());
    let notes = node.collection::<Value>("notes").unwrap();
    for writes in [
        vec![notes.patch("a", Patch::steps(br#"[{"op":"test","path":"/pin","value":7}]"#).unwrap())],
        vec![notes.delete("a").based_on_json(secret.to_string())],
        vec![notes.put("a", &secret), notes.delete("a").if_version(version)],
    ] {
        let result = node.batch(writes).await.pop().unwrap();
        assert!(matches!(result, Err(WriteError::Denied(Denial::Read { .. }))), "{result:?}");
    }
    all.set_rule(&json!({"read": "doc.owner == auth.name"})).await.unwrap();
    // An import is such a batch.
    let results =
        node.batch(["a", "b"].map(|id| notes.put(id, &json!({"owner": "anna"})))).independent().await;
    assert!(matches!(results[..], [Err(WriteError::Forbidden(_)), Ok(_)]), "{results:?}");
    assert_eq!(document(&rig).await, secret);
}

/// Sends one operation on the note to `/edits`, and returns its result. `members` is JSON text, so that numbers keep their spelling.
async fn edit_note(rig: &Rig, members: &str) -> Value {
    let body = format!(r#"{{"operations":[{{"collection":"notes","id":"a",{members}}}]}}"#);
    let request = Request::post("/api/v1/edits").header("content-type", "application/json");
    rig.send(request, body).await.json()["results"][0].clone()
}

#[tokio::test]
async fn only_a_client_with_rounded_numbers_leaves_an_equal_float_unchanged() {
    const EXACT: &str = r#"{"items":[{"id":9007199254740993,"price":30.0}]}"#;
    const ROUNDED: &str = r#"{"items":[{"id":9007199254740992,"price":30}]}"#;
    for settings in [r#"{"history":"full"}"#, r#"{"history":"latest"}"#] {
        let rig = Rig::new();
        assert!(rig.put_json("/api/v1/collections/notes", settings).await.status.is_success());
        for op in [r#""op":"put","document""#, r#""op":"patch","patch""#] {
            for (is_rounded, expected) in [(true, EXACT), (false, ROUNDED)] {
                for has_version in [true, false] {
                    let stored = version(&rig.put_json(NOTE, EXACT).await);
                    let base = if has_version { format!(r#","based_on":"{stored}""#) } else { String::new() };
                    let members = format!(r#"{op}:{ROUNDED},"rounded_numbers":{is_rounded}{base}"#);
                    assert_eq!(edit_note(&rig, &members).await["status"], 200);
                    assert_eq!(document(&rig).await.to_string(), expected, "{settings} {members}");
                }
            }
        }
        rig.put_json(NOTE, EXACT).await;
        for (is_rounded, status) in [(false, 412), (true, 200)] {
            let members = format!(r#""op":"delete","base":{ROUNDED},"rounded_numbers":{is_rounded}"#);
            assert_eq!(edit_note(&rig, &members).await["status"], status, "{settings}");
        }
    }
}

#[tokio::test]
async fn violation_of_a_merged_edit_also_has_its_path_in_the_sent_document() {
    const READ: &str = r#"{"items":[{"id":"a"},{"id":"b"}]}"#;
    let rig = Rig::new();
    let schema = r#"{"properties":{"items":{"items":{"properties":{"cost":{"maximum":9}}}}}}"#;
    assert!(rig.put_json("/api/v1/schemas/notes", schema).await.status.is_success());
    let read = version(&rig.put_json(NOTE, READ).await);
    let paths = async |base: &str| {
        let members =
            format!(r#""op":"patch","patch":{{"items":[{{"id":"a"}},{{"id":"b","cost":10}}]}},{base}"#);
        let violation = edit_note(&rig, &members).await["violations"][0].clone();
        json!([violation["path"], violation["sent_path"]])
    };
    let bases = [format!(r#""based_on":"{read}""#), format!(r#""base":{READ}"#)];
    for base in &bases {
        assert_eq!(paths(base).await, json!(["/items/1/cost", null]));
    }
    rig.put_json(NOTE, r#"{"items":[{"id":"b"}]}"#).await;
    for base in &bases {
        assert_eq!(paths(base).await, json!(["/items/0/cost", "/items/1/cost"]));
    }
}
