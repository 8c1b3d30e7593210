//! Dates as spreadsheets write them in each country. They have no zone, so they become texts in ISO 8601, which sort by time.

use std::ops::RangeInclusive;

use peat_mesh_core::document::{parse_moment, print_moment};

/// Longest text that can be a date, in bytes.
const DATE_BYTES_MAX: usize = 48;
/// The years that two digits mean, as in POSIX. They do not follow the clock, so a repeated import gives the same documents.
pub(super) const SHORT_YEARS: RangeInclusive<u16> = 1969..=2068;
/// The days from 1900 to 10000, where the dates of Excel end.
pub(super) const SERIAL_DAYS_MAX: f64 = 2_958_466.0;

/// The meaning of `01/02/2026`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DateOrder {
    DayMonthYear,
    MonthDayYear,
    /// Only by choice, for `26-02-01`.
    YearMonthDay,
}

/// Returns a text such as `12/31/25 23:50` or `31-Dec-25` with four digits for its year; `None` if it has no short year.
pub(super) fn with_century(text: &str, order: DateOrder) -> Option<String> {
    if text.len() > DATE_BYTES_MAX {
        return None;
    }
    let date = text.find(':').map_or(Some(text), |colon| Some(text[..colon].rsplit_once([' ', 'T'])?.0))?;
    let (date, clock) = (date.trim_end_matches([' ', ',']), &text[date.len()..]);
    let mut numbers = date.split(|mark: char| !mark.is_ascii_digit());
    let digits = if order == DateOrder::YearMonthDay { numbers.next() } else { numbers.next_back() }?;
    if digits.len() != 2 || numbers.any(|number| number.len() > 2) {
        return None;
    }
    let short: u16 = digits.parse().ok()?;
    let year = SHORT_YEARS.into_iter().find(|year| year % 100 == short)?;
    Some(match order {
        DateOrder::YearMonthDay => format!("{year}{}{clock}", date.strip_prefix(digits)?.replace('.', "-")),
        _ => format!("{}{year}{clock}", date.strip_suffix(digits)?),
    })
}

/// Returns a date like [`local`], also if its year has two digits. Versions and part numbers look the same, so no guess uses this.
pub(super) fn chosen_local(text: &str, order: DateOrder) -> Option<String> {
    local(text, order).or_else(|| local(&with_century(text, order)?, order))
}

/// Returns a time like [`zoned`], also if its year has two digits.
pub(super) fn chosen_zoned(text: &str, order: DateOrder) -> Option<String> {
    zoned(text).or_else(|| zoned(&with_century(text, order)?))
}

/// Returns a date as `2026-02-01`, or with a clock as `2026-02-01T10:30:00`. With points, the day is always first.
pub(super) fn local(text: &str, order: DateOrder) -> Option<String> {
    if text.len() > DATE_BYTES_MAX || !text.contains(['.', '/', '-', ' ']) || parse_moment(text).is_some() {
        return None;
    }
    let (date, clock) = text.split_at(text.find(' ').unwrap_or(text.len()));
    let has_clock = text.contains(':');
    let end = if has_clock { " Z" } else { " 00:00 Z" };
    let moment = match date.split(['.', '/', '-']).collect::<Vec<_>>()[..] {
        [first, second, year] if year.len() == 4 && second.len() <= 2 => match order {
            DateOrder::MonthDayYear if !date.contains('.') => format!("{year}-{first}-{second}{clock}{end}"),
            DateOrder::YearMonthDay if !date.contains('.') => return None,
            _ => format!("{year}-{second}-{first}{clock}{end}"),
        },
        // A version such as 2026.1.2.
        [year, _, _] if year.len() == 4 && date.contains('.') => return None,
        _ => format!("{text}{end}"),
    };
    let date = without_zone(parse_moment(&moment)?, has_clock)?;
    // 1234-5-6 is the number of a part. Business software writes 9999 for "never".
    matches!(date.get(..4)?.parse::<u16>(), Ok(1800..2200 | 9999)).then_some(date)
}

/// Returns the date that Excel stores as this number of days. Before March 1900, Excel counts wrongly.
pub(super) fn from_serial(days: f64) -> Option<String> {
    const DAYS_UNTIL_1970: f64 = 25_569.0;
    let secs = ((days - DAYS_UNTIL_1970) * 86_400.0).round();
    (61.0..SERIAL_DAYS_MAX).contains(&days).then(|| without_zone(secs as i64 * 1000, days.fract() != 0.0))?
}

fn without_zone(ms: i64, has_clock: bool) -> Option<String> {
    let printed = print_moment(ms);
    let printed = if has_clock {
        printed.trim_end_matches('Z').trim_end_matches(".000")
    } else {
        printed.split('T').next()?
    };
    Some(printed.to_owned())
}

/// Returns whether a clock has significant digits after the millisecond, which dates and times do not keep.
pub(super) fn is_finer_than_ms(text: &str) -> bool {
    // The points of a date precede the clock.
    let clock = text.find([':', 'T', 't', ' ']).map_or("", |start| &text[start..]);
    let is_seconds = |before: &str| before.bytes().rev().take(2).filter(u8::is_ascii_digit).count() == 2;
    clock.match_indices(['.', ',']).any(|(at, _)| {
        let mut finer = clock[at + 1..].bytes().take_while(u8::is_ascii_digit).skip(3);
        is_seconds(&clock[..at]) && finer.any(|digit| digit != b'0')
    })
}

/// Returns whether a text ends like `08:00-12:00`. Programs that mean an offset from UTC write seconds or a `T`.
pub(super) fn can_be_span(text: &str) -> bool {
    let is_clock = |part: &str| {
        (1..="08:00".len()).contains(&part.len())
            && part.bytes().all(|byte| byte == b':' || byte.is_ascii_digit())
    };
    let last = text.rsplit_once(' ').and_then(|(_, last)| last.split_once('-'));
    last.is_some_and(|(start, end)| is_clock(start) && is_clock(end))
}

/// Returns a time that has a zone in RFC 3339.
pub(super) fn zoned(text: &str) -> Option<String> {
    parse_moment(text).map(print_moment)
}
