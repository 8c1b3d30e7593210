//! Prepares and starts a node. Every setting except name and secret has a default.

#[cfg(test)]
mod tests;

mod blobs;

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::BoxFuture;
use peat_mesh_core::NodeName;
use peat_mesh_core::duration::check_interval;
use peat_mesh_core::id::NameError;
use peat_mesh_core::limits::{LEAF_REPORTS_COUNT_MAX, LEAVES_COUNT_DEFAULT, PEER_ADDRESSES_COUNT_MAX};
use peat_mesh_core::scope::{LinkScopes, PeerPattern};
use peat_mesh_core::take::Take;
use peat_mesh_core::wire::HostName;

pub use crate::config::Discovery;
#[cfg(feature = "kubernetes")]
use crate::config::KubernetesOptions;
use crate::config::{
    Attachments, BlobLimits, CACHE_BYTES_DEFAULT, Config, DataFolder, MAX_PEERS_DEFAULT, RELAYS_COUNT_MAX,
};
#[cfg(feature = "kubernetes")]
use crate::discovery::kubernetes::{check_namespace, check_selector};
use crate::discovery::static_list::{PeerKey, StaticAddress, StaticPeer};
use crate::identity::FormationSecret;
use crate::node::Node;
use crate::runtime::{StartError, start};
use crate::store::StartupProgress;
use crate::transport::{PEER_BYTES_PER_SECOND_MIN, RelayProxy, check_relay};

/// The folder for data by default.
const DATA_FOLDER_DEFAULT: &str = "peat-data";
/// Lowest limit for the store, in bytes. Its log alone takes 1 MiB.
const STORE_BYTES_MIN: u64 = 4_000_000;
/// Lowest limit for the bandwidth of blobs, in bytes per second. Less is a mistake in the unit.
const BLOB_BYTES_PER_SECOND_MIN: u64 = 16 * 1024;

/// A setting of [`NodeBuilder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "each variant is named after its method")]
pub enum Setting {
    Name,
    Peers,
    Gateways,
    Relays,
    ExternalAddresses,
    SyncScopes,
    MaxPeers,
    CacheBytes,
    BlobPolicies,
    BlobBandwidth,
    KubernetesNamespace,
    KubernetesSelector,
    PeerBandwidth,
    StoreBytesMax,
    MaxLeaves,
    RelayProxy,
    CompactionInterval,
    SyncInterval,
}

/// A setting that is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid setting {setting:?}: {reason}")]
pub struct InvalidSetting {
    /// The setting.
    pub setting: Setting,
    /// A human-readable description of the cause.
    pub reason: String,
}

/// The default, a day, is the shortest interval. The longest is a year.
const COMPACTION_INTERVALS: RangeInclusive<Duration> =
    Duration::from_hours(24)..=Duration::from_hours(365 * 24);
/// Longest handover of blobs.
const HANDOVER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Configures and starts a node. Invalid settings are reported together, when you call [`NodeBuilder::start`].
#[derive(Debug, Clone)]
#[must_use = "the node starts with `start`"]
pub struct NodeBuilder {
    name: Result<NodeName, NameError>,
    config: Config,
    external_addresses: Vec<String>,
    gateways: Option<Vec<String>>,
    progress: Option<StartupProgress>,
    errors: Vec<InvalidSetting>,
}

impl Node {
    /// Returns a builder for a node.
    ///
    /// All nodes with the same secret make up one formation, in which each node needs a unique name. `secret` can also be an
    /// invitation that was made for this name.
    pub fn builder(name: &str, secret: FormationSecret) -> NodeBuilder {
        NodeBuilder::new(name, secret)
    }
}

impl NodeBuilder {
    /// Allowed values of [`NodeBuilder::max_peers`].
    pub const MAX_PEERS: RangeInclusive<usize> = 3..=256;
    /// Allowed values of [`NodeBuilder::max_leaves`].
    pub const MAX_LEAVES: RangeInclusive<usize> = 0..=LEAF_REPORTS_COUNT_MAX;
    /// Allowed values of [`NodeBuilder::cache_bytes`].
    pub const CACHE_BYTES: RangeInclusive<usize> = 1024 * 1024..=1024 * 1024 * 1024 * 1024;

