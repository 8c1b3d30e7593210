//! The JSON of a document without history, whose values are only replaced as a whole.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::print;
use super::value::{self, Scalar, ValueError, WantedContent};
use crate::{DocumentError, Intent, limits};

/// Returns the stored form of an object. Refuses counters and texts, whose concurrent edits would not add up.
pub fn row_json(object: &Map<String, Value>) -> Result<String, DocumentError> {
    let mut room = limits::DOCUMENT_ELEMENTS_COUNT_MAX;
    if is_stored_as_it_is(object, 1, &mut room) { Ok(print::untagged(object)) } else { converted(object) }
}

/// Works like [`row_json`] for an object with too many elements. `present` is the content before the write.
pub fn oversized_row_json(
    object: &Map<String, Value>,
    present: &Map<String, Value>,
    intent: &Intent,
) -> Result<String, DocumentError> {
    let present_count = value::root_of_any_size(present)?.values().map(WantedContent::elements_count).sum();
    let fields = value::root_up_to(object, intent.elements_max(present_count))?;
    // No merge makes a single field this large, so peers would refuse the row.
    let elements_max = limits::DOCUMENT_ELEMENTS_COUNT_MAX;
    match fields.values().map(WantedContent::elements_count).find(|count| *count > elements_max) {
        Some(elements_count) => Err(ValueError::TooLarge { elements_count, elements_max }.into()),
        None => printed(&fields),
    }
}

/// Returns whether an object is within the limits, and nothing in it needs a conversion. `room` is the number of elements left.
fn is_stored_as_it_is(object: &Map<String, Value>, level: usize, room: &mut usize) -> bool {
    // A feature of serde_json keeps the keys in the order of the text.
    object.keys().is_sorted()
        && object.iter().all(|(key, value)| !key.starts_with('$') && is_untagged(value, level, room))
}

fn is_untagged(value: &Value, level: usize, room: &mut usize) -> bool {
    let Some(left) = room.checked_sub(1) else { return false };
    *room = left;
    match value {
        Value::Array(_) | Value::Object(_) if level >= limits::DOCUMENT_DEPTH_LEVELS_MAX => false,
        Value::Array(items) => items.iter().all(|item| is_untagged(item, level + 1, room)),
        Value::Object(fields) => is_stored_as_it_is(fields, level + 1, room),
        _ => true,
    }
}

fn converted(object: &Map<String, Value>) -> Result<String, DocumentError> {
    printed(&value::root(object)?)
}

fn printed(fields: &BTreeMap<String, WantedContent>) -> Result<String, DocumentError> {
    match fields.iter().find(|(_, content)| needs_history(content)) {
        Some((field, _)) => Err(DocumentError::NeedsHistory { field: field.clone() }),
        None => Ok(print::fields(fields)),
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::tests::any_value;

    fn holding(value: Value) -> Map<String, Value> {
        Map::from_iter([("a".to_owned(), value)])
    }

    #[test]
    fn the_limits_and_numbers_are_those_of_converted_objects() {
        let nested = |levels| (0..levels).fold(json!(1), |inner, _| json!([inner]));
        let deep = [limits::DOCUMENT_DEPTH_LEVELS_MAX - 1, limits::DOCUMENT_DEPTH_LEVELS_MAX].map(nested);
        let long = [limits::DOCUMENT_ELEMENTS_COUNT_MAX - 1, limits::DOCUMENT_ELEMENTS_COUNT_MAX]
            .map(|count| json!(vec![0; count]));
        for [allowed, refused] in [deep, long].map(|values| values.map(holding)) {
            assert_eq!(row_json(&allowed).unwrap(), converted(&allowed).unwrap());
            assert_eq!(row_json(&refused).unwrap_err(), converted(&refused).unwrap_err());
        }
        let numbers = holding(json!([-0.0, 1.0, 1e300, 1e-7, u64::MAX, i64::MIN]));
        assert_eq!(row_json(&numbers), converted(&numbers));
    }

    proptest! {
        #[test]
        fn any_object_has_the_text_of_its_converted_form(value in any_value()) {
            let object = holding(value);
            prop_assert_eq!(row_json(&object), converted(&object));
        }
    }
}
