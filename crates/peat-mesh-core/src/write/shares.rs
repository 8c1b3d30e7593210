//! Keeps the writes of a leaf out of their commit if they exceed its [share](crate::shares), and counts all others.
//!
//! The ledger is in memory, and a stop saves it. After a crash, `counting` reads the stored documents between commits.

mod counting;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use self::counting::UncountedDocuments;
use super::{Committed, DocumentWriter, Source, WriteError, WriteRequest};
use crate::document::{Marks, chunk_headers};
use crate::id::{DocId, NodeName};
use crate::membership::MemberList;
use crate::shares::{Booking, LeafNames, PartsKey, SavedShares, ShareLedger, ShareNews, ShareUse};
use crate::store::{ChunkWrite, DocWrite, DocumentChange, Store, StoreError};

/// About the size of the keys and metadata of a document, in bytes.
const RECORD_BYTES: u64 = 256;
/// Most growth of a [`ShareUse::Update`], in bytes.
const UPDATE_BYTES_MAX: u64 = 64;

/// The ledger of a writer, which the threads of deferred writes use, too.
#[derive(Debug, Clone, Default)]
pub(super) struct WriterShares {
    /// `None` if this node limits no leaf.
    ledger: Option<Arc<Mutex<ShareLedger>>>,
    pub(super) uncounted: UncountedDocuments,
}

