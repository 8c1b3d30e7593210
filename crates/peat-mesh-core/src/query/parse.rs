//! Turns the text of an expression into a tree.
//!
//! The grammar is that of CEL, the Common Expression Language, without the parts that create objects or texts. Only macros
//! compute lists. Recursion and the number of calculations have limits.

use serde_json::{Map, Value};

use super::datum::{Datum, spelled, weight_bytes};
use super::expression::{Comparison, Constant, Expression, Operator, Purpose, calculate, is_known};
use super::instant;
use super::path::{FieldPath, PathStep};
use super::pattern::PatternUsage;
use super::token::{self, Lexeme, Placed};
use super::{ExpressionError, Variables, limit::Limit};
use crate::document::print_moment;
use crate::limits::{
    DOCUMENT_DEPTH_LEVELS_MAX, EXPRESSION_CALCULATIONS_COUNT_MAX, EXPRESSION_LEVELS_MAX,
    EXPRESSION_VALUES_BYTES_MAX,
};

/// Parses a whole text.
pub(super) fn expression(
    text: &str,
    purpose: Purpose,
    scope: &Variables<'_>,
) -> Result<Expression, ExpressionError> {
    whole(text, purpose, scope).map(|(expression, _)| expression)
}

/// Parses a whole text. Also returns whether nodes before version 0.5 would refuse it.
pub(super) fn whole(
    text: &str,
    purpose: Purpose,
    scope: &Variables<'_>,
) -> Result<(Expression, bool), ExpressionError> {
    let mut parser = Parser {
        text,
        purpose,
        tokens: token::split(text)?,
        next: 0,
        levels: 0,
        calculations: 0,
        values_bytes: 0,
        scope,
        variables: Vec::new(),
        patterns: PatternUsage::default(),
        folding: Limit::for_shortcut(),
        needs_version_0_5: false,
    };
    let expression = parser.condition()?;
    match parser.peek() {
        Lexeme::End => Ok((expression, parser.needs_version_0_5)),
        _ => Err(parser.unexpected("&&, || or the end")),
    }
}

pub(super) struct Parser<'a> {
    text: &'a str,
    purpose: Purpose,
    tokens: Vec<Placed>,
    next: usize,
    levels: usize,
    calculations: usize,
    /// Memory of the passed values in the expression.
    values_bytes: usize,
    pub(super) scope: &'a Variables<'a>,
    /// The names of the elements in the macros around the next token, the innermost last.
    pub(super) variables: Vec<String>,
    pub(super) patterns: PatternUsage,
    /// The limit for all calls of [`Parser::folded`].
    folding: Limit<'static>,
    /// Whether the text has a macro, a pattern or a computed key, even in a part that the tree leaves out.
    pub(super) needs_version_0_5: bool,
}

pub(super) type ParsedExpression = Result<Expression, ExpressionError>;

