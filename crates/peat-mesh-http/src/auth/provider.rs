//! Requests to an OpenID Connect provider.

use std::time::Duration;

use peat_mesh_runtime::for_http::tls;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, StatusCode};
use serde::Deserialize;

/// Longest time for one request, in seconds.
pub(crate) const RESPONSE_SECS_MAX: u64 = 10;
/// Largest response, in bytes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// The addresses of a provider.
#[derive(Deserialize)]
pub(crate) struct Configuration {
    issuer: String,
    pub(crate) jwks_uri: String,
    token_endpoint: Option<String>,
}

/// The decision of a provider on a refresh token (RFC 6749, section 5).
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum RefreshAnswer {
    Granted { access_token: String, id_token: Option<String>, refresh_token: Option<String> },
    Denied { error: String },
}

pub(crate) async fn discover(issuer: &str) -> Result<Configuration, String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let found: Configuration = serde_json::from_slice(&get(&url).await?)
        .map_err(|error| format!("{url} is no OpenID configuration: {error}"))?;
    if found.issuer != issuer {
        return Err(format!("{url} is the configuration of another issuer: {}", found.issuer));
    }
    Ok(found)
}

/// Requests new tokens for a public client. Fails if the provider has not decided.
pub(crate) async fn refresh(issuer: &str, client: &str, token: &str) -> Result<RefreshAnswer, String> {
    let url =
        discover(issuer).await?.token_endpoint.ok_or_else(|| format!("{issuer} has no token_endpoint"))?;
    let [client, token] = [client, token].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    let form = format!("grant_type=refresh_token&client_id={client}&refresh_token={token}");
    let (status, body) = send(&url, Some(form)).await?;
    let answer =
        serde_json::from_slice(&body).ok().filter(|_| matches!(status.as_u16(), 200 | 400 | 401 | 403));
    answer.ok_or_else(|| format!("{url} sent no tokens, with status {status}"))
}

pub(crate) async fn get(url: &str) -> Result<Vec<u8>, String> {
    let (status, body) = send(url, None).await?;
    if status.is_success() { Ok(body) } else { Err(format!("cannot get {url}: status {status}")) }
}

/// Sends a GET, or a POST with a form.
async fn send(url: &str, form: Option<String>) -> Result<(StatusCode, Vec<u8>), String> {
    let failed = |error: reqwest::Error| {
        let causes = std::iter::successors(std::error::Error::source(&error), |error| error.source());
        let causes: String = causes.map(|cause| format!(": {cause}")).collect();
        format!("cannot get {url}{causes}")
    };
    tls::use_one_provider();
    // A form has a token, which must reach no other server.
    let redirects = if form.is_some() { Policy::none() } else { Policy::default() };
    let client = Client::builder().timeout(Duration::from_secs(RESPONSE_SECS_MAX)).redirect(redirects);
    let client = client.build().map_err(failed)?;
    let request = match form {
        Some(form) => client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form),
        None => client.get(url),
    };
    let (mut answer, mut body) = (request.send().await.map_err(failed)?, Vec::new());
    while let Some(piece) = answer.chunk().await.map_err(failed)? {
        if body.len() + piece.len() > RESPONSE_BYTES_MAX {
            return Err(format!("the response of {url} has more than {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&piece);
    }
    Ok((answer.status(), body))
}
