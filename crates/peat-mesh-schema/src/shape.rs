//! Limits the work that a schema can cause for one value, which the meter does not see, and sets the prices of reads.
//!
//! `$ref`, `allOf` and their like apply further schemas to the same value. These must be few, and have no cycle. A schema can still
//! refer to itself for a field or an item.

use std::collections::{BTreeSet, HashMap};
use std::ptr;

use jsonschema::Draft;
use jsonschema_regex::is_valid_ecma_regex;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::findings::{pointer_step, shortened};
use crate::meter::ReadPrices;
use crate::patterns::ParsedPattern;
use crate::spelling::{self, LoosePatterns};

/// Largest schema as compact JSON, in bytes.
const SCHEMA_BYTES_MAX: usize = 64 * 1024;
/// Deepest nesting of objects and lists in a schema, in levels.
const DEPTH_LEVELS_MAX: usize = 64;
/// Longest chain of schemas for one value, in levels.
const CHAIN_LEVELS_MAX: usize = 16;
/// Most schemas and required names for one value, with all references expanded.
const CONDITIONS_COUNT_MAX: usize = 2_000;
/// Most different patterns of a schema.
const PATTERNS_COUNT_MAX: usize = 64;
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

/// What the survey has found in a schema that is within the limits.
pub(crate) struct SchemaOutline<'a> {
    pub(crate) prices: ReadPrices,
    pub(crate) patterns_count: usize,
    pub(crate) loose: LoosePatterns,
    /// The root, and all that it can apply to a part of a document.
    pub(crate) schemas: Vec<&'a Value>,
}

/// Returns the outline of a schema, or the place where it exceeds a limit.
pub(crate) fn survey(root: &Value) -> Result<SchemaOutline<'_>, String> {
    // Unknown keywords are ignored, so the response of a GET would be a schema that allows everything.
    if !root.is_object() || root.get("schema").is_some() {
        return Err(r#"expected the schema itself, as in {"required":["name"]}"#.to_owned());
    }
    let bytes = root.to_string().len();
    if bytes > SCHEMA_BYTES_MAX {
        return Err(format!(
            "it has {bytes} bytes, but at most {SCHEMA_BYTES_MAX} are possible; leave out descriptions, or share parts with $ref"
        ));
    }
    let is_draft_4 = root["$schema"].as_str().is_some_and(|uri| uri.contains("draft-04"));
    let mut survey = SchemaSurvey {
        root,
        id_keyword: if is_draft_4 { "id" } else { "$id" },
        inner_base: None,
        waiting: vec![root],
        known: HashMap::new(),
        patterns: BTreeSet::new(),
        prices: ReadPrices::default(),
        loose: LoosePatterns::default(),
        schemas: Vec::new(),
    };
    survey.scan(root, 0, 0)?;
    while let Some(schema) = survey.waiting.pop() {
        let steps = survey.expand(schema, 0)?.conditions_count / CONDITIONS_PER_STEP;
        survey.prices.value_steps = survey.prices.value_steps.max(steps);
    }
    let SchemaSurvey { prices, patterns, loose, schemas, .. } = survey;
    Ok(SchemaOutline { prices, patterns_count: patterns.len(), loose, schemas })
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
    /// The value of a keyword through which a reference could be relative to something else than the root.
    inner_base: Option<&'a Value>,
    waiting: Vec<&'a Value>,
    known: HashMap<*const Value, SchemaExpansion>,
    patterns: BTreeSet<&'a str>,
    prices: ReadPrices,
    loose: LoosePatterns,
    schemas: Vec<&'a Value>,
}

