//! Remembers that a node has caught up with peers that had no documents for it.
//!
//! Such a node is still empty after a restart. Without the note, it would take itself for new, and serve nobody until it is online again.

use std::sync::atomic::{AtomicBool, Ordering};

use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::sync::{PeerState, PeerView};
use tracing::warn;

use super::Node;
use crate::config::Config;

const NOTE: &str = "first_sync";

#[derive(Debug, Default)]
pub(crate) struct FirstSyncNote {
    is_due: AtomicBool,
}

impl FirstSyncNote {
    /// `is_new` says that the store has neither documents nor the note.
    pub(crate) fn new(config: &Config, is_new: bool) -> Self {
        Self { is_due: AtomicBool::new(is_new && applies_to(config)) }
    }

    pub(crate) fn exists(store: &dyn Store, config: &Config) -> Result<bool, StoreError> {
        Ok(applies_to(config) && !store.note(NOTE)?.is_empty())
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_due.load(Ordering::Acquire)
    }
}

/// An empty pod always waits for its peers, because its readiness lets a rollout replace them.
fn applies_to(config: &Config) -> bool {
    !config.is_pod() && !config.is_ephemeral
}

impl Node {
    /// Writes the note once the node is ready and in sync with a peer. Ends then, or when the node stops.
    pub(crate) async fn note_first_sync_when_met(self) {
        let mut peers = self.shared.peers.clone();
        let is_met = |view: &PeerView| view.state == PeerState::Connected && view.in_step_at_ms.is_some();
        let noted = async {
            if peers.wait_for(|views| views.iter().any(is_met) && self.has_settings()).await.is_ok() {
                self.note_first_sync().await;
            }
        };
        self.stopping().run_until_cancelled(noted).await;
    }

    /// Writes the note if it is still due.
    pub(super) async fn note_first_sync(&self) {
        if !self.shared.first_sync.is_due() {
            return;
        }
        if let Err(cause) = self.read_for_write(|store| store.set_note(NOTE, "done")).await {
            warn!(
                "Cannot note the first sync, so an empty node waits for its peers again after a restart: {cause}"
            );
        }
        self.shared.first_sync.is_due.store(false, Ordering::Release);
    }
}
