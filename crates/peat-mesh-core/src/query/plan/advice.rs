//! Names an index that would help a query which has taken too long.

use serde_json::{Value, json};

use super::super::definition::Definition;
use super::super::expression::{Comparison, Expression, TextTest};
use super::super::order::Order;
use super::super::path::FieldPath;
use super::constant;
use crate::limits::INDEX_FIELDS_COUNT_MAX;

/// Returns the definition of an index that would help and does not exist, as JSON.
pub(super) fn helpful_index(
    conditions: &[&Expression],
    order: &Order,
    present: &[Definition],
) -> Option<Value> {
    let mut all = Vec::new();
    conditions.iter().for_each(|condition| add_for_condition(condition, &mut all));
    // A place or a word usually leaves so few documents that their order needs no index.
    let position = all.iter().rposition(|index| index.get("fields").is_none()).map_or(0, |last| last + 1);
    if let Some(index) = for_order(conditions, order) {
        all.insert(position, index);
    }
    let present = Vec::from_iter(present.iter().map(Definition::to_json));
    all.into_iter().find(|index| !present.contains(index))
}

/// Returns an index over the fields with known values, and then those of the order.
fn for_order(conditions: &[&Expression], order: &Order) -> Option<Value> {
    let sorted = Vec::from_iter(order.paths());
    let known = conditions.iter().filter_map(|condition| match condition {
        Expression::Compare(one, Comparison::Equal, other) | Expression::In(one, other) => field(one, other),
        _ => None,
    });
    let mut paths = Vec::new();
    for path in known.filter(|path| !sorted.contains(path)) {
        if paths.len() + sorted.len() < INDEX_FIELDS_COUNT_MAX && !paths.contains(&path) {
            paths.push(path);
        }
    }
    (!sorted.is_empty()).then(|| fields(paths.into_iter().chain(sorted)))
}

fn add_for_condition(condition: &Expression, all: &mut Vec<Value>) {
    let geo = |position: &Expression| Some(json!({ "geo": path(position)?.to_string() }));
    let index = match condition {
        Expression::All(parts) | Expression::Any(parts) => {
            return parts.iter().for_each(|part| add_for_condition(part, all));
        }
        Expression::Compare(_, Comparison::Unequal, _) => None,
        Expression::Compare(one, _, other) | Expression::In(one, other) => match (&**one, &**other) {
            (Expression::Distance(position, _), _) | (_, Expression::Distance(position, _)) => geo(position),
            _ => field(one, other).map(|path| fields([path])),
        },
        Expression::Text(text, TextTest::StartsWith, _) => path(text).map(|path| fields([path])),
        Expression::Within(position, _) => geo(position),
        Expression::Search(texts, _) => {
            let names = texts.iter().map(|text| Some(path(text)?.to_string()));
            names.collect::<Option<Vec<_>>>().map(|names| json!({ "text": names }))
        }
        _ => None,
    };
    all.extend(index);
}

/// Returns the field, if the other value is a constant.
fn field<'a>(one: &'a Expression, other: &'a Expression) -> Option<&'a FieldPath> {
    constant(other).and(path(one)).or(constant(one).and(path(other)))
}

fn path(value: &Expression) -> Option<&FieldPath> {
    match value {
        Expression::Path(path) => Some(path),
        _ => None,
    }
}

fn fields<'a>(paths: impl IntoIterator<Item = &'a FieldPath>) -> Value {
    json!({ "fields": Vec::from_iter(paths.into_iter().map(FieldPath::to_string)) })
}
