//! Revocations of the earlier tokens of a name.

use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use futures_util::StreamExt;
use peat_mesh_runtime::{Rights, Token};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::rig::{Reply, Rig, secret, signed, within};

/// Returns a node whose peer confirms revocations at once.
fn node() -> Rig {
    Rig::with_peer(true, true).needing_tokens()
}

async fn as_admin(rig: &Rig, line: &str, body: Value) -> Reply {
    rig.call(&signed("olga", "admin"), line, &body).await
}

async fn create(rig: &Rig, name: &str) -> String {
    let created = as_admin(rig, "POST tokens", json!({"name": name, "rights": "read=*"})).await.json();
    created["token"].as_str().unwrap().to_owned()
}

async fn revoke(rig: &Rig) -> Value {
    as_admin(rig, "DELETE tokens/anna?before=now", Value::Null).await.json()
}

async fn status(rig: &Rig, token: &str) -> u16 {
    rig.call(token, "GET login", &Value::Null).await.status.as_u16()
}

/// Describes a token of Anna by a clock that is this many seconds ahead.
fn anna(ahead_secs: i64) -> Token {
    Token::new("anna", Rights::admin()).unwrap().shifted(ahead_secs)
}

#[tokio::test]
async fn earlier_tokens_end_and_the_next_one_works_at_once() {
    let rig = node();
    let (ben, mut earlier) = (create(&rig, "ben").await, vec![signed("anna", "admin")]);
    for _ in 0..5 {
        let token = create(&rig, "anna").await;
        assert_eq!(status(&rig, &token).await, 200);
        earlier.push(token);
        assert_eq!(revoke(&rig).await, json!({"name": "anna", "older_nodes": [], "blocked": false}));
        for token in &earlier {
            assert_eq!(status(&rig, token).await, 401);
        }
    }
    assert_eq!(status(&rig, &ben).await, 200);
    assert!(rig.call(&earlier[0], "GET documents", &Value::Null).await.text.contains("was revoked"));
    assert_eq!(rig.call(&earlier[0], "GET login", &Value::Null).await.json()["revoked"], true);
    assert_eq!(rig.call("a.b.c", "GET login", &Value::Null).await.json().get("revoked"), None);

    create(&rig, "anna").await;
    let listed = as_admin(&rig, "GET tokens", Value::Null).await.json();
    let of_anna =
        Vec::from_iter(listed["tokens"].as_array().unwrap().iter().filter(|it| it["name"] == "anna"));
    assert!(of_anna.iter().all(|token| token["blocked"] == false));
    let revoked = Vec::from_iter(of_anna.iter().map(|token| token["revoked"] == true));
    assert_eq!(revoked, [true, true, true, true, true, true, false]);
}

#[tokio::test]
async fn clocks_that_differ_neither_save_a_known_token_nor_end_a_new_one() {
    let rig = node();
    let ahead = rig.node().create_token(&anna(86_400)).await.unwrap();
    revoke(&rig).await;
    assert_eq!(status(&rig, &ahead).await, 401);
    let behind = rig.node().create_token(&anna(-86_400)).await.unwrap();
    let without_node = secret().token_key().sign(&anna(1));
    assert_eq!([status(&rig, &behind).await, status(&rig, &without_node).await], [200, 200]);
    revoke(&rig).await;
    assert_eq!([status(&rig, &behind).await, status(&rig, &without_node).await], [401, 401]);
}

#[tokio::test]
async fn stream_cookie_and_renewals_end_with_their_token() {
    let (rig, offline) = (node(), node());
    let token = anna(-50).expires_in(Duration::from_secs(100)).renews_for(Duration::from_secs(9_000));
    let token = secret().token_key().sign(&token);
    let with_cookie = |path: &str| Request::get(path).header("cookie", format!("peat_token={token}"));
    let events = rig.router().oneshot(with_cookie("/api/v1/events").body(Body::empty()).unwrap());
    let mut events = events.await.unwrap().into_body().into_data_stream();
    within(events.next()).await.unwrap().unwrap();

    revoke(&rig).await;
    assert!(within(events.next()).await.is_none());
    assert_eq!(rig.send(with_cookie("/api/v1/login"), "").await.status, 401);
    assert_eq!(rig.call(&token, "POST login/extend", &json!({})).await.status, 401);
    let renewed = offline.call(&token, "POST login/extend", &json!({})).await.json();
    assert_ne!(renewed["token"], token);
    assert_eq!(status(&rig, renewed["token"].as_str().unwrap()).await, 401);
}

#[tokio::test]
async fn blocked_name_stays_blocked_and_a_wrong_time_revokes_nothing() {
    let rig = node();
    let token = create(&rig, "anna").await;
    for path in ["anna?before=", "anna?before=yesterday", "anna?bfore=now", "an%20na?before=now"] {
        assert_eq!(as_admin(&rig, &format!("DELETE tokens/{path}"), Value::Null).await.status, 400, "{path}");
    }
    assert_eq!(rig.call(&token, "DELETE tokens/anna?before=now", &Value::Null).await.status, 403);
    assert_eq!(status(&rig, &token).await, 200);
    assert_eq!(as_admin(&rig, "DELETE tokens/anna", Value::Null).await.status, 204);
    assert_eq!(revoke(&rig).await["blocked"], true);
    assert_eq!(as_admin(&rig, "POST tokens", json!({"name": "anna", "rights": "admin"})).await.status, 409);
}
