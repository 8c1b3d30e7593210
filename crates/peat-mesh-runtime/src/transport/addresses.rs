//! Filters the addresses of a peer.

use std::net::{IpAddr, SocketAddr};

/// Returns the addresses that can be dialed, or an error if none of them can.
///
/// Link-local IPv6 addresses are dropped, because the QUIC library cannot answer packets from them: it does not remember
/// the interface. A dial sends its first packet to all addresses of the peer, and the peer answers the first one that
/// arrives. So with link-local addresses, every second dial on a LAN would fail.
pub(super) fn usable(addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
    let had_some = !addresses.is_empty();
    let usable: Vec<SocketAddr> = addresses.into_iter().filter(|address| !is_link_local(address)).collect();
    if had_some && usable.is_empty() {
        return Err(
            "the peer has only link-local IPv6 addresses (fe80::), which cannot be dialed. Give its network \
             IPv4, unique local (fd00::/8) or global IPv6 addresses"
                .to_owned(),
        );
    }
    Ok(usable)
}

fn is_link_local(address: &SocketAddr) -> bool {
    matches!(address.ip(), IpAddr::V6(ip) if ip.is_unicast_link_local())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn link_local_addresses_are_left_out() {
        let all = addresses(&["10.0.0.1:1", "[fe80::1%2]:1", "[fd00::1]:1", "169.254.0.1:1"]);
        assert_eq!(usable(all), Ok(addresses(&["10.0.0.1:1", "[fd00::1]:1", "169.254.0.1:1"])));
        assert_eq!(usable(Vec::new()), Ok(Vec::new()));
    }

    #[test]
    fn only_link_local_addresses_are_an_error() {
        let error = usable(addresses(&["[fe80::1%2]:1"])).unwrap_err();
        assert!(error.contains("fd00::/8"), "{error}");
    }
}
