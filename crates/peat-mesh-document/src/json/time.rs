//! Converts the text of a time to milliseconds since 1970 (UTC), and these to RFC 3339.

const MS_PER_DAY: i64 = 86_400_000;
/// 0000-01-01T00:00:00.000Z.
const FIRST_MS: i64 = -62_167_219_200_000;
/// 9999-12-31T23:59:59.999Z.
const LAST_MS: i64 = 253_402_300_799_999;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// Parses a time that has one meaning: RFC 3339, the calendar dates of ISO 8601, and what SQL, mail, JavaScript, Go, Java and
/// `date` print. Ignores digits after the millisecond. A leap second counts as the first second of the next minute.
///
/// Returns `None` when the offset from UTC is missing, day and month can be confused, the date or time does not exist, or the
/// year in UTC is not between 0000 and 9999.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let text = text.trim().as_bytes();
    let forms = [TimeText::year_first, TimeText::day_first, TimeText::with_month_name];
    let ([year, month, day], ms) = forms.iter().find_map(|read| read(TimeText(text)))?;
    if !(1..=12).contains(&month) || day < 1 || day > days_in_month(year, month) {
        return None;
    }
    let total = days_before(year, month, day) * MS_PER_DAY + ms;
    (FIRST_MS..=LAST_MS).contains(&total).then_some(total)
}

/// The part of a time that is not read yet.
struct TimeText<'a>(&'a [u8]);

impl<'a> TimeText<'a> {
    /// Reads `2026-03-01 10:00Z`. Returns year, month and day, and the milliseconds since this day began in UTC.
    fn year_first(mut self) -> Option<([i64; 3], i64)> {
        let year = self.number(4)?;
        let [month, day] = match self.one_of(b"-/.") {
            Some(separator) => {
                [self.short_number()?, self.one_of(&[separator]).and_then(|_| self.short_number())?]
            }
            None => [self.number(2)?, self.number(2)?],
        };
        let separator = self.one_of(b"Tt ")?;
        let clock = self.clock_ms()?;
        let offset = match (separator, self.0) {
            // A URL turns the plus sign into a space.
            (b'T', [b' ', b'0' | b'1', _, b':', _, _]) => self.skip(b" ").hours_and_minutes_ms(false)?,
            _ => self.offset_ms()?,
        };
        self.is_at_end().then_some(([year, month, day], clock - offset))
    }

    /// Reads `14.03.2026 10:00 UTC`. With points, the day is always first.
    fn day_first(mut self) -> Option<([i64; 3], i64)> {
        let day = self.short_number()?;
        let month = self.one_of(b".").and_then(|_| self.short_number())?;
        let year = self.one_of(b".").and_then(|_| self.number(4))?;
        self.one_of(b" ,")?;
        let clock = self.skip(b" ").clock_ms()?;
        let offset = self.offset_ms()?;
        self.is_at_end().then_some(([year, month, day], clock - offset))
    }

    /// Reads `Sun, 01 Mar 2026 10:00 GMT`. The month can precede the day, and the year can follow the clock or the offset.
    fn with_month_name(mut self) -> Option<([i64; 3], i64)> {
        const GAPS: &[u8] = b" ,.-/";
        self.name(&WEEKDAYS);
        let day = self.skip(GAPS).short_number();
        let month = self.skip(GAPS).name(&MONTHS)?;
        let day = day.or_else(|| self.skip(GAPS).short_number())?;
        self.one_of(GAPS)?;
        let year = self.skip(b" ").number(4);
        self.skip(b" ,:").word("at ");
        let clock = self.clock_ms()?;
        let year = year.or_else(|| self.skip(b" ").number(4));
        let offset = self.offset_ms()?;
        let year = year.or_else(|| self.skip(b" ").number(4))?;
        self.is_at_end().then_some(([year, month, day], clock - offset))
    }

    fn clock_ms(&mut self) -> Option<i64> {
        let mut hour = self.short_number()?;
        let has_colons = self.word(":");
        let minute = self.number(2)?;
        let second = match has_colons {
            true if self.word(":") => Some(self.number(2)?),
            true => None,
            false => self.number(2),
        };
        let mut ms = 0;
        if second.is_some() && self.one_of(b".,").is_some() {
            ms = self.number(1)? * 100 + self.number(1).unwrap_or(0) * 10 + self.number(1).unwrap_or(0);
            self.run(u8::is_ascii_digit);
        }
        // Browsers and Java print a narrow space.
        if let Some(index) =
            [" AM", " PM", "\u{202f}AM", "\u{202f}PM"].iter().position(|half| self.word(half))
        {
            hour = (1..=12).contains(&hour).then_some(hour % 12 + 12 * (index as i64 % 2))?;
        }
        let second = second.unwrap_or(0);
        (hour <= 23 && minute <= 59 && second <= 60)
            .then_some(((hour * 60 + minute) * 60 + second) * 1000 + ms)
    }

