//! Sets of ids, and the conditions that name them.

use super::super::datum::Datum;
use super::super::expression::{Comparison, Expression, TextTest};
use super::{compared, constant, equal_to};
use crate::store::{Direction, IdRange};

/// A set of ids: sorted ranges, none of which is empty or touches another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::query) struct IdSet(Vec<IdRange>);

impl IdSet {
    pub(super) fn all() -> Self {
        Self(vec![IdRange::all()])
    }

    /// Returns the ids that are in any of these ranges.
    pub(super) fn new(ranges: impl IntoIterator<Item = IdRange>) -> Self {
        let all = IdRange::all();
        let mut ranges = Vec::from_iter(ranges.into_iter().map(|range| range.within(&all)));
        ranges.retain(|range| !range.is_empty());
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches && next.end > kept.end {
                kept.end = std::mem::take(&mut next.end);
            }
            touches
        });
        Self(ranges)
    }

    pub(in crate::query) fn ranges(&self) -> &[IdRange] {
        &self.0
    }

    pub(in crate::query) fn is_all(&self) -> bool {
        self.0 == [IdRange::all()]
    }

    /// Returns whether each id of the set is named on its own.
    pub(in crate::query) fn is_list(&self) -> bool {
        self.0.iter().all(IdRange::is_single)
    }

    pub(in crate::query) fn contains(&self, id: &str) -> bool {
        self.0.get(self.0.partition_point(|range| *range.end <= *id)).is_some_and(|range| range.contains(id))
    }

    /// Returns the parts of the set that are in a range.
    pub(in crate::query) fn parts_in(&self, range: &IdRange) -> impl DoubleEndedIterator<Item = IdRange> {
        let later = &self.0[self.0.partition_point(|part| part.end <= range.start)..];
        let count = if range.is_empty() { 0 } else { later.partition_point(|part| part.start < range.end) };
        later[..count].iter().map(|part| part.within(range))
    }

    /// Returns the first part of the set that a reader of a range meets.
    pub(in crate::query) fn first_in(&self, range: &IdRange, direction: Direction) -> Option<IdRange> {
        direction.next(&mut self.parts_in(range))
    }

    /// Returns a range without those of its ends that are outside the set; `None` if nothing is left.
    pub(in crate::query) fn trim(&self, range: &IdRange) -> Option<IdRange> {
        let start = self.first_in(range, Direction::Forward)?.start;
        Some(IdRange { start, end: self.first_in(range, Direction::Backward)?.end })
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        Self(self.0.iter().flat_map(|range| other.parts_in(range)).collect())
    }

    /// Returns all other ids.
    pub(in crate::query) fn complement(&self) -> Self {
        let all = IdRange::all();
        let starts = [all.start].into_iter().chain(self.0.iter().map(|range| range.end.clone()));
        let ends = self.0.iter().map(|range| range.start.clone()).chain([all.end]);
        Self::new(starts.zip(ends).map(|(start, end)| IdRange { start, end }))
    }

    /// Returns exactly the ids that meet a condition; `None` for a condition of another kind, or a list of more than `count_max`.
    pub(super) fn of(condition: &Expression, count_max: usize) -> Option<Self> {
        let is_id = |value: &Expression| matches!(value, Expression::Id);
        let is_prefix = |value: &Expression| matches!(value, Expression::Prefix);
        if let Some(ids) = equal_to(condition, is_id, count_max) {
            return Some(Self::new(ids.into_iter().filter_map(text).map(IdRange::only)));
        }
        if let Some(prefixes) = equal_to(condition, is_prefix, count_max) {
            let prefixes = prefixes.into_iter().filter_map(text).filter(|prefix| !prefix.contains(':'));
            // Other ids lie between a prefix itself and the ids with its colon.
            let ranges = |prefix| [IdRange::only(prefix), IdRange::starting_with(&format!("{prefix}:"))];
            return Some(Self::new(prefixes.flat_map(ranges)));
        }
        if let Expression::Text(value, TextTest::StartsWith, start) = condition {
            let start = constant(start).filter(|_| is_id(value))?;
            return Some(Self::new(text(start).map(IdRange::starting_with)));
        }
        let (comparison, value) = compared(condition, is_id)?;
        let all = IdRange::all();
        Some(match (comparison, text(value.ordered_text().or(constant(value))?).map(IdRange::only)) {
            (Comparison::Equal | Comparison::Unequal, _) => return None,
            (_, None) => Self::new([]),
            (Comparison::Less, Some(id)) => Self::new([IdRange { end: id.start, ..all }]),
            (Comparison::LessOrEqual, Some(id)) => Self::new([IdRange { end: id.end, ..all }]),
            (Comparison::Greater, Some(id)) => Self::new([IdRange { start: id.end, ..all }]),
            (Comparison::GreaterOrEqual, Some(id)) => Self::new([IdRange { start: id.start, ..all }]),
        })
    }
}

fn text(datum: Datum<'_>) -> Option<&str> {
    match datum {
        Datum::Text(text) => Some(text),
        _ => None,
    }
}
