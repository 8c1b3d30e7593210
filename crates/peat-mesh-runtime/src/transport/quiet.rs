//! Keeps a sleeping leaf off its relays, and runs the tasks that belong to one endpoint.
//!
//! iroh pings a relay for a minute after its last use, and has no call that closes this connection. So a leaf with relays gets a new
//! endpoint whenever it falls asleep.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use iroh::Endpoint;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{TransportSettings, TransportState, accept, closing, endpoint, moves};

/// Pause after a new endpoint could not be bound on any port.
const BIND_EVERY: Duration = Duration::from_secs(1);

/// The endpoint of this node. It is missing for the moment in which it is replaced.
#[derive(Debug)]
pub(super) struct EndpointSlot(watch::Sender<Option<Endpoint>>);

impl EndpointSlot {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self(watch::Sender::new(Some(endpoint)))
    }

    pub(super) fn now(&self) -> Option<Endpoint> {
        self.0.borrow().clone()
    }

    /// Keep the result only for one job: it holds the port.
    pub(super) async fn get(&self) -> Endpoint {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(endpoint) = self.now() {
                return endpoint;
            }
            // `self` has the sender.
            let _ = changes.changed().await;
        }
    }
}

/// Runs until `cancel` is canceled.
pub(super) async fn run(
    shared: Arc<TransportState>,
    settings: TransportSettings,
    external: watch::Receiver<BTreeSet<SocketAddr>>,
    gains: watch::Sender<Option<Instant>>,
    cancel: CancellationToken,
) {
    let mut is_offline = shared.live.watch_offline();
    loop {
        let (endpoint, stop) = (shared.endpoint.get().await, cancel.child_token());
        let retiring = async {
            if stop.run_until_cancelled(until_fallen_asleep(&shared)).await.is_some() {
                shared.endpoint.0.send_replace(None);
                stop.cancel();
            }
        };
        tokio::join!(
            accept::run(Arc::clone(&shared), &endpoint, stop.clone()),
            moves::watch(&endpoint, &external, &mut is_offline, &shared.events, &gains, &stop),
            retiring
        );
        let replacing = Box::pin(replace(&shared, endpoint, &settings));
        if cancel.is_cancelled() || cancel.run_until_cancelled(replacing).await.is_none() {
            return;
        }
    }
}

/// Never returns on a node without relays.
async fn until_fallen_asleep(shared: &TransportState) {
    if !shared.relays.is_on_demand {
        return std::future::pending().await;
    }
    loop {
        shared.sleep.until_awake().await;
        shared.sleep.until_asleep().await;
        shared.live.until_empty().await;
        if shared.sleep.is_asleep() {
            return;
        }
    }
}

async fn replace(shared: &TransportState, old: Endpoint, settings: &TransportSettings) {
    closing::release(old, &shared.far_attempts, settings.port != 0).await;
    // A hub reaches its leaf where the leaf has dialed from, so another port is better than none.
    let any_port = TransportSettings { port: 0, ..settings.clone() };
    loop {
        for settings in [settings, &any_port] {
            match endpoint::bind(settings, &shared.relays).await {
                Ok(new) => return drop(shared.endpoint.0.send_replace(Some(new))),
                Err(error) => debug!(cause = %error, "Cannot bind a new endpoint"),
            }
        }
        tokio::time::sleep(BIND_EVERY).await;
    }
}
