//! Finds the insertions, deletions and changes within elements that lead from a list to the wanted one.
//!
//! Equal elements stay. Between them, the most similar elements are paired and changed in place, so concurrent
//! changes within them survive. Two different items are never paired, because a concurrent change of the old one
//! would end up in the new one: see [`ItemIdentity`]. The other elements are deleted or inserted. The effort depends on the number of
//! elements and never on time, so every run creates the same operations.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::Range;

use super::text;
use crate::json::print;
use crate::json::value::{Scalar, WantedContent};
use crate::json::view::{MapNode, ViewValue};

/// Largest sum of both lengths for which equal elements are searched. In longer lists, elements are paired in
/// order.
const DIFF_ELEMENTS_MAX: usize = 128 * 1024;
/// Largest product of both lengths for which each element is first compared with each other one.
const FEW_CELLS_MAX: usize = 16;
/// Largest product of both lengths for which elements are paired by similarity. Others are paired in order.
const PAIR_CELLS_MAX: usize = 4096;
/// The fields that identify an object in a list. The first group counts of which the object has a field.
const ID_FIELDS: [&[&str]; 2] = [&["id", "_id", "uuid", "key", "sku"], &["name"]];

/// One step from the old list to the wanted one. `at` is an index into the old list.
#[derive(Debug, PartialEq)]
pub(crate) enum ListEdit {
    Change { at: usize, want: usize },
    Delete { at: usize },
    Insert { at: usize, want: Range<usize> },
}

/// Returns the steps in the order of the old list. They must be taken backwards, so that its indexes stay valid.
pub(crate) fn steps(have: &[ViewValue], want: &[WantedContent]) -> Vec<ListEdit> {
    let mut steps = Vec::new();
    for (old, new) in gaps(have, want) {
        pair(&have[old.clone()], &want[new.clone()], old.start, new.start, &mut steps);
    }
    steps
}

/// Returns the ranges that differ, in order: the old elements and the new ones in their place.
fn gaps(have: &[ViewValue], want: &[WantedContent]) -> Vec<(Range<usize>, Range<usize>)> {
    let prefix = have.iter().zip(want).take_while(|(have, want)| have.is(want)).count();
    let (old, new) = (&have[prefix..], &want[prefix..]);
    let suffix = old.iter().rev().zip(new.iter().rev()).take_while(|(have, want)| have.is(want)).count();
    let (old, new) = (&old[..old.len() - suffix], &new[..new.len() - suffix]);
    if old.is_empty() && new.is_empty() {
        return Vec::new();
    }
    let whole = (prefix..prefix + old.len(), prefix..prefix + new.len());
    let all_differ = || old.iter().all(|have| new.iter().all(|want| !have.is(want)));
    if old.len() + new.len() > DIFF_ELEMENTS_MAX
        || old.len().saturating_mul(new.len()) <= FEW_CELLS_MAX && all_differ()
    {
        return vec![whole];
    }

    // Elements are compared by their JSON. Equal texts get the same number.
    let mut numbers: HashMap<String, usize> = HashMap::new();
    let mut number = |text: String| {
        let next = numbers.len();
        *numbers.entry(text).or_insert(next)
    };
    let old: Vec<usize> = old.iter().map(|node| number(print::node(node))).collect();
    let new: Vec<usize> = new.iter().map(|content| number(print::content(content))).collect();

    let mut gaps: Vec<(Range<usize>, Range<usize>)> = Vec::new();
    for (old, new) in text::differences(&old, &new) {
        let old = prefix + old.start..prefix + old.end;
        let new = prefix + new.start..prefix + new.end;
        match gaps.last_mut() {
            Some((last_old, last_new)) if last_old.end == old.start && last_new.end == new.start => {
                last_old.end = old.end;
                last_new.end = new.end;
            }
            _ => gaps.push((old, new)),
        }
    }
    gaps
}

/// Adds the steps for one gap: changes of paired elements, deletions and insertions.
fn pair(
    have: &[ViewValue],
    want: &[WantedContent],
    old_start: usize,
    new_start: usize,
    steps: &mut Vec<ListEdit>,
) {
    let (mut old, mut new) = (0, 0);
    for (old_index, new_index) in pairs(have, want) {
        rest(old_start + old..old_start + old_index, new_start + new..new_start + new_index, steps);
        steps.push(ListEdit::Change { at: old_start + old_index, want: new_start + new_index });
        (old, new) = (old_index + 1, new_index + 1);
    }
    rest(old_start + old..old_start + have.len(), new_start + new..new_start + want.len(), steps);
}

fn rest(old: Range<usize>, new: Range<usize>, steps: &mut Vec<ListEdit>) {
    let at = old.end;
    steps.extend(old.map(|at| ListEdit::Delete { at }));
    if !new.is_empty() {
        steps.push(ListEdit::Insert { at, want: new });
    }
}

