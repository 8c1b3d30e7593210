//! A running node. Only this module connects discovery, transport, store and blobs.
//!
//! ```text
//! discovery ──┐                             ┌── store
//!             ├─▶ driver (owns the engine) ─┤
//! transport ──┘          ▲                  └── writer (owns the document writer)
//!                        └── committed ─────────┘
//! ```
//!
//! Clients read directly from the store. The writer puts the writes of clients and of peers into common commits.

mod answers;
mod builder;
mod catch_up;
mod clock_log;
mod driver;
mod essential;
mod evictions;
mod folder;
mod lane;
mod member_file;
mod memory_limit;
mod parts;
mod preparing;
mod presence;
mod probes;
mod providers;
mod sources;
mod waits;
mod watchdog;
mod writer;

use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use iroh::endpoint::Connection;
use peat_mesh_core::NodeName;
use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::sync::Engine;
use peat_mesh_core::wire::Hello;
use peat_mesh_core::write::{self, DocumentWriter};
use peat_mesh_gossip::add_gossip;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, error, info, warn};

pub use builder::{Discovery, InvalidSetting, NodeBuilder, Setting};
pub use folder::FolderError;

use crate::blobs;
use crate::config::Config;
use crate::discovery;
use crate::identity::Identity;
use crate::node::lives::Lives;
use crate::node::names::KnownNames;
use crate::node::publisher::Publisher;
use crate::node::{KnownRules, MemberHandle, Node, NodeClock, Running, Shared, StoredMembers};
use crate::status::PeerStatus;
use crate::store::{OpenError, RedbStore};
use crate::tls;
use crate::transport::{BindError, Protocol, Transport, TransportSettings};

