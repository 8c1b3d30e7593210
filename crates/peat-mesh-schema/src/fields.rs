//! Lists the fields that a schema names, for forms and imports. The list is a hint: only a check says what fits.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::shape::{entries, referenced};

/// Levels of objects whose fields are listed.
const LEVELS_COUNT: usize = 2;
/// The list ends when it has cost this many bytes and visited schemas. References can multiply both.
const COST_MAX: usize = 4 * 1024 * 1024;

/// A field that a schema names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaField {
    /// The key in the document.
    pub name: String,
    /// The types that the schema names for it, such as `string` and `null`.
    pub types: Vec<String>,
    /// Such as `date`.
    pub format: Option<String>,
    /// The values in `enum` and `const`.
    pub options: Vec<Value>,
    /// The value of `default`.
    pub default: Option<Value>,
    /// Whether each alternative of the schema requires the field.
    pub is_required: bool,
    /// The fields of an object in the document itself. Empty for deeper objects.
    pub fields: Vec<SchemaField>,
}

/// Returns the fields by name. The schema must have passed the survey, which rules out cycles.
pub(crate) fn list(root: &Value) -> Vec<SchemaField> {
    FieldLister { root, cost: 0 }.fields(&[root], LEVELS_COUNT)
}

struct FieldLister<'a> {
    root: &'a Value,
    cost: usize,
}

impl<'a> FieldLister<'a> {
    /// Returns the schemas that apply whenever this one does.
    fn conjoined(&self, schema: &'a Value) -> impl Iterator<Item = &'a Value> + use<'a> {
        entries(schema, "allOf").into_iter().chain(referenced(self.root, schema))
    }

    /// Returns these schemas, and all that they apply or offer for the same value.
    fn applied(&mut self, schemas: &[&'a Value]) -> Vec<&'a Value> {
        let (mut all, mut done_count) = (schemas.to_vec(), 0);
        while let Some(&schema) = all.get(done_count) {
            all.extend(
                self.conjoined(schema).chain(entries(schema, "anyOf")).chain(entries(schema, "oneOf")),
            );
            done_count += 1;
        }
        self.cost += all.len();
        all
    }

    fn required(&self, schema: &'a Value) -> BTreeSet<&'a str> {
        let mut names: BTreeSet<_> =
            entries(schema, "required").into_iter().filter_map(Value::as_str).collect();
        names.extend(self.conjoined(schema).flat_map(|inner| self.required(inner)));
        for keyword in ["anyOf", "oneOf"] {
            names.extend(self.required_by_all(&entries(schema, keyword)));
        }
        names
    }

    fn required_by_all(&self, alternatives: &[&'a Value]) -> BTreeSet<&'a str> {
        // `null` beside an object makes the object optional, not its fields.
        let objects =
            alternatives.iter().filter(|it| it["type"].as_str().is_none_or(|name| name == "object"));
        objects.map(|&it| self.required(it)).reduce(|common, names| &common & &names).unwrap_or_default()
    }

    fn fields(&mut self, schemas: &[&'a Value], levels_count: usize) -> Vec<SchemaField> {
        if levels_count == 0 {
            return Vec::new();
        }
        let required = self.required_by_all(schemas);
        let holders = self.applied(schemas);
        let named = holders.iter().filter_map(|&schema| schema["properties"].as_object()).flatten();
        let mut names: BTreeSet<_> =
            named.filter(|(_, it)| **it != false).map(|(name, _)| name.as_str()).collect();
        names.extend(required.iter().copied());
        let mut fields = Vec::new();
        for name in names {
            self.cost += name.len() + holders.len();
            if self.cost > COST_MAX {
                break;
            }
            let own: Vec<_> = holders.iter().filter_map(|&schema| schema["properties"].get(name)).collect();
            fields.push(self.field(name, &own, required.contains(name), levels_count));
        }
        fields
    }

    fn field(
        &mut self,
        name: &str,
        own: &[&'a Value],
        is_required: bool,
        levels_count: usize,
    ) -> SchemaField {
        let all = self.applied(own);
        let first = |keyword: &str| all.iter().find_map(|&schema| schema.get(keyword));
        let (mut options, mut seen) = (Vec::new(), BTreeSet::new());
        for option in
            all.iter().flat_map(|&schema| entries(schema, "enum").into_iter().chain(schema.get("const")))
        {
            let json = option.to_string();
            self.cost += size_of::<Value>() * json.len();
            if self.cost > COST_MAX {
                break;
            }
            options.extend(seen.insert(json).then(|| option.clone()));
        }
        let types = all.iter().flat_map(|&schema| entries(schema, "type")).filter_map(Value::as_str);
        let types: BTreeSet<_> = types.chain(options.contains(&Value::Null).then_some("null")).collect();
        let (format, default) = (first("format"), first("default"));
        self.cost += format.into_iter().chain(default).map(|it| it.to_string().len()).sum::<usize>();
        SchemaField {
            name: name.to_owned(),
            types: types.into_iter().map(str::to_owned).collect(),
            format: format.and_then(Value::as_str).map(str::to_owned),
            options,
            default: default.cloned(),
            is_required,
            fields: self.fields(own, levels_count - 1),
        }
    }
}
