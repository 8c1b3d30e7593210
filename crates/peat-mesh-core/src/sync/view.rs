//! What this node knows of a peer, and the verdict whether it has caught up with that peer.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::id::{ConnId, Distance, DocId, EndpointId, NodeName};
use crate::index::fingerprints::Summary;
use crate::required::RequiredSetting;
use crate::scope::Collections;
use crate::sync::io::DialError;
use crate::wire::LeafWarnings;

/// State of the connection to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// The peer is connected.
    Connected,
    /// This node is dialing the peer.
    Dialing,
    /// This node waits before the next dial.
    Waiting,
    /// Not connected, because the formation is large and this node has other neighbors.
    Idle,
    /// Not connected, and this node has no way to dial the peer.
    Lost,
}

impl PeerState {
    /// Returns the name of the state in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Dialing => "dialing",
            Self::Waiting => "waiting",
            Self::Idle => "idle",
            Self::Lost => "lost",
        }
    }
}

/// Whether this node has all that a peer can send to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncVerdict {
    /// A reconciliation has found both ends equal.
    CaughtUp,
    /// No reconciliation has found both ends equal yet, but one can.
    Behind,
    /// Waiting for this peer may never bring an answer.
    Unknown(WhyUnknown),
}

/// Why a node cannot find out whether it has caught up with a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WhyUnknown {
    /// The peer is not connected.
    NotConnected,
    /// The peer sends nothing of the collection to this node.
    NotReceived,
    /// Another connection carries the documents, so this one repairs no difference.
    Standby,
    /// Documents cross in one direction only, because the leaf keeps the writes that do not fit into its share of the hub.
    OneWay,
}

/// What this node knows of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerView {
    /// The peer's endpoint id.
    pub peer: EndpointId,
    /// The id under which discovery lists the peer.
    pub listed_as: EndpointId,
    /// The peer's name, once known.
    pub name: Option<NodeName>,
    /// State of the connection.
    pub state: PeerState,
    /// Whether a source of discovery lists the peer now.
    pub is_discovered: bool,
    /// The connection in use.
    pub conn: Option<ConnId>,
    /// Addresses from discovery, and of the last connection.
    pub addresses: Vec<SocketAddr>,
    /// Time since which the peer is in this state, on the engine's clock.
    pub since_ms: u64,
    /// Time of the next dial, on the engine's clock.
    pub next_dial_ms: Option<u64>,
    /// Whether this node is a leaf that waits for its next sync, and can dial the peer then.
    pub is_asleep: bool,
    /// The incarnation of the connected peer, which is new with each start.
    pub incarnation: Option<u64>,
    /// The last error with this peer, for logs and status output.
    pub last_error: Option<String>,
    /// Why the last dial failed. `None` while the peer is connected, and after a disconnect until a dial fails.
    pub dial_error: Option<DialError>,
    /// The collections that can cross the session, for status output. `None` without a scope.
    pub scope: Option<String>,
    /// The collections that this node receives from the peer. All until the session has a scope.
    pub received: Collections,
    /// The collections that cross in at least one direction. All for a leaf, and until the session has a scope.
    pub compared: Collections,
    /// Whether the last reconciliation found both sides equal, nothing is in transit since, and no collection is paused.
    pub in_sync: bool,
    /// Time at which both sides were last found equal, on the engine's clock.
    pub in_step_at_ms: Option<u64>,
    /// The same over any connection since the start, while no collection was paused. It outlasts the connection.
    pub last_in_step_ms: Option<u64>,
    /// Whether the peer has been connected at any time since the start.
    pub was_connected: bool,
    /// Between a hub and a leaf: the documents of which the leaf has more, and which it cannot send. Complete while the two
    /// are in sync.
    pub ahead: Option<Summary>,
    /// At that leaf: the addresses of these documents.
    pub ahead_documents: Option<Arc<BTreeSet<DocId>>>,
    /// Between a hub and a leaf: the settings of which only the leaf knows. Their collections do not sync.
    pub lost_settings: Arc<[RequiredSetting]>,
    /// At a hub: what the fleet view says about this leaf.
    pub warnings: LeafWarnings,
    /// What can keep the connected peer different from this node.
    pub(crate) why_unknown: Option<WhyUnknown>,
    /// Whether the peer has delivered settings that it may not write. The two ends differ until another node brings them.
    pub(crate) has_dropped_settings: bool,
    /// Whether the store has failed to take the last change of the peer, which will send it again.
    pub(crate) has_failed_commit: bool,
    /// Documents that wait to be sent to the peer.
    pub documents_to_send: u64,
    /// Changes received from the peer that are not on disk yet.
    pub documents_to_merge: u64,
    /// Changes received from the peer over this connection.
    pub documents_received: u64,
    /// Missing changes that reconciliation has delivered over this connection.
    pub documents_repaired: u64,
    /// Bytes sent to the peer over this connection.
    pub bytes_sent: u64,
    /// Bytes that wait to be sent to the peer.
    pub bytes_unsent: u64,
    /// Time since which no packet has arrived from the peer, on the engine's clock. `None` while packets arrive.
    pub silent_since_ms: Option<u64>,
    /// Progress of the session towards being in sync.
    pub sync: LinkSync,
    /// The distance of the connection. [`Distance::Unknown`] without one.
    pub distance: Distance,
    /// What a far connection carries. `None` for all others.
    pub load: Option<LinkLoad>,
    /// The wall clock of the peer minus that of this node, in seconds. `None` until a connected peer has told it.
    pub clock_ahead_secs: Option<i64>,
}

