//! Queries, indexes, and deletes by a filter.

use axum::http::{Request, StatusCode};
use peat_mesh_testing::until_async;
use serde_json::{Value, json};

use super::rig::{Reply, Rig};

const AIRPORTS: &str = "/api/v1/documents/airports";

/// Returns a node with four airports.
async fn rig() -> Rig {
    let rig = Rig::new();
    for (id, document) in [
        (
            "EDDF",
            r#"{"name":"Frankfurt","country":"DE","elevation_ft":364,"position":{"lat":50.03,"lon":8.57}}"#,
        ),
        (
            "EDDM",
            r#"{"name":"München","country":"DE","elevation_ft":1487,"position":{"lat":48.35,"lon":11.79}}"#,
        ),
        ("LFPG", r#"{"name":"Paris","country":"FR","elevation_ft":392,"position":{"lat":49.01,"lon":2.55}}"#),
        ("LSZH", r#"{"name":"Zürich","country":"CH","elevation_ft":1416}"#),
    ] {
        assert_eq!(rig.put_json(&format!("{AIRPORTS}/{id}"), document).await.status, StatusCode::CREATED);
    }
    rig
}

fn ids(reply: &Reply) -> Vec<String> {
    let json = reply.json();
    let documents = json["documents"].as_array().unwrap_or_else(|| panic!("{json}"));
    documents.iter().map(|document| document["id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn a_filter_selects_with_bound_values() {
    let rig = rig().await;
    let reply =
        rig.get(&format!("{AIRPORTS}?filter=doc.country==args.c&args.c=DE&order=-doc.elevation_ft")).await;
    assert_eq!(ids(&reply), ["EDDM", "EDDF"]);
    assert_eq!((&reply.json()["count"], &reply.json()["next"]), (&json!(4), &json!(null)));
    let body = r#"{"collection":"airports","filter":"doc.elevation_ft > args.h","args":{"h":400},"limit":1,
        "fields":"doc.name,doc.position.lat","explain":true}"#;
    let request = || Request::post("/api/v1/query").header("content-type", "application/json");
    let reply = rig.send(request(), body).await.json();
    assert_eq!(reply["documents"][0]["document"], json!({"name": "München", "position": {"lat": 48.35}}));
    assert_eq!((&reply["next"], &reply["explain"]["index"]), (&json!("EDDM"), &json!(null)));
}

#[tokio::test]
async fn pages_follow_any_order() {
    let rig = rig().await;
    let (mut found, mut after) = (Vec::new(), String::new());
    loop {
        let reply = rig.get(&format!("{AIRPORTS}?order=doc.country,-id&limit=1{after}")).await;
        found.extend(ids(&reply));
        match reply.json()["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => break,
        }
    }
    assert_eq!(found, ["LSZH", "EDDM", "EDDF", "LFPG"]);
    let reply = rig.get(&format!("{AIRPORTS}?order=doc.name{after}")).await;
    assert_eq!(reply.status, StatusCode::BAD_REQUEST);
    assert!(reply.text.contains("belongs to another order"), "{}", reply.text);
}

#[tokio::test]
async fn aggregates_return_no_documents() {
    let reply =
        rig().await.get(&format!("{AIRPORTS}?aggregate=count,max(doc.elevation_ft)&group=doc.country")).await;
    let groups = json!([
        {"doc.country": "CH", "count": 1, "max(doc.elevation_ft)": 1416},
        {"doc.country": "DE", "count": 2, "max(doc.elevation_ft)": 1487},
        {"doc.country": "FR", "count": 1, "max(doc.elevation_ft)": 392},
    ]);
    assert_eq!(reply.json(), json!({"collection": "airports", "groups": groups}));
}

#[tokio::test]
async fn groups_can_be_ordered_and_limited() {
    let reply =
        rig().await.get(&format!("{AIRPORTS}?aggregate=count&group=doc.country&order=-count&limit=2")).await;
    assert_eq!(
        reply.json()["groups"],
        json!([{"doc.country": "DE", "count": 2}, {"doc.country": "CH", "count": 1}])
    );
}

#[tokio::test]
async fn only_an_empty_answer_has_notes() {
    let rig = rig().await;
    let wrong = format!("{AIRPORTS}?filter=doc.elevation_ft=='364'");
    let notes = json!([
        "doc.elevation_ft is a number in a document, but the filter has a text for it; write the value without quotes"
    ]);
    for more in ["", "&order=doc.name&total=true", "&aggregate=count"] {
        assert_eq!(rig.get(&format!("{wrong}{more}")).await.json()["notes"], notes, "{more}");
    }
    for more in ["", "&dry_run=true"] {
        assert_eq!(
            rig.send(Request::delete(format!("{wrong}{more}")), "").await.json()["notes"],
            notes,
            "{more}"
        );
    }
    for more in ["%7C%7Cid=='EDDM'", "%7C%7Cid=='EDDM'&aggregate=count", "&after=EDDF"] {
        let reply = rig.get(&format!("{wrong}{more}")).await;
        assert_eq!((reply.status, reply.json().get("notes")), (StatusCode::OK, None), "{more}");
    }
}

#[tokio::test]
async fn an_index_is_used_once_it_is_complete() {
    let rig = rig().await;
    let put =
        async |definition: &'static str| rig.put_json("/api/v1/indexes/airports/place", definition).await;
    let query = format!("{AIRPORTS}?filter=distance(doc.position,50,8)%3C50000&explain=true");
    let explained = async || rig.get(&query).await.json()["explain"].clone();
    assert_eq!(explained().await, json!({"index": null, "documents_read": 4}));
    let reply = put(r#"{"geo":"doc.position"}"#).await;
    let state = |complete: bool, progress: f64| {
        let definition = json!({"geo": "doc.position"});
        json!({"name": "place", "definition": definition, "complete": complete, "progress": progress})
    };
    let index = state(true, 1.0);
    // The answer does not wait for the build, not even for that of four documents.
    let answers = [(StatusCode::CREATED, index.clone()), (StatusCode::ACCEPTED, state(false, 0.0))];
    assert!(answers.contains(&(reply.status, reply.json())), "{reply:?}");
    until_async("the index is complete", async || {
        rig.get("/api/v1/indexes/airports/place").await.json() == index
    })
    .await;
    assert_eq!(put(r#"{"geo":"doc.position"}"#).await.status, StatusCode::OK);
    assert_eq!(explained().await, json!({"index": "place", "documents_read": 1}));
    assert_eq!(
        rig.get("/api/v1/indexes/airports").await.json(),
        json!({"collection": "airports", "indexes": [index]})
    );

    let delete = || Request::delete("/api/v1/indexes/airports/place");
    assert_eq!(rig.send(delete(), "").await.status, StatusCode::NO_CONTENT);
    assert_eq!(rig.send(delete(), "").await.status, StatusCode::NOT_FOUND);
    assert_eq!(explained().await, json!({"index": null, "documents_read": 4}));
    let collections = rig.get("/api/v1/documents").await.json();
    assert_eq!(collections, json!({"count": 1, "collections": [{"collection": "airports", "count": 4}]}));
}

#[tokio::test]
async fn a_filter_can_delete() {
    let rig = rig().await;
    let reply = rig.send(Request::delete(format!("{AIRPORTS}?filter=doc.country=='DE'")), "").await;
    assert_eq!(reply.json(), json!({"collection": "airports", "deleted": 2}));
    assert_eq!(ids(&rig.get(AIRPORTS).await), ["LFPG", "LSZH"]);
    assert_eq!(rig.send(Request::delete(AIRPORTS), "").await.status, StatusCode::BAD_REQUEST);
    // The peer never confirms a write.
    let delete = Request::delete(format!("{AIRPORTS}?filter=true&acks=2&timeout_ms=1"));
    let reply = rig.send(delete, "").await;
    assert_eq!(
        (reply.status, &reply.json()["deleted"]),
        (StatusCode::GATEWAY_TIMEOUT, &json!(2)),
        "{reply:?}"
    );
    assert!(ids(&rig.get(AIRPORTS).await).is_empty());
}

#[tokio::test]
async fn mistakes_in_a_query_are_explained() {
    let rig = rig().await;
    for (query, part) in [
        ("filter=doc.a%20=%201", "at character 7: = is not an operator"),
        ("filter=doc.a==args.b", "no value was passed for b"),
        ("args.b=1", "a filter, which is missing"),
        ("order=name", "expected fields, as in order=-doc.position.h,id"),
        ("fields=name", "expected fields, as in doc.name"),
        ("aggregate=median(doc.a)", "expected count, sum(doc.x)"),
        ("aggregate=count&order=doc.a", "expected a part of aggregate or group"),
        ("aggregate=count&group=day(doc.a,%27Mars%27)", "unknown time zone"),
        ("group=doc.a", "group can only be used with an aggregate"),
        ("explain=yes", "true or false"),
        ("after=a%2Fb", "after must be a document id"),
    ] {
        let reply = rig.get(&format!("{AIRPORTS}?{query}")).await;
        assert_eq!(reply.status, StatusCode::BAD_REQUEST, "{query}");
        assert!(reply.text.contains(part), "{query}: {}", reply.text);
    }
    for definition in
        [r#"{"fields":[]}"#, r#"{"geo":5}"#, "{}", r#"{"tree":"doc.a"}"#, r#"{"geo":"position"}"#]
    {
        let reply = rig.put_json("/api/v1/indexes/airports/x", definition).await;
        assert_eq!(reply.status, StatusCode::BAD_REQUEST, "{definition}");
        assert!(reply.text.contains("a definition is"), "{}", reply.text);
    }
    let value: Value = rig.put_json("/api/v1/documents/_indexes/x", "{}").await.json();
    assert_eq!(value["status"], 403);
}

#[tokio::test]
async fn order_and_functions_take_values_without_a_filter() {
    let rig = rig().await;
    let nearest = rig.get(&format!("{AIRPORTS}?order=distance(doc.position,49,args.lon)&args.lon=2")).await;
    assert_eq!(ids(&nearest), ["LFPG", "EDDF", "EDDM", "LSZH"]);
    let least = rig.get(&format!("{AIRPORTS}?aggregate=min(doc.elevation_ft*args.n)&args.n=2")).await.json();
    assert_eq!(least, json!({"collection": "airports", "groups": [{"min(doc.elevation_ft*args.n)": 728}]}));
    assert_eq!(rig.get(&format!("{AIRPORTS}?order=doc.name&args.n=2")).await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn answers_with_results_have_notes_about_what_is_left_out() {
    let rig = rig().await;
    for query in
        ["order=doc.nme", "fields=doc.nme", "aggregate=sum(doc.nme)", "aggregate=count&group=doc.nme"]
    {
        let answer = rig.get(&format!("{AIRPORTS}?{query}")).await.json();
        assert_eq!(
            answer["notes"],
            json!(["no examined document has doc.nme; check the spelling"]),
            "{query}"
        );
    }
    let answer = rig.send(Request::delete(format!("{AIRPORTS}?filter=!doc.position")), "").await.json();
    assert!(answer["deleted"] == 1 && answer["notes"].to_string().contains("has(doc.position)"), "{answer}");
    assert_eq!(ids(&rig.get(AIRPORTS).await), ["EDDF", "EDDM", "LFPG"]);
}
