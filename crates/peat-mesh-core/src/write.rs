//! The single writer: write requests of clients and peers become document changes and one commit.
//!
//! In: a batch of [`WriteRequest`]s. Out: one [`WriteOutcome`] for each, in order, after the store has committed. All
//! requests of a batch share the commit, and so its fsync. If the commit fails, every request of the batch fails, and
//! nothing of the batch stays in memory. A write for which the limit of the store leaves no space fails alone.
//!
//! A node writes through its [`WriteQueue`], which decides what shares a commit, and in which order.
//!
//! The keys of the [indexes](crate::index) are committed together with each document.
//!
//! Each run of the process makes changes under a new actor. So no crash, lost volume or restored backup can lead to two
//! changes with the same actor and sequence number.

mod admission;
mod adopted;
mod batch;
mod cache;
mod choice;
mod conflict_files;
mod deferred;
#[cfg(test)]
mod deferred_tests;
mod edit;
mod expired;
mod expiry_sweep;
mod forgeries;
mod former_keys;
#[cfg(test)]
mod hot_tests;
mod index_limit;
mod loading;
mod marker_keys;
mod outcome;
mod parsed;
#[cfg(test)]
mod parsed_tests;
mod purge;
mod purge_outcome;
#[cfg(test)]
mod purge_tests;
mod queue;
mod removal;
mod renewal;
#[cfg(test)]
mod repeat_tests;
mod repeated;
mod replacing;
mod report;
mod request;
mod retiming;
mod rows;
mod shares;
mod taken;
#[cfg(test)]
mod test_disk;
#[cfg(test)]
mod tests;
mod timeline;
mod unverified;

use std::borrow::{Borrow, Cow};
use std::collections::BTreeSet;
use std::sync::Arc;

pub use adopted::Provenance;
pub use batch::FormCounts;
use batch::{CommitDraft, DraftResult};
use cache::Cache;
pub use choice::choose_history;
pub(crate) use choice::chosen_document;
use deferred::HeldDocuments;
pub use deferred::{DeferredWrites, PreparedWrites};
pub use expired::{ExpiredWrites, LostWrites};
pub use expiry_sweep::has_had_deadlines;
pub(crate) use forgeries::remove_forgeries;
pub use forgeries::{CleanedHistory, without_forgeries};
pub use former_keys::{AuthorityKey, FORMER_KEYS, FormerKeys, KeyStanding, SecretEnd};
pub use outcome::{Chunks, Committed, ContentChange, JsonSnapshot, WriteError, WriteFate, WriteOutcome};
pub use parsed::{ParsedDocument, prepare, prepare_put};
pub use purge::{MarkerAuthority, are_markers, marked_collections, marks};
pub use purge_outcome::PurgeOutcome;
pub use queue::{FramePermit, PeerWrites, QueueRule, SlowId, SlowJob, WriteHost, WriteQueue};
pub use replacing::drop_ahead;
pub(crate) use replacing::{drop_id, dropping_leaf};
use report::CommitDetails;
pub use report::{CommitReport, Indexed, Upkeep, WriterNews};
pub use request::{Condition, EditBase, Source, WriteOp, WriteOptions, WriteRequest};

use crate::clock::ClockRule;
use crate::document::{ActorId, Thresholds};
use crate::gaps::Gaps;
use crate::heads::Heads;
use crate::id::{DocId, NodeTag};
use crate::index::Indexes;
use crate::latest::SETTINGS;
use crate::limits;
use crate::membership::MemberRights;
use crate::query::EarlierFields;
use crate::query::definition::DEFINITIONS;
use crate::store::{DocWrite, DocumentChange, Store, StoreError, own_tags, read_clock};

/// Whether the store has space for the writes of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CommitSpace {
    /// The store has just confirmed that.
    Granted,
    /// The store must be asked.
    Due,
    /// The writes replace rows by about the same bytes, and these rows are lost without them. So they get the reserve.
    Waived,
}

