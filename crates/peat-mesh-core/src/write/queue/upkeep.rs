//! The writer's own work between commits: indexes, the time of rows, the shares of leaves, and evictions.

use std::sync::Arc;

use super::batch::WriteBatch;
use super::health::RETRY_AFTER_MS;
use super::{QueueRule, StepContext, TurnStep, WriteQueue};
use crate::id::NodeName;
use crate::latest::RowNote;
use crate::membership::MemberList;
use crate::shares::SavedShares;
use crate::store::{BuildProgress, DocumentChange, IndexState, Store, StoreError};
use crate::take::{EvictStep, Take};
use crate::write::{CommitReport, DocumentWriter, Upkeep, WriteOutcome, WriterNews};

#[derive(Debug, Default)]
pub(super) struct UpkeepState {
    /// The sequence number at which an index could not be built. The next write shows whether the store works again.
    build_failed_seq: Option<u64>,
    /// The running time of the next look at indexes that wait for space, in milliseconds.
    pub(super) build_at_ms: Option<u64>,
    /// The running time at which a step for rows has failed, in milliseconds.
    expiry_failed_ms: Option<u64>,
    /// Whether that time is still the start of the step. A disk can take longer to fail than the whole pause.
    has_just_failed: bool,
    /// Whether stored documents wait to be counted for the shares of leaves.
    is_counting: bool,
}

impl UpkeepState {
    pub(super) fn has_work(&self, writer: &DocumentWriter) -> bool {
        self.is_counting || self.can_build(writer)
    }

    fn can_build(&self, writer: &DocumentWriter) -> bool {
        writer.is_building() && self.build_failed_seq != Some(writer.last_seq())
    }

    fn note_expiry(&mut self, has_failed: bool, running_ms: u64) {
        (self.expiry_failed_ms, self.has_just_failed) = (has_failed.then_some(running_ms), has_failed);
    }

    /// Begins the pause after a step that has just failed.
    pub(super) fn note_time(&mut self, running_ms: u64) {
        if std::mem::take(&mut self.has_just_failed) {
            self.expiry_failed_ms = Some(running_ms);
        }
    }

    /// Returns the milliseconds until a step for rows may follow one that has failed.
    pub(super) fn pause_ms(&self, running_ms: u64) -> u64 {
        self.expiry_failed_ms.map_or(0, |at_ms| (at_ms + RETRY_AFTER_MS).saturating_sub(running_ms))
    }
}

/// The steps of a turn.
impl<C, G> WriteQueue<C, G> {
    pub(super) fn build_indexes(&mut self, cx: &mut StepContext<'_>) -> Option<CommitReport<C, G>> {
        self.writer.is_building |= self.upkeep.build_at_ms.take_if(|at_ms| *at_ms <= cx.running_ms).is_some();
        if !self.upkeep.can_build(&self.writer) {
            return None;
        }
        cx.host.tick();
        let built = self.writer.build_indexes(cx.store).and_then(|has_more| {
            let is_unbuilt = |state: &IndexState| state.progress != BuildProgress::Complete;
            let waits = !has_more && cx.store.index_states()?.iter().any(is_unbuilt);
            self.upkeep.build_at_ms = waits.then_some(cx.running_ms + RETRY_AFTER_MS);
            Ok(())
        });
        let cause = built.err()?;
        self.upkeep.build_failed_seq = Some(self.writer.last_seq());
        Some(CommitReport::of_failure(Upkeep::Index, cause))
    }

