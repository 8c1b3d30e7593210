//! Picks the documents to check for an expression.
//!
//! In: an expression and the indexes of a collection. Out: ids, or ranges of one index, that cover all matching documents. Only
//! conditions that all matching documents meet are used: those that `&&` joins at the top.

use serde_json::{Value, json};

use super::datum::Datum;
use super::expression::{Comparison, Expression, TextTest};
use super::geo::Area;
use super::key;
use super::path::FieldPath;
use super::words::Search;
use crate::limits::{INDEX_KEY_BYTES_MAX, INDEX_TEXT_BYTES_MAX};
use crate::query::definition::{Definition, IndexKind};
use crate::store::IndexRange;

/// Most ranges of an index that one query reads.
const RANGES_COUNT_MAX: usize = 1_024;

/// Where the matching documents are.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Sources {
    /// Among the documents with these ids.
    Ids(Vec<String>),
    /// In the ranges of each of these indexes, which are given by their positions in the list. The most promising one is first.
    /// Without an index, they are anywhere in the collection.
    Indexes(Vec<(usize, Vec<IndexRange>)>),
}

/// Returns the ways to find the documents.
pub(super) fn sources(expression: &Expression, indexes: &[Definition]) -> Sources {
    let mut conditions = Vec::new();
    add_conditions(expression, &mut conditions);
    if conditions.iter().any(|condition| condition.known() == Some(false)) {
        return Sources::Ids(Vec::new());
    }
    if let Some(ids) = ids(&conditions) {
        return Sources::Ids(ids);
    }
    let mut found = Vec::new();
    for (number, index) in indexes.iter().enumerate() {
        let ways: Vec<_> = match &index.kind {
            IndexKind::Fields(paths) => field_ranges(paths, &conditions).into_iter().collect(),
            IndexKind::Geo(path) => {
                area_ranges(path, &conditions).map(|ranges| (2, ranges)).into_iter().collect()
            }
            IndexKind::Text(paths) => word_ranges(paths, &conditions).map(|range| (2, vec![range])).collect(),
        };
        found.extend(ways.into_iter().map(|(rank, mut ranges)| {
            ranges.push(IndexRange::exact(&[key::ANY]));
            (rank, (number, ranges))
        }));
    }
    found.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank));
    Sources::Indexes(found.into_iter().map(|(_, source)| source).collect())
}

/// Collects the conditions that all matching documents meet.
pub(super) fn add_conditions<'a>(expression: &'a Expression, conditions: &mut Vec<&'a Expression>) {
    match expression {
        Expression::All(parts) => parts.iter().for_each(|part| add_conditions(part, conditions)),
        condition => conditions.push(condition),
    }
}

fn constant(expression: &Expression) -> Option<Datum<'_>> {
    match expression {
        Expression::Constant(constant) => Some(constant.datum()),
        _ => None,
    }
}

/// Returns the values that are equal to a constant.
fn equal_to(expression: &Expression) -> Option<Vec<Datum<'_>>> {
    Some([constant(expression)?].into_iter().chain(expression.input_text()).collect())
}

/// Returns the ids if the expression names them.
fn ids(conditions: &[&Expression]) -> Option<Vec<String>> {
    let text = |datum: Datum<'_>| match datum {
        Datum::Text(text) => Some(text.to_owned()),
        _ => None,
    };
    let mut ids: Vec<String> = conditions.iter().find_map(|condition| match condition {
        Expression::Compare(one, Comparison::Equal, other) => match (&**one, &**other) {
            (Expression::Id, value) | (value, Expression::Id) => {
                Some(equal_to(value)?.into_iter().filter_map(text).collect())
            }
            _ => None,
        },
        Expression::In(one, list) => match (&**one, constant(list)?) {
            (Expression::Id, Datum::List(items)) => {
                Some(items.iter().filter_map(|id| text(Datum::read(id))).collect())
            }
            _ => None,
        },
        _ => None,
    })?;
    ids.sort_unstable();
    ids.dedup();
    Some(ids)
}

