//! QUIC connections to peers, made with iroh.
//!
//! In: calls to dial, send and close. Out: [`TransportEvent`]s. A connection is reported only after the peer has proved
//! that it belongs to the formation. From an unauthenticated peer, only that proof is read, about 2 KiB, or the question of
//! a leaf, 8 KiB at most.

mod absence;
mod accept;
mod addresses;
mod attempts;
mod backlog;
pub(crate) mod closing;
mod congestion;
mod connections;
mod detours;
mod dial;
mod distance;
mod endpoint;
mod external;
mod first_dials;
mod handshake;
mod key_query;
mod knock;
mod liveness;
pub(crate) mod log_limit;
mod meter;
mod moves;
mod peer;
mod protocols;
mod question;
mod quiet;
mod relays;
mod renewal;
mod resolver;
mod slots;
mod sparing;
mod strangers;
pub(crate) mod tls;
mod traffic;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use iroh::endpoint::Connection;
use iroh::{EndpointAddr, RelayUrl, TransportAddr};
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::sync::io::{Disconnect, Distance, Input};
use peat_mesh_core::{ConnId, EndpointId, NodeName};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;

pub use connections::Connections;
pub use distance::{Locality, PEER_BYTES_PER_SECOND_MIN};
pub use endpoint::BindError;
pub use meter::TrafficMeter;
pub use protocols::{Protocol, ProtocolDialer};
pub use question::HubAsker;
use relays::RelayClient;
#[cfg(all(test, feature = "relay"))]
pub(crate) use relays::trust as trust_in_relays;
pub use relays::{RelayProxy, RelayStatus, check as check_relay};
pub use traffic::LeafTraffic;

use crate::identity::Identity;
use crate::sleep::SleepHandle;

/// Handshake timeout, in milliseconds.
const HANDSHAKE_MS_MAX: u64 = 5_000;
/// Handshake timeout for a far peer, in milliseconds. When a link returns, the handshakes of all nodes share it.
const FAR_HANDSHAKE_MS_MAX: u64 = 20_000;
/// Dial timeout, in milliseconds.
const DIAL_MS_MAX: u64 = 10_000;
/// Most frames that wait to be sent on one connection. The engine's send window stays well below this limit.
const OUTBOX_FRAMES_MAX: usize = 32 * 1024;
/// Longest wait at shutdown until all peers have received their frames, in milliseconds.
const GOODBYE_MS_MAX: u64 = 2_000;
/// How long a peer in sync may take to confirm the disconnect of this node, in milliseconds, in addition to
/// [`CONFIRM_ROUND_TRIPS`].
const CONFIRM_MS: u64 = 50;
/// How many round trips a peer in sync may take to confirm the disconnect, in addition to [`CONFIRM_MS`].
const CONFIRM_ROUND_TRIPS: u64 = 3;

/// A network event for the engine.
#[derive(Debug)]
pub struct TransportEvent {
    /// The event, as input for the engine.
    pub input: Input,
    /// Permit for the memory of a received frame. Drop it together with the frame.
    pub permit: Option<OwnedSemaphorePermit>,
}

impl From<Input> for TransportEvent {
    fn from(input: Input) -> Self {
        Self { input, permit: None }
    }
}

/// Configuration of a [`Transport`].
#[derive(Debug, Clone)]
pub struct TransportSettings {
    /// Name and key of this node.
    pub identity: Identity,
    /// The current member list.
    pub members: watch::Receiver<Arc<MemberList>>,
    /// Random number of this run of the process.
    pub incarnation: u64,
    /// Addresses to bind to. Empty: all of IPv4 and, if available, IPv6.
    pub bind: Vec<IpAddr>,
    /// The UDP port; 0 picks a free one.
    pub port: u16,
    /// URLs of relays, `http(s)://host[:port]`. No other relay is ever contacted.
    pub relays: Vec<String>,
    /// The HTTP proxy for the relays.
    pub relay_proxy: Option<RelayProxy>,
    /// Addresses at which this node can be reached from outside, `host:port` each.
    pub external: Vec<String>,
    /// Other protocols on the endpoint, for authenticated peers only.
    pub protocols: Vec<Protocol>,
    /// Which peers are near.
    pub locality: Locality,
    /// Whether this node sleeps.
    pub sleep: SleepHandle,
    /// Counts the traffic of all sockets.
    pub meter: TrafficMeter,
}

