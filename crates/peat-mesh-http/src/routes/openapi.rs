//! The OpenAPI document, made from the annotations of all handlers, and the page that shows it.

use std::sync::LazyLock;

use axum::body::Bytes;
use axum::http::{Method, header};
use axum::response::IntoResponse;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use utoipa::OpenApi;

use super::documents::JSON;
use super::websocket::FirstMessage;
use super::websocket::comparison::ComparedParts;
use super::websocket::queries::Message;
use super::{backup, bulk};
use crate::auth;
use crate::error::ErrorBody;
use crate::json::{self, FormationEvent, LiveChange, PeerEvent, Progress, Resync};

/// The causes of all errors, by status.
const CAUSES: [(u16, &str); 18] = [
    (400, "The path, a parameter, a header or the body is not valid"),
    (401, "The token is missing or not valid"),
    (
        403,
        "The client does not have permission, a rule forbids the write, or a web page from another origin sent the request",
    ),
    (404, "The document, index, blob, upload, fetch or peer does not exist"),
    (408, "The request body did not arrive in time"),
    (
        409,
        "The request conflicts with the node's state. The node does not store the collection or is missing this version of the document, the blob is being fetched, the upload is at a different offset, the name was revoked, an erasure or retention policy needs the secret, or the documents by which a leaf is ahead are unknown or have changed",
    ),
    (410, "The edit's base could bring erased content back"),
    (
        412,
        "The document does not exist or has another version, which the response names. For an upload, the `Tus-Resumable` header is missing",
    ),
    (413, "The request body is too large"),
    (415, "The content type of the request body is missing or not supported"),
    (416, "The range is outside the blob"),
    (421, "The host in the request is not a name of this node, or a proxy has left its prefix in the path"),
    (
        422,
        "The document cannot be stored, the idempotency key belongs to another write, or the query would read or return too much",
    ),
    (426, "The request does not open a WebSocket"),
    (500, "A stored document is corrupt"),
    (
        502,
        "Peers sent only part of the blob, and the next request resumes the fetch. For a login, the provider cannot be reached",
    ),
    (503, "The node is too busy or is shutting down, or its store has failed"),
    (507, "The disk is full, or documents or blobs have reached this node's limit"),
];

/// Examples for members that have the same meaning in all schemas.
const EXAMPLES: [(&str, &str); 7] = [
    ("at", "2026-03-14T09:26:53.000Z"),
    ("by", "corp:anna"),
    ("collection", "airports"),
    ("cursor", "5f0c2a7d91e3b846-17"),
    ("filter", "doc.runways > 2"),
    ("hash", "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262"),
    ("node_id", "vehicle-7"),
];

#[derive(OpenApi)]
#[openapi(
    info(
        title = "peat-mesh",
        description = "Syncs JSON documents and files between machines. Every node serves this API.",
    ),
    tags(
        (name = "Documents", description = "JSON objects in collections. By default, each node has all of them."),
        (name = "Versions",
            description = "Earlier versions of documents, and values that lost to concurrent writes."),
        (name = "Indexes", description = "Indexes make queries faster. Every query also works without one."),
        (name = "Schemas", description = "A collection can have a JSON Schema, which clients' writes must match."),
        (name = "Bulk", description = "Read or write many documents in one request."),
        (name = "Events", description = "Changes as they happen."),
        (name = "Access", description = "Tokens for clients, and rules that decide who can read and write a document."),
        (name = "Blobs", description = "Files and other binary data. A blob is named by the hash of its content."),
        (name = "Status", description = "This node, its peers, and whether they are in sync."),
    ),
    components(schemas(
        ErrorBody, json::Acknowledged, json::Change, backup::SavedLine, bulk::lines::Line, FirstMessage, FormationEvent, LiveChange, Message,
            ComparedParts, PeerEvent, Progress, Resync,
    )),
)]
pub(crate) struct Api;

/// Lets objects without listed members have any, and adds [`EXAMPLES`]. Generators take such objects as empty otherwise.
fn complete_schemas(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(complete_schemas),
        Value::Object(members) => {
            if has_type(members, "object") && !members.contains_key("properties") {
                members.entry("additionalProperties").or_insert(true.into());
            }
            for (name, example) in EXAMPLES {
                let property =
                    members.get_mut("properties").and_then(|all| all.get_mut(name)?.as_object_mut());
                if let Some(property) = property.filter(|property| has_type(property, "string")) {
                    property.entry("example").or_insert(example.into());
                }
            }
            members
                .iter_mut()
                .filter(|(name, _)| *name != "example")
                .for_each(|(_, inner)| complete_schemas(inner));
        }
        _ => {}
    }
}

