//! A relay for one formation: forwards packets between nodes that have no direct path, and reports to each node its public
//! address.
//!
//! In: the [keys](RelayKeys) of the relay, and a port. Nodes connect to the TCP port, with TLS or, behind a TLS proxy,
//! without. Address discovery (QUIC) uses the UDP port with the same number. Nodes identify the relay by the key of its
//! certificate, so the certificate needs no renewal. The relay accepts only nodes that show the token of the formation.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use iroh_relay::server::{RelayConfig, RelayService, Server, ServerConfig};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::task::JoinSet;
use tracing::info;

use crate::identity::RelayKeys;

mod access;
mod address_discovery;
mod listener;

use access::MembersOnly;
use listener::{LOGIN_TIMEOUT, Listener};

/// The bytes before the 32 bytes of a private Ed25519 key (PKCS #8, RFC 8410).
const ED25519_PKCS8: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
/// Most public keys of nodes that are cached after their validation.
const KEYS_COUNT_MAX: usize = 16 * 1024;

/// Most retries to find a port number that is free for both TCP and UDP.
const FREE_PORT_TRIES_MAX: u32 = 32;

/// Configuration of a [`Relay`].
#[derive(Debug, Clone)]
pub struct RelaySettings {
    /// The relay's keys. The binary reads them from `PEAT_RELAY_KEYS_FILE`, or derives them from the
    /// formation secret.
    pub keys: RelayKeys,
    /// The address to listen on, or `None` for all of IPv4 and, if available, IPv6. `PEAT_RELAY_BIND`.
    pub bind: Option<IpAddr>,
    /// The port, TCP and UDP; 0 picks a free one. `PEAT_RELAY_PORT`, default 3340.
    pub port: u16,
    /// Whether nodes connect with TLS (`https://`). `PEAT_RELAY_TLS`, default true.
    pub tls: bool,
}

/// Why a relay cannot run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RelayError {
    /// The ports cannot be bound.
    #[error(
        "cannot bind port {port} (TCP and UDP) for the relay: {reason}. Set PEAT_RELAY_PORT to a free port"
    )]
    Bind {
        /// The port.
        port: u16,
        /// The cause.
        reason: String,
    },
    /// The certificate could not be created.
    #[error("cannot create the certificate of the relay: {0}")]
    Certificate(String),
}

/// A running relay. Dropping this value stops the relay immediately.
#[derive(Debug)]
pub struct Relay {
    /// The UDP port.
    endpoint: noq::Endpoint,
    /// One task for each of the two ports.
    listeners: JoinSet<()>,
    /// Owns the connections of the nodes that have logged in.
    service: RelayService,
    tls: bool,
    address: SocketAddr,
}

impl Relay {
    /// The default port of a relay, TCP and UDP.
    pub const PORT: u16 = 3340;

    /// Binds the ports and starts the relay.
    ///
    /// # Errors
    /// Fails if a port cannot be bound, or the certificate cannot be created.
    pub async fn start(settings: RelaySettings) -> Result<Self, RelayError> {
        Self::start_with(settings, LOGIN_TIMEOUT).await
    }

    async fn start_with(settings: RelaySettings, login_timeout: Duration) -> Result<Self, RelayError> {
        let RelaySettings { keys, bind, port, tls } = settings;
        let ip = bind.unwrap_or_else(everywhere);
        let failed = |reason: String| RelayError::Bind { port, reason };
        let certificate = certificate(&keys)?;
        let (socket, endpoint) =
            bind_both(ip, port, &certificate).await.map_err(|error| failed(error.to_string()))?;
        let address = socket.local_addr().map_err(|error| failed(error.to_string()))?;
        let acceptor = tls.then(|| Arc::new(certificate).into());
        let members = Arc::new(MembersOnly::new(&keys));
        let service = service(Arc::clone(&members)).await.map_err(failed)?;
        let mut listeners = JoinSet::new();
        listeners.spawn(address_discovery::run(endpoint.clone()));
        listeners
            .spawn(Listener { service: service.clone(), members, tls: acceptor, login_timeout }.run(socket));
        let relay = Self { endpoint, listeners, service, tls, address };
        let port = address.port();
        info!("Relay listening on {} (TCP) and on UDP port {port} (address discovery)", relay.url_of(ip));
        Ok(relay)
    }

