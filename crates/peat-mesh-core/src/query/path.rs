//! Paths such as `doc.position.lat`, and the parts of a document that a query reads.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::datum::Datum;
use super::limit::BUDGET_STEPS_MAX;
use super::words::fold;
use crate::document::text_work_bytes;
use crate::limits::{LARGE_WORK_BYTES_MIN, SMALL_READ_BYTES_MAX};
use crate::memory::with_memory;

/// One step of a path.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum PathStep {
    Key(Box<str>),
    Index(usize),
    /// Reads the value as a time: `timestamp(doc.at)`. It is always the last step. As a part of the path, it is the same field for
    /// filters, orders, groups and indexes.
    Time,
    /// Reads a text without its case and accents: `fold(doc.name)`. It is always the last step, too.
    Fold,
}

/// The place of a value in a document. Without steps, it is the whole document.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct FieldPath(pub(super) Vec<PathStep>);

impl FieldPath {
    /// Passes the value in a document to `work`.
    pub(super) fn with_value<T>(&self, document: &Value, work: impl FnOnce(Datum<'_>) -> T) -> T {
        with_converted(self.0.last(), self.value(document).map_or(Datum::Missing, Datum::read), work)
    }

    /// Returns whether this is `timestamp(…)` or `fold(…)` of a field.
    pub(super) fn is_converted(&self) -> bool {
        matches!(self.0.last(), Some(PathStep::Time | PathStep::Fold))
    }

    /// Returns the field without `timestamp(…)` or `fold(…)`.
    pub(super) fn unconverted(&self) -> Self {
        Self(self.0[..self.0.len() - usize::from(self.is_converted())].to_vec())
    }

    /// Returns the number of steps after which the path meets a list, in which only [`FieldPath::for_each`] continues.
    pub(super) fn steps_to_list(&self, mut value: &Value) -> Option<usize> {
        for (taken, step) in self.0.iter().enumerate() {
            value = match step {
                PathStep::Index(index) => value.get(index)?,
                _ if value.is_array() => return Some(taken),
                PathStep::Key(key) => value.get(&**key)?,
                PathStep::Time | PathStep::Fold => break,
            };
        }
        None
    }

    /// Calls `visit` with each value and its stored form. In a list, the path continues in each element, so `doc.lines.qty` has
    /// a value for each line, and `doc.tags` one for each tag. Returns the number of steps.
    pub(super) fn for_each<'a>(
        &self,
        document: &'a Value,
        visit: &mut dyn FnMut(Datum<'_>, &'a Value),
    ) -> usize {
        visit_values(&self.0, document, visit)
    }

    /// Returns whether a document has this value.
    #[must_use]
    pub fn is_in(&self, document: &Value) -> bool {
        self.value(document).is_some()
    }

    /// Returns the value as it is stored, also for `timestamp(…)`.
    pub(super) fn value<'a>(&self, document: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(document, |value, step| match step {
            PathStep::Key(key) => value.get(&**key),
            PathStep::Index(index) => value.get(index),
            PathStep::Time | PathStep::Fold => Some(value),
        })
    }

    /// Copies the value of this path from one document to another, in objects with the same keys.
    pub(super) fn copy(&self, from: &Value, to: &mut Map<String, Value>) {
        let Some(value) = self.value(from) else { return };
        if let (Value::Object(all), []) = (value, self.0.as_slice()) {
            to.extend(all.iter().map(|(key, value)| (key.clone(), value.clone())));
        }
        let mut members = to;
        for (index, step) in self.0.iter().enumerate() {
            let PathStep::Key(key) = step else { return };
            if index + 1 == self.0.len() {
                members.insert(key.to_string(), value.clone());
                return;
            }
            let next = members.entry(&**key).or_insert_with(|| Value::Object(Map::new()));
            let Value::Object(next) = next else { return };
            members = next;
        }
    }

    /// Returns whether all steps are keys of objects.
    pub(super) fn has_only_keys(&self) -> bool {
        self.0.iter().all(|step| matches!(step, PathStep::Key(_)))
    }
}

