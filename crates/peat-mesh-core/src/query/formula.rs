//! The values that documents are ordered by, grouped by and added up with: a field, or any expression.

use serde_json::Value;

use super::datum::Datum;
use super::evaluation::Evaluation;
use super::expression::Expression;
use super::findings::QueryFindings;
use super::limit::Limit;
use super::notes;
use super::path::FieldPath;

/// An expression that gives each document a value.
#[derive(Debug, Clone)]
pub(super) struct Formula {
    pub(super) expression: Expression,
    /// How the client has spelled it.
    pub(super) text: String,
}

impl PartialEq for Formula {
    fn eq(&self, other: &Self) -> bool {
        self.expression == other.expression
    }
}

/// A value of a [`Formula`].
#[derive(Clone, Copy)]
pub(super) struct FormulaValue<'a> {
    /// Never an error, a duration or a computed list.
    pub(super) datum: Datum<'a>,
    /// The JSON that it was read from. Each list and object has one.
    stored: Option<&'a Value>,
}

impl FormulaValue<'_> {
    /// Returns the value for a result. A stored one keeps its form, such as that of a counter.
    pub(super) fn to_json(self) -> Value {
        let unchanged = self.stored.filter(|stored| Datum::read(stored).equals(self.datum) == Some(true));
        unchanged.map_or_else(|| self.datum.to_json(), Value::clone)
    }
}

impl Formula {
    /// Returns the field, if the formula is no more than that. Only then, an index can have its values.
    pub(super) fn path(&self) -> Option<&FieldPath> {
        match &self.expression {
            Expression::Path(path) => Some(path),
            _ => None,
        }
    }

    /// Passes the value of a document to `work`. It is missing after an error.
    pub(super) fn with_value<T>(
        &self,
        id: &str,
        document: &Value,
        findings: &mut QueryFindings,
        work: impl FnOnce(FormulaValue<'_>, &mut QueryFindings) -> T,
    ) -> T {
        findings.examine(document);
        if let Some(path) = self.path() {
            return path.with_value(document, |datum| {
                if matches!(datum, Datum::Missing) {
                    findings.add_hint(|| notes::missing(path, document));
                }
                work(FormulaValue { datum, stored: path.value(document) }, findings)
            });
        }
        // Nobody can stop this evaluation, so all of it counts against the budget.
        let limit = Limit::new(&|| true);
        let mut evaluation = Evaluation::new(id, document, &limit);
        evaluation.wants_note = findings.wants_hint();
        let outcome = limit.metered(|| evaluation.outcome(&self.expression));
        let (datum, json) = match outcome.unwrap_or(Datum::Missing) {
            whole @ (Datum::List(_) | Datum::Object(_) | Datum::Computed(_)) => {
                (Datum::Missing, evaluation.to_json(whole))
            }
            datum => (datum.without_duration(), None),
        };
        findings.add_outcome(id, outcome, &limit);
        findings.add_hint(|| evaluation.note.take());
        work(
            FormulaValue { datum: json.as_ref().map_or(datum, Datum::read), stored: json.as_ref() },
            findings,
        )
    }

    /// Calls `visit` with each value of a document, and looks into lists like [`FieldPath::for_each`].
    pub(super) fn for_each(
        &self,
        id: &str,
        document: &Value,
        findings: &mut QueryFindings,
        visit: &mut dyn FnMut(FormulaValue<'_>, &mut QueryFindings),
    ) {
        let Some(path) = self.path() else {
            return self.with_value(id, document, findings, |value, findings| match value.stored {
                Some(json) => {
                    FieldPath::default().for_each(json, &mut |datum, stored| {
                        visit(FormulaValue { datum, stored: Some(stored) }, findings)
                    });
                }
                None => visit(value, findings),
            });
        };
        findings.examine(document);
        path.for_each(document, &mut |datum, stored| {
            if matches!(datum, Datum::Missing) {
                findings.add_hint(|| notes::unconverted_field(path, stored));
            }
            visit(FormulaValue { datum, stored: Some(stored) }, findings);
        });
    }
}
