//! Finds the ways to the documents that can match an expression.
//!
//! In: an expression, an order, and the indexes of a collection. Out: a set of ids, and [routes](Route) through indexes, each of
//! which covers all matching documents. The planner reads no store, so [`find`](super::find) chooses among the routes.
//!
//! The expression is the filter and the rule together, with the values of the caller as constants.

mod advice;
mod conditions;
mod fields;
mod ids;
mod key_ranges;

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

pub(super) use self::ids::IdSet;
use super::datum::Datum;
use super::definition::{Definition, IndexKind};
use super::expression::{Comparison, Expression};
use super::geo::Area;
use super::key;
use super::order::Order;
use super::path::FieldPath;
use super::words::Search;
use crate::limits::{INDEX_KEY_BYTES_MAX, INDEX_TEXT_BYTES_MAX};
use crate::store::{IdRange, IndexRange};

/// Most ranges of one route.
const RANGES_COUNT_MAX: usize = 1_024;
/// Most conditions beside a `||` that also narrow the routes of its parts.
const SHARED_CONDITIONS_COUNT_MAX: usize = 16;
/// Most work for all `||` of an expression, in conditions, values and ranges for each index. Further ones get no route.
const ALTERNATIVES_STEPS_COUNT_MAX: usize = 256 * 1024;
/// What a field with known values adds to the rank of a route.
const RANK_OF_VALUES: usize = 16;
/// What a field with bounds adds to it.
const RANK_OF_BOUNDS: usize = 8;
/// What a field adds that can also be missing, a list or an object, as with `!=` and `!`.
const RANK_OF_EXCLUSION: usize = 4;
/// What an object adds of which only the name of a member is known.
const RANK_OF_MEMBER: usize = 2;
/// The rank of a route to a place or a word.
const RANK_OF_SEARCH: usize = 12;

/// How well keys stand for the conditions from which they come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precision {
    /// They ignore a part of a condition, so another index can serve the same condition better.
    Loose,
    /// Most documents with such a key meet the conditions.
    Close,
    /// All of them do, unless the field is a list or an object.
    Exact,
}

/// Parts that together have all matching documents.
#[derive(Debug)]
pub(super) struct Route<T> {
    pub(super) parts: Vec<T>,
    /// Ranges of the index of this route. While they are empty, each document of the parts matches if its id does. `None` if only
    /// the documents can tell.
    pub(super) doubts: Option<Vec<IndexRange>>,
    /// Whether the route comes from a kind of condition that often holds for nearly all documents: `!=`, `!`, `has`, a flag or a
    /// macro. A reader tries such a route only while most documents fail the filter.
    pub(super) is_broad: bool,
    precision: Precision,
    /// Higher for a route that probably has fewer documents.
    rank: usize,
    /// The positions of the conditions that narrow the route.
    used: BTreeSet<usize>,
}

/// A part of a route. An index is given by its position in the list.
#[derive(Debug)]
pub(super) enum Stretch {
    Ids(IdRange),
    /// The rows with one key, which are ordered by id.
    Key(usize, Vec<u8>),
    /// Rows in no useful order.
    Rows(usize, IndexRange),
}

/// A part of a route whose rows are ordered by the first field of an order.
#[derive(Debug)]
pub(super) struct SortedStretch {
    pub(super) index: usize,
    /// The position of that field in the index.
    pub(super) position: usize,
    /// The keys of the fields before it, apart from a skipped one.
    pub(super) start: Vec<u8>,
    /// The range of the field right before it, if its values are unknown. The rows are then ordered for each of these values.
    pub(super) skipped: Option<Range<Vec<u8>>>,
    /// The keys that the field can have.
    pub(super) keys: Range<Vec<u8>>,
}

impl Stretch {
    pub(super) fn index(&self) -> Option<usize> {
        match self {
            Self::Ids(_) => None,
            Self::Key(index, _) | Self::Rows(index, _) => Some(*index),
        }
    }
}

