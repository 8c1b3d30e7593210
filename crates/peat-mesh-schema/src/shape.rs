//! Limits the work that a schema can cause for one value, which the meter does not see, and sets the prices of reads.
//!
//! `$ref`, `allOf` and their like apply further schemas to the same value. These must be few, and have no cycle. A schema can still
//! refer to itself for a field or an item.

use std::collections::{BTreeSet, HashMap};
use std::ptr;

use percent_encoding::percent_decode_str;
use regex_syntax::hir::{Hir, HirKind};
use serde_json::Value;

use crate::meter::ReadPrices;

/// Deepest nesting of objects and lists in a schema, in levels.
const DEPTH_LEVELS_MAX: usize = 64;
/// Longest chain of schemas for one value, in levels.
const CHAIN_LEVELS_MAX: usize = 16;
/// Most schemas and required names for one value, with all references expanded.
const CONDITIONS_COUNT_MAX: usize = 2_000;
/// Most different patterns of a schema.
const PATTERNS_COUNT_MAX: usize = 64;
/// Largest pattern with its repetitions written out, in characters.
const PATTERN_STATES_COUNT_MAX: usize = 10_000;
/// Conditions that take one step if they do not read their value.
const CONDITIONS_PER_STEP: usize = 16;
/// The memory of an error without its texts, in bytes (estimated).
const ERROR_BYTES: usize = 512;
/// The memory of parsed JSON for each byte of its text (estimated).
const PARSED_BYTES_FACTOR: usize = 32;

/// Keywords with schemas for the same value.
const FOR_SAME_VALUE: [&str; 9] =
    ["allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependentSchemas", "dependencies"];
/// Keywords with schemas for fields, names or items.
const FOR_PARTS: [&str; 10] = [
    "properties",
    "patternProperties",
    "additionalProperties",
    "unevaluatedProperties",
    "propertyNames",
    "items",
    "prefixItems",
    "additionalItems",
    "unevaluatedItems",
    "contains",
];
/// Keywords whose entries have names.
const WITH_NAMES: [&str; 5] =
    ["properties", "patternProperties", "dependentSchemas", "dependencies", "dependentRequired"];

/// Returns the prices of reads under a schema and the number of its patterns, or the limit that it exceeds.
pub(crate) fn survey(root: &Value) -> Result<(ReadPrices, usize), String> {
    let is_draft_4 = root["$schema"].as_str().is_some_and(|uri| uri.contains("draft-04"));
    let mut survey = SchemaSurvey {
        root,
        id_keyword: if is_draft_4 { "id" } else { "$id" },
        has_inner_base: false,
        waiting: vec![root],
        known: HashMap::new(),
        patterns: BTreeSet::new(),
        prices: ReadPrices::default(),
    };
    survey.scan(root, 0, 0)?;
    while let Some(schema) = survey.waiting.pop() {
        let steps = survey.expand(schema, 0)?.conditions_count / CONDITIONS_PER_STEP;
        survey.prices.value_steps = survey.prices.value_steps.max(steps);
    }
    Ok((survey.prices, survey.patterns.len()))
}

/// What a schema applies to one value.
#[derive(Clone, Copy)]
struct SchemaExpansion {
    conditions_count: usize,
    levels: usize,
}

struct SchemaSurvey<'a> {
    root: &'a Value,
    id_keyword: &'static str,
    /// Whether a reference could be relative to something else than the root.
    has_inner_base: bool,
    waiting: Vec<&'a Value>,
    known: HashMap<*const Value, SchemaExpansion>,
    patterns: BTreeSet<&'a str>,
    prices: ReadPrices,
}

