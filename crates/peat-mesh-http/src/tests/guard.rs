//! Requests for foreign hosts, and from web pages of other origins.

use axum::body::Body;
use axum::http::Request;
use serde_json::json;
use tower::ServiceExt;

use super::rig::Rig;
use crate::server::router::overflow;

#[tokio::test]
async fn every_route_refuses_a_foreign_host() {
    let rig = Rig::new();
    for (method, path) in [
        ("GET", "/api/v1/health"),
        ("GET", "/api/v1/documents"),
        ("DELETE", "/api/v1/documents/c/x"),
        ("GET", "/api/v1/events"),
        ("GET", "/api/v1/ws"),
        ("GET", "/metrics"),
        ("POST", "/metrics"),
        ("GET", "/no/route"),
    ] {
        let request = Request::builder().method(method).uri(path).header("host", "evil.example:8081");
        let reply = rig.send(request, "").await;
        assert_eq!((reply.status.as_u16(), &reply.json()["status"]), (421, &json!(421)), "{method} {path}");
        assert!(reply.text.contains("evil.example") && reply.text.contains("PEAT_HTTP_HOSTS"), "{reply:?}");
    }
    let request = Request::get("/api/v1/health").header("host", "evil.example").body(Body::empty()).unwrap();
    assert_eq!(overflow(rig.app.clone()).oneshot(request).await.unwrap().status(), 421);
}

#[tokio::test]
async fn own_hosts_and_requests_without_a_host_are_accepted() {
    let rig = Rig::new();
    for host in ["", "10.0.0.7:8081", "[::1]:8081", "localhost:1", "peat-mesh-0:8081", "mesh.example"] {
        let reply = rig.send(Request::get("/api/v1/health").header("host", host), "").await;
        assert_eq!(reply.status, 200, "{host}");
    }
    assert_eq!(rig.get("/api/v1/health").await.status, 200);
}

#[tokio::test]
async fn each_host_in_a_request_is_checked() {
    let rig = Rig::new();
    let twice = Request::get("/api/v1/health").header("host", "localhost").header("host", "localhost");
    assert_eq!(rig.send(twice, "").await.status, 400);
    for (target, host) in [("evil.example", "localhost"), ("localhost", "evil.example")] {
        let request = Request::get(format!("http://{target}/api/v1/health")).header("host", host);
        assert_eq!(rig.send(request, "").await.status, 421, "{target} {host}");
    }
}

#[tokio::test]
async fn pages_of_other_origins_cannot_change_data() {
    let rig = Rig::new();
    for (origin, expected) in [
        ("http://evil.example", 403),
        ("http://localhost:3000", 403),
        ("null", 403),
        ("tauri://localhost", 403),
        ("http://localhost:8081", 404),
    ] {
        let request = Request::delete("/api/v1/documents/c/x").header("host", "localhost:8081");
        assert_eq!(rig.send(request.header("origin", origin), "").await.status, expected, "{origin}");
        let request = Request::get("/api/v1/health").header("host", "localhost:8081");
        assert_eq!(rig.send(request.header("origin", origin), "").await.status, 200, "{origin}");
    }
}

#[tokio::test]
async fn pages_of_configured_origins_can_use_the_api() {
    use_api_from("https://app.example").await;
    use_api_from("capacitor://localhost").await;
}

async fn use_api_from(origin: &str) {
    let rig = Rig::new();
    let ask = |method: &str| {
        Request::builder()
            .method("OPTIONS")
            .uri("/api/v1/documents/c/x")
            .header("origin", origin)
            .header("access-control-request-method", method)
            .header("access-control-request-headers", "authorization,content-type")
    };
    let reply = rig.send(ask("PUT"), "").await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.headers["access-control-allow-origin"], origin);
    assert_eq!(reply.headers["access-control-allow-methods"], "PUT");
    assert_eq!(reply.headers["access-control-allow-headers"], "authorization,content-type");
    let put = Request::put("/api/v1/documents/c/x").header("origin", origin);
    let reply = rig.send(put.header("content-type", "application/json"), "{}").await;
    assert_eq!(
        (reply.status.as_u16(), &reply.headers["access-control-allow-origin"]),
        (201, &origin.parse().unwrap())
    );
    let other = Request::get("/api/v1/health").header("origin", "https://evil.example");
    assert!(!rig.send(other, "").await.headers.contains_key("access-control-allow-origin"));
}