impl<T> Route<T> {
    fn new(rank: usize, used: BTreeSet<usize>, parts: Vec<T>) -> Self {
        Self { parts, doubts: None, is_broad: false, precision: Precision::Close, rank, used }
    }
}

impl Route<Stretch> {
    /// Returns the route through a set of ids.
    pub(super) fn of_ids(ids: &IdSet) -> Self {
        Self::new(RANK_OF_VALUES, BTreeSet::new(), ids.ranges().iter().cloned().map(Stretch::Ids).collect())
    }

    /// Returns whether a reader can begin at any id, and stop at any other.
    pub(super) fn is_by_id(&self) -> bool {
        !self.parts.iter().any(|part| matches!(part, Stretch::Rows(..)))
    }

    /// Returns whether the route has the rows of only one value, within which no document can move.
    pub(super) fn is_one_key(&self) -> bool {
        let is_any = |part: &&Stretch| matches!(part, Stretch::Key(_, key) if *key == [key::ANY]);
        self.is_by_id() && self.parts.iter().filter(|part| !is_any(part)).count() <= 1
    }

    pub(super) fn indexes(&self) -> BTreeSet<usize> {
        self.parts.iter().filter_map(Stretch::index).collect()
    }
}

/// What all matching documents have in common.
#[derive(Debug)]
pub(super) struct Demands<'a> {
    /// Their ids are in this set.
    pub(super) ids: IdSet,
    /// They meet these conditions. A document that does, and whose id is in the set, matches.
    conditions: Vec<&'a Expression>,
}

impl<'a> Demands<'a> {
    pub(super) fn new(expression: Option<&'a Expression>) -> Self {
        Self::with_lists_up_to(usize::MAX, expression)
    }

    fn with_lists_up_to(count_max: usize, expression: Option<&'a Expression>) -> Self {
        let (mut conditions, mut sets) = (Vec::new(), Vec::new());
        expression.into_iter().for_each(|expression| add_conditions(expression, &mut conditions));
        conditions.retain(|condition| {
            let (ids, is_exact) = match condition {
                Expression::Any(parts) => Self::ids_of_any(parts),
                _ if is_constant(condition) => {
                    (Some(IdSet::new((condition.evaluated().known() == Some(true)).then(IdRange::all))), true)
                }
                _ => (IdSet::of(condition, count_max), true),
            };
            let is_settled = is_exact && ids.is_some();
            sets.extend(ids);
            !is_settled
        });
        // So a long list is copied only once.
        sets.sort_by_key(|ids| ids.ranges().len());
        let ids = sets.into_iter().reduce(|one, other| one.intersection(&other));
        Self { ids: ids.unwrap_or_else(IdSet::all), conditions }
    }

    /// Returns the ids that can meet one of these conditions, and whether all of them do.
    fn ids_of_any(parts: &'a [Expression]) -> (Option<IdSet>, bool) {
        let (mut ranges, mut is_exact) = (Vec::new(), true);
        for part in parts {
            let demands = Self::with_lists_up_to(RANGES_COUNT_MAX, Some(part));
            is_exact &= demands.is_only_ids();
            ranges.extend_from_slice(demands.ids.ranges());
            if ranges.len() > 2 * RANGES_COUNT_MAX {
                return (None, false);
            }
        }
        (Some(IdSet::new(ranges)), is_exact)
    }

    /// Returns whether the id alone decides if a document matches.
    pub(super) fn is_only_ids(&self) -> bool {
        self.conditions.is_empty()
    }

