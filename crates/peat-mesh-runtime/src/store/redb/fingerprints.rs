//! Saves the fingerprints of all documents when the store closes, so that the next start need not read every document.
//!
//! Peers take a row that the fingerprints lack for deleted, so these must never come from another copy of the store. The file names
//! the exact [state](CheckedFile::state) of the closed database, and its last change, because a log can add later ones.
//!
//! ```text
//!  0          8                       48            56
//! +----------+-----------------------+-------------+------------------+--------------------+
//! | magic    | state of the database | last change | the fingerprints | hash of everything |
//! | PMPRINT4 | 40 bytes              | u64         |                  | before, 32 bytes   |
//! +----------+-----------------------+-------------+------------------+--------------------+
//! ```

use std::io::{ErrorKind, Read};
use std::sync::{Mutex, MutexGuard, PoisonError};

use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::scope::Collections;
use peat_mesh_core::store::{Store, StoreError};
use tracing::warn;

use super::super::checked_file::{CheckedFile, FileState};
use super::RedbStore;
use crate::files::saved_copy;

pub(super) const FILE: &str = "fingerprints";
const MAGIC: &[u8; 8] = b"PMPRINT4";
/// The files of versions 0.3 to 0.5, which have no partitions.
const MAGIC_0_5: &[u8; 8] = b"PMPRINT3";
/// The files of version 0.2, which do not name the rows that were removed.
const MAGIC_0_2: &[u8; 8] = b"PMPRINT2";

/// What the store keeps for the file.
#[derive(Debug)]
pub(super) struct SavedFingerprints {
    /// The state of the database before it was opened; `None` if no saved fingerprints can fit it.
    opened_state: Option<FileState>,
    /// The last change and the fingerprints, until the store closes.
    kept: Mutex<Option<(u64, Fingerprints)>>,
}

impl SavedFingerprints {
    pub(super) fn new(opened_state: Option<FileState>) -> Self {
        Self { opened_state, kept: Mutex::default() }
    }

    fn kept(&self) -> MutexGuard<'_, Option<(u64, Fingerprints)>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the fingerprints in a file that continues with this header.
fn unpack_after(header: &[u8], file: &mut impl Read) -> Option<Fingerprints> {
    let (mut found, mut has_failed) = (vec![0; header.len()], false);
    file.read_exact(&mut found).ok().filter(|()| found == header)?;
    let fingerprints = Fingerprints::unpack(&mut |buffer| {
        // An error of the disk must not look like the end of the keyspaces.
        file.read_exact(buffer).inspect_err(|it| has_failed |= it.kind() != ErrorKind::UnexpectedEof).is_ok()
    });
    fingerprints.filter(|_| !has_failed)
}

impl RedbStore {
    /// Returns the fingerprints of all documents, from the file if possible. Call this before the first change.
    ///
    /// # Errors
    /// When the store fails.
    pub fn take_fingerprints(&self) -> Result<Fingerprints, StoreError> {
        let Some(mut file) = saved_copy::take_reader(&self.folder().join(FILE)) else {
            return Fingerprints::load(self);
        };
        let mut magic = [0; MAGIC.len()];
        // A shorter file has no magic.
        let _ = file.read_exact(&mut magic);
        if let Some(state) = self.saved.opened_state.filter(|_| [MAGIC, MAGIC_0_5].contains(&&magic))
            && let Some(saved) =
                unpack_after(&[&state[..], &self.last_seq()?.to_le_bytes()].concat(), &mut file)
        {
            return Ok(saved);
        }
        let fingerprints = Fingerprints::load(self)?;
        if magic == *MAGIC_0_2 {
            self.forget_false_sync_checkpoints(file, &fingerprints)?;
        }
        Ok(fingerprints)
    }

    /// Takes the fingerprints after the last change. [`Store::close`] saves them.
    pub fn keep_fingerprints(&self, fingerprints: Fingerprints) {
        // After a failure, the database can have returned to a commit before a removal.
        let Some(last_seq) = self.last_seq().ok().filter(|_| !self.health.has_failed()) else { return };
        *self.saved.kept() = Some((last_seq, fingerprints));
    }

    /// Saves the fingerprints that were kept, for a database that is closed.
    pub(super) fn save_fingerprints(&self, closed: &CheckedFile) {
        let Some((last_seq, fingerprints)) = self.saved.kept().take() else { return };
        let saved = closed.state().and_then(|state| {
            saved_copy::save_pieces(&self.folder().join(FILE), |write| {
                write(&[&MAGIC[..], &state, &last_seq.to_le_bytes()].concat());
                fingerprints.pack(write);
            })
        });
        if let Err(cause) = saved {
            warn!(%cause, "The next start has to read all documents");
        }
    }

    /// Forgets the sync checkpoints that version 0.2 has recorded with the fingerprints of another copy. They can claim rows that this store
    /// lacks, which peers would delete. `file` is read up to the end of its magic.
    fn forget_false_sync_checkpoints(
        &self,
        mut file: impl Read,
        real: &Fingerprints,
    ) -> Result<(), StoreError> {
        let last_seq = self.last_seq()?;
        let mut header = [self.id.to_le_bytes(), last_seq.to_le_bytes()].concat();
        if let Some(change) = self.changes_since(last_seq.saturating_sub(1), 1)?.first() {
            header.extend(change.doc.as_str().as_bytes());
            header.extend(change.version.to_bytes());
        }
        let Some(claimed) = unpack_after(&header, &mut file) else {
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
