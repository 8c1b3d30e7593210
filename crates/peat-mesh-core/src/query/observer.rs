//! Collects the [findings](super::findings) of a filter during its query, and decides which of them the caller may see.
//!
//! They come only from the caller's own filter, which is evaluated only for documents that the rule shows. But hidden documents
//! decide which index a query uses, and so which documents it examines. Under a rule, a note must not depend on that choice.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::{Value, json};

use super::definition::Definition;
use super::evaluation::Evaluation;
use super::expression::{Comparison, Expression};
use super::findings::QueryFindings;
use super::limit::Limit;
use super::path::Needs;
use super::plan::{Demands, add_conditions};
use super::vocabulary::Vocabulary;
use super::{Explanation, Filter, Found, MayContinue, Order, Query, Selection};
use crate::limits::SMALL_READ_BYTES_MAX;
use crate::store::{Store, StoredDocument};

/// Readable documents that are examined in addition to the candidates of an index.
const SAMPLE_DOCUMENTS_COUNT: usize = 16;
/// Most documents that are read to find these, for a caller without a rule.
const SAMPLE_READS_COUNT_MAX: u64 = 100;
/// Fewest documents that must lack a field for a note beside the matches of a page that is not the only one.
const EXAMINED_COUNT_MIN: usize = 100;
/// Most fields under `!` in which an index looks for an error.
const PROBES_COUNT_MAX: usize = 4;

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
    /// Whether it has all matches.
    pub(super) is_whole: bool,
    pub(super) is_empty: bool,
    /// Whether an index for the order can have spared the query some candidates.
    pub(super) may_have_walked: bool,
    /// The documents that the caller receives.
    pub(super) page: &'a [StoredDocument],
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
        let page = &found.documents;
        let answer = ObservedAnswer { explanation, is_first, is_whole, is_empty, may_have_walked, page };
        let mut notes = self.selection.notes(store, &answer, may_continue);
        let vocabulary = Vocabulary::new(store, &self.selection.collection);
        let mut about_order = if is_first { self.order.notes(&vocabulary) } else { Vec::new() };
        // Only the page is the same for each plan, and has its documents in the same sequence.
        if is_first && (may_have_walked || (is_restricted && is_whole && !about_order.is_empty())) {
            let order = self.order.clone().observed();
            found.documents.iter().for_each(|stored| _ = order.key_in(stored.doc.key(), &stored.json));
            about_order = order.notes(&vocabulary);
        }
        about_order.retain(|note| !notes.contains(note));
        notes.extend(about_order);
        notes
    }
}

impl Selection {
    /// Returns whether the filter collects notes, while documents can be hidden.
    pub(super) fn is_observed_under_rule(&self) -> bool {
        matches!(&self.filter, Some(Filter(_, Some(observer))) if observer.has_visible)
    }

    /// Returns the notes about the filter. Values of another type are named only if nothing matches.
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
        let has_unseen = !all.unseen.is_empty()
            && (answer.is_whole || (answer.is_first && all.examined_count >= EXAMINED_COUNT_MIN));
        if !wants_sample && !has_unseen && undecided(&all).is_empty() {
            return Vec::new();
        }
        // Whether the findings cover the readable documents, whatever the hidden ones are.
        let has_scanned = match visible {
            None => answer.explanation.index.is_none(),
            Some(_) => !answer.may_have_walked && matches!(self.sources(store), Ok((false, _))),
        };
        let mut findings = match visible.filter(|_| !has_scanned) {
            None => all,
            Some(_) if answer.may_have_walked => QueryFindings::new(wanted, false),
            Some(_) => observer.observed().unavoidable.clone(),
        };
        let vocabulary = Vocabulary::new(store, &self.collection);
        let may_continue = RefCell::new(may_continue);
        let has_time = || may_continue.borrow_mut()(answer.explanation.documents_read);
        let sampler = Sampler { store, collection: &self.collection, visible, has_time: &has_time };
        if wants_sample && !has_scanned {
            sampler.examine(wanted, &vocabulary, &mut findings);
        }
        let may_name_unseen = is_empty || (has_unseen && has_scanned);
        if may_name_unseen && findings.unseen.wants_names(&vocabulary) {
            sampler.compare_names(answer.page, &mut findings);
        }
        let mut notes = undecided(&findings);
        match is_empty {
            true => notes.extend(findings.mistakes(&vocabulary)),
            false if may_name_unseen => notes.extend(findings.absent(&vocabulary)),
            false => {}
        }
        notes
    }
}

