//! Computes the sites of a formation, and the links between them, from the records of all nodes.
//!
//! A site is a group of nodes that near links join. Only links that are up at both ends count.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::{LinkKind, LinkPurpose, LinkReport, Members, NodeRecord};
use crate::id::{Distance, EndpointId, NodeName};

/// The sites of the formation, as one node sees them.
#[derive(Debug, Default)]
pub(crate) struct SiteMap {
    nodes: BTreeMap<EndpointId, Location>,
    /// For each pair of sites, the far link with the smallest ids.
    crossings: BTreeMap<(usize, usize), (EndpointId, EndpointId)>,
    /// The peers at the end of those bridges of this node that other links make unnecessary.
    pub(crate) spare_bridges: BTreeSet<EndpointId>,
    /// Number of other nodes that are reachable without the links of gateways.
    pub(crate) members_count: usize,
    /// Number of nodes that dial a missing site before this node does.
    pub(crate) rank: usize,
}

#[derive(Debug, Clone, Copy)]
struct Location {
    site: usize,
    site_size: usize,
    is_reached: bool,
}

/// A node to which a connected peer has a link.
#[derive(Debug)]
pub(crate) struct Introduction {
    pub(crate) peer: EndpointId,
    pub(crate) name: NodeName,
    /// `None` if the link uses a relay.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) distance: Distance,
}

/// A link that is up, between two nodes that are numbered in the order of their ids.
type Edge = (usize, usize, LinkKind);

/// Groups of numbered nodes (union-find). Holds the parent of each node.
struct Groups(Vec<usize>);

impl Groups {
    fn new(count: usize, edges: &[Edge], joins: impl Fn(LinkKind) -> bool) -> Self {
        let mut groups = Self((0..count).collect());
        edges.iter().filter(|(.., kind)| joins(*kind)).for_each(|(a, b, _)| _ = groups.join(*a, *b));
        groups
    }

    fn of(&mut self, mut node: usize) -> usize {
        while self.0[node] != node {
            self.0[node] = self.0[self.0[node]];
            node = self.0[node];
        }
        node
    }

    /// Joins the groups of two nodes. Returns `false` if they were in one group already.
    fn join(&mut self, a: usize, b: usize) -> bool {
        let (a, b) = ordered(self.of(a), self.of(b));
        self.0[b] = a;
        a != b
    }

    /// Returns the group of each node.
    fn numbers(mut self) -> Vec<usize> {
        (0..self.0.len()).map(|node| self.of(node)).collect()
    }
}

fn ordered<T: Ord>(a: T, b: T) -> (T, T) {
    if a <= b { (a, b) } else { (b, a) }
}

impl SiteMap {
    pub(crate) fn new(members: &Members, me: EndpointId) -> Self {
        let records: Vec<&NodeRecord> = members.nodes.values().map(|member| member.record()).collect();
        let number = |id| records.binary_search_by_key(&id, |record| record.origin).ok();
        let Some(me) = number(me) else { return Self::default() };
        let mut edges: Vec<Edge> = Vec::new();
        for (a, record) in records.iter().enumerate() {
            for (peer, _, kind) in members.links_up(record) {
                edges.extend(number(peer.origin).map(|b| (a.min(b), a.max(b), kind)));
            }
        }
        edges.sort_unstable_by_key(|(a, b, _)| (*a, *b));
        edges.dedup();
        let groups = |joins: fn(LinkKind) -> bool| Groups::new(records.len(), &edges, joins);
        let sites = groups(|kind| kind.distance == Distance::Near).numbers();
        let formations = groups(|kind| kind.purpose < LinkPurpose::Gateway).numbers();
        let synced = groups(|kind| kind.purpose < LinkPurpose::Scoped).numbers();
        let own = edges.iter().filter(|(a, b, _)| *a == me || *b == me).flat_map(|(a, b, _)| [*a, *b]);
        let reached: BTreeSet<usize> = own.chain([me]).map(|node| synced[node]).collect();
        // A link of unknown distance may join two sites, and gossip can drop it at any time, so it replaces no bridge.
        let mut joined = groups(|kind| {
            kind.distance != Distance::Unknown
                && matches!(kind.purpose, LinkPurpose::Open | LinkPurpose::Gateway)
        });

        let mut map = Self::default();
        for (a, b, kind) in edges.iter().copied() {
            let peer = [(a, b), (b, a)].into_iter().find(|(end, _)| *end == me).map(|(_, peer)| peer);
            if kind.distance == Distance::Far {
                map.crossings
                    .entry(ordered(sites[a], sites[b]))
                    .or_insert((records[a].origin, records[b].origin));
            }
            // All nodes take the bridges in the same order, so they keep the same spanning tree.
            if kind.purpose == LinkPurpose::Bridge && !joined.join(a, b) {
                map.spare_bridges.extend(peer.map(|peer| records[peer].origin));
            }
        }
        let mut sizes = vec![0; records.len()];
        sites.iter().for_each(|site| sizes[*site] += 1);
        let turn = |node: usize| (std::cmp::Reverse(sizes[sites[node]]), node);
        for (node, record) in records.iter().enumerate() {
            let site = sites[node];
            let is_member = node != me && formations[node] == formations[me];
            map.members_count += usize::from(is_member);
            map.rank += usize::from(is_member && turn(node) < turn(me));
            let is_reached = reached.contains(&synced[node]);
            map.nodes.insert(record.origin, Location { site, site_size: sizes[site], is_reached });
        }
        map
    }

