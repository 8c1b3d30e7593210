//! The functions of an aggregation, and what each keeps for a group.

use serde_json::Value;

use super::super::datum::{Datum, Number};
use super::super::findings::QueryFindings;
use super::super::formula::{Formula, FormulaValue};
use super::super::parse::Parser;
use super::super::token::Lexeme;
use super::super::{ExpressionError, key, notes};

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Function {
    Count,
    Sum(Formula),
    Average(Formula),
    Least(Formula),
    Greatest(Formula),
}

#[derive(Debug)]
pub(super) struct Total {
    pub(super) count: u64,
    sum: Number,
    /// The key and the value of the least or greatest value.
    extreme: Option<(Vec<u8>, Value)>,
}

impl Function {
    /// Parses a function; `None` if the next token names none.
    pub(super) fn parse(parser: &mut Parser<'_>) -> Result<Option<Self>, ExpressionError> {
        let Lexeme::Name(name) = parser.peek() else { return Ok(None) };
        let function: Option<fn(Formula) -> Self> = match name.as_str() {
            "count" => None,
            "sum" => Some(Self::Sum),
            "avg" => Some(Self::Average),
            "min" => Some(Self::Least),
            "max" => Some(Self::Greatest),
            _ => return Ok(None),
        };
        parser.take();
        let Some(function) = function else { return Ok(Some(Self::Count)) };
        parser.expect("(")?;
        let formula = parser.formula()?;
        parser.expect(")")?;
        Ok(Some(function(formula)))
    }

    pub(super) fn formula(&self) -> Option<&Formula> {
        match self {
            Self::Count => None,
            Self::Sum(formula) | Self::Average(formula) | Self::Least(formula) | Self::Greatest(formula) => {
                Some(formula)
            }
        }
    }

    /// Adds a document. `name` is the function as the client has spelled it.
    pub(super) fn add(
        &self,
        name: &str,
        id: &str,
        document: &Value,
        total: &mut Total,
        findings: &mut QueryFindings,
    ) {
        let Some(formula) = self.formula() else {
            total.count += 1;
            return;
        };
        formula.for_each(id, document, findings, &mut |value, findings| match self.add_value(value, total) {
            true => findings.add_compared(formula, value.datum),
            false => findings.add_hint(|| notes::left_out(name, &formula.text, value.datum)),
        });
    }

    /// Returns whether the function takes a value of this type.
    fn add_value(&self, value: FormulaValue<'_>, total: &mut Total) -> bool {
        match (self, value.datum) {
            (Self::Sum(_) | Self::Average(_), Datum::Number(number)) => {
                total.count += 1;
                total.sum = match (total.sum, number) {
                    (Number::Int(sum), Number::Int(number)) => Number::Int(sum.saturating_add(number)),
                    (sum, number) => Number::Float(sum.as_f64() + number.as_f64()),
                };
            }
            (Self::Least(_) | Self::Greatest(_), datum)
                if key::is_distinct(datum) && !matches!(datum, Datum::Null) =>
            {
                let mut bytes = Vec::new();
                key::put(datum, usize::MAX, &mut bytes);
                let is_better = |(best, _): &(Vec<u8>, Value)| match self {
                    Self::Least(_) => bytes < *best,
                    _ => bytes > *best,
                };
                if total.extreme.as_ref().is_none_or(is_better) {
                    total.extreme = Some((bytes, value.to_json()));
                }
            }
            _ => return false,
        }
        true
    }

    pub(super) fn result(&self, total: Total) -> Value {
        match self {
            Self::Count => total.count.into(),
            Self::Sum(_) => total.sum.to_json(),
            Self::Average(_) if total.count == 0 => Value::Null,
            Self::Average(_) => (total.sum.as_f64() / total.count as f64).into(),
            Self::Least(_) | Self::Greatest(_) => total.extreme.map_or(Value::Null, |(_, value)| value),
        }
    }
}

impl Total {
    pub(super) fn new() -> Self {
        Self { count: 0, sum: Number::Int(0), extreme: None }
    }

    /// Returns the memory that the total uses in addition to its own size, in bytes.
    pub(super) fn weight_bytes(&self) -> usize {
        self.extreme.as_ref().map_or(0, |(key, _)| 2 * key.len())
    }
}
