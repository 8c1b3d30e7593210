//! Reads YAML as JSON, with merge keys and within limits. The library has none for memory, and ignores tags and merge keys.

use std::fmt;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, Visitor,
};
use serde_json::{Map, Value};
use serde_path_to_error::Segment;

use super::mistake::FileMistake;

/// Most keys and values, with all aliases expanded.
const VALUES_COUNT_MAX: usize = 250_000;
/// Most bytes in keys and texts, with all aliases expanded.
const TEXT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Deepest nesting of objects and lists, in levels.
const DEPTH_LEVELS_MAX: usize = 100;
/// Most open brackets. More than the levels, because those in texts without quotes count, too.
const BRACKETS_COUNT_MAX: usize = 256;
pub(super) const MERGE_KEY: &str = "<<";

/// The content of a YAML text.
pub(crate) struct YamlTree {
    pub(crate) value: Value,
    /// Whether the content differs from the text by merges.
    pub(super) has_merges: bool,
}

impl YamlTree {
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        Self::read(text, true)
    }

    /// Reads `<<` as a key like any other.
    pub(super) fn without_merges(text: &str) -> Result<Self, String> {
        Self::read(text, false)
    }

    fn read(text: &str, merges: bool) -> Result<Self, String> {
        check_marks(text)?;
        let mut reader = YamlReader { merges, ..YamlReader::default() };
        let value = reader
            .deserialize(yaml_serde::Deserializer::from_str(text))
            .map_err(|error| error.to_string())?;
        Ok(Self { value, has_merges: reader.has_merged })
    }

    /// Converts the tree of this text. It goes through YAML again, where `90` can be a text, and where a mistake gets its place.
    pub(crate) fn typed<T: DeserializeOwned>(&self, text: &str) -> Result<T, FileMistake> {
        let merged = self.has_merges.then(|| yaml_serde::to_string(&self.value));
        let merged = merged.transpose().map_err(|error| error.to_string())?;
        let source = yaml_serde::Deserializer::from_str(merged.as_deref().unwrap_or(text));
        serde_path_to_error::deserialize(source).map_err(|failure| {
            let error = failure.inner();
            // The library leaves out the position of a mistake at the very start.
            if !self.has_merges && error.location().is_none_or(|at| (at.line(), at.column()) != (1, 1)) {
                return error.to_string().into();
            }
            let keys = failure.path().iter().map_while(|segment| match segment {
                Segment::Map { key } => Some(key.clone()),
                Segment::Seq { index } => Some(index.to_string()),
                _ => None,
            });
            // The line is not that of the file, but the keys in the message are.
            let line = error.location().map(|at| format!(" at line {} column {}", at.line(), at.column()));
            let message = error.to_string();
            FileMistake::at(keys, message.strip_suffix(&line.unwrap_or_default()).unwrap_or(&message))
        })
    }
}

/// Refuses a text with too many brackets or separators. The library keeps all values of a text before it gives the first one, and
/// its time for each grows with the open brackets.
fn check_marks(text: &str) -> Result<(), String> {
    let (mut brackets_count, mut marks_count) = (0_usize, 0_usize);
    for (line, mut rest) in (1_usize..).zip(text.split('\n')) {
        let mut previous = ' ';
        while let Some(mark) = rest.chars().next() {
            rest = &rest[mark.len_utf8()..];
            let begins_word = previous.is_whitespace() || "[{,:".contains(previous);
            match mark {
                '#' if previous.is_whitespace() => break,
                '"' | '\'' if begins_word => rest = rest.split_once(mark).map_or(rest, |(_, after)| after),
                '[' | '{' if previous != '\\' => brackets_count += 1,
                ']' | '}' => brackets_count = brackets_count.saturating_sub(1),
                _ => {}
            }
            let is_item = "-?".contains(mark) && rest.chars().next().is_none_or(char::is_whitespace);
            marks_count += usize::from(is_item || "[{,:".contains(mark));
            if brackets_count > BRACKETS_COUNT_MAX {
                return Err(format!(
                    "line {line}: more than {BRACKETS_COUNT_MAX} brackets are open; close them, or put the \
                     string in quotes"
                ));
            }
            // A value can need a bracket and a comma.
            if marks_count > 2 * VALUES_COUNT_MAX {
                return Err(format!(
                    "line {line}: the file has more than {VALUES_COUNT_MAX} values; split it into several \
                     files"
                ));
            }
            previous = mark;
        }
    }
    Ok(())
}

