//! Routes for the devices of a fleet.

pub(super) mod attention;
mod choice;

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use peat_mesh_core::limits;
use peat_mesh_runtime::tasks::spawn_blocking;
use peat_mesh_runtime::{EndpointId, LeafState, LeafStatus, RequiredSetting, SpaceForecast};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::choice::FleetChoice;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::json::{self, StrandedCollection, UsedData};
use crate::request::{Params, number, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedFleet {
    /// Number of leaves that are not revoked, including pending devices.
    count: usize,
    /// Number of devices that are connected to a hub.
    connected: usize,
    /// Number of devices that are in sync with their hub.
    in_sync: usize,
    /// Number of devices that are in the state `in_sync` and have no missing files.
    up_to_date: usize,
    /// Number of devices that have `files_missing`, in any state.
    files_missing: usize,
    /// Number of devices that are asleep until their next sync, and are not overdue. Present only if there
    /// are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    asleep: Option<usize>,
    /// The sum of `ahead` over all devices.
    ahead: u64,
    /// Number of devices with each warning. Present only if there are any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    warnings: BTreeMap<String, usize>,
    /// Number of devices in each state.
    states: BTreeMap<&'static str, usize>,
    /// Number of devices in each group.
    groups: BTreeMap<String, usize>,
    /// Number of devices that have anything in `attention`.
    need_attention: usize,
    /// Number of devices with each name in `attention`, for the 64 most common names.
    attention: BTreeMap<String, usize>,
    /// Number of devices with each name in `notices`, for the 64 most common names.
    notices: BTreeMap<String, usize>,
    /// Number of devices that match the search and the filters.
    matches: usize,
    /// The settings that leaves still have, but the hubs have lost. Present only if there are any.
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
    /// Number of leaves whose documents are waiting for this setting.
    devices: usize,
    /// The cause and what to do about it, in human-readable form.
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

/// A leaf, as reported by its last hub. Fields are null if the leaf has never connected.
#[derive(Serialize, ToSchema)]
pub(super) struct FleetDevice {
    name: String,
    /// The endpoint id.
    key: String,
    /// The host name that the device reports, which is not verified. Present only once the device has
    /// reported one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    host: Option<String>,
    /// The IP address from which the device last connected. Present only for admins, and only if the device
    /// did not use a relay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    address: Option<String>,
    /// `in_sync`, `syncing`, `paused`, `asleep`, `off`, `invited` if it has never connected, or `pending` if it waits for approval.
    state: &'static str,
    /// How long a pending device has been asking this hub to enroll it. Omitted for other devices. The count
    /// starts over when the hub restarts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    pending_secs: Option<u64>,
    /// The device's group, if it has one. For a pending device, this is the group of its enrollment line.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    group: Option<String>,
    hub: Option<String>,
    connected: bool,
    /// Whether the device is connected, and the device and its hub each have everything that they may receive
    /// from the other.
    in_sync: bool,
    /// Whether a hub is still waiting for one of the device's files. `in_sync` and `state` cover only
    /// documents.
    files_missing: bool,
    /// How long ago the hub last heard from the device. This can be up to a minute even while the device is
    /// connected.
    last_contact_secs: Option<u64>,
    last_in_sync_secs: Option<u64>,
    /// When the device's next sync is due (RFC 3339). Present only if it disconnected in order to sleep. An
    /// overdue device has the state `off`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    due_at: Option<String>,
    /// Number of documents in transit, in both directions. For a device that is off, this is the number that
    /// this hub has waiting for it.
    waiting: u64,
    /// UDP bytes that the hub has sent over the last connection.
    bytes_sent: u64,
    /// UDP bytes that the hub has received over the last connection.
    bytes_received: u64,
    /// The device's data usage for the current day (UTC), by its own count as of its last report. Null if it
    /// hasn't reported today.
    usage_today: Option<UsedData>,
    /// Like `usage_today`, but for the current calendar month.
    usage_month: Option<UsedData>,
    /// How much data the device will have used by the end of the month at its usual rate. Present only once
    /// it has counted for three days.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    usage_forecast_bytes: Option<u64>,
    /// The monthly data budget of its group. Present only if the group has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    data_budget_bytes: Option<u64>,
    version: Option<String>,
    /// The device's system clock minus the hub's.
    clock_ahead_secs: Option<i64>,
    /// Number of documents that are missing or older on the hub, and that the device cannot send. Null until
    /// the two have compared their documents.
    ahead: Option<u64>,
    /// The collections that do not sync with the device because of `lost_settings`. Present only if there are
    /// any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    paused: Vec<String>,
    /// `duplicate`, `over_share`, `needs_upgrade`, `needs_invitation`, `refuses_writes`, `stranded_writes`,
    /// `outdated`, `not_renewed`, `hubs_unreached` or `group_lost`. Present only if there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<&'static str>,
    /// Why the device needs attention. The list can contain its warnings, `paused`, `ahead`, `silent`,
    /// `refused`, `wrong_clock`, `low_space`, `files_missing`, `over_budget`, `will_exceed_budget`, and
    /// `reports:` followed by the kind of a problem that the device itself reports. Omitted if it is empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    attention: Vec<String>,
    /// Normal states that need no attention: `off`, `overdue`, `unused_invitation`, and names from
    /// `attention` while they are harmless, such as `wrong_clock` right after booting. Present only if there
    /// are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    notices: Vec<String>,
    /// How long the device may be off before it counts as `silent`. This is its group's limit, or else 4
    /// days.
    silence_limit_secs: u64,
    /// How full the device's disk or store was at the last contact, whichever was fuller. Present only if the
    /// device has reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false, maximum = 100)]
    used_percent: Option<u8>,
    /// The resource that the device expects to run out of first. Present only if the device and its hub run
    /// version 0.7 or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    space_forecast: Option<DeviceForecast>,
    /// Up to 16 collections in which the device has writes that it can no longer deliver. Present only if
    /// there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    stranded: Vec<StrandedCollection>,
    /// Present, and true, if another key with the same name has connected more recently. Deliveries and
    /// metrics then use that key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    inactive_key: bool,
}

/// The most urgent entry of a device's own `/space`, as of its last report.
#[derive(Serialize, ToSchema)]
struct DeviceForecast {
    /// The name of the resource, such as `disk` or `memory`.
    resource: String,
    /// Roughly how long until the resource runs out. Null if the data isn't growing, or the device hasn't
    /// measured its growth yet.
    full_in_secs: Option<u64>,
    /// Whether the device warns about it.
    warning: bool,
}

impl From<SpaceForecast> for DeviceForecast {
    fn from(SpaceForecast { resource, full_in, has_warning, .. }: SpaceForecast) -> Self {
        Self { resource, full_in_secs: full_in.map(|time| time.as_secs()), warning: has_warning }
    }
}

impl From<LeafStatus> for FleetDevice {
    fn from(leaf: LeafStatus) -> Self {
        let paused = BTreeSet::from_iter(leaf.lost_settings.iter().map(RequiredSetting::collection));
        Self {
            name: leaf.name.to_string(),
            key: leaf.key.to_string(),
            state: leaf.state().as_str(),
            attention: attention::reasons(&leaf).collect(),
            notices: attention::notices(&leaf).collect(),
            silence_limit_secs: attention::silence_limit(&leaf).as_secs(),
            space_forecast: leaf.space_forecast.map(Into::into),
            host: leaf.host,
            address: leaf.address.map(|address| address.to_string()),
            pending_secs: leaf.pending_for.map(|time| time.as_secs()),
            used_percent: leaf.used_percent,
            group: leaf.group.map(|group| group.to_string()),
            hub: leaf.hub.map(|hub| hub.to_string()),
            connected: leaf.is_connected,
            in_sync: leaf.is_in_sync,
            files_missing: leaf.has_missing_files,
            last_contact_secs: leaf.last_contact.map(|age| age.as_secs()),
            last_in_sync_secs: leaf.last_in_sync.map(|age| age.as_secs()),
            due_at: json::deadline(leaf.due_at),
            waiting: leaf.documents_waiting,
            bytes_sent: leaf.bytes_sent,
            bytes_received: leaf.bytes_received,
            usage_today: leaf.data_usage.and_then(|it| it.today).map(Into::into),
            usage_month: leaf.data_usage.and_then(|it| it.month).map(Into::into),
            usage_forecast_bytes: leaf.data_usage.and_then(|it| it.forecast_bytes),
            data_budget_bytes: leaf.data_budget,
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

fn warning_names(leaf: &LeafStatus) -> impl Iterator<Item = &'static str> {
    leaf.warnings.iter().map(|warning| warning.as_str())
}

/// Returns how often each name occurs.
fn tally(names: impl Iterator<Item = impl AsRef<str>>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for name in names {
        match counts.get_mut(name.as_ref()) {
            Some(count) => *count += 1,
            None => _ = counts.insert(name.as_ref().to_owned(), 1),
        }
    }
    counts
}

impl ListedFleet {
    /// Returns the numbers of the whole fleet, and no devices.
    fn summary(leaves: &[LeafStatus]) -> Self {
        let count =
            |is_counted: &dyn Fn(&LeafStatus) -> bool| leaves.iter().filter(|leaf| is_counted(leaf)).count();
        Self {
            count: leaves.len(),
            connected: count(&|leaf| leaf.is_connected),
            in_sync: count(&|leaf| leaf.is_in_sync),
            up_to_date: count(&LeafStatus::is_up_to_date),
            files_missing: count(&|leaf| leaf.has_missing_files),
            asleep: Some(count(&|leaf| leaf.is_asleep)).filter(|count| *count > 0),
            ahead: leaves.iter().filter_map(|leaf| leaf.ahead).fold(0, u64::saturating_add),
            warnings: tally(leaves.iter().flat_map(warning_names)),
            states: LeafState::ALL
                .iter()
                .map(|state| (state.as_str(), count(&|leaf| leaf.state() == *state)))
                .collect(),
            groups: tally(leaves.iter().filter_map(|leaf| Some(leaf.group.as_ref()?.as_str()))),
            need_attention: count(&|leaf| attention::reasons(leaf).next().is_some()),
            attention: attention::most_common(tally(leaves.iter().flat_map(attention::reasons))),
            notices: tally(leaves.iter().flat_map(attention::notices)),
            matches: 0,
            lost_settings: LostSetting::all(leaves),
            devices: Vec::new(),
        }
    }
}

/// Lists the leaves of the formation. Each hub has the same list.
///
/// The client must be an admin, or have the permission `read=_fleet`.
#[utoipa::path(
    get, path = "/api/v1/fleet", tag = "Status", operation_id = "list_fleet",
    params(
        ("search" = Option<String>, Query, description = "Search for a part of the name, group, hub or version, for a warning, \
            `pending`, `asleep` or `files_missing`, or for 6 digits of the key"),
        ("hosts" = Option<bool>, Query, description = "Let `search` also find a part of the host name, or the beginning of the address"),
        ("state" = Option<String>, Query, example = "off,paused", description = "Only devices in one of these states"),
        ("group" = Option<String>, Query, description = "Only devices of this group"),
        ("attention" = Option<String>, Query, example = "any", description = "Only devices with this name in `attention`, \
            `notices` or `warnings`. `any` finds all that need attention."),
        ("order" = Option<String>, Query, example = "-last_contact_secs",
            description = "The device field to sort by. A minus sign reverses the order. The default is `name`."),
        ("natural" = Option<bool>, Query, description = "Sort numbers within strings by value, so that van-2 comes before van-10"),
        ("offset" = Option<u64>, Query, description = "Number of matching devices to skip", maximum = 100_000),
        ("limit" = Option<u64>, Query, description = "Maximum number of devices. The default is all.", maximum = 100_000),
    ),
    responses((status = 200, description = "The devices", body = ListedFleet)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Json<ListedFleet>, ApiError> {
    let [search, hosts, state, group, attention, order, natural, offset, limit] = params.only([
        "search",
        "hosts",
        "state",
        "group",
        "attention",
        "order",
        "natural",
        "offset",
        "limit",
    ])?;
    let choice = FleetChoice::new([search, hosts, state, group, attention, order, natural])?;
    let count = |name, text: Option<String>| {
        text.map(|text| {
            number(name, &text, 0, limits::LEAF_REPORTS_COUNT_MAX as u64).map(|count| count as usize)
        })
        .transpose()
    };
    let (offset, limit) =
        (count("offset", offset)?.unwrap_or(0), count("limit", limit)?.unwrap_or(usize::MAX));
    let list = move || {
        // What waits for a device that is off must be counted, which is spared for those that are not returned.
        let mut leaves = if choice.needs_waiting() { node.fleet() } else { node.reported_fleet() };
        let summary = ListedFleet::summary(&leaves);
        choice.apply(&mut leaves);
        let matches = leaves.len();
        let mut page = Vec::from_iter(leaves.into_iter().skip(offset).take(limit));
        if !choice.needs_waiting() {
            node.add_waiting(&mut page);
        }
        Json(ListedFleet { matches, devices: page.into_iter().map(FleetDevice::from).collect(), ..summary })
    };
    spawn_blocking(list).await.map_err(|_| ApiError::Stopping)
}

/// A device, as `/fleet` lists it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DeviceAhead {
    #[schema(pattern = "^[0-9a-f]{64}$")]
    key: String,
    /// The device's `ahead` count. If the device has since reported a different number, the request gets
    /// status 409.
    ahead: u64,
}

/// Tells a leaf to drop the documents by which it is ahead of its hub. The leaf never drops revocations.
#[utoipa::path(
    post, path = "/api/v1/fleet/drop-ahead", tag = "Status", operation_id = "drop_ahead",
    request_body(content = DeviceAhead, example = json!({"key": "7".repeat(64), "ahead": 2})),
    responses((status = 204, description = "The instruction is stored, and takes effect once the device is connected to any hub"),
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
