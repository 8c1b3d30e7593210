//! The routes through an index over fields: single values for its first fields, and then ranges for one more.

use std::collections::BTreeSet;
use std::ops::Range;

use super::super::expression::Expression;
use super::super::key;
use super::super::path::FieldPath;
use super::conditions::{self, Narrowed};
use super::{Precision, RANGES_COUNT_MAX, Route, SortedStretch, Stretch, rows};
use crate::limits::INDEX_KEY_BYTES_MAX;
use crate::store::IndexRange;

/// The ways in which the key of a matching document can begin.
struct Beginnings<T> {
    /// The keys of the fields whose values are known.
    starts: Vec<Vec<u8>>,
    known_count: usize,
    /// The ranges of the field after these, if the conditions limit it.
    next: Option<Vec<Range<Vec<u8>>>>,
    /// See [`Route::doubts`].
    doubts: Vec<IndexRange>,
    /// The route, still without its parts.
    route: Route<T>,
}

impl<T> Beginnings<T> {
    fn new(paths: &[FieldPath], conditions: &[&Expression]) -> Self {
        let mut all = Self {
            starts: vec![Vec::new()],
            known_count: 0,
            next: None,
            doubts: vec![IndexRange::exact(&[key::ANY])],
            route: Route { precision: Precision::Exact, ..Route::new(0, BTreeSet::new(), Vec::new()) },
        };
        for path in paths {
            let Some(field) = conditions::keys(path, conditions).filter(|field| all.has_room_for(field))
            else {
                break;
            };
            all.add(&field);
            let ranges = field.keys.ranges();
            // A list has the keys of its elements, but does not equal them. It also has a key of its own, which gives it away.
            if ranges.iter().any(|range| range.start != [key::MISSING]) {
                let lists = all.starts.iter().map(|start| [&start[..], &[key::OTHER]].concat());
                all.doubts.extend(lists.map(|key| IndexRange::prefix(&key)));
            }
            if !field.keys.is_list() {
                all.next = Some(ranges.to_vec());
                break;
            }
            let longer = all
                .starts
                .iter()
                .flat_map(|start| ranges.iter().map(move |value| [&start[..], &value.start].concat()));
            all.starts = longer.collect();
            all.known_count += 1;
        }
        all
    }

    fn has_room_for(&self, field: &Narrowed) -> bool {
        // A comparison with an instant has two ranges: one of times, and one of texts.
        let count_max = if field.keys.is_list() { RANGES_COUNT_MAX } else { 2 * RANGES_COUNT_MAX };
        self.starts.len() * self.next.as_ref().map_or(1, Vec::len) * field.keys.ranges().len() <= count_max
    }

    fn add(&mut self, field: &Narrowed) {
        self.route.rank += field.rank;
        self.route.used.extend(&field.used);
        self.route.precision = self.route.precision.min(field.precision);
        self.route.is_broad |= field.is_broad;
    }
}

/// Returns the route through an index. If it uses no condition, it has all rows.
pub(super) fn route(index: usize, paths: &[FieldPath], conditions: &[&Expression]) -> Route<Stretch> {
    let Beginnings { starts, known_count, next, doubts, mut route } = Beginnings::new(paths, conditions);
    let is_whole_key = known_count == paths.len();
    route.rank += usize::from(is_whole_key);
    for start in &starts {
        let truncated = &start[..start.len().min(INDEX_KEY_BYTES_MAX)];
        match &next {
            Some(ranges) => {
                route.parts.extend(ranges.iter().map(|keys| Stretch::Rows(index, rows(start, keys))))
            }
            None if is_whole_key => route.parts.push(Stretch::Key(index, truncated.to_vec())),
            None => route.parts.push(Stretch::Rows(index, IndexRange::prefix(truncated))),
        }
    }
    let is_exact = route.precision == Precision::Exact && starts.iter().all(|start| key::has_room(start));
    route.doubts =
        (is_exact && route.used.len() == conditions.len() && !route.parts.is_empty()).then_some(doubts);
    route
}

/// Returns the route through an index whose parts are ordered by the first field of `order`.
pub(super) fn sorted_route(
    index: usize,
    paths: &[FieldPath],
    conditions: &[&Expression],
    order: &[&FieldPath],
) -> Option<Route<SortedStretch>> {
    let first = *order.first()?;
    let position = paths.iter().position(|path| path == first)?;
    let mut before = Beginnings::new(&paths[..position], conditions);
    if before.known_count + usize::from(before.next.is_some()) < position
        || !before.starts.iter().all(|start| key::has_room(start))
    {
        return None;
    }
    // Not the elements of a list: they say nothing about the place of the list in the order.
    let ranges = match conditions::own_keys(first, conditions).filter(|field| before.has_room_for(field)) {
        Some(field) => {
            before.add(&field);
            field.keys.ranges().to_vec()
        }
        None => vec![key::all()],
    };
    let Beginnings { starts, next, mut route, .. } = before;
    // Documents with equal fields are in the right order only if the index ends with the fields of the order.
    let fitting_count = paths[position..].iter().zip(order).take_while(|(one, other)| one == *other).count();
    route.rank = match next {
        // A skip scan fails if it meets many values, so any other index with this order is safer.
        Some(_) => 0,
        None => route.rank + fitting_count + usize::from(position + fitting_count == paths.len()),
    };
    for skipped in next.map_or(vec![None], |ranges| ranges.into_iter().map(Some).collect()) {
        for start in &starts {
            route.parts.extend(ranges.iter().map(|keys| SortedStretch {
                index,
                position,
                start: start.clone(),
                skipped: skipped.clone(),
                keys: keys.clone(),
            }));
        }
    }
    Some(route)
}
