//! Runs queries on a store.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use serde_json::Value;

use super::order::Order;
use super::path::Needs;
use super::plan::{self, Sources};
use super::{Filter, GROUPS_COUNT_MAX};
use crate::id::{DocId, row_keyspace};
use crate::index::Index;
use crate::latest::SETTINGS;
use crate::limits::PAGE_JSON_BYTES_TARGET;
use crate::query::definition::Definition;
use crate::store::{BuildProgress, IndexRange, IndexState, MemoryClaim, Store, StoreError, StoredDocument};

/// Documents that are read from the store at a time.
const PAGE_DOCUMENTS_COUNT: usize = 1_000;
/// Rows of an index that are read at a time.
const PAGE_ROWS_COUNT: usize = 4_096;
/// Most candidates from an index. With more of them, the whole collection is read instead.
const CANDIDATES_COUNT_MAX: usize = 200_000;
/// The whole collection is also read if an index has more candidates than the collection has documents, divided by this. One
/// after the other, documents take about this many times longer to read.
const CANDIDATES_PART: u64 = 4;
/// All indexes are first searched for this many candidates, so that the one with the fewest is found soon.
const CANDIDATES_COUNT_FIRST: usize = 256;
/// Each further search has this many times more candidates.
const CANDIDATES_GROWTH: usize = 16;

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
        /// Number of documents that were read; `None` if the caller cannot read all of them.
        documents_read: Option<u64>,
        /// The definition of an index that would help, if there is one.
        index: Option<Value>,
    },
    /// The position does not belong to this order.
    #[error("the cursor belongs to another order; use the value of `next` with the same `order`")]
    Cursor,
    /// An aggregation has too many groups.
    #[error("more than {GROUPS_COUNT_MAX} groups; group by fields with fewer different values")]
    TooManyGroups,
}

