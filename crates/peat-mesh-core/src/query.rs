//! Queries: which documents match an expression, in which order, and what they add up to.
//!
//! In: an [`Expression`](Filter) in CEL, the Common Expression Language, and a [store](crate::store). Out: documents, or the
//! results of an [`Aggregation`]. The planner reads the conditions that all documents must meet and picks an index for them.
//! The whole expression is then checked for each candidate, so an index never changes a result.
//!
//! An expression from outside costs bounded memory and time: text, nesting and calculations have limits, macros and patterns
//! have a budget for each document, and the caller can stop a query at any time.
//!
//! - A missing field, or a value of another type, makes a comparison false. As a condition, it counts as false.
//! - `!` of a value that is neither true, false nor empty is an error. Only `|| true` and `&& false` absorb it, and it never matches.
//! - A document that needs more than the budget does not match, whatever `!` and `||` make of the parts.
//! - Numbers compare by value. `$counter` is a number, `$text` a text, `$timestamp` a time.

mod aggregate;
mod any_time;
mod conversion;
pub(crate) mod datum;
pub mod definition;
mod earlier;
mod evaluation;
mod everywhere;
mod expression;
mod find;
mod findings;
mod formula;
mod functions;
pub(crate) mod geo;
mod group;
mod instant;
pub(crate) mod key;
mod limit;
mod live;
mod macros;
mod notes;
mod observer;
mod order;
mod parse;
mod path;
mod pattern;
mod plan;
mod projection;
mod prospect;
#[cfg(test)]
mod tests;
mod token;
mod unseen;
mod vocabulary;
pub(crate) mod words;

use serde_json::{Map, Value};

pub use aggregate::{Aggregates, Aggregation};
pub use earlier::{ChangedFields, EarlierFields};
use expression::{Comparison, Expression, Purpose};
pub use find::{Explanation, Found, MayContinue, Query, QueryError, Selection};
use limit::Limit;
pub use live::{LiveAction, LiveQueries, Moment};
use observer::Observer;
pub use order::Order;
pub use path::FieldPath;
use path::Needs;
pub use projection::Projection;
pub use vocabulary::MOVED_TO;

use crate::limits::GROUPS_COUNT_MAX;

/// Why an expression is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExpressionError {
    /// The string is too long.
    #[error("the expression has {bytes} bytes; at most {bytes_max} are allowed")]
    TooLong {
        /// Length of the text, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The string is not a valid expression.
    #[error("at character {position}: {reason}")]
    Invalid {
        /// The place in the text, counted in characters from 1.
        position: usize,
        /// What is wrong there, with an example.
        reason: String,
    },
}

impl ExpressionError {
    fn at(text: &str, byte: usize, reason: String) -> Self {
        Self::Invalid { position: text[..byte].chars().count() + 1, reason }
    }
}

/// What an expression can refer to, apart from the document.
#[derive(Debug, Clone, Copy)]
pub struct Variables<'a> {
    /// Values by name. With `{"args": {"c": "DE"}}`, the expression can contain `args.c`.
    pub names: &'a Map<String, Value>,
    /// The result of `now()`, in milliseconds since 1970.
    pub now_ms: i64,
}

impl Variables<'_> {
    /// A time at which `now()` is not known. Such a filter only shows what holds at all times.
    pub(crate) const ANY_TIME_MS: i64 = i64::MIN;
}

/// A condition for documents, such as `doc.country == 'DE' && doc.elevation_ft > 1000`.
#[derive(Debug, Clone, PartialEq)]
pub struct Filter(Expression, Option<Observer>);

impl From<Expression> for Filter {
    fn from(expression: Expression) -> Self {
        Self(expression, None)
    }
}

impl Filter {
    /// Parses an expression.
    ///
    /// # Errors
    /// When the text is no valid expression. The error names the place.
    pub fn parse(text: &str, scope: Variables<'_>) -> Result<Self, ExpressionError> {
        parse::expression(text, Purpose::Filter, &scope).map(Self::from)
    }

    /// Parses a rule. It differs from a filter in one point: a value that `scope` lacks makes a comparison false.
    ///
    /// # Errors
    /// When the text is no valid expression. The error names the place.
    pub fn parse_rule(text: &str, scope: Variables<'_>) -> Result<Self, ExpressionError> {
        parse::expression(text, Purpose::ReadRule, &scope).map(Self::from)
    }

