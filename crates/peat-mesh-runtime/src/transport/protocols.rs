//! Other protocols on the same endpoint, such as the one for blobs. Only authenticated peers can use them.
//!
//! A peer is authenticated while it has a connection on which it has proved its membership. All connections of a node have
//! the same key, so this also identifies its connections of other protocols. They are closed when the last authenticated
//! connection of the peer ends.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use iroh::endpoint::{ConnectOptions, Connection, VarInt};
use peat_mesh_core::EndpointId;
use peat_mesh_core::presence::PathStats;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::congestion::{Payload, Shaper};
use super::connections::{ConnectedLeaf, Connections};
use super::handshake::HandshakeError;
use super::{DIAL_MS_MAX, TransportState, detours, endpoint, handshake, peer};
use crate::patience::allowance;

/// Most connections of other protocols from one peer. A further one replaces the oldest, which may be left over from a
/// crash of the peer.
const PEER_CONNECTIONS_COUNT_MAX: usize = 8;
/// Most connections of other protocols over all peers that are no leaves.
const CONNECTIONS_COUNT_MAX: usize = 128;
/// Most connections of other protocols over all leaves.
const LEAF_CONNECTIONS_COUNT_MAX: usize = 1_024;
/// Streams of one connection that can fill their receive windows at the same time.
const FULL_STREAMS_COUNT: u32 = 4;
/// How long a new connection waits until its peer is authenticated, in milliseconds. It can arrive before the proof of
/// membership on the other connection.
const AHEAD_MS_MAX: u64 = 1_000;

/// Another protocol on the endpoint.
#[derive(Debug, Clone)]
pub struct Protocol {
    /// The name of the protocol in the TLS handshake (ALPN).
    pub alpn: &'static [u8],
    /// Receives the connections of authenticated peers. A connection that does not fit into the channel is closed.
    pub connections: mpsc::Sender<Connection>,
    /// Most streams that a peer may have open on one connection.
    pub streams_count_max: u32,
}

/// All other protocols, and their open connections.
#[derive(Debug)]
pub(super) struct Protocols {
    all: Vec<Protocol>,
    places: Arc<Mutex<ProtocolSlots>>,
    leaf_places: Arc<Mutex<ProtocolSlots>>,
}

/// The open connections of other protocols.
#[derive(Debug, Default)]
struct ProtocolSlots {
    /// The number of the next connection.
    next: u64,
    /// Tokens that end a connection, by peer and connection number.
    taken: BTreeMap<(EndpointId, u64), CancellationToken>,
}

/// Permission for one connection. Dropping it makes room for another one.
#[derive(Debug)]
struct ProtocolPermit {
    peer: EndpointId,
    number: u64,
    /// Canceled when a newer connection of the same peer replaces this one.
    lost: CancellationToken,
    places: Arc<Mutex<ProtocolSlots>>,
}

impl Drop for ProtocolPermit {
    fn drop(&mut self) {
        let mut places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
        places.taken.remove(&(self.peer, self.number));
    }
}

impl Protocols {
    pub(super) fn new(all: Vec<Protocol>) -> Self {
        Self { all, places: Arc::default(), leaf_places: Arc::default() }
    }

    /// Returns the ALPN names of the protocols.
    pub(super) fn alpns(&self) -> impl Iterator<Item = &'static [u8]> {
        self.all.iter().map(|protocol| protocol.alpn)
    }

    /// Returns a permit for a new connection, if necessary that of the peer's oldest one. `None` if other peers have all.
    fn place(&self, peer: EndpointId, is_leaf: bool) -> Option<ProtocolPermit> {
        let (pool, count_max) = match is_leaf {
            true => (&self.leaf_places, LEAF_CONNECTIONS_COUNT_MAX),
            false => (&self.places, CONNECTIONS_COUNT_MAX),
        };
        let mut places = pool.lock().unwrap_or_else(PoisonError::into_inner);
        let own: Vec<_> = places.taken.range((peer, 0)..=(peer, u64::MAX)).map(|(id, _)| *id).collect();
        if own.len() >= PEER_CONNECTIONS_COUNT_MAX {
            if let Some(lost) = places.taken.remove(&own[0]) {
                lost.cancel();
            }
        } else if places.taken.len() >= count_max {
            return None;
        }
        let (number, lost) = (places.next, CancellationToken::new());
        places.next += 1;
        places.taken.insert((peer, number), lost.clone());
        Some(ProtocolPermit { peer, number, lost, places: Arc::clone(pool) })
    }
}

/// An open connection of another protocol, and its permit.
#[derive(Debug)]
pub(super) struct ProtocolConnection {
    connection: Connection,
    place: ProtocolPermit,
}

