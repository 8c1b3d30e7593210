//! The route for what happened in the formation in the last hour.

use axum::Json;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::request::Params;
use crate::state::AppState;
use crate::state::timeline::PastEvent;

#[derive(Serialize, ToSchema)]
struct PastEvents {
    /// The oldest event first.
    events: Vec<PastEvent>,
}

/// Returns what happened in the formation in the last hour: nodes that came and went, partitions, and peers that connected.
#[utoipa::path(
    get, path = "/api/v1/topology/events", tag = "Status", operation_id = "list_topology_events",
    responses((status = 200, description = "Up to 1,000 events", body = PastEvents)),
)]
pub(crate) async fn list(app: AppState, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    Ok(Json(PastEvents { events: app.timeline.list() }).into_response())
}
