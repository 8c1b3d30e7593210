//! One run of a query: what it knows about the collection, and the check that each candidate passes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde_json::Value;

use super::super::definition::Definition;
use super::super::order::Order;
use super::super::path::{FieldPath, Needs};
use super::super::plan::Demands;
use super::by_id::{BATCH_ROWS_COUNT_MAX, MissBalance};
use super::{Explanation, MayContinue, QueryError, Selection, Visit};
use crate::id::{DocId, row_keyspace};
use crate::index::Index;
use crate::latest::SETTINGS;
use crate::store::{BuildProgress, IndexRange, IndexState, MemoryClaim, Store, StoreError, StoredDocument};

/// Most rows that one call of the store visits.
const VISITED_ROWS_COUNT_MAX: usize = if cfg!(test) { 16 } else { BATCH_ROWS_COUNT_MAX };

/// What the check of a candidate has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckedCandidate {
    Match,
    /// A match after which the visitor wants no more.
    Last,
    Miss,
}

pub(super) struct QueryReader<'a> {
    pub(super) store: &'a dyn Store,
    /// The [keyspace](DocId::keyspace) with the documents that clients see.
    pub(super) keyspace: String,
    pub(super) demands: Demands<'a>,
    pub(super) order: &'a Order,
    /// The complete indexes, if the query can use any.
    pub(super) indexes: Vec<Definition>,
    pub(super) misses: MissBalance,
    selection: &'a Selection,
    needs: Needs,
    may_continue: RefCell<MayContinue<'a>>,
    documents_read: Cell<u64>,
    /// The positions of the indexes from which candidates have come.
    used: RefCell<BTreeSet<usize>>,
    /// The memory that was claimed for candidates, in bytes.
    claimed_bytes: Cell<usize>,
}

impl<'a> QueryReader<'a> {
    /// `needs` are the parts of a document that the visitor reads, apart from those of the order.
    pub(super) fn new(
        selection: &'a Selection,
        order: &'a Order,
        mut needs: Needs,
        store: &'a dyn Store,
        may_continue: MayContinue<'a>,
    ) -> Result<Self, StoreError> {
        let expression = selection.filter.as_ref().map(|filter| &filter.0);
        expression.into_iter().for_each(|expression| expression.add_needs(&mut needs));
        order.add_needs(&mut needs);
        let demands = Demands::new(expression);
        let record = store.record(&DocId::from_checked(SETTINGS, &selection.collection))?;
        let has_rows = record.is_some_and(|record| !record.deleted);
        let mut indexes = Vec::new();
        if !demands.ids.is_list()
            && (!demands.is_only_ids() || order.fields().first().is_some_and(|field| !field.is_id()))
        {
            indexes = complete_indexes(store, &selection.collection)?;
        }
        Ok(Self {
            store,
            keyspace: if has_rows {
                row_keyspace(&selection.collection)
            } else {
                selection.collection.clone()
            },
            demands,
            order,
            indexes,
            misses: MissBalance::default(),
            selection,
            needs,
            may_continue: RefCell::new(may_continue),
            documents_read: Cell::new(0),
            used: RefCell::default(),
            claimed_bytes: Cell::new(0),
        })
    }

    /// Returns a reader that takes the values of these fields from indexes, and so needs indexes even without a filter.
    pub(super) fn for_fields(
        selection: &'a Selection,
        order: &'a Order,
        paths: &[&FieldPath],
        store: &'a dyn Store,
        may_continue: MayContinue<'a>,
    ) -> Result<Self, StoreError> {
        let mut needs = Needs::default();
        paths.iter().for_each(|path| needs.add(path));
        let mut reader = Self::new(selection, order, needs, store, may_continue)?;
        if reader.demands.is_only_ids() && !reader.demands.ids.is_list() {
            reader.indexes = complete_indexes(store, &selection.collection)?;
        }
        Ok(reader)
    }

    /// Runs a query for a part of the selection, whose time and reads count for this one.
    pub(super) fn visit_part(&self, part: &Selection, visit: Visit<'_>) -> Result<(), QueryError> {
        let mut may_continue = |_| self.may_continue();
        let inner = QueryReader::new(part, self.order, Needs::default(), self.store, &mut may_continue)?;
        inner.claimed_bytes.set(self.claimed_bytes.get());
        inner.documents_read.set(self.documents_read.get());
        inner.visit_by_id(super::by_id::Pass::whole(), visit)?;
        self.claimed_bytes.set(inner.claimed_bytes.get());
        self.documents_read.set(inner.documents_read.get());
        let own = |index: usize| self.indexes.iter().position(|own| *own == inner.indexes[index]);
        self.note_used(inner.used.take().into_iter().filter_map(own).collect());
        Ok(())
    }

    /// Checks a candidate against the whole filter, and calls `visit` if it matches.
    pub(super) fn check(
        &self,
        stored: StoredDocument,
        visit: Visit<'_>,
    ) -> Result<CheckedCandidate, QueryError> {
        // Not only within the expression, because a query can read many small documents.
        self.check_time()?;
        let StoredDocument { doc, version, json } = stored;
        let check = |json, value: &Value| {
            let matches = match &self.selection.filter {
                Some(filter) => filter.matches_while(doc.key(), value, &|| self.may_continue()),
                None => Some(true),
            };
            if !matches.ok_or_else(|| self.stopped())? {
                return Ok(CheckedCandidate::Miss);
            }
            Ok(match visit(StoredDocument { doc, version, json }, value) {
                ControlFlow::Continue(()) => CheckedCandidate::Match,
                ControlFlow::Break(()) => CheckedCandidate::Last,
            })
        };
        let checked =
            if self.needs.is_empty() { check(json, &Value::Null) } else { self.needs.with(json, check) };
        self.documents_read.set(self.documents_read.get() + 1);
        self.misses.add(matches!(checked, Ok(CheckedCandidate::Miss)));
        checked
    }

