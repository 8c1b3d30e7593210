//! Routes for the retention of collections.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::RetentionPolicy;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::headers::CHANGED;
use crate::request::deadlines::{parse_age, print_ttl};
use crate::request::{CollectionInPath, Params, flag, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"delete_after": "365d", "purge_after": "30d"}))]
struct WantedRetention {
    /// How long after its last change a document is deleted, such as `12h` or `365d`. If you omit this,
    /// documents are never deleted.
    delete_after: Option<String>,
    /// How long after its delete a document loses its history. If you omit this, the history is never purged.
    purge_after: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct CollectionRetention {
    collection: String,
    /// How long after its last change a document is deleted. Null means never.
    delete_after: Option<String>,
    /// How long after its delete a document loses its history. Null means never.
    purge_after: Option<String>,
    /// Always empty. The field remains because programs written for version 0.7 require it.
    older_nodes: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct RetentionList {
    collections: Vec<CollectionRetention>,
}

fn describe(collection: String, policy: RetentionPolicy) -> CollectionRetention {
    CollectionRetention {
        collection,
        delete_after: policy.delete_after.map(print_ttl),
        purge_after: policy.purge_after.map(print_ttl),
        older_nodes: Vec::new(),
    }
}

/// Lists the collections that have a retention policy.
#[utoipa::path(
    get, path = "/api/v1/retention", tag = "Documents", operation_id = "list_retention",
    responses((status = 200, description = "The collections, by name", body = RetentionList)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let policies = node.retention_policies().await?;
    let collections = policies.into_iter().map(|(name, policy)| describe(name, policy)).collect();
    Ok(Json(RetentionList { collections }).into_response())
}

/// Returns when the documents of a collection are deleted and purged.
#[utoipa::path(
    get, path = "/api/v1/retention/{collection}", tag = "Documents", operation_id = "get_retention", params(CollectionInPath),
    responses((status = 200, description = "The retention", body = CollectionRetention)),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    CollectionInPath(name): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let collection = node.collection::<Value>(&name)?;
    Ok(Json(describe(name, collection.retention().await?)).into_response())
}

/// Sets when the documents of a collection with history are deleted and purged. The policy also applies to
/// existing documents.
#[utoipa::path(
    put, path = "/api/v1/retention/{collection}", tag = "Documents", operation_id = "put_retention",
    params(
        CollectionInPath,
        ("force" = Option<bool>, Query, deprecated, description = "Accepted, but has no effect"),
        ("dry_run" = Option<bool>, Query, description = "Check the request without changing anything"),
    ),
    request_body = WantedRetention,
    responses(
        (status = 200, description = "The collection now has this retention policy", body = CollectionRetention),
        Fails<408, 409, 413, 415, 422, 500, 507>,
    ),
)]
pub(crate) async fn write(
    app: AppState,
    CollectionInPath(name): CollectionInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [force, dry_run] = params.only(["force", "dry_run"])?;
    flag("force", force)?;
    let example = r#"a retention such as {"delete_after":"365d","purge_after":"30d"}"#;
    let WantedRetention { delete_after, purge_after } = read_json(&app, &headers, body, example).await?;
    let policy = RetentionPolicy::default()
        .delete_after(delete_after.map(|text| parse_age("delete_after", &text)).transpose()?)
        .purge_after(purge_after.map(|text| parse_age("purge_after", &text)).transpose()?);
    let collection = app.node.collection::<Value>(&name)?;
    let is_changed = if flag("dry_run", dry_run)? {
        collection.check_retention(policy)?;
        false
    } else {
        collection.set_retention(policy).await?
    };
    let unchanged = (!is_changed).then_some([(CHANGED, "false")]);
    Ok((unchanged, Json(describe(name, policy))).into_response())
}

/// Removes a collection's retention policy, so that the collection keeps everything from now on.
#[utoipa::path(
    delete, path = "/api/v1/retention/{collection}", tag = "Documents", operation_id = "delete_retention",
    params(CollectionInPath),
    responses((status = 204, description = "The collection no longer has a retention policy"), Fails<409, 500, 507>),
)]
pub(crate) async fn delete(
    Caller(node): Caller,
    CollectionInPath(name): CollectionInPath,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    node.collection::<Value>(&name)?.set_retention(RetentionPolicy::default()).await?;
    Ok(StatusCode::NO_CONTENT)
}
