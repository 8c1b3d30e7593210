//! Undoes what JavaScript does to the numbers of a document.
//!
//! A client that reads every number as a 64-bit float sends `30.0` back as `30`, and loses the last digits of integers beyond 2^53.
//! Without this step, such a number would count as an edit, and overwrite the newer value of someone else.

use std::collections::{BTreeMap, HashMap, VecDeque};

use serde_json::{Map, Value};

use super::counterparts::{counterparts, rounded};
use crate::json::print;
use crate::json::value::{self, Scalar, WantedContent};
use crate::limits::OVERSIZED_ELEMENTS_COUNT_MAX;
use crate::{DocumentError, PatchError, parse_object_up_to};

/// Up to this size, each integer is a float of its own.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

/// Returns `edited` with the exact numbers of `stored` wherever both have the same 64-bit float. That includes numbers that the edit
/// has moved. Returns `None` if `stored` has no number that a client could have altered.
///
/// # Errors
/// When one of the two is no valid content of a document.
pub fn with_exact_numbers(
    edited: &Map<String, Value>,
    stored: &Map<String, Value>,
) -> Result<Option<Map<String, Value>>, DocumentError> {
    if !stored.values().any(has_alterable_number) {
        return Ok(None);
    }
    let (mut edited, stored) = (value::root_of_any_size(edited)?, value::root_of_any_size(stored)?);
    let mut unpaired = UnpairedNumbers::default();
    unpaired.pair_fields(&mut edited, &stored);
    unpaired.pair_moved();
    let exact = parse_object_up_to(print::fields(&edited).as_bytes(), OVERSIZED_ELEMENTS_COUNT_MAX);
    Ok(Some(exact.map_err(PatchError::from)?))
}

fn has_alterable_number(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.as_f64().is_some_and(|float| {
            float.abs() > SAFE_INTEGER_MAX as f64 || number.is_f64() && float.fract() == 0.0
        }),
        Value::Array(items) => items.iter().any(has_alterable_number),
        Value::Object(fields) => fields.values().any(has_alterable_number),
        _ => false,
    }
}

fn is_number(content: &WantedContent) -> bool {
    use Scalar::{Counter, Float, Int, Uint};
    matches!(content, WantedContent::Scalar(Int(_) | Uint(_) | Float(_) | Counter(_)))
}

fn is_long_integer(content: &WantedContent) -> bool {
    match content {
        WantedContent::Scalar(Scalar::Int(whole)) => whole.unsigned_abs() > SAFE_INTEGER_MAX,
        content => matches!(content, WantedContent::Scalar(Scalar::Uint(_))),
    }
}

/// The numbers that the edit has added and removed, each with the name of its nearest field.
#[derive(Default)]
struct UnpairedNumbers<'a> {
    added: Vec<(&'a str, &'a mut WantedContent)>,
    removed: Vec<(&'a str, &'a WantedContent)>,
}

impl<'a> UnpairedNumbers<'a> {
    fn pair_fields(
        &mut self,
        edited: &'a mut BTreeMap<String, WantedContent>,
        stored: &'a BTreeMap<String, WantedContent>,
    ) {
        for (name, old) in stored.iter().filter(|(name, _)| !edited.contains_key(*name)) {
            self.remove(name, old);
        }
        for (name, new) in edited {
            self.pair(name, new, stored.get(name));
        }
    }

    fn pair(&mut self, name: &'a str, edited: &'a mut WantedContent, stored: Option<&'a WantedContent>) {
        match (edited, stored) {
            (WantedContent::Map(edited), Some(WantedContent::Map(stored))) => {
                self.pair_fields(edited, stored)
            }
            (WantedContent::List(edited), Some(WantedContent::List(stored))) => {
                let mut left = Vec::from_iter(stored.iter().map(Some));
                for (place, item) in counterparts(stored, edited).into_iter().zip(edited) {
                    self.pair(name, item, place.and_then(|at| left[at].take()));
                }
                left.into_iter().flatten().for_each(|old| self.remove(name, old));
            }
            (edited, Some(stored)) if is_number(stored) && rounded(edited) == rounded(stored) => {
                *edited = stored.clone();
            }
            (edited, stored) => {
                stored.into_iter().for_each(|old| self.remove(name, old));
                self.add(name, edited);
            }
        }
    }

