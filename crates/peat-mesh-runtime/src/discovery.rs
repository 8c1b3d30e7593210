//! Discovery: finds peers and their addresses.
//!
//! In: several sources, such as the list from the configuration ([`static_list`]), announcements on the local network
//! ([`mdns`]), and the EndpointSlices of a cluster (`kubernetes`, with the feature of that name). Out: one stream of
//! [`DiscoveryEvent`]s, in which each peer appears once, with the addresses of all sources.
//!
//! Discovery proves nothing: any host on the network can announce any name. An address is only a place to dial. The
//! handshake verifies the peer.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use peat_mesh_core::id::{EndpointId, NodeName};
use peat_mesh_core::limits::PEER_ADDRESSES_COUNT_MAX;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

#[cfg(feature = "kubernetes")]
pub mod kubernetes;
pub mod limits;
pub mod mdns;
pub mod merge;
mod running;
pub mod static_list;

pub use running::{RunningSources, start};

/// Derives the endpoint id of a node from its name and the formation secret.
pub type EndpointOf = Arc<dyn Fn(&NodeName) -> EndpointId + Send + Sync>;

/// A peer that discovery found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    /// The id of the peer.
    pub endpoint: EndpointId,
    /// The name of the peer, if the source knows it.
    pub name: Option<NodeName>,
    /// Addresses to dial: sorted, without duplicates, at most [`PEER_ADDRESSES_COUNT_MAX`].
    pub addresses: Vec<SocketAddr>,
    /// Information about the peer for operators.
    pub details: Details,
}

/// Information about a peer for operators. It is not used to connect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    /// Entries that an operator has set for the peer, within the [`limits`].
    pub metadata: BTreeMap<String, String>,
    /// The URL of the relay over which the peer can be reached, according to the source.
    pub relay: Option<String>,
}

impl Details {
    /// Adds the entries of `other` that are missing here, within the [`limits`].
    pub fn add(&mut self, other: &Self) {
        for (key, value) in &other.metadata {
            let fits = !key.is_empty()
                && key.len() <= limits::METADATA_KEY_BYTES_MAX
                && value.len() <= limits::METADATA_VALUE_BYTES_MAX
                && self.metadata.len() < limits::METADATA_COUNT_MAX;
            if fits && !self.metadata.contains_key(key) {
                self.metadata.insert(key.clone(), value.clone());
            }
        }
        if self.relay.is_none() {
            self.relay = other.relay.clone().filter(|relay| relay.len() <= limits::RELAY_URL_BYTES_MAX);
        }
    }
}

impl PeerInfo {
    /// Creates a peer without details. Sorts the addresses, and removes duplicates and those above the limit.
    #[must_use]
    pub fn new(endpoint: EndpointId, name: Option<NodeName>, mut addresses: Vec<SocketAddr>) -> Self {
        addresses.sort_unstable();
        addresses.dedup();
        addresses.truncate(PEER_ADDRESSES_COUNT_MAX);
        Self { endpoint, name, addresses, details: Details::default() }
    }

    /// Replaces the details of the peer. Entries that exceed the [`limits`] are dropped.
    #[must_use]
    pub fn with(mut self, details: &Details) -> Self {
        self.details = Details::default();
        self.details.add(details);
        self
    }
}

/// Merges lists of addresses, up to [`PEER_ADDRESSES_COUNT_MAX`]. Takes one address of each list in turn, so that a long
/// list does not displace the others.
fn in_turn(lists: &[&[SocketAddr]]) -> Vec<SocketAddr> {
    let mut taken = Vec::new();
    let turns = lists.iter().map(|list| list.len()).max().unwrap_or(0);
    for turn in 0..turns {
        for address in lists.iter().filter_map(|list| list.get(turn)) {
            if taken.len() == PEER_ADDRESSES_COUNT_MAX {
                return taken;
            }
            if !taken.contains(address) {
                taken.push(*address);
            }
        }
    }
    taken
}

/// Returns whether a peer can have this address. False for `0.0.0.0`, `::`, broadcast, multicast, and port 0.
fn is_dialable(address: &SocketAddr) -> bool {
    let ip = address.ip();
    let broadcast = matches!(ip, IpAddr::V4(v4) if v4.is_broadcast());
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && !broadcast
}

