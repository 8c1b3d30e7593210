//! The peers that a node has been connected to, and the note that keeps them across restarts. No I/O.
//!
//! In: the note of the last run, the configuration, and the engine's views. Out: the peers, and the next note.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use peat_mesh_core::clock::{CLOCK_MS_MIN, STEP_MS_MIN};
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::{EndpointId, NodeName};
use serde::{Deserialize, Serialize};

use crate::blobs::are_replicas;
use crate::config::{Config, Discovery};
use crate::discovery::static_list::PeerKey;

/// Most peers that a node remembers. Pods are dropped first, and then the peers whose last sync is the oldest.
pub(super) const REMEMBERED_COUNT_MAX: usize = 1_024;
/// A new peer is saved immediately while the note has fewer peers from the same source. One peer is enough to prevent a false
/// "in sync", and the changing neighbors in a large formation must not cost a commit each.
pub(super) const PROMPT_COUNT_MAX: usize = 32;

/// How a node has found a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FoundBy {
    Static,
    Kubernetes,
    Mdns,
    /// The peer has dialed this node, or another peer has introduced it.
    Contact,
}

impl FoundBy {
    /// Returns whether the source lists its peers even while they are out of reach. A peer that it omits is gone, so the memory
    /// only adds the time of the last sync.
    pub(super) fn is_complete(self) -> bool {
        matches!(self, Self::Static | Self::Kubernetes)
    }
}

/// The parts of the configuration that decide which peers are still expected.
#[derive(Debug, Default)]
pub(super) struct PeerSetup {
    pub(super) own_name: Option<NodeName>,
    /// The ids of the trusted secrets.
    pub(super) secrets: BTreeSet<String>,
    pub(super) sources: BTreeSet<FoundBy>,
    pub(super) static_names: BTreeSet<NodeName>,
    pub(super) static_keys: BTreeSet<EndpointId>,
}

impl PeerSetup {
    pub(super) fn new(config: &Config, own_name: &NodeName) -> Self {
        let mut setup = Self {
            own_name: Some(own_name.clone()),
            secrets: config.secret.ids().into_iter().collect(),
            ..Self::default()
        };
        let own_key = config.secret.endpoint_of(own_name);
        for peer in config.static_peers.iter().filter(|_| config.is_gateway) {
            match &peer.who {
                PeerKey::Name(name) if name != own_name => _ = setup.static_names.insert(name.clone()),
                PeerKey::Id(key) if *key != own_key => _ = setup.static_keys.insert(*key),
                _ => continue,
            }
            setup.sources.insert(FoundBy::Static);
        }
        setup.sources.extend(config.is_pod().then_some(FoundBy::Kubernetes));
        setup.sources.extend(config.discovery.contains(&Discovery::Mdns).then_some(FoundBy::Mdns));
        setup
    }

    /// Returns the source that is in charge of a peer, or `None` if no source is right now.
    fn source_of(&self, name: &NodeName, key: EndpointId, is_discovered: bool) -> Option<FoundBy> {
        // A pod can dial this one before Kubernetes lists it, and while it terminates.
        let is_replica = self.own_name.as_ref().is_some_and(|own| are_replicas(own, name));
        if self.static_names.contains(name) || self.static_keys.contains(&key) {
            Some(FoundBy::Static)
        } else if self.sources.contains(&FoundBy::Kubernetes) && (is_discovered || is_replica) {
            Some(FoundBy::Kubernetes)
        } else {
            (is_discovered && self.sources.contains(&FoundBy::Mdns)).then_some(FoundBy::Mdns)
        }
    }
}

/// One moment on the three clocks of a node, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerClocks {
    /// The clock of the views, which stands still while the machine sleeps.
    pub(super) engine_ms: u64,
    /// The time since the start, including sleep.
    pub(super) running_ms: u64,
    /// The time since 1970. `None` while the node only guesses it.
    pub(super) wall_ms: Option<u64>,
}

