//! The address of the node, from `--node` or from the environment variables.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use hyper::Uri;

use crate::env::{BROKER_PORT_DEFAULT, Strings};

/// The address of the HTTP API of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeUrl {
    /// A host name or an IP address without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Whether the node is reached over TLS.
    pub(crate) is_https: bool,
    /// The path under which a proxy serves the node, without a slash at its end. Usually empty.
    prefix: Box<str>,
}

/// Why an address is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NodeUrlError(String);

impl NodeUrl {
    /// Returns the address at which a node with the same environment serves its HTTP API.
    pub(crate) fn of_environment(strings: &dyn Strings) -> Result<Self, NodeUrlError> {
        let (bind, port) = crate::env::broker(strings).map_err(|mistakes| {
            NodeUrlError(format!(
                "the address of the node is unknown; correct these variables or set --node:\n{mistakes}"
            ))
        })?;
        if port == 0 {
            let reason =
                "PEAT_BROKER_PORT is 0, so the port of the node is unknown; set --node http://host:port";
            return Err(NodeUrlError(reason.to_owned()));
        }
        let host = match bind {
            IpAddr::V4(any) if any.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(any) if any.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            bind => bind,
        };
        // Programs on the machine of the node do not need TLS.
        Ok(Self { host: host.to_string(), port, is_https: false, prefix: Box::default() })
    }

    /// Returns host and port, as in the header `Host`.
    pub(crate) fn authority(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Returns whether only programs on this machine can be at this address.
    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl FromStr for NodeUrl {
    type Err = NodeUrlError;

    fn from_str(text: &str) -> Result<Self, NodeUrlError> {
        let wrong = |why: &str| NodeUrlError(format!("{why}; expected http://host:port"));
        let with_scheme = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let uri: Uri = with_scheme.parse().map_err(|error| wrong(&format!("{error}")))?;
        let is_https = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(wrong("this is not an HTTP address")),
        };
        let prefix = uri.path().trim_end_matches('/');
        if prefix.ends_with("/api/v1") || uri.query().is_some() {
            return Err(wrong("the address of a node must contain neither /api/v1 nor a query"));
        }
        let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'));
        let authority = authority.ok_or_else(|| wrong("the host is missing, or contains a user name"))?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        let rest = &authority.as_str()[authority.host().len()..];
        let port = match rest.strip_prefix(':') {
            None if prefix.is_empty() => Some(BROKER_PORT_DEFAULT),
            // Only a proxy has a path, and its address is the one that browsers use.
            None => Some(if is_https { 443 } else { 80 }),
            Some(port) => port.parse().ok().filter(|port| *port > 0),
        };
        let port = port.ok_or_else(|| wrong("the port is not a number from 1 to 65535"))?;
        if host.is_empty() {
            return Err(wrong("the host is missing"));
        }
        Ok(Self { host: host.to_ascii_lowercase(), port, is_https, prefix: prefix.into() })
    }
}

impl fmt::Display for NodeUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", if self.is_https { "https" } else { "http" }, self.authority(), self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn letter_case_of_an_address_does_not_count() {
        assert!("HTTP://LocalHost:8081/".parse::<NodeUrl>().unwrap().is_loopback());
    }

    #[test]
    fn only_http_addresses_are_accepted() {
        for (text, shown) in [
            ("http://10.0.0.7:9000", "http://10.0.0.7:9000"),
            ("http://vehicle-7:9000/", "http://vehicle-7:9000"),
            ("http://[::1]:9000", "http://[::1]:9000"),
            ("vehicle-7:9000", "http://vehicle-7:9000"),
            ("http://vehicle-7", "http://vehicle-7:8081"),
            ("https://vehicle-7", "https://vehicle-7:8081"),
            ("https://example.org/Mesh/", "https://example.org:443/Mesh"),
            ("example.org:8080/a/b", "http://example.org:8080/a/b"),
        ] {
            assert_eq!(text.parse::<NodeUrl>().unwrap().to_string(), shown, "{text}");
        }
        for text in ["ftp://a:1", "http://a:1/api/v1/", "http://a:0", "http://a:x", "", ":1", "http://me@a:1"]
        {
            let error = text.parse::<NodeUrl>().unwrap_err().to_string();
            assert!(error.contains("http://host:port"), "{text}: {error}");
        }
    }

    #[test]
    fn the_default_address_comes_from_the_environment() {
        let of = |bind: &str, port: &str| {
            let variables = [("PEAT_BROKER_BIND", bind), ("PEAT_BROKER_PORT", port)];
            let strings: BTreeMap<_, _> =
                variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            NodeUrl::of_environment(&strings).map(|address| address.to_string()).map_err(|e| e.to_string())
        };
        assert_eq!(of("", "").unwrap(), "http://127.0.0.1:8081");
        assert_eq!(of("0.0.0.0", "9000").unwrap(), "http://127.0.0.1:9000");
        assert_eq!(of("::", "").unwrap(), "http://[::1]:8081");
        assert_eq!(of("10.0.0.7", "").unwrap(), "http://10.0.0.7:8081");
        assert!(of("", "0").unwrap_err().contains("--node"));
        assert!(of("here", "x").unwrap_err().contains("PEAT_BROKER_BIND"));
        assert!(of("localhost", "x").unwrap_err().contains("PEAT_BROKER_PORT"));
    }
}
