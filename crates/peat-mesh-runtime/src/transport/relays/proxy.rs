//! The HTTP proxy for connections to relays.

use std::fmt;

use hyper_util::client::proxy::matcher::Matcher;
use iroh::RelayUrl;
use url::Url;

/// An HTTP proxy through which a node can reach its relays. Direct connections to peers never use it.
///
/// The node decides when it starts whether to use the proxy. It does so if it can reach a relay through the
/// proxy, but not directly.
#[derive(Clone)]
pub struct RelayProxy {
    /// `None` if the text is no URL of an HTTP proxy.
    url: Option<Url>,
    exceptions: String,
    pub(crate) is_forced: bool,
}

impl RelayProxy {
    /// Creates a proxy from a URL in the format of `HTTPS_PROXY`, such as
    /// `http://user:password@proxy.example:3128`.
    ///
    /// A node ignores an invalid URL and logs a warning, unless the proxy is [always](Self::always) used.
    #[must_use]
    pub fn new(url: &str) -> Self {
        let scheme = if url.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{url}")).ok();
        // Text after the port is the rest of a password with `/`, `?` or `#`, whose beginning would count as the port.
        let is_bare = |url: &Url| url.path() == "/" && url.query().or(url.fragment()).is_none();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && is_bare(url));
        Self { url, exceptions: String::new(), is_forced: false }
    }

    /// Sets domains, addresses and networks as in `NO_PROXY`. If they include one of its relays, the node uses no proxy.
    #[must_use]
    pub fn except(mut self, hosts: impl Into<String>) -> Self {
        self.exceptions = hosts.into();
        self
    }

    /// Makes the node use the proxy without a test, and without exceptions.
    #[must_use]
    pub fn always(mut self) -> Self {
        self.is_forced = true;
        self
    }

    /// Returns the URL. The error does not quote it, because it can have a password.
    pub(crate) fn url(&self) -> Result<&Url, &'static str> {
        self.url.as_ref().ok_or(
            "the proxy is not http://host:port or https://host:port; percent-encode special characters of a password",
        )
    }

    /// Returns whether the proxy may be used. iroh has one proxy for all relays.
    pub(super) fn applies_to(&self, relays: &[RelayUrl]) -> bool {
        // Only the exceptions matter. The library applies `*` to names, but not to addresses.
        let matcher = Matcher::builder().all("proxy").no(&self.exceptions).build_lossy();
        let excepts_all = self.exceptions.split(',').any(|host| host.trim() == "*");
        let is_proxied =
            |relay: &RelayUrl| relay.as_str().parse().is_ok_and(|uri| matcher.intercept(&uri).is_some());
        self.is_forced || !excepts_all && relays.iter().all(is_proxied)
    }
}

impl fmt::Debug for RelayProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RelayProxy").field(&self.url.as_ref().map(super::origin)).finish()
    }
}
