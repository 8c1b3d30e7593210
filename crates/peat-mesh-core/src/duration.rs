//! Durations as users write them in filters, as a `ttl`, as the lifetime of a token, and as settings of a group.

use std::time::Duration;

use crate::limits::{SILENCE_LIMIT_MS_MAX, SILENCE_LIMIT_MS_MIN, SYNC_INTERVAL_MS_MAX, SYNC_INTERVAL_MS_MIN};

/// The units and their lengths in milliseconds, the longest first.
pub const UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Parses a duration such as `90s`, `1h30m` or `1.5d`, and rounds it down to milliseconds.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut total_ms = 0.0;
    while !rest.is_empty() {
        let (count, after) = rest.split_at(rest.find(|next: char| !next.is_ascii_digit() && next != '.')?);
        // From the end, so that `ms` is not taken for `m`.
        let (unit, unit_ms) = UNITS.into_iter().rfind(|(unit, _)| after.starts_with(unit))?;
        total_ms += count.parse::<f64>().ok()? * unit_ms as f64;
        rest = &after[unit.len()..];
    }
    // As floats, 4.1 minutes are slightly less than 246 seconds.
    total_ms += 1e-4;
    (!text.is_empty() && total_ms < u64::MAX as f64).then(|| Duration::from_millis(total_ms as u64))
}

/// Prints milliseconds in the longest unit that divides them, such as `90m`.
#[must_use]
pub fn print(ms: u64) -> String {
    let (unit, unit_ms) =
        UNITS.into_iter().find(|(_, unit_ms)| ms.is_multiple_of(*unit_ms)).unwrap_or(("ms", 1));
    format!("{}{unit}", ms / unit_ms)
}

/// Returns the milliseconds of a sync interval.
///
/// # Errors
/// The cause, if the interval is too short or too long.
pub fn check_interval(interval: Duration) -> Result<u64, String> {
    let ms = u64::try_from(interval.as_millis()).ok();
    ms.filter(|ms| (SYNC_INTERVAL_MS_MIN..=SYNC_INTERVAL_MS_MAX).contains(ms)).ok_or_else(|| {
        format!(
            "a sync interval must be from {} to {}",
            print(SYNC_INTERVAL_MS_MIN),
            print(SYNC_INTERVAL_MS_MAX)
        )
    })
}

/// Parses a sync interval. `off` gives `None`.
///
/// # Errors
/// The cause, if the text is no duration, or one that [`check_interval`] refuses.
pub fn parse_interval(text: &str) -> Result<Option<Duration>, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    let interval = parse(text)
        .ok_or("write a number with a unit, such as 30s, 15m or 2h, or `off` to stay connected")?;
    check_interval(interval).map(|_| Some(interval))
}

/// Returns the milliseconds of a silence limit.
///
/// # Errors
/// The cause, if the limit is too short or too long.
pub fn check_silence_limit(limit: Duration) -> Result<u64, String> {
    let ms = u64::try_from(limit.as_millis()).ok();
    ms.filter(|ms| (SILENCE_LIMIT_MS_MIN..=SILENCE_LIMIT_MS_MAX).contains(ms)).ok_or_else(|| {
        format!(
            "a silence limit must be from {} to {}",
            print(SILENCE_LIMIT_MS_MIN),
            print(SILENCE_LIMIT_MS_MAX)
        )
    })
}

/// Parses a silence limit. `default` gives `None`. There is no `off`, which could mean either "never warn" or "no setting".
///
/// # Errors
/// The cause, if the text is not a duration, or is one that [`check_silence_limit`] rejects.
pub fn parse_silence_limit(text: &str) -> Result<Option<Duration>, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("default") {
        return Ok(None);
    }
    let limit = parse(text).ok_or("write a number with a unit, such as 30m, 12h or 14d, or `default`")?;
    check_silence_limit(limit).map(|_| Some(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_sums_of_numbers_with_units() {
        for (text, ms) in [("0s", 0), ("1m5ms", 60_005), ("1h30m", 5_400_000), ("4.1m", 246_000)] {
            assert_eq!(parse(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "5", "h", "1h30", "-1s", "1w", "1 s", "1..5s", "999999999999999d"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn silence_limit_is_the_default_or_within_its_limits() {
        assert_eq!(parse_silence_limit(" Default"), Ok(None));
        assert_eq!(parse_silence_limit("1h30m"), Ok(Some(Duration::from_secs(5_400))));
        for text in ["", "off", "30", "59s", "366d"] {
            assert!(parse_silence_limit(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sync_interval_is_off_or_within_its_limits() {
        assert_eq!(parse_interval(" Off\r"), Ok(None));
        for text in ["10s", "90m", "12h"] {
            assert_eq!(print(parse_interval(text).unwrap().unwrap().as_millis() as u64), text);
        }
        for text in ["", "900", "0s", "9s", "12h1s", "15 min"] {
            assert!(parse_interval(text).is_err(), "{text}");
        }
    }
}