    /// Reads the offset from UTC. A name such as CST is not enough, because several zones have it.
    fn offset_ms(&mut self) -> Option<i64> {
        self.skip(b" ");
        let is_utc = ["Z", "UTC", "GMT"].iter().any(|name| self.word(name));
        let Some(sign) = self.one_of(b"+-") else { return is_utc.then_some(0) };
        let offset = self.hours_and_minutes_ms(is_utc)?;
        // Go adds the name of the zone, or repeats the offset if the zone has no name.
        if self.word(" ") {
            self.run(u8::is_ascii_uppercase);
            if self.one_of(&[sign]).is_some() && self.hours_and_minutes_ms(false)? != offset {
                return None;
            }
        }
        Some(if sign == b'+' { offset } else { -offset })
    }

    /// Reads an offset without its sign. After a name, as in `GMT+1`, the hours can have one digit.
    fn hours_and_minutes_ms(&mut self, is_after_name: bool) -> Option<i64> {
        let hours = if is_after_name { self.short_number()? } else { self.number(2)? };
        let minutes = if self.word(":") { self.number(2)? } else { self.number(2).unwrap_or(0) };
        (hours <= 23 && minutes <= 59).then_some((hours * 60 + minutes) * 60_000)
    }

    /// Returns whether at most the name of the zone is left, in brackets.
    fn is_at_end(&self) -> bool {
        matches!(self.0.trim_ascii(), [] | [b'(', .., b')'] | [b'[', .., b']'])
    }

    /// Reads at least three letters of a name, and returns its position, counted from 1.
    fn name(&mut self, names: &[&str]) -> Option<i64> {
        let word = Self(self.0).run(u8::is_ascii_alphabetic).len().max(3);
        let index = names.iter().position(|name| name.get(..word).is_some_and(|start| self.word(start)))?;
        Some(index as i64 + 1)
    }

    fn number(&mut self, digits_count: usize) -> Option<i64> {
        let (start, rest) = self.0.split_at_checked(digits_count)?;
        digits(start).inspect(|_| self.0 = rest)
    }

    fn short_number(&mut self) -> Option<i64> {
        self.number(2).or_else(|| self.number(1))
    }

    fn word(&mut self, word: &str) -> bool {
        let found = self
            .0
            .split_at_checked(word.len())
            .filter(|(start, _)| start.eq_ignore_ascii_case(word.as_bytes()));
        found.inspect(|(_, rest)| self.0 = rest).is_some()
    }

    fn one_of(&mut self, bytes: &[u8]) -> Option<u8> {
        let (first, rest) = self.0.split_first().filter(|(first, _)| bytes.contains(first))?;
        self.0 = rest;
        Some(*first)
    }

    fn skip(&mut self, bytes: &[u8]) -> &mut Self {
        self.run(|byte| bytes.contains(byte));
        self
    }

    fn run(&mut self, belongs: impl Fn(&u8) -> bool) -> &'a [u8] {
        let (run, rest) = self.0.split_at(self.0.iter().take_while(|byte| belongs(byte)).count());
        self.0 = rest;
        run
    }
}

/// Returns a time as RFC 3339 text in UTC with milliseconds. A time outside the years 0000 to 9999, which only
/// another program can have stored, is replaced by the nearest one within.
pub fn print(ms: i64) -> String {
    let ms = ms.clamp(FIRST_MS, LAST_MS);
    let (year, month, day) = date_of(ms.div_euclid(MS_PER_DAY));
    let in_day = ms.rem_euclid(MS_PER_DAY);
    format!(
        "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}.{:03}Z",
        in_day / 3_600_000,
        in_day / 60_000 % 60,
        in_day / 1000 % 60,
        in_day % 1000
    )
}

fn digits(bytes: &[u8]) -> Option<i64> {
    bytes
        .iter()
        .try_fold(0, |number, byte| byte.is_ascii_digit().then(|| number * 10 + i64::from(byte - b'0')))
}

