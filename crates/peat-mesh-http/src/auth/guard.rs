//! Refuses requests that browsers send for web pages of other sites, before they reach a route.
//!
//! A browser lets a page read responses of the host that the page came from. The owner of a domain can point it at this node
//! after the page was loaded (DNS rebinding), so each request must name a host that belongs to this node. Pages of other
//! origins cannot change data or open a WebSocket.

use std::future::ready;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::{IntoResponse, Response};
use futures_util::future::{BoxFuture, Either, FutureExt, MapOk, TryFutureExt};
use reqwest::Url;
use strsim::damerau_levenshtein;
use tower::util::MapResponse;
use tower::{Layer, Service};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer};

use crate::error::ApiError;
use crate::headers::tus;

/// Longest host name, in bytes (RFC 1035).
const HOST_BYTES_MAX: usize = 253;
/// How long a browser remembers that a page of another origin can use the API, in seconds.
const PERMISSION_SECS: u64 = 600;
/// Schemes that name no installed app. Their pages have no origin of their own, or they have no pages.
const NO_APP_SCHEMES: [&str; 11] =
    ["about", "blob", "content", "data", "file", "filesystem", "ftp", "javascript", "null", "ws", "wss"];
/// A scheme that differs from `http` or `https` by at most this many letters counts as a typing error.
const TYPO_LETTERS_MAX: usize = 2;

/// Settings that decide which web pages can use the API.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sites {
    /// More host names of the node.
    pub(crate) hosts: Vec<String>,
    /// Origins of other web pages that can use the API.
    pub(crate) origins: Vec<String>,
}

/// What requests are checked against, and the layer that checks them.
#[derive(Debug, Clone)]
pub(crate) struct Hosts {
    /// The host names of this node, in lower case. A name that begins with a dot stands for all names that end with it.
    own: Arc<[String]>,
    origins: Arc<[String]>,
}

impl Hosts {
    /// Allows `localhost`, the host name of the node, and the names in the settings.
    pub(crate) fn new(node: &str, sites: &Sites) -> Self {
        let own = node.rsplit('/').next().unwrap_or_default();
        let all = ["localhost", "*.localhost", own].into_iter().chain(sites.hosts.iter().map(String::as_str));
        let normal = |name: &str| {
            let name = name.strip_prefix('*').unwrap_or(name);
            name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
        };
        let origins = sites.origins.iter().map(|origin| origin.to_ascii_lowercase()).collect();
        Self { own: all.map(normal).collect(), origins }
    }

