//! Saves the fingerprints of all documents when the store closes, so that the next start need not read every document.
//!
//! Peers take a row that the fingerprints lack for deleted, so these must never come from another copy of the store. The file names
//! the exact [state](CheckedFile::state) of the closed database, and its last change, because a log can add later ones.
//!
//! ```text
//!  0          8                       48            56
//! +----------+-----------------------+-------------+------------------+--------------------+
//! | magic    | state of the database | last change | the fingerprints | hash of everything |
//! | PMPRINT3 | 40 bytes              | u64         |                  | before, 32 bytes   |
//! +----------+-----------------------+-------------+------------------+--------------------+
//! ```

use std::sync::{Mutex, MutexGuard, PoisonError};

use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::scope::Collections;
use peat_mesh_core::store::{Store, StoreError};
use tracing::warn;

use super::super::checked_file::{CheckedFile, FileState};
use super::RedbStore;
use crate::files::saved_copy;

pub(super) const FILE: &str = "fingerprints";
const MAGIC: &[u8; 8] = b"PMPRINT3";
/// The files of version 0.2, which do not name the rows that were removed.
const MAGIC_0_2: &[u8; 8] = b"PMPRINT2";

/// What the store keeps for the file.
#[derive(Debug)]
pub(super) struct SavedFingerprints {
    /// The state of the database before it was opened; `None` if no saved fingerprints can fit it.
    opened_state: Option<FileState>,
    /// The last change and the fingerprints, until the store closes.
    kept: Mutex<Option<Vec<u8>>>,
}

impl SavedFingerprints {
    pub(super) fn new(opened_state: Option<FileState>) -> Self {
        Self { opened_state, kept: Mutex::default() }
    }

    fn kept(&self) -> MutexGuard<'_, Option<Vec<u8>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RedbStore {
    /// Returns the fingerprints of all documents, from the file if possible. Call this before the first change.
    ///
    /// # Errors
    /// When the store fails.
    pub fn take_fingerprints(&self) -> Result<Fingerprints, StoreError> {
        let content = saved_copy::take(&self.folder().join(FILE)).unwrap_or_default();
        if let Some(state) = self.saved.opened_state {
            let header = [&MAGIC[..], &state, &self.last_seq()?.to_le_bytes()].concat();
            if let Some(saved) = content.strip_prefix(&*header).and_then(Fingerprints::unpack) {
                return Ok(saved);
            }
        }
        let fingerprints = Fingerprints::load(self)?;
        self.forget_false_sync_checkpoints(&content, &fingerprints)?;
        Ok(fingerprints)
    }

    /// Takes the fingerprints after the last change. [`Store::close`] saves them.
    pub fn keep_fingerprints(&self, fingerprints: &Fingerprints) {
        // After a failure, the database can have returned to a commit before a removal.
        let Some(last_seq) = self.last_seq().ok().filter(|_| !self.health.has_failed()) else { return };
        let mut bytes = last_seq.to_le_bytes().to_vec();
        fingerprints.pack(&mut bytes);
        *self.saved.kept() = Some(bytes);
    }

    /// Saves the fingerprints that were kept, for a database that is closed.
    pub(super) fn save_fingerprints(&self, closed: &CheckedFile) {
        let Some(mut bytes) = self.saved.kept().take() else { return };
        let saved = closed.state().and_then(|state| {
            bytes.splice(..0, MAGIC.iter().copied().chain(state));
            saved_copy::save(&self.folder().join(FILE), bytes)
        });
        if let Err(cause) = saved {
            warn!(%cause, "The next start has to read all documents");
        }
    }

    /// Forgets the sync checkpoints that version 0.2 has recorded with the fingerprints of another copy. They can claim rows that this store
    /// lacks, which peers would delete. `content` is that of the file.
    fn forget_false_sync_checkpoints(&self, content: &[u8], real: &Fingerprints) -> Result<(), StoreError> {
        let Some(content) = content.strip_prefix(MAGIC_0_2) else { return Ok(()) };
        let last_seq = self.last_seq()?;
        let mut header = [self.id.to_le_bytes(), last_seq.to_le_bytes()].concat();
        if let Some(change) = self.changes_since(last_seq.saturating_sub(1), 1)?.first() {
            header.extend(change.doc.as_str().as_bytes());
            header.extend(change.version.to_bytes());
        }
        let Some(claimed) = content.strip_prefix(&*header).and_then(Fingerprints::unpack) else {
            return Ok(());
        };
        let real: Vec<_> = real.of(&Collections::All).row_keyspaces().collect();
        let claimed = claimed.of(&Collections::All).row_keyspaces();
        claimed
            .filter(|keyspace| !real.contains(keyspace))
            .try_for_each(|(keyspace, _)| self.remember(keyspace, &[]))
    }
}

#[cfg(test)]
mod tests;
