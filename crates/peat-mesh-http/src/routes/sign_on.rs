//! Logs a person in at a provider: the authorization code flow of OpenID Connect, with PKCE (RFC 7636).
//!
//! The node talks to the provider, so a page needs neither CORS there nor a looser Content-Security-Policy. The page keeps the
//! attempt, so any node with the same provider can finish it.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peat_mesh_runtime::Principal;
use reqwest::Url;
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use utoipa::ToSchema;

use super::exchange::{first_accepted, pack, unpack};
use crate::auth::jwt::Jwt;
use crate::auth::provider::{self, ProviderError, RESPONSE_SECS_MAX, TokenEndpoint};
use crate::auth::{Issuer, PROVIDERS_BUSY, Requester};
use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// The scope that asks for a refresh token.
const OFFLINE_ACCESS: &str = "offline_access";
/// Longest address with the answer of a provider, in bytes.
const ANSWER_BYTES_MAX: usize = 32 * 1024;
/// Longest `redirect_uri`, in bytes.
const REDIRECT_BYTES_MAX: usize = 2_048;

/// The providers at which people can log in.
#[derive(Serialize, ToSchema)]
pub(crate) struct SignOnProviders {
    providers: Vec<SignOnProvider>,
}

#[derive(Serialize, ToSchema)]
struct SignOnProvider {
    /// Its name in `PEAT_JWT_ISSUERS`.
    #[schema(example = "corp")]
    name: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"provider": "corp", "redirect_uri": "https://mesh.example.org/console/"}))]
struct SignOnStart {
    /// One of the names that `/login/providers` returns.
    provider: String,
    /// The page to which the provider redirects the browser. It must be registered with the provider.
    redirect_uri: String,
    /// Asks for a refresh token, too. The provider may then ask the person for consent.
    #[serde(default)]
    renewable: bool,
}

/// A login that has begun.
#[derive(Serialize, ToSchema)]
struct SignOnStarted {
    /// The page of the provider. Send the browser there.
    url: String,
    /// The value to send to `/login/finish`. It proves that this browser began the login, so keep it in
    /// `sessionStorage`, and never put it in a URL.
    attempt: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"attempt": "eyJwcm92aWRlciI6ImNvcnAifQ", "url": "https://mesh.example.org/console/?code=a&state=b"}))]
struct SignOnFinish {
    /// The `attempt` that `/login/start` returned.
    attempt: String,
    /// The URL to which the provider redirected the browser, including its query string.
    url: String,
}

/// A login of the provider, for `/login/exchange`.
#[derive(Serialize, ToSchema)]
struct SignOnFinished {
    /// The access token if this node accepts it, or else the ID token.
    token: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    refresh_token: Option<String>,
    /// Why the login has no permissions at all, and how to fix that. Show this to the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// The content of an `attempt`. It needs no signature: PKCE and the nonce bind the code of the provider to it.
#[derive(Serialize, Deserialize)]
struct SignOnAttempt {
    provider: String,
    redirect_uri: String,
    verifier: String,
}

impl SignOnAttempt {
    /// Returns the `state` or the `nonce`, which reveal nothing of the verifier.
    fn derive(&self, purpose: &str) -> String {
        hashed(&format!("{purpose} {}", pack(self)))
    }

    /// Returns the code in the address of the provider's redirect.
    fn code_in(&self, url: &str, issuer: &str) -> Result<String, ApiError> {
        let expected =
            || ApiError::Malformed(format!("url must be a URL of at most {ANSWER_BYTES_MAX} bytes"));
        let url = Some(url).filter(|url| url.len() <= ANSWER_BYTES_MAX);
        let url = url.and_then(|url| Url::parse(url).ok()).ok_or_else(expected)?;
        let get =
            |name: &str| url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned());
        if get("state") != Some(self.derive("state")) {
            return Err(foreign("state"));
        }
        // RFC 9207.
        if get("iss").is_some_and(|named| named != issuer) {
            return Err(foreign("issuer"));
        }
        if let Some(error) = get("error") {
            return Err(ProviderError::refused(&error, get("error_description").as_deref()).into());
        }
        get("code").ok_or_else(|| ApiError::Malformed("url has neither code nor error".to_owned()))
    }

