//! Opens the QUIC connection of one dial. A far peer gets further attempts while the first one is unanswered.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use iroh::endpoint::{ConnectOptions, Connection};
use iroh::{EndpointAddr, TransportAddr};
use peat_mesh_core::EndpointId;
use peat_mesh_core::sync::io::DialError;
use peat_mesh_core::wire::ALPN;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::congestion::{Attempt, Shaper};
use super::detours::{self, Outlet};
use super::endpoint::{self, FAR_HINT};
use super::handshake;
use super::{DIAL_MS_MAX, TransportState, handshake_timeout, knock, n0_chain};

/// How long a brief dial or a single knock waits for an answer. That is two round trips over a satellite.
pub(super) const BRIEF: Duration = Duration::from_secs(3);
/// When a far peer gets a second attempt. With [`endpoint::FAR_RTT`], QUIC repeats its first packet only after 4.5 s.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long each further attempt waits for an answer, at least. On a slower link, it waits for two round trips.
const RETRY: Duration = Duration::from_secs(2);
/// A link counts as full while a knock takes longer than this. On a full link, each further handshake makes the others time out.
const FREE_RTT_MAX: Duration = Duration::from_secs(2);
/// How long the larger id waits for the dial of a far peer.
const YIELD: Duration = Duration::from_millis(300);
/// How long a dial uses only the configured port. A busy peer answers knocks, too, and lets dialers wait for a few seconds.
const DETOUR_AFTER: Duration = Duration::from_secs(5);

/// What the attempts of one dial share.
pub(super) struct Dial<'a> {
    pub(super) shared: &'a TransportState,
    pub(super) shaper: Arc<Shaper>,
    pub(super) is_far: bool,
}

impl Dial<'_> {
    /// Sends the first packet only once. The dial ends after [`BRIEF`] unless the peer has answered.
    pub(super) async fn briefly(&self, address: &EndpointAddr) -> Result<Connection, DialError> {
        let attempts = DialAttempts { is_far: true, ..DialAttempts::new(self, address) };
        let first = attempts.add();
        let giving_up = async {
            attempts.until_hopeless(BRIEF).await;
            // The packet that closes would double the cost.
            first.failed();
        };
        tokio::select! {
            connection = attempts.connect(Outlet::main(self.shared).await, Arc::clone(&first)) => connection,
            () = giving_up => Err(DialError::NoAnswer),
        }
    }

    /// Keeps trying until the dial times out.
    pub(super) async fn fully(&self, address: &EndpointAddr) -> Result<Connection, DialError> {
        let attempts = DialAttempts::new(self, address);
        let is_larger = self.shared.identity.endpoint_id() > attempts.peer();
        // The dial of the smaller id wins, so this one must not take the link from it. No hub dials a leaf.
        if self.is_far && is_larger && !attempts.has_relay() && !attempts.is_leaf() {
            sleep(YIELD).await;
            let _ = timeout(BRIEF, attempts.until_link_is_free()).await;
        }
        let first = async {
            let outlet = detours::for_dial(self.shared, attempts.peer(), &attempts.addresses).await;
            attempts.connect(outlet, attempts.add()).await
        };
        tokio::select! {
            connection = first => connection,
            connection = attempts.repeat(), if self.is_far => connection,
            () = attempts.until_hopeless(Duration::from_millis(DIAL_MS_MAX)) => Err(DialError::NoAnswer),
        }
    }
}

/// Returns the address of a peer without its relays.
pub(super) fn direct(address: &EndpointAddr) -> EndpointAddr {
    EndpointAddr::from_parts(address.id, address.ip_addrs().copied().map(TransportAddr::Ip))
}

struct DialAttempts<'a> {
    shared: &'a TransportState,
    shaper: &'a Arc<Shaper>,
    is_far: bool,
    address: &'a EndpointAddr,
    addresses: Vec<SocketAddr>,
    began: Instant,
    all: Mutex<Vec<Arc<Attempt>>>,
}

impl<'a> DialAttempts<'a> {
    fn new(dial: &'a Dial<'_>, address: &'a EndpointAddr) -> Self {
        Self {
            shared: dial.shared,
            shaper: &dial.shaper,
            is_far: dial.is_far,
            address,
            addresses: address.ip_addrs().copied().collect(),
            began: Instant::now(),
            all: Mutex::default(),
        }
    }

