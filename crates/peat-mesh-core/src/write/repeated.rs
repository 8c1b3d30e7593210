//! Recognizes changes of peers that a document has already, or cannot take yet, without loading its history.
//!
//! A node that joins gets every document from each of its peers. And a reconciliation repeats the changes of a busy document that
//! are still on their way.

use bytes::Bytes;

use super::batch::CommitDraft;
use super::{Committed, PurgeOutcome, WriteError, WriteFate, WriteOp, WriteRequest};
use crate::document::{self, Addition, KnownChanges};
use crate::heads::Heads;
use crate::id::DocId;
use crate::store::{Action, ChunkWrite, DocumentMeta};

/// The changes that a document has after the first writes of a batch.
#[derive(Debug)]
pub(super) struct BatchChanges {
    doc: DocId,
    writes_count: usize,
    known: KnownChanges,
}

/// What is left of a request.
pub(super) enum Remainder {
    /// The request changes nothing.
    Done(Committed),
    /// The document has the peer's chunks before these.
    Chunks(Bytes),
    All,
}

impl CommitDraft<'_> {
    /// Returns the result for a document that is stored with the same changes. `record` is the stored one, unless this batch has
    /// stored the document without keeping it loaded.
    pub(super) fn repeated(
        &self,
        request: &WriteRequest,
        record: Option<DocumentMeta>,
    ) -> Result<Option<Committed>, WriteError> {
        let (WriteOp::Merge(chunks) | WriteOp::MergeParsed { chunks, .. }) = &request.work else {
            return Ok(None);
        };
        let heads = document::claimed_heads(chunks);
        if let Some(write) = self.unloaded.get(&request.doc).and_then(|place| self.writes.get(*place)) {
            let is_same = heads.as_ref() == Some(&write.heads)
                || matches!(&write.chunk, ChunkWrite::Replace(bytes) if bytes == chunks);
            return Ok(is_same.then(|| unchanged(write.heads.clone(), write.json.is_none())));
        }
        let Some(record) = record else { return Ok(None) };
        let is_same = heads.as_ref() == Some(&record.heads)
            || record.increments_count == 0
                && record.snapshot_bytes == chunks.len() as u64
                && self.store.chunks(&request.doc)? == [chunks.clone()];
        Ok(is_same.then(|| unchanged(record.heads, record.deleted)))
    }

    /// Compares the changes of a peer with all stored ones. That reads all chunks, so the writer leaves it to other threads.
    pub(super) fn remainder(&mut self, request: &WriteRequest) -> Result<Remainder, WriteError> {
        let (WriteOp::Merge(chunks) | WriteOp::MergeParsed { chunks, .. }, None) = (&request.work, self.held)
        else {
            return Ok(Remainder::All);
        };
        let doc = &request.doc;
        let (heads, is_deleted) = match self.writes.iter().rfind(|write| write.doc == *doc) {
            Some(write) => (write.heads.clone(), write.json.is_none()),
            None => match self.store.record(doc)? {
                Some(record) => (record.heads, record.deleted),
                None => return Ok(Remainder::All),
            },
        };
        if document::follows(chunks, &heads) {
            return Ok(Remainder::All);
        }
        // If the stored chunks are corrupt, loading them names the error.
        let Some(mut known) = self.known_changes(doc)? else { return Ok(Remainder::All) };
        let missing = match known.addition(chunks) {
            Ok(Addition::Nothing) => false,
            Ok(Addition::Missing) => true,
            Ok(Addition::Chunks(rest)) => return Ok(Remainder::Chunks(rest)),
            Err(_) => return Ok(Remainder::All),
        };
        // Such requests come in hundreds.
        self.known = Some(BatchChanges { doc: doc.clone(), writes_count: self.writes.len(), known });
        let purge = missing
            .then(|| Box::new(PurgeOutcome { left_out: Some(chunks.clone()), ..PurgeOutcome::default() }));
        Ok(Remainder::Done(Committed { missing, purge, ..unchanged(heads, is_deleted) }))
    }

    fn known_changes(&mut self, doc: &DocId) -> Result<Option<KnownChanges>, WriteError> {
        if let Some(BatchChanges { writes_count, mut known, .. }) =
            self.known.take().filter(|known| known.doc == *doc)
        {
            let mut later = self.writes[writes_count..].iter().filter(|write| write.doc == *doc);
            if later.all(|write| matches!(&write.chunk, ChunkWrite::Append(chunks) if known.add(chunks))) {
                return Ok(Some(known));
            }
        }
        Ok(KnownChanges::read(&self.chunks(doc)?).ok())
    }
}

pub(super) fn unchanged(heads: Heads, is_deleted: bool) -> Committed {
    Committed {
        heads,
        seq: None,
        action: if is_deleted { Action::Delete } else { Action::Put },
        created: false,
        new: Bytes::new(),
        missing: false,
        fate: WriteFate::Applied,
        deadline_ms: None,
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    }
}
