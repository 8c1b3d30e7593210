//! Routes for the log and the settings of the program.

use axum::Json;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::request::Params;
use crate::state::AppState;
use crate::state::about::ShownSetting;

#[derive(Serialize, ToSchema)]
#[schema(as = Log)]
struct LogLines {
    /// The oldest line first.
    lines: Vec<String>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Settings)]
struct ShownSettings<'a> {
    settings: &'a [ShownSetting],
}

/// Returns the newest lines of the log.
#[utoipa::path(
    get, path = "/api/v1/log", tag = "Status", operation_id = "get_log",
    responses((status = 200, description = "Up to 500 lines", body = LogLines)),
)]
pub(crate) async fn log(app: AppState, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    Ok(Json(LogLines { lines: app.about.log.lines() }).into_response())
}

/// Returns the node's settings, without any secrets.
#[utoipa::path(
    get, path = "/api/v1/settings", tag = "Status", operation_id = "list_settings",
    responses((status = 200, description = "All settings", body = ShownSettings)),
)]
pub(crate) async fn settings(app: AppState, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    Ok(Json(ShownSettings { settings: &app.about.settings }).into_response())
}