/// Turns write requests into document changes, and commits them. There is one for each store.
#[derive(Debug)]
pub struct DocumentWriter {
    actor: ActorId,
    authority: Option<Arc<dyn MarkerAuthority>>,
    thresholds: Thresholds,
    indexes: Indexes,
    /// Counts the sets of indexes.
    indexes_number: u64,
    /// Whether the store may have other definitions of indexes than `indexes`.
    is_redefined: bool,
    /// Whether an index may be incomplete.
    is_building: bool,
    cache: Cache,
    last_seq: u64,
    /// The last sequence number before a commit that has failed. The store may have its changes nevertheless.
    failed_after: Option<u64>,
    details: CommitDetails,
    earlier: Arc<EarlierFields>,
    /// `None` if this writer makes all writes itself.
    held: Option<HeldDocuments>,
    taken: taken::TakenCollections,
    /// The first document that was written with a very long history.
    outgrown: Option<DocId>,
    expiry: expiry_sweep::ExpirySweep,
    shares: shares::WriterShares,
    timeline: timeline::ClockTimeline,
    told_dating: retiming::ToldDating,
    expired: expired::ExpiredCounter,
    rights: MemberRights,
    gaps: Arc<Gaps>,
}

impl DocumentWriter {
    /// Returns a writer for a store, and builds the indexes that the store lacks. `actor` must be random and new.
    ///
    /// # Errors
    /// When the store fails.
    pub fn new(store: &dyn Store, actor: [u8; 16]) -> Result<Self, StoreError> {
        Self::with_indexes(store, actor, Indexes::default())
    }

    /// Returns a writer that maintains these indexes instead of the default ones.
    ///
    /// # Errors
    /// When the store fails.
    pub fn with_indexes(store: &dyn Store, actor: [u8; 16], indexes: Indexes) -> Result<Self, StoreError> {
        let indexes = indexes.with_definitions(store)?;
        indexes.build(store)?;
        indexes.begin(store)?;
        let (gaps, clock) = (Gaps::read(store)?, read_clock(store)?);
        let expired = expired::ExpiredCounter::read(store, &clock)?;
        let mut timeline = timeline::ClockTimeline::new(clock, actor[0]);
        let actor = ActorId::from(actor);
        timeline.clock.tags = own_tags(store, rows::node_of(&actor))?.into();
        Ok(Self {
            actor,
            authority: None,
            thresholds: Thresholds::DEFAULT,
            indexes,
            indexes_number: 0,
            is_redefined: false,
            is_building: true,
            cache: Cache::new(limits::DOCUMENT_CACHE_BYTES_MAX),
            last_seq: store.last_seq()?.max(gaps.last_seq(None)),
            failed_after: None,
            details: CommitDetails::default(),
            earlier: Arc::default(),
            held: None,
            taken: taken::TakenCollections::default(),
            outgrown: None,
            expiry: expiry_sweep::ExpirySweep::default(),
            shares: shares::WriterShares::default(),
            expired,
            timeline,
            told_dating: retiming::ToldDating::default(),
            rights: MemberRights::ALL,
            gaps: Arc::new(gaps),
        })
    }

    /// Limits the memory of loaded documents to this many bytes, instead of [`limits::DOCUMENT_CACHE_BYTES_MAX`].
    #[must_use]
    pub(crate) fn with_cache_bytes(self, bytes_max: usize) -> Self {
        Self { cache: Cache::new(bytes_max), ..self }
    }

    /// Sets the sizes at which documents change their form, instead of [`Thresholds::DEFAULT`].
    #[must_use]
    pub(crate) fn with_thresholds(self, thresholds: Thresholds) -> Self {
        Self { thresholds, ..self }
    }

    /// Sets the rights of this node. They decide how it writes and merges rows that cross in one direction only.
    #[must_use]
    pub(crate) fn with_rights(mut self, rights: MemberRights) -> Self {
        self.timeline.has_had_peer |= rights.are_limited();
        Self { rights, ..self }
    }

    /// Takes a rule out, for a simulation.
    #[must_use]
    pub(crate) fn omitting(mut self, rule: Option<ClockRule>) -> Self {
        self.timeline.omitted = rule;
        self
    }

    fn node(&self) -> NodeTag {
        rows::node_of(&self.actor)
    }

    /// Returns where the writer notes what each commit changes in the fields that rules read.
    #[must_use]
    pub fn earlier_fields(&self) -> &Arc<EarlierFields> {
        &self.earlier
    }

    /// Returns what readers of changes must check. Pass it on after the changes of each commit, and before those of the next one.
    #[must_use]
    pub fn gaps(&self) -> &Arc<Gaps> {
        &self.gaps
    }

