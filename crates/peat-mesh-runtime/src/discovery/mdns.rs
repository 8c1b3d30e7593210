//! The `mdns` source: finds peers on the local network by multicast DNS.
//!
//! In: name, port and formation tag of this node, and announcements of the service `_peat._udp.local.`. Out: peers of the
//! same formation. When multicast does not work, the status has the cause and a remedy, and the source retries.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use data_encoding::HEXLOWER;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use mdns_sd::{IfKind, ServiceDaemon, ServiceEvent, ServiceInfo};
use peat_mesh_core::id::NodeName;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info};

use super::{DiscoveryError, DiscoveryEvent, EndpointOf, PeerSource, SourceContext};

mod announcement;
mod table;

use announcement::Announcement;
pub use announcement::{FormationTag, Incarnation};
use table::{Announcements, Heard};

const SERVICE: &str = "_peat._udp.local.";
/// Interval at which the responder checks the addresses of all interfaces, in seconds. When a container starts, its
/// interfaces are often not up yet.
const INTERFACES_EVERY_S: u32 = 1;
/// Longest wait for this node's own announcement, in milliseconds. If none arrives, multicast does not work.
const ECHO_MS_MAX: u64 = 5_000;
/// How long this node waits for answers to its first query, in milliseconds. Responders answer within 120 ms, and the query
/// is repeated after 1 s.
const ANSWERS_MS: u64 = 2_000;
/// Interval between queries, in milliseconds. The responder itself increases its interval up to 1 h. Nodes that were
/// disconnected while they announced themselves would not find each other before that.
const ASK_EVERY_MS: u64 = 60_000;
/// Interval between queries while a peer is missing, in milliseconds. See [`MISSED_MS`].
const ASK_FOR_MISSING_EVERY_MS: u64 = 5_000;
/// How long a lost peer counts as missing, in milliseconds.
const MISSED_MS: u64 = 600_000;
/// Longest wait until the responder has ended the old query, in milliseconds.
const HAND_OVER_MS_MAX: u64 = 1_000;
/// First wait before the responder is started again, in milliseconds.
const RESTART_MS_MIN: u64 = 1_000;
/// Longest wait before the responder is started again, in milliseconds.
const RESTART_MS_MAX: u64 = 15_000;
/// Longest wait for each command to the responder at shutdown, in milliseconds.
const ORDER_MS_MAX: u64 = 250;
/// Wait at shutdown, in milliseconds. The responder repeats its last message after 120 ms, because a datagram can get lost.
const GOODBYE_AGAIN_MS: u64 = 125;
/// Most ignored announcements that are logged, for each start of the responder.
const IGNORED_LOGGED_COUNT_MAX: u32 = 32;

const HELP: &str = "container bridges and many Wi-Fi access points drop multicast; \
                    use PEAT_STATIC_PEERS there";

/// Configuration of the `mdns` source.
#[derive(Clone)]
pub struct MdnsConfig {
    /// The name of this node.
    pub name: NodeName,
    /// The UDP port on which this node accepts QUIC connections.
    pub port: u16,
    /// Identify the formation: one for each trusted secret, oldest first.
    pub formation_tags: Vec<FormationTag>,
    /// Random bytes that identify this process.
    pub incarnation: Incarnation,
    /// Names or addresses of the interfaces to use; `None` for all except point-to-point interfaces.
    pub interfaces: Option<Vec<String>>,
    /// Derives the endpoint id of a peer from its name.
    pub endpoint_of: EndpointOf,
}

impl fmt::Debug for MdnsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MdnsConfig")
            .field("name", &self.name)
            .field("port", &self.port)
            .field("interfaces", &self.interfaces)
            .finish_non_exhaustive()
    }
}

/// The `mdns` source.
#[derive(Debug)]
pub struct Mdns {
    config: MdnsConfig,
}

impl Mdns {
    /// Creates a source. It announces this node as soon as it runs.
    #[must_use]
    pub fn new(config: MdnsConfig) -> Self {
        Self { config }
    }

    async fn work(self, mut context: SourceContext) -> Result<(), DiscoveryError> {
        let config = &self.config;
        let mut table =
            Announcements::new("mdns", config.name.clone(), config.incarnation, config.endpoint_of.clone());
        let mut wait_ms = RESTART_MS_MIN;
        loop {
            let why = match Responder::start(config) {
                Ok(mut responder) => {
                    let end = responder.listen(config, &mut table, &mut context).await;
                    responder.leave().await;
                    match end? {
                        ListenEnd::Cancelled => return Ok(()),
                        ListenEnd::Silent(why) => why,
                        ListenEnd::Broken(why) => {
                            wait_ms = RESTART_MS_MIN;
                            why
                        }
                    }
                }
                Err(why) => format!("cannot start the mDNS responder: {why}"),
            };
            context.events.send_all(table.clear()).await?;
            debug!(why, wait_ms, "mDNS failed, restarting");
            context.status.waiting(format!("{why}; retrying; {HELP}"));
            tokio::select! {
                () = context.cancel.cancelled() => return Ok(()),
                () = sleep(Duration::from_millis(wait_ms)) => {}
            }
            wait_ms = (wait_ms * 2).min(RESTART_MS_MAX);
        }
    }
}

