//! Serves the UDP port of a relay, which tells each client its public address.
//!
//! The protocol has no token, so a client must not be able to send anything that the relay stores. The server of iroh-relay
//! has no setting for the bytes that may wait for a connection before it is accepted.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use iroh_relay::quic::{ALPN_QUIC_ADDR_DISC, QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON};
use noq::{Endpoint, ServerConfig, TransportConfig, VarInt};
use noq_proto::crypto::rustls::QuicServerConfig;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::transport::closing::{RELEASE_MAX, until_free};

/// Most bytes that wait for a connection before the relay accepts it: a few packets of a handshake.
const WAITING_BYTES_MAX: u64 = 16 * 1024;

pub(super) fn bind(address: SocketAddr, mut tls: rustls::ServerConfig) -> Result<Endpoint, Box<dyn Error>> {
    tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.to_vec()];
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .send_observed_address_reports(true);
    let mut config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
    config.transport_config(Arc::new(transport)).incoming_buffer_size(WAITING_BYTES_MAX);
    Ok(Endpoint::server(config, address)?)
}

/// Keeps each connection until its client closes it. QUIC itself reports the address.
pub(super) async fn run(endpoint: Endpoint) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            incoming = endpoint.accept() => {
                let Some(incoming) = incoming else { return };
                connections.spawn(async move {
                    if let Ok(connection) = incoming.await {
                        connection.closed().await;
                    }
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Closes all connections, and waits until their clients can know it and the port is free.
pub(super) async fn close(endpoint: Endpoint, address: SocketAddr) {
    endpoint.close(QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON);
    endpoint.wait_idle().await;
    drop(endpoint);
    until_free(&[address], Instant::now() + RELEASE_MAX).await;
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::{FutureExt, StreamExt};
    use noq::{ClientConfig, SendDatagramError};
    use noq_proto::crypto::rustls::QuicClientConfig;
    use peat_mesh_testing::PATIENCE;

    use super::*;
    use crate::identity::FormationSecret;
    use crate::relay::{Relay, RelaySettings};

    #[tokio::test]
    async fn client_without_a_token_gets_its_address_and_can_send_nothing() {
        let secret = FormationSecret::generate();
        let (keys, ip) = (secret.relay_keys(), Ipv4Addr::LOCALHOST.into());
        let relay = Relay::start(RelaySettings { keys, bind: Some(ip), port: 0, tls: true }).await.unwrap();
        let mut tls = crate::transport::trust_in_relays(&secret)
            .client_config(iroh_relay::tls::default_provider())
            .unwrap();
        tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.to_vec()];
        let mut transport = TransportConfig::default();
        transport.receive_observed_address_reports(true);
        let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        config.transport_config(Arc::new(transport));
        let client = Endpoint::client((ip, 0).into()).unwrap();
        let connection = client.connect_with(config, relay.address(), "relay").unwrap().await.unwrap();

        let observed = tokio::time::timeout(PATIENCE, connection.observed_external_addr().next()).await;
        assert_eq!(observed.unwrap(), Some(client.local_addr().unwrap()));
        assert_eq!(connection.send_datagram(vec![0].into()), Err(SendDatagramError::UnsupportedByPeer));
        assert!(connection.open_uni().now_or_never().is_none());
        assert!(connection.open_bi().now_or_never().is_none());
    }
}
