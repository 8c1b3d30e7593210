//! Selects the cryptography provider for TLS. If two providers are compiled in and none is selected, the first use of TLS
//! panics. Tests may not find that, because some code uses TLS only in a cluster.

use std::sync::Arc;

use iroh_relay::tls::default_provider;
use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Selects ring, the provider of iroh, for the whole process. Call this first in `main`; later calls change nothing.
pub fn use_one_provider() {
    // Fails if a provider is already selected. That one stays.
    let _ = Arc::unwrap_or_clone(default_provider()).install_default();
}

/// Returns ring for the endpoint, with X25519 as its key exchange.
///
/// P-384 takes many times the CPU, and rustls chooses it whenever both sides have it, in any order. So it is left out, unless the endpoint
/// also dials HTTPS: iroh has one provider for both, and some web servers accept no other curve.
///
/// X25519MLKEM768 is always left out. Its key adds more than 1 kB in each direction, so the dialer's greeting no longer fits into
/// the first packet, in which an acceptor of any version looks for the offered protocols.
pub(super) fn for_endpoint(dials_https: bool) -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(default_provider());
    provider.kx_groups.retain(|group| match group.name() {
        NamedGroup::X25519 | NamedGroup::secp256r1 => true,
        NamedGroup::secp384r1 => dials_https,
        _ => false,
    });
    Arc::new(provider)
}

/// Returns the settings of a server with this certificate, and with the selected provider or ring.
pub fn server(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<rustls::ServerConfig, rustls::Error> {
    let provider = CryptoProvider::get_default().cloned().unwrap_or_else(default_provider);
    let builder =
        rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    builder.with_no_client_auth().with_single_cert(chain, key)
}

/// Returns the name of the selected provider; `None` if none is selected.
#[must_use]
pub fn provider() -> Option<String> {
    CryptoProvider::get_default().map(|provider| format!("{:?}", provider.secure_random).to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ring_is_the_only_tls_provider() {
        use_one_provider();
        use_one_provider();
        assert_eq!(provider().as_deref(), Some("ring"));
    }

    /// Returns the key exchange that an acceptor chooses, and how many greetings the dialer needs.
    #[cfg(feature = "relay")]
    fn negotiate(dialer: Arc<CryptoProvider>, acceptor: Arc<CryptoProvider>) -> (NamedGroup, usize) {
        let own = rcgen::generate_simple_self_signed(["hub".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = rustls::ServerConfig::builder_with_provider(acceptor)
            .with_safe_default_protocol_versions()
            .unwrap();
        let server =
            server.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key).unwrap();
        let mut server = rustls::ServerConnection::new(Arc::new(server)).unwrap();
        let client = rustls::ClientConfig::builder_with_provider(dialer)
            .with_safe_default_protocol_versions()
            .unwrap();
        let client = client.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
        let mut client = rustls::ClientConnection::new(Arc::new(client), "hub".try_into().unwrap()).unwrap();
        for greetings in 1..=2 {
            let mut bytes = Vec::new();
            client.write_tls(&mut bytes).unwrap();
            server.read_tls(&mut &bytes[..]).unwrap();
            server.process_new_packets().unwrap();
            if let Some(group) = server.negotiated_key_exchange_group() {
                return (group.name(), greetings);
            }
            bytes.clear();
            server.write_tls(&mut bytes).unwrap();
            client.read_tls(&mut &bytes[..]).unwrap();
            client.process_new_packets().unwrap();
        }
        panic!("no key exchange was chosen");
    }

    #[test]
    #[cfg(feature = "relay")]
    fn nodes_agree_on_x25519_also_with_released_ones() {
        assert_eq!(negotiate(for_endpoint(false), for_endpoint(false)), (NamedGroup::X25519, 1));
        assert_eq!(negotiate(for_endpoint(false), default_provider()), (NamedGroup::X25519, 1));
        assert_eq!(negotiate(default_provider(), for_endpoint(false)).0, NamedGroup::X25519);
    }

    #[test]
    fn endpoint_that_dials_https_offers_only_the_key_exchanges_of_released_nodes() {
        let names: Vec<_> = for_endpoint(true).kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(names, [NamedGroup::secp384r1, NamedGroup::X25519, NamedGroup::secp256r1]);
    }

    #[test]
    #[cfg(feature = "relay")]
    fn endpoint_reaches_a_web_server_that_has_only_p384() {
        let mut strict = Arc::unwrap_or_clone(default_provider());
        strict.kx_groups.retain(|group| group.name() == NamedGroup::secp384r1);
        assert_eq!(negotiate(for_endpoint(true), Arc::new(strict)).0, NamedGroup::secp384r1);
    }
}
