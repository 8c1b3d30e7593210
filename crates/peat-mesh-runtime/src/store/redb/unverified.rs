//! The documents that an upgrade has taken out of the store, because it could not check or remove their purge markers.
//!
//! Each has a file with one line that `import` takes. Unlike replaced content, these files never rotate: they can be the only copy.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::PathBuf;

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{SavedDocument, StoreError};
use tracing::warn;

use super::super::error::is_full;
use super::super::file::sync_folder;
use super::super::replaced::{ReplacedLine, line_start};
use super::{RedbStore, failed, fingerprints};
use crate::files::private;

const FOLDER: &str = "unverified";
/// The address is within this many bytes at the start of a file.
const ADDRESS_BYTES_MAX: u64 = 4_096;

impl RedbStore {
    /// Durably saves a document that is about to be removed. Call this before [`RedbStore::take_fingerprints`].
    pub(crate) fn keep_unverified(&self, saved: &SavedDocument, reason: &str) -> Result<(), StoreError> {
        let path = self.unverified_file(&saved.doc);
        let start = line_start(&saved.doc, saved.json.as_deref().unwrap_or("null"));
        let changes = Base64Display::new(&saved.changes, &BASE64_STANDARD);
        self.change_unverified(|| {
            private::create_folder(&self.folder().join(FOLDER))?;
            private::replace_file(&path, |file| writeln!(file, r#"{start}"changes":"{changes}"}}}}"#))?;
            // A removal has no sequence number, so the saved fingerprints would still count.
            private::remove_file(&self.folder().join(fingerprints::FILE))?;
            sync_folder(self.folder())
        })?;
        warn!(document = %saved.doc, file = %path.display(), %reason, "Moved a document with an unverified purge marker to a file; see docs/guides/upgrade.md");
        Ok(())
    }

    /// Returns the documents that have a file.
    pub(super) fn unverified_documents(&self) -> Result<Vec<DocId>, StoreError> {
        let folder = self.folder().join(FOLDER);
        let mut docs = Vec::new();
        let mut read = || -> io::Result<()> {
            for entry in fs::read_dir(&folder)? {
                let path = entry?.path();
                if path.is_file() {
                    let mut start = Vec::new();
                    File::open(path)?.take(ADDRESS_BYTES_MAX).read_to_end(&mut start)?;
                    docs.extend(ReplacedLine::read(&start).map(|line| line.doc));
                }
            }
            Ok(())
        };
        if folder.exists() {
            read().map_err(|cause| {
                failed(&|| format!("read {}", folder.display()), false, cause.to_string())
            })?;
        }
        Ok(docs)
    }

    /// Durably removes the files of erased or purged documents.
    pub(super) fn scrub_unverified(&self, docs: &[DocId]) -> Result<(), StoreError> {
        if !self.folder().join(FOLDER).exists() {
            return Ok(());
        }
        self.change_unverified(|| {
            docs.iter().try_for_each(|doc| private::remove_file(&self.unverified_file(doc)))
        })
    }

    fn unverified_file(&self, doc: &DocId) -> PathBuf {
        let hash = blake3::hash(format!("{}/{}", doc.collection(), doc.key()).as_bytes());
        self.folder().join(FOLDER).join(format!("{hash}.ndjson"))
    }

    fn change_unverified(&self, change: impl FnOnce() -> io::Result<()>) -> Result<(), StoreError> {
        let folder = self.folder().join(FOLDER);
        let operation = || format!("write {}", folder.display());
        let changed = change().and_then(|()| sync_folder(&folder));
        changed.map_err(|cause| failed(&operation, is_full(&cause), cause.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn file_has_content_and_history_until_the_document_is_erased() {
        let folder = tempfile::tempdir().unwrap();
        let store = RedbStore::open(folder.path()).unwrap();
        let stale = folder.path().join(fingerprints::FILE);
        fs::write(&stale, "stale").unwrap();
        let doc = DocId::new("c", "x").unwrap();
        let path = store.unverified_file(&doc);
        let saved = SavedDocument { doc, json: Some(r#"{"n":1}"#.to_owned()), changes: "abc".into() };
        store.keep_unverified(&saved, "too large").unwrap();
        let line: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(
            line,
            json!({"collection": "c", "id": "x", "document": {"n": 1}, "replaced": {"changes": "YWJj"}})
        );
        assert!(!stale.exists());
        assert_eq!(store.unverified_documents().unwrap(), std::slice::from_ref(&saved.doc));
        store.scrub_purged().unwrap();
        assert!(path.exists());
        store.scrub_replaced(&[saved.doc]).unwrap();
        assert!(!path.exists());
    }
}
