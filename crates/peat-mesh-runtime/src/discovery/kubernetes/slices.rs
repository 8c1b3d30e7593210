//! Converts EndpointSlices to peers. In: slices from the API server. Out: discovery events. No I/O.
//!
//! - A service has one or more slices for each address type, and a pod can be in slices of several services. A peer has the
//!   addresses of all these slices.
//! - Endpoints that are not ready are peers, too. Otherwise nodes that need peers to become ready would wait forever.
//! - Terminating endpoints are removed, so they are not dialed again. Existing connections to them last until they stop.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use peat_mesh_core::id::{EndpointId, NodeName};
use peat_mesh_core::limits::PEER_ADDRESSES_COUNT_MAX;

use super::objects::{Endpoint, EndpointSlice};
use crate::discovery::limits::{ENDPOINTS_PER_SLICE_COUNT_MAX, RELAY_URL_BYTES_MAX, SLICES_COUNT_MAX};
use crate::discovery::{Details, DiscoveryEvent, EndpointOf, PeerInfo, in_turn, is_dialable};

/// Name of the service port for QUIC.
const PORT_NAME: &str = "quic";
/// Prefix of the annotations that become metadata of the peers in a slice.
const METADATA_PREFIX: &str = "peat.";
/// The annotation with the relay URL of the peers in a slice. It does not become metadata.
const RELAY: &str = "peat.relay_url";

/// All known slices, and the peers in them.
pub(super) struct SlicePeers {
    own: EndpointId,
    /// The part of a node name before the name of the pod: the cluster and a slash, or empty.
    prefix: String,
    endpoint_of: EndpointOf,
    slices: BTreeMap<String, Slice>,
    /// The peers as last reported.
    reported: BTreeMap<EndpointId, PeerInfo>,
    /// Whether a slice was ignored because there were too many. A new full list resets this.
    is_full: bool,
}

impl fmt::Debug for SlicePeers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Index")
            .field("prefix", &self.prefix)
            .field("slices", &self.slices)
            .finish_non_exhaustive()
    }
}

/// The content of one slice.
#[derive(Debug, Default)]
struct Slice {
    peers: BTreeMap<EndpointId, (NodeName, Vec<SocketAddr>)>,
    has_self: bool,
    details: Details,
    left_out: LeftOut,
}

/// The ignored parts of a slice.
#[derive(Debug, Default, Clone, Copy)]
struct LeftOut {
    /// The whole slice is ignored, because its address type is neither IPv4 nor IPv6.
    type_unknown: bool,
    /// The whole slice is ignored, because its QUIC port is unknown.
    no_port: bool,
    /// Number of endpoints without a pod name that is a valid node name.
    unnamed_count: usize,
    /// Number of endpoints above the limit.
    beyond_count: usize,
}

impl SlicePeers {
    /// Creates an empty index for the node `own` with the name `name`. All pods get the same cluster as this node.
    #[must_use]
    pub(super) fn new(own: EndpointId, name: &NodeName, endpoint_of: EndpointOf) -> Self {
        let prefix =
            name.as_str().rsplit_once('/').map_or_else(String::new, |(cluster, _)| format!("{cluster}/"));
        Self { own, prefix, endpoint_of, slices: BTreeMap::new(), reported: BTreeMap::new(), is_full: false }
    }

    /// Adds or replaces a slice. Ignores a new slice when there are [`SLICES_COUNT_MAX`] already.
    pub(super) fn apply(&mut self, slice: &EndpointSlice) -> Vec<DiscoveryEvent> {
        self.put(slice);
        self.tell()
    }

    /// Removes a slice.
    pub(super) fn delete(&mut self, name: &str) -> Vec<DiscoveryEvent> {
        self.slices.remove(name);
        self.tell()
    }

    /// Replaces all slices.
    pub(super) fn replace(&mut self, slices: &[EndpointSlice]) -> Vec<DiscoveryEvent> {
        self.slices.clear();
        self.is_full = false;
        slices.iter().for_each(|slice| self.put(slice));
        self.tell()
    }

