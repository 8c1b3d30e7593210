//! Garbage collection: fetches the blobs that documents want, and deletes those that nothing has referenced for the grace
//! period, and that no history names.
//!
//! In: the index of blob references in the document store, and what commits change in it. The collector keeps no copy of
//! the references. Pins and the start of grace periods are tags in the store of blobs.
//!
//! - `references`: which documents reference which blobs.
//! - `history`, `search`: the blobs that only earlier versions reference.
//! - `marks`, `uptime`: pins and grace periods on disk, and their clock.
//! - `earlier_pins`: pins of builds before the first release.
//! - `fetches`, `queue`: which missing blobs are fetched, and in which order.
//! - `delete`: deletes blobs without losing one that is uploaded or referenced at the same moment.

pub(super) mod delete;
pub(super) mod earlier_pins;
mod fetches;
mod history;
pub(super) mod marks;
mod queue;
pub(super) mod references;
pub(super) mod search;
#[cfg(test)]
mod tests;
mod uptime;

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use peat_mesh_core::NodeName;
use peat_mesh_core::index::blob_refs::Policy;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info, warn};

use self::delete::{DELETIONS_COUNT_MAX, Sweeper, blocking};
use self::fetches::Fetches;
use self::references::References;
use super::api::{BlobError, BlobHash};
use super::fetch::Fetcher;
use super::leaves::shares::account;
use super::stored::room::DROPPED;
use super::stored::{PINNED, StoredBlobs, UNCLAIMED, UNREFERENCED, WHOLE};

/// Changed references are gathered for this long.
const FOLLOW_EVERY: Duration = Duration::from_millis(100);
/// Wait after a failure.
const RETRY: Duration = Duration::from_secs(60);
/// Searches for unreferenced blobs in one grace period, within the two bounds below.
const SWEEPS_PER_GRACE: u32 = 10;
const SWEEP_EVERY_MIN: Duration = Duration::from_millis(100);
const SWEEP_EVERY_MAX: Duration = Duration::from_secs(600);

/// Returns why a document that references a blob may still be on its way to this node; `None` if this node has all documents.
pub type MissingDocuments = Box<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// Returns the leaves with documents that the hubs have made wait.
pub type WaitingLeaves = Box<dyn Fn() -> Vec<NodeName> + Send + Sync>;

/// Returns whether a peer that this node expects is not connected.
pub type HasAbsentPeers = Box<dyn Fn() -> bool + Send + Sync>;

/// The task of the garbage collector.
#[derive(Debug)]
pub struct GarbageCollector {
    task: JoinHandle<()>,
    cancel: DropGuard,
}

impl GarbageCollector {
    /// Ends the task after its current step.
    pub async fn shutdown(self) {
        drop(self.cancel);
        if let Err(error) = self.task.await
            && error.is_panic()
        {
            warn!("The garbage collector of blobs has panicked; this is a bug: {error}");
        }
    }

    pub(super) fn start(
        sweeper: Arc<Sweeper>,
        fetcher: Arc<Fetcher>,
        missing_documents: MissingDocuments,
        waiting_leaves: WaitingLeaves,
        has_absent_peers: HasAbsentPeers,
    ) -> Self {
        let cancel = CancellationToken::new();
        let state = CollectorTask {
            stored: Arc::clone(&sweeper.stored),
            references: Arc::clone(&sweeper.references),
            sweeper,
            fetcher,
            missing_documents,
            waiting_leaves,
            has_absent_peers,
            cancel: cancel.clone(),
            fetches: Fetches::new(),
            due: Vec::new(),
            is_reviewed: false,
            has_missed_changes: false,
            is_failing: false,
            waits_for: None,
        };
        Self { task: tokio::spawn(state.run()), cancel: cancel.drop_guard() }
    }
}

/// The state of the task.
struct CollectorTask {
    stored: Arc<StoredBlobs>,
    references: Arc<References>,
    sweeper: Arc<Sweeper>,
    fetcher: Arc<Fetcher>,
    missing_documents: MissingDocuments,
    waiting_leaves: WaitingLeaves,
    has_absent_peers: HasAbsentPeers,
    cancel: CancellationToken,
    fetches: Fetches,
    /// Blobs whose grace period was over at the last search, and that are not deleted yet.
    due: Vec<BlobHash>,
    /// Whether all references have been read.
    is_reviewed: bool,
    /// Whether changes of references were lost, so that a blob may have been referenced in its grace period.
    has_missed_changes: bool,
    /// Whether the log has reported a failure that is not over.
    is_failing: bool,
    /// Why unreferenced blobs are not deleted, as reported in the log.
    waits_for: Option<String>,
}

