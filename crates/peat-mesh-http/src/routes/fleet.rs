//! Routes for the devices of a fleet.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use peat_mesh_core::limits;
use peat_mesh_runtime::{EndpointId, LeafStatus, NodeName, RequiredSetting};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::json::{self, StrandedCollection};
use crate::request::{Params, number, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedFleet {
    /// Number of leaves that are not revoked, with the pending devices.
    count: usize,
    /// How many of them are connected to a hub.
    connected: usize,
    /// How many of them are in sync with their hub.
    in_sync: usize,
    /// How many of them sleep until their next sync, and are not overdue. Only present if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    asleep: Option<usize>,
    /// The sum of their `ahead`.
    ahead: u64,
    /// How many of them have each warning. Only present if there are any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    warnings: BTreeMap<String, usize>,
    /// How many of them match the search.
    matches: usize,
    /// The settings that leaves have, and of which the hubs have no trace. Only present if there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    lost_settings: Vec<LostSetting>,
    devices: Vec<FleetDevice>,
}

#[derive(Serialize, ToSchema)]
struct LostSetting {
    collection: String,
    /// `rule` or `history`.
    setting: &'static str,
    /// Number of leaves whose documents wait for it.
    devices: usize,
    /// The cause and the remedy, for people.
    message: String,
}

impl LostSetting {
    fn all(fleet: &[LeafStatus]) -> Vec<Self> {
        let mut counts = BTreeMap::<&RequiredSetting, usize>::new();
        for setting in fleet.iter().flat_map(|leaf| &leaf.lost_settings) {
            *counts.entry(setting).or_default() += 1;
        }
        counts.into_iter().map(|(setting, devices)| Self::new(setting, devices)).collect()
    }

    fn new(setting: &RequiredSetting, devices: usize) -> Self {
        let plural = if devices == 1 { "" } else { "s" };
        let remedy = setting.remedy();
        Self {
            collection: setting.collection().to_owned(),
            setting: if matches!(setting, RequiredSetting::Rule(_)) { "rule" } else { "history" },
            devices,
            message: format!(
                "Documents wait on {devices} device{plural}, because the hubs have lost {setting}; {remedy}"
            ),
        }
    }
}

/// A leaf, as its last hub has reported. Fields are null if it has never connected.
#[derive(Serialize, ToSchema)]
pub(super) struct FleetDevice {
    name: String,
    /// The endpoint id.
    key: String,
    /// `in_sync`, `syncing`, `paused`, `asleep`, `off`, `invited` if it has never connected, or `pending` if it waits for approval.
    state: &'static str,
    /// Only present if it is in a group. For a pending device, the group of its enrollment line.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    group: Option<String>,
    hub: Option<String>,
    connected: bool,
    /// Whether it is connected, and each end has all that it may get from the other.
    in_sync: bool,
    /// Up to a minute for a connected device.
    last_contact_secs: Option<u64>,
    last_in_sync_secs: Option<u64>,
    /// When its next sync is due (RFC 3339). Only present if it has hung up to sleep. An overdue device is `off`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    due_at: Option<String>,
    /// Documents on their way, in both directions. For a device that is off: those that this hub has for it.
    waiting: u64,
    /// UDP bytes that the hub has sent over the last connection.
    bytes_sent: u64,
    /// UDP bytes that the hub has received over the last connection.
    bytes_received: u64,
    version: Option<String>,
    /// Its system clock minus that of the hub.
    clock_ahead_secs: Option<i64>,
    /// Documents of which it has more than its hub, and which it cannot send. Null if one of the two runs version 0.3.
    ahead: Option<u64>,
    /// The collections that do not sync with it, because of `lost_settings`. Only present if there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    paused: Vec<String>,
    /// `duplicate`, `over_share`, `needs_upgrade`, `needs_invitation`, `refuses_writes`, `stranded_writes`, `outdated`,
    /// `not_renewed`, `hubs_unreached` or `group_lost`. Only present if there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<&'static str>,
    /// Up to 16 collections in which it has writes that it can no longer deliver. Only present if there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    stranded: Vec<StrandedCollection>,
    /// Only present, and true, if another key of this name has connected later. That one counts in deliveries and metrics.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    inactive_key: bool,
}

impl From<LeafStatus> for FleetDevice {
    fn from(leaf: LeafStatus) -> Self {
        let paused = BTreeSet::from_iter(leaf.lost_settings.iter().map(RequiredSetting::collection));
        Self {
            name: leaf.name.to_string(),
            key: leaf.key.to_string(),
            state: leaf.state().as_str(),
            group: leaf.group.map(|group| group.to_string()),
            hub: leaf.hub.map(|hub| hub.to_string()),
            connected: leaf.is_connected,
            in_sync: leaf.is_in_sync,
            last_contact_secs: leaf.last_contact.map(|age| age.as_secs()),
            last_in_sync_secs: leaf.last_in_sync.map(|age| age.as_secs()),
            due_at: json::deadline(leaf.due_at),
            waiting: leaf.documents_waiting,
            bytes_sent: leaf.bytes_sent,
            bytes_received: leaf.bytes_received,
            version: leaf.version,
            clock_ahead_secs: leaf.clock_ahead_secs,
            ahead: leaf.ahead,
            warnings: leaf.warnings.iter().map(|warning| warning.as_str()).collect(),
            paused: paused.into_iter().map(str::to_owned).collect(),
            stranded: leaf.stranded.into_iter().map(Into::into).collect(),
            inactive_key: leaf.is_inactive_key,
        }
    }
}

/// `text` is in lower case. Only a longer text finds a key, because most keys have any short number.
fn is_match(leaf: &LeafStatus, text: &str) -> bool {
    let names = [&leaf.name].into_iter().chain(&leaf.group).chain(&leaf.hub).map(NodeName::as_str);
    names.chain(leaf.version.as_deref()).any(|name| name.to_lowercase().contains(text))
        || warning_names(leaf).any(|warning| warning == text)
        || ["pending", "asleep"].contains(&text) && leaf.state().as_str() == text
        || text.len() >= KEY_DIGITS_MIN && leaf.key.to_string().contains(text)
}

fn warning_names(leaf: &LeafStatus) -> impl Iterator<Item = &'static str> {
    leaf.warnings.iter().map(|warning| warning.as_str())
}

