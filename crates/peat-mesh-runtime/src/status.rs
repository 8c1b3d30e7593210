//! The state of a node and of its peers. Times are how long ago something happened.

pub(crate) mod lag;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use peat_mesh_core::presence::PathStats;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::sync::{self, LinkLoad, PeerState, PeerView, Quarantined, ReplicaState, Violation};
use peat_mesh_core::{EndpointId, NodeName, Version};

use self::lag::Lag;
use crate::blobs::api::BlobRisks;

/// The state of a node. See [`Node::status`](crate::Node::status).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Status {
    /// Whether all checks pass, so that clients can rely on this node.
    pub is_ready: bool,
    /// The results of the readiness checks.
    pub checks: Vec<ReadinessCheck>,
    /// Why the node is stuck and needs a restart, or `None` if it is working, even if it is not ready.
    pub stalled: Option<String>,
    /// All known peers.
    pub peers: Vec<PeerStatus>,
    /// How often peers violated the protocol since the node started, by kind of violation.
    pub violations: Vec<(Violation, u64)>,
    /// Documents that this node rejects from peers.
    pub quarantined: Vec<Quarantined>,
}

/// One of the conditions that a node has to meet to be ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadinessCheck {
    /// The checked condition.
    pub name: CheckName,
    /// Whether the condition is met.
    pub ok: bool,
    /// The state, and what to do if the condition is not met.
    pub detail: String,
}

/// What a [`ReadinessCheck`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CheckName {
    /// The store accepts writes.
    Store,
    /// The UDP sockets are bound.
    Sockets,
    /// At least one discovery source works.
    Discovery,
    /// The relays. This check never fails, because nodes can have direct paths.
    Relay,
    /// No other process uses the name of this node.
    Identity,
    /// This node has what its peers have.
    Sync,
    /// A document has a very long history. This check is only advice, and never fails.
    History,
    /// The blob store works. This check appears only if it fails, or while lost blobs are missing.
    Blobs,
    /// This node has fetched the referenced blobs from its [replicas](crate::NodeBuilder::ephemeral). The
    /// check appears only on nodes that wait for those blobs.
    Attachments,
    /// The settings in `PEAT_APPLY_FILE` have been in effect at some point since this node started. The check
    /// appears only on nodes with such a file.
    Apply,
}

impl CheckName {
    /// Returns the name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::Sockets => "sockets",
            Self::Discovery => "discovery",
            Self::Relay => "relay",
            Self::Identity => "identity",
            Self::Sync => "sync",
            Self::Attachments => "attachments",
            Self::History => "history",
            Self::Blobs => "blobs",
            Self::Apply => "apply",
        }
    }
}

/// What this node knows of a peer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The name of the peer, once known.
    pub name: Option<NodeName>,
    /// The id of the peer.
    pub endpoint_id: EndpointId,
    /// State of the connection.
    pub state: PeerState,
    /// How long the peer has been in this state.
    pub state_time: Duration,
    /// Whether the peer is a pod that Kubernetes has removed. Calls that wait for sync ignore such a peer.
    pub has_left: bool,
    /// Why the peer is not in sync with this node, or `None` if it is in sync.
    pub lag: Option<Lag>,
    /// How long ago both were last in sync.
    pub last_in_sync: Option<Duration>,
    /// The running reconciliation.
    pub reconciliation: Option<Reconciliation>,
    /// The last finished reconciliation.
    pub last_reconciliation: Option<Reconciliation>,
    /// Documents that wait to be sent to the peer.
    pub documents_to_send: u64,
    /// Bytes that wait to be sent to the peer.
    pub bytes_to_send: u64,
    /// Documents that this node has requested from the peer.
    pub documents_to_receive: u64,
    /// Changes of the peer that are not on disk yet.
    pub documents_to_apply: u64,
    /// On a leaf, the number of documents that are missing or older on this hub, and that the leaf cannot
    /// send.
    ///
    /// It is `None` until the two have compared their documents over this connection.
    pub ahead: Option<u64>,
    /// Changes received over this connection.
    pub documents_received: u64,
    /// Bytes of documents sent over this connection.
    pub bytes_sent: u64,
    /// How packets reach the peer. `None` if it is not connected.
    pub path: Option<Path>,
    /// Whether the peer is near or far. Unknown if it is not connected.
    pub distance: Distance,
    /// Speed and backlog of the link to a far peer. `None` for other peers.
    pub load: Option<LinkLoad>,
    /// How long an open connection has gone without receiving a packet, or `None` while packets are arriving.
    pub silent: Option<Duration>,
    /// The peer's system clock minus this node's, in seconds. It is `None` until a connected peer has
    /// reported its time.
    pub clock_ahead_secs: Option<i64>,
    /// Addresses from discovery, and of the last connection.
    pub addresses: Vec<SocketAddr>,
    /// Why the last connection ended or the last dial failed.
    pub last_error: Option<String>,
    /// Time until the next dial.
    pub next_dial: Option<Duration>,
    /// The collections that the peer may receive and send, or `None` for all collections.
    pub scope: Option<String>,
    /// What the operator has set for the peer, from discovery.
    pub metadata: BTreeMap<String, String>,
    /// The relay over which the peer can be reached, according to discovery.
    pub relay_url: Option<String>,
}

/// How packets reach a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    /// The kind of path, its round-trip time and packet loss.
    pub measure: PathStats,
    /// Bytes sent over the connection, in UDP datagrams.
    pub bytes_sent: u64,
    /// Bytes received over the connection, in UDP datagrams.
    pub bytes_received: u64,
}