fn has_type(schema: &Map<String, Value>, wanted: &str) -> bool {
    // A value that can be null has a list of two types.
    schema.get("type").is_some_and(|kind| kind == wanted || kind[0] == wanted)
}

/// Adds to the document of the annotations what all routes have in common.
fn complete(mut api: Value) -> Value {
    let responses = CAUSES.map(|(status, cause)| {
        let schema = json!({ "$ref": "#/components/schemas/Error" });
        let mut response =
            json!({ "description": cause, "content": { "application/json": { "schema": schema } } });
        if status == 503 {
            let description = "Seconds to wait before retrying. Omitted if the node is not busy.";
            response["headers"] =
                json!({ "Retry-After": { "description": description, "schema": { "type": "integer" } } });
        }
        (status.to_string(), response)
    });
    api["components"]["responses"] = Value::Object(responses.into_iter().collect());
    api["components"]["securitySchemes"] = json!({
        "token": {
            "type": "http", "scheme": "bearer", "bearerFormat": "JWT",
            "description": "A token from `peat-mesh-node token create`, or from an OpenID Connect provider",
        },
    });
    // The empty entry stands for open nodes, anonymous rights, and the cookie of a browser.
    api["security"] = json!([{ "token": [] }, {}]);
    complete_schemas(&mut api);
    let Some(Value::Object(paths)) = api.get_mut("paths").map(Value::take) else { return api };
    for (path, mut item) in paths {
        let groups = ["documents/", "query", "export", "events", "ws"];
        let not_taken =
            groups.iter().any(|group| path.starts_with(&format!("/api/v1/{group}"))).then_some(409);
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            if method.to_uppercase().parse().is_ok_and(|method: Method| auth::is_public(&method, &path)) {
                operation["security"] = json!([]);
            }
            // Each request is checked before its route, and clients beyond the limit of connections get 503.
            for status in
                [400, 401, 403, 421, 503].into_iter().chain(not_taken).map(|status| status.to_string())
            {
                if operation["responses"].get(&status).is_none() {
                    operation["responses"][&status] =
                        json!({ "$ref": format!("#/components/responses/{status}") });
                }
            }
            for parameter in
                operation.get_mut("parameters").and_then(Value::as_array_mut).into_iter().flatten()
            {
                // A parameter can be missing, but `null` would be a text.
                if let Some([kind, _]) = parameter["schema"]["type"].as_array().map(Vec::as_slice) {
                    parameter["schema"]["type"] = kind.clone();
                }
            }
        }
        // OpenAPI has no parameters with slashes.
        api["paths"][path.replace("{*", "{")] = item;
    }
    api
}

/// Returns the OpenAPI document of all routes.
#[utoipa::path(
    get, path = "/api/v1/openapi.json", tag = "Status", operation_id = "get_openapi",
    responses((status = 200, description = "This document", body = Object, content_type = "application/json")),
)]
pub(crate) async fn document() -> impl IntoResponse {
    static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| {
        let api = serde_json::to_value(super::all().into_openapi()).unwrap_or_default();
        complete(api).to_string().into()
    });
    ([JSON], DOCUMENT.clone())
}

/// Returns a page that shows the OpenAPI document.
#[utoipa::path(
    get, path = "/api/docs", tag = "Status", operation_id = "get_docs",
    responses((status = 200, description = "The page", body = String, content_type = "text/html")),
)]
pub(crate) async fn page() -> impl IntoResponse {
    const PAGE: &str = include_str!("docs.html");
    /// Allows only the script and the style in the page, and requests to this node.
    static POLICY: LazyLock<String> = LazyLock::new(|| {
        let source = |start, end| {
            let rest = PAGE.split_once(start).map_or("", |(_, rest)| rest);
            let text = rest.split_once(end).map_or("", |(text, _)| text);
            format!("'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text)))
        };
        format!(
            "default-src 'none'; connect-src 'self'; script-src {}; style-src {}; base-uri 'none'; form-action 'none'; \
             frame-ancestors 'none'",
            source("<script type=\"module\">", "</script>"),
            source("<style>", "</style>"),
        )
    });
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, PAGE)
}