    /// Checks that an ID token answers this attempt. Its signature matters only if it becomes the login, because it has come
    /// straight from the provider.
    fn check_id_token(&self, token: Option<&str>, issuer: &str, client: &str) -> Result<(), ApiError> {
        let missing =
            "the provider has sent no ID token that this node can read; it must support OpenID Connect";
        let jwt = token.and_then(Jwt::decode).ok_or_else(|| ApiError::Unauthenticated(missing.to_owned()))?;
        let checks = [
            ("issuer", jwt.text("iss") == Some(issuer)),
            ("client", jwt.audiences().contains(&client)),
            ("nonce", jwt.text("nonce") == Some(self.derive("nonce").as_str())),
        ];
        checks.into_iter().try_for_each(|(part, fits)| if fits { Ok(()) } else { Err(foreign(part)) })
    }
}

fn hashed(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

fn foreign(part: &str) -> ApiError {
    ApiError::Unauthenticated(format!(
        "the provider's response has a different {part} than the login that began here; log in again"
    ))
}

/// Returns the issuer with this name, and its client.
fn find<'a>(app: &'a AppState, name: &str) -> Result<(&'a Issuer, &'a str), ApiError> {
    let unknown = "no provider of this name has client= in PEAT_JWT_ISSUERS; /api/v1/login/providers lists those that do";
    let found = app.auth.logins.with_client().find(|(issuer, _)| issuer.name == name);
    found.ok_or_else(|| ApiError::Malformed(unknown.to_owned()))
}

/// Waits for the provider in a permit of the client.
async fn ask<T>(
    app: &AppState,
    answer: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ApiError> {
    let permit = app.auth.provider_permit(app.client()).await?;
    tokio::select! {
        answer = answer => Ok(answer?),
        () = permit.lost() => Err(PROVIDERS_BUSY),
    }
}

/// Lists the providers at which `/login/start` can begin a login.
#[utoipa::path(
    get, path = "/api/v1/login/providers", tag = "Access", operation_id = "list_login_providers",
    responses((status = 200, description = "The providers", body = SignOnProviders)),
)]
pub(crate) async fn providers(
    State(app): State<AppState>,
    params: Params,
) -> Result<Json<SignOnProviders>, ApiError> {
    let [] = params.only([])?;
    let providers =
        app.auth.logins.with_client().map(|(issuer, _)| SignOnProvider { name: issuer.name.clone() });
    Ok(Json(SignOnProviders { providers: providers.collect() }))
}

