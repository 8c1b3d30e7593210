//! Requests to an OpenID Connect provider.

use std::time::Duration;

use peat_mesh_runtime::for_http::tls;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, StatusCode, Url};
use serde::Deserialize;
use serde_json::Value;
use zeroize::Zeroizing;

use super::client_secret::ClientSecretFile;
use crate::error::ApiError;

/// Longest time for one request, in seconds.
pub(crate) const RESPONSE_SECS_MAX: u64 = 10;
/// Largest response, in bytes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 * 1024;
/// Most characters of a provider's text in a message.
const SHOWN_CHARS_MAX: usize = 300;
/// What a form escapes. Not more, because some providers do not decode the id and the secret of a client.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.').remove(b'~');

/// The addresses of a provider.
#[derive(Deserialize)]
pub(crate) struct Configuration {
    issuer: String,
    pub(crate) jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    /// Any JSON, so that a mistake in it does not keep the node from the keys.
    #[serde(default)]
    scopes_supported: Value,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Value,
}

/// What a provider has granted (RFC 6749, section 5.1). Each is optional, so that a faulty answer loses no refresh token.
#[derive(Clone)]
pub(crate) struct ProviderTokens {
    pub(crate) access_token: Option<String>,
    pub(crate) id_token: Option<String>,
    pub(crate) refresh_token: Option<String>,
}

/// Why a provider has granted nothing.
#[derive(Debug, Clone)]
pub(crate) enum ProviderError {
    /// With the provider's words, in quotes.
    Refused(String),
    /// It cannot be reached, or its answer is no decision.
    Undecided(String),
}

impl ProviderError {
    pub(crate) fn refused(error: &str, description: Option<&str>) -> Self {
        let quoted = |text: &str| format!("{:?}", text.chars().take(SHOWN_CHARS_MAX).collect::<String>());
        let description = description.map(|text| format!(" ({})", quoted(text))).unwrap_or_default();
        Self::Refused(format!("{}{description}", quoted(error)))
    }
}

impl From<ProviderError> for ApiError {
    fn from(error: ProviderError) -> Self {
        match error {
            ProviderError::Refused(words) => {
                Self::Unauthenticated(format!("the provider refused with {words}; log in again"))
            }
            ProviderError::Undecided(cause) => Self::NoProvider(cause),
        }
    }
}

/// Returns whether a text can be a `resource` or a `redirect_uri`.
pub(crate) fn is_absolute_uri(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| url.fragment().is_none())
}

pub(crate) async fn discover(issuer: &str) -> Result<Configuration, String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let found: Configuration = serde_json::from_slice(&get(&url).await?)
        .map_err(|error| format!("{url} is not an OpenID configuration: {error}"))?;
    if found.issuer != issuer {
        return Err(format!("{url} is the configuration of another issuer: {}", found.issuer));
    }
    Ok(found)
}

/// Returns the page at which people log in, and the scopes of the provider if it lists them.
pub(crate) async fn authorization_endpoint(
    issuer: &str,
) -> Result<(Url, Option<Vec<String>>), ProviderError> {
    let found = discover(issuer).await.map_err(ProviderError::Undecided)?;
    // A page opens this address, and would run one with `javascript:`.
    let url = found.authorization_endpoint.and_then(|url| Url::parse(&url).ok());
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    let missing =
        || ProviderError::Undecided(format!("{issuer} has no authorization_endpoint with HTTP or HTTPS"));
    Ok((url.ok_or_else(missing)?, serde_json::from_value(found.scopes_supported).ok()))
}

/// Where a client requests tokens, and how it authenticates there (RFC 6749, section 2.3.1).
pub(crate) struct TokenEndpoint {
    url: String,
    client: String,
    /// Empty for a public client.
    secret: Zeroizing<String>,
    /// Whether id and secret go into the header `Authorization` instead of the form.
    is_basic: bool,
}

/// A request for tokens.
struct PostedForm {
    body: String,
    /// The user and the password.
    basic: Option<(String, String)>,
}