impl CollectorTask {
    async fn run(mut self) {
        let cancel = self.cancel.clone();
        let every = self.sweep_every();
        let mut sweep_at = every.map(|every| Instant::now() + every);
        while !cancel.is_cancelled() {
            let looks =
                std::mem::take(&mut *self.references.looks.lock().unwrap_or_else(PoisonError::into_inner));
            let mut done = self.follow().await;
            let mut fetch_at = None;
            if done.is_ok() {
                match self.fetch().await {
                    Ok(at) => fetch_at = at,
                    Err(error) => done = Err(error),
                }
                if sweep_at.is_some_and(|at| Instant::now() >= at) {
                    done = self.sweep().await.and(done);
                    // The other due blobs follow at once, after new changes and fetches.
                    let wait = every.filter(|_| self.due.is_empty()).unwrap_or_default();
                    sweep_at = Some(Instant::now() + wait);
                }
            }
            self.log_failure(&done);
            drop(looks);
            let latest = Instant::now() + if done.is_ok() { SWEEP_EVERY_MAX } else { RETRY };
            let sweep_at = sweep_at.filter(|_| done.is_ok());
            let next = fetch_at.into_iter().chain(sweep_at).fold(latest, Instant::min);
            tokio::select! {
                () = cancel.cancelled() => return,
                () = sleep_until(next) => {}
                () = self.fetcher.jobs.over.notified() => {}
                () = self.references.changed.notified() => tokio::select! {
                    () = cancel.cancelled() => return,
                    () = sleep(FOLLOW_EVERY) => {}
                },
            }
        }
    }

    fn sweep_every(&self) -> Option<Duration> {
        let grace = Duration::from_millis(self.references.grace_ms()?);
        Some((grace / SWEEPS_PER_GRACE).clamp(SWEEP_EVERY_MIN, SWEEP_EVERY_MAX))
    }

    /// Logs the first of several failures, and the end of them.
    fn log_failure(&mut self, done: &Result<(), BlobError>) {
        match done {
            Err(error) if !self.is_failing && !self.cancel.is_cancelled() => warn!(
                "Garbage collection of blobs failed, and blobs that documents need may be missing; retrying every {} s: \
                 {error}",
                RETRY.as_secs()
            ),
            Ok(()) if self.is_failing => debug!("garbage collection of blobs works again"),
            _ => {}
        }
        self.is_failing = done.is_err();
    }

    /// Starts and ends fetches, pins and grace periods after changes of references.
    async fn follow(&mut self) -> Result<(), BlobError> {
        let mut changes = self.references.take_changes();
        let has_missed_changes = self.has_missed_changes || changes.is_truncated;
        // If anything below fails or is canceled, the rest of the changes is lost.
        self.has_missed_changes = has_missed_changes || !changes.blobs.is_empty();
        if has_missed_changes {
            self.sweeper.forget_unreferenced().await?;
            self.is_reviewed = false;
        }
        if !self.is_reviewed || self.references.has_room_for_skipped() {
            self.review().await?;
            self.is_reviewed = true;
        }
        let is_pinned = |(hash, policy): (&BlobHash, &_)| (*policy == Some(Policy::Pinned)).then_some(*hash);
        let pinned: Vec<_> = changes.blobs.iter().filter_map(is_pinned).collect();
        self.sweeper.pin(&pinned).await?;
        for (hash, policy) in changes.blobs {
            // Also after a removal: the blob was referenced until now, so its grace period starts again.
            self.stored.unmark(UNREFERENCED, hash).await?;
            self.stored.unmark(UNCLAIMED, hash).await?;
            if self.stored.room.get().is_some() {
                self.stored.unmark(DROPPED, hash).await?;
            }
            if policy.is_some() {
                self.stored.unmark_earlier(hash).await?;
            }
            if let Some(doc) = changes.left_by.remove(&hash) {
                self.sweeper.note_left(hash, doc).await?;
            }
            match policy {
                Some(policy) if policy.is_fetched() => self.want(hash).await?,
                Some(_) => {}
                None => self.unreference(hash).await?,
            }
        }
        self.has_missed_changes = false;
        Ok(())
    }

