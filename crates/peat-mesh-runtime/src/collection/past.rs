//! Earlier versions of documents.

use std::cell::{Cell, RefCell};
use std::time::{Duration, SystemTime};

use peat_mesh_core::document::{Conflict, Document as History, DocumentError, PastChange};
use peat_mesh_core::moves::{LinkedDocuments, MoveAccess};
use peat_mesh_core::query::{MayContinue, QueryError, parse_path};
use peat_mesh_core::read::AnswerError;
use peat_mesh_core::store::{MemoryClaim, Store};
use peat_mesh_core::write::WriteOp;
use peat_mesh_core::{DocId, NodeName, Version, limits, panics, read};

use super::{Collection, Write, in_time};
use crate::access::Readable;
use crate::error::ReadError;

/// Pages of the history that are read to find changes that a restricted caller can read.
const HISTORY_PAGES_COUNT_MAX: usize = 10;

/// A change in the history of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryEntry {
    /// The version that the writer had after the change.
    pub version: Version,
    /// The node where the change was made, or `None` if this node has never heard of it.
    pub node: Option<NodeName>,
    /// The name of the [principal](crate::Node::on_behalf_of) that wrote, or `None` if there was none, or the
    /// stored change names none.
    pub by: Option<String>,
    /// When the change was made, in seconds, by the clock of the node that made it.
    pub at: SystemTime,
    /// Whether the change deleted the document.
    pub is_deletion: bool,
    /// Up to 32 fields that the change set or removed. For a change that follows a delete, these are all the
    /// fields that came back.
    pub fields: Vec<String>,
    /// The version whose content the change has restored, or `None` for other writes.
    pub restored: Option<Version>,
}

impl<T> Collection<T> {
    /// Returns up to `limit` changes of a document, newest first, or `None` if the document never existed.
    ///
    /// If you pass a version, the list starts before that version. Otherwise, it starts with the newest
    /// change. Deleted documents also have a history.
    ///
    /// # Errors
    /// Fails if this node does not have the version, or cannot read the document.
    pub async fn history(
        &self,
        id: &str,
        before: Option<Version>,
        limit: usize,
    ) -> Result<Option<Vec<HistoryEntry>>, ReadError> {
        let changes = match self.has_rows() {
            true => self
                .newest_write(id)
                .await?
                .map(|newest| Vec::from_iter((before.is_none() && limit > 0).then_some(newest))),
            false => {
                let bytes = |changes: &Vec<PastChange>| {
                    changes.iter().flat_map(|change| &change.fields).map(String::len).sum()
                };
                self.past(
                    id,
                    move |document, reader| Ok(reader.history(document, before.clone(), limit)?),
                    bytes,
                )
                .await?
            }
        };
        let entry = |change: PastChange| HistoryEntry {
            version: change.version,
            node: change.node.and_then(|tag| self.node.name_of(tag)),
            by: change.by.map(|author| author.as_str().to_owned()),
            at: time(change.at_ms),
            is_deletion: change.is_deletion,
            fields: change.fields,
            restored: change.restored,
        };
        Ok(changes.map(|changes| changes.into_iter().map(entry).collect()))
    }

    /// Returns the JSON text of an earlier version of a document, or `None` if the document did not exist
    /// then.
    ///
    /// # Errors
    /// Fails if this node does not have the version, or cannot read the document.
    pub async fn get_json_at(&self, id: &str, version: Version) -> Result<Option<String>, ReadError> {
        if self.has_rows() {
            return self.row_at(id, version).await;
        }
        let json = self.past(
            id,
            move |document, reader| Ok(document.json_at(&version)?.filter(|json| reader.can_read(json))),
            |json| json.as_ref().map_or(0, String::len),
        );
        Ok(json.await?.flatten())
    }

    /// Restores a document to one of its earlier versions, even if the document has been deleted.
    pub fn restore(&self, id: &str, version: Version) -> Write {
        self.write(id, Ok(WriteOp::Restore(version)))
    }

    /// Loads a document with its history; `None` if it never existed. `bytes` returns the size of the result.
    pub(super) async fn past<R: Send + 'static>(
        &self,
        id: &str,
        read_past: impl Fn(&mut History, &PastReader<'_>) -> Result<R, AnswerError> + Send + 'static,
        bytes: fn(&R) -> usize,
    ) -> Result<Option<R>, ReadError> {
        let settings = self.node.shared().changes.current_settings();
        let (doc, readable) = (DocId::new(&self.name, id)?, self.node.readable(&self.name)?);
        self.node.check_part(&doc)?;
        let (address, node) = (doc.clone(), self.node.detached());
        let corrupt = |reason: String| ReadError::Corrupt { doc: address.clone(), reason };
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let may_continue = RefCell::new(may_continue);
            let may_continue = || may_continue.borrow_mut()(0);
            let (readable, doc) = (readable.clone(), doc.clone());
            let holds = |doc: &DocId| node.check_part(doc).is_ok();
            let is_over = Cell::new(false);
            let reader =
                PastReader { store, holds: &holds, readable, doc, may_continue: &may_continue, is_over };
            let found = panics::caught(|| {
                let found = read::with_history(store, &reader.doc, |document| {
                    let is_hidden = reader.is_restricted() && !reader.knows(document)?;
                    Ok((!is_hidden).then(|| read_past(document, &reader)))
                });
                let found = found?.flatten().transpose()?;
                store.claim(MemoryClaim::Kept(found.as_ref().map_or(0, bytes)))?;
                Ok(found)
            });
            match reader.is_over.get() {
                true => Err(QueryError::Stopped { documents_read: None, index: None }),
                false => Ok(found),
            }
        };
        let found = in_time(&self.node, read).await?.map_err(&corrupt)?;
        self.node.check_rule_since(&settings, &self.name)?;
        match found {
            Ok(result) => Ok(result),
            Err(AnswerError::Store(error)) => Err(error.into()),
            Err(AnswerError::Document(DocumentError::UnknownVersion { version })) => {
                Err(ReadError::UnknownVersion { doc: DocId::new(&self.name, id)?, version })
            }
            Err(error) => Err(corrupt(error.to_string())),
        }
    }
}

