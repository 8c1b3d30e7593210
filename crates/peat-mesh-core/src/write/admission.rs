//! Keeps a write out of its commit if the limit of the store or the share of its sender leaves no space for it, so that the other writes succeed.

use super::batch::CommitDraft;
use super::cache::Cache;
use super::{Committed, WriteError, WriteRequest};
use crate::id::DocId;

impl CommitDraft<'_> {
    /// Runs a request. If the store has no space for its write, later requests see the document as it was before.
    pub(super) fn run_if_admitted(
        &mut self,
        cache: &mut Cache,
        request: &WriteRequest,
    ) -> Result<Committed, WriteError> {
        let (writes_count, truncated_count) = (self.writes.len(), self.truncated.len());
        let replaced_count = self.replaced.contents.len();
        let purges_count = self.purges.added.len();
        let dropped_count = self.purges.dropped.len();
        let committed = self.run(cache, request)?;
        match self.admit(request, &committed, writes_count) {
            Ok(()) => Ok(committed),
            Err(error) => {
                self.seq -= (self.writes.len() - writes_count) as u64;
                self.writes.truncate(writes_count);
                self.contents.truncate(writes_count);
                self.truncated.truncate(truncated_count);
                self.replaced.contents.truncate(replaced_count);
                self.purges.added.truncate(purges_count);
                self.purges.dropped.truncate(dropped_count);
                self.unload(&request.doc);
                Err(error)
            }
        }
    }

    /// Takes the space for the writes from the place `first` on.
    fn admit(
        &mut self,
        request: &WriteRequest,
        committed: &Committed,
        first: usize,
    ) -> Result<(), WriteError> {
        let writes = &self.writes[first..];
        if writes.is_empty() {
            return Ok(());
        }
        let admit_to_store = || {
            if let Some(taken_bytes) = &mut self.taken_bytes {
                *taken_bytes += self.store.admit(writes, *taken_bytes)?;
            }
            Ok(())
        };
        self.shares.admit(self.store, request, committed, writes, admit_to_store)
    }

    /// Makes the next request for a document load it from the store and the writes of this batch.
    pub(super) fn unload(&mut self, doc: &DocId) {
        self.open.remove(doc);
        (self.known, self.last_op_set) = (None, None);
        match self.writes.iter().rposition(|write| write.doc == *doc) {
            Some(place) => self.unloaded.insert(doc.clone(), place),
            None => self.unloaded.remove(doc),
        };
    }
}
