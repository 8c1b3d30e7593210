//! Decides when a write must search the history for the [blobs that conflicts name](conflict_files).

use std::collections::BTreeSet;

use bytes::Bytes;

use super::WriteError;
use super::batch::CommitDraft;
use super::cache::Loaded;
use crate::id::DocId;
use crate::index::conflict_files::{self, FileHashes};
use crate::index::{DocumentKeys, blob_refs};
use crate::store::ChunkWrite;
use crate::{document, limits};

/// From this many changes on, only a write that concerns a file searches the history. Otherwise, each write of a busy document would.
const LONG_HISTORY_CHANGES_COUNT: u64 = 512;
/// The same applies to a document that takes this much memory, in bytes.
const LONG_HISTORY_WEIGHT_BYTES: usize = 512 * 1024;
/// Estimated speed of a search.
const SEARCHED_BYTES_PER_US: u64 = 8;

impl CommitDraft<'_> {
    /// Returns the keys of a document as the store and the writes of this batch have them.
    pub(super) fn present_keys(&self, doc: &DocId, json: Option<&str>) -> Result<DocumentKeys, WriteError> {
        if json.is_none() {
            return Ok(DocumentKeys::default());
        }
        let mut files = conflict_files::stored(self.store, doc)?;
        for write in self.writes.iter().filter(|write| write.doc == *doc) {
            conflict_files::apply(&mut files, &write.index);
        }
        Ok(self.indexes.keys_with(doc, json, files))
    }

    /// Returns the blobs after the `new` changes, which lead to `json`, and are stored as `chunk`. Only the document of `loaded` has them.
    pub(super) fn files_after(
        &self,
        doc: &DocId,
        loaded: &Loaded,
        json: &str,
        new: &Bytes,
        chunk: &ChunkWrite,
    ) -> Result<FileHashes, WriteError> {
        let before = &loaded.keys.conflict_files;
        let must_search = loaded.deleted || document::may_hold_files(new);
        if before.is_empty() && !must_search && document::continues(new, &loaded.heads) {
            return Ok(Vec::new());
        }
        let is_long = loaded.document.changes_count() >= LONG_HISTORY_CHANGES_COUNT
            || loaded.document.weight_bytes() >= LONG_HISTORY_WEIGHT_BYTES;
        if is_long && !must_search && !document::may_name_files(new) && !document::may_resolve(new) {
            let references = |json: &str| blob_refs::may_reference(json).then(|| blob_refs::referenced(json));
            if self.json(doc)?.as_deref().and_then(references) == references(json) {
                return Ok(before.clone());
            }
        }
        let mut chunks = if matches!(chunk, ChunkWrite::Append(_)) { self.chunks(doc)? } else { Vec::new() };
        chunks.push(chunk.bytes().clone());
        if let Some(files) = self.files_in(doc, &chunks)? {
            return Ok(files);
        }
        // Any file that the document has had can be in a conflict now.
        let referenced = self.json(doc)?.map(|json| blob_refs::referenced(&json));
        let files = BTreeSet::from_iter(before.iter().chain(referenced.iter().flatten()).copied());
        Ok(files.into_iter().take(limits::INDEX_KEYS_COUNT_MAX).collect())
    }

    /// Returns the blobs in all chunks of a document; `None` if they cannot be found. That must not stop the sync of the document.
    pub(super) fn files_in(&self, doc: &DocId, chunks: &[Bytes]) -> Result<Option<FileHashes>, WriteError> {
        if !conflict_files::applies_to(doc) || !chunks.iter().any(|chunk| document::may_name_files(chunk)) {
            return Ok(Some(Vec::new()));
        }
        let bytes: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        // The first write of a document stays in a late batch, because it would get a commit of its own.
        let is_late = self.automerge_us.get() > limits::LIGHT_READ_US_MAX
            && self.writes.iter().any(|write| write.doc == *doc);
        if is_late
            || bytes > limits::DEFERRED_CHUNKS_BYTES_MIN
            || chunks.iter().any(|chunk| document::takes_long(chunk))
        {
            self.defer(doc)?;
        }
        self.automerge_us.update(|sum| sum + bytes / SEARCHED_BYTES_PER_US);
        Ok(conflict_files::find(chunks).ok())
    }
}
