//! Decides whether a peer is near or far.
//!
//! In the handshake, each end sends a [`Position`]. Both ends compute the same [`Terms`] from the two positions.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use if_addrs::{IfAddr, Interface};
use peat_mesh_core::scope::PeerPattern;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{EndpointId, NodeName};

/// Lowest limit for the bandwidth of a peer, in bytes per second. With less, requests for blobs time out.
pub const PEER_BYTES_PER_SECOND_MIN: u64 = 8_000;
/// Size of an encoded [`Position`], in bytes.
pub(super) const POSITION_BYTES: usize = 9 + SITE_BYTES;
/// Size of the hash of a site's name, in bytes.
const SITE_BYTES: usize = 16;
const NO_SITE: [u8; SITE_BYTES] = [0; SITE_BYTES];

/// The settings that decide which peers are near.
#[derive(Debug, Clone, Default)]
pub struct Locality {
    /// The name of this node's site. `None`: the network decides.
    pub site: Option<String>,
    /// Limits for single peers, in bytes per second. The first match applies.
    pub bandwidths: Vec<(PeerPattern, u64)>,
    /// The static peers of a node with Kubernetes discovery; its other peers are in its cluster. `None` without that discovery.
    pub outside_cluster: Option<BTreeSet<EndpointId>>,
    /// The names of the static peers. With invitations, a peer can have another id than its entry.
    pub static_names: BTreeSet<NodeName>,
}

impl Locality {
    /// Returns the position of this node towards a peer. `address` is `None` over a relay.
    pub(super) fn position(
        &self,
        me: &NodeName,
        (peer, name): (EndpointId, &NodeName),
        address: Option<SocketAddr>,
    ) -> Position {
        let mut site = NO_SITE;
        if let Some(name) = &self.site {
            site.copy_from_slice(&blake3::hash(name.as_bytes()).as_bytes()[..SITE_BYTES]);
        }
        Position {
            is_local: self.is_local(me, peer, Some(name), address.as_slice()),
            bytes_per_second_max: self.bandwidth(name),
            site,
        }
    }

    /// Returns the probable distance of a peer that was never connected.
    pub(super) fn guess(
        &self,
        me: &NodeName,
        peer: EndpointId,
        name: Option<&NodeName>,
        addresses: &[SocketAddr],
    ) -> Distance {
        let has_limit = name.is_some_and(|name| self.bandwidth(name).is_some());
        if !has_limit && self.is_local(me, peer, name, addresses) { Distance::Near } else { Distance::Far }
    }

    fn bandwidth(&self, name: &NodeName) -> Option<u64> {
        self.bandwidths.iter().find(|(peers, _)| peers.applies_to(name)).map(|(_, rate)| *rate)
    }

    /// Returns whether a peer is in the same network or cluster as this node.
    pub(super) fn is_local(
        &self,
        me: &NodeName,
        peer: EndpointId,
        name: Option<&NodeName>,
        addresses: &[SocketAddr],
    ) -> bool {
        let is_in_cluster = match (cluster(me), name.map(cluster)) {
            (None, Some(None)) | (_, None) => {
                self.outside_cluster.as_ref().is_some_and(|outside| !outside.contains(&peer))
                    && name.is_none_or(|name| !self.static_names.contains(name))
            }
            (mine, Some(theirs)) => mine == theirs,
        };
        addresses.iter().any(|address| is_in_cluster || is_on_link(address.ip()))
    }
}

/// What one end knows about the distance of a connection.
///
/// ```text
/// | flags: u8, bit 0 = local | bytes per second: u64, big-endian, 0 = no limit | site: 16 bytes, zeros = none |
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    /// Whether the path is direct, and stays within a network or the cluster of this end.
    is_local: bool,
    bytes_per_second_max: Option<u64>,
    site: [u8; SITE_BYTES],
}

impl Position {
    pub(super) fn encode(&self) -> Vec<u8> {
        let rate = self.bytes_per_second_max.unwrap_or(0).to_be_bytes();
        [&[u8::from(self.is_local)][..], &rate, &self.site].concat()
    }

    pub(super) fn decode(bytes: [u8; POSITION_BYTES]) -> Self {
        let [flags, a, b, c, d, e, f, g, h, site @ ..] = bytes;
        let rate = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
        let bytes_per_second_max = (rate > 0).then_some(rate.max(PEER_BYTES_PER_SECOND_MIN));
        Self { is_local: flags & 1 == 1, bytes_per_second_max, site }
    }
}

/// The positions of both ends of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms {
    pub(super) mine: Position,
    pub(super) theirs: Position,
}

impl Terms {
    pub(super) fn distance(&self) -> Distance {
        let theirs = self.theirs;
        // Both ends must see a local path: behind a proxy or a NodePort, a far peer has a local address.
        let is_local = self.mine.is_local && theirs.is_local;
        let is_one_site = self.mine.site == theirs.site && (theirs.site != NO_SITE || is_local);
        if is_one_site && self.bytes_per_second_max().is_none() { Distance::Near } else { Distance::Far }
    }

