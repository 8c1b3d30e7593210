//! What a node remembers about the time between two runs.

use serde::{Deserialize, Serialize};

use crate::store::{Store, StoreError};

const NOTE: &str = "clock";

/// All times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredClock {
    /// The last time of the node.
    pub(crate) latest_ms: u64,
    /// The same without unconfirmed jumps; `None` for a new store.
    pub(crate) settled_ms: Option<u64>,
    /// The time after the oldest unconfirmed jump, and the milliseconds for which the jump must still last.
    pub(crate) pending: Option<(u64, u64)>,
    /// The last sequence number and the time before the first write whose date the node has guessed.
    pub(crate) guessed: Option<(u64, u64)>,
}

impl StoredClock {
    /// Longest time between two notes while rows wait for their time, in milliseconds. Each note costs a commit.
    pub(crate) const EVERY_MS: u64 = 600_000;

    /// Reads the note, and completes it with the time of the last change.
    pub(crate) fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let mut changed_ms = 0;
        if let Some(last) = store.changes_since(store.last_seq()?.saturating_sub(1), 1)?.first() {
            changed_ms = store.record(&last.doc)?.map_or(0, |record| record.changed_ms);
        }
        let noted: Self = serde_json::from_str(&store.note(NOTE)?).unwrap_or_default();
        let latest_ms = noted.latest_ms.max(changed_ms);
        // A jump gets a note of its own. So a later change shows that the node has run, or that version 0.2 has had the store.
        let run_ms = (latest_ms - noted.latest_ms).min(Self::EVERY_MS);
        let settled_ms = noted.settled_ms.map_or(latest_ms, |ms| ms.saturating_add(run_ms));
        Ok(Self { latest_ms, settled_ms: (latest_ms > 0).then_some(settled_ms), ..noted })
    }

    pub(crate) fn write(&self, store: &dyn Store) -> Result<(), StoreError> {
        // Numbers can always be printed.
        store.set_note(NOTE, &serde_json::to_string(self).unwrap_or_default())
    }
}
