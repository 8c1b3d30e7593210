//! The table of authenticated connections. It decides which peers may use other protocols.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use iroh::endpoint::{Connection, ConnectionError, WeakConnectionHandle};
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::presence::{PathKind, PathStats};
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{ConnId, EndpointId, NodeName};
use tokio::sync::{mpsc, watch};

use super::congestion::FarPath;
use super::distance::Terms;
use super::traffic::LeafTraffic;
use super::{liveness, peer};

/// How long a peer counts as away after its connection has ended.
const AWAY: Duration = Duration::from_secs(30);
/// Most peers that are remembered as away.
const AWAY_COUNT_MAX: usize = 1024;

/// The table of authenticated connections; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Connections {
    table: Arc<Mutex<ConnectionTable>>,
    /// Wakes waiting tasks when a connection is added or removed.
    changes: watch::Sender<()>,
    /// Whether an admin has switched the network of this node off.
    is_offline: watch::Sender<bool>,
}

/// A peer that is a leaf, as its record says.
#[derive(Debug)]
pub struct ConnectedLeaf {
    /// The name of the leaf.
    pub name: NodeName,
    /// What the leaf may read and write.
    pub rights: MemberRights,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    next: u64,
    connections: HashMap<ConnId, ConnectionEntry>,
    by_peer: BTreeSet<(EndpointId, ConnId)>,
    leaves: BTreeMap<EndpointId, Arc<ConnectedLeaf>>,
    traffic: BTreeMap<EndpointId, Arc<LeafTraffic>>,
    /// Peers that have disconnected and are likely to come back, with the time of the disconnect.
    away: HashMap<EndpointId, Instant>,
    /// The connections of other protocols that this node has opened.
    opened: Vec<WeakConnectionHandle>,
}

#[derive(Debug)]
struct ConnectionEntry {
    connection: Connection,
    outbox: Option<mpsc::Sender<Bytes>>,
    /// The last measurement of the path.
    measure: PathStats,
    is_silent: bool,
    /// `None` unless the peer is far or has a limit.
    link: Option<Arc<FarPath>>,
    /// The code with which the engine has closed the connection, which QUIC only tells the other end.
    own_close_code: Option<u32>,
}

impl ConnectionEntry {
    fn peer(&self) -> EndpointId {
        EndpointId(*self.connection.remote_id().as_bytes())
    }

    /// Returns whether the peer of a closed connection is likely to come back: it has stopped or was cut off, or either end has
    /// closed the connection in favor of another one, which can take a few round trips to arrive.
    fn is_expected_back(&self) -> bool {
        let gives_way = |code| matches!(code, peer::DUPLICATE | peer::OTHER_COLLECTIONS);
        match self.connection.close_reason() {
            None => false,
            Some(ConnectionError::LocallyClosed) => self.own_close_code.is_some_and(gives_way),
            Some(ConnectionError::ApplicationClosed(close)) => u32::try_from(close.error_code.into_inner())
                .is_ok_and(|code| code == peer::GOODBYE || gives_way(code)),
            Some(_) => true,
        }
    }
}

impl ConnectionTable {
    /// Returns the newest connection of a peer.
    fn newest(&self, peer: EndpointId) -> Option<&ConnectionEntry> {
        self.connections.get(&self.newest_id(peer)?)
    }

    fn newest_id(&self, peer: EndpointId) -> Option<ConnId> {
        Some(self.by_peer.range((peer, ConnId(0))..=(peer, ConnId(u64::MAX))).next_back()?.1)
    }

    fn has(&self, peer: EndpointId) -> bool {
        self.newest_id(peer).is_some()
    }
}