/// Reads a few further documents that the caller can read. The answer is right without a note, so a sample that fails or is stopped
/// is no error.
struct Sampler<'a> {
    store: &'a dyn Store,
    collection: &'a str,
    visible: Option<&'a Expression>,
    has_time: &'a dyn Fn() -> bool,
}

impl Sampler<'_> {
    fn readable(&self, condition: Option<Expression>) -> Selection {
        let parts = self.visible.cloned().into_iter().chain(condition).collect();
        Selection { collection: self.collection.to_owned(), filter: Some(Expression::all(parts).into()) }
    }

    /// How far a limited sample gets depends on hidden documents. Another one is cheap only if the rule itself has a source.
    fn is_possible(&self) -> bool {
        self.visible.is_none() || matches!(self.readable(None).sources(self.store), Ok((_, true)))
    }

    fn visit(
        &self,
        condition: Option<Expression>,
        needs: Needs,
        visit: &mut dyn FnMut(&StoredDocument, &Value),
    ) {
        let mut may_read =
            |read| (self.visible.is_some() || read < SAMPLE_READS_COUNT_MAX) && (self.has_time)();
        let mut left = SAMPLE_DOCUMENTS_COUNT;
        _ = self.readable(condition).visit(
            self.store,
            None,
            needs,
            &mut may_read,
            &mut |stored, document| {
                visit(&stored, document);
                left -= 1;
                if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            },
        );
    }

    /// Examines further documents, because an index leaves out just those whose values have another type.
    fn examine(&self, wanted: &Expression, vocabulary: &Vocabulary<'_>, findings: &mut QueryFindings) {
        if !self.is_possible() {
            return;
        }
        let indexes = vocabulary.indexes();
        // A sample misses a rare field, and an admin has spelled these the same way.
        indexes.iter().flat_map(Definition::paths).for_each(|path| findings.unseen.trust(path));
        let (mut needs, mut probes) = (Needs::default(), Vec::new());
        wanted.add_needs(&mut needs);
        add_probes(wanted, indexes, &mut probes);
        for probe in [None].into_iter().chain(probes.into_iter().map(Some)) {
            if probe.is_some() && findings.has_failure() {
                return;
            }
            self.visit(probe, needs.clone(), &mut |stored, document| {
                examine(wanted, stored.doc.key(), document, &Limit::new(self.has_time), findings);
            });
        }
    }

    /// Looks for similar names in the first documents of the page, or in a sample if it is empty. The query itself has only
    /// parsed the fields that it names.
    fn compare_names(&self, page: &[StoredDocument], findings: &mut QueryFindings) {
        let mut compare = |stored: &StoredDocument| {
            if stored.json.len() <= SMALL_READ_BYTES_MAX {
                findings.unseen.compare_names(&serde_json::from_str(&stored.json).unwrap_or_default());
            }
        };
        page.iter().take(SAMPLE_DOCUMENTS_COUNT).for_each(&mut compare);
        if page.is_empty() && self.is_possible() {
            self.visit(None, Needs::default(), &mut |stored, _| compare(stored));
        }
    }
}

/// Adds a condition for each indexed field under `!`, which finds the values for which that can be an error.
fn add_probes(expression: &Expression, indexes: &[Definition], probes: &mut Vec<Expression>) {
    if let Expression::Not(operand) = expression
        && let Expression::Path(path) = &**operand
        && indexes.iter().any(|index| index.fields().first() == Some(path))
    {
        let is_plain =
            Expression::In(operand.clone(), Expression::constant(json!([true, false, 0, ""])).into());
        let is_set = Expression::Compare(
            operand.clone(),
            Comparison::Unequal,
            Expression::constant(Value::Null).into(),
        );
        probes.push(Expression::All(vec![is_set, is_plain.negated()]));
    }
    expression.all_parts(&mut |part| {
        add_probes(part, indexes, probes);
        probes.len() < PROBES_COUNT_MAX
    });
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
