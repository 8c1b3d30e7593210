//! Loads a document for a commit, and changes between its forms: plain, as a table, or in Automerge.

use bytes::Bytes;

use super::batch::CommitDraft;
use super::cache::{Cache, Editable, Loaded};
use super::{JsonSnapshot, WriteError};
use crate::document::{self, Document, DocumentError, HeadState, OpSetDocument};
use crate::heads::Heads;
use crate::id::DocId;
use crate::store::ChunkWrite;
use crate::{limits, panics};

/// A table with more JSON is not searched for its plain form, in bytes. That would read its whole history in vain.
const PLAIN_JSON_BYTES_MAX: usize = 16 * limits::HEAD_STATE_BYTES_MAX;
/// Estimated time of a change of a small document in Automerge, in microseconds.
const EDIT_US_MIN: u64 = 50;
/// Automerge changes a document about this many times faster than it loads it.
const READ_TO_EDIT_RATIO: u64 = 10;

impl CommitDraft<'_> {
    /// Loads a document as the store and the writes of this batch have it.
    pub(super) fn load(&self, doc: &DocId) -> Result<Loaded, WriteError> {
        let mut loaded = Loaded::new();
        let mut plain = None;
        if let Some(record) = self.store.record(doc)? {
            if !record.deleted && self.writes.iter().all(|write| write.doc != *doc) {
                plain = self.load_plain(doc, &record.heads)?;
            }
            if plain.is_none()
                && record.snapshot_bytes + record.increments_bytes > limits::DEFERRED_CHUNKS_BYTES_MIN
            {
                self.defer(doc)?;
            }
            loaded.deleted = record.deleted;
            loaded.snapshot_bytes = record.snapshot_bytes;
            loaded.increments_bytes = record.increments_bytes;
            loaded.increments_count = record.increments_count;
        }
        for write in self.writes.iter().filter(|write| write.doc == *doc) {
            loaded.deleted = write.json.is_none();
            loaded.count(&write.chunk);
        }
        match plain {
            Some((document, bytes)) => {
                (loaded.document, loaded.loose_bytes) = (Editable::Plain(document), bytes);
            }
            None => self.load_chunks(&mut loaded, doc)?,
        }
        // Last, because a large document is deferred above.
        let json = self.json(doc)?;
        loaded.keys = self.indexes.keys(doc, json.as_deref());
        loaded.heads = loaded.document.heads();
        loaded.content = JsonSnapshot::new(json.as_deref(), &loaded.heads);
        Ok(loaded)
    }

    /// Loads the present fields that the store has of a document, and adds the increments after them. Also returns the size of these.
    /// Returns `None` if the store has none, or not those of the newest change.
    fn load_plain(&self, doc: &DocId, heads: &Heads) -> Result<Option<(HeadState, u64)>, WriteError> {
        let Some(stored) = self.store.plain(doc)? else { return Ok(None) };
        let loaded = panics::caught(|| {
            let mut document = HeadState::unpack(&stored.packed)?;
            document.add_stored(&stored.increments)?;
            Some(document)
        });
        let document = loaded.ok().flatten().filter(|document| document.heads() == *heads);
        let bytes = stored.increments.iter().map(|chunk| chunk.len() as u64).sum();
        Ok(document.map(|document| (document, bytes)))
    }

    fn load_chunks(&self, loaded: &mut Loaded, doc: &DocId) -> Result<(), WriteError> {
        let chunks = self.chunks(doc)?;
        if chunks.is_empty() {
            return Ok(());
        }
        self.check_time(doc, &chunks[..1])?;
        if let Ok(Some(document)) = panics::caught(|| HeadState::load(&chunks)) {
            (loaded.document, loaded.loose_bytes) = (Editable::Plain(document), loaded.increments_bytes);
            return Ok(());
        }
        if OpSetDocument::suits(&chunks) {
            self.defer(doc)?;
            if let Some(table) = OpSetDocument::load(&chunks) {
                loaded.document = Editable::Table(table);
                return Ok(());
            }
        }
        let document = self.load_full(doc, &chunks)?;
        if document.has_long_history() {
            // The store gets the present fields with the next change.
            loaded.loose_bytes = limits::PLAIN_EVERY_BYTES;
        }
        loaded.document = self.without_history(document, doc)?;
        Ok(())
    }

    /// Returns the document if it is a table. With `is_wanted`, a stored document becomes one, if a table can read it.
    pub(super) fn table<'a>(
        &self,
        loaded: &'a mut Loaded,
        doc: &DocId,
        is_wanted: bool,
    ) -> Result<Option<&'a mut OpSetDocument>, WriteError> {
        if is_wanted && !loaded.is_table() && !loaded.heads.is_empty() {
            self.defer(doc)?;
            if let Some(table) = OpSetDocument::load(&self.chunks(doc)?) {
                loaded.document = Editable::Table(table);
            }
        }
        Ok(if let Editable::Table(table) = &mut loaded.document { Some(table) } else { None })
    }

    /// Returns whether a table can stay in memory for the next write. A batch keeps only one, because it can have many documents.
    pub(super) fn keeps_table(&self, table: &OpSetDocument) -> bool {
        table.weight_bytes() <= limits::DOCUMENT_CACHE_BYTES_MAX / limits::DOCUMENT_CACHE_PART_MAX
            && !self.open.values().any(Loaded::is_table)
    }

    /// Drops a long history if the next changes can do without it.
    fn without_history(&self, mut document: Box<Document>, doc: &DocId) -> Result<Editable, WriteError> {
        if !document.has_long_history() {
            return Ok(Editable::Full(document));
        }
        match panics::caught(|| HeadState::read(&mut document)) {
            Ok(Ok(Some(plain))) => Ok(Editable::Plain(plain)),
            Ok(Ok(None)) => Ok(Editable::Full(document)),
            Ok(Err(_)) | Err(_) => Ok(Editable::Full(self.load_full(doc, &self.chunks(doc)?)?)),
        }
    }

    /// Must be called after each write of a document. Gives the store the present fields if it is time, so that the next load needs
    /// no history. If the document is loaded with its history, it gets rid of it as soon as that is not needed any more.
    ///
    /// After an error, the document must be loaded again.
    pub(super) fn settle(
        &mut self,
        cache: &Cache,
        loaded: &mut Loaded,
        doc: &DocId,
    ) -> Result<(), WriteError> {
        if loaded.deleted {
            return Ok(());
        }
        let wants_plain =
            loaded.loose_bytes >= loaded.full_bytes || loaded.takes_long() || !cache.has_room(loaded);
        if matches!(loaded.document, Editable::Full(_)) && wants_plain {
            if let Editable::Full(document) = loaded.take() {
                loaded.document = self.without_history(document, doc)?;
            }
            let is_plain = matches!(loaded.document, Editable::Plain(_));
            loaded.loose_bytes = if is_plain { limits::PLAIN_EVERY_BYTES } else { 0 };
        }
        let json_bytes = self.writes.last().and_then(|write| write.json.as_ref()).map_or(0, String::len);
        if let Editable::Table(table) = &loaded.document
            && table.has_long_history()
            && json_bytes <= PLAIN_JSON_BYTES_MAX
            && let Some(plain) = table.to_head_state(self.actor)
        {
            (loaded.document, loaded.loose_bytes) = (Editable::Plain(plain), limits::PLAIN_EVERY_BYTES);
        }
        if let Editable::Plain(document) = &mut loaded.document
            && loaded.loose_bytes >= limits::PLAIN_EVERY_BYTES
            && let Some(write) = self.writes.last_mut()
        {
            write.plain = document.pack(self.actor);
            loaded.loose_bytes = 0;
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

    fn load_full(&self, doc: &DocId, chunks: &[Bytes]) -> Result<Box<Document>, WriteError> {
        self.check_time(doc, chunks)?;
        let loaded = Document::load(chunks.iter().map(|chunk| &chunk[..]), self.actor);
        let document = loaded.map_err(|error| damaged(doc, &error))?;
        self.automerge_us.update(|us| us + document.read_us());
        Ok(Box::new(document))
    }

    /// Defers the write if these chunks take long to read.
    pub(super) fn check_time(&self, doc: &DocId, chunks: &[Bytes]) -> Result<(), WriteError> {
        let takes_long = |chunk: &Bytes| {
            chunk.len() as u64 > limits::DEFERRED_CHUNKS_BYTES_MIN || document::takes_long(chunk)
        };
        if self.held.is_some() && chunks.iter().any(takes_long) { self.defer(doc) } else { Ok(()) }
    }

    /// Defers a write if earlier ones of this batch have taken long together. Outside of a group, the first write of each document stays,
    /// because it would get a commit of its own. Settings stay, too: no document may overtake its rule.
    pub(super) fn check_batch_time(&self, doc: &DocId) -> Result<(), WriteError> {
        let is_late = self.automerge_us.get() > limits::LIGHT_READ_US_MAX;
        let is_full = || matches!(self.open.get(doc), Some(Loaded { document: Editable::Full(_), .. }));
        if is_late && (self.is_group || is_full() && !doc.is_setting()) { self.defer(doc) } else { Ok(()) }
    }

    /// Runs `edit` on the document with its CRDT.
    pub(super) fn with_full<T>(
        &self,
        loaded: &mut Loaded,
        doc: &DocId,
        edit: impl FnOnce(&mut Document) -> T,
    ) -> Result<T, WriteError> {
        let edit = |document: &mut Document| {
            let done = edit(document);
            self.automerge_us.update(|us| us + EDIT_US_MIN + document.read_us() / READ_TO_EDIT_RATIO);
            done
        };
        match &mut loaded.document {
            Editable::Full(document) => return Ok(edit(document)),
            Editable::Table(_) => drop(loaded.take()),
            Editable::Plain(_) => {}
        }
        let mut document = self.load_full(doc, &self.chunks(doc)?)?;
        let done = edit(&mut document);
        loaded.document = Editable::Full(document);
        // If this happens often, the document keeps its history for longer.
        loaded.full_bytes = loaded.full_bytes.saturating_mul(2);
        Ok(done)
    }

    /// Returns the whole history as one chunk, if it is not too large. `new` is the change that is not among the writes yet.
    pub(super) fn snapshot(
        &self,
        loaded: &mut Loaded,
        doc: &DocId,
        new: &Bytes,
    ) -> Result<Option<Bytes>, WriteError> {
        match &mut loaded.document {
            Editable::Full(document) => return Ok(document.snapshot()),
            Editable::Table(table) => return table.snapshot().map_err(|error| damaged(doc, &error)),
            Editable::Plain(_) => {}
        }
        let mut chunks = self.chunks(doc)?;
        chunks.push(new.clone());
        self.check_time(doc, &chunks)?;
        Document::fold(&chunks).map_err(|error| damaged(doc, &error))
    }
}

fn damaged(doc: &DocId, error: &DocumentError) -> WriteError {
    let (doc, reason) = (doc.clone(), error.to_string());
    match error {
        DocumentError::Memory { .. } => WriteError::Refused { doc, reason, chunks: None },
        _ => WriteError::Damaged { doc, reason },
    }
}
