//! The tree of an expression, and its result for a document.

use std::cmp::Ordering;

use serde_json::Value;

use super::datum::{Datum, Number};
use super::everywhere::has_words;
use super::geo::{Area, Point};
use super::limit::Limit;
use super::path::{FieldPath, Needs};
use super::words::Search;
use crate::document::parse_moment;

/// What an expression is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It selects documents for a client, who has passed all values.
    Filter,
    /// It decides who can read a document. A value that the caller does not have is missing, like a field of a document.
    ReadRule,
    /// It decides who can write a document. `doc` is the document before the write, and `new` the one after.
    WriteRule,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Expression {
    Constant(Constant),
    /// The id of the document.
    Id,
    /// The text of the id before its first colon.
    Prefix,
    Path(FieldPath),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
    Compare(Box<Self>, Comparison, Box<Self>),
    /// Whether a list has an element, or an object has a key.
    In(Box<Self>, Box<Self>),
    Has(FieldPath),
    If(Box<[Self; 3]>),
    Calculate(Box<Self>, Operator, Box<Self>),
    Size(Box<Self>),
    Text(Box<Self>, TextTest, Box<Self>),
    /// Converts a text to a time.
    Time(Box<Self>),
    /// The distance to a point, in meters.
    Distance(Box<Self>, Point),
    Within(Box<Self>, Area),
    Search(Vec<Self>, Search),
    /// A search in the id and in all values.
    SearchEverywhere(Search),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Constant {
    Value(Value),
    /// The input of a user, such as `10115`: the value that it spells, and its text. It equals both.
    Input(Value, Box<str>),
    /// A value that the caller of a rule does not have.
    Missing,
    Time(i64),
    Duration(i64),
}

impl Constant {
    pub(super) fn datum(&self) -> Datum<'_> {
        match self {
            Self::Value(value) | Self::Input(value, _) => Datum::read(value),
            Self::Missing => Datum::Missing,
            Self::Time(ms) => Datum::Time(*ms),
            Self::Duration(ms) => Datum::Duration(*ms),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparison {
    /// Returns the comparison with both sides exchanged.
    pub(super) fn turned(self) -> Self {
        match self {
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
            Self::Equal | Self::Unequal => self,
        }
    }

    fn holds(self, one: Datum<'_>, other: Datum<'_>) -> bool {
        match self {
            Self::Equal => one.equals(other) == Some(true),
            Self::Unequal => one.equals(other) == Some(false),
            _ => one.compare(other).is_some_and(|order| match self {
                Self::Less => order == Ordering::Less,
                Self::LessOrEqual => order != Ordering::Greater,
                Self::Greater => order == Ordering::Greater,
                _ => order != Ordering::Less,
            }),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TextTest {
    StartsWith,
    EndsWith,
    Contains,
}

impl Expression {
    pub(super) fn constant(value: impl Into<Value>) -> Self {
        Self::Constant(Constant::Value(value.into()))
    }

    /// Returns the input of a user as a text; `None` for other expressions.
    pub(super) fn input_text(&self) -> Option<Datum<'_>> {
        match self {
            Self::Constant(Constant::Input(_, text)) => Some(Datum::Text(text)),
            _ => None,
        }
    }

    /// Returns the expression for a place at which only a text has a meaning.
    pub(super) fn into_text(self) -> Self {
        match self {
            Self::Constant(Constant::Input(_, text)) => Self::constant(text.into_string()),
            other => other,
        }
    }

    /// Returns whether the condition holds if that does not depend on the document.
    pub(super) fn known(&self) -> Option<bool> {
        match self {
            Self::Constant(constant) => Some(constant.datum().is_true()),
            _ => None,
        }
    }

    /// Returns whether the condition holds for an id, if the parts that read no content decide that.
    pub(super) fn known_for_id(&self, id: &str) -> Option<bool> {
        let joined = |parts: &[Self], decisive: bool| {
            let mut result = Some(!decisive);
            for part in parts {
                match part.known_for_id(id) {
                    Some(known) if known == decisive => return Some(decisive),
                    Some(_) => {}
                    None => result = None,
                }
            }
            result
        };
        match self {
            Self::Not(condition) => condition.known_for_id(id).map(|known| !known),
            Self::All(parts) => joined(parts, false),
            Self::Any(parts) => joined(parts, true),
            _ => {
                let mut needs = Needs::default();
                self.add_needs(&mut needs);
                needs.is_empty().then(|| self.result(id, &Value::Null, &Limit::new(&|| true)).is_true())
            }
        }
    }

    /// Returns the result, which does not depend on the document, as a constant.
    pub(super) fn evaluated(&self) -> Self {
        Self::constant(self.result("", &Value::Null, &Limit::new(&|| true)).is_true())
    }

    /// Returns `condition ? yes : no`.
    pub(super) fn choice(condition: Self, yes: Self, no: Self) -> Self {
        match condition.known() {
            Some(true) => yes,
            Some(false) => no,
            None => Self::If(Box::new([condition, yes, no])),
        }
    }

    /// Joins conditions with `||`. Conditions that do not depend on the document are evaluated now, so that the planner sees
    /// only the others.
    pub(super) fn any(parts: Vec<Self>) -> Self {
        Self::join(parts, true, Self::Any)
    }

    /// Joins conditions with `&&`, as [`Expression::any`] does with `||`.
    pub(super) fn all(parts: Vec<Self>) -> Self {
        Self::join(parts, false, Self::All)
    }

    /// `decisive` is the result of a part that decides the whole condition.
    fn join(mut parts: Vec<Self>, decisive: bool, join: fn(Vec<Self>) -> Self) -> Self {
        if parts.len() == 1 {
            return parts.remove(0);
        }
        if parts.iter().any(|part| part.known() == Some(decisive)) {
            return Self::constant(decisive);
        }
        parts.retain(|part| part.known().is_none());
        match parts.len() {
            0 => Self::constant(!decisive),
            1 => Self::All(parts),
            _ => join(parts),
        }
    }

    /// Computes the result for a document. Costs one step for each part of the expression, and reads each value at most once.
    /// The result is wrong if `limit` is over.
    pub(super) fn result<'a>(&'a self, id: &'a str, document: &'a Value, limit: &Limit<'_>) -> Datum<'a> {
        if !limit.spend(1) {
            return Datum::Missing;
        }
        // Counts the work of the operation that uses the value.
        let result = |expression: &'a Self| {
            let value = expression.result(id, document, limit);
            if limit.spend_on(value) { value } else { Datum::Missing }
        };
        match self {
            Self::Constant(constant) => constant.datum(),
            Self::Id => Datum::Text(id),
            Self::Prefix => Datum::Text(crate::id::prefix_of(id)),
            Self::Path(path) => path.find(document),
            Self::Not(condition) => Datum::Bool(!result(condition).is_true()),
            Self::All(conditions) => {
                Datum::Bool(conditions.iter().all(|condition| result(condition).is_true()))
            }
            Self::Any(conditions) => {
                Datum::Bool(conditions.iter().any(|condition| result(condition).is_true()))
            }
            Self::Compare(one, comparison, other) => {
                let is_order = !matches!(comparison, Comparison::Equal | Comparison::Unequal);
                let (left, right) = match (result(one), result(other)) {
                    // As a text, 9 would be greater than 10.
                    values if is_order => values,
                    (text @ Datum::Text(_), right) => (text, other.input_text().unwrap_or(right)),
                    (left, text @ Datum::Text(_)) => (one.input_text().unwrap_or(left), text),
                    values => values,
                };
                Datum::Bool(comparison.holds(left, right))
            }
            Self::In(element, whole) => {
                let whole = result(whole);
                let has = |element| contains(whole, element);
                Datum::Bool(has(result(element)) || element.input_text().is_some_and(has))
            }
            Self::Has(path) => Datum::Bool(path.value(document).is_some()),
            Self::If(parts) => {
                let [condition, yes, no] = &**parts;
                if result(condition).is_true() { result(yes) } else { result(no) }
            }
            Self::Calculate(one, operator, other) => calculate(result(one), *operator, result(other)),
            Self::Size(value) => size(result(value)),
            Self::Text(text, test, part) => match (result(text), result(part)) {
                (Datum::Text(text), Datum::Text(part)) => Datum::Bool(match test {
                    TextTest::StartsWith => text.starts_with(part),
                    TextTest::EndsWith => text.ends_with(part),
                    TextTest::Contains => text.contains(part),
                }),
                _ => Datum::Missing,
            },
            Self::Time(text) => match result(text) {
                Datum::Text(text) => parse_moment(text).map_or(Datum::Missing, Datum::Time),
                time @ Datum::Time(_) => time,
                _ => Datum::Missing,
            },
            Self::Distance(position, from) => Point::read(result(position))
                .and_then(|position| Number::float(position.distance_m(*from)))
                .map_or(Datum::Missing, Datum::Number),
            Self::Within(position, area) => {
                Datum::Bool(Point::read(result(position)).is_some_and(|position| area.contains(position)))
            }
            Self::SearchEverywhere(search) => Datum::Bool(has_words(search, id, document, limit)),
            Self::Search(texts, search) => {
                let texts = texts.iter().filter_map(|text| match result(text) {
                    Datum::Text(text) => Some(text),
                    _ => None,
                });
                Datum::Bool(search.matches(texts, limit))
            }
        }
    }

    /// Adds the parts of a document that the expression reads.
    pub(super) fn add_needs(&self, needs: &mut Needs) {
        match self {
            Self::Constant(_) | Self::Id | Self::Prefix => {}
            Self::SearchEverywhere(_) => needs.add(&FieldPath::default()),
            Self::Path(path) | Self::Has(path) => needs.add(path),
            Self::Not(part) | Self::Size(part) | Self::Time(part) => part.add_needs(needs),
            Self::Distance(part, _) | Self::Within(part, _) => part.add_needs(needs),
            Self::All(parts) | Self::Any(parts) | Self::Search(parts, _) => {
                parts.iter().for_each(|part| part.add_needs(needs));
            }
            Self::Compare(one, _, other)
            | Self::In(one, other)
            | Self::Calculate(one, _, other)
            | Self::Text(one, _, other) => [one, other].iter().for_each(|part| part.add_needs(needs)),
            Self::If(parts) => parts.iter().for_each(|part| part.add_needs(needs)),
        }
    }
}

/// Returns whether a comparison of two values has the same result for all documents.
pub(super) fn is_known(one: &Expression, other: &Expression) -> bool {
    let is_missing = |value: &Expression| matches!(value, Expression::Constant(Constant::Missing));
    one.known().and(other.known()).is_some() || is_missing(one) || is_missing(other)
}

fn contains(whole: Datum<'_>, element: Datum<'_>) -> bool {
    match (whole, element) {
        (Datum::List(items), element) => {
            items.iter().any(|item| Datum::read(item).equals(element) == Some(true))
        }
        (Datum::Object(members), Datum::Text(key)) => members.contains_key(key),
        _ => false,
    }
}

fn size(value: Datum<'_>) -> Datum<'static> {
    let size = match value {
        Datum::Text(text) => text.chars().count(),
        Datum::List(items) => items.len(),
        Datum::Object(members) => members.len(),
        _ => return Datum::Missing,
    };
    Datum::Number(Number::Int(size as i128))
}

/// Returns [`Datum::Missing`] for wrong types, an overflow, or a division by zero.
pub(super) fn calculate(one: Datum<'_>, operator: Operator, other: Datum<'_>) -> Datum<'static> {
    use Operator::{Add, Divide, Multiply, Remainder, Subtract};
    let missing = Datum::Missing;
    match (one, operator, other) {
        (Datum::Number(Number::Int(one)), _, Datum::Number(Number::Int(other))) => {
            let result = match operator {
                Add => one.checked_add(other),
                Subtract => one.checked_sub(other),
                Multiply => one.checked_mul(other),
                Divide => one.checked_div(other),
                Remainder => one.checked_rem(other),
            };
            result.map_or(missing, |result| Datum::Number(Number::Int(result)))
        }
        (Datum::Number(one), _, Datum::Number(other)) => {
            let (one, other) = (one.as_f64(), other.as_f64());
            let result = match operator {
                Add => one + other,
                Subtract => one - other,
                Multiply => one * other,
                Divide => one / other,
                Remainder => one % other,
            };
            Number::float(result).map_or(missing, Datum::Number)
        }
        (Datum::Time(ms), Add, Datum::Duration(by)) | (Datum::Duration(by), Add, Datum::Time(ms)) => {
            ms.checked_add(by).map_or(missing, Datum::Time)
        }
        (Datum::Time(ms), Subtract, Datum::Duration(by)) => ms.checked_sub(by).map_or(missing, Datum::Time),
        (Datum::Time(one), Subtract, Datum::Time(other)) => {
            one.checked_sub(other).map_or(missing, Datum::Duration)
        }
        (Datum::Duration(one), Add, Datum::Duration(other)) => {
            one.checked_add(other).map_or(missing, Datum::Duration)
        }
        (Datum::Duration(one), Subtract, Datum::Duration(other)) => {
            one.checked_sub(other).map_or(missing, Datum::Duration)
        }
        _ => missing,
    }
}
