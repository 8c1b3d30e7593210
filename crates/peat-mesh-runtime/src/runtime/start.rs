//! Starts a node: opens its folder, connects it to the network, and joins both through the writer and the driver.

use std::sync::{Arc, Mutex, RwLock};
use std::time::Instant;

use peat_mesh_core::NodeName;
use peat_mesh_core::open::NodeCore;
use peat_mesh_core::store::Store;
use peat_mesh_core::wire::Hello;
use tokio::runtime::Handle;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::compaction::Compactor;
use super::network::{self, NetworkParts};
use super::opening::{self, OpenedFolder};
use super::parting::PartingFiles;
use super::stop::NodeTasks;
use super::trials::HubTrials;
use super::writer::{StoreShare, WriterThread};
use super::{
    StartError, driver, ended_secrets, evictions, fleet, fleet_files, folder, health, member_file, providers,
    receipts, renewing,
};
use crate::config::Config;
use crate::identity::Identity;
use crate::node::compaction::CompactionHandle;
use crate::node::first_sync::FirstSyncNote;
use crate::node::names::KnownNames;
use crate::node::publisher::Publisher;
use crate::node::space::SpaceMeter;
use crate::node::usage::UsageCounter;
use crate::node::{AbsentPeers, ApplyGate, KnownRules, MemberHandle, Node, Running, Shared, StoredMembers};
use crate::store::StartupProgress;
use crate::transport::tls;

/// Changes that are kept for slow readers. A reader that is further behind continues from the store.
const CHANGES_COUNT_MAX: usize = 4096;
/// Events that are kept for slow subscribers. A subscriber that is further behind misses some.
const NODE_EVENTS_COUNT_MAX: usize = 256;

