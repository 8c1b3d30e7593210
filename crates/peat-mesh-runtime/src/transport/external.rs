//! Announces addresses of this node that it cannot detect, such as a NodePort, a load balancer or a forwarded port.
//! Connected peers use them to move from a relay to a direct path.
//!
//! They are announced only while a peer is on a relay. iroh announces an address to all peers, and each takes the path that
//! answers fastest at that moment. So pods of one cluster would leave it to reach each other.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use super::TransportState;

/// Interval between two lookups of the host names.
const LOOKUP_EVERY: Duration = Duration::from_secs(30);
/// Interval between two checks for peers on a relay.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Keeps the addresses of `places` in `resolved`, and announces them when peers need them. Never returns.
pub(super) async fn run(
    shared: &TransportState,
    places: &[String],
    resolved: watch::Sender<BTreeSet<SocketAddr>>,
) {
    tokio::join!(resolve(shared, places, &resolved), announce(shared, resolved.subscribe()));
}

/// Resolves `places` periodically. A name that stops resolving keeps its last addresses.
async fn resolve(shared: &TransportState, places: &[String], resolved: &watch::Sender<BTreeSet<SocketAddr>>) {
    let mut known: Vec<Vec<SocketAddr>> = vec![Vec::new(); places.len()];
    let (mut is_first, mut search) = (true, None);
    loop {
        for (index, place) in places.iter().enumerate() {
            match tokio::net::lookup_host(place).await {
                Ok(found) => known[index] = found.collect(),
                Err(_) if is_first => warn!("Cannot resolve {place} in PEAT_EXTERNAL_ADDR, retrying"),
                Err(_) => {}
            }
            resolved.send_replace(known.iter().flatten().copied().collect());
        }
        is_first = false;
        sleep(LOOKUP_EVERY).await;
        search = shared.sleep.until_may_look_up(search).await;
    }
}

async fn announce(shared: &TransportState, resolved: watch::Receiver<BTreeSet<SocketAddr>>) {
    let (mut announced, mut relayed_before) = (BTreeSet::new(), BTreeSet::new());
    loop {
        sleep(CHECK_EVERY).await;
        let relayed = shared.live.relayed();
        // A connection within the cluster can begin on a relay, too, but leaves it before the next check.
        let wanted =
            if relayed.is_disjoint(&relayed_before) { BTreeSet::new() } else { resolved.borrow().clone() };
        for new in wanted.difference(&announced) {
            shared.endpoint.get().await.add_external_addr(*new).await;
        }
        for old in announced.difference(&wanted) {
            shared.endpoint.get().await.remove_external_addr(old).await;
        }
        (announced, relayed_before) = (wanted, relayed);
    }
}