    /// Returns the lower one of the limits of both ends.
    pub(super) fn bytes_per_second_max(&self) -> Option<u64> {
        [self.mine, self.theirs].iter().filter_map(|position| position.bytes_per_second_max).min()
    }

    /// Returns whether a new handshake can have another distance, if `mine` is the position of this end now.
    pub(super) fn are_outdated(&self, mine: Position) -> bool {
        let theirs = Position { is_local: mine.is_local, ..self.theirs };
        mine != self.mine && Self { mine, theirs }.distance() != self.distance()
    }
}

fn cluster(name: &NodeName) -> Option<&str> {
    name.as_str().split_once('/').map(|(cluster, _)| cluster)
}

/// Returns whether an address belongs to this machine, or to a network that it reaches without a router or a tunnel.
fn is_on_link(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let has = |interface: &Interface| {
        interface.ip() == ip || !interface.is_p2p() && is_in_subnet(&interface.addr, ip)
    };
    ip.is_loopback() || if_addrs::get_if_addrs().is_ok_and(|interfaces| interfaces.iter().any(has))
}

fn is_in_subnet(subnet: &IfAddr, ip: IpAddr) -> bool {
    match (subnet, ip) {
        (IfAddr::V4(own), IpAddr::V4(ip)) => own.ip & own.netmask == ip & own.netmask,
        (IfAddr::V6(own), IpAddr::V6(ip)) => own.ip & own.netmask == ip & own.netmask,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use Distance::{Far, Near};

    use super::*;

    const PEER: EndpointId = EndpointId([7; 32]);
    const LOCAL: &str = "127.0.0.1:1";
    const ROUTED: &str = "[2001:db8:77::1]:1";
    const RELAY: &str = "";

    fn position(locality: &Locality, names: [&str; 2], address: &str) -> Position {
        let [me, peer] = names.map(|name| NodeName::new(name).unwrap());
        let position = locality.position(&me, (PEER, &peer), address.parse().ok());
        assert_eq!(Position::decode(position.encode().try_into().unwrap()), position);
        position
    }

    fn at(site: Option<&str>, address: &str) -> Position {
        position(&Locality { site: site.map(str::to_owned), ..Locality::default() }, ["a", "b"], address)
    }

    fn agreed(one: Position, other: Position) -> Distance {
        let distance = Terms { mine: one, theirs: other }.distance();
        assert_eq!(Terms { mine: other, theirs: one }.distance(), distance);
        distance
    }

    #[test]
    fn both_ends_must_see_a_local_path() {
        for (address, distance) in [(LOCAL, Near), (ROUTED, Far), (RELAY, Far)] {
            assert_eq!(agreed(at(None, LOCAL), at(None, address)), distance, "{address}");
        }
    }

    #[test]
    fn sites_override_the_network() {
        assert_eq!(agreed(at(Some("ship"), RELAY), at(Some("ship"), RELAY)), Near);
        assert_eq!(agreed(at(Some("ship"), LOCAL), at(Some("port"), LOCAL)), Far);
        assert_eq!(agreed(at(Some("ship"), LOCAL), at(None, LOCAL)), Far);
    }

    #[test]
    fn routed_path_within_a_cluster_is_local() {
        let pod = Locality { outside_cluster: Some(BTreeSet::new()), ..Locality::default() };
        let gateway = Locality { outside_cluster: Some([PEER].into()), ..Locality::default() };
        assert!(position(&pod, ["a", "b"], ROUTED).is_local);
        assert!(!position(&pod, ["a", "b"], RELAY).is_local);
        assert!(!position(&pod, ["alpha/a", "bravo/b"], ROUTED).is_local);
        assert!(!position(&gateway, ["a", "b"], ROUTED).is_local);
        assert!(position(&Locality::default(), ["alpha/a", "alpha/b"], ROUTED).is_local);
    }

    #[test]
    fn limit_of_one_end_makes_the_peer_far() {
        let bandwidths = vec![(PeerPattern::parse("b").unwrap(), 50_000)];
        let locality = Locality { bandwidths, ..Locality::default() };
        assert_eq!(agreed(position(&locality, ["a", "b"], LOCAL), at(None, LOCAL)), Far);
        assert_eq!(agreed(position(&locality, ["a", "c"], LOCAL), at(None, LOCAL)), Near);
    }

    #[test]
    fn new_path_outdates_terms_only_if_the_distance_can_change() {
        let outdates = |site, [mine, theirs, new]: [&str; 3]| {
            Terms { mine: at(site, mine), theirs: at(site, theirs) }.are_outdated(at(site, new))
        };
        assert!(outdates(None, [RELAY, RELAY, LOCAL]));
        assert!(outdates(None, [LOCAL, LOCAL, RELAY]));
        assert!(!outdates(None, [RELAY, RELAY, ROUTED]));
        assert!(!outdates(None, [LOCAL, ROUTED, LOCAL]));
        assert!(!outdates(Some("ship"), [RELAY, RELAY, LOCAL]));
    }
}
