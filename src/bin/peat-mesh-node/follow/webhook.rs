//! The server that gets the changes of `follow`, and one attempt to send it a request.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use httpdate::parse_http_date;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, DATE, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER};
use reqwest::{Response, StatusCode, Url};

use super::redirect::{self, REDIRECTS_COUNT_MAX};
use super::signature::WebhookKeys;
use crate::client::{first_cause, http_builder};

/// Timeout of a request without its body, in seconds.
const REQUEST_SECS_MAX: u64 = 60;
/// Slowest upload for which a request gets more time, in bytes per second.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 8_000;
/// Longest wait that a server can ask for, in seconds.
const RETRY_AFTER_SECS_MAX: u64 = 3600;
/// Most characters of a refusal that are printed.
const SHOWN_CHARS_MAX: usize = 200;

#[derive(Debug)]
pub(super) struct Webhook {
    http: reqwest::Client,
    url: Url,
    authorization: Option<HeaderValue>,
    keys: Option<WebhookKeys>,
}

/// Why the server has not accepted a request.
#[derive(Debug)]
pub(super) struct WebhookFailure {
    /// `None` without an answer.
    pub(super) status: Option<StatusCode>,
    pub(super) retry_after: Option<Duration>,
    pub(super) reason: String,
}

impl Webhook {
    pub(super) fn new(url: &str, authorization: Option<&str>, secrets: Option<&str>) -> Result<Self, String> {
        let url = Url::parse(url).ok().filter(redirect::is_http);
        let url = url.ok_or("--to must be a URL that begins with https:// or http://")?;
        let authorization = authorization.map(|text| HeaderValue::from_bytes(text.as_bytes())).transpose();
        let mut authorization = authorization
            .map_err(|_| "PEAT_FOLLOW_AUTHORIZATION must be one line, such as `Bearer TOKEN`")?;
        if let Some(value) = &mut authorization {
            value.set_sensitive(true);
        }
        let keys = secrets.map(WebhookKeys::parse).transpose()?;
        let agent = concat!("peat-mesh-node/", env!("CARGO_PKG_VERSION"));
        let build = |is_https| http_builder(is_https).user_agent(agent).build();
        // A server without TLS can redirect to one with TLS, but must also work on a machine without certificates.
        let http =
            build(true).or_else(|error| if url.scheme() == "http" { build(false) } else { Err(error) });
        let http = http.map_err(|error| format!("--to cannot be used: {}", first_cause(&error)))?;
        Ok(Self { http, url, authorization, keys })
    }

    /// Sends a request and follows its redirects. Succeeds if the last answer has a status of 2xx.
    pub(super) async fn post(&self, id: &str, body: &Bytes) -> Result<(), WebhookFailure> {
        let (mut url, mut redirects) = (self.url.clone(), 0);
        // It stays false on a way back, so that another server cannot choose the path of an authorized request.
        let mut is_own_origin = true;
        let mut failure = loop {
            let mut response = match self.request(url.clone(), is_own_origin, id, body).await {
                Ok(response) => response,
                Err(error) => {
                    let reason = first_cause(&error.without_url());
                    break WebhookFailure { status: None, retry_after: None, reason };
                }
            };
            let (status, retry_after) = (response.status(), retry_after(response.headers(), now_secs()));
            if status.is_success() {
                // The connection can be used again only after the end of the response.
                while let Ok(Some(_)) = response.chunk().await {}
                return Ok(());
            }
            let failed = |reason| WebhookFailure { status: Some(status), retry_after, reason };
            if !status.is_redirection() {
                break failed(refusal(response).await);
            }
            if redirects == REDIRECTS_COUNT_MAX {
                break failed(format!("more than {REDIRECTS_COUNT_MAX} redirects"));
            }
            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            match redirect::target(&url, status, location) {
                Ok(target) => (url, redirects) = (target, redirects + 1),
                Err(cause) => break failed(format!("{status} is not followed, because {cause}")),
            }
            is_own_origin &= url.origin() == self.url.origin();
            if let Some(wait) = retry_after {
                say!("{self} redirects, and asks for a wait of {} s", wait.as_secs());
                tokio::time::sleep(wait).await;
            }
        };
        if !is_own_origin {
            let origin = url.origin().ascii_serialization();
            failure.reason += &format!(" (after a redirect to {origin}, which gets no credentials)");
        }
        Err(failure)
    }

