//! Finds the writes that this node has made with history before it knew that their collection keeps none, and turns them into rows.
//!
//! Each becomes the row that the node would have had if it had known the setting. `write::adopted` dates and merges that row. A
//! second merge changes nothing, so an adoption that was interrupted begins again.

use bytes::Bytes;

use crate::clock::CLOCK_MS_MIN;
use crate::document::{self, Author, BranchWrite, Document, DocumentError, Intent};
use crate::id::{DocId, NodeTag};
use crate::latest::{HORIZON_MS, NewestWrite, Row, SETTINGS};
use crate::membership::MemberRights;
use crate::read::{self, AnswerError};
use crate::store::{DocumentMeta, Origin, Store, StoreError, own_tags};
use crate::write::{Provenance, WriteOp, WriteOptions, WriteRequest};
use crate::{limits, panics};

/// Most documents in one page.
const PAGE_DOCUMENTS_COUNT_MAX: usize = 256;
/// A page ends with the document with which it has read this many bytes.
const PAGE_BYTES_TARGET: usize = 1024 * 1024;
/// Most concurrent versions of a document that are adopted.
const BRANCHES_COUNT_MAX: usize = 16;
/// How many of the last writes of a branch are all repeated. Each costs a read of the history, so the steps double before these.
const EXACT_WRITES_COUNT: usize = 32;
/// Longest time between a write and its commit, in milliseconds. An older write has come from a backup.
const COMMIT_MS_MAX: u64 = 60_000;

/// Returns the name of the note with the sequence number up to which this node has adopted its writes. Version 0.3 notes `yes`.
fn progress_note(collection: &str) -> String {
    format!("adopted/{collection}")
}

/// Records that a collection keeps history again, so that its next adoption is a first one.
///
/// # Errors
/// When the store fails.
pub fn forget(store: &dyn Store, collection: &str) -> Result<(), StoreError> {
    store.set_note(&progress_note(collection), "")
}

/// One pass over the hidden documents of a collection.
#[derive(Debug)]
pub struct AdoptionPass {
    collection: String,
    rights: MemberRights,
    /// The present tag of this node is first.
    tags: Vec<NodeTag>,
    /// If set, only writes of clients after this sequence number are left. They were under way when the setting arrived.
    since_seq: Option<u64>,
    /// The last sequence number before the pass.
    until_seq: u64,
    /// The address after which the next page begins.
    after: String,
    /// Whether the note must be written at the end.
    has_progress: bool,
    /// Number of documents so far that stay hidden: they have a counter or a text, or cannot be loaded.
    pub refused_count: u64,
}

