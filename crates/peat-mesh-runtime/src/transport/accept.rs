//! Accepts incoming connections, at the pace of the [`Backlog`], and owns their tasks.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture};
use iroh::Endpoint;
use iroh::endpoint::{Accepting, Connection, ConnectionError, Incoming};
use peat_mesh_core::EndpointId;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::backlog::Backlog;
use super::congestion::Shaper;
use super::endpoint::{OfferedAlpns, Reception};
use super::handshake::{self, HandshakeError};
use super::slots::{self, HandshakeSource, HandshakeTable, Slot, Slots};
use super::{TransportState, handshake_timeout, knock, liveness, peer, protocols, question};

/// Interval of the looks at the backlog while dialers wait.
const REVIEW_EVERY: Duration = Duration::from_millis(50);
/// Longest wait for the answer to this node's own knock. A full socket drops it.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// Shortest time between two lines in the log about refused dialers.
const LOG_EVERY: Duration = Duration::from_secs(60);

struct QuicAcceptor {
    shared: Arc<TransportState>,
    /// The addresses of the endpoint.
    sockets: Vec<SocketAddr>,
    reception: Reception,
    backlog: Backlog<(Incoming, OfferedAlpns)>,
    slots: Slots,
    /// Each also returns whether it had the settings for a far dialer.
    handshakes: JoinSet<(Option<AcceptedConnection>, bool)>,
    connections: JoinSet<()>,
    /// Whether the newest dialer came over IPv6. A firewall can block the other family even on loopback.
    is_ipv6: bool,
    logged_at: Option<Instant>,
}

/// Runs until the endpoint closes or `cancel` is canceled.
pub(super) async fn run(shared: Arc<TransportState>, endpoint: &Endpoint, cancel: CancellationToken) {
    let mut acceptor = QuicAcceptor {
        shared: Arc::clone(&shared),
        sockets: endpoint.bound_sockets(),
        reception: Reception::new(endpoint, shared.protocols.alpns()),
        backlog: Backlog::new(),
        slots: Slots::default(),
        handshakes: JoinSet::new(),
        connections: JoinSet::new(),
        is_ipv6: false,
        logged_at: None,
    };
    let mut catching_up = pin!(Fuse::terminated());
    let mut reviews = interval(REVIEW_EVERY);
    reviews.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        if acceptor.backlog.needs_catch_up() && catching_up.is_terminated() {
            catching_up.set(timeout(CATCH_UP_MAX, knock::until_caught_up(endpoint, acceptor.is_ipv6)).fuse());
        }
        tokio::select! {
            () = cancel.cancelled() => break,
            incoming = endpoint.accept() => match incoming {
                Some(incoming) => acceptor.arrived(incoming),
                None => break,
            },
            _ = &mut catching_up => acceptor.backlog.caught_up(),
            Some(ended) = acceptor.handshakes.join_next() => match ended {
                Ok((Some(accepted), _)) => acceptor.serve(accepted, cancel.clone()),
                Ok((None, true)) => acceptor.reception.far_dialer_failed(),
                _ => {}
            },
            Some(_) = acceptor.connections.join_next() => {}
            _ = reviews.tick(), if !acceptor.backlog.is_empty() => {}
        }
        acceptor.review();
    }
    acceptor.handshakes.shutdown().await;
    acceptor.connections.shutdown().await;
}

impl QuicAcceptor {
    fn arrived(&mut self, incoming: Incoming) {
        let offer = OfferedAlpns::of(&incoming);
        // A dialer that gives up sends a packet that looks like a first one. It must not take the turn of another dialer.
        if !self.shared.live.is_online() || offer.is_empty && !self.backlog.is_empty() {
            incoming.ignore();
        } else if self.slots.read(HandshakeTable::taken_count) + self.backlog.len()
            >= slots::HANDSHAKES_COUNT_MAX / 2
            && !incoming.remote_addr_validated()
        {
            // When slots are scarce, a dialer must first prove that it receives packets at its address (QUIC Retry).
            if let Err(error) = incoming.retry() {
                debug!(cause = %error, "Cannot send a QUIC Retry");
            }
        } else {
            let source = HandshakeSource::from(incoming.remote_addr());
            self.is_ipv6 = matches!(source, HandshakeSource::V6(_));
            self.backlog.add(Instant::now(), source, (incoming, offer));
        }
    }

