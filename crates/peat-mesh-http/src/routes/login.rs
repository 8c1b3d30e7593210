//! The login of browsers: a cookie with a token, which scripts cannot read.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::cookie::{COOKIE, cookie, cookie_name, cookie_value};
use crate::auth::{Caller, TOKEN_IGNORED, WARNING};
use crate::clients::OverTls;
use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Longest time for which browsers keep a cookie, in seconds.
const COOKIE_SECS_MAX: i64 = 400 * 24 * 60 * 60;

/// A token for a browser.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"token": "eyJhbGciOiJFZERTQSJ9.e30.c2ln"}))]
struct Login {
    token: String,
    /// Keeps the cookie after the browser is closed, until the token expires.
    #[serde(default)]
    remember: bool,
}

/// The sender of a request.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Who {
    /// The name of the token. Null for clients without a token.
    name: Option<String>,
    roles: Vec<String>,
    /// What the client can do: `read=tracks,orders write=notes`, or `admin`.
    #[schema(example = "read=tracks")]
    rights: String,
    /// Whether every client is admin. Tokens and rules have no effect then, as the header `Peat-Warning` of a response reports.
    open: bool,
    /// When the token expires, in seconds since 1970. Null if it does not expire.
    expires: Option<i64>,
}

/// Returns who the client is, and what it can do.
#[utoipa::path(
    get, path = "/api/v1/login", tag = "Access", operation_id = "get_login",
    responses((status = 200, description = "The client", body = Who)),
)]
pub(crate) async fn who(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let who = match node.principal() {
        Some(principal) => Who {
            name: principal.name().map(str::to_owned),
            roles: principal.roles().map(str::to_owned).collect(),
            rights: principal.rights().to_string(),
            open: false,
            expires: principal.expires_ms().map(|ms| ms / 1_000),
        },
        None => Who { name: None, roles: Vec::new(), rights: "admin".to_owned(), open: true, expires: None },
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
pub(crate) async fn login(
    State(app): State<AppState>,
    params: Params,
    headers: HeaderMap,
    Extension(sender): Extension<crate::auth::Requester>,
    tls: Option<Extension<OverTls>>,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let app = AppState { node: app.node.for_client(&*sender.address), ..app };
    let Login { token, remember } = read_json(&app, &headers, body, "an object with a token").await?;
    let holder = app.auth.principal(&app.node, &token).await?;
    // Proxies that end TLS report it in this header.
    let is_secure = tls.is_some() || headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let warning = app.auth.is_open().then_some([(WARNING, TOKEN_IGNORED)]);
    let mut more = if is_secure { "; Secure" } else { "" }.to_owned();
    if remember {
        let left_secs = (holder.expires_ms().unwrap_or(i64::MAX) - app.node.now_ms()) / 1_000;
        more.push_str(&format!("; Max-Age={}", left_secs.min(COOKIE_SECS_MAX)));
    }
    let cookie = cookie(&cookie_name(&headers), &token, &more)?;
    Ok((StatusCode::NO_CONTENT, warning, [(header::SET_COOKIE, cookie)]).into_response())
}

/// Deletes the cookie.
#[utoipa::path(
    delete, path = "/api/v1/login", tag = "Access", operation_id = "logout",
    responses((status = 204, description = "The cookie is deleted")),
)]
pub(crate) async fn logout(params: Params, headers: HeaderMap) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let own = cookie_name(&headers);
    // Beside the cookie of this port, the one without a port is the login at another node.
    let uses_fallback = cookie_value(&headers, &own).is_none() && cookie_value(&headers, COOKIE).is_some();
    let deleted = cookie(if uses_fallback { COOKIE } else { &own }, "", "; Max-Age=0")?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, deleted)]).into_response())
}
