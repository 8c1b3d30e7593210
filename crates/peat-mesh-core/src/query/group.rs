//! What an aggregation groups documents by: a field, the prefix of the id, or the hour, day, week or month of a time.

use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ToSpan};
use serde_json::{Value, json};

use super::datum::Datum;
use super::path::FieldPath;
use super::token::{self, Lexeme};
use super::{key, parse_key};
use crate::document::print_moment;
use crate::id::prefix_of;

/// One part of `group`.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum GroupKey {
    Field(FieldPath),
    Prefix,
    Period(CalendarPeriod, FieldPath, TimeZone),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CalendarPeriod {
    Hour,
    Day,
    /// From Monday, as in ISO 8601.
    Week,
    Month,
}

impl GroupKey {
    /// Parses a part such as `doc.country`, `prefix` or `day(doc.at, 'Europe/Berlin')`, or returns why it is refused.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let usage = || {
            format!(
                "expected a field such as doc.country, timestamp(doc.at), prefix, or hour, day, week or month as in \
                 day(doc.at, 'Europe/Berlin'), found {text:?}"
            )
        };
        let call = text.strip_suffix(')').and_then(|text| text.split_once('('));
        let (period, arguments) = match call.map(|(name, arguments)| (name.trim_end(), arguments)) {
            Some(("hour", arguments)) => (CalendarPeriod::Hour, arguments),
            Some(("day", arguments)) => (CalendarPeriod::Day, arguments),
            Some(("week", arguments)) => (CalendarPeriod::Week, arguments),
            Some(("month", arguments)) => (CalendarPeriod::Month, arguments),
            _ if text == "prefix" => return Ok(Self::Prefix),
            _ => return parse_key(text).map(Self::Field).map_err(|_| usage()),
        };
        let (field, zone) = arguments.split_at(first_comma(arguments).unwrap_or(arguments.len()));
        let zone = match token::split(zone).map_err(|_| usage())?.as_slice() {
            [(_, Lexeme::End)] => TimeZone::UTC,
            [_comma, (_, Lexeme::Text(name)), (_, Lexeme::End)] => {
                let zone = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
                zone.ok_or_else(|| {
                    format!("unknown time zone {name:?}; use a name such as 'Europe/Berlin' or 'UTC'")
                })?
            }
            _ => return Err(usage()),
        };
        Ok(Self::Period(period, parse_key(field).map_err(|_| usage())?.into_time(), zone))
    }

    pub(super) fn path(&self) -> Option<&FieldPath> {
        match self {
            Self::Field(path) | Self::Period(_, path, _) => Some(path),
            Self::Prefix => None,
        }
    }

    fn find<'a>(&self, id: &'a str, document: &'a Value) -> Datum<'a> {
        match self {
            Self::Field(path) => path.find(document),
            Self::Prefix => Datum::Text(prefix_of(id)),
            Self::Period(period, path, zone) => match path.find(document) {
                Datum::Time(ms) => period.start_ms(ms, zone).map_or(Datum::Missing, Datum::Time),
                _ => Datum::Missing,
            },
        }
    }

    /// Appends bytes that are the same for the documents of a group, and ordered like the groups.
    pub(super) fn put_key(&self, id: &str, document: &Value, bytes: &mut Vec<u8>) {
        match self.find(id, document) {
            Datum::Missing => key::put(Datum::Null, usize::MAX, bytes),
            value if key::is_distinct(value) => key::put(value, usize::MAX, bytes),
            // A list or an object.
            _ => bytes.extend(self.stored(document).to_string().bytes()),
        }
    }

    fn stored<'a>(&self, document: &'a Value) -> &'a Value {
        self.path().and_then(|path| path.value(document)).unwrap_or(&Value::Null)
    }

    /// Returns the value of the group that a document is in. A period is its start in milliseconds, by which it can be ordered.
    pub(super) fn value(&self, id: &str, document: &Value) -> Value {
        match (self, self.find(id, document)) {
            (_, Datum::Missing) => Value::Null,
            (Self::Prefix, Datum::Text(prefix)) => prefix.into(),
            (Self::Period(..), Datum::Time(ms)) => ms.into(),
            (_, value) => result_value(value, self.stored(document)),
        }
    }

    /// Returns a [value](Self::value) for the client. A period is its start in local time, as in `2026-03-01T00:00:00+01:00`.
    pub(super) fn print(&self, value: Value) -> Value {
        let Self::Period(_, _, zone) = self else { return value };
        let start = value.as_i64().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        start.map(|start| start.display_with_offset(zone.to_offset(start)).to_string()).into()
    }
}

impl CalendarPeriod {
    /// Returns the start of the period around a time; `None` at the ends of the calendar.
    fn start_ms(self, ms: i64, zone: &TimeZone) -> Option<i64> {
        let local = zone.to_datetime(Timestamp::from_millisecond(ms).ok()?);
        let day = match self {
            // By the elapsed time, so that the hour which a change of the clocks repeats is two groups.
            Self::Hour => {
                let seconds = i64::from(local.minute()) * 60 + i64::from(local.second());
                return Some(ms - seconds * 1_000 - i64::from(local.millisecond()));
            }
            Self::Day => local.date(),
            Self::Week => local.date().checked_sub(local.weekday().to_monday_zero_offset().days()).ok()?,
            Self::Month => local.date().first_of_month(),
        };
        Some(zone.to_timestamp(day.into()).ok()?.as_millisecond())
    }
}

/// Returns the position of the first comma outside of parentheses and quotes.
pub(super) fn first_comma(text: &str) -> Option<usize> {
    let (mut levels, mut quote, mut is_escaped) = (0_usize, None, false);
    text.bytes().position(|byte| {
        match (quote, byte) {
            (Some(_), _) if is_escaped => is_escaped = false,
            (Some(_), b'\\') => is_escaped = true,
            (Some(open), _) => quote = (byte != open).then_some(open),
            (None, b'\'' | b'"') => quote = Some(byte),
            (None, b'(') => levels += 1,
            (None, b')') => levels = levels.saturating_sub(1),
            (None, _) => return byte == b',' && levels == 0,
        }
        false
    })
}

/// Returns a value for the result. A time has its tag, even if the document has it as a text.
pub(super) fn result_value(value: Datum<'_>, stored: &Value) -> Value {
    match value {
        Datum::Time(ms) if !matches!(Datum::read(stored), Datum::Time(_)) => {
            json!({ "$timestamp": print_moment(ms) })
        }
        _ => stored.clone(),
    }
}
