//! The login of browsers: a cookie with a token, which scripts cannot read.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{COOKIE, Caller, TOKEN_IGNORED, WARNING};
use crate::http::AppState;
use crate::http::connection::OverTls;
use crate::http::error::ApiError;
use crate::http::openapi::Fails;
use crate::http::request::{Params, read_json};

/// Largest cookie that browsers store, in bytes. They ignore larger ones.
const COOKIE_BYTES_MAX: usize = 4096;

/// A token for a browser.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Login {
    token: String,
}

/// The sender of a request.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct Who {
    /// The name of the token. Null for clients without a token.
    name: Option<String>,
    roles: Vec<String>,
    /// What the client can do: `read=tracks,orders write=notes`, or `admin`.
    #[schema(example = "read=tracks")]
    rights: String,
    /// Whether every client is admin. Tokens and rules have no effect then, as the header `Peat-Warning` of a response reports.
    open: bool,
}

/// Returns who the client is, and what it can do.
#[utoipa::path(
    get, path = "/api/v1/login", tag = "Access", operation_id = "get_login",
    responses((status = 200, description = "The client", body = Who)),
)]
pub(in crate::http) async fn who(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let who = match node.principal() {
        Some(principal) => Who {
            name: principal.name().map(str::to_owned),
            roles: principal.roles().map(str::to_owned).collect(),
            rights: principal.rights().to_string(),
            open: false,
        },
        None => Who { name: None, roles: Vec::new(), rights: "admin".to_owned(), open: true },
    };
    Ok(Json(who).into_response())
}

/// Stores a token in a cookie, for browsers.
#[utoipa::path(
    post, path = "/api/v1/login", tag = "Access", operation_id = "login", request_body = Login,
    responses(
        (status = 204, description = "The cookie is set", headers(("Set-Cookie" = String, description = "The cookie"))),
        Fails<401, 408, 413, 415>,
    ),
)]
pub(in crate::http) async fn login(
    State(app): State<AppState>,
    params: Params,
    headers: HeaderMap,
    Extension(sender): Extension<super::Requester>,
    tls: Option<Extension<OverTls>>,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let app = AppState { node: app.node.for_client(sender.address.as_str()), ..app };
    let Login { token } = read_json(&app, &headers, body, "an object with a token").await?;
    app.auth.principal(&app.node, &token).await?;
    // Proxies that end TLS report it in this header.
    let is_secure = tls.is_some() || headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let warning = app.auth.settings.is_open.then_some([(WARNING, TOKEN_IGNORED)]);
    Ok((warning, set_cookie(&token, if is_secure { "; Secure" } else { "" })?).into_response())
}

/// Deletes the cookie.
#[utoipa::path(
    delete, path = "/api/v1/login", tag = "Access", operation_id = "logout",
    responses((status = 204, description = "The cookie is deleted")),
)]
pub(in crate::http) async fn logout(params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    set_cookie("", "; Max-Age=0")
}

fn set_cookie(token: &str, more: &str) -> Result<Response, ApiError> {
    let cookie = format!("{COOKIE}={token}; Path=/; HttpOnly; SameSite=Strict{more}");
    if cookie.len() > COOKIE_BYTES_MAX {
        let excess = cookie.len() - COOKIE_BYTES_MAX;
        let message = format!(
            "the token is {excess} bytes too long for a cookie; send it in the header Authorization, or configure the provider to \
             include fewer claims"
        );
        return Err(ApiError::Malformed(message));
    }
    let cookie = HeaderValue::from_str(&cookie).map_err(|error| ApiError::Malformed(error.to_string()))?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response())
}
