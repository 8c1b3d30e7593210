//! The fields that a collection is known to have, even before any document has them. A note must not call these misspelled.

use std::cell::OnceCell;

use serde_json::Value;

use super::definition::Definition;
use super::path::{FieldPath, PathStep};
use crate::id::DocId;
use crate::schema::{SCHEMA_MEMBER, SCHEMAS};
use crate::store::Store;

/// The field in which a document that has moved names its new id. It is the only one that a node adds to documents.
pub const MOVED_TO: &str = "moved_to";

/// The keywords whose schemas describe the same value, or the elements of a list, through which paths continue.
const NESTED_KEYWORDS: [&str; 7] = ["allOf", "anyOf", "oneOf", "then", "else", "items", "prefixItems"];
/// Most schemas that are searched for one step of a path.
const SCHEMAS_COUNT_MAX: usize = 256;
/// Fewest characters of a name that can have a typo. Shorter names, such as `lat` and `lot`, are often similar by chance.
const TYPO_NAME_CHARS_MIN: usize = 4;

/// Reads the schema and the indexes of a collection only when a note depends on them.
pub(super) struct Vocabulary<'a> {
    store: &'a dyn Store,
    collection: &'a str,
    /// Null if the collection has none.
    schema: OnceCell<Value>,
    indexes: OnceCell<Vec<Definition>>,
}

impl<'a> Vocabulary<'a> {
    pub(super) fn new(store: &'a dyn Store, collection: &'a str) -> Self {
        Self { store, collection, schema: OnceCell::new(), indexes: OnceCell::new() }
    }

    pub(super) fn indexes(&self) -> &[Definition] {
        self.indexes.get_or_init(|| Definition::list(self.store, Some(self.collection)).unwrap_or_default())
    }

    /// Returns whether the node writes this field, or the schema or an index names it.
    pub(super) fn has(&self, path: &FieldPath) -> bool {
        matches!(&path.0[..], [PathStep::Key(key)] if **key == *MOVED_TO)
            || !self.schemas_at(&path.0).is_empty()
            || self.indexes().iter().flat_map(Definition::paths).any(|named| named.0.starts_with(&path.0))
    }

    /// Returns whether a key of the path is a typo of a name in the schema, or of a field that the node writes.
    pub(super) fn has_similar(&self, path: &FieldPath) -> bool {
        keys_with_parents(path).any(|(parent, key)| {
            let schemas = self.schemas_at(parent);
            let named = schemas.iter().filter_map(|schema| schema["properties"].as_object()).flatten();
            let own = parent.is_empty().then_some(MOVED_TO);
            is_typo_among(key, named.map(|(name, _)| name.as_str()).chain(own))
        })
    }

    /// Returns the schemas that describe the value at a path; none if the schema of the collection doesn't name it.
    fn schemas_at(&self, steps: &[PathStep]) -> Vec<&Value> {
        let root = self.schema.get_or_init(|| self.stored_schema().unwrap_or_default());
        let start = with_nested(root, Vec::from_iter(Some(root).filter(|root| !root.is_null())));
        steps.iter().fold(start, |schemas, step| match step {
            PathStep::Key(key) => {
                with_nested(root, schemas.into_iter().filter_map(|schema| member(schema, key)).collect())
            }
            PathStep::Index(_) | PathStep::Time | PathStep::Fold => schemas,
        })
    }

    fn stored_schema(&self) -> Option<Value> {
        let stored = self.store.document(&DocId::new(SCHEMAS, self.collection).ok()?).ok()??;
        let document: Value = serde_json::from_str(&stored.json).ok()?;
        serde_json::from_str(document[SCHEMA_MEMBER].as_str()?).ok()
    }
}

