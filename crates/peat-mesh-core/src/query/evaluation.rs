//! Computes the result of an expression for a document.

mod computed;

use std::ptr;

use serde_json::Value;

use super::conversion::Conversion;
use super::datum::{Datum, Number, weight_bytes};
use super::everywhere::has_words;
use super::expression::{Comparison, Expression, TextTest};
use super::geo::Point;
use super::limit::{Limit, STEP_BYTES};
use super::macros::{Macro, MacroKind};
use super::notes;
use super::path::{FieldPath, PathStep};
use super::pattern::{Pattern, PatternStates};
use super::words::{MissingWords, Search};

/// The price of each computed list, and of each element, in steps. So the budget also limits the memory.
const KEPT_STEPS: usize = 4;

/// An operation that has no result for a value, such as `!` for a text. Only `|| true` and `&& false` absorb it, as in CEL.
#[derive(Debug, Clone, Copy)]
pub(super) struct FailedOperation<'a> {
    pub(super) operation: &'a Expression,
    pub(super) operand: &'a Expression,
    pub(super) value: Datum<'a>,
}

/// The state while expressions are evaluated for one document.
pub(super) struct Evaluation<'a> {
    id: &'a str,
    document: &'a Value,
    limit: &'a Limit<'a>,
    /// The present elements of the macros around an expression, the innermost last.
    variables: Vec<Datum<'a>>,
    /// The elements of each [`Datum::Computed`].
    lists: Vec<Vec<Datum<'a>>>,
    /// Not kept for the next document, so that the cost of a document does not depend on others.
    patterns: Vec<(&'a Pattern, PatternStates)>,
    /// While this is set, values mean nothing. So a failure passes through each operation that does not absorb it.
    failure: Option<FailedOperation<'a>>,
    /// Whether to look for a likely mistake in the expression. Turns false with the first one.
    pub(super) wants_note: bool,
    pub(super) note: Option<String>,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(id: &'a str, document: &'a Value, limit: &'a Limit<'a>) -> Self {
        let (variables, lists, patterns) = Default::default();
        Self { id, document, limit, variables, lists, patterns, failure: None, wants_note: false, note: None }
    }

    /// Returns the result of an expression. It is missing if the limit has ended the evaluation, whatever `!` makes of the parts.
    pub(super) fn outcome(&mut self, expression: &'a Expression) -> Result<Datum<'a>, FailedOperation<'a>> {
        let outer = self.failure.take();
        let value = self.value(expression);
        std::mem::replace(&mut self.failure, outer).map_or(Ok(value), Err)
    }

    /// Works like [`Evaluation::outcome`] for the place of a condition, where other values than true count as false.
    pub(super) fn test(&mut self, condition: &'a Expression) -> Result<Datum<'a>, FailedOperation<'a>> {
        let value = self.outcome(condition)?;
        if !matches!(value, Datum::Bool(_)) {
            self.add_note(|_| notes::unexpected(condition, value, "true or false"));
        }
        Ok(value)
    }

    fn fail(&mut self, failure: FailedOperation<'a>) -> Datum<'a> {
        self.failure.get_or_insert(failure);
        Datum::Missing
    }

    /// Evaluates `||` or `&&`. `decisive` is the result of a part that decides the whole condition.
    fn joined(&mut self, conditions: &'a [Expression], decisive: bool) -> Datum<'a> {
        let mut failure = None;
        for condition in conditions {
            match self.test(condition) {
                Ok(value) if value.is_true() == decisive => return Datum::Bool(decisive),
                outcome => failure = failure.or(outcome.err()),
            }
        }
        failure.map_or(Datum::Bool(!decisive), |failure| self.fail(failure))
    }

    fn negation(&mut self, operation: &'a Expression, operand: &'a Expression) -> Datum<'a> {
        let value = self.value(operand);
        match value.truth() {
            Some(truth) => Datum::Bool(!truth),
            None if self.length(value) == Some(0) => Datum::Bool(true),
            None => self.fail(FailedOperation { operation, operand, value }),
        }
    }

    /// Returns the result of an expression, and counts the work of the operation that uses it. The result is missing if the
    /// limit has ended the evaluation.
    fn value(&mut self, expression: &'a Expression) -> Datum<'a> {
        let value = if self.limit.spend(1) { self.compute(expression) } else { Datum::Missing };
        if self.limit.spend_on(value) { value } else { Datum::Missing }
    }

    fn compute(&mut self, expression: &'a Expression) -> Datum<'a> {
        match expression {
            Expression::Constant(constant) => constant.datum(),
            Expression::Id => Datum::Text(self.id),
            Expression::Prefix => Datum::Text(crate::id::prefix_of(self.id)),
            Expression::Path(path) => self.path(path),
            Expression::Variable(outward, _) => {
                self.variables.iter().rev().nth(*outward).copied().unwrap_or(Datum::Missing)
            }
            Expression::Field(whole, path) => self.field(whole, path),
            Expression::Element(whole, key) => match (self.value(whole), self.value(key)) {
                (whole, Datum::Text(key)) => member(whole, key),
                (whole, Datum::Number(Number::Int(index))) => usize::try_from(index)
                    .ok()
                    .and_then(|index| self.item(whole, index))
                    .unwrap_or(Datum::Missing),
                _ => Datum::Missing,
            },
            Expression::List(items) => self.list(items),
            Expression::Not(operand) => self.negation(expression, operand),
            Expression::All(conditions) => self.joined(conditions, false),
            Expression::Any(conditions) => self.joined(conditions, true),
            Expression::Compare(one, comparison, other) => Datum::Bool(self.compare(one, *comparison, other)),
            Expression::In(element, whole) => Datum::Bool(self.is_in(element, whole)),
            Expression::Has(path) => {
                let is_present = self.limit.spend(path.0.len()) && path.is_in(self.document);
                if !is_present {
                    self.add_note(|this| notes::missing(path, this.document));
                }
                Datum::Bool(is_present)
            }
            Expression::IsPresent(value) => Datum::Bool(!matches!(self.value(value), Datum::Missing)),
            Expression::If(parts) => {
                let [condition, yes, no] = &**parts;
                if self.value(condition).is_true() { self.value(yes) } else { self.value(no) }
            }
            Expression::Calculate(one, operator, other) => {
                self.calculation(expression, one, *operator, other)
            }
            Expression::Size(value) => {
                let size = match self.value(value) {
                    Datum::Text(text) => Some(text.chars().count()),
                    Datum::Object(members) => Some(members.len()),
                    list => self.length(list),
                };
                size.map_or(Datum::Missing, |size| Datum::Number(Number::Int(size as i128)))
            }
            Expression::Text(text, test, part) => match (self.text(text), self.text(part)) {
                (Some(text), Some(part)) => Datum::Bool(match test {
                    TextTest::StartsWith => text.starts_with(part),
                    TextTest::EndsWith => text.ends_with(part),
                    TextTest::Contains => text.contains(part),
                }),
                _ => Datum::Missing,
            },
            Expression::Matches(text, pattern) => self
                .text(text)
                .and_then(|text| self.matches(text, pattern))
                .map_or(Datum::Missing, Datum::Bool),
            Expression::Convert(operand, conversion) => self.conversion(expression, operand, conversion),
            Expression::Distance(position, from) => self
                .position(position)
                .filter(|_| self.limit.spend(8))
                .and_then(|position| Number::float(position.distance_m(*from)))
                .map_or(Datum::Missing, Datum::Number),
            Expression::Within(position, area) => {
                Datum::Bool(self.position(position).is_some_and(|position| area.contains(position)))
            }
            Expression::SearchEverywhere(search) => {
                Datum::Bool(has_words(search, self.id, self.document, self.limit))
            }
            Expression::Search(fields, search) => Datum::Bool(self.search(fields, search)),
            Expression::Macro(call) => self.limit.metered(|| self.run(call)),
        }
    }

    fn add_note(&mut self, note: impl FnOnce(&Self) -> Option<String>) {
        if self.wants_note {
            self.note = note(self);
            self.wants_note = self.note.is_none();
        }
    }

    fn path(&mut self, path: &FieldPath) -> Datum<'a> {
        let stored = path.value(self.document).map_or(Datum::Missing, Datum::read);
        self.limit.spend(path.0.len());
        let value = match path.0.last() {
            Some(PathStep::Time) if self.limit.spend_on(stored) => stored.to_time(),
            Some(PathStep::Fold) => Conversion::Fold.apply(stored, self.limit),
            _ => stored,
        };
        if matches!(value, Datum::Missing) && !self.limit.is_exhausted() {
            self.add_note(|this| notes::missing(path, this.document));
        }
        value
    }

    fn field(&mut self, whole: &'a Expression, path: &FieldPath) -> Datum<'a> {
        let mut value = self.value(whole);
        self.limit.spend(path.0.len());
        for (taken, step) in path.0.iter().enumerate() {
            value = match step {
                PathStep::Key(_) if self.length(value).is_some() => {
                    self.add_note(|_| notes::through_list(whole, path, taken));
                    return Datum::Missing;
                }
                PathStep::Key(key) => member(value, key),
                PathStep::Index(index) => self.item(value, *index).unwrap_or(Datum::Missing),
                // Only the paths of the document have these steps.
                PathStep::Time | PathStep::Fold => Datum::Missing,
            };
        }
        value
    }

    /// Returns the number of elements; `None` if the value is no list.
    fn length(&self, list: Datum<'a>) -> Option<usize> {
        match list {
            Datum::List(items) => Some(items.len()),
            Datum::Computed(number) => self.lists.get(number).map(Vec::len),
            _ => None,
        }
    }

    /// Returns an element; `None` after the last one, or if the value is no list.
    fn item(&self, list: Datum<'a>, index: usize) -> Option<Datum<'a>> {
        match list {
            Datum::List(items) => items.get(index).map(Datum::read),
            Datum::Computed(number) => self.lists.get(number)?.get(index).copied(),
            _ => None,
        }
    }

    fn items(&self, list: Datum<'a>) -> impl Iterator<Item = Datum<'a>> {
        (0..).map_while(move |index| self.item(list, index))
    }

    fn text(&mut self, expression: &'a Expression) -> Option<&'a str> {
        match self.value(expression) {
            Datum::Text(text) => Some(text),
            other => {
                self.add_note(|_| notes::unexpected(expression, other, "a text"));
                None
            }
        }
    }

    fn position(&mut self, expression: &'a Expression) -> Option<Point> {
        let value = self.value(expression);
        let position = Point::read(value);
        if position.is_none() {
            self.add_note(|_| notes::no_position(expression, value));
        }
        position
    }

    fn compare(&mut self, one: &'a Expression, comparison: Comparison, other: &'a Expression) -> bool {
        let is_order = !matches!(comparison, Comparison::Equal | Comparison::Unequal);
        let text_of = if is_order { Expression::ordered_text } else { Expression::input_text };
        let (left, right) = match (self.value(one), self.value(other)) {
            (text @ Datum::Text(_), right) => (text, text_of(other).unwrap_or(right)),
            (left, text @ Datum::Text(_)) => (text_of(one).unwrap_or(left), text),
            values => values,
        };
        let holds = match is_order {
            true => left.compare(right).is_some_and(|order| comparison.admits(order)),
            false => self.equal(left, right) == Some(comparison == Comparison::Equal),
        };
        if !holds {
            self.add_note(|_| notes::mismatch((one, left), (other, right)));
        }
        holds
    }

    /// Works like [`Datum::equals`], also for computed lists.
    fn equal(&self, one: Datum<'a>, other: Datum<'a>) -> Option<bool> {
        let bytes = match (one, other) {
            // A computed list can have the same large value many times.
            (Datum::Computed(_), Datum::Computed(_) | Datum::List(_))
            | (Datum::List(_), Datum::Computed(_)) => {
                if self.length(one) != self.length(other) {
                    return Some(false);
                }
                let mut results =
                    self.items(one).zip(self.items(other)).map(|(one, other)| self.equal(one, other));
                let difference = || self.limit.spend(1).then(|| results.find(|result| *result != Some(true)));
                return self.limit.metered(difference)?.unwrap_or(Some(true));
            }
            _ if !self.limit.is_metered() => return one.equals(other),
            (Datum::Text(one), Datum::Text(other)) => one.len().min(other.len()),
            (Datum::List(one), Datum::List(other)) if one.len() == other.len() => {
                one.iter().map(weight_bytes).sum()
            }
            (Datum::Object(one), Datum::Object(other)) if one.len() == other.len() => {
                one.iter().map(|(key, value)| key.len() + weight_bytes(value)).sum()
            }
            _ => 0,
        };
        self.limit.spend(1 + bytes / STEP_BYTES).then(|| one.equals(other))?
    }

    fn is_in(&mut self, element: &'a Expression, whole: &'a Expression) -> bool {
        let (all, wanted) = (self.value(whole), self.value(element));
        let has = |wanted| match (all, wanted) {
            (Datum::Object(members), Datum::Text(key)) => members.contains_key(key),
            (_, Datum::Missing) => false,
            _ => {
                let mut items = self.items(all).take_while(|_| !self.limit.is_exhausted());
                items.any(|item| self.equal(item, wanted) == Some(true))
            }
        };
        let find = || has(wanted) || element.input_text().is_some_and(has);
        let is_found = if matches!(all, Datum::Computed(_)) { self.limit.metered(find) } else { find() };
        if !is_found {
            self.add_note(|this| match all {
                Datum::Object(_) => None,
                Datum::List(_) | Datum::Computed(_) if element.input_text().is_some() => None,
                Datum::List(_) | Datum::Computed(_) => {
                    notes::elements((element, wanted), whole, this.items(all))
                }
                _ => notes::unexpected(whole, all, "a list"),
            });
        }
        is_found
    }

    /// Returns whether a pattern is in a text; `None` if the limit has ended the evaluation.
    fn matches(&mut self, text: &str, pattern: &'a Pattern) -> Option<bool> {
        let limit = self.limit;
        limit.metered(|| {
            let known = self.patterns.iter().position(|(other, _)| ptr::eq(*other, pattern));
            if known.is_none() {
                self.patterns.push((pattern, pattern.states(limit)?));
            }
            let number = known.unwrap_or(self.patterns.len() - 1);
            pattern.is_in(text, &mut self.patterns[number].1, limit)
        })
    }

    fn search(&mut self, fields: &'a [Expression], search: &Search) -> bool {
        let (limit, mut is_found) = (self.limit, false);
        let mut missing = search.missing(limit);
        for field in fields {
            let mut steps = 0;
            match field {
                Expression::Path(path) if search.is_wide => {
                    steps = path.for_each(self.document, &mut |value, _| {
                        is_found |= missing.read_value(value, limit);
                    });
                }
                _ => match self.value(field) {
                    list @ (Datum::List(_) | Datum::Computed(_)) if search.is_wide => {
                        is_found = limit.metered(|| self.search_in(list, &mut missing))
                    }
                    value => is_found = missing.read_value(value, limit),
                },
            }
            if !limit.spend(steps) || is_found {
                break;
            }
        }
        is_found
    }

    /// Returns whether the texts in a list have all missing words.
    fn search_in(&self, list: Datum<'a>, missing: &mut MissingWords<'_>) -> bool {
        self.items(list)
            .take_while(|_| self.limit.spend(1))
            .any(|item| missing.read_value(item, self.limit) || self.search_in(item, missing))
    }

    /// Runs a macro over the elements of a list, or the keys of an object. `exists` absorbs a failure like `||`, and `all` like `&&`.
    fn run(&mut self, call: &'a Macro) -> Datum<'a> {
        let range = self.value(&call.range);
        let mut keys = match range {
            Datum::Object(members) => Some(members.keys()),
            Datum::List(_) | Datum::Computed(_) => None,
            other => {
                self.add_note(|_| notes::unexpected(&call.range, other, "a list"));
                return Datum::Missing;
            }
        };
        let (mut count, mut kept, mut failure) = (0, Vec::new(), None);
        for index in 0.. {
            let item = match &mut keys {
                Some(keys) => keys.next().map(|key| Datum::Text(key)),
                None => self.item(range, index),
            };
            let Some(item) = item.filter(|_| self.limit.spend(1)) else { break };
            self.variables.push(item);
            let outcome = self.test(&call.condition);
            failure = failure.or(outcome.err());
            let holds = outcome.ok().map(Datum::is_true);
            if let (MacroKind::Map(result), Some(true)) = (&call.kind, holds) {
                kept.push(self.value(result));
                self.limit.spend(KEPT_STEPS);
            }
            self.variables.pop();
            count += usize::from(holds == Some(true));
            match (&call.kind, holds) {
                (MacroKind::All, Some(holds @ false)) | (MacroKind::Exists, Some(holds @ true)) => {
                    return Datum::Bool(holds);
                }
                (MacroKind::ExistsOne, _) if count > 1 && !call.can_fail => break,
                _ => {}
            }
        }
        match (failure, &call.kind) {
            (Some(failure), _) => self.fail(failure),
            (_, MacroKind::All) => Datum::Bool(true),
            (_, MacroKind::Exists | MacroKind::ExistsOne) => Datum::Bool(count == 1),
            (_, MacroKind::Map(_)) => self.keep(kept),
        }
    }
}

fn member<'a>(whole: Datum<'a>, key: &str) -> Datum<'a> {
    match whole {
        Datum::Object(members) => members.get(key).map_or(Datum::Missing, Datum::read),
        _ => Datum::Missing,
    }
}
