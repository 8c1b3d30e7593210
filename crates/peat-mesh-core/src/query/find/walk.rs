//! Fills a page by walking an index in the direction of an order, from the position of the cursor.
//!
//! The rows of an index are only roughly in order: they truncate texts sooner, a list has a row for each element, and equal values are
//! always followed by ascending ones. So the [`Ranking`] sorts by what the documents say. A row only gives a *floor*: bytes with
//! which the order key of its document begins. Floors rise, so the walk ends at the first one that comes too late for the page.
//!
//! Many rows can have the same value. The walk then descends into this *group*, and orders it by the next field or by id.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use super::super::key::{self, KeyPart};
use super::super::order::OrderField;
use super::super::plan::{self, Route, SortedStretch, Stretch};
use super::by_id::{BATCH_ROWS_COUNT_MAX, SearchRound};
use super::ranking::Ranking;
use super::reader::QueryReader;
use super::{DOCUMENT_COST_ROWS, GROWTH, QueryError};
use crate::id::DocId;
use crate::limits::INDEX_TEXT_BYTES_MAX;
use crate::store::{Direction, IdRange, IndexRange, IndexRow};

/// A walk is given up after it has read the documents of the collection divided by this, because a scan is faster for each one.
const COLLECTION_PART: u64 = 16;
/// It always gets this many documents, and this many times those of the page.
const DOCUMENTS_COUNT_MIN: usize = 256;
const PAGES_COUNT_MIN: usize = 4;
/// Most values of skipped fields for one page. Each of them can cost as much as the page.
const SKIPPED_VALUES_COUNT_MAX: usize = 32;

/// Why a walk through one part of a route ends early.
enum Halt {
    /// No later row can belong to the page.
    Enough,
    /// It is cheaper to read all matches.
    Costly,
    Failed(QueryError),
}

impl From<QueryError> for Halt {
    fn from(error: QueryError) -> Self {
        Self::Failed(error)
    }
}

/// The rows of an index whose keys begin with the same values.
struct RowGroup {
    index: usize,
    start: Vec<u8>,
    /// The number of fields in `start`.
    position: usize,
    /// The beginning of the order keys of its documents.
    floor: Vec<u8>,
    /// The number of fields in `floor`.
    level: usize,
}

struct IndexWalk<'a, 'r, 'p> {
    reader: &'a QueryReader<'r>,
    ranking: &'a mut Ranking<'p>,
    /// The routes that ignore the order.
    others: Vec<Route<Stretch>>,
    /// The cost so far, at which the other routes are tried again, and at which the walk is given up; all in rows.
    spent_rows: usize,
    next_try_rows: usize,
    spent_rows_max: usize,
    skipped_count: usize,
}

impl QueryReader<'_> {
    /// Returns whether an index has filled the ranking. Otherwise, the caller has to read all matches.
    pub(super) fn walk(&self, ranking: &mut Ranking<'_>) -> Result<bool, QueryError> {
        let paths = Vec::from_iter(self.order.paths());
        let Some(mut route) = self.demands.sorted_route(&self.indexes, &paths) else { return Ok(false) };
        // Once the first ranges have filled the page, the later ones read no documents.
        if self.order.fields().first().is_some_and(|field| field.direction() == Direction::Backward) {
            route.parts.sort_by_cached_key(|part| {
                (part.keys.start == [key::MISSING], Reverse(part.keys.start.clone()))
            });
        }
        let mut others = self.demands.routes(&self.indexes);
        if !self.demands.ids.is_all() {
            others.push(Route::of_ids(&self.demands.ids));
        }
        let part = usize::try_from(self.collection_count()? / COLLECTION_PART).unwrap_or(usize::MAX);
        let count_max =
            part.max(DOCUMENTS_COUNT_MIN).max(ranking.wanted_count().saturating_mul(PAGES_COUNT_MIN));
        let spent_rows_max = count_max.saturating_mul(DOCUMENT_COST_ROWS);
        // The page itself costs this much on any route.
        let next_try_rows = ranking.wanted_count().saturating_mul(2 * DOCUMENT_COST_ROWS);
        let mut walk = IndexWalk {
            reader: self,
            ranking,
            others,
            spent_rows: 0,
            next_try_rows,
            spent_rows_max,
            skipped_count: 0,
        };
        let indexes = BTreeSet::from_iter(route.parts.iter().map(|part| part.index));
        let seq =
            self.seq_if(route.parts.len() > 1 || route.parts.iter().any(|part| part.skipped.is_some()))?;
        // These documents have too many keys, and can be anywhere in the order.
        let unsorted = indexes.iter().map(|index| (*index, None));
        for (index, part) in unsorted.chain(route.parts.iter().map(|part| (part.index, Some(part)))) {
            let walked = match part {
                Some(part) => walk.stretch(part),
                None => walk.rows(index, IndexRange::exact(&[key::ANY]), Direction::Forward, &|_| Vec::new()),
            };
            match walked {
                Ok(()) | Err(Halt::Enough) => {}
                Err(Halt::Costly) => return Ok(false),
                Err(Halt::Failed(error)) => return Err(error),
            }
        }
        for doc in self.changed_since(seq)? {
            walk.rank(&doc)?;
        }
        let is_complete = self.are_complete(&indexes)?;
        if is_complete {
            self.note_used(indexes);
        }
        Ok(is_complete)
    }
}

