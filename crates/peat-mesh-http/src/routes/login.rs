//! The login of a client: who it is, the renewal of its token, and for browsers a cookie that scripts cannot read.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use peat_mesh_runtime::{Node, Principal, TokenError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::cookie::{COOKIE, cookie, cookie_name, cookie_value, token_cookies};
use crate::auth::{Caller, TOKEN_IGNORED, WARNING, token};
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
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Who {
    /// The name of the token. Null for clients without a token.
    name: Option<String>,
    roles: Vec<String>,
    /// What the client can do: `read=tracks,orders write=notes`, or `admin`.
    #[schema(example = "read=tracks")]
    rights: String,
    /// Whether the client is an admin without a token, because `PEAT_HTTP_ACCESS` is `open` or `local`. With
    /// `open`, tokens and rules have no effect, and responses report that in the `Peat-Warning` header.
    open: bool,
    /// When the token expires, in seconds since 1970. Null if it does not expire.
    expires: Option<i64>,
    /// When to call `/login/extend`, in seconds since 1970. Null if this node cannot renew the token, or the
    /// token has reached its renewal limit.
    renew_after: Option<u64>,
    /// When the login ends even if it is renewed, in seconds since 1970. Null if it does not end.
    ends: Option<u64>,
}

/// An empty object.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({}))]
struct ExtensionRequest {}

/// A renewed token, with the name, roles and permissions of the old one.
#[derive(Serialize, ToSchema)]
struct ExtendedToken {
    name: String,
    /// The string to send in the `Authorization: Bearer` header. Null if the old token came from the cookie,
    /// which now contains the new one.
    token: Option<String>,
    /// When the token expires, in seconds since 1970.
    expires: Option<u64>,
    /// When to renew the token again, in seconds since 1970. Null if it has reached its renewal limit.
    renew_after: Option<u64>,
    /// When the login ends even if it is renewed, in seconds since 1970.
    ends: Option<u64>,
}

/// Returns the name of the cookie which says that the login outlasts the browser. Browsers do not send the age of a cookie.
fn remembered_name(headers: &HeaderMap) -> String {
    format!("{}_remembered", cookie_name(headers))
}

/// Returns the headers that store a token in a browser.
fn cookies(
    node: &Node,
    headers: &HeaderMap,
    is_tls: bool,
    (token, holder): (&str, &Principal),
    remember: bool,
) -> Result<HeaderMap, ApiError> {
    // Proxies that end TLS report it in this header.
    let is_secure = is_tls || headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let mut more = if is_secure { "; Secure" } else { "" }.to_owned();
    if remember {
        let left_secs = (holder.expires_ms().unwrap_or(i64::MAX) - node.now_ms()) / 1_000;
        more.push_str(&format!("; Max-Age={}", left_secs.min(COOKIE_SECS_MAX)));
    }
    let mut all = token_cookies(headers, &cookie_name(headers), token, &more)?;
    let mark = remembered_name(headers);
    if remember && node.authenticate(token).is_ok_and(|token| token.renew_after_secs().is_some()) {
        all.append(header::SET_COOKIE, cookie(&mark, "1", &more)?);
    } else if cookie_value(headers, &mark).is_some() {
        all.append(header::SET_COOKIE, cookie(&mark, "", "; Max-Age=0")?);
    }
    Ok(all)
}

/// Returns who the client is, and what it can do.
#[utoipa::path(
    get, path = "/api/v1/login", tag = "Access", operation_id = "get_login",
    responses((status = 200, description = "The client", body = Who)),
)]
pub(crate) async fn who(
    Caller(node): Caller,
    params: Params,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let Some(principal) = node.principal() else {
        return Ok(Json(Who { rights: "admin".to_owned(), open: true, ..Who::default() }).into_response());
    };
    let (text, expires) = (token(&headers)?.unwrap_or_default(), principal.expires_ms().map(|ms| ms / 1_000));
    let renewal = node.authenticate(&text).ok().filter(|token| token.renew_after_secs().is_some());
    let who = Who {
        name: principal.name().map(str::to_owned),
        roles: principal.roles().map(str::to_owned).collect(),
        rights: principal.rights().to_string(),
        open: false,
        expires,
        renew_after: renewal.as_ref().and_then(|_| node.renewable(&text).ok()?.renew_after_secs()),
        ends: renewal.map_or(expires.map(i64::unsigned_abs), |token| token.ends_secs()),
    };
    Ok(Json(who).into_response())
}

/// Renews the client's token, up to the limit that the admin has set. This works without any other node.
///
/// The old token remains valid until it expires. If the token cannot be renewed, or not on this node, the
/// status is 403.
#[utoipa::path(
    post, path = "/api/v1/login/extend", tag = "Access", operation_id = "extend_login", request_body = ExtensionRequest,
    responses((status = 200, description = "The new token", body = ExtendedToken), Fails<408, 413, 415>),
)]
pub(crate) async fn extend(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    tls: Option<Extension<OverTls>>,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let ExtensionRequest {} = read_json(&app, &headers, body, "{}").await?;
    let missing = "send the token to renew in the header Authorization";
    let old = token(&headers)?.ok_or_else(|| ApiError::Unauthenticated(missing.to_owned()))?;
    let (new, text) = app.node.renew_token(&old).map_err(|error| match error {
        // The request has passed with it, so it is the token of a provider.
        TokenError::Malformed | TokenError::Signature if !app.auth.ignores_tokens() => {
            ApiError::NoRenewal(TokenError::NotRenewable)
        }
        error => ApiError::from(error),
    })?;
    let is_bearer = headers.contains_key(header::AUTHORIZATION);
    let remember = cookie_value(&headers, &remembered_name(&headers)).is_some();
    let mut head = match is_bearer {
        true => HeaderMap::new(),
        false => cookies(&app.node, &headers, tls.is_some(), (&text, &new.principal()), remember)?,
    };
    head.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let body = ExtendedToken {
        name: new.name().to_owned(),
        token: is_bearer.then_some(text),
        expires: new.expires_secs(),
        renew_after: new.renew_after_secs(),
        ends: new.ends_secs(),
    };
    Ok((head, Json(body)).into_response())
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
    let warning = app.auth.ignores_tokens().then_some([(WARNING, TOKEN_IGNORED)]);
    let cookies = cookies(&app.node, &headers, tls.is_some(), (&token, &*holder), remember)?;
    Ok((StatusCode::NO_CONTENT, warning, cookies, ()).into_response())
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
    let deleted = token_cookies(&headers, if uses_fallback { COOKIE } else { &own }, "", "; Max-Age=0")?;
    Ok((StatusCode::NO_CONTENT, deleted).into_response())
}