impl<'a> SchemaSurvey<'a> {
    /// Visits all of the JSON, because a reference can make a schema of any part.
    fn scan(&mut self, value: &Value, level: usize, path_bytes: usize) -> Result<(), String> {
        if level > DEPTH_LEVELS_MAX {
            return Err(format!("it has more than {DEPTH_LEVELS_MAX} levels"));
        }
        self.note_copy(path_bytes + value.as_str().map_or(0, str::len));
        self.has_inner_base |=
            level > 0 && (value[self.id_keyword].is_string() || value["$schema"].is_string());
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.scan(item, level + 1, path_bytes)),
            Value::Object(members) => {
                members.iter().try_for_each(|(name, it)| self.scan(it, level + 1, path_bytes + name.len()))
            }
            _ => Ok(()),
        }
    }

    /// Notes that an error can copy this much of the schema.
    fn note_copy(&mut self, bytes: usize) {
        self.prices.error_bytes = self.prices.error_bytes.max(ERROR_BYTES + bytes);
    }

    fn expand(&mut self, schema: &'a Value, level: usize) -> Result<SchemaExpansion, String> {
        let known = self.known.get(&ptr::from_ref(schema)).copied();
        if level + known.map_or(1, |known| known.levels) > CHAIN_LEVELS_MAX {
            return Err(format!(
                "the references and subschemas for one value form a cycle, or a chain of more than {CHAIN_LEVELS_MAX}"
            ));
        }
        if let Some(known) = known {
            return Ok(known);
        }
        let mut own = SchemaExpansion { conditions_count: self.own_conditions(schema), levels: 1 };
        // These two run the subschemas again, to learn what they have evaluated.
        let is_repeated = schema.get("unevaluatedProperties").or(schema.get("unevaluatedItems")).is_some();
        let target = self.target(schema)?;
        for applied in FOR_SAME_VALUE.into_iter().flat_map(|keyword| entries(schema, keyword)).chain(target) {
            let inner = self.expand(applied, level + 1)?;
            own.conditions_count += inner.conditions_count * if is_repeated { 2 } else { 1 };
            own.levels = own.levels.max(inner.levels + 1);
        }
        if own.conditions_count > CONDITIONS_COUNT_MAX {
            return Err(format!(
                "with its references expanded, it has more than {CONDITIONS_COUNT_MAX} conditions for one value"
            ));
        }
        self.note_patterns(schema)?;
        self.waiting.extend(FOR_PARTS.into_iter().flat_map(|keyword| entries(schema, keyword)));
        self.known.insert(ptr::from_ref(schema), own);
        Ok(own)
    }

    fn own_conditions(&mut self, schema: &Value) -> usize {
        let lists =
            ["dependentRequired", "dependencies"].into_iter().flat_map(|keyword| entries(schema, keyword));
        let names_count: usize =
            lists.chain(schema.get("required")).filter_map(Value::as_array).map(Vec::len).sum();
        // The error of `not` has a copy of its schema.
        let copied_bytes = schema.get("not").map_or(0, |not| not.to_string().len() * PARSED_BYTES_FACTOR);
        self.note_copy(copied_bytes);
        1 + names_count + copied_bytes / ERROR_BYTES
    }

    /// Returns the schema to which this one refers.
    fn target(&self, schema: &Value) -> Result<Option<&'a Value>, String> {
        if schema.get("$dynamicRef").or(schema.get("$recursiveRef")).is_some() {
            return Err("$dynamicRef and $recursiveRef are not supported; use $ref".to_owned());
        }
        let Some(reference) = schema["$ref"].as_str() else { return Ok(None) };
        if self.has_inner_base {
            return Err(format!("with $ref, only the root can have {} or $schema", self.id_keyword));
        }
        let pointer =
            reference.strip_prefix('#').map(|pointer| percent_decode_str(pointer).decode_utf8_lossy());
        pointer.and_then(|pointer| self.root.pointer(&pointer)).map(Some).ok_or_else(|| {
            format!("$ref {reference:?} is no path in this schema, such as \"#/$defs/address\"; nothing is fetched")
        })
    }

    fn note_patterns(&mut self, schema: &'a Value) -> Result<(), String> {
        if let Some(pattern) = schema["pattern"].as_str() {
            self.prices.string_passes = self.passes(pattern)?.max(self.prices.string_passes);
        }
        let mut passes = 0_usize;
        for (pattern, _) in schema["patternProperties"].as_object().into_iter().flatten() {
            passes = passes.saturating_add(self.passes(pattern)?);
        }
        self.prices.name_passes = self.prices.name_passes.max(passes);
        Ok(())
    }

    /// Returns how often a pattern can compare one byte.
    fn passes(&mut self, pattern: &'a str) -> Result<usize, String> {
        self.patterns.insert(pattern);
        if self.patterns.len() > PATTERNS_COUNT_MAX {
            return Err(format!("it has more than {PATTERNS_COUNT_MAX} different patterns"));
        }
        let translated = jsonschema_regex::to_standard_regex(pattern).ok();
        match translated.and_then(|text| regex_syntax::parse(&text).ok()).as_ref().map(states_count) {
            Some(count @ ..=PATTERN_STATES_COUNT_MAX) => Ok(count),
            Some(_) => {
                Err(format!("the pattern {pattern:?} is too large; use maxLength instead of repetitions"))
            }
            None => Err(format!(
                "the pattern {pattern:?} is no regular expression, or has a lookaround or a backreference"
            )),
        }
    }
}

/// Returns the schemas, or the lists of names, of a keyword.
fn entries<'a>(schema: &'a Value, keyword: &str) -> Vec<&'a Value> {
    match schema.get(keyword) {
        Some(Value::Object(named)) if WITH_NAMES.contains(&keyword) => named.values().collect(),
        Some(Value::Array(listed)) => listed.iter().collect(),
        single => single.into_iter().collect(),
    }
}

/// Returns the size of a pattern with its repetitions written out. A match can be in all these states at once.
fn states_count(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(repeated) => {
            states_count(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        other => other.subs().iter().map(states_count).fold(0, usize::saturating_add).max(1),
    }
}
