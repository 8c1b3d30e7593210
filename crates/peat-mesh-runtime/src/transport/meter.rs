//! Counts the bytes that a leaf sends and receives for the mesh, the way a carrier does: as IP packets, with their headers.
//!
//! - `endpoints` reads the counters of iroh's sockets, which include failed dials and address discovery.
//! - `socket` counts the sockets that this node opens besides those. **Every new socket must be counted.**
//! - `relay` estimates what TCP and TLS add on the way to a relay, because iroh doesn't expose that connection.
//! - `icmp` adds the error messages that come back when a hub is down.
//! - `system` reads the counters of the operating system that correct these numbers.

mod endpoints;
mod icmp;
mod relay;
mod socket;
mod system;

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use iroh::endpoint::{AfterHandshakeOutcome, Connection, EndpointHooks};
use iroh::metrics::EndpointMetrics;
use peat_mesh_core::usage::ByteCount;

use self::endpoints::EndpointCounters;
use self::icmp::Bounces;
pub(super) use self::relay::RelayEvent;
use self::system::SystemCounters;

/// Size of the IPv4 and UDP headers, in bytes.
const UDP_V4_HEADER_BYTES: u64 = 28;
/// How much larger the header of IPv6 is, in bytes.
const V6_EXTRA_BYTES: u64 = 20;

/// The traffic of one transport since its start. Clones share the count. The default counts nothing, which suits a hub.
#[derive(Clone, Default)]
pub struct TrafficMeter(Option<Arc<Mutex<TrafficCounts>>>);

#[derive(Default)]
struct TrafficCounts {
    total: ByteCount,
    endpoints: EndpointCounters,
    bounces: Bounces,
    system: SystemCounters,
}

fn udp_header_bytes(peer: SocketAddr) -> u64 {
    UDP_V4_HEADER_BYTES + if peer.ip().to_canonical().is_ipv6() { V6_EXTRA_BYTES } else { 0 }
}

impl TrafficMeter {
    /// Returns a meter that counts.
    pub(crate) fn new() -> Self {
        let counts = TrafficCounts { system: SystemCounters::read(), ..TrafficCounts::default() };
        Self(Some(Arc::new(Mutex::new(counts))))
    }

    fn with<T: Default>(&self, change: impl FnOnce(&mut TrafficCounts) -> T) -> T {
        let state = self.0.as_ref().map(|state| state.lock().unwrap_or_else(PoisonError::into_inner));
        state.map(|mut state| change(&mut state)).unwrap_or_default()
    }

    /// Counts the sockets of an endpoint for as long as they exist.
    pub(super) fn watch(&self, metrics: &EndpointMetrics) {
        self.with(|state| state.endpoints.add_endpoint(metrics));
    }

    /// Counts a UDP datagram that this node has sent from a socket of its own.
    pub(super) fn sent(&self, to: SocketAddr, payload_bytes: usize) {
        let bytes = payload_bytes as u64 + udp_header_bytes(to);
        self.with(|state| {
            state.total.sent += bytes;
            state.bounces.sent(1, bytes, to.is_ipv6());
        });
    }

    /// Counts a UDP datagram that this node has received on a socket of its own.
    pub(super) fn received(&self, from: SocketAddr, payload_bytes: usize) {
        self.with(|state| {
            state.total.received += payload_bytes as u64 + udp_header_bytes(from);
            state.bounces.answered(1);
        });
    }

    /// Counts what happens on a connection that this node opens to a relay besides that of its endpoint.
    pub(super) fn relayed(&self, event: RelayEvent) {
        self.with(|state| state.total += event.bytes(state.endpoints.uses_ipv6()));
    }

    /// Counts such a connection by how its login has ended, which also tells how the failed dials of the endpoint end.
    pub(super) fn tried_relay(&self, attempt: RelayEvent) {
        self.relayed(attempt);
        self.with(|state| state.total += state.endpoints.learn_from(attempt));
    }

    /// Returns the bytes since the start. Call this every few seconds, because the estimates assume that the kind of traffic
    /// stays the same between two calls.
    #[must_use]
    pub fn total(&self) -> ByteCount {
        self.with(|state| {
            let system = state.system.take_new();
            state.total += state.endpoints.take_new(system.unrouted_counts, &mut state.bounces);
            state.total.received += state.bounces.attribute(system.bounced_count);
            state.total
        })
    }
}

impl EndpointHooks for TrafficMeter {
    fn after_handshake<'a>(
        &'a self,
        connection: &'a Connection,
    ) -> impl Future<Output = AfterHandshakeOutcome> + Send + 'a {
        self.with(|state| state.endpoints.add_connection(connection));
        std::future::ready(AfterHandshakeOutcome::accept())
    }
}

impl fmt::Debug for TrafficMeter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrafficMeter").finish_non_exhaustive()
    }
}
