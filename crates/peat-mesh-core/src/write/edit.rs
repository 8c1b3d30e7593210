//! What the request of a client does to a document.
//!
//! A document that the client cannot read is treated as if it did not exist. Only one thing shows: that its id is taken.

use std::borrow::Cow;

use bytes::Bytes;
use serde_json::{Map, Value};

use super::batch::CommitDraft;
use super::cache::{Editable, Loaded};
use super::{Condition, ParsedDocument, WriteError, WriteOp, WriteRequest};
use crate::access::Guard;
use crate::document::{Document, DocumentError, PatchError, parse_object};
use crate::heads::Version;
use crate::limits;

/// Returns the content that a put gives to a document that did not exist.
pub(super) fn new_object(op: &WriteOp) -> Option<&Map<String, Value>> {
    match op {
        WriteOp::Put(object) => Some(object),
        WriteOp::If(_, op) => new_object(op),
        _ => None,
    }
}

impl CommitDraft<'_> {
    /// Changes a document for a client. Returns the bytes of the new change; `None` if there is nothing to change.
    pub(super) fn edit(
        &self,
        loaded: &mut Loaded,
        request: &WriteRequest,
        op: &WriteOp,
    ) -> Result<Option<Bytes>, WriteError> {
        let refused = |error: DocumentError| request.refused(&error);
        let not_found = || WriteError::NotFound { doc: request.doc.clone() };
        let parsed = |json: &str| {
            parse_object(json.as_bytes()).map_err(|error| refused(PatchError::from(error).into()))
        };
        let is_absent = loaded.document.is_deleted();
        let object = match op {
            WriteOp::Guarded(guard, op) => return self.guarded(loaded, request, guard, op),
            WriteOp::If(condition, op) => {
                let current = (!is_absent).then(|| loaded.heads.version());
                if !condition.holds(current.as_ref(), !loaded.heads.is_empty()) {
                    return Err(WriteError::Unexpected { doc: request.doc.clone(), current });
                }
                return self.edit(loaded, request, op);
            }
            WriteOp::Delete => {
                let deleted =
                    self.with_full(loaded, &request.doc, |document| document.delete(self.now_ms))?;
                return deleted.map(Some).ok_or_else(not_found);
            }
            WriteOp::PutBasedOn(base, object) => {
                let put = |document: &mut Document| document.put_based_on(base, object, self.now_ms);
                return self.with_full(loaded, &request.doc, put)?.map_err(refused);
            }
            WriteOp::Put(object) => Cow::Borrowed(object),
            WriteOp::PutPrepared(ParsedDocument { json: Some(json), .. })
                if json.len() > limits::DEFERRED_TEXT_BYTES_MIN =>
            {
                self.defer(&request.doc)?;
                Cow::Owned(parsed(json)?)
            }
            WriteOp::PutPrepared(prepared) => Cow::Owned(parsed(prepared.json.as_deref().unwrap_or("{}"))?),
            WriteOp::Patch(_) if is_absent => return Err(not_found()),
            WriteOp::Patch(patch) => {
                let json = loaded.document.to_json().map_err(refused)?;
                Cow::Owned(patch.apply(&json).map_err(|error| refused(error.into()))?)
            }
            WriteOp::Restore(version) => {
                let json = self.with_full(loaded, &request.doc, |document| document.json_at(version))?;
                let json = json.map_err(refused)?.ok_or_else(not_found)?;
                Cow::Owned(parsed(&json)?)
            }
            // Peers send these, and they are merged.
            WriteOp::Merge(_) | WriteOp::Adopt { .. } => return Ok(None),
            // `run` has parsed it.
            WriteOp::PutText { .. } => return Ok(None),
        };
        if let Some(plain) = loaded.plain()
            && let Some(change) = plain.put(&object, self.actor, self.now_ms).map_err(refused)?
        {
            return Ok(Some(change));
        }
        let put = |document: &mut Document| document.put(&object, self.now_ms);
        self.with_full(loaded, &request.doc, put)?.map_err(refused)
    }

    /// Changes a document as [`CommitDraft::edit`] does, if the guard allows it.
    pub(super) fn guarded(
        &self,
        loaded: &mut Loaded,
        request: &WriteRequest,
        guard: &Guard,
        op: &WriteOp,
    ) -> Result<Option<Bytes>, WriteError> {
        let refused = |error: DocumentError| request.refused(&error);
        let id = request.doc.key();
        let before = present(&loaded.document).map_err(refused)?;
        if before.as_ref().is_some_and(|document| !guard.shows(id, document))
            && let Some(error) = hidden(request, op)
        {
            return Err(error);
        }
        if let Some(version) = old_version(op) {
            let json = self.with_full(loaded, &request.doc, |document| document.json_at(version))?;
            let json = json.map_err(refused)?;
            if json.is_some_and(|json| !guard.shows(id, &parsed(&json))) {
                return Err(refused(DocumentError::UnknownVersion { version: version.clone() }));
            }
        }
        let changed = self.edit(loaded, request, op)?;
        if !guard.has_condition() {
            return Ok(changed);
        }
        let after = present(&loaded.document).map_err(refused)?;
        match guard.allows(id, before, after) {
            true => Ok(changed),
            false => Err(WriteError::Forbidden { doc: request.doc.clone() }),
        }
    }
}

fn parsed(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_default()
}

fn present(document: &Editable) -> Result<Option<Value>, DocumentError> {
    if document.is_deleted() { Ok(None) } else { Ok(Some(parsed(&document.to_json()?))) }
}

/// Returns the version whose content becomes a part of the document again.
fn old_version(op: &WriteOp) -> Option<&Version> {
    match op {
        WriteOp::PutBasedOn(version, _) | WriteOp::Restore(version) => Some(version),
        WriteOp::If(_, op) => old_version(op),
        _ => None,
    }
}

/// Returns the error for a document that the client cannot read; `None` for a put, which also works without the document.
fn hidden(request: &WriteRequest, op: &WriteOp) -> Option<WriteError> {
    let doc = request.doc.clone();
    match op {
        WriteOp::If(Condition::Absent | Condition::New, _) => Some(WriteError::Taken { doc }),
        WriteOp::If(..) => Some(WriteError::Unexpected { doc, current: None }),
        WriteOp::Patch(_) | WriteOp::Delete => Some(WriteError::NotFound { doc }),
        WriteOp::PutBasedOn(version, _) | WriteOp::Restore(version) => {
            Some(WriteError::UnknownVersion { doc, version: version.clone() })
        }
        _ => None,
    }
}
