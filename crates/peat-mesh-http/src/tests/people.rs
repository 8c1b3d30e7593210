//! The routes with which the console serves people who are no admins.

use axum::body::Body;
use axum::http::{Request, header};
use peat_mesh_runtime::{Collection, Rights, Token};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::rig::{Rig, secret};
use crate::HttpAccess;
use crate::auth::guard::Sites;
use crate::server::router::router;
use crate::state::AppState;

async fn as_anna(rig: &Rig, path: &str) -> Value {
    let token =
        secret().token_key().sign(&Token::new("anna", "read=orders write=orders".parse().unwrap()).unwrap());
    let app = AppState::new(rig.node(), &Sites::default(), HttpAccess::with_tokens(Rights::default()));
    let request =
        Request::get(format!("/api/v1/{path}")).header(header::AUTHORIZATION, format!("Bearer {token}"));
    let response = router(app).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    serde_json::from_slice(&axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap()
}

/// Returns the members `list` of all pages. No page may name a hidden document.
async fn all_pages(rig: &Rig, path: &str, list: &str) -> Vec<Value> {
    let (mut found, mut after) = (Vec::new(), String::new());
    loop {
        let page = as_anna(rig, &format!("{path}{after}")).await;
        assert!(!page.to_string().contains("hidden"), "{page}");
        found.extend(page[list].as_array().unwrap().clone());
        let Some(next) = page["next"].as_str() else { return found };
        after = format!("&after={next}");
    }
}

async fn orders(rig: &Rig, rule: Value) -> Collection {
    let orders = rig.node().collection("orders").unwrap();
    orders.set_rule(&rule).await.unwrap();
    orders
}

#[tokio::test]
async fn rights_follow_the_rule_before_the_content_is_known() {
    let rig = Rig::new();
    // Whether Anna can create a document, change hers, delete hers, and change that of Ben.
    for (rule, expected) in [
        ("new.driver == auth.name && (!has(doc) || doc.driver == auth.name)", [true, true, false, false]),
        ("doc.driver == auth.name", [false, true, true, false]),
        ("has(doc) && new.state == 'done'", [false, true, false, true]),
        ("has(new) ? !has(doc) : true", [true, false, true, false]),
        ("id.startsWith(auth.name)", [true, true, true, false]),
        ("'dispatch' in auth.roles", [false; 4]),
    ] {
        let orders = orders(&rig, json!({ "write": rule })).await;
        for name in ["anna", "ben"] {
            orders.put(name, &json!({ "driver": name })).await.unwrap();
        }
        let ask = async |query: &str| as_anna(&rig, &format!("rights/orders{query}")).await;
        let (new, own, other) = (ask("").await, ask("?id=anna").await, ask("?id=ben").await);
        assert_eq!(
            json!([new["write"], own["write"], own["delete"], other["write"]]),
            json!(expected),
            "{rule}"
        );
    }
    let nothing = json!({ "write": false, "delete": false, "prefixes": null, "write_prefixes": null, "has_history": null });
    assert_eq!(as_anna(&rig, "rights/maps").await, nothing);
    assert_eq!(as_anna(&rig, "rights/orders").await["has_history"], true);
    orders(&rig, json!({ "read": "doc.driver == auth.name", "write": "has(doc)" })).await;
    assert_eq!(as_anna(&rig, "rights/orders?id=ben").await, as_anna(&rig, "rights/orders?id=absent").await);
}

#[tokio::test]
async fn attachments_are_those_of_readable_documents() {
    let rig = Rig::new();
    let orders = orders(&rig, json!({ "read": "doc.driver == auth.name" })).await;
    let file = |digit: &str, name: &str| json!({ "$blob": digit.repeat(64), "name": name });
    orders
        .put("a", &json!({ "driver": "anna", "photos": [file("1", "Öl.jpg"), file("3", "Tor.jpg")] }))
        .await
        .unwrap();
    orders.put("b", &json!({ "driver": "anna", "copy": file("1", "copy.jpg") })).await.unwrap();
    let hidden = json!({ "photos": [file("1", "hidden"), file("2", "hidden")] });
    orders.put("hidden", &hidden).await.unwrap();
    rig.node().collection("wages").unwrap().put("hidden", &hidden).await.unwrap();
    for (query, names) in
        [("limit=1", json!(["Öl.jpg", "copy.jpg", "Tor.jpg"])), ("name=%C3%B6L", json!(["Öl.jpg"]))]
    {
        let found = all_pages(&rig, &format!("attachments?{query}"), "attachments").await;
        assert_eq!(found.iter().map(|one| one["name"].clone()).collect::<Value>(), names);
    }
    assert_eq!(rig.get("/api/v1/attachments?after=x").await.status, 400);
}

#[tokio::test]
async fn conflicts_are_those_of_readable_documents() {
    let rig = Rig::new();
    let orders = orders(&rig, json!({ "read": "doc.driver == auth.name" })).await;
    for (id, driver, edits) in [("a", "anna", 2), ("b", "anna", 1), ("hidden", "ben", 2), ("z", "anna", 2)] {
        let first = orders.put(id, &json!({ "driver": driver })).await.unwrap().version;
        for n in 0..edits {
            orders.put(id, &json!({ "driver": driver, "n": n })).based_on(first.clone()).await.unwrap();
        }
    }
    for limit in [1, 1000] {
        let found = all_pages(&rig, &format!("conflicts/orders?limit={limit}"), "documents").await;
        let found: Value = found.iter().map(|one| json!([one["id"], one["conflicts"][0]["field"]])).collect();
        assert_eq!(found, json!([["a", "doc.n"], ["z", "doc.n"]]));
    }
}

#[tokio::test]
async fn search_without_fields_reads_the_whole_document() {
    let rig = Rig::new();
    let order =
        json!({ "stops": [{ "city": "Zürich", "zip": 8001 }], "photo": { "$blob": "ab".repeat(32) } });
    rig.node().collection("orders").unwrap().put("tour-7", &order).await.unwrap();
    for (words, count) in [("zur+8001+tour", 1), ("zur+bern", 0), ("city", 0), ("abab", 0)] {
        let found = as_anna(&rig, &format!("documents/orders?filter=search(args.q)&args.q={words}")).await;
        assert_eq!(found["documents"].as_array().unwrap().len(), count, "{words}");
    }
}

#[tokio::test]
async fn qr_code_refuses_a_text_that_is_too_long() {
    let rig = Rig::new();
    for (length, status, part) in [(2953, 200, "<svg"), (2954, 400, "up to 2953 bytes")] {
        let request = Request::post("/api/v1/qr").header(header::CONTENT_TYPE, "application/json");
        let reply = rig.send(request, json!({ "text": "x".repeat(length) }).to_string()).await;
        assert!(reply.status == status && reply.text.contains(part), "{length}: {}", reply.status);
    }
}
