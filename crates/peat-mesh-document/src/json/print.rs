//! Writes documents as JSON text with sorted keys, without whitespace, and with tagged values in the form that
//! clients write.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use data_encoding::BASE64;
use serde_json::{Map, Number, Value};

use super::parse::is_reserved_key;
use super::time;
use super::value::{Scalar, WantedContent};
use super::view::{MapNode, ViewValue};

pub(crate) fn map(map: &MapNode) -> String {
    let mut text = String::with_capacity(map.fields.len() * 32 + 2);
    put_map(&mut text, map.fields.iter().map(|(key, field)| (key, &field.node)), put_node);
    text
}

pub(crate) fn node(node: &ViewValue) -> String {
    let mut text = String::new();
    put_node(&mut text, node);
    text
}

pub(crate) fn fields(fields: &BTreeMap<String, WantedContent>) -> String {
    let mut text = String::with_capacity(fields.len() * 32 + 2);
    put_map(&mut text, fields.iter(), put_content);
    text
}

/// Writes an object whose keys are sorted, and that has no tagged values.
pub(crate) fn untagged(object: &Map<String, Value>) -> String {
    let mut text = String::with_capacity(object.len() * 32 + 2);
    put_map(&mut text, object.iter(), put_untagged);
    text
}

pub(crate) fn content(content: &WantedContent) -> String {
    let mut text = String::new();
    put_content(&mut text, content);
    text
}

fn put_node(text: &mut String, node: &ViewValue) {
    match node {
        ViewValue::Scalar(scalar) => put_scalar(text, scalar),
        ViewValue::Text(_, string) => put_tagged(text, "$text", string),
        ViewValue::List(_, items) => put_list(text, items, put_node),
        ViewValue::Map(map) => {
            put_map(text, map.fields.iter().map(|(key, field)| (key, &field.node)), put_node)
        }
    }
}

fn put_content(text: &mut String, content: &WantedContent) {
    match content {
        WantedContent::Scalar(scalar) => put_scalar(text, scalar),
        WantedContent::Text(string) => put_tagged(text, "$text", string),
        WantedContent::List(items) => put_list(text, items, put_content),
        WantedContent::Map(fields) => put_map(text, BTreeMap::iter(fields), put_content),
    }
}

fn put_untagged(text: &mut String, value: &Value) {
    match value {
        Value::Null => put_scalar(text, &Scalar::Null),
        Value::Bool(truth) => put_scalar(text, &Scalar::Bool(*truth)),
        Value::Number(number) => put_number(text, number),
        Value::String(string) => put_string(text, string),
        Value::Array(items) => put_list(text, items, put_untagged),
        Value::Object(fields) => put_map(text, fields.iter(), put_untagged),
    }
}

fn put_number(text: &mut String, number: impl Display) {
    // A string takes any text.
    let _ = write!(text, "{number}");
}

pub(crate) fn put_map<'a, T: 'a>(
    text: &mut String,
    fields: impl Iterator<Item = (&'a String, &'a T)>,
    put: impl Fn(&mut String, &T),
) {
    text.push('{');
    let fields = fields.filter(|(key, _)| !is_reserved_key(key));
    for (index, (key, value)) in fields.enumerate() {
        if index > 0 {
            text.push(',');
        }
        put_string(text, key);
        text.push(':');
        put(text, value);
    }
    text.push('}');
}

pub(crate) fn put_list<T>(text: &mut String, items: &[T], put: impl Fn(&mut String, &T)) {
    text.push('[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        put(text, item);
    }
    text.push(']');
}

pub(crate) fn put_scalar(text: &mut String, scalar: &Scalar) {
    match scalar {
        Scalar::Null => text.push_str("null"),
        Scalar::Bool(true) => text.push_str("true"),
        Scalar::Bool(false) => text.push_str("false"),
        Scalar::Int(number) => put_number(text, number),
        Scalar::Uint(number) => put_number(text, number),
        // `Scalar::read` lets only finite numbers pass, and these have a JSON form.
        Scalar::Float(number) => match Number::from_f64(*number) {
            Some(number) => put_number(text, number),
            None => text.push_str("null"),
        },
        Scalar::Str(string) => put_string(text, string),
        Scalar::Bytes(bytes) => put_tagged(text, "$bytes", &BASE64.encode(bytes)),
        Scalar::Counter(number) => {
            text.push_str("{\"$counter\":");
            put_number(text, number);
            text.push('}');
        }
        Scalar::Timestamp(ms) => put_tagged(text, "$timestamp", &time::print(*ms)),
    }
}

pub(crate) fn put_tagged(text: &mut String, key: &str, string: &str) {
    text.push_str("{\"");
    text.push_str(key);
    text.push_str("\":");
    put_string(text, string);
    text.push('}');
}

pub(crate) fn put_string(text: &mut String, string: &str) {
    text.push('"');
    let mut plain = 0;
    for (at, byte) in string.bytes().enumerate() {
        let escape = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0..0x20 => "",
            _ => continue,
        };
        text.push_str(&string[plain..at]);
        if escape.is_empty() {
            text.push_str(&format!("\\u{byte:04x}"));
        } else {
            text.push_str(escape);
        }
        plain = at + 1;
    }
    text.push_str(&string[plain..]);
    text.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_keys_of_a_peer_are_left_out() {
        let null = || WantedContent::Scalar(Scalar::Null);
        let reserved = "$serde_json::private::RawValue".to_owned();
        let object = BTreeMap::from([(reserved, null()), ("a".to_owned(), null())]);
        assert_eq!(fields(&object), r#"{"a":null}"#);
    }
}