/// The QUIC endpoint and all its connections.
#[derive(Debug)]
pub struct Transport {
    shared: Arc<TransportState>,
    /// Status of the relays; `None` if none is configured.
    relays: Option<watch::Receiver<RelayStatus>>,
    tasks: JoinSet<()>,
    cancel: CancellationToken,
    bound: Vec<SocketAddr>,
    has_fixed_port: bool,
}

/// State that the tasks of all connections share.
#[derive(Debug)]
struct TransportState {
    endpoint: quiet::EndpointSlot,
    sleep: SleepHandle,
    meter: TrafficMeter,
    identity: Identity,
    members: watch::Receiver<Arc<MemberList>>,
    incarnation: u64,
    /// The origin of the times at which connections are checked, so that one wakeup serves many.
    started: tokio::time::Instant,
    events: mpsc::Sender<TransportEvent>,
    live: Connections,
    strangers: strangers::Strangers,
    protocols: protocols::Protocols,
    questions: question::OpenQuestions,
    relays: Arc<RelayClient>,
    locality: Locality,
    absences: absence::Absences,
    first_dials: first_dials::FirstDials,
    searches: sparing::Searches,
    detours: detours::Detours,
    far_attempts: closing::FarAttempts,
    /// When this node has last detected a new address of its own.
    gained_at: watch::Receiver<Option<Instant>>,
    /// Takes the connections that replace others.
    renewed: mpsc::Sender<(Connection, handshake::Authenticated)>,
}

/// Returns where to dial a peer: at its usable addresses and over these relays.
fn ways_to(
    relays: &[RelayUrl],
    peer: EndpointId,
    addresses: Vec<SocketAddr>,
) -> Result<EndpointAddr, String> {
    let id =
        iroh::EndpointId::from_bytes(&peer.0).map_err(|_| "endpoint id is not a public key".to_owned())?;
    let addresses = match addresses::usable(addresses) {
        Err(_) if !relays.is_empty() => Vec::new(),
        usable => usable?,
    };
    let relays = relays.iter().cloned().map(TransportAddr::Relay);
    Ok(EndpointAddr::from_parts(id, addresses.into_iter().map(TransportAddr::Ip).chain(relays)))
}