    /// Records a gap in each collection whose readers see other documents from now on.
    fn review_gaps(&mut self, store: &dyn Store, unread: &BTreeSet<&DocId>) {
        // After an error, the next review or the next start finds the gap.
        if let Ok(Some(gaps)) =
            self.gaps.reviewed(store, self.taken.list(), &self.rights, self.last_seq + 1, unread)
        {
            let _ = gaps.write(store);
            self.last_seq = self.last_seq.max(gaps.last_seq(None));
            self.gaps = Arc::new(gaps);
        }
    }

    /// Skips the sequence numbers below this one.
    #[must_use]
    pub(crate) fn with_first_seq(self, first_seq: u64) -> Self {
        Self { last_seq: self.last_seq.max(first_seq.saturating_sub(1)), ..self }
    }

    /// Returns the last sequence number that was used or skipped.
    #[must_use]
    pub fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// Returns the first written document that had [`limits::OUTGROWN_CHANGES_COUNT`] changes.
    #[must_use]
    pub fn outgrown(&self) -> Option<&DocId> {
        self.outgrown.as_ref()
    }

    /// Returns the estimated memory of loaded documents, in bytes.
    #[must_use]
    pub fn cached_bytes(&self) -> usize {
        self.cache.bytes()
    }

    /// Returns whether a commit has failed, and the writer does not know yet whether the store has it.
    fn has_failed_commit(&self) -> bool {
        self.failed_after.is_some()
    }

    /// Returns the changes of failed commits that the store has nevertheless, and the new heads of their documents.
    fn take_unreported(&mut self, store: &dyn Store) -> Result<Vec<(DocumentChange, Heads)>, StoreError> {
        let Some(after) = self.failed_after else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for change in store.changes_since(after, usize::MAX)? {
            if let Some(record) = store.record(&change.doc)? {
                self.last_seq = self.last_seq.max(change.seq);
                found.push((change, record.heads));
            }
        }
        self.failed_after = None;
        self.shares.uncounted.add_changes(after);
        self.review_gaps(store, &BTreeSet::new());
        Ok(found)
    }

    /// Processes all requests in one commit. `now_ms` is the time of the node, in milliseconds since 1970.
    pub fn run(
        &mut self,
        store: &dyn Store,
        requests: impl IntoIterator<Item = WriteRequest>,
        now_ms: u64,
    ) -> Vec<WriteOutcome> {
        self.run_with(store, requests.into_iter(), now_ms, |_| {})
    }

    /// Works like [`run`](Self::run), and shows `committing` the outcomes that the commit will have. Takes each request from the
    /// iterator after the previous one is done, so that the caller can end the commit early.
    fn run_with(
        &mut self,
        store: &dyn Store,
        requests: impl Iterator<Item = impl Borrow<WriteRequest>>,
        now_ms: u64,
        committing: impl FnOnce(&[WriteOutcome]),
    ) -> Vec<WriteOutcome> {
        let (mut outcomes, changed) = self.draft(store, requests, now_ms, None);
        if let Some(changed) = changed {
            committing(&outcomes);
            self.commit(store, changed, CommitSpace::Granted, &mut outcomes);
        }
        self.hold(&outcomes);
        outcomes
    }

    /// Works like [`run_with`](Self::run_with), but defers all requests if one of them takes long. If `is_atomic`, writes nothing if one
    /// of them fails.
    fn run_group(
        &mut self,
        store: &dyn Store,
        requests: &[WriteRequest],
        now_ms: u64,
        is_atomic: bool,
        committing: impl FnOnce(&[WriteOutcome]),
    ) -> Vec<WriteOutcome> {
        let (mut outcomes, changed) = self.draft(store, requests.iter(), now_ms, Some(is_atomic));
        if outcomes.iter().any(WriteOutcome::is_deferred) {
            for outcome in &mut outcomes {
                outcome.result = Err(WriteError::Deferred { doc: outcome.doc.clone() });
            }
            self.hold(&outcomes);
        } else if let Some(changed) = changed.filter(|_| !is_atomic || !fail_group(&mut outcomes)) {
            committing(&outcomes);
            self.commit(
                store,
                changed,
                if is_atomic { CommitSpace::Due } else { CommitSpace::Granted },
                &mut outcomes,
            );
        }
        outcomes
    }

    /// Works like [`run`](Self::run), also on a full disk, and for rows with deferred writes, which are then prepared again. For the
    /// writer's own changes of dates.
    fn run_essential(
        &mut self,
        store: &dyn Store,
        requests: Vec<WriteRequest>,
        now_ms: u64,
    ) -> Vec<WriteOutcome> {
        let held = self.held.take();
        let (mut outcomes, changed) = self.draft(store, requests.into_iter(), now_ms, Some(true));
        self.held = held;
        if let Some(changed) = changed {
            self.commit(store, changed, CommitSpace::Waived, &mut outcomes);
        }
        outcomes
    }

