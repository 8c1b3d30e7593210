//! Calls each route with each kind of caller.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, StatusCode, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peat_mesh_runtime::{FormationSecret, Rights, Token};
use tower::ServiceExt;

use super::guard::Sites;
use crate::server::router::router;
use crate::state::AppState;
use crate::tests::rig::{Rig, secret};
use crate::{HttpAccess, routes};

/// What a caller needs for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    Nothing,
    /// Any valid token.
    Token,
    /// The right to read `airports`.
    Read,
    /// The right to write to `airports`.
    Write,
    /// The right to write to any collection.
    Upload,
    /// A document that references the blob.
    Blob,
    Admin,
    /// The token of a provider, or one that renews.
    Login,
}

use Needs::{Admin, Blob, Login, Nothing, Read, Token as AnyToken, Upload, Write};

const DOC: &str = "/api/v1/documents/airports/EDDF";
const HASH: &str = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";

/// Every route and method, with a valid path and body.
const ROUTES: &[(&str, &str, &str, &str, Needs)] = &[
    ("get", "/api/v1/health", "", "", Nothing),
    ("get", "/api/v1/ready", "", "", Nothing),
    ("get", "/api/v1/node", "", "", Nothing),
    ("get", "/metrics", "", "", Nothing),
    ("get", "/api/docs", "", "", Nothing),
    ("get", "/", "", "", Nothing),
    ("get", "/console/{file}", "/console/app.js", "", Nothing),
    ("get", "/console", "", "", Nothing),
    ("get", "/console/", "", "", Nothing),
    ("get", "/api/v1/nodes", "", "", AnyToken),
    ("get", "/api/v1/formation", "", "", AnyToken),
    ("get", "/api/v1/rights/{collection}", "/api/v1/rights/airports?id=EDDF", "", AnyToken),
    ("get", "/api/v1/conflicts/{collection}", "/api/v1/conflicts/airports", "", Read),
    ("get", "/api/v1/attachments", "", "", AnyToken),
    ("post", "/api/v1/qr", "", r#"{"text":"x"}"#, AnyToken),
    ("get", "/api/v1/fleet", "", "", Admin),
    ("get", "/api/v1/fleet/devices/{id}", "/api/v1/fleet/devices/x", "", Admin),
    ("post", "/api/v1/fleet/drop-ahead", "", "{}", Admin),
    ("get", "/api/v1/members", "", "", Admin),
    ("post", "/api/v1/members", "", "{}", Admin),
    ("post", "/api/v1/members/invite", "", "{}", Admin),
    ("post", "/api/v1/members/revoke", "", "{}", Admin),
    ("get", "/api/v1/members/records", "", "", Admin),
    ("get", "/api/v1/members/notes", "", "", Admin),
    ("post", "/api/v1/members/records", "", "{}", Admin),
    ("get", "/api/v1/members/retirement", "?secret=000000", "", Admin),
    ("get", "/api/v1/members/pending", "", "", Admin),
    ("get", "/api/v1/groups", "", "", Admin),
    ("get", "/api/v1/groups/{group}", "/api/v1/groups/trucks", "", Admin),
    ("put", "/api/v1/groups/{group}", "/api/v1/groups/trucks?dry_run=true", "{}", Admin),
    ("delete", "/api/v1/groups/{group}", "/api/v1/groups/trucks", "", Admin),
    ("post", "/api/v1/groups/{group}/devices", "/api/v1/groups/trucks/devices", "{}", Admin),
    ("post", "/api/v1/groups/{group}/enrollments", "/api/v1/groups/trucks/enrollments", "{}", Admin),
    ("post", "/api/v1/groups/{group}/approvals", "/api/v1/groups/trucks/approvals", "{}", Admin),
    ("get", "/api/v1/former-keys", "", "", Admin),
    ("post", "/api/v1/former-keys/adopt", "", "{}", Admin),
    ("post", "/api/v1/former-keys/remove", "", "{}", Admin),
    ("post", "/api/v1/repair", "", "{}", Admin),
    ("get", "/api/v1/collections", "", "", AnyToken),
    ("get", "/api/v1/collections/{collection}", "/api/v1/collections/airports", "", Read),
    (
        "put",
        "/api/v1/collections/{collection}",
        "/api/v1/collections/notes",
        r#"{"history":"latest"}"#,
        Admin,
    ),
    ("get", "/api/v1/collections/{collection}/sync", "/api/v1/collections/airports/sync", "", Read),
    ("put", "/api/v1/collections/{collection}/applied", "/api/v1/collections/notes/applied", "{}", Admin),
    ("post", "/api/v1/collections/{collection}/adopt", "/api/v1/collections/notes/adopt", "", Admin),
    ("get", "/api/v1/space", "", "", Admin),
    ("get", "/api/v1/compact", "", "", Admin),
    ("post", "/api/v1/compact", "?wait=false", "", Admin),
    ("get", "/api/v1/take", "", "", Admin),
    ("put", "/api/v1/take", "", "{}", Admin),
    ("put", "/api/v1/network", "", r#"{"online":true}"#, Admin),
    ("get", "/api/v1/topology/events", "", "", Admin),
    ("get", "/api/v1/backup", "", "", Admin),
    ("get", "/api/v1/log", "", "", Admin),
    ("get", "/api/v1/settings", "", "", Admin),
    ("post", "/api/v1/backup", "", "", Admin),
    ("get", "/api/v1/openapi.json", "", "", Nothing),
    ("get", "/api/v1/login", "", "", AnyToken),
    ("post", "/api/v1/login", "", "{}", Nothing),
    ("post", "/api/v1/login/exchange", "", "{}", Login),
    ("post", "/api/v1/login/extend", "", "{}", Login),
    ("post", "/api/v1/login/renew", "", "{}", Nothing),
    ("get", "/api/v1/login/providers", "", "", Nothing),
    ("post", "/api/v1/login/start", "", "{}", Nothing),
    ("post", "/api/v1/login/finish", "", "{}", Nothing),
    ("delete", "/api/v1/login", "", "", Nothing),
    ("get", "/api/v1/peers", "", "", Admin),
    ("get", "/api/v1/peers/{id}", "/api/v1/peers/x", "", Admin),
    ("delete", "/api/v1/peers/{id}", "/api/v1/peers/x", "", Admin),
    ("get", "/api/v1/topology", "", "", Admin),
    ("get", "/api/v1/sync", "?wait_ms=0", "", Admin),
    ("get", "/api/v1/documents", "", "", AnyToken),
    ("get", "/api/v1/documents/{collection}", "/api/v1/documents/airports", "", Read),
    ("post", "/api/v1/documents/{collection}", "/api/v1/documents/airports", "{}", Write),
    ("delete", "/api/v1/documents/{collection}", "/api/v1/documents/airports?filter=id=='EDDF'", "", Write),
    ("get", "/api/v1/documents/{collection}/{id}", DOC, "", Read),
    ("put", "/api/v1/documents/{collection}/{id}", DOC, "{}", Write),
    ("patch", "/api/v1/documents/{collection}/{id}", DOC, "{}", Write),
    ("delete", "/api/v1/documents/{collection}/{id}", DOC, "", Write),
    (
        "get",
        "/api/v1/documents/{collection}/{id}/sync",
        "/api/v1/documents/airports/EDDF/sync?wait_ms=0",
        "",
        Read,
    ),
    (
        "get",
        "/api/v1/documents/{collection}/{id}/history",
        "/api/v1/documents/airports/EDDF/history",
        "",
        Read,
    ),
    (
        "get",
        "/api/v1/documents/{collection}/{id}/conflicts",
        "/api/v1/documents/airports/EDDF/conflicts",
        "",
        Read,
    ),
    (
        "post",
        "/api/v1/documents/{collection}/{id}/conflicts",
        "/api/v1/documents/airports/EDDF/conflicts",
        "{}",
        Write,
    ),
    (
        "post",
        "/api/v1/documents/{collection}/{id}/restore",
        "/api/v1/documents/airports/EDDF/restore?version=0123456789abcdef",
        "",
        Write,
    ),
    ("post", "/api/v1/query", "", r#"{"collection":"airports"}"#, Read),
    (
        "post",
        "/api/v1/batch",
        "",
        r#"{"operations":[{"op":"put","collection":"airports","id":"x","document":{}}]}"#,
        Write,
    ),
    // Each line has its own result.
    ("post", "/api/v1/import", "", "", Upload),
    ("post", "/api/v1/import/preview", "", "id\na", Upload),
    ("get", "/api/v1/export", "?collection=airports", "", Read),
    ("get", "/api/v1/indexes/{collection}", "/api/v1/indexes/airports", "", Admin),
    ("get", "/api/v1/indexes/{collection}/{name}", "/api/v1/indexes/airports/x", "", Admin),
    (
        "put",
        "/api/v1/indexes/{collection}/{name}",
        "/api/v1/indexes/airports/x",
        r#"{"fields":["doc.a"]}"#,
        Admin,
    ),
    ("delete", "/api/v1/indexes/{collection}/{name}", "/api/v1/indexes/airports/x", "", Admin),
    ("get", "/api/v1/blobs", "", "", Admin),
    ("post", "/api/v1/blobs", "", "x", Upload),
    ("options", "/api/v1/uploads", "", "", Upload),
    ("post", "/api/v1/uploads", "", "", Upload),
    ("get", "/api/v1/uploads/{id}", "/api/v1/uploads/0", "", Upload),
    ("head", "/api/v1/uploads/{id}", "/api/v1/uploads/0", "", Upload),
    ("patch", "/api/v1/uploads/{id}", "/api/v1/uploads/0", "", Upload),
    ("post", "/api/v1/uploads/{id}", "/api/v1/uploads/0", "", Upload),
    ("delete", "/api/v1/uploads/{id}", "/api/v1/uploads/0", "", Upload),
    ("get", "/api/v1/blobs/{hash}", "", "", Blob),
    ("head", "/api/v1/blobs/{hash}", "", "", Blob),
    ("delete", "/api/v1/blobs/{hash}", "", "", Admin),
    ("get", "/api/v1/blobs/{hash}/status", "", "", Blob),
    ("post", "/api/v1/blobs/{hash}/fetch", "", "", Blob),
    ("delete", "/api/v1/blobs/{hash}/fetch", "", "", Admin),
    ("get", "/api/v1/blobs/{hash}/progress", "", "", Blob),
    ("get", "/api/v1/events", "?collection=airports", "", Read),
    ("get", "/api/v1/ws", "", "", AnyToken),
    ("get", "/api/v1/rxdb", "", "", AnyToken),
    ("post", "/api/v1/edits", "", r#"{"operations":[]}"#, AnyToken),
    ("post", "/api/v1/lookup", "", r#"{"collection":"airports","documents":[]}"#, Read),
    (
        "post",
        "/api/v1/documents/{collection}/{id}/move",
        "/api/v1/documents/airports/none/move",
        r#"{"to":"other"}"#,
        Write,
    ),
    ("post", "/api/v1/documents/{collection}/{id}/erase", "/api/v1/documents/notes/a/erase", "", Admin),
    ("delete", "/api/v1/collections/{collection}", "/api/v1/collections/notes?confirm=notes", "", Admin),
    ("get", "/api/v1/retention", "", "", Admin),
    ("get", "/api/v1/retention/{collection}", "/api/v1/retention/airports", "", Admin),
    ("put", "/api/v1/retention/{collection}", "/api/v1/retention/notes", "{}", Admin),
    ("delete", "/api/v1/retention/{collection}", "/api/v1/retention/notes", "", Admin),
    ("get", "/api/v1/tokens", "", "", Admin),
    ("post", "/api/v1/tokens", "", r#"{"name":"x","rights":"read=a"}"#, Admin),
    ("delete", "/api/v1/tokens/{name}", "/api/v1/tokens/x", "", Admin),
    ("get", "/api/v1/schemas", "", "", Admin),
    ("put", "/api/v1/schemas/{collection}", "/api/v1/schemas/notes", "{}", Admin),
    ("get", "/api/v1/schemas/{collection}", "/api/v1/schemas/notes", "", Admin),
    ("get", "/api/v1/schemas/{collection}/violations", "/api/v1/schemas/notes/violations", "", Admin),
    ("get", "/api/v1/schemas/{collection}/fields", "/api/v1/schemas/notes/fields", "", AnyToken),
    ("delete", "/api/v1/schemas/{collection}", "/api/v1/schemas/notes", "", Admin),
    ("get", "/api/v1/rules", "", "", Admin),
    ("get", "/api/v1/rules/{collection}", "/api/v1/rules/airports", "", Admin),
    ("put", "/api/v1/rules/{collection}", "/api/v1/rules/notes", r#"{"read":"true"}"#, Admin),
    ("delete", "/api/v1/rules/{collection}", "/api/v1/rules/notes", "", Admin),
    (
        "post",
        "/api/v1/rules/test",
        "",
        r#"{"collection":"airports","id":"x","principal":{"name":"a","rights":"read=*"}}"#,
        Admin,
    ),
];

fn app(rig: &Rig) -> AppState {
    AppState::new(rig.node(), &Sites::default(), HttpAccess::with_tokens(Rights::default()))
}

async fn status(
    app: &AppState,
    method: &str,
    uri: &str,
    body: &'static str,
    token: Option<&str>,
) -> StatusCode {
    let kind = match method {
        _ if uri.starts_with("/api/v1/import") => "application/x-ndjson",
        "patch" => "application/merge-patch+json",
        _ => "application/json",
    };
    let method = Method::from_bytes(method.to_ascii_uppercase().as_bytes()).unwrap();
    let mut request = Request::builder().method(method).uri(uri).header(header::CONTENT_TYPE, kind);
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    router(app.clone()).oneshot(request.body(Body::from(body)).unwrap()).await.unwrap().status()
}

fn token(secret: &FormationSecret, name: &str, rights: &str) -> String {
    secret.token_key().sign(&Token::new(name, rights.parse().unwrap()).unwrap())
}

#[tokio::test]
#[ignore = "extended: many cases"]
async fn each_route_checks_each_caller() {
    let api = serde_json::to_value(routes::all().into_openapi()).unwrap();
    let mut listed = 0;
    for (path, item) in api["paths"].as_object().unwrap() {
        let path = path.replace("{*", "{");
        for method in item.as_object().unwrap().keys() {
            let is_known = ROUTES.iter().any(|route| (route.0, route.1) == (method.as_str(), path.as_str()));
            assert!(is_known, "{method} {path} is missing in this test");
            listed += 1;
        }
    }
    assert_eq!(listed, ROUTES.len());

    let other = FormationSecret::generate();
    let none = "eyJhbGciOiJub25lIiwidHlwIjoiSldUIiwia2lkIjoiIn0.eyJpc3MiOiJwZWF0LW1lc2giLCJzdWIiOiJ4IiwiaWF0IjowLCJyaWdodHMiOiJhZG1pbiJ9.";
    let expired = Token::new("old", Rights::admin()).unwrap().expires_in(Duration::ZERO);
    let expired = secret().token_key().sign(&expired);
    let invalid = [
        ("anonymous", None),
        ("expired", Some(expired)),
        ("revoked", Some(token(&secret(), "thief", "admin"))),
        ("without signature", Some(none.to_owned())),
        ("other formation", Some(token(&other, "x", "admin"))),
    ];
    let reader = token(&secret(), "reader", "read=airports");
    let writer = token(&secret(), "writer", "write=notes");
    let admin = token(&secret(), "admin", "admin");
    for (method, path, sample, body, needs) in ROUTES {
        // Each route starts with the same documents, because some delete them.
        let rig = Rig::new();
        rig.put("airports/EDDF", 1).await;
        rig.node().block("thief").await.unwrap();
        let app = app(&rig);
        let uri = match sample.starts_with('/') {
            true => (*sample).to_owned(),
            false => format!("{}{sample}", path.replace("{hash}", HASH)),
        };
        let uri = uri.replace('\'', "%27");
        let call = async |token: Option<&str>| status(&app, method, &uri, body, token).await;
        for (who, token) in &invalid {
            let status = call(token.as_deref()).await;
            let is_refused = status == StatusCode::UNAUTHORIZED;
            // The login route checks the token in its body, and this one has none.
            assert_eq!(is_refused, *needs != Nothing, "{method} {uri} by {who}: {status}");
        }
        let read = match needs {
            Nothing | AnyToken | Read => None,
            Blob => Some(StatusCode::NOT_FOUND),
            Write | Upload | Admin | Login => Some(StatusCode::FORBIDDEN),
        };
        let write = match needs {
            Nothing | AnyToken | Upload => None,
            Blob => Some(StatusCode::NOT_FOUND),
            Read | Write | Admin | Login => Some(StatusCode::FORBIDDEN),
        };
        for (who, token, refusal) in [("reader", &reader, read), ("writer of notes", &writer, write)] {
            let status = call(Some(token)).await;
            let is_allowed = !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            assert!(
                refusal.map_or(is_allowed, |refusal| refusal == status),
                "{method} {uri} by {who}: {status}"
            );
        }
        let status = call(Some(&admin)).await;
        assert_eq!(
            matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN),
            *needs == Login,
            "{method} {uri}: {status}"
        );
    }
}

#[tokio::test]
async fn login_route_says_why_a_token_is_refused() {
    let rig = Rig::new();
    let parts = [r#"{"alg":"ES256"}"#, r#"{"iss":"https://a.example/\n"}"#, "signature"];
    let expired = Token::new("old", Rights::admin()).unwrap().expires_in(Duration::ZERO);
    for (token, cause) in [
        (parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join("."), r#"is \"https://a.example/\\n\""#),
        (token(&FormationSecret::generate(), "x", "admin"), "secret of this formation"),
        (secret().token_key().sign(&expired), "has expired"),
    ] {
        let request = Request::get("/api/v1/login").header(header::AUTHORIZATION, format!("Bearer {token}"));
        let response = router(app(&rig)).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(String::from_utf8_lossy(&body).contains(cause), "{body:?}");
    }
}

#[tokio::test]
async fn cookie_and_anonymous_rights_work() {
    let rig = Rig::new();
    rig.put("maps/a", 1).await;
    rig.put("notes/a", 1).await;
    let rights = "read=maps".parse().unwrap();
    let app = AppState::new(rig.node(), &Sites::default(), HttpAccess::with_tokens(rights).hint("try this"));
    assert_eq!(status(&app, "get", "/api/v1/documents/maps/a", "", None).await, StatusCode::OK);
    assert_eq!(status(&app, "get", "/api/v1/documents/notes/a", "", None).await, StatusCode::FORBIDDEN);
    let token = token(&secret(), "browser", "read=notes");
    let login = Request::post("/api/v1/login").header(header::CONTENT_TYPE, "application/json");
    let login = login.body(Body::from(format!(r#"{{"token":"{token}"}}"#))).unwrap();
    let answer = router(app.clone()).oneshot(login).await.unwrap();
    let cookie = answer.headers()[header::SET_COOKIE].to_str().unwrap().to_owned();
    assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict"), "{cookie}");
    let cookie = cookie.split(';').next().unwrap().to_owned();
    let request =
        Request::get("/api/v1/documents/notes/a").header(header::COOKIE, cookie).body(Body::empty());
    assert_eq!(router(app).oneshot(request.unwrap()).await.unwrap().status(), StatusCode::OK);
}
