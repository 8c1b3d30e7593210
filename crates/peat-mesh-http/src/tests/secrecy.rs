//! Two nodes differ only in documents that a rule hides. For a restricted client, they must be equal.

use axum::body::Body;
use axum::http::{Request, header};
use peat_mesh_runtime::internals::rig;
use peat_mesh_runtime::{Rights, Token};
use proptest::prelude::*;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::rig::{Rig, secret, within};
use crate::HttpAccess;
use crate::auth::guard::Sites;
use crate::server::router::router;
use crate::state::AppState;

/// Documents of both nodes and of one node only. The client can read those with `"owner":"anna"`.
#[derive(Debug, Clone)]
enum Step {
    /// Both nodes get this document of the client.
    Own(u8, u8),
    /// One node gets this document of another owner.
    Hidden(u8, u8),
    /// One node loses a hidden document.
    DeleteHidden(u8),
    /// The client sends this request to both nodes.
    Ask(&'static str),
}

const REQUESTS: [&str; 19] = [
    "documents",
    "documents/orders",
    "documents/orders?order=-doc.n,id&limit=2",
    "documents/orders?filter=doc.n > 1 %26%26 doc.owner != 'x'",
    "documents/orders?filter=!(doc.owner == 'anna')",
    "documents/orders?aggregate=count,sum(doc.n),max(doc.n)",
    "documents/orders?aggregate=count&group=doc.owner",
    "documents/orders?filter=doc.secret == 'x'",
    "documents/orders?filter=doc.n == 'x'&aggregate=count",
    "documents/orders?explain=true",
    "documents/orders/own1",
    "documents/orders/own1/history",
    "documents/orders/own1/conflicts",
    "documents/orders/hidden1",
    "documents/orders/hidden1/history",
    "documents/orders/hidden1/sync?wait_ms=0",
    "documents/orders/hidden1?version=0123456789abcdef",
    "export",
    "export?filter=doc.secret == 1",
];

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..4_u8, 0..4_u8).prop_map(|(id, n)| Step::Own(id, n)),
        (0..4_u8, 0..4_u8).prop_map(|(id, n)| Step::Hidden(id, n)),
        (0..4_u8).prop_map(Step::DeleteHidden),
        proptest::sample::select(&REQUESTS[..]).prop_map(Step::Ask),
    ]
}

async fn ask(rig: &Rig, token: &str, path: &str) -> (u16, String) {
    let app = AppState::new(rig.node(), &Sites::default(), HttpAccess::with_tokens(Rights::default()));
    let uri = format!("/api/v1/{path}").replace(' ', "%20").replace('\'', "%27").replace('>', "%3E");
    let request = Request::get(uri).header(header::AUTHORIZATION, format!("Bearer {token}"));
    let response = router(app).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let status = response.status().as_u16();
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    (status, String::from_utf8(body.into()).unwrap())
}

