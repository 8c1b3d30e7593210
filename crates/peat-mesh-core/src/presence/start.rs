//! How far nodes that started empty have come, so that one does not become ready just by being in sync with another.
//!
//! A node publishes its phase as a suffix of the version in its record, as in `0.8.0+searching`.
//! A phase depends only on the node's own peers, so nodes never wait for each other in a circle.

use std::collections::BTreeSet;

use super::{Label, Members, NodeRecord};
use crate::id::{EndpointId, NodeName};

/// How far a node has come since it started empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartPhase {
    /// The node has received no documents, and waits for a peer that may have some.
    Searching,
    /// The node has received a part of the documents.
    Receiving,
    /// The node has what its own peers have, and waits for nodes in an earlier phase.
    Waiting,
    /// The node is ready, or did not have to wait for documents.
    Ready,
}

const SUFFIXES: [(StartPhase, &str); 3] = [
    (StartPhase::Searching, "+searching"),
    (StartPhase::Receiving, "+receiving"),
    (StartPhase::Waiting, "+waiting"),
];

impl Label {
    /// Splits the version in a record into the version of the program and the phase.
    fn split_phase(&self) -> (&str, StartPhase) {
        let found = SUFFIXES.iter().find_map(|(phase, suffix)| Some((self.0.strip_suffix(suffix)?, *phase)));
        found.unwrap_or((self.as_str(), StartPhase::Ready))
    }

    /// Splits a role or a version into its first word and the flags that follow it, each after a `+`.
    pub(super) fn split_flags(&self) -> (Self, Vec<String>) {
        let mut words = self.as_str().split('+');
        let first = words.next().and_then(|word| Self::new(word).ok()).unwrap_or_default();
        (first, words.map(str::to_owned).collect())
    }

    /// Returns this version with another phase.
    pub(crate) fn with_phase(&self, phase: StartPhase) -> Self {
        let suffix = SUFFIXES.iter().find(|(other, _)| *other == phase).map_or("", |(_, suffix)| suffix);
        Self::new(&[self.split_phase().0, suffix].concat()).unwrap_or_else(|_| self.clone())
    }
}

/// Whether the connected peers wait for documents. If several variants apply, the last one counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerStarts {
    /// A connected peer is ready, or no node expects further documents.
    Settled,
    /// The record of a node has not arrived yet.
    Unknown,
    /// This peer, or node behind waiting peers, is in [`StartPhase::Searching`].
    Searching(NodeName),
    /// This peer, or node behind waiting peers, is in [`StartPhase::Receiving`].
    Receiving(NodeName),
}

impl Members {
    /// Returns whether the connected peers of `me` wait for documents. Each of the `peers` comes with its incarnation.
    pub(crate) fn starts(
        &self,
        me: EndpointId,
        peers: impl Iterator<Item = (EndpointId, u64)>,
    ) -> PeerStarts {
        let record = |node: &EndpointId| self.nodes.get(node).map(|member| member.record());
        let phase = |record: &NodeRecord| record.version.split_phase().1;
        let (mut seen, mut open) = (BTreeSet::from([me.tag()]), Vec::new());
        for (peer, incarnation) in peers {
            seen.insert(peer.tag());
            open.push(record(&peer).filter(|record| record.stamp.incarnation == incarnation));
        }
        if open.iter().flatten().any(|record| phase(record) == StartPhase::Ready) {
            return PeerStarts::Settled;
        }
        let mut starts = PeerStarts::Settled;
        while let Some(next) = open.pop() {
            let found = match next.map(|next| (phase(next), next)) {
                None => PeerStarts::Unknown,
                Some((StartPhase::Searching, next)) => PeerStarts::Searching(next.name.clone()),
                Some((StartPhase::Receiving, next)) => PeerStarts::Receiving(next.name.clone()),
                Some((StartPhase::Waiting, next)) => {
                    let links = next.links.iter().filter(|link| seen.insert(link.peer));
                    open.extend(links.map(|link| self.tags.get(&link.peer).and_then(record)));
                    continue;
                }
                Some((StartPhase::Ready, _)) => continue,
            };
            starts = starts.max(found);
        }
        starts
    }
}