    /// Returns whether the slices have this node itself.
    #[must_use]
    pub(super) fn has_self(&self) -> bool {
        self.slices.values().any(|slice| slice.has_self)
    }

    /// Returns the names of all peers.
    pub(super) fn names(&self) -> impl Iterator<Item = &NodeName> {
        self.reported.values().filter_map(|peer| peer.name.as_ref())
    }

    /// Returns the number of peers and slices, and what was ignored, as a text for operators.
    #[must_use]
    pub(super) fn summary(&self) -> String {
        let mut words = format!(
            "{} in {}",
            counted(self.reported.len(), "peer", "peers"),
            counted(self.slices.len(), "slice", "slices")
        );
        let slices = |is_left_out: fn(&LeftOut) -> bool| {
            self.slices.values().filter(|slice| is_left_out(&slice.left_out)).count()
        };
        let endpoints = |count: fn(&LeftOut) -> usize| -> usize {
            self.slices.values().map(|slice| count(&slice.left_out)).sum()
        };
        let mut add = |count: usize, one: &str, many: &str, why: &str| {
            if count > 0 {
                words.push_str(&format!("; {} ignored: {why}", counted(count, one, many)));
            }
        };
        add(slices(|out| out.no_port), "slice", "slices", "no port is named quic or is the only UDP port");
        add(slices(|out| out.type_unknown), "slice", "slices", "the address type is neither IPv4 nor IPv6");
        let unnamed = endpoints(|out| out.unnamed_count);
        add(unnamed, "endpoint", "endpoints", "the pod name is missing or not a valid node name");
        add(endpoints(|out| out.beyond_count), "endpoint", "endpoints", "too many in one slice");
        if self.is_full {
            words.push_str(&format!("; slices above the limit of {SLICES_COUNT_MAX} ignored"));
        }
        words
    }

    fn put(&mut self, slice: &EndpointSlice) {
        let Some(name) = &slice.metadata.name else {
            return;
        };
        if self.slices.len() >= SLICES_COUNT_MAX && !self.slices.contains_key(name) {
            self.is_full = true;
            return;
        }
        let read = self.read(slice);
        self.slices.insert(name.clone(), read);
    }

