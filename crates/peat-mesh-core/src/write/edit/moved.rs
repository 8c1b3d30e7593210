//! Recognizes the write of a client that has [missed a move](MissedMove) of its document.

use bytes::Bytes;
use serde_json::{Map, Value};

use super::{ClientEdit, Condition, EditBase, Loaded, WriteError, WriteOp, value};
use crate::document::{FoundConflicts, Intent, PastWrite};
use crate::moves::{MOVED_TO, MissedMove};

/// With more changes, the search for the move and the late work would hold up other writes.
const QUICK_CHANGES_COUNT_MAX: u64 = 64;

impl ClientEdit<'_> {
    /// Writes the content `edited` as late work, and returns the bytes of the new changes. Returns `None` for an ordinary write.
    pub(super) fn write_unaware(
        &self,
        loaded: &mut Loaded,
        edited: &Map<String, Value>,
        intent: &Intent,
    ) -> Result<Option<Bytes>, WriteError> {
        let has_link = |content: &Map<String, Value>| content.get(MOVED_TO).is_some_and(|to| !to.is_null());
        let knows_present = matches!(self.condition, Some(Condition::Version(_)));
        if !loaded.document.may_have_field(MOVED_TO) || knows_present || self.request.options().is_restore {
            return Ok(None);
        }
        let is_put = matches!(self.op, WriteOp::Put(_) | WriteOp::PutPrepared(_));
        let seen = match self.base {
            Some(EditBase::Json(text)) => self.sent_base(text, || self.last_content(loaded))?,
            None if is_put => Map::new(),
            // The edit of a version is concurrent with all that its client has missed.
            Some(EditBase::Version(_)) | None => return Ok(None),
        };
        let missed = if has_link(&seen) { None } else { self.missed_move(loaded)? };
        let Some(missed) = missed else { return Ok(None) };
        let after = if missed.is_named_by(edited) {
            // An export from after the move has the link, but can lack late work. It replaces the content as any put does.
            (self.base.is_none() && missed.overwrites_late_work(edited)).then(|| edited.clone())
        } else if is_put && seen.is_empty() {
            Some(self.merged_put(loaded, &missed, edited)?)
        } else {
            Some(self.rebased(loaded, &seen, edited)?.into_owned())
                .filter(|after| missed.overwrites_unseen(seen, after))
        };
        let Some(after) = after else { return Ok(None) };
        let intent =
            Intent { unaware: Some(missed.note(&after, &loaded.keys.conflict_files)), ..intent.clone() };
        loaded.document.put(&self.draft.host(self.request), &after, &intent).map(Some)
    }

    /// Returns whether this put or patch meets a `moved_to` that it does not contain itself. Call it before the write.
    pub(in crate::write) fn may_meet_move(&self, loaded: &Loaded) -> Result<bool, WriteError> {
        let is_unaware = match self.op {
            WriteOp::Put(object) => !object.get(MOVED_TO).is_some_and(Value::is_string),
            WriteOp::PutPrepared(prepared) => !prepared.json.as_deref().is_some_and(may_have_link),
            WriteOp::Patch(_) => self.intent.moved.is_none(),
            _ => false,
        };
        Ok(is_unaware
            && loaded.document.may_have_field(MOVED_TO)
            && self.draft.json(&self.request.doc)?.as_deref().is_some_and(may_have_link))
    }

    /// Returns the content after a put that names no content on which it was made.
    fn merged_put(
        &self,
        loaded: &mut Loaded,
        missed: &MissedMove,
        put: &Map<String, Value>,
    ) -> Result<Map<String, Value>, WriteError> {
        let (by, is_creation) = (&self.intent.by, self.base.is_some());
        // A person whose copy has lost the document knows all their edits. Other programs often share a name, and know only their puts.
        let is_own =
            |write: &PastWrite| write.by == *by && (is_creation && by.is_some() || write.unaware.is_some());
        let own = loaded.document.read_history(&self.draft.host(self.request), |document| {
            missed.with_own_work(document, is_own)
        })?;
        let after = self.checked(missed.after_put(own, put, is_creation))?;
        self.check_stays_hidden(loaded, &after)?;
        Ok(after)
    }

    fn missed_move(&self, loaded: &mut Loaded) -> Result<Option<MissedMove>, WriteError> {
        let doc = &self.request.doc;
        if !self.present(loaded)?.as_deref().is_some_and(may_have_link) {
            return Ok(None);
        }
        let is_long = loaded.document.changes_count() > QUICK_CHANGES_COUNT_MAX;
        if is_long {
            self.draft.defer(doc)?;
        }
        // Such a history can be too large for Automerge, and a field of the app must not make the put fail.
        if (is_long || loaded.is_op_set())
            && !self.checked(FoundConflicts::read(&self.draft.chunks(doc)?, 0))?.has_moves
        {
            return Ok(None);
        }
        loaded
            .document
            .read_history(&self.draft.host(self.request), |document| MissedMove::read(doc, document))
    }

    /// Refuses a put that would show the late work in a hidden document. A rule can allow a put there, which normally leaves nothing of it.
    fn check_stays_hidden(&self, loaded: &Loaded, after: &Map<String, Value>) -> Result<(), WriteError> {
        let Some(guard) = self.guard else { return Ok(()) };
        let doc = &self.request.doc;
        let is_hidden = self.present(loaded)?.is_some_and(|json| !guard.shows(doc.key(), &value(&json)));
        match is_hidden && guard.shows(doc.key(), &after.clone().into()) {
            true => Err(WriteError::Forbidden { doc: doc.clone() }),
            false => Ok(()),
        }
    }
}

/// Returns `false` if the stored JSON text has no `moved_to` whose value is a string.
fn may_have_link(json: &str) -> bool {
    json.contains(&format!("\"{MOVED_TO}\":\""))
}
