//! Converts the JSON of a document to the program's type.
//!
//! JSON has no NaN and no infinity, so serde_json writes them as `null`, but then rejects that `null` for a float. One such value
//! would make every typed page of its collection fail. Rejecting the write would break programs that read it as an `Option` or as
//! JSON, and would not help with what is already stored. So a `null` is read as NaN wherever the type requires a float.

mod reader;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use peat_mesh_core::DocId;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::reader::ValueReader;
use crate::error::ReadError;

/// Most combinations of fields that are tried as NaN for one document.
const ATTEMPTS_COUNT_MAX: usize = 256;
/// The bytes of JSON that these attempts may read together, so that a large document of another type fails quickly.
const ATTEMPTS_BYTES_MAX: usize = 1024 * 1024;

/// Converts a document. An error describes the first mismatch in the stored text.
pub(crate) fn convert<T: DeserializeOwned>(doc: &DocId, json: &str) -> Result<T, ReadError> {
    serde_json::from_str(json).or_else(|error| {
        with_nan(json).ok_or_else(|| ReadError::Type { doc: doc.clone().into_public(), error })
    })
}

/// Reads a document that serde_json has rejected. Going through a [`Value`] also gives flattened and tagged types their fractions,
/// which they cannot read from a text if the program uses serde_json's feature `arbitrary_precision`.
fn with_nan<T: DeserializeOwned>(json: &str) -> Option<T> {
    let document: Value = serde_json::from_str(json).ok()?;
    let read = |nan_fields: &[&str]| T::deserialize(ValueReader::new(&document, nan_fields)).ok();
    read(&[]).or_else(|| {
        // For flattened, tagged and untagged types, serde copies the values before it knows their types. Only an attempt shows
        // which of their nulls are floats.
        let mut names = BTreeSet::new();
        add_null_fields("", &document, &mut names);
        let names = Vec::from_iter(names);
        let attempts_count = (ATTEMPTS_BYTES_MAX / json.len()).clamp(1, ATTEMPTS_COUNT_MAX);
        // Each combination comes after its parts, so an `Option` never becomes NaN without need.
        let mut combinations = (1..=attempts_count).take_while(|bits| (bits.ilog2() as usize) < names.len());
        let found = combinations.find_map(|bits| {
            let chosen = names.iter().zip(0..=bits.ilog2()).filter(|(_, bit)| bits >> bit & 1 == 1);
            read(&Vec::from_iter(chosen.map(|(name, _)| *name)))
        });
        found.or_else(|| with_fewest(names, attempts_count, read))
    })
}

/// Reads a document with more null fields than can be combined, if all of them may be NaN.
fn with_fewest<T>(
    mut names: Vec<&str>,
    attempts_count: usize,
    read: impl Fn(&[&str]) -> Option<T>,
) -> Option<T> {
    if names.len() > attempts_count {
        return None;
    }
    let mut found = read(&names)?;
    for at in (0..names.len()).rev() {
        let name = names.remove(at);
        match read(&names) {
            Some(value) => found = value,
            None => names.insert(at, name),
        }
    }
    Some(found)
}

/// Adds the names of the fields that are null, or are lists with a null in them.
fn add_null_fields<'a>(name: &'a str, value: &'a Value, names: &mut BTreeSet<&'a str>) {
    match value {
        Value::Null => _ = names.insert(name),
        Value::Array(items) => items.iter().for_each(|item| add_null_fields(name, item, names)),
        Value::Object(fields) => fields.iter().for_each(|(name, field)| add_null_fields(name, field, names)),
        _ => {}
    }
}
