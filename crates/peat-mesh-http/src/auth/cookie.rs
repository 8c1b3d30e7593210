//! The cookie with the token of a browser, which scripts cannot read.

use axum::http::{HeaderMap, HeaderValue, header};

use crate::error::ApiError;

/// The cookie with the token of a browser, for an address without a port. Older nodes use it for all addresses.
pub(crate) const COOKIE: &str = "peat_token";
/// Largest cookie that browsers store, in bytes. They ignore larger ones.
const COOKIE_BYTES_MAX: usize = 4096;

/// Returns the name of the cookie for a request. Browsers share cookies between the ports of a host, so the name has the port.
/// It does not name the node, because the nodes behind a load balancer share one login.
pub(crate) fn cookie_name(headers: &HeaderMap) -> String {
    let port = |host: &HeaderValue| host.to_str().ok()?.rsplit_once(':')?.1.parse::<u16>().ok();
    headers
        .get(header::HOST)
        .and_then(port)
        .map_or_else(|| COOKIE.to_owned(), |port| format!("{COOKIE}_{port}"))
}

/// Returns the token in the cookie of a browser.
pub(super) fn cookie_token(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::COOKIE)?;
    cookie_value(headers, &cookie_name(headers)).or_else(|| cookie_value(headers, COOKIE))
}

pub(crate) fn cookie_value<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    // The cookies of an app can have any characters.
    let lines =
        headers.get_all(header::COOKIE).iter().filter_map(|value| str::from_utf8(value.as_bytes()).ok());
    let mut cookies =
        lines.flat_map(|line| line.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    cookies.find(|(name, value)| *name == wanted && !value.is_empty()).map(|(_, value)| value)
}

pub(crate) fn cookie(name: &str, token: &str, more: &str) -> Result<HeaderValue, ApiError> {
    let cookie = format!("{name}={token}; Path=/; HttpOnly; SameSite=Strict{more}");
    if cookie.len() > COOKIE_BYTES_MAX {
        let excess = cookie.len() - COOKIE_BYTES_MAX;
        let message = format!(
            "the token is {excess} bytes too long for a cookie; send it in the header Authorization, or configure the provider to \
             include fewer claims"
        );
        return Err(ApiError::Malformed(message));
    }
    HeaderValue::from_str(&cookie).map_err(|error| ApiError::Malformed(error.to_string()))
}
