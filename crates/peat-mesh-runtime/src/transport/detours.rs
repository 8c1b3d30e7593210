//! Additional endpoints on ports of their own, for peers that can no longer be reached from the configured port.
//!
//! A router that switches to its second line often keeps translating old UDP flows to the address of the dead line, until a flow has
//! been silent for up to five minutes. Every dial from the configured port would keep that entry alive, whereas a new port works at once.
//!
//! A detour has the key of this node and accepts connections, because the peer opens those for files at the address that it sees. It has
//! no relays, where it would displace the main endpoint. It closes after its last connection.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use iroh::endpoint::{ConnectOptions, ConnectWithOptsError, Connecting, Connection, WeakConnectionHandle};
use iroh::{Endpoint, EndpointAddr};
use peat_mesh_core::EndpointId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{
    DIAL_MS_MAX, TransportSettings, TransportState, accept, attempts, closing, endpoint, liveness, peer,
    question,
};

/// Most detours at the same time. All peers share one, until the router switches again.
pub(super) const DETOURS_COUNT_MAX: usize = 8;
/// How long dials avoid the configured port after only a detour has worked, so that the router forgets the dead flow.
const STALE_FOR: Duration = Duration::from_secs(6 * 60);
/// Interval between two checks whether a detour is still in use.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// When a peer is made to choose its path again, counted from the start of a session on a detour. By the first time, it has closed the
/// replaced session. By the second, its old connections for files have timed out.
const RESELECT_AFTER: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(25)];

/// The open detours, and the addresses that need one.
#[derive(Debug)]
pub(super) struct Detours {
    settings: TransportSettings,
    open: Mutex<Vec<Arc<Detour>>>,
    /// When each address was last found to need a detour.
    stale: Mutex<HashMap<SocketAddr, Instant>>,
    /// Passes new detours to [`run`].
    opened: mpsc::Sender<Arc<Detour>>,
}

#[derive(Debug)]
pub(super) struct Detour {
    endpoint: closing::Abortable,
    /// The peers that were dialed from here. The router may have a dead entry for each of them, too.
    dialed: Mutex<BTreeSet<EndpointId>>,
    connections: Mutex<Vec<WeakConnectionHandle>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Detour {
    fn add(&self, connection: &Connection) {
        locked(&self.connections).push(connection.weak_handle());
    }

    /// Returns the open connections, and forgets the others.
    fn connections(&self) -> Vec<Connection> {
        let mut handles = locked(&self.connections);
        let open = handles.iter().filter_map(WeakConnectionHandle::upgrade);
        let open: Vec<Connection> = open.filter(|connection| connection.close_reason().is_none()).collect();
        *handles = open.iter().map(Connection::weak_handle).collect();
        open
    }
}

impl Detours {
    pub(super) fn new(settings: &TransportSettings, opened: mpsc::Sender<Arc<Detour>>) -> Self {
        let settings = TransportSettings { port: 0, ..settings.clone() };
        Self { settings, open: Mutex::default(), stale: Mutex::default(), opened }
    }

    /// Records whether these addresses were reached only over a detour.
    pub(super) fn set_stale(&self, addresses: &[SocketAddr], is_stale: bool) {
        let mut stale = locked(&self.stale);
        stale.retain(|address, since| since.elapsed() < STALE_FOR && !addresses.contains(address));
        stale.extend(addresses.iter().filter(|_| is_stale).map(|address| (*address, Instant::now())));
    }

    fn is_stale(&self, addresses: &[SocketAddr]) -> bool {
        let stale = locked(&self.stale);
        addresses.iter().filter_map(|address| stale.get(address)).any(|since| since.elapsed() < STALE_FOR)
    }

    /// Records a connection that the endpoint with these sockets has accepted.
    pub(super) fn accepted(&self, sockets: &[SocketAddr], connection: &Connection) {
        let open = locked(&self.open);
        let accepting = open
            .iter()
            .filter(|detour| detour.endpoint.get().is_some_and(|it| it.bound_sockets() == sockets));
        accepting.for_each(|detour| detour.add(connection));
    }

    /// Returns the detour of a connection, or `None` if it uses the main endpoint.
    fn carrying(&self, connection: &Connection) -> Option<Arc<Detour>> {
        let carries = |detour: &&Arc<Detour>| {
            detour.connections().iter().any(|it| it.stable_id() == connection.stable_id())
        };
        locked(&self.open).iter().find(carries).cloned()
    }

    /// Removes a detour that has no connection and no running dial. Returns whether it did.
    fn remove_if_unused(&self, detour: &Arc<Detour>) -> bool {
        let mut open = locked(&self.open);
        // The list and the caller have one reference each.
        let is_unused = Arc::strong_count(detour) <= 2 && detour.connections().is_empty();
        open.retain(|other| !is_unused || !Arc::ptr_eq(other, detour));
        is_unused
    }
}

/// The endpoint from which a connection is opened.
pub(super) struct Outlet {
    endpoint: Endpoint,
    detour: Option<Arc<Detour>>,
}

impl Outlet {
    /// Returns the endpoint on the configured port.
    pub(super) async fn main(shared: &TransportState) -> Self {
        Self { endpoint: shared.endpoint.get().await, detour: None }
    }

    async fn of(shared: &TransportState, detour: Option<Arc<Detour>>) -> Self {
        match detour.as_ref().and_then(|detour| detour.endpoint.get().cloned()) {
            Some(endpoint) => Self { endpoint, detour },
            None => Self::main(shared).await,
        }
    }

