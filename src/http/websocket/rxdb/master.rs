//! A collection as RxDB sees it: each document has its id and `_deleted`, and writes merge by field.
//!
//! A merged document returns in a pull. RxDB ignores a conflict if the app has edited the document again, and then does not know that
//! its first edit is written. It also ignores a pulled document until it has stored the result of the push, so two pulls have it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use crate::http::error::ApiError;
use crate::{Collection, Cursor, LiveEvent, Node, ReadError, Write, WriteError};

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

type RxState = Map<String, Value>;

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
    documents: Vec<BTreeMap<String, Box<RawValue>>>,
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
pub(super) struct RxRow {
    assumed_master_state: Option<RxState>,
    new_document_state: RxState,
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
            end = crate::http::live::cursor(&event);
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
        // The fields stay texts, because parsed values take ten times the memory.
        let mut state: BTreeMap<_, _> = serde_json::from_str(content).unwrap_or_default();
        let own = self.state(id, "{}", json.is_none()).into_iter();
        state.extend(own.map(|(name, value)| (name, to_raw_value(&value).unwrap_or_default())));
        page.documents.push(state);
        page.bytes += content.len();
        page.has_more = page.documents.len() >= page.limit || page.bytes >= PAGE_BYTES_TARGET;
    }

    /// Returns the content before a deletion, if the caller can read it. RxDB checks deleted documents against its schema, too.
    async fn last_content(&self, id: &str) -> Option<String> {
        let history = self.collection.history(id, None, LAST_CHANGES_COUNT_MAX).await.ok()??;
        let last = history.into_iter().find(|change| !change.is_deletion)?;
        self.collection.get_json_at(id, last.version).await.ok()?
    }

    fn state(&self, id: &str, json: &str, is_deleted: bool) -> RxState {
        let mut state: RxState = serde_json::from_str(json).unwrap_or_default();
        state.extend([(self.key.clone(), id.into()), ("_deleted".to_owned(), is_deleted.into())]);
        state
    }

    /// Returns the JSON text to store for a state; `None` for a deleted document.
    fn content(&self, state: &RxState) -> Option<String> {
        let mut content = state.clone();
        content.remove(&self.key);
        content.remove("_attachments");
        (content.remove("_deleted") != Some(Value::Bool(true))).then(|| Value::Object(content).to_string())
    }

    fn id<'a>(&self, row: &'a RxRow) -> Result<&'a str, ApiError> {
        row.new_document_state.get(&self.key).and_then(Value::as_str).ok_or_else(|| {
            ApiError::Malformed(format!(
                "a document has no text in {:?}; name the primary key with ?key=",
                self.key
            ))
        })
    }

    fn write(&self, row: &RxRow) -> Result<Write, ApiError> {
        let write = match self.content(&row.new_document_state) {
            Some(json) => self.collection.put_json(self.id(row)?, json.as_bytes()),
            None => self.collection.delete(self.id(row)?),
        };
        let base = row.assumed_master_state.as_ref().and_then(|state| self.content(state));
        Ok(write.based_on_json(base.unwrap_or_else(|| "{}".to_owned())))
    }

    /// Merges the edits of the client. Returns the documents that differ from what the client has sent, which RxDB calls conflicts.
    /// While `merged` has room, it gets the ids of the written ones instead.
    pub(super) async fn push(
        &self,
        rows: Vec<RxRow>,
        mut merged: Option<&mut BTreeSet<String>>,
    ) -> Result<Vec<RxState>, ApiError> {
        let too_large = || {
            ApiError::Refused(format!(
                "a push can have {PAGE_DOCUMENTS_COUNT_MAX} documents, with {CONFLICTS_BYTES_MAX} bytes here; lower batchSize"
            ))
        };
        if rows.len() > PAGE_DOCUMENTS_COUNT_MAX {
            return Err(too_large());
        }
        let writes = rows.iter().map(|row| self.write(row)).collect::<Result<Vec<_>, _>>()?;
        let results = self.node.batch(writes).independent().await;
        let (mut conflicts, mut bytes) = (Vec::new(), 0);
        for (row, result) in rows.iter().zip(results) {
            // An edit that a rule forbids is a conflict. After other errors, the client keeps its edits.
            let is_written = match result {
                Ok(_) => true,
                Err(WriteError::Forbidden(_) | WriteError::NotFound(_) | WriteError::Unexpected { .. }) => {
                    false
                }
                Err(error) => return Err(error.into()),
            };
            let (id, sent) = (self.id(row)?, self.content(&row.new_document_state));
            let present = self.collection.get_json(id).await?;
            bytes += present.as_ref().map_or(0, |json| json.len());
            if bytes > CONFLICTS_BYTES_MAX {
                return Err(too_large());
            }
            let state = match (present, sent) {
                (Some(present), _) => self.state(id, &present, false),
                (None, Some(sent)) => self.state(id, &sent, true),
                (None, None) => continue,
            };
            if state == row.new_document_state {
                continue;
            }
            match &mut merged {
                Some(ids) if is_written && ids.len() < PAGE_DOCUMENTS_COUNT_MAX => {
                    _ = ids.insert(id.to_owned())
                }
                _ => conflicts.push(state),
            }
        }
        Ok(conflicts)
    }
}
