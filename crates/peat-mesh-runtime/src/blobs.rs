//! Blobs: files and other bytes, each named by the BLAKE3 hash of its content.
//!
//! In: content to store, and connections from and to authenticated peers. Out: content, verified against its hash.
//!
//! ```text
//! client ─▶ stored ─▶ serve ═══ network ═══▶ fetch ─▶ stored ─▶ read ─▶ client
//! ```
//!
//! This file joins the parts, and `open` opens their folder after its `recovery`. Each part uses only those below it:
//!
//! - `erasure`: removes the blobs of erased documents.
//! - `uploads`: joins the requests of a resumable upload.
//! - `health`: notices when the store fails.
//! - `missing`: finds the devices whose files have not arrived yet.
//! - `claiming`: finds the blobs that are fetched without a policy.
//! - `safety`: copies the blobs of peers, hands blobs over to replicas, delivers those of a leaf, and names those at risk.
//! - `gc`: fetches blobs that documents reference, and deletes unreferenced ones.
//! - `copies`: waits until enough nodes have the blobs of a write.
//! - `serve`, `read`: send a blob to a peer, and to a client.
//! - `fetch`: gets blobs from peers, and repairs corrupt ones.
//! - `leaves`: what hubs have said about the blobs of a leaf, the messages for that, and the space of each leaf at a hub.
//! - `find`, `providers`: ask peers whether they have a blob, and connect to them.
//! - `claims`: the missing blobs that devices have brought, or that this node has lost.
//! - `hidden`: the erased blobs that wait for their removal.
//! - `mirror`: the missing blobs that peers have, where no policy is set.
//! - `holders`: which other nodes are known to have which blobs.
//! - `stored`: the blobs on this node.
//! - `files`: the formats on disk and on the wire. Uses iroh-blobs.
//! - `throttle`, `quota`, `chunks`: limits for the transfer rate and for the disk space, and sets of BLAKE3 chunks.
//! - `api`: the public API.

pub(crate) mod api;
mod chunks;
mod claiming;
mod claims;
mod copies;
pub(crate) mod erasure;
mod fetch;
mod files;
mod find;
mod footprint;
mod gc;
mod health;
mod hidden;
mod holders;
mod leaves;
mod mirror;
mod missing;
mod open;
mod proof;
mod providers;
mod quota;
mod read;
mod recovery;
mod safety;
mod sending;
mod serve;
mod stored;
mod throttle;
pub(crate) mod uploads;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use iroh::endpoint::Connection;
use peat_mesh_core::NodeName;
use peat_mesh_core::index::blob_refs::Policy;
use peat_mesh_core::membership::{MemberList, MemberRights};
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::wire::SpaceUse;
use peat_mesh_core::write::Indexed;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

pub(crate) use claiming::sender;
pub(crate) use copies::BlobCopies;
pub use files::ALPN;
pub use find::{FIND_ALPN, QUESTIONS_COUNT_MAX};
pub(crate) use footprint::BlobFootprint;
pub use gc::{GarbageCollector, HasAbsentPeers, MissingDocuments, WaitingLeaves};
pub use health::BlobHealth;
pub use open::BlobOpenError;
pub(crate) use open::open;
pub use providers::{LeafAccess, Provider, Providers};
pub(crate) use safety::{BlobSafety, BlobStart, SafetyTask, are_replicas};
pub use serve::STREAMS_COUNT_MAX;

use self::api::{
    Blob, BlobCounts, BlobError, BlobHash, BlobPage, BlobProvider, BlobReader, BlobState, Blobs, Fetching,
    Retention,
};
use self::claiming::Claimant;
use self::fetch::{BlobFetch, Fetcher, Jobs};
use self::gc::delete::Sweeper;
use self::gc::references::References;
use self::hidden::HiddenBlobs;
use self::leaves::deliveries::{Deliveries, OFFERED};
use self::serve::ServedBlobs;
use self::stored::corruption::RepairOrders;
use self::stored::{PINNED, StoredBlobs, UNREFERENCED};
use self::throttle::Throttle;
use self::uploads::{FoundPart, UploadJob, Uploads};
use crate::config::LeafShare;
use crate::config::{BlobLimits, ReplicaSettings};

/// Most connections of peers that wait to be served.
pub const WAITING_CONNECTIONS_COUNT_MAX: usize = 16;
/// How long a DELETE waits for a fetch or repair of the same blob to end, in milliseconds.
const LOCK_MS_MAX: u64 = 5_000;

/// A store that is open and not yet in use.
#[derive(Debug)]
pub struct OpenedBlobs {
    stored: Arc<StoredBlobs>,
    references: Arc<References>,
    repairs: RepairOrders,
    health: watch::Sender<BlobHealth>,
    limits: BlobLimits,
    parts: Vec<FoundPart>,
}

