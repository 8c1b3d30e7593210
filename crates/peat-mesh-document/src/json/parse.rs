//! Parses request bodies into JSON objects. Errors name the line and the column.
//!
//! If an object has a key twice, the last value counts.

use std::fmt;

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::features::{NUMBER_KEY, number_after_key};
use crate::limits;

/// The error for an invalid request body. Lines and columns start at 1. Columns count bytes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseError {
    /// The string is not JSON.
    #[error("invalid JSON: {reason} (line {line}, column {column})")]
    NotJson {
        /// The message of the JSON parser.
        reason: String,
        /// The line of the error.
        line: usize,
        /// The column of the error.
        column: usize,
    },
    /// The string is valid JSON, but not an object.
    #[error("a document must be a JSON object, not {found}")]
    NotAnObject {
        /// The type of the value: "a list", "a string" …
        found: &'static str,
    },
    /// An integer does not fit 64 bits and would be rounded.
    #[error(
        "the integer {number} (line {line}, column {column}) does not fit 64 bits; \
         write it as a string, or with a fraction if it may be rounded"
    )]
    Integer {
        /// The number as written, shortened if it is long.
        number: String,
        /// The line of the number.
        line: usize,
        /// The column of the number.
        column: usize,
    },
    /// The text has more fields and list elements than a document can have.
    #[error("a document can have at most {elements_max} fields and list elements")]
    TooManyElements {
        /// The maximum number of fields and list elements.
        elements_max: usize,
    },
    /// Objects and lists are nested too deep.
    #[error("nested deeper than {levels_max} levels (line {line}, column {column})")]
    TooDeep {
        /// The maximum number of levels.
        levels_max: usize,
        /// The line of the error.
        line: usize,
        /// The column of the error.
        column: usize,
    },
}

/// Longest number that an error repeats in full, in characters.
const NUMBER_SHOWN_CHARS_MAX: usize = 40;

/// Keys that begin like this have a special meaning for serde_json: it parses the value behind them once more, without a
/// limit for nesting. Documents cannot have such keys, so that their text can be parsed safely.
const RESERVED_KEY_PREFIX: &str = "$serde_json::private::";

pub(crate) fn is_reserved_key(key: &str) -> bool {
    key.starts_with(RESERVED_KEY_PREFIX)
}

fn reserved_key_error<E: de::Error>() -> E {
    E::custom(format!("keys cannot begin with {RESERVED_KEY_PREFIX}"))
}

/// A JSON value that was parsed without special keys. It is [normalized](super::features::normalize).
struct Plain(Value);

impl<'de> Deserialize<'de> for Plain {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PlainVisitor).map(Self)
    }
}

struct PlainVisitor;

impl<'de> Visitor<'de> for PlainVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(Plain(item)) = items.next_element()? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(key) = fields.next_key::<String>()? {
            if key == NUMBER_KEY {
                return number_after_key(&mut fields)?.map(Value::from).ok_or_else(reserved_key_error);
            }
            let Plain(value) = fields.next_value()?;
            if is_reserved_key(&key) {
                return Err(reserved_key_error());
            }
            object.insert(key, value);
        }
        object.sort_keys();
        Ok(object.into())
    }
}

/// Accepts the same JSON as [`Plain`], and keeps nothing of it.
#[derive(Clone, Copy)]
struct Checked;

impl<'de> DeserializeSeed<'de> for Checked {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Checked {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        PlainVisitor.expecting(f)
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        while let Some(is_number) = fields.next_key_seed(ReservedKeyCheck)? {
            if is_number {
                return number_after_key(&mut fields)?.map(drop).ok_or_else(reserved_key_error);
            }
            fields.next_value_seed(self)?;
        }
        Ok(())
    }
}

/// Tells whether a key is [`NUMBER_KEY`], and rejects the other reserved keys.
struct ReservedKeyCheck;

impl<'de> DeserializeSeed<'de> for ReservedKeyCheck {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for ReservedKeyCheck {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: de::Error>(self, key: &str) -> Result<bool, E> {
        match key {
            NUMBER_KEY => Ok(true),
            _ if is_reserved_key(key) => Err(reserved_key_error()),
            _ => Ok(false),
        }
    }
}

/// Returns the error of [`parse_object`]. Needs no memory for the values of a valid object.
pub fn check_object(text: &str) -> Result<(), ParseError> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let is_valid = text.starts_with('{')
        && scan(text.as_bytes(), limits::DOCUMENT_ELEMENTS_COUNT_MAX).is_none()
        && Checked.deserialize(&mut parser).and_then(|()| parser.end()).is_ok();
    if is_valid { Ok(()) } else { parse_object(text.as_bytes()).map(drop) }
}

/// Parses a request body, which must be a JSON object.
///
/// # Errors
/// When the text is not a JSON object, is nested too deep, or has an integer that does not fit 64 bits.
pub fn parse_object(text: &[u8]) -> Result<Map<String, Value>, ParseError> {
    parse_object_up_to(text, limits::DOCUMENT_ELEMENTS_COUNT_MAX)
}

