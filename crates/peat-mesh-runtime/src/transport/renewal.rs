//! Replaces a connection that is still open: when its new path has another distance, or when a far peer is silent on it but
//! answers knocks. A router has then changed an address, and QUIC would wait for its timeout.
//!
//! The engine closes the old connection when it gets the new one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use iroh::Endpoint;
use iroh::endpoint::Connection;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{ConnId, EndpointId, NodeName};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::absence::Effort;
use super::distance::Terms;
use super::handshake::Authenticated;
use super::{TransportState, dial, knock, liveness, peer};

/// Most new connections that wait for their task.
pub(super) const WAITING_COUNT_MAX: usize = 16;
/// Interval between two checks of a connection.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Checks for which a new path must stay, at the dialer and at the acceptor. They differ, so that only one end dials.
const STEADY_CHECKS: [u32; 2] = [2, 12];
/// Wait after an attempt to replace a connection.
const PAUSE: Duration = Duration::from_secs(30);

/// Runs the connections that replace others.
pub(super) async fn run(
    shared: Arc<TransportState>,
    mut connections: mpsc::Receiver<(Connection, Authenticated)>,
    cancel: CancellationToken,
) {
    let mut tasks = JoinSet::new();
    while let Some(Some((connection, proven))) = cancel.run_until_cancelled(connections.recv()).await {
        while tasks.try_join_next().is_some() {}
        let (shared, cancel) = (Arc::clone(&shared), cancel.clone());
        tasks.spawn(async move { peer::run(&shared, connection, proven, true, &cancel).await });
    }
    tasks.shutdown().await;
}

/// Watches one connection for as long as it runs.
pub(super) async fn watch(
    shared: &TransportState,
    (conn, connection): (ConnId, &Connection),
    (peer, name): (EndpointId, &NodeName),
    terms: Terms,
) -> std::convert::Infallible {
    let steady_checks = STEADY_CHECKS[usize::from(connection.side().is_server())];
    let (mut last, mut checks) = (None, 0_u32);
    loop {
        sleep(CHECK_EVERY).await;
        let address = liveness::path(connection).address;
        checks = if last.replace(address) == Some(address) { checks.saturating_add(1) } else { 1 };
        let addresses: Vec<SocketAddr> = address.into_iter().collect();
        let has_moved = checks == steady_checks
            && terms.are_outdated(shared.locality.position(shared.identity.name(), (peer, name), address));
        let is_silent = terms.distance() == Distance::Far && shared.live.is_silent(conn);
        if has_moved || is_silent && is_stuck(&shared.endpoint, connection, &addresses).await {
            debug!(peer = %name, has_moved, "Replacing the connection");
            if let Ok(new) = Box::pin(dial::with_effort(shared, peer, None, addresses, Effort::Full)).await {
                // Fails only when the node is shutting down.
                let _ = shared.renewed.send(new).await;
            }
            sleep(PAUSE).await;
            last = None;
        }
    }
}

/// Waits until a silent peer answers. Returns whether it answers only knocks.
async fn is_stuck(endpoint: &Endpoint, connection: &Connection, addresses: &[SocketAddr]) -> bool {
    let received = || connection.stats().udp_rx.datagrams;
    let before = received();
    let answered = async {
        knock::until_answered(endpoint, addresses, dial::KNOCK_EVERY).await;
        // Several pings, because a link can lose some.
        for _ in 0..3 {
            liveness::ping(connection);
            sleep(CHECK_EVERY / 4).await;
        }
        sleep(Duration::from_micros(2 * liveness::path(connection).rtt_us)).await;
    };
    let heard = async {
        while received() == before {
            sleep(CHECK_EVERY).await;
        }
    };
    tokio::select! {
        () = answered => received() == before,
        () = heard => false,
    }
}
