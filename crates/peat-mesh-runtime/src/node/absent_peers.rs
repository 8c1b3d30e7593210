//! Peers that are not connected, including those from before a restart.
//!
//! After a restart, no source of discovery lists a peer that was found by mDNS or gossip, or that has dialed this node. If the node
//! forgot these peers, it would take itself for the only node of its formation, and report that it is in sync.
//!
//! Only the sync status reads this memory. The engine knows nothing of it, so a remembered peer delays neither readiness nor a stop.
//!
//! - `memory` decides which peers are remembered.
//! - `saving` keeps them in the store.

mod memory;
mod saving;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use peat_mesh_core::access::Denial;
use peat_mesh_core::clock::TimeSource;
use peat_mesh_core::presence::NodeState;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::{PeerState, PeerView};
use peat_mesh_core::{EndpointId, NodeName};
use tokio::sync::{mpsc, oneshot};

use self::memory::{FoundBy, PeerClocks, PeerMemory, PeerSetup, RememberedPeer};
use self::saving::{SaveCause, SavedPeers};
use super::Node;
use crate::config::Config;
use crate::error::WriteError;
use crate::status::AbsentPeer;

/// Why a node has not forgotten a peer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForgetError {
    /// The caller is not an admin.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// No peer has this name or endpoint id.
    #[error("no peer has the name or endpoint id {0}; `peat-mesh-node status` lists all peers")]
    Unknown(String),
    /// The peer is connected.
    #[error("cannot forget {0}, because it is connected; stop it first")]
    Connected(String),
    /// Discovery lists the peer, and would add it again.
    #[error(
        "cannot forget {0}, because discovery still lists it; remove it from PEAT_STATIC_PEERS or from Kubernetes, or wait \
         until its mDNS announcement has expired"
    )]
    Listed(String),
    /// The node is stopping, or its store has rejected the change. In the second case, the peer can be back after a restart.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Asks the driver to remove peers from the engine. It replies when it has published the views without them.
pub(crate) type ForgetOrder = (Vec<EndpointId>, oneshot::Sender<()>);

/// What a node remembers of its peers.
#[derive(Debug, Default)]
pub(crate) struct AbsentPeers {
    memory: Mutex<PeerMemory>,
    saved: Mutex<SavedPeers>,
    /// Held during a whole save, so that an older note never replaces a newer one.
    turn: Mutex<()>,
    /// `None` in tests of a node without a runtime.
    orders: Option<mpsc::Sender<ForgetOrder>>,
}

impl AbsentPeers {
    pub(crate) fn load(
        store: &dyn Store,
        config: &Config,
        own_name: &NodeName,
        orders: mpsc::Sender<ForgetOrder>,
    ) -> Self {
        let saved = SavedPeers::read(store);
        let memory = PeerMemory::new(PeerSetup::new(config, own_name), &saved.note);
        Self { memory: memory.into(), saved: saved.into(), turn: Mutex::default(), orders: Some(orders) }
    }

    fn memory(&self) -> MutexGuard<'_, PeerMemory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn saved(&self) -> MutexGuard<'_, SavedPeers> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Returns the peers that this node expects and that are not connected, sorted by name.
    ///
    /// Unlike [`Node::peers`], this includes peers from before the last restart. It leaves out the leaves of a hub, pods that
    /// Kubernetes has removed, revoked peers, peers that were taken out of the configuration, and peers that this node
    /// doesn't need to connect to, as in a large formation.
    #[must_use]
    pub fn absent_peers(&self) -> Vec<AbsentPeer> {
        let views = Arc::clone(&self.shared.peers.borrow());
        self.absent_among(&views.iter().collect::<Vec<_>>())
    }

