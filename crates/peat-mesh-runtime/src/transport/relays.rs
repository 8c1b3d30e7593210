//! The client side of relays: checks their URLs and certificates.
//!
//! A relay forwards packets between nodes that have no direct path, and reports to a node its public address. It sees which
//! nodes communicate and how much, but not the content: the packets are QUIC between the two nodes. Only configured relays
//! are contacted.
//!
//! A relay is trusted if its certificate has the key that is derived from the formation secret, or if a public authority
//! has signed the certificate. The latter is for a TLS proxy in front of the relay.

mod client;
mod proxy;
mod status;
pub(super) mod upkeep;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use iroh::RelayUrl;
use iroh::tls::CaTlsConfig;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use tracing::warn;
use url::Url;

pub(super) use self::client::{Missing, RelayClient};
pub use self::proxy::RelayProxy;
pub use self::status::RelayStatus;
use crate::config::RELAYS_COUNT_MAX;
use crate::identity::FormationSecret;

/// The bytes before the 32 bytes of an Ed25519 key in a certificate (RFC 8410).
const ED25519_KEY_INFO: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// Parses the URLs of relays.
///
/// # Errors
/// When a URL is invalid, or there are too many.
fn parse(texts: &[String]) -> Result<Vec<RelayUrl>, String> {
    if texts.len() > RELAYS_COUNT_MAX {
        return Err(format!("{} relays are configured; at most {RELAYS_COUNT_MAX} are allowed", texts.len()));
    }
    texts.iter().map(|text| parse_one(text)).collect()
}

/// Checks the URL of a relay.
///
/// # Errors
/// When the URL is invalid. The text has the cause.
pub fn check(text: &str) -> Result<(), String> {
    parse_one(text).map(drop)
}

fn parse_one(text: &str) -> Result<RelayUrl, String> {
    let wrong = |what: &str| format!("{text:?} {what}");
    let url: RelayUrl = text.parse().map_err(|_| wrong("is not a URL"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(wrong("does not begin with https:// or http://"));
    }
    if url.host_str().is_none_or(str::is_empty) || url.port_or_known_default() == Some(0) {
        return Err(wrong("has no host or a port of 0"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(wrong("has a user or a password, but relays authenticate nodes by the formation secret"));
    }
    if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
        return Err(wrong("has more than a host and a port"));
    }
    Ok(url)
}

/// Returns a URL for messages, without a password.
fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Returns the verifier for the certificates of relays.
pub(crate) fn trust(secret: &FormationSecret) -> CaTlsConfig {
    let keys = secret.keyring().trusted().iter().flat_map(|keys| &keys.relays);
    let keys: Vec<Vec<u8>> = keys.map(|key| [&ED25519_KEY_INFO[..], key].concat()).collect();
    CaTlsConfig::custom_server_cert_verifier(Arc::new(move |provider: Arc<CryptoProvider>| {
        Ok(Arc::new(Trust {
            keys: keys.clone(),
            algorithms: provider.signature_verification_algorithms,
            public: CaTlsConfig::embedded().server_cert_verifier(provider)?,
            has_warned: AtomicBool::new(false),
        }))
    }))
}

/// Accepts the key of the formation's relays, and certificates of public authorities.
#[derive(Debug)]
struct Trust {
    /// The public keys of the formation's relays, as encoded in a certificate.
    keys: Vec<Vec<u8>>,
    algorithms: WebPkiSupportedAlgorithms,
    public: Arc<dyn ServerCertVerifier>,
    has_warned: AtomicBool,
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // TLS also checks that the relay has the private key, so a copy of the certificate is useless.
        if self.keys.contains(&ParsedCertificate::try_from(certificate)?.subject_public_key_info().to_vec()) {
            return Ok(ServerCertVerified::assertion());
        }
        let verified = self.public.verify_server_cert(certificate, chain, name, ocsp, now);
        if verified.is_err() && !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                "Rejected the relay at {}: its certificate is neither of this formation nor signed by a \
                 public authority. Start the relay with the same PEAT_FORMATION_SECRET",
                name.to_str()
            );
        }
        verified
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_is_a_url_of_host_and_port() {
        for good in ["https://relay.example", "http://10.0.0.1:3340/", "https://[2001:db8::1]:3340"] {
            assert!(parse_one(good).is_ok(), "{good}");
        }
        for (bad, what) in [
            ("relay.example:3340", "begin with"),
            ("nonsense", "not a URL"),
            ("ftp://relay.example", "begin with"),
            ("https://user:pass@relay.example", "user"),
            ("https://relay.example/relay", "more than"),
            ("https://relay.example:0", "port"),
        ] {
            let error = parse_one(bad).unwrap_err();
            assert!(error.contains(what), "{error}");
        }
        let many = vec!["http://r".to_owned(); RELAYS_COUNT_MAX + 1];
        assert!(parse(&many).is_err());
    }
}