    /// Returns the routes through indexes, the most promising one first.
    pub(super) fn routes(&self, indexes: &[Definition]) -> Vec<Route<Stretch>> {
        let mut planner = Planner {
            indexes,
            through_index: &routes_through,
            through_ids: |ids| Some(Route::of_ids(ids)),
            steps_left: ALTERNATIVES_STEPS_COUNT_MAX,
        };
        let mut routes = planner.routes(&self.conditions, self.conditions.len());
        // The set of ids already has what a route without an index would add.
        routes.retain(|route| route.parts.is_empty() || !route.indexes().is_empty());
        for route in &mut routes {
            let indexes = route.indexes();
            route.parts.extend(indexes.into_iter().map(|index| Stretch::Key(index, vec![key::ANY])));
        }
        // A route that uses no further condition cannot beat one that is ordered by id, except while a broad one waits.
        if let Some(best) =
            routes.iter().position(|route| route.is_by_id() && route.precision > Precision::Loose)
        {
            let (used, later) = (routes[best].used.clone(), routes.split_off(best + 1));
            let is_broad = routes[best].is_broad;
            routes.extend(
                later.into_iter().filter(|route| !route.used.is_subset(&used) || is_broad && !route.is_broad),
            );
        }
        routes
    }

    /// Returns the routes with [doubts](Route::doubts), each with its index, the shortest index first. Their parts do not overlap.
    pub(super) fn exact_routes(
        &self,
        indexes: &[Definition],
    ) -> impl Iterator<Item = (usize, Route<Stretch>)> {
        let mut all = Vec::from_iter(
            indexes.iter().map(Definition::fields).enumerate().filter(|(_, paths)| !paths.is_empty()),
        );
        all.sort_by_key(|(_, paths)| paths.len());
        let routes =
            all.into_iter().map(|(index, paths)| (index, fields::route(index, paths, &self.conditions)));
        routes.filter(|(_, route)| route.doubts.is_some())
    }

    /// Returns the best route whose parts have the documents in an order.
    pub(super) fn sorted_route(
        &self,
        indexes: &[Definition],
        order: &[&FieldPath],
    ) -> Option<Route<SortedStretch>> {
        let mut planner = Planner {
            indexes,
            through_index: &|number, index, conditions| {
                Vec::from_iter(fields::sorted_route(number, index.fields(), conditions, order))
            },
            through_ids: |_| None,
            steps_left: ALTERNATIVES_STEPS_COUNT_MAX,
        };
        planner.routes(&self.conditions, self.conditions.len()).into_iter().next()
    }

    /// Returns the definition of an index that would help and is none of these, as JSON.
    pub(super) fn helpful_index(&self, order: &Order, present: &[Definition]) -> Option<Value> {
        advice::helpful_index(&self.conditions, order, present)
    }
}

/// Returns the routes through one index, which is given with its position.
type ThroughIndex<'a, T> = &'a dyn Fn(usize, &Definition, &[&Expression]) -> Vec<Route<T>>;

/// Finds the routes through each index, and joins those of the parts of a `||`.
struct Planner<'a, T> {
    indexes: &'a [Definition],
    through_index: ThroughIndex<'a, T>,
    through_ids: fn(&IdSet) -> Option<Route<T>>,
    steps_left: usize,
}

