//! The effect of a write whose client does not know that the document has moved, such as a saved form or a repeated import.
//!
//! That client has at most seen the content before the move. So its put counts as an edit of that content: the link and the late work
//! of others stay. Where it overwrites such work, its [note](UnawareNote) keeps that work listed.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use serde_json::{Map, Value};

use super::MOVED_TO;
use super::fields::{self, FieldChange};
use super::trail::Trail;
use crate::document::{self, Document, DocumentError, UnawareNote};
use crate::id::DocId;
use crate::index::blob_refs;
use crate::limits::INDEX_KEYS_COUNT_MAX;

/// The old document of a move.
#[derive(Debug)]
pub(crate) struct MissedMove {
    trail: Trail,
    /// The content that the move has copied.
    copied: Map<String, Value>,
    present: Map<String, Value>,
}

impl MissedMove {
    /// Returns `None` unless a move has written the field `moved_to` that the document has.
    pub(crate) fn read(doc: &DocId, document: &Document) -> Result<Option<Self>, DocumentError> {
        let trail = Trail::read(doc.clone(), document)?;
        let Some(departure) = trail.link() else { return Ok(None) };
        let copied = fields::parse_object(&document.up_to(&trail.writes[departure].base)?.to_json()?)?;
        Ok(Some(Self { copied, present: fields::parse_object(&trail.json)?, trail }))
    }

    /// Returns whether a put sets or removes `moved_to` by name. A null that the document had before the move is only repeated.
    pub(crate) fn is_named_by(&self, put: &Map<String, Value>) -> bool {
        put.get(MOVED_TO).is_some_and(|value| Some(value) != self.copied.get(MOVED_TO))
    }

    /// Returns the content after a put. One that `is_creation` removes no fields, because its client has seen none.
    pub(crate) fn after_put(
        &self,
        put: &Map<String, Value>,
        is_creation: bool,
    ) -> Result<Map<String, Value>, DocumentError> {
        let mut base = self.copied.clone();
        base.retain(|name, _| !is_creation || put.contains_key(name));
        // Not relative, so that a form that is saved twice adds its items once.
        document::rebase([&base, put, &self.present], false)
    }

    /// Returns whether the content `after` changes a value that differs from the one that the client has seen.
    pub(crate) fn overwrites_unseen(&self, seen: Map<String, Value>, after: &Map<String, Value>) -> bool {
        let [seen, present, after] = [seen, self.present.clone(), after.clone()].map(Value::from);
        FieldChange::between(&present, &after)
            .iter()
            .any(|change| change.value_in(&seen) != change.before.as_ref())
    }

    /// Returns the note for the write of the content `after`. That write can also end the conflicts that protect `conflict_files`.
    pub(crate) fn note(&self, after: &Map<String, Value>, conflict_files: &[[u8; 32]]) -> UnawareNote {
        let staying = blob_refs::referenced(&Value::from(after.clone()).to_string());
        let mut leaving = blob_refs::referenced(&self.trail.json);
        leaving.retain(|hash| !staying.contains(hash));
        let mut held =
            BTreeSet::from_iter(leaving.iter().chain(conflict_files).map(|hash| HEXLOWER.encode(hash)));
        for hash in self.trail.writes.iter().flat_map(|write| &write.unaware).flat_map(|note| &note.held) {
            held.remove(hash);
        }
        UnawareNote { held: held.into_iter().take(INDEX_KEYS_COUNT_MAX).collect() }
    }
}
