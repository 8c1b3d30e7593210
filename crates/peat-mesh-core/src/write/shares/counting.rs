//! Reads what stored documents count for, in small steps between commits. To count a document twice does no harm.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{RECORD_BYTES, StoredSize};
use crate::id::{DocId, NodeName, row_keyspace};
use crate::shares::{Booking, LeafNames, ShareLedger};
use crate::store::{DocumentChange, IdRange, Origin, Store, StoreError};

/// Most documents in one step. Writes wait for a step.
const STEP_DOCUMENTS_COUNT_MAX: usize = 256;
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
            self.pass = match count_authors(store, ledger, after) {
                Ok(last) => Some(last.map_or(CountPass::Senders(0), CountPass::Authors)),
                // Only the slow way gets past a corrupt document.
                Err(StoreError::Corrupt { .. }) => {
                    self.add_changes(0);
                    None
                }
                Err(error) => return Err(error),
            };
        }
        if let Some(CountPass::Senders(seq)) = self.pass {
            let is_unnamed = |ledger: &ShareLedger, change: &DocumentChange| {
                sending_leaf(ledger, change).is_some_and(|leaf| !ledger.counts_for(&change.doc, leaf))
            };
            self.pass = count_changes(store, ledger, seq, is_unnamed)?.map(CountPass::Senders);
        }
        if let Some(seq) = self.after_seq {
            self.after_seq = count_changes(store, ledger, seq, |_, _| true)?;
        }
        Ok(())
    }
}

fn sending_leaf<'a>(ledger: &ShareLedger, change: &'a DocumentChange) -> Option<&'a NodeName> {
    match &change.origin {
        Origin::Peer(sender) if ledger.leaves.has(sender) => Some(sender),
        _ => None,
    }
}

/// Counts some documents after an address. Returns where the next step begins; `None` at the end.
fn count_authors(
    store: &dyn Store,
    ledger: &mut ShareLedger,
    after: &str,
) -> Result<Option<String>, StoreError> {
    let (mut documents, mut bytes, mut next) = (Vec::new(), 0, None);
    store.for_each_chunks(after, &mut |doc, chunks| {
        if !ledger.leaves.may_write(&doc) {
            // This skips the keyspace, because '0' is the character after '/'.
            next = Some(format!("{}0", doc.keyspace()));
            return false;
        }
        bytes += chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        if documents.len() + 1 == STEP_DOCUMENTS_COUNT_MAX || bytes >= STEP_BYTES_TARGET {
            next = Some(doc.as_str().to_owned());
        }
        documents.push((doc, chunks));
        next.is_none()
    })?;
    for (doc, chunks) in documents {
        let authors = ledger.leaves.fractions(&doc, &chunks);
        if !authors.is_empty() {
            book(store, ledger, doc, &chunks, authors)?;
        }
    }
    Ok(next)
}

/// Counts the documents of some changes after a sequence number. Returns where the next step begins; `None` at the end.
fn count_changes(
    store: &dyn Store,
    ledger: &mut ShareLedger,
    after_seq: u64,
    is_wanted: impl Fn(&ShareLedger, &DocumentChange) -> bool,
) -> Result<Option<u64>, StoreError> {
    let (changes, mut bytes) = (store.changes_since(after_seq, STEP_DOCUMENTS_COUNT_MAX)?, 0);
    for change in &changes {
        if is_wanted(ledger, change) {
            // One corrupt document must not hide all later ones.
            bytes += count_change(store, ledger, change).unwrap_or_default();
        }
        if bytes >= STEP_BYTES_TARGET {
            return Ok(Some(change.seq));
        }
    }
    Ok(changes.get(STEP_DOCUMENTS_COUNT_MAX - 1).map(|last| last.seq))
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
    if let Some(sender) = sending_leaf(ledger, change)
        && authors.iter().all(|(author, _)| author != sender)
    {
        authors = vec![(sender.clone(), 1.0)];
    }
    book(store, ledger, change.doc.clone(), &chunks, authors)
}

/// Replaces the parts of a document. Returns its bytes.
fn book(
    store: &dyn Store,
    ledger: &mut ShareLedger,
    doc: DocId,
    chunks: &[Bytes],
    authors: Vec<(NodeName, f64)>,
) -> Result<u64, StoreError> {
    let after_bytes = match chunks {
        [row] if doc.is_row() => RECORD_BYTES + row.len() as u64,
        _ => StoredSize::read(store, &doc)?.bytes(),
    };
    ledger.book(&Booking { doc, before_bytes: 0, after_bytes, authors });
    Ok(after_bytes)
}