/// Begins a login at a provider, and returns the address of its page.
#[utoipa::path(
    post, path = "/api/v1/login/start", tag = "Access", operation_id = "start_login", request_body = SignOnStart,
    responses((status = 200, description = "The address", body = SignOnStarted), Fails<408, 413, 415, 502>),
)]
pub(crate) async fn start(
    State(app): State<AppState>,
    params: Params,
    headers: HeaderMap,
    Extension(sender): Extension<Requester>,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let app = AppState { node: app.node.for_client(&*sender.address), ..app };
    let SignOnStart { provider, redirect_uri, renewable } =
        read_json(&app, &headers, body, "an object with provider and redirect_uri").await?;
    let (issuer, client) = find(&app, &provider)?;
    if redirect_uri.len() > REDIRECT_BYTES_MAX || !provider::is_absolute_uri(&redirect_uri) {
        let expected = format!("redirect_uri must be a URL without #, of at most {REDIRECT_BYTES_MAX} bytes");
        return Err(ApiError::Malformed(expected));
    }
    let (mut url, known_scopes) = ask(&app, provider::authorization_endpoint(&issuer.url)).await?;
    let mut random = [0; 32];
    let no_random = |_| ApiError::Corrupt("the system provides no random numbers".to_owned());
    SystemRandom::new().fill(&mut random).map_err(no_random)?;
    let attempt = SignOnAttempt { provider, redirect_uri, verifier: URL_SAFE_NO_PAD.encode(random) };

    // A provider without this scope can refuse it, and decides by itself who gets a refresh token.
    let is_offline =
        renewable && known_scopes.is_none_or(|all| all.iter().any(|scope| scope == OFFLINE_ACCESS));
    let mut scopes: Vec<&str> = issuer.scopes.iter().map(String::as_str).collect();
    scopes.extend(std::iter::once("openid").chain(is_offline.then_some(OFFLINE_ACCESS)));
    scopes.sort_unstable();
    scopes.dedup();
    let needs_consent = renewable && issuer.page.needs_consent(&issuer.url, is_offline);
    url.query_pairs_mut()
        .append_pair("response_type", "code")
        .append_pair("client_id", client)
        .append_pair("redirect_uri", &attempt.redirect_uri)
        .append_pair("scope", &scopes.join(" "))
        .append_pair("state", &attempt.derive("state"))
        .append_pair("nonce", &attempt.derive("nonce"))
        .append_pair("code_challenge", &hashed(&attempt.verifier))
        .append_pair("code_challenge_method", "S256")
        .extend_pairs(issuer.resources().next().map(|resource| ("resource", resource)))
        .extend_pairs(issuer.page.parameters(needs_consent));
    let body = SignOnStarted { url: url.into(), attempt: pack(&attempt) };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

/// Completes a login by checking the provider's response and redeeming its code.
#[utoipa::path(
    post, path = "/api/v1/login/finish", tag = "Access", operation_id = "finish_login", request_body = SignOnFinish,
    responses((status = 200, description = "The login", body = SignOnFinished), Fails<408, 413, 415, 502>),
)]
pub(crate) async fn finish(
    State(app): State<AppState>,
    params: Params,
    headers: HeaderMap,
    Extension(sender): Extension<Requester>,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let app = AppState { node: app.node.for_client(&*sender.address), ..app };
    let request: SignOnFinish = read_json(&app, &headers, body, "an object with attempt and url").await?;
    let attempt: SignOnAttempt = unpack(&request.attempt, "attempt")?;
    let (issuer, client) = find(&app, &attempt.provider)?;
    let code = attempt.code_in(&request.url, &issuer.url)?;
    drop(request);
    let form = [
        ("grant_type", "authorization_code"),
        ("code", code.as_str()),
        ("code_verifier", attempt.verifier.as_str()),
        ("redirect_uri", attempt.redirect_uri.as_str()),
        ("resource", issuer.resources().next().unwrap_or_default()),
    ];
    let redeemed = async {
        let endpoint = TokenEndpoint::find(&issuer.url, client, issuer.secret_of(client)).await?;
        endpoint.request(&form, RESPONSE_SECS_MAX).await
    };
    let tokens = ask(&app, redeemed).await?;
    attempt.check_id_token(tokens.id_token.as_deref(), &issuer.url, client)?;
    let (token, login) = first_accepted(&app, [tokens.access_token.clone(), tokens.id_token]).await?;
    let mut warning = None;
    if login.rights().is_empty() {
        let cause = why_no_rights(&app, issuer, &login, tokens.access_token.as_deref()).await;
        tracing::info!(name = login.name(), "Login has no rights of its own: {cause}");
        // With the rights of all clients, a login without a role can be intended.
        let holder = app.auth.principal(&app.node, &token).await?;
        warning = holder.rights().is_empty().then(|| format!("this login has no rights: {cause}"));
    }
    let body = SignOnFinished { token, refresh_token: tokens.refresh_token, warning };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

/// Returns why a login has no rights. Keycloak and Auth0 put roles only into an access token, which needs a setting.
async fn why_no_rights(
    app: &AppState,
    issuer: &Issuer,
    login: &Principal,
    access_token: Option<&str>,
) -> String {
    let cause = issuer.why_no_rights(login);
    let refusal = match app.auth.logins.principal(access_token.unwrap_or_default(), &app.node).await {
        Some(Ok(_)) => return cause,
        Some(Err(error)) => error.to_string(),
        None => "it is not a JWT of this issuer".to_owned(),
    };
    format!(
        "{cause}. The node uses the ID token, because it rejects the access token ({refusal}). If the access \
         token contains the roles, have the provider add your audience to it: with an audience mapper in \
         Keycloak, or with param.audience= for Auth0"
    )
}
