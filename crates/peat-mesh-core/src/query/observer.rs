//! Collects the [findings](super::findings) of a filter during its query, and decides which of them the caller may see.
//!
//! They come only from the caller's own filter, which is evaluated only for documents that the rule shows. But hidden documents
//! decide which index a query uses, and so which documents it examines. Under a rule, a note must not depend on that choice.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use super::evaluation::Evaluation;
use super::expression::Expression;
use super::findings::QueryFindings;
use super::limit::Limit;
use super::path::Needs;
use super::plan::{Demands, add_conditions};
use super::{Explanation, Filter, Found, MayContinue, Order, Query, Selection};
use crate::store::Store;

/// Readable documents that are examined in addition to the candidates of an index.
const SAMPLE_DOCUMENTS_COUNT: usize = 16;
/// Most documents that are read to find these, for a caller without a rule.
const SAMPLE_READS_COUNT_MAX: u64 = 100;

/// Keeps the findings of a filter. The filter is evaluated anyway, so a scan pays next to nothing for them.
#[derive(Debug, Clone)]
pub(super) struct Observer {
    /// Whether the expression is `visible && wanted`, and not only `wanted`.
    has_visible: bool,
    observed: Arc<Mutex<ObservedFilter>>,
}

#[derive(Debug)]
struct ObservedFilter {
    all: QueryFindings,
    /// The undecided documents that no index can leave out.
    unavoidable: QueryFindings,
    /// For each condition, whether some index could serve it. Empty until that matters.
    are_servable: Vec<bool>,
}

impl PartialEq for Observer {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.observed, &other.observed)
    }
}

impl Observer {
    fn observed(&self) -> MutexGuard<'_, ObservedFilter> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the condition for the documents that the caller can read, and the caller's own.
    fn split<'a>(&self, expression: &'a Expression) -> (Option<&'a Expression>, &'a Expression) {
        match expression {
            Expression::All(parts) if self.has_visible && parts.len() == 2 => (Some(&parts[0]), &parts[1]),
            wanted => (None, wanted),
        }
    }

    /// Returns whether a document matches.
    pub(super) fn matches(
        &self,
        expression: &Expression,
        id: &str,
        document: &Value,
        limit: &Limit<'_>,
    ) -> bool {
        let (visible, wanted) = self.split(expression);
        if !visible.is_none_or(|visible| visible.result(id, document, limit).is_true()) {
            return false;
        }
        let (mut observed, mut evaluation) = (self.observed(), Evaluation::new(id, document, limit));
        evaluation.wants_note = observed.all.wants_hint();
        let outcome = evaluation.test(wanted);
        observed.all.examine(document);
        observed.all.add_hint(|| evaluation.note.take());
        observed.all.add_outcome(id, outcome, limit);
        let is_news = limit.is_exhausted() || (outcome.is_err() && !observed.unavoidable.has_failure());
        if visible.is_some() && is_news && observed.is_unavoidable(wanted, id, document, &limit.renewed()) {
            observed.unavoidable.add_outcome(id, outcome, limit);
        }
        outcome.is_ok_and(|result| result.is_true())
    }
}

impl ObservedFilter {
    /// Returns whether a document meets each condition that some index could serve.
    fn is_unavoidable(&mut self, wanted: &Expression, id: &str, document: &Value, limit: &Limit<'_>) -> bool {
        let mut conditions = Vec::new();
        add_conditions(wanted, &mut conditions);
        if self.are_servable.is_empty() {
            let is_servable =
                |condition| Demands::new(Some(condition)).helpful_index(&Order::default(), &[]).is_some();
            self.are_servable = conditions.iter().copied().map(is_servable).collect();
        }
        let mut each = conditions.iter().zip(&self.are_servable);
        each.all(|(condition, is_servable)| !is_servable || condition.result(id, document, limit).is_true())
    }
}

impl Filter {
    /// Returns a filter for the documents that match `visible` and this one, and that collects [notes](Query::notes) about
    /// this one. Use it for one query.
    #[must_use]
    pub fn observed_within(self, visible: Option<Self>) -> Self {
        match visible {
            Some(visible) if visible.known().or(self.known()).is_some() => visible.and(self),
            visible => {
                let all = QueryFindings::new(&self.0, false);
                let observed = ObservedFilter { unavoidable: all.clone(), all, are_servable: Vec::new() };
                let observer =
                    Observer { has_visible: visible.is_some(), observed: Arc::new(observed.into()) };
                let parts = visible.into_iter().chain([self]).map(|filter| filter.0);
                Self(Expression::all(parts.collect()), Some(observer))
            }
        }
    }

    /// Returns the filter with a further condition, about which it collects no notes.
    pub(super) fn narrowed(&self, condition: Expression) -> Self {
        let (visible, wanted) = self.1.as_ref().map_or((None, &self.0), |observer| observer.split(&self.0));
        let visible = Expression::All([condition].into_iter().chain(visible.cloned()).collect());
        let observer = self.1.clone().map(|observer| Observer { has_visible: true, ..observer });
        Self(Expression::All(vec![visible, wanted.clone()]), observer)
    }
}

