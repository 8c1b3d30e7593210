//! Turns the errors of the library into wrong fields, and leaves out those that the document had before.

use std::collections::{HashMap, HashSet};
use std::ptr;

use jsonschema::error::{TypeKind, ValidationErrorKind as Kind};
use jsonschema::{ValidationError, Validator};
use serde_json::Value;

use crate::meter::{self, MeteredJson, MeteredValue};

/// Most wrong fields that a check returns.
const FIELDS_COUNT_MAX: usize = 100;
/// Longest message or reported path, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// A value that does not fit the schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrongField {
    /// A JSON Pointer to the value, also if it is missing.
    pub path: String,
    /// The keyword of the schema, such as `minimum`.
    pub keyword: String,
    /// What the schema demands. It never quotes the document.
    pub message: String,
}

/// An error of the library, for one field.
struct FieldFinding<'a> {
    error: &'a ValidationError<'a>,
    path: String,
    /// The path without the indexes of lists.
    route: String,
    /// The hash of the innermost list item on the path, by which a moved item is recognized.
    item: Option<u64>,
}

impl FieldFinding<'_> {
    fn by_item(&self) -> (&str, &str, &str, Option<u64>) {
        (&self.route, self.error.kind().keyword(), self.error.schema_path().as_str(), self.item)
    }

    fn by_path(&self) -> (&str, &str, &str) {
        (&self.path, self.error.kind().keyword(), self.error.schema_path().as_str())
    }
}

/// Returns the wrong fields of `after`, without those that broke the same keyword in `before`.
pub(crate) fn added(
    validator: &Validator<MeteredJson>,
    before: Option<&Value>,
    after: &Value,
) -> Vec<WrongField> {
    let old_errors: Vec<_> =
        before.into_iter().flat_map(|it| validator.iter_errors(MeteredValue::root(it))).collect();
    let new_errors: Vec<_> = validator.iter_errors(MeteredValue::root(after)).collect();
    let old = before.map(|before| find(before, &old_errors)).unwrap_or_default();
    let new = find(after, &new_errors);

    // Each old finding excuses one new one: first that of an untouched item, then of a moved one, then of an edited one.
    let old_places: HashSet<_> = old.iter().map(|it| (it.by_path(), it.item)).collect();
    let new_places: HashSet<_> = new.iter().map(|it| (it.by_path(), it.item)).collect();
    let mut added: Vec<_> = new.iter().filter(|it| !old_places.contains(&(it.by_path(), it.item))).collect();
    let mut gone: HashMap<_, Vec<_>> = HashMap::new();
    for finding in old.iter().filter(|it| !new_places.contains(&(it.by_path(), it.item))) {
        gone.entry(finding.by_item()).or_default().push(finding.by_path());
    }
    added.retain(|&finding| gone.get_mut(&finding.by_item()).and_then(Vec::pop).is_none());
    let edited: HashSet<_> = gone.into_values().flatten().collect();
    added.retain(|&finding| !edited.contains(&finding.by_path()));

    added.sort_by_key(|&finding| finding.by_path());
    let mut fields: Vec<_> = added.into_iter().take(FIELDS_COUNT_MAX).map_while(describe).collect();
    fields.dedup();
    fields
}

fn find<'a>(document: &Value, errors: &'a [ValidationError<'a>]) -> Vec<FieldFinding<'a>> {
    let mut findings = Vec::new();
    let mut digests = HashMap::new();
    let mut waiting: Vec<_> = errors.iter().collect();
    while let Some(error) = waiting.pop() {
        if let Some(branch) = meant_branch(error) {
            waiting.extend(branch);
            continue;
        }
        let path = error.instance_path().as_str();
        let (route, item) = locate(document, path);
        let digest = |item| if meter::spend_on_all(item) { meter::digest(item) } else { 0 };
        let item = item.map(|item| *digests.entry(ptr::from_ref(item)).or_insert_with(|| digest(item)));
        for ending in endings(error.kind()) {
            if !meter::allocate(size_of::<FieldFinding<'_>>() + 2 * (path.len() + ending.len())) {
                return Vec::new();
            }
            findings.push(FieldFinding {
                error,
                path: format!("{path}{ending}"),
                route: format!("{route}{ending}"),
                item,
            });
        }
    }
    findings
}

/// Returns the errors of the only alternative with the right type and constants. Generators write each optional field as `anyOf`,
/// whose own error would not name the wrong field inside.
fn meant_branch<'a>(error: &'a ValidationError<'a>) -> Option<&'a [ValidationError<'a>]> {
    let (Kind::AnyOf { context } | Kind::OneOfNotValid { context }) = error.kind() else { return None };
    let is_other_type = |inner: &ValidationError<'_>| {
        matches!(inner.kind(), Kind::Type { .. })
            && inner.instance_path().as_str() == error.instance_path().as_str()
    };
    let mut branches: Vec<_> = context.iter().filter(|branch| !branch.iter().any(is_other_type)).collect();
    if branches.len() > 1 {
        branches.retain(|branch| !branch.iter().any(|inner| matches!(inner.kind(), Kind::Constant { .. })));
    }
    match branches[..] {
        [branch] if !branch.is_empty() => Some(branch.as_slice()),
        _ => None,
    }
}

