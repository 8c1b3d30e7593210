//! Counts the rows of an index instead of documents: all of them, or by the values of some fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::super::path::FieldPath;
use super::super::plan::{Route, Stretch};
use super::super::{GROUPS_COUNT_MAX, Order, key};
use super::reader::QueryReader;
use super::{Explanation, MayContinue, QueryError, Selection};
use crate::limits::{INDEX_FIELDS_COUNT_MAX, INDEX_TEXT_BYTES_MAX};
use crate::store::{IndexRange, Store};

/// How often the rows are counted while documents change. Then the query reads by id, which meets no document twice.
const ATTEMPTS_COUNT_MAX: usize = 2;

/// A description of each group with its number of documents, and how the query was answered.
type GroupCounts<T> = (Vec<(T, u64)>, Explanation);

impl Selection {
    /// Counts the documents for each combination of values of some fields, in the order of these values. A missing value counts
    /// as null. Reads only the first document by id of each group, and passes its id and these fields to `describe`.
    ///
    /// Returns `None` if no index proves the result, or if there are too many groups. The index must have all these fields and
    /// serve the whole filter. None of its fields may have a list or an object, and no group a long text.
    ///
    /// # Errors
    /// When the store fails, or `may_continue` stops the query.
    pub(in crate::query) fn count_by<T>(
        &self,
        store: &dyn Store,
        paths: &[&FieldPath],
        may_continue: MayContinue<'_>,
        describe: &mut dyn FnMut(&str, &Value) -> T,
    ) -> Result<Option<GroupCounts<T>>, QueryError> {
        let order = Order::default();
        let reader = QueryReader::for_fields(self, &order, paths, store, may_continue)?;
        let Some(groups) = reader.tally(paths)? else { return Ok(None) };
        let mut counts = Vec::new();
        for (values, group) in groups {
            let described = reader.read_id(&group.first_id, &mut |document| {
                let own = paths.iter().flat_map(|path| grouped(&key::own(path, document)).to_vec());
                own.eq(values.iter().copied()).then(|| describe(&group.first_id, document))
            })?;
            // The document has changed since its row was read.
            let Some(described) = described else { return Ok(None) };
            counts.push((described, group.count));
        }
        Ok(Some((counts, reader.explanation())))
    }
}

/// Returns the key of the group for the key of a value.
fn grouped(value: &[u8]) -> &[u8] {
    if value == [key::MISSING] { &[key::NULL] } else { value }
}

/// The rows with the same values.
#[derive(Default, Clone)]
pub(super) struct TalliedRows {
    pub(super) count: u64,
    first_id: String,
}

/// Groups by the keys of their values.
type TalliedGroups = BTreeMap<Vec<u8>, TalliedRows>;

/// Adds rows to their groups. Neighbors usually share a key or a group, so a row costs neither a lookup nor an allocation.
#[derive(Default, Clone)]
struct RowCounter {
    fields_count: usize,
    /// The positions of the grouped fields in the index.
    positions: Vec<usize>,
    groups: TalliedGroups,
    /// The key of the last row that was counted, and the values of its group.
    last_key: Vec<u8>,
    last_values: Vec<u8>,
    /// That group, which is not in `groups` meanwhile.
    open: TalliedRows,
}

impl RowCounter {
    /// Counts a row; `None` if the rows cannot prove the result.
    fn add(&mut self, row_key: &[u8], id: &str) -> Option<()> {
        if row_key != self.last_key {
            let (mut fields, mut rest) = ([&[][..]; INDEX_FIELDS_COUNT_MAX], row_key);
            for field in &mut fields[..self.fields_count] {
                (*field, rest) = key::split(rest)?;
                match field {
                    // The document has further rows, which look like those of other documents.
                    [key::OTHER] => return None,
                    // The document is counted by its row with a missing value here.
                    [key::NESTED, ..] => return Some(()),
                    _ => {}
                }
            }
            let values = || self.positions.iter().map(|position| grouped(fields[*position]));
            if values().try_fold(&self.last_values[..], |rest, value| rest.strip_prefix(value)).is_none() {
                let is_whole =
                    |value| key::first(value, INDEX_TEXT_BYTES_MAX).is_some_and(|value| value.is_whole);
                let values = values().all(is_whole).then(|| Vec::from_iter(values().flatten().copied()))?;
                self.close()?;
                self.open = self.groups.remove(&values).unwrap_or_default();
                self.last_values = values;
            }
            // Further rows with this key have greater ids.
            if self.open.count == 0 || *id < *self.open.first_id {
                id.clone_into(&mut self.open.first_id);
            }
            row_key.clone_into(&mut self.last_key);
        }
        self.open.count += 1;
        Some(())
    }

    /// Moves the open group to the others; `None` if they are too many.
    fn close(&mut self) -> Option<()> {
        if self.open.count > 0 {
            self.groups.insert(std::mem::take(&mut self.last_values), std::mem::take(&mut self.open));
        }
        (self.groups.len() <= GROUPS_COUNT_MAX).then_some(())
    }
}

impl QueryReader<'_> {
    /// Counts the matches by these fields; `None` unless an index has exactly one row for each match.
    pub(super) fn tally(&self, paths: &[&FieldPath]) -> Result<Option<TalliedGroups>, QueryError> {
        // A set of ids can have far fewer documents than the index has rows.
        if !self.demands.ids.is_all() {
            return Ok(None);
        }
        for (index, route) in self.demands.exact_routes(&self.indexes) {
            let fields = self.indexes[index].fields();
            let positions = paths.iter().map(|path| fields.iter().position(|field| field == *path));
            if let Some(positions) = positions.collect()
                && self.proves(&route)?
            {
                let counter = RowCounter { fields_count: fields.len(), positions, ..RowCounter::default() };
                return self.tally_unchanged(index, &route, &counter);
            }
        }
        Ok(None)
    }

    /// A document that changes during a count can move to a row that is already counted, or to one that is still ahead.
    fn tally_unchanged(
        &self,
        index: usize,
        route: &Route<Stretch>,
        empty: &RowCounter,
    ) -> Result<Option<TalliedGroups>, QueryError> {
        for _ in 0..ATTEMPTS_COUNT_MAX {
            let seq = self.seq_if(!route.is_one_key())?;
            let groups = self.tally_route(index, route, empty.clone())?;
            if groups.is_none() || self.changed_since(seq)?.is_empty() {
                return Ok(groups);
            }
        }
        Ok(None)
    }

    fn tally_route(
        &self,
        index: usize,
        route: &Route<Stretch>,
        mut counter: RowCounter,
    ) -> Result<Option<TalliedGroups>, QueryError> {
        for part in &route.parts {
            let range = match part {
                Stretch::Key(_, key) => IndexRange::exact(key),
                Stretch::Rows(_, range) => range.clone(),
                Stretch::Ids(_) => return Ok(None),
            };
            if !self.for_each_row(index, range, |key, id| counter.add(key, id).is_some())? {
                return Ok(None);
            }
        }
        let indexes = BTreeSet::from([index]);
        // A list can have been written meanwhile.
        if counter.close().is_none() || !self.proves(route)? || !self.are_complete(&indexes)? {
            return Ok(None);
        }
        let bytes = counter
            .groups
            .iter()
            .map(|(values, group)| size_of_val(group) + values.len() + group.first_id.len());
        self.claim_candidates(bytes.sum())?;
        self.note_used(indexes);
        Ok(Some(counter.groups))
    }
}
