//! Creates the iroh endpoint on this node's port, on IPv4 and IPv6.
//!
//! The endpoint contacts only discovered or configured peers and configured relays. It uses no lookup service and no port
//! mapping, and it sends no probes without relays.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use iroh::endpoint::{
    AckFrequencyConfig, BindOpts, IdleTimeout, QuicTransportConfig, QuicTransportConfigBuilder, ServerConfig,
    ServerConfigBuilder, VarInt, presets,
};
use iroh::{Endpoint, NetReportConfig, RelayMode, RelayUrl, SecretKey};

use super::congestion::Shaper;
use super::{Settings, handshake, relays, resolver};

/// Silence after which QUIC closes a connection, in milliseconds.
const IDLE_MS_MAX: u32 = 12_000;
/// Receive window of one stream, in bytes: 1,024 packets of the smallest size. The QUIC library closes a connection whose
/// stream has more than 1,024 gaps. With a larger window, that happens when a busy machine drops packets.
pub(super) const STREAM_WINDOW_BYTES: u32 = 1024 * 1200;
/// Send window of one connection, in bytes: as large as the receive windows of all streams that transfer blobs.
const SEND_WINDOW_BYTES: u64 = 4 * STREAM_WINDOW_BYTES as u64;

/// Number of packets that a peer can receive before it sends an acknowledgement at once. With fewer ones, it waits up to 25 ms.
/// By default, it answers every second packet, which takes time from the data in it.
const UNACKNOWLEDGED_COUNT_MAX: u32 = 10;

/// Initial estimate of the round-trip time to a dialer, in milliseconds. The QUIC library frees the memory of a failed
/// handshake after 9 times this long, and during a flood many handshakes fail.
const DIALER_RTT_MS: u64 = 30;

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

pub(super) async fn bind(settings: &Settings, relays: &[RelayUrl]) -> Result<Endpoint, BindError> {
    let port = settings.port;
    let wrong = |reason: String| BindError::Port { port, reason };
    let secret = settings.identity.secret();
    let (relay_mode, probes) = match relays {
        [] => (RelayMode::Disabled, NetReportConfig::minimal()),
        relays => (RelayMode::Custom(relays::map(relays, secret)), relays::probes()),
    };
    let mut builder = Endpoint::builder(presets::Minimal)
        .secret_key(SecretKey::from_bytes(&settings.identity.private_key()))
        .alpns(alpns(settings.protocols.iter().map(|protocol| protocol.alpn)))
        .relay_mode(relay_mode)
        .ca_tls_config(relays::trust(secret))
        .dns_resolver(resolver::system())
        .clear_address_lookup()
        .net_report_config(probes)
        .transport_config(transport(1, &Arc::default()).build())
        .clear_ip_transports();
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
    builder.bind().await.map_err(|error| wrong(super::n0_chain(&error)))
}

/// Returns the names of all protocols, the preferred one first. `others` carry no frames.
pub(super) fn alpns(others: impl Iterator<Item = &'static [u8]>) -> Vec<Vec<u8>> {
    handshake::ALPNS.into_iter().chain(others).map(<[u8]>::to_vec).collect()
}

/// Returns the settings of one incoming connection.
pub(super) fn incoming(server: ServerConfigBuilder, shaper: &Arc<Shaper>) -> Arc<ServerConfig> {
    let transport = transport(1, shaper).initial_rtt(Duration::from_millis(DIALER_RTT_MS)).build();
    Arc::new(server.set_transport_config(transport).build())
}

/// Returns the settings of a connection on which `full_streams` streams can fill their receive windows at the same time.
pub(super) fn transport(full_streams: u32, shaper: &Arc<Shaper>) -> QuicTransportConfigBuilder {
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_COUNT_MAX));
    QuicTransportConfig::builder()
        .ack_frequency_config(Some(acknowledgements))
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
