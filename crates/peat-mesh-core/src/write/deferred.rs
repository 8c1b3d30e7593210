//! Writes that take long, and are prepared outside of the writer.
//!
//! A large document takes seconds and much memory, and there is only one writer. So the writer refuses such a write with
//! [`WriteError::Deferred`](super::WriteError::Deferred). The [queue](super::WriteQueue) lets its caller run [`DeferredWrites::prepare`]
//! on another thread, and the writer then only stores the result. Until then, the writer also defers all other writes of these
//! documents, so nothing changes them in between.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::batch::{CommitDraft, DraftResult};
use super::cache::{Cache, Loaded};
use super::shares::WriterShares;
use super::taken::TakenCollections;
use super::timeline::RowClock;
use super::{
    CommitSpace, Committed, DocumentWriter, EditBase, MarkerAuthority, Source, WriteOp, WriteOutcome,
    WriteRequest, fail_group,
};
use crate::document::{self, ActorId, Marks, Thresholds};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::Indexes;
use crate::membership::MemberRights;
use crate::memory::with_memory;
use crate::store::{Store, StoreError};

/// Documents with deferred writes, and how many of these are not committed yet.
pub(super) type HeldDocuments = HashMap<DocId, usize>;

/// Deferred writes for one commit.
#[derive(Debug)]
pub struct DeferredWrites {
    requests: Vec<WriteRequest>,
    /// Whether nothing is written if one of the writes fails.
    is_atomic: bool,
    actor: ActorId,
    authority: Option<Arc<dyn MarkerAuthority>>,
    thresholds: Thresholds,
    indexes: Indexes,
    /// The number of the set of indexes.
    indexes_number: u64,
    loaded: Vec<(DocId, Loaded)>,
    shares: WriterShares,
    clock: RowClock,
    rights: MemberRights,
    taken: TakenCollections,
}

/// Deferred writes that only have to be stored.
#[derive(Debug)]
pub struct PreparedWrites {
    from: DeferredWrites,
    /// The heads of the documents in the store before the writes.
    before: Vec<(DocId, Heads)>,
    outcomes: Vec<WriteOutcome>,
    changed: DraftResult,
}

impl DeferredWrites {
    /// Returns the document of each request.
    fn docs(&self) -> impl Iterator<Item = &DocId> {
        self.requests.iter().map(|request| &request.doc)
    }

    /// Makes the changes, without storing them. `now_ms` is the time of the node, in milliseconds since 1970.
    #[must_use]
    pub fn prepare(self, store: &dyn Store, now_ms: u64) -> PreparedWrites {
        with_memory(self.work_bytes(store), || self.prepare_now(store, now_ms))
    }

    /// Returns an estimate of the memory that the work takes, in bytes.
    pub(super) fn work_bytes(&self, store: &dyn Store) -> u64 {
        let mut seen: HashSet<&DocId> = self.loaded.iter().map(|(doc, _)| doc).collect();
        let mut edited = HashSet::new();
        let work_bytes = |request| {
            let WriteRequest { doc, source, .. }: &WriteRequest = request;
            let stored = if seen.insert(doc) { store.chunks(doc).unwrap_or_default() } else { Vec::new() };
            // Even a small patch or base makes the writer parse the whole content.
            let is_edit = *source == Source::Client && edited.insert(doc);
            let present = is_edit.then(|| store.document(doc).ok().flatten()).flatten();
            request.work_bytes()
                + stored.iter().map(|chunk| document::work_bytes(chunk)).sum::<u64>()
                + present.map_or(0, |present| document::text_work_bytes(present.json.as_bytes()))
        };
        self.requests.iter().map(work_bytes).sum::<u64>().max(self.past_bytes(store))
    }

    /// Returns the memory for the largest history of which a request can read earlier versions, in bytes. They take turns.
    fn past_bytes(&self, store: &dyn Store) -> u64 {
        let mut by_version = HashSet::new();
        let mut by_content = HashSet::new();
        for request in &self.requests {
            match (&request.options().base, &request.work) {
                (Some(EditBase::Version(_)), _) | (_, WriteOp::Restore(_)) => by_version.insert(&request.doc),
                (Some(EditBase::Json(_)), _) => by_content.insert(&request.doc),
                (None, _) => continue,
            };
        }
        let past_bytes = |doc: &&DocId| {
            let chunks = store.chunks(doc).ok()?;
            // A base with content is searched in the history only after an erasure or a cut.
            let reads_past =
                by_version.contains(doc) || chunks.iter().any(|chunk| !Marks::of(chunk).is_empty());
            reads_past.then(|| document::past_bytes(&chunks))
        };
        by_version.union(&by_content).filter_map(past_bytes).max().unwrap_or(0)
    }