    fn read(&self, slice: &EndpointSlice) -> Slice {
        let mut read = Slice { details: details(slice), ..Slice::default() };
        let Some(is_usable) = family(&slice.address_type) else {
            read.left_out.type_unknown = true;
            return read;
        };
        let Some(port) = port(slice) else {
            // Until a pod has an address, Kubernetes keeps a placeholder without endpoints and ports.
            read.left_out.no_port = !slice.endpoints.is_empty();
            return read;
        };
        read.left_out.beyond_count = slice.endpoints.len().saturating_sub(ENDPOINTS_PER_SLICE_COUNT_MAX);
        for endpoint in slice.endpoints.iter().take(ENDPOINTS_PER_SLICE_COUNT_MAX) {
            let Some(name) = self.name(endpoint) else {
                read.left_out.unnamed_count += 1;
                continue;
            };
            let terminates = endpoint.conditions.as_ref().and_then(|conditions| conditions.terminating);
            if terminates == Some(true) {
                continue;
            }
            let ips = endpoint.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok());
            let addresses = ips.filter(is_usable).map(|ip| SocketAddr::new(ip, port)).filter(is_dialable);
            let (_, all) = read.peers.entry((self.endpoint_of)(&name)).or_insert((name, Vec::new()));
            for address in addresses.take(PEER_ADDRESSES_COUNT_MAX) {
                if all.len() < PEER_ADDRESSES_COUNT_MAX && !all.contains(&address) {
                    all.push(address);
                }
            }
        }
        read.has_self = read.peers.remove(&self.own).is_some();
        read.peers.retain(|_, (_, addresses)| !addresses.is_empty());
        read
    }

    /// Returns the name of the node in the pod of an endpoint.
    fn name(&self, endpoint: &Endpoint) -> Option<NodeName> {
        let target = endpoint.target_ref.as_ref().filter(|target| target.kind.as_deref() == Some("Pod"));
        let pod = target.and_then(|target| target.name.as_ref()).or(endpoint.hostname.as_ref())?;
        // With a slash, the name would belong to another cluster.
        if pod.is_empty() || pod.contains('/') {
            return None;
        }
        NodeName::new(&format!("{}{pod}", self.prefix)).ok()
    }

    /// Returns the changes since the last report. Lost peers come first, to make room for new ones.
    fn tell(&mut self) -> Vec<DiscoveryEvent> {
        let now = self.peers();
        let lost = self.reported.keys().filter(|endpoint| !now.contains_key(endpoint));
        let mut events: Vec<_> = lost.copied().map(DiscoveryEvent::PeerLost).collect();
        for (endpoint, info) in &now {
            match self.reported.get(endpoint) {
                None => events.push(DiscoveryEvent::PeerFound(info.clone())),
                Some(reported) if reported != info => events.push(DiscoveryEvent::PeerUpdated(info.clone())),
                Some(_) => {}
            }
        }
        self.reported = now;
        events
    }

    /// Merges the peers of all slices. When slices differ, the first one by name has precedence.
    fn peers(&self) -> BTreeMap<EndpointId, PeerInfo> {
        let endpoints: BTreeSet<_> = self.slices.values().flat_map(|slice| slice.peers.keys()).collect();
        let peer = |endpoint: &EndpointId| {
            let mut lists = Vec::new();
            let (mut named, mut details) = (None, Details::default());
            for slice in self.slices.values() {
                let Some((name, addresses)) = slice.peers.get(endpoint) else { continue };
                lists.push(&addresses[..]);
                named = named.or(Some(name));
                details.add(&slice.details);
            }
            let info = PeerInfo::new(*endpoint, named.cloned(), in_turn(&lists)).with(&details);
            (*endpoint, info)
        };
        endpoints.into_iter().map(peer).collect()
    }
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Returns a check for addresses of this type; `None` if the type cannot be dialed.
fn family(address_type: &str) -> Option<fn(&IpAddr) -> bool> {
    match address_type {
        "IPv4" => Some(IpAddr::is_ipv4),
        "IPv6" => Some(IpAddr::is_ipv6),
        _ => None,
    }
}

/// Returns the port named `quic`, or else the only UDP port.
fn port(slice: &EndpointSlice) -> Option<u16> {
    let ports = slice.ports.as_deref().unwrap_or_default();
    let named = ports.iter().find(|port| port.name.as_deref() == Some(PORT_NAME));
    let found = named.or_else(|| {
        let mut udp = ports.iter().filter(|port| port.protocol.as_deref() == Some("UDP"));
        udp.next().filter(|_| udp.next().is_none())
    });
    found.and_then(|port| u16::try_from(port.port?).ok()).filter(|port| *port != 0)
}

fn details(slice: &EndpointSlice) -> Details {
    let mut all = Details::default();
    let annotations = slice.metadata.annotations.iter().flatten();
    for (key, value) in annotations {
        if key == RELAY {
            let is_url = value.starts_with("https://") || value.starts_with("http://");
            let is_clean = !value.chars().any(|c| c.is_whitespace() || c.is_control());
            if is_url && is_clean && value.len() <= RELAY_URL_BYTES_MAX {
                all.relay = Some(value.clone());
            }
        } else if let Some(key) = key.strip_prefix(METADATA_PREFIX) {
            all.metadata.insert(key.to_owned(), value.clone());
        }
    }
    let mut bounded = Details::default();
    bounded.add(&all);
    bounded
}

#[cfg(test)]
mod tests;