    /// Returns whether `host`, which can have a port, is an IP address or one of the names.
    fn include(&self, host: &str) -> bool {
        // The usual case needs no allocation.
        if host.parse::<SocketAddrV4>().is_ok() {
            return true;
        }
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let name = authority.host();
        // The parser accepts users before the host, and more after an address in brackets.
        let Some(port) = host.strip_prefix(name) else { return false };
        if !port.is_empty() && !port.starts_with(':') {
            return false;
        }
        if let Some(ip) = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return ip.parse::<Ipv6Addr>().is_ok();
        }
        let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
        let is_own = |own: &String| match own.starts_with('.') {
            true => name.len() > own.len() && name.ends_with(own),
            false => name == *own,
        };
        name.parse::<Ipv4Addr>().is_ok() || self.own.iter().any(is_own)
    }

    fn check(&self, request: &Request) -> Result<(), ApiError> {
        let headers = request.headers();
        if headers.get_all(header::HOST).iter().count() > 1 {
            return Err(ApiError::Malformed("the request has more than one Host header".to_owned()));
        }
        // A target such as `http://host/path` overrides the header (RFC 9112, section 3.2.2), so both are checked. Browsers
        // always send a host. Other programs, such as health checks with HTTP/1.0, may send none.
        let target = request.uri().authority().map(Authority::as_str);
        let host = headers.get(header::HOST).map(|host| String::from_utf8_lossy(host.as_bytes()));
        for host in target.into_iter().chain(host.as_deref()).filter(|host| !host.is_empty()) {
            if !self.include(host) {
                return Err(ApiError::ForeignHost { host: host.to_owned() });
            }
        }
        // Pages of other origins can send a GET but cannot read the response. They could read a WebSocket.
        let can_harm = !request.method().is_safe() || headers.contains_key(header::UPGRADE);
        if can_harm { self.check_page(headers) } else { Ok(()) }
    }

    /// Returns whether pages of this origin can use the API.
    fn allow_origin(&self, origin: &[u8]) -> bool {
        let origin = String::from_utf8_lossy(origin).to_ascii_lowercase();
        self.origins.iter().any(|allowed| match allowed.split_once("://*.") {
            Some((scheme, parent)) => subdomain(&origin, scheme, parent).is_some_and(are_labels),
            None => *allowed == origin,
        })
    }

    /// Refuses a request of a page of another origin. Only browsers send `Origin`.
    fn check_page(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
        if self.allow_origin(origin.as_bytes()) {
            return Ok(());
        }
        let origin = String::from_utf8_lossy(origin.as_bytes());
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let page_host = origin.split_once("://").map(|(_, host)| host);
        if page_host.is_some_and(|page_host| host.is_some_and(|host| host.eq_ignore_ascii_case(page_host))) {
            return Ok(());
        }
        Err(ApiError::ForeignOrigin { origin: origin.into_owned() })
    }

    /// Returns the layer that lets a browser show responses to pages of the allowed origins (CORS). It also answers the
    /// requests in which a browser asks for permission.
    fn cors(&self) -> CorsLayer {
        let hosts = self.clone();
        let is_allowed = move |origin: &HeaderValue, _: &Parts| hosts.allow_origin(origin.as_bytes());
        CorsLayer::new()
            .allow_origin(AllowOrigin::predicate(is_allowed))
            .allow_methods(AllowMethods::mirror_request())
            .allow_headers(AllowHeaders::mirror_request())
            .allow_credentials(true)
            .expose_headers([
                header::ETAG,
                header::LOCATION,
                header::RETRY_AFTER,
                super::WARNING,
                crate::headers::CHANGED,
                crate::headers::END,
                tus::RESUMABLE,
                tus::VERSION,
                tus::OFFSET,
                tus::LENGTH,
                tus::METADATA,
                tus::EXPIRES,
                tus::BLOB,
            ])
            .max_age(Duration::from_secs(PERMISSION_SECS))
    }
}

impl<S> Layer<S> for Hosts {
    type Service = GuardedRoute<S>;

    fn layer(&self, inner: S) -> GuardedRoute<S> {
        GuardedRoute { hosts: self.clone(), cors: Arc::new(self.cors()), inner }
    }
}

/// Checks each request before its route, and adds CORS for pages. A function as middleware would copy all layers within it for each request.
#[derive(Debug, Clone)]
pub(crate) struct GuardedRoute<S> {
    hosts: Hosts,
    cors: Arc<CorsLayer>,
    inner: S,
}

impl<S> Service<Request> for GuardedRoute<S>
where
    S: Service<Request, Response: IntoResponse + 'static, Future: Send + 'static, Error: Send + 'static>
        + Clone,
{
    type Response = Response;
    type Error = S::Error;
    type Future =
        Either<MapOk<S::Future, fn(S::Response) -> Response>, BoxFuture<'static, Result<Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if let Err(error) = self.hosts.check(&request) {
            super::rejections::trace(None, &error);
            return Either::Right(ready(Ok(error.into_response())).boxed());
        }
        let plain: fn(S::Response) -> Response = IntoResponse::into_response;
        let needs_cors = match *request.method() {
            // The layer of CORS would answer the request with which a client of tus asks for the version.
            Method::OPTIONS if request.uri().path() == "/api/v1/uploads" => {
                request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
            }
            Method::OPTIONS => true,
            _ => request.headers().contains_key(header::ORIGIN),
        };
        if needs_cors {
            // The node responds, but the browser hides the response from the page.
            if let Err(error) = self.hosts.check_page(request.headers()) {
                super::rejections::trace(None, &error);
            }
            let mut cors = self.cors.layer(MapResponse::new(self.inner.clone(), plain));
            return Either::Right(cors.call(request).boxed());
        }
        let finish = if self.hosts.origins.is_empty() { plain } else { varying };
        Either::Left(self.inner.call(request).map_ok(finish))
    }
}

/// Keeps caches from giving a response without the headers of CORS to a page.
fn varying(response: impl IntoResponse) -> Response {
    let mut response = response.into_response();
    response.headers_mut().append(header::VARY, HeaderValue::from_static("origin"));
    response
}

