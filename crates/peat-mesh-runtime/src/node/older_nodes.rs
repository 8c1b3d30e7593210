//! The known nodes whose program lacks a feature.

use std::collections::BTreeSet;
use std::sync::Arc;

use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::{EndpointId, NodeName};

use super::Node;

/// The word after its version with which a node says that it applies purge markers.
pub(crate) const PURGE_FEATURE: &str = "purge";

impl Node {
    /// Returns the known nodes and leaves, reachable or not, that do not name a feature after their version.
    pub(super) fn nodes_without(
        &self,
        feature: &str,
        is_meant: impl Fn(EndpointId) -> bool,
    ) -> Vec<NodeName> {
        self.known_nodes(|key, _, words| !words.iter().any(|word| word == feature) && is_meant(key))
    }

    /// Returns the known nodes and leaves, reachable or not, that pass a test of their key, their version and the words after it.
    fn known_nodes(&self, test: impl Fn(EndpointId, &str, &[String]) -> bool) -> Vec<NodeName> {
        let list = self.member_list();
        let topology = self.topology();
        let fleet = self.reported_fleet();
        let nodes = topology.nodes.iter().filter(|node| !node.is_self && !list.is_revoked(node.node));
        let leaves = fleet.iter().filter(|leaf| list.invitation(leaf.key).is_some());
        let all = nodes.map(|node| (node.node, &node.name, node.version.as_str(), &node.features)).chain(
            leaves.filter_map(|leaf| Some((leaf.key, &leaf.name, leaf.version.as_deref()?, &leaf.features))),
        );
        let found = all.filter(|(key, _, version, words)| test(*key, version, words));
        Vec::from_iter(found.map(|(_, name, ..)| name.clone()).collect::<BTreeSet<_>>())
    }

    /// Returns the known nodes and leaves that can have documents of a collection, and would keep the purged ones.
    pub(crate) fn nodes_without_markers(&self, collection: &str) -> Vec<NodeName> {
        let list = self.member_list();
        let views = Arc::clone(&self.shared.peers.borrow());
        let is_shared = |view: &PeerView| {
            view.compared.has_part(collection) || view.withheld.iter().any(|name| name == collection)
        };
        self.nodes_without(PURGE_FEATURE, |key| {
            list.invitation(key).is_none_or(|record| may_have(record.rights(), collection))
                && views.iter().find(|view| view.peer == key).is_none_or(is_shared)
        })
    }

    /// Returns the known nodes with the secret that know no groups.
    pub(super) fn hubs_before_0_5(&self) -> Vec<NodeName> {
        let list = self.member_list();
        self.known_nodes(|key, version, _| is_before(version, [0, 5]) && list.invitation(key).is_none())
    }

    /// Returns the known nodes and leaves that may have documents of a collection, and run a version before `first`.
    pub(crate) fn nodes_before(&self, first: [u32; 2], collection: &str) -> Vec<NodeName> {
        self.nodes_between(None, first, collection)
    }

    /// Works like [`nodes_before`](Self::nodes_before), without the nodes that run a version before `oldest`.
    pub(crate) fn nodes_between(
        &self,
        oldest: Option<[u32; 2]>,
        first: [u32; 2],
        collection: &str,
    ) -> Vec<NodeName> {
        let list = self.member_list();
        // By the number, because the label of the version has hardly room for another word.
        self.known_nodes(|key, version, _| {
            is_before(version, first)
                && oldest.is_none_or(|oldest| !is_before(version, oldest))
                && list.invitation(key).is_none_or(|record| may_have(record.rights(), collection))
        })
    }
}

fn may_have(rights: &MemberRights, collection: &str) -> bool {
    rights.may_read(collection) || rights.may_write(collection)
}

/// Returns whether a version such as `0.4.1` is before a major and minor number. One that cannot be read is.
pub(super) fn is_before(version: &str, first: [u32; 2]) -> bool {
    version.split('.').map_while(|number| number.parse::<u32>().ok()).lt(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_their_numbers() {
        for version in ["0.1.0", "0.4.12", "unknown", ""] {
            assert!(is_before(version, [0, 5]), "{version}");
        }
        for version in ["0.5.0", "0.5.0-rc.1", "0.10.0", "1.0.0", env!("CARGO_PKG_VERSION")] {
            assert!(!is_before(version, [0, 5]), "{version}");
        }
    }
}