impl Connections {
    fn with<T>(&self, act: impl FnOnce(&mut ConnectionTable) -> T) -> T {
        act(&mut self.table.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Switches the network of this node on or off. Without it, there are no connections to peers.
    pub fn set_online(&self, is_online: bool) {
        self.is_offline.send_if_modified(|is_offline| std::mem::replace(is_offline, !is_online) == is_online);
        if !is_online {
            for (_, connection) in self.connections() {
                peer::close(&connection, peer::OFFLINE, peer::GONE_OFFLINE);
            }
        }
    }

    /// Returns whether the network of this node is switched on.
    #[must_use]
    pub fn is_online(&self) -> bool {
        !*self.is_offline.borrow()
    }

    /// Returns a receiver that changes whenever the network is switched off or on.
    pub(super) fn watch_offline(&self) -> watch::Receiver<bool> {
        self.is_offline.subscribe()
    }

    pub(super) fn add(
        &self,
        connection: Connection,
        outbox: mpsc::Sender<Bytes>,
        terms: Terms,
        leaf: Option<ConnectedLeaf>,
    ) -> ConnId {
        let (distance, limit) = (terms.distance(), terms.bytes_per_second_max());
        let measure = liveness::path(&connection);
        let conn = self.with(|table| {
            table.next += 1;
            let conn = ConnId(table.next);
            let mut entry = ConnectionEntry {
                connection,
                outbox: Some(outbox),
                measure,
                is_silent: false,
                link: None,
                own_close_code: None,
            };
            if distance == Distance::Far || limit.is_some() {
                // Transfers of blobs outlast a connection that is replaced, and keep its link.
                let old = table.newest(entry.peer()).and_then(|old| old.link.clone());
                let old = old.filter(|link| link.bytes_per_second_max == limit);
                entry.link = Some(old.unwrap_or_else(|| Arc::new(FarPath::new(limit, Instant::now()))));
            }
            table.away.remove(&entry.peer());
            table.by_peer.insert((entry.peer(), conn));
            if leaf.is_some() {
                table.traffic.entry(entry.peer()).or_default().add(&entry.connection);
            }
            table.leaves.extend(leaf.map(|leaf| (entry.peer(), Arc::new(leaf))));
            table.connections.insert(conn, entry);
            conn
        });
        self.changes.send_replace(());
        conn
    }

    pub(super) fn remove(&self, conn: ConnId) {
        self.with(|table| {
            let Some(entry) = table.connections.remove(&conn) else { return };
            let peer = entry.peer();
            table.by_peer.remove(&(peer, conn));
            if !table.has(peer)
                && let Some(traffic) = table.traffic.remove(&peer)
            {
                traffic.release();
            }
            // No read waits for a leaf, which can be off for days.
            if !table.has(peer) && table.leaves.remove(&peer).is_none() && entry.is_expected_back() {
                table.away.retain(|_, left| left.elapsed() < AWAY);
                // A full table already shows that peers are away.
                if table.away.len() < AWAY_COUNT_MAX {
                    table.away.insert(peer, Instant::now());
                }
            }
        });
        self.changes.send_replace(());
    }

    /// Returns the bytes of a connected leaf.
    #[must_use]
    pub fn traffic(&self, peer: EndpointId) -> Option<Arc<LeafTraffic>> {
        self.with(|table| table.traffic.get(&peer).cloned())
    }

    /// Adds a connection of another protocol to the bytes of its peer, if that is a leaf.
    pub(super) fn count_bytes(&self, peer: EndpointId, connection: &Connection) {
        if let Some(traffic) = self.traffic(peer) {
            traffic.add(connection);
        }
    }

    pub(super) fn add_opened(&self, connection: &Connection) {
        self.with(|table| {
            table.opened.retain(|opened| opened.upgrade().is_some());
            table.opened.push(connection.weak_handle());
        });
    }

    pub(super) fn close_opened(&self, peer: EndpointId, code: u32, reason: &str) {
        let opened: Vec<Connection> =
            self.with(|table| table.opened.iter().filter_map(WeakConnectionHandle::upgrade).collect());
        for connection in opened.iter().filter(|connection| *connection.remote_id().as_bytes() == peer.0) {
            peer::close(connection, code, reason);
        }
    }

    /// Closes a connection, and returns its peer. Returns `None` if the connection has already been removed.
    pub(super) fn close(&self, conn: ConnId, code: u32, reason: &str) -> Option<EndpointId> {
        let (peer, connection) = self.with(|table| {
            let entry = table.connections.get_mut(&conn)?;
            entry.own_close_code.get_or_insert(code);
            Some((entry.peer(), entry.connection.clone()))
        })?;
        peer::close(&connection, code, reason);
        Some(peer)
    }

    pub(super) fn outbox(&self, conn: ConnId) -> Option<mpsc::Sender<Bytes>> {
        self.with(|table| table.connections.get(&conn)?.outbox.clone())
    }

    /// Closes the outbox of every connection. A connection then ends when the peer has received all queued frames.
    pub(super) fn take_outboxes(&self) {
        self.with(|table| table.connections.values_mut().for_each(|entry| entry.outbox = None));
    }

    pub(super) async fn until_empty(&self) {
        self.until(|table| table.connections.is_empty()).await;
    }

    /// Waits until all of these connections have ended.
    pub(super) async fn until_gone(&self, conns: &[ConnId]) {
        self.until(|table| !conns.iter().any(|conn| table.connections.contains_key(conn))).await;
    }

    async fn until(&self, condition: impl Fn(&mut ConnectionTable) -> bool) {
        // `self` has the sender, so `changed` does not fail.
        let mut changes = self.changes.subscribe();
        while !self.with(&condition) && changes.changed().await.is_ok() {}
    }

    /// Returns the longest round-trip time to a peer, in microseconds; 0 without peers.
    pub(super) fn slowest_rtt_us(&self) -> u64 {
        self.with(|table| table.connections.values().map(|entry| entry.measure.rtt_us).max()).unwrap_or(0)
    }

    /// Returns all authenticated peers apart from leaves, each once.
    pub(super) fn peers(&self) -> Vec<EndpointId> {
        let mut peers: Vec<EndpointId> = self.with(|table| {
            table
                .by_peer
                .iter()
                .map(|(peer, _)| *peer)
                .filter(|peer| !table.leaves.contains_key(peer))
                .collect()
        });
        peers.dedup();
        peers
    }

    pub(super) fn leaves(&self) -> Vec<(EndpointId, Arc<ConnectedLeaf>)> {
        self.with(|table| table.leaves.iter().map(|(peer, leaf)| (*peer, Arc::clone(leaf))).collect())
    }

    pub(super) fn leaf(&self, peer: EndpointId) -> Option<Arc<ConnectedLeaf>> {
        self.with(|table| table.leaves.get(&peer).cloned())
    }

    /// Returns whether a peer has disconnected within [`AWAY`] and is still away.
    pub(super) fn is_any_away(&self) -> bool {
        self.with(|table| table.away.values().any(|left| left.elapsed() < AWAY))
    }

    /// Returns whether this peer has an authenticated connection now.
    pub(super) fn is_admitted(&self, peer: EndpointId) -> bool {
        self.with(|table| table.has(peer))
    }

    /// Waits until [`Connections::is_admitted`] returns `wanted`.
    pub(super) async fn until_admitted(&self, peer: EndpointId, wanted: bool) {
        self.until(|table| table.has(peer) == wanted).await;
    }

    /// Waits until this peer has a new connection.
    pub(super) async fn until_connected_anew(&self, peer: EndpointId) {
        let last = self.with(|table| table.next);
        self.until(|table| table.newest_id(peer).is_some_and(|conn| conn.0 > last)).await;
    }

    /// Returns the newest connection of a peer.
    pub(super) fn connection(&self, peer: EndpointId) -> Option<Connection> {
        self.with(|table| Some(table.newest(peer)?.connection.clone()))
    }

    /// Returns the address at which a peer is connected; `None` over a relay.
    pub(super) fn address(&self, peer: EndpointId) -> Option<SocketAddr> {
        self.with(|table| table.newest(peer)?.measure.address)
    }

    /// Returns the last measurement of the path to a peer.
    pub(super) fn measure(&self, peer: EndpointId) -> Option<PathStats> {
        self.with(|table| Some(table.newest(peer)?.measure.clone()))
    }

    /// Returns what the connections to a peer share; `None` unless the peer is far or has a limit.
    pub(super) fn far_link(&self, peer: EndpointId) -> Option<Arc<FarPath>> {
        self.with(|table| table.newest(peer)?.link.clone())
    }

    pub(super) fn is_silent(&self, conn: ConnId) -> bool {
        self.with(|table| table.connections.get(&conn).is_some_and(|entry| entry.is_silent))
    }

    /// Returns all authenticated connections.
    pub(super) fn connections(&self) -> Vec<(ConnId, Connection)> {
        self.with(|table| {
            table.connections.iter().map(|(conn, entry)| (*conn, entry.connection.clone())).collect()
        })
    }

    /// Returns the connections that were on a relay at their last measurement.
    pub(super) fn relayed(&self) -> BTreeSet<ConnId> {
        self.with(|table| {
            let relayed = table.connections.iter().filter(|(_, entry)| entry.measure.path == PathKind::Relay);
            relayed.map(|(conn, _)| *conn).collect()
        })
    }

    pub(super) fn measured(&self, conn: ConnId, measure: &PathStats, is_silent: bool) {
        self.with(|table| {
            if let Some(entry) = table.connections.get_mut(&conn) {
                entry.measure.clone_from(measure);
                entry.is_silent = is_silent;
            }
        });
    }

    /// Returns the last measurement of the path, and the bytes of all UDP datagrams that were sent and received.
    #[must_use]
    pub fn path(&self, conn: ConnId) -> Option<(PathStats, [u64; 2])> {
        let (connection, measure) = self.with(|table| {
            let entry = table.connections.get(&conn)?;
            Some((entry.connection.clone(), entry.measure.clone()))
        })?;
        let stats = connection.stats();
        Some((measure, [stats.udp_tx.bytes, stats.udp_rx.bytes]))
    }
}
