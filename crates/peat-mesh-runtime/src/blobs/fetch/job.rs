//! The running fetches, and why each one runs. Each task that wants a blob holds a [`FetchHandle`] of its [`BlobFetch`]. The fetch
//! ends when the blob is complete, unwanted or not available.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use peat_mesh_core::EndpointId;
use tokio::sync::{Notify, mpsc, watch};

use super::Fetcher;
use super::turn::SiteRole;
use crate::blobs::api::{BlobError, BlobHash, FetchStep, Fetching};
use crate::blobs::files::ChunkRanges;
use crate::blobs::quota;
use crate::sleep::HubNeed;

/// Readers are notified each time this many bytes have arrived. Smaller blobs are always fetched as a whole.
pub(super) const READABLE_BYTES: u64 = 1024 * 1024;
/// Most fetches that wait to be started.
const STARTS_COUNT_MAX: usize = 256;

/// Why a blob is fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::blobs) enum FetchReason {
    /// A client has requested a fetch in the background.
    Background,
    /// A document wants the blob if it has at most `bytes_max`. Other blobs can take its slot, see [`BlobFetch::set_aside`].
    Document { bytes_max: u64 },
    /// A write, a replica or the readiness of this node waits for a copy here. The fetch outlasts the wait, but makes only one attempt.
    Replica,
    /// This node makes a copy that nobody has asked for, if the blob has at most `bytes_max`. The fetch makes only one attempt, and asks
    /// only the peers `from`, which forward nothing: the blob must not cross another link, and no other peer may learn its hash.
    Mirror { from: BTreeSet<EndpointId>, bytes_max: u64 },
    /// A peer wants the blob and is not connected to a node that has it.
    Passing,
    /// A client reads the blob, see [`FetchHandle::read`].
    BlobReader,
}

/// How a fetch ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::blobs) enum FetchEnd {
    Whole,
    NotFound {
        asked: usize,
    },
    /// The peers that have the blob did not send all of it.
    Interrupted {
        reason: String,
    },
    Full,
    Quota {
        max_bytes: u64,
    },
    OverShare,
    Store(String),
    /// No task wants the blob any longer.
    NotWanted,
    /// Another blob needed the slot.
    SetAside,
}

impl FetchEnd {
    pub(in crate::blobs) fn error(self, hash: BlobHash) -> BlobError {
        match self {
            Self::NotFound { asked } => BlobError::NotFound { hash, asked },
            Self::Interrupted { reason } => BlobError::Interrupted { hash, reason },
            Self::Full => quota::full(),
            Self::Quota { max_bytes } => BlobError::Quota { max_bytes },
            Self::OverShare => BlobError::OverShare,
            Self::Store(reason) => BlobError::Store(reason),
            Self::SetAside => BlobError::Interrupted {
                hash,
                reason: "no peer has the blob; retried later, in turn with other blobs".to_owned(),
            },
            Self::NotWanted | Self::Whole => BlobError::Interrupted {
                hash,
                reason: "the fetch was canceled, or the blob was deleted".to_owned(),
            },
        }
    }

    pub(super) fn of(error: BlobError) -> Self {
        match error {
            BlobError::Full { .. } => Self::Full,
            BlobError::Quota { max_bytes } => Self::Quota { max_bytes },
            other => Self::Store(other.to_string()),
        }
    }
}

/// The part of a blob that this node has during a fetch.
#[derive(Debug, Clone, Default)]
pub(in crate::blobs) struct Here {
    /// Size of the blob in bytes, once its last chunk has proved it.
    pub(in crate::blobs) size: Option<u64>,
    /// Chunks that can be read.
    pub(in crate::blobs) chunks: ChunkRanges,
    /// Set when the fetch has ended.
    pub(in crate::blobs) end: Option<FetchEnd>,
}