/// Returns a path without the indexes of lists, and the innermost list item on it.
fn locate<'a>(document: &'a Value, path: &str) -> (String, Option<&'a Value>) {
    let mut route = String::new();
    let mut item = None;
    let mut value = document;
    for segment in path.split('/').skip(1) {
        route.push('/');
        if value.is_array() {
            value = &value[segment.parse().unwrap_or(usize::MAX)];
            item = Some(value);
        } else {
            value = &value[segment.replace("~1", "/").replace("~0", "~")];
            route.push_str(segment);
        }
    }
    (route, item)
}

/// Returns what leads from the path of an error to each of its fields.
fn endings(kind: &Kind) -> Vec<String> {
    let ending = |name: &str| format!("/{}", name.replace('~', "~0").replace('/', "~1"));
    match kind {
        Kind::Required { property } => vec![ending(property.as_str().unwrap_or_default())],
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
            unexpected.iter().map(|name| ending(name)).collect()
        }
        Kind::PropertyNames { error } => vec![error.instance().as_str().map(ending).unwrap_or_default()],
        _ => vec![String::new()],
    }
}

fn describe(finding: &FieldFinding<'_>) -> Option<WrongField> {
    let kind = finding.error.kind();
    let message = match kind {
        Kind::Required { .. } => "is required".to_owned(),
        Kind::AdditionalProperties { .. } | Kind::UnevaluatedProperties { .. } | Kind::FalseSchema => {
            "is not allowed".to_owned()
        }
        Kind::PropertyNames { .. } => "is not allowed as a name".to_owned(),
        Kind::Type { kind: TypeKind::Single(wanted) } => format!("must be of type {wanted}"),
        Kind::Type { kind: TypeKind::Multiple(wanted) } => {
            format!("must be of type {}", Vec::from_iter(wanted.iter().map(|it| it.to_string())).join(" or "))
        }
        Kind::Constant { expected_value } => format!("must be {expected_value}"),
        Kind::Enum { options } => format!("must be one of {options}"),
        Kind::Minimum { limit } => format!("must be at least {limit}"),
        Kind::Maximum { limit } => format!("must be at most {limit}"),
        Kind::Pattern { pattern } => format!("must match {pattern}"),
        Kind::Format { format } => format!("must have the format {format}"),
        Kind::AdditionalItems { .. } | Kind::UnevaluatedItems { .. } => {
            "has items that are not allowed".to_owned()
        }
        _ => finding.error.masked_with("the value").to_string(),
    };
    meter::allocate(message.len()).then(|| WrongField {
        path: shortened(&finding.path),
        keyword: kind.keyword().to_owned(),
        message: shortened(&message),
    })
}

/// Describes why a schema does not compile.
pub(crate) fn mistake(error: &ValidationError<'_>) -> String {
    let cause = match error.kind() {
        // Its syntax was checked before.
        Kind::Format { format } if format == "regex" => {
            "the pattern is too large, or not supported".to_owned()
        }
        _ => shortened(&error.to_string()),
    };
    match error.instance_path().as_str() {
        "" => cause,
        path => format!("{}: {cause}", shortened(path)),
    }
}

fn shortened(text: &str) -> String {
    text.char_indices()
        .nth(TEXT_CHARS_MAX)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