/// Why listening ended.
enum ListenEnd {
    Cancelled,
    /// No announcement arrived, not even that of this node.
    Silent(String),
    /// The responder stopped.
    Broken(String),
}

/// The responder thread with this node's service. Dropping this value stops the thread gracefully.
struct Responder {
    daemon: ServiceDaemon,
    service: ServiceInfo,
    browse: mdns_sd::Receiver<ServiceEvent>,
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _ = self.daemon.shutdown();
    }
}

impl Responder {
    fn start(config: &MdnsConfig) -> Result<Self, mdns_sd::Error> {
        let daemon = ServiceDaemon::new()?;
        Self::set_up(daemon.clone(), config).inspect_err(|_| _ = daemon.shutdown())
    }

    fn set_up(daemon: ServiceDaemon, config: &MdnsConfig) -> Result<Self, mdns_sd::Error> {
        daemon.set_ip_check_interval(INTERFACES_EVERY_S)?;
        if let Some(interfaces) = &config.interfaces {
            daemon.disable_interface(IfKind::All)?;
            let kinds = interfaces.iter().map(|text| interface(text)).collect::<Vec<IfKind>>();
            daemon.enable_interface(kinds)?;
        }
        // The label is random, so two processes never claim the same host name.
        let label = format!("peat-{}", HEXLOWER.encode(&config.incarnation));
        let txt = announcement::txt(&config.name, &config.formation_tags, &config.incarnation);
        let host = format!("{label}.local.");
        let mut service =
            ServiceInfo::new(SERVICE, &label, &host, (), config.port, &txt[..])?.enable_addr_auto();
        service.set_requires_probe(false);
        let browse = daemon.browse(SERVICE)?;
        daemon.register(service.clone())?;
        Ok(Self { daemon, service, browse })
    }

    async fn listen(
        &mut self,
        config: &MdnsConfig,
        table: &mut Announcements,
        context: &mut SourceContext,
    ) -> Result<ListenEnd, DiscoveryError> {
        let echo_due = Instant::now() + Duration::from_millis(ECHO_MS_MAX);
        let answers_due = Instant::now() + Duration::from_millis(ANSWERS_MS);
        let (mut doubted, mut answered) = (false, false);
        let mut ears = Ears::default();
        let mut asked = Instant::now();
        loop {
            let ask_due = asked + Duration::from_millis(ears.ask_every_ms(table));
            tokio::select! {
                () = context.cancel.cancelled() => return Ok(ListenEnd::Cancelled),
                event = self.browse.recv_async() => match event {
                    Ok(ServiceEvent::SearchStopped(_)) | Err(_) => {
                        return Ok(ListenEnd::Broken("the mDNS responder stopped".to_owned()));
                    }
                    Ok(event) => {
                        let events = ears.take(event, &config.formation_tags, table);
                        context.events.send_all(events).await?;
                    }
                },
                () = sleep_until(ask_due) => {
                    asked = Instant::now();
                    for event in self.ask_again().await {
                        let events = ears.take(event, &config.formation_tags, table);
                        context.events.send_all(events).await?;
                    }
                }
                () = sleep_until(answers_due), if !answered => answered = true,
                () = sleep_until(echo_due), if !doubted => {
                    doubted = true;
                    // Announce the service again. The first announcement lacks IPv6 addresses that the system was still
                    // checking for uniqueness. If the responder has stopped, `browse` reports that.
                    let _ = self.daemon.register(self.service.clone());
                }
            }
            match (ears.echo, table.peers_count()) {
                (Echo::Nothing, 0) if doubted => {
                    return Ok(ListenEnd::Silent(silent(config.interfaces.as_deref())));
                }
                (Echo::Nothing, 0) => {}
                // The node's own announcement can arrive on the loopback interface first, and on the others a moment later.
                (Echo::Loopback, 0) if doubted => context.status.running(only_loopback()),
                (_, count) => context.status.running(summary(count)),
            }
            // The list is complete only if multicast works. Otherwise, missing answers mean nothing.
            if answered && (ears.echo, table.peers_count()) != (Echo::Nothing, 0) {
                context.status.complete();
            }
        }
    }

