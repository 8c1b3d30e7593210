//! Turns the text of an expression into a tree.
//!
//! The grammar is that of CEL, the Common Expression Language, without the parts that create objects. Recursion and the number of
//! calculations have limits.

mod operators;
mod parts;

use serde_json::Value;

use super::datum::{Datum, spelled, weight_bytes};
use super::evaluation::Evaluation;
use super::expression::{Constant, Expression, Purpose};
use super::instant;
use super::limit::{BUDGET_STEPS_MAX, Limit};
use super::path::{FieldPath, PathStep};
use super::pattern::PatternUsage;
use super::token::{self, Lexeme, Placed};
use super::{ExpressionError, Variables};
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
    Parser::new(text, purpose, scope)?.whole()
}

pub(super) struct Parser<'a> {
    text: &'a str,
    pub(super) purpose: Purpose,
    tokens: Vec<Placed>,
    next: usize,
    levels: usize,
    calculations: usize,
    /// Memory of the passed and the computed values in the expression.
    pub(super) values_bytes: usize,
    pub(super) scope: &'a Variables<'a>,
    /// The names of the elements in the macros around the next token, the innermost last.
    pub(super) variables: Vec<String>,
    pub(super) patterns: PatternUsage,
    /// The limit for all calls of [`Parser::folded`].
    folding: Limit<'static>,
    /// Whether the next token is within a `!`.
    is_negated: bool,
}

pub(super) type ParsedExpression = Result<Expression, ExpressionError>;

impl<'a> Parser<'a> {
    pub(super) fn new(
        text: &'a str,
        purpose: Purpose,
        scope: &'a Variables<'a>,
    ) -> Result<Self, ExpressionError> {
        let is_space = match purpose {
            Purpose::Report | Purpose::Order => char::is_whitespace,
            _ => |character: char| character.is_ascii_whitespace(),
        };
        Ok(Self {
            text,
            purpose,
            tokens: token::split(text, is_space)?,
            next: 0,
            levels: 0,
            calculations: 0,
            values_bytes: 0,
            scope,
            variables: Vec::new(),
            patterns: PatternUsage::new(purpose.is_rule()),
            folding: Limit::for_shortcut(),
            is_negated: false,
        })
    }

    /// Parses the whole text as one expression.
    pub(super) fn whole(&mut self) -> ParsedExpression {
        let expression = self.condition()?;
        match self.peek() {
            Lexeme::End => Ok(expression),
            _ => Err(self.unexpected("&&, || or the end")),
        }
    }

    pub(super) fn peek(&self) -> &Lexeme {
        &self.tokens[self.next].1
    }

    pub(super) fn is_rule(&self) -> bool {
        self.purpose.is_rule()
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

    pub(super) fn unexpected(&self, wanted: &str) -> ExpressionError {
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

    /// Returns the result of an operation on constants, so that an index can be used for it. If it has none, a filter is refused
    /// with `reason`. A rule is not, because its values come from the caller.
    pub(super) fn precomputed(&mut self, operation: Expression, at: usize, reason: &str) -> ParsedExpression {
        let limit = Limit::new(&|| true);
        let mut evaluation = Evaluation::new("", &Value::Null, &limit);
        let constant = match evaluation.outcome(&operation) {
            Ok(Datum::Time(ms)) => Some(Constant::Time(ms)),
            Ok(Datum::Duration(ms)) => Some(Constant::Duration(ms)),
            Ok(Datum::Missing) => self.is_rule().then_some(Constant::Missing),
            Ok(value) => evaluation.to_json(value).map(Constant::Value),
            Err(_) => None,
        };
        drop(evaluation);
        if let Some(Constant::Value(value)) = &constant {
            self.count_value(value, at)?;
        }
        match constant {
            _ if limit.is_exhausted() => {
                Err(self.error(at, format!("this value needs more than {BUDGET_STEPS_MAX} steps")))
            }
            Some(constant) => Ok(Expression::Constant(constant)),
            None if self.is_rule() => Ok(operation),
            None => Err(self.error(at, reason)),
        }
    }

    fn count_value(&mut self, value: &Value, at: usize) -> Result<(), ExpressionError> {
        self.values_bytes += weight_bytes(value);
        if self.values_bytes <= EXPRESSION_VALUES_BYTES_MAX {
            return Ok(());
        }
        let reason = format!(
            "the values in this expression need more than {EXPRESSION_VALUES_BYTES_MAX} bytes of memory"
        );
        Err(self.error(at, reason))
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
            Lexeme::Symbol("[") => self.list(),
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
                    None if self.purpose == Purpose::Order => {
                        Err(self.error(at, format!("expected fields, as in order=-doc.position.h,id, found {name:?}")))
                    }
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
        self.count_value(value, at)?;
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

    /// Parses the rest of a list.
    fn list(&mut self) -> ParsedExpression {
        let items = self.until("]")?;
        if items
            .iter()
            .any(|item| matches!(item, Expression::Constant(Constant::Duration(_))) || item.known().is_none())
        {
            return Ok(Expression::List(items));
        }
        let mut values = Vec::new();
        for item in items {
            match item {
                Expression::Constant(Constant::Value(value) | Constant::Instants { texts: value, .. }) => {
                    values.push(value)
                }
                Expression::Constant(Constant::Input(value, text)) => {
                    values.extend([value, text.into_string().into()])
                }
                Expression::Constant(Constant::Time(ms)) => values.push(Datum::Time(ms).to_json()),
                // Nothing is equal to a missing value.
                _ => {}
            }
        }
        Ok(Expression::constant(values))
    }

    /// Parses expressions with commas between them, and the symbol at their end.
    pub(super) fn until(&mut self, end: &str) -> Result<Vec<Expression>, ExpressionError> {
        let mut all = Vec::new();
        while !self.accept(end) {
            all.push(self.condition()?);
            if !self.accept(",") {
                self.expect(end)?;
                break;
            }
        }
        Ok(all)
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
                    Expression::Constant(key) if key != Constant::Missing => {
                        return Err(
                            self.error(at, "expected a key or a position, as in doc['a key'] or doc.tags[0]")
                        );
                    }
                    key => {
                        self.expect("]")?;
                        self.count_calculation(at)?;
                        // The caller of a rule can lack the key, as in `doc.members[auth.name]` without a token.
                        let is_missing = key == Expression::Constant(Constant::Missing);
                        value = match value {
                            Expression::Path(_) | Expression::Constant(_) if is_missing => key,
                            whole => Expression::Element(whole.into(), key.into()),
                        };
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

    fn step(&mut self, value: Expression, step: PathStep, at: usize) -> ParsedExpression {
        match value {
            Expression::Path(path) | Expression::Field(_, path)
                if path.0.len() == DOCUMENT_DEPTH_LEVELS_MAX =>
            {
                let reason = format!("documents have at most {DOCUMENT_DEPTH_LEVELS_MAX} levels");
                Err(self.error(at, reason))
            }
            Expression::Path(mut path) if !path.is_converted() => {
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
            Expression::List(_) | Expression::Calculate(..) | Expression::If(_) => {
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
                        PathStep::Time | PathStep::Fold => "this function".to_owned(),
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
