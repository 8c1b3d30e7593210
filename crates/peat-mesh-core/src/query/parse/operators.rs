//! The operators of expressions, from the one that binds least to the one that binds most.

use super::super::datum::{Datum, Number, weight_bytes};
use super::super::expression::{Comparison, Constant, Expression, Operator, calculate, is_known};
use super::super::instant;
use super::super::token::Lexeme;
use super::{ParsedExpression, Parser};

/// The largest value that `in` copies for each field of a list, in bytes.
const COPIED_VALUE_BYTES_MAX: usize = 512;

impl Parser<'_> {
    pub(in crate::query) fn condition(&mut self) -> ParsedExpression {
        self.nested(|parser| {
            let condition = parser.any()?;
            if !parser.accept("?") {
                return Ok(condition);
            }
            let yes = parser.condition()?;
            parser.expect(":")?;
            Ok(Expression::choice(parser.tested(condition), yes, parser.condition()?))
        })
    }

    fn any(&mut self) -> ParsedExpression {
        self.joined("||", Self::all, Expression::any)
    }

    fn all(&mut self) -> ParsedExpression {
        self.joined("&&", Self::comparison, Expression::all)
    }

    fn joined(
        &mut self,
        symbol: &str,
        parse: fn(&mut Self) -> ParsedExpression,
        join: fn(Vec<Expression>) -> Expression,
    ) -> ParsedExpression {
        let mut parts = vec![parse(self)?];
        while self.accept(symbol) {
            parts.push(parse(self)?);
        }
        if parts.len() > 1 {
            parts = parts.into_iter().map(|part| self.tested(part)).collect();
        }
        Ok(join(parts))
    }

    fn comparison(&mut self) -> ParsedExpression {
        let one = self.sum()?;
        let comparison = match self.peek() {
            Lexeme::Symbol("==") => Comparison::Equal,
            Lexeme::Symbol("!=") => Comparison::Unequal,
            Lexeme::Symbol("<") => Comparison::Less,
            Lexeme::Symbol("<=") => Comparison::LessOrEqual,
            Lexeme::Symbol(">") => Comparison::Greater,
            Lexeme::Symbol(">=") => Comparison::GreaterOrEqual,
            Lexeme::Name(name) if name == "in" => {
                self.take();
                return Ok(membership(one, self.sum()?));
            }
            _ => return Ok(one),
        };
        self.take();
        Ok(compared(one, comparison, self.sum()?))
    }

    fn sum(&mut self) -> ParsedExpression {
        let mut one = self.product()?;
        loop {
            let operator = match self.peek() {
                Lexeme::Symbol("+") => Operator::Add,
                Lexeme::Symbol("-") => Operator::Subtract,
                _ => return Ok(one),
            };
            one = self.calculation(one, operator, Self::product)?;
        }
    }

    pub(super) fn product(&mut self) -> ParsedExpression {
        let mut one = self.single()?;
        loop {
            let operator = match self.peek() {
                Lexeme::Symbol("*") => Operator::Multiply,
                Lexeme::Symbol("/") => Operator::Divide,
                Lexeme::Symbol("%") => Operator::Remainder,
                _ => return Ok(one),
            };
            one = self.calculation(one, operator, Self::single)?;
        }
    }

    /// Parses the second operand. A calculation with constants is done at once, so that an index can be used for the result.
    fn calculation(
        &mut self,
        one: Expression,
        operator: Operator,
        parse: fn(&mut Self) -> ParsedExpression,
    ) -> ParsedExpression {
        let at = self.at();
        self.take();
        self.count_calculation(at)?;
        let other = parse(self)?;
        if !matches!((&one, &other), (Expression::Constant(_), Expression::Constant(_))) {
            return Ok(Expression::Calculate(one.into(), operator, other.into()));
        }
        let reason = "this calculation has no result; it needs numbers, times or durations without an overflow, and only + joins two texts or two lists";
        self.precomputed(Expression::Calculate(one.into(), operator, other.into()), at, reason)
    }

    fn single(&mut self) -> ParsedExpression {
        if self.accept("!") {
            let was_negated = std::mem::replace(&mut self.is_negated, true);
            let operand = self.nested(Self::single)?;
            self.is_negated = was_negated;
            return Ok(operand.negated());
        }
        let at = self.at();
        if self.accept("-") {
            let zero = Expression::constant(0);
            return match self.nested(Self::single)? {
                Expression::Constant(constant) => {
                    match calculate(Datum::Number(Number::Int(0)), Operator::Subtract, constant.datum()) {
                        Datum::Number(number) => Ok(Expression::constant(number.to_json())),
                        _ if self.is_rule() => Ok(Expression::Constant(Constant::Missing)),
                        _ => Err(self.error(at, "only a number can have a minus sign")),
                    }
                }
                other => Ok(Expression::Calculate(zero.into(), Operator::Subtract, other.into())),
            };
        }
        let value = self.value()?;
        self.members(value)
    }

    /// Returns a value for the place of a condition. Within `!`, it gets the check of `!` by two more of them. Otherwise,
    /// `!(doc.a || doc.b)` would be true for all texts.
    pub(in crate::query) fn tested(&self, value: Expression) -> Expression {
        if self.is_negated && !value.is_condition() { value.negated().negated() } else { value }
    }
}

fn compared(one: Expression, comparison: Comparison, other: Expression) -> Expression {
    let is_known = is_known(&one, &other);
    let compared = Expression::Compare(one.into(), comparison, other.into());
    if is_known { compared.evaluated() } else { compared }
}

/// Returns `element in whole`.
fn membership(element: Expression, whole: Expression) -> Expression {
    let is_small = || match &element {
        Expression::Constant(Constant::Value(value)) => weight_bytes(value) <= COPIED_VALUE_BYTES_MAX,
        Expression::Constant(Constant::Input(_, text)) => text.len() <= COPIED_VALUE_BYTES_MAX,
        _ => false,
    };
    let whole = match whole {
        // So an index on each field serves `auth.name in [doc.from, doc.to]`.
        Expression::List(items) if is_small() && !items.iter().any(Expression::can_fail) => {
            let equals = |item| compared(item, Comparison::Equal, element.clone());
            return Expression::any(items.into_iter().map(equals).collect());
        }
        Expression::List(mut items) => {
            let texts = Vec::from_iter(items.iter().filter_map(Expression::input_text).map(Datum::to_json));
            items.extend(texts.into_iter().map(Expression::constant));
            Expression::List(items)
        }
        Expression::Constant(Constant::Instants { passed, texts }) => {
            Expression::constant(passed.as_array().map_or(texts, |items| instant::alternatives(items)))
        }
        other => other,
    };
    let is_known = is_known(&element, &whole);
    let found = Expression::In(element.into(), whole.into());
    if is_known { found.evaluated() } else { found }
}
