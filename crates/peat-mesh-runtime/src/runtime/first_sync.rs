//! Remembers that a node has caught up with peers that had no documents for it.
//!
//! Such a node is still empty after a restart. Without the note, it would take itself for new, and serve nobody until it is online again.

use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::sync::{PeerState, PeerView};
use tracing::warn;

use crate::config::Config;
use crate::node::Node;

const NOTE: &str = "first_sync";

/// An empty pod always waits for its peers, because its readiness lets a rollout replace them.
pub(super) fn applies_to(config: &Config) -> bool {
    !config.is_pod() && !config.is_ephemeral
}

pub(super) fn is_noted(store: &dyn Store, config: &Config) -> Result<bool, StoreError> {
    Ok(applies_to(config) && !store.note(NOTE)?.is_empty())
}

/// Writes the note once the node is ready and in sync with a peer. Ends then, or when the node stops.
pub(super) async fn note(node: Node) {
    let mut peers = node.shared().peers.clone();
    let is_met = |view: &PeerView| view.state == PeerState::Connected && view.in_step_at_ms.is_some();
    let noted = async {
        let met = peers.wait_for(|views| views.iter().any(is_met) && node.has_settings()).await.is_ok();
        if met && let Err(cause) = node.read_for_write(|store| store.set_note(NOTE, "done")).await {
            warn!(
                "Cannot note the first sync, so an empty node waits for its peers again after a restart: {cause}"
            );
        }
    };
    node.stopping().run_until_cancelled(noted).await;
}
