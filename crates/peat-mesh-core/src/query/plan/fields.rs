//! The keys of an index over fields that documents must have to meet some conditions.

use std::collections::BTreeSet;
use std::ops::Range;

use super::super::datum::Datum;
use super::super::expression::{Comparison, Expression, TextTest};
use super::super::key;
use super::super::path::FieldPath;
use super::{RANGES_COUNT_MAX, compared, constant, equal_to, is_field};
use crate::limits::INDEX_TEXT_BYTES_MAX;

/// What conditions say about keys.
#[derive(Debug)]
pub(super) struct Narrowed<T> {
    pub(super) keys: T,
    /// The positions of the conditions that were used.
    pub(super) used: BTreeSet<usize>,
    /// Whether each document with such a key meets these conditions, unless the key comes from a list or an object.
    pub(super) is_exact: bool,
}

/// Returns the ways in which a key can begin: for none of its fields, for the first one, for the first two, and so on, as long as
/// the conditions name the values of the field.
pub(super) fn beginnings(paths: &[FieldPath], conditions: &[&Expression]) -> Narrowed<Vec<Vec<Vec<u8>>>> {
    let mut all = Narrowed { keys: Vec::new(), used: BTreeSet::new(), is_exact: true };
    let mut starts = vec![Vec::new()];
    for path in paths {
        let values = own_values(path, conditions).or_else(|| elements(path, conditions));
        let Some(values) = values.filter(|values| starts.len() * values.keys.len() <= RANGES_COUNT_MAX)
        else {
            break;
        };
        let longer =
            starts.iter().flat_map(|start| values.keys.iter().map(move |key| [&start[..], key].concat()));
        let longer = longer.collect();
        all.keys.push(std::mem::replace(&mut starts, longer));
        all.used.extend(values.used);
        all.is_exact &= values.is_exact;
    }
    all.keys.push(starts);
    all
}

/// Returns the keys of the values of which the field must have one.
pub(super) fn own_values(
    path: &FieldPath,
    conditions: &[&Expression],
) -> Option<Narrowed<BTreeSet<Vec<u8>>>> {
    let values = |condition| equal_to(condition, is_field(path), RANGES_COUNT_MAX);
    conditions.iter().enumerate().find_map(|(number, condition)| keys_of(number, &values(condition)?))
}

/// Returns the keys for `'x' in doc.tags`: of an element of a list, or of a key of an object.
fn elements(path: &FieldPath, conditions: &[&Expression]) -> Option<Narrowed<BTreeSet<Vec<u8>>>> {
    conditions.iter().enumerate().find_map(|(number, condition)| {
        let Expression::In(element, whole) = condition else { return None };
        let value = constant(element).filter(|_| is_field(path)(whole))?;
        let values = Vec::from_iter([value].into_iter().chain(element.input_text()));
        // The field 'x' has the same key as the list ['x'].
        Some(Narrowed { is_exact: false, ..keys_of(number, &values)? })
    })
}

fn keys_of(condition: usize, values: &[Datum<'_>]) -> Option<Narrowed<BTreeSet<Vec<u8>>>> {
    values.iter().all(|value| key::is_distinct(*value)).then(|| Narrowed {
        keys: values.iter().map(|value| key_of(*value)).collect(),
        used: BTreeSet::from([condition]),
        is_exact: !values.iter().any(|value| is_cut(*value)),
    })
}

fn key_of(value: Datum<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    key::put(value, INDEX_TEXT_BYTES_MAX, &mut bytes);
    bytes
}

/// Returns whether longer texts have the same key in an index.
fn is_cut(value: Datum<'_>) -> bool {
    matches!(value, Datum::Text(text) if text.len() >= INDEX_TEXT_BYTES_MAX)
}

/// Returns the ranges of keys to which comparisons limit a field. There is at most one for each type.
pub(super) fn bounds(path: &FieldPath, conditions: &[&Expression]) -> Option<Narrowed<Vec<Range<Vec<u8>>>>> {
    let each = conditions.iter().enumerate().filter_map(|(number, condition)| {
        let (keys, values): (Vec<_>, Vec<_>) = bound(path, condition)?.into_iter().unzip();
        Some(Narrowed { keys, used: BTreeSet::from([number]), is_exact: !values.into_iter().any(is_cut) })
    });
    each.reduce(|mut one, other| {
        one.used.extend(other.used);
        let keys = intersection(&one.keys, &other.keys);
        Narrowed { keys, used: one.used, is_exact: one.is_exact && other.is_exact }
    })
}

fn intersection(ones: &[Range<Vec<u8>>], others: &[Range<Vec<u8>>]) -> Vec<Range<Vec<u8>>> {
    let pairs = ones.iter().flat_map(|one| others.iter().map(move |other| (one, other)));
    let shared =
        pairs.map(|(one, other)| (&one.start).max(&other.start).clone()..(&one.end).min(&other.end).clone());
    shared.filter(|keys| !keys.is_empty()).collect()
}

/// A range of keys, and the value that limits it.
type Bound<'a> = (Range<Vec<u8>>, Datum<'a>);

/// Returns the ranges for one condition: two for an instant, and otherwise one.
fn bound<'a>(path: &FieldPath, condition: &'a Expression) -> Option<Vec<Bound<'a>>> {
    if let Expression::Text(text, TextTest::StartsWith, start) = condition {
        let value @ Datum::Text(start) = constant(start).filter(|_| is_field(path)(text))? else {
            return None;
        };
        let mut bytes = Vec::new();
        key::put_text_start(start, INDEX_TEXT_BYTES_MAX, &mut bytes);
        return Some(vec![(key::starting_with(bytes), value)]);
    }
    let (comparison, limit) = compared(condition, is_field(path))?;
    // Null has a key, but no order.
    let value = constant(limit).filter(|value| key::is_distinct(*value) && !matches!(value, Datum::Null))?;
    [value].into_iter().chain(limit.ordered_text()).map(|value| beyond(comparison, value)).collect()
}

fn beyond(comparison: Comparison, value: Datum<'_>) -> Option<Bound<'_>> {
    let (kind, own) = (key::starting_with(vec![key::kind(value)]), key::starting_with(key_of(value)));
    let keys = match comparison {
        Comparison::Equal | Comparison::Unequal => return None,
        Comparison::Less if !is_cut(value) => kind.start..own.start,
        Comparison::Greater if !is_cut(value) => own.end..kind.end,
        Comparison::Less | Comparison::LessOrEqual => kind.start..own.end,
        Comparison::Greater | Comparison::GreaterOrEqual => own.start..kind.end,
    };
    Some((keys, value))
}
