//! Tokens that renew while they are used.

use std::time::Duration;

use axum::http::Request;
use peat_mesh_runtime::Token;
use serde_json::{Value, json};

use super::rig::{Reply, Rig, secret, signed};

const DAY_SECS: u64 = 86_400;

/// Returns a token of 10 days that was created 4 days ago, and its text.
fn link(limit_days: u64) -> (Token, String) {
    let days = |days: u64| Duration::from_secs(days * DAY_SECS);
    let token = Token::new("anna", "read=jobs write=notes".parse().unwrap()).unwrap();
    let token = token.with_roles(vec!["driver".to_owned()]).unwrap();
    let token = token.expires_in(days(10)).renews_for(days(limit_days)).shifted(-4 * DAY_SECS as i64);
    let text = secret().token_key().sign(&token);
    (token, text)
}

/// Returns `expires`, `renew_after` and `ends` in whole days since the creation of a token.
fn days(answer: &Value, token: &Token) -> [Option<u64>; 3] {
    ["expires", "renew_after", "ends"]
        .map(|name| Some((answer[name].as_u64()? - token.created_secs()) / DAY_SECS))
}

async fn who(rig: &Rig, token: &str) -> Value {
    rig.call(token, "GET login", &Value::Null).await.json()
}

async fn extend(rig: &Rig, token: &str) -> Reply {
    rig.call(token, "POST login/extend", &json!({})).await
}

#[tokio::test]
async fn renewed_token_lasts_longer_with_the_same_rights_and_is_listed_once() {
    let (rig, other, (token, text)) = (Rig::with_tokens(), Rig::with_tokens(), link(100));
    let before = who(&rig, &text).await;
    assert_eq!(days(&before, &token), [Some(10), Some(1), Some(100)]);
    let renewed = extend(&other, &text).await;
    assert_eq!(renewed.header("cache-control"), "no-store");
    let renewed = renewed.json();
    let after = who(&rig, renewed["token"].as_str().unwrap()).await;
    for answer in [&renewed, &after] {
        assert_eq!((days(answer, &token), &answer["name"]), ([Some(14), Some(5), Some(100)], &json!("anna")));
    }
    assert_eq!((&after["rights"], &after["roles"]), (&before["rights"], &json!(["driver"])));
    let listed = rig.node().tokens().await.unwrap();
    assert_eq!(Vec::from_iter(listed.into_iter().map(|record| record.token)), [token]);
}

#[tokio::test]
async fn renewals_stop_at_the_limit_and_an_expired_token_gets_none() {
    let (rig, (token, mut text)) = (Rig::with_tokens(), link(12));
    for _ in 0..2 {
        let renewed = extend(&rig, &text).await.json();
        text = renewed["token"].as_str().unwrap().to_owned();
        for answer in [renewed, who(&rig, &text).await] {
            assert_eq!(days(&answer, &token), [Some(12), None, Some(12)]);
        }
    }
    let unused = secret().token_key().sign(&token.shifted(-7 * DAY_SECS as i64));
    assert_eq!(extend(&rig, &unused).await.status, 401);
}

#[tokio::test]
async fn token_renews_only_if_the_admin_asks_for_it() {
    let rig = Rig::with_tokens();
    for (expires_days, limit_days, expected) in [
        (None, None, [None; 3]),
        (Some(7), None, [Some(7), None, Some(7)]),
        (None, Some(365), [Some(30), Some(3), Some(365)]),
        (Some(20), Some(90), [Some(20), Some(2), Some(90)]),
        (Some(20), Some(5), [Some(5), None, Some(5)]),
    ] {
        let [expires, limit] = [expires_days, limit_days].map(|days: Option<u64>| Some(days? * DAY_SECS));
        let body =
            json!({"name": "anna", "rights": "read=*", "expires_secs": expires, "renew_for_secs": limit});
        let created = rig.call(&signed("olga", "admin"), "POST tokens", &body).await.json();
        let text = created["token"].as_str().unwrap();
        assert_eq!(days(&who(&rig, text).await, &rig.node().authenticate(text).unwrap()), expected, "{body}");
        assert_eq!(extend(&rig, text).await.status, if expected[1].is_some() { 200 } else { 403 }, "{body}");
    }
}

#[tokio::test]
async fn cookie_renews_without_showing_its_token_and_outlasts_the_browser_only_if_it_did() {
    let (rig, (token, text)) = (Rig::with_tokens(), link(100));
    let post = |path: &str| Request::post(path).header("content-type", "application/json");
    let jar = |reply: &Reply| {
        let cookies = reply.headers.get_all("set-cookie").iter();
        Vec::from_iter(cookies.map(|cookie| cookie.to_str().unwrap().split(';').next().unwrap())).join("; ")
    };
    for remember in [true, false] {
        let login =
            rig.send(post("/api/v1/login"), json!({"token": text, "remember": remember}).to_string()).await;
        let renewed = rig.send(post("/api/v1/login/extend").header("cookie", jar(&login)), "{}").await;
        assert_eq!(renewed.json()["token"], Value::Null);
        assert_eq!(renewed.header("set-cookie").contains("Max-Age"), remember);
        let who = rig.send(Request::get("/api/v1/login").header("cookie", jar(&renewed)), "").await;
        assert_eq!(days(&who.json(), &token), [Some(14), Some(5), Some(100)]);
    }
}
