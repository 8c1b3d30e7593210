//! The JSON of the topology, and of events of the formation.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use peat_mesh_core::document::print_moment;
use peat_mesh_core::limits;
use peat_mesh_runtime::{Event, LinkView, Node, NodeState, NodeView, PathStats, PeerRef};
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Topology {
    /// The node that responded. All states are as this node sees them.
    node_id: String,
    as_of: String,
    formation: Formation,
    nodes: Vec<KnownNode>,
}

/// Number of nodes in each state.
#[derive(Debug, Default, Serialize, ToSchema)]
struct Formation {
    known: usize,
    reachable: usize,
    unreachable: usize,
    left: usize,
}

#[derive(Debug, Serialize, ToSchema)]
struct KnownNode {
    node_id: String,
    endpoint_id: String,
    /// The part of the name before the slash.
    cluster: Option<String>,
    role: String,
    version: String,
    is_self: bool,
    /// `reachable`, `unreachable` or `left`.
    state: &'static str,
    /// When the node entered this state.
    since: String,
    unreachable_since: Option<String>,
    started_at: String,
    uptime_secs: Option<u64>,
    /// When the node last reported its state.
    reported_at: String,
    links: Vec<LinkReport>,
}

#[derive(Debug, Serialize, ToSchema)]
struct LinkReport {
    /// The name, or the start of the endpoint id while the name is unknown.
    peer: String,
    /// `up`, `silent` or `down`.
    state: &'static str,
    /// `direct` or `relay`.
    path: &'static str,
    #[schema(value_type = Option<String>)]
    address: Option<SocketAddr>,
    rtt_ms: Option<f64>,
    /// Share of lost packets, from 0 to 1.
    loss: f64,
}

impl Topology {
    pub(crate) fn new(node: &Node) -> Self {
        let mut topology = peat_mesh_runtime::Topology::clone(&node.topology());
        measure_now(node, &mut topology.nodes);
        let nodes = &topology.nodes;
        let count = |state| nodes.iter().filter(|node| node.state == state).count();
        Self {
            node_id: node.name().to_string(),
            as_of: moment(node, node.uptime().as_millis() as i64),
            formation: Formation {
                known: nodes.len(),
                reachable: count(NodeState::Reachable),
                unreachable: count(NodeState::Unreachable),
                left: count(NodeState::Left),
            },
            nodes: nodes.iter().map(|view| KnownNode::new(node, view)).collect(),
        }
    }
}

/// Replaces the measurements of this node's links with current ones.
fn measure_now(node: &Node, nodes: &mut [NodeView]) {
    let Some(own) = nodes.iter_mut().find(|node| node.is_self) else { return };
    let now: BTreeMap<_, _> =
        node.peers().into_iter().filter_map(|peer| Some((peer.endpoint_id, peer.path?.measure))).collect();
    for link in &mut own.links {
        let measure = link.peer.as_ref().and_then(|(peer, _)| now.get(peer));
        if let Some(measure) = measure {
            link.measure.clone_from(measure);
        }
    }
}

impl KnownNode {
    fn new(node: &Node, view: &NodeView) -> Self {
        let name = view.name.as_str();
        let is_running = view.state == NodeState::Reachable;
        let uptime_ms = node.uptime().as_millis() as i64 - view.started_ms;
        let since = moment(node, view.since_ms);
        Self {
            node_id: name.to_owned(),
            endpoint_id: view.node.to_string(),
            cluster: name.split_once('/').map(|(cluster, _)| cluster.to_owned()),
            role: view.role.to_string(),
            version: view.version.to_string(),
            is_self: view.is_self,
            state: view.state.as_str(),
            unreachable_since: (view.state == NodeState::Unreachable).then(|| since.clone()),
            since,
            started_at: moment(node, view.started_ms),
            uptime_secs: is_running.then(|| u64::try_from(uptime_ms / 1_000).unwrap_or_default()),
            reported_at: moment(node, view.spoke_ms),
            links: view.links.iter().map(LinkReport::new).collect(),
        }
    }
}