impl OpenedBlobs {
    /// Keeps the disk of a pod without a volume as free as the kubelet demands.
    pub(crate) fn set_ephemeral(&self, is_ephemeral: bool) {
        self.stored.space.is_ephemeral.store(is_ephemeral, Ordering::Relaxed);
    }

    /// Where no policy is set, copies the blobs of peers, and fetches those of the documents that the invited devices in this list bring.
    pub fn fetch_from_devices(&self, members: watch::Receiver<Arc<MemberList>>) {
        self.references.claims.members.get_or_init(|| members);
    }

    /// Limits the blobs of each leaf in this list at this hub.
    pub(crate) fn limit_leaves(&self, members: watch::Receiver<Arc<MemberList>>, share: LeafShare) {
        self.stored.shares.limit(members, share);
    }

    /// Makes this leaf fetch the blobs under its prefixes, and drop those that its hub has when it runs out of space.
    pub async fn act_as_leaf(&self, rights: MemberRights) {
        self.references.leaf_rights.get_or_init(|| rights);
        self.stored.allow_drops().await;
    }

    /// Makes this leaf offer its blobs to its hub, and keep them until they are delivered.
    pub async fn deliver_to_hubs(&self) {
        // Without the tags, all blobs count as undelivered until the hub answers.
        let tags = self.stored.files.tags(OFFERED).await.unwrap_or_default();
        self.references.deliveries.get_or_init(Deliveries::default).ledger().load(&tags, Instant::now());
    }

    /// Returns the state of the store, which is checked from the start on.
    #[must_use]
    pub fn health(&self) -> watch::Receiver<BlobHealth> {
        self.health.subscribe()
    }

    /// Starts to serve peers and to run fetches. `connections` must come from authenticated peers.
    #[must_use]
    pub fn start(
        self,
        providers: Arc<dyn Providers>,
        connections: mpsc::Receiver<Connection>,
    ) -> (BlobStore, BlobTasks) {
        let Self { stored, references, repairs, health, limits, parts } = self;
        let throttle = || Throttle::new(limits.bytes_per_second_max);
        let (jobs, fetches) = Jobs::new();
        let claims = Arc::clone(&references.claims);
        let fetcher = Arc::new(Fetcher::new(Arc::clone(&stored), providers, jobs, claims, throttle()));
        let hidden = HiddenBlobs::new(&references);
        let sweeper = Arc::new(Sweeper::new(Arc::clone(&stored), Arc::clone(&references)));
        let served = Arc::new(ServedBlobs::new(
            Arc::clone(&fetcher),
            hidden.clone(),
            Arc::clone(&sweeper),
            throttle(),
        ));
        let (uploads, upload_jobs) = Uploads::new(Arc::clone(&stored), hidden.clone(), parts);
        let blobs = BlobStore { stored, fetcher, served, references, sweeper, hidden, uploads };
        let cancel = CancellationToken::new();
        let task = tokio::spawn(blobs.clone().run(
            connections,
            fetches,
            repairs,
            upload_jobs,
            health,
            cancel.clone(),
        ));
        (blobs.clone(), BlobTasks { blobs, task, cancel: cancel.drop_guard() })
    }

    /// Closes the store without starting it, when the node fails to start for another reason.
    pub async fn close(self) {
        self.stored.close().await;
    }
}

/// Handle of the task that serves peers and runs fetches.
#[derive(Debug)]
pub struct BlobTasks {
    blobs: BlobStore,
    task: JoinHandle<()>,
    cancel: DropGuard,
}

impl BlobTasks {
    /// Stops the task and closes the store. Later calls on the [`BlobStore`] fail.
    pub async fn shutdown(self) {
        drop(self.cancel);
        if let Err(error) = self.task.await
            && error.is_panic()
        {
            warn!("Blob server task panicked; this is a bug: {error}");
        }
        self.blobs.fetcher.providers.forget_all();
        self.blobs.stored.close().await;
        self.blobs.references.close();
    }
}

/// The blobs of a node.
#[derive(Debug, Clone)]
pub struct BlobStore {
    stored: Arc<StoredBlobs>,
    fetcher: Arc<Fetcher>,
    served: Arc<ServedBlobs>,
    references: Arc<References>,
    sweeper: Arc<Sweeper>,
    hidden: HiddenBlobs,
    pub(crate) uploads: Arc<Uploads>,
}

