//! Tests when the QUIC library lets a dialer send, in simulated time. Our pacing rates depend on details of its pacer.

use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;

use noq_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use noq_proto::{
    ClientConfig, Connection, DatagramEvent, Endpoint, FourTuple, ServerConfig, TransportConfig,
};

use super::*;
use crate::transport::{endpoint, tls};

const LEAF: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
const HUB: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2);

/// Begins the dial of a leaf.
fn dial(now: Instant, attempt: Arc<Attempt>) -> (Endpoint, Connection) {
    let tls = rustls::ClientConfig::builder_with_provider(tls::for_endpoint(false));
    let tls = tls.with_safe_default_protocol_versions().unwrap();
    let tls = tls.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let mut transport = TransportConfig::default();
    transport.initial_rtt(endpoint::LEAF_RTT).congestion_controller_factory(attempt);
    let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    config.transport_config(Arc::new(transport));
    let mut leaf = Endpoint::new(Arc::default(), None, false);
    let (_, connection) = leaf.connect(now, config, HUB, "hub").unwrap();
    (leaf, connection)
}

/// Returns all that a connection may send now.
fn sent(connection: &mut Connection, now: Instant) -> Vec<u8> {
    let next = || {
        let mut datagram = Vec::new();
        connection.poll_transmit(now, NonZeroUsize::MIN, &mut datagram).map(|_| datagram)
    };
    std::iter::from_fn(next).flatten().collect()
}

/// Returns the packet with which a busy hub asks a dialer to prove its address.
fn retry_for(first_packet: &[u8], now: Instant) -> Vec<u8> {
    let tls = rustls::ServerConfig::builder_with_provider(tls::for_endpoint(false));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = tls.with_cert_resolver(Arc::new(rustls::server::ResolvesServerCertUsingSni::new()));
    let config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()));
    let (mut hub, mut retry) = (Endpoint::new(Arc::default(), Some(Arc::new(config)), false), Vec::new());
    let event = hub.handle(now, FourTuple::new(LEAF, None), None, first_packet.into(), &mut retry);
    let Some(DatagramEvent::NewConnection(incoming)) = event else { panic!("the hub sees no dial") };
    let size = hub.retry(incoming, &mut retry).unwrap().size;
    retry[..size].to_vec()
}

#[test]
fn failed_attempt_sends_nothing_to_close() {
    let (start, attempt) = (Instant::now(), Attempt::new(Arc::default()));
    let (_leaf, mut connection) = dial(start, Arc::clone(&attempt));
    assert_eq!(sent(&mut connection, start).len(), 1_200);

    let now = start + crate::transport::attempts::BRIEF;
    attempt.failed();
    connection.close(now, 0_u32.into(), bytes::Bytes::new());
    assert_eq!(sent(&mut connection, now).len(), 0);
}

#[test]
fn dialer_answers_a_retry_at_once() {
    let start = Instant::now();
    let (mut leaf, mut connection) = dial(start, Attempt::new(Arc::default()));
    let retry = retry_for(&sent(&mut connection, start), start);

    let now = start + Duration::from_millis(20);
    let event = leaf.handle(now, FourTuple::new(HUB, None), None, retry[..].into(), &mut Vec::new());
    let Some(DatagramEvent::ConnectionEvent(_, event)) = event else { panic!("the leaf sees no Retry") };
    connection.handle_event(event);
    assert_eq!(sent(&mut connection, now).len(), 1_200);
}
