//! Knows the way to the relays, and tests it with short connections of its own, which leave no state in the endpoint.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::select_ok;
use futures_util::{SinkExt, StreamExt};
use iroh::dns::DnsResolver;
use iroh::tls::CaTlsConfig;
use iroh::{RelayConfig, RelayUrl, SecretKey};
use iroh_relay::RelayQuicConfig;
use iroh_relay::client::{Client, ClientBuilder, ConnectError, DialError};
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg};
use tokio::time::timeout;
use tracing::{info, warn};
use url::Url;

use super::origin;
use crate::identity::FormationSecret;
use crate::transport::dial::KNOCK_EVERY;
use crate::transport::meter::RelayEvent;
use crate::transport::{TrafficMeter, TransportSettings, knock, n0_chain, resolver, tls};

/// Longest time for a login at a relay, as in iroh.
const LOGIN_MAX: Duration = Duration::from_secs(10);
/// Longest time for a test, with its lookups. Two dead name servers take 10 s of it.
const TEST_MAX: Duration = Duration::from_secs(15);
/// Knocks at a peer over each relay.
const KNOCKS_COUNT: usize = 3;

/// Why a login at a relay failed.
#[derive(Debug, Clone)]
pub(super) struct LoginFailure {
    pub(super) cause: String,
    /// Whether no connection came about, so that a further attempt costs few bytes.
    pub(super) is_unreachable: bool,
}

impl LoginFailure {
    fn timed_out() -> Self {
        Self { cause: "timed out".to_owned(), is_unreachable: true }
    }
}

/// Who did not answer in a search for a peer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    Relay,
    Peer,
}

/// The configured relays, and the way to them.
#[derive(Debug)]
pub(crate) struct RelayClient {
    pub(crate) urls: Vec<RelayUrl>,
    /// Whether the endpoint connects to a relay only when a peer needs it. That suits a leaf, which no peer dials.
    pub(crate) is_on_demand: bool,
    /// The proxy in use.
    pub(crate) proxy: Option<Url>,
    /// The proxy that was not chosen at the start.
    unused_proxy: Option<Url>,
    pub(crate) resolver: DnsResolver,
    pub(crate) trust: CaTlsConfig,
    tls: rustls::ClientConfig,
    secret: FormationSecret,
    meter: TrafficMeter,
    /// The result of the last test; `None` if a relay has worked since.
    failure: Mutex<Option<LoginFailure>>,
}

impl RelayClient {
    /// Checks the settings, and decides whether to use the proxy: iroh cannot change that later.
    pub(crate) async fn new(settings: &TransportSettings) -> Result<Self, String> {
        let urls = super::parse(&settings.relays)?;
        let secret = settings.identity.secret().clone();
        let trust = super::trust(&secret);
        let mut client = Self {
            is_on_demand: !urls.is_empty() && settings.identity.keys.rights().is_leaf(),
            urls,
            proxy: None,
            unused_proxy: None,
            resolver: resolver::system(),
            tls: trust.client_config(tls::for_endpoint(true)).map_err(|error| error.to_string())?,
            trust,
            secret,
            meter: settings.meter.clone(),
            failure: Mutex::default(),
        };
        let proxy = settings.relay_proxy.as_ref().filter(|_| !client.urls.is_empty());
        let Some(proxy) = proxy.filter(|proxy| proxy.applies_to(&client.urls)) else { return Ok(client) };
        match proxy.url() {
            Ok(url) if proxy.is_forced || client.needs(url).await => {
                info!("Relay: using the proxy {}", origin(url));
                client.proxy = Some(url.clone());
            }
            Ok(url) => client.unused_proxy = Some(url.clone()),
            Err(reason) => warn!("Relay: ignoring HTTPS_PROXY: {reason}"),
        }
        Ok(client)
    }

    /// Returns whether a proxy reaches a relay, and a direct dial does not.
    async fn needs(&self, proxy: &Url) -> bool {
        tokio::select! {
            Ok(()) = self.reach_any(None) => false,
            Err(_) = self.reach_any(Some(proxy)) => false,
            else => true,
        }
    }

    /// Returns the relays for the endpoint. Address discovery uses the UDP port with the same number as the TCP port.
    pub(crate) fn configs(&self, discovers_address: bool) -> Vec<RelayConfig> {
        let token = self.secret.relay_token();
        let one = |url: &RelayUrl| {
            let port = url.port_or_known_default().filter(|_| discovers_address);
            RelayConfig::new(url.clone(), port.map(RelayQuicConfig::new)).with_auth_token(token.as_str())
        };
        self.urls.iter().map(one).collect()
    }