fn visit_values<'a>(
    steps: &[PathStep],
    value: &'a Value,
    visit: &mut dyn FnMut(Datum<'_>, &'a Value),
) -> usize {
    let mut follow = |rest, next: Option<&'a Value>| next.map_or(0, |next| visit_values(rest, next, visit));
    1 + match (steps, value) {
        ([PathStep::Index(index), rest @ ..], _) => follow(rest, value.get(index)),
        (_, Value::Array(items)) => items.iter().map(|item| follow(steps, Some(item))).sum(),
        ([PathStep::Key(key), rest @ ..], _) => follow(rest, value.get(&**key)),
        ([PathStep::Time | PathStep::Fold, ..] | [], _) => {
            with_converted(steps.first(), Datum::read(value), |datum| visit(datum, value));
            0
        }
    }
}

/// Passes what the last step of a path makes of a stored value to `work`.
fn with_converted<T>(last: Option<&PathStep>, stored: Datum<'_>, work: impl FnOnce(Datum<'_>) -> T) -> T {
    match (last, stored) {
        (Some(PathStep::Time), _) => work(stored.to_time()),
        // A filter folds no longer text, and keys need only its beginning.
        (Some(PathStep::Fold), Datum::Text(text)) => {
            work(Datum::Text(&fold(&text[..text.floor_char_boundary(BUDGET_STEPS_MAX)])))
        }
        (Some(PathStep::Fold), _) => work(Datum::Missing),
        _ => work(stored),
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&spelled("doc", &self.0))
    }
}

/// Returns the text of a path that begins with `start`, such as `doc`.
pub(super) fn spelled(start: &str, steps: &[PathStep]) -> String {
    steps.iter().fold(start.to_owned(), |text, step| match step {
        PathStep::Key(key) if is_name(key) => format!("{text}.{key}"),
        PathStep::Key(key) => format!("{text}[{}]", Value::from(&**key)),
        PathStep::Index(index) => format!("{text}[{index}]"),
        PathStep::Time => format!("timestamp({text})"),
        PathStep::Fold => format!("fold({text})"),
    })
}

/// Returns whether a key can follow a dot.
fn is_name(key: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    key.bytes().next().is_some_and(is_letter)
        && key.bytes().all(|byte| is_letter(byte) || byte.is_ascii_digit())
}

/// The parts of a document that a query reads. The rest of the JSON text is skipped, which costs a fraction of parsing it.
#[derive(Debug, Clone, Default)]
pub(super) struct Needs {
    /// Whether this value is needed with all that it contains.
    all: bool,
    /// Whether the members are also needed of each element, if the value is a list.
    in_lists: bool,
    members: Vec<(Box<str>, Needs)>,
}

impl Needs {
    pub(super) fn is_empty(&self) -> bool {
        !self.all && self.members.is_empty()
    }

    pub(super) fn add(&mut self, path: &FieldPath) {
        self.add_path(path, false);
    }

    /// Adds what [`FieldPath::for_each`] reads.
    pub(super) fn add_through_lists(&mut self, path: &FieldPath) {
        self.add_path(path, true);
    }

    fn add_path(&mut self, path: &FieldPath, in_lists: bool) {
        let mut needs = self;
        for step in &path.0 {
            needs.in_lists |= in_lists;
            // A list is read with all its elements.
            let PathStep::Key(key) = step else { break };
            let found = needs.members.iter().position(|(known, _)| known == key);
            let index = found.unwrap_or_else(|| {
                needs.members.push((key.clone(), Needs::default()));
                needs.members.len() - 1
            });
            needs = &mut needs.members[index].1;
        }
        needs.all = true;
    }

    /// Returns the paths of the values that are needed with all that they contain.
    pub(super) fn paths(&self) -> Vec<FieldPath> {
        if self.all {
            return vec![FieldPath::default()];
        }
        let mut paths = Vec::new();
        for (key, needs) in &self.members {
            let below = |path: FieldPath| FieldPath([vec![PathStep::Key(key.clone())], path.0].concat());
            paths.extend(needs.paths().into_iter().map(below));
        }
        paths
    }