impl<'a> SchemaSurvey<'a> {
    /// Visits all of the JSON, because a reference can make a schema of any part.
    fn scan(&mut self, value: &'a Value, level: usize, path_bytes: usize) -> Result<(), String> {
        if level > DEPTH_LEVELS_MAX {
            return self.refuse(
                value,
                &format!("the schema has more than {DEPTH_LEVELS_MAX} levels; move parts to $defs"),
            );
        }
        self.note_copy(path_bytes + value.as_str().map_or(0, str::len));
        let base =
            [&value[self.id_keyword], &value["$schema"]].into_iter().find(|it| level > 0 && it.is_string());
        self.inner_base = self.inner_base.or(base);
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.scan(item, level + 1, path_bytes)),
            Value::Object(members) => {
                members.iter().try_for_each(|(name, it)| self.scan(it, level + 1, path_bytes + name.len()))
            }
            _ => Ok(()),
        }
    }

    fn refuse<T>(&self, part: &Value, cause: &str) -> Result<T, String> {
        let place = place(self.root, part);
        Err(if place.is_empty() { cause.to_owned() } else { format!("{place}: {cause}") })
    }

    /// Notes that an error can copy this much of the schema.
    fn note_copy(&mut self, bytes: usize) {
        self.prices.error_bytes = self.prices.error_bytes.max(ERROR_BYTES + bytes);
    }

    fn expand(&mut self, schema: &'a Value, level: usize) -> Result<SchemaExpansion, String> {
        let known = self.known.get(&ptr::from_ref(schema)).copied();
        if level + known.map_or(1, |known| known.levels) > CHAIN_LEVELS_MAX {
            return self.refuse(schema, &format!(
                "the references and subschemas for one value form a cycle, or a chain of more than {CHAIN_LEVELS_MAX}; \
                 a schema can refer to itself only for a field or an item"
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
            return self.refuse(schema, &format!(
                "with its references expanded, it has more than {CONDITIONS_COUNT_MAX} conditions for one value; \
                 use enum for constants, or fewer alternatives"
            ));
        }
        self.note_patterns(schema)?;
        self.waiting.extend(FOR_PARTS.into_iter().flat_map(|keyword| entries(schema, keyword)));
        self.known.insert(ptr::from_ref(schema), own);
        self.schemas.push(schema);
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
        if let Some(dynamic) = schema.get("$dynamicRef").or(schema.get("$recursiveRef")) {
            return self.refuse(dynamic, "$dynamicRef and $recursiveRef are not supported; use $ref");
        }
        let Some(reference) = schema["$ref"].as_str() else { return Ok(None) };
        let id = self.id_keyword;
        let Some(target) = referenced(self.root, schema) else {
            // TypeBox refers to a recursive type by its id.
            let remedy = match find(self.root, &|part| part[id] == reference) {
                Some(path) => format!("write \"#{}\", and remove the {id} there", shortened(&path)),
                None => "copy the schema that it refers to into $defs, and write a path such as \
                     \"#/$defs/address\""
                    .to_owned(),
            };
            let cause = format!(
                "{:?} is not a path in this schema, and the node does not fetch other schemas; {remedy}",
                shortened(reference)
            );
            return self.refuse(&schema["$ref"], &cause);
        };
        match self.inner_base {
            Some(base) => self
                .refuse(base, &format!("with $ref, only the root can have {id} or $schema; remove this one")),
            None => Ok(Some(target)),
        }
    }

    fn note_patterns(&mut self, schema: &'a Value) -> Result<(), String> {
        if let Some(pattern) = schema["pattern"].as_str() {
            self.parse(pattern, &schema["pattern"], false)?;
        }
        let mut passes = 0_usize;
        for (pattern, part) in schema["patternProperties"].as_object().into_iter().flatten() {
            let parsed = self.parse(pattern, part, true)?;
            // The library matches these itself.
            if parsed.has_lookaround {
                return self.refuse(
                    part,
                    "this pattern cannot have a lookaround; check the names with propertyNames",
                );
            }
            passes = passes.saturating_add(parsed.states_count);
        }
        self.prices.name_passes = self.prices.name_passes.max(passes);
        Ok(())
    }

    /// `part` is the value of `pattern`, or the member of `patternProperties` whose name is the pattern.
    fn parse(&mut self, pattern: &'a str, part: &Value, is_name: bool) -> Result<ParsedPattern, String> {
        self.patterns.insert(pattern);
        if self.patterns.len() > PATTERNS_COUNT_MAX {
            let cause = format!(
                "the schema has more than {PATTERNS_COUNT_MAX} different patterns; replace some with format or enum"
            );
            return self.refuse(part, &cause);
        }
        let must_be_strict = match Draft::default().detect(self.root) {
            Draft::Draft4 => !is_name,
            draft => draft <= Draft::Draft7,
        };
        // What the library takes stays as it is, so that stored schemas keep their meaning.
        if (!must_be_strict || is_valid_ecma_regex(pattern))
            && let Ok(parsed) = ParsedPattern::new(pattern)
        {
            return Ok(parsed);
        }
        let strict = spelling::strict(pattern);
        let parsed = ParsedPattern::new(&strict).or_else(|cause| self.refuse(part, &cause))?;
        if strict != pattern {
            let places = if is_name { &mut self.loose.names } else { &mut self.loose.values };
            places.insert(ptr::from_ref(part), strict);
        }
        Ok(parsed)
    }
}

/// Returns the part of the root to which the `$ref` of a schema leads.
pub(crate) fn referenced<'a>(root: &'a Value, schema: &Value) -> Option<&'a Value> {
    root.pointer(&percent_decode_str(schema["$ref"].as_str()?.strip_prefix('#')?).decode_utf8_lossy())
}

/// Returns the JSON Pointer to a part of the root, for a message.
pub(crate) fn place(root: &Value, part: &Value) -> String {
    shortened(&find(root, &|other| ptr::eq(other, part)).unwrap_or_default())
}

/// Returns the JSON Pointer to the first wanted value.
fn find(value: &Value, is_wanted: &dyn Fn(&Value) -> bool) -> Option<String> {
    match value {
        _ if is_wanted(value) => Some(String::new()),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(index, item)| Some(format!("/{index}{}", find(item, is_wanted)?))),
        Value::Object(members) => {
            members.iter().find_map(|(name, it)| find(it, is_wanted).map(|rest| pointer_step(name) + &rest))
        }
        _ => None,
    }
}

/// Returns the schemas, or the lists of names, of a keyword.
pub(crate) fn entries<'a>(schema: &'a Value, keyword: &str) -> Vec<&'a Value> {
    match schema.get(keyword) {
        Some(Value::Object(named)) if WITH_NAMES.contains(&keyword) => named.values().collect(),
        Some(Value::Array(listed)) => listed.iter().collect(),
        single => single.into_iter().collect(),
    }
}