/// Returns the part of an origin between a scheme and a parent domain, which can have a port.
fn subdomain<'a>(origin: &'a str, scheme: &str, parent: &str) -> Option<&'a str> {
    origin.strip_prefix(scheme)?.strip_prefix("://")?.strip_suffix(parent)?.strip_suffix('.')
}

/// Returns whether a text is labels of a host name, with dots between them.
fn are_labels(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    text.len() <= HOST_BYTES_MAX
        && text.split('.').all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}

/// Checks an entry of `PEAT_HTTP_HOSTS`.
///
/// # Errors
/// The reason, when the entry is not a host name with an optional `*.` before it.
pub(crate) fn check_host(name: &str) -> Result<(), String> {
    let host = name.strip_prefix("*.").unwrap_or(name);
    let host = host.strip_suffix('.').unwrap_or(host);
    match are_labels(host) {
        true => Ok(()),
        false => Err(format!("{name:?} is not a host name without scheme and port")),
    }
}

/// Checks an entry of `PEAT_HTTP_ORIGINS`.
///
/// # Errors
/// The reason, when the entry is not what browsers send as `Origin`, with an optional `*.` before the host.
pub(crate) fn check_origin(origin: &str) -> Result<(), String> {
    let parent = origin.replacen("://*.", "://", 1);
    let url = Url::parse(&parent).ok().filter(|url| url.has_host());
    let url = url.ok_or_else(|| format!("{origin:?} is not a scheme and a host"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return check_app_origin(origin, &url);
    }
    let has_star = parent != origin;
    // Anyone can register a name under a single label.
    if parent.contains('*')
        || has_star && !url.domain().is_some_and(|name| name.trim_end_matches('.').contains('.'))
    {
        return Err(format!(
            "{origin:?} needs its * before a domain of at least two labels, as in https://*.example.org"
        ));
    }
    url.domain().map_or(Ok(()), check_host)?;
    let sent = url.origin().ascii_serialization().replacen("://", if has_star { "://*." } else { "://" }, 1);
    check_spelling(origin, &sent)
}

/// Checks an origin with the custom scheme of an installed app, such as `capacitor://localhost`.
fn check_app_origin(origin: &str, url: &Url) -> Result<(), String> {
    let (scheme, host) = (url.scheme(), url.host_str().unwrap_or_default());
    let is_typo = ["http", "https"].iter().any(|web| damerau_levenshtein(scheme, web) <= TYPO_LETTERS_MAX);
    if is_typo || NO_APP_SCHEMES.contains(&scheme) {
        return Err(format!(
            "{origin:?} has the scheme {scheme}; write https, http, or the scheme of an installed app, as in capacitor://localhost"
        ));
    }
    if origin.contains('*') {
        return Err(format!("{origin:?} can have a * only with https or http; write the host of the app"));
    }
    check_host(host)?;
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    check_spelling(origin, &format!("{scheme}://{host}{port}"))
}

fn check_spelling(origin: &str, sent: &str) -> Result<(), String> {
    match sent.eq_ignore_ascii_case(origin) {
        true => Ok(()),
        false => Err(format!("{origin:?} is not a scheme and a host as browsers send them; write {sent}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts() -> Hosts {
        let hosts = ["mesh.example.", "*.Svc.example"].map(str::to_owned).to_vec();
        Hosts::new("alpha/Vehicle-7", &Sites { hosts, ..Sites::default() })
    }

    #[test]
    fn origins_have_no_path() {
        for origin in ["https://app.example.org", "http://localhost:3000", "HTTPS://App.example"] {
            assert_eq!(check_origin(origin), Ok(()), "{origin}");
        }
        for origin in
            ["*", "", "app.example", "https://a/", "https://a/b", "ftp://a", "https://me@a", "https://*.a b"]
        {
            assert!(check_origin(origin).is_err(), "{origin}");
        }
    }

    #[test]
    fn origins_of_installed_apps_are_accepted() {
        for origin in [
            "capacitor://localhost",
            "Tauri://Localhost",
            "ionic://app.example.org",
            "app://-",
            "wails://wails:34115",
        ] {
            assert_eq!(check_origin(origin), Ok(()), "{origin}");
        }
    }

    #[test]
    fn origins_that_no_browser_sends_are_refused() {
        for (origin, hint) in [
            ("htps://app.example.org", "has the scheme htps; write https"),
            ("htttp://localhost", "has the scheme htttp"),
            ("wss://app.example.org", "has the scheme wss"),
            ("file://server", "has the scheme file"),
            ("file://", "not a scheme and a host"),
            ("null", "not a scheme and a host"),
            ("localhost:3000", "not a scheme and a host"),
            ("tauri://", "not a scheme and a host"),
            ("tauri://*.example.org", "only with https or http"),
            ("tauri://me@localhost/index.html", "write tauri://localhost"),
            ("https://*.org", "two labels"),
            ("https://*.org.", "two labels"),
            ("https://*", "two labels"),
            ("https://*.10.0.0.1", "two labels"),
            ("https://van-*.example.org", "two labels"),
            ("https://*.*.example.org", "two labels"),
            ("https://*.example.org:443", "write https://*.example.org"),
            ("https://a.example:443", "write https://a.example"),
            ("http://a.example:", "write http://a.example"),
            ("http://a.example:99999", "not a scheme and a host"),
            ("https://.example.org", "not a host name"),
            ("https://müller.example", "write https://xn--mller-kva.example"),
            ("http://[0:0::1]:3000", "write http://[::1]:3000"),
        ] {
            assert!(check_origin(origin).unwrap_err().contains(hint), "{origin}");
        }
    }

    #[test]
    fn star_in_an_origin_stands_only_for_subdomains_with_its_scheme_and_port() {
        let origins = ["https://*.Vans.example.org", "http://*.lab.example:8081"].map(str::to_owned).to_vec();
        origins.iter().for_each(|origin| assert_eq!(check_origin(origin), Ok(())));
        let hosts = Hosts::new("hub", &Sites { origins, ..Sites::default() });
        for origin in
            ["https://van-7.vans.example.org", "https://A.b.vans.example.org", "http://a.lab.example:8081"]
        {
            assert!(hosts.allow_origin(origin.as_bytes()), "{origin}");
        }
        for origin in [
            "https://vans.example.org",
            "https://.vans.example.org",
            "https://*.vans.example.org",
            "https://caravans.example.org",
            "http://van-7.vans.example.org",
            "https://van-7.vans.example.org:8443",
            "https://van-7.vans.example.org.other.example",
            "https://other.example/.vans.example.org",
            "http://a.lab.example",
            "null",
        ] {
            assert!(!hosts.allow_origin(origin.as_bytes()), "{origin}");
        }
    }

    #[test]
    fn ip_addresses_and_names_of_the_node_are_accepted() {
        for host in [
            "127.0.0.1:8081",
            "10.0.0.7",
            "[::1]",
            "[fd00::7]:8081",
            "localhost:9000",
            "LOCALHOST.",
            "a.localhost",
            "vehicle-7:8081",
            "mesh.example",
            "Mesh.Example.:80",
            "a.svc.example",
            "a.b.svc.example:8081",
        ] {
            assert!(hosts().include(host), "{host}");
        }
    }

    #[test]
    fn other_and_malformed_hosts_are_refused() {
        for host in [
            "evil.example",
            "alpha",
            "svc.example",
            "xsvc.example",
            ".svc.example",
            "mesh.example.evil.example",
            "127.0.0.1.evil.example",
            "localhost@evil.example",
            "evil.example@localhost",
            "[::1].evil.example",
            "[::1]evil.example",
            "[evil.example]",
            "a b",
            "localhost,evil.example",
            "http://localhost",
            ":8081",
        ] {
            assert!(!hosts().include(host), "{host}");
        }
    }

    #[test]
    fn entries_with_scheme_or_port_are_refused() {
        for name in ["mesh", "peat-mesh-0.mesh.ns.svc.cluster.local.", "*.example.org", "a_b"] {
            assert_eq!(check_host(name), Ok(()), "{name}");
        }
        let long = format!("{}a", "a.".repeat(127));
        for name in
            ["", "*", "*.", "a.*.b", "*a.b", "a:80", "http://a", "a/b", "a b", "a..b", "ä.example", &long]
        {
            assert!(check_host(name).unwrap_err().contains("is not a host name"), "{name}");
        }
    }
}
