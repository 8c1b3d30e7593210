//! What the request of a client does to a document: checks its key, rule and condition, and then makes its change.
//!
//! A document that the client cannot read is treated as if it did not exist. Only one thing shows: that its id is taken.

mod base;
mod moved;
mod purge;
mod rounding;
mod row;
mod schema;

use std::borrow::Cow;

use bytes::Bytes;
use serde_json::{Map, Value};

use super::batch::CommitDraft;
use super::cache::Loaded;
use super::{Condition, EditBase, ParsedDocument, WriteError, WriteOp, WriteOptions, WriteRequest};
use crate::access::Guard;
use crate::document::{self, DocumentError, EditableDocument, Intent, parse_object_up_to};
use crate::heads::Version;
use crate::latest::RowExpiry;
use crate::limits;

/// The request of a client, taken apart.
pub(super) struct ClientEdit<'a> {
    draft: &'a CommitDraft<'a>,
    request: &'a WriteRequest,
    guard: Option<&'a Guard>,
    condition: Option<&'a Condition>,
    base: Option<&'a EditBase>,
    base_markers: &'a [String],
    expiry: Option<RowExpiry>,
    op: &'a WriteOp,
    intent: Intent,
}

impl<'a> ClientEdit<'a> {
    pub(super) fn new(draft: &'a CommitDraft<'a>, request: &'a WriteRequest) -> Self {
        // No `..`, so that a new option does not compile until it is handled.
        let WriteOptions {
            author,
            guard,
            schema: _,
            condition,
            base,
            base_markers,
            has_rounded_numbers: _,
            key,
            expiry,
            adopted: _,
            is_oversized,
            is_restore: _,
            replaces: _,
            gives_up: _,
            is_one_way: _,
            blind_writers: _,
            resolved,
            moved,
        } = request.options();
        let op = &request.work;
        // Keys tell two equal edits of one base from a repeat. Equal creations stay one, or each list would double.
        let is_named_edit = key.is_some() && base.as_ref().is_some_and(|base| !is_creation(base));
        let intent = Intent {
            now_ms: draft.now_ms,
            key: key.map(|key| key.naming(&digest(op))),
            is_relative: is_named_edit || matches!(op, WriteOp::Patch(patch) if patch.is_relative()),
            restored: if let WriteOp::Restore(version) = op { Some(version.clone()) } else { None },
            by: author.clone(),
            is_oversized: *is_oversized,
            resolved: resolved.clone(),
            moved: moved.clone(),
            ..Intent::default()
        };
        Self {
            draft,
            request,
            guard: guard.as_ref(),
            condition: condition.as_ref(),
            base: base.as_ref(),
            base_markers,
            expiry: *expiry,
            op,
            intent,
        }
    }

    /// Creates a document that has no history here, without loading it. Returns `None` if [`apply`](Self::apply) must decide.
    pub(super) fn create(&self) -> Result<Option<ParsedDocument>, WriteError> {
        let (WriteOp::Put(object), None) = (self.op, self.base) else { return Ok(None) };
        let is_forbidden = self.check_rule(None, || Ok(Some(object.clone().into()))).is_err();
        if is_forbidden || self.condition.is_some_and(|wanted| !wanted.holds(None, false)) {
            return Ok(None);
        }
        self.checked(EditableDocument::create(self.draft.thresholds, object, self.draft.actor, &self.intent))
    }

    /// Returns the version that an earlier request with the same key has made, if this request must have no other effect.
    pub(super) fn earlier(&self, loaded: &Loaded) -> Result<Option<Version>, WriteError> {
        let Some(write) = self.intent.key else { return Ok(None) };
        let used = loaded.document.used_keys();
        match used.iter().find(|used| used.write == write) {
            // The condition fails, and its error shows that the new document is gone.
            Some(_) if self.condition == Some(&Condition::New) && loaded.document.is_deleted() => Ok(None),
            Some(used) => Ok(used.version()),
            None if used.iter().any(|used| used.write.key == write.key) => {
                Err(WriteError::KeyReused { doc: self.request.doc.clone() })
            }
            None => Ok(None),
        }
    }

    /// Returns the version of the applied write alone, if it has a key, and has followed a moved list item. The document has one
    /// head then, so a client could not tell that its version includes changes of others.
    pub(super) fn own_version(&self, loaded: &Loaded) -> Option<Version> {
        let Some(EditBase::Version(base)) = self.base else { return None };
        let is_joined = *base != loaded.heads.version() && loaded.document.heads().as_slice().len() == 1;
        is_joined.then(|| self.earlier(loaded).ok().flatten()).flatten()
    }

