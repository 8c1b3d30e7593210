//! Says where a schema is wrong, and what to write instead.

use jsonschema::error::ValidationErrorKind as Kind;
use jsonschema::{Draft, ValidationError};
use serde_json::Value;

use crate::findings::shortened;
use crate::{SchemaError, patterns};

const DRAFT_7: &str = r#""$schema": "http://json-schema.org/draft-07/schema#""#;

/// Describes why the library has refused a schema.
pub(crate) fn describe(root: &Value, error: &ValidationError<'_>) -> SchemaError {
    if Draft::default().detect(root) == Draft::Unknown {
        let cause = format!(
            "/$schema: this draft is unknown; leave it out for 2020-12, or write one as in {DRAFT_7}"
        );
        return SchemaError { cause, pointer: "/$schema".to_owned() };
    }
    let error = innermost(error);
    let path = error.instance_path().as_str();
    let mut steps = path.rsplit('/');
    let keyword = steps.next().filter(|_| steps.next() != Some("properties"));
    let cause = match (error.kind(), keyword, root.pointer(path)) {
        (Kind::Format { format }, ..) if format == "regex" => match error.instance().as_str() {
            Some(pattern) if !jsonschema_regex::is_valid_ecma_regex(pattern) => {
                patterns::NOT_STRICT.to_owned()
            }
            _ => patterns::TOO_LARGE.to_owned(),
        },
        (_, Some("items"), Some(Value::Array(_))) => {
            format!(
                "a list of schemas is for older drafts; call it prefixItems, or add {DRAFT_7} to the root"
            )
        }
        (_, Some("type"), Some(found)) => format!(
            "{} is not a type; write string, number, integer, boolean, object, array or null, and for a \
             time, string with the format date-time",
            shortened(&found.to_string())
        ),
        (_, Some("required"), Some(Value::Bool(_) | Value::String(_))) => {
            r#"expected a list of names beside properties, as in "required": ["name"]"#.to_owned()
        }
        (_, Some(keyword @ ("exclusiveMinimum" | "exclusiveMaximum")), Some(Value::Bool(_))) => {
            format!(r#"true and false are for draft 4; write the limit itself, as in "{keyword}": 0"#)
        }
        (Kind::Type { .. }, None, Some(Value::String(_) | Value::Null)) => {
            r#"expected the schema of a field, as in {"type": "string"}"#.to_owned()
        }
        _ => shortened(&error.to_string()),
    };
    let cause = if path.is_empty() { cause } else { format!("{}: {cause}", shortened(path)) };
    SchemaError { cause, pointer: path.to_owned() }
}

/// Returns the error with the longest path. The drafts allow `items` as one of several forms, whose error names no place within.
fn innermost<'a>(error: &'a ValidationError<'a>) -> &'a ValidationError<'a> {
    let Kind::AnyOf { context } = error.kind() else { return error };
    let length = |error: &&ValidationError<'_>| error.instance_path().as_str().len();
    let inner = context.iter().flatten().map(|inner| innermost(inner)).max_by_key(length);
    inner.filter(|inner| length(inner) > length(&error)).unwrap_or(error)
}
