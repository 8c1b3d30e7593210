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
#[derive(Clone)]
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

/// Returns the wrong fields of `after`, without those that broke the same keyword in `before`. If the check `is_lenient`, a union that
/// failed before excuses all that is within it.
pub(crate) fn added(
    validator: &Validator<MeteredJson>,
    before: Option<&Value>,
    after: &Value,
    is_lenient: bool,
) -> Vec<WrongField> {
    let old_errors: Vec<_> =
        before.into_iter().flat_map(|it| validator.iter_errors(MeteredValue::root(it))).collect();
    let new_errors: Vec<_> = validator.iter_errors(MeteredValue::root(after)).collect();
    let [mut before, mut after] = [before.unwrap_or(after), after].map(CheckedDocument::new);
    let (old, new) = (before.find(&old_errors), after.find(&new_errors));
    let mut added = WriteComparison { before, after, is_lenient }.added(&old, &new);
    added.sort_by(|one, other| one.by_path().cmp(&other.by_path()));
    let mut fields: Vec<_> = added.iter().take(FIELDS_COUNT_MAX).map_while(describe).collect();
    fields.dedup();
    fields
}

/// Returns all wrong fields of a document. In place of a union, it has those of the closest alternative.
pub(crate) fn all(validator: &Validator<MeteredJson>, document: &Value) -> Vec<WrongField> {
    let errors: Vec<_> = validator.iter_errors(MeteredValue::root(document)).collect();
    let mut document = CheckedDocument::new(document);
    let (mut waiting, mut fields) = (document.find(&errors), Vec::new());
    while let Some(finding) = waiting.pop() {
        match document.alternatives(finding.error).into_iter().min_by_key(|it| it.distance) {
            Some(closest) => waiting.extend(closest.findings),
            None => fields.extend(describe(&finding)),
        }
    }
    fields
}

struct WriteComparison<'a> {
    before: CheckedDocument<'a>,
    after: CheckedDocument<'a>,
    is_lenient: bool,
}

impl<'a> WriteComparison<'a> {
    fn added(&mut self, old: &[FieldFinding<'a>], new: &[FieldFinding<'a>]) -> Vec<FieldFinding<'a>> {
        // Each old finding excuses one new one: first that of an untouched item, then of a moved one, then of an edited one.
        let old_places: HashMap<_, _> = old.iter().map(|it| ((it.by_path(), it.item), it)).collect();
        let new_places: HashSet<_> = new.iter().map(|it| (it.by_path(), it.item)).collect();
        // The excused findings whose value can have changed, each after its excuse.
        let (mut excused, mut added) = (Vec::new(), Vec::new());
        for finding in new {
            match old_places.get(&(finding.by_path(), finding.item)) {
                Some(&excuse) => excused.extend(finding.item.is_none().then_some((excuse, finding))),
                None => added.push(finding),
            }
        }
        let mut gone: HashMap<_, Vec<_>> = HashMap::new();
        for finding in old.iter().filter(|it| !new_places.contains(&(it.by_path(), it.item))) {
            gone.entry(finding.by_item()).or_default().push(finding);
        }
        added.retain(|&finding| gone.get_mut(&finding.by_item()).and_then(Vec::pop).is_none());
        let edited: HashMap<_, _> = gone.into_values().flatten().map(|it| (it.by_path(), it)).collect();
        let mut result = Vec::new();
        for finding in added {
            match edited.get(&finding.by_path()) {
                Some(&excuse) => excused.push((excuse, finding)),
                None => result.push(finding.clone()),
            }
        }
        if !self.is_lenient && meter::descend() {
            result.extend(excused.into_iter().flat_map(|(old, new)| self.added_in_union(old, new)));
        }
        result
    }

    /// Returns what a write has broken within a union that failed before, too. It passes if it adds nothing to an alternative that
    /// is the closest after it, and no further than the closest was before. Otherwise, any distant alternative could excuse it.
    fn added_in_union(&mut self, old: &FieldFinding<'a>, new: &FieldFinding<'a>) -> Vec<FieldFinding<'a>> {
        let (before, after) = (self.before.alternatives(old.error), self.after.alternatives(new.error));
        let [Some(least_before), Some(least_after)] =
            [&before, &after].map(|all| all.iter().map(|it| it.distance).min())
        else {
            return Vec::new();
        };
        let mut reported = None;
        for (old, new) in before.iter().zip(&after) {
            let is_closest = new.distance == least_after;
            if !is_closest && old.distance != least_before {
                continue;
            }
            let added = self.added(&old.findings, &new.findings);
            if !added.is_empty() {
                reported.get_or_insert(added);
            } else if is_closest && least_after <= least_before {
                return added;
            }
        }
        reported.unwrap_or_else(|| vec![new.clone()])
    }
}