/// Fewest hex digits that find a key.
const KEY_DIGITS_MIN: usize = 6;

type DeviceOrder = fn(&LeafStatus, &LeafStatus) -> Ordering;

/// The fields to sort by. "Never" is the longest time ago.
const ORDERS: [(&str, DeviceOrder); 15] = [
    ("name", |a, b| a.name.cmp(&b.name)),
    ("key", |a, b| a.key.cmp(&b.key)),
    ("group", |a, b| a.group.cmp(&b.group)),
    ("hub", |a, b| a.hub.cmp(&b.hub)),
    ("connected", |a, b| (a.is_connected, a.is_asleep).cmp(&(b.is_connected, b.is_asleep))),
    ("in_sync", |a, b| a.is_in_sync.cmp(&b.is_in_sync)),
    ("last_contact_secs", |a, b| by_age(a.last_contact, b.last_contact)),
    ("last_in_sync_secs", |a, b| by_age(a.last_in_sync, b.last_in_sync)),
    ("waiting", |a, b| a.documents_waiting.cmp(&b.documents_waiting)),
    ("bytes_sent", |a, b| a.bytes_sent.cmp(&b.bytes_sent)),
    ("bytes_received", |a, b| a.bytes_received.cmp(&b.bytes_received)),
    ("version", |a, b| a.version.cmp(&b.version)),
    ("clock_ahead_secs", |a, b| a.clock_ahead_secs.cmp(&b.clock_ahead_secs)),
    ("ahead", |a, b| a.ahead.cmp(&b.ahead)),
    ("warnings", |a, b| warning_names(a).cmp(warning_names(b))),
];

fn by_age(a: Option<Duration>, b: Option<Duration>) -> Ordering {
    let secs = |age: Option<Duration>| age.map_or(u64::MAX, |age| age.as_secs());
    secs(a).cmp(&secs(b))
}

