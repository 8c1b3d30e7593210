//! Saves the fingerprints of all documents when a node stops, so that the next start need not read every document.
//!
//! The file is only valid for the state of the store at that moment, and is deleted when it is read. So a start after a crash
//! reads the documents.

use std::path::{Path, PathBuf};

use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::store::{Store, StoreError};
use tracing::warn;

use crate::saved_copy;

const MAGIC: &[u8; 8] = b"PMPRINT2";

/// The file, and the random number of its store.
#[derive(Debug)]
pub(super) struct SavedFingerprints {
    path: PathBuf,
    store_id: u64,
}

impl SavedFingerprints {
    pub(super) fn new(folder: &Path, store_id: u64) -> Self {
        Self { path: folder.join("fingerprints"), store_id }
    }

    /// Returns the fingerprints of a store, from the file if possible.
    pub(super) fn load(&self, store: &dyn Store) -> Result<Fingerprints, StoreError> {
        match self.take(store)? {
            Some(fingerprints) => Ok(fingerprints),
            None => Fingerprints::load(store),
        }
    }

    fn take(&self, store: &dyn Store) -> Result<Option<Fingerprints>, StoreError> {
        let Some(content) = saved_copy::take(&self.path) else { return Ok(None) };
        Ok(content.strip_prefix(&*self.header(store)?).and_then(Fingerprints::unpack))
    }

    /// Saves the fingerprints of a store in which nothing changes any more.
    pub(super) fn save(&self, store: &dyn Store, fingerprints: &Fingerprints) {
        let saved = self.header(store).map_err(|error| error.to_string()).and_then(|mut bytes| {
            fingerprints.pack(&mut bytes);
            saved_copy::save(&self.path, bytes).map_err(|error| error.to_string())
        });
        if let Err(cause) = saved {
            warn!(%cause, "The next start has to read all documents");
        }
    }

    /// Returns what names the present state of the store: its number, its last change, and the version that this change made.
    fn header(&self, store: &dyn Store) -> Result<Vec<u8>, StoreError> {
        let last_seq = store.last_seq()?;
        let mut header = [&MAGIC[..], &self.store_id.to_le_bytes(), &last_seq.to_le_bytes()].concat();
        if let Some(change) = store.changes_since(last_seq.saturating_sub(1), 1)?.first() {
            header.extend(change.doc.as_str().as_bytes());
            header.extend(change.version.to_bytes());
        }
        Ok(header)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use peat_mesh_core::store::MemoryStore;
    use peat_mesh_core::write::{DocumentWriter, Source, WriteOp, WriteRequest};
    use serde_json::json;

    use super::*;

    #[test]
    fn saved_fingerprints_are_valid_for_one_state_of_the_store() {
        let folder = tempfile::tempdir().unwrap();
        let (store, file) = (MemoryStore::new(), SavedFingerprints::new(folder.path(), 7));
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        let mut put = |from: usize, to: usize| {
            let request = |number| WriteRequest {
                doc: format!("c{}/{number}", number % 3).parse().unwrap(),
                work: WriteOp::Put(json!({ "n": number }).as_object().unwrap().clone()),
                source: Source::Client,
            };
            writer.run(&store, (from..to).map(request), 0);
        };
        put(0, 1_000);
        let fingerprints = Fingerprints::load(&store).unwrap();
        file.save(&store, &fingerprints);
        let taken = file.take(&store).unwrap().unwrap();
        assert_eq!((taken.summary(), taken.len()), (fingerprints.summary(), 1_000));
        assert!(file.take(&store).unwrap().is_none(), "the file is deleted");

        file.save(&store, &taken);
        put(5, 6);
        put(1_000, 1_001);
        assert!(file.take(&store).unwrap().is_none(), "the store has changed");
        file.save(&store, &taken);
        assert!(SavedFingerprints::new(folder.path(), 8).take(&store).unwrap().is_none(), "another store");

        file.save(&store, &taken);
        let mut bytes = fs::read(&file.path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&file.path, bytes).unwrap();
        assert!(file.take(&store).unwrap().is_none(), "the file is corrupt");
        assert_eq!(file.load(&store).unwrap().len(), 1_001);
    }
}
