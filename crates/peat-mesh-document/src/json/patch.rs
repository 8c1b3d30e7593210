//! Patches: changes of some fields, as clients send them.
//!
//! A patch changes the JSON of a document. [`Document::put`](crate::Document::put) then writes only what differs.

use json_patch::PatchOperation;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::parse::{ParseError, parse_object, parse_value, parse_value_up_to};
use super::value::is_tagged;
use crate::limits::{
    DOCUMENT_DEPTH_LEVELS_MAX, DOCUMENT_JSON_BYTES_MAX, OVERSIZED_ELEMENTS_COUNT_MAX, PATCH_STEPS_COUNT_MAX,
};

const NO_PLACE: &str = "the document has no such place; add the object or list around it first";

/// A change of some fields of a document.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Patch(PatchForm);

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
enum PatchForm {
    Merge(Map<String, Value>),
    Steps(Vec<PatchAction>),
}

/// Why a patch cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PatchError {
    /// The string is not JSON.
    #[error(transparent)]
    Json(#[from] ParseError),
    /// The JSON is not a patch.
    #[error("{reason}")]
    Invalid {
        /// What is wrong, with an example.
        reason: String,
    },
    /// The step's path does not exist in the document, or has a different value than the step requires.
    #[error("step {number} of the patch, at {path:?}: {reason}")]
    Step {
        /// The number of the step, counted from 1.
        number: usize,
        /// The place in the document, as a JSON pointer.
        path: String,
        /// What is wrong there.
        reason: String,
    },
}

#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(untagged)]
enum PatchAction {
    Own(OwnStep),
    Standard(PatchOperation),
}

/// Steps that RFC 6902 does not have.
#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
enum OwnStep {
    /// Adds to a counter. Creates the counter if nothing is there.
    Inc {
        path: String,
        #[serde(default = "one")]
        by: i64,
    },
    /// Adds an item at the end of a list. Creates the list if nothing is there.
    Append { path: String, value: Value },
    /// Replaces a part of a text or list.
    Splice {
        path: String,
        at: usize,
        #[serde(default)]
        remove: usize,
        #[serde(default)]
        insert: Value,
    },
}

fn one() -> i64 {
    1
}

impl Patch {
    /// Parses a JSON Merge Patch (RFC 7386): fields to set, and `null` for fields to remove.
    ///
    /// # Errors
    /// When the text is not a JSON object.
    pub fn merge(json: &[u8]) -> Result<Self, PatchError> {
        Ok(Self(PatchForm::Merge(parse_object(json)?)))
    }

    /// Parses a JSON Patch (RFC 6902), which can also have steps with the `op`s `inc`, `append` and `splice`.
    ///
    /// # Errors
    /// When the text is not a list of steps.
    pub fn steps(json: &[u8]) -> Result<Self, PatchError> {
        let invalid = |reason: String| PatchError::Invalid { reason };
        let Value::Array(steps) = parse_value(json)? else {
            let example = r#"[{"op":"replace","path":"/name","value":"x"}]"#;
            return Err(invalid(format!("a JSON Patch must be a list of steps, such as {example}")));
        };
        if steps.len() > PATCH_STEPS_COUNT_MAX {
            return Err(invalid(format!(
                "the patch has {} steps; at most {PATCH_STEPS_COUNT_MAX} are allowed",
                steps.len()
            )));
        }
        let steps = steps.into_iter().enumerate().map(|(index, step)| {
            let text = step.to_string();
            serde_json::from_value(step).map_err(|_| {
                let start: String = text.chars().take(100).collect();
                invalid(format!(
                    "step {} of the patch is not valid: {start}; steps are add, remove, replace, move, copy and test of RFC \
                     6902, {{\"op\":\"inc\",\"path\":\"/n\",\"by\":1}}, {{\"op\":\"append\",\"path\":\"/list\",\"value\":1}} and \
                     {{\"op\":\"splice\",\"path\":\"/text\",\"at\":0,\"remove\":0,\"insert\":\"x\"}}",
                    index + 1
                ))
            })
        });
        Ok(Self(PatchForm::Steps(steps.collect::<Result<_, _>>()?)))
    }

