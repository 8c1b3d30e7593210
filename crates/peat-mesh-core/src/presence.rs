//! Presence: every node publishes one small [`NodeRecord`] about itself. Nodes keep only the newest record of each
//! node.
//!
//! A record has the name, role, version and connections of its node. Nodes forward records to each other (see
//! `sync/topology/presence.rs`). From the links in all records, a [`Members`] computes which nodes are reachable. Presence is
//! never written to disk and never decides about documents.

mod members;
mod reach;
mod sites;
mod start;
#[cfg(test)]
mod tests;
mod view;

use std::fmt;
use std::net::SocketAddr;

pub(crate) use members::MembershipChange;
pub use members::{Members, Offer};
pub(crate) use sites::{Introduction, SiteMap};
pub use start::{PeerStarts, StartPhase};
pub use view::{LinkState, LinkView, NodeState, NodeView, Topology};

use crate::id::{Distance, EndpointId, NodeName, NodeTag};
use crate::limits;

/// What a node publishes about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRecord {
    /// The node that published the record.
    pub origin: EndpointId,
    /// The name of the node, with its cluster before the slash.
    pub name: NodeName,
    /// The role of the node in the formation: `node` or `gateway`. During a change of the secret, the ids of all
    /// trusted secrets follow, each after a `+`.
    pub role: Label,
    /// The version of the program, and the [`StartPhase`] as its suffix.
    pub version: Label,
    /// The version of the record. Of two records of a node, the one with the greater stamp is newer.
    pub stamp: RecordVersion,
    /// `false` after a graceful disconnect of the node.
    pub is_here: bool,
    /// The age of the record, in milliseconds. A node that forwards the record adds the time since it arrived, so
    /// clocks of different nodes are never compared.
    pub age_ms: u64,
    /// How long the node had been running when it created the record, in milliseconds.
    pub uptime_ms: u64,
    /// The number of links of the node. Greater than the number of listed links if there are very many.
    pub links_total: u64,
    /// The links of the node, sorted by tag.
    pub links: Vec<LinkReport>,
}

impl NodeRecord {
    /// Returns the link to `peer`, if it is listed.
    #[must_use]
    pub fn link(&self, peer: NodeTag) -> Option<&LinkReport> {
        let at = self.links.binary_search_by_key(&peer, |link| link.peer).ok()?;
        self.links.get(at)
    }

    /// Returns whether the node has links that are not listed.
    #[must_use]
    pub fn has_more_links(&self) -> bool {
        self.links_total > self.links.len() as u64
    }

    /// Returns whether both records have the same content. Ignores times and sequence numbers.
    pub(crate) fn says_the_same(&self, other: &Self) -> bool {
        let Self { origin, name, role, version, stamp, is_here, links_total, links, .. } = self;
        *origin == other.origin
            && *name == other.name
            && *role == other.role
            && *version == other.version
            && stamp.incarnation == other.stamp.incarnation
            && *is_here == other.is_here
            && *links_total == other.links_total
            && *links == other.links
    }
}

/// The version of a record: sorts the records of one node, first by run of the process, then within the run.
///
/// The epoch is the wall clock at the start of the run. This clock can go backwards between runs, for example on a
/// machine without a battery. So a node that receives a greater stamp under its own id publishes a new record with
/// a higher epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordVersion {
    /// Milliseconds since 1970 at the start of the run, or a higher number.
    pub epoch: u64,
    /// The random number of the run, as in [`Hello`](crate::wire::Hello).
    pub incarnation: u64,
    /// Counts the records of a run.
    pub sequence: u64,
}

/// A connection, as the node at one end reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkReport {
    /// The node at the other end.
    pub peer: NodeTag,
    /// Whether the connection exists, but nothing arrives from the peer.
    pub is_silent: bool,
    /// Path and quality of the connection.
    pub measure: PathStats,
    /// Distance and purpose. The default if the record doesn't state them.
    pub kind: LinkKind,
}

/// The distance and the purpose of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkKind {
    /// The distance on which both ends have agreed.
    pub distance: Distance,
    /// The purpose. If the ends report different ones, the greater one counts.
    pub purpose: LinkPurpose,
}

/// Why a link exists, and what crosses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum LinkPurpose {
    /// A link of a full mesh, or between neighbors.
    #[default]
    Open,
    /// A link between two sites of a large formation, which the nodes have chosen.
    Bridge,
    /// A permanent link, which an operator has configured.
    Gateway,
    /// A link that only some collections cross.
    Scoped,
}

/// The kind of path to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum PathKind {
    /// Not known yet.
    #[default]
    Unknown = 0,
    /// Directly, without a relay.
    Direct = 1,
    /// Through a relay.
    Relay = 2,
}

impl PathKind {
    /// Returns the kind as one word, for logs and JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Direct => "direct",
            Self::Relay => "relay",
        }
    }
}

/// Path, round-trip time and packet loss of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PathStats {
    /// The kind of path.
    pub path: PathKind,
    /// The address of the peer, on a direct path.
    pub address: Option<SocketAddr>,
    /// The round-trip time, in microseconds. 0 means unknown.
    pub rtt_us: u64,
    /// Lost packets, per 1,000.
    pub loss_per_mille: u16,
}

impl PathStats {
    /// Returns whether the path differs from that in `old`.
    #[must_use]
    pub fn is_another_path(&self, old: &Self) -> bool {
        self.path != old.path || self.address != old.address
    }

    /// Returns whether round-trip time or loss has changed by more than a factor of 2, and by enough to matter.
    #[must_use]
    pub fn is_another_quality(&self, old: &Self) -> bool {
        let differs = |a: u64, b: u64, least: u64| {
            let (low, high) = (a.min(b), a.max(b));
            high > 2 * low && high - low >= least
        };
        let rtt = differs(self.rtt_us, old.rtt_us, limits::RTT_CHANGE_US_MIN);
        let loss = differs(
            self.loss_per_mille.into(),
            old.loss_per_mille.into(),
            limits::LOSS_CHANGE_PER_MILLE_MIN.into(),
        );
        // A round-trip time that becomes known also counts as a change.
        rtt || loss || (old.rtt_us == 0) != (self.rtt_us == 0)
    }
}

/// A short printable word, such as a role or a version.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Label(Box<str>);

/// The error for text that is not a [`Label`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a label has 1 to {} printable ASCII characters and no spaces", limits::LABEL_BYTES_MAX)]
pub struct LabelError;

impl Label {
    /// Creates a label from text.
    ///
    /// # Errors
    /// Fails if the string is empty, too long, or has spaces or other characters that are not printable
    /// ASCII.
    pub fn new(text: &str) -> Result<Self, LabelError> {
        let fits = (1..=limits::LABEL_BYTES_MAX).contains(&text.len());
        if fits && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(Self(text.into()))
        } else {
            Err(LabelError)
        }
    }

    /// Returns the label as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for Label {
    fn default() -> Self {
        Self("unknown".into())
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The identity of this node in one run of the process.
#[derive(Debug, Clone)]
pub struct LocalNode {
    /// The name of this node.
    pub name: NodeName,
    /// The role of this node in the formation.
    pub role: Label,
    /// The version of the program.
    pub version: Label,
    /// The wall clock at the start, in milliseconds since 1970.
    pub epoch: u64,
    /// The random number of this run, as in [`Hello`](crate::wire::Hello).
    pub incarnation: u64,
    /// The start on the clock of the engine, in milliseconds.
    pub started_ms: u64,
}
