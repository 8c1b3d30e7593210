//! [`Node`], the handle that programs and the HTTP server use, and the state that its clones share. The tasks behind it are
//! in `runtime`.

mod absent_peers;
mod apply;
mod blob_risks;
mod blocking;
pub(crate) mod budget;
mod clients;
mod clock;
pub(crate) mod compaction;
mod delivery;
mod device;
pub(crate) mod dispatcher;
pub(crate) mod erasures;
pub(crate) mod first_sync;
mod fleet;
mod former_keys;
mod groups;
mod hubs;
pub(crate) mod lives;
mod lost_settings;
mod members;
mod metered;
pub(crate) mod names;
mod prefixes;
pub(crate) mod publisher;
pub(crate) mod reads;
mod retention;
mod revoked_lines;
mod running;
pub(crate) mod schemas;
mod sleep;
pub(crate) mod space;
mod stored_identity;
mod sync;
pub(crate) mod take;
mod tokens;
mod too_old;
pub(crate) mod usage;

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use peat_mesh_core::access::Principal;
use peat_mesh_core::presence::Topology;
use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::sync::io::Event;
use peat_mesh_core::sync::{PeerView, Quarantined, Violations};
use peat_mesh_core::take::Eviction;
use peat_mesh_core::wire::{LeafHealth, SpaceUse};
use peat_mesh_core::write::{self, Committed, WriteOp, WriteOutcome, WriteQueue, WriteRequest};
use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use absent_peers::ForgetError;
pub(crate) use absent_peers::{AbsentPeers, ForgetOrder};
pub(crate) use apply::ApplyGate;
pub use apply::FileSettings;
pub use blocking::EarlierRevocation;
pub use clock::ClockStatus;
pub(crate) use clock::NodeClock;
pub use device::{DeviceConnection, DeviceStatus};
pub(crate) use fleet::{FleetView, invited_leaves};
pub use fleet::{LeafState, LeafStatus};
pub use groups::{
    AffectedEnrollment, ChosenDevice, DeviceChoice, EnrollmentInfo, GroupChange, GroupDevice, GroupInfo,
    GroupPreview, GroupSettings, NewEnrollment, PendingLeaf, Placement, RestoredMembers, RevokeOptions,
    SecretRetirement, enrollment_name,
};
pub(crate) use members::{LeafNews, MemberHandle, StoredMembers};
pub use members::{MemberError, MemberInfo, MemberSelection, Revocation};
pub(crate) use running::Running;
pub use sleep::SleepStatus;
pub(crate) use sync::{EngineQuery, EngineReply};
pub use tokens::TokenRecord;

use self::clients::Turns;
use self::dispatcher::Dispatcher;
use self::lives::Lives;
use self::publisher::Publisher;
use self::reads::{AnswerAccount, ReadMemory};
pub(crate) use crate::access::KnownRules;
use crate::blobs::api::Blobs;
use crate::blobs::uploads::Uploads;
use crate::blobs::{BlobSafety, BlobStore};
use crate::error::{ReadError, WriteError};
use crate::status::{Path, PeerDetails, PeerStatus, ReadinessCheck, Status};
use crate::tasks::spawn_blocking;
use crate::tokens::TokenKey;

/// A running node. Cloning is cheap, and all clones refer to the same node.
///
/// Call [`Node::shutdown`] before your program exits. If you drop the last clone instead, the node stops
/// immediately, and its peers notice only after a timeout.
///
/// # Examples
/// Two nodes on one machine, and a write that waits until both have it:
///
/// ```
/// # use peat_mesh_runtime as peat_mesh;
/// use peat_mesh::{FormationSecret, Node};
/// use serde_json::{Value, json};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// let secret = FormationSecret::generate();
/// let local = |name: &str| {
///     Node::builder(name, secret.clone())
///         .data_dir(folder.path().join(name))
///         .bind([127, 0, 0, 1].into())
///         .discovery([])
/// };
/// let depot = local("depot").start().await?;
/// let truck = local("truck").peers(&format!("depot@{}", depot.addresses()[0])).start().await?;
/// truck.wait_for_peer().await?;
///
/// truck.collection("orders")?.put("17", &json!({ "state": "done" })).replicas(2).await?;
/// let order = depot.collection::<Value>("orders")?.get("17").await?.ok_or("no order")?;
/// assert_eq!(order["state"], "done");
///
/// truck.shutdown().await;
/// depot.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    /// `None` in the node's own tasks, which must not keep the node running.
    running: Option<Arc<Running>>,
    /// The principal on whose behalf the node is used; `None` for the program itself.
    pub(crate) principal: Option<Arc<Principal>>,
    /// The client of the program that uses the node; `None` for the program itself.
    pub(crate) client: Option<Arc<str>>,
    /// The memory of the request that uses the node; `None` for the program itself.
    account: Option<Arc<AnswerAccount>>,
}

