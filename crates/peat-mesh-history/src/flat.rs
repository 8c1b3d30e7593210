//! Flattens a JSON document into paths and values.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

/// The value at one path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Leaf {
    /// A scalar. One of several concurrent writes wins.
    Register(String),
    /// A list, which merges element by element.
    List(Vec<String>),
    /// A tagged value such as `$counter` or `$text`. Its content is not checked.
    Tagged,
}

/// A flattened document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Flat {
    /// Values by path, which is a JSON pointer without the first slash.
    pub(crate) leaves: BTreeMap<String, Leaf>,
    /// Paths of the nested objects.
    pub(crate) objects: BTreeSet<String>,
}

impl Flat {
    pub(crate) fn new(object: &Map<String, Value>) -> Self {
        let mut flat = Self::default();
        flat.fill("", object);
        flat
    }

    fn fill(&mut self, prefix: &str, object: &Map<String, Value>) {
        for (key, value) in object {
            let place = format!("{prefix}{}", key.replace('~', "~0").replace('/', "~1"));
            let leaf = match value {
                Value::Object(inner) if is_tagged(inner) => Leaf::Tagged,
                Value::Object(inner) => {
                    self.fill(&format!("{place}/"), inner);
                    self.objects.insert(place);
                    continue;
                }
                Value::Array(items) => Leaf::List(items.iter().map(Value::to_string).collect()),
                value => Leaf::Register(value.to_string()),
            };
            self.leaves.insert(place, leaf);
        }
    }

    /// Returns the paths and values of all registers.
    pub(crate) fn registers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.leaves.iter().filter_map(|(place, leaf)| match leaf {
            Leaf::Register(value) => Some((&place[..], &value[..])),
            _ => None,
        })
    }
}

fn is_tagged(object: &Map<String, Value>) -> bool {
    object.len() == 1 && object.keys().all(|key| key.starts_with('$'))
}

/// Returns the paths of the objects around a path, the outermost first.
pub(crate) fn around(place: &str) -> impl Iterator<Item = &str> {
    place.match_indices('/').map(|(at, _)| &place[..at])
}
