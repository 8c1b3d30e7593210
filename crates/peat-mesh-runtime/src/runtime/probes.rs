//! Reads the current state of all modules: the checks of `/ready`, paths of connections, and details of peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use peat_mesh_core::store::Store;
use peat_mesh_core::sync::Engine;
use peat_mesh_core::take::Eviction;
use peat_mesh_core::{ConnId, EndpointId};
use tokio::sync::watch;

use super::watchdog::WriterProgress;
use crate::blobs::BlobHealth;
use crate::discovery::{Details, SourceStatus};
use crate::node::Diagnostics;
use crate::status::{CheckName, Path, PeerDetails, ReadinessCheck};
use crate::transport::{Connections, RelayStatus};

#[derive(Debug)]
pub(super) struct NodeProbes {
    bound: Vec<SocketAddr>,
    live: Connections,
    relays: Option<watch::Receiver<RelayStatus>>,
    store: Arc<dyn Store>,
    store_problem: watch::Sender<Option<String>>,
    writer: Arc<WriterProgress>,
    blobs: watch::Receiver<BlobHealth>,
    sources: Vec<watch::Receiver<SourceStatus>>,
    self_elsewhere: Mutex<Option<String>>,
    sync: Mutex<ReadinessCheck>,
    evictions: Mutex<[Vec<Eviction>; 2]>,
    connections_count: AtomicU64,
    /// Details of all peers that discovery lists. Their number is limited by discovery.
    details: Mutex<BTreeMap<EndpointId, Details>>,
    /// Pods that Kubernetes has listed and no longer lists, as many as the engine can know.
    removed: Mutex<BTreeSet<EndpointId>>,
}

impl NodeProbes {
    pub(super) fn new(
        store: Arc<dyn Store>,
        bound: Vec<SocketAddr>,
        live: Connections,
        relays: Option<watch::Receiver<RelayStatus>>,
        sources: Vec<watch::Receiver<SourceStatus>>,
        blobs: watch::Receiver<BlobHealth>,
    ) -> Self {
        Self {
            bound,
            live,
            relays,
            store,
            store_problem: watch::Sender::new(None),
            writer: Arc::new(WriterProgress::new()),
            blobs,
            sources,
            self_elsewhere: Mutex::default(),
            evictions: Mutex::default(),
            sync: Mutex::new(ReadinessCheck {
                name: CheckName::Sync,
                ok: false,
                detail: "the node is starting".to_owned(),
            }),
            connections_count: AtomicU64::new(0),
            details: Mutex::default(),
            removed: Mutex::default(),
        }
    }

    /// Returns the channel for the cause of failed writes; `None` in it means that writes work.
    pub(super) fn store_problem(&self) -> watch::Sender<Option<String>> {
        self.store_problem.clone()
    }

    /// Returns the counter with which the writer marks its progress.
    pub(super) fn writer(&self) -> Arc<WriterProgress> {
        Arc::clone(&self.writer)
    }

    /// Sets the report of another process with this node's name; `None` when that process is gone.
    pub(super) fn set_self_elsewhere(&self, detail: Option<String>) {
        *self.self_elsewhere.lock().unwrap_or_else(PoisonError::into_inner) = detail;
    }

    pub(super) fn set_evictions(&self, engine: &Engine) {
        *self.evictions.lock().unwrap_or_else(PoisonError::into_inner) =
            [engine.evictions(), engine.spared_by_force()];
    }

    pub(super) fn set_sync(&self, ok: bool, detail: String) {
        let check = ReadinessCheck { name: CheckName::Sync, ok, detail };
        *self.sync.lock().unwrap_or_else(PoisonError::into_inner) = check;
    }

    pub(super) fn set_connections_count(&self, count: u64) {
        self.connections_count.store(count, Ordering::Release);
    }

    /// Returns whether the initial sync with the peers is complete.
    pub(super) fn has_caught_up(&self) -> bool {
        self.sync.lock().unwrap_or_else(PoisonError::into_inner).ok
    }

