//! Names an index that would help a query which has taken too long.

use serde_json::{Value, json};

use super::super::definition::Definition;
use super::super::expression::Expression;
use super::super::macros::{MacroKind, path_through};
use super::super::order::Order;
use super::super::path::FieldPath;
use super::conditions::{self, FIELD_STEPS_COUNT_MAX, Narrowed};
use super::steps_of;
use crate::limits::INDEX_FIELDS_COUNT_MAX;

/// Most fields of one condition that are examined.
const PATHS_COUNT_MAX: usize = 16;

/// Returns the definition of an index that would help and does not exist, as JSON.
pub(super) fn helpful_index(
    conditions: &[&Expression],
    order: &Order,
    present: &[Definition],
) -> Option<Value> {
    let mut all = Vec::new();
    conditions.iter().for_each(|condition| add_for_condition(condition, &mut all));
    all.sort_by_key(|(is_broad, _)| *is_broad);
    let mut all = Vec::from_iter(all.into_iter().map(|(_, index)| index));
    // A place or a word usually leaves so few documents that their order needs no index.
    let position = all.iter().rposition(|index| index.get("fields").is_none()).map_or(0, |last| last + 1);
    if let Some(index) = for_order(conditions, order) {
        all.insert(position, index);
    }
    if let Some(Expression::Distance(position, _)) =
        order.fields().first().map(|field| &field.formula.expression)
    {
        all.extend(geo(position));
    }
    let present = Vec::from_iter(present.iter().map(Definition::to_json));
    all.into_iter().find(|index| !present.contains(index))
}

/// Returns an index over the fields with known values, and then those of the order.
fn for_order(conditions: &[&Expression], order: &Order) -> Option<Value> {
    let sorted = Vec::from_iter(order.paths());
    let mut known = Vec::from_iter(conditions.iter().flat_map(|condition| served_fields(condition)));
    known.retain(|(_, field)| field.keys.is_list());
    known.sort_by_key(|(_, field)| field.is_broad);
    let mut paths = Vec::new();
    for path in known.iter().map(|(path, _)| path).filter(|path| !sorted.contains(path)) {
        if paths.len() + sorted.len() < INDEX_FIELDS_COUNT_MAX && !paths.contains(&path) {
            paths.push(path);
        }
    }
    (!sorted.is_empty()).then(|| fields(paths.into_iter().chain(sorted)))
}

/// Adds the indexes that serve a condition, each with whether its route is [broad](super::Route::is_broad).
fn add_for_condition(condition: &Expression, all: &mut Vec<(bool, Value)>) {
    let index = match condition {
        Expression::All(parts) | Expression::Any(parts) => {
            return parts.iter().for_each(|part| add_for_condition(part, all));
        }
        Expression::Compare(one, _, other) => match (&**one, &**other) {
            (Expression::Distance(position, _), _) | (_, Expression::Distance(position, _)) => geo(position),
            _ => None,
        },
        Expression::Within(position, _) => geo(position),
        Expression::Search(texts, _) => {
            let names = texts.iter().map(|text| Some(path(text)?.to_string()));
            names.collect::<Option<Vec<_>>>().map(|names| json!({ "text": names }))
        }
        _ => None,
    };
    all.extend(index.map(|index| (false, index)));
    all.extend(served_fields(condition).map(|(path, field)| (field.is_broad, fields([&path]))));
}

/// Returns the fields whose index the planner would use for a condition.
fn served_fields(condition: &Expression) -> impl Iterator<Item = (FieldPath, Narrowed)> {
    let mut paths = Vec::new();
    add_paths(condition, &mut Vec::new(), &mut paths);
    // The query has used up its time already.
    paths.truncate(FIELD_STEPS_COUNT_MAX / steps_of(condition));
    paths.into_iter().filter_map(move |path| conditions::keys(&path, &[condition]).map(|field| (path, field)))
}

/// Collects the fields that an expression reads. `lists` are those of the macros around it, the innermost last.
fn add_paths(value: &Expression, lists: &mut Vec<Option<FieldPath>>, paths: &mut Vec<FieldPath>) {
    if let Some(path) = path_through(lists, value) {
        if paths.len() < PATHS_COUNT_MAX && !paths.contains(&path) {
            paths.push(path);
        }
    } else if let Expression::Macro(call) = value {
        lists.push(path_through(lists, &call.range));
        add_paths(
            if let MacroKind::Map(result) = &call.kind { result } else { &call.condition },
            lists,
            paths,
        );
        lists.pop();
    } else {
        value.all_parts(&mut |part| {
            add_paths(part, lists, paths);
            true
        });
    }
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

fn geo(position: &Expression) -> Option<Value> {
    Some(json!({ "geo": path(position)?.to_string() }))
}
