//! Creates the iroh endpoint on this node's port, on IPv4 and IPv6.
//!
//! The endpoint contacts only discovered or configured peers and configured relays. It uses no lookup service and no port
//! mapping, and it sends no probes without relays.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use iroh::endpoint::{
    BindOpts, IdleTimeout, Incoming, QuicTransportConfig, QuicTransportConfigBuilder, ServerConfig,
    ServerConfigBuilder, VarInt, presets,
};
use iroh::{Endpoint, NetReportConfig, RelayMode, SecretKey};

use super::congestion::Shaper;
use super::relays::RelayClient;
use super::{TransportSettings, handshake, tls};

/// Silence after which QUIC closes a connection, in milliseconds.
const IDLE_MS_MAX: u32 = 12_000;
/// Receive window of one stream, in bytes: 1,024 packets of the smallest size. The QUIC library closes a connection whose
/// stream has more than 1,024 gaps. With a larger window, that happens when a busy machine drops packets.
pub(super) const STREAM_WINDOW_BYTES: u32 = 1024 * 1200;
/// Send window of one connection, in bytes: as large as the receive windows of all streams that transfer blobs.
const SEND_WINDOW_BYTES: u64 = 4 * STREAM_WINDOW_BYTES as u64;

/// Initial estimate of the round-trip time to a dialer, in milliseconds. The QUIC library frees the memory of a failed
/// handshake after 9 times this long, and during a flood many handshakes fail.
const DIALER_RTT_MS: u64 = 30;

/// Initial estimate of the round-trip time to a far peer. Once a minute, iroh probes each path that is slower than 10 ms. It
/// repeats the probe after a tenth of this time, and each answer has 1,200 bytes.
pub(super) const FAR_RTT: Duration = Duration::from_millis(1_500);
/// The same for a leaf that dials. A mobile link often takes more than 150 ms, and one repeated probe costs 2 MB a day. With a
/// larger value, QUIC would not repeat its first packet in time for the dial.
pub(super) const LEAF_RTT: Duration = Duration::from_millis(2_500);
/// Failed handshakes with [`FAR_RTT`] after which no dialer gets it, in the time for which they keep their memory.
const FAR_FAILURES_COUNT_MAX: u32 = 64;
/// A further ALPN that a dialer offers if it expects a far peer. It is never chosen, but the acceptor sees it in the first packet.
pub(super) const FAR_HINT: &[u8] = b"peat/far";
/// The same for a connection of another protocol, if the dialer has measured a round trip of at least [`SLOW_RTT`].
pub(super) const SLOW_HINT: &[u8] = b"peat/slow";
/// The round-trip time from which an acceptor without a hint repeats its handshake before the answer can arrive.
pub(super) const SLOW_RTT: Duration = Duration::from_millis(3 * DIALER_RTT_MS);

/// Why the endpoint could not be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The UDP port cannot be bound.
    #[error("cannot bind UDP port {port} for QUIC: {reason}. Set PEAT_IROH_BIND_PORT to a free port")]
    Port {
        /// The UDP port.
        port: u16,
        /// The cause.
        reason: String,
    },
    /// The URL of a relay is invalid.
    #[error("{0}")]
    Relay(String),
}

pub(super) async fn bind(settings: &TransportSettings, relays: &RelayClient) -> Result<Endpoint, BindError> {
    bind_with(settings, relays, !relays.urls.is_empty()).await
}

/// Binds the endpoint of a [detour](super::detours), which uses no relays. The future is boxed, because its type is nested too deeply
/// for the compiler to check it as part of a dial.
pub(super) fn bind_detour<'a>(
    settings: &'a TransportSettings,
    relays: &'a RelayClient,
) -> BoxFuture<'a, Result<Endpoint, BindError>> {
    Box::pin(bind_with(settings, relays, false))
}

async fn bind_with(
    settings: &TransportSettings,
    relays: &RelayClient,
    uses_relays: bool,
) -> Result<Endpoint, BindError> {
    let port = settings.port;
    let wrong = |reason: String| BindError::Port { port, reason };
    let keeps_relay = uses_relays && !relays.is_on_demand;
    let relay_mode = match uses_relays {
        true => RelayMode::Custom(relays.configs(keeps_relay).into_iter().collect()),
        false => RelayMode::Disabled,
    };
    // The endpoint stays connected to the relay that answers its probes first. Without probes, it connects only to send.
    let mut probes = NetReportConfig::minimal();
    probes.https_probes = keeps_relay;
    let dials_https =
        relays.urls.iter().map(|url| &**url).chain(&relays.proxy).any(|url| url.scheme() != "http");
    let mut builder = Endpoint::builder(presets::Minimal)
        .crypto_provider(tls::for_endpoint(dials_https))
        .secret_key(SecretKey::from_bytes(&settings.identity.private_key()))
        .alpns(alpns(settings.protocols.iter().map(|protocol| protocol.alpn)))
        .relay_mode(relay_mode)
        .ca_tls_config(relays.trust.clone())
        .dns_resolver(relays.resolver.clone())
        .hooks(settings.meter.clone())
        .clear_address_lookup()
        .net_report_config(probes)
        .transport_config(transport(1, &Arc::default()).build())
        .clear_ip_transports();
    if let Some(proxy) = &relays.proxy {
        builder = builder.proxy_url(proxy.clone());
    }
    if settings.bind.is_empty() {
        let v4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
        builder = builder.bind_addr(v4).map_err(|error| wrong(error.to_string()))?;
        // IPv6 is optional: the machine may not have it, or another process may use the port.
        let v6 = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        let optional = BindOpts::default().set_is_required(false);
        builder = builder.bind_addr_with_opts(v6, optional).map_err(|error| wrong(error.to_string()))?;
    }
    for ip in &settings.bind {
        let socket = SocketAddr::from((*ip, port));
        builder = builder.bind_addr(socket).map_err(|error| wrong(error.to_string()))?;
    }
    let endpoint = builder.bind().await.map_err(|error| wrong(super::n0_chain(&error)))?;
    settings.meter.watch(endpoint.metrics());
    Ok(endpoint)
}