/// Opens the store, binds the sockets and starts to look for peers. Must be called in a Tokio runtime with more than one
/// thread.
///
/// # Errors
/// When the data folder, the store or a socket cannot be used. Nothing runs then.
pub(super) async fn start(
    mut name: NodeName,
    mut config: Config,
    progress: StartupProgress,
) -> Result<Node, StartError> {
    let started = Instant::now();
    tls::use_one_provider();
    let guard = folder::prepare(&config.data_folder)?;
    let folder = guard.folder().to_owned();
    progress.begin(config.secret.enrolled_name(&folder).as_ref().unwrap_or(&name).as_str());
    // The identity of a device depends on its writes. The lock of the store also keeps a second process from changing it.
    let database = opening::open_store(&config, &guard, &progress)?;
    ended_secrets::leave_out(&folder, &database, &name, &mut config)?;
    let was_ready_empty = FirstSyncNote::exists(&database, &config)?;
    config.start_alone |= was_ready_empty;
    let leaf = renewing::begin(&folder, &database, &mut name, &mut config).map_err(StartError::Membership)?;
    progress.set_name(name.as_str());
    let identity = Identity::new(config.secret.clone(), name);
    let incarnation = Hello::incarnation(rand::random());
    let OpenedFolder { database, list, core, clock, lives } = opening::open(
        &config,
        &identity,
        (&folder, leaf.as_ref().map(|leaf| &leaf.kept)),
        incarnation,
        (started, database),
    )?;
    let NodeCore { engine, queue, take, .. } = core;
    let store: Arc<dyn Store> = database.clone();
    let compaction = CompactionHandle::new(database.scrub_pending()?);
    let members = watch::Sender::new(Arc::clone(&list));
    let stopping = CancellationToken::new();
    let NetworkParts { network, connection_events, discovery, probes, blob_store, blobs, sleep } =
        network::connect(&config, &identity, incarnation, &guard, &store, &members, &stopping).await?;
    sleep.publish(engine.sleep());
    progress.end();

    let changes = Arc::new(Publisher::new(&*store, queue.writer(), CHANGES_COUNT_MAX));
    changes.set_taken(take);
    changes.revoke(config.secret.revoked_names());
    probes.set_evictions(&engine);
    let node_events = broadcast::Sender::new(NODE_EVENTS_COUNT_MAX);
    let (peers, peers_seen) = watch::channel(Arc::default());
    let (fleet, fleet_seen) = watch::channel(Default::default());
    let (health, health_seen) = watch::channel(None);
    let (confirmation, confirmations) = watch::channel(None);
    let (topology, topology_seen) = watch::channel(Arc::default());
    let (faults, faults_seen) = watch::channel(Arc::default());
    let stop = CancellationToken::new();
    let (leave, leaving) = oneshot::channel();
    let references = blob_store.clone();
    let safety = blob_store.safety(identity.name().clone(), config.replicas(), peers_seen.clone());
    let (mut writer, channels) = WriterThread::new(
        queue,
        Arc::clone(&store),
        Arc::clone(&clock),
        Arc::clone(&changes),
        Handle::current(),
    );
    writer.share = StoreShare::new(&config, Arc::clone(&database), members.subscribe());
    writer.problem = probes.store_problem();
    writer.host.progress = probes.writer();
    writer.on_indexed = Box::new(move |indexed| references.record_references(indexed));
    let writer = writer.spawn(channels.writes.clone(), Handle::current()).map_err(StartError::Thread)?;
    let (additions, added_members) = mpsc::channel(1);
    let (forget, forget_orders) = mpsc::channel(1);
    let stored = watch::Sender::new(StoredMembers { list, failure: None });
    let pending = watch::Sender::new(Arc::clone(engine.pending_devices()));
    let (trials, orders) = watch::channel(None);
    let trying =
        leaf.as_ref().map(|leaf| HubTrials { kept: leaf.kept.clone(), asker: network.asker() }.run(orders));
    let in_group = leaf.as_ref().filter(|leaf| leaf.kept.group().is_some());
    let rights = in_group.map_or_else(|| identity.keys.rights(), |leaf| leaf.kept.present_rights());
    let keeper =
        leaf.map(|leaf| renewing::MembershipKeeper::new(leaf, &config, folder.clone(), network.asker()));
    let news = keeper.as_ref().map_or_else(|| watch::channel(Default::default()).1, |keeper| keeper.news());
    let (keeper, keeping) =
        keeper.map(|keeper| keeper.start(peers_seen.clone(), engine.interval_note())).unzip();
    let shared = Arc::new(Shared {
        members: MemberHandle {
            secret: config.secret.clone(),
            rights,
            has_relays: !config.relays.is_empty(),
            invited: identity.keys.rights(),
            pending: pending.subscribe(),
            news,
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
        absent_peers: AbsentPeers::load(&*store, &config, identity.name(), forget),
        blobs: Arc::new(blob_store.clone()),
        blob_store: Some(blob_store.clone()),
        blob_safety: Some(Arc::clone(&safety)),
        compaction,
        commands: channels.writes,
        changes,
        live: Arc::default(),
        turns: Default::default(),
        space: SpaceMeter::new(&database, config.is_ephemeral),
        retention: Default::default(),
        has_met_hub: Default::default(),
        reads: Arc::default(),
        events: node_events.clone(),
        peers: peers_seen,
        fleet: fleet_seen.clone(),
        sleep: sleep.clone(),
        health: health_seen.clone(),
        usage: identity.keys.rights().is_leaf().then(|| UsageCounter::open(&folder, network.meter())),
        topology: topology_seen,
        faults: faults_seen,
        diagnostics: Arc::clone(&probes) as Arc<_>,
        known_rules: KnownRules::new(!engine.fingerprints().is_empty()),
        first_sync: FirstSyncNote::new(&config, engine.fingerprints().is_empty() && !was_ready_empty),
        apply: Arc::new(ApplyGate::new(config.awaits_apply)),
        stopping: stopping.clone(),
        servers: Mutex::default(),
    });
    let collecting = Node::new(Arc::clone(&shared), None);
    let expecting = collecting.clone();
    let collector = blob_store.collect_garbage(
        providers::missing_documents(collecting.clone()),
        Box::new(move || collecting.waiting_leaves()),
        Box::new(move || !expecting.absent_peers().is_empty()),
    );
    let safety_state = Arc::clone(&safety);
    let safety = safety.start(providers::blob_start(&config, engine.fingerprints().is_empty(), &probes));
    let parts_folder = folder.join("parts");
    let compactor = Compactor::new(
        Node::new(Arc::clone(&shared), None),
        Arc::clone(&database),
        blob_store.clone(),
        parts_folder.clone(),
        config.compaction_interval,
    );
    let meter = shared.members.rights.is_leaf().then(|| health::HealthMeter {
        node: Node::new(Arc::clone(&shared), None),
        database: Arc::clone(&database),
        folder: folder.clone(),
        policies: config.attachments.policies.clone(),
        writer: probes.writer(),
        host: config.host_name.clone(),
        own_interval_ms: config.own_interval_ms(),
        confirmations,
        health,
    });
    let (missing_files, missing_files_seen) = watch::channel(None);
    let driver = driver::Driver {
        name: identity.name().clone(),
        engine,
        started,
        clock,
        is_pod: config.is_pod(),
        apply: Arc::clone(&shared.apply),
        fleet: fleet::FleetPublisher::new(network.live(), fleet),
        stored_fleet: fleet_files::load(&folder, identity.name(), &shared.lives, &*store),
        receipts: receipts::ReceiptWorker::new(Arc::clone(&store), blob_store.clone()),
        parting: PartingFiles::new(sleep, Arc::clone(&safety_state)),
        health: health_seen,
        confirmation,
        members,
        added_members,
        forget_orders,
        pending,
        keeper,
        trials,
        waiting_files: blob_store.leaves_over_share(),
        missing_files: missing_files_seen,
        network,
        discovery,
        merges: channels.merges,
        notes: channels.notes,
        store,
        database,
        evictions: evictions::EvictTasks::new(Node::new(Arc::clone(&shared), None)),
        parts_folder,
        probes,
        node_events,
        peers,
        topology,
        faults,
    };
    let (parting, parted) = mpsc::channel(1);
    tokio::spawn(fleet_files::keep(folder.clone(), shared.lives.clone(), fleet_seen, parting.clone()));
    tokio::spawn(member_file::keep(folder, driver.members.subscribe(), stored, parting.clone()));
    let orders = driver::Orders { leaving, stop: stop.clone(), parted: parting };
    let ended = spawn_driver(driver.run(connection_events, channels.committed, orders));
    info!(node_id = %identity.name(), device_id = %identity.device_id(), "Mesh started");
    let parts =
        NodeTasks { writer, leave, parted, blobs, collector, safety, stop_on_drop: stop.drop_guard() };
    let node = Node::new(Arc::clone(&shared), None);
    node.add_server(compactor.run());
    node.add_server(folder::watch(node.clone(), guard));
    if let Some(keeping) = keeping {
        let stopping = stopping.clone();
        node.add_server(async move { _ = stopping.run_until_cancelled(keeping).await });
    }
    if let Some(trying) = trying {
        let stopping = stopping.clone();
        node.add_server(async move { _ = stopping.run_until_cancelled(trying).await });
    }
    if let Some(meter) = meter {
        node.add_server(meter.run());
    }
    if node.shared().first_sync.is_due() {
        node.add_server(node.clone().note_first_sync_when_met());
    }
    if node.can_invite() {
        let (stopping, publishing) = (stopping.clone(), blob_store.publish_missing_files(missing_files));
        node.add_server(async move { _ = stopping.run_until_cancelled(publishing).await });
    }
    node.add_server(node.clone().keep_names());
    node.add_server(node.clone().remember_peers());
    node.add_server(node.clone().note_first_hub());
    node.add_server(node.clone().watch_space());
    node.add_server(node.clone().warn_of_old_nodes());
    node.add_server(node.clone().keep_retention());
    node.add_server(node.clone().log_dropped_writes());
    node.add_server(node.clone().share_revoked_names());
    node.add_server(node.clone().share_former_keys());
    node.add_server(node.clone().adopt_own_documents());
    let running = Running::new(Box::pin(async move { parts.leave(&node).await }), stopping, ended);
    Ok(Node::new(shared, Some(Arc::new(running))))
}

/// Runs the driver. Returns a token that is canceled when it has ended, also by a panic.
fn spawn_driver(driver: impl Future<Output = ()> + Send + 'static) -> CancellationToken {
    let ended = CancellationToken::new();
    let end = ended.clone().drop_guard();
    let driver = tokio::spawn(driver);
    tokio::spawn(async move {
        if let Err(error) = driver.await
            && error.is_panic()
        {
            error!("The engine panicked; this is a bug: {error}");
        }
        drop(end);
    });
    ended
}