    pub(super) fn is_detour(&self) -> bool {
        self.detour.is_some()
    }

    pub(super) async fn connect(
        &self,
        address: &EndpointAddr,
        alpn: &[u8],
        options: ConnectOptions,
    ) -> Result<Connecting, ConnectWithOptsError> {
        let address = if self.is_detour() { attempts::direct(address) } else { address.clone() };
        self.endpoint.connect_with_opts(address, alpn, options).await
    }

    /// Keeps a detour open for as long as this connection.
    pub(super) fn keep_for(&self, connection: &Connection) {
        self.detour.iter().for_each(|detour| detour.add(connection));
    }
}

/// Returns a detour from which this peer has not been dialed yet, or the main endpoint if none can be opened.
pub(super) async fn open(shared: &TransportState, peer: EndpointId) -> Outlet {
    let detours = &shared.detours;
    let unused = || locked(&detours.open).last().filter(|it| locked(&it.dialed).insert(peer)).cloned();
    if let Some(detour) = unused() {
        return Outlet::of(shared, Some(detour)).await;
    }
    let bound = endpoint::bind_detour(&detours.settings, &shared.relays).await;
    let endpoint = bound.inspect_err(|cause| debug!(%cause, "Cannot open an additional port")).ok();
    let endpoint = endpoint.map(closing::Abortable::new);
    // After a switch of the router, all peers need a detour at the same moment.
    let detour = unused().or_else(|| {
        let dialed = Mutex::new([peer].into());
        let detour = Arc::new(Detour { endpoint: endpoint?, dialed, connections: Mutex::default() });
        let mut open = locked(&detours.open);
        (open.len() < DETOURS_COUNT_MAX).then(|| detours.opened.try_send(Arc::clone(&detour)).ok())??;
        open.push(Arc::clone(&detour));
        Some(detour)
    });
    Outlet::of(shared, detour).await
}

/// Returns the endpoint for the first attempt of a dial.
pub(super) async fn for_dial(shared: &TransportState, peer: EndpointId, addresses: &[SocketAddr]) -> Outlet {
    if shared.detours.is_stale(addresses) { open(shared, peer).await } else { Outlet::main(shared).await }
}

/// Returns the endpoint for a connection of another protocol, which takes the same way as the peer's session if there is one.
pub(super) async fn for_protocol(shared: &TransportState, address: &EndpointAddr) -> Outlet {
    let (peer, addresses) = (EndpointId(*address.id.as_bytes()), Vec::from_iter(address.ip_addrs().copied()));
    let Some(session) = shared.live.connection(peer).filter(|_| !addresses.is_empty()) else {
        return for_dial(shared, peer, &addresses).await;
    };
    Outlet::of(shared, shared.detours.carrying(&session)).await
}

/// Makes the peer of a session on a detour stop using the dead path. Never returns.
///
/// iroh sends the first packet of a new connection only over the path that it has selected for a peer. It selects again when a
/// connection opens, but not when one closes, so the peer could no longer open connections for files. A short connection ends that.
pub(super) async fn reselect_path(shared: &TransportState, session: &Connection) -> Infallible {
    if let Some(detour) = shared.detours.carrying(session) {
        let began = tokio::time::Instant::now();
        for after in RESELECT_AFTER {
            sleep_until(began + after).await;
            let _ = timeout(Duration::from_millis(DIAL_MS_MAX), Box::pin(visit(&detour, session))).await;
        }
    }
    std::future::pending().await
}

/// Opens a connection to the peer of a session, and closes it without sending anything.
async fn visit(detour: &Detour, session: &Connection) -> Option<()> {
    let address = EndpointAddr::new(session.remote_id()).with_ip_addr(liveness::path(session).address?);
    let connection = detour.endpoint.get()?.connect(address, question::ALPN).await.ok()?;
    // The peer finishes its handshake later than this end.
    sleep(CHECK_EVERY).await;
    peer::close(&connection, peer::GOODBYE, "goodbye");
    Some(())
}

/// Accepts connections on all detours, and closes those that are no longer used. Runs until `cancel` is canceled.
pub(super) async fn run(
    shared: Arc<TransportState>,
    mut opened: mpsc::Receiver<Arc<Detour>>,
    cancel: CancellationToken,
) {
    let mut tasks = JoinSet::new();
    while let Some(Some(detour)) = cancel.run_until_cancelled(opened.recv()).await {
        while tasks.try_join_next().is_some() {}
        tasks.spawn(serve(Arc::clone(&shared), detour, cancel.child_token()));
    }
    tasks.shutdown().await;
}

async fn serve(shared: Arc<TransportState>, detour: Arc<Detour>, stop: CancellationToken) {
    let Some(endpoint) = detour.endpoint.get() else { return };
    debug!(sockets = ?endpoint.bound_sockets(), "Dialing from an additional port");
    let watching = async {
        sleep(CHECK_EVERY).await;
        while !shared.detours.remove_if_unused(&detour) {
            sleep(CHECK_EVERY).await;
        }
        // The packet that has closed the last connection may not have left yet.
        sleep(closing::LAST_PACKETS).await;
        stop.cancel();
    };
    tokio::join!(accept::run(Arc::clone(&shared), endpoint, stop.clone()), watching);
}
