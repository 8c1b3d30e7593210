//! Reads what stored documents count for, in small steps between commits. To count a document twice does no harm.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{RECORD_BYTES, StoredSize};
use crate::id::{DocId, NodeName, collection_of, row_keyspace};
use crate::shares::{Booking, LeafNames, PartsKey, ShareLedger};
use crate::store::{DocumentChange, IdRange, Origin, Store, StoreError};

/// Most rows or changes that one step reads in the order of their table. Writes wait for a step.
const STEP_READS_COUNT_MAX: usize = if cfg!(test) { 128 } else { 1_024 };
/// A document that has to be looked up, such as one with history, counts as this many reads.
const LOOKUP_READS_COUNT: usize = 4;
/// A step ends after this many bytes.
const STEP_BYTES_TARGET: u64 = 1024 * 1024;

/// The stored documents that a ledger can lack.
#[derive(Debug, Clone, Default)]
pub(in crate::write) struct UncountedDocuments {
    /// Collections that leaves could not write before. Most are empty.
    collections: BTreeSet<String>,
    pass: Option<CountPass>,
    /// The documents that have changed after this sequence number.
    after_seq: Option<u64>,
}

/// How far a count of the whole store is. Each of its two passes reads tables in their order, which is several times faster than a
/// search for each document.
#[derive(Debug, Clone)]
enum CountPass {
    /// Counts the documents after this address for the nodes that they name.
    Authors(String),
    /// Looks for changes after this sequence number that have come from a leaf, but do not count for it.
    Senders(u64),
}

impl UncountedDocuments {
    pub(super) fn is_empty(&self) -> bool {
        self.collections.is_empty() && self.pass.is_none() && self.after_seq.is_none()
    }

    pub(in crate::write) fn add_changes(&mut self, after_seq: u64) {
        self.after_seq = Some(self.after_seq.map_or(after_seq, |earlier| earlier.min(after_seq)));
    }

    /// Adds what leaves may write outside the `counted` collections. `None` stands for all.
    pub(super) fn widen(&mut self, counted: Option<&BTreeSet<String>>, leaves: &LeafNames) {
        match (counted, &leaves.written) {
            (None, _) => {}
            (Some(counted), Some(written)) => self.collections.extend(written.difference(counted).cloned()),
            (Some(_), None) => self.pass = Some(CountPass::Authors(String::new())),
        }
    }

    pub(super) fn step(&mut self, store: &dyn Store, ledger: &mut ShareLedger) -> Result<(), StoreError> {
        for keyspace in self.collections.iter().flat_map(|name| [name.clone(), row_keyspace(name)]) {
            if !store.records_in(&keyspace, &IdRange::all(), 1)?.is_empty() {
                self.pass = Some(CountPass::Authors(String::new()));
                break;
            }
        }
        self.collections.clear();
        if let Some(CountPass::Authors(after)) = &self.pass {
            if after.is_empty() {
                let counts = store.collections().unwrap_or_default().into_iter();
                let written =
                    counts.filter(|(keyspace, _)| ledger.leaves.may_write_in(collection_of(keyspace)));
                ledger.begin_count(written.fold(0, |sum, (_, count)| count.saturating_add(sum)));
            }
            self.pass = match count_authors(store, ledger, after) {
                Ok(Some(last)) => Some(CountPass::Authors(last)),
                Ok(None) => {
                    ledger.end_count();
                    Some(CountPass::Senders(0))
                }
                // Only the slow way gets past a corrupt document.
                Err(StoreError::Corrupt { .. }) => {
                    self.add_changes(0);
                    None
                }
                Err(error) => return Err(error),
            };
        }
        if let Some(CountPass::Senders(seq)) = self.pass {
            self.pass = count_changes(store, ledger, seq, ShareLedger::unbooked)?.map(CountPass::Senders);
        }
        if let Some(seq) = self.after_seq {
            self.after_seq = count_changes(store, ledger, seq, |_, changes| changes.iter().collect())?;
        }
        Ok(())
    }
}

