//! Runs queries on a store.
//!
//! A query takes candidates from the ids or from the [routes](super::plan) through indexes, and checks each of them against its
//! whole filter, in `reader`. A query is not one moment of the store: documents can change while it runs.

mod by_id;
mod changed;
mod count;
mod extreme;
mod nearest;
mod ranking;
mod reader;
mod tally;
mod walk;

use std::ops::ControlFlow;

use serde_json::Value;

use self::by_id::Pass;
use self::ranking::Ranking;
use self::reader::QueryReader;
use super::order::Order;
use super::path::Needs;
use super::{Filter, GROUPS_COUNT_MAX};
use crate::limits::PAGE_JSON_BYTES_TARGET;
use crate::store::{Direction, IdRange, MemoryClaim, Store, StoreError, StoredDocument};

/// The cost of reading and checking a small document, in rows of an index.
const DOCUMENT_COST_ROWS: usize = 16;
/// Each round of a search is this many times larger than the one before.
const GROWTH: usize = 4;
/// The matches that are expected of a caller who can stop at any time.
const WANTED_COUNT_DEFAULT: usize = 100;

/// Why a query has no result.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The caller stopped the query.
    #[error("the query took too long{}", match (documents_read, index) {
        (Some(count), Some(index)) => format!(" after {count} documents; an index {index} would help"),
        (Some(count), None) => format!(" after {count} documents"),
        (None, _) => String::new(),
    })]
    Stopped {
        /// Number of documents that were read, or `None` if the caller cannot read all of them.
        documents_read: Option<u64>,
        /// The definition of an index that would help, if there is one.
        index: Option<Value>,
    },
    /// The starting position belongs to a different sort order.
    #[error("the cursor belongs to another order; use the value of `next` with the same `order` and `args`")]
    Cursor,
    /// An aggregation has too many groups.
    #[error("more than {GROUPS_COUNT_MAX} groups; group by fields with fewer different values")]
    TooManyGroups,
}

/// How a query was answered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Explanation {
    /// The name of the index, or a comma-separated list of several. It is `None` if the node read the
    /// documents by id, or scanned the whole collection.
    pub index: Option<String>,
    /// Number of documents that were read.
    pub documents_read: u64,
}

/// Documents of a collection, all or those that match a filter.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The collection.
    pub collection: String,
    /// The condition; `None` for all documents.
    pub filter: Option<Filter>,
}

/// Called during a query with the number of documents read so far, also while an expression reads a large document. The query
/// stops if the result is false.
pub type MayContinue<'a> = &'a mut dyn FnMut(u64) -> bool;

/// Called with each document that matches, and with the parsed parts that the query needs.
pub(super) type Visit<'a> = &'a mut dyn FnMut(StoredDocument, &Value) -> ControlFlow<()>;

impl Selection {
    /// Calls `visit` with the matching documents after the id `after`, ordered by id.
    ///
    /// # Errors
    /// When the store fails, or `may_continue` stops the query.
    pub fn for_each(
        &self,
        store: &dyn Store,
        after: Option<&str>,
        may_continue: MayContinue<'_>,
        visit: &mut dyn FnMut(StoredDocument) -> ControlFlow<()>,
    ) -> Result<Explanation, QueryError> {
        let order = Order::default();
        let reader = QueryReader::new(self, &order, Needs::default(), store, may_continue)?;
        reader
            .visit_by_id(page_after(after, Direction::Forward, WANTED_COUNT_DEFAULT), &mut |stored, _| {
                visit(stored)
            })?;
        Ok(reader.explanation())
    }

    /// Works like [`Selection::for_each`] for a caller who usually reads to the end, and needs parts of each document.
    pub(super) fn visit(
        &self,
        store: &dyn Store,
        after: Option<&str>,
        needs: Needs,
        may_continue: MayContinue<'_>,
        visit: Visit<'_>,
    ) -> Result<Explanation, QueryError> {
        let order = Order::default();
        let reader = QueryReader::new(self, &order, needs, store, may_continue)?;
        reader.visit_by_id(Pass { wanted_count: None, ..page_after(after, Direction::Forward, 0) }, visit)?;
        Ok(reader.explanation())
    }

    /// Returns whether an index can serve the filter, and whether an index or the ids can. Neither depends on any document.
    pub(super) fn sources(&self, store: &dyn Store) -> Result<(bool, bool), QueryError> {
        let (order, mut always) = (Order::default(), |_| true);
        let reader = QueryReader::new(self, &order, Needs::default(), store, &mut always)?;
        let has_index = !reader.demands.routes(&reader.indexes).is_empty();
        Ok((has_index, has_index || !reader.demands.ids.is_all()))
    }

    /// Returns the number of matching documents. Reads none of them if their ids or an index decide.
    ///
    /// # Errors
    /// When the store fails, or `may_continue` stops the query.
    pub fn count(
        &self,
        store: &dyn Store,
        may_continue: MayContinue<'_>,
    ) -> Result<(u64, Explanation), QueryError> {
        let order = Order::default();
        let reader = QueryReader::new(self, &order, Needs::default(), store, may_continue)?;
        Ok((reader.count()?, reader.explanation()))
    }
}

