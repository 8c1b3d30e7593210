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
        let list = self.member_list();
        let topology = self.topology();
        let fleet = self.reported_fleet();
        let nodes = topology.nodes.iter().filter(|node| !node.is_self && !list.is_revoked(node.node));
        let leaves =
            fleet.iter().filter(|leaf| leaf.version.is_some() && list.invitation(leaf.key).is_some());
        let all = nodes
            .map(|node| (node.node, &node.name, &node.features))
            .chain(leaves.map(|leaf| (leaf.key, &leaf.name, &leaf.features)));
        let older = all.filter(|(key, _, words)| !words.iter().any(|word| word == feature) && is_meant(*key));
        Vec::from_iter(older.map(|(_, name, _)| name.clone()).collect::<BTreeSet<_>>())
    }

    /// Returns the known nodes and leaves that can have documents of a collection, and would keep the purged ones.
    pub(crate) fn nodes_without_markers(&self, collection: &str) -> Vec<NodeName> {
        let list = self.member_list();
        let views = Arc::clone(&self.shared.peers.borrow());
        let may_have = |rights: &MemberRights| rights.may_read(collection) || rights.may_write(collection);
        let is_shared = |view: &PeerView| {
            view.compared.has_part(collection) || view.withheld.iter().any(|name| name == collection)
        };
        self.nodes_without(PURGE_FEATURE, |key| {
            list.invitation(key).is_none_or(|record| may_have(record.rights()))
                && views.iter().find(|view| view.peer == key).is_none_or(is_shared)
        })
    }
}