/// Counts some documents after an address. Returns where the next step begins; `None` at the end.
fn count_authors(
    store: &dyn Store,
    ledger: &mut ShareLedger,
    after: &str,
) -> Result<Option<String>, StoreError> {
    let (mut bookings, mut histories) = (Vec::new(), Vec::new());
    let (mut reads_count, mut bytes, mut next) = (0, 0, None);
    store.for_each_chunks(after, &mut |doc, chunks| {
        if !ledger.leaves.may_write(&doc) {
            // This skips the keyspace, because '0' is the character after '/'.
            next = Some(format!("{}0", doc.keyspace()));
            return false;
        }
        let row_bytes = row_bytes(&doc, &chunks);
        reads_count += if row_bytes.is_some() { 1 } else { LOOKUP_READS_COUNT };
        bytes += chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        if reads_count >= STEP_READS_COUNT_MAX || bytes >= STEP_BYTES_TARGET {
            next = Some(doc.as_str().to_owned());
        }
        match row_bytes {
            Some(bytes) => {
                let authors = ledger.leaves.fractions(&doc, &chunks);
                bookings.extend((!authors.is_empty()).then(|| booking(&doc, bytes, authors)));
            }
            // The store cannot be asked for their sizes during the visit.
            None => histories.push((doc, chunks)),
        }
        next.is_none()
    })?;
    for (doc, chunks) in histories {
        let authors = ledger.leaves.fractions(&doc, &chunks);
        if !authors.is_empty() {
            bookings.push(booking(&doc, StoredSize::read(store, &doc)?.bytes(), authors));
        }
    }
    ledger.book(&bookings);
    Ok(next)
}

/// Reads some changes after a sequence number, and counts the documents of those that are `wanted`. Returns where the next step
/// begins; `None` at the end.
fn count_changes(
    store: &dyn Store,
    ledger: &mut ShareLedger,
    after_seq: u64,
    wanted: impl for<'a> Fn(&ShareLedger, &'a [DocumentChange]) -> Vec<&'a DocumentChange>,
) -> Result<Option<u64>, StoreError> {
    let (changes, mut bytes) = (store.changes_since(after_seq, STEP_READS_COUNT_MAX)?, 0);
    for (lookups_count, change) in (1..).zip(wanted(ledger, &changes)) {
        // One corrupt document must not hide all later ones.
        bytes += count_change(store, ledger, change).unwrap_or_default();
        if bytes >= STEP_BYTES_TARGET || lookups_count * LOOKUP_READS_COUNT >= STEP_READS_COUNT_MAX {
            return Ok(Some(change.seq));
        }
    }
    Ok(changes.get(STEP_READS_COUNT_MAX - 1).map(|last| last.seq))
}

/// Counts the document of a change. Returns its bytes.
pub(super) fn count_change(
    store: &dyn Store,
    ledger: &mut ShareLedger,
    change: &DocumentChange,
) -> Result<u64, StoreError> {
    // The change of an ended row stays, and its id can be in use again.
    if !ledger.leaves.may_write(&change.doc)
        || store.record(&change.doc)?.is_some_and(|it| it.seq != change.seq)
    {
        return Ok(0);
    }
    let chunks = store.chunks(&change.doc)?;
    let mut authors = ledger.leaves.fractions(&change.doc, &chunks);
    // A changed program can name any node in its changes.
    if let Origin::Peer(sender) = &change.origin
        && ledger.leaves.has(sender)
        && authors.iter().all(|(author, _)| author != sender)
    {
        authors = vec![(sender.clone(), 1.0)];
    }
    let bytes = match row_bytes(&change.doc, &chunks) {
        Some(bytes) => bytes,
        None => StoredSize::read(store, &change.doc)?.bytes(),
    };
    ledger.book(&[booking(&change.doc, bytes, authors)]);
    Ok(bytes)
}

/// Returns what a row counts for; `None` for any other document, whose size the store must tell.
fn row_bytes(doc: &DocId, chunks: &[Bytes]) -> Option<u64> {
    let [row] = chunks else { return None };
    doc.is_row().then(|| RECORD_BYTES + row.len() as u64)
}

/// Returns the booking that replaces the parts of a document.
fn booking(doc: &DocId, after_bytes: u64, authors: Vec<(NodeName, f64)>) -> Booking {
    Booking { doc: PartsKey::of(doc), before_bytes: 0, after_bytes, authors }
}
