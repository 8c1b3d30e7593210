//! The effect of a write whose client does not know that the document has moved, such as a saved form or a repeated import.
//!
//! That client has at most seen the content before the move, and its own puts since. So its put counts as an edit of that content:
//! the link and the late work of others stay. Where it overwrites such work, its [note](UnawareNote) keeps that work listed.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use serde_json::{Map, Value};

use super::MOVED_TO;
use super::fields::{self, FieldChange};
use super::trail::Trail;
use crate::document::{self, Document, DocumentError, PastWrite, UnawareNote};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::blob_refs;
use crate::limits::INDEX_KEYS_COUNT_MAX;

/// The old document of a move.
#[derive(Debug)]
pub(crate) struct MissedMove {
    trail: Trail,
    departure: usize,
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
        Ok(Some(Self { copied, present: fields::parse_object(&trail.json)?, trail, departure }))
    }

    /// Returns whether a put sets or removes `moved_to` by name. A null that the document had before the move is only repeated.
    pub(crate) fn is_named_by(&self, put: &Map<String, Value>) -> bool {
        put.get(MOVED_TO).is_some_and(|value| Some(value) != self.copied.get(MOVED_TO))
    }

    /// Returns the content that the move has copied, with only the late writes of one client.
    pub(crate) fn with_own_work(
        &self,
        document: &Document,
        is_own: impl Fn(&PastWrite) -> bool,
    ) -> Result<Map<String, Value>, DocumentError> {
        let (trail, mut content) = (&self.trail, self.copied.clone());
        let late = trail.late_writes(&[self.departure]);
        // Building a version takes time, so only the ends of each chain are compared.
        let mut chains: Vec<[Heads; 2]> = Vec::new();
        for at in (0..late.len()).filter(|at| late[*at] && is_own(&trail.writes[*at])) {
            let base = &trail.writes[at].base;
            let start =
                chains.pop_if(|[_, end]| end == base).map_or_else(|| base.clone(), |[start, _]| start);
            chains.push([start, trail.heads_of([at])]);
        }
        if chains.is_empty() {
            return Ok(content);
        }
        let mut history = document.up_to(&trail.heads)?;
        for chain in chains {
            let [before, after] = chain.map(|heads| fields::parse_object(&history.json_up_to(&heads)?));
            content = document::rebase([&before?, &after?, &content], true)?;
        }
        Ok(content)
    }

    /// Returns the content after a put whose client knows the content `own`. Of the fields that it lacks, it removes only those without
    /// late work, and none if it `is_creation`.
    pub(crate) fn after_put(
        &self,
        mut own: Map<String, Value>,
        put: &Map<String, Value>,
        is_creation: bool,
    ) -> Result<Map<String, Value>, DocumentError> {
        own.retain(|name, value| {
            put.contains_key(name) || !is_creation && self.copied.get(name) == Some(value)
        });
        // Not relative, because the put can repeat late work that its client has seen.
        let mut after = document::rebase([&own, put, &self.present], false)?;
        after.extend(self.trail.moved_to.clone().map(|to| (MOVED_TO.to_owned(), to)));
        Ok(after)
    }

    /// Returns whether the content `after` keeps the link, and changes a value that late work has changed.
    pub(crate) fn overwrites_late_work(&self, after: &Map<String, Value>) -> bool {
        after.get(MOVED_TO) == self.trail.moved_to.as_ref()
            && self.overwrites_unseen(self.copied.clone(), after)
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