/// When a peer was last found to have the same documents. Later variants are more recent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LastSync {
    Unknown,
    EarlierRun {
        wall_ms: u64,
    },
    /// Counted from the start, so that a later correction of the clock also corrects this time.
    ThisRun {
        running_ms: u64,
        engine_ms: u64,
    },
}

impl LastSync {
    fn wall_ms(self, now: PeerClocks) -> Option<u64> {
        match self {
            Self::Unknown => None,
            Self::EarlierRun { wall_ms } => Some(wall_ms),
            Self::ThisRun { running_ms, .. } => {
                now.wall_ms?.checked_sub(now.running_ms.saturating_sub(running_ms))
            }
        }
    }
}

/// A peer that this node has been connected to.
#[derive(Debug, Clone)]
pub(super) struct RememberedPeer {
    pub(super) key: EndpointId,
    pub(super) found_by: FoundBy,
    last_sync: LastSync,
}

impl RememberedPeer {
    pub(super) fn last_sync(&self, now: PeerClocks) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.last_sync.wall_ms(now)?))
    }

    /// Returns `None` if the sync was in an earlier run, and the clock is not set or has gone back since.
    pub(super) fn since_last_sync(&self, now: PeerClocks) -> Option<Duration> {
        let age_ms = match self.last_sync {
            LastSync::ThisRun { running_ms, .. } => now.running_ms.saturating_sub(running_ms),
            earlier => now.wall_ms?.checked_sub(earlier.wall_ms(now)?)?,
        };
        Some(Duration::from_millis(age_ms))
    }
}

/// The content of the note in the store.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PeersNote {
    secrets: BTreeSet<String>,
    sources: BTreeSet<FoundBy>,
    peers: BTreeMap<String, NotedPeer>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct NotedPeer {
    key: String,
    found_by: FoundBy,
    /// Milliseconds since 1970.
    synced_ms: Option<u64>,
}

/// How soon a note must replace the saved one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NoteUrgency {
    /// Both say the same.
    Saved,
    /// After a crash, the saved note would only show older times, or omit some of many peers.
    Later,
    Now,
}

impl PeersNote {
    pub(super) fn peers_count(&self) -> usize {
        self.peers.len()
    }

    pub(super) fn urgency(&self, saved: &Self) -> NoteUrgency {
        let mut saved_counts = BTreeMap::<FoundBy, usize>::new();
        saved.peers.values().for_each(|peer| *saved_counts.entry(peer.found_by).or_default() += 1);
        let of_peer = |(name, peer): (&String, &NotedPeer)| {
            let old =
                saved.peers.get(name).filter(|old| old.found_by == peer.found_by && old.key == peer.key);
            match old.map(|old| (old.synced_ms, peer.synced_ms)) {
                Some((_, None)) => NoteUrgency::Saved,
                Some((Some(old), Some(new))) if old.abs_diff(new) < STEP_MS_MIN => NoteUrgency::Saved,
                Some((Some(_), Some(_))) => NoteUrgency::Later,
                _ if saved_counts.get(&peer.found_by) >= Some(&PROMPT_COUNT_MAX) => NoteUrgency::Later,
                _ => NoteUrgency::Now,
            }
        };
        if !self.peers.is_empty() && (&self.secrets, &self.sources) != (&saved.secrets, &saved.sources) {
            return NoteUrgency::Now;
        }
        let has_dropped = saved.peers.keys().any(|name| !self.peers.contains_key(name));
        let least = if has_dropped { NoteUrgency::Later } else { NoteUrgency::Saved };
        self.peers.iter().map(of_peer).fold(least, NoteUrgency::max)
    }
}

/// The remembered peers by name, because a new secret or invitation changes the key of a peer.
#[derive(Debug, Default)]
pub(super) struct PeerMemory {
    setup: PeerSetup,
    pub(super) peers: BTreeMap<NodeName, RememberedPeer>,
}