    pub(super) fn new(name: &str, secret: FormationSecret) -> Self {
        let config = Config {
            secret,
            discovery: vec![Discovery::Mdns],
            static_peers: Vec::new(),
            mdns_interfaces: None,
            start_alone: false,
            reinstated_secrets: Vec::new(),
            awaits_apply: false,
            data_folder: DataFolder { path: DATA_FOLDER_DEFAULT.into(), fallback: None },
            bind: Vec::new(),
            port: 0,
            relays: Vec::new(),
            relay_proxy: None,
            is_gateway: true,
            other_gateways: Vec::new(),
            external_addresses: Vec::new(),
            link_scopes: LinkScopes::default(),
            site: None,
            peer_bandwidths: Vec::new(),
            max_peers: MAX_PEERS_DEFAULT,
            max_leaves: LEAVES_COUNT_DEFAULT,
            host_name: None,
            sync_interval: None,
            cache_bytes: CACHE_BYTES_DEFAULT,
            take: Take::ALL,
            store_bytes_max: None,
            compaction_bytes_max: None,
            compaction_interval: *COMPACTION_INTERVALS.start(),
            leaf_store_bytes_max: None,
            leaf_blob_bytes_max: None,
            blob_limits: BlobLimits::default(),
            attachments: Attachments::default(),
            is_ephemeral: false,
            handover: None,
        };
        Self {
            name: NodeName::new(name),
            config,
            external_addresses: Vec::new(),
            gateways: None,
            progress: None,
            errors: Vec::new(),
        }
    }

    fn wrong(&mut self, setting: Setting, reason: impl fmt::Display) {
        self.errors.push(InvalidSetting { setting, reason: reason.to_string() });
    }