#[derive(Debug, Default)]
struct FetchReasons {
    background: bool,
    document: bool,
    /// The limit of [`FetchReason::Document`], in bytes.
    document_bytes_max: u64,
    /// Whether the blob exceeds that limit.
    is_too_large: bool,
    replica: bool,
    /// The limit of [`FetchReason::Mirror`], in bytes; `None` without that reason.
    mirror_bytes_max: Option<u64>,
    /// Its peers. They outlast the reason, because a near peer can still be following the transfer.
    mirror_peers: BTreeSet<EndpointId>,
    is_set_aside: bool,
    passing: usize,
    /// The range in bytes that each reader waits for. `None` is a reader that still waits for the size.
    readers: HashMap<u64, Option<Range<u64>>>,
    /// How often a client or a peer has asked for the blob. Also numbers the readers.
    demands_count: u64,
    /// Keeps a leaf with a sync interval connected until an attempt with its hub has ended.
    need: Option<HubNeed>,
    ended: bool,
}

impl FetchReasons {
    fn any(&self) -> bool {
        self.is_own() || self.mirror_bytes_max.is_some() || self.passing > 0
    }

    /// Returns whether a client, a policy or a write needs the blob, from wherever it is.
    fn is_own(&self) -> bool {
        self.background || self.document || self.replica || !self.readers.is_empty()
    }
}

/// The fetch of one blob, shared by its task and all that wait for it.
#[derive(Debug)]
pub(in crate::blobs) struct BlobFetch {
    pub(in crate::blobs) hash: BlobHash,
    wants: Mutex<FetchReasons>,
    site_role: Mutex<SiteRole>,
    is_queued_for_leaf: AtomicBool,
    pub(super) changed: Notify,
    pub(in crate::blobs) here: watch::Sender<Here>,
    /// Why the last attempt failed, if the fetch is retried.
    pub(in crate::blobs) failed: watch::Sender<Option<FetchEnd>>,
    pub(super) progress: watch::Sender<Fetching>,
}

impl BlobFetch {
    fn new(hash: BlobHash) -> Self {
        let fetching =
            Fetching { hash, step: FetchStep::Looking, size: None, have_bytes: 0, from: Vec::new() };
        Self {
            hash,
            wants: Mutex::default(),
            site_role: Mutex::default(),
            is_queued_for_leaf: AtomicBool::new(false),
            changed: Notify::new(),
            here: watch::Sender::default(),
            failed: watch::Sender::default(),
            progress: watch::Sender::new(fetching),
        }
    }

    fn wants(&self) -> MutexGuard<'_, FetchReasons> {
        self.wants.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_site_role(&self, role: SiteRole) {
        *self.site_role.lock().unwrap_or_else(PoisonError::into_inner) = role;
    }

    pub(in crate::blobs) fn set_queued_for_leaf(&self, is_queued: bool) {
        self.is_queued_for_leaf.store(is_queued, Ordering::Relaxed);
    }

    /// Returns whether the fetch has found the blob on a leaf, and waits for other transfers from leaves to end.
    pub(in crate::blobs) fn is_queued_for_leaf(&self) -> bool {
        self.is_queued_for_leaf.load(Ordering::Relaxed)
    }

    /// Returns `None` if the fetch has ended.
    fn add(self: &Arc<Self>, want: FetchReason) -> Option<FetchHandle> {
        let mut wants = self.wants();
        if wants.ended {
            return None;
        }
        let reader = wants.demands_count;
        wants.demands_count += u64::from(!matches!(want, FetchReason::Document { .. }));
        match &want {
            FetchReason::Background => wants.background = true,
            FetchReason::Document { bytes_max } => {
                (wants.document, wants.document_bytes_max) = (true, *bytes_max);
                (wants.is_set_aside, wants.is_too_large) = (false, false);
            }
            FetchReason::Replica => wants.replica = true,
            FetchReason::Mirror { from, bytes_max } => {
                // The room of a later caller lacks what this fetch has reserved.
                wants.mirror_bytes_max = wants.mirror_bytes_max.max(Some(*bytes_max));
                wants.mirror_peers.extend(from);
            }
            FetchReason::Passing => wants.passing += 1,
            FetchReason::BlobReader => _ = wants.readers.insert(reader, None),
        }
        drop(wants);
        self.changed.notify_one();
        Some(FetchHandle { job: Arc::clone(self), want, reader })
    }

    /// Ends the fetch if no task wants the blob any longer.
    pub(super) fn end_unwanted(&self) -> bool {
        let mut wants = self.wants();
        wants.ended = !wants.any();
        wants.ended
    }