/// Returns whether [`parse_object`] refuses a text for the number of its elements.
pub fn has_too_many_elements(text: &[u8]) -> bool {
    matches!(scan(text, limits::DOCUMENT_ELEMENTS_COUNT_MAX), Some(ParseError::TooManyElements { .. }))
}

/// Works like [`parse_object`], with another limit for fields and list elements.
pub fn parse_object_up_to(text: &[u8], elements_max: usize) -> Result<Map<String, Value>, ParseError> {
    let found = match parse_value_up_to(text, elements_max)? {
        Value::Object(object) => return Ok(object),
        Value::Array(_) => "a list",
        Value::String(_) => "a string",
        Value::Number(_) => "a number",
        Value::Bool(_) => "a boolean",
        Value::Null => "null",
    };
    Err(ParseError::NotAnObject { found })
}

/// Parses any JSON value, with the limits of a document.
///
/// # Errors
/// When the text is not JSON, is nested too deep, or has an integer that does not fit 64 bits.
pub fn parse_value(text: &[u8]) -> Result<Value, ParseError> {
    parse_value_up_to(text, limits::DOCUMENT_ELEMENTS_COUNT_MAX)
}

pub(crate) fn parse_value_up_to(text: &[u8], elements_max: usize) -> Result<Value, ParseError> {
    let scan = scan(text, elements_max);
    if let Some(error @ (ParseError::TooDeep { .. } | ParseError::TooManyElements { .. })) = scan {
        // Returned before the recursive parser runs and takes memory for each element.
        return Err(error);
    }
    let Plain(value) = serde_json::from_slice(text).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        let reason = error.to_string();
        let place = format!(" at line {line} column {column}");
        ParseError::NotJson {
            reason: reason.strip_suffix(&place).unwrap_or(&reason).to_owned(),
            line,
            column,
        }
    })?;
    scan.map_or(Ok(value), Err)
}

/// Finds nesting that is too deep, too many elements, and integers beyond 64 bits, which the JSON parser would turn into
/// floats. Reports integers last. The result means nothing if the text is not JSON.
fn scan(text: &[u8], elements_max: usize) -> Option<ParseError> {
    let (mut levels, mut commas) = (0_usize, 0);
    let mut integer = None;
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => at = string_end(text, at),
            b'{' | b'[' => {
                levels += 1;
                if levels > limits::DOCUMENT_DEPTH_LEVELS_MAX {
                    let (line, column) = place(text, at);
                    return Some(ParseError::TooDeep {
                        levels_max: limits::DOCUMENT_DEPTH_LEVELS_MAX,
                        line,
                        column,
                    });
                }
                at += 1;
            }
            b'}' | b']' => {
                levels = levels.saturating_sub(1);
                at += 1;
            }
            b',' => {
                // Each element but the first one of its list or object follows a comma.
                commas += 1;
                if commas >= elements_max {
                    return Some(ParseError::TooManyElements { elements_max });
                }
                at += 1;
            }
            b'-' | b'0'..=b'9' => {
                let length = text[at..]
                    .iter()
                    .take_while(|byte| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E'))
                    .count();
                if integer.is_none() && is_unfit(&text[at..at + length]) {
                    integer = Some((at, length));
                }
                at += length;
            }
            _ => at += 1,
        }
    }
    integer.map(|(at, length)| {
        let (line, column) = place(text, at);
        let digits = String::from_utf8_lossy(&text[at..at + length]);
        let number = if digits.len() > NUMBER_SHOWN_CHARS_MAX {
            format!("{}…", &digits[..NUMBER_SHOWN_CHARS_MAX])
        } else {
            digits.into_owned()
        };
        ParseError::Integer { number, line, column }
    })
}

/// Returns whether a number token is an integer that fits neither `i64` nor `u64`.
fn is_unfit(token: &[u8]) -> bool {
    let digits = token.strip_prefix(b"-").unwrap_or(token);
    // 18 digits always fit.
    if digits.len() <= 18 || !digits.iter().all(u8::is_ascii_digit) {
        return false;
    }
    let Ok(text) = std::str::from_utf8(token) else {
        return false;
    };
    text.parse::<i64>().is_err() && text.parse::<u64>().is_err()
}

