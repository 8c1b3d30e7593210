//! Finds the blobs that a history names. A client can restore that version, and the index has only present ones.
//!
//! A search reads all histories. So it covers all blobs that its caller will ask about soon, and later calls read only the histories that
//! have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use peat_mesh_core::DocId;
use peat_mesh_core::index::blob_refs;
use peat_mesh_core::store::{Store, StoreError};
use tokio::sync::Semaphore;

use super::delete::blocking;
use super::references::References;
use crate::blobs::api::{BlobError, BlobHash};

/// Size of the histories after which one step of a search ends, in bytes.
const STEP_BYTES_TARGET: usize = 256 * 1024;
/// Most histories that are remembered for one blob. Only if all of them go, the next call has to search again.
const HISTORIES_COUNT_MAX: usize = 8;
/// Most changed documents that one step reads.
const STEP_CHANGES_COUNT_MAX: usize = 256;

#[derive(Debug)]
pub(in crate::blobs) struct HistoryFinder {
    references: Arc<References>,
    /// Callers wait here during a search, so that they take no thread.
    turn: Arc<Semaphore>,
    last: Mutex<HistorySearch>,
}

/// The result of a search.
#[derive(Debug, Default)]
struct HistorySearch {
    /// The blobs that it has looked for, sorted.
    covered: Vec<[u8; 32]>,
    /// The histories of each of them that has any.
    found: BTreeMap<BlobHash, BTreeSet<DocId>>,
    /// The last change that it includes.
    seq: u64,
}

impl HistoryFinder {
    pub(in crate::blobs) fn new(references: Arc<References>) -> Self {
        Self { references, turn: Arc::new(Semaphore::new(1)), last: Mutex::default() }
    }

    /// Returns those of these blobs that no history names. If that needs a search, it also covers the blobs that `upcoming` returns.
    pub(in crate::blobs) async fn leave_out(
        self: &Arc<Self>,
        mut hashes: BTreeSet<BlobHash>,
        upcoming: impl FnOnce(&References) -> Result<Vec<BlobHash>, BlobError> + Send + 'static,
    ) -> Result<BTreeSet<BlobHash>, BlobError> {
        if hashes.is_empty() {
            return Ok(hashes);
        }
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let this = Arc::clone(self);
        // Goes on without its caller, because a peer waits less than a large store takes.
        blocking(move || {
            let _turn = turn;
            let mut last = this.last();
            if !last.holds_for(&*this.references.documents()?, &hashes).map_err(|error| failed(&error))? {
                let covered = BTreeSet::from_iter(
                    upcoming(&this.references)?.into_iter().chain(hashes.iter().copied()),
                );
                *last = this.search(covered.into_iter().map(|hash| hash.0).collect())?;
            }
            this.catch_up(&mut last)?;
            hashes.retain(|hash| !last.found.contains_key(hash));
            Ok(hashes)
        })
        .await
    }

    /// Makes the next call read all histories again.
    pub(in crate::blobs) async fn forget(&self) {
        let _turn = self.turn.acquire().await;
        *self.last() = HistorySearch::default();
    }

    fn last(&self) -> MutexGuard<'_, HistorySearch> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_seq(&self) -> Result<u64, BlobError> {
        self.references.documents()?.last_seq().map_err(|error| failed(&error))
    }

    fn catch_up(&self, search: &mut HistorySearch) -> Result<(), BlobError> {
        let end_seq = self.last_seq()?;
        while search.seq < end_seq {
            let store = self.references.documents()?;
            let changes =
                store.changes_since(search.seq, STEP_CHANGES_COUNT_MAX).map_err(|error| failed(&error))?;
            for change in changes.iter().filter(|change| !change.doc.is_row()) {
                search.add(&change.doc, &store.chunks(&change.doc).map_err(|error| failed(&error))?);
            }
            search.seq = changes.last().map_or(end_seq, |change| change.seq);
        }
        Ok(())
    }

    fn search(&self, covered: Vec<[u8; 32]>) -> Result<HistorySearch, BlobError> {
        let mut search = HistorySearch { covered, found: BTreeMap::new(), seq: self.last_seq()? };
        let mut next = Some(String::new());
        while let Some(after) = next {
            // Fails after the shutdown, which ends the search.
            let store = self.references.documents()?;
            next = search.step(&*store, &after).map_err(|error| failed(&error))?;
        }
        Ok(search)
    }
}

impl HistorySearch {
    fn covers(&self, hash: &[u8; 32]) -> bool {
        self.covered.binary_search(hash).is_ok()
    }

    fn add(&mut self, doc: &DocId, chunks: &[Bytes]) {
        for hash in blob_refs::in_history(chunks) {
            if self.covers(&hash) {
                let histories = self.found.entry(BlobHash(hash)).or_default();
                histories.extend((histories.len() < HISTORIES_COUNT_MAX).then(|| doc.clone()));
            }
        }
    }

    /// Forgets the histories of these blobs that were purged or erased since. Returns `false` if the result doesn't tell about all of them.
    fn holds_for(&mut self, store: &dyn Store, hashes: &BTreeSet<BlobHash>) -> Result<bool, StoreError> {
        if !hashes.iter().all(|hash| self.covers(&hash.0)) {
            return Ok(false);
        }
        let mut named = BTreeSet::new();
        for hash in hashes {
            let Some(histories) = self.found.get(hash) else { continue };
            for doc in histories {
                if !named.contains(&hash.0) {
                    named.extend(blob_refs::in_history(&store.chunks(doc)?));
                }
            }
            match (named.contains(&hash.0), histories.len() < HISTORIES_COUNT_MAX) {
                (true, _) => {}
                (false, true) => _ = self.found.remove(hash),
                (false, false) => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Reads the next histories. Returns where to continue; `None` at the end.
    fn step(&mut self, store: &dyn Store, after: &str) -> Result<Option<String>, StoreError> {
        let mut page = Vec::new();
        let mut bytes = 0;
        store.for_each_chunks(after, &mut |doc, chunks| {
            bytes += doc.as_str().len() + chunks.iter().map(|chunk| chunk.len()).sum::<usize>();
            let is_row = doc.is_row();
            page.push((doc, chunks));
            !is_row && bytes < STEP_BYTES_TARGET
        })?;
        for (doc, chunks) in page.iter().filter(|(doc, _)| !doc.is_row()) {
            self.add(doc, chunks);
        }
        // Rows have no history. `0` follows `/`, so the search continues after their keyspace.
        Ok(page.last().map(|(doc, _)| {
            if doc.is_row() { format!("{}0", doc.keyspace()) } else { doc.as_str().to_owned() }
        }))
    }
}

fn failed(error: &StoreError) -> BlobError {
    BlobError::Store(error.to_string())
}
