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

/// Returns ring with X25519 as its first key exchange. The first one of rustls is P-384, which takes many times the CPU. The
/// dialer chooses, so the others stay for nodes up to version 0.3.
pub(super) fn between_nodes() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(default_provider());
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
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

    #[test]
    fn nodes_prefer_x25519_and_accept_p384() {
        let groups = Vec::from_iter(between_nodes().kx_groups.iter().map(|group| group.name()));
        assert_eq!(groups[0], NamedGroup::X25519);
        assert!(groups.contains(&NamedGroup::secp384r1));
    }
}
