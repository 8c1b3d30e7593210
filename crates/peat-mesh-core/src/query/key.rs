//! Bytes that are ordered like values: for the keys of indexes, and to sort documents.
//!
//! Values of different types are ordered by type: null, booleans, numbers, times, texts, others. Missing values are last. Of a
//! text, only the first bytes count, so different long texts can have equal keys.

use std::ops::Range;

use serde_json::Value;

use super::datum::{Datum, Number};
use super::path::FieldPath;
use crate::limits::{INDEX_FIELDS_COUNT_MAX, INDEX_KEY_BYTES_MAX, INDEX_TEXT_BYTES_MAX};
use crate::store::IndexRange;

/// Stands for all values. Smaller than the key of any value.
pub(crate) const ANY: u8 = 0;
pub(super) const NULL: u8 = 2;
const BOOL: u8 = 3;
const NUMBER: u8 = 4;
const TIME: u8 = 5;
const TEXT: u8 = 6;
/// The whole key of each list and each object.
pub(super) const OTHER: u8 = 7;
/// Comes before the key of a value whose path leads through a list, such as `doc.lines.sku`. For comparisons and orders, that field
/// is missing, so they must not meet these keys.
pub(super) const NESTED: u8 = 8;
pub(super) const MISSING: u8 = u8::MAX;
/// Greater than all keys, even if each field of an index is missing.
const END: [u8; INDEX_FIELDS_COUNT_MAX + 1] = [MISSING; INDEX_FIELDS_COUNT_MAX + 1];
const TEXT_END: [u8; 2] = [0, 0];
/// The longest key of a value in an index, in bytes: that of a text of zeros, each of which takes two bytes.
const VALUE_BYTES_MAX: usize = 1 + 2 * INDEX_TEXT_BYTES_MAX + TEXT_END.len();

/// The key of one value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyPart {
    pub(super) key: Vec<u8>,
    /// False for a text that can be longer than its key shows.
    pub(super) is_whole: bool,
}

impl KeyPart {
    /// Returns the bytes with which the key begins, however much of a text counts.
    pub(super) fn certain(&self) -> &[u8] {
        if self.is_whole { &self.key } else { &self.key[..self.key.len() - TEXT_END.len()] }
    }

    /// Returns the value if it is a text without zeros.
    pub(super) fn plain_text(&self) -> Option<&str> {
        str::from_utf8(self.key.strip_prefix(&[TEXT])?.strip_suffix(&TEXT_END)?).ok()
    }
}

/// Returns the first of several keys, as [`put`] writes it with this limit; `None` if the bytes begin with no key.
pub(super) fn first(keys: &[u8], text_bytes_max: usize) -> Option<KeyPart> {
    match *keys.first()? {
        TEXT => {
            let (end, is_whole) = text_end(keys, text_bytes_max)?;
            Some(KeyPart { key: [&keys[..end], &TEXT_END].concat(), is_whole })
        }
        NESTED => None,
        _ => Some(KeyPart { key: split(keys)?.0.to_vec(), is_whole: true }),
    }
}

/// Returns the first of several keys, and the rest; `None` if the bytes begin with no complete key.
pub(super) fn split(keys: &[u8]) -> Option<(&[u8], &[u8])> {
    let plain = keys.strip_prefix(&[NESTED]).unwrap_or(keys);
    let bytes = match *plain.first()? {
        NULL | OTHER | MISSING => 1,
        BOOL => 2,
        NUMBER => 11,
        TIME => 9,
        TEXT => text_end(plain, usize::MAX)?.0 + TEXT_END.len(),
        _ => return None,
    };
    keys.split_at_checked(keys.len() - plain.len() + bytes)
}

/// Returns the position after the text with which some keys begin, and whether that text is shorter than the limit.
fn text_end(keys: &[u8], text_bytes_max: usize) -> Option<(usize, bool)> {
    let mut end = 1;
    for _ in 0..text_bytes_max {
        end += match keys.get(end..)? {
            [1..=u8::MAX, ..] => 1,
            [0, 0, ..] => return Some((end, true)),
            [0, u8::MAX, ..] => 2,
            _ => return None,
        };
    }
    Some((end, false))
}

/// Returns the key of a value in an index.
pub(super) fn indexed(value: Datum<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    put(value, INDEX_TEXT_BYTES_MAX, &mut bytes);
    bytes
}

/// Returns the key that an index has for the value of a field itself, as opposed to its elements.
pub(super) fn own(path: &FieldPath, document: &Value) -> Vec<u8> {
    path.with_value(document, indexed)
}

/// Returns the key that a value has on a path through a list.
pub(super) fn nested(key: &[u8]) -> Vec<u8> {
    [&[NESTED], key].concat()
}

/// Returns the ranges of all [own] keys. A type with few keys has a range for each.
pub(super) fn own_ranges() -> [Range<Vec<u8>>; 6] {
    let only = |key: &[u8]| starting_with(key.to_vec());
    [
        only(&[NULL]),
        only(&[BOOL, 0]),
        only(&[BOOL, 1]),
        vec![NUMBER]..vec![OTHER],
        only(&[OTHER]),
        only(&[MISSING]),
    ]
}

