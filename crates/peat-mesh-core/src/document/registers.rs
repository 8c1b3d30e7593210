//! The JSON of a document without history, whose values are only replaced as a whole.

use serde_json::{Map, Value};

use super::value::{self, Scalar, WantedContent};
use super::{DocumentError, json};

/// Returns the stored form of an object. Refuses counters and texts, whose concurrent edits would not add up.
pub(crate) fn row_json(object: &Map<String, Value>) -> Result<String, DocumentError> {
    let fields = value::root(object)?;
    match fields.iter().find(|(_, content)| needs_history(content)) {
        Some((field, _)) => Err(DocumentError::NeedsHistory { field: field.clone() }),
        None => Ok(json::fields(&fields)),
    }
}

fn needs_history(content: &WantedContent) -> bool {
    match content {
        WantedContent::Scalar(scalar) => matches!(scalar, Scalar::Counter(_)),
        WantedContent::Text(_) => true,
        WantedContent::List(items) => items.iter().any(needs_history),
        WantedContent::Map(fields) => fields.values().any(needs_history),
    }
}
