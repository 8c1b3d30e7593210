//! The JSON of peers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use peat_mesh_runtime::{Distance, LinkLoad, PeerStatus};
use serde::Serialize;
use utoipa::ToSchema;

use super::topology::{loss, rtt_ms};

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Peers {
    pub(crate) count: usize,
    pub(crate) peers: Vec<Peer>,
}

/// A peer, and the connection to it.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Peer {
    /// The name, or the endpoint id while the name is unknown.
    pub(super) id: String,
    /// The public key of the peer, 64 hex digits.
    pub(super) endpoint_id: String,
    pub(super) connected: bool,
    /// `connected`, `dialing`, `waiting` (for the next dial), `idle` (not needed) or `lost` (no known address).
    state: &'static str,
    /// Time in this state.
    since_secs: u64,
    /// Time since a connected peer fell silent.
    silent_secs: Option<u64>,
    /// Round-trip time.
    rtt_ms: Option<f64>,
    /// Share of lost packets, from 0 to 1.
    loss: Option<f64>,
    /// The address to which packets are sent now.
    #[schema(value_type = Option<String>)]
    path: Option<SocketAddr>,
    /// `direct` or `relay`.
    path_kind: Option<&'static str>,
    /// `near` or `far`. Null if the peer is not connected.
    distance: Option<&'static str>,
    /// Null unless the peer is far.
    link: Option<FarLoad>,
    /// All known addresses.
    #[schema(value_type = Vec<String>)]
    addresses: Vec<SocketAddr>,
    pub(super) last_error: Option<String>,
    /// The peer's system clock minus this node's. Present only if they differ by more than a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_ahead_secs: Option<i64>,
    /// The collections that sync with this peer, such as `send=tracks receive=orders`. Null for all.
    scope: Option<String>,
    /// Time until the next dial.
    next_dial_ms: Option<u64>,
    /// Whether both nodes have the same documents.
    in_sync: bool,
    /// Time since both nodes were last found equal.
    last_in_sync_secs: Option<u64>,
    /// Documents that wait to be sent to the peer.
    documents_to_send: u64,
    /// Changes of the peer that are not on disk yet.
    documents_to_apply: u64,
    documents_received: u64,
    bytes_sent: u64,
    /// All UDP datagrams of the connection.
    udp_bytes_sent: Option<u64>,
    udp_bytes_received: Option<u64>,
    /// What the operator has set for the peer, from discovery.
    metadata: BTreeMap<String, String>,
    relay_url: Option<String>,
}

/// Speed and backlog of the link to a far peer.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct FarLoad {
    /// Whether another connection carries the documents between both sites.
    standby: bool,
    /// The speed toward the peer when documents last saturated the link. Null if they never have.
    bytes_per_sec: Option<u64>,
    /// Bytes of documents that still have to reach the peer (estimated).
    bytes_left: u64,
    /// Time until the peer has these bytes (estimated). Null while the speed is unknown.
    ms_left: Option<u64>,
}

impl FarLoad {
    pub(super) fn new(load: LinkLoad) -> Self {
        Self {
            standby: load.is_standby,
            bytes_per_sec: load.bytes_per_s,
            bytes_left: load.bytes_left,
            ms_left: load.ms_left,
        }
    }
}

pub(super) fn distance(distance: Distance) -> Option<&'static str> {
    match distance {
        Distance::Near => Some("near"),
        Distance::Far => Some("far"),
        Distance::Unknown => None,
    }
}

impl Peer {
    pub(crate) fn new(peer: PeerStatus) -> Self {
        let path = peer.path.as_ref();
        Self {
            id: peer.display_name(),
            endpoint_id: peer.endpoint_id.to_string(),
            connected: peer.is_connected(),
            state: peer.state.as_str(),
            since_secs: peer.state_time.as_secs(),
            silent_secs: peer.silent.map(|time| time.as_secs()),
            rtt_ms: path.and_then(|path| rtt_ms(&path.measure)),
            loss: path.map(|path| loss(&path.measure)),
            path_kind: path.map(|path| path.measure.path.as_str()),
            path: path.and_then(|path| path.measure.address),
            udp_bytes_sent: path.map(|path| path.bytes_sent),
            udp_bytes_received: path.map(|path| path.bytes_received),
            next_dial_ms: peer.next_dial.map(|time| time.as_millis() as u64),
            in_sync: peer.is_in_sync(),
            last_in_sync_secs: peer.last_in_sync.map(|time| time.as_secs()),
            documents_to_send: peer.documents_to_send,
            documents_to_apply: peer.documents_to_apply,
            documents_received: peer.documents_received,
            bytes_sent: peer.bytes_sent,
            distance: distance(peer.distance),
            link: peer.load.map(FarLoad::new),
            clock_ahead_secs: peer
                .clock_ahead_secs
                .filter(|secs| peat_mesh_runtime::ClockStatus::is_wrong(*secs)),
            addresses: peer.addresses,
            last_error: peer.last_error,
            scope: peer.scope,
            metadata: peer.metadata,
            relay_url: peer.relay_url,
        }
    }
}
