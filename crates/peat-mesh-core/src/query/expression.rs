//! The tree of an expression.

use std::cmp::Ordering;

use serde_json::Value;

use super::conversion::Conversion;
use super::datum::{Datum, Number};
use super::evaluation::Evaluation;
use super::geo::{Area, Point};
use super::limit::Limit;
use super::macros::{Macro, MacroKind};
use super::path::{FieldPath, Needs};
use super::pattern::Pattern;
use super::words::Search;

/// What an expression is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It selects documents for a client, who has passed all values.
    Filter,
    /// It is a part of `aggregate` or `group`.
    Report,
    /// It is a part of `order`, whose values must be the same for each page.
    Order,
    /// It decides who can read a document. A value that the caller does not have is missing, like a field of a document.
    ReadRule,
    /// It decides who can write a document. `doc` is the document before the write, and `new` the one after.
    WriteRule,
}

impl Purpose {
    pub(super) fn is_rule(self) -> bool {
        matches!(self, Self::ReadRule | Self::WriteRule)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Expression {
    Constant(Constant),
    /// The id of the document.
    Id,
    /// The text of the id before its first colon.
    Prefix,
    Path(FieldPath),
    /// The present element of a macro: the number of macros between that one and this place, and its name.
    Variable(usize, Box<str>),
    /// A part of a value that is no field of the document, as in `line.part`.
    Field(Box<Self>, FieldPath),
    /// A member or an element whose key or position is computed, as in `doc.stock[part]`.
    Element(Box<Self>, Box<Self>),
    /// A list in brackets that has more than constants.
    List(Vec<Self>),
    /// Fails for a value that is neither true, false nor empty.
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
    Compare(Box<Self>, Comparison, Box<Self>),
    /// Whether a list has an element, or an object has a key.
    In(Box<Self>, Box<Self>),
    Has(FieldPath),
    /// `has` for a [`Self::Field`] or an [`Self::Element`].
    IsPresent(Box<Self>),
    If(Box<[Self; 3]>),
    Calculate(Box<Self>, Operator, Box<Self>),
    Size(Box<Self>),
    Text(Box<Self>, TextTest, Box<Self>),
    Matches(Box<Self>, Pattern),
    Macro(Box<Macro>),
    /// For `timestamp` and `fold` of a field of the document, a step of its path does this.
    Convert(Box<Self>, Conversion),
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
    /// If the value is a time, the text also has an order.
    Input(Value, Box<str>),
    /// A list or an object with [instants](super::instant) in it. As a whole, it has their texts.
    Instants {
        passed: Box<Value>,
        texts: Value,
    },
    /// A value that the caller of a rule does not have.
    Missing,
    Time(i64),
    Duration(i64),
}

impl Constant {
    pub(super) fn datum(&self) -> Datum<'_> {
        match self {
            Self::Value(value) | Self::Input(value, _) | Self::Instants { texts: value, .. } => {
                Datum::read(value)
            }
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

    /// Returns whether the comparison holds for two values in this order.
    pub(super) fn admits(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::Unequal => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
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

    /// Returns the text of an [instant](super::instant); `None` for other expressions. The text of a number has no order,
    /// because 9 would be greater than 10.
    pub(super) fn ordered_text(&self) -> Option<Datum<'_>> {
        match self {
            Self::Constant(Constant::Input(Value::Object(_), text)) => Some(Datum::Text(text)),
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

    /// Returns a value that no id decides, for expressions that are only examined and never evaluated.
    pub(super) fn unknown() -> Self {
        Self::Path(FieldPath(vec![super::path::PathStep::Key("".into())]))
    }

    /// Returns whether the condition holds for an id, if the parts that read no content decide that.
    pub(super) fn known_for_id(&self, id: &str) -> Option<bool> {
        self.known_within(id, &Limit::for_shortcut())
    }

    fn known_within(&self, id: &str, limit: &Limit<'_>) -> Option<bool> {
        let joined = |parts: &[Self], decisive: bool| {
            let mut result = Some(!decisive);
            for part in parts {
                match part.known_within(id, limit) {
                    Some(known) if known == decisive => return Some(decisive),
                    Some(_) => {}
                    None => result = None,
                }
            }
            result
        };
        match self {
            Self::Not(condition) => condition.known_within(id, limit).map(|known| !known),
            Self::All(parts) => joined(parts, false),
            Self::Any(parts) => joined(parts, true),
            _ => {
                let mut needs = Needs::default();
                self.add_needs(&mut needs);
                let holds = needs.is_empty().then(|| self.result(id, &Value::Null, limit).truth())?;
                holds.filter(|_| !limit.is_exhausted())
            }
        }
    }

    /// Returns the result, which does not depend on the document, as a constant.
    pub(super) fn evaluated(&self) -> Self {
        Self::constant(self.result("", &Value::Null, &Limit::new(&|| true)).is_true())
    }

    /// Returns `!self`.
    pub(super) fn negated(self) -> Self {
        match &self {
            Self::Constant(constant) => constant.datum().truth().map(|truth| Self::constant(!truth)),
            _ => None,
        }
        .unwrap_or_else(|| Self::Not(self.into()))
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

    /// Computes the result for a document. It is missing if `limit` has ended the evaluation.
    pub(super) fn result<'a>(&'a self, id: &'a str, document: &'a Value, limit: &'a Limit<'_>) -> Datum<'a> {
        Evaluation::new(id, document, limit).outcome(self).unwrap_or(Datum::Error)
    }

    /// Returns whether a test holds for all operands.
    pub(super) fn all_parts(&self, test: &mut dyn FnMut(&Self) -> bool) -> bool {
        match self {
            Self::Constant(_) | Self::Id | Self::Prefix | Self::Variable(..) => true,
            Self::Path(_) | Self::Has(_) | Self::SearchEverywhere(_) => true,
            Self::Not(part) | Self::Size(part) | Self::Convert(part, _) | Self::IsPresent(part) => test(part),
            Self::Distance(part, _)
            | Self::Within(part, _)
            | Self::Field(part, _)
            | Self::Matches(part, _) => test(part),
            Self::All(parts) | Self::Any(parts) | Self::List(parts) | Self::Search(parts, _) => {
                parts.iter().all(test)
            }
            Self::Compare(one, _, other)
            | Self::In(one, other)
            | Self::Element(one, other)
            | Self::Calculate(one, _, other)
            | Self::Text(one, _, other) => test(one) && test(other),
            Self::If(parts) => parts.iter().all(test),
            Self::Macro(call) => {
                let has_passed = test(&call.range) && test(&call.condition);
                if let MacroKind::Map(result) = &call.kind { has_passed && test(result) } else { has_passed }
            }
        }
    }

    /// Returns whether the expression reads neither the document nor its id.
    pub(super) fn ignores_document(&self) -> bool {
        !matches!(self, Self::Id | Self::Prefix | Self::Path(_) | Self::Has(_) | Self::SearchEverywhere(_))
            && self.all_parts(&mut Self::ignores_document)
    }

    /// Returns whether the expression can have no other value than true and false.
    pub(super) fn is_condition(&self) -> bool {
        match self {
            Self::Constant(constant) => matches!(constant.datum(), Datum::Bool(_)),
            Self::Not(_) | Self::All(_) | Self::Any(_) | Self::Compare(..) | Self::In(..) => true,
            Self::Has(_) | Self::IsPresent(_) | Self::Text(..) | Self::Matches(..) => true,
            Self::Within(..) | Self::Search(..) | Self::SearchEverywhere(_) => true,
            Self::If(parts) => parts[1..].iter().all(Self::is_condition),
            Self::Macro(call) => !matches!(call.kind, MacroKind::Map(_)),
            _ => false,
        }
    }

    /// Returns whether the expression can only be a number, a time or a duration, so that `+` with it joins nothing.
    pub(super) fn is_quantity(&self) -> bool {
        match self {
            Self::Constant(constant) => {
                matches!(constant.datum(), Datum::Number(_) | Datum::Time(_) | Datum::Duration(_))
            }
            Self::Calculate(one, Operator::Add, other) => one.is_quantity() || other.is_quantity(),
            Self::Calculate(..) | Self::Size(_) | Self::Distance(..) => true,
            _ => false,
        }
    }

    /// Returns whether the result can be an [error](Datum::Error).
    pub(super) fn can_fail(&self) -> bool {
        match self {
            Self::Not(part) if !part.is_condition() => true,
            Self::Calculate(_, Operator::Add, _) => true,
            Self::Convert(_, conversion) if conversion.can_fail() => true,
            _ => !self.all_parts(&mut |part| !part.can_fail()),
        }
    }

    /// Adds the parts of a document that the expression reads.
    pub(super) fn add_needs(&self, needs: &mut Needs) {
        match self {
            Self::SearchEverywhere(_) => needs.add(&FieldPath::default()),
            Self::Path(path) | Self::Has(path) => needs.add(path),
            Self::Search(fields, search) if search.is_wide => {
                for field in fields {
                    match field {
                        Self::Path(path) => needs.add_through_lists(path),
                        other => other.add_needs(needs),
                    }
                }
            }
            _ => {
                self.all_parts(&mut |part| {
                    part.add_needs(needs);
                    true
                });
            }
        }
    }
}

/// Returns whether a comparison of two values has the same result for all documents.
pub(super) fn is_known(one: &Expression, other: &Expression) -> bool {
    let is_missing = |value: &Expression| matches!(value, Expression::Constant(Constant::Missing));
    one.known().and(other.known()).is_some()
        || (is_missing(one) && !other.can_fail())
        || (is_missing(other) && !one.can_fail())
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
