//! Routes for the settings of collections: history and expiry.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::checks::FileSettings;
use peat_mesh_runtime::{CollectionGap, CollectionSettings, Error, History, Node};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::deadlines::{parse_ttl, print_ttl};
use crate::request::{CollectionInPath, Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// `full` keeps every change of a document. `latest` keeps only the current fields.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum HistoryKind {
    Full,
    Latest,
}

impl From<History> for HistoryKind {
    fn from(history: History) -> Self {
        if history == History::Latest { Self::Latest } else { Self::Full }
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"history": "latest", "ttl": "1h"}))]
struct WantedSettings {
    /// If you omit this field, the collection keeps its current history setting.
    history: Option<HistoryKind>,
    /// How long after their last write documents expire, as a duration such as `90s`, `10m`, `1h` or `30d`,
    /// or as a number of seconds.
    ttl: Option<Value>,
}

#[derive(Serialize, ToSchema)]
struct ConfiguredCollection {
    name: String,
    history: HistoryKind,
    /// How long after their last write documents expire. Null if they expire only when a write sets a
    /// deadline.
    ttl: Option<String>,
    /// Number of hidden documents, which were written by nodes that did not know the current history setting.
    /// Null unless the caller is an admin.
    aside: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct ConfiguredCollections {
    collections: Vec<ConfiguredCollection>,
}

#[derive(Serialize, ToSchema)]
struct AdoptionReport {
    adopted: u64,
    /// Number of documents that were skipped, because their id exists or was deleted.
    skipped: u64,
    /// Number of documents that were rejected, because they contain a counter or a mergeable text.
    refused: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct CollectionSync {
    /// Whether this node has caught up with the peers that have the collection, or has no such peers.
    complete: bool,
    /// Why documents may be missing. Null if `complete` is true.
    reason: Option<String>,
    /// Whether the only reason is that this node cannot reach any of its peers, and the node is not a limited
    /// device. Such a node is a better choice for a client than a leaf that is cut off.
    lone_hub: bool,
    /// Present, and true, if the only reason is that this leaf is asleep between syncs and is not overdue.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    on_schedule: bool,
    /// Whether this node has any document of the collection, including a hidden one or a tombstone. Null
    /// unless the caller is an admin.
    used: Option<bool>,
    /// A peer that this node keeps failing to reach, or that does not send it the collection. Limited devices
    /// are not considered. Null if there is no such peer, or the caller is not an admin.
    unheard_peer: Option<String>,
    /// The known nodes with unlimited permissions that this node cannot reach. Null unless the caller is an
    /// admin.
    absent_hubs: Option<Vec<String>>,
}

async fn describe(node: &Node, name: String) -> Result<ConfiguredCollection, ApiError> {
    let collection = node.collection::<Value>(&name)?;
    let settings = collection.settings()?;
    let history = settings.history.into();
    let aside = if node.check_admin().is_ok() { Some(collection.aside_count().await?) } else { None };
    Ok(ConfiguredCollection { name, history, ttl: settings.ttl.map(print_ttl), aside })
}

/// Lists the collections without history.
#[utoipa::path(
    get, path = "/api/v1/collections", tag = "Documents", operation_id = "list_collection_settings",
    responses((status = 200, description = "All collections with `history: latest`", body = ConfiguredCollections)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let mut collections = Vec::new();
    for found in node.collections().await? {
        if found.history == History::Latest {
            collections.push(describe(&node, found.name).await?);
        }
    }
    Ok(Json(ConfiguredCollections { collections }).into_response())
}

/// Returns the settings of a collection.
#[utoipa::path(
    get, path = "/api/v1/collections/{collection}", tag = "Documents", operation_id = "get_collection_settings",
    params(CollectionInPath),
    responses((status = 200, description = "The settings", body = ConfiguredCollection)),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    CollectionInPath(name): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    Ok(Json(describe(&node, name).await?).into_response())
}

/// Sets a collection's history and expiry on all nodes.
///
/// Choose the history before the first write. You can change the `ttl` at any time, and it applies to later
/// writes.
#[utoipa::path(
    put, path = "/api/v1/collections/{collection}", tag = "Documents", operation_id = "put_collection_settings",
    params(CollectionInPath), request_body = WantedSettings,
    responses(
        (status = 200, description = "The collection has these settings", body = ConfiguredCollection),
        (status = 201, description = "The collection keeps no history from now on", body = ConfiguredCollection),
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
    let [] = params.only([])?;
    let example = r#"settings such as {"history":"latest","ttl":"1h"}"#;
    let WantedSettings { history, ttl } = read_json(&app, &headers, body, example).await?;
    let ttl =
        ttl.map(|ttl| ttl.as_str().map_or_else(|| parse_ttl(&ttl.to_string()), parse_ttl)).transpose()?;
    let collection = app.node.collection::<Value>(&name)?;
    let settings = match history {
        Some(HistoryKind::Full) => CollectionSettings::default(),
        Some(HistoryKind::Latest) => CollectionSettings::latest(),
        None => collection.settings()?,
    };
    let status =
        if collection.configure(settings.ttl(ttl)).await? { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(describe(&app.node, name).await?)).into_response())
}

