//! The faults and features that the runs of a fleet must exercise.

/// Something that has taken effect in a run. A step that was drawn but has changed nothing doesn't count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// A fault has killed a running node.
    Crash,
    /// The power has failed between two commits of one turn of the writer, or right after them.
    PowerCut,
    /// A disk has rejected a write for lack of space.
    FullDisk,
    /// A hub has lost a write when it got another disk.
    HubRestore,
    /// A device has lost a write when it got another disk.
    DeviceRestore,
    /// A connection has timed out because its link was down.
    Partition,
    /// A row has been hidden at its deadline.
    Expiry,
    /// A client's delete was committed.
    Delete,
    /// A node has merged two versions of a document, of which neither included the other.
    Divergence,
    /// A device has written a document that it may not read.
    WriteOnly,
    /// A leaf has hung up to sleep.
    Sleep,
    /// A device has written a row while its clock was behind because it had stood still.
    StoppedClock,
    /// A device has written a row while its clock was behind because it had started in 1970.
    ForgottenClock,
    /// A leaf has received a new invitation from its group.
    Renewal,
    /// A purge marker was committed.
    Purge,
}

impl Feature {
    /// All features.
    pub const ALL: [Self; 15] = [
        Self::Crash,
        Self::PowerCut,
        Self::FullDisk,
        Self::HubRestore,
        Self::DeviceRestore,
        Self::Partition,
        Self::Expiry,
        Self::Delete,
        Self::Divergence,
        Self::WriteOnly,
        Self::Sleep,
        Self::StoppedClock,
        Self::ForgottenClock,
        Self::Renewal,
        Self::Purge,
    ];
}