    /// Corrects some of the rows that an earlier time has misdated or hidden. After the last of them, tells the engine, which holds
    /// the rows back until then.
    pub(super) fn correct_dates(&mut self, cx: &mut StepContext<'_>) -> Option<CommitReport<C, G>> {
        let is_omitted = self.omitted == Some(QueueRule::Retiming);
        let is_paused = self.upkeep.pause_ms(cx.running_ms) > 0 && !is_omitted;
        let step = if is_paused || is_omitted {
            None
        } else {
            self.writer.retime_rows(cx.store, cx.now_ms).transpose()
        };
        let Some(step) = step else {
            return self.writer.take_dating(cx.store, is_paused).map(CommitReport::of);
        };
        cx.host.tick();
        let has_failed = step.as_ref().map_or(true, |outcomes| outcomes.iter().any(WriteOutcome::is_lost));
        self.upkeep.note_expiry(has_failed, cx.running_ms);
        Some(match step {
            Ok(outcomes) => self.report(cx.store, outcomes),
            Err(cause) => CommitReport::of_failure(Upkeep::Dates, cause),
        })
    }

    /// Adds expired rows to the batch of a turn, if that makes a commit anyway.
    pub(super) fn join_expiries(&mut self, cx: &StepContext<'_>, batch: &mut WriteBatch<C>) {
        let has_commit = !batch.requests.is_empty() || self.frames.is_due();
        let others = || if batch.requests.is_empty() { self.frames.coalesced_size() } else { None };
        // On a full disk, they must not take the space of a delete. Their own step also reports a store that cannot be read.
        if has_commit
            && self.health.takes_writes()
            && self.upkeep.pause_ms(cx.running_ms) == 0
            && let Ok(expiries) = self.writer.joining_expiries(cx.store, cx.now_ms, others)
        {
            batch.requests.extend(expiries);
        }
    }

    pub(super) fn expire_rows(&mut self, cx: &mut StepContext<'_>) -> Option<CommitReport<C, G>> {
        self.writer.note_clock(cx.store);
        // Expired rows join the commit of coalesced frames, or they would fill the log in their place.
        if self.frames.is_coalescing()
            || self.writer.expiry_in_ms(cx.now_ms) != Some(0)
            || self.upkeep.pause_ms(cx.running_ms) > 0
        {
            return None;
        }
        cx.host.tick();
        let awaited = self.writer.await_other_writes(cx.store, cx.now_ms);
        match awaited.and_then(|()| self.writer.expire_rows(cx.store, cx.now_ms)) {
            Ok(outcomes) => {
                // Also after a failed commit, because removed rows make space.
                self.turn
                    .push_front(TurnStep::EndRows { has_failed: outcomes.iter().any(WriteOutcome::is_lost) });
                (!outcomes.is_empty()).then(|| self.report(cx.store, outcomes))
            }
            Err(cause) => self.pause_expiry(cx, cause),
        }
    }

    /// Removes rows that have ended at `now_ms`. `has_failed`: the commit of the expired rows has just failed.
    pub(super) fn end_rows(
        &mut self,
        cx: &StepContext<'_>,
        now_ms: u64,
        has_failed: bool,
    ) -> Option<CommitReport<C, G>> {
        match self.writer.end_rows(cx.store, now_ms) {
            Ok(ended) => {
                self.upkeep.note_expiry(has_failed, cx.running_ms);
                (!ended.is_empty()).then(|| CommitReport::of(WriterNews::Ended(ended)))
            }
            Err(cause) => self.pause_expiry(cx, cause),
        }
    }

    /// Renews the deletes that [`end_rows`](Self::end_rows) has left, because no hub has them.
    pub(super) fn renew_rows(&mut self, cx: &StepContext<'_>) -> Option<CommitReport<C, G>> {
        let requests = Some(std::mem::take(&mut self.writer.expiry.renewals)).filter(|it| !it.is_empty())?;
        let outcomes = self.writer.run_essential(cx.store, requests, cx.now_ms);
        if outcomes.iter().any(WriteOutcome::is_lost) {
            self.upkeep.note_expiry(true, cx.running_ms);
        }
        Some(self.report(cx.store, outcomes))
    }