    /// Carries out the decisions of the backlog.
    fn review(&mut self) {
        if !self.shared.live.is_online() {
            // The dialers see the same as with a broken network.
            self.backlog.drain().for_each(|(incoming, _)| incoming.ignore());
        }
        while let Some(((incoming, offer), slot)) =
            self.slots.take(|table, stop| self.backlog.admit(Instant::now(), table, stop))
        {
            let shared = Arc::clone(&self.shared);
            let shaper = Arc::default();
            let (config, is_far) = self.reception.config(offer, &shaper);
            let source = HandshakeSource::from(incoming.remote_addr());
            // The key exchange and the signature happen here, and so before the next knock.
            let accepted = incoming.accept_with(config);
            self.handshakes.spawn(async move {
                (take(&shared, accepted, (&slot, source), shaper, is_far).await, is_far)
            });
        }
        while let Some((incoming, offer)) =
            self.slots.read(|table| self.backlog.refuse(Instant::now(), table))
        {
            if offer.has_frames {
                incoming.refuse();
            } else {
                // A refusal would fail the transfer of a blob. Without an answer, the dialer repeats its packet.
                incoming.ignore();
            }
            if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                self.logged_at = Some(Instant::now());
                info!(
                    "Busy with handshakes: some peers must dial again. If this lasts, give this node more CPU"
                );
            }
        }
    }

    /// Runs a connection in a new task, which needs less memory than that of the handshake.
    fn serve(&mut self, accepted: AcceptedConnection, cancel: CancellationToken) {
        let shared = Arc::clone(&self.shared);
        match accepted {
            AcceptedConnection::Peer(connection, proven) => {
                shared.detours.accepted(&self.sockets, &connection);
                self.connections
                    .spawn(async move { peer::run(&shared, connection, proven, false, &cancel).await });
            }
            AcceptedConnection::Answered => {}
            AcceptedConnection::Protocol(connection) => {
                self.connections.spawn(async move { connection.run(&shared.live, &cancel).await });
            }
        }
    }
}

/// A connection that passed the handshake.
enum AcceptedConnection {
    /// A peer has proved that it belongs to the formation.
    Peer(Connection, handshake::Authenticated),
    /// An authenticated peer uses another protocol.
    Protocol(protocols::ProtocolConnection),
    /// A leaf has asked its question, and the connection has ended.
    Answered,
}

/// Runs the handshake of an incoming connection. Returns `None` if it fails.
async fn take(
    shared: &TransportState,
    accepted: Result<Accepting, ConnectionError>,
    (slot, source): (&Slot, HandshakeSource),
    shaper: Arc<Shaper>,
    is_far: bool,
) -> Option<AcceptedConnection> {
    let deadline = tokio::time::Instant::now() + handshake_timeout(is_far);
    let connection = match accepted {
        Ok(accepting) => slot.run(tokio::time::timeout_at(deadline, accepting)).await?.ok()?.ok()?,
        Err(error) => {
            debug!(cause = %error, "Incoming connection failed");
            return None;
        }
    };
    // A closed connection may have no path.
    let address = liveness::path(&connection).address;
    if connection.alpn() == question::ALPN {
        slot.run(tokio::time::timeout_at(deadline, question::serve(shared, &connection, slot, source))).await;
        peer::close(&connection, peer::GOODBYE, "goodbye");
        return Some(AcceptedConnection::Answered);
    }
    let proving = async {
        if !handshake::ALPNS.contains(&connection.alpn()) {
            return protocols::receive(shared, &connection, &shaper).await.map(AcceptedConnection::Protocol);
        }
        let proven =
            tokio::time::timeout_at(deadline, handshake::accept(shared, &connection, slot, shaper)).await;
        let proven = proven.unwrap_or(Err(HandshakeError::TooSlow))?;
        Ok(AcceptedConnection::Peer(connection.clone(), proven))
    };
    match slot.run(proving).await.unwrap_or(Err(HandshakeError::NoSlot)) {
        Ok(taken) => Some(taken),
        Err(error) => {
            let id = EndpointId(*connection.remote_id().as_bytes());
            if error.is_strange() {
                shared.strangers.refused(id, liveness::path(&connection).address.or(address), &error);
            }
            peer::close(&connection, error.close_code(), error.close_reason());
            None
        }
    }
}
