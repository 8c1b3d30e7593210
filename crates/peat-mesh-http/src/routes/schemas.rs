//! Routes for the JSON Schemas of collections.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{UnfitDocument, WriteError};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{CollectionInPath, Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;
use crate::violations::ViolationJson;

#[derive(Serialize, ToSchema)]
struct CollectionSchema {
    collection: String,
    #[schema(value_type = Object)]
    schema: Value,
}

#[derive(Serialize, ToSchema)]
struct SchemaList {
    schemas: Vec<CollectionSchema>,
}

#[derive(Serialize, ToSchema)]
struct UnfitList {
    collection: String,
    /// Even if this is empty, later pages can have documents.
    documents: Vec<UnfitEntry>,
    /// Number of documents that were checked for this page.
    checked: u64,
    /// The value of `after` for the next page; null on the last one.
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct UnfitEntry {
    id: String,
    violations: Vec<ViolationJson>,
}

/// Lists the schemas of all collections.
#[utoipa::path(
    get, path = "/api/v1/schemas", tag = "Schemas", operation_id = "list_schemas",
    responses((status = 200, description = "All schemas", body = SchemaList)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let all = node.schemas()?.into_iter().map(|(collection, schema)| CollectionSchema { collection, schema });
    Ok(Json(SchemaList { schemas: all.collect() }).into_response())
}

/// Returns the schema of a collection.
#[utoipa::path(
    get, path = "/api/v1/schemas/{collection}", tag = "Schemas", operation_id = "get_schema", params(CollectionInPath),
    responses((status = 200, description = "The schema", body = CollectionSchema), Fails<404>),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let schema = node.collection::<Value>(&collection)?.schema()?;
    let schema = schema.ok_or_else(|| ApiError::NoSchema(collection.clone()))?;
    Ok(Json(CollectionSchema { collection, schema }).into_response())
}

/// Sets the JSON Schema of a collection on all nodes. Stored documents stay as they are.
#[utoipa::path(
    put, path = "/api/v1/schemas/{collection}", tag = "Schemas", operation_id = "put_schema", params(CollectionInPath),
    request_body(content = Object, example = json!({"properties": {"qty": {"type": "integer", "minimum": 1}}})),
    responses(
        (status = 200, description = "The schema applies now on this node", body = CollectionSchema),
        Fails<408, 413, 415, 507>,
    ),
)]
pub(crate) async fn write(
    app: AppState,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let schema: Value = read_json(&app, &headers, body, "a JSON Schema").await?;
    app.node.collection::<Value>(&collection)?.set_schema(&schema).await?;
    Ok(Json(CollectionSchema { collection, schema }).into_response())
}

/// Deletes the schema of a collection.
#[utoipa::path(
    delete, path = "/api/v1/schemas/{collection}", tag = "Schemas", operation_id = "delete_schema", params(CollectionInPath),
    responses((status = 204, description = "The schema is deleted"), Fails<404, 507>),
)]
pub(crate) async fn delete(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    match node.collection::<Value>(&collection)?.delete_schema().await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(WriteError::NotFound(_)) => Err(ApiError::NoSchema(collection)),
        Err(error) => Err(error.into()),
    }
}

/// Lists the documents of this node that do not fit the schema. One request checks up to 1,000 documents.
#[utoipa::path(
    get, path = "/api/v1/schemas/{collection}/violations", tag = "Schemas", operation_id = "list_violations",
    params(CollectionInPath, ("after" = Option<String>, Query, description = "The `next` of the page before.")),
    responses((status = 200, description = "A page of documents", body = UnfitList), Fails<404, 409, 422, 500>),
)]
pub(crate) async fn violations(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [after] = params.only(["after"])?;
    let page = node.collection::<Value>(&collection)?.check_schema(after).await?;
    let page = page.ok_or_else(|| ApiError::NoSchema(collection.clone()))?;
    let entry =
        |found: UnfitDocument| UnfitEntry { id: found.id, violations: ViolationJson::all(&found.violations) };
    let documents = page.documents.into_iter().map(entry).collect();
    Ok(Json(UnfitList { collection, documents, checked: page.checked, next: page.next }).into_response())
}