    fn sync_check(&self) -> ReadinessCheck {
        self.sync.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stores the details of a peer. `None` removes them, because discovery no longer lists the peer.
    pub(super) fn set_details(&self, peer: EndpointId, details: Option<Details>) {
        let mut all = self.details.lock().unwrap_or_else(PoisonError::into_inner);
        match details {
            Some(details) if details != Details::default() => _ = all.insert(peer, details),
            _ => _ = all.remove(&peer),
        }
    }

    /// Records whether a peer is gone for good.
    pub(super) fn set_removed(&self, peer: EndpointId, is_removed: bool) {
        let mut removed = self.removed.lock().unwrap_or_else(PoisonError::into_inner);
        removed.remove(&peer);
        if is_removed {
            if removed.len() >= peat_mesh_core::limits::PEERS_COUNT_MAX {
                removed.pop_first();
            }
            removed.insert(peer);
        }
    }

    fn store_check(&self) -> ReadinessCheck {
        let late = self.writer.late(Instant::now());
        let late = late.map(|step| {
            format!("writes are waiting, because the writer has made no progress for {} s", step.as_secs())
        });
        let reason = late.or_else(|| self.store.failure()).or_else(|| self.store_problem.borrow().clone());
        ReadinessCheck {
            name: CheckName::Store,
            ok: reason.is_none(),
            detail: reason.unwrap_or_else(|| match self.writer.is_near_limit.load(Ordering::Relaxed) {
                true => {
                    "open, but near PEAT_STORE_MAX_BYTES: writes that need space can be refused".to_owned()
                }
                false => "open, the last write succeeded".to_owned(),
            }),
        }
    }

    fn sockets_check(&self) -> ReadinessCheck {
        let addresses: Vec<String> = self.bound.iter().map(ToString::to_string).collect();
        ReadinessCheck {
            name: CheckName::Sockets,
            ok: !addresses.is_empty(),
            detail: format!("QUIC is bound to {}", addresses.join(", ")),
        }
    }

    fn discovery_check(&self) -> ReadinessCheck {
        let sources: Vec<SourceStatus> = self.sources.iter().map(|source| source.borrow().clone()).collect();
        let details: Vec<String> = sources.iter().map(ToString::to_string).collect();
        ReadinessCheck {
            name: CheckName::Discovery,
            // A source that has worked passes the check while it waits for its network: its peers are known, and an outage
            // of the API server must not make all nodes unready at the same time.
            ok: sources.is_empty() || sources.iter().any(|source| source.worked),
            detail: if details.is_empty() {
                "no discovery source is configured".to_owned()
            } else {
                details.join("; ")
            },
        }
    }

    /// Returns the status of the relays; `None` if none is configured. This check never fails, because peers with a direct
    /// path do not need a relay.
    fn relay_check(&self) -> Option<ReadinessCheck> {
        let detail = self.relays.as_ref()?.borrow().to_string();
        Some(ReadinessCheck { name: CheckName::Relay, ok: true, detail })
    }

    fn history_check(&self) -> Option<ReadinessCheck> {
        Some(ReadinessCheck {
            name: CheckName::History,
            ok: true,
            detail: self.writer.history_hint.get()?.clone(),
        })
    }

    /// Lost blobs do not fail the check: no peer may have them, and the node serves all others.
    fn blobs_check(&self) -> Option<ReadinessCheck> {
        let (ok, detail) = match self.blobs.borrow().clone() {
            BlobHealth::Good => return None,
            BlobHealth::Incomplete(detail) => (true, detail),
            BlobHealth::Failed(detail) => (false, detail),
        };
        Some(ReadinessCheck { name: CheckName::Blobs, ok, detail })
    }

    fn identity_check(&self) -> ReadinessCheck {
        let elsewhere = self.self_elsewhere.lock().unwrap_or_else(PoisonError::into_inner).clone();
        ReadinessCheck {
            name: CheckName::Identity,
            ok: elsewhere.is_none(),
            detail: elsewhere.map_or_else(
                || "no other process uses this node's name".to_owned(),
                |detail| format!("{detail}, and restart"),
            ),
        }
    }
}

impl Diagnostics for NodeProbes {
    fn path(&self, conn: ConnId) -> Option<Path> {
        let (measure, [bytes_sent, bytes_received]) = self.live.path(conn)?;
        Some(Path { measure, bytes_sent, bytes_received })
    }

    fn details(&self, peer: EndpointId) -> PeerDetails {
        let all = self.details.lock().unwrap_or_else(PoisonError::into_inner);
        let Details { metadata, relay } = all.get(&peer).cloned().unwrap_or_default();
        PeerDetails { metadata, relay_url: relay }
    }

    fn is_removed(&self, peer: EndpointId) -> bool {
        self.removed.lock().unwrap_or_else(PoisonError::into_inner).contains(&peer)
    }

    fn connections_count(&self) -> u64 {
        self.connections_count.load(Ordering::Acquire)
    }

    fn evictions(&self) -> [Vec<Eviction>; 2] {
        self.evictions.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_online(&self, is_online: bool) {
        self.live.set_online(is_online && self.store.folder_loss().is_none());
    }

    fn is_online(&self) -> bool {
        self.live.is_online()
    }

    fn bound_addresses(&self) -> Vec<SocketAddr> {
        self.bound.clone()
    }

    fn relay_problem(&self) -> Option<String> {
        let status = self.relays.as_ref()?.borrow();
        status.is_problem().then(|| status.to_string())
    }

    fn stalled(&self) -> Option<String> {
        let step = self.writer.stuck(Instant::now())?;
        Some(format!("the writer has made no progress for {} s", step.as_secs()))
    }

    fn checks(&self) -> Vec<ReadinessCheck> {
        let checks = [self.store_check(), self.sockets_check(), self.discovery_check()];
        checks
            .into_iter()
            .chain(self.relay_check())
            .chain([self.identity_check(), self.sync_check()])
            .chain(self.history_check())
            .chain(self.blobs_check())
            .collect()
    }
}