    /// Passes a JSON text and its needed parts to `work`. Waits for memory if the parts are large.
    pub(super) fn with<J: AsRef<str>, T>(&self, json: J, work: impl FnOnce(J, &Value) -> T) -> T {
        let text = json.as_ref();
        let bytes = if text.len() > SMALL_READ_BYTES_MAX { self.work_bytes(text) } else { 0 };
        with_memory(bytes, || {
            let parts = self.read(json.as_ref());
            work(json, &parts)
        })
    }

    /// Returns an estimate of the memory for the needed parts, in bytes.
    fn work_bytes(&self, json: &str) -> u64 {
        if !self.all && self.members.is_empty() {
            return 0;
        }
        let bytes = text_work_bytes(json.as_bytes());
        if self.all || (self.in_lists && json.starts_with('[')) || bytes < LARGE_WORK_BYTES_MIN {
            return bytes;
        }
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
        let part = |(key, needs): &(Box<str>, Self)| Some(needs.work_bytes(members.get(&**key)?.get()));
        self.members.iter().filter_map(part).sum()
    }

    /// Parses the needed parts of a JSON text. Everything else is missing in the result.
    fn read(&self, json: &str) -> Value {
        let mut parser = serde_json::Deserializer::from_str(json);
        self.deserialize(&mut parser).unwrap_or_default()
    }
}

impl<'de> DeserializeSeed<'de> for &Needs {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        if self.all { serde::Deserialize::deserialize(parser) } else { parser.deserialize_any(self) }
    }
}

impl<'de> Visitor<'de> for &Needs {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut found = Map::new();
        while let Some(member) = members.next_key_seed(MemberKey(self))? {
            match member {
                Some((key, needs)) => _ = found.insert(key.to_string(), members.next_value_seed(needs)?),
                None => _ = members.next_value::<IgnoredAny>()?,
            }
        }
        Ok(Value::Object(found))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        // Even without its elements, a list stays one, so that a note can tell why a field is missing.
        let mut found = Vec::new();
        if self.in_lists {
            while let Some(item) = items.next_element_seed(self)? {
                found.push(item);
            }
        } else {
            while items.next_element::<IgnoredAny>()?.is_some() {}
        }
        Ok(Value::Array(found))
    }

    // The path continues, but the value has no members: nothing of it is needed.

    fn visit_bool<E>(self, _: bool) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_str<E>(self, _: &str) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
}

/// Finds the needs of a member by its key, without a copy of the key.
struct MemberKey<'a>(&'a Needs);

impl<'de, 'a> DeserializeSeed<'de> for MemberKey<'a> {
    type Value = Option<(&'a str, &'a Needs)>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for MemberKey<'a> {
    type Value = Option<(&'a str, &'a Needs)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E>(self, key: &str) -> Result<Self::Value, E> {
        let mut members = self.0.members.iter();
        Ok(members.find(|(known, _)| **known == *key).map(|(known, needs)| (&**known, needs)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::query::parse_path;

    #[test]
    fn only_the_needed_parts_are_read() {
        let mut needs = Needs::default();
        for path in ["doc.a.b", "doc.a.c", "doc.list[1]", "doc['x y']"] {
            needs.add(&parse_path(path).unwrap());
        }
        let json = r#"{"a":{"b":{"deep":1},"c":"t","d":5},"b":7,"list":[1,{"z":2}],"x y":null}"#;
        let wanted = json!({"a": {"b": {"deep": 1}, "c": "t"}, "list": [1, {"z": 2}], "x y": null});
        assert_eq!(needs.read(json), wanted);
        for other in ["5", "\"t\"", "true", "null", "-1", "1.5"] {
            assert_eq!(needs.read(&format!("{{\"a\":{other}}}")), json!({"a": null}), "{other}");
        }
        assert_eq!(needs.read(r#"{"a":[{"b":1}]}"#), json!({"a": []}));
        needs.add_through_lists(&parse_path("doc.a.b").unwrap());
        assert_eq!(
            needs.read(r#"{"a":[{"b":1,"d":2},[{"b":3}],4]}"#),
            json!({"a": [{"b": 1}, [{"b": 3}], null]})
        );
    }

    #[test]
    fn a_path_prints_as_it_parses() {
        for text in ["doc", "doc.a.b_1", "doc[\"x y\"].z", "doc.tags[3]"] {
            assert_eq!(parse_path(text).unwrap().to_string(), text);
        }
    }
}
