//! Warns of known nodes that are too old to sync with this one.
//!
//! A node of version 0.7 still syncs with them, and passes on their documents, so nothing else may look wrong here. But they can ignore
//! rules, schemas and erasures, and they are cut off as soon as that node is upgraded.

use std::collections::BTreeSet;
use std::time::Duration;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::is_too_old;
use tokio::time::sleep;
use tracing::warn;

use super::Node;
use super::fleet::invited_leaves;
use crate::error::first_names;

/// Time between a change of the formation and the next check, which visits every leaf.
const CHECK_AFTER: Duration = Duration::from_secs(10);
/// Most names in the warning.
const NAMES_COUNT_MAX: usize = 100;

impl Node {
    /// Logs a warning whenever another such node becomes known. Ends when this node stops.
    pub(crate) async fn warn_of_old_nodes(self) {
        let (mut topology, mut fleet) = (self.shared.topology.clone(), self.shared.fleet.clone());
        let warning = async {
            let mut named = BTreeSet::new();
            while tokio::select! { news = topology.changed() => news, news = fleet.changed() => news }.is_ok()
            {
                sleep(CHECK_AFTER).await;
                topology.mark_unchanged();
                fleet.mark_unchanged();
                let old = self.old_nodes();
                if !old.is_subset(&named) {
                    warn!(
                        "These nodes run version 0.6 or earlier, and cannot sync with this node: {}. Upgrade them through 0.7, as \
                         docs/guides/upgrade.md describes. The commands `fleet` and `topology` show each version",
                        first_names(&old, NAMES_COUNT_MAX)
                    );
                }
                named = old;
            }
        };
        self.stopping().run_until_cancelled(warning).await;
    }

    /// Returns the nodes and leaves that are too old, whether or not they are reachable. Revoked ones don't count.
    fn old_nodes(&self) -> BTreeSet<NodeName> {
        let (list, topology) = (self.member_list(), self.topology());
        let known = self.shared.fleet.borrow().known.clone();
        let nodes = topology
            .nodes
            .iter()
            .filter(|node| is_too_old(node.version.as_str()) && !list.is_revoked(node.node));
        let leaves = invited_leaves(&list).filter(|leaf| known.needs_upgrade(leaf.key()));
        nodes.map(|node| &node.name).chain(leaves.map(|leaf| leaf.name())).cloned().collect()
    }
}