impl PeerMemory {
    /// Takes over the peers of the last run that the present configuration still expects.
    pub(super) fn new(setup: PeerSetup, note: &PeersNote) -> Self {
        let is_same_formation = !note.secrets.is_disjoint(&setup.secrets);
        let remember = |(name, noted): (&String, &NotedPeer)| {
            let (name, key) = (NodeName::new(name).ok()?, noted.key.parse().ok()?);
            let is_expected = match noted.found_by {
                FoundBy::Static => false,
                // The node can have met such a peer through any of its sources.
                FoundBy::Contact => note.sources.is_subset(&setup.sources),
                source => setup.sources.contains(&source),
            };
            let found_by = setup.source_of(&name, key, false).or(is_expected.then_some(noted.found_by))?;
            let last_sync =
                noted.synced_ms.map_or(LastSync::Unknown, |wall_ms| LastSync::EarlierRun { wall_ms });
            // The data folder can be a copy of a peer's.
            (setup.own_name.as_ref() != Some(&name))
                .then_some((name, RememberedPeer { key, found_by, last_sync }))
        };
        let peers = note.peers.iter().filter(|_| is_same_formation).filter_map(remember).collect();
        Self { setup, peers }
    }

    /// Adds the peers that have been connected, and drops those that are revoked or have become leaves.
    pub(super) fn observe(&mut self, views: &[PeerView], members: &MemberList, now: PeerClocks) {
        let mut connected = BTreeSet::new();
        for view in views {
            // An announcement alone adds no peer, because anyone on the network can make one.
            let is_known = |name: &&NodeName| view.was_connected || self.peers.contains_key(*name);
            let Some(name) = view.name.as_ref().filter(is_known) else { continue };
            let new =
                RememberedPeer { key: view.peer, found_by: FoundBy::Contact, last_sync: LastSync::Unknown };
            let peer = self.peers.entry(name.clone()).or_insert(new);
            if view.conn.is_some() {
                // While a peer is away, the engine tries other keys for its name.
                peer.key = view.peer;
                connected.insert(name);
            }
            peer.found_by = self.setup.source_of(name, peer.key, view.is_discovered).unwrap_or(peer.found_by);
            let known_ms = match peer.last_sync {
                LastSync::ThisRun { engine_ms, .. } => Some(engine_ms),
                _ => None,
            };
            if let Some(engine_ms) = view.last_in_step_ms.filter(|at_ms| Some(*at_ms) > known_ms) {
                let running_ms = now.running_ms.saturating_sub(now.engine_ms.saturating_sub(engine_ms));
                peer.last_sync = LastSync::ThisRun { running_ms, engine_ms };
            }
        }
        self.peers.retain(|name, peer| {
            let is_leaf = || members.invitations_of(name).any(|record| record.rights().is_leaf());
            connected.contains(name) || !members.is_revoked(peer.key) && !is_leaf()
        });
        if self.peers.len() > REMEMBERED_COUNT_MAX {
            let mut peers = Vec::from_iter(std::mem::take(&mut self.peers));
            peers.sort_by_key(|(_, peer)| (peer.found_by == FoundBy::Kubernetes, Reverse(peer.last_sync)));
            self.peers = peers.into_iter().take(REMEMBERED_COUNT_MAX).collect();
        }
    }

    pub(super) fn note(&self, now: PeerClocks) -> PeersNote {
        let noted = |(name, peer): (&NodeName, &RememberedPeer)| {
            let synced_ms = peer.last_sync.wall_ms(now).filter(|wall_ms| *wall_ms >= CLOCK_MS_MIN);
            (name.to_string(), NotedPeer { key: peer.key.to_string(), found_by: peer.found_by, synced_ms })
        };
        PeersNote {
            secrets: self.setup.secrets.clone(),
            sources: self.setup.sources.clone(),
            peers: self.peers.iter().map(noted).collect(),
        }
    }
}

#[cfg(test)]
mod tests;
