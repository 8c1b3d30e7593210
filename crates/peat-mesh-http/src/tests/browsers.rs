//! What browsers get: the files of an app, compressed responses, and cookies.

use std::fs;
use std::io::Read;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use peat_mesh_runtime::BlobHash;
use serde_json::json;
use tower::ServiceExt;

use super::rig::{Rig, signed};
use crate::response::files::AppFiles;

#[tokio::test]
async fn files_of_an_app_are_public_and_nothing_else() {
    let (mut rig, outer) = (Rig::with_tokens(), tempfile::tempdir().unwrap());
    for path in ["/nothing", "/api/v1/nothing"] {
        assert_eq!(rig.get(path).await.status, 404);
    }
    let folder = outer.path().join("app");
    for name in ["index.html", "sw.js", "hilfe ü/index.html", ".env", ".well-known/a", "api/v1/x", "../key"]
    {
        fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        fs::write(folder.join(name), name).unwrap();
    }
    Arc::make_mut(&mut rig.app.shared).files = Some(AppFiles::open(&folder).unwrap());
    let page = async |path| rig.send(Request::get(path).header("accept", "text/html"), "").await;
    for (path, file) in [
        ("/?a=b", "index.html"),
        ("/orders/17", "index.html"),
        ("/hilfe%20%C3%BC/", "hilfe ü/index.html"),
        ("/.well-known/a", ".well-known/a"),
    ] {
        assert_eq!(page(path).await.text, file);
    }
    for path in ["/old.js", "/.env", "/%2eenv", "/../key", "/a%2F..%2F..%2Fkey", "/a%00.js", "/api/v1/x"] {
        assert_eq!(page(path).await.status, 404, "{path}");
    }
    assert_eq!(rig.get("/orders/17").await.status, 404);
    assert_eq!(rig.get("/api/v1/documents").await.status, 401);
    assert_eq!(rig.get("/console/app.js").await.status, 200);

    let script = rig.get("/sw.js").await;
    assert_eq!(
        [script.header("content-type"), script.header("cache-control")],
        ["text/javascript", "no-cache"]
    );
    let again = || {
        let request = Request::get("/sw.js").header("if-none-match", script.header("etag"));
        rig.send(request.header("if-modified-since", script.header("last-modified")), "")
    };
    assert_eq!(again().await.status, 304);
    fs::File::open(folder.join("sw.js")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(again().await.status, 200, "an older version is back");

    // Reproducible builds give each file the same date, and a new release often has the same length.
    for (path, file) in [("/sw.js", "sw.js"), ("/", "index.html"), ("/orders/17", "index.html")] {
        let release = |text: &str| {
            fs::write(folder.join(file), text).unwrap();
            fs::File::open(folder.join(file)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        };
        release("one");
        let first = page(path).await;
        release("two");
        let request = Request::get(path).header("accept", "text/html");
        assert_eq!(
            rig.send(request.header("if-none-match", first.header("etag")), "").await.text,
            "two",
            "{path}"
        );
    }
}

#[tokio::test]
async fn large_responses_are_compressed_but_no_events_or_blobs() {
    let rig = Rig::new();
    for number in 0..100 {
        rig.put(&format!("c/{number}"), number).await;
    }
    *rig.blobs.reading.lock().unwrap() = Some((4096, vec![Ok("a")]));
    let get = async |path: &str| {
        let request = Request::get(format!("/api/v1/{path}")).header("accept-encoding", "gzip, br");
        let response = rig.router().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        response
    };
    for path in ["documents/c", "export"] {
        let response = get(path).await;
        assert_eq!(response.headers()["content-encoding"], "gzip");
        assert!(response.headers().get_all("vary").iter().any(|name| name == "accept-encoding"));
        let (packed, mut text) = (to_bytes(response.into_body(), usize::MAX).await.unwrap(), String::new());
        flate2::read::GzDecoder::new(&packed[..]).read_to_string(&mut text).unwrap();
        assert_eq!(text, rig.get(&format!("/api/v1/{path}")).await.text);
        assert!(packed.len() < text.len() / 2);
    }
    for path in ["documents/c/1", "events", &format!("blobs/{}", BlobHash([7; 32]))] {
        let response = get(path).await;
        assert!(!response.headers().contains_key("content-encoding"), "{path}");
        assert_eq!(response.headers().contains_key("content-length"), path != "events", "{path}");
    }
}

#[tokio::test]
async fn write_keeps_its_status_if_the_client_accepts_no_offered_coding() {
    let rig = Rig::new();
    for (id, accepted) in ["br, identity;q=0", "*;q=0", "gzip;q=0, identity;q=0"].into_iter().enumerate() {
        let request = Request::put(format!("/api/v1/documents/c/{id}")).header("accept-encoding", accepted);
        assert_eq!(rig.send(request.header("content-type", "application/json"), "{}").await.status, 201);
    }
}

#[tokio::test]
async fn each_port_of_a_host_has_its_own_cookie() {
    let (rig, mut jar) = (Rig::with_tokens(), Vec::new());
    let logins = [("localhost", "anna"), ("localhost:8081", "ben"), ("localhost:8082", "cem")];
    for (host, name) in logins {
        let request =
            Request::post("/api/v1/login").header("host", host).header("content-type", "application/json");
        let reply =
            rig.send(request, json!({"token": signed(name, "admin"), "remember": true}).to_string()).await;
        assert!(reply.header("set-cookie").ends_with("; Max-Age=34560000"));
        jar.push(reply.header("set-cookie").split(';').next().unwrap().to_owned());
    }
    for (host, name) in logins {
        let request = Request::get("/api/v1/login").header("host", host).header("cookie", jar.join("; "));
        assert_eq!(rig.send(request, "").await.json()["name"], name);
    }
    for (host, deleted) in [("localhost:8082", "peat_token_8082=;"), ("localhost:8083", "peat_token=;")] {
        let request = Request::delete("/api/v1/login").header("host", host).header("cookie", jar.join("; "));
        let reply = rig.send(request, "").await;
        assert_eq!(reply.headers.get_all("set-cookie").iter().count(), 1);
        assert!(reply.header("set-cookie").starts_with(deleted));
    }
}