/// Reads a key, and fails if this function rejects it. An error that comes later would get the line on which the object begins.
pub(super) struct CheckedKey<F>(pub(super) F);

impl<'de, F: FnOnce(&str) -> Result<(), String>> DeserializeSeed<'de> for CheckedKey<F> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, key: D) -> Result<String, D::Error> {
        key.deserialize_string(self)
    }
}

impl<F: FnOnce(&str) -> Result<(), String>> Visitor<'_> for CheckedKey<F> {
    type Value = String;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<String, E> {
        self.0(key).map(|()| key.to_owned()).map_err(E::custom)
    }
}

fn check_is_new(object: &Map<String, Value>, key: &str) -> Result<(), String> {
    if !object.contains_key(key) {
        return Ok(());
    }
    let remedy = if key == MERGE_KEY { "; merge several objects with <<: [*one, *other]" } else { "" };
    Err(format!("duplicate key {key:?}{remedy}"))
}

#[derive(Default)]
struct YamlReader {
    merges: bool,
    has_merged: bool,
    values_count: usize,
    text_bytes: usize,
    level: usize,
}

impl YamlReader {
    /// Counts a key or a value.
    fn count<E: Error>(&mut self, text_bytes: usize) -> Result<(), E> {
        self.values_count += 1;
        self.text_bytes += text_bytes;
        let exceeded = match () {
            () if self.values_count > VALUES_COUNT_MAX => {
                format!("{VALUES_COUNT_MAX} values; split it into several files")
            }
            () if self.text_bytes > TEXT_BYTES_MAX => {
                format!("{TEXT_BYTES_MAX} bytes of text; split it into several files")
            }
            () if self.level > DEPTH_LEVELS_MAX => format!("{DEPTH_LEVELS_MAX} levels; reduce the nesting"),
            () => return Ok(()),
        };
        Err(E::custom(format!("with its aliases expanded, the file has more than {exceeded}")))
    }

    fn scalar<E: Error>(&mut self, value: impl Into<Value>) -> Result<Value, E> {
        self.count(0).map(|()| value.into())
    }
}

impl<'de> DeserializeSeed<'de> for &mut YamlReader {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<Value, D::Error> {
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut YamlReader {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value that JSON can have")
    }

    fn visit_none<E: Error>(self) -> Result<Value, E> {
        self.scalar(())
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        self.scalar(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        self.scalar(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        self.scalar(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        self.scalar(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        self.scalar(value)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        self.count(text.len()).map(|()| text.into())
    }

    /// The library gives a tagged value in this form. To ignore the tag would turn `read: ! doc.secret` into its opposite.
    fn visit_enum<A: EnumAccess<'de>>(self, _: A) -> Result<Value, A::Error> {
        Err(A::Error::custom("YAML reads a leading ! as a tag; put the value in quotes"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        self.level += 1;
        self.count(0)?;
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(&mut *self)? {
            list.push(item);
        }
        self.level -= 1;
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        self.level += 1;
        self.count(0)?;
        let mut object = Map::new();
        while let Some(key) = members.next_key_seed(CheckedKey(|key: &str| check_is_new(&object, key)))? {
            self.count(key.len())?;
            object.insert(key, members.next_value_seed(&mut *self)?);
        }
        self.level -= 1;
        let Some(merged) = self.merges.then(|| object.remove(MERGE_KEY)).flatten() else {
            return Ok(object.into());
        };
        self.has_merged = true;
        // Own keys win, and then those of the earlier objects.
        for source in if let Value::Array(sources) = merged { sources } else { vec![merged] } {
            let Value::Object(source) = source else {
                return Err(A::Error::custom(
                    "the merge key << needs an object or a list of objects, as in <<: *shared",
                ));
            };
            for (key, value) in source {
                object.entry(key).or_insert(value);
            }
        }
        Ok(object.into())
    }
}