/// How a query was answered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Explanation {
    /// The name of the index; `None` if the ids or the whole collection were read.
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
        self.visit(store, after, Needs::default(), may_continue, &mut |document, _| visit(document))
    }

    pub(super) fn visit(
        &self,
        store: &dyn Store,
        after: Option<&str>,
        mut needs: Needs,
        may_continue: MayContinue<'_>,
        visit: Visit<'_>,
    ) -> Result<Explanation, QueryError> {
        if let Some(filter) = &self.filter {
            filter.0.add_needs(&mut needs);
        }
        let mut explanation = Explanation::default();
        let may_continue = RefCell::new(may_continue);
        let mut check = |stored: StoredDocument, documents_read: u64| {
            let may_continue = || may_continue.borrow_mut()(documents_read);
            // Not only within the expression, because a query can read many small documents.
            if !may_continue() {
                return Err(self.stopped(documents_read));
            }
            let StoredDocument { doc, version, json } = stored;
            needs.with(json, |json, value| {
                let matches = match &self.filter {
                    Some(filter) => filter.matches_while(doc.key(), value, &may_continue),
                    None => Some(true),
                };
                Ok(match matches.ok_or_else(|| self.stopped(documents_read))? {
                    true => visit(StoredDocument { doc, version, json }, value),
                    false => ControlFlow::Continue(()),
                })
            })
        };
        let keyspace = self.keyspace(store)?;
        let candidates = self.candidates(store, &keyspace, &mut explanation)?;
        let prefix = self.prefix().filter(|_| candidates.is_none());
        // Other ids are between a prefix itself and the ids with its colon.
        let bare = prefix.and_then(|prefix| format!("{keyspace}/{prefix}").parse::<DocId>().ok());
        // An index has the documents of both keyspaces.
        let single = candidates.iter().flatten().chain(&bare).filter(|doc| doc.keyspace() == keyspace);
        for doc in single.filter(|doc| after.is_none_or(|after| doc.key() > after)) {
            let documents_read = explanation.documents_read;
            explanation.documents_read += 1;
            if let Some(stored) = store.document(doc)?
                && check(stored, documents_read)?.is_break()
            {
                return Ok(explanation);
            }
        }
        if candidates.is_some() {
            return Ok(explanation);
        }
        // The digit 9 is the last character before the colon.
        let before_range = prefix.map(|prefix| format!("{prefix}9{}", char::MAX));
        let mut after = after.map(str::to_owned).max(before_range);
        // The first page is small, because many queries need no more.
        let mut documents_count = PAGE_DOCUMENTS_COUNT / 10;
        loop {
            let page = store.list(&keyspace, after.as_deref(), documents_count)?;
            for stored in page.documents {
                if prefix.is_some_and(|prefix| stored.doc.prefix() != prefix) {
                    return Ok(explanation);
                }
                let documents_read = explanation.documents_read;
                explanation.documents_read += 1;
                if check(stored, documents_read)?.is_break() {
                    return Ok(explanation);
                }
            }
            (after, documents_count) = (page.next, PAGE_DOCUMENTS_COUNT);
            if after.is_none() {
                return Ok(explanation);
            }
        }
    }

    fn prefix(&self) -> Option<&str> {
        plan::prefix(&self.filter.as_ref()?.0)
    }

    /// Returns the [keyspace](DocId::keyspace) with the documents that clients see.
    fn keyspace(&self, store: &dyn Store) -> Result<String, StoreError> {
        let record = store.record(&DocId::from_checked(SETTINGS, &self.collection))?;
        let has_rows = record.is_some_and(|record| !record.deleted);
        Ok(if has_rows { row_keyspace(&self.collection) } else { self.collection.clone() })
    }

    /// Returns the documents to check, from the best index; `None` if all documents have to be checked.
    fn candidates(
        &self,
        store: &dyn Store,
        keyspace: &str,
        explanation: &mut Explanation,
    ) -> Result<Option<BTreeSet<DocId>>, StoreError> {
        let Some(filter) = &self.filter else { return Ok(None) };
        let indexes = self.complete_indexes(store)?;
        let sources = match plan::sources(&filter.0, &indexes) {
            Sources::Ids(ids) => {
                let ids = ids.iter().filter_map(|id| format!("{keyspace}/{id}").parse().ok());
                return Ok(Some(ids.collect()));
            }
            Sources::Indexes(sources) if sources.is_empty() => return Ok(None),
            Sources::Indexes(sources) => sources,
        };
        let part = store.list(keyspace, None, 0)?.count / CANDIDATES_PART;
        // The range of a prefix is usually smaller than a long list of candidates.
        let most = if self.prefix().is_some() { 0 } else { usize::try_from(part).unwrap_or(usize::MAX) };
        let most = most.clamp(CANDIDATES_COUNT_FIRST, CANDIDATES_COUNT_MAX);
        let mut count_max = CANDIDATES_COUNT_FIRST;
        let (number, found) = loop {
            let mut found = None;
            for (number, ranges) in &sources {
                found = documents(store, indexes[*number].name(), ranges, count_max)?
                    .map(|found| (*number, found));
                if found.is_some() {
                    break;
                }
            }
            match found {
                Some(found) => break found,
                None if count_max == most => return Ok(None),
                None => count_max = (count_max * CANDIDATES_GROWTH).min(most),
            }
        };
        // An index that was deleted during the read may have lost rows.
        if !is_complete(&indexes[number], &store.index_states()?) {
            return Ok(None);
        }
        explanation.index = Some(indexes[number].names().1.to_owned());
        Ok(Some(found))
    }

    fn complete_indexes(&self, store: &dyn Store) -> Result<Vec<Definition>, StoreError> {
        let mut indexes = Definition::list(store, Some(&self.collection))?;
        if !indexes.is_empty() {
            let states = store.index_states()?;
            indexes.retain(|index| is_complete(index, &states));
        }
        Ok(indexes)
    }
}

/// Returns whether an index has the rows of all documents. Its state changes before the first commit that leaves one out.
fn is_complete(index: &Definition, states: &[IndexState]) -> bool {
    states.iter().any(|state| {
        state.name == index.name()
            && state.version == index.version()
            && state.progress == BuildProgress::Complete
    })
}

