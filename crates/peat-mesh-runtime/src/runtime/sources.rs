//! Creates the discovery sources of a configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::BoxFuture;
use peat_mesh_core::EndpointId;

use crate::config::{self, Config};
#[cfg(feature = "kubernetes")]
use crate::discovery::kubernetes::Kubernetes;
use crate::discovery::static_list::{HostPort, Resolve, StaticList, SystemResolver};
use crate::discovery::{EndpointOf, PeerSource, mdns};
use crate::identity::Identity;
use crate::sleep::SleepHandle;
use crate::transport::Locality;

/// The resolver of the system. A lookup waits while this node sleeps or is backing off.
struct AwakeResolver {
    sleep: SleepHandle,
    /// The search in which each host was last looked up.
    searches: Arc<Mutex<BTreeMap<HostPort, Option<u64>>>>,
}

impl Resolve for AwakeResolver {
    fn resolve(&self, host: HostPort) -> BoxFuture<'static, std::io::Result<Vec<SocketAddr>>> {
        let (sleep, searches) = (self.sleep.clone(), Arc::clone(&self.searches));
        Box::pin(async move {
            let searches = || searches.lock().unwrap_or_else(PoisonError::into_inner);
            let last = searches().get(&host).copied().flatten();
            let search = sleep.until_may_look_up(last).await;
            searches().insert(host.clone(), search);
            SystemResolver.resolve(host).await
        })
    }
}

/// Returns the peers of other networks to which this gateway always stays connected: the static peers, if another source
/// finds the peers of its own network.
pub(super) fn kept(config: &Config, identity: &Identity) -> BTreeSet<EndpointId> {
    if !config.is_gateway || !config.finds_peers() {
        return BTreeSet::new();
    }
    let endpoint_of = endpoint_of(identity);
    let peers = config.static_peers.iter().map(|peer| peer.endpoint(&endpoint_of));
    peers.filter(|peer| *peer != identity.endpoint_id()).collect()
}

/// Returns the settings that decide which peers are near.
pub(super) fn locality(config: &Config, identity: &Identity) -> Locality {
    let endpoint_of = endpoint_of(identity);
    let static_peers = config.static_peers.iter().map(|peer| peer.endpoint(&endpoint_of));
    Locality {
        site: config.site.clone(),
        bandwidths: config.peer_bandwidths.clone(),
        outside_cluster: config.is_pod().then(|| static_peers.collect()),
        static_names: config.static_peers.iter().filter_map(|peer| peer.name().cloned()).collect(),
    }
}

fn endpoint_of(identity: &Identity) -> EndpointOf {
    let secret = identity.secret().clone();
    Arc::new(move |name| secret.endpoint_of(name))
}

pub(super) fn make(
    config: &Config,
    identity: &Identity,
    incarnation: u64,
    bound: &[SocketAddr],
    sleep: &SleepHandle,
) -> Vec<Box<dyn PeerSource>> {
    let endpoint_of = endpoint_of(identity);
    let mut sources: Vec<Box<dyn PeerSource>> = Vec::new();
    for source in &config.discovery {
        match source {
            #[cfg(feature = "kubernetes")]
            config::Discovery::Kubernetes(options) => {
                let endpoint_of = Arc::clone(&endpoint_of);
                let own = identity.endpoint_id();
                let source = Kubernetes::new(options.clone(), own, identity.name(), endpoint_of);
                sources.push(Box::new(source.behind(config.other_gateways.clone())));
            }
            config::Discovery::Mdns => sources.push(Box::new(mdns::Mdns::new(mdns::MdnsConfig {
                name: identity.name().clone(),
                port: bound.first().map_or(config.port, SocketAddr::port),
                formation_tags: identity
                    .secret()
                    .keyring()
                    .trusted()
                    .iter()
                    .rev()
                    .map(|keys| keys.lan_tag)
                    .collect(),
                incarnation: incarnation.to_be_bytes(),
                interfaces: config.mdns_interfaces.clone(),
                endpoint_of: Arc::clone(&endpoint_of),
            }))),
        }
    }
    if config.is_gateway && !config.static_peers.is_empty() {
        let peers = config.static_peers.clone();
        let list = StaticList::with_resolver(
            peers,
            identity.endpoint_id(),
            &endpoint_of,
            Arc::new(AwakeResolver { sleep: sleep.clone(), searches: Arc::default() }),
        );
        sources.push(Box::new(if config.relays.is_empty() { list } else { list.relayed() }));
    }
    sources
}