    fn peer(&self) -> EndpointId {
        EndpointId(*self.address.id.as_bytes())
    }

    fn has_relay(&self) -> bool {
        self.address.relay_urls().next().is_some()
    }

    fn is_leaf(&self) -> bool {
        self.shared.identity.keys.rights().is_leaf()
    }

    fn add(&self) -> Arc<Attempt> {
        let attempt = Attempt::new(Arc::clone(self.shaper));
        self.all.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&attempt));
        attempt
    }

    /// Returns whether a handshake is under way. QUIC then knows the round-trip time, and repeats lost packets in good time.
    fn is_answered(&self) -> bool {
        self.all.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|attempt| attempt.is_answered())
    }

    /// Waits for `time`, and then for the time limit of a handshake if one is under way.
    async fn until_hopeless(&self, time: Duration) {
        sleep(time).await;
        if self.is_answered() {
            sleep_until(self.began + handshake_timeout(self.is_far)).await;
        }
    }

    async fn connect(&self, outlet: Outlet, attempt: Arc<Attempt>) -> Result<Connection, DialError> {
        let mut config = endpoint::transport(1, self.shaper);
        if self.is_far {
            config = endpoint::far(config);
            if self.is_leaf() {
                config = config.initial_rtt(endpoint::LEAF_RTT);
            }
            if !outlet.is_detour() {
                self.shared.far_attempts.add(&attempt);
            }
        }
        let config = config.congestion_controller_factory(Arc::<Attempt>::clone(&attempt));
        let options = ConnectOptions::new()
            .with_transport_config(config.build())
            .with_additional_alpns(further_alpns(self.is_far));
        let connecting = outlet.connect(self.address, ALPN, options).await;
        let connecting = connecting.map_err(|error| DialError::Other(n0_chain(&error)))?;
        let connected = connecting.await.inspect(|connection| outlet.keep_for(connection));
        connected.inspect_err(|_| attempt.failed()).map_err(|error| handshake::connecting_error(&error))
    }

    /// Makes further attempts until the peer responds to one of them.
    ///
    /// A knock comes from a new port. So if the peer answers a knock and ignores the attempt right after it, only the way from the
    /// configured port is broken, and the next attempt takes a [detour](super::detours).
    async fn repeat(&self) -> Result<Connection, DialError> {
        sleep(RETRY_AFTER).await;
        let (mut was_ignored, mut is_first) = (false, true);
        while !self.is_answered() {
            // A relay can let a dial pass although no knock arrives.
            let rtt = match (self.has_relay(), std::mem::take(&mut is_first)) {
                (false, _) => Some(self.until_link_is_free().await),
                (true, false) => timeout(BRIEF, self.until_link_is_free()).await.ok(),
                (true, true) => None,
            };
            if self.is_answered() {
                break;
            }
            let outlet = match was_ignored && self.began.elapsed() >= DETOUR_AFTER {
                true => detours::open(self.shared, self.peer()).await,
                false => Outlet::main(self.shared).await,
            };
            let (is_detour, attempt) = (outlet.is_detour(), self.add());
            let waiting = async {
                sleep(RETRY.max(2 * rtt.unwrap_or_default())).await;
                if attempt.is_answered() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                result = self.connect(outlet, Arc::clone(&attempt)) => {
                    self.shared.detours.set_stale(&self.addresses, is_detour);
                    return result;
                }
                () = waiting => was_ignored = rtt.is_some() && !is_detour,
            }
        }
        std::future::pending().await
    }

    /// Waits until a knock is answered within [`FREE_RTT_MAX`], and returns its round-trip time.
    async fn until_link_is_free(&self) -> Duration {
        knock::until_answered_within(self.shared, &self.addresses, FREE_RTT_MAX).await
    }
}

/// Returns what a dial offers beside the ALPN of the frames.
fn further_alpns(is_far: bool) -> Vec<Vec<u8>> {
    handshake::FORMER_ALPNS.into_iter().chain(is_far.then_some(FAR_HINT)).map(<[u8]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn far_dial_offers_the_alpn_beside_which_version_0_7_honors_the_hint() {
        let offered = further_alpns(true);
        assert!(offered.contains(&b"peat/far".to_vec()) && offered.contains(&b"cap/automerge/2".to_vec()));
    }
}