/// State that all clones of a node share.
pub(crate) struct Shared {
    pub(crate) name: NodeName,
    pub(crate) endpoint: EndpointId,
    pub(crate) device_id: String,
    /// Signs the tokens of HTTP clients.
    pub(crate) token_key: TokenKey,
    pub(crate) members: MemberHandle,
    pub(crate) started: Instant,
    pub(crate) clock: Arc<NodeClock>,
    /// `None` after the shutdown, so that the same folder can be opened again.
    pub(crate) store: RwLock<Option<Arc<dyn Store>>>,
    /// The starts of the store, which positions in its changes refer to.
    pub(crate) lives: Lives,
    pub(crate) names: names::KnownNames,
    pub(crate) absent_peers: AbsentPeers,
    pub(crate) blobs: Arc<dyn Blobs>,
    /// The store behind `blobs`. `None` in tests of a node without a runtime.
    pub(crate) blob_store: Option<BlobStore>,
    /// `None` like `blob_store`.
    pub(crate) blob_safety: Option<Arc<BlobSafety>>,
    pub(crate) compaction: compaction::CompactionHandle,
    pub(crate) commands: mpsc::Sender<WriterCommand>,
    pub(crate) changes: Arc<Publisher>,
    pub(crate) live: Arc<Dispatcher>,
    pub(crate) turns: Turns,
    pub(crate) space: space::SpaceMeter,
    pub(crate) retention: retention::RetentionState,
    /// Whether this node has caught up with a hub that sends all collections, at any time since its start.
    pub(crate) has_met_hub: AtomicBool,
    pub(crate) reads: Arc<ReadMemory>,
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) peers: watch::Receiver<Arc<Vec<PeerView>>>,
    pub(crate) fleet: watch::Receiver<FleetView>,
    pub(crate) sleep: crate::sleep::SleepHandle,
    /// `None` unless this node is a leaf that has measured itself.
    pub(crate) health: watch::Receiver<Option<Arc<LeafHealth>>>,
    /// `None` unless this node is a leaf.
    pub(crate) usage: Option<usage::UsageCounter>,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) faults: watch::Receiver<Arc<Violations>>,
    pub(crate) diagnostics: Arc<dyn Diagnostics>,
    pub(crate) known_rules: KnownRules,
    pub(crate) first_sync: first_sync::FirstSyncNote,
    pub(crate) apply: Arc<ApplyGate>,
    pub(crate) stopping: CancellationToken,
    /// HTTP servers of this node. They stop before everything else.
    pub(crate) servers: Mutex<JoinSet<()>>,
}

impl Shared {
    pub(crate) fn store(&self) -> Result<Arc<dyn Store>, ReadError> {
        let store = self.store.read().unwrap_or_else(PoisonError::into_inner);
        store.clone().ok_or(ReadError::Stopped)
    }