/// Returns the names of all protocols, the preferred one first. `others` carry no frames.
fn alpns(others: impl Iterator<Item = &'static [u8]>) -> Vec<Vec<u8>> {
    handshake::ALPNS.into_iter().chain([super::question::ALPN]).chain(others).map(<[u8]>::to_vec).collect()
}

/// What the ALPNs in the first packet of a dialer say. Nothing proves it.
#[derive(Debug, Clone, Copy)]
pub(super) struct OfferedAlpns {
    pub(super) is_empty: bool,
    /// Whether one of the protocols carries frames.
    pub(super) has_frames: bool,
    is_question: bool,
    has_far_hint: bool,
    has_slow_hint: bool,
}

impl OfferedAlpns {
    pub(super) fn of(incoming: &Incoming) -> Self {
        let offered = incoming.decrypt().and_then(|packet| packet.alpns());
        let offered: Vec<_> = offered.into_iter().flatten().map_while(Result::ok).collect();
        let offers = |alpn: &[u8]| offered.iter().any(|other| other[..] == *alpn);
        Self {
            is_empty: offered.is_empty(),
            has_frames: handshake::ALPNS.into_iter().any(offers),
            is_question: offers(super::question::ALPN),
            has_far_hint: offers(FAR_HINT),
            has_slow_hint: offers(SLOW_HINT),
        }
    }
}

/// Chooses the settings of incoming connections.
pub(super) struct Reception {
    server: ServerConfigBuilder,
    /// Start of the current period, and its failed handshakes with [`FAR_RTT`].
    far_failures: (Instant, u32),
}

impl Reception {
    pub(super) fn new(endpoint: &Endpoint, others: impl Iterator<Item = &'static [u8]>) -> Self {
        Self {
            server: endpoint.create_server_config_builder(alpns(others)),
            far_failures: (Instant::now(), 0),
        }
    }

    pub(super) fn far_dialer_failed(&mut self) {
        self.far_failures.1 += 1;
    }

    /// Returns the settings of a connection, and whether they are those for a far dialer.
    pub(super) fn config(&mut self, offer: OfferedAlpns, shaper: &Arc<Shaper>) -> (Arc<ServerConfig>, bool) {
        if self.far_failures.0.elapsed() > 9 * FAR_RTT {
            self.far_failures = (Instant::now(), 0);
        }
        let expects_far =
            offer.has_far_hint && (offer.has_frames || offer.is_question) || offer.has_slow_hint;
        let is_far = expects_far && self.far_failures.1 < FAR_FAILURES_COUNT_MAX;
        // Parts of a blob that take turns end together. The link is then idle until the next requests arrive.
        // iroh 1.7 says that this setting has no effect, but passes it on to noq, which still obeys it. Its successor,
        // `SendStream::set_incremental`, needs the dialer's hint wherever we open or accept a stream.
        #[expect(deprecated)]
        let transport = transport(1, shaper).send_fairness(!offer.has_far_hint);
        let transport =
            if is_far { far(transport) } else { transport.initial_rtt(Duration::from_millis(DIALER_RTT_MS)) };
        (Arc::new(self.server.clone().set_transport_config(transport.build()).build()), is_far)
    }
}

/// Returns the settings of a connection on which `full_streams` streams can fill their receive windows at the same time.
pub(super) fn transport(full_streams: u32, shaper: &Arc<Shaper>) -> QuicTransportConfigBuilder {
    QuicTransportConfig::builder()
        // The QUIC library repeats a request for fewer acknowledgements even in a packet that is too short, and panics.
        .ack_frequency_config(None)
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_MS_MAX))))
        .congestion_controller_factory(Arc::<Shaper>::clone(shaper))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(full_streams.saturating_mul(STREAM_WINDOW_BYTES)))
        .send_window(SEND_WINDOW_BYTES)
        // Frames need one bidirectional stream. `protocols::receive` allows more for other protocols.
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
}

/// Adapts the settings to a far peer. Probes for larger packets would take a thin link from other handshakes.
pub(super) fn far(config: QuicTransportConfigBuilder) -> QuicTransportConfigBuilder {
    config.initial_rtt(FAR_RTT).mtu_discovery_config(None)
}
