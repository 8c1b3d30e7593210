//! Work that a merge does not show, and the content after a person has decided about it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use serde_json::{Map, Value};

use crate::diff::reference::FILE_MEMBERS;
use crate::heads::Version;
use crate::id::NodeTag;
use crate::json::parse::parse_value_up_to;
use crate::limits::OVERSIZED_ELEMENTS_COUNT_MAX;
use crate::{Author, DocumentError, PatchError};

/// What a write has lost against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConflictKind {
    /// Another write of the same field.
    Value,
    /// A move of its list item.
    Moved,
    /// The removal or replacement of its list, text, counter or object.
    Removed,
    /// The write was a delete, and an edit has undone it.
    Deleted,
    /// This write and a concurrent one both moved a list item, so the item is in the list twice.
    Doubled,
    /// A move of the document. The write was made to the document's old id.
    Late,
    /// This write and a concurrent one both moved the document, so it now exists under two ids.
    Forked,
}

impl ConflictKind {
    /// Returns the name used in the HTTP API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::Moved => "moved",
            Self::Removed => "removed",
            Self::Deleted => "deleted",
            Self::Doubled => "doubled",
            Self::Late => "late",
            Self::Forked => "forked",
        }
    }
}

/// A write that does not have its intended effect, because of a concurrent one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// What the write has lost against.
    pub kind: ConflictKind,
    /// The field, such as `doc.position.lat` or `doc.tags[0]`. An item that is in no list has the position `-`.
    pub field: String,
    /// The value as JSON text; `null` for a delete.
    pub json: String,
    /// The node that wrote the value; `None` if another program did.
    pub node: Option<NodeTag>,
    /// `None` if the client had no name, or its node was too old.
    pub by: Option<Author>,
    /// When the value was written by the clock of that node, in milliseconds since 1970, rounded to seconds.
    pub at_ms: i64,
    /// The version that the writer had afterwards.
    pub version: Version,
    /// Further versions that have parts of the value. Only who may read all of them may see it.
    pub sources: Vec<Version>,
    pub(crate) path: Vec<FieldStep>,
    /// The position of the first copy of a doubled item.
    pub(crate) first_copy: Option<usize>,
    /// Whether the value is a reference of which only the file has lost. Its other members have merged.
    pub(crate) is_file: bool,
    /// What the note of a write must name to resolve the conflict.
    pub(crate) marks: Vec<String>,
}

impl Conflict {
    /// Returns a name that changes with the value, so that nobody resolves what they have not seen.
    #[must_use]
    pub fn id(&self) -> String {
        let text = format!("{} {:?} {}", self.version, self.field, self.json);
        HEXLOWER.encode(&blake3::hash(text.as_bytes()).as_bytes()[..8])
    }
}

/// A step from the document towards a field.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FieldStep {
    Key(String),
    Position(usize),
    /// An item that the list does not have.
    End,
}

/// Returns the [name](Conflict::field) of a field.
pub(crate) fn field_name(path: &[FieldStep]) -> String {
    let steps = path.iter().map(|step| match step {
        FieldStep::Key(key) => format!(".{key}"),
        FieldStep::Position(at) => format!("[{at}]"),
        FieldStep::End => "[-]".to_owned(),
    });
    format!("doc{}", String::from_iter(steps))
}

/// The write that resolves some conflicts.
#[derive(Debug)]
pub struct Resolution {
    /// The new content; `None` deletes the document.
    pub json: Option<String>,
    /// The value of [`Intent::resolved`](crate::Intent::resolved).
    pub marks: Vec<String>,
}

impl Resolution {
    /// Returns the write that brings back the `used` values, and drops the `discarded` ones. `json` is the content with these conflicts.
    ///
    /// # Errors
    /// When a value is too large.
    pub fn new(json: &str, used: &[&Conflict], discarded: &[&Conflict]) -> Result<Self, DocumentError> {
        if used.iter().any(|conflict| conflict.kind == ConflictKind::Deleted) {
            return Ok(Self { json: None, marks: Vec::new() });
        }
        let parse = |json: &str| {
            parse_value_up_to(json.as_bytes(), OVERSIZED_ELEMENTS_COUNT_MAX).map_err(PatchError::from)
        };
        let mut content = parse(json)?;
        // Positions are those of the present content. So inner fields come before what is around them, and lists shrink from their end.
        let mut surplus = BTreeSet::new();
        let mut values = Vec::new();
        let choices = used.iter().map(|one| (one, true)).chain(discarded.iter().map(|one| (one, false)));
        for (conflict, is_used) in choices {
            match (conflict.first_copy, conflict.path.split_last()) {
                (Some(first), Some((FieldStep::Position(at), list))) => {
                    // Both choices remove the same copy. Otherwise, two people who choose differently would remove both.
                    surplus.insert((list, *at));
                    if is_used {
                        values.push((
                            [list, &[FieldStep::Position(first)]].concat(),
                            Some(parse(&conflict.json)?),
                        ));
                    }
                }
                _ if is_used && conflict.is_file && conflict.kind != ConflictKind::Removed => {
                    let reference = parse(&conflict.json)?;
                    values.extend(FILE_MEMBERS.map(|key| {
                        let path = [&conflict.path[..], &[FieldStep::Key(key.to_owned())]].concat();
                        (path, reference.get(key).cloned())
                    }));
                }
                _ if is_used => values.push((conflict.path.clone(), Some(parse(&conflict.json)?))),
                _ => {}
            }
        }
        values.extend(
            surplus.into_iter().map(|(list, at)| ([list, &[FieldStep::Position(at)]].concat(), None)),
        );
        values.sort_by_key(|(path, _)| Reverse(path.clone()));
        for (path, value) in values {
            set(&mut content, &path, value);
        }
        let marks = used.iter().chain(discarded).flat_map(|conflict| conflict.marks.clone()).collect();
        Ok(Self { json: Some(content.to_string()), marks })
    }
}

/// Writes a field, and creates what must be around it. Without a value, it removes the field or item.
fn set(place: &mut Value, path: &[FieldStep], value: Option<Value>) {
    let Some((step, rest)) = path.split_first() else {
        *place = value.unwrap_or_default();
        return;
    };
    match (step, &mut *place) {
        (FieldStep::Key(key), Value::Object(fields)) if !crate::json::value::is_tagged(fields) => {
            match (rest, value) {
                ([], None) => _ = fields.remove(key),
                (_, value) => set(fields.entry(key).or_insert(Value::Null), rest, value),
            }
        }
        (FieldStep::Position(at), Value::Array(items)) if *at < items.len() => match (rest, value) {
            ([], None) => _ = items.remove(*at),
            (_, value) => set(&mut items[*at], rest, value),
        },
        (FieldStep::Position(_) | FieldStep::End, Value::Array(items)) => {
            let mut item = Value::Null;
            set(&mut item, rest, value);
            items.push(item);
        }
        _ => {
            *place =
                if matches!(step, FieldStep::Key(_)) { Map::new().into() } else { Value::Array(Vec::new()) };
            set(place, path, value);
        }
    }
}