/// A change of the known peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiscoveryEvent {
    /// A new peer was found.
    PeerFound(PeerInfo),
    /// The addresses, the details or the name of a known peer have changed.
    PeerUpdated(PeerInfo),
    /// No source lists the peer any longer.
    PeerLost(EndpointId),
    /// Another process announces the name of this node: two machines have the same host name, or an old process still
    /// runs. Sent once for each such process. The announcement proves nothing, so this event is only for the operator.
    DuplicateIdentity {
        /// The source that received the announcement.
        source: &'static str,
        /// The addresses that the other process announces.
        addresses: Vec<SocketAddr>,
    },
}

/// Why a source stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// Discovery is shutting down, so the source must stop.
    #[error("discovery is shutting down")]
    Closed,
    /// The source cannot continue.
    #[error("{reason}")]
    Failed {
        /// The cause and the remedy, for the operator.
        reason: String,
    },
}

/// A source of peers.
pub trait PeerSource: Send {
    /// Returns a short name for logs and status, such as `static`, `mdns` or `kubernetes`.
    fn name(&self) -> &'static str;

    /// Finds peers until `context.cancel` is canceled. After a temporary failure, the source must report it with
    /// `context.status` and retry, instead of returning an error.
    fn run(self: Box<Self>, context: SourceContext) -> BoxFuture<'static, Result<(), DiscoveryError>>;
}

/// The channels between a source and discovery.
#[derive(Debug)]
pub struct SourceContext {
    /// Sends the events of the source.
    pub events: EventSender,
    /// Receives peers whose dial has failed. When the channel is full, peers are dropped. A source may ignore them.
    pub failed: mpsc::Receiver<EndpointId>,
    /// Reports the status of the source to the operator.
    pub status: StatusReporter,
    /// Canceled when the source must stop. The source then has 800 ms to disconnect gracefully.
    pub cancel: CancellationToken,
}

/// Sends the events of one source to discovery.
#[derive(Debug, Clone)]
pub struct EventSender {
    index: usize,
    inbox: mpsc::Sender<(usize, DiscoveryEvent)>,
}

impl EventSender {
    /// Sends an event. Waits while the channel is full.
    ///
    /// # Errors
    /// [`DiscoveryError::Closed`] when discovery is stopping.
    pub async fn send(&self, event: DiscoveryEvent) -> Result<(), DiscoveryError> {
        let numbered = (self.index, event);
        self.inbox.send(numbered).await.map_err(|_| DiscoveryError::Closed)
    }

    /// Sends several events in order. Waits while the channel is full.
    ///
    /// # Errors
    /// [`DiscoveryError::Closed`] when discovery is stopping.
    pub async fn send_all(&self, events: Vec<DiscoveryEvent>) -> Result<(), DiscoveryError> {
        for event in events {
            self.send(event).await?;
        }
        Ok(())
    }
}

/// Status of one source, as shown by `/ready` and in the logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceStatus {
    /// [`PeerSource::name`].
    pub name: &'static str,
    /// Whether the source works now.
    pub running: bool,
    /// Whether the source has worked since the start of the node and has not stopped for good. While it waits for its
    /// network, its peers stay known.
    pub worked: bool,
    /// Whether the source has sent its first complete list of peers, which may be empty.
    pub complete: bool,
    /// What the source does, or the cause and the remedy if it does not work.
    pub detail: String,
}

impl fmt::Display for SourceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.running { "running" } else { "not running" };
        write!(f, "{} is {state}: {}", self.name, self.detail)
    }
}

/// Updates the [`SourceStatus`] of one source.
#[derive(Debug, Clone)]
pub struct StatusReporter(watch::Sender<SourceStatus>);

impl StatusReporter {
    /// Reports that the source works.
    pub fn running(&self, detail: impl Into<String>) {
        let detail = detail.into();
        self.set(|status| SourceStatus { running: true, worked: true, detail, ..status });
    }

    /// Reports a temporary failure. `detail` has the cause and the remedy.
    pub fn waiting(&self, detail: impl Into<String>) {
        let detail = detail.into();
        self.set(|status| SourceStatus { running: false, detail, ..status });
    }

    /// Reports that the first complete list of peers was sent. Call this after sending the last event of the list.
    pub fn complete(&self) {
        self.set(|status| SourceStatus { complete: true, ..status });
    }

    /// Reports that the source has stopped for good.
    fn ended(&self, detail: String) {
        self.set(|status| SourceStatus { running: false, worked: false, detail, ..status });
    }

    fn set(&self, change: impl FnOnce(SourceStatus) -> SourceStatus) {
        self.0.send_if_modified(|status| {
            let new = change(status.clone());
            let changed = *status != new;
            *status = new;
            changed
        });
    }
}