/// Makes a collection's hidden documents visible, unless the collection already uses their id.
#[utoipa::path(
    post, path = "/api/v1/collections/{collection}/adopt", tag = "Documents", operation_id = "adopt_documents",
    params(CollectionInPath),
    responses((status = 200, description = "All documents are on disk", body = AdoptionReport), Fails<409, 500, 507>),
)]
pub(crate) async fn adopt(
    Caller(node): Caller,
    CollectionInPath(name): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let done = node.collection::<Value>(&name)?.adopt().await.map_err(|error| match error {
        Error::Read(error) => error.into(),
        Error::Write(error) => error.into(),
        other => ApiError::Corrupt(other.to_string()),
    })?;
    Ok(Json(AdoptionReport { adopted: done.adopted, skipped: done.skipped, refused: done.refused })
        .into_response())
}

/// The settings that a collection has from a file.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"ttl": "1h"}))]
struct AppliedSettings {
    ttl: Option<String>,
    retention: Option<String>,
}

/// Records which `ttl` and retention a collection has from a file, without changing them.
///
/// The command `apply` calls this, so that it can end these settings when a later file omits them.
#[utoipa::path(
    put, path = "/api/v1/collections/{collection}/applied", tag = "Documents", operation_id = "put_applied_settings",
    params(CollectionInPath), request_body = AppliedSettings,
    responses((status = 204, description = "The record is on disk"), Fails<408, 409, 413, 415, 507>),
)]
pub(crate) async fn applied(
    app: AppState,
    CollectionInPath(name): CollectionInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    let AppliedSettings { ttl, retention } = read_json(&app, &headers, body, "a ttl and a retention").await?;
    app.node.record_file_settings(&name, &FileSettings { ttl, retention }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns whether this node has all documents of a collection. Check this before you replace a local copy
/// with them.
#[utoipa::path(
    get, path = "/api/v1/collections/{collection}/sync", tag = "Documents", operation_id = "get_collection_sync",
    params(CollectionInPath),
    responses((status = 200, description = "This node receives the collection", body = CollectionSync), Fails<409, 422, 500>),
)]
pub(crate) async fn sync(
    Caller(node): Caller,
    CollectionInPath(name): CollectionInPath,
    params: Params,
) -> Result<Json<CollectionSync>, ApiError> {
    let [] = params.only([])?;
    let collection = node.collection::<Value>(&name)?;
    let gap = collection.gap()?;
    let lone_hub = matches!(gap, Some(CollectionGap::Alone(_))) && !node.has_limited_rights();
    let on_schedule = matches!(gap, Some(CollectionGap::Alone(_) | CollectionGap::Behind(_)))
        && node.sleep_status().is_some_and(|sleep| sleep.is_on_time);
    let reason = match gap {
        Some(gap @ CollectionGap::NotReceived) => {
            return Err(ApiError::Refused(format!("{gap} {name:?}; use another node")));
        }
        gap => gap.map(|gap| gap.to_string()),
    };
    // The store is read last, so that it has what the peers have sent until now.
    let (unheard_peer, used) = match node.check_admin() {
        Ok(()) => (collection.unheard_peer()?, Some(collection.is_used().await?)),
        Err(_) => (None, None),
    };
    let absent_hubs = super::erase::absent_hubs(&collection).ok();
    Ok(Json(CollectionSync {
        complete: reason.is_none(),
        reason,
        lone_hub,
        on_schedule,
        used,
        unheard_peer,
        absent_hubs,
    }))
}
