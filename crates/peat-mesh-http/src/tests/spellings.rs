//! Requests as the tools and proxies of people send them.

use std::io::Write as _;

use axum::body::Body;
use axum::http::Request;
use axum::http::request::Builder;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream;
use serde_json::json;

use super::rig::Rig;

const DOC: &str = "/api/v1/documents/c/a";

pub(super) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Returns a text in each form in which people save it.
pub(super) fn saved(text: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let little: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    vec![text.into(), text.replace('\n', "\r").into(), windows.into(), gzip(&little), little, big]
}

fn put() -> Builder {
    Request::put(DOC).header("content-type", "application/json")
}

#[tokio::test]
async fn bodies_in_each_encoding_give_the_same_document() {
    let latin = b"{\"name\":\"K\xf6ln\"}".to_vec();
    for body in saved("{\"name\":\"Köln\"}\n").into_iter().chain([latin.clone()]) {
        let rig = Rig::new();
        rig.send(Request::put(DOC).header("content-type", "application/json; charset=ISO-8859-1"), body)
            .await;
        assert_eq!(rig.get(DOC).await.json()["document"], json!({"name": "Köln"}));
    }
    assert!(Rig::new().send(put(), latin).await.text.contains("line 1 is not valid UTF-8"));
}

#[tokio::test]
async fn compressed_bodies_have_the_limits_of_others() {
    let rig = Rig::new();
    let gigabyte = gzip(&vec![b' '; 1 << 20]).repeat(1024);
    assert_eq!(rig.send(put(), gigabyte.clone()).await.status, 413);
    assert_eq!(rig.send(Request::post("/api/v1/import/preview"), gigabyte).await.status, 413);
    assert!(rig.send(put(), gzip(b"{}")[..15].to_vec()).await.text.contains("gzip data is incomplete"));
    assert_eq!(rig.send(put().header("content-encoding", "br"), "x").await.status, 415);
}

#[tokio::test]
async fn imports_in_each_layout_give_the_same_documents() {
    let record =
        |id| json!({"collection": "c", "id": id, "document": {"name": "Łódź  \"}], 🛫\\", "tags": [1]}});
    let (a, b) = (record("a"), record("b"));
    let both = json!([a, b]);
    for text in [format!("{a}\n{b}"), format!("{a:#}\n{b:#}\n"), format!("{both}"), format!("\n{both:#}\n")] {
        for file in saved(&text) {
            let rig = Rig::new();
            let bytes = stream::iter(file.into_iter().map(|byte| std::io::Result::Ok(vec![byte])));
            let report = rig.send(Request::post("/api/v1/import"), Body::from_stream(bytes)).await;
            assert_eq!(report.json(), json!({"imported": 2, "failed": 0, "errors": []}), "{text}");
            assert_eq!(rig.get(DOC).await.json()["document"], a["document"]);
        }
    }
    let rig = Rig::new();
    let import = async |file: Vec<u8>| rig.send(Request::post("/api/v1/import"), file).await;
    assert_eq!(import(format!("[\n{a:#},\n{{}}\n]").into()).await.json()["errors"][0]["line"], 12);
    assert_eq!(import([b"  ", &gzip(a.to_string().as_bytes())[..]].concat()).await.json()["imported"], 1);
    assert!(import(format!("[{a},").into()).await.text.contains("no closing ]"));
    assert!(import(b"{\"id\":\"\xf6\"}".into()).await.text.contains("not valid UTF-8"));
    assert!(import("a,b\n".into()).await.text.contains("set collection"));
}

#[tokio::test]
async fn tags_of_a_compressing_proxy_name_the_same_version() {
    let rig = Rig::new();
    for (number, form) in ["W/\"V\"", "\"V-gzip\""].into_iter().enumerate() {
        let tag = form.replace('V', &rig.put("c/a", number as u64).await.version.to_string());
        assert_eq!(rig.send(Request::get(DOC).header("if-none-match", &tag), "").await.status, 304);
        assert_eq!(rig.send(put().header("if-match", &tag), "{}").await.status, 200);
        assert_eq!(rig.send(put().header("if-match", &tag), "{\"late\":1}").await.status, 412);
    }
}

#[tokio::test]
async fn tagged_values_are_stored_in_one_spelling() {
    let rig = Rig::new();
    rig.put_json(DOC, r#"{"at":{"$timestamp":"2026-03-01 11:00+01"},"key":{"$bytes":"YWJj\r\nZA==\n"}}"#)
        .await;
    let wanted = json!({"at": {"$timestamp": "2026-03-01T10:00:00.000Z"}, "key": {"$bytes": "YWJjZA=="}});
    assert_eq!(rig.get(DOC).await.json()["document"], wanted);
}

#[tokio::test]
async fn total_counts_matches_of_all_pages() {
    let rig = Rig::new();
    for (id, document) in
        [("a+1", r#"{"zip":10115}"#), ("a+2", r#"{"zip":"10115"}"#), ("7", r#"{"zip":"1"}"#)]
    {
        rig.put_json(&format!("/api/v1/documents/c/{id}"), document).await;
    }
    for (query, total, first) in [
        ("", 3, "7"),
        ("filter=doc.zip==args.q&args.q=10115", 2, "a+1"),
        ("filter=doc.zip==args.q&args.q=10115&after=a+1", 2, "a+2"),
        ("filter=doc.zip==args.q&args.q=%2210115%22", 1, "a+2"),
        ("filter=id==args.q&args.q=7", 1, "7"),
    ] {
        let page = rig.get(&format!("/api/v1/documents/c?total=True&limit=1&{query}")).await.json();
        assert_eq!((&page["total"], &page["documents"][0]["id"]), (&json!(total), &json!(first)), "{query}");
    }
}
