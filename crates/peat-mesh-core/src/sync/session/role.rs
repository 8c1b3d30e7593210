//! The place of a session in the topology: its role, and whether gossip or a standby applies to it.

use crate::id::NodeTag;
use crate::wire::SiteReport;

/// What the ends of a session are to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionRole {
    /// None of them is a leaf.
    Peers,
    /// The peer is a leaf.
    ToLeaf,
    /// This node is a leaf.
    ToHub,
}

/// Whether gossip uses a connection.
#[derive(Debug, Default)]
pub(crate) struct GossipUse {
    /// Whether the connection is permanent or a bridge. Gossip uses neither.
    pub(crate) is_kept: bool,
    /// Whether the peer is an invited device that has dialed from far away, and that discovery does not list. Such a device
    /// usually reaches no other one, so it is no neighbor.
    pub(crate) is_spoke: bool,
    /// Whether both ends use gossip. Then only gossip sends new changes over this connection.
    pub(crate) is_used: bool,
    /// Time since which this node does not need the connection. `None` while the node needs it.
    pub(crate) unneeded_since_ms: Option<u64>,
}

/// The reports of both ends of one session.
#[derive(Debug, Default)]
pub(crate) struct SiteReports {
    pub(crate) mine: Option<SiteReport>,
    pub(crate) theirs: Option<SiteReport>,
    pub(crate) sent_ms: u64,
    /// Time of the peer's last frame.
    pub(crate) heard_ms: u64,
}

impl SiteReports {
    pub(crate) fn are_standby(&self) -> bool {
        [&self.mine, &self.theirs]
            .iter()
            .all(|report| report.as_ref().is_some_and(|report| report.is_standby))
    }

    /// Returns the peers that the other end has reported.
    pub(crate) fn peers(&self) -> &[(NodeTag, u64)] {
        self.theirs.as_ref().map_or(&[], |report| &report.peers)
    }
}