/// Returns the prefix of all matching ids, if the expression names one.
pub(super) fn prefix(expression: &Expression) -> Option<&str> {
    let mut conditions = Vec::new();
    add_conditions(expression, &mut conditions);
    conditions.into_iter().find_map(|condition| {
        let Expression::Compare(one, Comparison::Equal, other) = condition else { return None };
        let ((Expression::Prefix, value) | (value, Expression::Prefix)) = (&**one, &**other) else {
            return None;
        };
        match value.input_text().or_else(|| constant(value))? {
            Datum::Text(text) => Some(text),
            _ => None,
        }
    })
}

/// Returns the ranges of an index over fields, and a higher number for a better use of the index.
fn field_ranges(paths: &[FieldPath], conditions: &[&Expression]) -> Option<(usize, Vec<IndexRange>)> {
    let mut starts = vec![Vec::new()];
    for (number, path) in paths.iter().enumerate() {
        if let Some(values) = equal_values(path, conditions)
            && starts.len() * values.len() <= RANGES_COUNT_MAX
        {
            let extended = starts.iter().flat_map(|start: &Vec<u8>| {
                values.iter().map(move |value| {
                    let mut bytes = start.clone();
                    key::put(*value, INDEX_TEXT_BYTES_MAX, &mut bytes);
                    bytes
                })
            });
            starts = extended.collect();
            starts.sort_unstable();
            starts.dedup();
            continue;
        }
        if let Some((first, last)) = bounds(path, conditions) {
            let ranges = starts
                .iter()
                .map(|start| range(&[&start[..], &first].concat(), &[&start[..], &last].concat()));
            return Some((4 * number + 1, ranges.collect()));
        }
        return (number > 0).then(|| (4 * number, starts.iter().map(|start| range(start, start)).collect()));
    }
    Some((4 * paths.len(), starts.iter().map(|start| range(start, start)).collect()))
}

/// Returns the range from a key to all keys that begin with `last`.
fn range(first: &[u8], last: &[u8]) -> IndexRange {
    let cut = |key: &[u8]| key[..key.len().min(INDEX_KEY_BYTES_MAX)].to_vec();
    IndexRange { key: cut(first), doc: String::new(), end: IndexRange::prefix(&cut(last)).end }
}

/// Returns the values of which the field must have one.
fn equal_values<'a>(path: &FieldPath, conditions: &[&'a Expression]) -> Option<Vec<Datum<'a>>> {
    let is_field = |expression: &Expression| matches!(expression, Expression::Path(other) if other == path);
    conditions.iter().find_map(|condition| {
        let values = match condition {
            Expression::Compare(one, Comparison::Equal, other) if is_field(one) => equal_to(other)?,
            Expression::Compare(one, Comparison::Equal, other) if is_field(other) => equal_to(one)?,
            Expression::In(one, list) if is_field(one) => match constant(list)? {
                Datum::List(items) => items.iter().map(Datum::read).collect(),
                _ => return None,
            },
            // An element of a list, or a key of an object, in the document.
            Expression::In(one, list) if is_field(list) => equal_to(one)?,
            _ => return None,
        };
        values.iter().all(|value| key::is_distinct(*value)).then_some(values)
    })
}

/// Returns the smallest key that the field can have, and the beginning of the greatest ones.
fn bounds(path: &FieldPath, conditions: &[&Expression]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (mut first, mut last): (Option<Vec<u8>>, Option<Vec<u8>>) = (None, None);
    for condition in conditions {
        let (comparison, value) = match condition {
            Expression::Compare(one, comparison, other) => match (&**one, &**other) {
                (Expression::Path(field), value) if field == path => (*comparison, constant(value)),
                (value, Expression::Path(field)) if field == path => (comparison.turned(), constant(value)),
                _ => continue,
            },
            Expression::Text(text, TextTest::StartsWith, start) => match (&**text, constant(start)) {
                (Expression::Path(field), Some(Datum::Text(start))) if field == path => {
                    let mut bytes = Vec::new();
                    key::put_text_start(start, INDEX_TEXT_BYTES_MAX, &mut bytes);
                    (first, last) = (Some(bytes.clone()), Some(bytes));
                    break;
                }
                _ => continue,
            },
            _ => continue,
        };
        let Some(value) = value.filter(|value| key::is_distinct(*value)) else { continue };
        let mut bytes = Vec::new();
        key::put(value, INDEX_TEXT_BYTES_MAX, &mut bytes);
        let kind = vec![key::kind(value)];
        match comparison {
            Comparison::Less | Comparison::LessOrEqual => {
                first.get_or_insert(kind);
                last = Some(bytes);
            }
            Comparison::Greater | Comparison::GreaterOrEqual => {
                last.get_or_insert(kind);
                first = Some(bytes);
            }
            Comparison::Equal | Comparison::Unequal => {}
        }
    }
    first.zip(last)
}

