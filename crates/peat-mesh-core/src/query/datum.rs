//! Values as expressions see them: without the tags of counters, texts and timestamps.

use std::cmp::Ordering;

use serde_json::{Map, Value, json};

use crate::document::{normalize, parse_moment, print_moment};

/// A value that an expression reads or computes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Datum<'a> {
    /// The document lacks the field, or the operation has no result.
    Missing,
    /// The result of a whole expression in which an operation has failed, such as `!` of a text. It is neither true nor false.
    Error,
    Null,
    Bool(bool),
    Number(Number),
    Text(&'a str),
    /// Milliseconds since 1970.
    Time(i64),
    /// Milliseconds.
    Duration(i64),
    List(&'a [Value]),
    Object(&'a Map<String, Value>),
    /// A list that the expression has computed, by its number. Only its evaluation has the elements.
    Computed(usize),
}

impl<'a> Datum<'a> {
    /// Reads a JSON value. A counter becomes a number, a `$timestamp` a time, `$text` and `$bytes` become texts.
    pub(crate) fn read(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(truth) => Self::Bool(*truth),
            Value::Number(number) => Number::read(number).map_or(Self::Missing, Self::Number),
            Value::String(text) => Self::Text(text),
            Value::Array(items) => Self::List(items),
            Value::Object(members) => Self::untag(members).unwrap_or(Self::Object(members)),
        }
    }

    fn untag(members: &'a Map<String, Value>) -> Option<Self> {
        let (1, Some((key, value))) = (members.len(), members.iter().next()) else { return None };
        match (key.as_str(), value) {
            ("$counter", Value::Number(number)) => Number::read(number).map(Self::Number),
            ("$text" | "$bytes", Value::String(text)) => Some(Self::Text(text)),
            ("$timestamp", Value::String(text)) => parse_moment(text).map(Self::Time),
            _ => None,
        }
    }

    /// Returns the result of `timestamp(…)`: the time that a text spells, or the time itself.
    pub(super) fn to_time(self) -> Self {
        match self {
            Self::Text(text) => parse_moment(text).map_or(Self::Missing, Self::Time),
            Self::Time(_) => self,
            _ => Self::Missing,
        }
    }

    /// Returns whether a condition with this result holds.
    pub(super) fn is_true(self) -> bool {
        matches!(self, Self::Bool(true))
    }

    /// Returns what `!` takes the value for; `None` if that is an error, or only the evaluation knows it.
    pub(super) fn truth(self) -> Option<bool> {
        let is_empty = match self {
            Self::Bool(truth) => return Some(truth),
            Self::Missing | Self::Null => true,
            Self::Number(number) => number.compare(Number::Int(0)).is_eq(),
            Self::Duration(ms) => ms == 0,
            Self::Text(text) => text.is_empty(),
            Self::List(items) => items.is_empty(),
            Self::Object(members) => members.is_empty(),
            Self::Time(_) | Self::Computed(_) | Self::Error => false,
        };
        is_empty.then_some(false)
    }

    /// Returns a duration as its number of seconds, because neither JSON nor a key has durations. Other values stay.
    pub(super) fn without_duration(self) -> Self {
        match self {
            Self::Duration(ms) if ms % 1_000 == 0 => Self::Number(Number::Int((ms / 1_000).into())),
            Self::Duration(ms) => Self::Number(Number::Float(ms as f64 / 1e3)),
            other => other,
        }
    }

    /// Returns the value as JSON; null if it has none.
    pub(super) fn to_json(self) -> Value {
        match self {
            Self::Missing | Self::Error | Self::Null | Self::Computed(_) => Value::Null,
            Self::Bool(truth) => truth.into(),
            Self::Number(number) => number.to_json(),
            Self::Text(text) => text.into(),
            Self::Time(ms) => json!({ "$timestamp": print_moment(ms) }),
            Self::Duration(_) => self.without_duration().to_json(),
            Self::List(items) => items.into(),
            Self::Object(members) => members.clone().into(),
        }
    }

    /// Compares two values of one type; `None` if the types differ or have no order.
    pub(super) fn compare(self, other: Datum<'_>) -> Option<Ordering> {
        match (self, other) {
            (Self::Number(one), Datum::Number(other)) => Some(one.compare(other)),
            (Self::Text(one), Datum::Text(other)) => Some(one.cmp(other)),
            (Self::Time(one), Datum::Time(other)) | (Self::Duration(one), Datum::Duration(other)) => {
                Some(one.cmp(&other))
            }
            (Self::Bool(one), Datum::Bool(other)) => Some(one.cmp(&other)),
            _ => None,
        }
    }

    /// Returns whether two values are equal; `None` if one is missing.
    pub(super) fn equals(self, other: Datum<'_>) -> Option<bool> {
        Some(match (self, other) {
            (Self::Missing, _) | (_, Datum::Missing) => return None,
            (Self::Null, Datum::Null) => true,
            (Self::List(one), Datum::List(other)) => {
                one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
            }
            (Self::Object(one), Datum::Object(other)) => {
                one.len() == other.len()
                    && one.iter().all(|(key, one)| other.get(key).is_some_and(|other| same(one, other)))
            }
            _ => self.compare(other) == Some(Ordering::Equal),
        })
    }
}

/// Returns the number, truth value or null that a text spells in JSON.
pub(super) fn spelled(text: &str) -> Option<Value> {
    let start = text.trim_ascii();
    let is_number = start.starts_with(|first: char| first.is_ascii_digit() || first == '-');
    let is_scalar = is_number || matches!(start, "true" | "false" | "null");
    let mut value = is_scalar.then(|| serde_json::from_str(text).ok())??;
    normalize(&mut value).ok().map(|()| value)
}

fn same(one: &Value, other: &Value) -> bool {
    Datum::read(one).equals(Datum::read(other)) == Some(true)
}

/// Returns an estimate of the memory of a value, in bytes.
pub(super) fn weight_bytes(value: &Value) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(weight_bytes).sum(),
        Value::Object(members) => {
            members.iter().map(|(key, value)| size_of::<String>() + key.len() + weight_bytes(value)).sum()
        }
        _ => 0,
    };
    size_of::<Value>() + content
}

