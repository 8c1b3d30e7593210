//! The functions that turn one value into another, such as `double(doc.price)` and `day(doc.at)`.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

use super::datum::{Datum, Number};
use super::limit::Limit;
use super::path::PathStep;
use super::words::fold;
use crate::document::print_moment;

/// The price of printing a value, or of a look into a calendar, in steps.
const CONVERSION_STEPS: usize = 16;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Conversion {
    Time,
    Fold,
    Double,
    Int,
    Text,
    /// The start of the period around a time.
    Period(CalendarPeriod, TimeZone),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CalendarPeriod {
    Hour,
    Day,
    /// From Monday, as in ISO 8601.
    Week,
    Month,
}

impl Conversion {
    /// Returns the conversion with this name. A period is in UTC.
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "timestamp" => Self::Time,
            "fold" => Self::Fold,
            "double" => Self::Double,
            "int" => Self::Int,
            "string" => Self::Text,
            "hour" => Self::Period(CalendarPeriod::Hour, TimeZone::UTC),
            "day" => Self::Period(CalendarPeriod::Day, TimeZone::UTC),
            "week" => Self::Period(CalendarPeriod::Week, TimeZone::UTC),
            "month" => Self::Period(CalendarPeriod::Month, TimeZone::UTC),
            _ => return None,
        })
    }

    /// Returns the step with which a path does the same, so that an index can have the result.
    pub(super) fn step(&self) -> Option<PathStep> {
        match self {
            Self::Time => Some(PathStep::Time),
            Self::Fold => Some(PathStep::Fold),
            _ => None,
        }
    }

    /// Returns whether a value that cannot be converted is an error, as in CEL. Otherwise, it is missing, as it is in an index.
    pub(super) fn can_fail(&self) -> bool {
        matches!(self, Self::Double | Self::Int | Self::Text)
    }

    /// Returns the converted value, which is missing if there is none.
    pub(super) fn apply<'a>(&self, value: Datum<'a>, limit: &'a Limit<'_>) -> Datum<'a> {
        if *self != Self::Time && !limit.spend(CONVERSION_STEPS) {
            return Datum::Missing;
        }
        let converted = match (self, value) {
            (Self::Time, _) => Some(value.to_time()),
            (Self::Fold, Datum::Text(text)) => {
                limit.metered(|| limit.spend(text.len())).then(|| limit.text(&[&fold(text)]))
            }
            (Self::Double, _) => {
                number(value).and_then(|number| Number::float(number.as_f64())).map(Datum::Number)
            }
            (Self::Int, Datum::Time(ms)) => Some(Datum::Number(Number::Int(ms.div_euclid(1_000).into()))),
            (Self::Int, _) => number(value).and_then(whole).map(Datum::Number),
            (Self::Text, Datum::Text(_)) => Some(value),
            (Self::Text, Datum::Bool(truth)) => Some(Datum::Text(if truth { "true" } else { "false" })),
            (Self::Text, Datum::Number(Number::Int(number))) => Some(limit.text(&[&number.to_string()])),
            (Self::Text, Datum::Number(Number::Float(number))) => Some(limit.text(&[&number.to_string()])),
            (Self::Text, Datum::Time(ms)) => Some(limit.text(&[&print_moment(ms)])),
            (Self::Period(period, zone), Datum::Time(ms)) => period.start_ms(ms, zone).map(Datum::Time),
            _ => None,
        };
        converted.unwrap_or(Datum::Missing)
    }
}

/// Returns a number, the number that a text spells, or the seconds of a duration.
fn number(value: Datum<'_>) -> Option<Number> {
    match value.without_duration() {
        Datum::Number(number) => Some(number),
        Datum::Text(text) => {
            let text = text.trim();
            text.parse().ok().map(Number::Int).or_else(|| Number::float(text.parse().ok()?))
        }
        _ => None,
    }
}

/// Returns a number without its fraction; `None` if that does not fit 64 bits.
fn whole(number: Number) -> Option<Number> {
    let whole = match number {
        Number::Int(whole) => whole,
        Number::Float(number) => number.trunc() as i128,
    };
    (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&whole).then_some(Number::Int(whole))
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
