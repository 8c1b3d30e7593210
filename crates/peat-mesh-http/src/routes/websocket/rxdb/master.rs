//! A collection as RxDB sees it: each document has its id and `_deleted`, and writes merge by field.
//!
//! A merged document returns in a pull. RxDB ignores a conflict if the app has edited the document again, and then does not know that
//! its first edit is written. It also ignores a pulled document until it has stored the result of the push, so two pulls have it.

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh_core::limits;
use peat_mesh_runtime::{Collection, Cursor, LiveEvent, Node, ReadError, WriteError};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::state::{RxState, is_same, state_of};
use crate::clients::bodies::BodyMemory;
use crate::error::ApiError;

/// Most documents of a pull or push.
const PAGE_DOCUMENTS_COUNT_MAX: usize = 1_000;
/// Size after which a pull ends, in bytes.
const PAGE_BYTES_TARGET: usize = 1024 * 1024;
/// Largest answer to a push, in bytes.
const CONFLICTS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most documents that a client can have of a collection with a rule for reads.
const RULED_DOCUMENTS_COUNT_MAX: usize = 10_000;
/// Changes that are searched for the last content of a deleted document.
const LAST_CHANGES_COUNT_MAX: usize = 4;
/// Size of the small documents after which a push waits for their commit, in bytes. They are parsed until then.
const GROUP_BYTES_TARGET: usize = 256 * 1024;
/// A parsed document needs about this many times the memory of its text.
const PARSED_FACTOR: usize = 10;

/// What the client has. RxDB stores it without reading it.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct RxCheckpoint {
    cursor: Option<String>,
    /// The position in the list of all documents, which comes before the changes after `cursor`.
    after: Option<String>,
    /// Under a rule, the version of each document. The changes of the collection would reveal hidden ids.
    versions: BTreeMap<String, String>,
    /// The ids of merged documents that the next pull repeats.
    again: BTreeSet<String>,
}

#[derive(Serialize)]
pub(super) struct RxPage {
    documents: Vec<Box<RawValue>>,
    checkpoint: RxCheckpoint,
    #[serde(skip)]
    pub(super) has_more: bool,
    #[serde(skip)]
    bytes: usize,
    #[serde(skip)]
    limit: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RxRow<'a> {
    #[serde(borrow)]
    assumed_master_state: Option<&'a RawValue>,
    #[serde(borrow)]
    new_document_state: &'a RawValue,
}

/// A row of a push.
pub(super) struct RxEdit {
    id: String,
    /// `None` for a deletion.
    sent: Option<String>,
    base: String,
}

pub(super) struct RxMaster {
    pub(super) node: Node,
    pub(super) collection: Collection,
    /// The field that has the id of a document.
    pub(super) key: String,
}

impl RxMaster {
    /// Returns documents that have changed since a checkpoint, and those that it takes out of `merged`.
    pub(super) async fn pull(
        &self,
        checkpoint: RxCheckpoint,
        limit: usize,
        merged: Option<&mut BTreeSet<String>>,
    ) -> Result<RxPage, ApiError> {
        let limit = limit.clamp(1, PAGE_DOCUMENTS_COUNT_MAX);
        let mut page = RxPage { documents: Vec::new(), checkpoint, has_more: false, bytes: 0, limit };
        let cursor: Option<Cursor> = page.checkpoint.cursor.take().and_then(|text| text.parse().ok());
        let is_reset = self.collection.changes().since(cursor).await.map(|changes| changes.is_reset());
        let after = page.checkpoint.after.take();
        match is_reset {
            // The rule shows everything now, but a cursor would not tell which documents to take away later.
            Ok(_) if self.node.has_timed_rule(self.collection.name()) => {
                self.add_differences(&mut page).await?
            }
            Ok(false) if after.is_some() => self.add_listed(&mut page, cursor, after).await?,
            Ok(is_reset) => self.add_changes(&mut page, cursor.filter(|_| !is_reset)).await?,
            Err(ReadError::OnlyLive(_)) => self.add_differences(&mut page).await?,
            Err(error) => return Err(error.into()),
        }
        while !page.has_more
            && let Some(id) = page.checkpoint.again.pop_first()
        {
            self.add_present(&mut page, &id).await?;
        }
        if let Some(merged) = merged {
            while !page.has_more
                && let Some(id) = merged.pop_first()
            {
                self.add_present(&mut page, &id).await?;
                page.checkpoint.again.insert(id);
            }
        }
        page.has_more |= !page.checkpoint.again.is_empty();
        Ok(page)
    }