/// How a value fails one alternative of a union.
struct UnionAlternative<'a> {
    /// Whether the value has another type, whether it has another constant, and the number of findings.
    distance: (bool, bool, usize),
    findings: Vec<FieldFinding<'a>>,
}

struct CheckedDocument<'a> {
    document: &'a Value,
    /// The hashes of list items.
    digests: HashMap<*const Value, u64>,
}

impl<'a> CheckedDocument<'a> {
    fn new(document: &'a Value) -> Self {
        Self { document, digests: HashMap::new() }
    }

    fn find(&mut self, errors: &'a [ValidationError<'a>]) -> Vec<FieldFinding<'a>> {
        let mut findings = Vec::new();
        let mut waiting: Vec<_> = errors.iter().collect();
        while let Some(error) = waiting.pop() {
            if let Some(branch) = meant_branch(error) {
                waiting.extend(branch);
                continue;
            }
            let path = error.instance_path().as_str();
            let (route, item) = locate(self.document, path);
            let digest = |item| if meter::spend_on_all(item) { meter::digest(item) } else { 0 };
            let item =
                item.map(|item| *self.digests.entry(ptr::from_ref(item)).or_insert_with(|| digest(item)));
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

    /// Returns nothing unless the error is that of a union.
    fn alternatives(&mut self, error: &'a ValidationError<'a>) -> Vec<UnionAlternative<'a>> {
        let (Kind::AnyOf { context }
        | Kind::OneOfNotValid { context }
        | Kind::OneOfMultipleValid { context }) = error.kind()
        else {
            return Vec::new();
        };
        let is_constant =
            |inner: &ValidationError<'_>| matches!(inner.kind(), Kind::Constant { .. } | Kind::Enum { .. });
        let mut alternatives = Vec::new();
        for branch in context {
            let findings = self.find(branch);
            let distance = (has_other_type(error, branch), branch.iter().any(is_constant), findings.len());
            alternatives.push(UnionAlternative { distance, findings });
        }
        alternatives
    }
}

fn has_other_type(union: &ValidationError<'_>, branch: &[ValidationError<'_>]) -> bool {
    branch.iter().any(|inner| {
        matches!(inner.kind(), Kind::Type { .. })
            && inner.instance_path().as_str() == union.instance_path().as_str()
    })
}

/// Returns the errors of the only alternative with the right type and constants. Generators write each optional field as `anyOf`,
/// whose own error would not name the wrong field inside.
fn meant_branch<'a>(error: &'a ValidationError<'a>) -> Option<&'a [ValidationError<'a>]> {
    let (Kind::AnyOf { context } | Kind::OneOfNotValid { context }) = error.kind() else { return None };
    let mut branches: Vec<_> = context.iter().filter(|branch| !has_other_type(error, branch)).collect();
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

/// Returns what a name adds to a JSON Pointer.
pub(crate) fn pointer_step(name: &str) -> String {
    format!("/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Returns what leads from the path of an error to each of its fields.
fn endings(kind: &Kind) -> Vec<String> {
    match kind {
        Kind::Required { property } => vec![pointer_step(property.as_str().unwrap_or_default())],
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
            unexpected.iter().map(|name| pointer_step(name)).collect()
        }
        Kind::PropertyNames { error } => {
            vec![error.instance().as_str().map(pointer_step).unwrap_or_default()]
        }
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
        Kind::Custom { message, .. } => message.clone(),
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

pub(crate) fn shortened(text: &str) -> String {
    text.char_indices()
        .nth(TEXT_CHARS_MAX)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