    /// Returns whether a document matches, given as JSON text; `None` if `may_continue` has returned false. It is called
    /// about every millisecond.
    #[must_use]
    pub fn matches_json_while(&self, id: &str, json: &str, may_continue: &dyn Fn() -> bool) -> Option<bool> {
        let mut needs = Needs::default();
        self.0.add_needs(&mut needs);
        needs.with(json, |_, document| self.matches_while(id, document, may_continue))
    }

    /// Returns a filter for the ids with one of these prefixes.
    #[must_use]
    pub fn prefixes(prefixes: &[&str]) -> Self {
        let prefix = Box::new(Expression::Prefix);
        Self::from(match prefixes {
            [only] => Expression::Compare(prefix, Comparison::Equal, Box::new(Expression::constant(*only))),
            all => Expression::In(prefix, Box::new(Expression::constant(all))),
        })
    }

    /// Returns a filter that no document matches.
    #[must_use]
    pub fn nothing() -> Self {
        Self::from(Expression::constant(false))
    }

    /// Returns a filter of which nothing is known.
    pub(crate) fn unknown() -> Self {
        Self::from(Expression::unknown())
    }

    /// Returns whether documents match, if that is the same for all of them.
    #[must_use]
    pub fn known(&self) -> Option<bool> {
        self.0.known()
    }

    /// Returns whether a document with this id matches, if that is the same for any content.
    #[must_use]
    pub fn known_for_id(&self, id: &str) -> Option<bool> {
        self.0.known_for_id(id)
    }

    /// Returns a filter for documents that match this one and another one.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self::from(Expression::all(vec![self.0, other.0]))
    }

    /// Returns whether a document matches.
    #[must_use]
    pub fn matches(&self, id: &str, document: &Value) -> bool {
        self.matches_while(id, document, &|| true).unwrap_or_default()
    }

    /// Returns whether a document matches; `None` if `may_continue` has returned false. It is called about every millisecond.
    #[must_use]
    pub fn matches_while(&self, id: &str, document: &Value, may_continue: &dyn Fn() -> bool) -> Option<bool> {
        let limit = Limit::new(may_continue);
        let matches = match &self.1 {
            Some(observer) => observer.matches(&self.0, id, document, &limit),
            None => self.0.result(id, document, &limit).is_true(),
        };
        (!limit.is_over()).then_some(matches)
    }
}

/// A condition for a write. `doc` is the document before the write, and `new` the one after. `has(doc)` is false if the write
/// creates the document, and `has(new)` if it deletes it.
#[derive(Debug, Clone, PartialEq)]
pub struct WriteCondition(Expression);

impl WriteCondition {
    /// Parses an expression.
    ///
    /// # Errors
    /// When the text is no valid expression. The error names the place.
    pub fn parse(text: &str, scope: Variables<'_>) -> Result<Self, ExpressionError> {
        parse::expression(text, Purpose::WriteRule, &scope).map(Self)
    }

    /// Returns a condition that no write meets.
    #[must_use]
    pub fn never() -> Self {
        Self(Expression::constant(false))
    }

    /// Returns whether writes are allowed, if that is the same for all of them.
    #[must_use]
    pub fn known(&self) -> Option<bool> {
        self.0.known()
    }

    /// Returns whether a write is allowed. A document is `None` if it does not exist.
    #[must_use]
    pub fn allows(&self, id: &str, before: Option<Value>, after: Option<Value>) -> bool {
        let members = [("doc", before), ("new", after)].into_iter();
        let both = members.filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        self.0.result(id, &Value::Object(both), &Limit::new(&|| true)).is_true()
    }
}

/// Parses a path such as `doc.position.lat`.
///
/// # Errors
/// When the text is no path.
pub fn parse_path(text: &str) -> Result<FieldPath, ExpressionError> {
    parse_key(text).and_then(|path| if path.is_converted() { Err(no_field(text)) } else { Ok(path) })
}

/// Parses what documents can be indexed by: a path, or `timestamp(…)` or `fold(…)` of one.
///
/// # Errors
/// When the text is neither.
pub fn parse_key(text: &str) -> Result<FieldPath, ExpressionError> {
    let scope = Variables { names: &Map::new(), now_ms: 0 };
    match parse::expression(text, Purpose::Filter, &scope)? {
        Expression::Path(path) => Ok(path),
        _ => Err(no_field(text)),
    }
}

fn no_field(text: &str) -> ExpressionError {
    ExpressionError::at(text, 0, format!("expected a field such as doc.name, found {text:?}"))
}
