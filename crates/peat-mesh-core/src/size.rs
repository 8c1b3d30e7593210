//! Sizes as users write them in settings.

/// The units and their sizes in bytes, the largest first.
const UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];

/// Returns the bytes of a unit in any case. As in Kubernetes, the final `B` is optional.
pub(crate) fn unit_bytes(unit: &str) -> Option<u64> {
    let is_meant =
        |name: &str| [name, name.trim_end_matches('B')].iter().any(|it| it.eq_ignore_ascii_case(unit));
    UNITS.into_iter().find_map(|(name, bytes)| is_meant(name).then_some(bytes))
}

/// Parses a size such as `20GB`, `512MiB` or `1000000`.
#[must_use]
pub fn parse(text: &str) -> Option<u64> {
    let end = text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    number.parse::<u64>().ok()?.checked_mul(unit_bytes(unit.trim())?)
}

/// Prints bytes in the largest unit that divides them, such as `1500MB`.
#[must_use]
pub fn print(bytes: u64) -> String {
    let (unit, unit_bytes) =
        UNITS.into_iter().find(|(_, unit)| bytes.is_multiple_of(*unit)).unwrap_or(("B", 1));
    format!("{}{unit}", bytes / unit_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_have_units_or_none() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1000", Some(1_000)),
            ("5MB", Some(5_000_000)),
            ("5 mib", Some(5 << 20)),
            ("5Gi", Some(5 << 30)),
            ("20GB", Some(20_000_000_000)),
            ("16000000TiB", Some(16_000_000 << 40)),
            ("99999999TiB", None),
            ("", None),
            ("MB", None),
            ("-5", None),
            ("1.5GB", None),
            ("5 parsecs", None),
        ] {
            assert_eq!(parse(text), expected, "{text:?}");
        }
    }
}
