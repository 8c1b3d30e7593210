//! The warnings in the report of a leaf.

/// A state of a device that needs an operator.
// The numbers are bits in reports, like `LeafWarnings::DOCUMENTS_WAIT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeafWarning {
    /// Two processes are running with the device's invitation.
    Duplicate = 1,
    /// The device has used up its quota on the hub.
    OverShare = 2,
    /// The device's software is too old, so this hub refuses it.
    NeedsUpgrade = 4,
    /// The device has no group, and the secret that signed its invitation has been retired, or is about to
    /// be.
    NeedsInvitation = 8,
    /// The device's store is full or failing, so its applications cannot write.
    RefusesWrites = 32,
    /// The device has writes that no hub has confirmed, and that its invitation no longer allows it to send.
    StrandedWrites = 64,
    /// The device has not yet connected with its group's current permissions and hubs.
    Outdated = 128,
    /// The device is in a group, and has not yet connected with the newest secret.
    NotRenewed = 256,
    /// The device has its group's current addresses, but could not reach any of them.
    HubsUnreached = 512,
    /// The device was invited into a group, but the hubs have lost the record of which group.
    GroupLost = 1024,
}

impl LeafWarning {
    /// All warnings.
    pub const ALL: &[Self] = &[
        Self::Duplicate,
        Self::OverShare,
        Self::NeedsUpgrade,
        Self::NeedsInvitation,
        Self::RefusesWrites,
        Self::StrandedWrites,
        Self::Outdated,
        Self::NotRenewed,
        Self::HubsUnreached,
        Self::GroupLost,
    ];

    /// Returns the name used in the HTTP API and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Duplicate => "duplicate",
            Self::OverShare => "over_share",
            Self::NeedsUpgrade => "needs_upgrade",
            Self::NeedsInvitation => "needs_invitation",
            Self::RefusesWrites => "refuses_writes",
            Self::StrandedWrites => "stranded_writes",
            Self::Outdated => "outdated",
            Self::NotRenewed => "not_renewed",
            Self::HubsUnreached => "hubs_unreached",
            Self::GroupLost => "group_lost",
        }
    }

    /// Returns the cause and what to do about it, in human-readable form.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::Duplicate => "two processes run with its invitation; revoke it, and invite each device",
            Self::OverShare => "its writes wait, because it has used up its share of the hub",
            Self::NeedsUpgrade => "its version is too old to sync with this hub; upgrade it to 0.7 or later",
            Self::NeedsInvitation => {
                "the secret has changed; add it to a group, invite it again, or revoke it"
            }
            Self::RefusesWrites => "its store is full or fails, so its applications cannot write",
            Self::StrandedWrites => {
                "it may have the only copy of some writes; give it the right to write them again"
            }
            Self::Outdated => "it gets the present settings of its group when it connects",
            Self::NotRenewed => "the secret has changed; it gets the new one when it connects",
            Self::HubsUnreached => {
                "no address of its group has worked for it; keep its old hub, and check the addresses"
            }
            Self::GroupLost => {
                "the hubs have lost its place in a group, so it keeps the rights of its invitation; use `group add`"
            }
        }
    }
}

/// A set of warnings. A hub passes on those of newer versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeafWarnings(pub(super) u64);

impl LeafWarnings {
    /// A bit that operators do not see.
    const DOCUMENTS_WAIT: u64 = 16;
    /// Not a [`LeafWarning`], because every upload sets it for a moment.
    const FILES_MISSING: u64 = 1 << 13;

    /// Returns whether a hub has made documents wait on the leaf, for its share or a lost setting, and may still lack them.
    #[must_use]
    pub fn do_documents_wait(self) -> bool {
        self.0 & Self::DOCUMENTS_WAIT != 0
    }

    pub(crate) fn note_waiting_documents(&mut self) {
        self.0 |= Self::DOCUMENTS_WAIT;
    }

    /// Returns whether the hub of the leaf still waits for one of its files.
    #[must_use]
    pub fn are_files_missing(self) -> bool {
        self.0 & Self::FILES_MISSING != 0
    }

    pub(crate) fn set_files_missing(&mut self, applies: bool) {
        self.0 = if applies { self.0 | Self::FILES_MISSING } else { self.0 & !Self::FILES_MISSING };
    }

    /// Adds or removes a warning.
    pub fn set(&mut self, warning: LeafWarning, applies: bool) {
        self.0 = if applies { self.0 | warning as u64 } else { self.0 & !(warning as u64) };
    }

    /// Returns whether the set has a warning.
    #[must_use]
    pub fn has(self, warning: LeafWarning) -> bool {
        self.0 & warning as u64 != 0
    }

    /// Returns the warnings that this version knows.
    pub fn iter(self) -> impl Iterator<Item = LeafWarning> {
        LeafWarning::ALL.iter().copied().filter(move |warning| self.has(*warning))
    }
}
