//! Routes for the collections that this node keeps.

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use peat_mesh_runtime::{Eviction, Take, TakeStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"collections": null}))]
struct TakeBody {
    /// The complete list of collections to store. Use null or `["*"]` for all collections.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    collections: Option<Vec<String>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TakenList {
    /// The collections that this node is set to store, or null for all collections.
    collections: Option<Vec<String>>,
    /// The other collections that this node still has, and those with documents outside its invitation.
    evicting: Vec<EvictedCollection>,
    /// The collections with hidden documents that `force` does not remove. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    staying: Vec<EvictedCollection>,
    /// The collections of which the invitation of this node allows only some ids. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    parts: Vec<TakenPart>,
}

#[derive(Serialize, ToSchema)]
struct TakenPart {
    collection: String,
    prefixes: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct EvictedCollection {
    collection: String,
    /// Documents that are still on this node, including deleted ones.
    documents: u64,
    /// Documents that no peer has confirmed yet.
    unconfirmed: u64,
    /// What the eviction waits for.
    reason: String,
}

fn answer(status: TakeStatus) -> Json<TakenList> {
    let evicted = |Eviction { collection, documents, unconfirmed, reason, .. }| EvictedCollection {
        collection,
        documents,
        unconfirmed,
        reason,
    };
    Json(TakenList {
        collections: status.take.names(),
        evicting: status.evicting.into_iter().map(evicted).collect(),
        staying: status.staying.into_iter().map(evicted).collect(),
        parts: status
            .parts
            .into_iter()
            .map(|(collection, prefixes)| TakenPart { collection, prefixes })
            .collect(),
    })
}

/// Returns the collections that this node is set to store, and why any others have not been evicted yet.
#[utoipa::path(
    get, path = "/api/v1/take", tag = "Documents", operation_id = "get_take",
    responses((status = 200, description = "The collections", body = TakenList)),
)]
pub(crate) async fn read(Caller(node): Caller, params: Params) -> Result<Json<TakenList>, ApiError> {
    let [] = params.only([])?;
    Ok(answer(node.take_status()?))
}

/// Sets the collections that this node stores. The node evicts every other collection once peers have
/// confirmed all its documents.
#[utoipa::path(
    put, path = "/api/v1/take", tag = "Documents", operation_id = "put_take", request_body = TakeBody,
    params(("force" = Option<bool>, Query, description = "Evict without asking peers. Writes that only this node has are lost")),
    responses((status = 200, description = "The list applies, and evictions have begun", body = TakenList), Fails<408, 413, 415, 507>),
)]
pub(crate) async fn write(
    app: AppState,
    Caller(node): Caller,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<TakenList>, ApiError> {
    let [force] = params.only(["force"])?;
    let is_forced = force.map_or(Ok(false), |text| text.parse());
    let is_forced = is_forced.map_err(|_| ApiError::Malformed("force must be true or false".to_owned()))?;
    let TakeBody { collections } =
        read_json(&app, &headers, body, r#"{"collections":["positions"]}"#).await?;
    let take = collections.filter(|names| names != &["*"]).map_or(Ok(Take::ALL), Take::only);
    let take = take.map_err(|error| ApiError::Malformed(error.to_string()))?;
    Ok(answer(if is_forced { node.take_by_force(take).await? } else { node.take(take).await? }))
}
