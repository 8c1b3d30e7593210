//! Exchanges the login of a provider for a token of the formation, which works where the provider cannot be reached.
//!
//! Each renewal needs a new login, so the provider decides who keeps access. Nodes store neither tokens nor refresh tokens.

use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peat_mesh_runtime::{Denial, Principal, Token};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::jwt::Jwt;
use crate::auth::provider::{self, RESPONSE_SECS_MAX, RefreshAnswer};
use crate::auth::{Requester, token};
use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Time after which a client should renew its token, in seconds. So a vehicle leaves with almost the whole lifetime.
const RENEW_AFTER_SECS: u64 = 15 * 60;
/// Longest `renewal`, in bytes.
const RENEWAL_BYTES_MAX: usize = 32 * 1024;
const NO_LOGIN: ApiError = ApiError::NoExchange("only logins of the providers in PEAT_JWT_ISSUERS can be");

/// Wishes for the new token.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"expires_secs": 86400}))]
struct ExchangeRequest {
    /// Shortens the lifetime, which is `offline=` of the issuer, or 7 days.
    expires_secs: Option<u64>,
    /// The refresh token of the login. With it, the response has a `renewal`.
    refresh_token: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"renewal": "eyJpc3N1ZXIiOiJodHRwczovL2xvZ2luIn0"}))]
struct RenewalRequest {
    /// From the last exchange or renewal.
    renewal: String,
}

/// A token of the formation, with the name, roles, claims and rights of a login.
#[derive(Serialize, ToSchema)]
struct ExchangedToken {
    #[schema(example = "corp:anna")]
    name: String,
    /// The text for the header `Authorization: Bearer`.
    token: String,
    /// Seconds since 1970.
    expires: u64,
    /// When to try a renewal, in seconds since 1970.
    renew_after: u64,
    /// For `/login/renew`. As secret as the refresh token, which it contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    renewal: Option<String>,
}

/// The content of a `renewal`. It needs no signature: the issuer must be known, and its answer is checked like any login.
#[derive(Serialize, Deserialize)]
struct RenewalTicket {
    issuer: String,
    client: String,
    refresh_token: String,
    /// Whether the login had a scope, as access tokens do. An ID token can have other claims.
    has_scope: bool,
    expires_secs: Option<u64>,
    /// The time of the exchange. Renewals keep it, so a revocation of earlier tokens ends them.
    #[serde(default)]
    issued_ms: u64,
}

impl RenewalTicket {
    fn read(text: &str) -> Option<Self> {
        let text = Some(text).filter(|text| text.len() <= RENEWAL_BYTES_MAX)?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }

    fn text(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }
}

/// Exchanges the login in the header `Authorization` for a token that works without its provider.
#[utoipa::path(
    post, path = "/api/v1/login/exchange", tag = "Access", operation_id = "exchange_login", request_body = ExchangeRequest,
    responses((status = 200, description = "The token", body = ExchangedToken), Fails<408, 413, 415>),
)]
pub(crate) async fn exchange(
    State(app): State<AppState>,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    // Not the cookie, which keeps its token from scripts.
    let text = token(&headers)?.filter(|_| headers.contains_key(header::AUTHORIZATION));
    let missing = "send the token of the provider in the header Authorization";
    let text = text.ok_or_else(|| ApiError::Unauthenticated(missing.to_owned()))?;
    let login = checked(&app, text).await?;
    let app = AppState { node: app.node.for_client(login.name().unwrap_or_default()), ..app };
    let ExchangeRequest { expires_secs, refresh_token } = match headers.contains_key(header::CONTENT_TYPE) {
        true => read_json(&app, &headers, body, "an object").await?,
        false => ExchangeRequest::default(),
    };
    let ticket = refresh_token.and_then(|refresh_token| {
        let jwt = Jwt::decode(text)?;
        Some(RenewalTicket {
            issuer: jwt.text("iss")?.to_owned(),
            client: jwt.client().or(jwt.audiences().first().copied())?.to_owned(),
            refresh_token,
            has_scope: jwt.claims.contains_key("scope") || jwt.claims.contains_key("scp"),
            expires_secs,
            issued_ms: app.node.issue_time_ms(&login),
        })
    });
    issue(&app, &login, expires_secs, ticket.as_ref()).await
}