    /// Returns whether this is a merge patch, which fits every document.
    #[must_use]
    pub fn is_merge(&self) -> bool {
        matches!(self.0, PatchForm::Merge(_))
    }

    /// Returns the top-level fields that the patch sets or removes, or in which it does.
    pub fn fields(&self) -> Vec<String> {
        let steps = match &self.0 {
            PatchForm::Merge(fields) => return fields.keys().cloned().collect(),
            PatchForm::Steps(steps) => steps,
        };
        let field = |step: &PatchAction| {
            let path = match step {
                PatchAction::Own(
                    OwnStep::Inc { path, .. } | OwnStep::Append { path, .. } | OwnStep::Splice { path, .. },
                ) => path,
                PatchAction::Standard(PatchOperation::Test(_)) => return None,
                PatchAction::Standard(step) => step.path().as_str(),
            };
            Some(path.split('/').nth(1)?.replace("~1", "/").replace("~0", "~"))
        };
        steps.iter().filter_map(field).collect()
    }

    /// Returns whether the patch adds to a counter, text or list, so that two equal patches are two edits.
    pub fn is_relative(&self) -> bool {
        let is_position = |name: &str| name == "-" || name.parse::<usize>().is_ok();
        let adds = |step: &PatchAction| match step {
            PatchAction::Own(_) => true,
            PatchAction::Standard(step @ (PatchOperation::Add(_) | PatchOperation::Copy(_))) => {
                step.path().as_str().rsplit('/').next().is_some_and(is_position)
            }
            PatchAction::Standard(_) => false,
        };
        matches!(&self.0, PatchForm::Steps(steps) if steps.iter().any(adds))
    }

    /// Returns the content that a document with this JSON has after the patch.
    ///
    /// # Errors
    /// When a step does not fit the document.
    pub fn apply(&self, json: &str) -> Result<Map<String, Value>, PatchError> {
        self.apply_noting(json, &mut Vec::new())
    }

    /// Works like [`Patch::apply`], and adds the [`first_paths`](crate::Intent::first_paths) of the write.
    ///
    /// # Errors
    /// When a step does not fit the document.
    pub fn apply_noting(
        &self,
        json: &str,
        first_paths: &mut Vec<Vec<String>>,
    ) -> Result<Map<String, Value>, PatchError> {
        let mut document = parse_value_up_to(json.as_bytes(), OVERSIZED_ELEMENTS_COUNT_MAX)?;
        match &self.0 {
            PatchForm::Merge(fields) => json_patch::merge(&mut document, &Value::Object(fields.clone())),
            PatchForm::Steps(steps) => run(steps, &mut document, first_paths)?,
        }
        match document {
            Value::Object(object) => Ok(object),
            _ => Err(PatchError::Invalid {
                reason: "after the patch, the document is not a JSON object".to_owned(),
            }),
        }
    }
}

fn run(
    steps: &[PatchAction],
    document: &mut Value,
    first_paths: &mut Vec<Vec<String>>,
) -> Result<(), PatchError> {
    let mut copied_bytes = 0;
    for (index, step) in steps.iter().enumerate() {
        let (path, result) = match step {
            PatchAction::Standard(step) => {
                (step.path().to_string(), standard(document, step, &mut copied_bytes))
            }
            PatchAction::Own(OwnStep::Inc { path, by }) => {
                let counter = or_create(document, path, || json!({"$counter": 0}), first_paths);
                (path.clone(), counter.and_then(|counter| increase(counter, *by)))
            }
            PatchAction::Own(OwnStep::Append { path, value }) => {
                let list = or_create(document, path, || json!([]), first_paths);
                let items =
                    list.and_then(|list| list.as_array_mut().ok_or_else(|| "this is no list".to_owned()));
                (path.clone(), items.map(|items| items.push(value.clone())))
            }
            PatchAction::Own(OwnStep::Splice { path, at, remove, insert }) => {
                (path.clone(), splice(document, path, *at, *remove, insert))
            }
        };
        result.map_err(|reason| PatchError::Step { number: index + 1, path, reason })?;
    }
    Ok(())
}

