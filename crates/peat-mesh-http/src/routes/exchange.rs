//! Exchanges the login of a provider for a token of the formation, which works where the provider cannot be reached.
//!
//! Each renewal needs a new login, so the provider decides who keeps access. Nodes write neither tokens nor refresh tokens to disk.

use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peat_mesh_runtime::{Denial, Principal, Token};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::jwt::Jwt;
use crate::auth::renewals::{RefreshGrant, Refreshed};
use crate::auth::{Issuer, Requester, token};
use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Time after which a client should renew its token, in seconds. So a vehicle leaves with almost the whole lifetime.
const RENEW_AFTER_SECS: u64 = 15 * 60;
/// Longest `renewal` or `attempt`, in bytes.
const PACKED_BYTES_MAX: usize = 32 * 1024;
const NO_LOGIN: ApiError =
    ApiError::NoExchange("only logins of the providers in PEAT_JWT_ISSUERS can be exchanged");

/// Options for the new token.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"expires_secs": 86400}))]
struct ExchangeRequest {
    /// A shorter lifetime for the token. The default is the issuer's `offline=` setting, or else 7 days.
    expires_secs: Option<u64>,
    /// The login's refresh token. If you send it, the response contains a `renewal`.
    refresh_token: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"renewal": "eyJpc3N1ZXIiOiJodHRwczovL2xvZ2luIn0"}))]
struct RenewalRequest {
    /// The `renewal` from the last exchange or renewal, or from its error response.
    renewal: String,
}

/// A token of the formation, with the name, roles, claims and permissions of a login.
#[derive(Serialize, ToSchema)]
struct ExchangedToken {
    #[schema(example = "corp:anna")]
    name: String,
    /// The string to send in the `Authorization: Bearer` header.
    token: String,
    /// When the token expires, in seconds since 1970.
    expires: u64,
    /// When to try a renewal, in seconds since 1970.
    renew_after: u64,
    /// The value to send to `/login/renew`. Keep it as secret as the refresh token, which it contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    renewal: Option<String>,
}

/// The content of a `renewal`. It needs no signature: the issuer must be known, and its answer is checked like any login.
#[derive(Serialize, Deserialize)]
struct RenewalTicket {
    #[serde(flatten)]
    grant: RefreshGrant,
    /// Whether the login is known to be an access token. An ID token can have other claims.
    #[serde(rename = "has_scope")]
    is_access_token: bool,
    /// What the access token is bound to (RFC 8707); empty for nothing. `None` in old tickets that browsers still have.
    resource: Option<String>,
    expires_secs: Option<u64>,
    /// The time of the exchange. Renewals keep it, so a revocation of earlier tokens ends them.
    #[serde(default)]
    issued_ms: u64,
}

impl RenewalTicket {
    fn new(
        app: &AppState,
        text: &str,
        login: &Principal,
        refresh_token: String,
        expires_secs: Option<u64>,
    ) -> Option<Self> {
        let jwt = Jwt::decode(text)?;
        let (issuer, audiences) = (app.auth.logins.issuer(jwt.text("iss")?)?, jwt.audiences());
        let client = jwt.client().or(audiences.first().copied())?;
        let has_scope = jwt.claims.contains_key("scope") || jwt.claims.contains_key("scp");
        // An ID token is for its client, and has no scope.
        let resource = issuer.resource_of(&audiences).filter(|_| has_scope || !audiences.contains(&client));
        Some(Self {
            grant: RefreshGrant {
                issuer: issuer.url.clone(),
                client: client.to_owned(),
                refresh_token,
                secret: None,
            },
            is_access_token: has_scope || resource.is_some(),
            resource: Some(resource.unwrap_or_default().to_owned()),
            expires_secs,
            issued_ms: app.node.issue_time_ms(login),
        })
    }

    /// Returns the resources that the login can be bound to.
    fn resources(&self, issuer: &Issuer) -> Vec<String> {
        match &self.resource {
            Some(known) => Vec::from_iter((!known.is_empty()).then(|| known.clone())),
            None if !self.is_access_token && issuer.audiences.contains(&self.grant.client) => Vec::new(),
            None => issuer.resources().map(str::to_owned).collect(),
        }
    }
}

/// Returns a value as a text that a client keeps for the node.
pub(super) fn pack(value: &impl Serialize) -> String {
    URL_SAFE_NO_PAD.encode(serde_json::to_vec(value).unwrap_or_default())
}

/// Reads a text of [`pack`]. `name` is its field in the request.
pub(super) fn unpack<T: DeserializeOwned>(text: &str, name: &str) -> Result<T, ApiError> {
    let text = Some(text).filter(|text| text.len() <= PACKED_BYTES_MAX);
    let value = text.and_then(|text| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok());
    value.ok_or_else(|| ApiError::Malformed(format!("the {name} was not issued by a node")))
}