    /// Does a small part of the work for indexes that are not complete. Returns `false` if nothing is left to do.
    ///
    /// # Errors
    /// When the store fails.
    pub fn build_indexes(&mut self, store: &dyn Store) -> Result<bool, StoreError> {
        self.load_definitions(store)?;
        self.is_building = self.indexes.build_step(store)?;
        Ok(self.is_building)
    }

    /// Returns whether [`build_indexes`](Self::build_indexes) may have work to do.
    pub(crate) fn is_building(&self) -> bool {
        self.is_building || self.is_redefined
    }

    fn load_definitions(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        if self.is_redefined {
            self.indexes = self.indexes.with_definitions(store)?;
            self.indexes.begin(store)?;
            // Loaded documents have the keys of the indexes before.
            self.cache.clear();
            self.indexes_number += 1;
            (self.is_redefined, self.is_building) = (false, true);
        }
        Ok(())
    }

    /// Makes the changes of requests without storing them; none if the indexes cannot be read. `is_atomic_group` is `None` for
    /// requests that are no group.
    fn draft(
        &mut self,
        store: &dyn Store,
        requests: impl Iterator<Item = impl Borrow<WriteRequest>>,
        now_ms: u64,
        is_atomic_group: Option<bool>,
    ) -> (Vec<WriteOutcome>, Option<DraftResult>) {
        self.details = CommitDetails::default();
        let outcome = |request: &WriteRequest, result| WriteOutcome {
            doc: request.doc.clone(),
            source: request.source.clone(),
            result,
        };
        if let Some(error) = store.folder_loss().or_else(|| self.load_definitions(store).err()) {
            return (
                requests.map(|request| outcome(request.borrow(), Err(error.clone().into()))).collect(),
                None,
            );
        }
        let (time, held) = ((now_ms, &self.timeline.clock), self.held.as_ref());
        let mut batch = CommitDraft::new(
            (&self.actor, self.thresholds),
            &self.indexes,
            store,
            time,
            &self.rights,
            self.last_seq,
            held,
        );
        batch.authority = self.authority.as_deref();
        batch.is_group = is_atomic_group.is_some();
        batch.taken_bytes = (is_atomic_group != Some(true)).then_some(0);
        batch.shares = self.shares.draft();
        let count_max = requests.size_hint().1.unwrap_or_default();
        batch.writes.reserve(count_max);
        let mut outcomes = Vec::with_capacity(count_max);
        outcomes.extend(requests.map(|request| {
            let taken = self.taken.check(request.borrow());
            let allowed = taken.and_then(|()| batch.check_index_limit(request.borrow()));
            // The writer defers large work. If it waited for memory, all writes would wait for the readers of a history.
            let run = || batch.run_if_admitted(&mut self.cache, request.borrow());
            let result = allowed.and_then(|()| crate::memory::without_waiting(run));
            let outcome = outcome(request.borrow(), result);
            if outcome.is_deferred() {
                // Later requests for the document must come after this one.
                batch.deferred.insert(outcome.doc.clone());
            }
            outcome
        }));
        (outcomes, Some(batch.finish()))
    }