impl Transport {
    /// Binds the sockets and starts to accept connections.
    ///
    /// # Errors
    /// When a socket cannot be bound or the URL of a relay is invalid.
    pub async fn bind(
        settings: TransportSettings,
        events: mpsc::Sender<TransportEvent>,
    ) -> Result<Self, BindError> {
        let client = Box::pin(RelayClient::new(&settings)).await.map_err(BindError::Relay)?;
        let has_relays = !client.urls.is_empty();
        let endpoint = endpoint::bind(&settings, &client).await?;
        let (bound, has_fixed_port) = (endpoint.bound_sockets(), settings.port != 0);
        let cancel = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let (renewed, replacements) = mpsc::channel(renewal::WAITING_COUNT_MAX);
        // A relay carries a dial past a stale flow.
        let behind_node_ports = settings.locality.outside_cluster.iter().flatten().filter(|_| !has_relays);
        let first_dials = first_dials::FirstDials::new(Instant::now(), behind_node_ports.copied());
        let absences = absence::Absences::new(settings.identity.keys.rights().is_leaf());
        let (detour_opened, new_detours) = mpsc::channel(detours::DETOURS_COUNT_MAX);
        let (gains, gained_at) = watch::channel(None);
        let shared = Arc::new(TransportState {
            endpoint: quiet::EndpointSlot::new(endpoint),
            sleep: settings.sleep.clone(),
            meter: settings.meter.clone(),
            identity: settings.identity.clone(),
            members: settings.members.clone(),
            incarnation: settings.incarnation,
            started: tokio::time::Instant::now(),
            events,
            live: Connections::default(),
            strangers: strangers::Strangers::default(),
            protocols: protocols::Protocols::new(settings.protocols.clone()),
            questions: question::OpenQuestions::default(),
            relays: Arc::new(client),
            locality: settings.locality.clone(),
            absences,
            first_dials,
            searches: sparing::Searches::new(has_relays),
            detours: detours::Detours::new(&settings, detour_opened),
            far_attempts: closing::FarAttempts::default(),
            gained_at,
            renewed,
        });
        let relays = has_relays.then(|| {
            let (status, seen) = watch::channel(RelayStatus::unused(&shared.relays));
            let shared = Arc::clone(&shared);
            let stop = cancel.clone();
            tasks.spawn(
                async move { _ = stop.run_until_cancelled(relays::upkeep::run(&shared, status)).await },
            );
            seen
        });
        tasks.spawn(renewal::run(Arc::clone(&shared), replacements, cancel.clone()));
        tasks.spawn(detours::run(Arc::clone(&shared), new_detours, cancel.clone()));
        let (resolved, external) = watch::channel(Default::default());
        if !settings.external.is_empty() {
            let (shared, stop) = (Arc::clone(&shared), cancel.clone());
            let places = settings.external.clone();
            let announcing = async move { external::run(&shared, &places, resolved).await };
            tasks.spawn(async move { _ = stop.run_until_cancelled(announcing).await });
        }
        tasks.spawn(quiet::run(Arc::clone(&shared), settings, external, gains, cancel.clone()));
        Ok(Self { shared, relays, tasks, cancel, bound, has_fixed_port })
    }

    /// Returns the addresses of the bound sockets.
    #[must_use]
    pub fn bound_addresses(&self) -> Vec<SocketAddr> {
        self.bound.clone()
    }

    /// Returns the table of authenticated connections.
    #[must_use]
    pub fn live(&self) -> Connections {
        self.shared.live.clone()
    }

    /// Returns what counts the traffic of all sockets.
    #[must_use]
    pub fn meter(&self) -> TrafficMeter {
        self.shared.meter.clone()
    }

    /// Returns the status of the relays; `None` if none is configured.
    #[must_use]
    pub fn relays(&self) -> Option<watch::Receiver<RelayStatus>> {
        self.relays.clone()
    }

    /// Returns a dialer that opens connections of other protocols to authenticated peers.
    #[must_use]
    pub fn opener(&self) -> ProtocolDialer {
        ProtocolDialer::new(&self.shared)
    }

    /// Returns what lets this leaf ask its hubs.
    #[must_use]
    pub fn asker(&self) -> HubAsker {
        HubAsker(Arc::clone(&self.shared))
    }

    /// Answers the question of a leaf.
    pub fn answer(&self, id: u64, answer: Vec<u8>) {
        self.shared.questions.answer(id, answer);
    }

    /// Returns the distance that a connection to a peer would probably have.
    #[must_use]
    pub fn expected_distance(
        &self,
        peer: EndpointId,
        name: Option<&NodeName>,
        addresses: &[SocketAddr],
    ) -> Distance {
        match self.shared.absences.distance(peer) {
            Distance::Unknown => {
                self.shared.locality.guess(self.shared.identity.name(), peer, name, addresses)
            }
            known => known,
        }
    }

