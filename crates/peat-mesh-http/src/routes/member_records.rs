//! Routes that let the member list outlast a disk or a secret: its records for a backup, and who is carried over to a new secret.

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::groups::NotedDevice;
use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Records of the member list. They contain no private keys.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"records": ["group:…"]}))]
pub(crate) struct SavedRecords {
    /// Lines that begin with `revoked:`, `invited:` or `group:`. If you restore them in several requests,
    /// keep them in order.
    records: Vec<String>,
}

/// The records of the member list that `GET /members/records` leaves out.
#[derive(Serialize, ToSchema)]
pub(crate) struct SavedNotes {
    /// The lines with notes, such as the addresses that work for each leaf.
    records: Vec<String>,
    /// The lines with the data budgets and silence limits of groups.
    /// Present only if there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    budgets: Vec<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RestoredRecords {
    /// Number of records that the node did not have.
    added: usize,
    /// Number of group records that were not restored, because they were not signed by one of the node's
    /// secrets or by a retired secret.
    lost_groups: usize,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RetiredSecret {
    /// Whether this node still has the secret.
    present: bool,
    /// The leaves in groups that have connected with a newer secret.
    renewed: Vec<NotedDevice>,
    /// The leaves in groups that get a newer secret whenever they return.
    carried_over: Vec<NotedDevice>,
    /// The members that will or may lose their access. Each one's note says what to do.
    cut_off: Vec<NotedDevice>,
    /// The `retired:…` lines for the secret file, including those from earlier rotations. Empty if there are
    /// no groups.
    lines: Vec<String>,
}

/// Returns the member list, for a backup.
#[utoipa::path(
    get, path = "/api/v1/members/records", tag = "Access", operation_id = "save_members",
    responses((status = 200, description = "The records", body = SavedRecords)),
)]
pub(crate) async fn list(app: AppState, params: Params) -> Result<Json<SavedRecords>, ApiError> {
    let [] = params.only([])?;
    Ok(Json(SavedRecords { records: app.node.member_lines().await? }))
}

/// Returns the records of the member list that `GET /members/records` leaves out. A backup needs both.
#[utoipa::path(
    get, path = "/api/v1/members/notes", tag = "Access", operation_id = "save_member_notes",
    responses((status = 200, description = "The records", body = SavedNotes)),
)]
pub(crate) async fn notes(app: AppState, params: Params) -> Result<Json<SavedNotes>, ApiError> {
    let [] = params.only([])?;
    Ok(Json(SavedNotes {
        records: app.node.member_notes().await?,
        budgets: app.node.member_budgets().await?,
    }))
}

/// Merges the member list from a backup. Later changes and revocations are kept.
///
/// The node re-signs every revocation, and every group record that a retired secret signed. It ignores other
/// records from secrets that it does not have.
#[utoipa::path(
    post, path = "/api/v1/members/records", tag = "Access", operation_id = "restore_members", request_body = SavedRecords,
    responses((status = 200, description = "The records are stored", body = RestoredRecords), Fails<408, 413, 415, 507>),
)]
pub(crate) async fn restore(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<RestoredRecords>, ApiError> {
    let [] = params.only([])?;
    let SavedRecords { records } = read_json(&app, &headers, body, "records").await?;
    let done = app.node.restore_member_lines(records).await?;
    Ok(Json(RestoredRecords { added: done.added_count, lost_groups: done.lost_groups_count }))
}

/// Reports which members would be carried over, and which would be cut off, if the hubs no longer had a
/// secret.
#[utoipa::path(
    get, path = "/api/v1/members/retirement", tag = "Access", operation_id = "get_retirement",
    params(("secret" = String, Query, description = "The id of the older secret", example = "3fa9c1")),
    responses((status = 200, description = "The members", body = RetiredSecret), Fails<404, 409>),
)]
pub(crate) async fn retirement(app: AppState, params: Params) -> Result<Json<RetiredSecret>, ApiError> {
    let [secret] = params.only(["secret"])?;
    let id = secret.ok_or_else(|| ApiError::Malformed("the parameter secret is missing".to_owned()))?;
    let found = app.node.retirement(&id).await?;
    let [renewed, carried_over, cut_off] =
        [found.renewed, found.carried_over, found.cut_off].map(NotedDevice::all);
    Ok(Json(RetiredSecret { present: found.is_present, renewed, carried_over, cut_off, lines: found.lines }))
}
