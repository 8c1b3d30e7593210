//! The cookie with the token of a browser, which scripts cannot read.
//!
//! A token with many groups is too long for a cookie. It is compressed, because proxies limit the size of headers, and continues
//! in the cookies `NAME.1`, `NAME.2` and so on. Nodes store nothing, so each node behind a load balancer can read it.

use std::borrow::Cow;
use std::io::Read as _;

use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};

use crate::error::ApiError;

/// The cookie with the token of a browser, for an address without a port. Old logins have it at any address.
pub(crate) const COOKIE: &str = "peat_token";
/// Largest cookie that browsers store, in bytes. They ignore larger ones.
const COOKIE_BYTES_MAX: usize = 4096;
/// Longest part of a compressed token, in bytes. The rest of a cookie is for its name and attributes.
const PART_BYTES_MAX: usize = 3_800;
/// Most cookies for one token.
const PARTS_COUNT_MAX: usize = 4;
/// Most bytes that are unpacked from cookies. No valid token has as many.
const CLAIMS_BYTES_MAX: u64 = 48 * 1024;
/// Precedes a compressed token. Tokens do not have this character.
const COMPRESSED: char = '~';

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
pub(super) fn cookie_token(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    headers.get(header::COOKIE)?;
    token_in(headers, &cookie_name(headers)).or_else(|| token_in(headers, COOKIE))
}

fn token_in<'a>(headers: &'a HeaderMap, name: &str) -> Option<Cow<'a, str>> {
    let first = cookie_value(headers, name)?;
    if !first.starts_with(COMPRESSED) {
        return Some(first.into());
    }
    let whole: String = part_names(name).map_while(|name| cookie_value(headers, &name)).collect();
    // With a missing part, it is refused like any invalid token.
    Some(decompressed(&whole).unwrap_or(whole).into())
}

fn part_names(name: &str) -> impl Iterator<Item = String> {
    (0..PARTS_COUNT_MAX).map(move |part| if part == 0 { name.to_owned() } else { format!("{name}.{part}") })
}

/// Returns a token with other bytes in place of its claims.
fn with_claims(token: &str, convert: fn(&[u8], &mut Vec<u8>) -> std::io::Result<usize>) -> Option<String> {
    let (header, rest) = token.split_once('.')?;
    let (claims, signature) = rest.split_once('.')?;
    let mut converted = Vec::new();
    convert(&URL_SAFE_NO_PAD.decode(claims).ok()?, &mut converted).ok()?;
    Some(format!("{header}.{}.{signature}", URL_SAFE_NO_PAD.encode(converted)))
}

fn compressed(token: &str) -> Option<String> {
    let short =
        with_claims(token, |claims, out| DeflateEncoder::new(claims, Compression::best()).read_to_end(out))?;
    Some(format!("{COMPRESSED}{short}"))
}

fn decompressed(text: &str) -> Option<String> {
    with_claims(text.strip_prefix(COMPRESSED)?, |claims, out| {
        DeflateDecoder::new(claims).take(CLAIMS_BYTES_MAX).read_to_end(out)
    })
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
    HeaderValue::from_str(&cookie).map_err(|error| ApiError::Malformed(error.to_string()))
}

/// Returns the headers that store a token, and that delete the other parts of the token in the request.
pub(crate) fn token_cookies(
    request: &HeaderMap,
    name: &str,
    token: &str,
    more: &str,
) -> Result<HeaderMap, ApiError> {
    // A token that fits stays plain, which spares each request the decompression.
    let short = if cookie(name, token, more)?.len() > COOKIE_BYTES_MAX { compressed(token) } else { None };
    let parts: Vec<Cow<'_, str>> = match &short {
        Some(short) => short.as_bytes().chunks(PART_BYTES_MAX).map(String::from_utf8_lossy).collect(),
        None => vec![token.into()],
    };
    if parts.len() > PARTS_COUNT_MAX {
        return Err(ApiError::Malformed(format!(
            "the token is too long for {PARTS_COUNT_MAX} cookies; send it in the header Authorization, or configure the provider \
             to include fewer claims"
        )));
    }
    let mut all = HeaderMap::new();
    for (index, name) in part_names(name).enumerate() {
        if let Some(part) = parts.get(index) {
            all.append(header::SET_COOKIE, cookie(&name, part, more)?);
        } else if cookie_value(request, &name).is_some() {
            all.append(header::SET_COOKIE, cookie(&name, "", "; Max-Age=0")?);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(hashes_count: u32) -> String {
        let claims: String = (0..hashes_count).map(|n| blake3::hash(&n.to_le_bytes()).to_string()).collect();
        format!("head.{}.signature", URL_SAFE_NO_PAD.encode(claims))
    }

    /// Returns the next request of a browser, with an empty value for each deleted cookie.
    fn stored(request: &HeaderMap, token: &str) -> HeaderMap {
        let all = token_cookies(request, COOKIE, token, "; Secure; Max-Age=34560000").unwrap();
        assert!(all.values().all(|cookie| cookie.len() <= COOKIE_BYTES_MAX));
        let pairs = all.values().map(|cookie| cookie.to_str().unwrap().split(';').next().unwrap());
        pairs.map(|pair| (header::COOKIE, HeaderValue::from_str(pair).unwrap())).collect()
    }

    #[test]
    fn long_token_has_several_cookies_which_a_short_one_replaces() {
        let long = stored(&HeaderMap::new(), &token(200));
        assert_eq!(cookie_token(&long).unwrap(), token(200));
        let short = stored(&long, "a.b.c");
        assert_eq!(Vec::from_iter(short.values()), ["peat_token=a.b.c", "peat_token.1=", "peat_token.2="]);
        assert!(
            token_cookies(&long, COOKIE, &token(500), "").unwrap_err().to_string().contains("fewer claims")
        );
    }
}