    /// Returns whether the fetch is retried until it succeeds.
    pub(super) fn is_lasting(&self) -> bool {
        let wants = self.wants();
        wants.background || wants.document
    }

    /// Returns whether a client has requested the fetch in the background.
    pub(super) fn is_background(&self) -> bool {
        self.wants().background
    }

    /// Returns whether the fetch runs for [`FetchReason::Replica`].
    pub(super) fn is_for_replica(&self) -> bool {
        self.wants().replica
    }

    /// Returns the only peers that may be asked; `None` if the fetch has no such limit.
    pub(super) fn allowed_peers(&self) -> Option<BTreeSet<EndpointId>> {
        let wants = self.wants();
        (!wants.mirror_peers.is_empty() && !wants.is_own()).then(|| wants.mirror_peers.clone())
    }

    /// Returns the peers that must not learn the hash. A peer can connect at any time, so the caller must not keep the result.
    pub(super) fn outsiders(&self, fetcher: &Fetcher) -> BTreeSet<EndpointId> {
        if let Some(allowed) = self.allowed_peers() {
            return &fetcher.providers.peers_for(self.hash) - &allowed;
        }
        let is_for_client = self.is_read() || self.is_background();
        if is_for_client { BTreeSet::new() } else { fetcher.claims.outsiders(self.hash) }
    }

    /// Stops fetching for [`FetchReason::Mirror`].
    pub(in crate::blobs) fn end_mirror(&self) {
        self.wants().mirror_bytes_max = None;
        self.changed.notify_one();
    }

    /// Returns whether the fetch runs for a document, and was not set aside.
    pub(in crate::blobs) fn is_for_document(&self) -> bool {
        self.wants().document
    }

    /// Returns whether any task still wants the blob.
    pub(in crate::blobs) fn is_wanted(&self) -> bool {
        self.wants().any()
    }

    pub(in crate::blobs) fn step(&self) -> FetchStep {
        self.progress.borrow().step.clone()
    }

    /// Stops fetching for a document for now, so that another blob gets the slot.
    pub(in crate::blobs) fn set_aside(&self) {
        let mut wants = self.wants();
        (wants.document, wants.is_set_aside) = (false, true);
        drop(wants);
        self.changed.notify_one();
    }

    /// Stops fetching for a document that does not want a blob of this size. Returns an error if that ends the fetch.
    pub(super) fn check_size(&self, size: Option<u64>) -> Result<(), FetchEnd> {
        let mut wants = self.wants();
        if wants.document && size.is_some_and(|size| size > wants.document_bytes_max) {
            (wants.document, wants.is_too_large) = (false, true);
            wants.ended = !wants.any();
        }
        if wants.mirror_bytes_max.take_if(|max| size > Some(*max)).is_some() && !wants.any() {
            wants.ended = true;
            return Err(FetchEnd::Full);
        }
        if wants.ended { Err(FetchEnd::NotWanted) } else { Ok(()) }
    }

    /// Stops fetching for [`FetchReason::Mirror`], because the blob doesn't fit. Returns an error if that ends the fetch.
    pub(super) fn give_up_mirror(&self) -> Result<(), FetchEnd> {
        let mut wants = self.wants();
        wants.mirror_bytes_max = None;
        wants.ended |= !wants.is_own();
        if wants.ended { Err(FetchEnd::Full) } else { Ok(()) }
    }

    /// Returns whether the blob is larger than its documents want.
    pub(in crate::blobs) fn is_too_large(&self) -> bool {
        self.wants().is_too_large
    }

    /// Waits until the fetch ends, or its next attempt fails.
    pub(in crate::blobs) async fn attempt_end(&self) -> FetchEnd {
        self.end_or_failure(self.failed.subscribe()).await
    }

    /// Ends the wait between two attempts, and then works like [`BlobFetch::attempt_end`].
    pub(in crate::blobs) async fn try_again(&self) -> FetchEnd {
        let failed = self.failed.subscribe();
        self.wants().demands_count += 1;
        self.changed.notify_one();
        self.end_or_failure(failed).await
    }

