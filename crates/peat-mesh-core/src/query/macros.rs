//! The macros of CEL, which evaluate an expression for each element of a list: `all`, `exists`, `exists_one`, `filter` and `map`.

use super::expression::Expression;
use super::parse::{ParsedExpression, Parser};
use super::path::FieldPath;
use super::token::Lexeme;

/// Words of CEL that cannot name a variable.
const KEYWORDS: [&str; 4] = ["true", "false", "null", "in"];

/// A call such as `doc.lines.exists(line, line.qty > 1)`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Macro {
    /// The list, or an object with keys.
    pub(super) range: Expression,
    pub(super) condition: Expression,
    pub(super) kind: MacroKind,
    /// Whether the condition can be an error for an element.
    pub(super) can_fail: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum MacroKind {
    All,
    Exists,
    ExistsOne,
    /// A list with this result for each element that meets the condition. For `filter`, the result is the element.
    Map(Expression),
}

impl Parser<'_> {
    /// Parses the arguments of a macro, after the opening parenthesis.
    pub(super) fn macro_call(&mut self, range: Expression, name: &str) -> ParsedExpression {
        let at = self.at();
        let variable = match self.take() {
            Lexeme::Name(variable) if !KEYWORDS.contains(&variable.as_str()) && self.accept(",") => variable,
            _ => {
                let example = if name == "map" { "line.qty" } else { "line.qty > 1" };
                let reason =
                    format!("expected a name for the element, as in doc.lines.{name}(line, {example})");
                return Err(self.error(at, reason));
            }
        };
        self.variables.push(variable.clone());
        let first = self.condition()?;
        let (condition, kind) = match name {
            "all" => (first, MacroKind::All),
            "exists" => (first, MacroKind::Exists),
            "exists_one" => (first, MacroKind::ExistsOne),
            "filter" => (first, MacroKind::Map(Expression::Variable(0, variable.into()))),
            _ if self.accept(",") => (first, MacroKind::Map(self.condition()?)),
            _ => (Expression::constant(true), MacroKind::Map(first)),
        };
        self.variables.pop();
        self.expect(")")?;
        let condition = self.tested(condition);
        let can_fail = condition.can_fail();
        Ok(self.folded(Expression::Macro(Box::new(Macro { range, condition, kind, can_fail }))))
    }
}

/// Returns a field as an index names it: `doc.lines.sku` for `l.sku` within `doc.lines.exists(l, …)`.
/// `lists` are those of the macros around the value, the innermost last.
pub(super) fn path_through(lists: &[Option<FieldPath>], value: &Expression) -> Option<FieldPath> {
    match value {
        Expression::Path(path) | Expression::Has(path) => Some(path.clone()),
        Expression::Variable(outward, _) => lists.iter().rev().nth(*outward)?.clone(),
        Expression::Field(whole, path) => {
            Some(FieldPath([path_through(lists, whole)?.0, path.0.clone()].concat()))
        }
        Expression::Convert(value, conversion) => {
            let mut path = path_through(lists, value).filter(|path| !path.is_converted())?;
            path.0.push(conversion.step()?);
            Some(path)
        }
        _ => None,
    }
}