    pub(crate) fn has_far_links(&self) -> bool {
        !self.crossings.is_empty()
    }

    /// Returns whether documents of this node can get to `node`. Only the first link on the way may have a scope.
    pub(crate) fn is_reached(&self, node: EndpointId) -> bool {
        self.nodes.get(&node).is_some_and(|location| location.is_reached)
    }

    /// Returns the number of nodes in the site of `node`; 0 without a record of it.
    pub(crate) fn site_size(&self, node: EndpointId) -> usize {
        self.nodes.get(&node).map_or(0, |location| location.site_size)
    }

    fn sites(&self, a: EndpointId, b: EndpointId) -> Option<(usize, usize)> {
        Some(ordered(self.nodes.get(&a)?.site, self.nodes.get(&b)?.site))
    }

    pub(crate) fn is_one_site(&self, a: EndpointId, b: EndpointId) -> bool {
        self.sites(a, b).is_some_and(|(a, b)| a == b)
    }

    /// Returns whether the far link from `me` to `peer` is the way on which records of `origin` get into the peer's site.
    pub(crate) fn carries(&self, me: EndpointId, peer: EndpointId, origin: EndpointId) -> bool {
        let crossing = |from| self.crossings.get(&self.sites(from, peer)?);
        crossing(me).is_none_or(|smallest| ordered(me, peer) <= *smallest)
            && !self.is_one_site(origin, peer)
            && (self.is_one_site(origin, me) || crossing(origin).is_none())
    }
}

impl Members {
    /// Returns the links of a node that are up: the record of the peer, the node's report, and the kind according to both ends.
    fn links_up<'a>(
        &'a self,
        record: &'a NodeRecord,
    ) -> impl Iterator<Item = (&'a NodeRecord, &'a LinkReport, LinkKind)> {
        record.links.iter().filter(|link| record.is_here && !link.is_silent).filter_map(|link| {
            let peer = self.nodes.get(self.tags.get(&link.peer)?)?.record();
            let back = peer.link(record.origin.tag()).or(peer.has_more_links().then_some(link))?;
            let kind = LinkKind {
                distance: link.kind.distance.max(back.kind.distance),
                purpose: link.kind.purpose.max(back.kind.purpose),
            };
            (peer.is_here && !back.is_silent).then_some((peer, link, kind))
        })
    }

    /// Returns the peers of the peers of `me`, within its cluster. Leaves out links that have a scope or can have one, because a
    /// direct connection would bypass the scope.
    pub(crate) fn introductions(&self, me: EndpointId) -> Vec<Introduction> {
        let Some(own) = self.latest(me) else { return Vec::new() };
        let is_open =
            |kind: LinkKind| kind.distance != Distance::Unknown && kind.purpose < LinkPurpose::Gateway;
        let is_loopback = |link: &LinkReport| link.measure.address.is_some_and(|at| at.ip().is_loopback());
        let mut found = BTreeMap::new();
        for (between, first, _) in self.links_up(own).filter(|(.., kind)| is_open(*kind)) {
            for (record, second, _) in self.links_up(between).filter(|(.., kind)| is_open(*kind)) {
                if record.origin == me || cluster(&record.name) != cluster(&own.name) {
                    continue;
                }
                // A loopback address means the machine of the peer in between.
                let address = match (second.measure.address, is_loopback(second) && !is_loopback(first)) {
                    (Some(at), true) => {
                        first.measure.address.map(|host| SocketAddr::new(host.ip(), at.port()))
                    }
                    (address, _) => address,
                };
                let distance = first.kind.distance.max(second.kind.distance);
                let new = Introduction { peer: record.origin, name: record.name.clone(), address, distance };
                // A near peer sees the address that this node would see.
                let doubt = (address.is_none(), first.kind.distance);
                if found.get(&new.peer).is_none_or(|(least, _)| doubt < *least) {
                    found.insert(new.peer, (doubt, new));
                }
            }
        }
        found.into_values().map(|(_, introduction)| introduction).collect()
    }
}

fn cluster(name: &NodeName) -> Option<&str> {
    name.as_str().split_once('/').map(|(cluster, _)| cluster)
}
