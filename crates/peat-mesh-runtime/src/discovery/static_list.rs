//! The `static` source: peers from the configuration.
//!
//! In: a list of [`StaticPeer`]s, answers of the resolver, and failed dials. Out: each peer after the first lookup of its
//! host names, and again when its addresses change.
//!
//! Host names are looked up at the start, every [`LOOKUP_EVERY_MS`], and soon after a failed dial. A name that stops
//! resolving keeps its last addresses, so a DNS outage does not disconnect nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use peat_mesh_core::id::{EndpointId, NodeName};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use super::{
    DiscoveryError, DiscoveryEvent, EndpointOf, PeerInfo, PeerSource, SourceContext, in_turn, is_dialable,
};

mod entry;
mod lookup;

pub use entry::{HostPort, PeerKey, StaticAddress, StaticPeer};
use lookup::Lookup;

/// Interval between lookups of a host name that resolves, in milliseconds.
pub const LOOKUP_EVERY_MS: u64 = 30_000;
/// Shortest interval between two lookups of the same host name, in milliseconds.
pub const LOOKUP_GAP_MS: u64 = 1_000;
/// Most lookups at the same time. Each lookup blocks a thread until the system's resolver returns.
const LOOKUPS_IN_FLIGHT_MAX: usize = 32;

/// A resolver for host names.
pub trait Resolve: Send + Sync + 'static {
    /// Returns all addresses of the host, with its port.
    fn resolve(&self, host: HostPort) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;
}

/// The resolver of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, host: HostPort) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        async move {
            let addresses = tokio::net::lookup_host((host.host.as_str(), host.port)).await?;
            Ok(addresses.collect())
        }
        .boxed()
    }
}

/// The `static` source.
pub struct StaticList {
    peers: BTreeMap<EndpointId, ListedPeer>,
    lookups: BTreeMap<HostPort, Lookup>,
    resolver: Arc<dyn Resolve>,
}

#[derive(Debug, Default)]
struct ListedPeer {
    name: Option<NodeName>,
    addresses: Vec<SocketAddr>,
    hosts: BTreeSet<HostPort>,
    /// Whether the peer can be reached over a relay, without an address.
    is_relayed: bool,
    /// The peer as last reported.
    reported: Option<PeerInfo>,
}

impl fmt::Debug for StaticList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaticList").field("peers", &self.peers).finish_non_exhaustive()
    }
}

impl StaticList {
    /// Creates the source. Ignores entries for `own`, which is this node, so all nodes can have the same list.
    #[must_use]
    pub fn with_resolver(
        entries: Vec<StaticPeer>,
        own: EndpointId,
        endpoint_of: &EndpointOf,
        resolver: Arc<dyn Resolve>,
    ) -> Self {
        let mut peers: BTreeMap<EndpointId, ListedPeer> = BTreeMap::new();
        for entry in entries {
            let endpoint = entry.endpoint(endpoint_of);
            if endpoint == own {
                let who = entry.name().map_or_else(|| own.short(), ToString::to_string);
                info!(
                    "Ignoring static peer {who}, because it is this node. If the entry is for a node of \
                     another cluster, give each cluster its own PEAT_CLUSTER"
                );
                continue;
            }
            let peer = peers.entry(endpoint).or_default();
            peer.name = peer.name.take().or_else(|| entry.name().cloned());
            match entry.place {
                StaticAddress::Address(address) => peer.addresses.push(address),
                StaticAddress::Host(host) => _ = peer.hosts.insert(host),
                StaticAddress::Relay => peer.is_relayed = true,
            }
        }
        let now = Instant::now();
        let hosts = peers.values().flat_map(|peer| peer.hosts.iter().cloned());
        let lookups = hosts.map(|host| (host, Lookup::new(now))).collect();
        Self { peers, lookups, resolver }
    }

    /// Reports all peers at once, even without an address. Use this if the node has relays.
    #[must_use]
    pub fn relayed(mut self) -> Self {
        self.peers.values_mut().for_each(|peer| peer.is_relayed = true);
        self
    }

