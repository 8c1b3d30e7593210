//! What one part of a query has met in the documents that it has examined, and the [notes](super::notes) that follow from it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::datum::Datum;
use super::evaluation::FailedOperation;
use super::expression::Expression;
use super::formula::Formula;
use super::limit::{BUDGET_STEPS_MAX, Limit};
use super::notes;
use super::unseen::UnseenFields;
use super::vocabulary::Vocabulary;

/// Most documents that are counted as too costly.
const COSTLY_COUNT_MAX: usize = 10_000;

/// The findings about a filter or a [`Formula`]. The default collects no hints.
#[derive(Debug, Clone, Default)]
pub(super) struct QueryFindings {
    is_wanted: bool,
    pub(super) unseen: UnseenFields,
    pub(super) examined_count: usize,
    /// The type of the first value of a formula.
    first_type: Option<&'static str>,
    /// The first likely mistake.
    hint: Option<String>,
    /// The first error that was the result for a document.
    failure: Option<String>,
    /// The ids of the documents that exceed the budget. A query can examine a document twice.
    costly: BTreeSet<Box<str>>,
}

impl QueryFindings {
    /// `in_lists`: whether the expression is read through lists, if it is only a field.
    pub(super) fn new(expression: &Expression, in_lists: bool) -> Self {
        Self { is_wanted: true, unseen: UnseenFields::new(expression, in_lists), ..Self::default() }
    }

    /// Looks for the fields in a further document.
    pub(super) fn examine(&mut self, document: &Value) {
        self.examined_count += 1;
        self.unseen.examine(document);
    }

    pub(super) fn wants_hint(&self) -> bool {
        self.is_wanted && self.hint.is_none()
    }

    pub(super) fn add_hint(&mut self, hint: impl FnOnce() -> Option<String>) {
        if self.wants_hint() {
            self.hint = hint();
        }
    }

    pub(super) fn has_failure(&self) -> bool {
        self.failure.is_some()
    }

    /// Adds the result of a whole expression for a document.
    pub(super) fn add_outcome(
        &mut self,
        id: &str,
        outcome: Result<Datum<'_>, FailedOperation<'_>>,
        limit: &Limit<'_>,
    ) {
        match outcome {
            _ if limit.is_exhausted() && self.costly.len() < COSTLY_COUNT_MAX => {
                _ = self.costly.insert(id.into())
            }
            Err(failure) if self.failure.is_none() => self.failure = Some(notes::failure(failure)),
            _ => {}
        }
    }

    /// Adds a value of a formula that is compared with the others.
    pub(super) fn add_compared(&mut self, formula: &Formula, value: Datum<'_>) {
        let first = self.first_type;
        self.add_hint(|| notes::mixed(&formula.text, first?, value));
        self.first_type = first.or(notes::type_name(value));
    }

    /// Returns the notes about documents for which the expression has no result. `effect` says what becomes of such a document.
    pub(super) fn undecided(&self, subject: &str, effect: &str) -> Vec<String> {
        let failure = self.failure.iter().map(|failure| format!("{failure}. Such a document {effect}"));
        let costly = (!self.costly.is_empty()).then(|| {
            format!(
                "{subject} needs more than {BUDGET_STEPS_MAX} steps for {} of the examined documents; simplify its patterns, and \
                 avoid a macro within another one. Such a document {effect}",
                self.costly.len()
            )
        });
        failure.chain(costly).collect()
    }

    /// Returns the notes about likely mistakes.
    pub(super) fn mistakes(&self, vocabulary: &Vocabulary<'_>) -> impl Iterator<Item = String> {
        self.hint.iter().cloned().chain(self.absent(vocabulary))
    }

    /// Returns the note about the fields that are probably misspelled.
    pub(super) fn absent(&self, vocabulary: &Vocabulary<'_>) -> Option<String> {
        (self.examined_count > 0).then(|| notes::absent(self.unseen.misspelled(vocabulary).into_iter()))?
    }

    /// Returns all notes about a formula.
    pub(super) fn about(&self, formula: &Formula, effect: &str, vocabulary: &Vocabulary<'_>) -> Vec<String> {
        let mut notes = self.undecided(&formula.text, effect);
        notes.extend(self.mistakes(vocabulary));
        if notes.is_empty()
            && self.unseen.is_empty()
            && self.examined_count > 0
            && self.first_type.is_none()
            && formula.path().is_none()
        {
            notes.push(format!(
                "{} has a value for no examined document; check the types of its fields",
                formula.text
            ));
        }
        notes
    }
}
