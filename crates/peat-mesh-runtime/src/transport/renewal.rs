//! Replaces a connection that is still open:
//!
//! - Its new path has another distance.
//! - A far peer is silent on it, but answers knocks. A router has changed an address, and QUIC would wait for its timeout.
//! - It stays on a relay after this node has gained an address. iroh does not tell a connection about an address that it finds
//!   while the peer announces its own. The peer then never opens its NAT for that address.
//!
//! The engine closes the old connection when it gets the new one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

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
/// Interval between two checks of a connection, while something has changed.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Checks for which a new path must stay, at the dialer and at the acceptor. They differ, so that only one end dials.
const STEADY_CHECKS: [u32; 2] = [2, 12];
/// How long a connection may stay on a relay after a gained address, at the dialer and at the acceptor: two rounds of probes.
const RELAYED_MAX: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(15)];
/// A connection that is authenticated later than this after a gained address knows it. Less than [`RELAYED_MAX`], so that
/// the replacement is not replaced.
const GAIN_KNOWN_AFTER: Duration = Duration::from_secs(5);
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
    signals: &liveness::Signals,
) -> std::convert::Infallible {
    let side = usize::from(connection.side().is_server());
    let (mut last, mut checks, began) = (None, 0_u32, Instant::now());
    let mut gains = shared.gained_at.clone();
    let mut is_settled = false;
    loop {
        if is_settled {
            tokio::select! {
                () = signals.changed.notified() => {}
                Ok(()) = gains.changed() => {}
            }
        } else {
            sleep(CHECK_EVERY).await;
        }
        let address = liveness::path(connection).address;
        checks = if last.replace(address) == Some(address) { checks.saturating_add(1) } else { 1 };
        let addresses: Vec<SocketAddr> = address.into_iter().collect();
        let has_moved = checks == STEADY_CHECKS[side]
            && terms.are_outdated(shared.locality.position(shared.identity.name(), (peer, name), address));
        let is_silent = terms.distance() == Distance::Far && shared.live.is_silent(conn);
        let gained_at = *gains.borrow_and_update();
        is_settled = checks > STEADY_CHECKS[side]
            && !is_silent
            && (address.is_some() || gained_at.is_none_or(|at| at.elapsed() >= RELAYED_MAX[side] + PAUSE));
        let lacks_address = address.is_none()
            && gained_at.is_some_and(|gained_at| may_lack_address(began, gained_at, Instant::now(), side));
        if has_moved || lacks_address || is_silent && Box::pin(is_stuck(shared, connection, &addresses)).await
        {
            debug!(peer = %name, has_moved, lacks_address, "Replacing the connection");
            if let Ok(new) = Box::pin(dial::with_effort(shared, peer, None, addresses, Effort::Full)).await {
                // Fails only when the node is shutting down.
                let _ = shared.renewed.send(new).await;
            }
            sleep(PAUSE).await;
            last = None;
        }
    }
}

/// Returns whether a connection on a relay has just run out of time to use a gained address. This holds for a moment only, so
/// that a later return to the relay replaces nothing.
fn may_lack_address(began: Instant, gained_at: Instant, now: Instant, side: usize) -> bool {
    let due = gained_at + RELAYED_MAX[side];
    began < gained_at + GAIN_KNOWN_AFTER && (due..due + PAUSE).contains(&now)
}

/// Waits until a silent peer answers. Returns whether it answers only knocks.
async fn is_stuck(shared: &TransportState, connection: &Connection, addresses: &[SocketAddr]) -> bool {
    let received = || connection.stats().udp_rx.datagrams;
    let before = received();
    let answered = async {
        knock::until_answered(shared, addresses, dial::KNOCK_EVERY).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gained_address_replaces_a_relayed_connection_once() {
        let start = Instant::now();
        let lacks = |began, gained_at, now| {
            let [began, gained_at, now] =
                [began, gained_at, now].map(|secs| start + Duration::from_secs(secs));
            may_lack_address(began, gained_at, now, 0)
        };
        assert!(!lacks(0, 1, 10), "the probes still run");
        assert!(lacks(0, 1, 11) && lacks(2, 1, 11));
        assert!(!lacks(11, 1, 12), "the replacement knows the address");
        assert!(!lacks(0, 1, 41), "the attempt has failed, or a direct path has ended");
    }
}