    async fn work(mut self, mut context: SourceContext) -> Result<(), DiscoveryError> {
        let mut in_flight: JoinSet<(HostPort, io::Result<Vec<SocketAddr>>)> = JoinSet::new();
        loop {
            context.events.send_all(self.changes()).await?;
            context.status.running(self.summary());
            if self.lookups.values().all(Lookup::is_answered) {
                context.status.complete();
            }
            self.start_lookups(&mut in_flight);
            let due = self.next_due(in_flight.len());
            tokio::select! {
                () = context.cancel.cancelled() => return Ok(()),
                Some(endpoint) = context.failed.recv() => self.dial_failed(endpoint),
                Some(done) = in_flight.join_next() => match done {
                    Ok((host, answer)) => self.answered(&host, answer),
                    Err(error) => {
                        let reason = format!("a host lookup failed: {error}");
                        return Err(DiscoveryError::Failed { reason });
                    }
                },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    fn start_lookups(&mut self, in_flight: &mut JoinSet<(HostPort, io::Result<Vec<SocketAddr>>)>) {
        let now = Instant::now();
        for (host, lookup) in &mut self.lookups {
            if in_flight.len() >= LOOKUPS_IN_FLIGHT_MAX {
                return;
            }
            if lookup.due().is_some_and(|due| due <= now) {
                lookup.started(now);
                let host = host.clone();
                let answer = self.resolver.resolve(host.clone());
                in_flight.spawn(async move { (host, answer.await) });
            }
        }
    }

    /// Returns when the next lookup is due; `None` if none is due or too many are running.
    fn next_due(&self, in_flight_count: usize) -> Option<Instant> {
        if in_flight_count >= LOOKUPS_IN_FLIGHT_MAX {
            return None;
        }
        self.lookups.values().filter_map(Lookup::due).min()
    }

    fn dial_failed(&mut self, endpoint: EndpointId) {
        let Some(peer) = self.peers.get(&endpoint) else {
            return;
        };
        for host in &peer.hosts {
            if let Some(lookup) = self.lookups.get_mut(host) {
                lookup.wanted();
            }
        }
    }

    fn answered(&mut self, host: &HostPort, answer: io::Result<Vec<SocketAddr>>) {
        let Some(lookup) = self.lookups.get_mut(host) else {
            return;
        };
        let now = Instant::now();
        // DNS servers that block advertisements return 0.0.0.0 for blocked names.
        let dialable = |addresses: Vec<SocketAddr>| addresses.into_iter().filter(is_dialable).collect();
        match answer.map(dialable) {
            Ok::<Vec<_>, _>(addresses) if !addresses.is_empty() => {
                if lookup.resolved(now, addresses) {
                    info!(host = host.host, "Host name of a static peer resolves again");
                }
            }
            answer => {
                let reason = answer.err().map_or_else(|| "no usable address".to_owned(), in_words);
                if lookup.unresolved(now) {
                    let kept = lookup.addresses().len();
                    warn!(
                        host = host.host,
                        reason, kept, "Cannot resolve the host name of a static peer, retrying"
                    );
                }
            }
        }
    }

    /// Returns events for all peers that differ from their last report.
    fn changes(&mut self) -> Vec<DiscoveryEvent> {
        let mut events = Vec::new();
        for (endpoint, peer) in &mut self.peers {
            let lookups: Vec<&Lookup> = peer.hosts.iter().filter_map(|host| self.lookups.get(host)).collect();
            let mut lists = vec![&peer.addresses[..]];
            lists.extend(lookups.iter().map(|lookup| lookup.addresses()));
            let info = PeerInfo::new(*endpoint, peer.name.clone(), in_turn(&lists));
            // A peer is reported even if its host names do not resolve, because it may have data that this node lacks.
            let is_known = peer.is_relayed || lookups.iter().all(|lookup| lookup.is_answered());
            if (info.addresses.is_empty() && !is_known) || peer.reported.as_ref() == Some(&info) {
                continue;
            }
            let first = peer.reported.replace(info.clone()).is_none();
            events.push(match first {
                true => DiscoveryEvent::PeerFound(info),
                false => DiscoveryEvent::PeerUpdated(info),
            });
        }
        events
    }

    fn summary(&self) -> String {
        let peers = match self.peers.len() {
            1 => "1 peer".to_owned(),
            count => format!("{count} peers"),
        };
        let mut unresolved = self.lookups.iter().filter(|(_, lookup)| lookup.is_unresolved());
        let Some((first, _)) = unresolved.next() else {
            return format!("{peers} in the list");
        };
        match unresolved.count() {
            0 => format!("{peers} in the list; {} does not resolve", first.host),
            more => format!("{peers} in the list; {} and {more} more host names do not resolve", first.host),
        }
    }
}

/// Returns the cause of a failed lookup without the word "error", for which operators search the logs. A name that does not
/// exist yet is normal.
fn in_words(failure: io::Error) -> String {
    let text = failure.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    match text.to_ascii_lowercase().contains("error") {
        true => "the system's resolver gave no answer".to_owned(),
        false => text.to_owned(),
    }
}

impl PeerSource for StaticList {
    fn name(&self) -> &'static str {
        "static"
    }

    fn run(self: Box<Self>, context: SourceContext) -> BoxFuture<'static, Result<(), DiscoveryError>> {
        self.work(context).boxed()
    }
}

#[cfg(test)]
mod tests;
