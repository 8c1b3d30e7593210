//! The route for one device of a fleet.

use std::collections::BTreeSet;
use std::fmt::Display;

use axum::Json;
use peat_mesh_runtime::{DeviceConnection, DeviceStatus, SpaceUse};
use serde::Serialize;
use utoipa::ToSchema;

use super::fleet::FleetDevice;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::deadlines::print_ttl;
use crate::request::{NodeKey, Params};
use crate::response::annotations::Fails;

/// Everything that the hubs know about a leaf, as of its last contact.
#[derive(Serialize, ToSchema)]
pub(crate) struct DevicePage {
    #[serde(flatten)]
    row: FleetDevice,
    /// What the device receives. `*` stands for all collections. Null if the hubs no longer have the secret
    /// that signed its invitation.
    read: Option<Vec<String>>,
    /// What the device may write.
    write: Option<Vec<String>>,
    /// Where the device may still have documents that it is no longer allowed to read or write. Omitted if
    /// there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    withdrawn: Option<WithdrawnData>,
    /// How often the device syncs, such as `15m`. This is its own setting, or else its group's. Null if it
    /// stays connected.
    sync_interval: Option<String>,
    /// How long the device's node had been running at the last contact. Receiving new permissions, secrets or
    /// addresses restarts the node.
    uptime_secs: Option<u64>,
    /// The space used on the file system of the device's data folder. This field and the next two are null
    /// until the device has reported them.
    disk: Option<ListedSpace>,
    /// The space used by the device's document store.
    store: Option<ListedSpace>,
    /// The space used by the device's blobs.
    files: Option<ListedSpace>,
    /// How much of the device's quota on this hub its documents use. Null while the hub is counting them.
    store_share: Option<ListedSpace>,
    /// How much of the device's quota on this hub its blobs use.
    files_share: Option<ListedSpace>,
    /// The device's warnings and other problems.
    problems: Vec<ListedProblem>,
    /// The device's last 8 connections to any hub, newest first.
    connections: Vec<ListedConnection>,
    /// When and why this hub rejected the device's last attempt to connect. Null if it did not reject that
    /// attempt.
    refusal: Option<LastRefusal>,
    /// The other keys that have the same name and are not revoked.
    other_keys: Vec<FleetDevice>,
}

#[derive(Serialize, ToSchema)]
struct WithdrawnData {
    /// Collections and prefixes. `*` stands for all.
    collections: Vec<String>,
    /// A human-readable description of how to remove the documents.
    remedy: String,
}

/// Returns how to remove the withdrawn documents from devices in these groups.
pub(super) fn removal_remedy(groups: impl IntoIterator<Item = impl Display>) -> String {
    let orders =
        BTreeSet::from_iter(groups.into_iter().map(|group| format!("`group set {group} --remove-data`")));
    if orders.is_empty() {
        return "run `take --all --force` on the device".to_owned();
    }
    format!(
        "{} removes the data that a hub also has, once the device connects; on a \
         device without a group, run `take --all --force`",
        Vec::from_iter(orders).join(" and ")
    )
}

