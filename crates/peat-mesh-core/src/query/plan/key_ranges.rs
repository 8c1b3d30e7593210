//! Sets of the keys that one field can have in an index.

use std::ops::Range;

use super::super::key;

/// Sorted ranges of keys, none of which is empty or overlaps another one.
///
/// Ranges that only touch stay apart, because the rows of a single value are ordered by the next field, or by id.
#[derive(Debug, Default)]
pub(super) struct KeyRanges(Vec<Range<Vec<u8>>>);

impl KeyRanges {
    /// Returns the keys that are in any of these ranges.
    pub(super) fn new(ranges: impl IntoIterator<Item = Range<Vec<u8>>>) -> Self {
        let mut ranges = Vec::from_iter(ranges.into_iter().filter(|range| !range.is_empty()));
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges.dedup_by(|next, kept| {
            let overlaps = next.start < kept.end;
            if overlaps && next.end > kept.end {
                kept.end = std::mem::take(&mut next.end);
            }
            overlaps
        });
        Self(ranges)
    }

    pub(super) fn union(sets: impl IntoIterator<Item = Self>) -> Self {
        Self::new(sets.into_iter().flat_map(|set| set.0))
    }

    /// Returns the keys that are in all sets, none of which is [nested](Self::nested).
    pub(super) fn intersection(sets: Vec<Self>) -> Self {
        match <[Self; 1]>::try_from(sets) {
            Ok([only]) => only,
            Err(sets) => Self::union(sets.iter().map(Self::complement)).complement(),
        }
    }

    /// Returns the other keys that the value of a field can have, including that of a missing value.
    pub(super) fn complement(&self) -> Self {
        let mut gaps = Vec::new();
        for Range { mut start, end } in key::own_ranges() {
            for range in &self.0 {
                if range.start < end && start < range.end {
                    gaps.push(std::mem::replace(&mut start, range.end.clone())..range.start.clone());
                }
            }
            gaps.push(start..end);
        }
        Self::new(gaps)
    }

    /// Returns the keys that the same values have on a path through a list.
    pub(super) fn nested(&self) -> Self {
        Self(self.0.iter().map(|range| key::nested(&range.start)..key::nested(&range.end)).collect())
    }

    pub(super) fn ranges(&self) -> &[Range<Vec<u8>>] {
        &self.0
    }

    /// Returns whether each range has a single value, whose key is the start of the range.
    pub(super) fn is_list(&self) -> bool {
        self.0.iter().all(|range| {
            matches!(key::split(&range.start), Some((_, [])))
                && key::starting_with(range.start.clone()).end == range.end
        })
    }

    /// Returns whether the set has a key of one byte, such as [`key::MISSING`].
    pub(super) fn has(&self, key: u8) -> bool {
        let key = vec![key];
        self.0.iter().any(|range| range.contains(&key))
    }
}