fn standard(document: &mut Value, step: &PatchOperation, copied_bytes: &mut usize) -> Result<(), String> {
    if let PatchOperation::Copy(copy) = step {
        // A few copies of copies could fill the memory.
        *copied_bytes += document.pointer(copy.from.as_str()).map_or(0, |value| value.to_string().len());
        if *copied_bytes > DOCUMENT_JSON_BYTES_MAX {
            return Err(format!("the patch copies more than {DOCUMENT_JSON_BYTES_MAX} bytes"));
        }
    }
    json_patch::patch(document, std::slice::from_ref(step)).map_err(|error| match error.kind {
        json_patch::PatchErrorKind::TestFailed => "the document has another value there".to_owned(),
        json_patch::PatchErrorKind::InvalidFromPointer => {
            "the document has nothing at the path `from`".to_owned()
        }
        json_patch::PatchErrorKind::CannotMoveInsideItself => {
            "a value cannot be moved into itself".to_owned()
        }
        _ => NO_PLACE.to_owned(),
    })
}

/// Returns the value of an object that only stands for another type.
fn tagged<'a>(value: &'a mut Value, tag: &str) -> Option<&'a mut Value> {
    value.as_object_mut().filter(|members| members.len() == 1)?.get_mut(tag)
}

/// Returns the value at a path. If there is none, creates it with the objects around it, and notes the path.
fn or_create<'a>(
    document: &'a mut Value,
    path: &str,
    empty: fn() -> Value,
    first_paths: &mut Vec<Vec<String>>,
) -> Result<&'a mut Value, String> {
    if document.pointer(path).is_some() {
        return Ok(document.pointer_mut(path).ok_or(NO_PLACE)?);
    }
    let pointer = json_patch::jsonptr::Pointer::parse(path).map_err(|error| error.to_string())?;
    if pointer.count() > DOCUMENT_DEPTH_LEVELS_MAX {
        return Err(format!("the path has more than {DOCUMENT_DEPTH_LEVELS_MAX} levels"));
    }
    let steps = Vec::from_iter(pointer.tokens().map(|token| token.decoded().into_owned()));
    let mut place = document;
    let mut is_new = false;
    for (level, step) in (1..).zip(&steps) {
        let is_last = level == steps.len();
        // What is missing before a position is a list with its item, and no object.
        if is_new && (step == "-" || !is_last && step.parse::<usize>().is_ok()) {
            return Err(NO_PLACE.to_owned());
        }
        place = match place {
            Value::Object(fields) if !is_tagged(fields) => {
                is_new = !fields.contains_key(step);
                fields.entry(step).or_insert_with(|| if is_last { empty() } else { json!({}) })
            }
            Value::Array(items) => {
                let at = if step == "-" { items.len() } else { step.parse().map_err(|_| NO_PLACE)? };
                if is_last && at == items.len() {
                    items.push(empty());
                }
                items.get_mut(at).ok_or(NO_PLACE)?
            }
            _ => return Err(NO_PLACE.to_owned()),
        };
    }
    first_paths.push(steps);
    Ok(place)
}

fn increase(value: &mut Value, by: i64) -> Result<(), String> {
    // Without the value, because the writer may lack the right to read it.
    const NO_COUNTER: &str = "this is no counter; to keep a whole number N, replace it once by {\"$counter\":N}, or import \
                              its column with the type counter";
    let counter = tagged(value, "$counter").ok_or(NO_COUNTER)?;
    let sum = counter.as_i64().and_then(|count| count.checked_add(by));
    *counter = sum.ok_or("the sum does not fit 64 bits")?.into();
    Ok(())
}