    fn add(&mut self, name: &'a str, content: &'a mut WantedContent) {
        match content {
            WantedContent::Map(fields) => fields.iter_mut().for_each(|(name, field)| self.add(name, field)),
            WantedContent::List(items) => items.iter_mut().for_each(|item| self.add(name, item)),
            number if is_number(number) => self.added.push((name, number)),
            _ => {}
        }
    }

    fn remove(&mut self, name: &'a str, content: &'a WantedContent) {
        match content {
            WantedContent::Map(fields) => fields.iter().for_each(|(name, field)| self.remove(name, field)),
            WantedContent::List(items) => items.iter().for_each(|item| self.remove(name, item)),
            number if is_number(number) => self.removed.push((name, number)),
            _ => {}
        }
    }

    /// Finds the numbers of items that went to another list, or that have no id and have changed. Only a long integer may have come
    /// from a field with another name: a count of 30 must not become `30.0` because the same edit has changed such a price.
    fn pair_moved(self) {
        let mut by_field: HashMap<_, VecDeque<_>> = HashMap::new();
        let mut long_integers = HashMap::new();
        for (name, old) in self.removed {
            let float = print::content(&rounded(old));
            if is_long_integer(old) {
                long_integers.insert(float.clone(), old);
            }
            by_field.entry((name, float)).or_default().push_back(old);
        }
        for (name, new) in self.added {
            let key = (name, print::content(&rounded(new)));
            let same_field = by_field.get_mut(&key).and_then(VecDeque::pop_front);
            if let Some(old) = same_field.or_else(|| long_integers.get(&key.1).copied()) {
                *new = old.clone();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{parse_object, stored_json};

    #[track_caller]
    fn check(stored: &str, edited: &str, expected: &str) {
        let [stored, edited, expected] =
            [stored, edited, expected].map(|text| parse_object(text.as_bytes()).unwrap());
        let exact = with_exact_numbers(&edited, &stored).unwrap().unwrap_or(edited);
        assert_eq!(stored_json(&exact).unwrap(), stored_json(&expected).unwrap());
    }

    #[test]
    fn untouched_numbers_keep_their_exact_value() {
        let stored = r#"{"a":30.0,"b":-0.0,"c":9007199254740993,"d":18446744073709551615,"e":1e20,
            "f":{"$counter":9007199254740993},"g":[[1.0,2,0.1]]}"#;
        let edited = r#"{"a":30,"b":0,"c":9007199254740992,"d":18446744073709552000.0,"e":1e20,
            "f":{"$counter":9007199254740992},"g":[[1,2,0.1]]}"#;
        check(stored, edited, stored);
    }

    #[test]
    fn changed_and_new_numbers_stay_as_they_were_sent() {
        let edited = r#"{"price":30.000000000000004,"count":30,"items":[{"id":"b","total":30}]}"#;
        check(r#"{"price":30.0,"count":5,"items":[]}"#, edited, edited);
    }

    #[test]
    fn numbers_follow_items_that_have_moved_or_changed() {
        check(
            r#"{"l":[{"id":"a","p":1.0},{"id":"b","p":1},{"id":"c","p":1.0}]}"#,
            r#"{"l":[{"id":"c","p":1,"ok":true},{"id":"n","p":1},{"id":"a","p":1},{"id":"b","p":1}]}"#,
            r#"{"l":[{"id":"c","p":1.0,"ok":true},{"id":"n","p":1},{"id":"a","p":1.0},{"id":"b","p":1}]}"#,
        );
        check(
            r#"{"open":[{"label":"a","p":2.0},{"label":"b","p":3.0}],"old":9007199254740993}"#,
            r#"{"open":[{"label":"x","p":3}],"done":[{"label":"a","p":2}],"new":9007199254740992}"#,
            r#"{"open":[{"label":"x","p":3.0}],"done":[{"label":"a","p":2.0}],"new":9007199254740993}"#,
        );
    }

    #[test]
    fn items_whose_ids_round_to_one_float_stay_apart() {
        check(
            r#"{"l":[{"id":1234567890123456789,"v":"a"},{"id":1234567890123456790,"v":"b"},{"id":7}]}"#,
            r#"{"l":[{"id":1234567890123456800,"v":"b"},{"id":7},{"id":1234567890123456800,"v":"a"}]}"#,
            r#"{"l":[{"id":1234567890123456790,"v":"b"},{"id":7},{"id":1234567890123456789,"v":"a"}]}"#,
        );
    }
}
