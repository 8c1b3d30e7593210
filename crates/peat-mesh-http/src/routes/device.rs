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

/// A leaf with all that the hubs know about it, as of its last contact.
#[derive(Serialize, ToSchema)]
pub(crate) struct DevicePage {
    #[serde(flatten)]
    row: FleetDevice,
    /// What it receives. `*` stands for all. Null if the hubs no longer have the secret of its invitation.
    read: Option<Vec<String>>,
    /// What it may write.
    write: Option<Vec<String>>,
    /// Where it can still have documents that it may neither read nor write. Missing if there is no such place.
    #[serde(skip_serializing_if = "Option::is_none")]
    withdrawn: Option<WithdrawnData>,
    /// How often it syncs, such as `15m`: its own setting, or else that of its group. Null if it stays connected.
    sync_interval: Option<String>,
    /// How long its node had run at the last contact. A renewal restarts the node.
    uptime_secs: Option<u64>,
    /// The file system of its data folder. This field and the next two are null unless the device and its hub run version 0.5.
    disk: Option<ListedSpace>,
    /// The store of its documents.
    store: Option<ListedSpace>,
    /// Its blobs.
    files: Option<ListedSpace>,
    /// What its documents use of its share of this hub. Null while the hub counts them.
    store_share: Option<ListedSpace>,
    /// What its blobs use of its share of this hub.
    files_share: Option<ListedSpace>,
    /// Its warnings, and what else is wrong.
    problems: Vec<ListedProblem>,
    /// Its last 8 connections to any hub, the newest one first.
    connections: Vec<ListedConnection>,
    /// Null unless this hub has refused its last attempt to connect here.
    refusal: Option<LastRefusal>,
    /// The other keys with its name that are not revoked.
    other_keys: Vec<FleetDevice>,
}

#[derive(Serialize, ToSchema)]
struct WithdrawnData {
    /// Collections and prefixes. `*` stands for all.
    collections: Vec<String>,
    /// What removes the documents, for people.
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
        "{} removes the data that a hub also has, once the device connects with version 0.6 or later; on a \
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
    /// The cause, for people.
    message: String,
}

#[derive(Serialize, ToSchema)]
struct ListedConnection {
    hub: String,
    /// How long ago it began.
    began_secs: u64,
    duration_secs: u64,
    /// `stopped`, `silence`, `reconnected`, `restarted`, `renewed`, `hub_stopped`, `moved`, `asleep`, `other` or `unknown`. Null while it works.
    end: Option<&'static str>,
    /// Why it has ended, for people.
    reason: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct LastRefusal {
    /// How long ago it was, to within a minute.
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

/// Returns a leaf, by its name or key: its rights, its space, its problems and its last connections.
///
/// Of several keys with one name, this is the one that has connected last. Needs the admin right, or `read=_fleet`.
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