fn locked(ledger: &Mutex<ShareLedger>) -> MutexGuard<'_, ShareLedger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WriterShares {
    fn ledger(&self) -> Option<MutexGuard<'_, ShareLedger>> {
        self.ledger.as_deref().map(locked)
    }

    pub(super) fn draft(&self) -> DraftShares {
        DraftShares { shares: self.clone(), ..DraftShares::default() }
    }

    pub(super) fn removed(&self, docs: &[DocId]) {
        let Some(mut ledger) = self.ledger() else { return };
        let removal =
            |doc| Booking { doc: PartsKey::of(doc), before_bytes: 0, after_bytes: 0, authors: Vec::new() };
        ledger.book(&Vec::from_iter(docs.iter().map(removal)));
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct StoredSize {
    /// 0 if the document is not stored.
    chunks_bytes: u64,
    /// 0 for a row, whose chunk has its JSON.
    json_bytes: u64,
    is_live: bool,
    /// Whether only markers are left. They stay for good, so a leaf that paid for them would lose its share bit by bit.
    is_purged: bool,
}

/// Returns whether the chunks of a deleted document have markers, and no change of any node.
fn are_markers(chunks: &[Bytes]) -> bool {
    chunks.first().is_some_and(|first| !Marks::of(first).is_empty())
        && chunks.iter().flat_map(|chunk| chunk_headers(chunk)).all(|header| header.nodes.is_empty())
}

impl StoredSize {
    fn read(store: &dyn Store, doc: &DocId) -> Result<Self, StoreError> {
        let Some(record) = store.record(doc)? else { return Ok(Self::default()) };
        let content = if doc.is_row() { None } else { store.document(doc)? };
        Ok(Self {
            chunks_bytes: record.snapshot_bytes + record.increments_bytes,
            json_bytes: content.map_or(0, |stored| stored.json.len() as u64),
            is_live: !record.deleted,
            is_purged: record.deleted && !doc.is_row() && are_markers(&store.chunks(doc)?),
        })
    }

    fn after(self, write: &DocWrite) -> Self {
        let kept_bytes = if matches!(write.chunk, ChunkWrite::Append(_)) { self.chunks_bytes } else { 0 };
        Self {
            chunks_bytes: kept_bytes + write.chunk.bytes().len() as u64,
            json_bytes: write
                .json
                .as_ref()
                .filter(|_| !write.doc.is_row())
                .map_or(0, |json| json.len() as u64),
            is_live: write.json.is_some(),
            is_purged: write.json.is_none()
                && (kept_bytes == 0 || self.is_purged)
                && are_markers(std::slice::from_ref(write.chunk.bytes())),
        }
    }

    fn bytes(self) -> u64 {
        if self.chunks_bytes == 0 || self.is_purged {
            0
        } else {
            RECORD_BYTES + self.chunks_bytes + self.json_bytes
        }
    }
}

/// What the writes of one commit change in the ledger.
#[derive(Debug, Default)]
pub(super) struct DraftShares {
    shares: WriterShares,
    bookings: Vec<Booking>,
    sizes: HashMap<DocId, StoredSize>,
    taken_bytes: HashMap<NodeName, u64>,
}

impl DraftShares {
    /// Notes the writes of one request, if they fit into the share of its sender, and then into the store. A refusal of the store
    /// would make a leaf look for another hub.
    pub(super) fn admit(
        &mut self,
        store: &dyn Store,
        request: &WriteRequest,
        committed: &Committed,
        writes: &[DocWrite],
        admit_to_store: impl FnOnce() -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let doc = &request.doc;
        let Some(mut ledger) = self.shares.ledger().filter(|_| !doc.is_setting()) else {
            return admit_to_store();
        };
        let sender = match &request.source {
            Source::Peer { name, is_authority: false, .. } if ledger.leaves.has(name) => Some(name),
            _ => None,
        };
        let authors = match sender {
            Some(leaf) => vec![(leaf.clone(), 1.0)],
            None if request.work.chunks().is_some() && ledger.leaves.may_write(doc) => {
                ledger.leaves.fractions(doc, std::slice::from_ref(&committed.new))
            }
            None => Vec::new(),
        };
        let before = match self.sizes.get(doc) {
            Some(size) => *size,
            None if authors.is_empty() && !ledger.has(doc) => return admit_to_store(),
            None => StoredSize::read(store, doc)?,
        };
        let after = writes.iter().fold(before, StoredSize::after);
        if let Some(leaf) = sender {
            let growth = after.bytes().saturating_sub(before.bytes());
            let purpose = match (before.is_live, after.is_live) {
                (true, false) => ShareUse::Delete,
                (false, false) if !doc.is_row() && before.bytes() == 0 => ShareUse::Past,
                _ if doc.is_row() && growth <= UPDATE_BYTES_MAX => ShareUse::Update,
                _ => ShareUse::Content,
            };
            let taken_bytes = self.taken_bytes.entry(leaf.clone()).or_default();
            if !ledger.admit(leaf, purpose, growth, *taken_bytes) {
                return Err(WriteError::OverShare { doc: doc.clone() });
            }
            *taken_bytes += growth;
        }
        admit_to_store()?;
        self.sizes.insert(doc.clone(), after);
        // A cut, or the delete of a row, leaves nothing that earlier authors have written.
        let has_no_leaf = |chunk: &Bytes| {
            !Marks::of(chunk).is_empty()
                && ledger.leaves.fractions(doc, std::slice::from_ref(chunk)).is_empty()
        };
        let is_cut = writes
            .iter()
            .any(|write| matches!(&write.chunk, ChunkWrite::Replace(chunk) if has_no_leaf(chunk)));
        let is_row_deleted =
            doc.is_row() && writes.last().is_some_and(|last| last.json.is_none() && !last.is_expired());
        let is_replaced = sender.is_none() && (is_cut || is_row_deleted);
        self.bookings.push(Booking {
            doc: PartsKey::of(doc),
            before_bytes: if is_replaced { 0 } else { before.bytes() },
            after_bytes: after.bytes(),
            authors,
        });
        Ok(())
    }

    pub(super) fn committed(self) {
        let Some(mut ledger) = self.shares.ledger() else { return };
        ledger.book(&self.bookings);
    }
}

impl DocumentWriter {
    /// Limits the documents of each leaf in a member list to `share_bytes`. The first call continues from `saved`.
    pub(super) fn limit_leaves(
        &mut self,
        share_bytes: u64,
        list: &Arc<MemberList>,
        saved: Option<SavedShares>,
    ) {
        let WriterShares { ledger, uncounted } = &mut self.shares;
        let ledger = ledger.get_or_insert_with(|| {
            let (leaves, saved) = (LeafNames::new(list), saved.unwrap_or_default());
            uncounted.widen(saved.counted.as_ref(), &leaves);
            Arc::new(Mutex::new(ShareLedger::new(share_bytes, leaves, saved)))
        });
        let mut ledger = locked(ledger);
        if !ledger.leaves.follow(list) {
            let earlier = std::mem::replace(&mut ledger.leaves, LeafNames::new(list));
            uncounted.widen(earlier.written.as_ref(), &ledger.leaves);
        }
        if ledger.share_bytes != share_bytes {
            ledger.resize(share_bytes);
        }
    }

    /// Counts some of the documents that were stored before. Returns whether more of them can be counted at once.
    pub(super) fn count_shares(&mut self, store: &dyn Store) -> bool {
        let WriterShares { ledger: Some(ledger), uncounted } = &mut self.shares else { return false };
        // The store reports its own failure, and the next call tries again.
        !uncounted.is_empty() && uncounted.step(store, &mut locked(ledger)).is_ok() && !uncounted.is_empty()
    }

    /// Counts the documents of these changes again, because their histories were folded.
    pub(super) fn recount_shares(&mut self, store: &dyn Store, changes: &[DocumentChange]) {
        let Some(mut ledger) = self.shares.ledger() else { return };
        for change in changes {
            // After an error, the larger size goes on counting.
            let _ = counting::count_change(store, &mut ledger, change);
        }
    }

    pub(super) fn share_used_bytes(&self, leaf: &NodeName) -> Option<u64> {
        self.shares
            .ledger()
            .filter(|_| self.shares.uncounted.is_empty())
            .map(|ledger| ledger.used_bytes(leaf))
    }

    /// Ends the limits, and returns the ledger if it has exactly the stored documents.
    pub(super) fn take_shares(&mut self) -> Option<SavedShares> {
        let WriterShares { ledger, uncounted } = std::mem::take(&mut self.shares);
        let ledger = Arc::into_inner(ledger?)?.into_inner().ok()?;
        (uncounted.is_empty() && !self.has_failed_commit()).then(|| ledger.into_saved())
    }

    /// Returns the news for [`Input::Share`](crate::sync::io::Input::Share), once.
    pub(super) fn take_share_news(&mut self) -> Vec<ShareNews> {
        self.shares.ledger().map(|mut ledger| std::mem::take(&mut ledger.news)).unwrap_or_default()
    }
}
