//! Reads of documents without history: their deadlines, and the only entry of a history.

use std::time::SystemTime;

use peat_mesh_core::document::PastChange;
use peat_mesh_core::latest::{Lifetime, Row};
use peat_mesh_core::store::{Store, StoreError, StoredDocument};
use peat_mesh_core::{Author, DocId, Version, limits};

use super::settings::moment;
use super::{Collection, Document};
use crate::error::ReadError;

/// Works like [`Store::document`], and adds the deadline. Both come from one read, so they belong to the same version.
pub(crate) fn read_with_deadline(
    store: &dyn Store,
    doc: &DocId,
) -> Result<(Option<StoredDocument>, Option<SystemTime>), StoreError> {
    if doc.is_row() {
        let Some(stored) = store.row(doc)?.filter(|stored| stored.is_live) else { return Ok((None, None)) };
        if let Some((row, json)) = Row::unpack(&stored.bytes) {
            let found =
                StoredDocument { doc: doc.clone(), version: stored.heads.version(), json: json.to_owned() };
            return Ok((Some(found), row.newest.deadline_ms.map(moment)));
        }
    }
    Ok((store.document(doc)?, None))
}

impl<T> Collection<T> {
    /// Returns a document that the caller can read, with its deadline.
    pub(super) async fn present<D>(
        &self,
        id: &str,
        convert: fn(StoredDocument) -> Result<Document<D>, ReadError>,
    ) -> Result<Option<Document<D>>, ReadError> {
        let doc = self.address(id)?;
        let Some((stored, lease)) = self.node.visible(&doc).await? else { return Ok(None) };
        let row = if doc.is_row() { self.node.shared().store()?.row(&doc)? } else { None };
        let deadline_ms = row.and_then(|row| Lifetime::read(&row.bytes)?.deadline_ms);
        // The writer hides the document a moment later.
        if deadline_ms.is_some_and(|deadline_ms| deadline_ms <= self.node.now_ms().unsigned_abs()) {
            return Ok(None);
        }
        self.node.keep_answer(lease);
        Ok(Some(Document { expires_at: deadline_ms.map(moment), ..convert(stored)? }))
    }

    /// Adds their deadlines to the documents of a list. Leaves out those that have expired or were deleted since.
    #[doc(hidden)]
    pub async fn with_deadlines(
        &self,
        documents: Vec<Document<String>>,
    ) -> Result<Vec<Document<String>>, ReadError> {
        if !self.has_rows() {
            return Ok(documents);
        }
        let now_ms = self.node.now_ms().unsigned_abs();
        let read = move |store: &dyn Store| {
            let mut present = Vec::with_capacity(documents.len());
            for document in documents {
                let row = store.row(&document.address.clone().into_row())?;
                let lifetime = row.and_then(|row| Lifetime::read(&row.bytes));
                if let Some(lifetime) = lifetime.filter(|lifetime| lifetime.is_live(now_ms)) {
                    present.push(Document { expires_at: lifetime.deadline_ms.map(moment), ..document });
                }
            }
            Ok(present)
        };
        self.node.read(read).await
    }

    /// Returns the JSON text of a row, if it has this version.
    pub(super) async fn row_at(&self, id: &str, version: Version) -> Result<Option<String>, ReadError> {
        match self.get_json(id).await? {
            Some(found) if found.version != version => {
                Err(ReadError::UnknownVersion { doc: found.address, version })
            }
            found => Ok(found.map(Document::into_value)),
        }
    }

    /// Returns the newest write of a row that the caller can read.
    pub(super) async fn newest_write(&self, id: &str) -> Result<Option<PastChange>, ReadError> {
        let Some(shown) = self.get_json(id).await? else { return Ok(None) };
        let Some(stored) = self.node.shared().store()?.row(&self.address(id)?)? else { return Ok(None) };
        let Some((row, _)) = Row::unpack(&stored.bytes) else { return Ok(None) };
        // The caller may not be allowed to read the fields of another version.
        let (version, is_open) = (stored.heads.version(), self.node.readable(&self.name)?.is_none());
        let fields = row.fields.iter().filter(|field| {
            field.stamp == row.newest.stamp && (is_open || field.value.is_some() && shown.version == version)
        });
        Ok(Some(PastChange {
            fields: fields
                .take(limits::HISTORY_FIELDS_COUNT_MAX)
                .map(|field| format!("doc.{}", field.key()))
                .collect(),
            version,
            node: Some(row.newest.node),
            at_ms: row.newest.stamp.ms() as i64,
            is_deletion: row.is_deleted(),
            restored: None,
            by: Author::new(row.newest.by),
        }))
    }
}