/// Asks the provider whether a login is still valid, and returns a new token for it.
#[utoipa::path(
    post, path = "/api/v1/login/renew", tag = "Access", operation_id = "renew_login", request_body = RenewalRequest,
    responses((status = 200, description = "The token", body = ExchangedToken), Fails<408, 413, 415, 502>),
)]
pub(crate) async fn renew(
    State(app): State<AppState>,
    params: Params,
    headers: HeaderMap,
    Extension(sender): Extension<Requester>,
    body: Body,
) -> Result<Response, ApiError> {
    const BUSY: ApiError = ApiError::Busy { what: "renewals of logins" };
    let [] = params.only([])?;
    let app = AppState { node: app.node.for_client(&*sender.address), ..app };
    let request: RenewalRequest = read_json(&app, &headers, body, "an object with a renewal").await?;
    let ticket = RenewalTicket::read(&request.renewal);
    drop(request);
    let mut ticket =
        ticket.ok_or_else(|| ApiError::Malformed("the renewal is not one of a node".to_owned()))?;
    // First, because the client must not choose where this node sends requests.
    lifetime(&app, &ticket.issuer)?;
    let permit = app.auth.renewals.take_within(app.client(), Duration::from_secs(RESPONSE_SECS_MAX)).await;
    let permit = permit.ok_or(BUSY)?;
    let answer = tokio::select! {
        answer = provider::refresh(&ticket.issuer, &ticket.client, &ticket.refresh_token) => answer,
        () = permit.lost() => return Err(BUSY),
    };
    let login = match answer.map_err(ApiError::NoProvider)? {
        RefreshAnswer::Granted { access_token, id_token, refresh_token } => {
            ticket.refresh_token = refresh_token.unwrap_or(ticket.refresh_token);
            checked(&app, &id_token.filter(|_| !ticket.has_scope).unwrap_or(access_token)).await?
        }
        RefreshAnswer::Denied { error } => {
            return Err(ApiError::Unauthenticated(format!(
                "the provider refused with {error:?}; log in again"
            )));
        }
    };
    issue(&app, &login, ticket.expires_secs, Some(&ticket)).await
}

/// Returns the holder of a provider's token, without the anonymous rights of this node.
async fn checked(app: &AppState, text: &str) -> Result<Principal, ApiError> {
    let holder = app.auth.principal(&app.node, text).await?;
    if let Err(blocked @ Denial::Blocked { .. }) = app.node.on_behalf_of(holder).check_admin() {
        return Err(blocked.into());
    }
    Ok(app.auth.logins.principal(text, &app.node).await.ok_or(NO_LOGIN)??)
}

fn lifetime(app: &AppState, issuer: &str) -> Result<Duration, ApiError> {
    let time = app.auth.logins.offline(issuer).ok_or(NO_LOGIN)?;
    if time.is_zero() { Err(ApiError::NoExchange("its issuer has offline=0")) } else { Ok(time) }
}

async fn issue(
    app: &AppState,
    login: &Principal,
    expires_secs: Option<u64>,
    ticket: Option<&RenewalTicket>,
) -> Result<Response, ApiError> {
    let longest = lifetime(app, login.claims()["iss"].as_str().unwrap_or_default())?;
    let secs = longest.as_secs().min(expires_secs.unwrap_or(u64::MAX));
    let token = Token::for_login(login, Duration::from_secs(secs)).shifted(app.node.clock().offset_secs);
    let token =
        token.issued_at(ticket.map_or_else(|| app.node.issue_time_ms(login), |ticket| ticket.issued_ms));
    let body = ExchangedToken {
        name: token.name().to_owned(),
        token: app.node.sign_token(&token).await?,
        expires: token.expires_secs().unwrap_or_default(),
        renew_after: token.created_secs() + RENEW_AFTER_SECS.min(secs / 2),
        renewal: ticket.map(RenewalTicket::text),
    };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response())
}
