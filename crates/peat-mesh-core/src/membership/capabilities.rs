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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capabilities(pub(super) u64);

impl Capabilities {
    /// The set of older nodes.
    pub const NONE: Self = Self(0);
    /// Reads records with prefixes and of leaves, and exchanges reports of leaves. Each node that names capabilities has this one:
    /// the dialer sends the hashes of its member list before it knows the set of its peer.
    pub const LEAVES: Self = Self(1);
    /// Compares collections that cross in one direction by a mirror.
    pub const MIRRORS: Self = Self(1 << 1);
    /// Compresses each block of a far connection with the end of the blocks before it.
    pub const DICTIONARIES: Self = Self(1 << 2);
    /// Exchanges lineages, lets the hub decide what a leaf may only read, and compares each partition in its own direction.
    pub const HUBS_DECIDE: Self = Self(1 << 3);
    /// Applies purge markers. A node without this gets nothing of a collection that has one.
    pub const PURGE: Self = Self(1 << 4);
    /// Sends or reads the delivery receipts of leaves, and reports of leaves that have more than those of version 0.3.
    pub const RECEIPTS: Self = Self(1 << 8);
    /// Tells a leaf to keep its writes while its share of the hub is used up.
    pub const SHARES: Self = Self(1 << 9);
    /// Takes its own values back after a cut of a document that it may only write.
    pub const KEPT: Self = Self(1 << 10);
    /// Tells a device which of its purge markers no known secret has signed, or gives these up.
    pub const UNVERIFIED: Self = Self(1 << 12);
    /// Tells a hub that is starting from one that refuses its leaf, by the code with which it closes the connection.
    pub const STARTING: Self = Self(1 << 13);
    /// Sends or reads the health of a leaf, and reports of leaves that have more than those of version 0.4.
    pub const HEALTH: Self = Self(1 << 14);
    /// Reads the records of groups, and tells or compares the standing of a leaf.
    pub const GROUPS: Self = Self(1 << 15);
    /// Reads the notes about groups, and tries the addresses of a group.
    pub const GROUP_NOTES: Self = Self(1 << 16);
    /// Removes what a leaf may no longer read under the order of an admin, or proves to a leaf that this loses nothing.
    pub const WITHDRAWAL: Self = Self(1 << 17);
    /// Compares some keyspaces only after a leaf has sent its backlog of them.
    pub const BACKLOG: Self = Self(1 << 18);
    /// Tells or reads when a leaf that hangs up comes back, and the sync interval of its group.
    pub const SLEEP: Self = Self(1 << 19);
    /// Sends or reads the host name in the health of a leaf, and its address in a report.
    pub const HOSTS: Self = Self(1 << 20);
    /// Tells a leaf which of its files the hub has lost, or offers these files again.
    pub const LOST_FILES: Self = Self(1 << 22);
    /// Sends or reads what version 0.7 adds to the health and the report of a leaf, such as its data usage and its space forecast.
    pub const USAGE: Self = Self(1 << 25);
    /// Reads the notes with the data budget and the silence limit of a group.
    pub const BUDGETS: Self = Self(1 << 26);
    /// Tells a peer that it must wait with a backlog, or stop sending it, because another peer delivers it.
    pub const TURNS: Self = Self(1 << 27);
    /// Tells a leaf that the store of its hub is full, or keeps writes for that reason.
    pub const FULL_STORES: Self = Self(1 << 28);
    /// The set of version 0.3.
    pub const VERSION_0_3: Self = Self(Self::LEAVES.0 | Self::MIRRORS.0 | Self::DICTIONARIES.0);
    /// The set of version 0.4.
    pub const VERSION_0_4: Self =
        Self(Self::VERSION_0_3.0 | Self::HUBS_DECIDE.0 | Self::PURGE.0 | Self::RECEIPTS.0 | Self::SHARES.0);
    /// The set of version 0.5.
    pub const VERSION_0_5: Self = Self(
        Self::VERSION_0_4.0
            | Self::KEPT.0
            | Self::UNVERIFIED.0
            | Self::STARTING.0
            | Self::HEALTH.0
            | Self::GROUPS.0,
    );
    /// The set of version 0.6.
    pub const VERSION_0_6: Self = Self(
        Self::VERSION_0_5.0
            | Self::GROUP_NOTES.0
            | Self::WITHDRAWAL.0
            | Self::BACKLOG.0
            | Self::SLEEP.0
            | Self::HOSTS.0,
    );
    /// The 22 bits of version 0.7, which every peer must have. We must also name them all, because 0.7 turns off each feature whose
    /// bit is missing.
    pub const BASELINE: Self = Self(0x1e5f_f71f);
    /// All that this version has.
    pub const ALL: Self = Self(
        Self::VERSION_0_6.0
            | Self::LOST_FILES.0
            | Self::USAGE.0
            | Self::BUDGETS.0
            | Self::TURNS.0
            | Self::FULL_STORES.0,
    );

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
