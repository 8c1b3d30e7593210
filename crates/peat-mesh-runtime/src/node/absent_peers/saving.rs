//! Writes the remembered peers to a note in the store: a new peer immediately, and the times of the last syncs seldom.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use peat_mesh_core::store::Store;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::memory::{NoteUrgency, PROMPT_COUNT_MAX, PeersNote};
use crate::error::WriteError;
use crate::node::Node;
use crate::status::CheckName;
use crate::tasks::spawn_blocking;

const NOTE: &str = "peers";
/// Interval in which the times of the last syncs are saved while documents change. Each note costs a commit.
const BUSY_SAVE_EVERY: Duration = Duration::from_secs(60 * 60);
/// The same while no document changes.
const IDLE_SAVE_EVERY: Duration = Duration::from_secs(24 * 60 * 60);
/// Wait until the next attempt if the store does not accept writes.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Shortest time between two looks at the peers if there are many, because each look takes time for each of them.
const MANY_PEERS_PAUSE: Duration = Duration::from_secs(1);

/// What the store has.
#[derive(Debug)]
pub(super) struct SavedPeers {
    pub(super) note: PeersNote,
    at: Instant,
    /// The last change of a document at that time.
    seq: u64,
}

impl Default for SavedPeers {
    fn default() -> Self {
        Self { note: PeersNote::default(), at: Instant::now(), seq: 0 }
    }
}

impl SavedPeers {
    /// An unreadable note counts as empty, because it must not keep the node from starting.
    pub(super) fn read(store: &dyn Store) -> Self {
        let note = store.note(NOTE).ok().and_then(|text| serde_json::from_str(&text).ok());
        Self { note: note.unwrap_or_default(), seq: store.last_seq().unwrap_or(0), ..Self::default() }
    }
}

/// Why the note is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SaveCause {
    /// The node has a new peer, has forgotten one, or stops.
    Event,
    /// [`BUSY_SAVE_EVERY`] has passed.
    Time,
}

impl Node {
    /// Saves the peers that this node meets, until it stops.
    pub(crate) async fn remember_peers(self) {
        let mut views = self.shared.peers.clone();
        let saving = async {
            let mut checked = Instant::now();
            loop {
                views.mark_unchanged();
                let (_, urgency) = self.peers_note();
                let cause = match urgency {
                    NoteUrgency::Now => Some(SaveCause::Event),
                    _ if checked.elapsed() >= BUSY_SAVE_EVERY => {
                        checked = Instant::now();
                        Some(SaveCause::Time)
                    }
                    _ => None,
                };
                if let Some(cause) = cause
                    && !self.try_saving_peers(cause).await
                {
                    sleep(RETRY_AFTER).await;
                    continue;
                }
                if self.shared.absent_peers.memory().peers.len() >= PROMPT_COUNT_MAX {
                    sleep(MANY_PEERS_PAUSE).await;
                }
                if let Ok(Err(_)) = timeout(BUSY_SAVE_EVERY, views.changed()).await {
                    return;
                }
            }
        };
        self.shared.stopping.run_until_cancelled(saving).await;
    }

    /// Saves the times of the last syncs. Call this after the node has left its peers.
    pub(crate) async fn save_peers_at_stop(&self) {
        self.try_saving_peers(SaveCause::Event).await;
    }

    /// Returns whether the save has succeeded. The check `store` reports a full or broken disk.
    async fn try_saving_peers(&self, cause: SaveCause) -> bool {
        // On a full disk, a note would take space from the reserve that deletes need.
        if self.checks().iter().any(|check| check.name == CheckName::Store && !check.ok) {
            return false;
        }
        let saved = self.save_peers(cause).await;
        saved.inspect_err(|cause| debug!(%cause, "Cannot save the list of peers")).is_ok()
    }

    pub(super) async fn save_peers(&self, cause: SaveCause) -> Result<(), WriteError> {
        let node = self.detached();
        spawn_blocking(move || node.write_peers(cause)).await.map_err(|_| WriteError::Stopped)?
    }

    fn write_peers(&self, cause: SaveCause) -> Result<(), WriteError> {
        let state = &self.shared.absent_peers;
        let _turn = state.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let (note, urgency) = self.peers_note();
        if urgency == NoteUrgency::Saved {
            return Ok(());
        }
        let store = self.shared.store().map_err(|_| WriteError::Stopped)?;
        let seq = store.last_seq().map_err(WriteError::Store)?;
        let is_idle = |saved: &SavedPeers| saved.seq == seq && saved.at.elapsed() < IDLE_SAVE_EVERY;
        if cause == SaveCause::Time && is_idle(&state.saved()) {
            return Ok(());
        }
        // Strings and numbers can always be printed.
        store.set_note(NOTE, &serde_json::to_string(&note).unwrap_or_default()).map_err(WriteError::Store)?;
        debug!(peers = note.peers_count(), "Saved the list of peers");
        *state.saved() = SavedPeers { note, at: Instant::now(), seq };
        Ok(())
    }

    fn peers_note(&self) -> (PeersNote, NoteUrgency) {
        let note = self.observed_peers().note(self.peer_clocks());
        let urgency = note.urgency(&self.shared.absent_peers.saved().note);
        (note, urgency)
    }
}
