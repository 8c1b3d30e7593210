//! Which client has sent a request. Limits count by client. A header of a proxy can take rights away, but never gives any.

use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use axum::http::HeaderMap;

/// The header in which proxies pass on the address of a client.
const HEADER: &str = "x-forwarded-for";
/// Leading bits of an IPv6 address that count as one client. Each client can have all addresses of such a network.
const IPV6_CLIENT_BITS: u8 = 64;

/// Returns the name of a client without a token. It has a space, so no token has this name.
pub(crate) fn address_of(ip: IpAddr) -> String {
    match ip.to_canonical() {
        IpAddr::V6(ip) => format!("address {}/{IPV6_CLIENT_BITS}", masked(ip, IPV6_CLIENT_BITS)),
        ip => format!("address {ip}"),
    }
}

fn masked(ip: Ipv6Addr, bits: u8) -> Ipv6Addr {
    let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or_default();
    (u128::from(ip) & mask).into()
}

/// An address, or a network such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IpNetwork {
    ip: Ipv6Addr,
    bits: u8,
}

impl FromStr for IpNetwork {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is neither an address nor a network such as 10.0.0.0/8");
        let (ip, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
        let ip: IpAddr = ip.parse().map_err(|_| wrong())?;
        // An IPv4 address has the last 32 bits of an IPv6 address.
        let (ip, width) = match ip {
            IpAddr::V4(ip) => (ip.to_ipv6_mapped(), 32),
            IpAddr::V6(ip) => (ip, 128),
        };
        let bits = match bits {
            Some(bits) => bits.parse().ok().filter(|bits| *bits <= width).ok_or_else(wrong)?,
            None => width,
        };
        Ok(Self { ip, bits: 128 - width + bits })
    }
}

impl IpNetwork {
    fn has(self, ip: IpAddr) -> bool {
        let ip = match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        masked(ip, self.bits) == masked(self.ip, self.bits)
    }
}

/// The proxies that pass on requests of several clients.
#[derive(Debug, Clone, Default)]
pub(crate) struct Proxies(pub(crate) Vec<IpNetwork>);

impl Proxies {
    fn has(&self, ip: IpAddr) -> bool {
        self.0.iter().any(|network| network.has(ip))
    }

    /// Returns the address of the client of a request that came from `peer`. Each proxy adds the address of its own client at the
    /// end, so what another client has written before is not used.
    pub(crate) fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        if !self.has(peer) {
            return peer;
        }
        let values = headers.get_all(HEADER).iter().filter_map(|value| value.to_str().ok());
        let addresses: Vec<&str> = values.flat_map(|value| value.split(',')).collect();
        let mut client = peer;
        for address in addresses.into_iter().rev().map_while(|text| parse(text.trim())) {
            client = address;
            if !self.has(client) {
                break;
            }
        }
        client
    }
}

/// Returns whether a request says that a proxy has forwarded it from another machine. A client can add entries of its own, so
/// one entry that is no loopback address is enough, also a hidden or unreadable one.
pub(crate) fn is_from_elsewhere(headers: &HeaderMap) -> bool {
    headers.iter().any(|(name, value)| {
        let is_local: fn(&str) -> bool = match name.as_str() {
            HEADER | "x-real-ip" => is_loopback,
            "forwarded" => is_for_loopback,
            _ => return false,
        };
        !value.to_str().is_ok_and(|entries| entries.split(',').all(is_local))
    })
}

/// Returns whether an entry of `Forwarded` (RFC 7239) names a client on this machine, and no other.
fn is_for_loopback(entry: &str) -> bool {
    let pairs = entry.split(';').filter_map(|pair| pair.split_once('='));
    let mut clients = pairs.filter(|(name, _)| name.trim().eq_ignore_ascii_case("for")).peekable();
    clients.peek().is_some() && clients.all(|(_, client)| is_loopback(client))
}

fn is_loopback(text: &str) -> bool {
    parse(text.trim().trim_matches('"')).is_some_and(|ip| ip.to_canonical().is_loopback())
}

/// Parses an address, which can have a port.
fn parse(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse::<std::net::SocketAddr>().ok().map(|address| address.ip());
    let in_brackets = || text.strip_prefix('[')?.strip_suffix(']')?.parse().ok();
    text.parse().ok().or_else(with_port).or_else(in_brackets)
}

/// Checks an entry of `PEAT_HTTP_PROXIES`.
///
/// # Errors
/// The reason, when the entry is neither an address nor a network.
pub(crate) fn check_proxy(text: &str) -> Result<(), String> {
    text.parse::<IpNetwork>().map(drop)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn networks_have_their_addresses() {
        for (network, inside, outside) in [
            ("10.1.0.0/16", "10.1.255.3", "10.2.0.1"),
            ("10.1.0.7", "::ffff:10.1.0.7", "10.1.0.8"),
            ("fd00::/8", "fd12::1", "fe80::1"),
            ("0.0.0.0/0", "1.2.3.4", "fd00::1"),
            ("::/0", "fd00::1", ""),
        ] {
            let found: IpNetwork = network.parse().unwrap();
            assert!(found.has(ip(inside)), "{network} {inside}");
            assert!(outside.is_empty() || !found.has(ip(outside)), "{network} {outside}");
        }
        for text in ["", "proxy", "10.0.0.0/33", "10.0.0/8", "fd00::/129", "10.0.0.1/", "10.0.0.0/-1"] {
            assert!(check_proxy(text).unwrap_err().contains("such as 10.0.0.0/8"), "{text}");
        }
    }

    #[test]
    fn only_proxies_can_name_the_client() {
        let proxies = Proxies(vec!["10.0.0.0/8".parse().unwrap()]);
        for (peer, headers, client) in [
            ("192.0.2.1", &["198.51.100.7"][..], "192.0.2.1"),
            ("10.0.0.1", &["198.51.100.7"], "198.51.100.7"),
            // The client has written the first address itself.
            ("10.0.0.1", &["203.0.113.9, 198.51.100.7, 10.0.0.2"], "198.51.100.7"),
            ("10.0.0.1", &["203.0.113.9", "198.51.100.7:4711"], "198.51.100.7"),
            ("10.0.0.1", &["[2001:db8::1]:80"], "2001:db8::1"),
            ("10.0.0.1", &["unknown"], "10.0.0.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
        ] {
            let values = headers.iter().map(|text| (HEADER.parse().unwrap(), HeaderValue::from_static(text)));
            assert_eq!(proxies.client(ip(peer), &values.collect()), ip(client), "{peer} {headers:?}");
        }
    }

    #[test]
    fn all_addresses_of_an_ipv6_network_are_one_client() {
        assert_eq!(address_of(ip("2001:db8::1")), address_of(ip("2001:db8::ffff:1")));
        assert_ne!(address_of(ip("2001:db8::1")), address_of(ip("2001:db8:0:1::1")));
        assert_eq!(address_of(ip("::ffff:10.0.0.1")), "address 10.0.0.1");
    }
}