impl<T> Planner<'_, T> {
    /// Returns the routes, the best one first. Only the first `own_count` conditions are split at `||`.
    fn routes(&mut self, conditions: &[&Expression], own_count: usize) -> Vec<Route<T>> {
        let indexes = self.indexes.iter().enumerate();
        let mut routes = Vec::from_iter(
            indexes.flat_map(|(number, index)| (self.through_index)(number, index, conditions)),
        );
        let others = conditions.iter().filter(|condition| !matches!(condition, Expression::Any(_)));
        let shared = Vec::from_iter(others.copied().take(SHARED_CONDITIONS_COUNT_MAX));
        for (number, condition) in conditions[..own_count].iter().enumerate() {
            if let Expression::Any(parts) = condition {
                let joined = self.joined(parts, &shared);
                routes.extend(joined.map(|route| Route { used: BTreeSet::from([number]), ..route }));
            }
        }
        routes.sort_by_key(|route| (std::cmp::Reverse(route.rank), route.is_broad));
        routes
    }

    /// Returns a route for `||`; `None` if one of its parts has none.
    fn joined(&mut self, parts: &[Expression], shared: &[&Expression]) -> Option<Route<T>> {
        let mut all = Route::new(usize::MAX, BTreeSet::new(), Vec::new());
        for part in parts {
            let Demands { ids, mut conditions } = Demands::with_lists_up_to(RANGES_COUNT_MAX, Some(part));
            if ids.ranges().is_empty() {
                continue;
            }
            let own_count = conditions.len();
            conditions.extend(shared);
            self.spend(
                conditions.iter().map(|condition| steps_of(condition)).sum::<usize>() * self.indexes.len(),
            )?;
            let route = match (self.through_ids)(&ids).filter(|_| !ids.is_all()) {
                Some(route) => route,
                None => {
                    let routes = self.routes(&conditions, own_count);
                    self.spend(routes.iter().map(|route| route.parts.len()).sum())?;
                    // A route for the shared conditions alone is found without this `||`.
                    routes
                        .into_iter()
                        .find(|route| route.used.first().is_some_and(|used| *used < own_count))?
                }
            };
            all.rank = all.rank.min(route.rank);
            all.precision = all.precision.min(route.precision);
            all.is_broad |= route.is_broad;
            all.parts.extend(route.parts);
            if all.parts.len() > RANGES_COUNT_MAX {
                return None;
            }
        }
        Some(all)
    }

    fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps_left = self.steps_left.saturating_sub(steps);
        (self.steps_left > 0).then_some(())
    }
}

/// Returns the work of comparing a condition with an index.
fn steps_of(condition: &Expression) -> usize {
    let items_count = |list| match constant(list) {
        Some(Datum::List(items)) => items.len().min(RANGES_COUNT_MAX),
        _ => 0,
    };
    let steps = match condition {
        Expression::In(_, list) => items_count(list),
        Expression::Not(part) => steps_of(part),
        Expression::All(parts) | Expression::Any(parts) => parts.iter().map(steps_of).sum(),
        Expression::Macro(call) => items_count(&call.range).max(1) * steps_of(&call.condition),
        _ => 0,
    };
    1 + steps.min(conditions::FIELD_STEPS_COUNT_MAX)
}

fn routes_through(number: usize, index: &Definition, conditions: &[&Expression]) -> Vec<Route<Stretch>> {
    let search = |condition: usize, starts: &[&[u8]]| {
        let parts = starts.iter().map(|start| Stretch::Rows(number, IndexRange::prefix(start)));
        Route::new(RANK_OF_SEARCH, BTreeSet::from([condition]), parts.collect())
    };
    let mut numbered = conditions.iter().enumerate();
    match &index.kind {
        IndexKind::Fields(paths) => Vec::from_iter(
            Some(fields::route(number, paths, conditions)).filter(|route| !route.used.is_empty()),
        ),
        IndexKind::Geo(path) => Vec::from_iter(numbered.find_map(|(position, condition)| {
            let cells = area(path, condition)?.cells();
            Some(search(position, &Vec::from_iter(cells.iter().map(|cell| cell.as_bytes()))))
        })),
        IndexKind::Text(paths) => {
            let found = numbered.find_map(|(position, condition)| Some((position, words(paths, condition)?)));
            let Some((position, words)) = found else { return Vec::new() };
            // Each of the words finds all documents.
            let route =
                |word: &str| search(position, &[&word.as_bytes()[..word.len().min(INDEX_TEXT_BYTES_MAX)]]);
            words.longest().into_iter().map(route).collect()
        }
    }
}