    /// Makes later calls of [`Shared::store`] fail.
    pub(crate) fn take_store(&self) -> Option<Arc<dyn Store>> {
        self.store.write().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The writer of a node, with the channels on which clients wait for their writes.
pub(crate) type NodeQueue = WriteQueue<oneshot::Sender<WriteOutcome>, oneshot::Sender<Vec<WriteOutcome>>>;

/// A command for the writer thread.
#[derive(Debug)]
pub(crate) enum WriterCommand {
    /// Write a document and send the outcome.
    Write { request: WriteRequest, reply: oneshot::Sender<WriteOutcome> },
    /// Write several documents in one commit and send the outcomes. If `is_atomic`, write nothing if one of them fails.
    WriteGroup { requests: Vec<WriteRequest>, is_atomic: bool, reply: oneshot::Sender<Vec<WriteOutcome>> },
    /// Pass a query on to the engine, after all commits before it.
    Query(EngineQuery),
    /// Change the taken collections, or evict another one.
    Take(take::TakeCommand),
    /// Do a step of a compaction between two commits.
    Step(compaction::WriterStep),
    /// Send what a leaf uses of its share of the store; `None` until that is counted.
    Share(NodeName, oneshot::Sender<Option<SpaceUse>>),
    /// Finish all accepted writes and end.
    Stop,
}

/// Information that only the modules of a running node have.
pub(crate) trait Diagnostics: Send + Sync {
    /// Returns the path of a connection.
    fn path(&self, conn: ConnId) -> Option<Path>;
    /// Returns what discovery knows about a peer.
    fn details(&self, peer: EndpointId) -> PeerDetails;
    /// Returns whether Kubernetes has listed a peer, and no longer does.
    fn is_removed(&self, _peer: EndpointId) -> bool {
        false
    }
    /// Returns the bound UDP sockets.
    fn bound_addresses(&self) -> Vec<SocketAddr>;
    /// Returns why only a restart can help. `None` for a node that works.
    fn stalled(&self) -> Option<String>;
    /// Returns the conditions of being ready.
    fn checks(&self) -> Vec<ReadinessCheck>;
    /// Returns why no relay works.
    fn relay_problem(&self) -> Option<String> {
        None
    }
    /// Returns the number of connections to peers since the start.
    fn connections_count(&self) -> u64 {
        0
    }
    /// Returns the collections that are not evicted yet, and those with documents that force spares.
    fn evictions(&self) -> [Vec<Eviction>; 2] {
        Default::default()
    }
    /// Switches the connections to peers on or off.
    fn set_online(&self, is_online: bool);
    /// Returns whether connections to peers are switched on.
    fn is_online(&self) -> bool;
}

impl Node {
    pub(crate) fn new(shared: Arc<Shared>, running: Option<Arc<Running>>) -> Self {
        Self { shared, running, principal: None, client: None, account: None }
    }

    /// Returns a clone that does not keep the node running.
    #[doc(hidden)]
    pub fn detached(&self) -> Self {
        Self { running: None, ..self.clone() }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Returns the name of this node.
    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.shared.name
    }

    /// Returns the id by which peers authenticate this node: its public key.
    #[must_use]
    pub fn endpoint_id(&self) -> EndpointId {
        self.shared.endpoint
    }

    /// Returns 32 hex digits that identify the device. They are derived from the name and the secret, so they
    /// remain the same after a restart.
    #[must_use]
    pub fn device_id(&self) -> &str {
        &self.shared.device_id
    }

    /// Returns how long the node has been running.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.shared.started.elapsed()
    }

    /// Returns the UDP sockets on which the node listens for peers.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.shared.diagnostics.bound_addresses()
    }

    /// Returns this node's blob store, which holds files and other binary data under the hash of their
    /// content.
    #[must_use]
    pub fn blobs(&self) -> &dyn Blobs {
        &*self.shared.blobs
    }

    /// Returns the resumable uploads; `None` in tests of a node without a runtime.
    #[doc(hidden)]
    #[must_use]
    pub fn uploads(&self) -> Option<&Arc<Uploads>> {
        self.shared.blob_store.as_ref().map(|blobs| &blobs.uploads)
    }

    /// Returns the state of this node and of its peers.
    #[must_use]
    pub fn status(&self) -> Status {
        let checks = self.checks();
        let faults = Arc::clone(&self.shared.faults.borrow());
        Status {
            is_ready: checks.iter().all(|check| check.ok),
            checks,
            stalled: self.stalled(),
            peers: self.peers(),
            violations: faults.broken_rules.clone(),
            quarantined: faults.quarantined.clone(),
        }
    }