    /// Sets the folder in which the node stores all its data, and which it creates if necessary. The default is `peat-data` in the
    /// current folder.
    ///
    /// Documents are stored in a redb database in the subfolder `automerge`. Read and write them with [`Node::collection`].
    #[doc(alias = "AutomergeStore")]
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.data_folder = DataFolder { path: path.into(), fallback: None };
        self
    }

    /// Sets the folder to use if [`NodeBuilder::data_dir`] cannot be created or written.
    pub fn fallback_data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.data_folder.fallback = Some(path.into());
        self
    }

    /// Sets the UDP port for peers. The default is any free port.
    ///
    /// Documents and blobs share one iroh endpoint on this port, which dials peers and accepts their connections.
    #[doc(alias("MeshSyncTransport", "SyncProtocolHandler"))]
    pub fn port(mut self, port: u16) -> Self {
        self.config.port = port;
        self
    }

    /// Adds an IP address on which to listen for peers. The default is all addresses of the machine.
    pub fn bind(mut self, ip: IpAddr) -> Self {
        self.config.bind.push(ip);
        self
    }

    /// Adds a comma-separated list of peers with known addresses, such as `base@base.example:11204`.
    ///
    /// An entry can have an endpoint id in place of the name, and `relay` in place of the address.
    #[doc(alias = "StaticDiscovery")]
    pub fn peers(mut self, peers: &str) -> Self {
        match StaticPeer::parse_list(peers) {
            Ok(peers) => self.config.static_peers.extend(peers),
            Err(errors) => errors.into_iter().for_each(|error| self.wrong(Setting::Peers, error)),
        }
        self
    }

    /// Sets the names of the nodes that connect to the peers in [`NodeBuilder::peers`]. By default, all nodes do.
    ///
    /// This lets all nodes of a cluster share the same settings, while only the gateways connect to other clusters.
    pub fn gateways<S: Into<String>>(mut self, names: impl IntoIterator<Item = S>) -> Self {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        for name in &names {
            if let Err(error) = NodeName::new(name) {
                self.wrong(Setting::Gateways, format!("{name:?}: {error}"));
            }
        }
        self.gateways = Some(names);
        self
    }

    /// Sets how the node finds peers, in addition to [`NodeBuilder::peers`]. The default is mDNS.
    ///
    /// All sources run at the same time, and the node merges their peers into one list.
    #[doc(alias = "HybridDiscovery")]
    pub fn discovery(mut self, sources: impl IntoIterator<Item = Discovery>) -> Self {
        self.config.discovery = sources.into_iter().collect();
        #[cfg(feature = "kubernetes")]
        for source in &self.config.discovery {
            if let Discovery::Kubernetes(options) = source {
                self.errors.extend(options.errors());
            }
        }
        self
    }

    /// Sets the network interfaces for mDNS, by name or address. By default, the node uses all of them.
    pub fn mdns_interfaces<S: Into<String>>(mut self, interfaces: impl IntoIterator<Item = S>) -> Self {
        self.config.mdns_interfaces = Some(interfaces.into_iter().map(Into::into).collect());
        self
    }

    /// Adds one of the formation's relays, such as `https://relay.example:3340`. Nodes use a relay to reach each other when they have
    /// no direct path.
    pub fn relay(mut self, url: impl Into<String>) -> Self {
        let url = url.into();
        if let Err(error) = check_relay(&url) {
            self.wrong(Setting::Relays, error);
        }
        self.config.relays.push(url);
        self
    }

    /// Sets an HTTP proxy for the relays. By default there is none: the library does not read `HTTPS_PROXY`.
    pub fn relay_proxy(mut self, proxy: RelayProxy) -> Self {
        if let Some(reason) = proxy.url().err().filter(|_| proxy.is_forced) {
            self.wrong(Setting::RelayProxy, reason);
        }
        self.config.relay_proxy = Some(proxy);
        self
    }

    /// Adds an address at which this node can be reached from outside, such as `192.0.2.7:31204`, in addition to those it detects.
    ///
    /// If you put a name before the address, as in `vehicle-7@192.0.2.7:31204`, it applies only to the node with that name.
    pub fn external_address(mut self, address: &str) -> Self {
        self.external_addresses.push(address.to_owned());
        self
    }

    /// Sets which collections this node sends to each peer and receives from it, as in `bravo/*: send=tracks receive=orders; …`. By
    /// default, all collections sync.
    pub fn sync_scopes(mut self, scopes: &str) -> Self {
        match LinkScopes::parse(scopes) {
            Ok(scopes) => self.config.link_scopes = scopes,
            Err(errors) => errors.into_iter().for_each(|error| self.wrong(Setting::SyncScopes, error)),
        }
        self
    }

    /// Sets the name of this node's site. Peers at the same site count as near, and all others as far. By default, peers in the same
    /// network or cluster are near.
    pub fn site(mut self, name: impl Into<String>) -> Self {
        self.config.site = Some(name.into()).filter(|name| !name.is_empty());
        self
    }

    /// Limits the bandwidth for each of these peers, in bytes per second in each direction. By default, there is no limit.
    ///
    /// The limit covers documents and blobs together, and a limited peer counts as far. `peers` is a name, `<cluster>/*` or `*`. If
    /// you call this several times, the first call that matches a peer applies.
    pub fn peer_bandwidth(mut self, peers: &str, bytes_per_second: u64) -> Self {
        match PeerPattern::parse(peers) {
            Ok(peers) => self.config.peer_bandwidths.push((peers, bytes_per_second)),
            Err(error) => self.wrong(Setting::PeerBandwidth, format!("{peers:?}: {error}")),
        }
        if bytes_per_second < PEER_BYTES_PER_SECOND_MIN {
            let reason = format!("{bytes_per_second} bytes are less than {PEER_BYTES_PER_SECOND_MIN}");
            self.wrong(Setting::PeerBandwidth, reason);
        }
        self
    }

    /// Sets whether a node without documents becomes ready even if it cannot reach its peers. Use this for the first start at a site
    /// that is offline. The default is `false`.
    pub fn start_alone(mut self, start_alone: bool) -> Self {
        self.config.start_alone = start_alone;
        self
    }

    /// Trusts the secret with this [id](FormationSecret::ids) even if the data folder lists it as removed or retired. Everyone who
    /// has that secret can then join the formation again.
    pub fn reinstate_secret(mut self, id: &str) -> Self {
        self.config.reinstated_secrets.push(id.to_ascii_lowercase());
        self
    }

    /// Makes HTTP clients and leaves wait for [`Node::report_apply`]. For the program; it changes without notice.
    #[doc(hidden)]
    pub fn await_apply(mut self) -> Self {
        self.config.awaits_apply = true;
        self
    }

    /// Returns whether the node is one of the [gateways](Self::gateways). For the program; it changes without notice.
    #[doc(hidden)]
    #[must_use]
    pub fn is_gateway(&self) -> bool {
        self.gateways.as_ref().is_none_or(|all| all.iter().any(|gateway| self.is_own_name(gateway)))
    }

    /// Sets the number of nodes up to which every node connects to all the others. In a larger formation, each node connects to about
    /// five. The default is 16.
    pub fn max_peers(mut self, nodes: usize) -> Self {
        self.config.max_peers = nodes;
        self
    }

    /// Sets how many leaves can be connected to this node at a time. Additional leaves use another hub. The default is 10,000.
    pub fn max_leaves(mut self, leaves: usize) -> Self {
        self.config.max_leaves = leaves;
        self
    }

    /// Sets the host name that a leaf reports to its hubs, to help people tell devices apart. By default, it reports none.
    ///
    /// Hubs show the first 64 characters, as an unverified claim. Nodes that are not leaves ignore this setting.
    pub fn host_name(mut self, name: &str) -> Self {
        self.config.host_name = HostName::new(name);
        self
    }

    /// Makes a leaf connect, sync and disconnect at roughly this interval, from 10 seconds to 12 hours.
    ///
    /// Between syncs, the leaf sends nothing. It connects early if a call waits for a hub, or if an unsent write is about to expire.
    /// Changes to its group, revocations and erasures reach it at its next sync.
    ///
    /// This setting overrides the group's interval, which is the default. Without either, the leaf stays connected. Nodes that are
    /// not leaves ignore this setting.
    pub fn sync_interval(mut self, interval: Duration) -> Self {
        if let Err(reason) = check_interval(interval) {
            self.wrong(Setting::SyncInterval, reason);
        }
        self.config.sync_interval = Some(Some(interval));
        self
    }

    /// Keeps a leaf connected even if its group has a [sync interval](Self::sync_interval).
    pub fn stay_connected(mut self) -> Self {
        self.config.sync_interval = Some(None);
        self
    }

    /// Sets each leaf's quota for documents on this hub, in bytes. Writes beyond the quota wait on the leaf.
    ///
    /// By default, the leaves that may write share three quarters of [`store_bytes_max`](Self::store_bytes_max), or of the disk if
    /// that is not set, but each leaf gets at least one quarter.
    pub fn leaf_store_bytes_max(mut self, bytes: u64) -> Self {
        self.config.leaf_store_bytes_max = Some(bytes);
        self
    }

    /// Sets each leaf's quota for blobs on this hub, in bytes. Blobs beyond the quota wait on the leaf.
    ///
    /// By default, the leaves that may write share three quarters of [`blob_bytes_max`](Self::blob_bytes_max), or of the disk if that
    /// is not set, but each leaf gets at least one quarter.
    pub fn leaf_blob_bytes_max(mut self, bytes: u64) -> Self {
        self.config.leaf_blob_bytes_max = Some(bytes);
        self
    }

    /// Sets roughly how much memory the node uses to cache recently changed documents, in bytes. The default is 32 MiB.
    pub fn cache_bytes(mut self, bytes: usize) -> Self {
        self.config.cache_bytes = bytes;
        self
    }

    /// Makes the node store only these collections. By default, it stores all of them.
    ///
    /// A list that you set with [`Node::take`] overrides this one, until you start the node with a different list here.
    pub fn take(mut self, take: Take) -> Self {
        self.config.take = take;
        self
    }

    /// Limits the space that documents take on disk, in bytes. Writes that would exceed the limit fail. By default, there is none.
    pub fn store_bytes_max(mut self, bytes: u64) -> Self {
        if bytes < STORE_BYTES_MIN {
            self.wrong(Setting::StoreBytesMax, format!("{bytes} is less than {STORE_BYTES_MIN} bytes"));
        }
        self.config.store_bytes_max = Some(bytes);
        self
    }

    /// Limits the size of the whole data folder during a compaction, in bytes. By default, there is no limit.
    ///
    /// A compaction copies the documents. If it needs more space than this, it fails as it would on a full disk. Use this for a limit
    /// that the file system does not report, such as the size of an `emptyDir`. [`Node::space`] warns before the folder reaches it.
    pub fn compaction_bytes_max(mut self, bytes: u64) -> Self {
        self.config.compaction_bytes_max = Some(bytes);
        self
    }

    /// Sets how long expired, purged and evicted content may remain in the store's free pages before a compaction rewrites the store.
    ///
    /// The range is 1 to 365 days, and the default is 1 day. A longer interval reduces wear on flash memory. Erasures never wait for it.
    pub fn compaction_interval(mut self, time: Duration) -> Self {
        if !COMPACTION_INTERVALS.contains(&time) {
            self.wrong(Setting::CompactionInterval, "the interval must be from 1 to 365 days".to_owned());
        }
        self.config.compaction_interval = time;
        self
    }

    /// Makes the node report its startup progress to `progress`.
    pub fn progress(mut self, progress: StartupProgress) -> Self {
        self.progress = Some(progress);
        self
    }

    /// Returns the settings that are not valid.
    #[must_use]
    pub fn errors(&self) -> Vec<InvalidSetting> {
        self.clone().checked().err().unwrap_or_default()
    }

    fn checked(mut self) -> Result<(NodeName, Config), Vec<InvalidSetting>> {
        if let Ok(name) = self.name.clone() {
            let secret = self.config.secret.clone();
            self = self.peers(&secret.peers_of(&name));
            if let Some(reason) = secret.name_mismatch(&name) {
                self.wrong(Setting::Name, reason);
            }
        }
        let (max_peers, cache_bytes) = (self.config.max_peers, self.config.cache_bytes);
        for (setting, value, range) in [
            (Setting::MaxPeers, max_peers, Self::MAX_PEERS),
            (Setting::MaxLeaves, self.config.max_leaves, Self::MAX_LEAVES),
            (Setting::CacheBytes, cache_bytes, Self::CACHE_BYTES),
        ] {
            if !range.contains(&value) {
                self.wrong(setting, format!("{value} is not from {} to {}", range.start(), range.end()));
            }
        }
        if let Some(rate) = self.config.blob_limits.bytes_per_second_max
            && rate < BLOB_BYTES_PER_SECOND_MIN
        {
            self.wrong(
                Setting::BlobBandwidth,
                format!("{rate} bytes are less than {BLOB_BYTES_PER_SECOND_MIN}"),
            );
        }
        if self.config.relays.len() > RELAYS_COUNT_MAX {
            self.wrong(Setting::Relays, format!("more than {RELAYS_COUNT_MAX} relays"));
        }
        let needs_relay = self.config.static_peers.iter().any(|peer| peer.place == StaticAddress::Relay);
        if needs_relay && self.config.relays.is_empty() {
            self.wrong(Setting::Relays, "no relay is set, but a peer has the address `relay`");
        }
        for entry in std::mem::take(&mut self.external_addresses) {
            match external_address(&entry) {
                Some((who, address)) => {
                    if who.is_none_or(|who| self.is_own_name(&who)) {
                        self.config.external_addresses.push(address);
                    }
                }
                None => self.wrong(
                    Setting::ExternalAddresses,
                    format!("{entry:?} is not host:port or name@host:port"),
                ),
            }
        }
        if self.config.external_addresses.len() > PEER_ADDRESSES_COUNT_MAX {
            self.wrong(Setting::ExternalAddresses, format!("more than {PEER_ADDRESSES_COUNT_MAX} addresses"));
        }
        if let Some(gateways) = &self.gateways {
            self.config.is_gateway = self.is_gateway();
            if !self.config.is_gateway && !self.config.static_peers.is_empty() {
                self.config.other_gateways.clone_from(gateways);
            }
        }
        match self.name {
            Ok(name) if self.errors.is_empty() => Ok((name, self.config)),
            Ok(_) => Err(self.errors),
            Err(error) => {
                self.errors.insert(0, InvalidSetting { setting: Setting::Name, reason: error.to_string() });
                Err(self.errors)
            }
        }
    }

    /// Returns whether a name in a list is this node: its full name, or the part after the slash.
    fn is_own_name(&self, listed: &str) -> bool {
        crate::config::is_listed_as(self.name.as_ref().map_or("", |name| name.as_str()), listed)
    }

    /// Starts the node. You must call this in a Tokio runtime that has more than one thread.
    ///
    /// # Errors
    /// Fails if a setting is not valid, or the folder, the store or the port cannot be used.
    pub fn start(self) -> BoxFuture<'static, Result<Node, StartError>> {
        // Boxed here, so that a program that uses this crate does not compile the whole node once more.
        Box::pin(async {
            let progress = self.progress.clone().unwrap_or_default();
            let (name, config) = self.checked().map_err(StartError::Settings)?;
            start::start(name, config, progress.clone()).await.inspect_err(|_| progress.fail())
        })
    }
}

#[cfg(feature = "kubernetes")]
impl KubernetesOptions {
    /// Returns the settings that are not valid.
    #[must_use]
    pub fn errors(&self) -> Vec<InvalidSetting> {
        let selector = check_selector(&self.label_selector).err();
        let namespace = self.namespace.as_deref().and_then(|name| check_namespace(name).err());
        let selector = selector.map(|reason| InvalidSetting { setting: Setting::KubernetesSelector, reason });
        let namespace =
            namespace.map(|reason| InvalidSetting { setting: Setting::KubernetesNamespace, reason });
        selector.into_iter().chain(namespace).collect()
    }
}

/// Parses `host:port` or `name@host:port`. Returns the name and the address.
fn external_address(entry: &str) -> Option<(Option<String>, String)> {
    let is_named = entry.contains('@');
    let named = if is_named { entry.to_owned() } else { format!("any@{entry}") };
    let [StaticPeer { who: PeerKey::Name(who), place }] = &StaticPeer::parse_list(&named).ok()?[..] else {
        return None;
    };
    (*place != StaticAddress::Relay).then(|| (is_named.then(|| who.to_string()), place.to_string()))
}