impl TokenEndpoint {
    pub(crate) async fn find(
        issuer: &str,
        client: &str,
        secret: Option<&ClientSecretFile>,
    ) -> Result<Self, ProviderError> {
        let secret = match secret {
            Some(file) => file.read().await.map_err(ProviderError::Undecided)?,
            None => Zeroizing::default(),
        };
        let found = discover(issuer).await.map_err(ProviderError::Undecided)?;
        let methods = found.token_endpoint_auth_methods_supported.as_array();
        let is_basic = !secret.is_empty()
            && methods.is_none_or(|all| all.iter().any(|method| method == "client_secret_basic"));
        let missing = || ProviderError::Undecided(format!("{issuer} has no token_endpoint"));
        Ok(Self {
            url: found.token_endpoint.ok_or_else(missing)?,
            client: client.to_owned(),
            secret,
            is_basic,
        })
    }

    /// Requests tokens, with the parameters that have a value.
    pub(crate) async fn request(
        &self,
        parameters: &[(&str, &str)],
        secs_max: u64,
    ) -> Result<ProviderTokens, ProviderError> {
        let form = self.form(parameters);
        let (status, body) = send(&self.url, Some(form), secs_max).await.map_err(ProviderError::Undecided)?;
        tokens_in(&self.url, status, &body, !self.secret.is_empty())
    }

    fn form(&self, parameters: &[(&str, &str)]) -> PostedForm {
        let escaped = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
        let credentials = [("client_id", self.client.as_str()), ("client_secret", self.secret.as_str())];
        let all = parameters.iter().chain(credentials.iter().filter(|_| !self.is_basic));
        let pairs = all
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| format!("{name}={}", escaped(value)));
        let body = pairs.collect::<Vec<_>>().join("&");
        PostedForm { body, basic: self.is_basic.then(|| (escaped(&self.client), escaped(&self.secret))) }
    }
}

fn tokens_in(
    url: &str,
    status: StatusCode,
    body: &[u8],
    has_secret: bool,
) -> Result<ProviderTokens, ProviderError> {
    let is_decision = matches!(status.as_u16(), 200 | 400 | 401 | 403);
    let answer: Value = serde_json::from_slice(body).ok().filter(|_| is_decision).unwrap_or_default();
    let text = |name: &str| answer[name].as_str().filter(|text| !text.is_empty());
    let is_about_client = |error: &str| {
        error == "invalid_client" || status == StatusCode::UNAUTHORIZED && error != "invalid_grant"
    };
    match ["access_token", "id_token", "refresh_token"].map(|name| text(name).map(str::to_owned)) {
        [None, None, None] => Err(match text("error") {
            // Secrets expire. The refresh token is still valid then, and a new login would fail, too.
            Some(error) if has_secret && is_about_client(error) => ProviderError::Undecided(
                "it refuses the client of this node; an admin must check secret_file= in PEAT_JWT_ISSUERS"
                    .to_owned(),
            ),
            Some(error) => ProviderError::refused(error, text("error_description")),
            None => ProviderError::Undecided(format!("{url} sent no tokens, with status {status}")),
        }),
        [access_token, id_token, refresh_token] => {
            Ok(ProviderTokens { access_token, id_token, refresh_token })
        }
    }
}

pub(crate) async fn get(url: &str) -> Result<Vec<u8>, String> {
    let (status, body) = send(url, None, RESPONSE_SECS_MAX).await?;
    if status.is_success() { Ok(body) } else { Err(format!("cannot get {url}: status {status}")) }
}

/// Sends a GET, or a POST with a form.
async fn send(url: &str, form: Option<PostedForm>, secs_max: u64) -> Result<(StatusCode, Vec<u8>), String> {
    let failed = |error: reqwest::Error| {
        let causes = std::iter::successors(std::error::Error::source(&error), |error| error.source());
        let causes: String = causes.map(|cause| format!(": {cause}")).collect();
        format!("cannot get {url}{causes}")
    };
    tls::use_one_provider();
    // A form has a token, which must reach no other server.
    let redirects = if form.is_some() { Policy::none() } else { Policy::default() };
    let client = Client::builder().timeout(Duration::from_secs(secs_max)).redirect(redirects);
    let client = client.build().map_err(failed)?;
    let request = match form {
        Some(PostedForm { body, basic }) => {
            let post = client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(body);
            match basic {
                Some((user, password)) => post.basic_auth(user, Some(password)),
                None => post,
            }
        }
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
