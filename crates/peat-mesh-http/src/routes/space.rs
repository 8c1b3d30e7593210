//! The route and the metrics that say how full this node is.

use axum::Json;
use peat_mesh_runtime::{CollectionSpace, ResourceSpace, SpaceStatus, SpaceUnit};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use serde::Serialize;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::Params;

/// Most collections that a metric names. The smaller ones count as [`OTHER_COLLECTIONS`].
const COLLECTIONS_COUNT_MAX: usize = 100;
/// No collection can have this name.
const OTHER_COLLECTIONS: &str = "*";

#[derive(Serialize, ToSchema)]
pub(crate) struct NodeSpace {
    resources: Vec<ListedResource>,
    /// The largest first.
    collections: Vec<CollectionSize>,
}

#[derive(Serialize, ToSchema)]
struct ListedResource {
    /// `memory`, `disk`, `store`, `files`, `files_disk`, `folder`, `inodes` or `file_size`. Only the limits that apply to this node are
    /// listed, and later versions can add others.
    name: &'static str,
    /// What `bytes` and `bytes_max` count: `bytes`, or `inodes` for the resource of that name.
    unit: &'static str,
    /// What this node uses.
    bytes: u64,
    /// The most that it can use.
    bytes_max: u64,
    /// The part of `bytes` that causes no warning, because this leaf drops these files when it needs their space.
    droppable_bytes: u64,
    /// Roughly how long until the resource runs out. Null if the data is not growing, if expiry will stop the
    /// growth in time, and for the first 20 minutes after the node starts.
    full_in_secs: Option<u64>,
    /// Why an operator should act now, and what to do.
    warning: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct CollectionSize {
    name: String,
    documents: u64,
    /// The collection's size, including histories and deleted documents, but not indexes and blobs.
    bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResourceLabel {
    resource: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CollectionLabel {
    collection: String,
}

/// Reports how close this node is to each limit of its memory and its disk, and the size of each collection.
#[utoipa::path(
    get, path = "/api/v1/space", tag = "Status", operation_id = "get_space",
    responses((status = 200, description = "The use of space", body = NodeSpace)),
)]
pub(crate) async fn read(Caller(node): Caller, params: Params) -> Result<Json<NodeSpace>, ApiError> {
    let [] = params.only([])?;
    let space = node.space().await?;
    let resource =
        |ResourceSpace { resource, bytes, bytes_max, droppable_bytes, full_in, warning, .. }| {
            let full_in_secs = full_in.map(|time| time.as_secs());
            let (name, unit) = (resource.as_str(), resource.unit().as_str());
            ListedResource { name, unit, bytes, bytes_max, droppable_bytes, full_in_secs, warning }
        };
    let collection =
        |CollectionSpace { name, documents, bytes, .. }| CollectionSize { name, documents, bytes };
    Ok(Json(NodeSpace {
        resources: space.resources.into_iter().map(resource).collect(),
        collections: space.collections.into_iter().map(collection).collect(),
    }))
}

/// Adds the metrics. Unless `is_trusted`, they name no collection.
pub(crate) fn register(space: &SpaceStatus, is_trusted: bool, registry: &mut Registry) {
    let gauge = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let [used, max, used_inodes, max_inodes, full_in, warned]: [Family<ResourceLabel, Gauge>; 6] =
        Default::default();
    for one in &space.resources {
        let label = ResourceLabel { resource: one.resource.as_str() };
        let (used, max) = if one.resource.unit() == SpaceUnit::Inodes {
            (&used_inodes, &max_inodes)
        } else {
            (&used, &max)
        };
        used.get_or_create(&label).set(gauge(one.bytes));
        max.get_or_create(&label).set(gauge(one.bytes_max));
        warned.get_or_create(&label).set(one.warning.is_some().into());
        one.full_in.inspect(|time| _ = full_in.get_or_create(&label).set(gauge(time.as_secs())));
    }
    registry.register_with_unit("space_used", "Memory or disk space that this node uses", Unit::Bytes, used);
    registry.register_with_unit("space_max", "Most memory or disk space that it can use", Unit::Bytes, max);
    registry.register("space_used_inodes", "Inodes that this node uses", used_inodes);
    registry.register("space_max_inodes", "Most inodes that it can use", max_inodes);
    registry.register_with_unit(
        "space_full_in",
        "Time until growing data has used it up",
        Unit::Seconds,
        full_in,
    );
    registry.register("space_warning", "1 if the node is running out of it, else 0", warned);

    let [documents, bytes]: [Family<CollectionLabel, Gauge>; 2] = Default::default();
    for (place, one) in space.collections.iter().enumerate() {
        let name = if is_trusted && place < COLLECTIONS_COUNT_MAX { &one.name } else { OTHER_COLLECTIONS };
        let label = CollectionLabel { collection: name.to_owned() };
        documents.get_or_create(&label).inc_by(gauge(one.documents));
        bytes.get_or_create(&label).inc_by(gauge(one.bytes));
    }
    registry.register("collection_documents", "Documents in each collection", documents);
    registry.register_with_unit(
        "collection_stored",
        "Size of each collection in the store",
        Unit::Bytes,
        bytes,
    );
}
