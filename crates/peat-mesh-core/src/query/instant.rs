//! Passed values of the form `{"$instant": "2026-03-01T10:00:00.000Z"}`, which are both a time and that text.
//!
//! A date of JavaScript is stored as either, so a client cannot know which one a field has.

use serde_json::{Value, json};

use super::expression::Constant;
use crate::document::parse_moment;

/// Returns the constant for a value that is an instant, or contains one; `None` for other values.
pub(super) fn constant(value: &Value) -> Option<Constant> {
    match text_of(value) {
        Some(text) => Some(match timestamp(text) {
            Some(time) => Constant::Input(time, text.into()),
            None => Constant::Value(text.into()),
        }),
        None => has_instant(value)
            .then(|| Constant::Instants { passed: value.clone().into(), texts: with_texts(value) }),
    }
}

/// Returns the elements that `in` looks for: each instant of the list as a text and as a time.
pub(super) fn alternatives(items: &[Value]) -> Value {
    let times = items.iter().filter_map(|item| timestamp(text_of(item)?));
    items.iter().map(with_texts).chain(times).collect()
}

fn text_of(value: &Value) -> Option<&str> {
    value.as_object().filter(|members| members.len() == 1)?.get("$instant")?.as_str()
}

fn timestamp(text: &str) -> Option<Value> {
    parse_moment(text).map(|_| json!({ "$timestamp": text }))
}

fn has_instant(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_instant),
        Value::Object(members) => text_of(value).is_some() || members.values().any(has_instant),
        _ => false,
    }
}

fn with_texts(value: &Value) -> Value {
    match (text_of(value), value) {
        (Some(text), _) => text.into(),
        (None, Value::Array(items)) => items.iter().map(with_texts).collect(),
        (None, Value::Object(members)) => {
            members.iter().map(|(key, member)| (key.clone(), with_texts(member))).collect()
        }
        (None, other) => other.clone(),
    }
}
