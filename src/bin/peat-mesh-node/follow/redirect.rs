//! Which redirects `follow` obeys.

use std::net::IpAddr;

use reqwest::{StatusCode, Url};

/// Most redirects of one request.
pub(super) const REDIRECTS_COUNT_MAX: usize = 5;

/// Returns the URL at which a request to `from` is repeated, or why it is not.
pub(super) fn target(from: &Url, status: StatusCode, location: Option<&str>) -> Result<Url, &'static str> {
    // After the others, HTTP clients send a GET without the changes, often to a login page that answers 200.
    if !matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
        return Err("only 307 and 308 keep the method POST");
    }
    let to = location.and_then(|location| from.join(location).ok()).filter(is_http);
    let to = to.ok_or("its Location is not an HTTP URL")?;
    if from.scheme() == "https" && to.scheme() != "https" {
        return Err("it would send the documents without TLS");
    }
    // Programs on this machine, such as the node, trust local clients.
    if is_local(&to) && !is_local(from) {
        return Err("it leads to this machine");
    }
    Ok(to)
}

pub(super) fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.to_canonical().is_unspecified(),
        Err(_) => host.rsplit('.').next() == Some("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redirected(from: &str, status: u16, location: &str) -> Option<String> {
        let status = StatusCode::from_u16(status).unwrap();
        target(&from.parse().unwrap(), status, Some(location)).ok().map(String::from)
    }

    #[test]
    fn only_redirects_that_keep_the_method_are_obeyed() {
        for status in 300..=308 {
            let expected = (status >= 307).then(|| "http://a.example/hooks/new".to_owned());
            assert_eq!(redirected("http://a.example/hooks/old", status, "new"), expected);
        }
    }

    #[test]
    fn redirect_cannot_drop_tls_or_lead_to_this_machine() {
        for (from, to, is_obeyed) in [
            ("http://a.example", "https://b.example/", true),
            ("http://localhost", "http://127.0.0.1:9000/", true),
            ("https://a.example", "http://a.example/", false),
            ("http://a.example", "ftp://a.example/", false),
            ("http://a.example", "http://localhost:8081/", false),
            ("http://a.example", "http://2130706433/", false),
            ("http://a.example", "http://0.0.0.0/", false),
            ("http://a.example", "http://[::ffff:127.0.0.1]/", false),
        ] {
            assert_eq!(redirected(from, 307, to).as_deref(), is_obeyed.then_some(to), "{from} to {to}");
        }
    }
}
