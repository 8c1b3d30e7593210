//! The topology of the formation, as one node sees it.

use std::collections::{BTreeMap, BTreeSet};

use super::reach::Ends;
use super::{Label, Members, PathStats, StartPhase};
use crate::id::{EndpointId, NodeName, NodeTag};

/// The state of a node, as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// The state was not computed yet.
    Unknown,
    /// A chain of links leads to the node.
    Reachable,
    /// No chain of links leads to the node: it is off, or the network is partitioned.
    Unreachable,
    /// The node left with a graceful disconnect.
    Left,
}

impl NodeState {
    /// Returns the state as one word, for logs and JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Reachable => "reachable",
            Self::Unreachable => "unreachable",
            Self::Left => "left",
        }
    }
}

/// The state of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Both ends receive packets.
    Up,
    /// The connection exists, but one end receives nothing.
    Silent,
    /// Only one end reports the link.
    Down,
}

impl LinkState {
    /// Returns the state as one word, for logs and JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Silent => "silent",
            Self::Down => "down",
        }
    }
}

/// All known nodes, sorted by name. Times are milliseconds on the clock of this node, and negative if they are
/// older than this clock.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Topology {
    /// The nodes.
    pub nodes: Vec<NodeView>,
}

/// A node in a [`Topology`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeView {
    /// The id of the node.
    pub node: EndpointId,
    /// The name of the node.
    pub name: NodeName,
    /// The role of the node in the formation.
    pub role: Label,
    /// The ids of the secrets that the node trusts, newest first. Empty if it trusts only one.
    pub secrets: Vec<String>,
    /// The version of the program.
    pub version: Label,
    /// The features that the node reports, as words that follow its version number.
    pub features: Vec<String>,
    /// Whether this is the node that created the topology.
    pub is_self: bool,
    /// The state of the node.
    pub state: NodeState,
    /// When the state began.
    pub since_ms: i64,
    /// When the process of the node started.
    pub started_ms: i64,
    /// When the node last published its state.
    pub spoke_ms: i64,
    /// The links in the last record of the node.
    pub links: Vec<LinkView>,
}

/// A link in a [`Topology`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkView {
    /// The tag of the peer.
    pub tag: NodeTag,
    /// The id and the name of the peer, if it is known.
    pub peer: Option<(EndpointId, NodeName)>,
    /// The state, as both ends report it.
    pub state: LinkState,
    /// What the node measured on this link.
    pub measure: PathStats,
}

impl LinkView {
    fn name(&self) -> (Option<&NodeName>, NodeTag) {
        (self.peer.as_ref().map(|(_, name)| name), self.tag)
    }
}

impl Members {
    /// Returns the formation as `me` sees it. `mine` has the links of `me`, as in [`Members::look`].
    pub(crate) fn topology(&self, me: EndpointId, mine: &BTreeMap<EndpointId, bool>) -> Topology {
        let ends = Ends { me, mine, members: self };
        let view = |(node, held): (&EndpointId, &super::members::Member)| {
            let record = held.record();
            let link = |link: &super::LinkReport| {
                let peer = self.tags.get(&link.peer).and_then(|peer| Some((*peer, self.nodes.get(peer)?)));
                LinkView {
                    tag: link.peer,
                    state: peer.map_or(LinkState::Down, |(peer, _)| ends.link(*node, peer)),
                    peer: peer.map(|(peer, held)| (peer, held.record().name.clone())),
                    measure: link.measure.clone(),
                }
            };
            let mut links: Vec<LinkView> = record.links.iter().map(link).collect();
            links.sort_by(|a, b| a.name().cmp(&b.name()));
            let (role, secrets) = record.role.split_flags();
            let (version, features) = record.version.with_phase(StartPhase::Ready).split_flags();
            NodeView {
                node: *node,
                name: record.name.clone(),
                role,
                secrets,
                version,
                features,
                is_self: *node == me,
                state: held.state,
                since_ms: held.since_ms,
                started_ms: held.made_ms() - record.uptime_ms as i64,
                spoke_ms: held.made_ms(),
                links,
            }
        };
        let mut nodes: Vec<NodeView> = self.nodes.iter().map(view).collect();
        nodes.sort_by(|a, b| (&a.name, a.node).cmp(&(&b.name, b.node)));
        // A node that is back with another key is not missing.
        let is_here = |node: &NodeView| node.state == NodeState::Reachable;
        let here: BTreeSet<NodeName> =
            nodes.iter().filter(|node| is_here(node)).map(|node| node.name.clone()).collect();
        nodes.retain(|node| is_here(node) || node.is_self || !here.contains(&node.name));
        Topology { nodes }
    }
}