fn is_leap(year: i64) -> bool {
    year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 if is_leap(year) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Returns the days from 1970-01-01 to January 1 of `year`, which must be 0 or later.
fn days_before_year(year: i64) -> i64 {
    let past = year - 1;
    let leap_days = past.div_euclid(4) - past.div_euclid(100) + past.div_euclid(400);
    // 719_162 days lie between 0001-01-01 and 1970-01-01.
    past * 365 + leap_days - 719_162
}

fn days_before(year: i64, month: i64, day: i64) -> i64 {
    let months: i64 = (1..month).map(|month| days_in_month(year, month)).sum();
    days_before_year(year) + months + day - 1
}

/// Returns all days of the month that contains a day. Days are counted from 1970-01-01.
#[must_use]
pub fn days_of_month(day: i64) -> std::ops::Range<i64> {
    let (year, month, day_of_month) = date_of(day);
    let first = day - (day_of_month - 1);
    first..first + days_in_month(year, month)
}

fn date_of(days: i64) -> (i64, i64, i64) {
    // This estimate from the mean length of a year is off by at most 1.
    let mut year = 1970 + (days * 400).div_euclid(146_097);
    while days < days_before_year(year) {
        year -= 1;
    }
    while days >= days_before_year(year + 1) {
        year += 1;
    }
    let mut left = days - days_before_year(year);
    let mut month = 1;
    while left >= days_in_month(year, month) {
        left -= days_in_month(year, month);
        month += 1;
    }
    (year, month, left + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn known_times_are_parsed_and_printed() {
        for (text, ms, printed) in [
            ("1970-01-01T00:00:00Z", 0, "1970-01-01T00:00:00.000Z"),
            ("2000-02-29T12:34:56.7Z", 951_827_696_700, "2000-02-29T12:34:56.700Z"),
            ("2026-01-01t01:30:00.123999+01:30", 1_767_225_600_123, "2026-01-01T00:00:00.123Z"),
            ("1969-12-31T23:59:59.999z", -1, "1969-12-31T23:59:59.999Z"),
            ("2016-12-31T23:59:60Z", 1_483_228_800_000, "2017-01-01T00:00:00.000Z"),
            ("0000-01-01T00:00:00Z", FIRST_MS, "0000-01-01T00:00:00.000Z"),
            ("9999-12-31T23:59:59.999Z", LAST_MS, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(parse(text), Some(ms), "{text}");
            assert_eq!(print(ms), printed);
        }
    }

    #[test]
    fn spellings_with_one_meaning_give_the_same_time() {
        for text in [
            " 2026-03-01 10:00:00Z\r\n",
            "2026-03-01T10:00Z",
            "2026-03-01T10:00:00,000+0000",
            "2026-03-01 11:00:00+01",
            "2026-03-01T15:30:00 05:30",
            "2026-03-01 10:00:00 UTC",
            "2026-03-01 11:00:00.000000 +0100 CET",
            "2026-03-01T11:00+01:00[Europe/Berlin]",
            "2026/3/1 5:00 -05:00",
            "20260301T100000Z",
            "Sun, 01 Mar 2026 10:00:00 GMT",
            "Sun Mar 01 2026 11:00:00 GMT+0100 (Central European Standard Time)",
            "Sun Mar  1 10:00:00 AM UTC 2026",
            "Sun Mar 1 11:00:00 2026 +0100",
            "March 1, 2026, 7:00 PM +09:00",
            "01/Mar/2026:10:00:00 +0000",
            "2026-03-01 07:00:00 -0300 -03",
            "2026-03-01 11:00 GMT+1",
            "2026-03-01 15:30 GMT+5:30",
            "March 1, 2026 at 10:00:00 AM UTC",
            "March 1, 2026, 7:00\u{202f}PM GMT+9",
            "01.03.2026 10:00 UTC",
            "1.3.2026, 11:00:00 +01:00",
        ] {
            assert_eq!(parse(text).map(print).as_deref(), Some("2026-03-01T10:00:00.000Z"), "{text}");
        }
    }

    #[test]
    fn invalid_times_are_refused() {
        for text in [
            "",
            "2026",
            "2026-01-01",
            "01/02/2026 00:00:00Z",
            "2026-01-01 00:00:00 CST",
            "2026-01-01 10:00 11:00",
            "2026-01-01 10:00 -0300 -04",
            "03.14.2026 10:00 UTC",
            "2026-01-01 13:00 PM UTC",
            "1 Mar 26 10:00 GMT",
            "2026-01-01T00:00:00",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00+1:00",
            "2026-01-01T00:00:00+24:00",
            "2026-13-01T00:00:00Z",
            "2026-02-29T00:00:00Z",
            "1900-02-29T00:00:00Z",
            "2026-01-00T00:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-01-01T00:60:00Z",
            "2026-01-01T00:00:61Z",
            "2026-01-01T00:00:00Zx",
            "+026-01-01T00:00:00Z",
            "0000-01-01T00:00:00+00:01",
            "9999-12-31T23:59:00-00:01",
            "２０２６-01-01T00:00:00Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn times_outside_the_valid_years_print_as_the_nearest() {
        assert_eq!(print(i64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(print(i64::MIN), "0000-01-01T00:00:00.000Z");
    }

    proptest! {
        #[test]
        fn every_valid_time_is_parsed_as_printed(ms in FIRST_MS..=LAST_MS) {
            prop_assert_eq!(parse(&print(ms)), Some(ms));
        }

        #[test]
        fn random_text_never_panics(text in ".{0,40}") {
            let _ = parse(&text);
        }
    }
}
