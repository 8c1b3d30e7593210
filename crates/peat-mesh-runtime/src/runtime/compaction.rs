//! The task that compacts the data folder: on request, and when its `schedule` says so.
//!
//! It reads and folds on blocking threads. The writer thread makes each change of the database, as a short step between two commits.

mod schedule;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use peat_mesh_core::latest::END_EVERY_MS;
use peat_mesh_core::store::{BuildProgress, Store, StoreError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use self::schedule::CompactionSchedule;
use super::providers;
use crate::blobs::BlobStore;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::erasure::ErasedRemoval;
use crate::error::WriteError;
use crate::files::private;
use crate::node::Node;
use crate::node::compaction::{Compaction, CompactionPhase, CompactionStatus};
use crate::store::RedbStore;
use crate::tasks::spawn_blocking;

/// Pause between two looks at work that the writer does by itself.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// Longest wait until expired rows have ended. They stay longer while the clock of a peer is behind.
const ROWS_END_WITHIN: Duration = Duration::from_millis(END_EVERY_MS + 5_000);
/// Longest wait until the rows of a deleted index are gone.
const INDEX_CLEARED_WITHIN: Duration = Duration::from_secs(600);
/// Pause between two looks at [`WaitingErasures`].
const WAITING_POLL_EVERY: Duration = Duration::from_secs(10);

/// The erasures of which a compaction has left only blobs that the hub of this leaf can need.
#[derive(Debug, Default)]
struct WaitingErasures {
    blobs: BTreeSet<BlobHash>,
    /// Erasures from this number on are newer.
    end: u64,
}

impl WaitingErasures {
    /// Waits until another compaction can remove more. Otherwise, a leaf without a link would copy its store each hour.
    async fn until_changed(&self, store: &RedbStore, blobs: &BlobStore) {
        while !self.blobs.is_empty()
            && self.blobs.iter().all(|hash| blobs.awaits_hub(*hash))
            && store.erasure_numbers().is_ok_and(|numbers| numbers.end <= self.end)
        {
            sleep(WAITING_POLL_EVERY).await;
        }
    }
}

/// The state of the task.
pub(super) struct Compactor {
    node: Node,
    store: Arc<RedbStore>,
    blobs: BlobStore,
    parts_folder: PathBuf,
    requests: watch::Receiver<CompactionStatus>,
    schedule: CompactionSchedule,
    /// Documents up to this sequence number need no fold. The store has an older number if there was nothing to write.
    folded_seq: u64,
    /// The last sequence number at the last look. Documents that have not changed since are idle.
    idle_seq: u64,
    waiting: WaitingErasures,
}

impl Compactor {
    pub(super) fn new(
        node: Node,
        store: Arc<RedbStore>,
        blobs: BlobStore,
        parts_folder: PathBuf,
        interval: Duration,
    ) -> Self {
        let requests = node.shared().compaction.status.subscribe();
        let schedule = CompactionSchedule::new(Instant::now(), interval);
        // After a failure, the first look folds nothing.
        let idle_seq = store.last_seq().unwrap_or_default();
        Self {
            node,
            store,
            blobs,
            parts_folder,
            requests,
            schedule,
            folded_seq: 0,
            idle_seq,
            waiting: WaitingErasures::default(),
        }
    }

    /// Ends when the node begins to stop.
    pub(super) async fn run(mut self) {
        let stopping = self.node.stopping();
        while stopping.run_until_cancelled(self.next()).await.is_some() {}
    }

    /// Waits for work, and does it.
    async fn next(&mut self) {
        let mut pending = self.node.shared().compaction.scrub_pending.clone();
        let erased = async {
            // The store has the sender, and outlives this task.
            let _ = pending.wait_for(|is_pending| *is_pending).await;
            self.waiting.until_changed(&self.store, &self.blobs).await;
            sleep_until(self.schedule.scrub_at(Instant::now())).await;
        };
        let requested = async { self.requests.wait_for(CompactionStatus::is_requested).await.is_ok() };
        let is_look = tokio::select! {
            true = requested => false,
            () = erased => false,
            () = sleep_until(self.schedule.look_at()) => true,
        };
        let is_due = !is_look
            || self
                .look()
                .await
                .inspect_err(|cause| warn!(%cause, "Cannot compact the store now"))
                .unwrap_or_default();
        if is_due {
            self.compact_and_report().await;
        }
        self.status().send_modify(|status| (status.phase, status.percent) = (None, None));
        self.set_compacting(false).await;
    }

    /// Keeps the store from shrinking by itself. Each step frees space, so it would begin one copy after the other.
    async fn set_compacting(&self, is_compacting: bool) {
        let store = Arc::clone(&self.store);
        self.node.between_commits(move || store.set_compacting(is_compacting)).await;
    }

    /// Drops old expiries, and folds idle documents. Returns whether a whole compaction is due. Writes nothing if there are none.
    async fn look(&mut self) -> Result<bool, StoreError> {
        self.schedule.note_look(Instant::now());
        let last_seq = self.read(RedbStore::last_seq).await?;
        let idle_seq = std::mem::replace(&mut self.idle_seq, last_seq);
        while self.step(RedbStore::age_expiries).await? {}
        self.fold(idle_seq).await?;
        let remains = self.read(RedbStore::remains).await?;
        if self.schedule.is_removal_due(remains.removed_at, Instant::now(), SystemTime::now()) {
            return Ok(true);
        }
        let (file_bytes, dense_bytes) =
            self.read(|store| Ok((store.file_bytes(), store.dense_bytes()?))).await?;
        Ok(self.schedule.takes_measure(file_bytes, dense_bytes, Instant::now())
            && schedule::is_sparse(file_bytes, self.read(RedbStore::rows_bytes).await?))
    }

    async fn compact_and_report(&mut self) {
        let before = self.status().borrow().clone();
        self.schedule.note_attempt(Instant::now());
        self.set_compacting(true).await;
        let result = self.compact(before.is_requested()).await;
        match &result {
            Ok(done) => info!(
                bytes_before = done.bytes_before,
                bytes_after = done.bytes_after,
                folded_documents = done.folded_documents,
                removed_blobs = done.removed_blobs,
                "Store compacted"
            ),
            Err(cause) => {
                warn!(%cause, "Compaction is incomplete, so removed content can still be on the disk")
            }
        }
        self.status().send_modify(|status| {
            (status.phase, status.percent) = (None, None);
            status.served_count = before.requests_count;
            status.last = Some(result);
        });
    }

    /// A failure of retention or of blobs is reported at the end, so that erased text leaves the database nevertheless.
    async fn compact(&mut self, is_requested: bool) -> Result<Compaction, StoreError> {
        self.waiting = WaitingErasures::default();
        let bytes_before = self.step(RedbStore::durable_bytes).await?;
        let retention = if is_requested { self.apply_retention().await } else { Ok(0) };
        self.show(CompactionPhase::Files, None);
        let erasures = self.step(RedbStore::begin_scrub).await?;
        // A daily run leaves the parts, because a large change can take days on a thin link.
        if is_requested || !erasures.is_empty() {
            let folder = self.parts_folder.clone();
            self.read(move |_| {
                empty_folder(&folder).map_err(|cause| failed("empty the folder `parts`", cause))
            })
            .await?;
        }
        let removed = self.remove_files(erasures).await;
        self.forget_absent_blobs().await?;
        let room = self.read(RedbStore::make_room_for_copy).await;
        let can_fold = self.read(RedbStore::check_space).await.is_ok();
        let folded_documents = match is_requested && can_fold {
            true => {
                let last_seq = self.read(RedbStore::last_seq).await?;
                self.fold(last_seq).await?
            }
            false => 0,
        };
        match room {
            // Folded histories need a smaller copy.
            Err(_) if folded_documents > 0 => self.read(RedbStore::make_room_for_copy).await?,
            room => room?,
        }
        self.drain_indexes().await?;
        while let Some(percent) = self.step(RedbStore::copy_next).await? {
            self.show(CompactionPhase::Copying, Some(percent));
        }
        self.step(RedbStore::end_scrub).await?;
        self.schedule.note_copy(Instant::now());
        let bytes_after = self.read(|store| Ok(store.file_bytes())).await?;
        let (removed_blobs, waiting) = removed?;
        self.waiting = waiting;
        if let count @ 1.. = self.waiting.blobs.len() {
            let reason = format!(
                "the hub has not confirmed {count} of the erased blobs, and may need them for another \
                 document; this leaf removes them after their delivery, or when the hub does not want them"
            );
            return Err(failed("remove blobs", reason));
        }
        Ok(Compaction {
            bytes_before,
            bytes_after,
            folded_documents,
            retention_documents: retention?,
            removed_blobs,
        })
    }

    /// Returns the number of deleted and purged documents.
    async fn apply_retention(&self) -> Result<u64, StoreError> {
        self.show(CompactionPhase::Retention, None);
        let ended_ms = self.node.now_ms().unsigned_abs() + END_EVERY_MS;
        let applied = self.node.apply_retention().await;
        // An expired row is hidden at once, but keeps its content until it ends.
        let have_ended = move |store: &RedbStore| {
            let mut first_ms = u64::MAX;
            store.for_each_due(false, &mut |due_ms, _| {
                first_ms = due_ms;
                false
            })?;
            Ok(first_ms > ended_ms)
        };
        self.wait_until(have_ended, ROWS_END_WITHIN).await?;
        applied.map_err(|error| match error {
            WriteError::Store(error) => error,
            other => failed("apply the retention", other),
        })
    }

    /// Removes the replaced content of erased and purged documents, and the blobs of erased ones. Returns the number of blobs.
    async fn remove_files(&self, mut numbers: Range<u64>) -> Result<(u64, WaitingErasures), StoreError> {
        let missing_documents = providers::missing_documents(self.node.clone());
        let mut removed = Ok(0);
        let (mut removal, mut waiting_end) = (ErasedRemoval::default(), 0);
        loop {
            let rest = numbers.clone();
            let page = self.read(move |store| store.erasures(&rest)).await?;
            let Some(last) = page.last() else { break };
            numbers.start = last.number + 1;
            let docs = Vec::from_iter(page.iter().map(|erasure| erasure.doc.clone()));
            self.read(move |store| store.scrub_replaced(&docs)).await?;
            let Ok(count) = removed else { continue };
            let blobs = Vec::from_iter(page.iter().flat_map(|erasure| &erasure.blobs).copied().map(BlobHash));
            removed = self
                .blobs
                .remove_erased(blobs, &mut removal, &missing_documents)
                .await
                .map(|more| count + more);
            if removed.is_ok() {
                let mut done = Vec::new();
                for erasure in &page {
                    match erasure.blobs.iter().any(|hash| removal.undelivered.contains(&BlobHash(*hash))) {
                        true => waiting_end = erasure.number + 1,
                        false => done.push(erasure.number),
                    }
                }
                self.step(move |store| store.forget_erasures(&done)).await?;
            }
        }
        let purged = self.read(RedbStore::scrub_purged).await;
        let count = self.blobs.scrub().await.and(removed).map_err(|error| match error {
            BlobError::Store(reason) => failed("remove blobs", reason),
            other => failed("remove blobs", other),
        })?;
        purged.map(|()| (count, WaitingErasures { blobs: removal.undelivered, end: waiting_end }))
    }

    /// Forgets the blobs of purged histories that are not on this node, because no erasure needs to find them.
    async fn forget_absent_blobs(&self) -> Result<(), StoreError> {
        let mut after = (String::new(), [0; 32]);
        loop {
            let mut page = self.read(move |store| store.purged_blobs(&after)).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after = last.clone();
            page.retain(|(_, hash)| !self.blobs.may_have(BlobHash(*hash)));
            if !page.is_empty() {
                self.step(move |store| store.forget_purged_blobs(&page)).await?;
            }
        }
    }

    /// Folds the documents whose last change has at most this sequence number. Returns how many.
    async fn fold(&mut self, until_seq: u64) -> Result<u64, StoreError> {
        let first_seq = self.read(RedbStore::folded_seq).await?.max(self.folded_seq);
        self.folded_seq = first_seq;
        let changed_count = self.read(move |store| store.changed_count(first_seq)).await?;
        let mut seen_count = 0;
        let mut count = 0;
        while self.folded_seq < until_seq {
            let after_seq = self.folded_seq;
            let percent = seen_count * 100 / changed_count.max(1);
            self.show(CompactionPhase::Folding, Some(percent as u8));
            let begun = Instant::now();
            let folds = self.read(move |store| store.prepare_folds(after_seq, until_seq)).await?;
            let last_seq = folds.last_seq;
            seen_count += folds.seen_count;
            if folds.count() > 0 {
                self.set_compacting(true).await;
                count += folds.count();
                let changes = folds.changes();
                self.step(move |store| store.commit_folds(&folds)).await?;
                let store = Arc::clone(&self.store);
                self.node.with_writer(move |writer| writer.recount_shares(&*store, &changes)).await;
            }
            self.folded_seq = last_seq;
            let is_awaited = self.status().borrow().is_requested() || self.node.is_scrub_pending();
            if !is_awaited {
                // Leaves half of a core to clients.
                sleep(begun.elapsed()).await;
            }
        }
        Ok(count)
    }

    /// Removes the keys of removed content from the tables of the indexes.
    async fn drain_indexes(&self) -> Result<(), StoreError> {
        self.show(CompactionPhase::Indexes, None);
        let are_cleared = |store: &RedbStore| {
            store.check_space()?;
            Ok(store.index_states()?.iter().all(|state| state.progress != BuildProgress::Clearing))
        };
        if !self.wait_until(are_cleared, INDEX_CLEARED_WITHIN).await? {
            return Err(failed("compact its indexes", "it is still deleting one; try again later"));
        }
        let end = self.step(RedbStore::journal_end).await?;
        while !self.step(move |store| store.drain_journal(end)).await? {}
        Ok(())
    }

    /// Returns `false` after the timeout.
    async fn wait_until(
        &self,
        condition: impl Fn(&RedbStore) -> Result<bool, StoreError> + Copy + Send + 'static,
        timeout: Duration,
    ) -> Result<bool, StoreError> {
        let begun = Instant::now();
        while !self.read(condition).await? {
            if begun.elapsed() >= timeout {
                return Ok(false);
            }
            sleep(POLL_EVERY).await;
        }
        Ok(true)
    }

    fn status(&self) -> &watch::Sender<CompactionStatus> {
        &self.node.shared().compaction.status
    }

    fn show(&self, phase: CompactionPhase, percent: Option<u8>) {
        self.status().send_modify(|status| (status.phase, status.percent) = (Some(phase), percent));
    }

    /// Runs work that can take long, and does not change the database.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RedbStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = Arc::clone(&self.store);
        spawn_blocking(move || work(&store)).await.map_err(|cause| failed("compact its files", cause))?
    }

    /// Runs short work between two commits.
    async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RedbStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = Arc::clone(&self.store);
        let done = self.node.between_commits(move || work(&store)).await;
        done.ok_or_else(|| failed("compact its files", "this node is shutting down"))?
    }
}

fn failed(operation: &str, reason: impl ToString) -> StoreError {
    StoreError::Io { operation: operation.to_owned(), reason: reason.to_string() }
}

/// Durably removes the files in a folder, which need not exist.
fn empty_folder(folder: &Path) -> io::Result<()> {
    if !folder.try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(folder)? {
        private::remove_file(&entry?.path())?;
    }
    fs::File::open(folder)?.sync_all()
}
