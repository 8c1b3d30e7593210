//! What the request of a client does to a document without history.

use std::borrow::Cow;

use bytes::Bytes;

use super::{ClientEdit, value};
use crate::document::{self, Author, DocumentError, ValueError};
use crate::heads::Version;
use crate::latest::{NewestWrite, Row, RowExpiry, heads_of};
use crate::write::expiry_sweep::has_had_deadlines;
use crate::write::rows::RowBefore;
use crate::write::{Condition, EditBase, WriteError, WriteOp};

impl ClientEdit<'_> {
    /// Returns the packed row after the request, and its JSON; `None` if there is nothing to change.
    pub(in crate::write) fn edit_row(
        &self,
        before: &RowBefore<'_>,
    ) -> Result<Option<(Bytes, String)>, WriteError> {
        let (doc, now_ms) = (&self.request.doc, self.draft.now_ms);
        let (present, key) = (before.present(now_ms), self.intent.key.map(|key| key.to_bytes()));
        match key.and_then(|key| before.row.keys.iter().find(|(_, used)| used[..8] == key[..8])) {
            Some((_, used)) if Some(*used) != key => return Err(WriteError::KeyReused { doc: doc.clone() }),
            // Otherwise, the condition fails, and its error shows that the new document is gone.
            Some(_) if self.condition != Some(&Condition::New) || present.is_some() => return Ok(None),
            _ => {}
        }
        let shown = self.check_shown(present)?;
        let json = self.row_content(before, present)?;
        self.check_rule(shown, || Ok(json.as_deref().map(value)))?;
        self.check_schema(present, json.as_deref(), || match self.base {
            Some(EditBase::Json(text)) => String::from_utf8(text.to_vec()).ok(),
            _ => None,
        })?;
        if present.is_none() && self.expiry.is_none() && self.has_read_base() {
            self.check_not_expired(before)?;
        }
        // Other nodes can have values that this one has never seen, so even an equal value is news.
        let is_blind = self.draft.rights.is_blind(doc.collection());
        let is_edit = present.is_some() && (self.base.is_some() || !matches!(self.op, WriteOp::Put(_)));
        let keeps_deadline = is_edit && json.is_some() && self.expiry.is_none();
        let kept_ms = before.row.newest.deadline_ms.filter(|_| keeps_deadline);
        let deadline_ms = self.expiry.map(|expiry| expiry.deadline_ms(now_ms)).or(kept_ms);
        if json.as_deref() == present
            && deadline_ms == before.row.newest.deadline_ms
            && key.is_none()
            && !is_blind
        {
            return Ok(None);
        }

        let touched = if is_blind && is_edit { self.patched_fields() } else { Vec::new() };
        let mut row = before.row.clone();
        let (node, by) = (self.draft.node(), self.intent.by.as_ref().map_or("", Author::as_str));
        let (mark, is_fixed) = (self.draft.clock.mark, matches!(self.expiry, Some(RowExpiry::At(_))));
        let stamp_ms = now_ms.max(before.ahead_ms.unwrap_or_default());
        let next = |row: &Row<'_>| row.next_stamp(stamp_ms).marked(mark, is_fixed);
        let mut write = NewestWrite { stamp: next(&row), node, deadline_ms, by };
        if is_blind && (json.is_none() || !is_edit && self.base.is_none()) {
            if json.is_some() && present.is_some() {
                row.replace_all(write)
            } else {
                row.delete_all(write)
            }
            write.stamp = if json.is_some() { next(&row) } else { write.stamp };
        } else if json.is_none() || present.is_none() {
            row.delete(write);
        }
        if let Some(json) = &json {
            row.touch(&touched);
            row.write(json, write);
        }
        if keeps_deadline {
            row.deadline_stamp = before.row.deadline_stamp;
        }
        row.add_keys(key.map(|key| (write.stamp, key)));
        Ok(Some(row.pack()))
    }

    /// Refuses an edit that would bring back an expired document without a deadline.
    fn check_not_expired(&self, before: &RowBefore<'_>) -> Result<(), WriteError> {
        let may_have_expired = match before.heads.is_empty() {
            true => has_had_deadlines(self.draft.store, self.request.doc.keyspace())?,
            false => !before.row.is_deleted() || !before.row.was_lasting,
        };
        if may_have_expired { Err(self.not_found()) } else { Ok(()) }
    }

    /// Returns the fields that a patch names, as JSON text without the quotes.
    fn patched_fields(&self) -> Vec<String> {
        let WriteOp::Patch(patch) = self.op else { return Vec::new() };
        let escaped = |name: String| {
            let text = serde_json::Value::from(name).to_string();
            text[1..text.len() - 1].to_owned()
        };
        patch.fields().into_iter().map(escaped).collect()
    }

    /// Returns a version that no row has, if the request repeats a write and the row can have changed since. An edit that is based
    /// on the present version would remove changes that the client has not seen.
    pub(in crate::write) fn repeated_version(
        &self,
        RowBefore { row, .. }: &RowBefore<'_>,
    ) -> Option<Version> {
        let key = self.intent.key?.to_bytes();
        let is_present = row.keys.last() == Some(&(row.newest.stamp, key)) && row.known.writers.len() == 1;
        (!is_present).then(|| heads_of(&key).version())
    }

    /// Checks the condition, and returns the content after the request; `None` after a delete.
    fn row_content(
        &self,
        before: &RowBefore<'_>,
        present: Option<&str>,
    ) -> Result<Option<String>, WriteError> {
        let current = || present.map(|_| before.heads.version());
        let unexpected = || WriteError::Unexpected { doc: self.request.doc.clone(), current: current() };
        if self.condition.is_some_and(|wanted| !wanted.holds(current().as_ref(), !before.heads.is_empty())) {
            return Err(unexpected());
        }
        if let Some(version) = self.old_versions().find(|version| **version != before.heads.version()) {
            return self.checked(Err(DocumentError::UnknownVersion { version: version.clone() }));
        }
        let base = match self.base {
            Some(EditBase::Json(text)) => Some(self.sent_base(text, || Ok(present.map(str::to_owned)))?),
            _ => None,
        };
        let base_json = self.checked(base.as_ref().map(document::stored_json).transpose())?;
        let edited = || base_json.as_deref().or(present).ok_or_else(|| self.not_found());
        let mut object = match self.op {
            WriteOp::Put(object) => Cow::Borrowed(object),
            WriteOp::Patch(patch) => {
                Cow::Owned(self.checked(patch.apply(edited()?).map_err(DocumentError::from))?)
            }
            WriteOp::Delete | WriteOp::Restore(_) if present.is_none() => return Err(self.not_found()),
            WriteOp::Delete if present == Some(edited()?) => return Ok(None),
            WriteOp::Delete => return Err(unexpected()),
            // Only the present version can be restored.
            WriteOp::Restore(_) => return Ok(present.map(str::to_owned)),
            // The draft parses texts, merges and expires. Puts of rows are never prepared.
            WriteOp::PutText(_)
            | WriteOp::PutPrepared(_)
            | WriteOp::Merge(_)
            | WriteOp::MergeParsed { .. }
            | WriteOp::Purge(_)
            | WriteOp::Expire => return Ok(present.map(str::to_owned)),
        };
        let read = base_json.as_deref().filter(|_| self.has_read_base()).or(present);
        object = self.unrounded(object, || Ok(read.map(str::to_owned)))?;
        if let (Some(base), Some(present)) = (&base, present) {
            let merged = document::rebase([base, &*object, &self.parse(present)?], self.intent.is_relative);
            object = Cow::Owned(self.checked(merged)?);
        }
        let json = self.checked(match document::row_json(&object) {
            Err(DocumentError::Value(ValueError::TooLarge { .. })) => {
                document::oversized_row_json(&object, &self.parse(present.unwrap_or("{}"))?, &self.intent)
            }
            json => json,
        })?;
        if json.len() > crate::limits::DOCUMENT_JSON_BYTES_MAX && !self.request.has_whole_document() {
            self.draft.check_growth(&self.request.doc, json.len())?;
        }
        Ok(Some(json))
    }
}