fn page_after(id: Option<&str>, direction: Direction, wanted_count: usize) -> Pass<'static> {
    let mut range = IdRange::all();
    if let Some(id) = id {
        range.pass(IdRange::only(id), direction);
    }
    Pass { range, direction, wanted_count: Some(wanted_count), proven_count: None }
}

/// A query for a page of documents.
#[derive(Debug, Clone)]
pub struct Query {
    /// The documents.
    pub selection: Selection,
    /// Their order.
    pub order: Order,
    /// The position after which the page starts: [`Found::next`] of the page before.
    pub after: Option<String>,
    /// Most documents of the page.
    pub limit: usize,
}

/// A page of documents.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// The documents.
    pub documents: Vec<StoredDocument>,
    /// The position after the last document; `None` if there are no more.
    pub next: Option<String>,
    /// How the query was answered.
    pub explanation: Explanation,
}

impl Query {
    /// Returns a page of documents. A page ends early when its JSON reaches [`PAGE_JSON_BYTES_TARGET`].
    ///
    /// # Errors
    /// When the store fails, `may_continue` stops the query, or the position belongs to another order.
    pub fn run(&self, store: &dyn Store, may_continue: MayContinue<'_>) -> Result<Found, QueryError> {
        let reader = QueryReader::new(&self.selection, &self.order, Needs::default(), store, may_continue)?;
        if self.order.is_by_id() { self.by_id(&reader) } else { self.ordered(&reader) }
    }

    /// Returns whether an index can serve the order. That depends on no document.
    pub(super) fn has_index_for_order(&self, store: &dyn Store) -> Result<bool, QueryError> {
        if self.order.is_by_id() {
            return Ok(false);
        }
        let mut always = |_| true;
        let reader = QueryReader::new(&self.selection, &self.order, Needs::default(), store, &mut always)?;
        Ok(reader.indexed_distance().is_some()
            || reader.demands.sorted_route(&reader.indexes, &Vec::from_iter(self.order.paths())).is_some())
    }

    fn by_id(&self, reader: &QueryReader<'_>) -> Result<Found, QueryError> {
        let mut page = Found::default();
        let (mut json_bytes, mut claimed) = (0, Ok(()));
        let pass = page_after(self.after.as_deref(), Direction::Forward, self.limit.saturating_add(1));
        reader.visit_by_id(pass, &mut |stored, _| {
            if page.documents.len() == self.limit || json_bytes >= PAGE_JSON_BYTES_TARGET {
                page.next = page.documents.last().map(|last| last.doc.key().to_owned());
                return ControlFlow::Break(());
            }
            json_bytes += stored.json.len();
            claimed = reader.store.claim(MemoryClaim::Kept(stored.json.len()));
            page.documents.push(stored);
            if claimed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        claimed?;
        Ok(Found { explanation: reader.explanation(), ..page })
    }

    /// Walks an index or the ids in the order, if it can. Otherwise, it reads all matching documents, and keeps the first ones.
    fn ordered(&self, reader: &QueryReader<'_>) -> Result<Found, QueryError> {
        let after = match &self.after {
            Some(cursor) => Some(self.order.key_of(cursor).ok_or(QueryError::Cursor)?),
            None => None,
        };
        if let Some(page) = self.nearest(reader, after.as_deref())? {
            return Ok(page);
        }
        let mut ranking = Ranking::new(after.as_deref(), self.limit);
        if reader.walk(&mut ranking)? {
            return ranking.into_page(reader);
        }
        let mut ranking = Ranking::new(after.as_deref(), self.limit);
        let by_id = self.order.fields().first().filter(|field| field.is_id());
        let pass = by_id.map_or_else(Pass::whole, |field| {
            let last = after.as_deref().and_then(|after| field.id_in(after));
            page_after(last.as_deref(), field.direction(), ranking.wanted_count())
        });
        reader.visit_by_id(pass, &mut |stored, value| {
            ranking.add(self.order.key(stored.doc.key(), value), stored);
            if by_id.is_some() && ranking.is_full() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        ranking.into_page(reader)
    }
}

impl Selection {
    /// Returns whether a document of this collection is part of the selection.
    #[must_use]
    pub fn matches(&self, id: &str, json: &str) -> bool {
        self.matches_while(id, json, &|| true).unwrap_or_default()
    }

    /// Returns whether a document of this collection is part of the selection; `None` if `may_continue` has returned false.
    #[must_use]
    pub fn matches_while(&self, id: &str, json: &str, may_continue: &dyn Fn() -> bool) -> Option<bool> {
        match &self.filter {
            Some(filter) => filter.matches_json_while(id, json, may_continue),
            None => Some(true),
        }
    }
}
