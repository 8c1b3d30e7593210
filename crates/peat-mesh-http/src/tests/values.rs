//! Values must not depend on the features of serde_json, which any crate of a program can turn on for all others.
//!
//! `.ci/full features` repeats these tests with `arbitrary_precision` and `preserve_order`. They compare texts, because those
//! features also change what makes two parsed values equal.

use axum::http::Request;
use peat_mesh_runtime::{Filter, Patch};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rig::{Reply, Rig};

const LOOSE: &str = r#"{"z":1.50,"m":{"y":-0,"x":[1.00,1E2,25e-4,1e300,0.1000000000000000000001]},"a":7}"#;
const STORED: &str = r#"{"a":7,"m":{"x":[1.0,100.0,0.0025,1e+300,0.1],"y":-0.0},"z":1.5}"#;

async fn send(rig: &Rig, line: &str, media_type: &str, body: &str) -> Reply {
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(format!("/api/v1/{path}"));
    rig.send(request.header("content-type", media_type), body.to_owned()).await
}

async fn call(rig: &Rig, line: &str, body: &str) -> Reply {
    send(rig, line, "application/json", body).await
}

async fn stored(rig: &Rig, collection: &str, id: &str) -> String {
    let found = rig.node().collection::<Value>(collection).unwrap().get_json(id).await.unwrap();
    found.unwrap().into_value()
}

#[track_caller]
fn assert_has(reply: &Reply, part: &str) {
    assert!(reply.text.contains(part), "{part} is not in {}", reply.text);
}

fn parsed(json: &str) -> Value {
    serde_json::from_str(json).unwrap()
}

