//! The values behind [`NodeBuilder`](crate::NodeBuilder): checked, and each with its unit.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use peat_mesh_core::index::blob_refs::Policies;
use peat_mesh_core::limits;
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::scope::{LinkScopes, PeerPattern};
use peat_mesh_core::shares::default_share;
use peat_mesh_core::take::Take;
use peat_mesh_core::wire::HostName;

use crate::discovery::static_list::StaticPeer;
use crate::identity::FormationSecret;
use crate::transport::RelayProxy;

/// Everything that a node needs to start.
#[derive(Debug, Clone)]
pub struct Config {
    /// The secret of the formation.
    pub secret: FormationSecret,
    /// How peers are found, in addition to `static_peers`.
    pub discovery: Vec<Discovery>,
    /// Peers at known addresses.
    pub static_peers: Vec<StaticPeer>,
    /// Interfaces for mDNS, by name or address. `None`: all.
    pub mdns_interfaces: Option<Vec<String>>,
    /// Whether a node without documents becomes ready even if it cannot reach its peers.
    pub start_alone: bool,
    /// The ids of the secrets that the node trusts even if they were removed or retired.
    pub reinstated_secrets: Vec<String>,
    /// Whether HTTP clients and leaves wait until the program has applied a file with settings.
    pub awaits_apply: bool,
    /// The folder for all data.
    pub data_folder: DataFolder,
    /// Addresses for QUIC. Empty: all of IPv4 and IPv6.
    pub bind: Vec<IpAddr>,
    /// The UDP port of QUIC; 0 picks a free one.
    pub port: u16,
    /// URLs of relays, `http(s)://host[:port]`.
    pub relays: Vec<String>,
    /// The HTTP proxy for the relays.
    pub relay_proxy: Option<RelayProxy>,
    /// Whether this node connects to its static peers.
    pub is_gateway: bool,
    /// The nodes that connect to the static peers instead of this one. Empty for a gateway.
    #[cfg_attr(not(feature = "kubernetes"), allow(dead_code))]
    pub other_gateways: Vec<String>,
    /// Addresses at which this node can be reached from outside, `host:port` each.
    pub external_addresses: Vec<String>,
    /// Which collections may be sent to and received from which peers.
    pub link_scopes: LinkScopes,
    /// The name of this node's site. `None`: the network decides which peers are near.
    pub site: Option<String>,
    /// Limits for single peers, in bytes per second. The first match applies.
    pub peer_bandwidths: Vec<(PeerPattern, u64)>,
    /// The largest formation in which this node connects to all others, in nodes.
    pub max_peers: usize,
    /// Most leaves that are connected to this node.
    pub max_leaves: usize,
    /// The sync interval of a leaf. With `Some(None)` it stays connected, and with `None` its group decides.
    pub sync_interval: Option<Option<Duration>>,
    /// What a leaf calls its machine before its hubs.
    pub host_name: Option<HostName>,
    /// Memory for recently changed documents, in bytes (estimated).
    pub cache_bytes: usize,
    /// The collections that the node keeps.
    pub take: Take,
    /// The limit for the documents on disk.
    pub store_bytes_max: Option<u64>,
    /// The limit for the data folder while it has a copy of the store.
    pub compaction_bytes_max: Option<u64>,
    /// How long expired, purged and evicted content waits for a compaction.
    pub compaction_interval: Duration,
    /// The share of each leaf in the store. `None`: the default.
    pub leaf_store_bytes_max: Option<u64>,
    /// The share of each leaf in the space for blobs. `None`: the default.
    pub leaf_blob_bytes_max: Option<u64>,
    /// Limits for blobs.
    pub blob_limits: BlobLimits,
    /// When blobs are fetched and deleted.
    pub attachments: Attachments,
    /// Whether the data folder is lost when the node is replaced.
    pub is_ephemeral: bool,
    /// How long a node that stops hands over blobs. `None`: the default.
    pub handover: Option<Duration>,
}

/// Default of [`Config::handover`] for a node with replicas. A pod has 30 s to stop by default.
const HANDOVER_DEFAULT: Duration = Duration::from_secs(20);

/// How a node shares its blobs with the nodes whose names differ from its own only in the number at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplicaSettings {
    pub(crate) is_ephemeral: bool,
    /// Counts from the beginning of the shutdown.
    pub(crate) handover: Duration,
}

impl Config {
    /// Returns the sync interval of this device, in milliseconds. With 0 it stays connected, and with `None` its group decides.
    pub(crate) fn own_interval_ms(&self) -> Option<u64> {
        self.sync_interval.map(|interval| interval.unwrap_or_default().as_millis() as u64)
    }

    /// Returns `None` for a node that has no replicas, whatever its name is.
    pub(crate) fn replicas(&self) -> Option<ReplicaSettings> {
        let has_replicas =
            self.is_pod() || self.is_ephemeral || self.handover.is_some_and(|time| !time.is_zero());
        let handover = self.handover.unwrap_or(HANDOVER_DEFAULT);
        has_replicas.then_some(ReplicaSettings { is_ephemeral: self.is_ephemeral, handover })
    }

    /// Returns whether this node finds its peers in Kubernetes.
    #[must_use]
    pub fn is_pod(&self) -> bool {
        self.discovery.iter().any(|source| *source != Discovery::Mdns)
    }

    /// Returns whether a source other than the list of static peers can find peers.
    #[must_use]
    pub fn finds_peers(&self) -> bool {
        !self.discovery.is_empty()
    }
}

/// The share of each leaf in some space of a hub.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeafShare {
    chosen_bytes: Option<u64>,
    space_bytes: u64,
}

