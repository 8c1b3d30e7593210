//! Which documents reference which blobs.
//!
//! In: the index of the document store, and what each commit has changed in it. Out: whether documents keep a blob, and
//! which missing blobs they want here. The index is part of the documents' commits, so it is always exact.

pub(in crate::blobs) mod pages;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use peat_mesh_core::DocId;
use peat_mesh_core::index::blob_refs::{self, Policy};
use peat_mesh_core::limits::INDEX_KEYS_COUNT_MAX;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::store::{IndexKey, IndexRange, IndexRow, Store, StoreError};
use peat_mesh_core::write::Indexed;
use tokio::sync::Notify;
use tracing::warn;

use super::uptime::Clock;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::claims::{Claim, Claims};
use crate::blobs::leaves::deliveries::Deliveries;
use crate::config::Attachments;

/// Rows of the index that are read at a time.
const PAGE_ROWS_COUNT_MAX: usize = 1_000;
/// Changed references that may wait for the garbage collector. With more, it reads all references again.
const CHANGES_COUNT_MAX: usize = 65_536;

/// Most missing blobs that are noted at the same time. Each uses about 50 bytes of memory.
const WANTED_COUNT_MAX: usize = 1_000_000;

/// The references of documents to blobs, and the settings that apply to them.
#[derive(Debug)]
pub(in crate::blobs) struct References {
    /// `None` after the shutdown, so that the store can be opened again.
    documents: RwLock<Option<Arc<dyn Store>>>,
    pub(in crate::blobs) settings: Attachments,
    pub(in crate::blobs) claims: Arc<Claims>,
    /// Set only on a leaf that may write.
    pub(in crate::blobs) deliveries: OnceLock<Deliveries>,
    /// Set only on a leaf.
    pub(in crate::blobs) leaf_rights: OnceLock<MemberRights>,
    pub(super) clock: Clock,
    changes: Mutex<ReferenceChanges>,
    /// Notified when there are changes.
    pub(super) changed: Notify,
    /// Callers that wait until the garbage collector has started the fetches for all changes so far.
    pub(super) looks: Mutex<Vec<tokio::sync::oneshot::Sender<()>>>,
    /// Missing blobs that documents want here. A canceled fetch removes its blob.
    wanted: Mutex<WantedBlobs>,
}

/// Missing blobs that must be fetched.
#[derive(Debug, Default)]
struct WantedBlobs {
    blobs: BTreeSet<BlobHash>,
    /// Whether some blobs did not fit.
    has_skipped: bool,
}

/// References that have changed since the garbage collector last looked.
#[derive(Debug, Default)]
pub(super) struct ReferenceChanges {
    /// For each blob, the highest policy of the collections that have added a reference; `None` if references were only
    /// removed.
    pub(super) blobs: BTreeMap<BlobHash, Option<Policy>>,
    /// For each blob whose reference a document with history has removed, that document.
    pub(super) left_by: BTreeMap<BlobHash, DocId>,
    /// Whether there were too many changes, so that some are missing here.
    pub(super) is_truncated: bool,
}

impl References {
    pub(in crate::blobs) fn new(documents: Arc<dyn Store>, settings: Attachments, clock: Clock) -> Self {
        Self {
            documents: RwLock::new(Some(documents)),
            settings,
            claims: Arc::default(),
            deliveries: OnceLock::new(),
            leaf_rights: OnceLock::new(),
            clock,
            changes: Mutex::default(),
            changed: Notify::new(),
            looks: Mutex::default(),
            wanted: Mutex::default(),
        }
    }