impl BlobStore {
    /// Records the references to blobs that a commit has added and removed. The writer calls this after each commit and
    /// before the next one.
    pub fn record_references(&self, indexed: &Indexed) {
        self.references.record(indexed);
        for (doc, keys) in &indexed.changes {
            for hash in keys.removed.iter().filter_map(gc::references::hash) {
                self.stored.space.release(hash);
                self.stored.shares.end_wait(hash);
                self.references.claims.forget_offer(hash);
            }
            for hash in keys.added.iter().filter_map(gc::references::hash) {
                self.fetcher.holders.doubt(hash, None);
                if self.whole_size(hash).is_none() && self.references.policy_of(doc) == Policy::Mirrored {
                    self.fetcher.mirror.arrived(hash);
                }
            }
            if let Some(deliveries) = self.references.deliveries.get() {
                for (keys, is_added) in [(&keys.removed, false), (&keys.added, true)] {
                    for hash in keys.iter().filter_map(gc::references::hash) {
                        deliveries.ledger().reference_changed(hash, is_added, Instant::now());
                        deliveries.changed.notify_one();
                    }
                }
            }
        }
        self.claimant().record(indexed);
    }

    pub(crate) async fn has_whole(&self, hash: BlobHash) -> bool {
        matches!(self.claimant().stored.whole(hash).await, Ok(Some(_)))
    }

    /// Returns whether a blob is complete and not known to be corrupt, without a read of the disk.
    pub(crate) fn is_intact(&self, hash: BlobHash) -> bool {
        self.stored.space.whole_size(hash).is_some() && !self.stored.corruption.is_known(hash)
    }

    /// Returns what notifies one task when a blob has become complete, or a complete one was deleted.
    pub(crate) fn whole_changed(&self) -> Arc<tokio::sync::Notify> {
        self.stored.space.whole_changed()
    }

    /// Returns the leaves with a blob that does not fit into their share, and every later state of them.
    pub(crate) fn leaves_over_share(&self) -> watch::Receiver<BTreeSet<NodeName>> {
        self.stored.shares.over.subscribe()
    }

    /// Returns what the blobs of a leaf use of its share.
    pub(crate) fn share_use(&self, leaf: &NodeName) -> SpaceUse {
        SpaceUse::new(self.stored.shares.used_bytes(leaf), self.stored.shares.bytes_max())
    }

    /// Returns the size of a blob that is complete on this node, in bytes.
    pub(crate) fn whole_size(&self, hash: BlobHash) -> Option<u64> {
        self.stored.space.whole_size(hash)
    }

    fn claimant(&self) -> Claimant {
        Claimant { stored: Arc::clone(&self.stored), references: Arc::clone(&self.references) }
    }

    /// Prepares a wait until `required` nodes have these blobs.
    pub(crate) fn copies(&self, hashes: Vec<BlobHash>, required: usize) -> BlobCopies {
        BlobCopies::new(Arc::clone(&self.fetcher) as Arc<_>, hashes, required)
    }

    /// Prepares the exchange of blobs with replicas, and the reports of blobs at risk. `views` are the peers of the node `me`.
    pub(crate) fn safety(
        &self,
        me: NodeName,
        replicas: Option<ReplicaSettings>,
        views: watch::Receiver<Arc<Vec<PeerView>>>,
    ) -> Arc<BlobSafety> {
        let (fetcher, references) = (Arc::clone(&self.fetcher), Arc::clone(&self.references));
        let new = || Arc::new(BlobSafety::new(fetcher, references, self.hidden.clone(), me, replicas, views));
        Arc::clone(self.served.safety.get_or_init(new))
    }

    /// Starts the garbage collector.
    #[must_use]
    pub fn collect_garbage(
        &self,
        missing: MissingDocuments,
        waiting: WaitingLeaves,
        absent: HasAbsentPeers,
    ) -> GarbageCollector {
        GarbageCollector::start(
            Arc::clone(&self.sweeper),
            Arc::clone(&self.fetcher),
            missing,
            waiting,
            absent,
        )
    }

    /// Runs the tasks of the blob store until `cancel`: serving peers, fetches, repairs, uploads, and removing leftover files.
    async fn run(
        self,
        mut connections: mpsc::Receiver<Connection>,
        mut fetches: mpsc::Receiver<Arc<BlobFetch>>,
        mut repairs: RepairOrders,
        upload_jobs: mpsc::Receiver<UploadJob>,
        health: watch::Sender<BlobHealth>,
        cancel: CancellationToken,
    ) {
        let mut tasks = JoinSet::new();
        let fetcher = Arc::clone(&self.fetcher);
        tasks.spawn(async move { fetcher.resume().await });
        tasks.spawn(self.claimant().run());
        tasks.spawn(Arc::clone(&self.sweeper).make_room_on_request());
        tasks.spawn(Arc::clone(&self.uploads).run(upload_jobs));
        tasks.spawn(health::watch(Arc::clone(&self.stored), Arc::clone(&self.references), health));
        loop {
            tokio::select! {
                () = cancel.cancelled() => break,
                Some(connection) = connections.recv() => {
                    tasks.spawn(Arc::clone(&self.served).serve(connection));
                }
                Some(job) = fetches.recv() => {
                    tasks.spawn(fetch::run(Arc::clone(&self.fetcher), job));
                }
                Some((hash, position)) = repairs.recv() => {
                    let fetcher = Arc::clone(&self.fetcher);
                    tasks.spawn(async move { drop(fetcher.repair(hash, position).await) });
                }
                () = self.stored.leftovers.wanted() => {
                    let leftovers = Arc::clone(&self.stored.leftovers);
                    tasks.spawn(async move { leftovers.sweep().await });
                }
                Some(ended) = tasks.join_next() => {
                    if let Err(error) = ended && error.is_panic() {
                        warn!("Blob task panicked; this is a bug: {error}");
                    }
                }
            }
        }
        tasks.shutdown().await;
    }
}