impl Parser<'_> {
    fn peek(&self) -> &Lexeme {
        &self.tokens[self.next].1
    }

    pub(super) fn is_rule(&self) -> bool {
        self.purpose != Purpose::Filter
    }

    pub(super) fn at(&self) -> usize {
        self.tokens[self.next].0
    }

    /// Returns the next token. The last token, [`Lexeme::End`], is never passed.
    pub(super) fn take(&mut self) -> Lexeme {
        let token = self.peek().clone();
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        token
    }

    pub(super) fn accept(&mut self, symbol: &str) -> bool {
        let is_next = matches!(self.peek(), Lexeme::Symbol(next) if *next == symbol);
        if is_next {
            self.take();
        }
        is_next
    }

    pub(super) fn expect(&mut self, symbol: &str) -> Result<(), ExpressionError> {
        if self.accept(symbol) { Ok(()) } else { Err(self.unexpected(symbol)) }
    }

    pub(super) fn error(&self, at: usize, reason: impl Into<String>) -> ExpressionError {
        ExpressionError::at(self.text, at, reason.into())
    }

    fn unexpected(&self, wanted: &str) -> ExpressionError {
        let found = match self.peek() {
            Lexeme::End => "the end".to_owned(),
            Lexeme::Name(name) => name.clone(),
            Lexeme::Number(number) => number.to_string(),
            Lexeme::Text(text) => format!("the text {text:?}"),
            Lexeme::Symbol(symbol) => (*symbol).to_owned(),
        };
        self.error(self.at(), format!("expected {wanted}, found {found}"))
    }

    /// Parses a part within another one.
    fn nested(&mut self, parse: impl FnOnce(&mut Self) -> ParsedExpression) -> ParsedExpression {
        if self.levels == EXPRESSION_LEVELS_MAX {
            let reason = format!("nested deeper than {EXPRESSION_LEVELS_MAX} levels");
            return Err(self.error(self.at(), reason));
        }
        self.levels += 1;
        let parsed = parse(self);
        self.levels -= 1;
        parsed
    }

    pub(super) fn condition(&mut self) -> ParsedExpression {
        self.nested(|parser| {
            let condition = parser.any()?;
            if !parser.accept("?") {
                return Ok(condition);
            }
            let yes = parser.condition()?;
            parser.expect(":")?;
            Ok(Expression::choice(condition, yes, parser.condition()?))
        })
    }

    fn any(&mut self) -> ParsedExpression {
        let mut parts = vec![self.all()?];
        while self.accept("||") {
            parts.push(self.all()?);
        }
        Ok(Expression::any(parts))
    }

    fn all(&mut self) -> ParsedExpression {
        let mut parts = vec![self.comparison()?];
        while self.accept("&&") {
            parts.push(self.comparison()?);
        }
        Ok(Expression::all(parts))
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
                let mut whole = self.sum()?;
                if let Expression::Constant(Constant::Instants { passed, .. }) = &whole
                    && let Some(items) = passed.as_array()
                {
                    whole = Expression::constant(instant::alternatives(items));
                }
                let is_known = is_known(&one, &whole);
                let found = Expression::In(one.into(), whole.into());
                return Ok(if is_known { found.evaluated() } else { found });
            }
            _ => return Ok(one),
        };
        self.take();
        let other = self.sum()?;
        let is_known = is_known(&one, &other);
        let compared = Expression::Compare(one.into(), comparison, other.into());
        Ok(if is_known { compared.evaluated() } else { compared })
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

    fn product(&mut self) -> ParsedExpression {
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

    /// Counts a calculation or a function call. Each one can make the tree a level deeper, and read a whole document.
    pub(super) fn count_calculation(&mut self, at: usize) -> Result<(), ExpressionError> {
        self.calculations += 1;
        if self.calculations <= EXPRESSION_CALCULATIONS_COUNT_MAX {
            return Ok(());
        }
        let reason = format!("more than {EXPRESSION_CALCULATIONS_COUNT_MAX} calculations and function calls");
        Err(self.error(at, reason))
    }

    /// Evaluates a macro or a pattern at once if it reads only passed values, such as `auth.roles`. So the planner sees only the
    /// other conditions.
    pub(super) fn folded(&self, call: Expression) -> Expression {
        if !self.variables.is_empty() || !call.ignores_document() {
            return call;
        }
        match call.result("", &Value::Null, &self.folding) {
            Datum::Bool(holds) => Expression::constant(holds),
            Datum::Missing if !self.folding.is_exhausted() => Expression::Constant(Constant::Missing),
            _ => call,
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
        let (Expression::Constant(left), Expression::Constant(right)) = (&one, &other) else {
            return Ok(Expression::Calculate(one.into(), operator, other.into()));
        };
        match calculate(left.datum(), operator, right.datum()) {
            Datum::Number(number) => Ok(Expression::constant(number.to_json())),
            Datum::Time(ms) => Ok(Expression::Constant(Constant::Time(ms))),
            Datum::Duration(ms) => Ok(Expression::Constant(Constant::Duration(ms))),
            _ if self.is_rule() => Ok(Expression::Constant(Constant::Missing)),
            _ => Err(self
                .error(at, "this calculation has no result; only numbers, times and durations can be added")),
        }
    }

    fn single(&mut self) -> ParsedExpression {
        if self.accept("!") {
            let condition = self.nested(Self::single)?;
            return Ok(match condition.known() {
                Some(holds) => Expression::constant(!holds),
                None => Expression::Not(condition.into()),
            });
        }
        let at = self.at();
        if self.accept("-") {
            let zero = Expression::constant(0);
            return match self.nested(Self::single)? {
                Expression::Constant(constant) => {
                    match calculate(
                        zero.result("", &Value::Null, &Limit::new(&|| true)),
                        Operator::Subtract,
                        constant.datum(),
                    ) {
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

    fn value(&mut self) -> ParsedExpression {
        let at = self.at();
        if !matches!(
            self.peek(),
            Lexeme::Number(_) | Lexeme::Text(_) | Lexeme::Name(_) | Lexeme::Symbol("(" | "[" | "{")
        ) {
            return Err(self.unexpected("a value, such as doc.country or 'DE'"));
        }
        match self.take() {
            Lexeme::Number(number) => Ok(Expression::constant(Value::Number(number))),
            Lexeme::Text(text) => Ok(Expression::constant(text)),
            Lexeme::Symbol("(") => {
                let inner = self.condition()?;
                self.expect(")")?;
                Ok(inner)
            }
            Lexeme::Symbol("[") => self.list(at),
            // A variable hides all other names, also `id`.
            Lexeme::Name(name) if self.variables.contains(&name) && *self.peek() != Lexeme::Symbol("(") => {
                let outward = self.variables.iter().rev().take_while(|inner| **inner != name).count();
                Ok(Expression::Variable(outward, name.into()))
            }
            Lexeme::Name(name) => match name.as_str() {
                "true" => Ok(Expression::constant(true)),
                "false" => Ok(Expression::constant(false)),
                "null" => Ok(Expression::constant(Value::Null)),
                // The documents before and after a write are members of one object.
                "doc" | "new" if self.purpose == Purpose::WriteRule => {
                    Ok(Expression::Path(FieldPath(vec![PathStep::Key(name.into())])))
                }
                "doc" => Ok(Expression::Path(FieldPath::default())),
                "id" => Ok(Expression::Id),
                "prefix" => Ok(Expression::Prefix),
                name if matches!(self.peek(), Lexeme::Symbol("(")) => self.call(name, at),
                name => match self.scope.names.get(name) {
                    Some(value) => self.passed(value, at),
                    None => Err(self.error(at, format!("unknown name {name}; write doc.{name} for a field of the document, or put a text in quotes"))),
                },
            },
            _ => Err(self.error(at, "objects cannot be compared; compare their fields")),
        }
    }

    /// Parses the fields after a passed value. Copies only the last one, because the others can be large.
    fn passed(&mut self, mut value: &Value, at: usize) -> ParsedExpression {
        while let [(_, Lexeme::Symbol(".")), (_, Lexeme::Name(name)), (_, after), ..] =
            &self.tokens[self.next..]
            && *after != Lexeme::Symbol("(")
            && let Some(found) = value.get(name)
        {
            value = found;
            self.next += 2;
        }
        self.values_bytes += weight_bytes(value);
        if self.values_bytes > EXPRESSION_VALUES_BYTES_MAX {
            let reason = format!(
                "the values in this expression need more than {EXPRESSION_VALUES_BYTES_MAX} bytes of memory"
            );
            return Err(self.error(at, reason));
        }
        Ok(self.bound(value))
    }

    /// Returns a passed value as a constant. In a filter, `{"$input": "10115"}` is the input of a user, whose type is unknown.
    fn bound(&self, value: &Value) -> Expression {
        if !self.is_rule()
            && let Some(constant) = instant::constant(value)
        {
            return Expression::Constant(constant);
        }
        let tagged = value.as_object().filter(|members| members.len() == 1 && !self.is_rule());
        let Some(text) = tagged.and_then(|members| members.get("$input")?.as_str()) else {
            return Expression::constant(value.clone());
        };
        match spelled(text) {
            Some(value) => Expression::Constant(Constant::Input(value, text.into())),
            None => Expression::constant(text),
        }
    }

    /// Parses the rest of a list of constants.
    fn list(&mut self, at: usize) -> ParsedExpression {
        let mut items = Vec::new();
        while !self.accept("]") {
            match self.condition()? {
                Expression::Constant(Constant::Value(value) | Constant::Instants { texts: value, .. }) => {
                    items.push(value)
                }
                Expression::Constant(Constant::Input(value, text)) => {
                    items.extend([value, text.into_string().into()])
                }
                Expression::Constant(Constant::Time(ms)) => {
                    let text = print_moment(ms);
                    items.push(Value::Object(Map::from_iter([("$timestamp".to_owned(), text.into())])));
                }
                // Nothing is equal to a missing value.
                Expression::Constant(Constant::Missing) => {}
                _ => {
                    return Err(
                        self.error(at, "a list can only have constants, as in doc.country in ['DE', 'FR']")
                    );
                }
            }
            if !self.accept(",") {
                self.expect("]")?;
                break;
            }
        }
        Ok(Expression::constant(items))
    }

    /// Parses fields, elements and methods after a value.
    fn members(&mut self, mut value: Expression) -> ParsedExpression {
        loop {
            let at = self.at();
            if self.accept(".") {
                let Lexeme::Name(name) = self.take() else {
                    return Err(self.error(
                        at,
                        "expected a name after the dot; write a key with other characters as doc['a key']",
                    ));
                };
                value = match self.accept("(") {
                    true => self.method(value, &name, at)?,
                    false => self.step(value, PathStep::Key(name.into()), at)?,
                };
            } else if self.accept("[") {
                let step = match self.condition()? {
                    Expression::Constant(Constant::Value(Value::String(key))) => PathStep::Key(key.into()),
                    Expression::Constant(Constant::Input(Value::Object(_), key)) => PathStep::Key(key),
                    Expression::Constant(
                        Constant::Value(Value::Number(number)) | Constant::Input(Value::Number(number), _),
                    ) if number.is_u64() => PathStep::Index(
                        number.as_u64().and_then(|index| usize::try_from(index).ok()).unwrap_or(usize::MAX),
                    ),
                    Expression::Constant(_) => {
                        return Err(
                            self.error(at, "expected a key or a position, as in doc['a key'] or doc.tags[0]")
                        );
                    }
                    key => {
                        self.expect("]")?;
                        self.count_calculation(at)?;
                        self.needs_version_0_5 = true;
                        value = Expression::Element(value.into(), key.into());
                        continue;
                    }
                };
                self.expect("]")?;
                value = self.step(value, step, at)?;
            } else {
                return Ok(value);
            }
        }
    }

    fn step(&self, value: Expression, step: PathStep, at: usize) -> ParsedExpression {
        match value {
            Expression::Path(path) | Expression::Field(_, path)
                if path.0.len() == DOCUMENT_DEPTH_LEVELS_MAX =>
            {
                let reason = format!("documents have at most {DOCUMENT_DEPTH_LEVELS_MAX} levels");
                Err(self.error(at, reason))
            }
            Expression::Path(mut path) if !path.is_time() => {
                path.0.push(step);
                Ok(Expression::Path(path))
            }
            Expression::Field(whole, mut path) => {
                path.0.push(step);
                Ok(Expression::Field(whole, path))
            }
            Expression::Variable(..) | Expression::Element(..) | Expression::Macro(_) => {
                Ok(Expression::Field(value.into(), FieldPath(vec![step])))
            }
            Expression::Constant(Constant::Instants { passed, .. }) => {
                self.step(Expression::constant(*passed), step, at)
            }
            Expression::Constant(Constant::Value(value)) => match FieldPath(vec![step.clone()]).value(&value)
            {
                Some(found) => Ok(self.bound(found)),
                None if self.is_rule() => Ok(Expression::Constant(Constant::Missing)),
                None => {
                    let name = match step {
                        PathStep::Key(key) => key.into_string(),
                        PathStep::Index(index) => index.to_string(),
                        PathStep::Time => "a time".to_owned(),
                    };
                    Err(self.error(at, format!("no value was passed for {name}")))
                }
            },
            missing @ Expression::Constant(Constant::Missing) => Ok(missing),
            _ => {
                Err(self
                    .error(at, "only the document, passed values and elements have fields, as in doc.name"))
            }
        }
    }
}