    async fn end_or_failure(&self, mut failed: watch::Receiver<Option<FetchEnd>>) -> FetchEnd {
        let mut here = self.here.subscribe();
        let end = tokio::select! {
            here = here.wait_for(|here| here.end.is_some()) => here.ok().and_then(|here| here.end.clone()),
            _ = failed.changed() => failed.borrow().clone(),
        };
        end.unwrap_or(FetchEnd::NotWanted)
    }

    /// Keeps a leaf with a sync interval connected for the next attempt.
    pub(in crate::blobs) fn call_hub(&self, need: Option<HubNeed>) {
        let mut wants = self.wants();
        wants.need = need.filter(|_| !wants.ended);
    }

    /// Returns whether a client of this leaf waits for an attempt with a hub.
    pub(super) fn needs_hub(&self) -> bool {
        self.wants().need.is_some()
    }

    /// Returns how often the blob was asked for, other than by a document. Each time ends the wait between two attempts.
    pub(super) fn demands_count(&self) -> u64 {
        self.wants().demands_count
    }

    pub(super) fn is_read(&self) -> bool {
        let wants = self.wants();
        wants.passing > 0 || !wants.readers.is_empty()
    }

    /// Returns the wanted byte ranges (`None` means all), and the first position at which a reader waits.
    pub(super) fn ranges(&self, size: u64) -> (Option<Vec<Range<u64>>>, u64) {
        let wants = self.wants();
        let front = wants.readers.values().flatten().map(|range| range.start).min();
        // The last chunk proves the size. A small blob is fetched as a whole, which costs no more.
        let is_all = wants.background
            || wants.document
            || wants.replica
            || wants.mirror_bytes_max.is_some()
            || wants.passing > 0
            || size <= READABLE_BYTES;
        let of_reader = |range: &Option<Range<u64>>| range.clone().unwrap_or(size.saturating_sub(1)..size);
        let ranges = (!is_all).then(|| wants.readers.values().map(of_reader).collect());
        (ranges, front.unwrap_or_default())
    }

    pub(super) fn end(&self, end: FetchEnd) {
        let is_set_aside = {
            let mut wants = self.wants();
            (wants.ended, wants.need) = (true, None);
            wants.is_set_aside
        };
        let end = if end == FetchEnd::NotWanted && is_set_aside { FetchEnd::SetAside } else { end };
        let step = match &end {
            FetchEnd::Whole => FetchStep::Complete,
            other => FetchStep::Ended { reason: other.clone().error(self.hash).to_string() },
        };
        self.progress.send_modify(|progress| {
            progress.step = step;
            progress.from.clear();
        });
        self.here.send_modify(|here| here.end = Some(end));
    }
}

/// Keeps a fetch running until this is dropped. Fetches in the background, for documents and for writes need no handle.
#[derive(Debug)]
pub(in crate::blobs) struct FetchHandle {
    pub(in crate::blobs) job: Arc<BlobFetch>,
    want: FetchReason,
    reader: u64,
}

impl FetchHandle {
    /// Sets the range in bytes that this reader waits for.
    pub(in crate::blobs) fn read(&self, range: Range<u64>) {
        let mut wants = self.job.wants();
        let old = wants.readers.insert(self.reader, Some(range.clone()));
        drop(wants);
        if old != Some(Some(range)) {
            self.job.changed.notify_one();
        }
    }
}

impl Drop for FetchHandle {
    fn drop(&mut self) {
        let mut wants = self.job.wants();
        match self.want {
            FetchReason::Background
            | FetchReason::Document { .. }
            | FetchReason::Replica
            | FetchReason::Mirror { .. } => {}
            FetchReason::Passing => wants.passing -= 1,
            FetchReason::BlobReader => {
                wants.readers.remove(&self.reader);
            }
        }
        drop(wants);
        self.job.changed.notify_one();
    }
}

/// All running fetches.
#[derive(Debug)]
pub(in crate::blobs) struct Jobs {
    all: Mutex<HashMap<BlobHash, Arc<BlobFetch>>>,
    starts: mpsc::Sender<Arc<BlobFetch>>,
    /// Notified when a fetch has ended.
    pub(in crate::blobs) over: Notify,
    /// Whether documents want more blobs than can be fetched for them at the same time.
    pub(in crate::blobs) is_crowded: AtomicBool,
}