    /// Starts a new query. Returns the remaining events of the old one.
    async fn ask_again(&mut self) -> Vec<ServiceEvent> {
        // If the responder has stopped, `self.browse` reports that.
        let Ok(browse) = self.daemon.browse(SERVICE) else { return Vec::new() };
        let old = std::mem::replace(&mut self.browse, browse);
        let mut waiting = Vec::new();
        let drain = async {
            // The channel closes when the responder has ended the old query.
            while let Ok(event) = old.recv_async().await {
                waiting.push(event);
            }
        };
        let _ = timeout(Duration::from_millis(HAND_OVER_MS_MAX), drain).await;
        waiting.retain(|event| !matches!(event, ServiceEvent::SearchStopped(_)));
        waiting
    }

    /// Withdraws the announcement, so that the peers are informed at once, and stops the thread. Takes at most 650 ms.
    async fn leave(self) {
        let order = Duration::from_millis(ORDER_MS_MAX);
        if let Ok(done) = self.daemon.unregister(self.service.get_fullname())
            && let Ok(Ok(_)) = timeout(order, done.recv_async()).await
        {
            sleep(Duration::from_millis(GOODBYE_AGAIN_MS)).await;
        }
        if let Ok(done) = self.daemon.shutdown()
            && timeout(order, done.recv_async()).await.is_err()
        {
            info!("mDNS responder did not stop in time");
        }
    }
}

/// Where this node received its own announcement.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Echo {
    #[default]
    Nothing,
    Loopback,
    Network,
}

/// State of one run of the responder, apart from the peers.
#[derive(Default)]
struct Ears {
    echo: Echo,
    ignored_count: u32,
    /// When a peer was last lost, and the number of peers before that.
    missed: Option<(Instant, usize)>,
}

impl Ears {
    /// Returns the number of peers before some of them were lost; `None` if none is missing now.
    fn missed_of(&self, peers_count: usize) -> Option<usize> {
        let (at, count) = self.missed?;
        (peers_count < count && at.elapsed() < Duration::from_millis(MISSED_MS)).then_some(count)
    }

    fn ask_every_ms(&self, table: &Announcements) -> u64 {
        let is_missed = self.missed_of(table.peers_count()).is_some();
        if is_missed { ASK_FOR_MISSING_EVERY_MS } else { ASK_EVERY_MS }
    }

    fn take(
        &mut self,
        event: ServiceEvent,
        tags: &[FormationTag],
        table: &mut Announcements,
    ) -> Vec<DiscoveryEvent> {
        let service = match event {
            ServiceEvent::ServiceResolved(service) => service,
            ServiceEvent::ServiceRemoved(_, instance) => {
                let count = table.peers_count();
                let left: Vec<DiscoveryEvent> = table.left(&instance).into_iter().collect();
                if table.peers_count() < count {
                    let before = self.missed_of(count).unwrap_or(0).max(count);
                    self.missed = Some((Instant::now(), before));
                }
                return left;
            }
            _ => return Vec::new(),
        };
        match Announcement::read(&service, tags) {
            Ok(announcement) => match table.heard(announcement) {
                Heard::Others(events) => events,
                Heard::Ourselves(addresses) => {
                    let beyond = addresses.iter().any(|address| !address.ip().is_loopback());
                    self.echo = if beyond { Echo::Network } else { Echo::Loopback };
                    Vec::new()
                }
            },
            Err(why) => {
                if self.ignored_count < IGNORED_LOGGED_COUNT_MAX {
                    self.ignored_count += 1;
                    debug!(instance = service.fullname, why, "Ignoring an mDNS announcement");
                }
                table.left(&service.fullname).into_iter().collect()
            }
        }
    }
}

fn interface(text: &str) -> IfKind {
    match text.parse::<IpAddr>() {
        Ok(ip) => IfKind::Addr(ip),
        Err(_) => IfKind::Name(text.to_owned()),
    }
}

fn silent(interfaces: Option<&[String]>) -> String {
    let place = match interfaces {
        Some(chosen) => format!("the chosen interfaces ({})", chosen.join(", ")),
        None => "any interface".to_owned(),
    };
    format!("multicast does not work: this node's own announcement did not arrive on {place}")
}

fn only_loopback() -> String {
    format!("announced on the loopback interface only: multicast works on no other interface ({HELP})")
}

fn summary(peers_count: usize) -> String {
    match peers_count {
        0 => format!("announced; no peer found yet ({HELP})"),
        1 => "announced; 1 node found on the local network".to_owned(),
        count => format!("announced; {count} nodes found on the local network"),
    }
}

impl PeerSource for Mdns {
    fn name(&self) -> &'static str {
        "mdns"
    }

    fn run(self: Box<Self>, context: SourceContext) -> BoxFuture<'static, Result<(), DiscoveryError>> {
        self.work(context).boxed()
    }
}

#[cfg(test)]
mod tests;
