//! Visits the matching documents in the order of their ids, from any id on, and in either direction.
//!
//! A store has no statistics, so the reader works in rounds of growing size. In each round, it tries every route with a limited
//! number of rows, and takes the candidates of the route that gets farthest. If none gets anywhere, it scans documents until those
//! that do not match have cost as much as the next try. So a query costs a small multiple of its cheapest plan.
//!
//! [Broad](Route::is_broad) routes wait until most documents fail the filter. So they cost nothing if nearly all documents match.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::super::plan::{Route, Stretch};
use super::reader::{CheckedCandidate, QueryReader};
use super::{DOCUMENT_COST_ROWS, GROWTH, QueryError, Visit};
use crate::id::DocId;
use crate::index::Index;
use crate::limits::PAGE_JSON_BYTES_TARGET;
use crate::store::{BatchSize, Direction, IdRange, IndexRange, IndexRow};

/// Most documents that are read from the store at a time.
const BATCH_DOCUMENTS_COUNT_MAX: usize = 1_000;
/// Most rows of an index that are read at a time.
pub(super) const BATCH_ROWS_COUNT_MAX: usize = 4_096;
/// Most candidates that are kept in memory. A route that needs more is given up.
const CANDIDATES_COUNT_MAX: usize = 200_000;
/// Indexes are also given up if they have more candidates than the collection has documents, divided by this. One by one, documents
/// take about this many times longer to read than in a scan.
const CANDIDATES_PART: u64 = 4;
/// The rows for each route in the first round.
const CANDIDATES_COUNT_FIRST: usize = if cfg!(test) { 8 } else { 256 };
/// A document costs one more row for each this many bytes.
const ROW_COST_BYTES: usize = 1_024;
/// Broad routes are tried after this many more misses than the matches have made up for.
const MISSES_COUNT_MAX: u16 = if cfg!(test) { 4 } else { 8 };
/// Most later misses that a run of matches makes up for.
const CREDIT_MISSES_COUNT_MAX: i64 = 32;

/// Tells whether so few of the last documents have matched that it is cheaper to read the matches one by one.
#[derive(Default)]
pub(super) struct MissBalance(Cell<i64>);

impl MissBalance {
    pub(super) fn add(&self, is_miss: bool) {
        let change = if is_miss { 1 } else { 1 - CANDIDATES_PART as i64 };
        self.0.set((self.0.get() + change).clamp(-CREDIT_MISSES_COUNT_MAX, 2 * i64::from(MISSES_COUNT_MAX)));
    }

    fn is_high(&self) -> bool {
        self.0.get() >= MISSES_COUNT_MAX.into()
    }

    /// Forgets the matches of a broad route, which say nothing about the documents between them.
    fn drop_credit(&self) {
        self.0.set(self.0.get().max(0));
    }
}

/// When a scan gives way to the routes.
#[derive(Clone, Copy)]
enum ScanPause {
    /// When the documents that do not match have cost as much as this many rows.
    AfterWaste(usize),
    /// When the [`MissBalance`] is high.
    AtManyMisses,
}

/// What a caller wants to read.
pub(super) struct Pass<'a> {
    pub(super) range: IdRange,
    pub(super) direction: Direction,
    /// About how many matches the caller takes; `None` for all.
    pub(super) wanted_count: Option<usize>,
    /// Gets the number of matches that are not visited, because an index proves them. With `None`, all are visited.
    pub(super) proven_count: Option<&'a mut u64>,
}

impl Pass<'_> {
    /// Returns a pass that visits all matches.
    pub(super) fn whole() -> Self {
        Self { range: IdRange::all(), direction: Direction::Forward, wanted_count: None, proven_count: None }
    }
}

/// All candidates of a route within a range of ids.
pub(super) struct Candidates {
    pub(super) range: IdRange,
    docs: BTreeSet<DocId>,
}

/// The limits of one try of a route.
#[derive(Clone, Copy)]
pub(super) struct SearchRound {
    /// Most candidates of a route that is ordered by id. Its further ones are left to the next round.
    pub(super) batch_count: usize,
    /// Most rows of another route, which is of use only as a whole.
    pub(super) rows_count: usize,
}