impl Blobs for BlobStore {
    fn add(
        &self,
        content: mpsc::Receiver<io::Result<Bytes>>,
        size: Option<u64>,
    ) -> BoxFuture<'_, Result<(Blob, bool), BlobError>> {
        Box::pin(self.stored.add_with(content, size, |hash| self.hidden.note_upload(hash)))
    }

    fn state(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobState, BlobError>> {
        Box::pin(async move {
            if self.hidden.has(hash).await? { Ok(BlobState::Absent) } else { self.stored.state(hash).await }
        })
    }

    fn providers(&self, hash: BlobHash) -> BoxFuture<'_, Vec<BlobProvider>> {
        Box::pin(self.fetcher.providers.list(hash))
    }

    fn request(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobState, BlobError>> {
        Box::pin(async move {
            self.stored.files.guard.check_async().await?;
            self.hidden.check(hash).await?;
            self.fetcher.request(hash).await
        })
    }

    fn cancel(&self, hash: BlobHash) -> BoxFuture<'_, Result<bool, BlobError>> {
        Box::pin(async move {
            // First, because the garbage collector checks this again after it has started a fetch.
            let was_wanted = self.references.unwant(hash);
            self.fetcher.mirror.decline(hash);
            Ok(self.fetcher.end_fetch(hash).await? || was_wanted)
        })
    }

    fn progress(&self, hash: BlobHash) -> Option<watch::Receiver<Fetching>> {
        self.fetcher.jobs.progress(hash)
    }

    fn open(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobReader, BlobError>> {
        Box::pin(async move {
            self.hidden.check(hash).await?;
            self.fetcher.open(hash).await
        })
    }

    fn is_corrupt(&self, hash: BlobHash) -> bool {
        self.stored.corruption.is_known(hash)
    }

    fn counts(&self) -> BlobCounts {
        BlobCounts {
            fetches: self.fetcher.jobs.len() as u64,
            corrupt: self.stored.corruption.len() as u64,
            repaired: self.fetcher.repaired.load(Ordering::Relaxed),
            sent_bytes: self.served.sent_bytes.load(Ordering::Relaxed),
            received_bytes: self.fetcher.received_bytes.load(Ordering::Relaxed),
            gc_deleted: self.sweeper.deleted.load(Ordering::Relaxed),
            gc_deleted_bytes: self.sweeper.deleted_bytes.load(Ordering::Relaxed),
            ..self.stored.space.counts()
        }
    }

    fn retention(&self, hash: BlobHash) -> BoxFuture<'_, Result<Retention, BlobError>> {
        Box::pin(self.sweeper.retention(hash))
    }

    fn delete(&self, hash: BlobHash) -> BoxFuture<'_, Result<bool, BlobError>> {
        Box::pin(async move {
            self.stored.files.guard.check_async().await?;
            let in_fetch = || BlobError::InFetch { hash };
            // Checked first, so that a refused DELETE cancels nothing.
            if self.fetcher.jobs.is_read(hash) {
                return Err(in_fetch());
            }
            let was_wanted = self.cancel(hash).await?;
            // Ends a repair.
            self.stored.corruption.forget(hash);
            let lock = self.stored.lock(hash);
            let timeout = Duration::from_millis(LOCK_MS_MAX);
            let _locked = tokio::time::timeout(timeout, lock.lock()).await.map_err(|_| in_fetch())?;
            self.references.unwant(hash);
            for kind in [PINNED, UNREFERENCED] {
                self.stored.unmark(kind, hash).await?;
            }
            let was_here = self.stored.untag(hash).await?;
            // Even a blob that is not here can have had a pin, which a start would take from either file.
            self.stored.files.sync_index().await?;
            self.stored.files.sync_inventory().await?;
            if was_here {
                self.stored.collector.collect().await?;
            }
            Ok(was_here || was_wanted)
        })
    }

    fn list(&self, after: Option<BlobHash>, limit: usize) -> BoxFuture<'_, Result<BlobPage, BlobError>> {
        Box::pin(async move { self.stored.list(after, limit, &self.hidden.all().await?).await })
    }
}
