//! Routes for enrollment: the line for a disk image, and the devices that wait for approval.

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use peat_mesh_runtime::{DeviceChoice, PendingLeaf};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::groups::PlacedDevices;
use crate::error::ApiError;
use crate::request::{GroupInPath, Params, flag, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Has either `max` or `approve`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"max": 500}))]
struct WantedEnrollment {
    /// Most devices that join by themselves, under names that come from their keys. Further ones wait for approval.
    #[schema(minimum = 1)]
    max: Option<u32>,
    /// Whether each device chooses its name, and waits for approval.
    #[serde(default)]
    approve: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct CreatedEnrollment {
    /// The public part of the key in the line.
    key: String,
    /// What each device gets instead of the formation secret.
    line: String,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedPending {
    devices: Vec<UnapprovedDevice>,
}

#[derive(Serialize, ToSchema)]
struct UnapprovedDevice {
    /// The name that it claims. Anyone who has the line can claim any name.
    name: String,
    /// What it calls its machine, which is a claim, too. Null for a device of version 0.5.
    host: Option<String>,
    /// The IP address from which it has last asked. Null through a relay.
    address: Option<String>,
    /// For how long it has asked this hub. A restart of the hub begins the count again.
    pending_secs: u64,
    /// How long ago it has last asked.
    last_asked_secs: u64,
    key: String,
    /// The group of its line, or the one that it claims.
    group: String,
    /// The enrollment key of its line. All zeros for a device that shows the invitation of a retired secret.
    enrollment: String,
    /// `approval`; its line is `used_up` or `revoked`; or it comes with a `retired` secret.
    reason: &'static str,
    /// Why only its key approves it, and no name.
    objection: Option<&'static str>,
}

impl From<PendingLeaf> for UnapprovedDevice {
    fn from(device: PendingLeaf) -> Self {
        Self {
            name: device.name.to_string(),
            host: device.host,
            address: device.address.map(|address| address.to_string()),
            pending_secs: device.pending_for.as_secs(),
            last_asked_secs: device.last_asked.as_secs(),
            key: device.key.to_string(),
            group: device.group.to_string(),
            enrollment: device.enrollment.to_string(),
            reason: device.reason.as_str(),
            objection: device.objection,
        }
    }
}

/// All pending devices that match one of the names or one of the keys. Each name and key must match.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"names": ["truck-*"]}))]
struct DevicesToApprove {
    /// `*` stands for any text. A name skips a device with an `objection`, or with the line of another group.
    #[serde(default)]
    names: Vec<String>,
    /// At least 10 hex digits of each key.
    #[serde(default)]
    keys: Vec<String>,
}

/// Creates a line with which many devices join a group, each under a key of its own.
#[utoipa::path(
    post, path = "/api/v1/groups/{group}/enrollments", tag = "Access", operation_id = "create_enrollment",
    params(GroupInPath), request_body = WantedEnrollment,
    responses(
        (status = 200, description = "The line. It cannot be read again", body = CreatedEnrollment),
        Fails<404, 408, 409, 413, 415, 507>,
    ),
)]
pub(crate) async fn create(
    app: AppState,
    GroupInPath(group): GroupInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<CreatedEnrollment>, ApiError> {
    let [] = params.only([])?;
    let WantedEnrollment { max, approve } = read_json(&app, &headers, body, "an enrollment").await?;
    if !matches!((max, approve), (Some(1..), false) | (None, true)) {
        return Err(ApiError::Malformed(
            "set either `max`, which must be at least 1, or `approve`".to_owned(),
        ));
    }
    let created = app.node.enroll(&group, max).await?;
    Ok(Json(CreatedEnrollment { key: created.key.to_string(), line: created.line.to_string() }))
}

/// Lists the devices that have asked this hub to enroll them, and wait for approval.
#[utoipa::path(
    get, path = "/api/v1/members/pending", tag = "Access", operation_id = "list_pending",
    responses((status = 200, description = "The devices, ordered by name", body = ListedPending)),
)]
pub(crate) async fn pending(app: AppState, params: Params) -> Result<Json<ListedPending>, ApiError> {
    let [] = params.only([])?;
    Ok(Json(ListedPending {
        devices: app.node.pending_leaves().await?.into_iter().map(Into::into).collect(),
    }))
}

/// Lets pending devices into a group.
#[utoipa::path(
    post, path = "/api/v1/groups/{group}/approvals", tag = "Access", operation_id = "approve_devices",
    params(GroupInPath, ("dry_run" = Option<bool>, Query, description = "List the devices, and change nothing")),
    request_body = DevicesToApprove,
    responses(
        (status = 200, description = "The devices that match. Check `skipped`", body = PlacedDevices),
        Fails<404, 408, 409, 413, 415, 507>,
    ),
)]
pub(crate) async fn approve(
    app: AppState,
    GroupInPath(group): GroupInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<PlacedDevices>, ApiError> {
    let [dry_run] = params.only(["dry_run"])?;
    let choice = DeviceChoice::default().dry_run(flag("dry_run", dry_run)?);
    let DevicesToApprove { names, keys } = read_json(&app, &headers, body, "names or keys").await?;
    Ok(Json(app.node.approve(&group, choice.names(names).keys(keys)).await?.into()))
}
