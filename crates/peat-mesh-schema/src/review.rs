//! What an admin should know about a schema: the parts that check nothing, and whether a lenient schema would check less.

use jsonschema::Draft;
use serde_json::Value;

use crate::shape::{self, place};

/// Most places that a warning names.
const PLACES_COUNT_MAX: usize = 20;
/// Keys that describe a schema, or hold its parts. pydantic writes `discriminator` beside a `oneOf` that does the check.
const ANNOTATIONS: [&str; 17] = [
    "$comment",
    "$defs",
    "$id",
    "$schema",
    "$vocabulary",
    "contentEncoding",
    "contentMediaType",
    "contentSchema",
    "default",
    "definitions",
    "deprecated",
    "description",
    "discriminator",
    "examples",
    "readOnly",
    "title",
    "writeOnly",
];
/// The formats that are checked, each with the first draft under which the library checks it.
const FORMATS: [(&str, Draft); 16] = [
    ("date", Draft::Draft4),
    ("date-time", Draft::Draft4),
    ("duration", Draft::Draft201909),
    ("email", Draft::Draft4),
    ("hostname", Draft::Draft4),
    ("ipv4", Draft::Draft4),
    ("ipv6", Draft::Draft4),
    ("iri", Draft::Draft7),
    ("iri-reference", Draft::Draft7),
    ("json-pointer", Draft::Draft6),
    ("relative-json-pointer", Draft::Draft7),
    ("time", Draft::Draft4),
    ("uri", Draft::Draft4),
    ("uri-reference", Draft::Draft6),
    ("uri-template", Draft::Draft6),
    ("uuid", Draft::Draft201909),
];

/// What can be said about a schema without compiling it. All is empty for a schema beyond a limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SchemaReview {
    /// The parts that check nothing, for people.
    pub warnings: Vec<String>,
    /// Whether the schema refuses more than in version 0.4, unless it is [lenient](crate::CompiledSchema::lenient).
    pub has_become_stricter: bool,
}

impl SchemaReview {
    /// Says what a lenient schema does not check.
    pub const LENIENT: &str = "the schema is still interpreted as in version 0.4, which ignores newer \
        formats such as uuid under an old draft, and checks nothing in an old document that fails a oneOf or \
        anyOf; set it again with `peat-mesh-node schema set` to check these";

    /// Reviews a schema.
    pub fn new(root: &Value) -> Self {
        let Ok(outline) = shape::survey(root) else { return Self::default() };
        let draft = Draft::default().detect(root);
        let (mut unknown, mut foreign, mut hidden, mut formats) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for schema in outline.schemas.iter().filter_map(|schema| schema.as_object()) {
            for (key, value) in schema {
                if ANNOTATIONS.contains(&key.as_str()) || key.starts_with("x-") {
                    continue;
                }
                let is_checked_format = || FORMATS.iter().any(|(name, _)| value == name);
                if !draft.is_known_keyword(key) {
                    let list =
                        if Draft::default().is_known_keyword(key) { &mut foreign } else { &mut unknown };
                    list.push(value);
                } else if draft <= Draft::Draft7 && key != "$ref" && schema.contains_key("$ref") {
                    hidden.push(value);
                // zod names formats of its own, and checks them with a pattern.
                } else if key == "format" && !is_checked_format() && !schema.contains_key("pattern") {
                    formats.push(value);
                }
            }
        }
        let warning = |(values, subject): (Vec<&Value>, &str)| {
            let mut places: Vec<_> =
                values.iter().take(PLACES_COUNT_MAX).map(|value| place(root, value)).collect();
            places.sort();
            let more = values.len() - places.len();
            let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
            (!places.is_empty()).then(|| format!("{subject}: {}{rest}", places.join(", ")))
        };
        let warnings = [
            (unknown, "these keys are not JSON Schema keywords, so they check nothing"),
            (foreign, "the draft in $schema does not have these keywords, so they check nothing"),
            (
                hidden,
                "the draft in $schema ignores these keywords next to $ref, unless you move the $ref into an allOf",
            ),
            (formats, "these formats are not checked"),
        ];
        Self {
            warnings: warnings.into_iter().filter_map(warning).collect(),
            has_become_stricter: newer_formats(root, &outline.schemas).next().is_some()
                || outline.schemas.iter().copied().any(has_union_with_parts),
        }
    }
}

/// Returns the formats in these schemas that are newer than the draft of the root.
pub(crate) fn newer_formats(root: &Value, schemas: &[&Value]) -> impl Iterator<Item = &'static str> {
    let draft = Draft::default().detect(root);
    let is_used = move |name: &&str| schemas.iter().any(|schema| schema["format"] == *name);
    FORMATS.into_iter().filter(move |(_, first)| draft < *first).map(|(name, _)| name).filter(is_used)
}

/// Returns whether several alternatives of a union can have fields or items.
fn has_union_with_parts(schema: &Value) -> bool {
    let can_have_parts = |alternative: &&Value| {
        alternative["type"].as_str().is_none_or(|name| ["object", "array"].contains(&name))
            && alternative.get("const").is_none()
    };
    let mut unions = ["anyOf", "oneOf"].into_iter().filter_map(|keyword| schema[keyword].as_array());
    unions.any(|alternatives| alternatives.iter().filter(can_have_parts).count() > 1)
}
