//! Durations as users write them in filters, as a `ttl`, and as the lifetime of a token.

use std::time::Duration;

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
}
