//! Loads the document of a request, and serves it as its host. The document itself chooses its form.

use bytes::Bytes;

use super::batch::CommitDraft;
use super::cache::{Cache, Loaded};
use super::{JsonSnapshot, Source, WriteError, WriteRequest};
use crate::document::{ActorId, ChosenHistory, DocumentError, DocumentHost, Form, FormError, PurgeRule};
use crate::id::DocId;
use crate::limits;
use crate::store::ChunkWrite;

/// A commit under way, as the document of one request sees it.
pub(super) struct RequestHost<'a> {
    draft: &'a CommitDraft<'a>,
    request: &'a WriteRequest,
}

impl DocumentHost for RequestHost<'_> {
    type Error = WriteError;

    fn actor(&self) -> &ActorId {
        self.draft.actor
    }

    fn chunks(&self) -> Result<Vec<Bytes>, WriteError> {
        self.draft.chunks(&self.request.doc)
    }

    fn may_take_long(&self) -> bool {
        self.draft.may_take_long(&self.request.doc)
    }

    fn count_automerge_us(&self, us: u64) {
        self.draft.automerge_us.update(|sum| sum + us);
    }

    fn chosen_history(&self) -> Result<Option<ChosenHistory>, WriteError> {
        self.draft.chosen_history(self.request)
    }

    fn sign_marker(&self, named: &[u8]) -> Result<[u8; 64], WriteError> {
        self.draft.sign_marker(&self.request.doc, named)
    }

    fn accepts_marker(&self, named: &[u8], signature: &[u8; 64]) -> Result<bool, WriteError> {
        self.draft.accepts_marker(self.request, named, signature)
    }

    fn declines_partial_cuts(&self) -> bool {
        let is_backup =
            self.request.source == Source::Client && !self.draft.rights.is_blind_for(&self.request.doc);
        is_backup || self.request.options().is_one_way
    }

    fn omitted_rule(&self) -> Option<PurgeRule> {
        self.draft.authority?.omitted()
    }

    fn error(&self, error: FormError) -> WriteError {
        let doc = self.request.doc.clone();
        match error {
            FormError::Refused(error) => self.request.refused(&error),
            // The document is intact, and a node with more memory can load it.
            FormError::Damaged(error @ DocumentError::Memory { .. }) => {
                WriteError::Refused { doc, reason: error.to_string(), chunks: None }
            }
            FormError::Damaged(error) => WriteError::Damaged { doc, reason: error.to_string() },
            FormError::TakesLong => WriteError::Deferred { doc },
        }
    }
}

impl CommitDraft<'_> {
    pub(super) fn host<'a>(&'a self, request: &'a WriteRequest) -> RequestHost<'a> {
        RequestHost { draft: self, request }
    }

    /// Loads the document of a request as the store and the writes of this batch have it.
    pub(super) fn load(&self, request: &WriteRequest) -> Result<Loaded, WriteError> {
        let doc = &request.doc;
        let mut loaded = Loaded::new(self.thresholds);
        let mut is_resumed = false;
        if let Some(record) = self.store.record(doc)? {
            if !record.deleted
                && self.writes.iter().all(|write| write.doc != *doc)
                && let Some(stored) = self.store.plain(doc)?
            {
                is_resumed = loaded.document.resume(&stored.packed, &stored.increments, &record.heads);
            }
            if !is_resumed
                && record.snapshot_bytes + record.increments_bytes > limits::DEFERRED_CHUNKS_BYTES_MIN
            {
                self.defer(doc)?;
            }
            loaded.deleted = record.deleted;
            loaded.changed_ms = record.changed_ms;
            loaded.snapshot_bytes = record.snapshot_bytes;
            loaded.increments_bytes = record.increments_bytes;
            loaded.increments_count = record.increments_count;
        }
        for write in self.writes.iter().filter(|write| write.doc == *doc) {
            loaded.deleted = write.json.is_none();
            loaded.changed_ms = write.changed_ms;
            loaded.count(&write.chunk);
        }
        if !is_resumed {
            loaded.document.load(&self.host(request))?;
        }
        // Last, because a large document is deferred above.
        let json = self.json(doc)?;
        // The first write of a document has no conflicts, which saves most loads the lookup.
        loaded.keys = match loaded.document.changes_count() <= 1 {
            true => self.indexes.keys(doc, json.as_deref()),
            false => self.present_keys(doc, json.as_deref())?,
        };
        loaded.heads = loaded.document.heads();
        loaded.content = JsonSnapshot::new(json.as_deref(), &loaded.heads);
        Ok(loaded)
    }

    /// Returns whether an op set can stay in memory for the next write. A batch keeps only one, because it can have many documents.
    pub(super) fn keeps_op_set(&self, loaded: &Loaded) -> bool {
        loaded.document.weight_bytes() <= limits::DOCUMENT_CACHE_BYTES_MAX / limits::DOCUMENT_CACHE_PART_MAX
            && !self.open.values().any(Loaded::is_op_set)
    }

    /// Must be called after each write of a document. Adds its head state to the write if it is time, so that the next load needs no
    /// history.
    ///
    /// After an error, the document must be loaded again.
    pub(super) fn settle(
        &mut self,
        cache: &Cache,
        loaded: &mut Loaded,
        request: &WriteRequest,
    ) -> Result<(), WriteError> {
        if loaded.deleted {
            return Ok(());
        }
        let json_bytes = self.writes.last().and_then(|write| write.json.as_ref()).map_or(0, String::len);
        let has_room = cache.has_room(loaded);
        let head_state = loaded.document.settle(&self.host(request), json_bytes, has_room)?;
        if let Some(write) = self.writes.last_mut() {
            write.plain = head_state;
        }
        Ok(())
    }

    /// Returns the chunks of a document as the store and the writes of this batch have them.
    pub(super) fn chunks(&self, doc: &DocId) -> Result<Vec<Bytes>, WriteError> {
        let mut chunks = self.store.chunks(doc)?;
        for write in self.writes.iter().filter(|write| write.doc == *doc) {
            match &write.chunk {
                ChunkWrite::Append(chunk) => chunks.push(chunk.clone()),
                ChunkWrite::Replace(chunk) => chunks = vec![chunk.clone()],
            }
        }
        Ok(chunks)
    }

    /// Defers a write if earlier ones of this batch have taken long together. Outside of a group, the first write of each document stays,
    /// because it would get a commit of its own. Settings stay, too.
    pub(super) fn check_batch_time(&self, doc: &DocId) -> Result<(), WriteError> {
        let is_late = self.automerge_us.get() > limits::LIGHT_READ_US_MAX;
        let is_slow = || self.open.get(doc).is_some_and(|loaded| loaded.document.form() == Form::Automerge);
        if is_late && (self.is_group || is_slow() && !doc.is_setting()) { self.defer(doc) } else { Ok(()) }
    }
}
