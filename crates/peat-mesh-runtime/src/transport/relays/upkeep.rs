//! The task of a node that has relays: publishes their status, tests them, and switches the address discovery of a leaf.

use std::sync::Arc;
use std::time::{Duration, Instant};

use iroh::endpoint::{Connection, Path};
use iroh::{RelayUrl, TransportAddr, Watcher};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::RelayStatus;
use crate::transport::TransportState;

/// Interval between two looks at the connections.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Time after the start from which a missing relay is logged as a warning.
const SILENT_MAX: Duration = Duration::from_secs(10);
/// Wait before a test, in which the endpoint or a dial can make it needless.
const TEST_AFTER: Duration = Duration::from_secs(3);
/// Interval of the tests while a relay is needed, and none can be reached.
const TEST_EVERY: Duration = Duration::from_secs(30);
/// Interval of the other tests, which can cost a TLS handshake.
const RARE_TEST_EVERY: Duration = Duration::from_secs(5 * 60);
/// How long a leaf goes on discovering its public address after its connection has left the relay.
const DISCOVERY_LINGERS: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(in crate::transport) async fn run(shared: &TransportState, status: watch::Sender<RelayStatus>) {
    tokio::join!(publish(shared, &status), test(shared, &status), discover_on_demand(shared));
}

/// Publishes the status. Logs once when a relay works, and once when none does.
async fn publish(shared: &TransportState, status: &watch::Sender<RelayStatus>) {
    let started = Instant::now();
    let mut logged: Option<RelayStatus> = None;
    loop {
        let mut homes = shared.endpoint.get().await.home_relay_status();
        let now = status.borrow().next(&shared.relays, &homes.get(), carrier(shared).as_ref());
        let has_changed = status.send_replace(now.clone()) != now;
        if !now.is_problem() {
            if logged.replace(now.clone()).as_ref() != Some(&now) {
                info!("Relay: {now}");
            }
        } else if logged.as_ref().map_or(started.elapsed() >= SILENT_MAX, |logged| !logged.is_problem()) {
            warn!("Relay: {now}");
            logged = Some(now);
        } else if has_changed {
            debug!("relay: {now}");
        }
        if let Ok(Err(_)) = timeout(CHECK_EVERY, homes.updated()).await {
            // The endpoint has closed.
            sleep(CHECK_EVERY).await;
        }
    }
}

/// Tests the relays while none is connected, because the endpoint reports no cause until it has selected one. A leaf that has a
/// hub stops after the first success.
async fn test(shared: &TransportState, status: &watch::Sender<RelayStatus>) {
    let client = &shared.relays;
    let is_needed = || !client.is_on_demand || shared.live.peers().is_empty();
    let mut was_needed = true;
    let mut due = Instant::now() + TEST_AFTER;
    let mut has_worked = false;
    loop {
        sleep(CHECK_EVERY).await;
        if shared.sleep.is_asleep() {
            shared.sleep.until_awake().await;
            due = due.max(Instant::now() + TEST_AFTER);
        }
        let is_needed = is_needed();
        let is_connected = status.borrow().is_connected();
        if is_connected {
            has_worked = true;
            client.set_failure(None);
        }
        if std::mem::replace(&mut was_needed, is_needed) != is_needed || is_connected {
            due = Instant::now() + TEST_AFTER;
        }
        // A leaf that is backing off logs in only for its searches.
        let is_quiet = !shared.live.is_online() || shared.sleep.is_backing_off();
        if Instant::now() < due || has_worked && !is_needed || is_quiet {
            continue;
        }
        let failure = tokio::select! {
            tested = client.test() => tested.err(),
            () = shared.sleep.until_asleep() => continue,
        };
        let is_urgent = is_needed && failure.as_ref().is_some_and(|failure| failure.is_unreachable);
        due = Instant::now() + if is_urgent { TEST_EVERY } else { RARE_TEST_EVERY };
        has_worked = failure.is_none();
        client.set_failure(failure);
        if has_worked && !client.is_on_demand {
            // The endpoint then selects a relay at once, and not at its next probe.
            configure(shared, true).await;
        }
    }
}

/// Lets a leaf discover its public address only while that can move its connection off the relay. Address discovery is most
/// of the traffic of an idle node.
async fn discover_on_demand(shared: &TransportState) {
    if !shared.relays.is_on_demand {
        return;
    }
    let mut relayed_at = None;
    loop {
        sleep(CHECK_EVERY).await;
        if shared.sleep.is_asleep() {
            // Its new endpoint discovers nothing.
            relayed_at = None;
        } else if carrier(shared).is_some() {
            if relayed_at.replace(Instant::now()).is_none() {
                configure(shared, true).await;
            }
        } else if relayed_at.take_if(|at| at.elapsed() >= DISCOVERY_LINGERS).is_some() {
            configure(shared, false).await;
        }
    }
}

/// Replaces the relays of the endpoint. None is ever removed: iroh would keep its connection, and open new ones without the token.
async fn configure(shared: &TransportState, discovers_address: bool) {
    for config in shared.relays.configs(discovers_address) {
        shared.endpoint.get().await.insert_relay(config.url.clone(), Arc::new(config)).await;
    }
}

/// Returns the relay over which this leaf hears its hub.
fn carrier(shared: &TransportState) -> Option<RelayUrl> {
    let connections = shared.relays.is_on_demand.then(|| shared.live.connections())?;
    let mut heard = connections.iter().filter(|(conn, ..)| !shared.live.is_silent(*conn));
    heard.find_map(|(_, connection)| relay_of(connection))
}

fn relay_of(connection: &Connection) -> Option<RelayUrl> {
    let paths = connection.paths();
    match paths.iter().find(Path::is_selected)?.remote_addr() {
        TransportAddr::Relay(url) => Some(url.clone()),
        _ => None,
    }
}
