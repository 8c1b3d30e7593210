//! One run of a query: what it knows about the collection, and the check that each candidate passes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde_json::Value;

use super::super::definition::Definition;
use super::super::order::Order;
use super::super::path::Needs;
use super::super::plan::Demands;
use super::{Explanation, MayContinue, QueryError, Selection, Visit};
use crate::id::{DocId, row_keyspace};
use crate::index::Index;
use crate::latest::SETTINGS;
use crate::store::{BuildProgress, IndexState, MemoryClaim, Store, StoreError, StoredDocument};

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
            indexes = Definition::list(store, Some(&selection.collection))?;
        }
        if !indexes.is_empty() {
            let states = store.index_states()?;
            indexes.retain(|index| is_complete(index, &states));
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
            selection,
            needs,
            may_continue: RefCell::new(may_continue),
            documents_read: Cell::new(0),
            used: RefCell::default(),
            claimed_bytes: Cell::new(0),
        })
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
        checked
    }

    /// Reads a candidate, and [checks](Self::check) it.
    pub(super) fn read(&self, doc: &DocId, visit: Visit<'_>) -> Result<CheckedCandidate, QueryError> {
        match self.store.document(doc)? {
            Some(stored) => self.check(stored, visit),
            None => self.check_time().map(|()| CheckedCandidate::Miss),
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

/// Returns whether an index has the rows of all documents. Its state changes before the first commit that leaves one out.
fn is_complete(index: &Definition, states: &[IndexState]) -> bool {
    states.iter().any(|state| {
        state.name == index.name()
            && state.version == index.version()
            && state.progress == BuildProgress::Complete
    })
}
