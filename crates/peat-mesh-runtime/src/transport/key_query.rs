//! Asks addresses for the key of the node behind them.
//!
//! A dial needs the key of its peer, and the name does not tell it if one of the nodes has an invitation or a newer secret. So
//! this node begins a TLS handshake, and ends it when the peer has shown its key. The answer proves nothing: the dial checks it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use iroh::Endpoint;
use noq_proto::crypto::rustls::QuicClientConfig;
use peat_mesh_core::EndpointId;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::TrafficMeter;
use super::congestion::Attempt;
use super::handshake::ALPNS;

/// Returns the first key that one of the addresses shows, and that address. The caller limits the time.
pub(super) async fn ask(
    endpoint: &Endpoint,
    meter: &TrafficMeter,
    addresses: &[SocketAddr],
) -> Option<(EndpointId, SocketAddr)> {
    let mut answers = FuturesUnordered::new();
    for own in endpoint.bound_sockets() {
        for to in addresses.iter().filter(|to| to.is_ipv4() == own.is_ipv4()) {
            answers.push(ask_one(meter, own, *to));
        }
    }
    // A peer can announce an address that this machine has, too.
    while let Some(answer) = answers.next().await {
        if answer.is_some_and(|(key, _)| key.0 != *endpoint.id().as_bytes()) {
            return answer;
        }
    }
    None
}

async fn ask_one(meter: &TrafficMeter, own: SocketAddr, to: SocketAddr) -> Option<(EndpointId, SocketAddr)> {
    let shown = Arc::new(ShownKey::default());
    let mut tls = ClientConfig::builder_with_provider(super::tls::for_endpoint(false))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::<ShownKey>::clone(&shown))
        .with_client_cert_resolver(Arc::<ShownKey>::clone(&shown));
    (tls.alpn_protocols, tls.enable_sni) = (ALPNS.map(<[u8]>::to_vec).into(), false);
    let (attempt, mut transport) = (Attempt::new(Arc::default()), noq::TransportConfig::default());
    transport.congestion_controller_factory(Arc::<Attempt>::clone(&attempt));
    let mut config = noq::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).ok()?));
    config.transport_config(Arc::new(transport));
    let client = meter.quic_client(own.ip()).ok()?;
    client.connect_with(config, to, "peer.invalid").ok()?.await.err()?;
    attempt.failed();
    Some((*shown.0.get()?, to))
}

/// Records the key of the peer, and refuses every peer.
#[derive(Debug, Default)]
struct ShownKey(OnceLock<EndpointId>);

const REFUSED: Error = Error::InvalidCertificate(CertificateError::UnknownIssuer);

impl ServerCertVerifier for ShownKey {
    fn verify_server_cert(
        &self,
        key_info: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(key) = key_info.last_chunk() {
            self.0.get_or_init(|| EndpointId(*key));
        }
        Err(REFUSED)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(REFUSED)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(REFUSED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// A node answers only a client that offers a raw public key (RFC 7250).
impl ResolvesClientCert for ShownKey {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        true
    }
}
