//! The route that lists the devices of a fleet.

use std::cmp::Ordering;

use axum::Json;
use peat_mesh_core::limits;
use peat_mesh_runtime::LeafStatus;
use serde::Serialize;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{Params, number};

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedFleet {
    /// Number of leaves that are not revoked.
    count: usize,
    /// How many of them are connected to a hub.
    connected: usize,
    /// How many of them are in sync with their hub.
    in_sync: usize,
    /// How many of them match the search.
    matches: usize,
    devices: Vec<FleetDevice>,
}

/// A leaf, as its last hub has reported. Fields are null if it has never connected.
#[derive(Serialize, ToSchema)]
struct FleetDevice {
    name: String,
    /// The endpoint id.
    key: String,
    hub: Option<String>,
    connected: bool,
    /// Whether it is connected, and each end has all that it may get from the other.
    in_sync: bool,
    /// Up to a minute for a connected device.
    last_contact_secs: Option<u64>,
    last_in_sync_secs: Option<u64>,
    /// Documents that were on their way at the last contact, in both directions.
    waiting: u64,
    /// UDP bytes that the hub has sent over the last connection.
    bytes_sent: u64,
    /// UDP bytes that the hub has received over the last connection.
    bytes_received: u64,
    version: Option<String>,
    /// Its system clock minus that of the hub.
    clock_ahead_secs: Option<i64>,
}

impl From<LeafStatus> for FleetDevice {
    fn from(leaf: LeafStatus) -> Self {
        Self {
            name: leaf.name.to_string(),
            key: leaf.key.to_string(),
            hub: leaf.hub.map(|hub| hub.to_string()),
            connected: leaf.is_connected,
            in_sync: leaf.is_in_sync,
            last_contact_secs: leaf.last_contact.map(|age| age.as_secs()),
            last_in_sync_secs: leaf.last_in_sync.map(|age| age.as_secs()),
            waiting: leaf.documents_waiting,
            bytes_sent: leaf.bytes_sent,
            bytes_received: leaf.bytes_received,
            version: leaf.version,
            clock_ahead_secs: leaf.clock_ahead_secs,
        }
    }
}

impl FleetDevice {
    /// `text` is in lower case. Only a longer text finds a key, because most keys have any short number.
    fn matches(&self, text: &str) -> bool {
        let mut names = [&self.name].into_iter().chain(&self.hub).chain(&self.version);
        names.any(|name| name.to_lowercase().contains(text))
            || text.len() >= KEY_DIGITS_MIN && self.key.contains(text)
    }
}

/// Fewest hex digits that find a key.
const KEY_DIGITS_MIN: usize = 6;

type DeviceOrder = fn(&FleetDevice, &FleetDevice) -> Ordering;

/// The fields to sort by. "Never" is the longest time ago.
const ORDERS: [(&str, DeviceOrder); 12] = [
    ("name", |a, b| a.name.cmp(&b.name)),
    ("key", |a, b| a.key.cmp(&b.key)),
    ("hub", |a, b| a.hub.cmp(&b.hub)),
    ("connected", |a, b| a.connected.cmp(&b.connected)),
    ("in_sync", |a, b| a.in_sync.cmp(&b.in_sync)),
    ("last_contact_secs", |a, b| by_age(a.last_contact_secs, b.last_contact_secs)),
    ("last_in_sync_secs", |a, b| by_age(a.last_in_sync_secs, b.last_in_sync_secs)),
    ("waiting", |a, b| a.waiting.cmp(&b.waiting)),
    ("bytes_sent", |a, b| a.bytes_sent.cmp(&b.bytes_sent)),
    ("bytes_received", |a, b| a.bytes_received.cmp(&b.bytes_received)),
    ("version", |a, b| a.version.cmp(&b.version)),
    ("clock_ahead_secs", |a, b| a.clock_ahead_secs.cmp(&b.clock_ahead_secs)),
];

fn by_age(a: Option<u64>, b: Option<u64>) -> Ordering {
    a.unwrap_or(u64::MAX).cmp(&b.unwrap_or(u64::MAX))
}

/// Lists the leaves of the formation. Each hub has the same list.
#[utoipa::path(
    get, path = "/api/v1/fleet", tag = "Status", operation_id = "list_fleet",
    params(
        ("search" = Option<String>, Query, description = "A part of the name, hub or version, or 6 digits of the key"),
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
    let list = move || {
        let mut devices: Vec<FleetDevice> = node.fleet().into_iter().map(FleetDevice::from).collect();
        let (count, search) = (devices.len(), search.unwrap_or_default().trim().to_lowercase());
        let connected = devices.iter().filter(|device| device.connected).count();
        let in_sync = devices.iter().filter(|device| device.in_sync).count();
        devices.retain(|device| device.matches(&search));
        devices.sort_by(|a, b| if is_reversed { compare(b, a) } else { compare(a, b) });
        let matches = devices.len();
        devices.truncate(limit.map_or(usize::MAX, |limit| limit as usize));
        Json(ListedFleet { count, connected, in_sync, matches, devices })
    };
    tokio::task::spawn_blocking(list).await.map_err(|_| ApiError::Stopping)
}