    /// Releases the document store. Later calls fail.
    pub(in crate::blobs) fn close(&self) {
        self.documents.write().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Returns how long an unreferenced blob is kept, in milliseconds; `None` if it is kept forever.
    pub(super) fn grace_ms(&self) -> Option<u64> {
        self.settings.grace_ms()
    }

    /// Returns the policy for the blobs of a document.
    pub(in crate::blobs) fn policy_of(&self, doc: &DocId) -> Policy {
        let is_own = self.leaf_rights.get().is_some_and(|rights| rights.reads_by_prefix(doc));
        let policies = &self.settings.policies;
        match self.claims.members.get().is_some() && policies.chosen(doc.collection()).is_none() {
            true => Policy::Mirrored,
            false => policies.of_document(doc, is_own),
        }
    }

    /// Returns the rest of a range after a row, without the documents of its collection if none can have a higher policy.
    fn after_policy(&self, range: IndexRange, row: &IndexRow) -> IndexRange {
        match self.leaf_rights.get().is_some() && self.policy_of(&row.doc) == Policy::Lazy {
            true => range.after(row),
            false => range.after_collection(row),
        }
    }

    fn changes(&self) -> MutexGuard<'_, ReferenceChanges> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wanted(&self) -> MutexGuard<'_, WantedBlobs> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the references that a commit has changed. The writer calls this after each commit and before the next one.
    pub(in crate::blobs) fn record(&self, indexed: &Indexed) {
        for (doc, _) in indexed.truncated.iter().filter(|(_, index)| **index == *blob_refs::NAME) {
            warn!(
                %doc,
                "Document references more than {INDEX_KEYS_COUNT_MAX} blobs; its other references do not \
                 protect their blobs from garbage collection"
            );
        }
        let mut changes = self.changes();
        changes.is_truncated |= indexed.is_incomplete;
        for (doc, keys) in &indexed.changes {
            let policy = Some(self.policy_of(doc));
            for hash in keys.removed.iter().filter_map(hash) {
                changes.blobs.entry(hash).or_default();
                changes.left_by.extend((!doc.is_row()).then(|| (hash, doc.clone())));
            }
            for hash in keys.added.iter().filter_map(hash) {
                let highest = changes.blobs.entry(hash).or_default();
                *highest = policy.max(*highest);
            }
            if changes.blobs.len() > CHANGES_COUNT_MAX {
                *changes = ReferenceChanges { is_truncated: true, ..ReferenceChanges::default() };
            }
        }
        if !changes.blobs.is_empty() || changes.is_truncated {
            self.changed.notify_one();
        }
    }

    /// Waits until the garbage collector has started the fetches for all changes so far, as far as it has room for them.
    pub(in crate::blobs) async fn until_looked(&self) {
        let (look, looked) = tokio::sync::oneshot::channel();
        self.looks.lock().unwrap_or_else(PoisonError::into_inner).push(look);
        self.changed.notify_one();
        // The garbage collector drops the sender.
        let _ = looked.await;
    }

    pub(super) fn take_changes(&self) -> ReferenceChanges {
        std::mem::take(&mut self.changes())
    }

    /// Returns whether a document may have referenced a blob since [`References::take_changes`].
    pub(super) fn may_be_new(&self, hash: BlobHash) -> bool {
        let changes = self.changes();
        changes.is_truncated || changes.blobs.contains_key(&hash)
    }

    /// Returns how many documents reference a blob.
    pub(super) fn count(&self, hash: BlobHash) -> Result<u64, BlobError> {
        let (mut range, mut count) = (IndexRange::exact(&hash.0), 0);
        loop {
            let rows = self.rows(&range, PAGE_ROWS_COUNT_MAX)?;
            count += rows.len() as u64;
            match rows.last() {
                Some((_, last)) if rows.len() == PAGE_ROWS_COUNT_MAX => range = range.after(last),
                _ => return Ok(count),
            }
        }
    }

    /// Returns the highest policy of the collections that reference a blob; `None` if no document does.
    pub(super) fn policy(&self, hash: BlobHash) -> Result<Option<Policy>, BlobError> {
        let (mut range, mut highest) = (IndexRange::exact(&hash.0), None);
        while let Some((_, row)) = self.rows(&range, 1)?.pop() {
            highest = Some(self.policy_of(&row.doc)).max(highest);
            range = self.after_policy(range, &row);
        }
        Ok(highest)
    }

    /// Returns the blobs that no document references.
    pub(in crate::blobs) fn unreferenced(
        &self,
        hashes: &[BlobHash],
    ) -> Result<BTreeSet<BlobHash>, BlobError> {
        let mut found = BTreeSet::new();
        for hash in hashes {
            if self.rows(&IndexRange::exact(&hash.0), 1)?.is_empty() {
                found.insert(*hash);
            }
        }
        Ok(found)
    }

    /// Reads all references, and notes which missing blobs are wanted. `here` are the complete blobs on this node.
    /// Returns the blobs that are pinned by their collections.
    pub(super) fn review(&self, here: &BTreeSet<BlobHash>) -> Result<Vec<BlobHash>, BlobError> {
        let (mut range, mut pinned) = (IndexRange::all(), Vec::new());
        loop {
            let rows = self.rows(&range, PAGE_ROWS_COUNT_MAX)?;
            let Some((_, last)) = rows.last() else { return Ok(pinned) };
            range = self.after_policy(range, last);
            for (hash, row) in rows {
                let policy = self.policy_of(&row.doc);
                if policy.is_fetched() && !here.contains(&hash) {
                    self.want(hash);
                }
                if policy == Policy::Pinned && pinned.last() != Some(&hash) {
                    pinned.push(hash);
                }
            }
        }
    }

    pub(in crate::blobs) fn documents(&self) -> Result<Arc<dyn Store>, BlobError> {
        let documents = self.documents.read().unwrap_or_else(PoisonError::into_inner).clone();
        documents.ok_or_else(|| BlobError::Store("this node is shutting down".to_owned()))
    }

    fn rows(&self, range: &IndexRange, limit: usize) -> Result<Vec<(BlobHash, IndexRow)>, BlobError> {
        let failed = |error: StoreError| BlobError::Store(error.to_string());
        let rows = self.documents()?.index_rows(blob_refs::NAME, range, limit).map_err(failed)?;
        Ok(rows.into_iter().filter_map(|row| Some((BlobHash((*row.key).try_into().ok()?), row))).collect())
    }

    /// Notes that a missing blob must be fetched.
    pub(super) fn want(&self, hash: BlobHash) {
        let mut wanted = self.wanted();
        match wanted.blobs.len() < WANTED_COUNT_MAX {
            true => _ = wanted.blobs.insert(hash),
            false => wanted.has_skipped = true,
        }
    }

    /// Adds a claim with [`Claims::add`]. The garbage collector then fetches the blob, as under the policy `eager`.
    pub(in crate::blobs) fn claim(&self, hash: BlobHash, claim: Claim, is_stored: bool) {
        if !self.claims.add(hash, claim, is_stored) {
            return;
        }
        self.want(hash);
        let mut changes = self.changes();
        let highest = changes.blobs.entry(hash).or_default();
        *highest = Some(Policy::Eager).max(*highest);
        self.changed.notify_one();
    }

    /// Notes that a blob need not be fetched any more. Returns `false` if it was not wanted.
    pub(in crate::blobs) fn unwant(&self, hash: BlobHash) -> bool {
        self.wanted().blobs.remove(&hash)
    }

    /// Returns whether blobs were skipped because too many were missing, and there is room for them now. The next
    /// [`References::review`] finds them.
    pub(super) fn has_room_for_skipped(&self) -> bool {
        let mut wanted = self.wanted();
        let has_room = wanted.has_skipped && wanted.blobs.len() < WANTED_COUNT_MAX / 2;
        wanted.has_skipped &= !has_room;
        has_room
    }

    pub(in crate::blobs) fn is_wanted(&self, hash: BlobHash) -> bool {
        self.wanted().blobs.contains(&hash)
    }

    /// Returns up to `count` wanted blobs with hashes after `after`.
    pub(super) fn wanted_after(&self, after: Option<BlobHash>, count: usize) -> Vec<BlobHash> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.wanted().blobs.range((from, Bound::Unbounded)).take(count).copied().collect()
    }
}

/// Returns the blob of a key of the index of references.
pub(in crate::blobs) fn hash(key: &IndexKey) -> Option<BlobHash> {
    if *key.index == *blob_refs::NAME { Some(BlobHash((*key.key).try_into().ok()?)) } else { None }
}

#[cfg(test)]
pub(in crate::blobs) mod tests;