    /// Returns the results of the readiness checks.
    #[must_use]
    pub fn checks(&self) -> Vec<ReadinessCheck> {
        let checks = self.shared.diagnostics.checks().into_iter();
        checks.chain(self.attachments_check()).chain(self.shared.apply.check()).collect()
    }

    /// Returns why the node is stuck and needs a restart, or `None` if it is working, even if it is not
    /// ready.
    #[must_use]
    pub fn stalled(&self) -> Option<String> {
        self.shared.diagnostics.stalled()
    }

    /// Returns whether someone has deleted or replaced the data folder of this running node. The check `store` has the details.
    #[doc(hidden)]
    #[must_use]
    pub fn has_lost_folder(&self) -> bool {
        self.shared.store().is_ok_and(|store| store.folder_loss().is_some())
    }

    /// Returns the documents that this node rejects from peers.
    #[must_use]
    pub fn quarantined(&self) -> Vec<Quarantined> {
        self.shared.faults.borrow().quarantined.clone()
    }

    /// Returns the name of a peer, if it is known.
    #[must_use]
    pub fn peer_name(&self, peer: EndpointId) -> Option<NodeName> {
        let peers = self.shared.peers.borrow();
        let known = peers.iter().find(|view| view.peer == peer).and_then(|view| view.name.clone());
        known.or_else(|| Some(self.member_list().invitation(peer)?.name().clone()))
    }

    /// Returns the state of all known peers, except for [leaves](Node::leaves) and for [absent
    /// peers](Node::absent_peers) from before the last restart.
    ///
    /// The node remembers the addresses that discovery finds, dials them, and reconnects automatically.
    #[must_use]
    #[doc(alias("PeerConnector", "StaticProvider"))]
    pub fn peers(&self) -> Vec<PeerStatus> {
        let views = Arc::clone(&self.shared.peers.borrow());
        views.iter().map(|view| self.peer_status(view)).collect()
    }

    fn peer_status(&self, view: &PeerView) -> PeerStatus {
        let diagnostics = &self.shared.diagnostics;
        let path = view.conn.and_then(|conn| diagnostics.path(conn));
        let now_ms = self.uptime().as_millis() as u64;
        let lag = (!view.in_sync).then(|| self.lag(view));
        let has_left = view.conn.is_none() && diagnostics.is_removed(view.listed_as);
        PeerStatus {
            lag,
            has_left,
            ..PeerStatus::new(view, path, diagnostics.details(view.listed_as), now_ms)
        }
    }

