//! Routes for the groups of a fleet: their rights and hubs, and which leaves are in them.

use std::collections::BTreeMap;
use std::time::SystemTime;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use peat_mesh_core::duration;
use peat_mesh_runtime::checks::{parse_budget, print_size};
use peat_mesh_runtime::{
    ChosenDevice, DeviceChoice, GroupChange, GroupDevice, GroupError, GroupInfo, GroupSettings, MemberError,
    Placement, print_moment,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::request::deadlines::print_ttl;
use crate::request::{GroupInPath, Params, flag, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// A group's permissions and hubs.
#[derive(Serialize, ToSchema)]
struct GroupRights {
    /// The collections in which each leaf reads and writes the ids with its own name as their prefix.
    own: Vec<String>,
    /// What the leaves receive in addition to `own`. `*` stands for all collections.
    read: Vec<String>,
    /// What the leaves may write in addition to `own`.
    write: Vec<String>,
    /// Earlier entries of `own`. Leaves accept no new writes there, but still upload their earlier ones.
    former_own: Vec<String>,
    /// Earlier entries of `write`, which are treated like `former_own`.
    former_write: Vec<String>,
    /// The former permissions under which the hubs no longer accept any writes.
    refused: Vec<String>,
    /// The hubs that the leaves dial first.
    peers: Vec<String>,
    /// How often the leaves sync, such as `15m`. Omitted if they stay connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    sync_interval: Option<String>,
    /// How much data each leaf may use in a calendar month before it needs attention, such as `100MB`.
    /// Omitted without a budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_budget: Option<String>,
    /// How long a leaf may be silent before it needs attention, such as `30m`. Omitted if the group has the
    /// default of 4 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    silence_limit: Option<String>,
}

impl From<GroupSettings> for GroupRights {
    fn from(settings: GroupSettings) -> Self {
        let GroupSettings {
            own,
            read,
            write,
            former_own,
            former_write,
            refused,
            peers,
            sync_interval,
            data_budget,
            silence_limit,
            ..
        } = settings;
        let sync_interval = sync_interval.map(print_ttl);
        let data_budget = data_budget.map(print_size);
        let silence_limit = silence_limit.map(print_ttl);
        Self {
            own,
            read,
            write,
            former_own,
            former_write,
            refused,
            peers,
            sync_interval,
            data_budget,
            silence_limit,
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedGroups {
    groups: Vec<ListedGroup>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedGroup {
    name: String,
    #[serde(flatten)]
    rights: GroupRights,
    /// Number of the group's leaves that are not revoked.
    count: usize,
    /// Number of leaves that have not yet connected with the current settings, or could not reach any of the
    /// peers.
    outdated: usize,
    /// For each peer, the number of leaves that have tried and failed to reach it. Present only if there are
    /// any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    unreached: BTreeMap<String, usize>,
    enrollments: Vec<ListedEnrollment>,
    /// The leaves, sorted by name. Omitted in the list of all groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    devices: Option<Vec<PlacedLeaf>>,
}

impl ListedGroup {
    fn new(group: GroupInfo, has_devices: bool) -> Self {
        let enrollments = group.enrollments.iter().map(|it| ListedEnrollment {
            key: it.key.to_string(),
            max: (!it.needs_approval).then_some(it.devices_count_max),
            count: it.devices_count,
            revoked: it.is_revoked,
        });
        let mut unreached = BTreeMap::new();
        for peer in group.devices.iter().flat_map(|device| &device.unreached) {
            *unreached.entry(peer.clone()).or_default() += 1;
        }
        Self {
            unreached,
            name: group.name.to_string(),
            rights: group.settings.into(),
            count: group.devices.len(),
            outdated: group.devices.iter().filter(|device| device.is_outdated).count(),
            enrollments: enrollments.collect(),
            devices: has_devices.then(|| group.devices.into_iter().map(PlacedLeaf::from).collect()),
        }
    }
}

#[derive(Serialize, ToSchema)]
struct ListedEnrollment {
    /// The public part of the key in the line.
    key: String,
    /// The maximum number of devices that join without approval. Null if every device needs approval.
    max: Option<u32>,
    /// Number of devices that have joined, including those that were later moved or revoked.
    count: usize,
    revoked: bool,
}

/// A leaf in a group.
#[derive(Serialize, ToSchema)]
pub(super) struct PlacedLeaf {
    name: String,
    key: String,
    /// Whether the leaf has not yet connected with its group's current settings, or could not reach any of
    /// the group's peers.
    outdated: bool,
    /// The enrollment key with which the leaf joined. Null if it joined with an invitation.
    enrollment: Option<String>,
    #[schema(format = DateTime)]
    enrolled_at: Option<String>,
}

impl From<GroupDevice> for PlacedLeaf {
    fn from(device: GroupDevice) -> Self {
        let ms =
            |at: SystemTime| at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        Self {
            name: device.name.to_string(),
            key: device.key.to_string(),
            outdated: device.is_outdated,
            enrollment: device.enrolled.map(|(by, _)| by.to_string()),
            enrolled_at: device.enrolled.map(|(_, at)| print_moment(ms(at))),
        }
    }
}

/// A change to a group. A field that you omit keeps its value, and an empty list clears it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"own": ["orders"], "read": ["depots"], "peers": ["hub-0@hub-0.example.org:11204"]}))]
struct WantedGroup {
    /// The collections in which each leaf reads and writes the ids with its own name as their prefix.
    own: Option<Vec<String>>,
    /// What the leaves receive in addition to `own`, as `collection` or `collection/prefix`. `*` stands for
    /// all collections.
    read: Option<Vec<String>>,
    /// What the leaves may write in addition to `own`.
    write: Option<Vec<String>>,
    /// The former write permissions under which the hubs should now reject writes. Writes that a leaf has not
    /// uploaded yet then remain on that leaf.
    refuse: Option<Vec<String>>,
    /// The hubs that the leaves dial first: `name@host:port` or `name@relay`.
    peers: Option<Vec<String>>,
    /// Makes the leaves connect, sync and disconnect at roughly this interval, from `10s` to `12h`. With
    /// `off`, they stay connected.
    sync_interval: Option<String>,
    /// How much data each leaf may use in a calendar month before it needs attention, such as `100MB`. `off` removes the budget.
    /// A budget only warns, and never cuts a device off.
    data_budget: Option<String>,
    /// How long a leaf may be silent before it needs attention, from `1m` to `365d`. `default` restores the default of 4 days.
    silence_limit: Option<String>,
    /// Whether the leaves remove the documents and files that they may no longer read, provided that a hub
    /// has them. By default, they do so if this change takes a permission away. `false` makes them keep the
    /// data. `true` also works without such a change, and requires `confirm`.
    remove_data: Option<bool>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ChangedGroup {
    /// Whether `after` differs from `before`.
    changed: bool,
    /// Null for a new group.
    before: Option<GroupRights>,
    after: GroupRights,
    /// Number of leaves in the group.
    count: usize,
    /// The permissions that the leaves gain, such as `read depots`. These require `confirm`.
    wider: Vec<String>,
    /// Human-readable warnings about the change. Present only if there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<String>,
}

/// Selects every device that matches one of the names or keys. Each name and each key must match a device.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"names": ["truck-*"]}))]
struct LeavesToAdd {
    /// Device names, in which `*` matches any characters.
    #[serde(default)]
    names: Vec<String>,
    /// At least 10 hex digits of each key. If the hubs no longer have the secret that invited a leaf, you can
    /// select that leaf only by its key.
    #[serde(default)]
    keys: Vec<String>,
    /// The group to move the leaves from. If you omit it, only leaves without a group are added.
    from: Option<String>,
    /// Whether the leaves keep the documents and files that the new group may not read. By default, they remove them.
    #[serde(default)]
    keep_data: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PlacedDevices {
    /// The devices that are new in the group.
    added: Vec<NotedDevice>,
    /// The devices that were already in the group.
    unchanged: Vec<NotedDevice>,
    /// The devices that matched, but were not added. Each one's note gives the reason.
    skipped: Vec<NotedDevice>,
    /// `true` if an added device loses a permission, so that the group's devices remove what they may no
    /// longer read. Omitted otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    removes_data: bool,
}

impl From<Placement> for PlacedDevices {
    fn from(placement: Placement) -> Self {
        let [added, unchanged, skipped] =
            [placement.added, placement.unchanged, placement.skipped].map(NotedDevice::all);
        Self { added, unchanged, skipped, removes_data: placement.removes_data }
    }
}

#[derive(Serialize, ToSchema)]
pub(super) struct NotedDevice {
    name: String,
    key: String,
    /// A human-readable note about the device.
    note: Option<String>,
}

impl NotedDevice {
    pub(super) fn all(devices: Vec<ChosenDevice>) -> Vec<Self> {
        let one =
            |it: ChosenDevice| Self { name: it.name.to_string(), key: it.key.to_string(), note: it.note };
        devices.into_iter().map(one).collect()
    }
}

/// Lists the groups.
#[utoipa::path(
    get, path = "/api/v1/groups", tag = "Access", operation_id = "list_groups",
    responses((status = 200, description = "The groups, sorted by name", body = ListedGroups)),
)]
pub(crate) async fn list(app: AppState, params: Params) -> Result<Json<ListedGroups>, ApiError> {
    let [] = params.only([])?;
    Ok(Json(ListedGroups {
        groups: app.node.groups()?.into_iter().map(|it| ListedGroup::new(it, false)).collect(),
    }))
}

/// Returns a group with its leaves.
#[utoipa::path(
    get, path = "/api/v1/groups/{group}", tag = "Access", operation_id = "get_group", params(GroupInPath),
    responses((status = 200, description = "The group", body = ListedGroup), Fails<404>),
)]
pub(crate) async fn read(
    app: AppState,
    GroupInPath(name): GroupInPath,
    params: Params,
) -> Result<Json<ListedGroup>, ApiError> {
    let [] = params.only([])?;
    let group = app.node.groups()?.into_iter().find(|group| group.name.as_str() == name);
    Ok(Json(ListedGroup::new(group.ok_or(MemberError::Group(GroupError::Unknown(name)))?, true)))
}

/// Creates or changes a group. Each of its leaves gets the change when it next connects.
#[utoipa::path(
    put, path = "/api/v1/groups/{group}", tag = "Access", operation_id = "put_group", request_body = WantedGroup,
    params(
        GroupInPath,
        ("confirm" = Option<bool>, Query, description = "Confirm `remove_data`, or wider permissions for a group that \
            has leaves or an enrollment line"),
        ("force" = Option<bool>, Query, description = "Proceed even if another hub does not sync \
            a collection that the leaves write, or `refuse` could strand writes"),
        ("dry_run" = Option<bool>, Query, description = "Check the request without changing anything. A dry run needs no `confirm`"),
    ),
    responses((status = 200, description = "The change", body = ChangedGroup), Fails<404, 408, 409, 413, 415, 507>),
)]
pub(crate) async fn write(
    app: AppState,
    GroupInPath(name): GroupInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ChangedGroup>, ApiError> {
    let [confirm, force, dry_run] = params.only(["confirm", "force", "dry_run"])?;
    let mut change = GroupChange::default().confirm(flag("confirm", confirm)?).force(flag("force", force)?);
    let is_dry_run = flag("dry_run", dry_run)?;
    let WantedGroup {
        own,
        read,
        write,
        refuse,
        peers,
        sync_interval,
        data_budget,
        silence_limit,
        remove_data,
    } = read_json(&app, &headers, body, "a group").await?;
    change = remove_data.into_iter().fold(change, GroupChange::remove_data);
    if let Some(text) = sync_interval {
        let invalid = |reason| MemberError::Group(GroupError::Interval(reason));
        change = change.sync_interval(duration::parse_interval(&text).map_err(invalid)?);
    }
    if let Some(text) = data_budget {
        let invalid = |reason| MemberError::Group(GroupError::Budget(reason));
        change = change.data_budget(parse_budget(&text).map_err(invalid)?);
    }
    if let Some(text) = silence_limit {
        let invalid = |reason| MemberError::Group(GroupError::SilenceLimit(reason));
        change = change.silence_limit(duration::parse_silence_limit(&text).map_err(invalid)?);
    }
    let setters: [fn(GroupChange, String) -> GroupChange; 5] =
        [GroupChange::own, GroupChange::read, GroupChange::write, GroupChange::refuse, GroupChange::peers];
    for (set, list) in setters.into_iter().zip([own, read, write, refuse, peers]) {
        if let Some(list) = list {
            change = set(change, list.join(","));
        }
    }
    let done = match is_dry_run {
        true => app.node.preview_group(&name, change).await?,
        false => app.node.set_group(&name, change).await?,
    };
    Ok(Json(ChangedGroup {
        changed: done.is_change(),
        before: done.before.map(Into::into),
        after: done.after.into(),
        count: done.devices_count,
        wider: done.wider,
        warnings: done.warnings,
    }))
}

/// Removes a group, once all its devices and enrollment lines have been moved or revoked.
#[utoipa::path(
    delete, path = "/api/v1/groups/{group}", tag = "Access", operation_id = "delete_group", params(GroupInPath),
    responses((status = 204, description = "The group is removed"), Fails<404, 409, 507>),
)]
pub(crate) async fn remove(
    app: AppState,
    GroupInPath(name): GroupInPath,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    app.node.remove_group(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Adds invited leaves to a group, or moves them there from another group.
#[utoipa::path(
    post, path = "/api/v1/groups/{group}/devices", tag = "Access", operation_id = "add_to_group", request_body = LeavesToAdd,
    params(
        GroupInPath,
        ("force" = Option<bool>, Query, deprecated, description = "Accepted, but has no effect"),
        ("dry_run" = Option<bool>, Query, description = "List the leaves without changing anything"),
    ),
    responses(
        (status = 200, description = "The leaves that match. Check `skipped`", body = PlacedDevices),
        Fails<404, 408, 409, 413, 415, 507>,
    ),
)]
pub(crate) async fn add(
    app: AppState,
    GroupInPath(group): GroupInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<PlacedDevices>, ApiError> {
    let [force, dry_run] = params.only(["force", "dry_run"])?;
    flag("force", force)?;
    let choice = DeviceChoice::default().dry_run(flag("dry_run", dry_run)?);
    let LeavesToAdd { names, keys, from, keep_data } =
        read_json(&app, &headers, body, "names or keys").await?;
    let choice = choice.names(names).keys(keys).from_group(from).keep_data(keep_data);
    Ok(Json(app.node.add_to_group(&group, choice).await?.into()))
}
