//! Checks documents against a JSON Schema, within limits of time and memory.
//!
//! The library `jsonschema` decides what fits, but has no such limits. So `shape` refuses a schema that could do much work without
//! reading the document, and `meter` counts each read. `findings` turns the errors of the library into wrong fields.
//! `patterns` and `lookaround` count the work of regular expressions, and `spelling` rewrites loose ones. `mistakes`, `review` and `keys`
//! tell an admin what is wrong with a schema, and `fields` lists what it names.
//!
//! This is a crate of its own, so that the library's generic code is not compiled again with each change of the node.

mod fields;
mod findings;
mod keys;
mod lookaround;
mod meter;
mod mistakes;
mod patterns;
mod review;
mod shape;
mod spelling;
#[cfg(test)]
mod tests;

use std::{fmt, thread};

use jsonschema::Validator;
use serde_json::{Value, json};

pub use crate::fields::SchemaField;
pub use crate::findings::WrongField;
pub use crate::keys::repeated_key;
use crate::meter::{MeteredJson, MeteredValue, ReadPrices};
pub use crate::review::SchemaReview;

/// The stack for compiling, in bytes. The library recurses through several references, each with a nested schema.
const COMPILER_STACK_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of JSON whose parsing counts as one step.
const PARSED_BYTES_PER_STEP: usize = 2;

/// Why a JSON Schema cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the schema is not valid: {cause}")]
pub struct SchemaError {
    cause: String,
    pointer: String,
}

impl SchemaError {
    fn of_whole(cause: String) -> Self {
        Self { cause, pointer: String::new() }
    }

    /// Returns a JSON Pointer to the mistake in the schema. It is empty if the place is not known.
    #[must_use]
    pub fn pointer(&self) -> &str {
        &self.pointer
    }
}

/// A JSON Schema that is ready for checks.
pub struct CompiledSchema {
    validator: Validator<MeteredJson>,
    prices: ReadPrices,
    is_lenient: bool,
    fields: Vec<SchemaField>,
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
        Self::on_large_stack(schema, false)
    }

    /// Compiles a schema with its meaning from version 0.4. [`SchemaReview::LENIENT`] has the differences.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn lenient(schema: &Value) -> Result<Self, SchemaError> {
        Self::on_large_stack(schema, true)
    }

    fn on_large_stack(schema: &Value, is_lenient: bool) -> Result<Self, SchemaError> {
        thread::scope(|scope| {
            let builder = thread::Builder::new().stack_size(COMPILER_STACK_BYTES);
            let compiler = builder.spawn_scoped(scope, || Self::compile(schema, is_lenient));
            let compiler = compiler
                .map_err(|error| SchemaError::of_whole(format!("no thread can compile it: {error}")))?;
            compiler
                .join()
                .unwrap_or_else(|_| Err(SchemaError::of_whole("its compiler has panicked".to_owned())))
        })
    }

    fn compile(schema: &Value, is_lenient: bool) -> Result<Self, SchemaError> {
        let outline = shape::survey(schema).map_err(SchemaError::of_whole)?;
        let describe = |error| mistakes::describe(schema, &error);
        // This format would compile the text of a client.
        let mut options =
            patterns::metered_options(schema, outline.patterns_count).with_format("regex", |_: &str| true);
        for name in review::newer_formats(schema, &outline.schemas).filter(|_| !is_lenient) {
            let newest = patterns::options(0).build(&json!({ "format": name })).map_err(describe)?;
            options = options
                .with_format(name, move |text: &str| newest.is_valid(MeteredValue::root(&Value::from(text))));
        }
        let validator = options.build(&outline.loose.replaced(schema)).map_err(describe)?;
        Ok(Self { validator, prices: outline.prices, is_lenient, fields: fields::list(schema) })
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
            Some(findings::added(&self.validator, before.as_ref(), &after, self.is_lenient))
        })
    }

    /// Returns all wrong fields of a JSON text, in any order, and within a union those of the closest alternative. `steps` and
    /// `None` are as for [`check`](Self::check).
    pub fn all_wrong_fields(&self, json: &str, steps: &mut u64) -> Option<Vec<WrongField>> {
        meter::run(self.prices, steps, || Some(findings::all(&self.validator, &parse(json)?)))
    }

    /// Returns the fields that the schema names, sorted by name.
    pub fn fields(&self) -> &[SchemaField] {
        &self.fields
    }
}

fn parse(json: &str) -> Option<Value> {
    if !meter::spend(json.len() / PARSED_BYTES_PER_STEP) {
        return None;
    }
    let mut document: Value = serde_json::from_str(json).ok()?;
    // The library compares objects member by member, and serde_json's feature `preserve_order` would keep any order.
    document.sort_all_objects();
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