    /// Returns every known node of the formation, including those that are not connected to this one.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.shared.topology.borrow())
    }

    /// Takes the node offline, disconnecting it from all peers, or brings it back online. A node always
    /// starts online.
    ///
    /// Reads and writes keep working while the node is offline, and everything is merged later. Use this to
    /// spare an expensive link, or to test how your application behaves without a network.
    pub fn set_online(&self, is_online: bool) {
        self.shared.diagnostics.set_online(is_online);
    }

    /// Returns `false` after [`Node::set_online`] has switched the network off.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.shared.diagnostics.is_online()
    }

    /// Returns why this node cannot reach any of its relays, or `None` if it can reach one or has no relays.
    #[must_use]
    pub fn relay_problem(&self) -> Option<String> {
        self.shared.diagnostics.relay_problem()
    }

    /// Returns a stream of network events, such as peers that connect and disconnect, nodes that become
    /// unreachable, and partitions.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.shared.events.subscribe()
    }

    /// Converts a time in a [`Topology`] or an [`Event`] from milliseconds since the node started to
    /// milliseconds since 1970.
    #[must_use]
    pub fn wall_clock_ms(&self, since_start_ms: i64) -> i64 {
        self.now_ms() - self.uptime().as_millis() as i64 + since_start_ms
    }

    /// Returns a token that is canceled when the node begins to stop.
    #[must_use]
    pub fn stopping(&self) -> CancellationToken {
        self.shared.stopping.child_token()
    }

    /// Waits until the node fails, and returns the cause. You should then restart your program. After a
    /// shutdown, this never returns.
    pub async fn failed(&self) -> String {
        match &self.running {
            Some(running) => running.failed().await,
            None => std::future::pending().await,
        }
    }

    /// Stops the node, and releases its ports and files. [`Node::leave`] describes the steps.
    pub async fn shutdown(&self) {
        self.leave().await;
        if let Some(running) = &self.running {
            running.released().await;
        }
    }

    /// Stops the node like [`Node::shutdown`], but does not wait until its ports are free. Your process can
    /// exit once this returns.
    ///
    /// First, HTTP servers finish their requests, and the node writes all accepted writes to disk. It then
    /// spends up to 10 seconds sending connected peers what they are missing, and gives its replicas the
    /// blobs that only it has (see [`NodeBuilder::handover`](crate::NodeBuilder::handover)). Finally, it
    /// disconnects.
    pub async fn leave(&self) {
        if let Some(running) = &self.running {
            running.leave().await;
        }
    }

    /// Runs a task, such as an HTTP server, as a part of this node. It must end when the node begins to stop.
    #[doc(hidden)]
    pub fn add_server(&self, server: impl Future<Output = ()> + Send + 'static) {
        self.shared.servers.lock().unwrap_or_else(PoisonError::into_inner).spawn(server);
    }

    pub(crate) async fn write(&self, request: WriteRequest) -> Result<Committed, WriteError> {
        self.check_writable_id(&request.doc)?;
        let (reply, outcome) = oneshot::channel();
        self.order(WriterCommand::Write { request, reply }).await?;
        let outcome = outcome.await.map_err(|_| WriteError::Stopped)?;
        Ok(outcome.result?)
    }

    /// Writes several documents in one commit. On a full disk, deletes that are not atomic get several.
    pub(crate) async fn write_group(
        &self,
        requests: Vec<WriteRequest>,
        is_atomic: bool,
    ) -> Result<Vec<WriteOutcome>, WriteError> {
        requests.iter().try_for_each(|request| self.check_writable_id(&request.doc))?;
        let requests = if is_atomic { requests } else { self.prepare(requests) };
        let (reply, outcomes) = oneshot::channel();
        self.order(WriterCommand::WriteGroup { requests, is_atomic, reply }).await?;
        outcomes.await.map_err(|_| WriteError::Stopped)
    }

    /// Creates the changes of new documents here, because the single writer thread has the most to do.
    fn prepare(&self, requests: Vec<WriteRequest>) -> Vec<WriteRequest> {
        let Ok(store) = self.shared.store() else { return requests };
        let now_ms = self.now_ms().unsigned_abs();
        // After an eviction, a document is new here although peers have changes of earlier actors.
        let actor = write::actor(rand::random(), self.shared.endpoint.tag());
        let prepare = |request| write::prepare_put(request, &*store, actor, now_ms);
        requests.into_iter().map(prepare).collect()
    }

    async fn order(&self, command: WriterCommand) -> Result<(), WriteError> {
        self.shared.commands.send(command).await.map_err(|_| WriteError::Stopped)
    }

    /// Reads from the store on a thread that may block.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let store = self.shared.store()?;
        let done = spawn_blocking(move || read(&*store)).await;
        Ok(done.map_err(|_| ReadError::Stopped)??)
    }
}

/// Returns the views of the engine on all peers, for benches and tests.
#[cfg(feature = "internals")]
#[must_use]
pub fn peer_views(node: &Node) -> watch::Receiver<Arc<Vec<PeerView>>> {
    node.shared.peers.clone()
}

/// Writes a document and returns the size of its change, for benches.
#[cfg(feature = "internals")]
pub async fn put_bytes(
    node: &Node,
    doc: DocId,
    object: serde_json::Map<String, serde_json::Value>,
) -> Result<u64, WriteError> {
    let request = WriteRequest::of_client(doc, WriteOp::Put(object));
    Ok(node.write(request).await?.new.len() as u64)
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("name", self.name()).finish_non_exhaustive()
    }
}
