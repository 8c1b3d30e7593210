//! What this node publishes about itself, and log lines for events of the formation.

use std::time::SystemTime;

use peat_mesh_core::NodeName;
use peat_mesh_core::presence::{Label, LocalNode};
use peat_mesh_core::sync::io::{Event, PeerRef};
use tracing::{debug, info, warn};

use crate::config::Config;

/// The version of the program, with the features that a node of 0.7 looks for. Without `+purge`, it rejects the first erasure in a
/// collection. Without `+cutoff`, it warns that this node ignores the revocation of tokens.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+cutoff+purge");

/// Returns the data that this node publishes about itself.
pub(super) fn me(name: &NodeName, config: &Config, incarnation: u64) -> LocalNode {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let secrets = config.secret.ids();
    let suffix = if secrets.len() > 1 { format!("+{}", secrets.join("+")) } else { String::new() };
    LocalNode {
        name: name.clone(),
        role: Label::new(&[role(name, config), &suffix].concat()).unwrap_or_default(),
        version: Label::new(VERSION).unwrap_or_default(),
        epoch: now.as_millis() as u64,
        incarnation,
        started_ms: 0,
    }
}

/// Returns `gateway` if this node connects its own cluster or network to peers elsewhere, and `node` otherwise.
fn role(name: &NodeName, config: &Config) -> &'static str {
    let has_cluster = name.as_str().contains('/');
    let knows_others = config.is_gateway && !config.static_peers.is_empty();
    if knows_others && (config.finds_peers() || has_cluster) { "gateway" } else { "node" }
}

/// Logs an event of the formation.
pub(super) fn tell(event: &Event, now_ms: u64) {
    match event {
        Event::Partition { nodes, count, since_ms, reachable, unreachable } => {
            let secs = now_ms.saturating_sub(*since_ms) as f64 / 1_000.0;
            warn!(
                reachable,
                unreachable,
                "Partition: {} unreachable for {secs:.1} s. Check nodes and network; both sides keep working",
                names(nodes, *count)
            );
        }
        Event::Healed { nodes, count, after_ms, reachable, unreachable } => {
            let secs = *after_ms as f64 / 1_000.0;
            info!(
                reachable,
                unreachable,
                "Partition healed: {} reachable again after {secs:.1} s",
                names(nodes, *count)
            );
        }
        Event::Quarantined { peer, document, reason, bytes } => warn!(
            %peer,
            %document,
            bytes,
            "Quarantined a document from this peer: {reason}. Its other documents still sync, and other peers can \
             send this one. If no other peer has it, check this peer's store and log, and write the document \
             there again"
        ),
        Event::Contradiction { document, author, peer } => warn!(
            "{} has contradicted itself: this node and {peer} have different changes of {document} with the \
             same sequence number. Run `peat-mesh-node repair {document}` on the node whose version is right",
            author.as_ref().map_or("An unknown node", NodeName::as_str)
        ),
        Event::Unsendable { peer, document, reason } => warn!(
            %peer,
            %document,
            "Cannot send a document to this peer: {reason}. All others still sync. If a change is too large, write \
             the document in parts under another name. If the document is corrupt, restore this node's store"
        ),
        Event::NodeLeft { node } => debug!(node = %node.name, "Node left the formation"),
        Event::NodeReachable { node, after_ms: None } => {
            debug!(node = %node.name, "Node known in the formation")
        }
        _ => {}
    }
}

fn names(nodes: &[PeerRef], count: usize) -> String {
    const SHOWN_MAX: usize = 8;
    let shown: Vec<&str> = nodes.iter().take(SHOWN_MAX).map(|node| node.name.as_str()).collect();
    let more = count.saturating_sub(shown.len());
    if more == 0 { shown.join(", ") } else { format!("{} and {more} more", shown.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node of 0.7 takes a peer without these words for one that can neither erase documents nor revoke tokens.
    #[test]
    fn published_version_ends_with_the_features_that_0_7_requires() {
        let label = Label::new(VERSION).unwrap();
        assert_eq!(label.as_str().strip_prefix(env!("CARGO_PKG_VERSION")), Some("+cutoff+purge"));
    }
}