/// Events of connections that may wait for the driver.
const CONNECTION_EVENTS_COUNT_MAX: usize = 1024;
/// Changes that are kept for slow readers. A reader that is further behind continues from the store.
const CHANGES_COUNT_MAX: usize = 4096;
/// Events that are kept for slow subscribers. A subscriber that is further behind misses some.
const NODE_EVENTS_COUNT_MAX: usize = 256;
/// How long a node that stops waits for its peers to take what they lack, in milliseconds.
const LEAVE_MS_MAX: u64 = 10_000;
/// How long HTTP servers may take to stop, in milliseconds.
const SERVERS_MS_MAX: u64 = 11_000;

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Some settings are not valid.
    #[error("{}", list(.0))]
    Settings(Vec<InvalidSetting>),
    /// The data folder cannot be used.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The store cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The blobs cannot be opened.
    #[error(transparent)]
    Blobs(#[from] blobs::BlobOpenError),
    /// The member list cannot be read. Without it, the node would accept revoked keys.
    #[error("the file `members` in the data folder cannot be read: {0}")]
    Members(#[source] std::io::Error),
    /// The sockets cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The operating system could not start a thread.
    #[error("a thread could not be started: {0}")]
    Thread(#[source] std::io::Error),
}

fn list(errors: &[InvalidSetting]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

#[derive(Debug)]
struct NodeTasks {
    writer: writer::Writer,
    leave: oneshot::Sender<oneshot::Sender<()>>,
    parted: mpsc::Receiver<()>,
    blobs: blobs::BlobTasks,
    collector: blobs::GarbageCollector,
    safety: blobs::SafetyTask,
    stop_on_drop: DropGuard,
}

/// Opens the store, binds the sockets and starts to look for peers. Must be called in a Tokio runtime with more than one
/// thread.
///
/// # Errors
/// When the data folder, the store or a socket cannot be used. Nothing runs then.
pub(crate) async fn start(name: NodeName, config: Config) -> Result<Node, StartError> {
    let started = Instant::now();
    tls::use_one_provider();
    let identity = Identity::new(config.secret.clone(), name);
    let incarnation = Hello::incarnation(rand::random());
    let folder = folder::prepare(&config.data_folder)?;
    let database = RedbStore::open(&folder.join("automerge"))?.with_bytes_max(config.store_bytes_max);
    let list = member_file::load(&folder, config.secret.keyring()).map_err(StartError::Members)?;
    let members = watch::Sender::new(Arc::clone(&list));
    let store_id = database.id();
    let fingerprints = database.take_fingerprints()?;
    let database = Arc::new(database);
    let store: Arc<dyn Store> = database.clone();
    if let Some(bytes) = memory_limit::read() {
        peat_mesh_core::memory::set_process_limit(bytes);
    }
    let actor = write::actor(rand::random(), identity.endpoint_id().tag());
    let mut engine = Engine::new(identity.endpoint_id(), fingerprints, rand::random());
    let clock = Arc::new(NodeClock::default());
    clock.state.send_replace(engine.load_clock(&*store, config.secret.can_sign(), clock.reading())?);
    let document_writer = DocumentWriter::new(&*store, actor)?
        .with_cache_bytes(config.cache_bytes)
        .with_rights(identity.keys.rights());
    let (last_seq, now_ms) = (document_writer.last_seq(), clock.now_ms().unsigned_abs());
    let lives = Lives::start(&folder.join("automerge"), store_id, last_seq, identity.endpoint_id(), now_ms);
    let mut document_writer = document_writer.with_first_seq(lives.first_seq());
    engine.load_rules(&*store)?;
    let order = document_writer.configure_take(&*store, config.take.clone())?;
    engine.set_take(order.clone());
    engine.load_meetings(&*store)?;
    let known_rules = KnownRules::new(!engine.fingerprints().is_empty());
    debug!(
        documents = engine.fingerprints().len(),
        ms = started.elapsed().as_millis() as u64,
        "store opened"
    );

    let documents = Arc::clone(&store);
    let blobs =
        blobs::open(&folder.join("blobs"), documents, config.attachments.clone(), config.blob_limits).await?;
    if config.secret.can_sign() {
        blobs.fetch_from_devices(members.subscribe());
    }

    if !config.is_gateway {
        info!("Static peers are left to the gateways, and this node is not one of them");
    }
    let (events, connection_events) = mpsc::channel(CONNECTION_EVENTS_COUNT_MAX);
    let (blob_connections, asked_for_blobs) = mpsc::channel(blobs::WAITING_CONNECTIONS_COUNT_MAX);
    let settings = TransportSettings {
        identity: identity.clone(),
        members: members.subscribe(),
        incarnation,
        bind: config.bind.clone(),
        port: config.port,
        relays: config.relays.clone(),
        external: config.external_addresses.clone(),
        protocols: blob_protocols(&blob_connections),
        locality: sources::locality(&config, &identity),
    };
    let starting = async {
        let network = Transport::bind(settings, events).await?;
        let sources = sources::make(&config, &identity, incarnation, &network.bound_addresses());
        Ok((network, sources))
    };
    let (network, sources) = match starting.await {
        Ok(started) => started,
        Err(error) => {
            blobs.close().await;
            return Err(error);
        }
    };
    let discovery = discovery::start(sources, identity.endpoint_id());
    let probes = Arc::new(probes::NodeProbes::new(
        Arc::clone(&store),
        network.bound_addresses(),
        network.live(),
        network.relays(),
        discovery.statuses(),
        blobs.health(),
    ));
    let stopping = CancellationToken::new();
    let providers = providers::Connected {
        opener: network.opener(),
        probes: Arc::clone(&probes),
        stopping: stopping.clone(),
    };
    let (blob_store, blobs) = blobs.start(Arc::new(providers), asked_for_blobs);
    info!(
        iroh_endpoint_id = %identity.endpoint_id().short(),
        "Iroh blob store ready (blobs + automerge sync)"
    );

    let changes = Arc::new(Publisher::new(&*store, CHANGES_COUNT_MAX));
    changes.set_taken(order.take);
    changes.set_gaps(document_writer.gaps());
    changes.revoke(config.secret.revoked_names());
    probes.set_evictions(engine.evictions());
    let node_events = broadcast::Sender::new(NODE_EVENTS_COUNT_MAX);
    let (peers, peers_seen) = watch::channel(Arc::default());
    let (topology, topology_seen) = watch::channel(Arc::default());
    let (faults, faults_seen) = watch::channel(Arc::default());
    let stop = CancellationToken::new();
    let (leave, leaving) = oneshot::channel();
    let references = blob_store.clone();
    let safety = blob_store.safety(identity.name().clone(), config.replicas(), peers_seen.clone());
    let (writer, channels) = writer::start(
        Arc::clone(&store),
        document_writer,
        Arc::clone(&clock),
        Arc::clone(&changes),
        probes.store_problem(),
        probes.writer(),
        Box::new(move |indexed| references.record_references(indexed)),
    )
    .map_err(StartError::Thread)?;
    let (additions, added_members) = mpsc::channel(1);
    let stored = watch::Sender::new(StoredMembers { list: Arc::clone(&list), failure: None });
    let (secret, rights) = (config.secret.clone(), identity.keys.rights());
    let shared = Arc::new(Shared {
        members: MemberHandle {
            secret,
            rights,
            additions,
            list: members.subscribe(),
            stored: stored.subscribe(),
        },
        name: identity.name().clone(),
        endpoint: identity.endpoint_id(),
        device_id: identity.device_id(),
        token_key: identity.secret().token_key(),
        started,
        clock: Arc::clone(&clock),
        store: RwLock::new(Some(Arc::clone(&store))),
        lives,
        names: KnownNames::load(&folder.join("automerge")),
        blobs: Arc::new(blob_store.clone()),
        blob_store: Some(blob_store.clone()),
        blob_safety: Some(Arc::clone(&safety)),
        commands: channels.writes,
        changes,
        live: Arc::default(),
        turns: Default::default(),
        reads: Arc::default(),
        events: node_events.clone(),
        peers: peers_seen,
        topology: topology_seen,
        faults: faults_seen,
        diagnostics: Arc::clone(&probes) as Arc<_>,
        known_rules,
        stopping: stopping.clone(),
        servers: Mutex::default(),
    });
    let collector =
        blob_store.collect_garbage(providers::missing_documents(Node::new(Arc::clone(&shared), None)));
    let safety = safety.start(providers::blob_start(&config, engine.fingerprints().is_empty(), &probes));
    let me = identity.endpoint_id();
    let engine = engine.announcing(presence::me(identity.name(), &config, incarnation));
    let mut engine = add_gossip(engine, me, config.max_peers);
    engine.set_relayed(!config.relays.is_empty());
    engine.set_link_scopes(config.link_scopes.clone());
    engine.keep(sources::kept(&config, &identity));
    engine.set_members(list, identity.keys.rights());
    let driver = driver::Driver {
        name: identity.name().clone(),
        engine,
        started,
        clock,
        start_alone: config.start_alone,
        is_pod: config.is_pod(),
        members,
        added_members,
        network,
        discovery,
        merges: channels.merges,
        notes: channels.notes,
        store,
        database,
        evictions: evictions::EvictTasks::new(Node::new(Arc::clone(&shared), None)),
        parts_folder: folder.join("parts"),
        probes,
        node_events,
        peers,
        topology,
        faults,
    };
    let (parting, parted) = mpsc::channel(1);
    tokio::spawn(member_file::keep(folder, driver.members.subscribe(), stored, parting.clone()));
    let orders = driver::Orders { leaving, stop: stop.clone(), parted: parting };
    let ended = CancellationToken::new();
    let end = ended.clone().drop_guard();
    let driver = tokio::spawn(driver.run(connection_events, channels.committed, orders));
    tokio::spawn(async move {
        if let Err(error) = driver.await
            && error.is_panic()
        {
            error!("The engine panicked; this is a bug: {error}");
        }
        drop(end);
    });
    info!(node_id = %identity.name(), device_id = %identity.device_id(), "Mesh started");
    let parts =
        NodeTasks { writer, leave, parted, blobs, collector, safety, stop_on_drop: stop.drop_guard() };
    let node = Node::new(Arc::clone(&shared), None);
    node.add_server(node.clone().keep_names());
    node.add_server(node.clone().share_revoked_names());
    node.add_server(node.clone().adopt_own_documents());
    let running = Running::new(Box::pin(async move { parts.leave(&node).await }), stopping, ended);
    Ok(Node::new(shared, Some(Arc::new(running))))
}

impl NodeTasks {
    async fn leave(self, node: &Node) {
        let begun = tokio::time::Instant::now();
        node.shared().stopping.cancel();
        let mut servers =
            std::mem::take(&mut *node.shared().servers.lock().unwrap_or_else(PoisonError::into_inner));
        let served = async { while servers.join_next().await.is_some() {} };
        // Each server limits the time of its requests. This timeout is for one that hangs.
        if timeout(Duration::from_millis(SERVERS_MS_MAX), served).await.is_err() {
            error!("The HTTP server did not stop in time and is aborted");
        }
        servers.shutdown().await;
        self.collector.shutdown().await;
        self.safety.shutdown().await;
        let handover = async {
            if let Some(safety) = &node.shared().blob_safety {
                safety.hand_over(begun).await;
            }
        };
        tokio::join!(drain(node, self.leave), handover);
        // The driver ends after the writer, so that peers get the last acknowledged writes.
        if !self.writer.stop().await {
            drop(self.stop_on_drop);
        }
        // The channel carries no message. It closes after the disconnect from all peers.
        let mut parted = self.parted;
        let _ = parted.recv().await;
        // No peer can request blobs any more.
        self.blobs.shutdown().await;
        if let Some(store) = node.shared().take_store() {
            // Fails if closing panics, which the log reports.
            let _ = tokio::task::spawn_blocking(move || store.close()).await;
        }
        info!("Mesh stopped node_id={}", node.name());
    }
}

/// Waits until the connected peers have the documents of this node.
async fn drain(node: &Node, leave: oneshot::Sender<oneshot::Sender<()>>) {
    let (done, peers_have_it) = oneshot::channel();
    // Sending fails if the driver has ended already.
    if leave.send(done).is_ok() && timeout(Duration::from_millis(LEAVE_MS_MAX), peers_have_it).await.is_err()
    {
        let lacks = |peer: &PeerStatus| peer.is_connected() && !peer.is_in_sync();
        let behind: Vec<_> =
            node.peers().iter().filter(|peer| lacks(peer)).map(PeerStatus::display_name).collect();
        warn!(
            "Stopped before these peers were in sync: {behind:?}. They get the rest when this node runs again"
        );
    }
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
