//! Checks documents against a JSON Schema, within limits of time and memory.
//!
//! The library `jsonschema` decides what fits, but has no such limits. So `shape` refuses a schema that could do much work without
//! reading the document, and `meter` counts each read. `findings` turns the errors of the library into wrong fields.
//!
//! This is a crate of its own, so that the library's generic code is not compiled again with each change of the node.

mod findings;
mod meter;
mod shape;
#[cfg(test)]
mod tests;

use std::{fmt, thread};

use jsonschema::{PatternOptions, Validator};
use serde_json::Value;

pub use crate::findings::WrongField;
use crate::meter::{MeteredJson, MeteredValue, ReadPrices};

/// Largest schema as compact JSON, in bytes.
const SCHEMA_BYTES_MAX: usize = 64 * 1024;
/// Most memory for the compiled patterns of a schema, in bytes. Each gets an equal share.
const PATTERNS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Most memory for the cache of one pattern, in bytes.
const PATTERN_CACHE_BYTES_MAX: usize = 1024 * 1024;
/// The stack for compiling, in bytes. The library recurses through several references, each with a nested schema.
const COMPILER_STACK_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of JSON whose parsing counts as one step.
const PARSED_BYTES_PER_STEP: usize = 2;

/// Why a JSON Schema cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the schema is not valid: {0}")]
pub struct SchemaError(String);

/// A JSON Schema that is ready for checks.
pub struct CompiledSchema {
    validator: Validator<MeteredJson>,
    prices: ReadPrices,
}

impl fmt::Debug for CompiledSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CompiledSchema").finish_non_exhaustive()
    }
}

impl CompiledSchema {
    /// Compiles a schema, which can take a second.
    ///
    /// # Errors
    /// When the schema is not valid, refers to another file, or exceeds a limit.
    pub fn new(schema: &Value) -> Result<Self, SchemaError> {
        let compiled = thread::scope(|scope| {
            let builder = thread::Builder::new().stack_size(COMPILER_STACK_BYTES);
            let compiler = builder.spawn_scoped(scope, || Self::compile(schema));
            let compiler = compiler.map_err(|error| format!("no thread can compile it: {error}"))?;
            compiler.join().unwrap_or_else(|_| Err("its compiler has panicked".to_owned()))
        });
        compiled.map_err(SchemaError)
    }

    fn compile(schema: &Value) -> Result<Self, String> {
        // Unknown keywords are ignored, so the response of a GET would be a schema that allows everything.
        if !schema.is_object() || schema.get("schema").is_some() {
            return Err(r#"expected the schema itself, as in {"required":["name"]}"#.to_owned());
        }
        let bytes = schema.to_string().len();
        if bytes > SCHEMA_BYTES_MAX {
            return Err(format!("it has {bytes} bytes, but at most {SCHEMA_BYTES_MAX} are possible"));
        }
        let (prices, patterns_count) = shape::survey(schema)?;
        let patterns = PatternOptions::regex()
            .size_limit(PATTERNS_BYTES_MAX / patterns_count.max(1))
            .dfa_size_limit(PATTERN_CACHE_BYTES_MAX);
        let options = jsonschema::options_for::<MeteredJson>()
            .offline()
            .with_pattern_options(patterns)
            .should_validate_formats(true)
            // This format would compile the text of a client.
            .with_format("regex", |_: &str| true);
        let validator = options.build(schema).map_err(|error| findings::mistake(&error))?;
        Ok(Self { validator, prices })
    }

    /// Returns the first wrong fields of `after` that `before` does not have, sorted by path. Both are JSON texts.
    ///
    /// Subtracts its work from `steps`, of which one is about one read of a value. Returns `None` if they are not enough, or if the
    /// check needs too much memory.
    pub fn check(&self, before: Option<&str>, after: &str, steps: &mut u64) -> Option<Vec<WrongField>> {
        meter::run(self.prices, steps, || {
            let after = parse(after)?;
            if self.validator.is_valid(MeteredValue::root(&after)) {
                return Some(Vec::new());
            }
            let before = if let Some(json) = before { Some(parse(json)?) } else { None };
            Some(findings::added(&self.validator, before.as_ref(), &after))
        })
    }
}

fn parse(json: &str) -> Option<Value> {
    if !meter::spend(json.len() / PARSED_BYTES_PER_STEP) {
        return None;
    }
    let mut document: Value = serde_json::from_str(json).ok()?;
    document.as_object_mut()?.values_mut().for_each(untag);
    Some(document)
}

/// Replaces tagged values by their content, as filters do. So `inc` does not change the type of a field.
fn untag(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(untag),
        Value::Object(members) => {
            let is_tag = |(key, content): (&String, &Value)| match key.as_str() {
                "$counter" => content.is_number(),
                "$text" | "$bytes" | "$timestamp" => content.is_string(),
                _ => false,
            };
            if members.len() == 1 && members.iter().all(is_tag) {
                *value = members.values_mut().next().map(Value::take).unwrap_or_default();
            } else {
                members.values_mut().for_each(untag);
            }
        }
        _ => {}
    }
}
