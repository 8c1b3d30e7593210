//! The route that draws QR codes, for login links and invitations. These are secrets, so they travel in a body, not in a URL.

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::tasks::spawn_blocking;
use qrcode::render::svg;
use qrcode::{EcLevel, QrCode};
use serde::Deserialize;
use tokio::sync::Semaphore;
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Capacity of the largest QR code, in bytes.
const TEXT_BYTES_MAX: usize = 2953;

/// Codes are drawn one after the other, so that many requests do not take the threads of queries.
static DRAWING: Semaphore = Semaphore::const_new(1);

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"text": "https://vehicle-7.example.org/"}))]
struct QrText {
    /// Up to 2,953 bytes.
    text: String,
}

/// Renders a string as a QR code.
#[utoipa::path(
    post, path = "/api/v1/qr", tag = "Access", operation_id = "draw_qr_code", request_body = QrText,
    responses(
        (status = 200, description = "The picture", body = String, content_type = "image/svg+xml"),
        Fails<408, 413, 415>,
    ),
)]
pub(crate) async fn draw(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let QrText { text } = read_json(&app, &headers, body, "an object with a text").await?;
    if text.len() > TEXT_BYTES_MAX {
        let reason = format!("a QR code holds up to {TEXT_BYTES_MAX} bytes, and the text has {}", text.len());
        return Err(ApiError::Malformed(reason));
    }
    // A screen has no dirt, so the lowest error correction is enough, and its squares are the largest.
    let draw = move || {
        QrCode::with_error_correction_level(text, EcLevel::L)
            .map(|code| code.render::<svg::Color<'_>>().build())
    };
    let _turn = DRAWING.acquire().await;
    let picture = spawn_blocking(draw).await.map_err(|_| ApiError::Stopping)?;
    let picture = picture.map_err(|error| ApiError::Malformed(format!("cannot draw a QR code: {error}")))?;
    Ok(([(header::CONTENT_TYPE, "image/svg+xml"), (header::CACHE_CONTROL, "no-store")], picture)
        .into_response())
}
