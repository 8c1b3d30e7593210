//! The OpenAPI document agrees with the routes, and the page loads nothing from other hosts.

use std::collections::BTreeSet;

use axum::http::Request;
use serde_json::Value;

use super::rig::Rig;

async fn document() -> Value {
    Rig::new().get("/api/v1/openapi.json").await.json()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().unwrap().iter()
}

/// Returns all values with this name, at any depth.
fn find<'a>(value: &'a Value, name: &str, found: &mut Vec<&'a Value>) {
    match value {
        Value::Object(object) => {
            found.extend(object.get(name));
            object.values().for_each(|value| find(value, name, found));
        }
        Value::Array(values) => values.iter().for_each(|value| find(value, name, found)),
        _ => {}
    }
}

#[tokio::test]
async fn document_has_the_methods_of_every_route() {
    let rig = Rig::new();
    for (path, item) in members(&document().await["paths"]) {
        let mut documented: BTreeSet<String> =
            members(item).map(|(method, _)| method.to_uppercase()).collect();
        if documented.contains("GET") {
            documented.insert("HEAD".to_owned());
        }
        let uri = path.replace(['{', '}'], "");
        // No route has this method, so the response lists the others. If there is no such path, the status is 404.
        let reply = rig.send(Request::builder().method("TRACE").uri(&uri), "").await;
        assert_eq!(reply.status, 405, "{uri}");
        let allowed: BTreeSet<String> = reply.header("allow").split(',').map(str::to_owned).collect();
        assert_eq!(documented, allowed, "{path}");
    }
    // `routes!` adds a route and its description. Only `route` could add one without the other.
    assert!(
        ![include_str!("../routes.rs"), include_str!("../server/router.rs")].concat().contains(".route(")
    );
}

#[tokio::test]
async fn document_is_complete() {
    let api = document().await;
    assert_eq!(api["openapi"], "3.1.0");
    let mut references = Vec::new();
    find(&api, "$ref", &mut references);
    for reference in references {
        let pointer = reference.as_str().unwrap().strip_prefix('#').unwrap();
        assert!(api.pointer(pointer).is_some(), "{reference} does not exist");
    }
    let mut ids = BTreeSet::new();
    for (path, item) in members(&api["paths"]) {
        for (method, operation) in members(item) {
            let id = operation["operationId"].as_str().unwrap();
            assert!(ids.insert(id.to_owned()), "{id} is not unique");
            assert!(operation["summary"].is_string(), "{method} {path} has no description");
            let parameters: Vec<&Value> = operation["parameters"].as_array().into_iter().flatten().collect();
            let in_path = parameters.iter().filter(|parameter| parameter["in"] == "path");
            let in_path: Vec<_> =
                in_path.map(|parameter| format!("{{{}}}", parameter["name"].as_str().unwrap())).collect();
            assert!(in_path.iter().all(|name| path.contains(name)), "{method} {path}");
            assert_eq!(in_path.len(), path.matches('{').count(), "{method} {path}");
            for parameter in parameters {
                assert!(parameter["description"].is_string(), "{method} {path}: {parameter}");
            }
        }
    }
}

#[tokio::test]
async fn a_name_with_a_slash_can_be_encoded() {
    let reply = Rig::new().get("/api/v1/peers/alpha%2Fpeat-mesh-1").await;
    assert_eq!(reply.json()["id"], "alpha/peat-mesh-1");
}

#[tokio::test]
async fn page_is_small_and_loads_nothing_from_other_hosts() {
    const PAGE_BYTES_MAX: usize = 30_000;
    let page = Rig::new().get("/api/docs").await;
    assert!(page.text.len() <= PAGE_BYTES_MAX, "{} bytes", page.text.len());
    assert!(!page.text.contains("://"));
    let policy = page.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'; connect-src 'self'; script-src 'sha256-"), "{policy}");
    // The hash of nothing: the tags in the page differ from those that the handler looks for.
    assert!(!policy.contains("47DEQpj8HBSa"), "{policy}");
    assert!(!page.text.contains(" style=") && !page.text.contains(" onclick="), "the policy refuses these");
}

#[tokio::test]
async fn generators_find_free_objects_tokens_and_examples() {
    let api = document().await;
    let put = &api["paths"]["/api/v1/documents/{collection}/{id}"]["put"];
    assert_eq!(put["requestBody"]["content"]["application/json"]["schema"]["additionalProperties"], true);
    assert_eq!(api["components"]["securitySchemes"]["token"]["scheme"], "bearer");
    assert!(api["security"][0]["token"].is_array() && put["security"].is_null());
    assert_eq!(api["paths"]["/api/v1/health"]["get"]["security"], Value::Array(Vec::new()));
    let mut bodies = Vec::new();
    find(&api, "requestBody", &mut bodies);
    for body in bodies.iter().filter_map(|body| body["content"].get("application/json")) {
        let named = body["schema"]["$ref"].as_str().and_then(|name| api.pointer(&name[1..]));
        let mut examples = Vec::new();
        named.into_iter().chain([body]).for_each(|permit| find(permit, "example", &mut examples));
        assert!(!examples.is_empty(), "{body} has no example");
    }
}
