//! Merges the peers of several sources into one list.
//!
//! In: events of numbered sources. Out: events of the merged list. No I/O.

use std::collections::BTreeMap;

use peat_mesh_core::id::EndpointId;
use peat_mesh_core::limits::PEERS_COUNT_MAX;

use super::{Details, DiscoveryEvent, PeerInfo, in_turn};

/// The merged list of peers.
#[derive(Debug)]
pub struct MergedPeers {
    own: EndpointId,
    peers: BTreeMap<EndpointId, MergedPeer>,
    refused_count: u64,
}

#[derive(Debug)]
struct MergedPeer {
    /// The peer as each source reports it, by source; never empty.
    by_source: BTreeMap<usize, PeerInfo>,
    /// The merged peer that was sent last.
    reported: PeerInfo,
}

impl MergedPeers {
    /// Creates an empty list. It never contains the peer `own`.
    #[must_use]
    pub fn new(own: EndpointId) -> Self {
        Self { own, peers: BTreeMap::new(), refused_count: 0 }
    }

    /// Applies an event of a source. Returns the resulting change of the merged list.
    ///
    /// `PeerFound` and `PeerUpdated` are handled in the same way. When the list has [`PEERS_COUNT_MAX`] peers, new ones are
    /// ignored and counted.
    pub fn apply(&mut self, source: usize, event: DiscoveryEvent) -> Vec<DiscoveryEvent> {
        match event {
            DiscoveryEvent::PeerFound(info) | DiscoveryEvent::PeerUpdated(info) => {
                self.heard(source, info).into_iter().collect()
            }
            DiscoveryEvent::PeerLost(endpoint) => self.lost(source, endpoint).into_iter().collect(),
            notice @ DiscoveryEvent::DuplicateIdentity { .. } => vec![notice],
        }
    }

    /// Returns how often a new peer was ignored because the list was full.
    #[must_use]
    pub fn refused_count(&self) -> u64 {
        self.refused_count
    }

    fn heard(&mut self, source: usize, info: PeerInfo) -> Option<DiscoveryEvent> {
        let endpoint = info.endpoint;
        if endpoint == self.own {
            return None;
        }
        let info = PeerInfo::new(endpoint, info.name, info.addresses).with(&info.details);
        if let Some(peer) = self.peers.get_mut(&endpoint) {
            peer.by_source.insert(source, info);
            return peer.tell();
        }
        if self.peers.len() >= PEERS_COUNT_MAX {
            self.refused_count += 1;
            return None;
        }
        let peer = MergedPeer { by_source: BTreeMap::from([(source, info.clone())]), reported: info.clone() };
        self.peers.insert(endpoint, peer);
        Some(DiscoveryEvent::PeerFound(info))
    }

    fn lost(&mut self, source: usize, endpoint: EndpointId) -> Option<DiscoveryEvent> {
        let peer = self.peers.get_mut(&endpoint)?;
        peer.by_source.remove(&source)?;
        if peer.by_source.is_empty() {
            self.peers.remove(&endpoint);
            return Some(DiscoveryEvent::PeerLost(endpoint));
        }
        peer.tell()
    }
}

impl MergedPeer {
    /// Returns an update if the merged peer differs from the one that was sent last.
    fn tell(&mut self) -> Option<DiscoveryEvent> {
        let name = self.by_source.values().find_map(|info| info.name.clone());
        let lists: Vec<_> = self.by_source.values().map(|info| &info.addresses[..]).collect();
        let mut details = Details::default();
        self.by_source.values().for_each(|info| details.add(&info.details));
        let union = PeerInfo::new(self.reported.endpoint, name, in_turn(&lists)).with(&details);
        if union == self.reported {
            return None;
        }
        self.reported = union.clone();
        Some(DiscoveryEvent::PeerUpdated(union))
    }
}

#[cfg(test)]
mod tests;
