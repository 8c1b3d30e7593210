//! Finds the writes of a leaf that no hub has confirmed, and that its present invitation does not let it send.
//!
//! The leaf cannot ask a hub about documents outside its rights. So its store keeps a note of how far hubs have confirmed its
//! changes under each earlier set of rights. A note that is late or lost makes the count too high, never too low.

use std::collections::BTreeMap;

use crate::document::chunk_headers;
use crate::id::{DocId, NodeTag};
use crate::latest::Row;
use crate::membership::MemberRights;
use crate::scope::Collections;
use crate::store::{DocumentChange, Origin, Store, StoreError, own_tags};
use crate::wire::StrandedWrites;

/// The name of the note with the confirmations, the newest first.
const NOTE: &str = "confirmed";
/// The name of the note with a sequence number up to which no write is stranded, and with the rights and keys for which that holds.
const CHECKED_NOTE: &str = "unstranded";
/// Most confirmations in the first note.
const CONFIRMATIONS_COUNT_MAX: usize = 32;
/// Changes that are read at a time.
const PAGE_CHANGES_COUNT: usize = 4_096;

/// The fact that a hub had all changes of a leaf in some collections, up to a sequence number of the leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubConfirmation {
    pub(crate) covered: Collections,
    pub(crate) seq: u64,
}

impl HubConfirmation {
    /// Returns whether two confirmations are about the same collections.
    #[must_use]
    pub fn covers_same(&self, other: &Self) -> bool {
        self.covered == other.covered
    }

    /// Adds the confirmation to the note of a store. Writes nothing if the note says as much.
    ///
    /// # Errors
    /// When the store fails.
    pub fn keep(&self, store: &dyn Store) -> Result<(), StoreError> {
        let earlier = Self::read_all(store)?;
        if earlier.iter().any(|it| it.implies(self)) {
            return Ok(());
        }
        let all = [self].into_iter().chain(earlier.iter().filter(|it| !self.implies(it)));
        let all =
            Vec::from_iter(all.take(CONFIRMATIONS_COUNT_MAX).map(|it| (it.covered.to_string(), it.seq)));
        // Texts and numbers can always be printed.
        store.set_note(NOTE, &serde_json::to_string(&all).unwrap_or_default())
    }

    /// Returns whether a hub has had a document whose last change at the leaf is `seq`.
    pub(crate) fn covers(&self, doc: &DocId, seq: u64) -> bool {
        seq <= self.seq && self.covered.has(doc)
    }

    fn implies(&self, other: &Self) -> bool {
        self.seq >= other.seq && self.covered.and(&other.covered) == other.covered
    }

    pub(crate) fn read_all(store: &dyn Store) -> Result<Vec<Self>, StoreError> {
        let noted: Vec<(String, u64)> = serde_json::from_str(&store.note(NOTE)?).unwrap_or_default();
        let parse = |(text, seq): (String, u64)| {
            Some(Self { covered: Collections::parse_with_partitions(&text).ok()?, seq })
        };
        Ok(noted.into_iter().filter_map(parse).collect())
    }
}

/// Counts the stranded writes of a leaf with this tag and these rights, ordered by collection. Reads the changes since the
/// last count that found none under the same rights, and notes such a count after many changes.
///
/// # Errors
/// When the store fails.
pub fn stranded_writes(
    store: &dyn Store,
    node: NodeTag,
    rights: &MemberRights,
) -> Result<Vec<StrandedWrites>, StoreError> {
    let confirmations = HubConfirmation::read_all(store)?;
    let tags = own_tags(store, node)?;
    let mut counts = BTreeMap::<String, u64>::new();
    // Later changes are made under these rights.
    let last_seq = store.last_seq()?;
    let asked = format!("{} {} {tags:?}", rights.read, rights.write);
    let checked: Option<(u64, String)> = serde_json::from_str(&store.note(CHECKED_NOTE)?).ok();
    let mut next =
        Some(checked.filter(|(seq, of)| *seq <= last_seq && *of == asked).map_or(0, |(seq, _)| seq));
    let mut read_count = 0;
    while let Some(after) = next.filter(|after| *after < last_seq) {
        let page = store.changes_since(after, PAGE_CHANGES_COUNT)?;
        next = page.last().map(|change| change.seq);
        read_count += page.len();
        for change in page.iter().filter(|change| change.seq <= last_seq && !change.is_expired()) {
            let doc = &change.doc;
            if doc.is_setting()
                || rights.may_write_document(doc)
                || confirmations.iter().any(|it| it.covers(doc, change.seq))
            {
                continue;
            }
            // A change of the hub can have followed an unsent one. If the leaf still reads the document, it is ahead by that.
            if change.origin == Origin::Local
                || !rights.may_read_document(doc) && has_writer(store, change, &tags)?
            {
                *counts.entry(doc.collection().to_owned()).or_default() += 1;
            }
        }
    }
    if counts.is_empty() && read_count >= PAGE_CHANGES_COUNT {
        // Without the note, the next count only takes longer.
        let _ = store.set_note(CHECKED_NOTE, &serde_json::to_string(&(last_seq, asked)).unwrap_or_default());
    }
    Ok(counts.into_iter().map(|(collection, documents)| StrandedWrites { collection, documents }).collect())
}

/// Returns whether one of these nodes has ever written a document.
fn has_writer(store: &dyn Store, change: &DocumentChange, tags: &[NodeTag]) -> Result<bool, StoreError> {
    Ok(store.chunks(&change.doc)?.iter().any(|chunk| match change.doc.is_row() {
        true => Row::unpack(chunk)
            .is_some_and(|(row, _)| row.known.writers.iter().any(|(node, _)| tags.contains(node))),
        false => {
            chunk_headers(chunk).iter().any(|header| header.nodes.iter().any(|node| tags.contains(node)))
        }
    }))
}