fn area_ranges(path: &FieldPath, conditions: &[&Expression]) -> Option<Vec<IndexRange>> {
    let is_field = |expression: &Expression| matches!(expression, Expression::Path(other) if other == path);
    let area = conditions.iter().find_map(|condition| match condition {
        Expression::Within(position, area) if is_field(position) => Some(*area),
        Expression::Compare(one, comparison, other) => {
            let (distance, comparison, limit) = match (&**one, &**other) {
                (distance @ Expression::Distance(..), limit) => (distance, *comparison, limit),
                (limit, distance @ Expression::Distance(..)) => (distance, comparison.turned(), limit),
                _ => return None,
            };
            match (distance, comparison, constant(limit)?) {
                (
                    Expression::Distance(position, center),
                    Comparison::Less | Comparison::LessOrEqual,
                    Datum::Number(limit_m),
                ) if is_field(position) => Some(Area::around(*center, limit_m.as_f64())),
                _ => None,
            }
        }
        _ => None,
    })?;
    Some(area.cells().iter().map(|cell| IndexRange::prefix(cell.as_bytes())).collect())
}

/// Returns a range for each of the words of a search, any of which finds the documents.
fn word_ranges(paths: &[FieldPath], conditions: &[&Expression]) -> impl Iterator<Item = IndexRange> {
    let is_indexed = |text: &Expression| matches!(text, Expression::Path(path) if paths.contains(path));
    let search = conditions.iter().find_map(|condition| match condition {
        Expression::Search(texts, search) if texts.iter().all(is_indexed) => Some(search),
        _ => None,
    });
    let words = search.map(Search::longest).unwrap_or_default().into_iter();
    words.map(|word| IndexRange::prefix(&word.as_bytes()[..word.len().min(INDEX_TEXT_BYTES_MAX)]))
}

/// Returns the definition of an index that would help, as JSON.
pub(super) fn helpful_index(expression: &Expression) -> Option<Value> {
    let mut conditions = Vec::new();
    add_conditions(expression, &mut conditions);
    conditions.iter().find_map(|condition| match condition {
        Expression::Compare(one, comparison, other) if *comparison != Comparison::Unequal => {
            match (&**one, &**other) {
                (Expression::Path(path), Expression::Constant(_))
                | (Expression::Constant(_), Expression::Path(path)) => {
                    Some(json!({ "fields": [path.to_string()] }))
                }
                (Expression::Distance(position, _), _) | (_, Expression::Distance(position, _)) => {
                    geo(position)
                }
                _ => None,
            }
        }
        Expression::In(one, other) => match (&**one, &**other) {
            (Expression::Path(path), _) | (_, Expression::Path(path)) => {
                Some(json!({ "fields": [path.to_string()] }))
            }
            _ => None,
        },
        Expression::Text(text, TextTest::StartsWith, _) => match &**text {
            Expression::Path(path) => Some(json!({ "fields": [path.to_string()] })),
            _ => None,
        },
        Expression::Within(position, _) => geo(position),
        Expression::Search(texts, _) => {
            let path = |text: &Expression| match text {
                Expression::Path(path) => Some(path.to_string()),
                _ => None,
            };
            Some(json!({ "text": texts.iter().map(path).collect::<Option<Vec<_>>>()? }))
        }
        _ => None,
    })
}

fn geo(position: &Expression) -> Option<Value> {
    match position {
        Expression::Path(path) => Some(json!({ "geo": path.to_string() })),
        _ => None,
    }
}