    pub(super) fn failure(&self) -> Option<LoginFailure> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set_failure(&self, failure: Option<LoginFailure>) {
        *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Returns whether a relay would probably accept a connection on demand.
    pub(crate) fn is_on_standby(&self) -> bool {
        self.is_on_demand && self.failure().is_none()
    }

    /// Tests whether a relay accepts this node. A failure also says whether the unused proxy would help.
    pub(super) async fn test(&self) -> Result<(), LoginFailure> {
        let Err(mut failure) = self.reach_any(self.proxy.as_ref()).await else { return Ok(()) };
        if let Some(proxy) = &self.unused_proxy {
            let result = match self.reach_any(Some(proxy)).await {
                Ok(()) => "reaches it: restart with PEAT_IROH_RELAY_PROXY=always".to_owned(),
                Err(other) => format!("fails, too: {}", other.cause),
            };
            failure.cause = format!("{}; the proxy {} {result}", failure.cause, origin(proxy));
        }
        Err(failure)
    }

    /// Knocks at these peers over all relays. Returns those that have answered at the first relay where any has.
    pub(crate) async fn find(&self, peers: &[iroh::EndpointId]) -> Result<Vec<iroh::EndpointId>, Missing> {
        let attempts = self.urls.iter().map(|url| Box::pin(self.knock(url, peers)));
        select_ok(attempts).await.map(|(found, _)| found)
    }

    async fn knock(
        &self,
        url: &RelayUrl,
        peers: &[iroh::EndpointId],
    ) -> Result<Vec<iroh::EndpointId>, Missing> {
        let mut client = self.reach(url, self.proxy.as_ref()).await.map_err(|_| Missing::Relay)?;
        self.set_failure(None);
        let mut found = Vec::new();
        for _ in 0..KNOCKS_COUNT {
            let answered = async {
                for peer in peers {
                    let packet = knock::packet(rand::random());
                    self.meter.relayed(RelayEvent::sent(packet.len()));
                    let datagrams = packet.into();
                    let message = ClientToRelayMsg::Datagrams { dst_endpoint_id: *peer, datagrams };
                    client.send(message).await.ok()?;
                }
                while !peers.iter().all(|peer| found.contains(peer)) {
                    // Only these peers know the key of the connection.
                    if let RelayToClientMsg::Datagrams { remote_endpoint_id, .. } =
                        client.next().await?.ok()?
                    {
                        found.push(remote_endpoint_id);
                    }
                }
                Some(())
            };
            let has_ended = timeout(KNOCK_EVERY, answered).await == Ok(None);
            if !found.is_empty() {
                return Ok(found);
            } else if has_ended {
                return Err(Missing::Relay);
            }
        }
        Err(Missing::Peer)
    }

    async fn reach_any(&self, proxy: Option<&Url>) -> Result<(), LoginFailure> {
        let attempts = self.urls.iter().map(|url| Box::pin(self.reach(url, proxy)));
        let first = timeout(TEST_MAX, select_ok(attempts)).await;
        first.map_err(|_| LoginFailure::timed_out())?.map(drop)
    }

    async fn reach(&self, url: &RelayUrl, proxy: Option<&Url>) -> Result<Client, LoginFailure> {
        // The login gives a name server only 3 s, but the resolver remembers this answer.
        let host: &Url = proxy.unwrap_or(url);
        if self.resolver.resolve_host(host, false, TEST_MAX).await.is_err() {
            let cause = format!("cannot resolve {}", host.host_str().unwrap_or_default());
            return Err(LoginFailure { cause, is_unreachable: true });
        }
        self.log_in(url, proxy).await
    }

    async fn log_in(&self, url: &RelayUrl, proxy: Option<&Url>) -> Result<Client, LoginFailure> {
        // With the key of this node, the relay would send the packets for the endpoint to this connection.
        let key = SecretKey::from_bytes(&rand::random());
        let mut builder = ClientBuilder::new(url.clone(), key, self.resolver.clone())
            .tls_client_config(self.tls.clone())
            .auth_token(self.secret.relay_token().as_str());
        if let Some(proxy) = proxy {
            builder = builder.proxy_url(proxy.clone());
        }
        let connected = timeout(LOGIN_MAX, builder.connect()).await;
        self.meter.tried_relay(match &connected {
            Ok(Ok(_)) => RelayEvent::Login,
            Ok(Err(ConnectError::Dial { source: DialError::ProxyConnectInvalidStatus { .. }, .. })) => {
                RelayEvent::RejectedDial { is_tls: proxy.is_some_and(|proxy| proxy.scheme() == "https") }
            }
            Ok(Err(ConnectError::Dial { .. })) => RelayEvent::FailedDial,
            // The TCP connection has a shorter timeout of its own.
            Ok(Err(_)) | Err(_) => RelayEvent::RejectedDial { is_tls: url.scheme() == "https" },
        });
        let connected = connected.map_err(|_| LoginFailure::timed_out())?;
        let is_unreachable = matches!(connected, Err(ConnectError::Dial { .. }));
        connected.map_err(|error| LoginFailure {
            cause: match &error {
                ConnectError::Dial { source: DialError::Timeout { .. }, .. } => {
                    "no TCP connection within 1.5 s".to_owned()
                }
                other => n0_chain(other),
            },
            is_unreachable,
        })
    }
}
