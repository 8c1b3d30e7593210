//! The table of nodes on the local network.
//!
//! In: announcements, and service instances that have stopped. Out: events about peers. No I/O.
//!
//! A node that crashed and restarted is announced twice, until its old record expires. A forged announcement looks the same.
//! So a peer has the addresses of all processes with its name. That way, neither of the two hides its real address.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::SocketAddr;

use peat_mesh_core::id::{EndpointId, NodeName};
use peat_mesh_core::limits::PEERS_COUNT_MAX;

use super::announcement::{Announcement, Incarnation};
use crate::discovery::{DiscoveryEvent, EndpointOf, PeerInfo, in_turn};

/// Most processes in the table. Others are ignored until some are removed. Any host can announce fake processes, so half of
/// the peer table stays free for other sources.
const INSTANCES_COUNT_MAX: usize = PEERS_COUNT_MAX / 2;
/// Most processes with this node's name that are remembered as reported.
const REPORTED_COUNT_MAX: usize = 16;

/// All announced processes, and the resulting peers.
pub(super) struct Announcements {
    source: &'static str,
    own_name: NodeName,
    own_incarnation: Incarnation,
    endpoint_of: EndpointOf,
    /// By service instance.
    processes: HashMap<String, Process>,
    peers: BTreeMap<NodeName, AnnouncedPeer>,
    reported: VecDeque<Incarnation>,
    next_order: u64,
}

struct Process {
    name: NodeName,
    addresses: Vec<SocketAddr>,
    /// Number of the process, in the order of their first announcements.
    order: u64,
}

struct AnnouncedPeer {
    endpoint: EndpointId,
    /// The peer as last reported.
    info: PeerInfo,
}

/// The result of an announcement.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// This node received its own announcement, so multicast works on the interfaces with these addresses.
    Ourselves(Vec<SocketAddr>),
    /// Another process sent the announcement.
    Others(Vec<DiscoveryEvent>),
}

impl Announcements {
    pub(super) fn new(
        source: &'static str,
        own_name: NodeName,
        own_incarnation: Incarnation,
        endpoint_of: EndpointOf,
    ) -> Self {
        Self {
            source,
            own_name,
            own_incarnation,
            endpoint_of,
            processes: HashMap::new(),
            peers: BTreeMap::new(),
            reported: VecDeque::new(),
            next_order: 0,
        }
    }

    pub(super) fn peers_count(&self) -> usize {
        self.peers.len()
    }

    /// Applies a new or changed announcement.
    pub(super) fn heard(&mut self, announcement: Announcement) -> Heard {
        let Announcement { instance, name, incarnation, addresses } = announcement;
        if name == self.own_name {
            return self.heard_own_name(incarnation, addresses);
        }
        let full = self.processes.len() >= INSTANCES_COUNT_MAX;
        if full && !self.processes.contains_key(&instance) {
            return Heard::Others(Vec::new());
        }
        let mut events = Vec::new();
        if self.processes.get(&instance).is_some_and(|process| process.name != name) {
            events.extend(self.left(&instance));
        }
        let next_order = &mut self.next_order;
        let process = self.processes.entry(instance).or_insert_with(|| {
            *next_order += 1;
            Process { name: name.clone(), addresses: Vec::new(), order: *next_order }
        });
        process.addresses = addresses;
        events.extend(self.tell(&name));
        Heard::Others(events)
    }

    /// Removes a service instance that has stopped, expired, or become invalid.
    pub(super) fn left(&mut self, instance: &str) -> Option<DiscoveryEvent> {
        let process = self.processes.remove(instance)?;
        self.tell(&process.name)
    }

    /// Removes all processes and peers.
    pub(super) fn clear(&mut self) -> Vec<DiscoveryEvent> {
        self.processes.clear();
        let peers = std::mem::take(&mut self.peers);
        peers.into_values().map(|peer| DiscoveryEvent::PeerLost(peer.endpoint)).collect()
    }

    fn heard_own_name(&mut self, incarnation: Incarnation, addresses: Vec<SocketAddr>) -> Heard {
        if incarnation == self.own_incarnation {
            return Heard::Ourselves(addresses);
        }
        if self.reported.contains(&incarnation) {
            return Heard::Others(Vec::new());
        }
        if self.reported.len() >= REPORTED_COUNT_MAX {
            self.reported.pop_front();
        }
        self.reported.push_back(incarnation);
        Heard::Others(vec![DiscoveryEvent::DuplicateIdentity { source: self.source, addresses }])
    }

    /// Returns an event if the peer `name` differs from its last report.
    fn tell(&mut self, name: &NodeName) -> Option<DiscoveryEvent> {
        let mut processes: Vec<_> = self.processes.values().filter(|process| process.name == *name).collect();
        if processes.is_empty() {
            let peer = self.peers.remove(name)?;
            return Some(DiscoveryEvent::PeerLost(peer.endpoint));
        }
        // The newest process comes first: after a restart of the node, its addresses are the correct ones.
        processes.sort_unstable_by_key(|process| Reverse(process.order));
        let lists: Vec<_> = processes.iter().map(|process| &process.addresses[..]).collect();
        let addresses = in_turn(&lists);
        if let Some(peer) = self.peers.get_mut(name) {
            let info = PeerInfo::new(peer.endpoint, Some(name.clone()), addresses);
            if info == peer.info {
                return None;
            }
            peer.info = info.clone();
            return Some(DiscoveryEvent::PeerUpdated(info));
        }
        let endpoint = (self.endpoint_of)(name);
        let info = PeerInfo::new(endpoint, Some(name.clone()), addresses);
        let peer = AnnouncedPeer { endpoint, info: info.clone() };
        self.peers.insert(name.clone(), peer);
        Some(DiscoveryEvent::PeerFound(info))
    }
}

#[cfg(test)]
mod tests;
