//! A mistake in a YAML or JSON file, and the line on which it is.
//!
//! The parser reveals a position only in its errors. To find a line, this module therefore reads the file again, and raises an
//! error at the key that it is looking for.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::yaml::{CheckedKey, MERGE_KEY};

/// What is wrong in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileMistake {
    /// The keys that lead to the mistake. Empty if it concerns the whole file, or if the text already has the line.
    keys: Vec<String>,
    pub(super) text: String,
}

impl From<String> for FileMistake {
    fn from(text: String) -> Self {
        Self { keys: Vec::new(), text }
    }
}

impl FileMistake {
    pub(crate) fn at(keys: impl IntoIterator<Item: Into<String>>, text: impl Into<String>) -> Self {
        Self { keys: keys.into_iter().map(Into::into).collect(), text: text.into() }
    }

    /// Returns the message, after the name of the file and the line in its `content`.
    pub(crate) fn describe(&self, name: &str, content: &str) -> String {
        let text = self.text.replace(char::is_control, " ");
        match self.line(content) {
            Some(line) => format!("{name}, line {line}: {text}"),
            None => format!("{name}: {text}"),
        }
    }

    /// Returns the line of the innermost key that the file has. An object's own key wins over a merged one.
    fn line(&self, content: &str) -> Option<usize> {
        let prefixes = (1..=self.keys.len()).rev().map(|length| &self.keys[..length]);
        prefixes.flat_map(|keys| [(keys, false), (keys, true)]).find_map(|(keys, follows_merges)| {
            let is_found = Cell::new(false);
            let search = KeySearch { keys, follows_merges, is_found: &is_found };
            let error = search.deserialize(yaml_serde::Deserializer::from_str(content)).err()?;
            error.location().filter(|_| is_found.get()).map(|at| at.line())
        })
    }
}

/// Descends along the keys, and fails at the last one. An index in a list counts as a key.
#[derive(Clone, Copy)]
struct KeySearch<'a> {
    keys: &'a [String],
    follows_merges: bool,
    is_found: &'a Cell<bool>,
}

impl<'de> DeserializeSeed<'de> for KeySearch<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for KeySearch<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let stop_at_last = |key: &str| {
            if self.keys != [key] {
                return Ok(());
            }
            self.is_found.set(true);
            Err("found".to_owned())
        };
        while let Some(key) = members.next_key_seed(CheckedKey(stop_at_last))? {
            match self.keys.split_first() {
                Some((first, keys)) if *first == key => members.next_value_seed(Self { keys, ..self })?,
                _ if self.follows_merges && key == MERGE_KEY => members.next_value_seed(self)?,
                _ => _ = members.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let index = self.keys.first().and_then(|key| key.parse::<usize>().ok());
        for _ in 0..index.unwrap_or_default() {
            items.next_element::<IgnoredAny>()?;
        }
        // A list without an index is that of a merge key, so each of its objects can have the keys.
        let keys = &self.keys[usize::from(index.is_some())..];
        while items.next_element_seed(Self { keys, ..self })?.is_some() && index.is_none() {}
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
shared: &shared
  rule: {read: a}
  ttl: 1h
tasks:
  <<: *shared
  ttl: 2h
  7: seven
  anyOf:
    - type: string
    - type: wrong
";

    fn line(keys: &[&str], content: &str) -> Option<usize> {
        FileMistake::at(keys.iter().copied(), "").line(content)
    }

    #[test]
    fn mistake_has_the_line_of_its_innermost_key() {
        assert_eq!(line(&["tasks"], FILE), Some(4));
        assert_eq!(line(&["tasks", "7"], FILE), Some(7));
        assert_eq!(line(&["tasks", "anyOf", "1", "type"], FILE), Some(10));
        assert_eq!(line(&["tasks", "anyOf", "1"], FILE), Some(8));
        assert_eq!(line(&["tasks", "missing"], FILE), Some(4));
        assert_eq!(line(&["missing"], FILE), None);
        assert_eq!(line(&["a", "b"], "{\n\t\"a\": {\n\t\t\"b\": 1}}"), Some(3));
    }

    #[test]
    fn merged_key_has_the_line_of_its_anchor_unless_it_is_overridden() {
        assert_eq!(line(&["tasks", "rule", "read"], FILE), Some(2));
        assert_eq!(line(&["tasks", "ttl"], FILE), Some(6));
    }
}