    /// Reports only the first of several failures in a row.
    fn pause_expiry(&mut self, cx: &StepContext<'_>, cause: StoreError) -> Option<CommitReport<C, G>> {
        let is_first = self.upkeep.expiry_failed_ms.is_none();
        self.upkeep.note_expiry(true, cx.running_ms);
        is_first.then(|| CommitReport::of_failure(Upkeep::Expiry, cause))
    }

    pub(super) fn count_shares(&mut self, cx: &StepContext<'_>) -> Option<CommitReport<C, G>> {
        self.upkeep.is_counting = self.writer.count_shares(cx.store);
        for news in self.writer.take_share_news().into_iter().rev() {
            self.turn.push_front(TurnStep::Tell(WriterNews::Share(news)));
        }
        None
    }
}

/// What the caller orders between two turns.
impl<C, G> WriteQueue<C, G> {
    /// Limits the documents of each leaf in a member list to `share_bytes`, from the next turn on. Before the first turn, `saved` can
    /// be the result of [`take_shares`](Self::take_shares) for the same state of the store.
    pub fn limit_leaves(&mut self, share_bytes: u64, list: &Arc<MemberList>, saved: Option<SavedShares>) {
        self.writer.limit_leaves(share_bytes, list, saved);
    }

    /// Returns what the leaves use of their shares, after the last turn; `None` if the next start must count it.
    pub fn take_shares(&mut self) -> Option<SavedShares> {
        self.writer.take_shares()
    }

    /// Returns the bytes that count for the share of a leaf; `None` until all stored documents are counted.
    #[must_use]
    pub fn share_used_bytes(&self, leaf: &NodeName) -> Option<u64> {
        self.writer.share_used_bytes(leaf)
    }

    /// Counts the documents of these changes again for the shares of leaves, because their histories were folded.
    pub fn recount_shares(&mut self, store: &dyn Store, changes: &[DocumentChange]) {
        self.writer.recount_shares(store, changes);
        // The next turn reports the leaves that have space again.
        self.upkeep.is_counting = true;
    }

    /// Stores what the next start continues from: the time of the stop, and the count of expired writes.
    pub fn note_stop(&mut self, store: &dyn Store) {
        self.writer.timeline.keep_at_stop(store);
        // No document depends on the count.
        let _ = self.writer.expired.keep(store);
    }

    /// Must be called once a backup has taken its snapshot, and before anyone gets it. The rows that it has keep their stamps, even if
    /// the clock turns out to be wrong.
    pub fn note_backup(&mut self) {
        self.writer.timeline.note_copies(self.writer.last_seq());
    }

    /// Carries out an [`Effect::Rows`](crate::sync::io::Effect::Rows).
    ///
    /// # Errors
    /// When the store fails. No data is lost.
    pub fn take_note(&mut self, store: &dyn Store, note: RowNote) -> Result<(), StoreError> {
        self.writer.take_note(store, note)
    }

    /// Durably changes the collections that the node takes. `is_forced`: the others go without the confirmation of a peer.
    ///
    /// # Errors
    /// When the store fails. The list stays as it was.
    pub fn take(
        &mut self,
        store: &dyn Store,
        take: Take,
        is_forced: bool,
    ) -> Result<CommitReport<C, G>, StoreError> {
        assert!(self.turn.is_empty(), "the engine gets a new list after the reports of all earlier commits");
        Ok(CommitReport::of(WriterNews::Take(self.writer.take(store, take, is_forced)?)))
    }

    /// Carries out an [`Effect::Evict`](crate::sync::io::Effect::Evict).
    pub fn evict(&mut self, store: &dyn Store, step: EvictStep) -> CommitReport<C, G> {
        assert!(
            self.turn.is_empty(),
            "the engine learns of an eviction after the reports of all earlier commits"
        );
        let result = self.writer.evict(store, &step);
        // The next turn reports the leaves that have space again.
        self.upkeep.is_counting = true;
        CommitReport { event: Some(WriterNews::EvictDone(step, result)), ..self.writer.report(Vec::new()) }
    }
}