#[tokio::test]
async fn every_kind_of_write_stores_the_same_text() {
    let rig = Rig::new();
    assert!(call(&rig, "PUT collections/rows", r#"{"history":"latest"}"#).await.status.is_success());
    for name in ["full", "rows"] {
        let collection = rig.node().collection::<Value>(name).unwrap();
        collection.put("typed", &parsed(LOOSE)).await.unwrap();
        call(&rig, &format!("PUT documents/{name}/put"), LOOSE).await;
        let line = format!(r#"{{"collection":"{name}","id":"imported","document":{LOOSE}}}"#);
        send(&rig, "POST import", "application/x-ndjson", &line).await;
        let steps = format!(
            r#"[{{"op":"add","path":"","value":{LOOSE}}},{{"op":"test","path":"/z","value":15e-1}}]"#
        );
        let patches = [("merge", Patch::merge(LOOSE.as_bytes())), ("steps", Patch::steps(steps.as_bytes()))];
        for (id, patch) in patches {
            collection.put_json(id, br#"{"z":0.5}"#).await.unwrap();
            collection.patch(id, patch.unwrap()).await.unwrap();
        }
        for id in ["typed", "put", "imported", "merge", "steps"] {
            assert_eq!(stored(&rig, name, id).await, STORED, "{name}/{id}");
        }
    }
    for (body, error) in [
        (r#"{"a":1e400}"#, "number out of range"),
        (r#"{"a":18446744073709551616}"#, "does not fit 64 bits"),
        (r#"{"a":{"$serde_json::private::Number":"1.5"}}"#, "keys cannot begin with"),
    ] {
        assert_has(&call(&rig, "PUT documents/full/wrong", body).await, error);
    }
}

#[tokio::test]
async fn retry_with_another_spelling_is_the_same_write() {
    let rig = Rig::new();
    for body in [r#"{"b":1.50,"a":2}"#, r#"{"a":2,"b":1.5}"#] {
        let request = Request::put("/api/v1/documents/c/a").header("idempotency-key", "one");
        let reply = rig.send(request.header("content-type", "application/json"), body).await;
        assert!(reply.status.is_success(), "{reply:?}");
    }
}

#[tokio::test]
async fn queries_have_the_same_results() {
    let rig = Rig::new();
    call(&rig, "PUT documents/c/a", LOOSE).await;
    let query = |rest: &str| format!(r#"{{"collection":"c",{rest}}}"#);
    for (rest, part) in [
        (r#""filter":"doc.z == args.z && doc.m.x[0] == 1","args":{"z":1.500}"#, STORED),
        (r#""filter":"!has(doc.z.part)","fields":"doc.z,doc.a""#, r#"{"a":7,"z":1.5}"#),
        (r#""aggregate":"sum(doc.z),count""#, r#"{"count":1,"sum(doc.z)":1.5}"#),
        (
            r#""aggregate":"count","group":"has(doc.z) ? args.o : 0","args":{"o":{"b":1.50,"a":-0}}"#,
            r#"{"a":-0.0,"b":1.5}"#,
        ),
        (r#""filter":"doc.z < args.z","args":{"z":1e400}"#, "number out of range"),
    ] {
        assert_has(&call(&rig, "POST query", &query(rest)).await, part);
    }
    call(&rig, "PUT documents/c/b", r#"{"z":"1e400"}"#).await;
    for (input, id) in [("1.50", "a"), ("1e400", "b")] {
        let page = rig.get(&format!("/api/v1/documents/c?filter=doc.z==args.z&args.z={input}")).await;
        assert_eq!(page.json()["documents"][0]["id"], id, "{page:?}");
    }

    // A position contains a digest of the values that the order uses.
    let collection = rig.node().collection::<Value>("c").unwrap();
    let position = async |args: [(&str, &str); 2]| {
        let filter = args.iter().fold(Filter::new("true"), |all, (name, json)| all.arg(*name, parsed(json)));
        collection.list().filter(filter).order("doc.z * args.x").limit(1).await.unwrap().next.unwrap()
    };
    assert_eq!(position([("y", "2"), ("x", "1.50")]).await, position([("x", "1.5"), ("y", "2")]).await);
}

#[tokio::test]
async fn schema_is_stored_and_checked_in_the_same_way() {
    let rig = Rig::new();
    let schema = r#"{"properties":{"z":{"maximum":1.50},"o":{"const":{"b":2.0,"a":1}}}}"#;
    let wanted = r#"{"properties":{"o":{"const":{"a":1,"b":2.0}},"z":{"maximum":1.5}}}"#;
    assert_has(&call(&rig, "PUT schemas/c", schema).await, wanted);
    let collection = rig.node().collection::<Value>("c").unwrap();
    assert!(!collection.set_schema(&parsed(schema)).await.unwrap());
    assert_eq!(collection.schema().unwrap().unwrap().to_string(), wanted);

    collection.put_json("a", br#"{"z":1.500,"o":{"b":2,"a":1.0}}"#).await.unwrap();
    collection.patch("a", Patch::merge(br#"{"o":{"a":1}}"#).unwrap()).await.unwrap();
    assert_eq!(call(&rig, "PUT documents/c/b", r#"{"z":1.51}"#).await.status, 422);
    let unbounded = call(&rig, "PUT schemas/c", r#"{"maximum":1e400}"#).await;
    assert_eq!(unbounded.status, 400);
    assert_has(&unbounded, "number out of range");
}

#[tokio::test]
async fn types_that_serde_buffers_read_fractions() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Reading {
        Temperature { celsius: f64 },
    }
    let rig = Rig::new();
    let readings = rig.node().collection::<Reading>("c").unwrap();
    readings.put_json("a", br#"{"kind":"Temperature","celsius":21.50}"#).await.unwrap();
    assert_eq!(*readings.get("a").await.unwrap().unwrap(), Reading::Temperature { celsius: 21.5 });
}

#[tokio::test]
async fn float_that_is_not_finite_is_stored_as_null_and_read_as_nan() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Reading {
        celsius: f64,
        percent: Option<f64>,
    }
    let rig = Rig::new();
    let readings = rig.node().collection::<Reading>("c").unwrap();
    let put = |id, number| readings.put(id, &Reading { celsius: number, percent: Some(number) });
    put("a", f64::NAN).await.unwrap();
    let batch = rig.node().batch([put("b", f64::INFINITY), put("c", f64::NEG_INFINITY), put("d", 4.0)]);
    assert!(batch.await.iter().all(Result::is_ok));
    assert_eq!(stored(&rig, "c", "b").await, r#"{"celsius":null,"percent":null}"#);

    let page = readings.list().await.unwrap();
    let found = Vec::from_iter(page.documents.iter().map(|reading| (reading.celsius, reading.percent)));
    assert_eq!(format!("{found:?}"), "[(NaN, None), (NaN, None), (NaN, None), (4.0, Some(4.0))]");
    assert!(readings.get("a").await.unwrap().unwrap().celsius.is_nan());
}
