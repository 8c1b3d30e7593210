//! Adds the files to the receipt of a leaf.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::id::{DocId, is_row_keyspace};
use crate::index::blob_refs;
use crate::store::{BuildProgress, IndexRange, Store, StoreError};
use crate::wire::{ConfirmedFiles, DeliveryReceipt, ReceiptTag, SectionReceipt};

/// A leaf with this many references says nothing about its files.
const REFERENCES_COUNT_MAX: usize = 50_000;
/// After this many changes since the draft, each section counts as changed.
const CHANGES_COUNT_MAX: usize = 1_024;

/// A receipt that says nothing about files yet.
#[derive(Debug)]
pub struct ReceiptDraft {
    pub(crate) receipt: DeliveryReceipt,
    /// The last change that its states include.
    pub(crate) seq: u64,
}

struct ReferencedFile<'a> {
    tag: ReceiptTag,
    doc: &'a DocId,
    is_present: bool,
}

impl ReceiptDraft {
    /// Returns the receipt. `has_file` returns whether the file with this hash is complete on this node.
    #[must_use]
    pub fn complete(mut self, store: &dyn Store, has_file: &dyn Fn(&[u8; 32]) -> bool) -> DeliveryReceipt {
        // If the store fails, the files stay unknown.
        let _ = self.add_files(store, has_file);
        self.receipt
    }

    fn add_files(
        &mut self,
        store: &dyn Store,
        has_file: &dyn Fn(&[u8; 32]) -> bool,
    ) -> Result<(), StoreError> {
        let indexes = store.index_states()?;
        let is_built =
            indexes.iter().any(|it| it.name == blob_refs::NAME && it.progress == BuildProgress::Complete);
        let rows = store.index_rows(blob_refs::NAME, &IndexRange::all(), REFERENCES_COUNT_MAX)?;
        if rows.len() == REFERENCES_COUNT_MAX {
            return Ok(());
        }
        // After the references, so that this has each change that can have removed one.
        let changes = store.changes_since(self.seq, CHANGES_COUNT_MAX)?;
        for receipt in self.receipt.sections.iter_mut().map(Arc::make_mut) {
            let section = &receipt.section;
            let files = rows.iter().filter(|row| section.has(&row.doc)).filter_map(|row| {
                let hash = row.key.first_chunk()?;
                Some(ReferencedFile {
                    tag: ConfirmedFiles::tag(hash),
                    doc: &row.doc,
                    is_present: has_file(hash),
                })
            });
            let has_changed =
                changes.len() == CHANGES_COUNT_MAX || changes.iter().any(|it| section.has(&it.doc));
            // A row that has expired here keeps its version, but has no references.
            let are_all = is_built && !has_changed && !is_row_keyspace(section.split().0);
            receipt.files = confirm(store, files.collect(), are_all);
        }
        Ok(())
    }
}

/// Returns the shortest description of these files. `are_all`: the documents of the receipt reference no others.
fn confirm(store: &dyn Store, mut files: Vec<ReferencedFile<'_>>, are_all: bool) -> ConfirmedFiles {
    let present = tags(&files, true);
    let missing = tags(&files, false);
    if are_all && missing.len() <= present.len().min(SectionReceipt::TAGS_COUNT_MAX) {
        return ConfirmedFiles { present: Box::default(), missing, has_others: Some(true) };
    }
    if are_all && present.len() <= SectionReceipt::TAGS_COUNT_MAX {
        return ConfirmedFiles { present, missing: Box::default(), has_others: Some(false) };
    }
    // People ask for the newest documents.
    files.sort_by_cached_key(|file| Reverse(store.record(file.doc).ok().flatten().map(|record| record.seq)));
    files.truncate(SectionReceipt::TAGS_COUNT_MAX);
    ConfirmedFiles { present: tags(&files, true), missing: tags(&files, false), has_others: None }
}

fn tags(files: &[ReferencedFile<'_>], is_present: bool) -> Box<[ReceiptTag]> {
    let mut tags =
        Vec::from_iter(files.iter().filter(|file| file.is_present == is_present).map(|file| file.tag));
    tags.sort_unstable();
    tags.dedup();
    tags.into()
}
