//! Notes that tell why a query has found nothing, such as a text that is compared with a time.
//!
//! A note names parts of the filter and types, and never a value. It comes only from the caller's own filter, which is evaluated
//! only for documents that the rule shows. So a note says nothing that further queries could not find out.

use std::cell::RefCell;
use std::mem::discriminant;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::datum::Datum;
use super::evaluation::Evaluation;
use super::expression::Expression;
use super::limit::{BUDGET_STEPS_MAX, Limit};
use super::path::{FieldPath, Needs, PathStep, spelled};
use super::{Explanation, Filter, MayContinue, Selection, plan};
use crate::store::Store;

/// Readable documents that are examined after an index has found nothing.
const SAMPLE_DOCUMENTS_COUNT: usize = 16;
/// Most documents that are read to find these, for a caller without a rule.
const SAMPLE_READS_COUNT_MAX: u64 = 100;

/// Keeps the first note of a filter. The filter is evaluated anyway, so a scan pays next to nothing for it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Observer {
    /// Whether the expression is `visible && wanted`, and not only `wanted`.
    has_visible: bool,
    note: Arc<OnceLock<String>>,
}

impl Observer {
    /// Returns the condition for the documents that the caller can read, and the caller's own.
    fn split<'a>(&self, expression: &'a Expression) -> (Option<&'a Expression>, &'a Expression) {
        match expression {
            Expression::All(parts) if self.has_visible && parts.len() == 2 => (Some(&parts[0]), &parts[1]),
            wanted => (None, wanted),
        }
    }

    /// Returns whether a document matches.
    pub(super) fn matches(
        &self,
        expression: &Expression,
        id: &str,
        document: &Value,
        limit: &Limit<'_>,
    ) -> bool {
        let (visible, wanted) = self.split(expression);
        visible.is_none_or(|visible| visible.result(id, document, limit).is_true())
            && self.observe(wanted, id, document, limit)
    }

    fn observe(&self, wanted: &Expression, id: &str, document: &Value, limit: &Limit<'_>) -> bool {
        let mut evaluation = Evaluation::new(id, document, limit);
        evaluation.wants_note = self.note.get().is_none();
        let holds = evaluation.holds(wanted);
        if limit.is_exhausted() {
            self.note.get_or_init(|| {
                format!(
                    "the macros and patterns need more than {BUDGET_STEPS_MAX} steps for a document, which then does not \
                     match; avoid a macro within another one"
                )
            });
        } else if let Some(note) = evaluation.note {
            self.note.get_or_init(|| note);
        }
        holds
    }
}

impl Filter {
    /// Returns a filter for the documents that match `visible` and this one, and that collects [notes](Selection::notes) about
    /// this one. Use it for one query.
    #[must_use]
    pub fn observed_within(self, visible: Option<Self>) -> Self {
        match visible {
            Some(visible) if visible.known().or(self.known()).is_some() => visible.and(self),
            visible => {
                let observer = Observer { has_visible: visible.is_some(), note: Arc::default() };
                let parts = visible.into_iter().chain([self]).map(|filter| filter.0);
                Self(Expression::all(parts.collect()), Some(observer))
            }
        }
    }
}