/// Exchanges the login in the `Authorization` header for a token that works even when the provider is
/// unreachable.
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
    let login = checked(&app, &text).await?;
    let app = AppState { node: app.node.for_client(login.name().unwrap_or_default()), ..app };
    let ExchangeRequest { expires_secs, refresh_token } = match headers.contains_key(header::CONTENT_TYPE) {
        true => read_json(&app, &headers, body, "an object").await?,
        false => ExchangeRequest::default(),
    };
    let ticket =
        refresh_token.and_then(|refresh| RenewalTicket::new(&app, &text, &login, refresh, expires_secs));
    issue(&app, &login, expires_secs, ticket.as_ref()).await
}

/// Asks the provider whether a login is still valid, and returns a new token for it.
///
/// If an error response contains a `renewal`, send that one next time. If the response gets lost, repeat the
/// request on the same node.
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
    let [] = params.only([])?;
    let app = AppState { node: app.node.for_client(&*sender.address), ..app };
    let request: RenewalRequest = read_json(&app, &headers, body, "an object with a renewal").await?;
    let mut ticket: RenewalTicket = unpack(&request.renewal, "renewal")?;
    drop(request);
    // First, because the client must not choose where this node sends requests.
    let issuer = exchanging_issuer(&app, &ticket.grant.issuer)?;
    let resources = ticket.resources(issuer);
    ticket.grant.secret = issuer.secret_of(&ticket.grant.client).cloned();
    let permit = app.auth.provider_permit(app.client()).await?;
    let Refreshed { tokens, refresh_token, resource } =
        app.auth.renewals.refresh(ticket.grant.clone(), resources, permit).await?;
    let is_rotated = ticket.grant.refresh_token != refresh_token;
    ticket.grant.refresh_token = refresh_token;
    // Keeps the earlier resource, because only an accepted token proves the new one.
    let after_failure = is_rotated.then(|| pack(&ticket));
    ticket.resource = Some(resource);
    let issued = async {
        let id_token = tokens.id_token.filter(|_| !ticket.is_access_token);
        let (_, login) = first_accepted(&app, [id_token, tokens.access_token]).await?;
        issue(&app, &login, ticket.expires_secs, Some(&ticket)).await
    };
    issued.await.map_err(|error| match after_failure {
        Some(renewal) => ApiError::Rotated { renewal, error: Box::new(error) },
        None => error,
    })
}

/// Returns the first of a provider's tokens that is a login for this node, and its holder. The error is that of the first JWT.
pub(super) async fn first_accepted(
    app: &AppState,
    tokens: [Option<String>; 2],
) -> Result<(String, Principal), ApiError> {
    let mut refusal = None;
    for token in tokens.into_iter().flatten() {
        if Jwt::decode(&token).is_some() {
            match checked(app, &token).await {
                Ok(login) => return Ok((token, login)),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
    }
    let opaque = "the provider has sent no access token that is a JWT; if it only issues JWTs for a specific \
        resource, name that resource with resource= or param.audience= in PEAT_JWT_ISSUERS";
    Err(refusal.unwrap_or_else(|| ApiError::Unauthenticated(opaque.to_owned())))
}

/// Returns the holder of a provider's token, without the anonymous rights of this node.
async fn checked(app: &AppState, text: &str) -> Result<Principal, ApiError> {
    let holder = app.auth.principal(&app.node, text).await?;
    if let Err(blocked @ Denial::Blocked { .. }) = app.node.on_behalf_of(holder).check_admin() {
        return Err(blocked.into());
    }
    Ok(app.auth.logins.principal(text, &app.node).await.ok_or(NO_LOGIN)??)
}

/// Returns the issuer with this URL, if its logins can be exchanged.
fn exchanging_issuer<'a>(app: &'a AppState, url: &str) -> Result<&'a Issuer, ApiError> {
    let issuer = app.auth.logins.issuer(url).ok_or(NO_LOGIN)?;
    if issuer.offline.is_zero() { Err(ApiError::NoExchange("its issuer has offline=0")) } else { Ok(issuer) }
}

async fn issue(
    app: &AppState,
    login: &Principal,
    expires_secs: Option<u64>,
    ticket: Option<&RenewalTicket>,
) -> Result<Response, ApiError> {
    let longest = exchanging_issuer(app, login.claims()["iss"].as_str().unwrap_or_default())?.offline;
    let secs = longest.as_secs().min(expires_secs.unwrap_or(u64::MAX));
    let token = Token::for_login(login, Duration::from_secs(secs)).shifted(app.node.clock().offset_secs);
    let token =
        token.issued_at(ticket.map_or_else(|| app.node.issue_time_ms(login), |ticket| ticket.issued_ms));
    let body = ExchangedToken {
        name: token.name().to_owned(),
        token: app.node.sign_token(&token).await?,
        expires: token.expires_secs().unwrap_or_default(),
        renew_after: token.created_secs() + RENEW_AFTER_SECS.min(secs / 2),
        renewal: ticket.map(pack),
    };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response())
}
