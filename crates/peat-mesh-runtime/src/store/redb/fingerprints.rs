//! The [saved file](super::saved) with the fingerprints of all documents, also that of an earlier version.

use std::io::Read;

use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::scope::Collections;
use peat_mesh_core::store::{Store, StoreError};

use super::RedbStore;
use super::saved::{SavedContent, unpack_after};
use crate::files::saved_copy;

pub(super) const FILE: &str = "fingerprints";
pub(super) const MAGIC: &[u8; 8] = b"PMPRINT4";
/// The files of versions 0.3 to 0.5, which have no partitions.
const MAGIC_0_5: &[u8; 8] = b"PMPRINT3";
/// The files of version 0.2, which do not name the rows that were removed.
const MAGIC_0_2: &[u8; 8] = b"PMPRINT2";

impl RedbStore {
    /// Returns the fingerprints of all documents, from the file if possible, and otherwise from [`Fingerprints::load`] with `sets`. Call
    /// this before the first change.
    ///
    /// # Errors
    /// When the store fails.
    pub fn take_fingerprints(&self, sets: &[&Collections]) -> Result<Fingerprints, StoreError> {
        let Some(mut file) = saved_copy::take_reader(&self.folder().join(FILE)) else {
            return Fingerprints::load(self, sets);
        };
        let mut magic = [0; MAGIC.len()];
        // A shorter file has no magic.
        let _ = file.read_exact(&mut magic);
        if let Some(header) = self.saved_header().filter(|_| [MAGIC, MAGIC_0_5].contains(&&magic))
            && let Some(saved) = unpack_after(&header, &mut file, Fingerprints::unpack)
        {
            return Ok(saved);
        }
        let fingerprints = Fingerprints::load(self, sets)?;
        if magic == *MAGIC_0_2 {
            self.forget_false_sync_checkpoints(file, &fingerprints)?;
        }
        Ok(fingerprints)
    }

    /// Takes the fingerprints after the last change. [`Store::close`] saves them.
    pub fn keep_fingerprints(&self, fingerprints: Fingerprints) {
        self.keep_for_start(SavedContent::Fingerprints(fingerprints));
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
        let Some(claimed) = unpack_after(&header, &mut file, Fingerprints::unpack) else {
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
