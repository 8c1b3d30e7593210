//! Refuses the write of a client if it adds a violation of the collection's schema.

use std::borrow::Cow;

use bytes::Bytes;
use serde_json::{Map, Value};

use super::{ClientEdit, value};
use crate::document::{self, MoveStep};
use crate::moves::MOVED_TO;
use crate::schema::{SchemaGuard, SchemaViolation};
use crate::write::cache::Loaded;
use crate::write::{EditBase, ParsedDocument, WriteError, WriteOp};
use crate::{limits, panics};

/// Steps of a check in a microsecond (estimated).
const STEPS_PER_US: u64 = 20;
/// The time that the writer has for a check even if its batch is late, in microseconds. A deferral would cost more.
const CHECK_US_MIN: u64 = 100;

impl ClientEdit<'_> {
    /// Does the same as [`create`](Self::create), and checks the result.
    pub(in crate::write) fn create_fitting(&self) -> Result<Option<ParsedDocument>, WriteError> {
        let created = self.create()?;
        self.check_schema(None, created.as_ref().and_then(|created| created.json.as_deref()), || None)?;
        Ok(created)
    }

    /// Does the same as [`apply`](Self::apply), and checks the result. Only that shows what an edit with a base does.
    pub(in crate::write) fn apply_fitting(&self, loaded: &mut Loaded) -> Result<Bytes, WriteError> {
        if self.request.options().schema.is_none() {
            return self.apply(loaded);
        }
        let before = self.present(loaded)?;
        let changed = self.apply(loaded)?;
        let after = self.present(loaded)?;
        let mut read = Ok(None);
        let fit = self.check_schema(before.as_deref(), after.as_deref(), || {
            let is_merged = match self.base? {
                EditBase::Version(version) => *version != loaded.heads.version(),
                EditBase::Json(_) => true,
            };
            if is_merged {
                read = if self.has_read_base() { self.base_json(loaded) } else { Ok(Some("{}".to_owned())) };
            }
            read.as_mut().ok()?.take()
        });
        // Reading the base can defer the write.
        read?;
        fit?;
        Ok(changed)
    }

    /// Checks the content after the request, which is `None` after a delete. Call this after the checks of the rule.
    /// After a violation, `base` returns the content that the client has edited, unless that is the present one.
    pub(super) fn check_schema(
        &self,
        before: Option<&str>,
        after: Option<&str>,
        base: impl FnOnce() -> Option<String>,
    ) -> Result<(), WriteError> {
        let (Some(schema), Some(after)) = (&self.request.options().schema, after) else { return Ok(()) };
        // The copy of a move has only the violations that the old document had.
        if self.intent.moved.as_ref().is_some_and(|note| note.step != MoveStep::Departure) {
            return Ok(());
        }
        let doc = &self.request.doc;
        let is_hidden = || {
            !schema.may_read
                || self.guard.is_some_and(|guard| !guard.shows(doc.key(), &value(before.unwrap_or(after))))
        };
        // A put that has missed a move leaves the link and the late work.
        let is_merged = |put: &Map<String, Value>| {
            after.contains(MOVED_TO) && value(after).get(MOVED_TO) != put.get(MOVED_TO)
        };
        let is_whole = self.base.is_none() && matches!(self.op, WriteOp::Put(put) if !is_merged(put));
        // Otherwise, a put could test which violations a hidden document has.
        let excusing = before.filter(|_| !(is_whole && is_hidden()));
        let mut violations = self.added(schema, excusing, after)?;
        if violations.is_empty() {
            return Ok(());
        }
        if !is_whole && is_hidden() {
            violations = self.own_violations(schema)?;
        } else if let Some(paths) = base().and_then(|base| self.sent_paths(&violations, after, &base)) {
            for (violation, path) in violations.iter_mut().zip(paths) {
                violation.sent_path = Some(path).filter(|path| *path != violation.path);
            }
        }
        Err(WriteError::Unfit { doc: doc.clone(), violations })
    }

    /// Returns where the violations of the merged content are in the document that the client has made of its base.
    fn sent_paths(&self, violations: &[SchemaViolation], merged: &str, base: &str) -> Option<Vec<String>> {
        let sent = match self.op {
            WriteOp::Put(object) => Cow::Borrowed(object),
            WriteOp::Patch(patch) => Cow::Owned(patch.apply(base).ok()?),
            _ => return None,
        };
        let paths = violations.iter().map(|violation| violation.path.as_str());
        document::sent_pointers([value(merged).as_object()?, &sent], paths)
    }

    /// Returns the violations that follow from the request alone, so that they show nothing of the stored document.
    fn own_violations(&self, schema: &SchemaGuard) -> Result<Vec<SchemaViolation>, WriteError> {
        let (sent, is_part) = match self.op {
            WriteOp::Put(object) => (Some(object.clone()), false),
            WriteOp::Patch(patch) => (patch.apply("{}").ok(), true),
            _ => (None, true),
        };
        let sent = Value::Object(sent.unwrap_or_default()).to_string();
        let mut violations = self.added(schema, is_part.then_some("{}"), &sent)?;
        violations.retain(|violation| !is_part || violation.keyword != "required");
        if violations.is_empty() {
            violations.push(SchemaViolation::new(
                "",
                "hidden",
                "only a client that can read the document gets the details",
            ));
        }
        Ok(violations)
    }

    /// Runs the check. Defers the write if that takes more time than the writer has left for this batch.
    fn added(
        &self,
        schema: &SchemaGuard,
        before: Option<&str>,
        after: &str,
    ) -> Result<Vec<SchemaViolation>, WriteError> {
        let Err(deferred) = self.draft.defer(&self.request.doc) else {
            return Ok(schema.check.added(before, after));
        };
        let used_us = &self.draft.automerge_us;
        let steps_max =
            limits::LIGHT_READ_US_MAX.saturating_sub(used_us.get()).max(CHECK_US_MIN) * STEPS_PER_US;
        let mut steps = steps_max;
        let found = panics::caught(|| schema.check.added_within(before, after, &mut steps));
        used_us.update(|sum| sum + (steps_max - steps) / STEPS_PER_US);
        found.ok().flatten().ok_or(deferred)
    }
}