    /// Reads a candidate, and [checks](Self::check) it.
    pub(super) fn read(&self, doc: &DocId, visit: Visit<'_>) -> Result<CheckedCandidate, QueryError> {
        match self.store.document(doc)? {
            Some(stored) => self.check(stored, visit),
            None => self.check_time().map(|()| CheckedCandidate::Miss),
        }
    }

    /// Returns what `take` makes of the needed parts of a document; `None` if the document does not match.
    pub(super) fn read_id<T>(
        &self,
        id: &str,
        take: &mut dyn FnMut(&Value) -> Option<T>,
    ) -> Result<Option<T>, QueryError> {
        let Ok(doc) = format!("{}/{id}", self.keyspace).parse() else { return Ok(None) };
        let mut taken = None;
        self.read(&doc, &mut |_, document| {
            taken = take(document);
            ControlFlow::Continue(())
        })?;
        Ok(taken)
    }

    /// Calls `visit` with the key and the id of each row of this keyspace, while it returns true. Returns whether it always has.
    pub(super) fn for_each_row(
        &self,
        index: usize,
        mut left: IndexRange,
        mut visit: impl FnMut(&[u8], &str) -> bool,
    ) -> Result<bool, QueryError> {
        let (name, keyspace) = (self.indexes[index].name(), format!("{}/", self.keyspace));
        loop {
            self.check_time()?;
            let (mut count, mut next, mut wants_more) = (0, None, true);
            // In batches, because commits wait meanwhile.
            self.store.for_each_index_row(name, &left, &mut |key, doc| {
                if count == VISITED_ROWS_COUNT_MAX {
                    next = Some((key.to_vec(), doc.to_owned()));
                    return false;
                }
                count += 1;
                wants_more = doc.strip_prefix(keyspace.as_str()).is_none_or(|id| visit(key, id));
                wants_more
            })?;
            let Some(next) = next else { return Ok(wants_more) };
            (left.key, left.doc) = next;
        }
    }

    /// Reads a document that has matched before; `None` if it no longer does.
    pub(super) fn read_again(&self, doc: &DocId) -> Result<Option<StoredDocument>, QueryError> {
        let Some(stored) = self.store.document(doc)? else { return Ok(None) };
        let matches = self.selection.matches_while(doc.key(), &stored.json, &|| self.may_continue());
        Ok(matches.ok_or_else(|| self.stopped())?.then_some(stored))
    }

    /// Returns whether a row of an index can lead to a match. An index has the documents of both keyspaces.
    pub(super) fn admits(&self, doc: &DocId) -> bool {
        doc.keyspace() == self.keyspace && self.demands.ids.contains(doc.key())
    }

    /// Returns the number of documents in the whole collection.
    pub(super) fn collection_count(&self) -> Result<u64, StoreError> {
        Ok(self.store.list(&self.keyspace, None, 0)?.count)
    }

    /// Returns whether the rows that were read from these indexes count. An index that was deleted meanwhile may have lost some.
    pub(super) fn are_complete(&self, indexes: &BTreeSet<usize>) -> Result<bool, StoreError> {
        let states = self.store.index_states()?;
        Ok(indexes.iter().all(|index| is_complete(&self.indexes[*index], &states)))
    }

    pub(super) fn note_used(&self, indexes: BTreeSet<usize>) {
        self.used.borrow_mut().extend(indexes);
    }

    /// Claims the memory for a list of candidates, which replaces the list before it.
    pub(super) fn claim_candidates(&self, bytes: usize) -> Result<(), StoreError> {
        let before = self.claimed_bytes.get();
        if bytes <= before {
            return Ok(());
        }
        self.claimed_bytes.set(bytes);
        self.store.claim(MemoryClaim::Kept(bytes - before))
    }

    pub(super) fn check_time(&self) -> Result<(), QueryError> {
        if self.may_continue() { Ok(()) } else { Err(self.stopped()) }
    }

    fn may_continue(&self) -> bool {
        self.may_continue.borrow_mut()(self.documents_read.get())
    }

    fn stopped(&self) -> QueryError {
        QueryError::Stopped {
            documents_read: Some(self.documents_read.get()),
            index: self.demands.helpful_index(self.order, &self.indexes),
        }
    }

    pub(super) fn explanation(&self) -> Explanation {
        let names = Vec::from_iter(self.used.borrow().iter().map(|index| self.indexes[*index].names().1));
        Explanation {
            index: (!names.is_empty()).then(|| names.join(", ")),
            documents_read: self.documents_read.get(),
        }
    }
}

fn complete_indexes(store: &dyn Store, collection: &str) -> Result<Vec<Definition>, StoreError> {
    let mut indexes = Definition::list(store, Some(collection))?;
    if !indexes.is_empty() {
        let states = store.index_states()?;
        indexes.retain(|index| is_complete(index, &states));
    }
    Ok(indexes)
}

/// Returns whether an index has the rows of all documents. Its state changes before the first commit that leaves one out.
fn is_complete(index: &Definition, states: &[IndexState]) -> bool {
    states.iter().any(|state| {
        state.name == index.name()
            && state.version == index.version()
            && state.progress == BuildProgress::Complete
    })
}