/// Lists the leaves of the formation. Each hub has the same list.
///
/// Needs the admin right, or `read=_fleet`.
#[utoipa::path(
    get, path = "/api/v1/fleet", tag = "Status", operation_id = "list_fleet",
    params(
        ("search" = Option<String>, Query, description = "A part of the name, group, hub or version, a warning, `pending`, `asleep`, or 6 digits of the key"),
        ("order" = Option<String>, Query, example = "-last_contact_secs",
            description = "A field of a device. A minus sign reverses the order. The default is `name`."),
        ("limit" = Option<u64>, Query, description = "Maximum number of devices. The default is all.", maximum = 100_000),
    ),
    responses((status = 200, description = "The devices", body = ListedFleet)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Json<ListedFleet>, ApiError> {
    let [search, order, limit] = params.only(["search", "order", "limit"])?;
    let limit =
        limit.map(|text| number("limit", &text, 0, limits::LEAF_REPORTS_COUNT_MAX as u64)).transpose()?;
    let order = order.as_deref().unwrap_or("name");
    let (is_reversed, field) = order.strip_prefix('-').map_or((false, order), |field| (true, field));
    let Some((_, compare)) = ORDERS.into_iter().find(|(name, _)| *name == field) else {
        let known = ORDERS.map(|(name, _)| name).join(", ");
        return Err(ApiError::Malformed(format!("cannot order by {field:?}; the fields are {known}")));
    };
    // What waits for a device that is off must be counted, which is spared for those that are not returned.
    let needs_all = ["waiting", "last_in_sync_secs"].contains(&field);
    let list = move || {
        let mut leaves = if needs_all { node.fleet() } else { node.reported_fleet() };
        let lost_settings = LostSetting::all(&leaves);
        let (count, search) = (leaves.len(), search.unwrap_or_default().trim().to_lowercase());
        let connected = leaves.iter().filter(|leaf| leaf.is_connected).count();
        let in_sync = leaves.iter().filter(|leaf| leaf.is_in_sync).count();
        let asleep = Some(leaves.iter().filter(|leaf| leaf.is_asleep).count()).filter(|count| *count > 0);
        let ahead = leaves.iter().filter_map(|leaf| leaf.ahead).fold(0, u64::saturating_add);
        let mut warnings = BTreeMap::new();
        for warning in leaves.iter().flat_map(warning_names) {
            *warnings.entry(warning.to_owned()).or_default() += 1;
        }
        leaves.retain(|leaf| search.is_empty() || is_match(leaf, &search));
        leaves.sort_by(|a, b| if is_reversed { compare(b, a) } else { compare(a, b) });
        let matches = leaves.len();
        leaves.truncate(limit.map_or(usize::MAX, |limit| limit as usize));
        if !needs_all {
            node.add_waiting(&mut leaves);
        }
        let devices = leaves.into_iter().map(FleetDevice::from).collect();
        Json(ListedFleet {
            count,
            connected,
            in_sync,
            asleep,
            ahead,
            warnings,
            matches,
            lost_settings,
            devices,
        })
    };
    tokio::task::spawn_blocking(list).await.map_err(|_| ApiError::Stopping)
}

/// A device, as `/fleet` lists it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DeviceAhead {
    #[schema(pattern = "^[0-9a-f]{64}$")]
    key: String,
    /// If the device has reported another number since, the request gets 409.
    ahead: u64,
}

/// Orders a leaf to drop the documents by which it is ahead. Revocations stay.
#[utoipa::path(
    post, path = "/api/v1/fleet/drop-ahead", tag = "Status", operation_id = "drop_ahead",
    request_body(content = DeviceAhead, example = json!({"key": "7".repeat(64), "ahead": 2})),
    responses((status = 204, description = "The order is stored, and applies when the device is connected to any hub"),
        Fails<408, 409, 413, 415, 507>),
)]
pub(crate) async fn drop_ahead(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    let DeviceAhead { key, ahead } = read_json(&app, &headers, body, r#"{"key":"…","ahead":3}"#).await?;
    let key = key.parse::<EndpointId>();
    let key = key.map_err(|_| ApiError::Malformed("key must have 64 hex digits".to_owned()))?;
    app.node.drop_ahead(key, ahead).await?;
    Ok(StatusCode::NO_CONTENT)
}
