//! The headers that keep caches from reusing a response.

use axum::http::Request;
use peat_mesh_runtime::BlobHash;

use super::rig::{Reply, Rig, signed};

fn varies_by_login(reply: &Reply) -> bool {
    reply.headers.get_all("vary").iter().any(|names| names == "authorization, cookie")
}

#[tokio::test]
async fn reads_and_their_errors_are_not_cacheable() {
    let rig = Rig::with_tokens();
    rig.put("c/a", 1).await;
    let blob = format!("blobs/{}/status", BlobHash([7; 32]));
    for token in [signed("anna", "admin"), "wrong".to_owned()] {
        for path in ["node", "login", "documents/c/a", "documents/c/b", "rights/c", &blob, "nothing"] {
            let request = Request::get(format!("/api/v1/{path}"));
            let reply = rig.send(request.header("authorization", format!("Bearer {token}")), "").await;
            assert_eq!(reply.header("cache-control"), "no-store", "{path}");
            assert!(varies_by_login(&reply), "{path}");
        }
    }
}

#[tokio::test]
async fn metrics_are_not_cacheable() {
    assert_eq!(Rig::new().get("/metrics").await.header("cache-control"), "no-store");
}

#[tokio::test]
async fn only_the_cache_of_the_client_may_keep_a_file() {
    let rig = Rig::new();
    for (query, caching) in [("", "private, no-cache"), ("?type=image/png", "private, max-age=3600")] {
        *rig.blobs.reading.lock().unwrap() = Some((1, vec![Ok("a")]));
        let reply = rig.get(&format!("/api/v1/blobs/{}{query}", BlobHash([7; 32]))).await;
        assert_eq!((reply.status.as_u16(), reply.header("cache-control")), (200, caching));
        assert!(!varies_by_login(&reply));
    }
}

#[tokio::test]
async fn json_response_repeats_a_valid_request_id() {
    let rig = Rig::with_tokens();
    let long = format!("*/*; peat-request={}", "a".repeat(65));
    for (accept, expected) in [
        ("*/*; peat-request=a1", "application/json; peat-request=a1"),
        ("text/html, application/json;peat-request=B2;q=0.5", "application/json; peat-request=B2"),
        ("*/*", "application/json"),
        ("*/*; peat-request=", "application/json"),
        ("*/*; peat-request=a/b", "application/json"),
        (&long, "application/json"),
    ] {
        for (path, status) in [("/api/v1/node", 200), ("/api/v1/login", 401)] {
            let reply = rig.send(Request::get(path).header("accept", accept), "").await;
            assert_eq!((reply.status.as_u16(), reply.header("content-type")), (status, expected));
        }
    }
}

#[tokio::test]
async fn cache_busting_parameter_is_ignored() {
    let rig = Rig::new();
    assert_eq!(rig.get("/api/v1/login?_=a1").await.status, 200);
    assert_eq!(rig.get("/api/v1/login?_=a1&other=1").await.status, 400);
}