/// What discovery knows about a peer besides its addresses. These details are only displayed, and are not
/// used to connect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerDetails {
    /// What the operator has set for the peer, by key.
    pub metadata: BTreeMap<String, String>,
    /// The relay over which the peer can be reached.
    pub relay_url: Option<String>,
}

/// One run of comparing the documents of two nodes and exchanging the differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reconciliation {
    /// How long ago it started.
    pub started: Duration,
    /// How long it took, or has taken so far.
    pub duration: Duration,
    /// Number of responses from the peer.
    pub rounds: u32,
    /// Bytes sent.
    pub bytes_sent: u64,
    /// Bytes received.
    pub bytes_received: u64,
}

impl Reconciliation {
    fn new(run: &sync::Reconciliation, now_ms: u64) -> Self {
        let since = |then_ms: u64| Duration::from_millis(now_ms.saturating_sub(then_ms));
        let started = since(run.began_ms);
        Self {
            started,
            duration: started - run.ended_ms.map(since).unwrap_or_default().min(started),
            rounds: run.rounds,
            bytes_sent: run.bytes_sent,
            bytes_received: run.bytes_received,
        }
    }
}

impl PeerStatus {
    pub(crate) fn new(view: &PeerView, path: Option<Path>, details: PeerDetails, now_ms: u64) -> Self {
        let since = |then_ms: u64| Duration::from_millis(now_ms.saturating_sub(then_ms));
        let run = |run: &sync::Reconciliation| Reconciliation::new(run, now_ms);
        // Backups judge by this time whether the peer can have more.
        let receives_all = view.lost_settings.is_empty();
        let ahead = view.ahead_documents.as_ref().map(|documents| documents.len() as u64);
        Self {
            name: view.name.clone(),
            endpoint_id: view.peer,
            state: view.state,
            state_time: since(view.since_ms),
            has_left: false,
            lag: None,
            last_in_sync: view.in_step_at_ms.filter(|_| receives_all).map(since),
            reconciliation: view.sync.current.as_ref().map(run),
            last_reconciliation: view.sync.last.as_ref().map(run),
            documents_to_send: view.documents_to_send,
            bytes_to_send: view.bytes_unsent,
            documents_to_receive: view.sync.documents_to_receive,
            documents_to_apply: view.documents_to_merge,
            ahead: ahead.filter(|count| *count > 0 || view.in_sync || view.sync.last.is_some()),
            documents_received: view.documents_received,
            bytes_sent: view.bytes_sent,
            path,
            distance: view.distance,
            load: view.load,
            silent: view.silent_since_ms.map(since),
            clock_ahead_secs: view.clock_ahead_secs,
            addresses: view.addresses.clone(),
            last_error: view.last_error.clone(),
            next_dial: view.next_dial_ms.map(|at_ms| Duration::from_millis(at_ms.saturating_sub(now_ms))),
            scope: view.scope.clone(),
            metadata: details.metadata,
            relay_url: details.relay_url,
        }
    }

    /// Returns whether the peer is connected.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state == PeerState::Connected
    }

    /// Returns whether the peer and this node have the same documents.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.lag.is_none()
    }

    /// Returns the name of the peer, or its endpoint id while the name is unknown.
    #[must_use]
    pub fn display_name(&self) -> String {
        self.name.as_ref().map_or_else(|| self.endpoint_id.to_string(), NodeName::to_string)
    }
}

/// A peer that this node expects, and that is not connected.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AbsentPeer {
    /// The name of the peer, or its endpoint id while the name is unknown.
    pub name: String,
    /// The id of the peer.
    pub endpoint_id: EndpointId,
    /// When both nodes last had the same documents, by the [clock](crate::Node::clock) of this node. `None` if that is not known.
    /// After a crash, this time can be too early.
    pub last_sync: Option<SystemTime>,
    /// How long ago that was. `None` if that is not known, for example because the clock is not set or has gone back.
    pub since_last_sync: Option<Duration>,
    /// Whether discovery lists the peer. [`Node::forget_peer`](crate::Node::forget_peer) only accepts peers that it does not list.
    pub is_listed: bool,
}

/// Whether this node and its peers have the same documents.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SyncStatus {
    /// Whether this node is in sync with every connected peer. `false` if it should have a peer, and none is connected,
    /// or if it started empty and is not ready yet.
    pub is_in_sync: bool,
    /// Number of documents on this node, including tombstones.
    ///
    /// It is `None` if the sync engine did not respond because a commit is taking very long. In that case,
    /// the peers' status may be out of date.
    pub documents: Option<u64>,
    /// The peers that this node has known since it started.
    pub peers: Vec<PeerStatus>,
    /// The expected peers that are not connected, including those from before the last restart.
    pub absent_peers: Vec<AbsentPeer>,
    /// What a node that started empty still waits for, if that is all that keeps it from being in sync. A new node is
    /// only in sync once it is also ready.
    pub unfinished_start: Option<ReadinessCheck>,
}

/// Which nodes have the current version of a document on disk.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Replicas {
    /// The version.
    pub version: Version,
    /// Whether this version is a tombstone.
    pub is_deleted: bool,
    /// Whether every connected peer that may receive the document has this version.
    pub all_connected_have: bool,
    /// All known peers.
    pub peers: Vec<(PeerStatus, ReplicaState)>,
    /// The blobs of the document that this node is missing, or that no other node is known to have. `None` if
    /// the store cannot be read.
    pub blobs: Option<BlobRisks>,
}