/// Returns the range of the keys of all values, including a missing one.
pub(super) fn all() -> Range<Vec<u8>> {
    vec![NULL]..END.to_vec()
}

/// Returns the range of the keys of all values that can be less than another one.
pub(super) fn ordered() -> Range<Vec<u8>> {
    vec![BOOL]..vec![OTHER]
}

/// Returns the range of the keys of all values that are not missing.
pub(super) fn present() -> Range<Vec<u8>> {
    vec![NULL]..vec![OTHER + 1]
}

/// Returns the range of the keys that begin with these bytes.
pub(super) fn starting_with(start: Vec<u8>) -> Range<Vec<u8>> {
    let end = IndexRange::prefix(&start).end.unwrap_or_else(|| END.to_vec());
    start..end
}

/// Returns whether an index has the whole key of any value that follows these keys.
pub(super) fn has_room(start: &[u8]) -> bool {
    start.len() + VALUE_BYTES_MAX <= INDEX_KEY_BYTES_MAX
}

/// Appends the key of a value. No key is the beginning of another one.
pub(crate) fn put(datum: Datum<'_>, text_bytes_max: usize, key: &mut Vec<u8>) {
    key.push(kind(datum));
    match datum {
        Datum::Bool(truth) => key.push(truth.into()),
        Datum::Number(number) => put_number(number, key),
        Datum::Time(ms) => key.extend((ms as u64 ^ 1 << 63).to_be_bytes()),
        Datum::Text(text) => {
            put_text(text, text_bytes_max, key);
            key.extend(TEXT_END);
        }
        _ => {}
    }
}

/// Appends the beginning that the keys of all texts with this beginning have.
pub(crate) fn put_text_start(start: &str, text_bytes_max: usize, key: &mut Vec<u8>) {
    key.push(TEXT);
    put_text(start, text_bytes_max, key);
}

/// Returns the first byte of the keys of all values with the same type.
pub(crate) fn kind(datum: Datum<'_>) -> u8 {
    match datum {
        Datum::Missing | Datum::Error => MISSING,
        Datum::Null => NULL,
        Datum::Bool(_) => BOOL,
        Datum::Number(_) => NUMBER,
        Datum::Time(_) => TIME,
        Datum::Text(_) => TEXT,
        Datum::Duration(_) | Datum::List(_) | Datum::Object(_) | Datum::Computed(_) => OTHER,
    }
}

/// Returns whether different values of this type have different keys, apart from long texts.
pub(crate) fn is_distinct(datum: Datum<'_>) -> bool {
    !matches!(kind(datum), OTHER | MISSING)
}

fn put_number(number: Number, key: &mut Vec<u8>) {
    // Adding zero removes the sign of a negative zero.
    let float = number.as_f64() + 0.0;
    let bits = float.to_bits();
    key.extend(if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }.to_be_bytes());
    // Large integers differ from the nearest float, by at most 1024 for 64 bits.
    let difference = match number {
        Number::Int(int) => int.saturating_sub(float as i128).clamp(-0x7fff, 0x7fff) as i32,
        Number::Float(_) => 0,
    };
    key.extend(((difference + 0x8000) as u16).to_be_bytes());
}

fn put_text(text: &str, bytes_max: usize, key: &mut Vec<u8>) {
    for byte in text.bytes().take(bytes_max) {
        key.push(byte);
        if byte == 0 {
            key.push(u8::MAX);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::cmp::Ordering;

    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    pub(in crate::query) fn scalar() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            (-3..3_i64).prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<u64>().prop_map(Value::from),
            (-9..9_i64).prop_map(|half| json!(half as f64 / 2.0)),
            any::<f64>().prop_map(Value::from),
            "[a-c\0]{0,3}".prop_map(Value::from),
            (0..3_i64).prop_map(|n| json!({"$counter": n})),
            (0..3_i64).prop_map(|n| json!({"$timestamp": crate::document::print_moment(n)})),
        ]
    }

    proptest! {
        #[test]
        fn keys_are_ordered_like_values(one in scalar(), other in scalar()) {
            let key = |value| {
                let mut key = Vec::new();
                put(Datum::read(value), 60, &mut key);
                key
            };
            let (one_key, other_key) = (key(&one), key(&other));
            match Datum::read(&one).compare(Datum::read(&other)) {
                Some(order) => prop_assert_eq!(one_key.cmp(&other_key), order),
                None if one.is_null() && other.is_null() => prop_assert_eq!(&one_key, &other_key),
                None => prop_assert_ne!(one_key.cmp(&other_key), Ordering::Equal),
            }
            let both = [&one_key[..], &other_key].concat();
            prop_assert_eq!(first(&both, 60), Some(KeyPart { key: one_key.clone(), is_whole: true }));
            prop_assert!(one_key == other_key || !one_key.starts_with(&other_key));
        }
    }
}