    /// Changes the document if the rule allows it. Returns the bytes of the new changes, which are empty if nothing changes.
    pub(super) fn apply(&self, loaded: &mut Loaded) -> Result<Bytes, WriteError> {
        let Some(guard) = self.guard else { return self.change(loaded) };
        let before = self.check_shown(self.present(loaded)?.as_deref())?;
        for version in self.old_versions() {
            if self
                .json_at(loaded, version)?
                .is_some_and(|json| !guard.shows(self.request.doc.key(), &value(&json)))
            {
                return self.checked(Err(DocumentError::UnknownVersion { version: version.clone() }));
            }
        }
        let changed = self.change(loaded)?;
        self.check_rule(before, || Ok(self.present(loaded)?.as_deref().map(value)))?;
        Ok(changed)
    }

    /// Checks the rule for reads against the present content. Returns that for [`check_rule`](Self::check_rule), if there is a rule.
    fn check_shown(&self, present: Option<&str>) -> Result<Option<Value>, WriteError> {
        let Some((guard, present)) = self.guard.zip(present) else { return Ok(None) };
        let before = value(present);
        if !guard.shows(self.request.doc.key(), &before) {
            self.check_hidden(guard)?;
        }
        Ok(Some(before))
    }

    /// Checks the rule for writes. `after` parses the new content, so it is called only for a rule with a condition.
    fn check_rule(
        &self,
        before: Option<Value>,
        after: impl FnOnce() -> Result<Option<Value>, WriteError>,
    ) -> Result<(), WriteError> {
        if let Some(guard) = self.guard.filter(|guard| guard.has_condition())
            && !guard.allows(self.request.doc.key(), before, after()?)
        {
            return Err(WriteError::Forbidden { doc: self.request.doc.clone() });
        }
        Ok(())
    }

    /// Refuses the write of a document that the client cannot read. Only a rule for writes can allow a put that replaces it.
    fn check_hidden(&self, guard: &Guard) -> Result<(), WriteError> {
        let doc = self.request.doc.clone();
        Err(match (self.condition, self.old_versions().next(), self.op) {
            (Some(Condition::Absent | Condition::New), ..) => WriteError::Taken { doc },
            (Some(_), ..) => WriteError::Unexpected { doc, current: None },
            (_, Some(version), _) => WriteError::UnknownVersion { doc, version: version.clone() },
            (.., WriteOp::Delete) => WriteError::NotFound { doc },
            _ if self.base.is_some() => WriteError::Forbidden { doc },
            (.., WriteOp::Patch(_)) => WriteError::NotFound { doc },
            _ if guard.has_condition() => return Ok(()),
            _ => WriteError::Forbidden { doc },
        })
    }

    /// Returns the versions whose content the request uses.
    fn old_versions(&self) -> impl Iterator<Item = &Version> {
        let base = if let Some(EditBase::Version(version)) = self.base { Some(version) } else { None };
        base.into_iter().chain(&self.intent.restored)
    }

    fn change(&self, loaded: &mut Loaded) -> Result<Bytes, WriteError> {
        if let Some(condition) = self.condition {
            let current = (!loaded.document.is_deleted()).then(|| loaded.heads.version());
            if !condition.holds(current.as_ref(), !loaded.heads.is_empty()) {
                return Err(WriteError::Unexpected { doc: self.request.doc.clone(), current });
            }
        }
        let is_gone = loaded.document.is_deleted() && !loaded.heads.is_empty();
        let has_missed_delete = |base: &EditBase| match base {
            EditBase::Version(version) => *version != loaded.heads.version(),
            EditBase::Json(_) => !is_creation(base),
        };
        let mut intent = Intent {
            undoes_delete: is_gone && self.base.is_some_and(has_missed_delete),
            ..self.intent.clone()
        };
        // Reading an older version can take long, so a patch does it only once.
        let mut patched_json = None;
        let object = match self.op {
            WriteOp::Delete => return self.delete(loaded),
            WriteOp::Put(object) => Cow::Borrowed(object),
            WriteOp::PutPrepared(prepared) => {
                Cow::Owned(self.parse(prepared.json.as_deref().unwrap_or("{}"))?)
            }
            WriteOp::Patch(patch) => {
                let json = patched_json.insert(self.base_json(loaded)?.ok_or_else(|| self.not_found())?);
                Cow::Owned(self.checked(
                    patch.apply_noting(json, &mut intent.first_paths).map_err(DocumentError::from),
                )?)
            }
            WriteOp::Restore(version) => {
                Cow::Owned(self.parse(self.json_at(loaded, version)?.ok_or_else(|| self.not_found())?)?)
            }
            // The draft merges the changes of peers, purges, and has parsed the text of a put. Only rows expire.
            WriteOp::Merge(_)
            | WriteOp::MergeParsed { .. }
            | WriteOp::PutText(_)
            | WriteOp::Purge(_)
            | WriteOp::Expire => {
                return Ok(Bytes::new());
            }
        };
        let object = self.unrounded(object, || match self.has_read_base() {
            true => patched_json.map_or_else(|| self.base_json(loaded), |json| Ok(Some(json))),
            false => self.present(loaded),
        })?;
        if let Some(new) = self.write_unaware(loaded, &object, &intent)? {
            return Ok(new);
        }
        let host = self.draft.host(self.request);
        match self.base {
            // Peers would drop a change that does not know the markers.
            Some(EditBase::Version(base))
                if base.changes_count() == 0 && !loaded.document.marks().is_empty() =>
            {
                self.checked(Err(DocumentError::UnknownVersion { version: base.clone() }))
            }
            Some(EditBase::Version(base)) if *base != loaded.heads.version() => {
                loaded.document.put_based_on(&host, base, &object, &intent)
            }
            Some(EditBase::Json(base)) => {
                let base = self.sent_base(base, || self.last_content(loaded))?;
                let merged = self.rebased(loaded, &base, &object)?;
                loaded.document.put(&host, &merged, &intent)
            }
            _ => loaded.document.put(&host, &object, &intent),
        }
    }