/// What decides about the notes of a filter.
pub(super) struct ObservedAnswer<'a> {
    pub(super) explanation: &'a Explanation,
    /// Whether it is no later page.
    pub(super) is_first: bool,
    pub(super) is_empty: bool,
    /// Whether an index for the order can have spared the query some candidates.
    pub(super) may_have_walked: bool,
}

impl Query {
    /// Returns the notes for a page, about a filter of [`Filter::observed_within`] and an order of [`Order::observed`].
    /// `is_restricted`: whether a rule can hide documents from the caller.
    #[must_use]
    pub fn notes(
        &self,
        store: &dyn Store,
        found: &Found,
        is_restricted: bool,
        may_continue: MayContinue<'_>,
    ) -> Vec<String> {
        let is_first = self.after.is_none() && self.limit > 0;
        let is_whole = is_first && found.next.is_none();
        let may_have_walked = is_restricted && !is_whole && self.has_index_for_order(store).unwrap_or(true);
        let (explanation, is_empty) = (&found.explanation, found.documents.is_empty());
        let answer = ObservedAnswer { explanation, is_first, is_empty, may_have_walked };
        let mut notes = self.selection.notes(store, &answer, may_continue);
        if is_first && may_have_walked {
            let order = self.order.clone().observed();
            found.documents.iter().for_each(|stored| _ = order.key_in(stored.doc.key(), &stored.json));
            notes.extend(order.notes());
        } else if is_first {
            notes.extend(self.order.notes());
        }
        notes
    }
}

impl Selection {
    /// Returns the notes about the filter. Likely mistakes are named only if nothing matches.
    pub(super) fn notes(
        &self,
        store: &dyn Store,
        answer: &ObservedAnswer<'_>,
        may_continue: MayContinue<'_>,
    ) -> Vec<String> {
        let Some(Filter(expression, Some(observer))) = &self.filter else { return Vec::new() };
        let (visible, wanted) = observer.split(expression);
        let undecided = |findings: &QueryFindings| findings.undecided("the filter", "does not match");
        let is_empty = answer.is_first && answer.is_empty;
        let wants_sample = is_empty || (answer.is_first && wanted.can_fail());
        let all = observer.observed().all.clone();
        if !wants_sample && undecided(&all).is_empty() {
            return Vec::new();
        }
        let mut needs = Needs::default();
        wanted.add_needs(&mut needs);
        let sample = Self { collection: self.collection.clone(), filter: visible.cloned().map(Filter::from) };
        // How far a limited sample gets depends on hidden documents. Another one is cheap only if the rule itself has a source.
        let unlimited = || if matches!(sample.sources(store), Ok((_, true))) { u64::MAX } else { 0 };
        // An index leaves out just those documents whose values have another type.
        let (mut findings, reads_count_max) = match visible {
            None if answer.explanation.index.is_some() && !needs.is_empty() => (all, SAMPLE_READS_COUNT_MAX),
            None => (all, 0),
            Some(_) if answer.may_have_walked => (QueryFindings::new(wanted, false), unlimited()),
            Some(_) if needs.is_empty() || matches!(self.sources(store), Ok((false, _))) => (all, 0),
            Some(_) => (observer.observed().unavoidable.clone(), unlimited()),
        };
        if wants_sample && reads_count_max > 0 {
            let may_continue = RefCell::new(may_continue);
            let has_time = || may_continue.borrow_mut()(answer.explanation.documents_read);
            let mut may_read = |read| read < reads_count_max && has_time();
            let mut left = SAMPLE_DOCUMENTS_COUNT;
            // The answer is right without a note, so a sample that fails or is stopped is no error.
            _ = sample.visit(store, None, needs, &mut may_read, &mut |stored, document| {
                examine(wanted, stored.doc.key(), document, &Limit::new(&has_time), &mut findings);
                left -= 1;
                if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
        }
        undecided(&findings).into_iter().chain(findings.mistakes().filter(|_| is_empty)).collect()
    }
}

/// Adds a document of a sample to the findings.
fn examine(wanted: &Expression, id: &str, document: &Value, limit: &Limit<'_>, findings: &mut QueryFindings) {
    findings.examine(document);
    findings.add_outcome(id, Evaluation::new(id, document, limit).outcome(wanted), limit);
    let mut conditions = Vec::new();
    add_conditions(wanted, &mut conditions);
    findings.add_hint(|| {
        let mut evaluation = Evaluation::new(id, document, limit);
        evaluation.wants_note = true;
        // Each condition alone, because few documents meet the ones before it.
        conditions.iter().for_each(|condition| _ = evaluation.test(condition));
        evaluation.note
    });
}
