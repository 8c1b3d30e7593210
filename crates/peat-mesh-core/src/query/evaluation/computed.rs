//! The values that an evaluation creates: sums, joined texts and lists, and conversions.

use serde_json::Value;

use super::super::conversion::Conversion;
use super::super::datum::{Datum, weight_bytes};
use super::super::expression::{Expression, Operator, calculate};
use super::super::limit::STEP_BYTES;
use super::super::notes;
use super::{Evaluation, FailedOperation, KEPT_STEPS};
use crate::limits::DOCUMENT_DEPTH_LEVELS_MAX;

impl<'a> Evaluation<'a> {
    /// Returns a list whose elements are paid for.
    pub(super) fn keep(&mut self, items: Vec<Datum<'a>>) -> Datum<'a> {
        self.limit.spend(KEPT_STEPS);
        self.lists.push(items);
        Datum::Computed(self.lists.len() - 1)
    }

    fn pays_for(&self, items_count: usize) -> bool {
        self.limit.metered(|| self.limit.spend(items_count * KEPT_STEPS))
    }

    pub(super) fn list(&mut self, items: &'a [Expression]) -> Datum<'a> {
        if !self.pays_for(items.len()) {
            return Datum::Missing;
        }
        let items = items.iter().map(|item| self.value(item)).collect();
        self.keep(items)
    }

    pub(super) fn calculation(
        &mut self,
        operation: &'a Expression,
        one: &'a Expression,
        operator: Operator,
        other: &'a Expression,
    ) -> Datum<'a> {
        let (left, right) = (self.value(one), self.value(other));
        match calculate(left, operator, right) {
            Datum::Missing => self.without_sum(operation, (one, left), operator, (other, right)),
            result => result,
        }
    }

    /// Returns the result for values with which nothing can be calculated. `+` joins two texts or two lists.
    fn without_sum(
        &mut self,
        operation: &'a Expression,
        one: notes::Operand<'a>,
        operator: Operator,
        other: notes::Operand<'a>,
    ) -> Datum<'a> {
        // Two numbers have overflowed, even if they are inputs, which also have a text.
        if operator == Operator::Add && !matches!((one.1, other.1), (Datum::Number(_), Datum::Number(_))) {
            let text = |(expression, value): notes::Operand<'a>| expression.input_text().unwrap_or(value);
            if let (Datum::Text(left), Datum::Text(right)) = (text(one), text(other)) {
                return self.limit.text(&[left, right]);
            }
            if let Some((left_count, right_count)) = self.length(one.1).zip(self.length(other.1)) {
                if !self.pays_for(left_count + right_count) {
                    return Datum::Missing;
                }
                let items = self.items(one.1).chain(self.items(other.1)).collect();
                return self.keep(items);
            }
            for (own, (operand, value)) in [(one, other), (other, one)] {
                if is_broken_join(own, (operand, value)) {
                    return self.fail(FailedOperation { operation, operand, value });
                }
            }
        }
        self.add_note(|_| notes::calculation(one, other));
        Datum::Missing
    }

    pub(super) fn conversion(
        &mut self,
        operation: &'a Expression,
        operand: &'a Expression,
        conversion: &Conversion,
    ) -> Datum<'a> {
        let value = self.value(operand);
        match (value, conversion.apply(value, self.limit)) {
            (Datum::Missing | Datum::Null, _) => Datum::Missing,
            (_, Datum::Missing) if conversion.can_fail() => {
                self.fail(FailedOperation { operation, operand, value })
            }
            (_, Datum::Missing) => {
                self.add_note(|_| notes::unconverted(conversion, &notes::label(operand), value));
                Datum::Missing
            }
            (_, converted) => converted,
        }
    }

    /// Returns a result as JSON; `None` if the budget does not pay for that, or it is deeper than a document can be.
    pub(in crate::query) fn to_json(&self, value: Datum<'a>) -> Option<Value> {
        self.limit.metered(|| self.json_within(DOCUMENT_DEPTH_LEVELS_MAX, value))
    }

    fn json_within(&self, levels: usize, value: Datum<'a>) -> Option<Value> {
        if let Datum::Computed(_) = value {
            let levels = levels.checked_sub(1).filter(|_| self.limit.spend(KEPT_STEPS))?;
            return self.items(value).map(|item| self.json_within(levels, item)).collect();
        }
        // A computed list can have the same large value many times.
        Some(value.to_json()).filter(|json| self.limit.spend(weight_bytes(json) / STEP_BYTES))
    }
}

/// Returns whether `+` was meant to join a text or a list with a value that does not fit. That is an error, because a missing
/// result would make `!(auth.name in doc.blocked + doc.muted)` true.
fn is_broken_join((expression, own): notes::Operand<'_>, (operand, other): notes::Operand<'_>) -> bool {
    let is_stored = matches!(
        expression,
        Expression::Path(_) | Expression::Variable(..) | Expression::Field(..) | Expression::Element(..)
    );
    match (own, other) {
        // As in `doc.n + 1`: a sum, for which the document has a wrong type.
        _ if is_stored && operand.is_quantity() => false,
        (Datum::Text(_), Datum::Missing | Datum::Null) => false,
        _ => matches!(own, Datum::Text(_) | Datum::List(_) | Datum::Computed(_)),
    }
}