    /// Deletes the document, unless it has changes that the base lacks. These win, as they do against the delete of another node.
    fn delete(&self, loaded: &mut Loaded) -> Result<Bytes, WriteError> {
        if self.base.is_some() {
            let base = self.base_json(loaded)?;
            if self.present(loaded)?.is_some_and(|present| Some(present) != base) {
                let current = Some(loaded.heads.version());
                return Err(WriteError::Unexpected { doc: self.request.doc.clone(), current });
            }
        }
        let new = loaded.document.delete(&self.draft.host(self.request), &self.intent)?;
        if new.is_empty() { Err(self.not_found()) } else { Ok(new) }
    }

    /// Returns the content that the client has edited; `None` for a document that does not exist.
    fn base_json(&self, loaded: &mut Loaded) -> Result<Option<String>, WriteError> {
        match self.base {
            None => self.present(loaded),
            Some(EditBase::Version(version)) => self.json_at(loaded, version),
            Some(EditBase::Json(text)) => {
                let base = self.sent_base(text, || self.last_content(loaded))?;
                self.checked(document::stored_json(&base).map(Some))
            }
        }
    }

    /// Returns the present content, or that from before a delete, which an edit with a base brings back.
    fn last_content(&self, loaded: &Loaded) -> Result<Option<String>, WriteError> {
        match self.present(loaded)? {
            None if !loaded.heads.is_empty() => self.checked(loaded.document.json().map(Some)),
            present => Ok(present),
        }
    }

    fn present(&self, loaded: &Loaded) -> Result<Option<String>, WriteError> {
        // Reading a large document from Automerge takes much longer.
        if loaded.document.takes_long() && loaded.document.heads() == loaded.heads {
            return self.draft.json(&self.request.doc);
        }
        self.checked((!loaded.document.is_deleted()).then(|| loaded.document.json()).transpose())
    }

    fn json_at(&self, loaded: &mut Loaded, version: &Version) -> Result<Option<String>, WriteError> {
        if *version == loaded.heads.version() {
            return self.present(loaded);
        }
        loaded.document.json_at(&self.draft.host(self.request), version)
    }

    /// Parses a document. Defers the write if the text is large.
    fn parse(&self, text: impl AsRef<[u8]>) -> Result<Map<String, Value>, WriteError> {
        if text.as_ref().len() > limits::DEFERRED_TEXT_BYTES_MIN {
            self.draft.defer(&self.request.doc)?;
        }
        self.draft
            .parse_for(&self.request.doc, |elements_max| parse_object_up_to(text.as_ref(), elements_max))
    }

    fn checked<T>(&self, result: Result<T, DocumentError>) -> Result<T, WriteError> {
        result.map_err(|error| self.request.refused(&error))
    }

    fn not_found(&self) -> WriteError {
        WriteError::NotFound { doc: self.request.doc.clone() }
    }
}

/// Returns whether a base is the empty object or version, which a client sends for a document that it has not seen.
fn is_creation(base: &EditBase) -> bool {
    let is_empty = |text: &Bytes| text.iter().filter(|byte| !byte.is_ascii_whitespace()).eq(b"{}");
    match base {
        EditBase::Json(text) => is_empty(text),
        EditBase::Version(version) => version.changes_count() == 0,
    }
}

fn value(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_default()
}

/// Returns the digest of a write that its key stands for. The base and the condition do not count, because a client needs other
/// ones at another node.
fn digest(op: &WriteOp) -> blake3::Hash {
    let json = match op {
        WriteOp::Put(object) => serde_json::to_vec(&("put", object)),
        WriteOp::Patch(patch) => serde_json::to_vec(&("patch", patch)),
        WriteOp::Restore(version) => serde_json::to_vec(&("restore", version.to_string())),
        WriteOp::Delete => serde_json::to_vec("delete"),
        // These have no key. A text has become a `Put` by now.
        WriteOp::PutText(_)
        | WriteOp::PutPrepared(_)
        | WriteOp::Merge(_)
        | WriteOp::MergeParsed { .. }
        | WriteOp::Purge(_)
        | WriteOp::Expire => Ok(Vec::new()),
    };
    // Parsed JSON can always be printed.
    blake3::hash(&json.unwrap_or_default())
}