async fn run(steps: Vec<Step>) {
    let token = Token::new("anna", "read=* write=orders".parse().unwrap()).unwrap();
    let token = secret().token_key().sign(&token);
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let rigs = [(); 2].map(|()| Rig::of(rig::Rig::stopped_at(now_ms)));
    let put = async |rig: &Rig, id: String, document: Value| {
        let collection = rig.node().collection::<Value>("orders").unwrap();
        collection.put(&id, &document).await.unwrap();
    };
    for rig in &rigs {
        let rule = json!({ "read": "doc.owner == auth.name" });
        rig.node().collection::<Value>("orders").unwrap().set_rule(&rule).await.unwrap();
    }
    for step in steps {
        match step {
            Step::Own(id, n) => {
                for rig in &rigs {
                    put(rig, format!("own{id}"), json!({ "owner": "anna", "n": n })).await;
                }
            }
            Step::Hidden(id, n) => {
                put(&rigs[0], format!("hidden{id}"), json!({ "owner": "ben", "n": n, "secret": 1 })).await;
            }
            Step::DeleteHidden(id) => {
                let collection = rigs[0].node().collection::<Value>("orders").unwrap();
                // There may be none.
                let _ = collection.delete(&format!("hidden{id}")).await;
            }
            Step::Ask(path) => {
                let one = ask(&rigs[0], &token, path).await;
                assert_eq!(one, ask(&rigs[1], &token, path).await, "{path}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "extended: many cases"]
    fn hidden_documents_change_no_response(steps in proptest::collection::vec(step(), 1..40)) {
        tokio::runtime::Runtime::new().unwrap().block_on(async { within(run(steps)).await });
    }
}

#[tokio::test]
async fn live_query_shows_only_what_the_rule_allows() {
    use peat_mesh_runtime::LiveEvent;
    let rig = Rig::new();
    let all = rig.node().collection::<Value>("orders").unwrap();
    all.set_rule(&json!({ "read": "doc.owner == auth.name" })).await.unwrap();
    let large = "x".repeat(10_000);
    let order = |owner: &str| json!({ "owner": owner, "note": large });
    all.put("1", &order("anna")).await.unwrap();
    all.put("2", &order("ben")).await.unwrap();
    let anna = Token::new("anna", "read=*".parse().unwrap()).unwrap().principal();
    let node = rig.node().on_behalf_of(anna.into());
    let mut live = node.collection::<Value>("orders").unwrap().watch().await.unwrap();
    let mut next = async || loop {
        match within(live.next()).await.unwrap().unwrap() {
            LiveEvent::Position(_) => {}
            event => return event,
        }
    };
    assert!(matches!(next().await, LiveEvent::Enter(document, _) if document.doc.key() == "1"));
    assert!(matches!(next().await, LiveEvent::Ready(_)));
    all.put("2", &json!({ "owner": "ben", "note": "changed" })).await.unwrap();
    all.delete("2").await.unwrap();
    all.put("3", &order("anna")).await.unwrap();
    let entered = next().await;
    assert!(matches!(&entered, LiveEvent::Enter(document, _) if document.doc.key() == "3"), "{entered:?}");
    all.put("1", &order("ben")).await.unwrap();
    assert!(matches!(next().await, LiveEvent::Leave(doc, _) if doc.key() == "1"));
    all.set_rule(&json!({ "read": "doc.owner == 'ben'" })).await.unwrap();
    assert_eq!(next().await, LiveEvent::Reset);
    assert!(matches!(next().await, LiveEvent::Enter(document, _) if document.doc.key() == "1"));
}

#[tokio::test]
async fn stream_continues_only_if_no_document_has_become_hidden() {
    use peat_mesh_runtime::LiveEvent;
    let rig = Rig::new();
    let all = rig.node().collection::<Value>("orders").unwrap();
    all.set_rule(&json!({ "read": "doc.owner == auth.name" })).await.unwrap();
    let anna = Token::new("anna", "read=*".parse().unwrap()).unwrap().principal();
    let node = rig.node().on_behalf_of(anna.into());
    let orders = node.collection::<Value>("orders").unwrap();
    let start = rig.put("other/x", 1).await;
    drop(start);
    let seq = rig.node().changes().await.unwrap().cursor().seq();
    all.put("1", &json!({ "owner": "anna" })).await.unwrap();
    let mut live = orders.watch().since_seq(seq).await.unwrap();
    let first = within(live.next()).await.unwrap().unwrap();
    assert!(matches!(first, LiveEvent::Update(document, _) if document.doc.key() == "1"));
    all.put("1", &json!({ "owner": "ben" })).await.unwrap();
    let mut live = orders.watch().since_seq(seq).await.unwrap();
    assert_eq!(within(live.next()).await.unwrap().unwrap(), LiveEvent::Reset);
    assert!(matches!(orders.changes().await, Err(peat_mesh_runtime::ReadError::OnlyLive(_))));
    let mut changes = node.changes().since_seq(0).await.unwrap();
    let peat_mesh_runtime::Change::Put(change, _) = within(changes.next()).await.unwrap().unwrap() else {
        panic!()
    };
    assert_eq!(change.doc.collection(), "other", "a collection with a rule is left out");
}