    /// Dials a peer in the background. Ends in `Input::Connected` or `Input::DialFailed`. With `name`, the peer can have another key.
    pub fn dial(&mut self, peer: EndpointId, name: Option<NodeName>, addresses: Vec<SocketAddr>) {
        while self.tasks.try_join_next().is_some() {}
        let (shared, cancel) = (Arc::clone(&self.shared), self.cancel.clone());
        self.tasks.spawn(async move {
            let dialing = Box::pin(dial::by_name(&shared, peer, name.as_ref(), addresses));
            let error = match cancel.run_until_cancelled(dialing).await {
                Some(Ok((connection, proven))) => {
                    peer::run(&shared, connection, proven, true, &cancel).await;
                    return;
                }
                Some(Err(error)) => error,
                None => return,
            };
            // Fails only when the node is shutting down.
            let _ = shared.events.send(Input::DialFailed { peer, error }.into()).await;
        });
    }

    /// Queues a frame for a connection. Returns false if the queue is full.
    #[must_use]
    pub fn send(&self, conn: ConnId, frame: Bytes) -> bool {
        // A frame for a closed connection is dropped. `Input::Closed` reports the end of the connection.
        self.shared
            .live
            .outbox(conn)
            .is_none_or(|outbox| !matches!(outbox.try_send(frame), Err(mpsc::error::TrySendError::Full(_))))
    }

    /// Closes the connections of other protocols that this node has opened to a peer. Those of the peer end with its session.
    pub fn lock_out(&self, peer: EndpointId) {
        self.shared.live.close_opened(peer, peer::REVOKED, "revoked");
    }

    /// Closes a connection. `Input::Closed` follows.
    pub fn close(&self, conn: ConnId, reason: &Disconnect) {
        let (code, text) = match reason {
            Disconnect::Revoked => (peer::REVOKED, "revoked"),
            Disconnect::Duplicate => (peer::DUPLICATE, "another connection is in use"),
            Disconnect::OtherCollections => {
                (peer::OTHER_COLLECTIONS, "connecting again with other collections")
            }
            Disconnect::NotNeeded => (peer::NOT_NEEDED, "not needed, there are other neighbors"),
            Disconnect::DuplicateIdentity => (peer::DUPLICATE_IDENTITY, "another process uses your name"),
            Disconnect::Unavailable(reason) => (peer::UNAVAILABLE, reason.as_str()),
            Disconnect::Starting(reason) => (peer::STARTING, reason.as_str()),
            Disconnect::Violation { reason, .. } | Disconnect::Other(reason) => {
                (peer::BROKEN_RULE, reason.as_str())
            }
            _ => (peer::GOODBYE, "goodbye"),
        };
        if let Some(peer) = self.shared.live.close(conn, code, text)
            && self.shared.sleep.is_asleep()
        {
            self.shared.live.close_opened(peer, code, text);
        }
    }

    /// Disconnects from all peers and releases the sockets. The peers of the connections in `lacking` first receive what
    /// was sent to them.
    ///
    /// Drops `parted` after the disconnect: from then on, the process may exit. The sockets can take some seconds longer.
    pub async fn shutdown(self, lacking: &[ConnId], parted: mpsc::Sender<()>) {
        let live = &self.shared.live;
        let round_trips_ms = CONFIRM_ROUND_TRIPS * live.slowest_rtt_us() / 1_000;
        let confirming = Duration::from_millis((CONFIRM_MS + round_trips_ms).min(GOODBYE_MS_MAX));
        // Without its outbox, a connection sends its queued frames, waits until they have arrived, and disconnects.
        live.take_outboxes();
        let receiving = Duration::from_millis(GOODBYE_MS_MAX);
        let received = timeout(receiving, live.until_gone(lacking)).await.is_ok();
        let confirmed = timeout(confirming, live.until_empty()).await.is_ok();
        if !received || !confirmed {
            debug!(received, confirmed, "some peers did not confirm the disconnect in time");
        }
        self.close_endpoint(confirming, parted).await;
    }
}

/// Returns an error and its causes in one line.
fn n0_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.ends_with(&next) {
            text = format!("{text}: {next}");
        }
        cause = error.source();
    }
    text
}

fn handshake_timeout(is_far: bool) -> Duration {
    Duration::from_millis(if is_far { FAR_HANDSHAKE_MS_MAX } else { HANDSHAKE_MS_MAX })
}

#[cfg(test)]
mod tests;
