//! The list of tokens, and the end of running requests.

use std::io;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use peat_mesh_runtime::{BlobHash, Rights, Token};
use tokio::sync::oneshot;
use tower::ServiceExt;

use super::rig::{Rig, secret, sites, within};
use crate::HttpAccess;
use crate::server::router::router;
use crate::state::AppState;

async fn send(rig: &Rig, token: &Token, method: &str, path: &str, body: Body) -> Response {
    let app = AppState::new(rig.node(), &sites(), HttpAccess::with_tokens(Rights::default()));
    let request = Request::builder().method(method).uri(format!("/api/v1/{path}"));
    let request =
        request.header(header::AUTHORIZATION, format!("Bearer {}", secret().token_key().sign(token)));
    router(app).oneshot(request.body(body).unwrap()).await.unwrap()
}

fn anna() -> Token {
    Token::new("anna", Rights::admin()).unwrap()
}

#[tokio::test]
async fn revoked_token_ends_every_running_response() {
    let (rig, hash) = (Rig::new(), BlobHash([7; 32]));
    rig.put("c/x", 1).await;
    *rig.blobs.reading.lock().unwrap() = Some((2, vec![Ok("a"), Ok("b")]));
    rig.node().blobs().request(hash).await.unwrap();
    let (download, progress) = (format!("blobs/{hash}"), format!("blobs/{hash}/progress"));
    let mut running = Vec::new();
    for (path, is_events) in
        [("backup", false), ("export", false), (&download, false), (&progress, true), ("events", true)]
    {
        let response = send(&rig, &anna(), "GET", path, Body::empty()).await;
        assert_eq!(response.status(), 200, "{path}");
        let mut pieces = response.into_body().into_data_stream();
        within(pieces.next()).await.unwrap().unwrap();
        running.push((path, is_events, pieces));
    }
    assert_eq!(send(&rig, &anna(), "DELETE", "tokens/anna", Body::empty()).await.status(), 204);
    for (path, is_events, mut pieces) in running {
        let next = within(pieces.next()).await;
        assert!(matches!((is_events, &next), (true, None) | (false, Some(Err(_)))), "{path}: {next:?}");
    }
}

#[tokio::test]
async fn revoked_token_ends_running_uploads() {
    for path in ["import", "backup"] {
        let (rig, token, (reading, is_read)) = (Rig::new(), anna(), oneshot::channel());
        let body = Body::from_stream(stream::once(async {
            reading.send(()).unwrap();
            std::future::pending::<io::Result<String>>().await
        }));
        let revoke = async {
            is_read.await.unwrap();
            rig.node().block("anna").await.unwrap();
        };
        let (response, ()) = tokio::join!(within(send(&rig, &token, "POST", path, body)), revoke);
        assert_eq!(response.status(), 401, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn expired_token_ends_a_progress_stream() {
    let (rig, hash) = (Rig::new(), BlobHash([7; 32]));
    rig.node().blobs().request(hash).await.unwrap();
    let token = anna().expires_in(Duration::from_secs(44));
    let response = send(&rig, &token, "GET", &format!("blobs/{hash}/progress"), Body::empty()).await;
    let text = within(to_bytes(response.into_body(), usize::MAX)).await.unwrap();
    assert!(text.ends_with(b": keep-alive\n\n"), "{text:?}");
}

#[tokio::test]
async fn list_has_every_valid_token_once() {
    let rig = Rig::new();
    let tokens =
        ["read=a", "read=b", "read=c"].map(|rights| Token::new("app", rights.parse().unwrap()).unwrap());
    // The third one was signed without a node.
    for token in &tokens[..2] {
        rig.node().create_token(token).await.unwrap();
    }
    for token in [&tokens[1], &tokens[2], &Token::for_command(Duration::from_secs(9_000))] {
        assert_eq!(send(&rig, token, "GET", "documents", Body::empty()).await.status(), 200);
    }
    let listed = rig.node().tokens().await.unwrap();
    let mut listed: Vec<_> = listed.into_iter().map(|record| record.token).collect();
    listed.sort_by_key(|token| token.rights().to_string());
    assert_eq!(listed, tokens);
}