/// A number. Integers are exact, and equal to floats of the same value.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Number {
    Int(i128),
    /// Always finite.
    Float(f64),
}

impl Number {
    pub(super) fn read(number: &serde_json::Number) -> Option<Self> {
        let int = number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from));
        int.map(Self::Int).or_else(|| Self::float(number.as_f64()?))
    }

    pub(super) fn float(number: f64) -> Option<Self> {
        number.is_finite().then_some(Self::Float(number))
    }

    pub(super) fn as_f64(self) -> f64 {
        match self {
            Self::Int(number) => number as f64,
            Self::Float(number) => number,
        }
    }

    /// Returns the JSON value. An integer beyond 64 bits becomes a float.
    pub(super) fn to_json(self) -> Value {
        match self {
            Self::Int(number) => match (i64::try_from(number), u64::try_from(number)) {
                (Ok(number), _) => number.into(),
                (_, Ok(number)) => number.into(),
                _ => (number as f64).into(),
            },
            Self::Float(number) => number.into(),
        }
    }

    pub(super) fn compare(self, other: Self) -> Ordering {
        match (self, other) {
            (Self::Int(one), Self::Int(other)) => one.cmp(&other),
            (Self::Float(one), Self::Float(other)) => one.partial_cmp(&other).unwrap_or(Ordering::Equal),
            (Self::Int(one), Self::Float(other)) => {
                // The conversion to an integer saturates, so it keeps the order of numbers that do not fit.
                let by_fraction = if other.fract() > 0.0 {
                    Ordering::Less
                } else if other.fract() < 0.0 {
                    Ordering::Greater
                } else {
                    Ordering::Equal
                };
                one.cmp(&(other.trunc() as i128)).then(by_fraction)
            }
            (Self::Float(_), Self::Int(_)) => other.compare(self).reverse(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_by_value() {
        let compare = |one: Value, other: Value| Datum::read(&one).compare(Datum::read(&other));
        assert_eq!(compare(json!(4), json!(4.0)), Some(Ordering::Equal));
        assert_eq!(compare(json!(-4), json!(-4.5)), Some(Ordering::Greater));
        assert_eq!(compare(json!(4), json!(4.5)), Some(Ordering::Less));
        assert_eq!(compare(json!(u64::MAX), json!(1e300)), Some(Ordering::Less));
        // Both are 9007199254740992 as a float.
        assert_eq!(
            compare(json!(9_007_199_254_740_993_i64), json!(9_007_199_254_740_992.0)),
            Some(Ordering::Greater)
        );
        assert_eq!(compare(json!({"$counter": 3}), json!(3)), Some(Ordering::Equal));
        assert_eq!(compare(json!("3"), json!(3)), None);
    }

    #[test]
    fn lists_and_objects_are_equal_by_value() {
        let equals = |one: Value, other: Value| Datum::read(&one).equals(Datum::read(&other));
        assert_eq!(equals(json!([1, {"a": 2}]), json!([1.0, {"a": {"$counter": 2}}])), Some(true));
        assert_eq!(equals(json!({"a": 1}), json!({"b": 1})), Some(false));
        assert_eq!(equals(json!(null), json!(null)), Some(true));
        assert_eq!(equals(json!({"$text": "x"}), json!("x")), Some(true));
    }
}
