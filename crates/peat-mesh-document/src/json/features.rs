//! Keeps values independent of the features of serde_json, which any crate of a program can turn on for all others.
//!
//! With `arbitrary_precision`, a number keeps its spelling, so `1.5` and `1.50` differ, and a visitor receives a fraction as a map.
//! With `preserve_order`, an object keeps its keys in the order of their insertion. Either would change the bytes that a node stores
//! and hashes, and two nodes would no longer agree on them.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, Visitor};
use serde_json::{Number, Value};

/// The only key of the map that stands for a number under `arbitrary_precision`.
pub const NUMBER_KEY: &str = "$serde_json::private::Number";

/// The error for a number that no 64-bit float can hold. Without `arbitrary_precision`, serde_json rejects it with the same words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("number out of range")]
pub struct NumberOutOfRange;

/// Gives a value the form that it has without those features: sorted keys, and numbers of 64 bits in their shortest spelling.
///
/// The result of [`parse_value`](crate::parse_value) already has this form, and so has any value that is read from a stored document.
///
/// # Errors
/// When a number is too large for a float.
pub fn normalize(value: &mut Value) -> Result<(), NumberOutOfRange> {
    match value {
        Value::Number(number) => {
            // `-0` is a float, because an integer would lose the sign.
            let float = number.as_f64().ok_or(NumberOutOfRange)?;
            let is_integer = number.is_u64() || number.as_i64().is_some_and(|integer| integer < 0);
            if !is_integer {
                *number = Number::from_f64(float).ok_or(NumberOutOfRange)?;
            }
            Ok(())
        }
        Value::Array(items) => items.iter_mut().try_for_each(normalize),
        Value::Object(members) => {
            members.sort_keys();
            members.values_mut().try_for_each(normalize)
        }
        Value::Null | Value::Bool(_) | Value::String(_) => Ok(()),
    }
}

/// Reads the number that follows the key [`NUMBER_KEY`]. Returns `None` if the JSON text itself contains that key, which a visitor
/// must then reject.
///
/// # Errors
/// When the number is too large for a float.
pub fn number_after_key<'de, A: MapAccess<'de>>(map: &mut A) -> Result<Option<f64>, A::Error> {
    let Ok(digits) = map.next_value_seed(NumberDigits) else { return Ok(None) };
    let number = digits.parse().ok().filter(|number: &f64| number.is_finite());
    number.map(Some).ok_or_else(|| A::Error::custom(NumberOutOfRange))
}

/// Accepts only an owned string. That is how serde_json passes a number, whereas it lends each string of the JSON text.
struct NumberDigits;

impl<'de> DeserializeSeed<'de> for NumberDigits {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<String, D::Error> {
        value.deserialize_any(self)
    }
}

impl Visitor<'_> for NumberDigits {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the digits of a number")
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<String, E> {
        Err(E::custom("expected a number, but the JSON text has a string"))
    }

    fn visit_string<E>(self, digits: String) -> Result<String, E> {
        Ok(digits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalized_value_has_sorted_keys_and_the_shortest_numbers() {
        let text = r#"{"b":[1.50,-0,0,-7,1E2,18446744073709551615,18446744073709551616],"a":{"y":1,"x":2}}"#;
        let mut value = serde_json::from_str(text).unwrap();
        normalize(&mut value).unwrap();
        assert_eq!(
            value.to_string(),
            r#"{"a":{"x":2,"y":1},"b":[1.5,-0.0,0,-7,100.0,18446744073709551615,1.8446744073709552e+19]}"#
        );
    }
}