    async fn request(
        &self,
        mut url: Url,
        has_credentials: bool,
        id: &str,
        body: &Bytes,
    ) -> reqwest::Result<Response> {
        // These become the header `Authorization`. Only URLs without a host refuse them.
        let _ = url.set_username(if has_credentials { self.url.username() } else { "" });
        let _ = url.set_password(self.url.password().filter(|_| has_credentials));
        let timeout = Duration::from_secs(REQUEST_SECS_MAX + body.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let secs = now_secs();
        let mut request = self.http.post(url).timeout(timeout).header(CONTENT_TYPE, "application/json");
        request = request.header("webhook-id", id).header("webhook-timestamp", secs);
        if let Some(keys) = &self.keys {
            request = request.header("webhook-signature", keys.sign(id, secs, body));
        }
        let mut request = request.body(body.clone()).build()?;
        if let Some(value) = self.authorization.clone().filter(|_| has_credentials) {
            request.headers_mut().entry(AUTHORIZATION).or_insert(value);
        }
        self.http.execute(request).await
    }
}

/// Shows only scheme, host and port, because the rest of a URL often has a secret.
impl fmt::Display for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url.origin().ascii_serialization())
    }
}

fn now_secs() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// Returns the wait that an answer asks for. A date counts from the `Date` of the answer, because the clocks can differ.
fn retry_after(headers: &HeaderMap, now_secs: u64) -> Option<Duration> {
    let date = |name| -> Option<SystemTime> { parse_http_date(headers.get(name)?.to_str().ok()?).ok() };
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let secs = if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        text.parse().unwrap_or(u64::MAX)
    } else {
        let now = date(DATE).unwrap_or(UNIX_EPOCH + Duration::from_secs(now_secs));
        date(RETRY_AFTER)?.duration_since(now).unwrap_or_default().as_secs()
    };
    Some(Duration::from_secs(secs.min(RETRY_AFTER_SECS_MAX)))
}

/// Returns the status and the beginning of the body, in one line.
async fn refusal(mut response: Response) -> String {
    let body = response.chunk().await.ok().flatten().unwrap_or_default();
    let text: String = String::from_utf8_lossy(&body).chars().take(SHOWN_CHARS_MAX).collect();
    format!("{} {}", response.status(), text.replace(char::is_control, " ")).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_or_a_date_up_to_the_limit() {
        const LATER: &str = "Sun, 09 Sep 2001 01:48:40 GMT";
        for (text, date, secs) in [
            ("7", None, Some(7)),
            ("99999999999999999999999", None, Some(RETRY_AFTER_SECS_MAX)),
            (LATER, None, Some(120)),
            (LATER, Some("Sun, 09 Sep 2001 01:48:00 GMT"), Some(40)),
            (LATER, Some("today"), Some(120)),
            ("Sunday, 09-Sep-01 01:48:40 GMT", None, Some(120)),
            ("Sun Sep  9 01:48:40 2001", None, Some(120)),
            ("Sat, 08 Sep 2001 01:48:40 GMT", None, Some(0)),
            ("Mon, 10 Sep 2001 01:48:40 GMT", None, Some(RETRY_AFTER_SECS_MAX)),
            ("-1", None, None),
            ("", None, None),
        ] {
            let mut headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            headers.extend(date.map(|date| (DATE, HeaderValue::from_static(date))));
            assert_eq!(retry_after(&headers, 1_000_000_000), secs.map(Duration::from_secs), "{text}");
        }
    }
}