/// Waits until the peer is authenticated, and then passes the connection to its protocol. Reads nothing before that.
pub(super) async fn receive(
    shared: &TransportState,
    connection: &Connection,
    shaper: &Shaper,
) -> Result<ProtocolConnection, HandshakeError> {
    let peer = EndpointId(*connection.remote_id().as_bytes());
    let ahead = Duration::from_millis(AHEAD_MS_MAX);
    if tokio::time::timeout(ahead, shared.live.until_admitted(peer, true)).await.is_err() {
        return Err(HandshakeError::NotAdmitted);
    }
    shaper.join(shared.live.far_link(peer), Payload::Blobs);
    shared.live.count_bytes(peer, connection);
    let protocols = &shared.protocols;
    let place = protocols.place(peer, shared.live.leaf(peer).is_some()).ok_or(HandshakeError::TooMany)?;
    let protocol = protocols.all.iter().find(|protocol| protocol.alpn == connection.alpn());
    if let Some(protocol) = protocol {
        connection.set_max_concurrent_bi_streams(VarInt::from_u32(protocol.streams_count_max));
    }
    let sent = protocol.map(|protocol| protocol.connections.try_send(connection.clone()));
    if !matches!(sent, Some(Ok(()))) {
        return Err(HandshakeError::TooMany);
    }
    Ok(ProtocolConnection { connection: connection.clone(), place })
}

impl ProtocolConnection {
    /// Waits until the connection ends. Closes it when its peer is no longer authenticated, or when it loses its permit.
    pub(super) async fn run(self, live: &Connections, cancel: &CancellationToken) {
        tokio::select! {
            _ = self.connection.closed() => {}
            () = live.until_admitted(self.place.peer, false) => {
                peer::close(&self.connection, peer::NO_MEMBER, "no authenticated connection left");
            }
            () = self.place.lost.cancelled() => {
                peer::close(&self.connection, peer::TOO_MANY, "too many connections");
            }
            () = cancel.cancelled() => peer::close(&self.connection, peer::GOODBYE, "goodbye"),
        }
    }
}

/// Opens connections of other protocols to authenticated peers.
#[derive(Debug, Clone)]
pub struct ProtocolDialer {
    /// Weak, because the handle of a stopped node must not keep its port.
    shared: Weak<TransportState>,
    live: Connections,
}

impl ProtocolDialer {
    pub(super) fn new(shared: &Arc<TransportState>) -> Self {
        Self { shared: Arc::downgrade(shared), live: shared.live.clone() }
    }

    /// Returns the connected leaves.
    #[must_use]
    pub fn leaves(&self) -> Vec<(EndpointId, Arc<ConnectedLeaf>)> {
        self.live.leaves()
    }

    /// Returns a peer if it is a connected leaf.
    #[must_use]
    pub fn leaf(&self, peer: EndpointId) -> Option<Arc<ConnectedLeaf>> {
        self.live.leaf(peer)
    }

    /// Returns all peers that are connected and authenticated, apart from leaves.
    #[must_use]
    pub fn peers(&self) -> Vec<EndpointId> {
        self.live.peers()
    }

    /// Returns whether a peer is connected and authenticated.
    #[must_use]
    pub fn is_connected(&self, peer: EndpointId) -> bool {
        self.live.is_admitted(peer)
    }

    /// Returns whether a peer has a far connection.
    #[must_use]
    pub fn is_far(&self, peer: EndpointId) -> bool {
        self.live.far_link(peer).is_some()
    }

    /// Returns whether a peer has disconnected in the last 30 s and is still away.
    #[must_use]
    pub fn is_any_away(&self) -> bool {
        self.live.is_any_away()
    }

    /// Returns the last measurement of the path to a peer, or the default if the peer is not connected.
    #[must_use]
    pub fn measure(&self, peer: EndpointId) -> PathStats {
        self.live.measure(peer).unwrap_or_default()
    }

    /// Opens a connection to an authenticated peer.
    ///
    /// # Errors
    /// When the peer is not connected or does not answer in time.
    pub async fn open(&self, peer: EndpointId, alpn: &[u8]) -> Result<Connection, String> {
        let shared = self.shared.upgrade().filter(|_| self.live.is_admitted(peer));
        let shared = shared.ok_or("the peer is not connected")?;
        let direct = self.live.address(peer);
        let relays: &[_] =
            if shared.relays.is_on_demand && direct.is_some() { &[] } else { &shared.relays.urls };
        let address = super::ways_to(relays, peer, direct.into_iter().collect())?;
        let rtt = Duration::from_micros(self.measure(peer).rtt_us);
        let time = allowance(Duration::from_millis(DIAL_MS_MAX), rtt);
        let shaper = Arc::new(Shaper::default());
        let mut config = endpoint::transport(FULL_STREAMS_COUNT, &shaper);
        let link = self.live.far_link(peer);
        let mut hints: Vec<_> = link.iter().map(|_| endpoint::FAR_HINT.to_vec()).collect();
        if rtt >= endpoint::SLOW_RTT {
            config = endpoint::far(config).initial_rtt(rtt.min(endpoint::FAR_RTT));
            hints.push(endpoint::SLOW_HINT.to_vec());
        }
        let options =
            ConnectOptions::new().with_transport_config(config.build()).with_additional_alpns(hints);
        let opening = async {
            let outlet = detours::for_protocol(&shared, &address).await;
            let connecting = outlet.connect(&address, alpn, options).await;
            let connecting = connecting.map_err(|error| super::n0_chain(&error))?;
            let connected = connecting.await.inspect(|connection| outlet.keep_for(connection));
            connected.map_err(|error| handshake::connecting_error(&error).to_string())
        };
        let connection =
            tokio::time::timeout(time, opening).await.map_err(|_| "no answer in time".to_owned())??;
        shaper.join(link, Payload::Blobs);
        self.live.add_opened(&connection);
        self.live.count_bytes(peer, &connection);
        Ok(connection)
    }
}
