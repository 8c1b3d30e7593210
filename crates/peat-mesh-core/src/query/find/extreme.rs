//! Finds the least or greatest value of a field at an end of an index.
//!
//! The route has all matching documents, and can have others. So if the document at its end matches, no match has a better value.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

use super::super::key::{self, KeyPart};
use super::super::order::Order;
use super::super::path::FieldPath;
use super::super::plan::{self, SortedStretch};
use super::reader::QueryReader;
use super::{Explanation, MayContinue, QueryError, Selection};
use crate::limits::INDEX_TEXT_BYTES_MAX;
use crate::store::{Direction, IndexRange, Store};

impl Selection {
    /// Finds the document with the least value of a field, or with the greatest one for [`Direction::Backward`], and passes its id
    /// and that field to `describe`. Null is no value. Of several such documents, it takes the first by id.
    ///
    /// Returns `None` if no document has a value, or if no index proves the result: the field has several types, lists or objects,
    /// the value is a long text, or the document at the end of the index does not match.
    ///
    /// # Errors
    /// When the store fails, or `may_continue` stops the query.
    pub(in crate::query) fn extreme<T>(
        &self,
        store: &dyn Store,
        path: &FieldPath,
        direction: Direction,
        may_continue: MayContinue<'_>,
        describe: &mut dyn FnMut(&str, &Value) -> T,
    ) -> Result<Option<(T, Explanation)>, QueryError> {
        let order = Order::default();
        let reader = QueryReader::for_fields(self, &order, &[path], store, may_continue)?;
        let Some((value, id)) = reader.extreme_row(path, direction)? else { return Ok(None) };
        let described = reader.read_id(&id, &mut |document| {
            (key::own(path, document) == value).then(|| describe(&id, document))
        })?;
        Ok(described.map(|described| (described, reader.explanation())))
    }
}

impl QueryReader<'_> {
    /// Returns the key of the first value in a direction, and the least id with that value.
    fn extreme_row(
        &self,
        path: &FieldPath,
        direction: Direction,
    ) -> Result<Option<(Vec<u8>, String)>, QueryError> {
        let Some(route) = self.demands.sorted_route(&self.indexes, &[path]) else { return Ok(None) };
        let (mut ends, seq) = (Vec::new(), self.seq_if(route.parts.len() > 1)?);
        for part in &route.parts {
            if part.skipped.is_some() || self.can_have_lists(path, part)? {
                return Ok(None);
            }
            let ordered = key::ordered();
            let keys = ordered.start.max(part.keys.start.clone())..ordered.end.min(part.keys.end.clone());
            // The other end shows whether all values have one type.
            for end in [Direction::Forward, Direction::Backward] {
                ends.extend(self.first_value(part, &keys, end)?.map(|value| (value, part)));
            }
        }
        ends.dedup_by(|one, other| one.0 == other.0 && std::ptr::eq(one.1, other.1));
        ends.sort_by(|one, other| one.0.key.cmp(&other.0.key));
        let Some((best, _)) = direction.next(&mut ends.iter()) else { return Ok(None) };
        if !best.is_whole || ends.iter().any(|(value, _)| value.key.first() != best.key.first()) {
            return Ok(None);
        }
        let mut least: Option<String> = None;
        for (_, part) in ends.iter().filter(|(value, _)| value == best) {
            let start = [&part.start[..], &best.key].concat();
            self.for_each_row(part.index, IndexRange::prefix(&start), |key, id| {
                if least.as_deref().is_none_or(|least| id < least) {
                    least = Some(id.to_owned());
                }
                // Without further fields, the rows are ordered by id.
                key.len() > start.len()
            })?;
        }
        let indexes = BTreeSet::from_iter(route.parts.iter().map(|part| part.index));
        let is_complete = self.are_complete(&indexes)? && self.changed_since(seq)?.is_empty();
        self.note_used(indexes);
        Ok(least.filter(|_| is_complete).map(|id| (best.key.clone(), id)))
    }

    /// Returns whether a document can have values in a list, which count for `min` and `max`, too.
    fn can_have_lists(&self, path: &FieldPath, part: &SortedStretch) -> Result<bool, QueryError> {
        // For `timestamp(…)`, a list has the key of a missing value.
        let end = if path.has_only_keys() {
            vec![key::MISSING]
        } else {
            part.keys.end.clone().max(vec![key::MISSING])
        };
        for range in [IndexRange::exact(&[key::ANY]), plan::rows(&part.start, &(vec![key::OTHER]..end))] {
            if !self.rows(part.index, &range, Direction::Forward, 1)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn first_value(
        &self,
        part: &SortedStretch,
        keys: &Range<Vec<u8>>,
        direction: Direction,
    ) -> Result<Option<KeyPart>, QueryError> {
        let rows = self.rows(part.index, &plan::rows(&part.start, keys), direction, 1)?;
        Ok(rows.first().and_then(|row| key::first(row.key.get(part.start.len()..)?, INDEX_TEXT_BYTES_MAX)))
    }
}
