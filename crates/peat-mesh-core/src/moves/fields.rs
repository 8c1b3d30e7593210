//! The change of one field: how it follows from two contents, and how it applies to a third.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::MOVED_TO;
use crate::document::{self, DocumentError, PatchError};
use crate::limits::OVERSIZED_ELEMENTS_COUNT_MAX;

/// A field with its values before and after some writes. `None` stands for a missing value.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct FieldChange {
    /// The keys that lead to the field. Positions differ between two documents, so a list is one field.
    pub(super) path: Vec<String>,
    pub(super) before: Option<Value>,
    pub(super) after: Option<Value>,
}

/// The types in which the changes of two writers add up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MergedType {
    Object,
    List,
    Counter,
    Text,
}

fn merged_type(value: Option<&Value>) -> Option<MergedType> {
    let has_only = |fields: &Map<String, Value>, tag| fields.len() == 1 && fields.contains_key(tag);
    match value? {
        Value::Array(_) => Some(MergedType::List),
        Value::Object(fields) if has_only(fields, "$counter") => Some(MergedType::Counter),
        Value::Object(fields) if has_only(fields, "$text") => Some(MergedType::Text),
        // The others with a `$` are one value, such as a time or a file.
        Value::Object(fields) if !fields.keys().any(|key| key.starts_with('$')) => Some(MergedType::Object),
        _ => None,
    }
}

pub(super) fn parse(json: &str) -> Result<Value, DocumentError> {
    parse_object(json).map(Value::from)
}

pub(super) fn parse_object(json: &str) -> Result<Map<String, Value>, DocumentError> {
    let parsed = document::parse_object_up_to(json.as_bytes(), OVERSIZED_ELEMENTS_COUNT_MAX);
    Ok(parsed.map_err(PatchError::from)?)
}

impl FieldChange {
    /// Returns the fields in which two contents differ, apart from `moved_to`.
    pub(super) fn between(before: &Value, after: &Value) -> Vec<Self> {
        let mut changes = Vec::new();
        add_changes(&[], before, after, &mut changes);
        changes.retain(|change| change.path != [MOVED_TO]);
        changes
    }

    /// Returns whether the new value replaces the old one, and does not build on it.
    pub(super) fn replaces(&self) -> bool {
        merged_type(self.after.as_ref()).is_none()
    }

    /// Returns whether a write of this change on `earlier` has the intended effect when it merges with `present`.
    pub(super) fn merges_from(&self, earlier: &Value, present: &Value) -> bool {
        let (before, after) = (self.before.as_ref(), self.after.as_ref());
        let [earlier, present] = [earlier, present].map(|content| self.value_in(content));
        let kind = merged_type(after).filter(|kind| [earlier, present].map(merged_type) == [Some(*kind); 2]);
        let only_adds = || {
            let mut items = after.and_then(Value::as_array).into_iter().flatten();
            before.and_then(Value::as_array).into_iter().flatten().all(|old| items.any(|item| item == old))
        };
        match kind {
            Some(MergedType::Counter) => true,
            // The edit of an item could lose against a later edit of the same field.
            Some(MergedType::List) => only_adds() || earlier == before && present == before,
            Some(MergedType::Text) => earlier == before,
            Some(MergedType::Object) | None => false,
        }
    }

    /// Returns a content with this change. What others have added to a list, counter, text or object stays. In a reference,
    /// so does the caption after a new file, and the file after a new caption.
    pub(super) fn applied_to(&self, content: &Value) -> Result<Value, DocumentError> {
        let present = self.value_in(content);
        let is_reference = |value: Option<&Value>| value.is_some_and(|value| value.get("$blob").is_some());
        let edits_reference =
            [self.before.as_ref(), self.after.as_ref(), present].into_iter().all(is_reference);
        let before = if self.replaces() && !edits_reference { present } else { self.before.as_ref() };
        let [base, edited] = [before, self.after.as_ref()].map(|value| self.alone(value));
        let empty = Map::new();
        Ok(document::rebase([&base, &edited, content.as_object().unwrap_or(&empty)], true)?.into())
    }

    pub(super) fn value_in<'v>(&self, content: &'v Value) -> Option<&'v Value> {
        self.path.iter().try_fold(content, |value, key| value.get(key))
    }

    /// Returns a content that has only this field.
    fn alone(&self, value: Option<&Value>) -> Map<String, Value> {
        let mut keys = self.path.iter().rev().cloned();
        let inner = Map::from_iter(keys.next().zip(value.cloned()));
        keys.fold(inner, |inner, key| Map::from_iter([(key, inner.into())]))
    }
}

fn add_changes(path: &[String], before: &Value, after: &Value, changes: &mut Vec<FieldChange>) {
    let objects = [before, after].into_iter().filter_map(Value::as_object);
    for key in BTreeSet::from_iter(objects.flat_map(Map::keys)) {
        let path = || [path, std::slice::from_ref(key)].concat();
        match [before.get(key), after.get(key)] {
            [before, after] if before == after => {}
            both @ [Some(before), Some(after)] if both.map(merged_type) == [Some(MergedType::Object); 2] => {
                add_changes(&path(), before, after, changes);
            }
            [before, after] => {
                changes.push(FieldChange { path: path(), before: before.cloned(), after: after.cloned() });
            }
        }
    }
}
