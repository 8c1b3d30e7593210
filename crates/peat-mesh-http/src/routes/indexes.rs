//! Routes for indexes that applications define.

use axum::Json;
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{DocId, IndexInfo, Node};
use serde_json::Value;
use utoipa::IntoParams;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::json;
use crate::request::{CollectionInPath, Params, path, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// The collection and the name of an index, in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct IndexAddress {
    /// The collection with the documents.
    #[param(max_length = 64, pattern = r"^\.*[a-zA-Z0-9_-][a-zA-Z0-9_.-]*$", example = "airports")]
    collection: String,
    /// Any name, with the same characters as a document id.
    #[param(max_length = 64, pattern = r"^\.*[a-zA-Z0-9_-][a-zA-Z0-9_.-]*$", example = "by-country")]
    name: String,
}

impl<S: Send + Sync> FromRequestParts<S> for IndexAddress {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let (collection, name) = path(parts, state).await?;
        Ok(Self { collection, name })
    }
}

/// Lists the indexes of a collection.
#[utoipa::path(
    get, path = "/api/v1/indexes/{collection}", tag = "Indexes", operation_id = "list_indexes", params(CollectionInPath),
    responses((status = 200, description = "All indexes", body = json::Indexes)),
)]
pub(crate) async fn list(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let indexes = node.collection::<Value>(&collection)?.indexes().await?;
    let indexes = indexes.into_iter().map(json::Index::from).collect();
    Ok(Json(json::Indexes { collection: &collection, indexes }).into_response())
}

/// Returns an index, and this node's progress in building it.
#[utoipa::path(
    get, path = "/api/v1/indexes/{collection}/{name}", tag = "Indexes", operation_id = "get_index",
        params(IndexAddress),
    responses((status = 200, description = "The index", body = json::Index), Fails<404>),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    IndexAddress { collection, name }: IndexAddress,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    Ok(Json(json::Index::from(find(&node, &collection, &name).await?)).into_response())
}

async fn find(node: &Node, collection: &str, name: &str) -> Result<IndexInfo, ApiError> {
    let indexes = node.collection::<Value>(collection)?.indexes().await?;
    let missing = || ApiError::NoIndex { collection: collection.to_owned(), name: name.to_owned() };
    indexes.into_iter().find(|index| index.name == name).ok_or_else(missing)
}

/// Defines an index.
///
/// The definition replicates, and each node builds its own index in the background. There can be up to 256
/// indexes across all collections.
#[utoipa::path(
    put, path = "/api/v1/indexes/{collection}/{name}", tag = "Indexes", operation_id = "put_index",
        params(IndexAddress),
    request_body = json::IndexDefinition,
    responses(
        (status = 200, description = "The index existed before", body = json::Index),
        (status = 201, description = "The index is new and complete", body = json::Index),
        (status = 202, description = "This node is building the index", body = json::Index),
        Fails<408, 413, 415, 422, 500, 507>,
    ),
)]
pub(crate) async fn write(
    app: AppState,
    IndexAddress { collection, name }: IndexAddress,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let definition: Value = read_json(&app, &headers, body, "a definition").await?;
    let is_new = app.node.collection::<Value>(&collection)?.define_index(&name, &definition).await?;
    let index = find(&app.node, &collection, &name).await?;
    let status = match (index.is_complete, is_new) {
        (false, _) => StatusCode::ACCEPTED,
        (true, true) => StatusCode::CREATED,
        (true, false) => StatusCode::OK,
    };
    Ok((status, Json(json::Index::from(index))).into_response())
}

/// Deletes an index from all nodes.
#[utoipa::path(
    delete, path = "/api/v1/indexes/{collection}/{name}", tag = "Indexes", operation_id = "delete_index",
    params(IndexAddress),
    responses((status = 204, description = "The index is deleted"), Fails<404, 500, 507>),
)]
pub(crate) async fn delete(
    Caller(node): Caller,
    IndexAddress { collection, name }: IndexAddress,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    DocId::new(&collection, &name)?;
    match node.collection::<Value>(&collection)?.delete_index(&name).await {
        Err(peat_mesh_runtime::WriteError::NotFound(_)) => Err(ApiError::NoIndex { collection, name }),
        deleted => {
            deleted?;
            Ok(StatusCode::NO_CONTENT.into_response())
        }
    }
}
