//! Applies an edit that carries the content on which it was made.
//!
//! That base can have what an erasure or a cut has removed since. So unless it was read with all hard markers, a field of it may
//! return only if the history still has that field.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::{ClientEdit, Loaded, WriteError};
use crate::document::{self, Document, MarkerKind};
use crate::limits;

/// Limits the time of a search: the memory of a history in bytes, multiplied by the number of versions that are built from it.
const SEARCH_BYTES_MAX: u64 = 128 * 1024 * 1024;

impl ClientEdit<'_> {
    /// Returns the content of the document after the edit from `base` to `edited`.
    pub(super) fn rebased<'e>(
        &self,
        loaded: &Loaded,
        base: &Map<String, Value>,
        edited: &'e Map<String, Value>,
    ) -> Result<Cow<'e, Map<String, Value>>, WriteError> {
        let marks = loaded.document.marks();
        let known: HashSet<&str> = self.base_markers.iter().map(String::as_str).collect();
        let missed = marks
            .iter()
            .filter(|marker| marker.kind.is_hard() && !known.contains(marker.to_string().as_str()))
            .map(|marker| marker.kind)
            .max()
            .filter(|_| !base.is_empty());
        let has_history = loaded.document.changes_count() > marks.iter().count() as u64;
        let erased = || WriteError::Erased { doc: self.request.doc.clone() };
        let present = self.parse(match (self.present(loaded)?, missed) {
            (Some(present), _) => present,
            (None, None) => return Ok(Cow::Borrowed(edited)),
            // Until a purge, the edit can apply to the deleted content.
            (None, Some(MarkerKind::Cut)) if has_history => self.checked(loaded.document.json())?,
            (None, Some(_)) => return Err(erased()),
        })?;
        let merged = self.checked(document::rebase([base, edited, &present], self.intent.is_relative))?;
        if missed.is_some() {
            let contents = [base, edited, &present, &merged];
            let returning: Vec<&str> =
                base.keys().map(String::as_str).filter(|name| brings_back(contents, name)).collect();
            if !returning.is_empty() && !self.history_has(base, &returning)? {
                return Err(erased());
            }
        }
        Ok(Cow::Owned(merged))
    }

    /// Returns whether one of the newest versions has exactly these fields of the base, which proves that they are not erased.
    fn history_has(&self, base: &Map<String, Value>, names: &[&str]) -> Result<bool, WriteError> {
        let doc = &self.request.doc;
        self.draft.defer(doc)?;
        let chunks = self.draft.chunks(doc)?;
        let count = (SEARCH_BYTES_MAX / document::past_bytes(&chunks).max(1)) as usize;
        // The newest version alone is the present content.
        if count < 2 {
            return Ok(false);
        }
        let mut past =
            self.checked(Document::load(chunks.iter().map(|chunk| &chunk[..]), self.draft.actor))?;
        let changes = self.checked(past.history(None, count.min(limits::HISTORY_COUNT_MAX)))?;
        for change in changes {
            let json = self.checked(past.last_json_at(&change.version))?;
            let content = super::value(&json);
            let base = self.unrounded(Cow::Borrowed(base), || Ok(Some(json)))?;
            // A client must not test guesses against a version that it cannot read.
            if names.iter().all(|name| content.get(*name) == base.get(*name))
                && self.guard.is_none_or(|guard| guard.shows(doc.key(), &content))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns whether a field of the merged content has a part of the base that neither the present content has, nor the edit has added.
/// That happens because an edit inside a removed object, list or string restores all of it.
fn brings_back(contents: [&Map<String, Value>; 4], name: &str) -> bool {
    let mut counts: HashMap<blake3::Hash, [usize; 4]> = HashMap::new();
    for (at, content) in contents.into_iter().enumerate() {
        let Some(value) = content.get(name) else { continue };
        visit_field(blake3::hash(b""), name, value, &mut |key| counts.entry(key).or_default()[at] += 1);
    }
    counts
        .into_values()
        .any(|[base, edited, present, merged]| base > 0 && merged > present + edited.saturating_sub(base))
}

fn below(path: blake3::Hash, part: &str) -> blake3::Hash {
    blake3::keyed_hash(path.as_bytes(), part.as_bytes())
}

/// Reports a digest of each name, word and other value with its path. Paths have no positions, because list items move.
fn visit_field(path: blake3::Hash, name: &str, value: &Value, report: &mut dyn FnMut(blake3::Hash)) {
    let path = below(path, name);
    report(path);
    // A sum can equal the old count by chance.
    if name != "$counter" {
        visit(path, value, report);
    }
}

fn visit(path: blake3::Hash, value: &Value, report: &mut dyn FnMut(blake3::Hash)) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                visit_field(path, name, value, report);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| visit(below(path, ""), item, report)),
        // Punctuation splits no word, or two timestamps of one day would share some.
        Value::String(text) => {
            for word in text.split_whitespace() {
                report(below(path, word.trim_matches(|letter: char| !letter.is_alphanumeric())));
            }
        }
        _ => report(below(path, &value.to_string())),
    }
}
