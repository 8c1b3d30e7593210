//! Estimates the IP bytes of a connection to a relay, which carries datagrams in WebSocket messages over TLS and TCP.
//!
//! The estimate leaves out what TCP retransmits, and the longer certificates of a TLS proxy in front of the relay.

use std::time::Duration;

use peat_mesh_core::usage::ByteCount;

use super::V6_EXTRA_BYTES;
use crate::transport::traffic::Datagrams;

/// iroh pings a relay after this much silence.
pub(super) const PING_AFTER: Duration = Duration::from_secs(15);
/// Size of the IPv4 and TCP headers with timestamps, in bytes.
const TCP_V4_HEADER_BYTES: u64 = 52;
/// What a message adds to its datagram, in bytes: 22 for TLS, 2 for WebSocket, and 34 for the key of the peer and two flags.
const MESSAGE_BYTES: u64 = 58;
/// A WebSocket client adds a mask of this many bytes to each message.
const MASK_BYTES: u64 = 4;
/// A relay sends the WebSocket header of each message in a TCP segment and a TLS record of its own. That record adds this many bytes.
const RECORD_BYTES: u64 = 22;
/// Size of a ping or its response, in bytes.
const PING_BYTES: u64 = 33;
/// The handshakes of TCP, TLS and WebSocket, the login, a first ping, and the end of the connection, in bytes of TCP payload.
const LOGIN_BYTES: [u64; 2] = [1_000, 1_400];
/// The segments of these in each direction.
const LOGIN_SEGMENTS_COUNT: u64 = 8;
/// The request of a dial and an error page, without TLS, in bytes of TCP payload.
const REJECTION_BYTES: [u64; 2] = [350, 250];
/// The segments of such a connection in each direction.
const REJECTION_SEGMENTS_COUNT: u64 = 5;
/// A dial that gets no answer sends this many segments in the time that iroh gives it.
const DIAL_SEGMENTS_COUNT: u64 = 2;
/// What the first segment of a connection has in further TCP options, in bytes.
const DIAL_OPTIONS_BYTES: u64 = 8;
/// For 100 messages, the receiver sends about this many acknowledgments that don't ride on a message of its own.
const ACKS_PERCENT: u64 = 90;

/// Something that causes traffic between this node and a relay.
#[derive(Debug, Clone, Copy)]
pub(in crate::transport) enum RelayEvent {
    /// A connection was opened, and will be closed.
    Login,
    /// No TCP connection came about.
    FailedDial,
    /// The relay, or a proxy on the way, has accepted the TCP connection, and then rejected the dial or left it without a response.
    RejectedDial { is_tls: bool },
    /// A ping and its response.
    Ping,
    /// The relay has forwarded datagrams.
    Datagrams { sent: Datagrams, received: Datagrams },
}

impl RelayEvent {
    /// Returns the event for one datagram of this size that the relay forwards for this node.
    pub(in crate::transport) fn sent(bytes: usize) -> Self {
        Self::Datagrams { sent: Datagrams { count: 1, bytes: bytes as u64 }, received: Datagrams::default() }
    }

    pub(super) fn bytes(self, is_ipv6: bool) -> ByteCount {
        let header_bytes = TCP_V4_HEADER_BYTES + if is_ipv6 { V6_EXTRA_BYTES } else { 0 };
        let [sent, received] = match self {
            Self::RejectedDial { is_tls: false } => {
                REJECTION_BYTES.map(|bytes| bytes + REJECTION_SEGMENTS_COUNT * header_bytes)
            }
            Self::Login | Self::RejectedDial { is_tls: true } => {
                LOGIN_BYTES.map(|bytes| bytes + LOGIN_SEGMENTS_COUNT * header_bytes)
            }
            Self::FailedDial => [DIAL_SEGMENTS_COUNT * (header_bytes + DIAL_OPTIONS_BYTES), 0],
            Self::Ping => [PING_BYTES + MASK_BYTES + 2 * header_bytes, PING_BYTES + header_bytes],
            Self::Datagrams { sent, received } => {
                let one_way = |own: Datagrams, other: Datagrams| {
                    own.bytes
                        + own.count * (MESSAGE_BYTES + header_bytes)
                        + other.count * header_bytes * ACKS_PERCENT / 100
                };
                [
                    one_way(sent, received) + sent.count * MASK_BYTES,
                    one_way(received, sent) + received.count * (RECORD_BYTES + header_bytes),
                ]
            }
        };
        ByteCount { sent, received }
    }
}
