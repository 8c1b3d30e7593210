//! The wording of notes, which tell why an answer may not be what its client has meant.
//!
//! A note names parts of the query and types, and never a value. So it says nothing that further queries could not find out.

use std::mem::discriminant;

use serde_json::Value;

use super::conversion::Conversion;
use super::datum::Datum;
use super::evaluation::FailedOperation;
use super::expression::Expression;
use super::path::{FieldPath, PathStep, spelled};

/// A part of an expression, and its value for a document.
pub(super) type Operand<'a> = (&'a Expression, Datum<'a>);

/// Returns the type of a value; `None` if it is missing or null, as optional fields are.
#[inline]
pub(super) fn type_name(value: Datum<'_>) -> Option<&'static str> {
    Some(match value {
        Datum::Missing | Datum::Error | Datum::Null => return None,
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

/// Returns how a note refers to a part of an expression.
pub(super) fn label(expression: &Expression) -> String {
    name(expression).unwrap_or_else(|| "a value".to_owned())
}

pub(super) fn failure(FailedOperation { operation, operand, value }: FailedOperation<'_>) -> String {
    let (field, found) = (label(operand), type_name(value).unwrap_or("missing or null"));
    let example = name(operand).unwrap_or_else(|| "doc.x".to_owned());
    match operation {
        Expression::Convert(_, conversion) => unconverted(conversion, &field, value).unwrap_or_default(),
        Expression::Not(_) => {
            format!(
                "! is an error for {field}, which is {found} in a document; to test whether a field exists, write has({example})"
            )
        }
        _ => format!(
            "+ joins two texts or two lists, but {field} is {found} in a document; write string({example}) to join it to a text, \
             double() to add a text to a number, or (has({example}) ? {example} : []) for an optional list"
        ),
    }
}

/// Returns the note for a value that a function cannot convert.
pub(super) fn unconverted(conversion: &Conversion, field: &str, value: Datum<'_>) -> Option<String> {
    let (function, remedy) = match conversion {
        Conversion::Time | Conversion::Period(..) => (
            "timestamp",
            "store times with their zone, as in 2026-12-31T12:00:00Z, or append it to a date, as in doc.day + 'T00:00:00Z'",
        ),
        Conversion::Fold => ("fold", "it takes a text"),
        Conversion::Double => ("double", "it takes a number, or a text such as '90.50'"),
        Conversion::Int => ("int", "it takes a number that fits 64 bits, or a text such as '90'"),
        Conversion::Text => ("string", "it takes a number, a time, or true or false"),
    };
    Some(format!("{function}() cannot read {field}, which is {} in a document; {remedy}", type_name(value)?))
}

/// Returns the note for a stored value that the last step of a path cannot convert.
pub(super) fn unconverted_field(path: &FieldPath, stored: &Value) -> Option<String> {
    let conversion = match path.0.last().filter(|_| !stored.is_null())? {
        PathStep::Time => Conversion::Time,
        PathStep::Fold => Conversion::Fold,
        PathStep::Key(_) | PathStep::Index(_) => return None,
    };
    unconverted(&conversion, &path.unconverted().to_string(), Datum::read(stored))
}

/// Returns the note for a calculation without a result.
pub(super) fn calculation(one: Operand<'_>, other: Operand<'_>) -> Option<String> {
    let (own_type, other_type) = type_name(one.1).zip(type_name(other.1))?;
    let text = [(one, other.1), (other, one.1)].into_iter().find_map(|((expression, own), other)| {
        let function = match (own, other) {
            (Datum::Text(_), Datum::Time(_) | Datum::Duration(_)) => "timestamp",
            (Datum::Text(_), _) if matches!(own.to_time(), Datum::Time(_)) => "timestamp",
            (Datum::Text(_), _) => "double",
            _ => return None,
        };
        Some((name(expression)?, function))
    });
    Some(match (text, one.1, other.1) {
        (Some((field, function)), ..) => {
            format!(
                "{field} is a text in a document, so a calculation with it has no value; write {function}({field})"
            )
        }
        (_, Datum::Number(_), Datum::Number(_)) => {
            "a calculation divides by zero or overflows in a document, and so has no value".to_owned()
        }
        _ => format!(
            "{} is {own_type} and {} is {other_type} in a document, so the calculation with them has no value",
            label(one.0),
            label(other.0)
        ),
    })
}

pub(super) fn no_position(expression: &Expression, value: Datum<'_>) -> Option<String> {
    let (found, field) = (type_name(value)?, label(expression));
    Some(format!(
        "{field} is {found} in a document, but not a position; store numbers, as in {{\"lat\": 50.03, \"lon\": 8.57}}"
    ))
}

/// Returns the note for a value that a function such as `sum` leaves out.
pub(super) fn left_out(function: &str, field: &str, value: Datum<'_>) -> Option<String> {
    let found = type_name(value)?;
    let remedy = match value {
        Datum::Text(_) => {
            "convert it, as in double(doc.price) or doc.lines.map(x, double(x.price))".to_owned()
        }
        Datum::Object(_) => "name one of its fields".to_owned(),
        Datum::Bool(_) => format!("write {field} ? 1 : 0"),
        _ => "subtract two times to get seconds".to_owned(),
    };
    Some(format!("{field} is {found} in a document, which {function} leaves out; {remedy}"))
}

/// Returns the note for a value whose type differs from that of the first document.
pub(super) fn mixed(field: &str, first: &str, value: Datum<'_>) -> Option<String> {
    let found = type_name(value).filter(|found| *found != first)?;
    // In an order that does not tell which document was read first.
    let (one, other) = (first.min(found), first.max(found));
    Some(format!(
        "{field} is {one} in one document and {other} in another, and different types are ordered and \
         grouped separately; convert it with double(), timestamp() or string()"
    ))
}

/// Returns the note for a list or an object in an order.
pub(super) fn unordered(field: &str, value: Datum<'_>) -> Option<String> {
    let found = type_name(value).filter(|_| matches!(value, Datum::List(_) | Datum::Object(_)))?;
    Some(format!("{field} is {found} in a document, which has no order; name one of its elements or fields"))
}

/// Returns the note for fields that no document has had, if there are any.
pub(super) fn absent<'a>(paths: impl Iterator<Item = &'a FieldPath>) -> Option<String> {
    let names = Vec::from_iter(paths.map(FieldPath::to_string)).join(" or ");
    (!names.is_empty()).then(|| format!("no examined document has {names}; check the spelling"))
}

/// Returns the note for a part of `fields` that meets a list after `taken` steps.
pub(super) fn uncopied(path: &FieldPath, taken: usize) -> String {
    let list = spelled("doc", &path.0[..taken]);
    format!("{list} is a list in a document, so {path} is missing; ask for {list} in fields")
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
        (Datum::Text(_), Datum::Number(_)) => format!("put the value in quotes, or write double({field})"),
        (Datum::Text(_), Datum::Bool(_)) => "put the value in quotes".to_owned(),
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

/// Returns the note for a path without a value, if it has run into a list, or its last step has converted nothing.
pub(super) fn missing(path: &FieldPath, document: &Value) -> Option<String> {
    if path.0.len() < 2 {
        return None;
    }
    match path.steps_to_list(document) {
        Some(taken) => Some(list_note(&spelled("doc", &path.0[..taken]), &path.0[taken..])),
        None => unconverted_field(path, path.value(document)?),
    }
}

/// Returns the note for the fields of a value, which is a list after `taken` steps.
pub(super) fn through_list(whole: &Expression, path: &FieldPath, taken: usize) -> Option<String> {
    Some(list_note(&spelled(&name(whole)?, &path.0[..taken]), &path.0[taken..]))
}

fn list_note(list: &str, rest: &[PathStep]) -> String {
    let (field, part) = (spelled(list, rest), spelled("x", rest));
    format!(
        "{list} is a list in a document, so {field} is missing; test its elements, as in {list}.exists(x, {part} == …), or take \
         their values, as in {list}.map(x, {part})"
    )
}
