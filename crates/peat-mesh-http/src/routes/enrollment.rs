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

/// The enrollment line to create. Set either `max` or `approve`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"max": 500}))]
struct WantedEnrollment {
    /// The maximum number of devices that join without approval, under names derived from their keys. Any
    /// further devices wait for approval.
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
    /// The line to give to each device in place of the formation secret.
    line: String,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedPending {
    devices: Vec<UnapprovedDevice>,
}

#[derive(Serialize, ToSchema)]
struct UnapprovedDevice {
    /// The name that the device claims. Anyone who has the enrollment line can claim any name.
    name: String,
    /// The host name that the device reports, which is not verified either.
    host: Option<String>,
    /// The IP address from which the device's last request came. Null if it came through a relay.
    address: Option<String>,
    /// How long the device has been asking this hub to enroll it. The count starts over when the hub
    /// restarts.
    pending_secs: u64,
    /// How long ago the device last asked.
    last_asked_secs: u64,
    key: String,
    /// The group of the device's enrollment line, or the group that the device claims.
    group: String,
    /// The key of the device's enrollment line. All zeros if the device presents an invitation from a retired
    /// secret.
    enrollment: String,
    /// Why the device has to wait: it needs `approval`, its line is `used_up` or `revoked`, or it comes from
    /// a `retired` secret.
    reason: &'static str,
    /// Why you can approve the device only by its key, and not by its name.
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

/// Selects every pending device that matches one of the names or keys. Each name and each key must match a
/// device.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"names": ["truck-*"]}))]
struct DevicesToApprove {
    /// Device names, in which `*` matches any characters. Selecting by name skips any device that has an
    /// `objection`, or another group's enrollment line.
    #[serde(default)]
    names: Vec<String>,
    /// At least 10 hex digits of each key.
    #[serde(default)]
    keys: Vec<String>,
}

/// Creates an enrollment line, with which many devices can join a group, each with its own key.
#[utoipa::path(
    post, path = "/api/v1/groups/{group}/enrollments", tag = "Access", operation_id = "create_enrollment",
    params(GroupInPath), request_body = WantedEnrollment,
    responses(
        (status = 200, description = "The enrollment line. You cannot retrieve it again", body = CreatedEnrollment),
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
    responses((status = 200, description = "The devices, sorted by name", body = ListedPending)),
)]
pub(crate) async fn pending(app: AppState, params: Params) -> Result<Json<ListedPending>, ApiError> {
    let [] = params.only([])?;
    Ok(Json(ListedPending {
        devices: app.node.pending_leaves().await?.into_iter().map(Into::into).collect(),
    }))
}

/// Approves pending devices, and adds them to a group.
#[utoipa::path(
    post, path = "/api/v1/groups/{group}/approvals", tag = "Access", operation_id = "approve_devices",
    params(GroupInPath, ("dry_run" = Option<bool>, Query, description = "List the devices without changing anything")),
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