    fn prepare_now(mut self, store: &dyn Store, now_ms: u64) -> PreparedWrites {
        let mut cache = Cache::new(usize::MAX);
        for (doc, loaded) in self.loaded.drain(..) {
            cache.insert(doc, loaded);
        }
        let mut before = Vec::new();
        let mut batch = CommitDraft::new(
            (&self.actor, self.thresholds),
            &self.indexes,
            store,
            (now_ms, &self.clock),
            &self.rights,
            0,
            None,
        );
        batch.authority = self.authority.as_deref();
        batch.taken_bytes = (!self.is_atomic).then_some(0);
        batch.shares = self.shares.draft();
        let run = |request: &WriteRequest| {
            let result = match stored_heads(store, &request.doc) {
                Ok(heads) => {
                    before.push((request.doc.clone(), heads));
                    self.taken.check(request).and_then(|()| batch.run_if_admitted(&mut cache, request))
                }
                Err(error) => Err(error.into()),
            };
            WriteOutcome { doc: request.doc.clone(), source: request.source.clone(), result }
        };
        let mut outcomes: Vec<_> = self.requests.iter().map(run).collect();
        let has_failed = self.is_atomic && fail_group(&mut outcomes);
        let changed = if has_failed { DraftResult::default() } else { batch.finish() };
        PreparedWrites { from: self, before, outcomes, changed }
    }
}

fn stored_heads(store: &dyn Store, doc: &DocId) -> Result<Heads, StoreError> {
    Ok(store.record(doc)?.map_or_else(Heads::none, |record| record.heads))
}

impl PreparedWrites {
    /// Returns whether the store still has the documents that were changed.
    fn is_current(&self, store: &dyn Store) -> Result<bool, StoreError> {
        for (doc, heads) in &self.before {
            if stored_heads(store, doc)? != *heads {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl DocumentWriter {
    /// Makes the writer defer writes that take long, instead of making them.
    pub(super) fn deferring(self) -> Self {
        Self { held: Some(HeldDocuments::new()), ..self }
    }

    /// Returns whether a write of this document is deferred and has not ended.
    #[must_use]
    pub fn is_held(&self, doc: &DocId) -> bool {
        self.held.as_ref().is_some_and(|held| held.contains_key(doc))
    }

    /// Returns deferred requests with what a thread needs to prepare them. No other job may have one of their documents.
    pub(super) fn begin_deferred(&mut self, requests: Vec<WriteRequest>, is_atomic: bool) -> DeferredWrites {
        let loaded = requests.iter().filter_map(|request| {
            let loaded = self.cache.take(&request.doc)?;
            Some((request.doc.clone(), loaded))
        });
        DeferredWrites {
            loaded: loaded.collect(),
            shares: self.shares.clone(),
            clock: self.timeline.clock.clone(),
            rights: self.rights.clone(),
            taken: self.taken.clone(),
            requests,
            is_atomic,
            actor: self.actor.clone(),
            authority: self.authority.clone(),
            thresholds: self.thresholds,
            indexes: self.indexes.clone(),
            indexes_number: self.indexes_number,
        }
    }

    /// Stores prepared writes in one commit. Returns one outcome for each request, in their order.
    ///
    /// # Errors
    /// Returns the requests if they must be prepared again, because the indexes, the documents or the time have changed.
    pub(super) fn commit_prepared(
        &mut self,
        store: &dyn Store,
        prepared: PreparedWrites,
        committing: impl FnOnce(&[WriteRequest], &[WriteOutcome]),
    ) -> Result<Vec<WriteOutcome>, Box<DeferredWrites>> {
        self.details = Default::default();
        let is_current = self.load_definitions(store).and_then(|()| prepared.is_current(store));
        let PreparedWrites { from, mut outcomes, mut changed, .. } = prepared;
        // The sweep of an earlier time can have ended before this commit.
        let has_dates = from.clock.dates_like(&self.timeline.clock) || !from.docs().any(DocId::is_row);
        match is_current {
            Ok(true) if from.indexes_number == self.indexes_number && has_dates => {}
            Ok(_) => return Err(Box::new(self.begin_deferred(from.requests, from.is_atomic))),
            Err(error) => {
                self.release(from.docs());
                outcomes.iter_mut().for_each(|outcome| outcome.result = Err(error.clone().into()));
                return Ok(outcomes);
            }
        }
        self.release(from.docs());
        let before = self.last_seq;
        changed.writes.iter_mut().for_each(|write| write.seq += before);
        for outcome in &mut outcomes {
            if let Ok(Committed { seq: Some(seq), .. }) = &mut outcome.result {
                *seq += before;
            }
        }
        committing(&from.requests, &outcomes);
        // Other commits can have taken the space since the preparation.
        self.commit(store, changed, CommitSpace::Due, &mut outcomes);
        Ok(outcomes)
    }

    /// Ends the deferral of one request for each of these documents.
    pub(super) fn release<'a>(&mut self, docs: impl IntoIterator<Item = &'a DocId>) {
        let Some(held) = &mut self.held else { return };
        for doc in docs {
            if let Some(count) = held.get_mut(doc) {
                *count -= 1;
                if *count == 0 {
                    held.remove(doc);
                }
            }
        }
    }

    /// Makes all later writes of the deferred documents wait, too.
    pub(super) fn hold(&mut self, outcomes: &[WriteOutcome]) {
        let Some(held) = &mut self.held else { return };
        for outcome in outcomes.iter().filter(|outcome| outcome.is_deferred()) {
            *held.entry(outcome.doc.clone()).or_default() += 1;
        }
    }
}
