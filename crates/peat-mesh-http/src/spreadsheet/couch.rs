//! The deleted documents of CouchDB. They give no document, and delete the one that an earlier import has written.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::objects::RawMembers;
use super::rows::escaped;
use super::{TableChoices, shortened};

/// Memory for an entry of [`CouchTombstones`] besides its id, in bytes.
const ENTRY_BYTES: usize = 96;

/// A row with `_id`, `_rev` and `"_deleted": true`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CouchTombstone {
    pub(crate) line: u32,
    /// 0 if its `_rev` has none, so that it deletes nothing.
    generation: u64,
}

impl CouchTombstone {
    /// Returns whether a document has an older `_rev`. With the same generation, the two are a conflict, which the live one wins.
    pub(crate) fn deletes(self, json: &str) -> bool {
        #[derive(Deserialize)]
        struct Revised {
            #[serde(rename = "_rev")]
            revision: String,
        }
        let stored = serde_json::from_str::<Revised>(json).ok();
        stored.and_then(|stored| generation(&stored.revision)).is_some_and(|stored| stored < self.generation)
    }
}

/// Returns the number with which a revision such as `2-7051cbe5` begins.
fn generation(revision: &str) -> Option<u64> {
    revision.split_once('-')?.0.parse().ok()
}

/// The newest tombstone for each id of a document.
#[derive(Debug, Default)]
pub(super) struct CouchTombstones(pub(super) BTreeMap<String, CouchTombstone>);

impl CouchTombstones {
    /// Returns `false`, and adds nothing, if the object is no tombstone.
    pub(super) fn add(&mut self, line: u32, object: &RawMembers<'_>) -> bool {
        let [Some(id), Some(revision), Some("true")] =
            ["_id", "_rev", "_deleted"].map(|name| object.get(name).copied())
        else {
            return false;
        };
        let text = |json: &str| serde_json::from_str(json).unwrap_or_else(|_| json.to_owned());
        let new = CouchTombstone { line, generation: generation(&text(revision)).unwrap_or_default() };
        let known = self.0.entry(escaped(text(id).trim())).or_insert(new);
        if known.generation < new.generation {
            *known = new;
        }
        true
    }

    /// Forgets the tombstones if the ids of documents do not come from `_id`. Returns the note that says what they do.
    pub(super) fn decide(&mut self, choices: &TableChoices) -> Option<String> {
        let (first, _) = self.0.iter().min_by_key(|(_, tombstone)| tombstone.line)?;
        let found = format!("{}, such as {:?}", self.0.len(), shortened(first));
        let effect = if choices.id.as_deref().is_none_or(|name| name.trim().eq_ignore_ascii_case("_id")) {
            "each deletes the stored document with its id, if that has an older _rev"
        } else {
            self.0.clear();
            "they are left out, and delete stored documents only if id is _id"
        };
        Some(format!(
            "rows with \"_deleted\": true are deleted in CouchDB: {found}; {effect}; remove that field to import them"
        ))
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.keys().map(|id| id.len() + ENTRY_BYTES).sum()
    }
}