impl LinkReport {
    fn new(view: &LinkView) -> Self {
        let LinkView { tag, peer, state, measure, .. } = view;
        let peer = peer.as_ref().map(|(_, name)| name.to_string());
        Self {
            peer: peer.unwrap_or_else(|| data_encoding::HEXLOWER.encode(&tag.0)),
            state: state.as_str(),
            path: measure.path.as_str(),
            address: measure.address,
            rtt_ms: rtt_ms(measure),
            loss: loss(measure),
        }
    }
}

/// Returns the round-trip time in milliseconds; `None` while it is unknown.
pub(crate) fn rtt_ms(measure: &PathStats) -> Option<f64> {
    (measure.rtt_us > 0).then(|| measure.rtt_us as f64 / 1_000.0)
}

pub(crate) fn loss(measure: &PathStats) -> f64 {
    f64::from(measure.loss_per_mille) / 1_000.0
}

pub(super) fn moment(node: &Node, since_start_ms: i64) -> String {
    print_moment(node.wall_clock_ms(since_start_ms))
}

/// An event of the formation: nodes became reachable or unreachable.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct FormationEvent {
    /// `node`, `partition` or `healed`, on a WebSocket only.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(flatten)]
    body: Body,
    #[serde(skip)]
    name: &'static str,
}

#[derive(Debug, Clone, Serialize, ToSchema)]
#[serde(untagged)]
#[schema(as = Reachability)]
enum Body {
    Node {
        node: String,
        endpoint_id: String,
        state: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        since: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        after_ms: Option<u64>,
    },
    MembershipChange {
        nodes: Vec<String>,
        count: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        since: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        after_ms: Option<u64>,
        reachable: usize,
        unreachable: usize,
    },
}

impl FormationEvent {
    /// Returns `None` for other events.
    pub(crate) fn new(node: &Node, event: &Event) -> Option<Self> {
        let names = |nodes: &[PeerRef]| nodes.iter().map(|node| node.name.to_string()).collect();
        let since = |since_ms: u64| Some(moment(node, i64::try_from(since_ms).unwrap_or(i64::MAX)));
        let one = |node: &PeerRef, state, since, after_ms| {
            let PeerRef { node, name } = node;
            Body::Node { node: name.to_string(), endpoint_id: node.to_string(), state, since, after_ms }
        };
        let (name, body) = match event {
            Event::NodeUnreachable { node, since_ms } => {
                ("node", one(node, NodeState::Unreachable.as_str(), since(*since_ms), None))
            }
            Event::NodeReachable { node, after_ms } => {
                ("node", one(node, NodeState::Reachable.as_str(), None, *after_ms))
            }
            Event::NodeLeft { node } => ("node", one(node, NodeState::Left.as_str(), None, None)),
            Event::Partition { nodes, count, since_ms, reachable, unreachable } => {
                let (count, reachable, unreachable) = (*count, *reachable, *unreachable);
                let (nodes, since) = (names(nodes), since(*since_ms));
                (
                    "partition",
                    Body::MembershipChange { nodes, count, since, after_ms: None, reachable, unreachable },
                )
            }
            Event::Healed { nodes, count, after_ms, reachable, unreachable } => {
                let (count, reachable, unreachable) = (*count, *reachable, *unreachable);
                let (nodes, after_ms) = (names(nodes), Some(*after_ms));
                (
                    "healed",
                    Body::MembershipChange { nodes, count, since: None, after_ms, reachable, unreachable },
                )
            }
            _ => return None,
        };
        Some(Self { kind: None, body, name })
    }

    /// Returns the nodes that are unreachable now, for a client that has missed events.
    pub(crate) fn lost(node: &Node) -> Vec<Self> {
        let topology = node.topology();
        let lost = topology.nodes.iter().filter(|node| node.state == NodeState::Unreachable);
        let event = |view: &NodeView| {
            let body = Body::Node {
                node: view.name.to_string(),
                endpoint_id: view.node.to_string(),
                state: view.state.as_str(),
                since: Some(moment(node, view.since_ms)),
                after_ms: None,
            };
            Self { kind: None, body, name: "node" }
        };
        lost.take(limits::PARTITION_NAMES_MAX).map(event).collect()
    }

    pub(crate) fn typed(self) -> Self {
        Self { kind: Some(self.name), ..self }
    }

    /// Returns the type of the event in SSE.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }
}