impl IndexWalk<'_, '_, '_> {
    fn stretch(&mut self, stretch: &SortedStretch) -> Result<(), Halt> {
        let SortedStretch { index, position, ref start, ref skipped, ref keys } = *stretch;
        let group = |start| RowGroup { index, start, position, floor: Vec::new(), level: 0 };
        let Some(mut left) = skipped.clone() else {
            return self.by_field(&group(start.clone()), keys.clone());
        };
        // A skip scan: one seek finds the next value, whose rows are in order.
        while let Some(row) = self.batch(index, &plan::rows(start, &left), Direction::Forward, 1)?.pop() {
            let (value, _) = row.key.get(start.len()..).and_then(key::split).ok_or(Halt::Costly)?;
            let group = group([start, value].concat());
            self.skipped_count += 1;
            if self.skipped_count > SKIPPED_VALUES_COUNT_MAX || !key::has_room(&group.start) {
                return Err(Halt::Costly);
            }
            match self.by_field(&group, keys.clone()) {
                Ok(()) | Err(Halt::Enough) => left.start = key::starting_with(value.to_vec()).end,
                halt => return halt,
            }
        }
        Ok(())
    }

    /// Walks a group in the order of its next field, which is also the next field of the order.
    fn by_field(&mut self, group: &RowGroup, keys: Range<Vec<u8>>) -> Result<(), Halt> {
        let field = &self.reader.order.fields()[group.level];
        let (direction, has_missing) = (field.direction(), keys.contains(&vec![key::MISSING]));
        let mut left = keys.start..keys.end.min(key::present().end);
        if let Some(KeyPart { key: value, .. }) = self.cursor_in(group).and_then(|rest| field.value_in(rest))
        {
            match direction {
                _ if value == [key::MISSING] => left.start = value,
                Direction::Forward => left.start = left.start.max(value),
                Direction::Backward => left.end = left.end.min(key::starting_with(value).end),
            }
        }
        let value_of = |row: &IndexRow| key::first(row.key.get(group.start.len()..)?, INDEX_TEXT_BYTES_MAX);
        let mut limit = self.first_batch_count();
        while left.start < left.end {
            let rows = self.batch(group.index, &plan::rows(&group.start, &left), direction, limit)?;
            // This value can have more rows than the batch shows.
            let last = rows.get(limit - 1).and_then(value_of);
            for row in &rows {
                let Some(value) = value_of(row).filter(|value| Some(value) != last.as_ref()) else {
                    continue;
                };
                self.read(&row.doc, &field.floor(&group.floor, &value))?;
            }
            let Some(last) = last else { break };
            self.descend(group, field, &last)?;
            let passed = key::starting_with(last.key);
            match direction {
                Direction::Forward => left.start = passed.end,
                Direction::Backward => left.end = passed.start,
            }
            limit = (limit * 2).min(BATCH_ROWS_COUNT_MAX);
        }
        // Missing values are last in both directions.
        let missing = KeyPart { key: vec![key::MISSING], is_whole: true };
        if has_missing { self.descend(group, field, &missing) } else { Ok(()) }
    }

    /// Walks the rows of a group whose next field has one value.
    fn descend(&mut self, outer: &RowGroup, field: &OrderField, value: &KeyPart) -> Result<(), Halt> {
        let group = RowGroup {
            index: outer.index,
            start: [&outer.start[..], &value.key].concat(),
            position: outer.position + 1,
            floor: field.floor(&outer.floor, value),
            level: outer.level + 1,
        };
        if self.ranking.excludes(&group.floor) {
            return Err(Halt::Enough);
        }
        let indexed = self.reader.indexes[group.index].fields().get(group.position);
        let next = self.reader.order.fields().get(group.level);
        match (indexed, next.and_then(|next| next.formula.path())) {
            (None, None) if value.is_whole && next.is_none_or(OrderField::is_id) => self.by_id(&group, next),
            (Some(one), Some(other)) if value.is_whole && one == other && key::has_room(&group.start) => {
                self.by_field(&group, key::all())
            }
            // Only the documents know their order.
            _ => self.rows(group.index, IndexRange::prefix(&group.start), Direction::Forward, &|_| {
                group.floor.clone()
            }),
        }
    }

    /// Walks a group whose rows have the same key. `field` is the id, if the order names it.
    fn by_id(&mut self, group: &RowGroup, field: Option<&OrderField>) -> Result<(), Halt> {
        let direction = field.map_or(Direction::Forward, OrderField::direction);
        let mut ids = IdRange::all();
        let last = self.cursor_in(group).and_then(|rest| match field {
            Some(field) => field.id_in(rest),
            None => String::from_utf8(rest.to_vec()).ok(),
        });
        if let Some(last) = last {
            ids.stop_at(&last, direction.reversed());
        }
        let Some(ids) = self.reader.demands.ids.trim(&ids) else { return Ok(()) };
        let floor = |doc: &DocId| match field {
            Some(field) => field.floor_of_id(&group.floor, doc.key()),
            None => [&group.floor[..], doc.key().as_bytes()].concat(),
        };
        self.rows(group.index, self.reader.rows_with(&group.start, &ids), direction, &floor)
    }

    /// Returns the rest of the cursor, if the page before has ended within a group.
    fn cursor_in(&self, group: &RowGroup) -> Option<&[u8]> {
        self.ranking.after?.strip_prefix(&group.floor[..])
    }

    fn rows(
        &mut self,
        index: usize,
        mut left: IndexRange,
        direction: Direction,
        floor: &dyn Fn(&DocId) -> Vec<u8>,
    ) -> Result<(), Halt> {
        let mut limit = self.first_batch_count();
        loop {
            let rows = self.batch(index, &left, direction, limit)?;
            rows.iter().try_for_each(|row| self.read(&row.doc, &floor(&row.doc)))?;
            let Some(last) = rows.get(limit - 1) else { return Ok(()) };
            left = if direction == Direction::Forward { left.after(last) } else { left.before(last) };
            limit = (limit * 2).min(BATCH_ROWS_COUNT_MAX);
        }
    }

    /// Returns the rows for a page, with the row of the cursor, and one that shows the end.
    fn first_batch_count(&self) -> usize {
        self.ranking.wanted_count().saturating_add(2).min(BATCH_ROWS_COUNT_MAX)
    }

    fn batch(
        &mut self,
        index: usize,
        range: &IndexRange,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<IndexRow>, Halt> {
        let rows = self.reader.rows(index, range, direction, limit)?;
        self.spend(rows.len())?;
        Ok(rows)
    }

    fn read(&mut self, doc: &DocId, floor: &[u8]) -> Result<(), Halt> {
        if self.ranking.excludes(floor) {
            return Err(Halt::Enough);
        }
        if !self.reader.admits(doc) {
            return Ok(());
        }
        self.spend(DOCUMENT_COST_ROWS)?;
        Ok(self.rank(doc)?)
    }

    fn rank(&mut self, doc: &DocId) -> Result<(), QueryError> {
        self.reader.read(doc, &mut |stored, value| {
            self.ranking.add(self.reader.order.key(stored.doc.key(), value), stored);
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    /// Counts work, and gives up as soon as another route or a scan would cost no more than about that.
    fn spend(&mut self, rows_count: usize) -> Result<(), Halt> {
        self.spent_rows += rows_count;
        if self.spent_rows > self.spent_rows_max {
            return Err(Halt::Costly);
        }
        if self.spent_rows > self.next_try_rows {
            self.next_try_rows = self.spent_rows * GROWTH;
            let count = 2 * self.spent_rows / DOCUMENT_COST_ROWS;
            let (all, round) = (IdRange::all(), SearchRound { batch_count: count, rows_count: count });
            for route in &self.others {
                let found = self.reader.candidates(route, &all, Direction::Forward, round)?;
                if found.is_some_and(|found| found.range == all) {
                    return Err(Halt::Costly);
                }
            }
        }
        Ok(())
    }
}