/// Returns the rows whose keys begin with `start`, and continue within a range.
pub(super) fn rows(start: &[u8], keys: &Range<Vec<u8>>) -> IndexRange {
    let (mut key, end) = ([start, &keys.start].concat(), [start, &keys.end].concat());
    key.truncate(INDEX_KEY_BYTES_MAX);
    // The index truncates long keys.
    let end = match end.len() > INDEX_KEY_BYTES_MAX {
        true => IndexRange::prefix(&end[..INDEX_KEY_BYTES_MAX]).end,
        false => Some(end),
    };
    IndexRange { key, end, ..IndexRange::all() }
}

/// Returns the area to which a condition limits a position.
fn area(path: &FieldPath, condition: &Expression) -> Option<Area> {
    if let Expression::Within(position, area) = condition {
        return is_field(path)(position).then_some(*area);
    }
    let Expression::Compare(one, comparison, other) = condition else { return None };
    let (position, center, comparison, limit) = match (&**one, &**other) {
        (Expression::Distance(position, center), limit) => (position, center, *comparison, limit),
        (limit, Expression::Distance(position, center)) => (position, center, comparison.turned(), limit),
        _ => return None,
    };
    match (comparison, constant(limit)?) {
        (Comparison::Less | Comparison::LessOrEqual, Datum::Number(limit_m)) if is_field(path)(position) => {
            Some(Area::around(*center, limit_m.as_f64()))
        }
        _ => None,
    }
}

/// Returns the words of a search in no other fields than these.
fn words<'a>(paths: &[FieldPath], condition: &'a Expression) -> Option<&'a Search> {
    let is_indexed = |text: &Expression| matches!(text, Expression::Path(path) if paths.contains(path));
    match condition {
        Expression::Search(texts, search) if texts.iter().all(is_indexed) => Some(search),
        _ => None,
    }
}

/// Collects the conditions that all matching documents meet.
pub(super) fn add_conditions<'a>(expression: &'a Expression, conditions: &mut Vec<&'a Expression>) {
    match expression {
        Expression::All(parts) => parts.iter().for_each(|part| add_conditions(part, conditions)),
        condition => conditions.push(condition),
    }
}

/// Returns whether a value is certain to be the same for all documents, as `size(auth.roles) > 0` is.
fn is_constant(value: &Expression) -> bool {
    match value {
        Expression::Constant(_) => true,
        Expression::Not(part) | Expression::Size(part) => is_constant(part),
        Expression::Compare(one, _, other)
        | Expression::In(one, other)
        | Expression::Calculate(one, _, other)
        | Expression::Text(one, _, other) => is_constant(one) && is_constant(other),
        _ => false,
    }
}

fn constant(expression: &Expression) -> Option<Datum<'_>> {
    match expression {
        Expression::Constant(constant) => Some(constant.datum()),
        _ => None,
    }
}

fn is_field(path: &FieldPath) -> impl Fn(&Expression) -> bool {
    move |value| matches!(value, Expression::Path(other) if other == path)
}

/// Returns how a condition compares a subject, and with what.
fn compared(
    condition: &Expression,
    is_subject: impl Fn(&Expression) -> bool,
) -> Option<(Comparison, &Expression)> {
    match condition {
        Expression::Compare(one, comparison, other) if is_subject(one) => Some((*comparison, other)),
        Expression::Compare(one, comparison, other) if is_subject(other) => Some((comparison.turned(), one)),
        _ => None,
    }
}

/// Returns the values if a condition says that a subject equals one of them; `None` for a list of more than `count_max`.
fn equal_to(
    condition: &Expression,
    is_subject: impl Fn(&Expression) -> bool,
    count_max: usize,
) -> Option<Vec<Datum<'_>>> {
    if let Expression::In(subject, list) = condition {
        let Datum::List(items) = constant(list).filter(|_| is_subject(subject))? else { return None };
        return (items.len() <= count_max).then(|| items.iter().map(Datum::read).collect());
    }
    let (Comparison::Equal, value) = compared(condition, is_subject)? else { return None };
    Some([constant(value)?].into_iter().chain(value.input_text()).collect())
}
