//! The second step of a start: binds the sockets, and starts discovery and the blobs, which use them.

use std::sync::Arc;

use iroh::endpoint::Connection;
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::store::Store;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{StartError, probes, providers, sources};
use crate::blobs;
use crate::config::{Config, LeafShare};
use crate::discovery::{self, RunningSources};
use crate::files::guard::FolderGuard;
use crate::identity::Identity;
use crate::sleep::SleepHandle;
use crate::transport::{Protocol, TrafficMeter, Transport, TransportEvent, TransportSettings};

/// Events of connections that may wait for the driver.
const CONNECTION_EVENTS_COUNT_MAX: usize = 1024;

/// The parts of a node that face its peers.
pub(super) struct NetworkParts {
    pub(super) network: Transport,
    pub(super) connection_events: mpsc::Receiver<TransportEvent>,
    pub(super) discovery: RunningSources,
    pub(super) probes: Arc<probes::NodeProbes>,
    pub(super) blob_store: blobs::BlobStore,
    pub(super) blobs: blobs::BlobTasks,
    pub(super) sleep: SleepHandle,
}

pub(super) async fn connect(
    config: &Config,
    identity: &Identity,
    incarnation: u64,
    guard: &Arc<FolderGuard>,
    store: &Arc<dyn Store>,
    members: &watch::Sender<Arc<MemberList>>,
    stopping: &CancellationToken,
) -> Result<NetworkParts, StartError> {
    let (folder, documents) = (guard.folder(), Arc::clone(store));
    let blobs =
        blobs::open(&folder.join("blobs"), guard, documents, config.attachments.clone(), config.blob_limits)
            .await?;
    blobs.set_ephemeral(config.is_ephemeral);
    if config.secret.can_sign() {
        blobs.fetch_from_devices(members.subscribe());
        blobs.limit_leaves(
            members.subscribe(),
            LeafShare::new(config.leaf_blob_bytes_max, config.blob_limits.bytes_max, &folder.join("blobs")),
        );
    }
    let rights = identity.keys.rights();
    if rights.is_leaf() {
        blobs.act_as_leaf(rights.clone()).await;
    }
    if rights.is_leaf() && !rights.write().is_empty() {
        blobs.deliver_to_hubs().await;
    }

    if !config.is_gateway {
        info!("Static peers are left to the gateways, and this node is not one of them");
    }
    let (events, connection_events) = mpsc::channel(CONNECTION_EVENTS_COUNT_MAX);
    let (blob_connections, asked_for_blobs) = mpsc::channel(blobs::WAITING_CONNECTIONS_COUNT_MAX);
    let sleep = SleepHandle::new(rights.is_leaf());
    let settings = TransportSettings {
        identity: identity.clone(),
        members: members.subscribe(),
        incarnation,
        bind: config.bind.clone(),
        port: config.port,
        relays: config.relays.clone(),
        relay_proxy: config.relay_proxy.clone(),
        external: config.external_addresses.clone(),
        protocols: blob_protocols(&blob_connections),
        locality: sources::locality(config, identity),
        sleep: sleep.clone(),
        meter: if rights.is_leaf() { TrafficMeter::new() } else { TrafficMeter::default() },
    };
    let network = match Transport::bind(settings, events).await {
        Ok(network) => network,
        Err(error) => {
            blobs.close().await;
            return Err(error.into());
        }
    };
    let sources = sources::make(config, identity, incarnation, &network.bound_addresses(), &sleep);
    let discovery = discovery::start(sources, identity.endpoint_id());
    let probes = Arc::new(probes::NodeProbes::new(
        Arc::clone(store),
        network.bound_addresses(),
        network.live(),
        network.relays(),
        discovery.statuses(),
        blobs.health(),
    ));
    let providers = providers::Connected {
        opener: network.opener(),
        store: Arc::downgrade(store),
        probes: Arc::clone(&probes),
        stopping: stopping.clone(),
        sleep: sleep.clone(),
    };
    let (blob_store, blobs) = blobs.start(Arc::new(providers), asked_for_blobs);
    info!(
        iroh_endpoint_id = %identity.endpoint_id().short(),
        "Iroh blob store ready (blobs + automerge sync)"
    );
    Ok(NetworkParts { network, connection_events, discovery, probes, blob_store, blobs, sleep })
}

/// Returns the protocols for blobs.
fn blob_protocols(connections: &mpsc::Sender<Connection>) -> Vec<Protocol> {
    let protocol =
        |alpn, streams_count_max| Protocol { alpn, connections: connections.clone(), streams_count_max };
    vec![
        protocol(blobs::ALPN, blobs::STREAMS_COUNT_MAX),
        protocol(blobs::FIND_ALPN, blobs::QUESTIONS_COUNT_MAX),
    ]
}