impl Jobs {
    /// Creates an empty table. The caller must run the fetches that the channel delivers.
    pub(in crate::blobs) fn new() -> (Self, mpsc::Receiver<Arc<BlobFetch>>) {
        let (starts, started) = mpsc::channel(STARTS_COUNT_MAX);
        (
            Self { all: Mutex::default(), starts, over: Notify::new(), is_crowded: AtomicBool::new(false) },
            started,
        )
    }

    fn all(&self) -> MutexGuard<'_, HashMap<BlobHash, Arc<BlobFetch>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, hash: BlobHash) -> Option<Arc<BlobFetch>> {
        self.all().get(&hash).cloned()
    }

    pub(in crate::blobs) fn running(&self) -> Vec<Arc<BlobFetch>> {
        self.all().values().cloned().collect()
    }

    pub(in crate::blobs) fn len(&self) -> usize {
        self.all().len()
    }

    /// Returns whether a peer is sending data of the blob now.
    pub(in crate::blobs) fn is_coming(&self, hash: BlobHash) -> bool {
        self.get(hash).is_some_and(|job| job.progress.borrow().step == FetchStep::Coming)
    }

    pub(in crate::blobs) fn site_role(&self, hash: BlobHash) -> SiteRole {
        self.get(hash)
            .map_or(SiteRole::None, |job| *job.site_role.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(in crate::blobs) fn progress(&self, hash: BlobHash) -> Option<watch::Receiver<Fetching>> {
        self.get(hash).map(|job| job.progress.subscribe())
    }

    /// Returns whether an attempt has failed, and the fetch waits for the next one.
    pub(in crate::blobs) fn is_waiting(&self, hash: BlobHash) -> bool {
        self.get(hash).is_some_and(|job| matches!(job.step(), FetchStep::Waiting { .. }))
    }

    /// Cancels a fetch in the background, for a document or for a write. Returns `false` if there was none.
    pub(in crate::blobs) fn cancel(&self, hash: BlobHash) -> bool {
        let Some(job) = self.get(hash) else {
            return false;
        };
        let was = {
            let mut wants = job.wants();
            std::mem::take(&mut wants.background)
                | std::mem::take(&mut wants.document)
                | std::mem::take(&mut wants.replica)
                | wants.mirror_bytes_max.take().is_some()
        };
        job.changed.notify_one();
        was
    }

    pub(in crate::blobs) fn is_live(&self, job: &Arc<BlobFetch>) -> bool {
        self.get(job.hash).is_some_and(|other| Arc::ptr_eq(&other, job))
    }

    /// Returns whether a client of this node or a peer reads the blob.
    pub(in crate::blobs) fn is_read(&self, hash: BlobHash) -> bool {
        self.get(hash).is_some_and(|job| {
            let wants = job.wants();
            !wants.ended && (wants.passing > 0 || !wants.readers.is_empty())
        })
    }

    pub(super) fn remove(&self, job: &Arc<BlobFetch>) {
        let mut all = self.all();
        if all.get(&job.hash).is_some_and(|other| Arc::ptr_eq(other, job)) {
            all.remove(&job.hash);
        }
        drop(all);
        self.over.notify_one();
    }

    /// Joins the fetch of a blob, and starts it if there is none.
    pub(in crate::blobs) async fn join(
        &self,
        hash: BlobHash,
        want: FetchReason,
    ) -> Result<FetchHandle, BlobError> {
        let stopping = || BlobError::Store("this node is shutting down".to_owned());
        // Reserved first. A caller that is canceled here must not leave a fetch in the table that never starts.
        let start = self.starts.reserve().await.map_err(|_| stopping())?;
        let mut all = self.all();
        if let Some(handle) = all.get(&hash).and_then(|job| job.add(want.clone())) {
            return Ok(handle);
        }
        let job = Arc::new(BlobFetch::new(hash));
        let handle = job.add(want).ok_or_else(stopping)?;
        all.insert(hash, Arc::clone(&job));
        start.send(job);
        Ok(handle)
    }
}