    async fn add_present(&self, page: &mut RxPage, id: &str) -> Result<(), ApiError> {
        let present = self.collection.get_json(id).await?;
        self.add(page, id, present.as_deref().map(String::as_str)).await;
        Ok(())
    }

    /// Without a cursor, this includes all deletions, because the client can have documents from another node.
    async fn add_changes(&self, page: &mut RxPage, cursor: Option<Cursor>) -> Result<(), ApiError> {
        page.checkpoint.versions.clear();
        let request = self.collection.watch();
        let mut live = if cursor.is_some() { request.since(cursor) } else { request.since_seq(0) }.await?;
        let mut end = None;
        while !page.has_more {
            let event = live.next().await?.ok_or(ApiError::Stopping)?;
            end = crate::routes::live::cursor(&event);
            match event {
                LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) => {
                    self.add(page, found.doc.key(), Some(&found.json)).await;
                }
                LiveEvent::Leave(doc, _) => self.add(page, doc.key(), None).await,
                LiveEvent::Ready(_) | LiveEvent::Reset => break,
                _ => {}
            }
        }
        // No client can continue before a change that the store has dropped.
        if end.is_none() || self.collection.changes().since(end).await?.is_reset() {
            page.documents.clear();
            return self.add_listed(page, Some(self.collection.changes().await?.cursor()), None).await;
        }
        page.checkpoint.cursor = end.map(|cursor| cursor.to_string());
        Ok(())
    }

    /// Adds a page of all documents. `cursor` is from before the first page.
    async fn add_listed(
        &self,
        page: &mut RxPage,
        cursor: Option<Cursor>,
        after: Option<String>,
    ) -> Result<(), ApiError> {
        let listed = self.collection.list_json().after(after).limit(page.limit).await?;
        for found in &listed.documents {
            self.add(page, found.id(), Some(found)).await;
        }
        page.checkpoint.cursor = cursor.map(|cursor| cursor.to_string());
        (page.checkpoint.after, page.has_more) = (listed.next, true);
        Ok(())
    }

    /// Compares all readable documents with the versions in the checkpoint.
    async fn add_differences(&self, page: &mut RxPage) -> Result<(), ApiError> {
        let mut missing: BTreeSet<String> = page.checkpoint.versions.keys().cloned().collect();
        let (mut after, mut count) = (None, 0);
        loop {
            let listed = self.collection.list_json().after(after).limit(PAGE_DOCUMENTS_COUNT_MAX).await?;
            count += listed.documents.len();
            if count > RULED_DOCUMENTS_COUNT_MAX {
                return Err(ApiError::Refused(format!(
                    "under a rule for reads, RxDB can have at most {RULED_DOCUMENTS_COUNT_MAX} documents"
                )));
            }
            for found in listed.documents {
                missing.remove(found.id());
                let version = found.version().to_string();
                if page.checkpoint.versions.insert(found.id().to_owned(), version.clone()) != Some(version) {
                    self.add(page, found.id(), Some(&found)).await;
                }
                if page.has_more {
                    return Ok(());
                }
            }
            after = listed.next;
            if after.is_none() {
                break;
            }
        }
        while !page.has_more
            && let Some(id) = missing.pop_first()
        {
            page.checkpoint.versions.remove(&id);
            self.add(page, &id, None).await;
        }
        Ok(())
    }

    /// Adds a document to a page. `json` is `None` for a deleted one.
    async fn add(&self, page: &mut RxPage, id: &str, json: Option<&str>) {
        let last = if json.is_none() { self.last_content(id).await } else { None };
        let content = json.or(last.as_deref()).unwrap_or("{}");
        page.documents.push(state_of(content, &self.key, id, json.is_none()));
        page.bytes += content.len();
        page.has_more = page.documents.len() >= page.limit || page.bytes >= PAGE_BYTES_TARGET;
    }

    /// Returns the content before a deletion, if the caller can read it. RxDB checks deleted documents against its schema, too.
    async fn last_content(&self, id: &str) -> Option<String> {
        let history = self.collection.history(id, None, LAST_CHANGES_COUNT_MAX).await.ok()??;
        let last = history.into_iter().find(|change| !change.is_deletion)?;
        self.collection.get_json_at(id, last.version).await.ok()?
    }

    /// Takes the rows of a push apart.
    pub(super) fn edits(&self, rows: Vec<RxRow<'_>>) -> Result<Vec<RxEdit>, ApiError> {
        if rows.len() > PAGE_DOCUMENTS_COUNT_MAX {
            return Err(too_large());
        }
        let parse = |state: &RawValue| {
            RxState::parse(state.get(), &self.key).map_err(|error| ApiError::Malformed(error.to_string()))
        };
        let without_id =
            || format!("a document has no string in {:?}; name the primary key with ?key=", self.key);
        let edit = |row: RxRow<'_>| -> Result<RxEdit, ApiError> {
            let RxState { id, content: sent } = parse(row.new_document_state)?;
            let base = row.assumed_master_state.map(parse).transpose()?.and_then(|state| state.content);
            let id = id.ok_or_else(|| ApiError::Malformed(without_id()))?;
            Ok(RxEdit { id, sent, base: base.unwrap_or_else(|| "{}".to_owned()) })
        };
        rows.into_iter().map(edit).collect()
    }

    /// Writes the edits in groups, and takes their bases.
    async fn write(&self, edits: &mut [RxEdit], memory: &BodyMemory) -> Result<Vec<bool>, ApiError> {
        let sent_bytes = |edit: &RxEdit| edit.sent.as_ref().map_or(0, String::len);
        let parsed_bytes = |edit: &RxEdit| match sent_bytes(edit) {
            bytes @ ..=limits::DEFERRED_TEXT_BYTES_MIN => bytes,
            _ => 0,
        };
        let (all, parsed): (usize, usize) =
            (edits.iter().map(sent_bytes).sum(), edits.iter().map(parsed_bytes).sum());
        // A write has a copy of a large text.
        memory.grow(all - parsed + PARSED_FACTOR * parsed.min(GROUP_BYTES_TARGET))?;
        let (mut written, mut edits) = (Vec::new(), edits.iter_mut().peekable());
        while edits.peek().is_some() {
            let (mut writes, mut bytes) = (Vec::new(), 0);
            while bytes < GROUP_BYTES_TARGET
                && let Some(edit) = edits.next()
            {
                bytes += parsed_bytes(edit);
                let write = match &edit.sent {
                    Some(json) => self.collection.put_json(&edit.id, json.as_bytes()),
                    None => self.collection.delete(&edit.id),
                };
                writes.push(write.based_on_json(std::mem::take(&mut edit.base)));
            }
            let results = self.node.batch(writes).independent().await;
            written.extend(results.into_iter().map(|result| is_written(&self.node, result)));
        }
        written.into_iter().collect()
    }

    /// Merges the edits of the client. Returns the documents that differ from what the client has sent, which RxDB calls conflicts.
    /// While `merged` has room, it gets the ids of the written ones instead. The conflicts count towards `memory`.
    pub(super) async fn push(
        &self,
        mut edits: Vec<RxEdit>,
        memory: &BodyMemory,
        mut merged: Option<&mut BTreeSet<String>>,
    ) -> Result<Vec<Box<RawValue>>, ApiError> {
        let written = self.write(&mut edits, memory).await?;
        let (mut conflicts, mut bytes) = (Vec::new(), 0);
        for (RxEdit { id, sent, .. }, is_written) in edits.into_iter().zip(written) {
            let present = self.collection.get_json(&id).await?;
            bytes += present.as_ref().map_or(0, |json| json.len());
            if bytes > CONFLICTS_BYTES_MAX {
                return Err(too_large());
            }
            let content = |json: &str| RxState::parse(json, &self.key).ok()?.content;
            let (json, is_deleted) = match (present.as_deref(), &sent) {
                (Some(present), Some(sent)) if content(present).is_some_and(|own| is_same(&own, sent)) => {
                    continue;
                }
                (Some(present), _) => (present, false),
                (None, Some(sent)) => (sent, true),
                (None, None) => continue,
            };
            match &mut merged {
                Some(ids) if is_written && ids.len() < PAGE_DOCUMENTS_COUNT_MAX => _ = ids.insert(id),
                _ => {
                    memory.grow(json.len())?;
                    conflicts.push(state_of(json, &self.key, &id, is_deleted));
                }
            }
        }
        Ok(conflicts)
    }
}

/// An edit that a rule forbids is a conflict. After other errors, the client keeps its edits.
fn is_written<T>(node: &Node, result: Result<T, WriteError>) -> Result<bool, ApiError> {
    let Err(error) = result else { return Ok(true) };
    let is_conflict = matches!(
        error,
        WriteError::Forbidden(_)
            | WriteError::Erased(_)
            | WriteError::NotFound(_)
            | WriteError::Unexpected { .. }
    );
    let error = error.into();
    crate::auth::rejections::trace(Some(node), &error);
    if is_conflict { Ok(false) } else { Err(error) }
}

fn too_large() -> ApiError {
    ApiError::Refused(format!(
        "a push can have {PAGE_DOCUMENTS_COUNT_MAX} documents, with {CONFLICTS_BYTES_MAX} bytes here; lower batchSize"
    ))
}