fn splice(document: &mut Value, path: &str, at: usize, remove: usize, insert: &Value) -> Result<(), String> {
    let end = |len: usize| match at.checked_add(remove).filter(|end| *end <= len) {
        Some(end) => Ok(end),
        None => Err(format!("it ends at {len}, before position {at} plus {remove}")),
    };
    let value = document.pointer_mut(path).ok_or("the document has no such place")?;
    if let Value::Array(items) = value {
        let new = match insert {
            Value::Null => Vec::new(),
            Value::Array(new) => new.clone(),
            _ => return Err("`insert` must be a list of new elements".to_owned()),
        };
        let end = end(items.len())?;
        items.splice(at..end, new);
        return Ok(());
    }
    let text = match tagged(value, "$text") {
        Some(Value::String(text)) => text,
        _ => {
            return Err(
                "this is neither a list nor a text; store a text as {\"$text\":\"…\"} to edit it".to_owned()
            );
        }
    };
    let new = match insert {
        Value::Null => "",
        Value::String(new) => new.as_str(),
        _ => return Err("`insert` must be a string".to_owned()),
    };
    let end = end(text.chars().count())?;
    let byte = |position: usize| text.char_indices().nth(position).map_or(text.len(), |(byte, _)| byte);
    let range = byte(at)..byte(end);
    text.replace_range(range, new);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(patch: Value, document: Value) -> Result<Value, String> {
        let patch = Patch::steps(patch.to_string().as_bytes()).map_err(|error| error.to_string())?;
        patch.apply(&document.to_string()).map(Value::Object).map_err(|error| error.to_string())
    }

    #[test]
    fn a_merge_patch_sets_and_removes_fields() {
        let patch = Patch::merge(br#"{"b":{"c":null,"e":4},"f":5}"#).unwrap();
        let patched = patch.apply(r#"{"a":1,"b":{"c":2,"d":3}}"#).unwrap();
        assert_eq!(Value::Object(patched), json!({"a": 1, "b": {"d": 3, "e": 4}, "f": 5}));
    }

    #[test]
    fn steps_change_counters_texts_and_lists() {
        let document = json!({"n": {"$counter": 2}, "t": {"$text": "grüß"}, "l": [1, 2, 3]});
        let patch = json!([
            {"op": "inc", "path": "/n", "by": 3},
            {"op": "inc", "path": "/new"},
            {"op": "splice", "path": "/t", "at": 2, "remove": 1, "insert": "ue"},
            {"op": "splice", "path": "/l", "at": 1, "remove": 2, "insert": [7]},
            {"op": "add", "path": "/l/-", "value": 8},
        ]);
        let wanted =
            json!({"n": {"$counter": 5}, "new": {"$counter": 1}, "t": {"$text": "grueß"}, "l": [1, 7, 8]});
        assert_eq!(applied(patch, document).unwrap(), wanted);
    }

    #[test]
    fn errors_name_the_step_and_the_place() {
        let document = json!({"s": "x", "n": 1, "l": [1]});
        for (patch, part) in [
            (json!({"op": "add"}), "list of steps"),
            (json!([{"op": "jump", "path": "/a"}]), "step 1 of the patch is not valid"),
            (json!([{"op": "inc", "path": "/n"}]), "\"/n\": this is no counter"),
            (json!([{"op": "inc", "path": "/n"}]), "to keep a whole number N, replace it"),
            (json!([{"op": "splice", "path": "/s", "at": 0}]), "neither a list nor a text"),
            (json!([{"op": "splice", "path": "/l", "at": 1, "remove": 1}]), "it ends at 1"),
            (json!([{"op": "splice", "path": "/l", "at": 2, "remove": usize::MAX}]), "it ends at 1"),
            (
                json!([{"op": "test", "path": "/s", "value": "x"}, {"op": "test", "path": "/s", "value": "y"}]),
                "step 2",
            ),
            (json!([{"op": "add", "path": "/a/b", "value": 1}]), "no such place"),
            (json!([{"op": "append", "path": "/s", "value": 1}]), "this is no list"),
            (json!([{"op": "inc", "path": "/gone/0/n"}]), "no such place"),
            (json!([{"op": "inc", "path": "/a".repeat(100_000)}]), "levels"),
            (json!([{"op": "move", "from": "/zz", "path": "/a"}]), "`from`"),
        ] {
            let error = applied(patch.clone(), document.clone()).unwrap_err();
            assert!(error.contains(part), "{patch}: {error}");
        }
    }

    #[test]
    fn copies_of_copies_are_limited() {
        let copies: Vec<_> = (0..40).map(|_| json!({"op": "copy", "from": "/a", "path": "/a/-"})).collect();
        let error = applied(copies.into(), json!({"a": [1, 2, 3]})).unwrap_err();
        assert!(error.contains("copies more than"), "{error}");
    }
}
