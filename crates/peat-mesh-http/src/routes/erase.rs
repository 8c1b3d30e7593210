//! Routes that erase a document, or all documents of a collection.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{Collection, Node, WriteError};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::collections::HistoryKind;
use super::device::removal_remedy;
use super::documents::{if_match_tags, parse_version};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::json;
use crate::request::acks::WriteConcern;
use crate::request::{CollectionInPath, DocumentInPath, Params, flag};
use crate::response::annotations::Fails;

#[derive(Serialize, ToSchema)]
struct ErasedDocument {
    collection: String,
    id: String,
    version: String,
    /// False if nothing was left to erase.
    changed: bool,
    /// Names of the nodes that are known to have the erasure on disk.
    nodes: Vec<String>,
    history: HistoryKind,
    /// Always empty. The field remains because programs written for version 0.7 require it.
    older_nodes: Vec<String>,
    /// The known nodes with unlimited permissions that this node cannot reach. Any of their edits that this
    /// node has not received are dropped.
    absent_hubs: Vec<String>,
    /// The earlier and later ids of a moved document. They keep their copy of the content until you erase them, too. Null if a
    /// history could not be read.
    other_ids: Option<Vec<String>>,
    /// The devices that have lost permission to read this content, but may still have a copy. Omitted if
    /// there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreached: Option<UnreachedDevices>,
}

#[derive(Serialize, ToSchema)]
struct DroppedCollection {
    collection: String,
    /// Number of documents that this request has erased, including deleted and hidden ones.
    erased: u64,
    history: HistoryKind,
    /// Always empty. The field remains because programs written for version 0.7 require it.
    older_nodes: Vec<String>,
    /// The devices that have lost permission to read this content, but may still have a copy. Omitted if
    /// there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreached: Option<UnreachedDevices>,
}

#[derive(Serialize, ToSchema)]
struct UnreachedDevices {
    /// The names of the devices.
    devices: Vec<String>,
    /// A human-readable description of how to remove their copies.
    remedy: String,
}

fn unreached(
    node: &Node,
    collection: &Collection,
    id: Option<&str>,
) -> Result<Option<UnreachedDevices>, ApiError> {
    let names = collection.unreached_devices(id)?;
    if names.is_empty() {
        return Ok(None);
    }
    let mut fleet = node.reported_fleet();
    fleet.retain(|leaf| !leaf.is_inactive_key && names.binary_search(&leaf.name).is_ok());
    let remedy = removal_remedy(fleet.iter().filter_map(|leaf| leaf.group.as_ref()));
    Ok(Some(UnreachedDevices { devices: names.iter().map(ToString::to_string).collect(), remedy }))
}

pub(super) fn absent_hubs(collection: &Collection) -> Result<Vec<String>, ApiError> {
    Ok(collection.absent_hubs()?.iter().map(ToString::to_string).collect())
}

/// Permanently removes a document, its history and its files from all nodes. This cannot be undone.
///
/// You can also erase a document that is already deleted. Edits that this node has not received yet are
/// dropped. With `history: latest`, an erasure is a delete, after which this node compacts its store.
///
/// With `keep=current`, the node first waits up to 30 seconds to catch up with the other hubs, and responds
/// with 409 if it cannot.
#[utoipa::path(
    post, path = "/api/v1/documents/{collection}/{id}/erase", tag = "Documents", operation_id = "erase_document",
    params(
        DocumentInPath, WriteConcern,
        ("force" = Option<bool>, Query, description = "With `keep=current`, proceed even if this node has not caught up with the other hubs"),
        ("keep" = Option<String>, Query, description = "With `current`, erase only the history and keep the current content", pattern = "^current$"),
        ("If-Match" = Option<String>, Header, description = "Erase only if this node has this version"),
    ),
    responses(
        (status = 200, description = "The erasure is on disk", body = ErasedDocument),
        (status = 504, description = "Too few nodes confirmed the erasure in time. It is not rolled back.", body = json::Acknowledged),
        Fails<404, 409, 412, 422, 500, 507>,
    ),
)]
pub(crate) async fn document(
    Caller(node): Caller,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let [keep, force, acks, timeout_ms] = params.only(["keep", "force", "acks", "timeout_ms"])?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let collection = node.collection::<Value>(doc.collection())?;
    let mut erase = collection.erase(doc.key());
    if flag("force", force)? {
        erase = erase.even_if_behind();
    }
    match keep.as_deref() {
        None => {}
        Some("current") => erase = erase.keep_current(),
        Some(other) => return Err(ApiError::Malformed(format!("keep can only be current, not {other:?}"))),
    }
    for tag in if_match_tags(&headers) {
        erase = erase.if_version(parse_version("If-Match", &tag)?);
    }
    // The erasure removes the links. A history that cannot be read must not prevent it.
    let other_ids = collection.other_ids(doc.key()).await.ok();
    let erased = erase.replicas(acks.nodes).timeout(acks.timeout).await;
    // A client that gets 504, or no answer, cannot ask again.
    if let (Ok(_) | Err(WriteError::Unreplicated { .. }), Some(ids @ [_, ..])) =
        (&erased, other_ids.as_deref())
    {
        tracing::info!(%doc, other_ids = ids.join(" "), "The erased document has copies under other ids");
    }
    let receipt = match erased {
        Err(WriteError::Unreplicated { receipt, .. }) => {
            return Ok(acks.response(&node, &doc, &receipt, StatusCode::OK));
        }
        Err(WriteError::NotFound(doc)) if keep.is_none() => return Err(ApiError::NothingToErase { doc }),
        erased => erased?,
    };
    let body = ErasedDocument {
        collection: doc.collection().to_owned(),
        id: doc.key().to_owned(),
        version: receipt.version.to_string(),
        changed: receipt.changed,
        nodes: receipt.replicas.iter().map(ToString::to_string).collect(),
        history: collection.settings()?.history.into(),
        older_nodes: Vec::new(),
        absent_hubs: absent_hubs(&collection)?,
        other_ids,
        unreached: unreached(&node, &collection, Some(doc.key()))?,
    };
    Ok(Json(body).into_response())
}

/// Erases all of a collection's documents that this node has, on all nodes. This cannot be undone.
///
/// The rule and the other settings are kept. If the request is interrupted, repeat it.
#[utoipa::path(
    delete, path = "/api/v1/collections/{collection}", tag = "Documents", operation_id = "drop_collection",
    params(
        CollectionInPath,
        ("force" = Option<bool>, Query, deprecated, description = "Accepted, but has no effect"),
        ("confirm" = String, Query, description = "The name of the collection, repeated as a confirmation"),
    ),
    responses((status = 200, description = "All erasures are on disk", body = DroppedCollection), Fails<409, 422, 500, 507>),
)]
pub(crate) async fn collection(
    Caller(node): Caller,
    CollectionInPath(name): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [confirm, force] = params.only(["confirm", "force"])?;
    if confirm.as_ref() != Some(&name) {
        return Err(ApiError::Malformed(format!(
            "this erases all documents of the collection on all nodes, and cannot be undone; add confirm={name}"
        )));
    }
    let collection = node.collection::<Value>(&name)?;
    flag("force", force)?;
    let erased = node.stopping().run_until_cancelled(collection.erase_all()).await;
    let body = DroppedCollection {
        collection: name,
        erased: erased.ok_or(ApiError::Stopping)??,
        history: collection.settings()?.history.into(),
        older_nodes: Vec::new(),
        unreached: unreached(&node, &collection, None)?,
    };
    Ok(Json(body).into_response())
}
