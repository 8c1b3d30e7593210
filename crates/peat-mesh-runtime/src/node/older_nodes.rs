//! The known nodes and the versions that they run.

use std::collections::BTreeSet;

use peat_mesh_core::{EndpointId, NodeName};

use super::Node;

impl Node {
    /// Returns the known nodes and leaves, reachable or not, that pass a test of their key, their version and the words after it.
    #[expect(dead_code)]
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
}

/// Returns whether a version such as `0.4.1` is before a major and minor number. One that cannot be read is.
#[cfg_attr(not(test), expect(dead_code))]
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
