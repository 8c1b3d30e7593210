//! What a node can do. Each end names its set in the greeting, and a session uses what both have. A node that can do less than
//! version 0.7 is refused.

/// What a node that is too old is told when its connection is closed. That node writes the reason into its own log.
pub const TOO_OLD_REASON: &str = "version 0.6 and earlier are not supported; upgrade through 0.7";

/// Returns whether a node that reports a version such as `0.6.1+purge` would be refused. False if the version is unknown.
#[must_use]
pub fn is_too_old(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|version| version < (0, 7))
}

/// A set of capabilities, one bit for each. A node ignores the bits that it does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities(pub(super) u64);

impl Capabilities {
    /// The 22 bits of version 0.7, which every peer must have. We must also name them all, because 0.7 turns off each feature whose
    /// bit is missing.
    pub const BASELINE: Self = Self(0x1e5f_f71f);
    /// All that this version has. A new capability takes a bit from 29 on.
    pub const ALL: Self = Self::BASELINE;

    /// Returns whether this set has all of another one.
    #[must_use]
    pub fn has(self, other: Self) -> bool {
        self.and(other) == other
    }

    /// Returns what both sets have.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_before_0_7_are_too_old() {
        for version in ["0.1.0", "0.4.12+cutoff+purge", "0.6.0"] {
            assert!(is_too_old(version), "{version}");
        }
        for version in
            ["0.7.0+cutoff+purge", "0.7.0-rc.1", "0.10.0", "1.0.0", "unknown", "", env!("CARGO_PKG_VERSION")]
        {
            assert!(!is_too_old(version), "{version}");
        }
    }
}