/// What a far connection carries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkLoad {
    /// Whether another connection carries the documents between the two sites.
    pub is_standby: bool,
    /// The speed toward the peer when the link was last saturated, or `None` if it never was.
    pub bytes_per_s: Option<u64>,
    /// Bytes that still have to reach the peer, after compression (estimated).
    pub bytes_left: u64,
    /// Time until the peer has these bytes (estimated). `None` while the speed is unknown.
    pub ms_left: Option<u64>,
}

impl PeerView {
    /// Returns whether this node has caught up with the peer over this connection, at `since_ms` on the engine's clock or later.
    #[must_use]
    pub fn verdict_since(&self, since_ms: u64) -> SyncVerdict {
        match self.state {
            PeerState::Connected if self.in_step_at_ms >= Some(since_ms) => SyncVerdict::CaughtUp,
            PeerState::Connected => self.why_unknown.map_or(SyncVerdict::Behind, SyncVerdict::Unknown),
            _ => SyncVerdict::Unknown(WhyUnknown::NotConnected),
        }
    }

    /// Returns whether this node has caught up with the peer in a collection since they connected.
    #[must_use]
    pub fn verdict(&self, collection: &str) -> SyncVerdict {
        match self.received.has_part(collection) {
            _ if self.lost_settings.iter().any(|lost| lost.collection() == collection) => SyncVerdict::Behind,
            true => self.verdict_since(0),
            false => SyncVerdict::Unknown(WhyUnknown::NotReceived),
        }
    }

    /// Returns whether a collection waits for a lost setting.
    #[must_use]
    pub fn has_paused(&self) -> bool {
        !self.lost_settings.is_empty()
    }

    /// Returns the name of the peer, or the start of its id until the name is known.
    #[must_use]
    pub fn display_name(&self) -> String {
        self.name.as_ref().map_or_else(|| self.peer.short(), ToString::to_string)
    }

    /// Returns the view of a peer that is not connected, and of which nothing else is known.
    pub(crate) fn new(id: EndpointId, name: Option<NodeName>, since_ms: u64) -> Self {
        Self {
            peer: id,
            listed_as: id,
            name,
            state: PeerState::Lost,
            is_discovered: false,
            conn: None,
            addresses: Vec::new(),
            since_ms,
            next_dial_ms: None,
            is_asleep: false,
            incarnation: None,
            last_error: None,
            dial_error: None,
            scope: None,
            received: Collections::All,
            compared: Collections::All,
            in_sync: false,
            in_step_at_ms: None,
            last_in_step_ms: None,
            was_connected: false,
            ahead: None,
            ahead_documents: None,
            lost_settings: Arc::default(),
            warnings: LeafWarnings::default(),
            why_unknown: None,
            has_dropped_settings: false,
            has_failed_commit: false,
            documents_to_send: 0,
            documents_to_merge: 0,
            documents_received: 0,
            documents_repaired: 0,
            bytes_sent: 0,
            bytes_unsent: 0,
            silent_since_ms: None,
            sync: LinkSync::default(),
            distance: Distance::Unknown,
            load: None,
            clock_ahead_secs: None,
        }
    }
}

/// One reconciliation: two nodes compare fingerprints and exchange what differs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reconciliation {
    /// Time of the first frame, on the engine's clock.
    pub began_ms: u64,
    /// Time at which both ends were found equal, on the engine's clock. `None` until then.
    pub ended_ms: Option<u64>,
    /// Number of answers from the peer.
    pub rounds: u32,
    /// Size of all frames sent to the peer, in bytes.
    pub bytes_sent: u64,
    /// Size of all frames received from the peer, in bytes.
    pub bytes_received: u64,
}

/// Progress of a session towards being in sync.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkSync {
    /// Whether both ends are in sync: the last reconciliation covered the current documents, and all received changes
    /// are committed. At a leaf, this leaves out the collections with a lost setting.
    pub in_sync: bool,
    /// The running reconciliation.
    pub current: Option<Reconciliation>,
    /// The last finished reconciliation.
    pub last: Option<Reconciliation>,
    /// Documents that this node has requested and not received yet.
    pub documents_to_receive: u64,
    /// Time of this node's last probe, on the engine's clock. `None` if the peer has answered.
    pub asked_ms: Option<u64>,
}