#[derive(Serialize, ToSchema)]
struct ListedSpace {
    bytes: u64,
    /// The size or limit. Null if there is none.
    bytes_max: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct ListedProblem {
    /// A warning, `pending`, `paused`, `ahead`, or the part of the device that has the problem, such as `store`.
    kind: String,
    /// A human-readable description of the cause.
    message: String,
}

#[derive(Serialize, ToSchema)]
struct ListedConnection {
    hub: String,
    /// How long ago the connection began.
    began_secs: u64,
    duration_secs: u64,
    /// Why the connection ended: `stopped`, `silence`, `reconnected`, `restarted`, `renewed`, `hub_stopped`,
    /// `moved`, `asleep`, `other` or `unknown`. Null while the connection is up.
    end: Option<&'static str>,
    /// A human-readable description of why the connection ended.
    reason: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct LastRefusal {
    /// How long ago this happened, to within a minute.
    ago_secs: u64,
    reason: String,
}

impl From<SpaceUse> for ListedSpace {
    fn from(SpaceUse { bytes, bytes_max, .. }: SpaceUse) -> Self {
        Self { bytes, bytes_max }
    }
}

impl From<DeviceConnection> for ListedConnection {
    fn from(connection: DeviceConnection) -> Self {
        let (end, reason) = connection.end.unzip();
        Self {
            hub: connection.hub.to_string(),
            began_secs: connection.began.as_secs(),
            duration_secs: connection.duration.as_secs(),
            end,
            reason,
        }
    }
}

fn problems(device: &DeviceStatus) -> Vec<ListedProblem> {
    let leaf = &device.leaf;
    let warnings = leaf.warnings.iter().map(|warning| (warning.as_str(), warning.message().to_owned()));
    let stranded = leaf.stranded.iter().map(|stranded| ("stranded", stranded.to_string()));
    let paused =
        leaf.lost_settings.iter().map(|it| ("paused", format!("the hubs have lost {it}; {}", it.remedy())));
    let ahead = leaf.ahead.filter(|count| *count > 0);
    let ahead = ahead.map(|count| {
        ("ahead", format!("documents for which the device has changes that the hubs are missing: {count}"))
    });
    let own = device.problems.iter().map(|problem| (problem.kind.as_str(), problem.detail.clone()));
    let pending = leaf.pending.map(|reason| {
        ("pending", format!("it is waiting for `peat-mesh-node approve`, because {}", reason.message()))
    });
    let all = warnings.chain(pending).chain(stranded).chain(paused).chain(ahead);
    let listed = |kind: &str, message| ListedProblem { kind: kind.to_owned(), message };
    all.map(|(kind, text)| listed(kind, text)).chain(own.map(|(kind, text)| listed(kind, text))).collect()
}

impl From<DeviceStatus> for DevicePage {
    fn from(device: DeviceStatus) -> Self {
        let names = |list: String| list.split_terminator(',').map(str::to_owned).collect();
        Self {
            problems: problems(&device),
            withdrawn: Some(device.withdrawn)
                .filter(|all| !all.is_empty())
                .map(|collections| WithdrawnData { collections, remedy: removal_remedy(&device.leaf.group) }),
            row: device.leaf.into(),
            read: device.rights.as_ref().map(|rights| names(rights.read())),
            write: device.rights.as_ref().map(|rights| names(rights.write())),
            sync_interval: device.sync_interval.map(print_ttl),
            uptime_secs: device.uptime.map(|uptime| uptime.as_secs()),
            disk: device.disk.map(Into::into),
            store: device.store.map(Into::into),
            files: device.files.map(Into::into),
            store_share: device.store_share.map(Into::into),
            files_share: device.files_share.map(Into::into),
            connections: device.connections.into_iter().map(Into::into).collect(),
            refusal: device.refusal.map(|(ago, reason)| LastRefusal { ago_secs: ago.as_secs(), reason }),
            other_keys: device.other_keys.into_iter().map(Into::into).collect(),
        }
    }
}

/// Returns a leaf's permissions, space, problems and recent connections, given its name or key.
///
/// If several keys have the name, you get the one that connected most recently. The client must be an admin,
/// or have the permission `read=_fleet`.
#[utoipa::path(
    get, path = "/api/v1/fleet/devices/{*id}", tag = "Status", operation_id = "get_device", params(NodeKey),
    responses((status = 200, description = "The device", body = DevicePage), Fails<404>),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    NodeKey(id): NodeKey,
    params: Params,
) -> Result<Json<DevicePage>, ApiError> {
    let [] = params.only([])?;
    let device = node.device(&id).await?.ok_or(ApiError::NoLeaf { id })?;
    Ok(Json(device.into()))
}
