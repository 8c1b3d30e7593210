//! The documents that change while a query reads an index.
//!
//! Each read of rows has its own moment. A document can move from a key that is still ahead to one that was read before, although
//! it matches all the time. So the changed documents are candidates, too.

use std::collections::BTreeSet;

use super::QueryError;
use super::by_id::BATCH_ROWS_COUNT_MAX;
use super::reader::QueryReader;
use crate::id::DocId;

impl QueryReader<'_> {
    /// Returns the last sequence number of the store, if a move between keys `can_hide` a document from the next reads.
    pub(super) fn seq_if(&self, can_hide: bool) -> Result<Option<u64>, QueryError> {
        Ok(can_hide.then(|| self.store.last_seq()).transpose()?)
    }

    /// Returns the documents of the query that have changed after the result of [`QueryReader::seq_if`].
    pub(super) fn changed_since(&self, mut seq: Option<u64>) -> Result<BTreeSet<DocId>, QueryError> {
        let mut docs = BTreeSet::new();
        while let Some(after) = seq {
            let changes = self.store.changes_since(after, BATCH_ROWS_COUNT_MAX)?;
            seq = changes.get(BATCH_ROWS_COUNT_MAX - 1).map(|last| last.seq);
            docs.extend(changes.into_iter().map(|change| change.doc).filter(|doc| self.admits(doc)));
            if seq.is_some() {
                self.check_time()?;
            }
        }
        Ok(docs)
    }
}