    /// Reads all references, for example after a start, when policies may have changed.
    async fn review(&mut self) -> Result<(), BlobError> {
        let here = self.sweeper.here(&[WHOLE]).await?;
        let references = Arc::clone(&self.references);
        let pinned = blocking(move || references.review(&here)).await?;
        self.sweeper.pin(&pinned).await?;
        // A crash can come between a new reference and the removal of the mark.
        let marked = Vec::from_iter(self.stored.space.earlier().oldest(Duration::ZERO).map(|(hash, _)| hash));
        let outdated = match self.references.grace_ms() {
            Some(_) => self.references.among(marked).await?.into_iter().map(|blob| blob.hash).collect(),
            // The operator has since asked that no blob is ever deleted.
            None => marked,
        };
        for hash in outdated {
            self.stored.unmark_earlier(hash).await?;
        }
        let others =
            self.sweeper.marks(PINNED).await?.into_keys().filter(|hash| pinned.binary_search(hash).is_err());
        for hash in others {
            self.unpin_missing(hash).await?;
        }
        self.fetches.look_through();
        debug!("looked at all references to blobs");
        Ok(())
    }

    /// Deletes some of the blobs that are due. The others stay in `due`: peers and documents may change in between.
    async fn sweep(&mut self) -> Result<(), BlobError> {
        if self.due.is_empty() {
            self.sweeper.remove_late_bitfields().await;
            self.due = self.sweeper.find_due().await?;
        }
        let mut some = self.due.split_off(self.due.len().saturating_sub(DELETIONS_COUNT_MAX));
        some.retain(|hash| self.fetcher.jobs.progress(*hash).is_none());
        self.spare_waiting(&mut some);
        let some = self.without_unclaimed(some).await?;
        let Some(unnamed) = self.cancel.run_until_cancelled(self.sweeper.without_earlier(some)).await else {
            return Ok(());
        };
        let some = unnamed.inspect_err(|_| self.due.clear())?;
        if some.is_empty() {
            return Ok(());
        }
        if let Some(reason) = self.may_miss_documents().await {
            if !self.cancel.is_cancelled() && self.waits_for.as_ref() != Some(&reason) {
                let blobs = self.due.len() + some.len();
                info!(blobs, "Keeping unreferenced blobs for now: {reason}");
            }
            self.waits_for = Some(reason);
            self.due.clear();
            return Ok(());
        }
        self.waits_for = None;
        // A peer can have left again before its documents arrived.
        let some = self.without_unclaimed(some).await?;
        let deleted = self.sweeper.delete_unreferenced(&some).await;
        if deleted.is_err() {
            self.due.clear();
        }
        deleted
    }

    /// Keeps the blobs of each leaf whose documents wait: these can reference one that the leaf has dropped. Its share limits what
    /// is kept, so one leaf cannot fill the hub in this way.
    fn spare_waiting(&self, due: &mut Vec<BlobHash>) {
        let waiting = BTreeSet::from_iter((self.waiting_leaves)().iter().map(account));
        due.retain(|hash| {
            self.stored.shares.charge(*hash).is_none_or(|(payer, _)| !waiting.contains(&payer))
        });
    }

    /// Leaves out the uploads whose document can be on an absent peer. That peer may never return, so they stay only until space runs
    /// short, like the blobs of earlier versions.
    async fn without_unclaimed(&self, due: Vec<BlobHash>) -> Result<Vec<BlobHash>, BlobError> {
        if due.is_empty() || !(self.has_absent_peers)() {
            return Ok(due);
        }
        let mut others = Vec::new();
        for hash in due {
            match self.stored.has_tag(UNCLAIMED, hash).await? {
                true => self.stored.mark_earlier(hash).await?,
                false => others.push(hash),
            }
        }
        Ok(others)
    }

    /// Returns why a document that references a blob may still be on its way to this node.
    async fn may_miss_documents(&self) -> Option<String> {
        let missing = self.cancel.run_until_cancelled((self.missing_documents)()).await;
        missing.unwrap_or_else(|| Some("this node is shutting down".to_owned()))
    }
}