    /// Returns the bound address, TCP and UDP.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL of the relay for nodes that reach it at this address.
    #[must_use]
    pub fn url_of(&self, ip: IpAddr) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}", SocketAddr::from((ip, self.address.port())))
    }

    /// Waits until the relay fails, and returns the cause.
    pub async fn broken(&mut self) -> String {
        match self.listeners.join_next().await {
            Some(Err(error)) => format!("the relay task failed; this is a bug: {error}"),
            _ => "the relay stopped without a cause; this is a bug".to_owned(),
        }
    }

    /// Disconnects all nodes and releases the ports.
    pub async fn shutdown(mut self) {
        self.listeners.shutdown().await;
        self.service.shutdown().await;
        address_discovery::close(self.endpoint, self.address).await;
        info!("Relay stopped");
    }
}

/// Returns the HTTP service of iroh-relay. Only a `Server` adds routes such as `/healthz` and `/ping`, so this starts one on
/// loopback, and drops it, which closes its port.
async fn service(members: Arc<MembersOnly>) -> Result<RelayService, String> {
    let mut relay = RelayConfig::new((Ipv4Addr::LOCALHOST, 0));
    relay.key_cache_capacity = Some(KEYS_COUNT_MAX);
    relay.access = members;
    let mut config = ServerConfig::default();
    config.relay = Some(relay);
    let server = Server::spawn(config).await.map_err(|error| format!("{error:#}"))?;
    Ok(server.relay_service().expect("the configuration has a relay").clone())
}

/// Returns the address for "all interfaces". A socket on `::` accepts IPv4, too.
fn everywhere() -> IpAddr {
    match TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)) {
        Ok(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        Err(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    }
}

/// Binds the same port for TCP and UDP. If the system picks the port, it stays bound from the start, so that no other program
/// can take it in between.
async fn bind_both(
    ip: IpAddr,
    port: u16,
    certificate: &rustls::ServerConfig,
) -> Result<(tokio::net::TcpListener, noq::Endpoint), Box<dyn std::error::Error>> {
    let mut tries = 0;
    loop {
        let socket = tokio::net::TcpListener::bind((ip, port)).await?;
        match address_discovery::bind(socket.local_addr()?, certificate.clone()) {
            Ok(endpoint) => return Ok((socket, endpoint)),
            Err(_) if port == 0 && tries < FREE_PORT_TRIES_MAX => tries += 1,
            Err(error) => return Err(error),
        }
    }
}

/// Returns the TLS configuration, with the certificate of the formation's relays.
fn certificate(keys: &RelayKeys) -> Result<rustls::ServerConfig, RelayError> {
    let wrong = |error: &dyn std::fmt::Display| RelayError::Certificate(error.to_string());
    let mut key = ED25519_PKCS8.to_vec();
    key.extend(keys.key());
    let key = PrivatePkcs8KeyDer::from(key);
    let pair = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&key, &rcgen::PKCS_ED25519)
        .map_err(|error| wrong(&error))?;
    // Nodes check only the key. The name is for people who inspect the certificate.
    let parameters =
        rcgen::CertificateParams::new(vec!["relay.peat-mesh".to_owned()]).map_err(|error| wrong(&error))?;
    let certificate = parameters.self_signed(&pair).map_err(|error| wrong(&error))?;
    let chain = vec![CertificateDer::from(certificate.der().to_vec())];
    crate::transport::tls::server(chain, PrivateKeyDer::Pkcs8(key)).map_err(|error| wrong(&error))
}
