//! The server that gets the changes of `follow`. Each request is repeated until the server accepts it.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use reqwest::{Response, Url};

use crate::client::{first_cause, http_builder};

/// Timeout of a request without its body, in seconds.
const REQUEST_SECS_MAX: u64 = 60;
/// Slowest upload for which a request gets more time, in bytes per second.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 8_000;
/// Wait after the first failure. Each further one doubles it.
const WAIT_MIN: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Longest wait that a server can ask for, in seconds.
const RETRY_AFTER_SECS_MAX: u64 = 3600;
/// Most characters of a refusal that are printed.
const SHOWN_CHARS_MAX: usize = 200;

#[derive(Debug)]
pub(super) struct Webhook {
    http: reqwest::Client,
    url: Url,
}

impl Webhook {
    pub(super) fn new(url: &str, authorization: Option<&str>) -> Result<Self, String> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or("--to must be a URL that begins with https:// or http://")?;
        let mut headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        if let Some(text) = authorization {
            let value = HeaderValue::from_bytes(text.as_bytes());
            let mut value =
                value.map_err(|_| "PEAT_FOLLOW_AUTHORIZATION must be one line, such as `Bearer TOKEN`")?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let http = http_builder(url.scheme() == "https").default_headers(headers);
        let http = http.user_agent(concat!("peat-mesh-node/", env!("CARGO_PKG_VERSION"))).build();
        Ok(Self { http: http.map_err(|error| format!("--to cannot be used: {}", first_cause(&error)))?, url })
    }

    /// Returns when the server has answered with a status of 2xx. `subject` names the body in messages.
    pub(super) async fn deliver(&self, body: Bytes, subject: &str) {
        let timeout = Duration::from_secs(REQUEST_SECS_MAX + body.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let mut backoff = WAIT_MIN;
        loop {
            let request = self.http.post(self.url.clone()).timeout(timeout).body(body.clone());
            let (wait, reason) = match request.send().await {
                Ok(mut response) if response.status().is_success() => {
                    // The connection can be used again only after the end of the response.
                    while let Ok(Some(_)) = response.chunk().await {}
                    break;
                }
                Ok(response) => {
                    (retry_after(&response).unwrap_or_default().max(backoff), refusal(response).await)
                }
                Err(error) => (backoff, first_cause(&error.without_url())),
            };
            let secs = wait.as_secs_f32();
            say!("cannot send {subject} to {self}: {reason}; trying again in {secs} s");
            tokio::time::sleep(wait).await;
            backoff = WAIT_MAX.min(2 * backoff);
        }
        if backoff > WAIT_MIN {
            say!("{self} has accepted {subject}");
        }
    }
}

/// Shows only scheme, host and port, because the rest of a URL often has a secret.
impl fmt::Display for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url.origin().ascii_serialization())
    }
}

fn retry_after(response: &Response) -> Option<Duration> {
    let secs: u64 = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(secs.min(RETRY_AFTER_SECS_MAX)))
}

/// Returns the status and the beginning of the body, in one line.
async fn refusal(mut response: Response) -> String {
    let body = response.chunk().await.ok().flatten().unwrap_or_default();
    let text: String = String::from_utf8_lossy(&body).chars().take(SHOWN_CHARS_MAX).collect();
    format!("{} {}", response.status(), text.replace(char::is_control, " ")).trim_end().to_owned()
}