/// What a caller can read of one document. If a rule applies, each old version must meet it, too.
pub(super) struct PastReader<'a> {
    store: &'a dyn Store,
    /// Returns whether the invitation of this node covers a document.
    holds: &'a dyn Fn(&DocId) -> bool,
    readable: Readable,
    doc: DocId,
    may_continue: &'a dyn Fn() -> bool,
    /// Whether the time was too short. Then the result is of no use.
    is_over: Cell<bool>,
}

impl PastReader<'_> {
    fn is_restricted(&self) -> bool {
        self.readable.is_some()
    }

    fn can_read(&self, json: &str) -> bool {
        self.can_read_as(&self.doc, json)
    }

    fn can_read_as(&self, doc: &DocId, json: &str) -> bool {
        let Some(readable) = &self.readable else { return true };
        // Old versions have to be built before they are checked, which also takes time.
        let is_over = self.is_over.get() || !(self.may_continue)();
        let shown =
            if is_over { None } else { readable.matches_json_while(doc.key(), json, self.may_continue) };
        self.is_over.set(shown.is_none());
        shown.unwrap_or_default()
    }

    /// Returns whether the caller can read the document, or could read it before it was deleted.
    fn knows(&self, document: &mut History) -> Result<bool, DocumentError> {
        match document.is_deleted() {
            true => Ok(!self.history(document, None, 1)?.is_empty()),
            false => Ok(self.can_read(&document.to_json()?)),
        }
    }

    fn history(
        &self,
        document: &mut History,
        mut before: Option<Version>,
        limit: usize,
    ) -> Result<Vec<PastChange>, DocumentError> {
        if !self.is_restricted() {
            return document.history(before.as_ref(), limit);
        }
        let mut found = Vec::new();
        for _ in 0..HISTORY_PAGES_COUNT_MAX {
            let page = document.history(before.as_ref(), limits::HISTORY_COUNT_MAX)?;
            before = page.last().map(|change| change.version.clone());
            for mut change in page {
                if self.is_over.get() {
                    return Ok(found);
                }
                let json = Some(document.last_json_at(&change.version)?).filter(|json| self.can_read(json));
                let Some(json) = json.and_then(|json| serde_json::from_str(&json).ok()) else { continue };
                // A removed field belongs to the version before, which the caller may not read.
                change.fields.retain(|field| parse_path(field).is_ok_and(|path| path.is_in(&json)));
                found.push(change);
                if found.len() == limit {
                    return Ok(found);
                }
            }
            if before.is_none() {
                break;
            }
        }
        Ok(found)
    }

    /// Lets `read` follow the moves of the document, with the rights of the caller for each id.
    pub(super) fn linked<R>(
        &self,
        document: &mut History,
        read: impl FnOnce(&mut LinkedDocuments<'_>) -> Result<R, AnswerError>,
    ) -> Result<R, AnswerError> {
        let can_read = |doc: &DocId, json: &str| (self.holds)(doc) && self.can_read_as(doc, json);
        let may_continue = || {
            self.is_over.set(self.is_over.get() || !(self.may_continue)());
            !self.is_over.get()
        };
        let access = MoveAccess { can_read: &can_read, may_continue: &may_continue };
        read(&mut LinkedDocuments::new(self.store, access, &self.doc, document)?)
    }

    pub(super) fn conflicts(&self, document: &mut History) -> Result<Vec<Conflict>, DocumentError> {
        let mut conflicts = document.conflicts()?;
        if self.is_restricted() {
            let can_read = |version: &Version| {
                !self.is_over.get() && document.last_json_at(version).is_ok_and(|json| self.can_read(&json))
            };
            conflicts.retain(|conflict| conflict.sources.iter().chain([&conflict.version]).all(can_read));
        }
        Ok(conflicts)
    }
}

pub(super) fn time(at_ms: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms.max(0) as u64)
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::document::ActorId;
    use peat_mesh_core::query::{Filter, Variables};
    use peat_mesh_core::store::MemoryStore;
    use serde_json::{Map, Value};

    use super::*;

    #[test]
    fn history_under_a_rule_can_be_stopped() {
        let mut document = History::new(&ActorId::from([9; 16]));
        for number in 0..50 {
            let object = Map::from_iter([("n".to_owned(), Value::from(number))]);
            document.put(&object, 0).unwrap();
        }
        let rule = Filter::parse("doc.n >= 0", Variables { names: &Map::new(), now_ms: 0 }).unwrap();
        let asked = Cell::new(0);
        let may_continue = || {
            asked.set(asked.get() + 1);
            asked.get() <= 10
        };
        let doc = DocId::new("c", "x").unwrap();
        let reader = PastReader {
            store: &MemoryStore::default(),
            holds: &|_| true,
            readable: Some(rule),
            doc,
            may_continue: &may_continue,
            is_over: Cell::new(false),
        };
        let found = reader.history(&mut document, None, 100).unwrap();
        assert_eq!((found.len(), asked.get(), reader.is_over.get()), (10, 11, true));
    }
}