/// Returns the documents in some ranges of an index; `None` if there are more than `count_max`.
fn documents(
    store: &dyn Store,
    index: &str,
    ranges: &[IndexRange],
    count_max: usize,
) -> Result<Option<BTreeSet<DocId>>, StoreError> {
    let mut found = BTreeSet::new();
    let page_rows_count = PAGE_ROWS_COUNT.min(count_max + 1);
    for range in ranges {
        let mut range = range.clone();
        loop {
            let rows = store.index_rows(index, &range, page_rows_count)?;
            let last = rows.last().filter(|_| rows.len() == page_rows_count).cloned();
            let bytes = rows.iter().map(|row| size_of::<DocId>() + row.doc.as_str().len()).sum();
            store.claim(MemoryClaim::Kept(bytes))?;
            found.extend(rows.into_iter().map(|row| row.doc));
            if found.len() > count_max {
                return Ok(None);
            }
            match last {
                Some(last) => range = range.after(&last),
                None => break,
            }
        }
    }
    Ok(Some(found))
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
        if self.order.is_by_id() {
            self.by_id(store, may_continue)
        } else {
            self.ordered(store, may_continue)
        }
    }

    fn by_id(&self, store: &dyn Store, may_continue: MayContinue<'_>) -> Result<Found, QueryError> {
        let mut page = Found::default();
        let (mut json_bytes, mut claimed) = (0, Ok(()));
        let after = self.after.as_deref();
        let explanation = self.selection.for_each(store, after, may_continue, &mut |stored| {
            if page.documents.len() == self.limit || json_bytes >= PAGE_JSON_BYTES_TARGET {
                page.next = page.documents.last().map(|last| last.doc.key().to_owned());
                return ControlFlow::Break(());
            }
            json_bytes += stored.json.len();
            claimed = store.claim(MemoryClaim::Kept(stored.json.len()));
            page.documents.push(stored);
            if claimed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        claimed?;
        Ok(Found { explanation, ..page })
    }

    /// Reads all matching documents, and keeps the keys of the first ones.
    fn ordered(&self, store: &dyn Store, may_continue: MayContinue<'_>) -> Result<Found, QueryError> {
        let after = match &self.after {
            Some(cursor) => Some(self.order.key_of(cursor).ok_or(QueryError::Cursor)?),
            None => None,
        };
        let mut needs = Needs::default();
        self.order.add_needs(&mut needs);
        let mut first: BTreeMap<Vec<u8>, DocId> = BTreeMap::new();
        let explanation =
            self.selection.visit(store, None, needs, &mut *may_continue, &mut |stored, value| {
                let key = self.order.key(stored.doc.key(), value);
                let is_after = after.as_ref().is_none_or(|after| key > *after);
                let is_full = first.len() > self.limit;
                if is_after && !(is_full && first.last_key_value().is_some_and(|(last, _)| key > *last)) {
                    first.insert(key, stored.doc);
                    if is_full {
                        first.pop_last();
                    }
                }
                ControlFlow::Continue(())
            })?;
        let mut page = Found { explanation, ..Found::default() };
        let (mut json_bytes, mut last) = (0, None);
        let documents_read = page.explanation.documents_read;
        let may_continue = RefCell::new(may_continue);
        let may_continue = || may_continue.borrow_mut()(documents_read);
        for (number, (key, doc)) in first.into_iter().enumerate() {
            if number == self.limit || json_bytes >= PAGE_JSON_BYTES_TARGET {
                page.next = last.map(|last: Vec<u8>| self.order.cursor(&last));
                break;
            }
            last = Some(key);
            let Some(stored) = store.document(&doc)? else { continue };
            // The document may have changed in the meantime.
            let matches = self.selection.matches_while(stored.doc.key(), &stored.json, &may_continue);
            if matches.ok_or_else(|| self.selection.stopped(documents_read))? {
                json_bytes += stored.json.len();
                store.claim(MemoryClaim::Kept(stored.json.len()))?;
                page.documents.push(stored);
            }
        }
        Ok(page)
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

    /// Returns the error for a query that the caller has stopped.
    fn stopped(&self, documents_read: u64) -> QueryError {
        QueryError::Stopped {
            documents_read: Some(documents_read),
            index: self.filter.as_ref().and_then(|filter| plan::helpful_index(&filter.0)),
        }
    }
}