/// Returns the schema for a member of an object. An object without `properties` is a map, whose keys are data.
fn member<'a>(schema: &'a Value, key: &str) -> Option<&'a Value> {
    let named = match schema.get("properties") {
        Some(properties) => properties.get(key),
        None => schema["patternProperties"]
            .as_object()
            .and_then(|patterns| patterns.values().next())
            .or_else(|| schema.get("additionalProperties")),
    };
    let is_required =
        || schema["required"].as_array().is_some_and(|names| names.iter().any(|name| name == key));
    named.filter(|named| **named != false).or_else(|| is_required().then_some(&Value::Bool(true)))
}

/// Adds the schemas that these refer to or contain for the same value.
fn with_nested<'a>(root: &'a Value, mut schemas: Vec<&'a Value>) -> Vec<&'a Value> {
    let mut done_count = 0;
    while let Some(&schema) = schemas.get(done_count) {
        let referenced = schema["$ref"].as_str().and_then(|link| root.pointer(link.strip_prefix('#')?));
        let nested = NESTED_KEYWORDS.iter().filter_map(|keyword| schema.get(keyword));
        let nested = nested.flat_map(|one| one.as_array().map_or(std::slice::from_ref(one), Vec::as_slice));
        for further in nested.chain(referenced) {
            if schemas.len() < SCHEMAS_COUNT_MAX && !schemas.iter().any(|known| std::ptr::eq(*known, further))
            {
                schemas.push(further);
            }
        }
        done_count += 1;
    }
    schemas
}

/// Returns whether a key of the path is a typo of a name in this document.
pub(super) fn is_similar_in(path: &FieldPath, document: &Value) -> bool {
    keys_with_parents(path).any(|(parent, key)| {
        let mut is_typo = false;
        FieldPath(parent.to_vec()).for_each(document, &mut |_, value| {
            is_typo |=
                value.as_object().is_some_and(|all| is_typo_among(key, all.keys().map(String::as_str)));
        });
        is_typo
    })
}

fn keys_with_parents(path: &FieldPath) -> impl Iterator<Item = (&[PathStep], &str)> {
    path.0.iter().enumerate().filter_map(|(depth, step)| match step {
        PathStep::Key(key) => Some((&path.0[..depth], &**key)),
        _ => None,
    })
}

fn is_typo_among<'a>(typed: &str, names: impl Iterator<Item = &'a str> + Clone) -> bool {
    names.clone().all(|name| name != typed) && names.into_iter().any(|name| is_typo(typed, name))
}

/// Returns whether two names differ only in their style, as `movedTo` and `moved_to` do, or by one slip of the finger.
///
/// Another first letter or another digit usually makes another name, as in `rate` and `date`, or `line1` and `line2`.
fn is_typo(typed: &str, name: &str) -> bool {
    let letters = |text: &str| -> Vec<char> {
        text.chars().filter(|letter| !"_-".contains(*letter)).flat_map(char::to_lowercase).collect()
    };
    let (typed, name) = (letters(typed), letters(name));
    if typed == name {
        return true;
    }
    let same_start = typed.iter().zip(&name).take_while(|(one, other)| one == other).count();
    let (own, other) = (&typed[same_start..], &name[same_start..]);
    let same_end = own.iter().rev().zip(other.iter().rev()).take_while(|(one, other)| one == other).count();
    let (own, other) = (&own[..own.len() - same_end], &other[..other.len() - same_end]);
    let is_slip = match (own, other) {
        ([] | [_], [] | [_]) => true,
        ([first, second], swapped) => swapped == [*second, *first],
        _ => false,
    };
    is_slip
        && same_start > 0
        && name.len() >= TYPO_NAME_CHARS_MIN
        && !own.iter().chain(other).any(char::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use super::is_typo;

    #[test]
    fn typo_is_one_slip_or_another_style() {
        for typed in ["moved_too", "movd_to", "moevd_to", "moved_ti", "movedTo", "Moved-To"] {
            assert!(is_typo(typed, "moved_to"), "{typed}");
        }
        let others =
            [("closed_at", "closed_by"), ("rate", "date"), ("line2", "line1"), ("late", "lat"), ("", "name")];
        for (typed, name) in others {
            assert!(!is_typo(typed, name), "{typed}");
        }
    }
}