    /// Commits the writes that led to these outcomes.
    fn commit(
        &mut self,
        store: &dyn Store,
        changed: DraftResult,
        space: CommitSpace,
        outcomes: &mut [WriteOutcome],
    ) {
        let DraftResult { writes, contents, truncated, open, outgrown, forms, replaced, purges, shares } =
            changed;
        let noted = self.before_rows(store, &writes);
        // The replaced content may be the last copy. But a setting must apply on a full disk, too.
        let kept = store.keep_replaced(&replaced.contents);
        let kept = if replaced.contents.iter().all(|stored| stored.doc.is_setting()) { Ok(()) } else { kept };
        self.expiry.tombstones.extend(replaced.tombstones);
        let json_before =
            |at: usize| json_before(store, &writes[..at], &writes[at].doc, &contents[at].before);
        let commit = || {
            self.earlier.note(&writes, json_before);
            purges.announce(store)?;
            if space == CommitSpace::Waived { store.commit_essential(&writes) } else { store.commit(&writes) }
        };
        let committed = noted.and(kept).and_then(|()| match space {
            _ if writes.is_empty() => store.check_folder(),
            CommitSpace::Granted => commit(),
            CommitSpace::Due => store.admit(&writes, 0).and_then(|_| commit()),
            CommitSpace::Waived => {
                // The question makes the checkpoints that keep the store within its limit.
                let _ = store.admit(&writes, 0);
                commit()
            }
        });
        self.is_redefined = writes.iter().any(|write| write.doc.collection() == DEFINITIONS);
        // A commit that fails can be on disk. If not, the next merge drops the same writes.
        self.details.dropped = purges.dropped;
        if purges.has_given_up {
            // The actor follows from the markers. With fewer of them, it can be one whose changes are gone here, but not at peers.
            self.actor = next_actor(&self.actor);
        }
        match committed {
            Ok(()) => {
                self.last_seq = writes.last().map_or(self.last_seq, |write| write.seq);
                if writes.iter().any(|write| write.doc.keyspace() == SETTINGS) {
                    let live = writes.iter().filter(|write| write.json.is_some());
                    self.review_gaps(store, &live.map(|write| &write.doc).collect());
                }
                (self.details.contents, self.details.forms) = (contents, forms);
                shares.committed();
                self.expired.committed(&writes);
                self.outgrown = self.outgrown.take().or(outgrown);
                for (doc, loaded) in open {
                    self.cache.insert(doc, loaded);
                }
                let changed = writes.into_iter().filter(|write| !write.index.is_empty());
                let changes = changed.map(|write| (write.doc, write.index)).collect();
                self.details.indexed = Indexed { changes, truncated, is_incomplete: false };
            }
            Err(error) => {
                // A commit that failed may still be on disk: continue after the numbers that are there.
                self.failed_after.get_or_insert(self.last_seq);
                self.last_seq = self.last_seq.max(store.last_seq().unwrap_or(0));
                // Peers may have its changes, and no actor may make other ones with the same numbers.
                self.actor = next_actor(&self.actor);
                // A client discards an edit that was rejected, although the next start may accept it.
                let is_lost = matches!(error, StoreError::FolderLost { .. });
                for outcome in outcomes {
                    // Requests that found nothing to do have seen changes that the batch did not write.
                    if matches!(outcome.result, Ok(_) | Err(WriteError::NotFound { .. }))
                        || is_lost && !outcome.is_deferred()
                    {
                        outcome.result = Err(WriteError::Store(error.clone()));
                    }
                }
            }
        }
    }
}

/// Returns the content of a document before a write that is not committed yet. `earlier` has the writes before it in its commit.
fn json_before<'a>(
    store: &dyn Store,
    earlier: &'a [DocWrite],
    doc: &DocId,
    before: &'a JsonSnapshot,
) -> Result<Option<Cow<'a, str>>, StoreError> {
    Ok(match before {
        JsonSnapshot::Absent => None,
        JsonSnapshot::Json(json) => Some(Cow::Borrowed(&**json)),
        JsonSnapshot::Large(_) => match earlier.iter().rfind(|write| write.doc == *doc) {
            Some(write) => write.json.as_deref().map(Cow::Borrowed),
            None => store.document(doc)?.map(|stored| Cow::Owned(stored.json)),
        },
    })
}

/// If one write of a group has failed, makes all of them fail. Returns whether that is so.
fn fail_group(outcomes: &mut [WriteOutcome]) -> bool {
    let Some(failed) = outcomes.iter().position(|outcome| outcome.result.is_err()) else { return false };
    for outcome in outcomes.iter_mut().filter(|outcome| outcome.result.is_ok()) {
        outcome.result = Err(WriteError::Group { failed });
    }
    true
}

/// Returns another actor of the same node.
fn next_actor(actor: &ActorId) -> ActorId {
    let mut next = actor.to_bytes().to_vec();
    let digest = blake3::hash(&next);
    next.iter_mut().zip(digest.as_bytes()).take(8).for_each(|(byte, random)| *byte = *random);
    ActorId::from(next)
}

/// Returns the actor for a run of a node: 8 random bytes, then the [`tag`](crate::EndpointId::tag) of the node. So the history of
/// a document shows where each change was made.
#[must_use]
pub fn actor(random: [u8; 8], node: NodeTag) -> [u8; 16] {
    let mut actor = [0; 16];
    actor[..8].copy_from_slice(&random);
    actor[8..].copy_from_slice(&node.0);
    actor
}