impl QueryReader<'_> {
    pub(super) fn visit_by_id(&self, pass: Pass<'_>, visit: Visit<'_>) -> Result<(), QueryError> {
        let Pass { range: mut left, direction, wanted_count, mut proven_count } = pass;
        let mut routes = self.demands.routes(&self.indexes);
        let proving = if proven_count.is_some() { self.proving_route(&routes)? } else { None };
        let (mut count_max, mut may_wait) = (CANDIDATES_COUNT_MAX, false);
        if let Some(proving) = proving {
            routes = vec![routes.swap_remove(proving)];
        } else if !routes.is_empty() {
            let part = usize::try_from(self.collection_count()? / CANDIDATES_PART).unwrap_or(usize::MAX);
            // In a small collection, any plan is cheap, and `explain` should show the index to someone who tries it out.
            may_wait = part > CANDIDATES_COUNT_FIRST;
            count_max = part.clamp(CANDIDATES_COUNT_FIRST, CANDIDATES_COUNT_MAX);
        }
        // Without an index, all documents would have to be read. So a scan cannot end sooner than a route that is likely to succeed.
        let scans_last = wanted_count.is_none()
            && self.demands.ids.is_all()
            && !(may_wait && routes.iter().all(|route| route.is_broad));
        let batch_count = wanted_count.unwrap_or(CANDIDATES_COUNT_FIRST).clamp(1, BATCH_ROWS_COUNT_MAX);
        let (mut round, mut read_count) =
            (SearchRound { batch_count, rows_count: CANDIDATES_COUNT_FIRST }, 0);
        while let Some(rest) = self.demands.ids.trim(&left) {
            left = rest;
            let is_last_try = round.rows_count >= count_max;
            let is_dense = may_wait && !self.misses.is_high();
            let waits = |route: &Route<Stretch>| is_dense && route.is_broad;
            let tried = routes.iter().filter(|route| !waits(route));
            let seq = self.seq_if(!tried.clone().all(Route::is_one_key))?;
            let best = self.farthest(tried, &left, direction, round)?;
            let has_candidates = best.is_some();
            if !has_candidates && routes.iter().any(waits) {
                if self
                    .scan(&mut left, direction, round.batch_count, ScanPause::AtManyMisses, visit)?
                    .is_break()
                {
                    return Ok(());
                }
                continue;
            }
            if let Some((route, Candidates { range, mut docs })) = best {
                if !self.are_complete(&route.indexes())? {
                    routes.clear();
                    continue;
                }
                self.note_used(route.indexes());
                let mut changed = self.changed_since(seq)?;
                changed.retain(|doc| range.contains(doc.key()));
                match &mut proven_count {
                    Some(count) if proving.is_some() && self.proves(route)? => {
                        **count += std::mem::take(&mut docs).difference(&changed).count() as u64;
                    }
                    _ => read_count += docs.len(),
                }
                docs.extend(changed);
                let mut docs = docs.iter();
                while let Some(doc) = direction.next(&mut docs) {
                    if self.read(doc, visit)? == CheckedCandidate::Last {
                        return Ok(());
                    }
                }
                if route.is_broad {
                    self.misses.drop_credit();
                }
                left.pass(range, direction);
            }
            routes.retain(|route| {
                read_count <= count_max && (route.is_by_id() || !is_last_try || waits(route))
            });
            round.rows_count = (round.rows_count * GROWTH).min(count_max);
            if !has_candidates && (routes.is_empty() || !scans_last) {
                let pause =
                    ScanPause::AfterWaste(if routes.is_empty() { usize::MAX } else { round.rows_count });
                if self.scan(&mut left, direction, round.batch_count, pause, visit)?.is_break() {
                    return Ok(());
                }
            }
            round.batch_count = (round.batch_count * GROWTH).min(BATCH_ROWS_COUNT_MAX);
        }
        Ok(())
    }

    /// Returns the position of a route whose candidates all match.
    fn proving_route(&self, routes: &[Route<Stretch>]) -> Result<Option<usize>, QueryError> {
        for (number, route) in routes.iter().enumerate() {
            if self.proves(route)? {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    pub(super) fn proves(&self, route: &Route<Stretch>) -> Result<bool, QueryError> {
        let (Some(doubts), Some(index)) = (&route.doubts, route.parts.first().and_then(Stretch::index))
        else {
            return Ok(false);
        };
        for range in doubts {
            if !self.rows(index, range, Direction::Forward, 1)?.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the route whose candidates cover most of a range.
    fn farthest<'r>(
        &self,
        routes: impl Iterator<Item = &'r Route<Stretch>>,
        range: &IdRange,
        direction: Direction,
        round: SearchRound,
    ) -> Result<Option<(&'r Route<Stretch>, Candidates)>, QueryError> {
        let mut best: Option<(_, Candidates)> = None;
        for route in routes {
            let Some(found) = self.candidates(route, range, direction, round)? else { continue };
            if found.range == *range {
                return Ok(Some((route, found)));
            }
            // All ranges have one end in common.
            if best.as_ref().is_none_or(|(_, best)| found.range.within(&best.range) != found.range) {
                best = Some((route, found));
            }
        }
        Ok(best)
    }

    /// Returns the candidates of a route in a range, or in its beginning; `None` if the route needs a larger round.
    pub(super) fn candidates(
        &self,
        route: &Route<Stretch>,
        range: &IdRange,
        direction: Direction,
        round: SearchRound,
    ) -> Result<Option<Candidates>, QueryError> {
        let mut found = Candidates { range: range.clone(), docs: BTreeSet::new() };
        let count_max = if route.is_by_id() { round.batch_count } else { round.rows_count };
        let (mut rows_left, mut longest_bytes) = (round.rows_count, 0);
        let mut add = |found: &mut Candidates, mut docs: Vec<DocId>| {
            docs.retain(|doc| found.range.contains(doc.key()) && self.admits(doc));
            longest_bytes = docs.iter().map(|doc| doc.as_str().len()).fold(longest_bytes, usize::max);
            found.docs.extend(docs);
            self.claim_candidates(found.docs.len() * (size_of::<DocId>() + longest_bytes))
        };
        for part in &route.parts {
            let Stretch::Rows(index, rows) = part else { continue };
            let mut left = Some(rows.clone());
            while let Some(range) = left {
                let limit = BATCH_ROWS_COUNT_MAX.min(rows_left + 1);
                let rows = self.rows(*index, &range, Direction::Forward, limit)?;
                let Some(fewer) = rows_left.checked_sub(rows.len()) else { return Ok(None) };
                (rows_left, left) = (fewer, rows.get(limit - 1).map(|last| range.after(last)));
                add(&mut found, rows.into_iter().map(|row| row.doc).collect())?;
            }
        }
        for part in &route.parts {
            let docs = match part {
                Stretch::Rows(..) => continue,
                Stretch::Ids(ids) => {
                    self.check_time()?;
                    self.store.ids_in(&self.keyspace, &ids.within(&found.range), direction, count_max)?
                }
                Stretch::Key(index, key) => {
                    let rows = self.rows(*index, &self.rows_with(key, &found.range), direction, count_max)?;
                    rows.into_iter().map(|row| row.doc).collect()
                }
            };
            if let Some(last) = docs.get(count_max - 1) {
                found.range.stop_at(last.key(), direction);
            }
            add(&mut found, docs)?;
            found.shorten(count_max, direction);
        }
        Ok(Some(found))
    }

    /// Returns the rows that have one key, and an id in a range.
    pub(super) fn rows_with(&self, key: &[u8], ids: &IdRange) -> IndexRange {
        let (doc, end_doc) = ids.addresses(&self.keyspace);
        IndexRange { key: key.to_vec(), doc, end: Some(key.to_vec()), end_doc }
    }

    pub(super) fn rows(
        &self,
        index: usize,
        range: &IndexRange,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<IndexRow>, QueryError> {
        self.check_time()?;
        let name = self.indexes[index].name();
        Ok(match direction {
            Direction::Forward => self.store.index_rows(name, range, limit)?,
            Direction::Backward => self.store.index_rows_backward(name, range, limit)?,
        })
    }

    /// Checks documents and removes them from `left`, until the pause. Breaks if nothing is left to do.
    fn scan(
        &self,
        left: &mut IdRange,
        direction: Direction,
        batch_count: usize,
        pause: ScanPause,
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, QueryError> {
        let (mut count_max, mut waste_rows) = (batch_count.min(BATCH_DOCUMENTS_COUNT_MAX), 0);
        // Such a scan often ends at once, so it splits its first batch.
        let mut probe_count = Some(usize::from(MISSES_COUNT_MAX) + 1)
            .filter(|count| matches!(pause, ScanPause::AtManyMisses) && *count < count_max);
        let mut probed_count = 0;
        while let Some(mut range) = self.demands.ids.first_in(left, direction) {
            let documents = if range.is_single() {
                let doc = format!("{}/{}", self.keyspace, range.start).parse::<DocId>().ok();
                Vec::from_iter(doc.map(|doc| self.store.document(&doc)).transpose()?.flatten())
            } else {
                let size = BatchSize {
                    count_max: probe_count.unwrap_or(count_max - probed_count),
                    bytes_target: PAGE_JSON_BYTES_TARGET,
                };
                let batch = self.store.documents_in(&self.keyspace, &range, direction, size)?;
                if let Some(last) = batch.documents.last().filter(|_| batch.has_more) {
                    range.stop_at(last.doc.key(), direction);
                    probed_count = probe_count.take().unwrap_or(0);
                    if probed_count == 0 {
                        count_max = (count_max * GROWTH).min(BATCH_DOCUMENTS_COUNT_MAX);
                    }
                }
                batch.documents
            };
            self.check_time()?;
            for stored in documents {
                let cost_rows = DOCUMENT_COST_ROWS + stored.json.len() / ROW_COST_BYTES;
                let is_due = match pause {
                    ScanPause::AfterWaste(rows_max) => waste_rows >= rows_max,
                    ScanPause::AtManyMisses => self.misses.is_high(),
                };
                if is_due {
                    // The next round begins with this document.
                    left.stop_at(stored.doc.key(), direction.reversed());
                    return Ok(ControlFlow::Continue(()));
                }
                match self.check(stored, visit)? {
                    CheckedCandidate::Match => {}
                    CheckedCandidate::Last => return Ok(ControlFlow::Break(())),
                    CheckedCandidate::Miss => waste_rows += cost_rows,
                }
            }
            left.pass(range, direction);
        }
        Ok(ControlFlow::Break(()))
    }
}

impl Candidates {
    /// Drops the candidates beyond the range, and ends the range after this many.
    fn shorten(&mut self, count_max: usize, direction: Direction) {
        while let Some(last) = direction.reversed().next(&mut self.docs.iter()).cloned() {
            let is_inside = self.range.contains(last.key());
            if is_inside && self.docs.len() <= count_max {
                return;
            }
            self.docs.remove(&last);
            if is_inside {
                self.range.pass(IdRange::only(last.key()), direction.reversed());
            }
        }
    }
}