/// Returns the offset after the string that starts at `start`, or the length of the text if the string has no end.
fn string_end(text: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

fn place(text: &[u8], at: usize) -> (usize, usize) {
    let before = &text[..at];
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|byte| **byte != b'\n').count() + 1;
    (line, column)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::de::value::MapDeserializer;

    use super::*;

    fn error(text: &str) -> ParseError {
        let error = parse_object(text.as_bytes()).unwrap_err();
        assert_eq!(check_object(text).as_ref(), Err(&error));
        error
    }

    #[test]
    fn keys_with_a_meaning_for_the_parser_are_refused() {
        for key in ["$serde_json::private::RawValue", "\\u0024serde_json::private::Number"] {
            for text in [format!(r#"{{"{key}":"[1]"}}"#), format!(r#"{{"a":[{{"b":1,"{key}":"1"}}]}}"#)] {
                let error = error(&text).to_string();
                assert!(error.contains("cannot begin with"), "{text}: {error}");
            }
        }
    }

    #[test]
    fn number_that_arrives_as_a_map_is_read_like_any_other() {
        let as_map = |digits: &str| {
            MapDeserializer::<_, serde_json::Error>::new([(NUMBER_KEY, digits.to_owned())].into_iter())
        };
        for (digits, wanted) in [("1.50", "1.5"), ("1e+2", "100.0"), ("-0", "-0.0"), ("1e-999", "0.0")] {
            assert_eq!(Plain::deserialize(as_map(digits)).unwrap().0.to_string(), wanted);
            assert_eq!(parse_value(digits.as_bytes()).unwrap().to_string(), wanted);
            Checked.deserialize(as_map(digits)).unwrap();
        }
        assert!(
            Plain::deserialize(as_map("1e+400")).is_err() && Checked.deserialize(as_map("1e+400")).is_err()
        );
        let forged = error(&format!(r#"{{"a":{{"{NUMBER_KEY}":"1.5"}}}}"#)).to_string();
        assert!(forged.contains("cannot begin with"), "{forged}");
    }

    #[test]
    fn integers_up_to_64_bits_are_exact() {
        let text = br#"{"a":9223372036854775807,"b":-9223372036854775808,"c":18446744073709551615}"#;
        let object = parse_object(text).unwrap();
        assert_eq!(object["a"].as_i64(), Some(i64::MAX));
        assert_eq!(object["b"].as_i64(), Some(i64::MIN));
        assert_eq!(object["c"].as_u64(), Some(u64::MAX));
    }

    #[test]
    fn integers_beyond_64_bits_are_refused_with_their_position() {
        let text = "{\n  \"a\": \"99999999999999999999\",\n  \"b\": [1, 18446744073709551616]\n}";
        assert_eq!(
            error(text),
            ParseError::Integer { number: "18446744073709551616".into(), line: 3, column: 12 }
        );
        assert!(matches!(error(r#"{"a":-9223372036854775809}"#), ParseError::Integer { .. }));
        let long = format!(r#"{{"a":{}}}"#, "9".repeat(5000));
        assert!(error(&long).to_string().len() < 250);
    }

    #[test]
    fn numbers_with_a_fraction_become_finite_floats() {
        let object = parse_object(br#"{"a":1.0,"b":1e300,"c":18446744073709551616.0}"#).unwrap();
        assert!(object["a"].is_f64() && object["b"].is_f64() && object["c"].is_f64());
        let error = error("{\"a\":\n 1e400}");
        assert!(matches!(error, ParseError::NotJson { line: 2, .. }), "{error}");
    }

    #[test]
    fn invalid_json_and_other_types_give_different_errors() {
        assert_eq!(error("[1]"), ParseError::NotAnObject { found: "a list" });
        assert_eq!(error("null"), ParseError::NotAnObject { found: "null" });
        for text in ["", "{", "{\"a\":}", "{} x", "{\"a\":01}", "{'a':1}", "{\"\\", "{\"a\":\"\\ud800\"}"] {
            assert!(matches!(error(text), ParseError::NotJson { .. }), "{text}");
        }
        let error = error("{\n \"a\": nope}").to_string();
        assert_eq!(error, "invalid JSON: expected ident (line 2, column 8)");
    }

    #[test]
    fn nesting_beyond_the_limit_is_refused() {
        let nested = |levels: usize| {
            let lists = levels - 1;
            format!("{{\"a\":{}{}}}", "[".repeat(lists), "]".repeat(lists))
        };
        assert!(parse_object(nested(limits::DOCUMENT_DEPTH_LEVELS_MAX).as_bytes()).is_ok());
        let deep = error(&nested(limits::DOCUMENT_DEPTH_LEVELS_MAX + 1));
        assert!(matches!(deep, ParseError::TooDeep { line: 1, .. }), "{deep}");
        assert!(matches!(error(&nested(1_000_000)), ParseError::TooDeep { .. }));
    }

    #[test]
    fn more_elements_than_a_document_can_have_are_refused_before_they_are_parsed() {
        let list = |count: usize| format!("{{\"a\":[{}0]}}", "0,".repeat(count - 1));
        assert!(parse_object(list(limits::DOCUMENT_ELEMENTS_COUNT_MAX).as_bytes()).is_ok());
        let error = error(&list(limits::DOCUMENT_ELEMENTS_COUNT_MAX + 1));
        assert!(matches!(error, ParseError::TooManyElements { .. }), "{error}");
    }

    #[test]
    fn the_last_of_two_equal_keys_counts() {
        assert_eq!(parse_object(br#"{"a":1,"a":2}"#).unwrap()["a"], 2);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(text in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse_object(&text);
        }

        #[test]
        fn a_check_of_json_like_text_agrees_with_the_parser(text in r#"[\[\]{}",:0-9eE.+\- \n\\a]{0,60}"#) {
            for text in [format!("{{\"a\":{text}}}"), text] {
                prop_assert_eq!(check_object(&text), parse_object(text.as_bytes()).map(drop));
            }
        }
    }
}