impl Selection {
    /// Returns the likely mistakes of a filter of [`Filter::observed_within`], after its query has found nothing.
    #[must_use]
    pub fn notes(
        &self,
        store: &dyn Store,
        answered: &Explanation,
        may_continue: MayContinue<'_>,
    ) -> Vec<String> {
        let Some(Filter(expression, Some(observer))) = &self.filter else { return Vec::new() };
        let (visible, wanted) = observer.split(expression);
        let mut needs = Needs::default();
        wanted.add_needs(&mut needs);
        let sample = Self { collection: self.collection.clone(), filter: visible.cloned().map(Filter::from) };
        // An index leaves out just those documents whose values have another type.
        let (note, reads_count_max) = match visible {
            _ if needs.is_empty() => (observer.note.get(), 0),
            None if answered.index.is_some() => (observer.note.get(), SAMPLE_READS_COUNT_MAX),
            None => (observer.note.get(), 0),
            Some(_) if matches!(self.sources(store), Ok((false, _))) => (observer.note.get(), 0),
            // Hidden documents decide which index a query uses, and how far a limited sample gets. So a note from either would
            // reveal their values and ids. A sample without a limit is cheap only if the rule itself has a source.
            Some(_) => (None, if matches!(sample.sources(store), Ok((_, true))) { u64::MAX } else { 0 }),
        };
        if note.is_some() || reads_count_max == 0 {
            return Vec::from_iter(note.cloned());
        }
        let (observer, mut conditions) = (Observer { has_visible: false, note: Arc::default() }, Vec::new());
        plan::add_conditions(wanted, &mut conditions);
        let may_continue = RefCell::new(may_continue);
        let has_time = || may_continue.borrow_mut()(answered.documents_read);
        let mut may_read = |read| read < reads_count_max && has_time();
        let mut left = SAMPLE_DOCUMENTS_COUNT;
        // The answer is right without a note, so a sample that fails or is stopped is no error.
        _ = sample.visit(store, None, needs, &mut may_read, &mut |stored, document| {
            let limit = Limit::new(&has_time);
            // Each condition alone, because few documents meet the ones before it.
            for condition in &conditions {
                observer.observe(condition, stored.doc.key(), document, &limit);
            }
            left -= 1;
            let is_done = left == 0 || observer.note.get().is_some();
            if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        Vec::from_iter(observer.note.get().cloned())
    }
}

/// A part of an expression, and its value for a document.
type Operand<'a> = (&'a Expression, Datum<'a>);

/// Returns the type of a value; `None` if it is missing or null, as optional fields are.
#[inline]
fn type_name(value: Datum<'_>) -> Option<&'static str> {
    Some(match value {
        Datum::Missing | Datum::Null => return None,
        Datum::Bool(_) => "true or false",
        Datum::Number(_) => "a number",
        Datum::Text(_) => "a text",
        Datum::Time(_) => "a time",
        Datum::Duration(_) => "a duration",
        Datum::List(_) | Datum::Computed(_) => "a list",
        Datum::Object(_) => "an object",
    })
}

/// Returns how the filter spells a field or a variable; `None` for other parts.
fn name(expression: &Expression) -> Option<String> {
    match expression {
        Expression::Id => Some("id".to_owned()),
        Expression::Prefix => Some("prefix".to_owned()),
        Expression::Path(path) => Some(path.to_string()),
        Expression::Variable(_, name) => Some(name.to_string()),
        Expression::Field(whole, path) => Some(spelled(&name(whole)?, &path.0)),
        _ => None,
    }
}

/// Returns the note for an operation on two values, if their types differ.
#[inline]
pub(super) fn mismatch(one: Operand<'_>, other: Operand<'_>) -> Option<String> {
    if discriminant(&one.1) == discriminant(&other.1) {
        return None;
    }
    let (own_type, other_type) =
        type_name(one.1).zip(type_name(other.1)).filter(|(one, other)| one != other)?;
    // The remedy for a time is on the side of the text.
    let is_time_first = matches!((one.1, other.1), (Datum::Time(_), Datum::Text(_)));
    Some(match (name(one.0), name(other.0)) {
        (Some(_), Some(field)) if is_time_first => differs(&field, other.1, other_type, one.1, own_type),
        (Some(field), _) => differs(&field, one.1, own_type, other.1, other_type),
        (None, Some(field)) => differs(&field, other.1, other_type, one.1, own_type),
        (None, None) => format!("the filter combines {own_type} with {other_type}; use values of one type"),
    })
}

fn differs(field: &str, own: Datum<'_>, own_type: &str, other: Datum<'_>, other_type: &str) -> String {
    let remedy = match (own, other) {
        (Datum::Text(_), Datum::Time(_) | Datum::Duration(_)) => format!("write timestamp({field})"),
        (Datum::Time(_), Datum::Text(_)) => "write the time as timestamp('2026-12-31T12:00:00Z')".to_owned(),
        (Datum::Text(_), Datum::Number(_) | Datum::Bool(_)) => "put the value in quotes".to_owned(),
        (Datum::Number(_) | Datum::Bool(_), Datum::Text(_)) => "write the value without quotes".to_owned(),
        (Datum::List(_), _) => format!("test its elements, as in {field}.exists(x, x == …)"),
        (Datum::Object(_), _) => format!("name one of its fields, as in {field}.id"),
        _ => format!("use {own_type} there"),
    };
    format!("{field} is {own_type} in a document, but the filter has {other_type} for it; {remedy}")
}

/// Returns the note for `element in list`, if the list has only values of other types.
pub(super) fn elements<'a>(
    element: Operand<'_>,
    list: &Expression,
    items: impl Iterator<Item = Datum<'a>>,
) -> Option<String> {
    let wanted = type_name(element.1)?;
    let mut typed = items.filter_map(|item| Some((item, type_name(item)?)));
    let (item, found) = typed.next().filter(|(_, found)| *found != wanted)?;
    if typed.any(|(_, other)| other == wanted) {
        return None;
    }
    let Some(list) = name(list) else { return mismatch(element, (list, item)) };
    let remedy = match item {
        Datum::Object(_) => format!("test one of their fields, as in {list}.exists(x, x.id == …)"),
        _ => format!("look for {found}"),
    };
    Some(format!(
        "an element of {list} is {found} in a document, but the filter looks for {wanted}; {remedy}"
    ))
}

/// Returns the note for a function that needs another type.
pub(super) fn unexpected(expression: &Expression, value: Datum<'_>, wanted: &str) -> Option<String> {
    let (found, field) = (type_name(value)?, name(expression)?);
    let remedy = match value {
        Datum::List(_) => format!("test its elements, as in 'x' in {field} or {field}.exists(x, …)"),
        Datum::Text(_) => format!("write {field} == … or {field}.contains(…)"),
        Datum::Object(_) => format!("name one of its fields, as in {field}.id"),
        _ => format!("write {field} == …"),
    };
    Some(format!("{field} is {found} in a document, but the filter needs {wanted} there; {remedy}"))
}

/// Returns the note for a path without a value, if it has run into a list, or has found no time.
pub(super) fn missing(path: &FieldPath, document: &Value) -> Option<String> {
    if path.0.len() < 2 {
        return None;
    }
    let mut value = document;
    for (taken, step) in path.0.iter().enumerate() {
        value = match step {
            PathStep::Key(_) | PathStep::Time if value.is_array() => {
                return Some(list_note(&spelled("doc", &path.0[..taken]), &path.0[taken..]));
            }
            PathStep::Key(key) => value.get(&**key)?,
            PathStep::Index(index) => value.get(index)?,
            PathStep::Time => {
                let (field, found) = (spelled("doc", &path.0[..taken]), type_name(Datum::read(value))?);
                return Some(format!(
                    "timestamp() cannot read {field}, which is {found} in a document; store times with their zone, as in \
                     2026-12-31T12:00:00Z, or compare {field} itself"
                ));
            }
        };
    }
    None
}

/// Returns the note for the fields of a value, which is a list after `taken` steps.
pub(super) fn through_list(whole: &Expression, path: &FieldPath, taken: usize) -> Option<String> {
    Some(list_note(&spelled(&name(whole)?, &path.0[..taken]), &path.0[taken..]))
}

fn list_note(list: &str, rest: &[PathStep]) -> String {
    format!(
        "{list} is a list in a document, so {} is missing; test its elements, as in {list}.exists(x, {} == …)",
        spelled(list, rest),
        spelled("x", rest)
    )
}