impl LeafShare {
    /// Returns the `chosen` share, or else one of the hub's `limit`, or of the disk that has `path`.
    pub(crate) fn new(chosen: Option<u64>, limit: Option<u64>, path: &Path) -> Self {
        // Some file systems report no size.
        let disk = rustix::fs::statvfs(path).map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize));
        let space = limit.into_iter().chain(disk.ok().filter(|bytes| *bytes > 0)).min();
        Self { chosen_bytes: chosen, space_bytes: space.unwrap_or(u64::MAX) }
    }

    /// Returns the share among these members. Can visit all of them.
    pub(crate) fn bytes(self, list: &MemberList) -> u64 {
        self.chosen_bytes.unwrap_or_else(|| default_share(self.space_bytes, list))
    }
}

/// Returns whether a setting means the node with this name. It can leave out the cluster, and letter case does not count.
pub(crate) fn is_listed_as(name: &str, listed: &str) -> bool {
    let host = name.split_once('/').map_or(name, |(_, host)| host);
    listed.eq_ignore_ascii_case(name) || listed.eq_ignore_ascii_case(host)
}

/// A way for a node to find peers without being given a list of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// Multicast DNS on the local networks.
    Mdns,
    /// The EndpointSlices of the cluster in which the node runs.
    #[cfg(feature = "kubernetes")]
    #[doc(alias("KubernetesDiscovery", "k8s-openapi"))]
    Kubernetes(KubernetesOptions),
}

/// When blobs are fetched and deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachments {
    /// When the blobs that documents reference are fetched, by collection.
    pub policies: Policies,
    /// The grace period: how long a blob stays that nothing references, in seconds. 0: forever.
    pub grace_secs: u64,
}

/// Default grace period of unreferenced blobs, in seconds: 7 days.
pub const BLOB_GRACE_SECS_DEFAULT: u64 = 604_800;

impl Default for Attachments {
    fn default() -> Self {
        Self { policies: Policies::default(), grace_secs: BLOB_GRACE_SECS_DEFAULT }
    }
}

impl Attachments {
    /// Returns the grace period in milliseconds; `None` if blobs are never deleted.
    #[must_use]
    pub fn grace_ms(&self) -> Option<u64> {
        (self.grace_secs > 0).then(|| self.grace_secs.saturating_mul(1_000))
    }
}

/// Limits for blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BlobLimits {
    /// Disk space of all blobs, in bytes. `None`: no limit.
    pub bytes_max: Option<u64>,
    /// Bandwidth in each direction, in bytes per second. `None`: no limit.
    pub bytes_per_second_max: Option<u64>,
}

/// Most relays of one formation.
pub const RELAYS_COUNT_MAX: usize = 5;
/// Default of [`Config::max_peers`].
pub const MAX_PEERS_DEFAULT: usize = 16;
/// Default of [`Config::cache_bytes`].
pub const CACHE_BYTES_DEFAULT: usize = limits::DOCUMENT_CACHE_BYTES_MAX;

/// Where a node keeps its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataFolder {
    /// The folder.
    pub path: PathBuf,
    /// The folder to use if `path` cannot be created or written.
    pub fallback: Option<PathBuf>,
}

/// Default of [`KubernetesOptions::label_selector`].
#[cfg(feature = "kubernetes")]
pub const K8S_LABEL_SELECTOR_DEFAULT: &str = "app=peat-mesh";

/// The address of the cluster's API server, and which EndpointSlices list the peers.
///
/// Each node must be named after its pod, and the Service must have a UDP port named `quic`. See
/// `examples/kubernetes.rs` for a complete program.
#[cfg(feature = "kubernetes")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubernetesOptions {
    /// The API server: `https://<host>:<port>`.
    pub api: String,
    /// The file that contains the service account's token. The node reloads it when it changes.
    pub token_file: PathBuf,
    /// The file that contains the API server's CA certificates. The node reloads it when it changes.
    pub ca_file: PathBuf,
    /// The namespace of the EndpointSlices. With `None`, the node reads it from `namespace_file`.
    pub namespace: Option<String>,
    /// The file with the namespace of the service account.
    pub namespace_file: PathBuf,
    /// The label selector of the EndpointSlices. The default is `app=peat-mesh`.
    pub label_selector: String,
    /// How long a watch lasts before the node renews it, in seconds. The minimum is 1, and the default is 60.
    /// The node notices a dead connection at most 5 seconds after that.
    pub watch_secs: u32,
}

#[cfg(feature = "kubernetes")]
impl KubernetesOptions {
    /// Uses the files of a service account, which every pod has in `/var/run/secrets/kubernetes.io/serviceaccount`.
    #[must_use]
    pub fn with_account(api: String, folder: &std::path::Path) -> Self {
        Self {
            api,
            token_file: folder.join("token"),
            ca_file: folder.join("ca.crt"),
            namespace: None,
            namespace_file: folder.join("namespace"),
            label_selector: K8S_LABEL_SELECTOR_DEFAULT.to_owned(),
            watch_secs: 60,
        }
    }
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::membership::Keyring;

    use super::*;

    #[test]
    fn share_of_a_leaf_is_a_part_of_the_limit_or_else_of_the_disk() {
        let folder = std::env::temp_dir();
        let disk = rustix::fs::statvfs(&folder).unwrap();
        let list = MemberList::new(&Keyring::of_secret(&[1; 32]).into());
        let share = |chosen, limit| LeafShare::new(chosen, limit, &folder).bytes(&list);
        assert_eq!(share(None, None), disk.f_blocks * disk.f_frsize / 4 * 3);
        assert_eq!(share(None, Some(1_000)), 750);
        assert_eq!(share(Some(900), Some(1_000)), 900);
    }
}