/// Returns the pairs with the greatest total similarity that keep the order of both lists. Fills a table of the
/// best sums from the end.
fn pairs(have: &[ViewValue], want: &[WantedContent]) -> Vec<(usize, usize)> {
    let (rows, columns) = (have.len(), want.len());
    if rows == 0 || columns == 0 {
        return Vec::new();
    }
    let old: Vec<_> = have.iter().map(ItemIdentity::of).collect();
    let new: Vec<_> = want.iter().map(|item| ItemIdentity::of(&ViewValue::of(item))).collect();
    if rows.saturating_mul(columns) > PAIR_CELLS_MAX {
        return pairs_in_order(&old, &new);
    }
    let width = columns + 1;
    let mut like = vec![0; rows * columns];
    let mut best = vec![0; (rows + 1) * width];
    for row in (0..rows).rev() {
        for column in (0..columns).rev() {
            let here = if old[row].fits(&new[column]) { likeness(&have[row], &want[column]) } else { 0 };
            like[row * columns + column] = here;
            let mut sum = best[(row + 1) * width + column].max(best[row * width + column + 1]);
            if here > 0 {
                sum = sum.max(here + best[(row + 1) * width + column + 1]);
            }
            best[row * width + column] = sum;
        }
    }
    let mut pairs = Vec::new();
    let (mut row, mut column) = (0, 0);
    while row < rows && column < columns {
        let here = like[row * columns + column];
        let sum = best[row * width + column];
        if here > 0 && sum == here + best[(row + 1) * width + column + 1] {
            pairs.push((row, column));
            row += 1;
            column += 1;
        } else if sum == best[(row + 1) * width + column] {
            row += 1;
        } else {
            column += 1;
        }
    }
    pairs
}

/// Returns pairs of the same items, for lists that are too long to compare each element with each other.
fn pairs_in_order(old: &[ItemIdentity], new: &[ItemIdentity]) -> Vec<(usize, usize)> {
    let numbers = |items: &[ItemIdentity]| items.iter().map(|item| digest(item) as usize).collect::<Vec<_>>();
    let gaps = match old.len() + new.len() {
        ..=DIFF_ELEMENTS_MAX => text::differences(&numbers(old), &numbers(new)),
        _ => Vec::new(),
    };
    let (mut pairs, mut row, mut column) = (Vec::new(), 0, 0);
    for (gone, come) in gaps {
        // The equal elements before the gap, and then those in the gap.
        pairs.extend((row..gone.end).zip(column..come.end));
        (row, column) = (gone.end, come.end);
    }
    pairs.extend((row..old.len()).zip(column..new.len()));
    pairs.retain(|(row, column)| old[*row].fits(&new[*column]));
    pairs
}

/// Sorted digests of the values that distinguish an item of a list from others.
///
/// These are its [`ID_FIELDS`]. Without them, any string or whole number can name the item, so all of them count. A row such as
/// `["bolt", 4]` is an item, too.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ItemIdentity(Vec<u64>);

impl ItemIdentity {
    /// Returns the identity of an object that has one of the [`ID_FIELDS`]. Only such an item can be found at another place.
    pub(crate) fn by_id(item: &ViewValue) -> Option<Self> {
        let ViewValue::Map(map) = item else { return None };
        let mut identity = Self(Vec::new());
        let has_id = identity.add_id(0, map);
        identity.0.sort_unstable();
        has_id.then_some(identity)
    }

    fn of(item: &ViewValue) -> Self {
        let mut identity = Self(Vec::new());
        let is_string = |cell: &ViewValue| matches!(cell, ViewValue::Scalar(Scalar::Str(_)));
        match item {
            ViewValue::Map(_) => identity.add(0, item),
            ViewValue::List(_, cells) if cells.iter().any(is_string) && !cells.iter().all(is_string) => {
                (0..).zip(cells).for_each(|(place, cell)| identity.add(place, cell));
            }
            _ => {}
        }
        identity.0.sort_unstable();
        identity
    }

    fn add(&mut self, place: u64, value: &ViewValue) {
        match value {
            ViewValue::Scalar(Scalar::Str(text)) => self.0.push(digest((place, text))),
            ViewValue::Scalar(Scalar::Bytes(bytes)) => self.0.push(digest((place, bytes))),
            ViewValue::Scalar(Scalar::Int(number) | Scalar::Timestamp(number)) => {
                self.0.push(digest((place, number)))
            }
            ViewValue::Scalar(Scalar::Uint(number)) => self.0.push(digest((place, number))),
            ViewValue::Map(map) => {
                if self.add_id(place, map) {
                    return;
                }
                let is_id = |key: &str| ID_FIELDS.iter().any(|names| names.contains(&key));
                for (key, field) in map.fields.iter().filter(|(key, _)| !is_id(key)) {
                    self.add(digest((place, key)), &field.node);
                }
            }
            _ => {}
        }
    }

    /// Adds the [`ID_FIELDS`] of an object. Returns whether it has any.
    fn add_id(&mut self, place: u64, map: &MapNode) -> bool {
        let count = self.0.len();
        ID_FIELDS.iter().any(|names| {
            for (key, field) in names.iter().filter_map(|name| map.fields.get_key_value(*name)) {
                self.add(digest((place, key)), &field.node);
            }
            self.0.len() > count
        })
    }

    /// Returns whether both can be the same item: one has all values of the other.
    fn fits(&self, other: &Self) -> bool {
        let (few, many) = if self.0.len() <= other.0.len() { (self, other) } else { (other, self) };
        few.0.iter().all(|value| many.0.binary_search(value).is_ok())
    }
}

fn digest(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Returns how similar two values are. 0 means that the old value should be deleted, not changed.
fn likeness(have: &ViewValue, want: &WantedContent) -> usize {
    match (have, want) {
        (ViewValue::Scalar(have), WantedContent::Scalar(want)) => {
            usize::from(std::mem::discriminant(have) == std::mem::discriminant(want))
        }
        (ViewValue::Text(..), WantedContent::Text(_)) => 1,
        (ViewValue::List(_, have), WantedContent::List(want)) => {
            1 + 2 * have.iter().zip(want).filter(|(have, want)| have.is(want)).count()
        }
        (ViewValue::Map(have), WantedContent::Map(want)) => {
            let equal = have
                .fields
                .iter()
                .filter(|(key, field)| want.get(*key).is_some_and(|want| field.node.is(want)));
            1 + 2 * equal.count()
        }
        _ => 0,
    }
}
