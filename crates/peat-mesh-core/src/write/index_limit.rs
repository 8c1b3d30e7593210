//! Refuses the definition of an index that no node would build.

use super::batch::CommitDraft;
use super::{JsonSnapshot, WriteError, WriteOp, WriteRequest};
use crate::limits::INDEXES_COUNT_MAX;
use crate::query::definition::{DEFINITIONS, Definition};

impl CommitDraft<'_> {
    /// Checks the definition that a client writes. Those of peers are always stored, so that all nodes have the same ones.
    pub(super) fn check_index_limit(&self, request: &WriteRequest) -> Result<(), WriteError> {
        let doc = &request.doc;
        if !matches!(request.work, WriteOp::Put(_)) || doc.collection() != DEFINITIONS {
            return Ok(());
        }
        let fits = if self.json(doc)?.is_some() {
            Definition::last_built(self.store)?.is_none_or(|last| doc.key() <= last.as_str())
        } else {
            let added = self.writes.iter().zip(&self.contents).filter(|(write, content)| {
                write.doc.collection() == DEFINITIONS && content.before == JsonSnapshot::Absent
            });
            self.store.list(DEFINITIONS, None, 0)?.count + (added.count() as u64) < INDEXES_COUNT_MAX as u64
        };
        let reason = format!(
            "all collections together can have at most {INDEXES_COUNT_MAX} indexes, and this index would \
             exceed that limit; delete another index first"
        );
        if fits { Ok(()) } else { Err(WriteError::Refused { doc: doc.clone(), reason, chunks: None }) }
    }
}