impl AdoptionPass {
    /// Returns `None` if the collection keeps history, or version 0.3 has adopted its documents.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn begin(
        store: &dyn Store,
        collection: &str,
        node: NodeTag,
        rights: MemberRights,
        now_ms: u64,
    ) -> Result<Option<Self>, StoreError> {
        let Ok(setting) = DocId::new(SETTINGS, collection) else { return Ok(None) };
        let Some(record) = store.record(&setting)?.filter(|record| !record.deleted) else { return Ok(None) };
        let note = store.note(&progress_note(collection))?;
        let since_seq = if note.is_empty() {
            // An upgraded node can have had the setting for so long that the deletes of its documents are forgotten.
            let is_old = (CLOCK_MS_MIN..now_ms.saturating_sub(HORIZON_MS)).contains(&record.changed_ms);
            (is_old || is_local(store, &record)?).then_some(record.seq)
        } else {
            let Ok(seq) = note.parse() else { return Ok(None) };
            Some(seq)
        };
        Ok(Some(Self {
            collection: collection.to_owned(),
            rights,
            tags: own_tags(store, node)?,
            since_seq,
            until_seq: store.last_seq()?,
            after: format!("{collection}/"),
            has_progress: note.is_empty(),
            refused_count: 0,
        }))
    }

    /// Returns the requests for the next documents. Commit them before the next call: the last one returns `None`, and records that
    /// the pass is complete.
    ///
    /// # Errors
    /// When the store fails.
    pub fn next_page(&mut self, store: &dyn Store) -> Result<Option<Vec<WriteRequest>>, StoreError> {
        let mut docs = Vec::new();
        let mut bytes = 0;
        store.for_each_chunks(&self.after, &mut |doc, chunks| {
            let is_inside = doc.keyspace() == self.collection;
            docs.extend(is_inside.then_some(doc));
            bytes += chunks.iter().map(|chunk| chunk.len()).sum::<usize>();
            is_inside && docs.len() < PAGE_DOCUMENTS_COUNT_MAX && bytes < PAGE_BYTES_TARGET
        })?;
        let Some(last) = docs.last() else {
            if self.has_progress {
                store.set_note(&progress_note(&self.collection), &self.until_seq.to_string())?;
            }
            return Ok(None);
        };
        self.after = last.as_str().to_owned();
        let mut requests = Vec::new();
        for doc in docs {
            let is_left = |record: &DocumentMeta| self.since_seq.is_none_or(|seq| record.seq > seq);
            let Some(record) = store.record(&doc)?.filter(is_left) else { continue };
            let committed_ms = is_local(store, &record)?.then_some(record.changed_ms);
            if !self.rights.may_write_document(&doc) || self.since_seq.is_some() && committed_ms.is_none() {
                continue;
            }
            self.has_progress = true;
            let repeat = |history: &mut Document| self.requests(&doc, history, committed_ms);
            match panics::caught(|| read::with_history(store, &doc, repeat)) {
                Ok(Ok(found)) => requests.extend(found.unwrap_or_default()),
                Ok(Err(AnswerError::Store(error))) => return Err(error),
                Ok(Err(_)) | Err(_) => self.refused_count += 1,
            }
        }
        Ok(Some(requests))
    }

    /// Returns a request for each own branch. Hidden documents replicate, so the merged content can show the values of an earlier disk
    /// instead of the newer ones. `committed_ms` is the time of the last change, unless a peer has sent that.
    fn requests(
        &mut self,
        doc: &DocId,
        history: &mut Document,
        committed_ms: Option<u64>,
    ) -> Result<Vec<WriteRequest>, DocumentError> {
        let has_one_head = history.heads().as_slice().len() == 1;
        let mut requests = Vec::new();
        // The oldest is first, because a newer one can replace the tombstone against which it must lose.
        for mut branch in history.branches(&self.tags, BRANCHES_COUNT_MAX).into_iter().rev() {
            let Some(head) = branch.first() else { continue };
            let provenance = match committed_ms {
                Some(ms) if head.is_own && ms.abs_diff(head.at_ms) <= COMMIT_MS_MAX => {
                    // The history has only seconds. In doubt, the write survives.
                    for write in &mut branch {
                        write.at_ms = ms.min(write.at_ms + 999);
                    }
                    Provenance::ThisDisk
                }
                _ if self.since_seq.is_some() => continue,
                _ if head.is_own && has_one_head => Provenance::EarlierDisk,
                _ => Provenance::Unknown,
            };
            let Some(row) = self.repeat(history, &branch)? else {
                self.refused_count += 1;
                continue;
            };
            let options = WriteOptions { adopted: Some(provenance), ..WriteOptions::default() };
            requests.push(WriteRequest::of_client(doc.clone().into_row(), WriteOp::Merge(row)).with(options));
        }
        Ok(requests)
    }

    /// Returns the packed row that the writes of a branch make; `None` if their result needs a history.
    fn repeat(&self, history: &mut Document, branch: &[BranchWrite]) -> Result<Option<Bytes>, DocumentError> {
        // The last two can be a delete and the creation after it.
        let is_repeated =
            |age: usize| age < EXACT_WRITES_COUNT || age.is_power_of_two() || age + 2 >= branch.len();
        let mut packed = Bytes::new();
        for (age, write) in branch.iter().enumerate().rev().filter(|(age, _)| is_repeated(*age)) {
            let json = if write.is_deletion { None } else { row_json(&history.json_after(write)?) };
            if age == 0 && json.is_none() && !write.is_deletion {
                return Ok(None);
            }
            let mut row = Row::unpack(&packed).unwrap_or_default().0;
            let next = |row: &Row<'_>| NewestWrite {
                stamp: row.next_stamp(write.at_ms),
                node: self.tags[0],
                deadline_ms: None,
                by: write.by.as_ref().map_or("", Author::as_str),
            };
            // The put of a device that may not read replaces all earlier writes.
            if write.is_deletion || packed.is_empty() && self.rights.is_blind(&self.collection) {
                row.delete_all(next(&row));
            }
            if let Some(json) = &json {
                row.write(json, next(&row));
            }
            packed = row.pack().0;
        }
        Ok(Some(packed))
    }
}

/// Returns the content of a document as a row stores it; `None` if no row can have it.
fn row_json(json: &str) -> Option<String> {
    let object = document::parse_object_up_to(json.as_bytes(), limits::OVERSIZED_ELEMENTS_COUNT_MAX).ok()?;
    document::oversized_row_json(&object, &object, &Intent { is_oversized: true, ..Intent::at(0) }).ok()
}

/// Returns whether a client of this node has made the last change of a document.
fn is_local(store: &dyn Store, record: &DocumentMeta) -> Result<bool, StoreError> {
    let change = store.changes_since(record.seq.saturating_sub(1), 1)?.pop();
    Ok(change.is_some_and(|change| change.seq == record.seq && change.origin == Origin::Local))
}