    pub(super) fn absent_among(&self, views: &[&PeerView]) -> Vec<AbsentPeer> {
        let topology = self.topology();
        let mut names: BTreeSet<&NodeName> = views.iter().filter_map(|view| view.name.as_ref()).collect();
        if views.iter().any(|view| view.conn.is_some()) {
            let reached = topology.nodes.iter().filter(|node| node.state == NodeState::Reachable);
            names.extend(reached.map(|node| &node.name));
        }
        let (memory, now) = (self.observed_peers(), self.peer_clocks());
        let absent = |name, endpoint_id, is_listed, peer: Option<&RememberedPeer>| AbsentPeer {
            name,
            endpoint_id,
            last_sync: peer.and_then(|peer| peer.last_sync(now)),
            since_last_sync: peer.and_then(|peer| peer.since_last_sync(now)),
            is_listed,
        };
        let is_away = |view: &&&PeerView| {
            let has_left = self.shared.diagnostics.is_removed(view.listed_as);
            !matches!(view.state, PeerState::Connected | PeerState::Idle) && !view.is_asleep && !has_left
        };
        let known = views.iter().filter(is_away).map(|view| {
            let found = match &view.name {
                Some(name) => memory.peers.get(name),
                None => memory.peers.values().find(|peer| peer.key == view.peer),
            };
            let name = view.name.as_ref().map_or_else(|| view.peer.to_string(), NodeName::to_string);
            absent(name, view.peer, view.is_discovered, found)
        });
        // Gossip reports peers without their names.
        let keys: BTreeSet<EndpointId> = views.iter().map(|view| view.peer).collect();
        let earlier = memory.peers.iter().filter(|(name, peer)| {
            !peer.found_by.is_complete() && !names.contains(name) && !keys.contains(&peer.key)
        });
        let earlier = earlier.map(|(name, peer)| absent(name.to_string(), peer.key, false, Some(peer)));
        let mut all: Vec<_> = known.chain(earlier).collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Makes this node forget a peer that is gone permanently. `peer` is its name or its endpoint id.
    ///
    /// A node is not [in sync](Node::wait_in_sync) while none of its peers is connected. When it has forgotten the last one, it
    /// counts as the only node. This affects no other node and revokes nothing, so the peer can connect again at any time.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the peer is unknown, connected, or still listed by discovery.
    pub async fn forget_peer(&self, peer: &str) -> Result<(), ForgetError> {
        self.check_admin()?;
        let key = peer.parse::<EndpointId>().ok();
        let is_meant =
            |name: Option<&NodeName>, id| name.is_some_and(|name| name.as_str() == peer) || key == Some(id);
        let remembered = {
            let memory = self.observed_peers();
            let found = memory.peers.iter().find(|(name, it)| is_meant(Some(name), it.key));
            found.map(|(name, it)| (name.clone(), it.found_by))
        };
        let name = remembered.as_ref().map(|(name, _)| name);
        // A peer has several views if it has had several keys.
        let keys = || -> Result<Vec<EndpointId>, ForgetError> {
            let views = Arc::clone(&self.shared.peers.borrow());
            let is_its = |view: &&PeerView| {
                is_meant(view.name.as_ref(), view.peer) || name.is_some() && view.name.as_ref() == name
            };
            let key_of = |view: &PeerView| match view.conn {
                Some(_) => Err(ForgetError::Connected(peer.to_owned())),
                None if view.is_discovered => Err(ForgetError::Listed(peer.to_owned())),
                None => Ok(view.peer),
            };
            views.iter().filter(is_its).map(key_of).collect()
        };
        let known = keys()?;
        match &remembered {
            None if known.is_empty() => return Err(ForgetError::Unknown(peer.to_owned())),
            Some((_, FoundBy::Static)) => return Err(ForgetError::Listed(peer.to_owned())),
            _ => {}
        }
        // The engine comes first, because its views would bring the peer back into the memory.
        let (reply, done) = oneshot::channel();
        let orders = self.shared.absent_peers.orders.as_ref().ok_or(WriteError::Stopped)?;
        orders.send((known, reply)).await.map_err(|_| WriteError::Stopped)?;
        done.await.map_err(|_| WriteError::Stopped)?;
        // The peer can have come back in the meantime.
        keys()?;
        if let Some(name) = name {
            self.shared.absent_peers.memory().peers.remove(name);
        }
        self.save_peers(SaveCause::Event).await?;
        tracing::info!(peer = %name.map_or(peer, NodeName::as_str), "Forgot a peer");
        Ok(())
    }

    /// Returns the memory after an update from the latest views.
    fn observed_peers(&self) -> MutexGuard<'_, PeerMemory> {
        // The views are read under the lock. Older ones could add a peer that has just been forgotten.
        let mut memory = self.shared.absent_peers.memory();
        let views = Arc::clone(&self.shared.peers.borrow());
        memory.observe(&views, &self.member_list(), self.peer_clocks());
        memory
    }

    fn peer_clocks(&self) -> PeerClocks {
        let (state, reading) = self.shared.clock.read();
        let time = state.at(reading);
        PeerClocks {
            engine_ms: self.uptime().as_millis() as u64,
            running_ms: reading.running_ms,
            wall_ms: (time.source != TimeSource::Stored).then_some(time.now_ms),
        }
    }
}
